"""The check that a volume's move respects its service's placement constraints. An instance runs only where its volume
is, so a move to a forbidden host would stop the instance.
"""

from collections.abc import Iterator, Sequence

from mesos_actor.actors.constraints import Site, check_move_target
from mesos_actor.actors.master_parts.move_capacity import find_owner, find_possible_owners
from mesos_actor.actors.master_parts.state.cluster_state import ClusterState
from mesos_actor.actors.master_parts.state.entries import AgentEntry, FrameworkEntry, TaskEntry
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.ids import is_sidecar
from mesos_actor.protocol.resources.bundle import Resource


def check_constraints(cluster: ClusterState, target: AgentEntry, volume: Resource, tasks: Sequence[TaskEntry]) -> None:
    """Raise InvalidInput if the volume's own service, or the service of one of the `tasks` that follow the volume, may
    not run on the target."""
    candidates = {task.framework_id for task in tasks}
    if owner := find_owner(cluster, volume):
        candidates.add(owner.framework_id)
    # Until a service has reported, its volumes may pass for those of a service with a similar name.
    possible = find_possible_owners(cluster, volume).values()
    candidates |= {service.framework_id for service in possible if service.progress is None}

    site = cluster.scheduling.state.hosts[target.agent_id].spec.site
    for framework_id in sorted(candidates & cluster.services):
        service = cluster.frameworks[framework_id]
        if volume.role not in service.info.roles:
            continue
        if service.progress is None:
            raise InvalidInput(f"the scheduler of {service.info.name} is just starting; try again in a moment")

        peers = list(_staying_sites(cluster, service, tasks))
        check_move_target(service.info.name, service.progress.constraints, site, peers)


def _staying_sites(cluster: ClusterState, service: FrameworkEntry, moving: Sequence[TaskEntry]) -> Iterator[Site]:
    hosts = cluster.scheduling.state.hosts
    for task in service.tasks.values():
        index = task.task_id.removeprefix(f"{service.info.name}.").partition(".")[0]
        is_service_instance = index.isdecimal() and not is_sidecar(task.task_id)
        if is_service_instance and task.is_live and task not in moving and task.agent_id in hosts:
            yield hosts[task.agent_id].spec.site
