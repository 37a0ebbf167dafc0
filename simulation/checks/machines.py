"""Invariants of machines: an agent started from a cloned disk does not impersonate the original."""

from __future__ import annotations

from ...protocol.ids import Address, node_of
from ...protocol.messages.agents import RunTasks
from ...protocol.messages.scheduler import Update
from ...protocol.task_state import TaskState
from ..cluster.cluster import SimCluster
from ..world.trace import Event
from .base import ClusterInvariant, TaskKey

NOT_HERE = (TaskState.DROPPED, TaskState.ERROR)


class OnlyOnesOwnTasks(ClusterInvariant):
    """An agent reports only on tasks that were launched on its machine, except to report a task as missing."""

    name = "only-ones-own-tasks"
    looks_at = (RunTasks, Update)

    def __init__(self, sim: SimCluster) -> None:
        super().__init__(sim)
        #: agent's host -> the tasks it was ordered to run
        self._told: dict[str, set[TaskKey]] = {}

    def look(self, event: Event) -> None:
        message = event.message
        if isinstance(message, RunTasks):
            told = self._told.setdefault(event.host, set())
            told.update((message.framework_id, task.task_id) for task in message.tasks)
        elif isinstance(message, Update) and self.sim.is_master(event.host):
            host = self.sim.world.nodes.get(node_of(Address(event.sender)), "")
            if not any(agent.host.name == host for agent in self.sim.agents):
                return  # not from an agent; the task's outcome shows whether it was ignored
            status = message.status
            if status.state not in NOT_HERE and (message.framework_id, status.task_id) not in self._told.get(host, ()):
                self.fail(f"{host} says that {status.task_id} is {status.state}, which another machine was told to run")


MACHINES: tuple[type[ClusterInvariant], ...] = (OnlyOnesOwnTasks,)
