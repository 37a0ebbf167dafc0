"""A framework's remaining demand: task counts by shape, minus the tasks that were launched or fit in its offers.

Only the scalars of a shape count, regardless of their role. Revocable ones are kinds of their own.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from hashlib import blake2b

import msgspec
from msgspec.structs import replace

from ....protocol.ids import AgentId
from ....protocol.messages.bounds import MAX_DEMAND_CONSTRAINTS
from ....protocol.messages.values import Demand
from ....protocol.resources import ranges
from ....protocol.resources.bundle import Resources
from ....protocol.validation.time_limits import FREE_GRACE_MS
from ..vectors import Kinds, Vector

MAX_SHAPES_PER_ROLE = 100
"""Limit on shapes per framework and role; further ones are ignored."""
WORK_PER_DEMAND = 2
WORK_PER_PATTERN = 20
"""The cost of checking an agent against a demand, and against a regular expression. Other constraints cost 1."""
NOWHERE = 1 << 200
"""More than any agent has."""
WORK_PER_BATCH = 40_000
"""The work of one payer's checks between two batch allocations, or for one explanation. A unit is about 1 us."""
Unmet = Callable[[Demand, AgentId], str | None]
"""Returns the constraint of a demand that an agent does not meet, with the agent's value; or None."""


def is_pattern(constraint: str) -> bool:
    """Whether the text of a constraint may have a regular expression."""
    return "~" in constraint or "LIKE" in constraint


def _without_repetition(demand: Demand) -> Demand:
    """The demand with at most MAX_DEMAND_CONSTRAINTS, which limits only the different ones."""
    if len(demand.constraints) <= MAX_DEMAND_CONSTRAINTS:
        return demand
    return replace(demand, constraints=tuple(dict.fromkeys(demand.constraints)))


def most_on_one_agent(demand: Demand, count: int, resources: Resources) -> int:
    """How many of `count` tasks may share an agent with these resources, apart from the scalars."""
    if demand.spread:
        count = min(count, 1)
    if demand.picked_ports:
        count = min(count, ranges.size(resources.ranges("ports")) // demand.picked_ports)
    return count


def _longest_stay_ms(demand: Demand) -> int:
    if not demand.time_limit_ms:
        return 0
    return demand.time_limit_ms + max(0, demand.kill_grace_ms - FREE_GRACE_MS)


def _signature(demands: Sequence[Demand]) -> str:
    needs = [demand if demand.gang else replace(demand, count=1) for demand in demands]
    return blake2b(msgspec.msgpack.encode(needs), digest_size=16).hexdigest()


class PendingDemand:
    """The demand of one framework in one role."""

    def __init__(self, demands: Sequence[Demand], kinds: Kinds, payer: str = "") -> None:
        self.payer = payer
        """The principal for which the checks of its constraints count."""
        self._kinds = kinds
        self.demands = [_without_repetition(demand) for demand in demands if demand.count > 0][:MAX_SHAPES_PER_ROLE]
        self.is_gang = any(demand.gang for demand in self.demands)
        self.has_workers = self.is_gang and any(demand.for_workers for demand in self.demands)
        self.is_exclusive = bool(self.demands) and all(demand.exclusive for demand in self.demands)
        self.is_packed = all(demand.pack for demand in self.demands)
        self.is_exact = self.is_gang or (self.is_packed and not any(demand.spread for demand in self.demands))
        """Whether its offers are cut to its tasks."""
        self.needs_ports = not self.is_packed or any(demand.needs_ports for demand in self.demands)
        limits_ms = [_longest_stay_ms(demand) for demand in self.demands]
        self.time_limit_us = max(limits_ms, default=0) * 1_000 if all(limits_ms) else 0
        """The longest, because the framework may use an offer for any of its tasks. 0: one has no limit."""
        self.shortest_limit_us = min((demand.time_limit_ms for demand in self.demands), default=0) * 1_000
        self.signature = _signature(self.demands)
        """Equal for demands that fit in the same places."""
        self.answered_with_filter: dict[AgentId, None] = {}
        """The agents on which it has returned any part of an offer with a filter."""
        self.declined_until_us: dict[AgentId, int] = {}
        """The agents that it has declined, and until when no start is planned on them."""
        texts = (text for demand in self.demands for text in demand.constraints)
        self.constraint_work = sum(WORK_PER_PATTERN if is_pattern(text) else 1 for text in texts)
        """The cost of all constraints for one agent."""
        self.check_work = 0
        """The cost of checking one agent against all constraints (`Suitability`); 0 if a demand has none."""
        if all(demand.constraints or demand.needs_lasting_host for demand in self.demands):
            self.check_work = WORK_PER_DEMAND * len(self.demands) + self.constraint_work
        self._missing = [demand.count for demand in self.demands]
        """Tasks of each shape that no offer covers yet; negative if more were launched than an offer was made for."""
        self._held: dict[AgentId, list[int]] = {}
        """How many of each shape fit in the unanswered offers of an agent."""
        self._shapes: list[tuple[tuple[int, int], ...]] = []
        self._kind_count = 0
        self._measure()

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
    def offered_counts(self) -> Mapping[AgentId, list[int]]:
        """For each agent with unanswered offers, how many tasks of each shape they cover."""
        return self._held

    def missing(self) -> list[tuple[Demand, Vector, int]]:
        """The demands of which tasks are missing, apart from spare ones, with their shapes and those numbers."""
        if len(self._kinds.zero) != self._kind_count:
            self._measure()
        return [
            (
                demand,
                tuple(dict(shape).get(resource_index, 0) for resource_index in range(self._kind_count)),
                missing - demand.spare,
            )
            for demand, shape, missing in zip(self.demands, self._shapes, self._missing, strict=True)
            if missing > demand.spare
        ]

    def size_of(self, counts: Sequence[int]) -> Vector:
        """The resources of this many tasks of each shape."""
        if len(self._kinds.zero) != self._kind_count:
            self._measure()
        size = [0] * self._kind_count
        for shape, count in zip(self._shapes, counts, strict=True):
            for resource_index, amount in shape if count else ():
                size[resource_index] += count * amount
        return tuple(size)

    def fits(self, vector: Vector) -> bool:
        """Whether at least one missing task fits in `vector`."""
        if len(vector) != self._kind_count:
            self._measure()
        return any(
            missing > 0 and all(vector[resource_index] >= amount for resource_index, amount in shape)
            for missing, shape in zip(self._missing, self._shapes, strict=True)
        )

    def smallest(self) -> Vector:
        """The smallest shape of which a task is missing; zeros if none is."""
        return min((shape for _, shape, _ in self.missing()), default=self._kinds.zero)

    def cover(self, agent: AgentId, vector: Vector, counts: list[int] | None = None) -> None:
        """Record an offer of `vector` on `agent`, for `counts` tasks of each shape or else for as many as fit."""
        limits = [max(0, min(m, 1) if d.spread else m) for m, d in zip(self._missing, self.demands, strict=True)]
        counts = counts or self.packed(vector, limits)
        self._missing = [missing - count for missing, count in zip(self._missing, counts, strict=True)]
        held = self._held.get(agent)
        self._held[agent] = counts if held is None else [a + b for a, b in zip(held, counts, strict=True)]

    def launched(self, agent: AgentId, vector: Vector) -> None:
        """Record that `vector` of the offers on `agent` is in use. Tasks that do not fit in it are missing again."""
        held = self._held.pop(agent, None)
        if held is not None:
            # With `spread`, one task was expected on this agent, but all may have been launched here.
            limits = [d.count if d.spread and not d.exclusive else h for h, d in zip(held, self.demands, strict=True)]
            counts = self.packed(vector, limits)
            self._missing = [m + h - c for m, h, c in zip(self._missing, held, counts, strict=True)]

    def uncover(self, agent: AgentId) -> None:
        """Record that the offers on `agent` were returned."""
        held = self._held.pop(agent, None)
        if held is not None:
            self._missing = [missing + count for missing, count in zip(self._missing, held, strict=True)]

    def packed(self, vector: Vector, limits: list[int]) -> list[int]:
        """How many of each shape fit in `vector` together, first come first served, at most `limits`."""
        left = list(vector)
        counts = []
        for shape, limit in zip(self._shapes, limits, strict=True):
            count = min([limit, *(left[resource_index] // amount for resource_index, amount in shape)])
            for resource_index, amount in shape:
                left[resource_index] -= count * amount
            counts.append(count)
        return counts

    def _measure(self) -> None:
        """Convert shapes to (vector index, thousandths). A shape with a kind that no agent has fits nowhere."""
        index = self._kinds.index
        self._kind_count = len(index)
        self._shapes = []
        for demand in self.demands:
            amounts: Counter[str] = Counter()
            for entry in demand.shape.entries:
                amounts.update({entry.kind_name: entry.scalar} if entry.scalar else {})
            known = tuple((index[name], amount) for name, amount in amounts.items() if name in index)
            self._shapes.append(known if len(known) == len(amounts) else ((0, NOWHERE),))


# Keeps from a framework the agents that the constraints of its declared demand exclude.
#
# A demand of one task is offered one agent at a time. Without this check, a task for a certain host would be offered
# random agents, one per round trip, and the first would return after their filters ran out.


class Suitability:
    """Checks agents until its work is used up. After that none is excluded, and frameworks decline instead.
    A `PendingDemand.payer` may do `work`, and each further one half as much as the last, so none can use up the others'."""

    def __init__(self, unmet: Unmet) -> None:
        self.unmet = unmet
        self.renew(WORK_PER_BATCH)

    def renew(self, work: int) -> None:
        """Begin a new period."""
        self._left = 2 * work
        self._spent: Counter[str] = Counter()

    def exclusion(self, pending: PendingDemand | None, agent: AgentId) -> str | None:
        """Return why the agent suits none of the demands, or None. Demands that seem met count too: launches are
        deducted by their size alone, and so perhaps from the wrong demand."""
        if pending is None or not 0 < pending.check_work <= self._left - self._spent[pending.payer]:
            return None
        self._left -= pending.check_work
        self._spent[pending.payer] += pending.check_work
        reasons = [self.unmet(demand, agent) for demand in pending.demands]
        return reasons[0] if all(reasons) else None
