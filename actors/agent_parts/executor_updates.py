"""Decides what becomes of the status updates that custom executors send.

Source: Mesos src/slave/slave.cpp `statusUpdate`.
"""

from __future__ import annotations

from collections.abc import Callable

from msgspec.structs import replace

from ...protocol.messages.executors import ExecutorAcknowledged
from ...protocol.messages.values import Status
from ...protocol.task_state import TELLABLE, Reason, TaskState
from ..actor import Context
from .executor_status import bounded
from .launches import TaskOutcome
from .registration import Registration
from .status_updates import StatusUpdates
from .update_streams import UpdateVerdict
from .workload import Executor, TaskRun, Workload

MAX_UPDATE_NAME = 255
"""Longer update ids are refused, because they are stored to detect duplicates."""
_ENDS = TELLABLE - {TaskState.STARTING, TaskState.RUNNING, TaskState.KILLING}
KILLED_QUEUED = TaskOutcome(
    TaskState.KILLED, Reason.TASK_KILLED_DURING_LAUNCH, "Killed before it was delivered to the executor"
)


class ExecutorUpdates:
    """Checks executors' updates and adds them to their tasks' streams. `shut_down` ends one that breaks the rules."""

    def __init__(
        self,
        registration: Registration,
        reports: StatusUpdates,
        workload: Workload,
        shut_down: Callable[[Context, Executor], None],
    ) -> None:
        self._registration = registration
        self._reports = reports
        self._workload = workload
        self._shut_down = shut_down

    def take(self, ctx: Context, executor: Executor, status: Status) -> None:
        """Persist and forward an executor's update, then acknowledge it. Permanently rejected updates are acknowledged
        too, or the executor would retry them forever."""
        name = status.update_id
        if not name or len(name) > MAX_UPDATE_NAME:
            self._workload.counters.invalid_status_updates += 1
            ctx.warn("update_without_name", executor=executor.info.executor_id, task=status.task_id)
            return
        run = executor.runs.get(status.task_id)
        if status.state is TaskState.STAGING:
            self._workload.counters.invalid_status_updates += 1
            ctx.warn("executor_broke_rules", executor=executor.info.executor_id, task=status.task_id, state="STAGING")
            self._shut_down(ctx, executor)
            return
        if run is not None and status.state in TELLABLE:
            verdict = self._reports.streams.verdict(run.stream, status.state, name)
            if verdict is UpdateVerdict.FULL:
                return
            if verdict is UpdateVerdict.NEW:
                if not self._reports.streams.has_room_for(status):
                    return
                self._apply(ctx, executor, run, status)
            elif verdict is UpdateVerdict.TOO_LATE:
                self._workload.counters.invalid_status_updates += 1
                ctx.warn("update_ignored", task=status.task_id, state=status.state, newest_state=run.stream.state)
        elif run is not None:
            self._workload.counters.invalid_status_updates += 1
            ctx.warn("update_ignored", task=status.task_id, state=status.state, newest_state=run.stream.state)
        if executor.address:
            executor.send(ctx, ExecutorAcknowledged(status.task_id, name))

    def _apply(self, ctx: Context, executor: Executor, run: TaskRun, told: Status) -> None:
        status = replace(
            bounded(told, ctx.now_us),
            agent_id=self._registration.agent_id,
            executor_id=executor.info.executor_id,
            container_id=executor.container_id,
            update_id=run.stream.next_update_id(),
        )
        if run.overdue and status.state in (TaskState.KILLED, TaskState.FINISHED):
            status = replace(status, state=TaskState.FAILED, reason=Reason.MAX_COMPLETION_TIME_REACHED)
        leaving = self._workload.frameworks[run.framework_id].leaving
        if status.state in _ENDS:
            if leaving:
                self._reports.end(ctx, run, KILLED_QUEUED)
            else:
                self._reports.end_as_told(ctx, run, status, told.update_id)
        elif not leaving:
            self._reports.record(ctx, run.stream, status, told.update_id, run)
