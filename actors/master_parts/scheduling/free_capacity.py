"""The types `Load` and `FreeCapacity`: the resources that a task takes of a host, and those that a host has free. Both
count scalars, ports and task slots.

Slots express `exclusive`. A host has ALL_SLOTS. An ordinary task takes one, an exclusive task takes all, and an
instance of a service with `every_host` takes none. So an exclusive task shares its host with such instances, and with
nothing else.
"""

from operator import add, sub

import msgspec

from mesos_actor.actors.master_parts.scheduling.vectors import Kinds, Vector
from mesos_actor.protocol.resources import ranges
from mesos_actor.protocol.resources.bundle import Resources
from mesos_actor.protocol.resources.ranges import Ranges

ALL_SLOTS = 1 << 30
"""The number of task slots of every host. An exclusive task takes them all."""


class Load(msgspec.Struct, frozen=True, gc=False):
    """The scalars, ports and slots that tasks, an offer or a planned start take of one host."""

    vector: Vector
    ports: Ranges = ()
    """The port numbers that are known to be taken. They need not be among the host's resources."""
    port_count: int = 0
    """How many of the ports among the host's resources are taken, including those whose numbers are not chosen yet."""
    slots: int = 0

    @classmethod
    def of(cls, resources: Resources, kinds: Kinds, slots: int, unlisted_ports: Ranges = ()) -> Load:
        """Return the load of `resources`, and of further ports that are not among the host's resources."""
        listed_ports = resources.ranges("ports")
        if not (listed_ports or unlisted_ports):
            return cls(kinds.vector(resources), slots=slots)
        return cls(
            kinds.vector(resources), ranges.union(listed_ports, unlisted_ports), ranges.size(listed_ports), slots
        )

    def __add__(self, other: Load) -> Load:
        vector = tuple(map(add, self.vector, other.vector))
        ports = ranges.union(self.ports, other.ports)
        return Load(vector, ports, self.port_count + other.port_count, self.slots + other.slots)

    def __bool__(self) -> bool:
        return bool(any(self.vector) or self.ports or self.port_count or self.slots)

    def relieves(self, shortfall: Load) -> bool:
        """Whether freeing this load would give back anything of `shortfall`."""
        if any(map(min, self.vector, shortfall.vector)):
            return True
        if (self.slots and shortfall.slots) or (self.port_count and shortfall.port_count):
            return True
        return bool(shortfall.ports and ranges.intersect(shortfall.ports, self.ports))


class FreeCapacity(msgspec.Struct, frozen=True, gc=False):
    """The free scalars, ports and slots of one host. An amount is negative if more has been promised than the
    host has.
    """

    free: Vector
    taken_ports: Ranges = ()
    port_count: int = 0
    """How many of the ports among the host's resources are free."""
    slots: int = ALL_SLOTS

    def __sub__(self, load: Load) -> FreeCapacity:
        """Return what is left beside `load`."""
        taken_ports = ranges.union(self.taken_ports, load.ports) if load.ports else self.taken_ports
        free = tuple(map(sub, self.free, load.vector))
        return FreeCapacity(free, taken_ports, self.port_count - load.port_count, self.slots - load.slots)

    def __add__(self, load: Load) -> FreeCapacity:
        """Return the free capacity after `load` has ended."""
        taken_ports = ranges.subtract(self.taken_ports, load.ports) if load.ports else self.taken_ports
        free = tuple(map(add, self.free, load.vector))
        return FreeCapacity(free, taken_ports, self.port_count + load.port_count, self.slots + load.slots)

    def __and__(self, other: FreeCapacity) -> FreeCapacity:
        """Return what is free in both capacities."""
        free = tuple(map(min, self.free, other.free))
        taken_ports = ranges.union(self.taken_ports, other.taken_ports)
        return FreeCapacity(free, taken_ports, min(self.port_count, other.port_count), min(self.slots, other.slots))

    def shortfall(self, load: Load) -> Load:
        """Return the part of `load` for which there is no free capacity. That part is false if nothing is missing."""
        vector = tuple(map(_missing, load.vector, self.free))
        ports = ranges.intersect(load.ports, self.taken_ports) if load.ports else ()
        return Load(vector, ports, _missing(load.port_count, self.port_count), _missing(load.slots, self.slots))


def _missing(needed: int, free: int) -> int:
    return max(0, needed - free) if needed else 0
