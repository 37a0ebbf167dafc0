"""The rules of queued tasks (`Task.queued`), which run one after another on the resources of one task."""

from collections.abc import Sequence

from mesos_actor.protocol.messages.values import Launch, OutputFile, Task
from mesos_actor.protocol.resources import ranges
from mesos_actor.protocol.task_state import Reason, TaskState
lazy from mesos_actor.protocol.messages.agents import RunTasks

MAX_QUEUED = 31
"""Limit on the tasks that are queued behind one task."""
MAX_QUEUED_INDEXES = 1_000
"""Limit on the tasks that one `Launch.queued_indexes` stands for."""
MAX_SLOTS = 250
"""Limit on the tasks that an array's indexes are queued behind: the master launches them all in one turn."""
MAX_PATTERN_CHARS = 4_096
"""The most characters in the `OutputFile.array_patterns` of one file."""
MAX_PLACEHOLDERS = 8
"""The most placeholders in the `OutputFile.array_patterns` of one file, which an agent expands for each index."""
QUEUE_TIMEOUT_US = 1_000_000
"""The time after which an agent drops a task that is still queued. So a queue delays the next offer of its resources by
at most this time, beyond the one task that then runs.
"""
DROP_REASON = Reason.TASK_KILLED_DURING_LAUNCH
"""The reason that, with DROPPED, means only that a task's queue has ended before reaching it."""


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
    if has_volume or any(member.command is None or member.group or member.mounts for member in (first, task)):
        return "Only command tasks without a group or persistent volumes can be queued, or have a queue; unset 'queued'"
    return None


def indexes_error(indexes: ranges.Ranges) -> str | None:
    """Why these cannot be the indexes of an array, or None."""
    if problem := ranges.error(indexes):
        return f"'queued_indexes' {problem}"
    if (count := ranges.size(indexes)) > MAX_QUEUED_INDEXES:
        return f"'queued_indexes' names {count} tasks; at most {MAX_QUEUED_INDEXES} may be queued in one launch"
    return None


def patterns_error(files: Sequence[OutputFile]) -> str | None:
    """Why the template of an array cannot have these output files, or None."""
    texts = ["".join(file.array_patterns) for file in files if file.array_patterns]
    if len(texts) > 2 or any(len(text) > MAX_PATTERN_CHARS or text.count("%") > MAX_PLACEHOLDERS for text in texts):
        return (
            f"At most two output files may have 'array_patterns', each of up to {MAX_PATTERN_CHARS} characters"
            f" and {MAX_PLACEHOLDERS} percent signs"
        )
    return None


def array_error(launch: Launch | RunTasks) -> str | None:
    """Why the launch cannot have its `queued_indexes`, or None."""
    tasks = launch.tasks
    has_queued = any(task.queued or task.queued_after for task in tasks)
    if not 0 < len(tasks) <= MAX_SLOTS or has_queued or "." not in tasks[-1].task_id:
        return f"'queued_indexes' needs 1 to {MAX_SLOTS} tasks that are not queued, the last with an id like `name.7`"

    command = tasks[-1].command
    if command is not None and (problem := patterns_error(command.output_files)):
        return problem

    problems = (queue_error(tasks[-1], task, 0) for task in tasks)
    return indexes_error(launch.queued_indexes) or next(filter(None, problems), None)


def whole_queues(tasks: Sequence[Task], count: int) -> int:
    """The length of the shortest prefix of at least `count` tasks that splits no valid queue."""
    end = count
    while count and end < min(len(tasks), count + MAX_QUEUED) and tasks[end].queued:
        end += 1
    return end
