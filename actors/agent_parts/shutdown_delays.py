"""Shutdown delays: the pause between a task's KILLING update and its first signal. (Nomad: shutdown_delay)

The update removes the task from its service's endpoints, and proxies stop using the task during the pause. The deadline
is not persisted: a restarted agent finds the task KILLING and waits again, because the update may not have left yet.
"""

from __future__ import annotations

from ...protocol.ids import ContainerId
from ...protocol.messages.containers import KillContainer
from ..actor import Context
from ..composition import timer
from .launches import CONTAINERIZER
from .workload import TaskRun, Workload

DELAY_TIMER = "shutdown-delay:"
"""Timer prefix, followed by the container id."""


class ShutdownDelays:
    """Postpones the signals of command tasks that have a shutdown delay."""

    def __init__(self, workload: Workload) -> None:
        self._workload = workload
        #: Container whose timer is set -> the shortest grace period requested so far.
        self._grace_ms: dict[ContainerId, int] = {}

    def postpone(self, ctx: Context, run: TaskRun, grace_ms: int) -> bool:
        """Schedule the kill for the end of the task's delay. Returns False if the caller must signal the task now."""
        if not run.owes_delay or not run.stream.running_since_us:
            return False
        if run.container_id not in self._grace_ms:
            ctx.set_timer(DELAY_TIMER + run.container_id, run.task.shutdown_delay_ms * 1_000)
        self._grace_ms[run.container_id] = min(grace_ms, self._grace_ms.get(run.container_id, grace_ms))
        return True

    @timer(DELAY_TIMER)
    def on_delay_over(self, ctx: Context, name: str) -> None:
        """Signal the task, unless the task has ended meanwhile."""
        grace_ms = self._grace_ms.pop(ContainerId(name))
        run = self._workload.containers.get(ContainerId(name))
        if isinstance(run, TaskRun):
            run.owes_delay = False
            ctx.send(CONTAINERIZER, KillContainer(run.container_id, grace_ms))
