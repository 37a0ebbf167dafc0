"""A job's remaining demand: its declared tasks, minus those that were launched or fit in its unanswered offers."""

from collections.abc import Mapping, Sequence
from hashlib import blake2b
from operator import add, sub

import msgspec
from msgspec.structs import replace

from mesos_actor.actors.master_parts.scheduling.allocation import Assigned
from mesos_actor.actors.master_parts.scheduling.matching import MatchingHosts
from mesos_actor.actors.master_parts.scheduling.request import Need, ResourceRequest
from mesos_actor.actors.master_parts.scheduling.vectors import Kinds, Vector, contains, count_fitting
from mesos_actor.protocol.ids import AgentId, FrameworkId
from mesos_actor.protocol.messages.bounds import MAX_DEMAND_CONSTRAINTS, MAX_SHAPES_PER_ROLE
from mesos_actor.protocol.messages.values import Demand
from mesos_actor.protocol.validation.time_limits import FREE_GRACE_MS

UNLIMITED_BATCH_US = 24 * 3600 * 1_000_000
"""The run time that is assumed for a batch's task without a time limit."""


class Preferences(msgspec.Struct, frozen=True):
    """A framework's owner and scheduling options, such as its priority and whether it waits in its user's job queue."""

    principal: str = ""
    priority: int = 0
    nice: int = 0
    takes_revocable: bool = False
    is_queued: bool = False
    """Whether the framework waits in its user's job queue. Any other framework shares with that queue by DRF."""
    always_declares: bool = False
    """Whether the framework is of a kind that declares its demand, and so needs no offer before."""
    is_service: bool = False
    is_on_every_host: bool = False
    port_owner: str = ""
    """The name under which ports are kept for the job; see `Host.given_ports`."""
    may_use_unlisted_ports: bool = False
    """Whether its fixed ports may lie outside a host's resources."""
    min_tasks: int | None = None
    """If it is preemptible, how many of its tasks never yield."""
    driver: FrameworkId = FrameworkId("")
    """The framework whose workers it runs (offers/workers.py)."""


def _without_repetition(demand: Demand) -> Demand:
    """The demand with at most MAX_DEMAND_CONSTRAINTS, which limits only the different ones."""
    if len(demand.constraints) <= MAX_DEMAND_CONSTRAINTS:
        return demand
    return replace(demand, constraints=tuple(dict.fromkeys(demand.constraints)))


def _longest_stay_ms(demand: Demand) -> int:
    if not demand.time_limit_ms:
        return 0
    return demand.time_limit_ms + max(0, demand.kill_grace_ms - FREE_GRACE_MS)


def _is_ranked(request: ResourceRequest) -> bool:
    demand = request.demand
    return bool(demand.group or demand.preferred or request.relations or (demand.spread and not demand.exclusive))


def _signature(demands: Sequence[Demand], preferences: Preferences) -> str:
    needs = [
        replace(demand, count=demand.count if demand.gang else 1, key=demand.key and "*", group="", preferred=())
        for demand in demands
    ]
    has_fixed_ports = any(demand.shape.ranges("ports") for demand in demands)
    rights = has_fixed_ports and preferences.may_use_unlisted_ports

    # A service may have ports that are closed to others, so their searches tell nothing about its own.
    has_ports = has_fixed_ports or any(demand.picked_ports for demand in demands)
    owner = preferences.port_owner if has_ports and preferences.is_service else ""
    return blake2b(msgspec.msgpack.encode((needs, rights, owner)), digest_size=16).hexdigest()


class PendingDemand:
    """The declared tasks of one framework in one role, with counts of those that still need an offer."""

    def __init__(
        self, demands: Sequence[Demand], kinds: Kinds, preferences: Preferences, matching: MatchingHosts
    ) -> None:
        self._kinds = kinds
        self._matching = matching
        self.demands = [_without_repetition(demand) for demand in demands if demand.count > 0][:MAX_SHAPES_PER_ROLE]
        self.is_gang = any(demand.gang for demand in self.demands)
        self.has_workers = self.is_gang and any(demand.for_workers for demand in self.demands)
        self.is_exclusive = bool(self.demands) and all(demand.exclusive for demand in self.demands)
        self.borrows_volumes = any(demand.borrows_volumes for demand in self.demands)
        self.is_packed = all(demand.pack for demand in self.demands)
        self.is_assigned = bool(self.demands) and all(demand.key for demand in self.demands)
        """Whether its offers say which tasks they are for."""
        is_spread = any(demand.spread for demand in self.demands)
        self.is_exact = self.is_gang or self.is_assigned or (self.is_packed and not is_spread)
        """Whether its offers are cut to its tasks."""
        self.needs_lasting_host = any(demand.needs_lasting_host for demand in self.demands)

        limits_ms = [_longest_stay_ms(demand) for demand in self.demands]
        self.time_limit_us = max(limits_ms, default=0) * 1_000 if all(limits_ms) else 0
        """The longest time limit of its tasks, because the framework may use an offer for any of them. 0: one has no
        limit.
        """
        self.use_preferences(preferences)

        self.conditions = tuple(dict.fromkeys(rule for request in self._requests for rule in request.conditions))
        """The different constraints of all its demands."""
        self.constraint_count = sum(len(demand.constraints) for demand in self.demands)
        self.has_ports = any(request.has_ports for request in self._requests)
        """Whether a task is known to need ports."""
        self.needs_ports = not self.is_packed or self.has_ports or any(demand.needs_ports for demand in self.demands)
        """Whether its offers must have the host's ports."""
        self.has_relations = any(request.relations for request in self._requests)
        self.is_ranked = self.is_assigned and any(map(_is_ranked, self._requests))
        """Whether best fit alone cannot choose its hosts (offers/ranking.py)."""
        self.answered_with_filter: dict[AgentId, None] = {}
        """The hosts on which it has returned any part of an offer with a filter."""
        self.declined_until_us: dict[AgentId, int] = {}
        """The hosts that it has declined, and until when no start is planned on them."""
        self._missing = [demand.count for demand in self.demands]
        """Tasks of each shape that no offer covers yet; negative if more were launched than an offer was made for."""
        self._offered: dict[AgentId, list[int]] = {}

    def use_preferences(self, preferences: Preferences) -> None:
        """Make the requests for a job with these preferences, and for the present kinds of resources."""
        self._preferences = preferences
        self.signature = _signature(self.demands, preferences)
        """A key that is equal for demands that fit in the same places."""

        # A service moves when its host is drained, and other frameworks find the maintenance in their offers.
        stay_us = self.time_limit_us
        if not stay_us and preferences.always_declares:
            stay_us = UNLIMITED_BATCH_US

        self._kind_count = len(self._kinds.zero)
        self._requests = [
            ResourceRequest.of(
                demand,
                self._kinds,
                stay_us=stay_us,
                is_on_every_host=preferences.is_on_every_host,
                may_use_unlisted_ports=preferences.may_use_unlisted_ports,
                matching=self._matching,
            )
            for demand in self.demands
        ]

    @property
    def requests(self) -> list[ResourceRequest]:
        """The resource request of each of `demands`."""
        if len(self._kinds.zero) != self._kind_count:
            self.use_preferences(self._preferences)
        return self._requests

    @property
    def is_met(self) -> bool:
        """Whether nothing more needs to be offered."""
        return all(missing <= 0 for missing in self._missing)

    @property
    def is_untouched(self) -> bool:
        """Whether no task is launched or covered by an offer."""
        return all(missing == demand.count for missing, demand in zip(self._missing, self.demands, strict=True))

    @property
    def missing_counts(self) -> list[int]:
        """For each demand, how many tasks are neither launched nor covered by an offer."""
        return [max(0, missing) for missing in self._missing]

    @property
    def replacement_counts(self) -> list[int]:
        """For each demand, how many of the missing tasks replace instances of a service."""
        return [
            max(0, missing - demand.spare) if demand.is_replacement and self._preferences.is_service else 0
            for demand, missing in zip(self.demands, self._missing, strict=True)
        ]

    @property
    def offered_counts(self) -> Mapping[AgentId, list[int]]:
        """For each host with unanswered offers, how many tasks of each shape they cover."""
        return self._offered

    def missing(self) -> list[Need]:
        """Return the tasks that are missing. Spare ones, which only ask for a choice of hosts, are left out."""
        return [
            Need(request, missing - request.demand.spare)
            for request, missing in zip(self.requests, self._missing, strict=True)
            if missing > request.demand.spare
        ]

    def size_of(self, counts: Sequence[int]) -> Vector:
        """Return the scalars of this many tasks of each shape."""
        size = self._kinds.zero
        for request, count in zip(self.requests, counts, strict=True):
            if count:
                size = tuple([total + count * amount for total, amount in zip(size, request.shape, strict=True)])
        return size

    def is_large_enough(self, vector: Vector) -> bool:
        """Whether `vector` has the scalars of a missing task. This quick test spares most calls of `fit`."""
        for request, missing in zip(self.requests, self._missing, strict=True):
            if missing > 0 and contains(vector, request.shape):
                return True
        return False

    def smallest(self) -> Vector:
        """Return the smallest shape of which a task is missing; zeros if none is."""
        return min((need.request.shape for need in self.missing()), default=self._kinds.zero)

    def assignment(self, counts: Sequence[int]) -> Assigned:
        """Name this many tasks of each shape by their keys."""
        if not self.is_assigned:
            return ()
        return tuple((demand.key, count) for demand, count in zip(self.demands, counts, strict=True) if count)

    def counts_of(self, assigned: Mapping[str, int]) -> list[int]:
        """Undo `assignment`. Keys that are no longer declared count for nothing."""
        return [assigned.get(demand.key, 0) for demand in self.demands]

    def cover(self, agent: AgentId, vector: Vector, counts: list[int] | None = None) -> None:
        """Record an offer of `vector` on `agent`, for `counts` tasks of each shape or else for as many as it holds."""
        if not counts:
            pairs = zip(self.demands, self.missing_counts, strict=True)
            counts = self._divide(vector, [min(missing, 1) if demand.spread else missing for demand, missing in pairs])

        self._missing = list(map(sub, self._missing, counts))
        earlier = self._offered.get(agent)
        self._offered[agent] = counts if earlier is None else list(map(add, earlier, counts))

    def launched(self, agent: AgentId, vector: Vector) -> None:
        """Record that `vector` of the offers on `agent` is in use. Tasks that it does not hold are missing again."""
        offered = self._offered.get(agent)
        if offered is None:
            return

        limits = []
        for demand, count in zip(self.demands, offered, strict=True):
            # With `spread`, one task was expected on this host, but all may have been launched here.
            limits.append(demand.count if demand.spread and not demand.exclusive else count)

        self.uncover(agent)
        self._missing = list(map(sub, self._missing, self._divide(vector, limits)))

    def answered(self, agent: AgentId, assigned: Assigned, *, is_used: bool) -> None:
        """Record the answer to one offer on `agent` that was for the `assigned` tasks."""
        counts = self.counts_of(dict(assigned))
        if not is_used:
            self._missing = list(map(add, self._missing, counts))
        left = list(map(sub, self._offered.pop(agent, counts), counts))
        if any(left):
            self._offered[agent] = left

    def uncover(self, agent: AgentId) -> None:
        """Record that the offers on `agent` were returned."""
        offered = self._offered.pop(agent, None)
        if offered is not None:
            self._missing = list(map(add, self._missing, offered))

    def _divide(self, vector: Vector, limits: list[int]) -> list[int]:
        """Estimate how many tasks of each shape `vector` stands for, if the framework does not name its demands: the
        earlier shapes first, each up to its limit."""
        counts = []
        for request, limit in zip(self.requests, limits, strict=True):
            count = count_fitting(vector, request.shape, limit)
            counts.append(count)
            if count and len(limits) > 1:
                vector = tuple([left - count * amount for left, amount in zip(vector, request.shape, strict=True)])
        return counts
