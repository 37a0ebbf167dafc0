"""The sizes of tasks that a Mesos framework declares: in its `offer_filters`, and in its latest REQUEST.

The gateway passes these sizes on with each decline, so every leader learns them when it needs them, and gathers such
capacity. Source: Mesos include/mesos/v1/mesos.proto, `OfferFilters` and `Request`.
"""

from collections.abc import Sequence

from mesos_actor.features.mesos_api.conversion.translation import Json, resources_of
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.messages.bounds import MAX_STATED_KINDS, MAX_STATED_SIZES
from mesos_actor.protocol.messages.values import Offer
from mesos_actor.protocol.resources.bundle import Resources

TOO_SMALL = "the offer is below the framework's offer_filters"


class OfferFilters:
    """The minimum sizes of the offers that a framework with these roles wants, from `offer_filters` in its
    FrameworkInfo. Raises InvalidInput.
    """

    def __init__(self, info: Json, roles: Sequence[str]) -> None:
        self._sole_role = roles[0] if len(roles) == 1 else ""
        self._minimums: dict[str, tuple[Resources, ...]] = {}
        for role in roles:
            filters = info.get("offer_filters", {}).get(role, {})
            choices = filters.get("min_allocatable_resources", {}).get("quantities", ())
            self._minimums[role] = _sizes_of([_entries_of(choice.get("quantities", {})) for choice in choices])

    def minimums(self, offer: Offer) -> tuple[Resources, ...]:
        """Return the amounts of which the offer must have at least one; empty if any offer will do."""
        return self._minimums.get(self._sole_role or offer.role, ())  # the master may have replaced `*`

    def excludes(self, offer: Offer) -> bool:
        """Return whether the framework must not see the offer."""
        minimums = self.minimums(offer)
        return bool(minimums) and not any(_has(offer, minimum) for minimum in minimums)


def requested_sizes(call: Json) -> tuple[Resources, ...]:
    """Return the first sizes of a REQUEST, each of whose requests stands for one task. Raises InvalidInput."""
    requests = call.get("requests", ())[:MAX_STATED_SIZES]
    amounts = [
        {entry["name"]: entry["scalar"] for entry in request.get("resources", ()) if "scalar" in entry}
        for request in requests
    ]
    return _sizes_of(list(map(_entries_of, amounts)))


def _has(offer: Offer, minimum: Resources) -> bool:
    return all(offer.resources.scalar(entry.name) >= entry.scalar for entry in minimum)


def _entries_of(amounts: Json) -> list[Json]:
    return [{"name": name, "type": "SCALAR", "scalar": amount} for name, amount in amounts.items()]


def _sizes_of(choices: Sequence[Sequence[Json]]) -> tuple[Resources, ...]:
    if len(choices) > MAX_STATED_SIZES or any(len(entries) > MAX_STATED_KINDS for entries in choices):
        raise InvalidInput(
            f"At most {MAX_STATED_SIZES} sizes with {MAX_STATED_KINDS} kinds of resources each are accepted"
        )
    return tuple(map(resources_of, choices))
