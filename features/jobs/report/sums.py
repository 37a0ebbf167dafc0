"""The sums that the history computes over all tasks of a job: the one row of its query `sums`."""

from msgspec import Struct

from mesos_actor.features.jobs.report.record import GroupUse, TaskTotals
from mesos_actor.protocol.messages.history import REQUEUED
from mesos_actor.protocol.rows.jobs import Interruptions
from mesos_actor.protocol.task_state import Reason, TaskState

MAX_USES = 10
"""The most groups whose use of resources a report shows. The history sends one more if it has more."""
LIMIT_CAUSES: dict[str, str] = {
    Reason.CONTAINER_LIMITATION_MEMORY: "out of memory",
    Reason.CONTAINER_LIMITATION_DISK: "out of disk space",
    Reason.MAX_COMPLETION_TIME_REACHED: "time limit",
    Reason.IDLE_LIMIT_REACHED: "idle limit",
}
"""The reasons that explain a failure by themselves, whatever the task has printed."""


class Ending(Struct, frozen=True, array_like=True):
    """A set of tasks that have ended without success in the same way. A resource request is 0 if it is not known."""

    framework_id: str
    state: str
    reason: str
    message: str
    mem_bytes: int = 0
    time_limit_ms: int = 0
    task_ids: tuple[str, ...] = ()


class TaskSums(Struct, frozen=True):
    """The history's sums over all tasks of one job. The defaults mean that the history has no task."""

    totals: TaskTotals = TaskTotals()
    endings: tuple[Ending, ...] = ()
    uses: tuple[GroupUse, ...] = ()
    interruptions: tuple[Interruptions, ...] = ()


def is_failure(state: str, reason: str, message: str) -> bool:
    """Whether the report and `logs --failed` take a task's end for a failure. A health check's kill is one."""
    if state == TaskState.KILLED:
        return "Health check failed" in message
    return state in (TaskState.FAILED, TaskState.ERROR) and reason != REQUEUED
