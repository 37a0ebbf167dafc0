"""The invariant of health checks and readiness checks."""

from __future__ import annotations

from collections import Counter

from ...actors.agent_parts.workload import TaskRun
from ...protocol.ids import ContainerId
from ...protocol.messages.base import Message
from ...protocol.messages.check_values import GENERAL, HEALTH, Check
from ...protocol.messages.checks import ProbeResult, StartCheck
from ...protocol.messages.scheduler import Update
from ...protocol.messages.values import Status
from ..cluster.cluster import SimCluster
from ..world.trace import Event
from .base import ClusterInvariant


class HealthFollowsProbes(ClusterInvariant):
    """A task is reported healthy only after its health check and its readiness check have passed, and is killed as
    unhealthy only after enough failed probes."""

    name = "health-follows-probes"
    looks_at = (Update,)

    def __init__(self, sim: SimCluster) -> None:
        super().__init__(sim)
        self._checks: dict[ContainerId, dict[str, Check]] = {}
        #: Results by container, purpose and whether the probe passed.
        self._results: Counter[tuple[ContainerId, str, bool]] = Counter()
        sim.world.listen(StartCheck, self._note)
        sim.world.listen(ProbeResult, self._note)

    def _note(self, host: str, message: Message) -> None:
        """Any host may send any message, so the checks are taken from the agent's own task."""
        agent = next((one for one in self.sim.agents if one.name == host and one.up), None)
        if agent is None:
            return
        if isinstance(message, StartCheck):
            if isinstance(run := agent.actor.workload.containers.get(message.launch.container_id), TaskRun):
                self._checks[run.container_id] = run.task.checks()
        elif isinstance(message, ProbeResult):
            check = self._checks.get(message.container_id, {}).get(message.purpose)
            if check is not None:
                self._results[message.container_id, message.purpose, check.passes(message.code)] += 1

    def look(self, event: Event) -> None:
        if self._checks and isinstance(event.message, Update):
            self._judge(event.message.status)

    def _judge(self, status: Status) -> None:
        for purpose, check in self._checks.get(status.container_id, {}).items():
            if status.healthy and purpose != GENERAL and not self._results[status.container_id, purpose, True]:
                self.fail(f"{status.task_id} is reported healthy although its {purpose} has never passed")
            failures = self._results[status.container_id, purpose, False]
            if purpose == HEALTH and status.is_killed_as_unhealthy and failures < check.consecutive_failures:
                self.fail(f"{status.task_id} was killed as unhealthy after only {failures} failed probes")
