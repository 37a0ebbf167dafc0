"""Resource accounting for one host: its total, each job's allocation, and the free resources.

While nothing is allocated, `free` is the same object as `total`, and an offer of everything reuses the `free` object:
making such an offer copies nothing.
"""

from collections.abc import Sequence
from operator import add, sub

import msgspec
from msgspec.structs import replace

from mesos_actor.actors.master_parts.scheduling.free_capacity import ALL_SLOTS, FreeCapacity, Load
from mesos_actor.actors.master_parts.scheduling.queue.nodes import QueueEntry
from mesos_actor.actors.master_parts.scheduling.request import HostSpec
from mesos_actor.actors.master_parts.scheduling.vectors import Kinds, Vector
from mesos_actor.protocol.errors import InternalError
from mesos_actor.protocol.ids import AgentId
from mesos_actor.protocol.resources import ranges
from mesos_actor.protocol.resources.bundle import Resource, Resources
from mesos_actor.protocol.resources.bundle import total as sum_of
from mesos_actor.protocol.resources.details import REVOCABLE

type Bundle = tuple[Resources, Vector]
NOTHING = Resources()
"""The empty set of resources."""
MAX_CLOSED_PORTS = 250
"""The most given ports of one host that a top-level role can keep from the other roles. No quota counts them."""
IN_USE = "/"
"""The owner of the given ports that programs outside the cluster have in use (master_parts/refusals.py). No job has
this name.
"""


class Host:
    """The scheduler core's account of one agent's resources: total, allocated and free. `free` and `taken` add up to
    `total`. If they cannot, because the agent shrank or its reports overlap, `is_short` is set and `free` is the part
    of `total` that is not in `taken`.
    """

    __slots__ = (
        "_given_by_role",
        "_kinds",
        "active",
        "agent_id",
        "free",
        "free_vector",
        "given_ports",
        "is_plain",
        "is_short",
        "revocable",
        "spec",
        "taken",
        "total",
        "total_vector",
        "version",
    )

    def __init__(self, agent_id: AgentId, total: Resources, spec: HostSpec, kinds: Kinds) -> None:
        self._kinds = kinds
        self.agent_id = agent_id
        self.spec = spec
        self.active = True
        self.version = 0
        """Counts changes of `free`."""
        self.taken: dict[QueueEntry, Bundle] = {}
        self.total = self.free = total
        self.total_vector = self.free_vector = kinds.vector(total)
        self.is_plain = _is_plain(total)
        """True if nothing is reserved, so that every role may use the free resources."""
        self.is_short = False
        self.revocable = NOTHING
        """The part of `total` that is lent."""
        self.given_ports: dict[str, ranges.Ranges] = {}
        """Owner -> the ports that running tasks know as that service's (master_parts/given_ports.py)."""
        self._given_by_role: dict[str, ranges.Ranges] = {}

    def set_given_ports(self, owner: str, ports: ranges.Ranges) -> None:
        """Keep exactly these ports for the owner."""
        self.given_ports[owner] = ports
        if not ports:
            del self.given_ports[owner]
        self.version += 1

        self._given_by_role = {}
        for name, given in self.given_ports.items():
            role, _, _ = name.partition("/")
            self._given_by_role[role] = ranges.union(self._given_by_role.get(role, ()), given)

    def closed_ports(self, owner: str) -> ranges.Ranges:
        """Return the ports that a job with this `port_owner` may not have, even while they are free."""
        closed = self.given_ports.get(IN_USE, ())
        for role, ports in self._given_by_role.items():
            if owner.startswith(f"{role}/"):
                closed = ranges.union(closed, ranges.subtract(ports, self.given_ports.get(owner, ())))
            else:
                closed = ranges.union(closed, ranges.lowest(ports, MAX_CLOSED_PORTS) or ports)
        return closed

    def offerable(self, job: QueueEntry) -> Bundle:
        """The free resources that `job` may use: unreserved, or reserved for its role or an ancestor. A shared
        volume is never allocated: the master adds it to the offers."""
        if self.given_ports:
            resources = self.usable_part(job, self.free)
            return resources, self._kinds.vector(resources)
        if self.is_plain:
            return self.free, self.free_vector
        entries = self.free.entries
        kept = tuple(entry for entry in entries if entry.role in job.scopes and not entry.is_shared)
        if len(kept) == len(entries):
            return self.free, self.free_vector
        resources = Resources(kept)
        return resources, self._kinds.vector(resources)

    def usable_part(self, job: QueueEntry, resources: Resources) -> Resources:
        """Return those of this host's `resources` that are unreserved, or reserved for the job's role, without
        the ports that are closed to it."""
        if self.given_ports:
            resources -= only_ports(resources, self.closed_ports(job.preferences.port_owner))
        if self.is_plain:
            return resources
        return Resources(tuple(entry for entry in resources if entry.role in job.scopes and not entry.is_shared))

    def unlisted(self, ports: ranges.Ranges) -> ranges.Ranges:
        """Return those of these ports that are not among the host's resources."""
        return ranges.subtract(ports, self.spec.ports) if ports else ()

    def capacity(self, job: QueueEntry) -> FreeCapacity:
        """Return the capacity that the job would have if nothing ran here."""
        if self.is_plain and not self.given_ports:
            return FreeCapacity(self.total_vector, (), ranges.size(self.spec.ports))

        usable = self.usable_part(job, self.total)
        vector = self._kinds.vector(usable)
        ports = usable.ranges("ports")
        # An exclusive task needs all cpus and memory, so another role's reservation counts like a task.
        slots = ALL_SLOTS if vector[:2] == self.total_vector[:2] else ALL_SLOTS - 1
        closed = ranges.union(ranges.subtract(self.spec.ports, ports), self.closed_ports(job.preferences.port_owner))
        return FreeCapacity(vector, closed, ranges.size(ports), slots)

    def has_unneeded_gpus(self, shape: Vector) -> bool:
        """Whether the agent has GPUs, and a task of this shape would only take the cpus and memory that they need."""
        resource_index = self._kinds.index.get("gpus")
        return resource_index is not None and self.total_vector[resource_index] > 0 and not shape[resource_index]

    def fit_key(self, shape: Vector) -> tuple[bool, int, Vector]:
        """The order of best fit, lowest first: no unneeded GPUs, the fewest free GPUs, the fewest free cpus."""
        resource_index = self._kinds.index.get("gpus")
        if resource_index is None:
            return False, 0, self.free_vector
        return self.has_unneeded_gpus(shape), self.free_vector[resource_index], self.free_vector

    def unreserved_vector(self) -> Vector:
        """The free, unreserved scalars."""
        return self._kinds.vector(self.free.unreserved())

    def split(self) -> tuple[str, Bundle, Bundle] | None:
        """(role, unreserved, reserved): the two parts of the free resources, if exactly one role has a reservation in
        them. None otherwise, or if any are revocable or shared."""
        role = ""
        unreserved = []
        reserved = []
        for entry in self.free.entries:
            if entry.details is not None and entry.is_shared:
                return None
            if entry.role == "*":
                unreserved.append(entry)
            elif entry.role == role or not (role or entry.role == REVOCABLE):
                role = entry.role
                reserved.append(entry)
            else:
                return None
        if not role:
            return None
        resources = Resources(tuple(reserved))
        vector = self._kinds.vector(resources)
        return role, (Resources(tuple(unreserved)), tuple(map(sub, self.free_vector, vector))), (resources, vector)

    def allocate_part(self, job: QueueEntry, part: Bundle, rest: Bundle) -> None:
        """Allocate `part` to `job`. `part` and `rest` must add up to the free resources."""
        self.free, self.free_vector = rest
        self.version += 1
        self._hold(job, *part)

    def allocate_all(self, job: QueueEntry) -> Bundle:
        """Allocate all free resources to `job`, and return them."""
        bundle = (self.free, self.free_vector)
        self.free = NOTHING
        self.free_vector = self._kinds.zero
        self.version += 1
        if job in self.taken:
            self._hold(job, *bundle)
        else:
            self.taken[job] = bundle
            job.holds += 1
        return bundle

    def allocate(self, job: QueueEntry, resources: Resources, vector: Vector) -> None:
        """Allocate `resources`, which must be free, to `job`."""
        if resources is self.free:
            self.allocate_all(job)
        else:
            rest = self.free - resources, tuple(map(sub, self.free_vector, vector))
            self.allocate_part(job, (resources, vector), rest)

    def use(self, job: QueueEntry, resources: Resources) -> Vector:
        """Record that `job` uses `resources`, whether or not they were free. Returns their scalars."""
        job.has_run = True
        vector = self._kinds.vector(resources)
        self._hold(job, resources, vector)
        if not self.is_short and self.free.contains(resources):
            self.free = self.free - resources
            self.free_vector = tuple(map(sub, self.free_vector, vector))
            self.version += 1
        else:
            self.is_short = True
            self._recompute_free()
        return vector

    def give_back(self, job: QueueEntry, resources: Resources) -> Vector:
        """Release `resources` from `job`. Returns the released scalars.

        Raises InternalError if the job did not hold them: the master's accounting differs from ours.
        """
        held = self.taken.get(job)
        if held is None:
            raise self._never_given(job, resources, NOTHING)
        if resources == held[0]:
            vector = held[1]
            del self.taken[job]
            job.holds -= 1
        else:
            vector = self._kinds.vector(resources)
            rest = tuple(map(sub, held[1], vector))
            if min(rest) < 0 or not (self.is_short or held[0].contains(resources)):
                raise self._never_given(job, resources, held[0])
            left = held[0].without(resources)
            if left or any(rest):
                self.taken[job] = (left, rest)
            else:
                del self.taken[job]
                job.holds -= 1
        if self.is_short or not self.taken:
            self._recompute_free()
        else:
            self.free = self.free + resources
            self.free_vector = tuple(map(add, self.free_vector, vector))
            self.version += 1
        return vector

    def release(self) -> dict[QueueEntry, Bundle]:
        """Release all allocations. Returns what each job held."""
        taken, self.taken = self.taken, {}
        for job in taken:
            job.holds -= 1
        self._recompute_free()
        return taken

    def resize(self, total: Resources) -> None:
        """Set the agent's total resources."""
        self.total = total
        self.is_plain = _is_plain(total)
        self.remeasure()
        if self.taken and not self.is_short:
            self.is_short = not total.contains(sum_of(resources for resources, _ in self.taken.values()))
        self._recompute_free()

    def remeasure(self) -> None:
        """Rebuild all vectors, after new scalar kinds appeared or the total changed."""
        vector = self._kinds.vector
        self.total_vector = vector(self.total)
        self.free_vector = vector(self.free)
        self.taken = {job: (resources, vector(resources)) for job, (resources, _) in self.taken.items()}

    def _hold(self, job: QueueEntry, resources: Resources, vector: Vector) -> None:
        held = self.taken.get(job)
        if held is None:
            self.taken[job] = (resources, vector)
            job.holds += 1
        else:
            self.taken[job] = (held[0] + resources, tuple(map(add, held[1], vector)))

    def _never_given(self, job: QueueEntry, resources: Resources, held: Resources) -> InternalError:
        return InternalError(
            f"{job.framework_id} gives back {resources} of {self.agent_id} in {job.role}, "
            f"where it holds {held or 'nothing'}"
        )

    def _recompute_free(self) -> None:
        """Recompute the free resources from `total` and `taken`."""
        self.version += 1
        if self.taken:
            left = self.total
            for resources, _ in self.taken.values():
                left = left.without(resources)
            self.free = left
            self.free_vector = self._kinds.vector(left)
        else:
            self.is_short = False
            self.free = self.total
            self.free_vector = self.total_vector


def _is_plain(total: Resources) -> bool:
    return all(entry.role == "*" for entry in total.entries)


class Claim(msgspec.Struct, eq=False):
    """A hold on one host's resources for a job that has preempted tasks there, from when they become free until the
    job's launch.
    """

    job: QueueEntry
    load: Load
    is_exact: bool = False
    """Whether only `load` is exempt from the planned starts of others."""
    is_used: bool = False
    """Whether the job has launched anything on the host."""
    is_declined: bool = False
    """Whether the job has declined an offer of the host."""

    def beside(self, host: Host, bundle: Bundle, kinds: Kinds) -> Bundle:
        """Return the part of `bundle` that leaves the claim's job its part of the free resources."""
        _, offerable = host.offerable(self.job)
        spare = tuple(map(sub, offerable, self.load.vector))
        return without_ports(within_spare(host, bundle, spare, self.job, kinds), self.load.ports)


def without_ports(bundle: Bundle, ports: ranges.Ranges) -> Bundle:
    """Return `bundle` without these ports; the same object if it has none of them."""
    resources, vector = bundle
    if not ports or not ranges.intersect(ports, resources.ranges("ports")):
        return bundle
    return resources - only_ports(resources, ports), vector


def only_ports(resources: Resources, ports: ranges.Ranges) -> Resources:
    """Return those of these ports that are in `resources`, with their roles."""
    entries = (entry for entry in resources if entry.name == "ports")
    cut = (replace(entry, ranges=ranges.intersect(ports, entry.ranges)) for entry in entries)
    return Resources(tuple(entry for entry in cut if entry.ranges))


def within_spare(host: Host, bundle: Bundle, spare: Vector, owner: QueueEntry, kinds: Kinds) -> Bundle:
    """The part of `bundle` that has at most `spare` of what `owner` may use. Other roles' reservations are of no use
    to the owner, and so are neither counted nor cut."""
    if host.is_plain and not bundle[0].has_details:
        return trimmed(bundle, spare, kinds)

    common = tuple(entry for entry in bundle[0].entries if entry.role in owner.scopes)
    uncut = kinds.vector(Resources(tuple(entry for entry in common if not entry.is_general)))
    amounts = _amounts(common, tuple(map(sub, spare, uncut)), kinds)
    if all(amount == entry.scalar for entry, amount in amounts.items()):
        return bundle
    return with_amounts(bundle[0], amounts, kinds)


def trimmed(bundle: Bundle, most: Sequence[int], kinds: Kinds) -> Bundle:
    """`bundle` with at most `most` of each scalar kind. Reserved resources are kept before unreserved ones, and
    volumes and additional disks are kept whole."""
    resources, vector = bundle
    if all(amount <= bound for amount, bound in zip(vector, most, strict=True)):
        return bundle
    return with_amounts(resources, _amounts(resources.entries, most, kinds), kinds)


def _amounts(entries: Sequence[Resource], most: Sequence[int], kinds: Kinds) -> dict[Resource, int]:
    """How much of each divisible entry fits in `most`, reserved ones first."""
    left = [max(0, bound) for bound in most]
    kept = {}
    for entry in sorted(entries, key=lambda entry: entry.role == "*"):
        if entry.is_general and (resource_index := kinds.index_of(entry)) is not None:
            kept[entry] = min(entry.scalar, left[resource_index])
            left[resource_index] -= kept[entry]
    return kept


def with_amounts(resources: Resources, amounts: dict[Resource, int], kinds: Kinds) -> Bundle:
    """`resources` with these entries reduced to these amounts."""
    entries = (replace(entry, scalar=amounts[entry]) if entry in amounts else entry for entry in resources.entries)
    cut = Resources(tuple(entry for entry in entries if entry.scalar or entry.ranges or entry.items))
    return cut, kinds.vector(cut)
