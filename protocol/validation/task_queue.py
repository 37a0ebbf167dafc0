"""The rules of queued tasks (`Task.queued`), which run one after another on the resources of one task."""

from __future__ import annotations

from collections.abc import Sequence

from ..messages.values import Task
from ..task_state import Reason, TaskState

MAX_QUEUED = 31
"""Limit on the tasks that are queued behind one task."""
QUEUE_TIMEOUT_US = 1_000_000
"""An agent drops a task that has been queued for this long. So a queue delays the next offer of its resources by at
most this time, beyond the one task that then runs."""
DROP_REASON = Reason.TASK_KILLED_DURING_LAUNCH
"""With DROPPED, it means only that a queue has ended."""


def is_queue_drop(state: str, reason: str) -> bool:
    """Whether this end of a task only says that its queue did not reach it, which is no fault."""
    return state == TaskState.DROPPED and reason == DROP_REASON


def queue_error(task: Task, first: Task, waiting: int) -> str | None:
    """Why `task` cannot be queued behind `first`, behind which `waiting` tasks are queued already; or None."""
    if waiting >= MAX_QUEUED:
        return f"Task is queued behind {waiting} others; at most {MAX_QUEUED} may be (Offer.max_queued)"
    if task.resources != first.resources:
        return f"A queued task needs the resources of '{first.task_id}', {first.resources}, not {task.resources}"
    has_volume = task.resources.has_details and task.resources.volumes()
    if has_volume or any(one.command is None or one.group or one.mounts for one in (first, task)):
        return "Only command tasks without a group or persistent volumes can be queued, or have a queue; unset 'queued'"
    return None


def whole_queues(tasks: Sequence[Task], count: int) -> int:
    """The length of the shortest prefix of at least `count` tasks that splits no valid queue."""
    end = count
    while count and end < min(len(tasks), count + MAX_QUEUED) and tasks[end].queued:
        end += 1
    return end
