"""The invariant of queued tasks."""

from __future__ import annotations

from ...actors.agent_parts.workload import TaskRun
from ...protocol.messages.agents import RunTasks
from ...protocol.messages.containers import ContainerExited, LaunchContainer
from ..cluster.cluster import SimCluster
from ..world.trace import Event
from .base import AGENT, ClusterInvariant, TaskKey


class QueuedTasksTakeTurns(ClusterInvariant):
    """A queued task starts only after the container before it in its queue has exited with status 0."""

    name = "queued-tasks-take-turns"
    looks_at = (RunTasks, LaunchContainer, ContainerExited)

    def __init__(self, sim: SimCluster) -> None:
        super().__init__(sim)
        #: (host, task) -> the containers of its queue so far; the members of a queue share the list
        self._started: dict[tuple[str, TaskKey], list[str]] = {}
        self._succeeded: set[str] = set()

    def look(self, event: Event) -> None:
        message = event.message
        if isinstance(message, RunTasks):
            self._note_queues(event.host, message)
        elif isinstance(message, ContainerExited):
            if self._started and message.exit_status == 0:
                self._succeeded.add(message.container_id)
        elif isinstance(message, LaunchContainer) and self._started and event.sender == AGENT:
            self._judge(event.host, message)

    def _note_queues(self, host: str, order: RunTasks) -> None:
        """A task id can be used again, so the newest order that names it decides its queue."""
        if self._started:
            for task in order.tasks:
                self._started.pop((host, (order.framework_id, task.task_id)), None)
        for before, task in zip(order.tasks, order.tasks[1:], strict=False):
            if task.queued:
                started = self._started.setdefault((host, (order.framework_id, before.task_id)), [])
                self._started[host, (order.framework_id, task.task_id)] = started

    def _judge(self, host: str, launch: LaunchContainer) -> None:
        agent = self.agent_on(host)
        run = agent.actor.workload.containers.get(launch.container_id) if agent and agent.up else None
        if not isinstance(run, TaskRun):
            return
        started = self._started.get((host, (run.framework_id, run.task.task_id)))
        if started and started[-1] not in self._succeeded:
            self.fail(f"{host} starts {run.task.task_id}, although {started[-1]} before it has not finished")
        if started is not None:
            started.append(launch.container_id)
