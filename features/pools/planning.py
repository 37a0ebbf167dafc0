"""Packs waiting work on hosts, first fit, to find how many more each pool must start.

Use is never looked at: a pool without hosts has none. Hosts that are starting count as empty ones, so that the same
work does not start hosts twice. No job is bound to a host by this; the leader places the job when a host is there.
"""

from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from typing import Literal, NamedTuple

import msgspec
from msgspec.structs import replace

from mesos_actor.actors.constraints import Constraint, Operator
from mesos_actor.actors.master_parts.inspection.demand import FreeQuota, Unmet
from mesos_actor.actors.master_parts.scheduling import (
    ALL_SLOTS,
    FreeCapacity,
    HostSpec,
    Load,
    Peers,
    ResourceRequest,
    Window,
    fit,
)
from mesos_actor.protocol.ids import AgentId
from mesos_actor.protocol.messages.hosts import POOL_ATTRIBUTE, Pool
from mesos_actor.protocol.messages.values import AgentInfo, Demand
from mesos_actor.protocol.resources import ranges
from mesos_actor.protocol.resources.ranges import Ranges

MAX_WORK = 20_000
"""The most comparisons of a demand with a host or a constraint, in one plan. Later work waits for another."""


class PlannedHost(msgspec.Struct, eq=False):
    """An existing or future host in a capacity plan, with the resources that the plan has left free on it."""

    info: AgentInfo
    kind: Literal["busy", "open", "starting", "new"]
    """`busy`: a waiting task would have been offered it, so only a gang counts on it. `open`: a pool's host that has
    just joined or is idle, or any host whose capacity is kept on a guess."""
    free: Counter[str]
    """Thousandths of each scalar."""
    free_ports: Ranges
    pool: str = ""
    agent_id: str = ""
    left_ms: int | None = None
    """The time until the host's lifetime ends."""
    taken_slots: int = 0
    unlisted_ports: Ranges = ()
    """The ports outside its resources that are taken."""
    start_after_ms: int = 0
    """For a new host: how long work must have waited for it."""
    planned: list[tuple[ResourceRequest, Load]] = []
    """What the plan has put there."""

    @property
    def is_coming(self) -> bool:
        return self.kind in ("starting", "new")

    @property
    def spec(self) -> HostSpec:
        return HostSpec.of(AgentId(self.agent_id or self.info.hostname), self.info)

    def count_fitting(self, request: ResourceRequest, peers: Peers | None = None) -> int:
        """How many of the tasks it could take now."""
        if self._would_waste_gpus(request):
            return 0

        spec = self.spec
        windows = () if self.left_ms is None else (Window(self.left_ms * 1_000, is_host_end=True),)
        return fit(request, spec, self._free_capacity(request, spec), peers, windows).count

    def _free_capacity(self, request: ResourceRequest, spec: HostSpec) -> FreeCapacity:
        """Return the host's free capacity in the terms of this resource request. Each request counts its own kinds of
        scalars, so those are kept by name.
        """
        usable = self.info.resources.for_role(request.demand.role)
        free = tuple(min(self.free[name], usable.scalar(name)) for name in request.kinds.index)
        taken_ports = ranges.union(ranges.subtract(spec.ports, self.free_ports), self.unlisted_ports)
        capacity = FreeCapacity(free, taken_ports, ranges.size(self.free_ports), ALL_SLOTS - self.taken_slots)
        for _, load in self.planned:
            capacity -= replace(load, vector=request.kinds.zero)
        return capacity

    def _would_waste_gpus(self, request: ResourceRequest) -> bool:
        """Whether a task without GPUs would use a coming GPU host whose pool it does not name. GPUs cost too much to be
        rented for their cpus.
        """
        if not self.is_coming or not self.info.resources.scalar("gpus") or request.demand.shape.scalar("gpus"):
            return False
        return Constraint(POOL_ATTRIBUTE, Operator.EQUALS, self.pool) not in request.conditions

    def add_tasks(self, request: ResourceRequest, count: int) -> None:
        """Deduct the resources of `count` tasks."""
        spec = self.spec
        load = request.load_on(spec, self._free_capacity(request, spec), count)
        self.planned.append((request, load))
        self.free.subtract(dict(zip(request.kinds.index, load.vector, strict=True)))

    def take_back(self) -> None:
        """Undo the last `add_tasks`."""
        request, load = self.planned.pop()
        self.free.update(dict(zip(request.kinds.index, load.vector, strict=True)))


class PoolSupply(msgspec.Struct, eq=False):
    """A pool as a capacity plan sees it: what a new host would have, and how many hosts may be started."""

    pool: Pool
    empty: PlannedHost
    """A new host, without what the services with `every_host` will take."""
    hosts_left: int
    """How many hosts the pool may start now."""

    def plan_host(self, name: str, kind: Literal["starting", "new"]) -> PlannedHost:
        empty = self.empty
        info = replace(empty.info, hostname=name)
        return replace(empty, info=info, kind=kind, free=empty.free.copy(), planned=list(empty.planned))

    def serves(self, demand: Demand) -> bool:
        """Whether such a task is a reason to start a host."""
        return self.empty.count_fitting(ResourceRequest.of(demand)) > 0


class _Part(NamedTuple):
    planned_host: PlannedHost
    demand: Demand
    tasks: int


class PlannedPlacement(NamedTuple):
    """The hosts on which a capacity plan has put one piece of waiting work."""

    planned_hosts: list[PlannedHost]
    new_hosts: list[PlannedHost]
    """The hosts that the plan has added for this work."""
    lacking: PoolSupply | None = None
    """A pool that could hold more of it, but may not start enough hosts."""


class CapacityPlan:
    """A first-fit packing of waiting work on existing and new hosts, to which work is added piece by piece.
    `planned_hosts` are tried in their order.

    `count_peers` returns, for each demand of some work, where the tasks run that its relations count.
    """

    def __init__(
        self, planned_hosts: Sequence[PlannedHost], quota: FreeQuota, count_peers: Callable[[Unmet], list[Peers | None]]
    ) -> None:
        self._count_peers = count_peers
        self._busy = [planned_host for planned_host in planned_hosts if planned_host.kind == "busy"]
        self._planned_hosts = [planned_host for planned_host in planned_hosts if planned_host.kind != "busy"]
        self._quota = quota
        self._work = 0
        #: shape -> how many of `_planned_hosts` are known to have no capacity for it
        self._tried = Counter[Demand]()
        #: Long queues consist of equal jobs, and free capacity only shrinks.
        self._unplaced: dict[object, PlannedPlacement] = {}

    def place(self, work: Unmet, sources: Sequence[PoolSupply]) -> PlannedPlacement:
        """Place as many tasks as possible, or the whole of a gang, on permanent hosts and those of `sources`."""
        has_peers = any(demand.group for demand in work.demands)
        key = (work.demands, work.owner, has_peers and work.framework_id, *sources)
        if key in self._unplaced or self._work > MAX_WORK:
            return self._unplaced.get(key, PlannedPlacement([], []))

        known = len(self._planned_hosts)
        parts: list[_Part] = []
        lacking = None
        for demand, peers in zip(work.demands, self._count_peers(work), strict=True):
            self._work += len(sources) * (1 + len(demand.constraints))
            allowed = self._quota.count_allowed(demand, work.owner)
            placed = self._place_tasks(replace(demand, count=allowed, gang=work.is_gang), peers, sources)
            self._quota.charge(demand, work.owner, sum(part.tasks for part in placed))
            parts += placed
            if sum(part.tasks for part in placed) < allowed:
                lacking = next((source for source in sources if source.hosts_left <= 0 and source.serves(demand)), None)

        if work.is_gang and sum(part.tasks for part in parts) < sum(demand.count for demand in work.demands):
            self._take_back(parts, work.owner, known, sources)
            parts = []

        outcome = PlannedPlacement(
            list(dict.fromkeys(part.planned_host for part in parts)), self._planned_hosts[known:], lacking
        )
        if not parts:
            self._unplaced[key] = outcome
        return outcome

    def _take_back(self, parts: Sequence[_Part], owner: str, known: int, sources: Sequence[PoolSupply]) -> None:
        for part in reversed(parts):
            part.planned_host.take_back()
            self._quota.charge(part.demand, owner, -part.tasks)
        for source in sources:
            source.hosts_left += sum(
                planned_host.pool == source.pool.name for planned_host in self._planned_hosts[known:]
            )
        del self._planned_hosts[known:]

    def _place_tasks(self, demand: Demand, peers: Peers | None, sources: Sequence[PoolSupply]) -> list[_Part]:
        packing = _Packing(ResourceRequest.of(demand), peers)
        usable = {"", *(source.pool.name for source in sources)}
        for planned_host in self._candidates(packing.request):
            if not packing.left:
                break
            self._work += 1 + len(demand.constraints)
            if planned_host.pool in usable:
                packing.fill(planned_host)

        for source in sources:
            while source.hosts_left > 0:
                planned_host = source.plan_host(f"{source.pool.name}-new-{len(self._planned_hosts)}", "new")
                if not packing.fill(planned_host):
                    break
                source.hosts_left -= 1
                self._planned_hosts.append(planned_host)

        return packing.parts

    def _candidates(self, request: ResourceRequest) -> Iterator[PlannedHost]:
        demand = request.demand
        if demand.gang:
            yield from (*self._busy, *self._planned_hosts)
            return

        shape = replace(demand, count=1)
        first = self._tried[shape]
        while first < len(self._planned_hosts) and not self._planned_hosts[first].count_fitting(request):
            self._work += 1
            first += 1
        self._tried[shape] = first
        yield from self._planned_hosts[first:]


class _Packing:
    """The tasks of one demand, as they are put on hosts."""

    def __init__(self, request: ResourceRequest, peers: Peers | None) -> None:
        self.request = request
        self.left = request.demand.count
        self.parts: list[_Part] = []
        self._peers = peers

    def fill(self, planned_host: PlannedHost) -> bool:
        """Put as many as possible on the host. Returns whether that was any."""
        count = min(self.left, planned_host.count_fitting(self.request, self._peers))
        if not count:
            return False

        if self._peers is not None:
            self._peers.add(planned_host.spec, count)
        planned_host.add_tasks(self.request, count)
        self.parts.append(_Part(planned_host, self.request.demand, count))
        self.left -= count
        return True
