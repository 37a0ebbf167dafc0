"""The invariant of hosts that are set aside for failing tasks."""

from __future__ import annotations

from ...protocol.ids import AgentId, FrameworkId, TaskId
from ...protocol.messages.agents import RunTasks
from ...protocol.messages.base import Message
from ...protocol.messages.scheduler import Subscribed, Update
from ...protocol.ownership import TRUSTED
from ...protocol.task_state import TaskState
from ..cluster.cluster import SimCluster
from ..world.trace import Event
from .base import ClusterInvariant


class QuarantineNeedsEvidence(ClusterInvariant):
    """A host is withheld only from frameworks whose own tasks failed on it and ran on another. It is quarantined only
    if that holds for two frameworks that are not of one client key. No task is launched against either measure."""

    name = "quarantine-needs-evidence"
    looks_at = ("timer", RunTasks)

    def __init__(self, sim: SimCluster) -> None:
        super().__init__(sim)
        #: what agents have reported, and the owner of each framework
        self._failed: dict[AgentId, dict[FrameworkId, set[tuple[TaskId, str]]]] = {}
        self._ran_on: dict[FrameworkId, set[AgentId]] = {}
        self._owners: dict[FrameworkId, str] = {}
        self._broken = ""
        for kind in (Update, RunTasks, Subscribed):
            sim.world.listen(kind, self._sent)

    def _sent(self, host: str, message: Message) -> None:
        if isinstance(message, Update):
            status = message.status
            if status.state is TaskState.FAILED:
                failed = self._failed.setdefault(status.agent_id, {}).setdefault(message.framework_id, set())
                failed.add((status.task_id, status.update_id))  # a framework may use a task's id again
            elif status.state in (TaskState.RUNNING, TaskState.FINISHED):
                self._ran_on.setdefault(message.framework_id, set()).add(status.agent_id)
            return
        assert isinstance(message, RunTasks | Subscribed)
        cluster = next((one.actor.cluster for one in self.sim.masters if one.name == host and one.leads), None)
        if cluster is None or (framework := cluster.frameworks.get(message.framework_id)) is None:
            return
        self._owners[message.framework_id] = framework.info.principal
        if isinstance(message, RunTasks) and cluster.withheld:
            task = framework.tasks.get(message.tasks[0].task_id)
            if task is not None and (agent := cluster.agents.get(task.agent_id)) is not None:
                is_barred = agent.quarantine or task.framework_id in cluster.withheld.get(task.agent_id, ())
                self._broken = f"{host} launches {task.task_id} on {task.agent_id}" if is_barred else self._broken

    def look(self, event: Event) -> None:
        self.finish()

    def finish(self) -> None:
        if self._broken:
            self.fail(f"{self._broken}, which is set aside")
        for cluster in (master.actor.cluster for master in self.sim.masters if master.leads):
            for agent_id, frameworks in cluster.withheld.items():
                witnesses = {
                    framework_id
                    for framework_id, tasks in self._failed.get(agent_id, {}).items()
                    if len(tasks) >= cluster.settings.quarantine_failures
                    and self._ran_on.get(framework_id, set()) - {agent_id}
                }
                if others := frameworks - witnesses:
                    self.fail(f"{agent_id} is withheld from {min(others)} without evidence against the host")
                owners = {self._owners.get(one, "") for one in witnesses}
                is_proved = len(owners) > 1 or (len(witnesses) > 1 and owners <= TRUSTED)
                if agent_id in cluster.agents and cluster.agents[agent_id].quarantine and not is_proved:
                    self.fail(f"{agent_id} is quarantined on the word of {', '.join(owners)} alone")
