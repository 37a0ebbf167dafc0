"""The invariant of task groups."""

from __future__ import annotations

from ...protocol.ids import FrameworkId, TaskId
from ...protocol.messages.agents import RunTasks
from ...protocol.messages.scheduler import Accept, ExecutorLost, Update
from ...protocol.messages.values import Status
from ...protocol.task_state import TaskState
from ..cluster.cluster import SimCluster
from ..world.trace import Event
from .base import ClusterInvariant


class GroupsShareTheirFate(ClusterInvariant):
    """A group reaches its agent whole. Once the agent has reported a member's failure, it is ending all the others.
    Sidecars are ended after the last other task. The default executor ends only after a whole group."""

    name = "groups-share-their-fate"
    looks_at = (Accept, RunTasks, Update, ExecutorLost)

    def __init__(self, sim: SimCluster) -> None:
        super().__init__(sim)
        self._members: dict[tuple[FrameworkId, TaskId], list[TaskId]] = {}

    def look(self, event: Event) -> None:
        message = event.message
        if isinstance(message, Accept):
            for launch in message.operations:
                members = [task.task_id for task in launch.tasks if task.group]
                self._members |= {(message.framework_id, task_id): members for task_id in members}
        elif isinstance(message, RunTasks) and self._members:
            sent = [task.task_id for task in message.tasks if task.group]
            if sent and sent != self._members.get((message.framework_id, sent[0]), sent):
                self.fail(f"{event.host} was sent only {sent} of a group")
        elif isinstance(message, ExecutorLost) and self._members:
            self._judge_executor(message)
        elif isinstance(message, Update) and self._members:
            status = message.status
            if status.update_id and status.state in (TaskState.FAILED, TaskState.KILLED, TaskState.FINISHED):
                self._judge_others(message.framework_id, status)

    def _judge_others(self, framework_id: FrameworkId, ended: Status) -> None:
        for agent in (one for one in self.sim.agents if one.up):
            members = self._members.get((framework_id, ended.task_id), ())
            runs = (agent.actor.workload.run(framework_id, task_id) for task_id in members)
            live = [run for run in runs if run is not None and not run.stream.terminal]
            only_sidecars = all(run.task.sidecar for run in live)
            for run in live:
                must_end = only_sidecars if run.task.sidecar else ended.state is not TaskState.FINISHED
                if must_end and run.stream.state is not TaskState.KILLING:
                    self.fail(f"{run.task.task_id} goes on although {ended.task_id} of its group is {ended.state}")

    def _judge_executor(self, lost: ExecutorLost) -> None:
        for agent in (one for one in self.sim.agents if one.agent_id == lost.agent_id):
            workload = agent.actor.workload
            for run in workload.runs():
                if (run.framework_id, run.task.group_executor) == (lost.framework_id, lost.executor_id):
                    # A group that is still whole may have been launched after the report.
                    members = self._members.get((run.framework_id, run.task.task_id), ())
                    if not run.stream.terminal and not all(workload.run(run.framework_id, one) for one in members):
                        self.fail(f"executor {lost.executor_id} has ended although {run.task.task_id} runs")
