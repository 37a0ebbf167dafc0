"""What a container may use under the access table. Its launch and all its updates take that from here."""

from __future__ import annotations

from collections.abc import Iterable

from msgspec.structs import replace

from ...protocol.ids import Node, node_of
from ...protocol.messages.containers import LaunchContainer, UpdateContainer
from ...protocol.messages.values import Task
from ...protocol.resources.bundle import Resources
from ...protocol.resources.entry import Resource
from ...protocol.resources.ranges import Ranges, canonical, subtract
from ..access.agent_access import ports_of, with_team_defaults
from ..settings import AgentSettings
from .workload import Executor, TaskRun, Workload


def size_of(
    owner: TaskRun | Executor, workload: Workload, settings: AgentSettings, node: Node, group: Iterable[Task] = ()
) -> UpdateContainer:
    """Return the present resources, limits, closed ports and team of a command task's or an executor's container, on
    the agent at `node`. An executor's resources include its and its tasks' ports, if they are limited or published.
    A task may bind the ports of all tasks of its `group`."""
    access, principal = workload.access, workload.frameworks[owner.framework_id].info.principal
    team = access.team_in_role(principal, owner.role)
    own_ports: Ranges = ()
    if isinstance(owner, Executor):
        command, (resources, limits) = owner.info.command, owner.total.now()
        if team or owner.has_published_ports:
            members = (owner.info.resources, *(run.task.resources for run in owner.runs.values()))
            if ports := canonical(one for member in members for one in member.ranges("ports")):
                resources += Resources((Resource("ports", ranges=ports),))
    else:
        assert owner.task.command is not None
        command, limits = owner.task.command, owner.task.limits
        resources = owner.task.resources - owner.task.resources.volumes()
        if owner.task.group:
            own_ports = ports_of(group)
    closed = subtract(_closed_ports(settings, node), own_ports) if team and command.is_on_host_network else ()
    resources = with_team_defaults(resources, principal, access, settings)
    return UpdateContainer(owner.container_id, resources, limits, closed, team)


def with_size(launch: LaunchContainer, size: UpdateContainer) -> LaunchContainer:
    """Return `launch` with the resources, closed ports and team of `size`; unchanged if it has no team."""
    if not size.team_name:
        return launch
    return replace(launch, resources=size.resources, closed_ports=size.closed_ports, team_name=size.team_name)


def _closed_ports(settings: AgentSettings, node: Node) -> Ranges:
    """The ports that a team's container may not take from others: those that the agent offers, and those on which it
    and the masters listen."""
    numbers = (one.rpartition(":")[2] for one in (node, settings.http_endpoint, *map(node_of, settings.masters)))
    listening = ((int(number), int(number)) for number in numbers if number.isdecimal() and int(number) < 1 << 16)
    return canonical((*settings.resources.ranges("ports"), *listening))
