"""The inputs of the check whether a task fits on a host: the task's resource request, and the host's specification."""

from collections import Counter
from collections.abc import Callable, Iterable

import msgspec
from msgspec.structs import replace

from mesos_actor.actors.constraints import Constraint, Site, built_in_attributes, parse_constraint
from mesos_actor.actors.master_parts.scheduling.free_capacity import ALL_SLOTS, FreeCapacity, Load
from mesos_actor.actors.master_parts.scheduling.matching import MatchingHosts
from mesos_actor.actors.master_parts.scheduling.vectors import Kinds, Vector
from mesos_actor.protocol.ids import AgentId, host_of
from mesos_actor.protocol.messages.values import AgentInfo, Demand
from mesos_actor.protocol.resources import ranges
from mesos_actor.protocol.resources.bundle import Resources
from mesos_actor.protocol.resources.ranges import Ranges

NEVER_US = 1 << 100
"""A time that stands for never: later than any real time."""
NOWHERE = 1 << 200
"""An amount of a resource that is more than any host has."""


class HostSpec(msgspec.Struct, frozen=True, gc=False):
    """The specification of a host, independent of what runs on it: its attributes, ports and address. The host need not
    exist yet.
    """

    site: Site
    ports: Ranges = ()
    """The ports among its resources."""
    is_ephemeral: bool = False
    ip: str = ""
    """What its agent advertises: an IP address, or a name."""

    @classmethod
    def of(cls, agent_id: AgentId, info: AgentInfo) -> HostSpec:
        """Return the spec of the host that describes itself by `info`."""
        site = {attribute.name: attribute.value for attribute in info.attributes}
        site |= built_in_attributes(info.hostname, agent_id, info.isolation, str(info.release))
        return cls(site, info.resources.ranges("ports"), info.ephemeral, host_of(info.address))


class Window(msgspec.Struct, frozen=True, gc=False):
    """A time in which a host runs no tasks: its maintenance, or all time after the end of an ephemeral host."""

    start_us: int
    end_us: int = NEVER_US
    is_host_end: bool = False


class ResourceRequest(msgspec.Struct, eq=False):
    """A description of all that one task needs: scalars, ports, constraints and time. `ResourceRequest.of` makes it
    from a framework's `Demand`.
    """

    demand: Demand
    kinds: Kinds
    """Names the entries of `shape`."""
    shape: Vector
    fixed_ports: Ranges
    picked_ports: int
    conditions: tuple[Constraint, ...]
    """The constraints that a host meets or not, wherever the other tasks run."""
    relations: tuple[Constraint, ...]
    """The constraints among the tasks, such as `rack:UNIQUE`."""
    slots: int
    time_limit_us: int
    """The task's time limit; 0: none."""
    stay_us: int
    """How long before a maintenance the task may no longer start. 0: a maintenance does not keep the task away."""
    may_use_unlisted_ports: bool
    holds_at: Callable[[Constraint, Site], bool]
    """Whether a host meets one of `conditions`."""

    @classmethod
    def of(
        cls,
        demand: Demand,
        kinds: Kinds | None = None,
        *,
        stay_us: int = 0,
        is_on_every_host: bool = False,
        may_use_unlisted_ports: bool = True,
        matching: MatchingHosts | None = None,
    ) -> ResourceRequest:
        """Return the request of one of the demand's tasks. Raises InvalidInput for a malformed constraint.

        Args:
            demand: What the framework has declared.
            kinds: The cluster's kinds of resources. A task that needs another kind then fits nowhere. Without `kinds`,
                the request counts exactly the kinds that it needs, so it can be tried on a host that does not exist.
            stay_us: See the attribute.
            is_on_every_host: Whether the task is an instance of a service with `every_host`.
            may_use_unlisted_ports: Whether a fixed port may lie outside a host's resources.
            matching: What is already known of the cluster's hosts.
        """
        if kinds is None:
            kinds = Kinds()
            kinds.learn(demand.shape)

        shape = kinds.vector(demand.shape)
        if any(entry.scalar and kinds.index_of(entry) is None for entry in demand.shape):
            shape = (NOWHERE, *shape[1:])

        constraints = tuple(map(parse_constraint, demand.constraints))
        return cls(
            demand,
            kinds,
            shape,
            fixed_ports=demand.shape.ranges("ports"),
            picked_ports=demand.picked_ports,
            conditions=constraints,
            relations=tuple(constraint for constraint in constraints if constraint.is_relation),
            slots=slots_of(is_exclusive=demand.exclusive, is_on_every_host=is_on_every_host),
            time_limit_us=demand.time_limit_ms * 1_000,
            stay_us=stay_us,
            may_use_unlisted_ports=may_use_unlisted_ports,
            holds_at=Constraint.holds_at if matching is None else matching.holds_at,
        )

    @property
    def is_exclusive(self) -> bool:
        return self.slots == ALL_SLOTS

    @property
    def has_ports(self) -> bool:
        return bool(self.fixed_ports or self.picked_ports)

    def without_conditions(self) -> ResourceRequest:
        """Return the request for hosts that are known to meet its conditions."""
        return replace(self, conditions=()) if self.conditions else self

    def load_on(self, host: HostSpec, capacity: FreeCapacity, count: int = 1) -> Load:
        """Return what `count` tasks take of `capacity`. An exclusive task takes all cpus and memory of that
        capacity."""
        vector = self.shape if count == 1 else tuple([count * amount for amount in self.shape])
        if self.is_exclusive:
            vector = (*map(max, vector[:2], capacity.free), *vector[2:])

        port_count = count * self.picked_ports
        if self.fixed_ports:
            port_count += ranges.size(ranges.intersect(self.fixed_ports, host.ports))
        return Load(vector, self.fixed_ports, port_count, count * self.slots)

    def free_capacity_in(self, host: HostSpec, free: Resources, slots: int = ALL_SLOTS) -> FreeCapacity:
        """Return the capacity that the resources `free` of this host are for the request."""
        free_ports = free.ranges("ports")
        return FreeCapacity(
            self.kinds.vector(free), ranges.subtract(host.ports, free_ports), ranges.size(free_ports), slots
        )


def slots_of(*, is_exclusive: bool, is_on_every_host: bool) -> int:
    """Return the slots that a task takes; see free_capacity.py."""
    if is_exclusive:
        return ALL_SLOTS
    return 0 if is_on_every_host else 1


class Need(msgspec.Struct, eq=False):
    """A resource request with the number of identical waiting tasks that have it."""

    request: ResourceRequest
    count: int


class Peers:
    """A count of a job's tasks for each value of a host attribute, by which relations such as `rack:UNIQUE` are
    checked.
    """

    def __init__(self, request: ResourceRequest, hosts: Iterable[HostSpec] = ()) -> None:
        self.counts = {relation.name: Counter[str]() for relation in request.relations}
        for host in hosts:
            self.add(host)

    def add(self, host: HostSpec, count: int = 1) -> None:
        """Count so many tasks on the host. A negative number removes them."""
        for name, counts in self.counts.items():
            value = host.site.get(name)
            if value is not None:
                counts[value] += count
                if counts[value] <= 0:
                    del counts[value]

    def copy(self) -> Peers:
        copy = Peers.__new__(Peers)
        copy.counts = {name: counts.copy() for name, counts in self.counts.items()}
        return copy
