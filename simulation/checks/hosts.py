"""Invariants of cordons and drains."""

from __future__ import annotations

from ...features.jobs.service.scheduler import Service
from ...protocol.messages.agents import KillTask, RunTasks
from ...protocol.messages.base import Message
from ...protocol.ownership import DRAIN
from ..cluster.cluster import SimCluster
from ..world.trace import Event
from .base import ClusterInvariant, TaskKey


class CordonsAreRespected(ClusterInvariant):
    """A master launches no task on a cordoned agent, and evicts a service's copy only in a forced drain."""

    name = "cordons-are-respected"
    looks_at = (RunTasks, KillTask)

    def __init__(self, sim: SimCluster) -> None:
        super().__init__(sim)
        self._evicted: set[TaskKey] = set()
        self._broken = ""
        sim.world.listen(RunTasks, self._sent)
        sim.world.listen(KillTask, self._sent)

    def look(self, event: Event) -> None:
        self.finish()

    def finish(self) -> None:
        if self._broken:
            self.fail(self._broken)

    def _sent(self, host: str, message: Message) -> None:
        assert isinstance(message, RunTasks | KillTask)
        cluster = next((one.actor.cluster for one in self.sim.masters if one.name == host and one.leads), None)
        if cluster is None or (framework := cluster.frameworks.get(message.framework_id)) is None:
            return
        task = framework.tasks.get(message.task_id if isinstance(message, KillTask) else message.tasks[0].task_id)
        if task is None or (agent := cluster.agents.get(task.agent_id)) is None:
            return
        if isinstance(message, RunTasks):
            if agent.cordon is not None or agent.down:
                self._broken = f"{host} launches {task.task_id} on {agent.agent_id}, which is cordoned"
        elif message.killed_by == DRAIN and (task.framework_id, task.task_id) not in self._evicted:
            self._evicted.add((task.framework_id, task.task_id))
            owners = [one.framework for one in self.sim.frameworks if one.up and one.framework_id == task.framework_id]
            if agent.drain is None or (not agent.drain.force and any(isinstance(one, Service) for one in owners)):
                self._broken = f"{host} evicts {task.task_id}, which the drain {agent.drain} does not allow"
