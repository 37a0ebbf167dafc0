"""The invariant of service discovery."""

from __future__ import annotations

from ...actors.agent_parts.workload import TaskRun
from ...protocol.messages.agents import KillTask
from ...protocol.messages.containers import KillContainer
from ...protocol.task_state import TaskState
from ..cluster.cluster import SimCluster
from ..world.trace import Event
from .base import AGENT, ClusterInvariant, TaskKey

CLOCK_TOLERANCE = 0.9
"""The share of a delay that must pass in true time: an agent's clock may run fast."""


class SignalledAfterTheDelay(ClusterInvariant):
    """A kill request for a running task leads to a signal only after the task's shutdown delay, unless the kill is
    forced."""

    name = "signalled-after-the-delay"
    looks_at = (KillContainer,)

    def __init__(self, sim: SimCluster) -> None:
        super().__init__(sim)
        self._not_before_us: dict[TaskKey, int] = {}
        sim.world.listen(KillTask, self._requested)

    def _requested(self, _host: str, message: object) -> None:
        assert isinstance(message, KillTask)
        for agent in (one for one in self.sim.agents if one.up):
            run = agent.actor.workload.run(message.framework_id, message.task_id)
            if run is not None and run.task.shutdown_delay_ms and run.stream.state is TaskState.RUNNING:
                delay_us = int(run.task.shutdown_delay_ms * 1_000 * CLOCK_TOLERANCE)
                self._not_before_us.setdefault((run.framework_id, message.task_id), self.sim.world.now_us + delay_us)

    def look(self, event: Event) -> None:
        message, agent = event.message, self.agent_on(event.host) if self._not_before_us else None
        if not isinstance(message, KillContainer) or event.sender != AGENT or agent is None or not agent.up:
            return
        workload = agent.actor.workload
        run = workload.containers.get(message.container_id)
        if not isinstance(run, TaskRun) or workload.frameworks[run.framework_id].leaving:
            return
        early_us = self._not_before_us.pop((run.framework_id, run.task.task_id), 0) - self.sim.world.now_us
        if early_us > 0 and message.grace_ms and not run.task.max_completion_ms:
            self.fail(f"{run.task.task_id} is signalled {early_us} us before the end of its shutdown delay")
