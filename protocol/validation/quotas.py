"""Validation of quotas: each by itself, the tree of all, and their sum against the cluster's capacity.

Texts that Mesos also has are Mesos' (src/master/quota.cpp, quota_handler.cpp).
"""

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence

from mesos_actor.protocol.ids import Role, role_error
from mesos_actor.protocol.messages.bounds import MAX_FIELDS, MAX_NAME_CHARS
from mesos_actor.protocol.messages.quotas import Quota
from mesos_actor.protocol.resources.entry import MAX_SCALAR_MILLI
from mesos_actor.protocol.resources.text import amount_text, name_error, scalar_text

MAX_QUOTAS = 5_000
"""The most roles with a quota; beyond that, a new quota is refused."""
INVALID = "Invalid QuotaConfig: "
"""The prefix of the error texts for an invalid quota, as in Mesos."""


def lineage(role: str) -> list[str]:
    """The role and its ancestors, outermost first: `eng`, `eng/web`."""
    parts = role.split("/")
    return ["/".join(parts[:count]) for count in range(1, len(parts) + 1)]


def amounts_text(amounts_milli: Mapping[str, int], separator: str = "; ") -> str:
    """Format amounts like `cpus:1.5; mem:128MiB`, or `{}` if there are none."""
    return separator.join(f"{name}:{amount_text(name, amounts_milli[name])}" for name in sorted(amounts_milli)) or "{}"


def quota_error(quota: Quota) -> str | None:
    """Why one quota is invalid by itself, or None."""
    if len(quota.role) > MAX_NAME_CHARS:
        return f"Invalid 'QuotaConfig.role': it has {len(quota.role)} characters; use at most {MAX_NAME_CHARS}"
    if problem := role_error(quota.role):
        return f"Invalid 'QuotaConfig.role': {problem}"
    for kind, amounts in (("guarantee", quota.guarantees), ("limit", quota.limits), ("limit", quota.user_limits)):
        if len(amounts) > MAX_FIELDS:
            return f"Invalid {kind} configuration: it names {len(amounts)} resources; name at most {MAX_FIELDS}"
        for name, amount in amounts.items():
            if problem := name_error(name):
                return f"Invalid {kind} configuration: the resource name {name!r} {problem}"
            if not 0 <= amount <= MAX_SCALAR_MILLI:
                why = "Negative values not supported" if amount < 0 else f"At most {scalar_text(MAX_SCALAR_MILLI)}"
                return f"Invalid {kind} configuration {{'{name}': {scalar_text(amount)}}}: {why}"
    if excess(quota.guarantees, quota.limits):
        guarantees, limits = (
            amounts_text(amounts, ", ").replace(":", ": ") for amounts in (quota.guarantees, quota.limits)
        )
        return (
            f"'QuotaConfig.guarantees' {{ {guarantees} }} is not contained within the "
            f"'QuotaConfig.limits' {{ {limits} }}"
        )
    return None


def excess(amounts: Mapping[str, int], bounds: Mapping[str, int]) -> dict[str, int]:
    """Those of `amounts` that are above their bound. A name without a bound is unbounded."""
    return {name: amount for name, amount in amounts.items() if amount > bounds.get(name, amount)}


def updated(known: Mapping[Role, Quota], changes: Sequence[Quota]) -> dict[Role, Quota]:
    """All quotas after `changes`, without the empty ones."""
    merged = {**known, **{quota.role: quota for quota in changes}}
    return {role: quota for role, quota in merged.items() if not quota.is_empty}


def update_error(known: Mapping[Role, Quota], changes: Sequence[Quota]) -> str | None:
    """Why `changes` cannot be applied to the `known` quotas, whatever the cluster's size; or None."""
    for quota in changes:
        if problem := quota_error(quota):
            return INVALID + problem
    for role, count in Counter(quota.role for quota in changes).items():
        if count > 1:
            return f"{INVALID}role '{role}' is given {count} times; give it once"
    quotas = updated(known, changes)
    if len(quotas) > MAX_QUOTAS:
        return f"{INVALID}{len(quotas)} roles would have a quota; at most {MAX_QUOTAS} may: remove some"
    below = guarantees_below(quotas.values())
    for role in sorted(quotas):
        for kind, bounds in (("guarantees", quotas[role].guarantees), ("limits", quotas[role].limits)):
            if over := excess(below.get(role, {}), bounds):
                return (
                    f"{INVALID}the roles below '{role}' are guaranteed '{amounts_text(over)}' together, more than its "
                    f"{kind} '{amounts_text(bounds)}': raise those, or lower the guarantees below it"
                )
    return None


def guarantees_below(quotas: Iterable[Quota]) -> dict[str, Counter[str]]:
    """Role -> the sum of its children's guarantees; the role "" is the cluster. A role that has no guarantee for a
    resource passes on the sum of its children's."""
    own = {str(quota.role): quota.guarantees for quota in quotas if quota.guarantees}
    below: dict[str, Counter[str]] = {path: Counter() for role in own for path in lineage(role)}
    for path in sorted(below, reverse=True):  # a child sorts after its parent
        below.setdefault(path.rpartition("/")[0], Counter()).update({**below[path], **own.get(path, {})})
    return below


def overcommitment(quotas: Iterable[Quota], capacity_milli: Mapping[str, int]) -> str | None:
    """If all guarantees exceed the capacity, the end of a sentence that says so; otherwise None."""
    promised = +guarantees_below(quotas).get("", Counter())
    if all(amount <= capacity_milli.get(name, 0) for name, amount in promised.items()):
        return None
    return f"quota guarantees '{amounts_text(promised)}' exceed cluster capacity '{amounts_text(capacity_milli)}'"
