"""Adds up what roles consume, from the master's tables, and answers the query `quotas`."""

from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping

from mesos_actor.actors.master_parts.inspection.queries import Candidate, View
from mesos_actor.actors.master_parts.scheduling import Meter, user_limit_text
from mesos_actor.actors.master_parts.state.cluster_state import ClusterState
from mesos_actor.protocol.ids import Role
from mesos_actor.protocol.messages.values import FrameworkInfo
from mesos_actor.protocol.resources.bundle import MILLI, Resources
from mesos_actor.protocol.resources.details import REVOCABLE
from mesos_actor.protocol.resources.text import amount_text
from mesos_actor.protocol.validation.quotas import lineage
lazy from mesos_actor.protocol.rows.cluster import QuotaRow

Holding = tuple[str, Resources]
"""A pair of a role and resources that the role holds."""


def consumption(
    roles: Collection[str], held: Iterable[Holding], totals: Iterable[Resources] = (), *, counts_reserved: bool = False
) -> dict[str, Counter[str]]:
    """Role -> thousandths of each scalar that it consumes, for each of `roles`: what it and the roles below it hold,
    and what is reserved for them in the agents' `totals`. Reserved resources that are held count once: with
    `counts_reserved` in `held`, and otherwise in `totals`."""
    sums: Counter[tuple[str, str, str]] = Counter()
    tops = {role.partition("/")[0] for role in roles}
    for holder, resources in held:
        for entry in resources.entries if holder.partition("/")[0] in tops else ():
            reserved_for = "*" if counts_reserved or entry.role == REVOCABLE else entry.role
            sums[holder, reserved_for, entry.kind_name] += entry.scalar
    for resources in totals:
        for entry in resources.entries:
            if entry.role != "*":
                sums[entry.role, "*", entry.name] += entry.scalar
    found: dict[str, Counter[str]] = {role: Counter() for role in roles}
    for (holder, reserved_for, name), amount in sums.items():
        for role in lineage(holder)[0 if reserved_for == "*" else len(lineage(reserved_for)) :]:
            if amount and role in found:
                found[role][name] += amount
    return found


def consumed(cluster: ClusterState, roles: Collection[str]) -> dict[str, Counter[str]]:
    """Return the resources that each of `roles` consumes in tasks, executors and reservations; offers are not
    included.
    """
    cluster.flush()
    agents = cluster.agents.values()
    held = ((role, used) for agent in agents for (_, role), used in agent.used.items())
    return consumption(roles, held, (agent.total for agent in agents))


def capacity(totals: Iterable[Resources]) -> Counter[str]:
    """Thousandths of each scalar in the agents' `totals`."""
    found: Counter[str] = Counter()
    for resources in totals:
        found.update(resources.scalars())
    return found


def quota_rows(view: View, _match: Mapping[str, str], after: str) -> Iterator[Candidate]:
    """Every role with a quota: `guarantees`, `limits`, `consumed` and `offered`, each as numbers by resource name."""
    quotas = view.cluster.quotas
    roles = {role for role in quotas if view.cluster.access.may_see_role(view.viewer.principal, role)}
    in_use = consumed(view.cluster, roles)
    by_user = _consumed_by_user(view, {role for role in roles if quotas[role].user_limits})
    offered = consumption(
        roles, ((outstanding.offer.role, outstanding.offer.resources) for outstanding in view.offers.all())
    )
    for role in sorted(role for role in roles if role > after):
        quota = quotas[role]
        row: QuotaRow = {
            "role": role,
            "guarantees": _numbers(quota.guarantees),
            "limits": _numbers(quota.limits),
            "user_limits": _numbers(quota.user_limits),
            "consumed": _numbers(in_use[role]),
            "offered": _numbers(offered[role]),
        }
        if quota.user_limits:
            row["user_consumed"] = {
                user: _numbers(limited)
                for user, of_user in by_user.items()
                if (limited := {name: milli for name, milli in of_user[role].items() if name in quota.user_limits})
            }
        yield role, row.copy, 1


def _consumed_by_user(view: View, roles: Collection[str]) -> dict[str, dict[str, Counter[str]]]:
    """User -> the `consumption` of that user's visible jobs. A limit for each user counts reserved resources too."""
    held = defaultdict[str, list[Holding]](list)
    for agent in view.cluster.agents.values() if roles else ():
        for (framework_id, role), used in agent.used.items():
            framework = view.cluster.frameworks.get(framework_id)
            if framework is not None and view.viewer.sees(framework_id):
                held[framework.info.principal].append((role, used))
    return {user: consumption(roles, held[user], counts_reserved=True) for user in sorted(held)}


def limit_in_the_way(view: View, info: FrameworkInfo, wanted: Iterable[Resources]) -> str:
    """Describe a limit of a job's roles, or of the roles above them, that leaves no capacity for one of the tasks in
    `wanted`. Empty if there is none."""
    quotas = view.cluster.quotas
    limited = dict.fromkeys(Role(name) for role in info.roles for name in lineage(role) if name in quotas)
    needs = [(name, milli) for task in wanted for name, milli in task.scalars().items() if milli]
    for role, in_use in consumed(view.cluster, limited).items() if limited and needs else ():
        for name, milli in needs:
            limit = quotas[Role(role)].limits.get(name)
            if limit is not None and in_use[name] + milli > limit:
                used = amount_text(name, in_use[name])
                return f"role '{role}' consumes {name}:{used} of its limit of {amount_text(name, limit)}"

    for role, name, meter in (limit for own in info.roles for limit in user_limits_of(view, own, info.principal)):
        if any(name == needed and milli > meter.free_capacity() for needed, milli in needs):
            return user_limit_text(role, name, meter)
    return ""


def user_limits_of(view: View, role: str, principal: str) -> Iterator[tuple[Role, str, Meter]]:
    """Yield the role, the resource and the meter of each limit for one user that binds the principal's work in `role`.
    Nothing while a new leader does not know what the users hold."""
    book = view.scheduling.state.book
    if book is None or book.is_paused:
        return
    for allowance in book.account_of_user(role, principal).allowances:
        for name, meter in zip(book.indexes, allowance.meters, strict=True):
            yield allowance.role, name, meter


def _numbers(amounts_milli: Mapping[str, int]) -> dict[str, int | float]:
    return {name: milli / MILLI if milli % MILLI else milli // MILLI for name, milli in sorted(amounts_milli.items())}
