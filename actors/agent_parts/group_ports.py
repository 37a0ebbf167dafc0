"""Takes the ports of a group's ended tasks from its other tasks.

The tasks of a team's group may bind each other's ports. But the master offers an ended task's ports to other teams.
"""

from __future__ import annotations

from collections.abc import Iterable

from ...protocol.ids import FrameworkId
from ...protocol.messages.values import Task
from ...protocol.resources import ranges
from ..access.agent_access import ports_of
from ..actor import Context
from ..composition import timer
from ..settings import AgentSettings
from .container_sizes import size_of
from .launches import CONTAINERIZER
from .workload import TaskRun, Workload

NARROW_TIMER = "group-ports"
NARROW_AFTER_US = 500_000
"""The ends within this time cause one update of each other task."""


class GroupPorts:
    """Keeps `TaskRun.group_ports` within the ports of the group's tasks that have not ended."""

    def __init__(self, settings: AgentSettings, workload: Workload) -> None:
        self._settings = settings
        self._workload = workload
        self._changed: dict[tuple[FrameworkId, str], None] = {}

    def share(self, run: TaskRun, group: Iterable[Task]) -> None:
        """Note which ports of the other tasks of its `group` the new `run` may bind."""
        assert run.task.command is not None
        access = self._workload.access
        owner = self._workload.frameworks[run.framework_id].info.principal
        if access.team_of(owner, run.role) and run.task.command.is_on_host_network:
            run.group_ports = ranges.subtract(ports_of(group), ports_of((run.task,)))

    def narrow_soon(self, ctx: Context, framework_id: FrameworkId, group: str) -> None:
        """A task of the group may have ended."""
        if any(run.group_ports for run in self._live(framework_id, group)):
            if not self._changed:
                ctx.set_timer(NARROW_TIMER, NARROW_AFTER_US)
            self._changed[framework_id, group] = None

    def _live(self, framework_id: FrameworkId, group: str) -> list[TaskRun]:
        framework = self._workload.frameworks.get(framework_id)
        members = () if framework is None else framework.groups.get(group, {}).values()
        return [run for run in members if not run.stream.terminal]

    @timer(NARROW_TIMER)
    def on_narrow_timer(self, ctx: Context, _rest: str) -> None:
        changed, self._changed = self._changed, {}
        for framework_id, group in changed:
            live = self._live(framework_id, group)
            held = ports_of(run.task for run in live)
            for run in live:
                if (left := ranges.intersect(run.group_ports, held)) != run.group_ports:
                    run.group_ports = left
                    ctx.send(CONTAINERIZER, size_of(run, self._workload, self._settings, ctx.node))
