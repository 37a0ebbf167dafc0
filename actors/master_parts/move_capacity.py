"""Functions that check and keep capacity on the target host of a volume move, for the tasks that follow the volumes.

The target may be full of batch tasks. The services' capacity is kept as those end (scheduling/kept_capacity.py), and
the services stop only when all of it is there. The move's record has the capacity, so a new leader keeps it too.
"""

from collections.abc import Iterable, Sequence

from mesos_actor.actors.master_parts.state.cluster_state import ClusterState
from mesos_actor.actors.master_parts.state.entries import AgentEntry, FrameworkEntry, TaskEntry
from mesos_actor.actors.task_ports import port_owner
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.ids import FrameworkId, choose_owner, dns_name, possible_owners
from mesos_actor.protocol.messages.jobs import Progress, is_batch
from mesos_actor.protocol.messages.operations import MovedCapacity, VolumeMove
from mesos_actor.protocol.resources import ranges
from mesos_actor.protocol.resources.bundle import Resource, Resources, port_resources, total


def capacities_of(
    cluster: ClusterState, tasks: Iterable[TaskEntry], fixed_ports: ranges.Ranges
) -> tuple[MovedCapacity, ...]:
    """Return the capacity of each service among the tasks. It is never more than its tasks have now."""
    capacities: dict[FrameworkId, Resources] = {}
    for task in tasks:
        if task.framework_id in cluster.services:
            capacity = task.held_capacity()
            picked_ports = Resource("ports", ranges=ranges.subtract(capacity.ranges("ports"), fixed_ports))
            capacity = capacity.without(Resources((picked_ports,)).normalized())
            capacities[task.framework_id] = capacities.get(task.framework_id, Resources()) + capacity
    return tuple(MovedCapacity(framework_id, capacity) for framework_id, capacity in capacities.items())


def ports_on_target(cluster: ClusterState, target: AgentEntry, volume: Resource) -> tuple[ranges.Ranges, ranges.Ranges]:
    """Of the ports that were picked for the volume's instance, return those that are free on the target, and the
    others."""
    service = find_owner(cluster, volume)
    if service is None or service.identities is None:
        return (), ()

    _, _, index = volume.volume_id.rpartition(".")
    own: set[int] = set()
    free = target.total.without(cluster.in_use(target)).for_role(volume.role).ranges("ports")
    for keeping in cluster.scheduling.state.kept.on(target.agent_id).values():
        free = ranges.subtract(free, keeping.wanted().ranges("ports"))
    for identity in (*service.identities.members, *service.identities.scaled_away):
        if str(identity.index) == index:
            own = {port.number for port in identity.picked} & {port.number for port in identity.ports}
        elif identity.agent_id == target.agent_id:
            free = ranges.subtract(free, port_resources(identity.port_numbers()).ranges("ports"))

    closed = cluster.scheduling.state.hosts[target.agent_id].closed_ports(port_owner(service.info))
    wanted = port_resources(own).ranges("ports")
    lost = ranges.subtract(wanted, ranges.subtract(free, closed))
    return ranges.subtract(wanted, lost), lost


def find_owner(cluster: ClusterState, volume: Resource) -> FrameworkEntry | None:
    """Return the service whose instance has this volume; None if there is no such service."""
    services = find_possible_owners(cluster, volume)
    volume_names = {name: (service.progress or Progress()).volume_names for name, service in services.items()}
    return services.get(choose_owner(volume.volume_id, volume_names))


def find_possible_owners(cluster: ClusterState, volume: Resource) -> dict[str, FrameworkEntry]:
    """Return the services of the volume's role whose names suit its id, by name."""
    services: dict[str, FrameworkEntry] = {}
    for name in possible_owners(volume.volume_id):
        for framework_id in sorted(cluster.services.intersection(cluster.framework_index.named(dns_name(name)))):
            service = cluster.frameworks[framework_id]
            if service.info.name == name and volume.role in service.info.roles:
                services.setdefault(name, service)
    return services


def check_capacity(
    cluster: ClusterState, target: AgentEntry, role: str, tasks: Sequence[TaskEntry], needs: Resources
) -> None:
    """Raise InvalidInput unless the tasks, and also `needs`, will fit when the target's batch tasks have ended."""
    lasting = total(
        used
        for (framework_id, _), used in target.used.items()
        if framework_id not in cluster.frameworks or not is_batch(cluster.frameworks[framework_id].job)
    )
    kept = total(keeping.held for keeping in cluster.scheduling.state.kept.on(target.agent_id).values())
    capacity = target.total.without(lasting).without(kept).for_role(role)
    capacity -= capacity.volumes()

    for needed in (total(task.held_capacity() for task in tasks), needs):
        for name, amount in needed.scalars().items():
            if amount > capacity.scalar(name):
                raise InvalidInput(
                    f"the host lacks the free {name} for the tasks that use the volume; free up capacity there first"
                )

    fixed_ports = needs.ranges("ports")
    taken = ranges.subtract(fixed_ports, ranges.union(capacity.ranges("ports"), target.unlisted_ports()))
    host = cluster.scheduling.state.hosts[target.agent_id]
    for moved in capacities_of(cluster, tasks, fixed_ports):
        info = cluster.frameworks[moved.framework_id].info
        allowed = capacity.ranges("ports")
        if cluster.may_fix_ports(info):
            allowed = ranges.union(allowed, target.unlisted_ports())
        allowed = ranges.subtract(allowed, host.closed_ports(port_owner(info)))
        taken = ranges.union(taken, ranges.subtract(moved.resources.ranges("ports"), allowed))
    if taken:
        raise InvalidInput(f"the service cannot have its port {taken[0][0]} there; choose another host")


def has_capacity(cluster: ClusterState, move: VolumeMove) -> bool:
    """Whether all capacity that is to be kept for the move's services on its target has become free."""
    state = cluster.scheduling.state
    services = {capacity.framework_id for capacity in move.rooms}
    for job, keeping in state.kept.on(move.target).items():
        if job.framework_id not in services:
            continue
        wanted = keeping.wanted()
        ports = ranges.union(keeping.held.ranges("ports"), keeping.unlisted_ports(state.hosts[move.target]))
        lacks_scalars = any(keeping.held.scalar(name) < amount for name, amount in wanted.scalars().items())
        if lacks_scalars or not ranges.contains(ports, wanted.ranges("ports")):
            return False
    return True


def capacities_without_tasks(move: VolumeMove, tasks: Sequence[TaskEntry]) -> list[MovedCapacity]:
    """Return the parts of the move's capacity that these tasks do not fill."""
    capacities = []
    for capacity in move.rooms:
        filled = total(task.held_capacity() for task in tasks if task.framework_id == capacity.framework_id)
        if not capacity.resources.error() and (rest := capacity.resources.without(filled)):
            capacities.append(MovedCapacity(capacity.framework_id, rest))
    return capacities
