"""Packs waiting work on hosts, first fit, to find how many more each pool must start.

Use is never looked at: a pool without hosts has none. Hosts that are starting count as empty ones, so that the same
work does not start hosts twice. No job is bound to a host by this; the allocator places it when a host is there.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
from typing import Literal, NamedTuple

import msgspec
from msgspec.structs import replace

from ...actors.constraints import Constraint, Operator, Site, parse_constraint
from ...actors.inspection.demand import QuotaRoom, Unmet
from ...protocol.messages.hosts import POOL_ATTRIBUTE, Pool
from ...protocol.messages.values import AgentInfo, Demand
from ...protocol.resources.bundle import Resources

MAX_WORK = 20_000
"""Comparisons of a demand with a host or a constraint, in one plan. Later work waits for another."""


class Room(msgspec.Struct, eq=False):
    """A host, and what the plan has left of it."""

    info: AgentInfo
    kind: Literal["busy", "open", "starting", "new"]
    """`busy`: the allocator would have used it, so only a gang counts on it. `open`: a pool's host that has just
    joined, or is idle."""
    free: Counter[str]
    pool: str = ""
    agent_id: str = ""
    left_ms: int | None = None
    """Until it ends."""
    tasks: int = 0
    start_after_ms: int = 0
    """Of a new one: how long work must have waited for it."""

    @property
    def is_coming(self) -> bool:
        return self.kind in ("starting", "new")

    @property
    def site(self) -> Site:
        info = self.info
        names = {"hostname": info.hostname, "agent": self.agent_id or info.hostname, "isolation": info.isolation}
        return {attribute.name: attribute.value for attribute in info.attributes} | names

    def count_fitting(self, demand: Demand, constraints: Sequence[Constraint]) -> int:
        """How many of the tasks it could take now."""
        needs = {name: milli for name, milli in demand.shape.scalars().items() if milli}
        count = min((self.free[name] // milli for name, milli in needs.items()), default=demand.count)
        if count <= 0 or not self._suits(demand, constraints):
            return 0

        usable = self.info.resources.for_role(demand.role)
        count = min([count, *(usable.scalar(name) // milli for name, milli in needs.items())])
        if demand.exclusive or demand.shape.ranges("ports") or (demand.gang and demand.spread):
            return min(count, 1)
        return count

    def _suits(self, demand: Demand, constraints: Sequence[Constraint]) -> bool:
        if (demand.needs_lasting_host and self.info.ephemeral) or (demand.exclusive and self.tasks):
            return False
        if self.left_ms is not None and demand.time_limit_ms >= self.left_ms:
            return False

        # GPUs cost too much to be rented for their cpus.
        wastes_gpus = self.info.resources.scalar("gpus") and not demand.shape.scalar("gpus")
        if wastes_gpus and self.is_coming and Constraint(POOL_ATTRIBUTE, Operator.EQUALS, self.pool) not in constraints:
            return False
        return all(constraint.holds_at(self.site) for constraint in constraints)

    def take(self, demand: Demand, count: int) -> None:
        """Deduct so many tasks. A negative number gives them back."""
        taken: Resources = self.info.resources if demand.exclusive else demand.shape
        self.tasks += count
        for name, milli in taken.scalars().items():
            self.free[name] -= count * milli


class Source(msgspec.Struct, eq=False):
    """A pool, as far as a plan needs it."""

    pool: Pool
    empty: Room
    """A new host, without what the services with `every_host` will take."""
    hosts_left: int
    """How many it may start now."""

    def make_room(self, name: str, kind: Literal["starting", "new"]) -> Room:
        return replace(self.empty, info=replace(self.empty.info, hostname=name), kind=kind, free=self.empty.free.copy())

    def serves(self, demand: Demand) -> bool:
        """Whether such a task is a reason to start a host."""
        return self.empty.count_fitting(demand, [parse_constraint(text) for text in demand.constraints]) > 0


class _Part(NamedTuple):
    room: Room
    demand: Demand
    tasks: int


class Outcome(NamedTuple):
    """Where the plan has put some work."""

    rooms: list[Room]
    new_rooms: list[Room]
    """Those of them that were added for it."""
    lacking: Source | None = None
    """A pool that could hold more of it, but may not start enough hosts."""


class Plan:
    """Takes work piece by piece. `rooms` are tried in their order."""

    def __init__(self, rooms: Sequence[Room], quota: QuotaRoom) -> None:
        self._busy = [room for room in rooms if room.kind == "busy"]
        self._rooms = [room for room in rooms if room.kind != "busy"]
        self._quota = quota
        self._work = 0
        #: shape -> how many of `_rooms` are known to have no room for it
        self._tried = Counter[Demand]()
        #: Long queues consist of equal jobs, and room only shrinks.
        self._unplaced: dict[object, Outcome] = {}

    def place(self, work: Unmet, sources: Sequence[Source]) -> Outcome:
        """Place as many tasks as possible, or the whole of a gang, on lasting hosts and those of `sources`."""
        key = (work.demands, *sources)
        if key in self._unplaced or self._work > MAX_WORK:
            return self._unplaced.get(key, Outcome([], []))

        known = len(self._rooms)
        parts: list[_Part] = []
        lacking = None
        for demand in work.demands:
            self._work += len(sources) * (1 + len(demand.constraints))
            allowed = self._quota.count_allowed(demand)
            placed = self._place_tasks(replace(demand, count=allowed, gang=work.is_gang), sources)
            parts += placed
            if sum(part.tasks for part in placed) < allowed:
                lacking = next((source for source in sources if source.hosts_left <= 0 and source.serves(demand)), None)

        if work.is_gang and sum(part.tasks for part in parts) < sum(demand.count for demand in work.demands):
            self._take_back(parts, known, sources)
            parts = []

        outcome = Outcome(list(dict.fromkeys(part.room for part in parts)), self._rooms[known:], lacking)
        if not parts:
            self._unplaced[key] = outcome
        return outcome

    def _take_back(self, parts: Sequence[_Part], known: int, sources: Sequence[Source]) -> None:
        for part in parts:
            part.room.take(part.demand, -part.tasks)
            self._quota.charge(part.demand, -part.tasks)
        for source in sources:
            source.hosts_left += sum(room.pool == source.pool.name for room in self._rooms[known:])
        del self._rooms[known:]

    def _place_tasks(self, demand: Demand, sources: Sequence[Source]) -> list[_Part]:
        packing = _Packing(demand)
        usable = {"", *(source.pool.name for source in sources)}
        for room in self._candidates(demand, packing.constraints):
            if not packing.left:
                break
            self._work += 1 + len(demand.constraints)
            if room.pool in usable:
                packing.fill(room)

        for source in sources:
            while source.hosts_left > 0:
                room = source.make_room(f"{source.pool.name}-new-{len(self._rooms)}", "new")
                if not packing.fill(room):
                    break
                source.hosts_left -= 1
                self._rooms.append(room)

        self._quota.charge(demand, demand.count - packing.left)
        return packing.parts

    def _candidates(self, demand: Demand, constraints: Sequence[Constraint]) -> Iterator[Room]:
        if demand.gang:
            yield from (*self._busy, *self._rooms)
            return

        shape = replace(demand, count=1)
        first = self._tried[shape]
        while first < len(self._rooms) and not self._rooms[first].count_fitting(demand, constraints):
            self._work += 1
            first += 1
        self._tried[shape] = first
        yield from self._rooms[first:]


class _Packing:
    """The tasks of one demand, as they are put on hosts."""

    def __init__(self, demand: Demand) -> None:
        self.constraints = [parse_constraint(text) for text in demand.constraints]
        self.left = demand.count
        self.parts: list[_Part] = []
        self._demand = demand
        self._bounds = [bound for bound in self.constraints if bound.operator in (Operator.UNIQUE, Operator.MAX_PER)]
        #: (one of `_bounds`, a value of its attribute) -> the tasks there
        self._placed = Counter[tuple[Constraint, str]]()

    def fill(self, room: Room) -> bool:
        """Put as many as possible in the room. Returns whether that was any."""
        count = min(self.left, room.count_fitting(self._demand, self.constraints))
        if not count:
            return False

        places = [(bound, room.site[bound.name]) for bound in self._bounds]
        for bound, value in places:
            count = min(count, int(bound.value or 1) - self._placed[bound, value])
        if not count:
            return False

        self._placed.update(dict.fromkeys(places, count))
        room.take(self._demand, count)
        self.parts.append(_Part(room, self._demand, count))
        self.left -= count
        return True
