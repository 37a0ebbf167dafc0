"""An agent's usage counters, and the history row of a task."""

import shlex
from collections.abc import Iterator
from typing import Any

from msgspec.structs import replace

from mesos_actor.actors.agent_parts.launches import TaskOutcome
from mesos_actor.actors.agent_parts.workload import TaskRun
from mesos_actor.actors.wall_clock import WallClock
from mesos_actor.features.jobs.batch.attempts import REQUEUE_LABEL
from mesos_actor.features.jobs.batch.checkpoints import SOURCE_LABEL
from mesos_actor.features.jobs.ends import is_unfinished
from mesos_actor.features.jobs.specs.placeholders import ITEM
from mesos_actor.protocol.environment import GANG_SIZE
from mesos_actor.protocol.messages.history import DAY_US, REQUEUED, LaunchOrigin, TaskHistory, UsageHistory
from mesos_actor.protocol.messages.values import Command, FrameworkInfo, Status
from mesos_actor.protocol.priorities import priority_of
from mesos_actor.protocol.task_state import TaskState
from mesos_actor.protocol.variables import ESCAPE

MAX_MESSAGE_CHARS = 200
"""The most characters of a message, a command or a label in a task's history row."""
MAX_NAME_CHARS = 100
"""The most characters of a name in a task's history row."""
MAX_COUNT = 1 << 62
"""The largest value of a usage counter, so that it fits a signed 64-bit integer."""
MAX_DAYS = 31
"""The most days that one period of usage is spread over. A longer one results from a wrong clock, and only its last
days count.
"""
MAX_ROWS_PER_PRINCIPAL = 2_000
"""The most usage counters of one principal with their full roles. Above this, further counters are for top-level roles,
because a principal may use any number of roles below.
"""
MIB = 1 << 20
"""The bytes in one MiB."""
FAILURES = (TaskState.FAILED, TaskState.ERROR)
"""The task states that the usage counts as failures."""
NO_ORIGIN = LaunchOrigin()
"""The empty origin, for a launch that has none."""

UsageKey = tuple[int, str, str]
"""The key of a usage counter: `(day, principal, role)`."""


def task_row(
    run: TaskRun, info: FrameworkInfo, agent: tuple[str, str], now_us: int, status: Status | TaskOutcome | None = None
) -> TaskHistory:
    """Return a task's row. `agent` is the agent's id and host name; `status` is the task's terminal update, if any."""
    task = run.task
    stream = run.stream
    origin = run.origin or NO_ORIGIN
    amounts = task.resources.scalars()
    _, _, reason, message = stream.history[-1]
    if status is not None and REQUEUE_LABEL in task.labels and is_unfinished(reason, status.exit_status):
        reason = REQUEUED
    statistics = None if status is None else status.statistics
    command = task.command if task.executor is None else task.executor.command
    return TaskHistory(
        stream.run_id,
        *agent,
        run.framework_id,
        info.name[:MAX_NAME_CHARS],
        task.task_id,
        task.name[:MAX_NAME_CHARS],
        info.principal,
        run.role,
        (command is not None and command.user) or info.user,
        stream.state.value,
        str(reason),
        message[:MAX_MESSAGE_CHARS],
        None if status is None else status.exit_status,
        None if status is None else status.signal,
        amounts.get("cpus", 0),
        amounts.get("gpus", 0),
        min(MAX_COUNT, amounts.get("mem", 0) * MIB // 1_000),
        min(MAX_COUNT, amounts.get("disk", 0) * MIB // 1_000),
        None if statistics is None else statistics.cpu_time_ms,
        None if statistics is None else statistics.memory_peak_bytes or None,
        origin.cause,
        origin.submitted_us,
        origin.offered_us,
        origin.accepted_us,
        stream.launched_us,
        stream.running_since_us,
        next((at_us for at_us, state, _, _ in stream.history if state == TaskState.KILLING), 0),
        run.held_until_us(now_us) if stream.terminal else 0,
        now_us,
        "" if command is None else _line(command)[:MAX_MESSAGE_CHARS],
        min(MAX_COUNT, task.max_completion_ms),
        _gang_size(command),
        priority_of(info.labels),
        stream.gpu_time_ms,
        _item(command),
        task.labels.get(SOURCE_LABEL, "")[:MAX_MESSAGE_CHARS] if command and command.checkpoint else "",
    )


def _item(command: Command | None) -> str:
    if command is None:
        return ""
    item = command.env.get(ITEM, "")
    if command.expands:  # see `TaskSpec.with_item`
        item = item.replace(ESCAPE, "{{")
    return item[:MAX_MESSAGE_CHARS]


def _gang_size(command: Command | None) -> int:
    """Return the gang's size from the task's environment, or 0. The master sets the variable for a gang. Any other task
    may have anything in it.
    """
    text = "" if command is None else command.env.get(GANG_SIZE, "")
    return int(text) if text.isdecimal() and len(text) < 10 else 0


def instance_row(other: TaskHistory, run: TaskRun, status: Status) -> TaskHistory:
    """Return the row of an instance that has finished, given that of another of its array."""
    statistics = status.statistics
    return replace(
        other,
        run_id=run.container_id,
        task_id=status.task_id,
        cpu_time_ms=None if statistics is None else statistics.cpu_time_ms,
        memory_peak_bytes=None if statistics is None else statistics.memory_peak_bytes or None,
        launched_us=run.stream.launched_us,
        started_us=run.stream.running_since_us,
        ended_us=status.timestamp_us,
    )


def _line(command: Command) -> str:
    words = (word[:MAX_MESSAGE_CHARS] for word in command.argv[:MAX_MESSAGE_CHARS])
    return " ".join(words) if command.shell else shlex.join(words)


def by_wall_clock(task: TaskHistory, clock: WallClock) -> TaskHistory:
    """Return the row with the agent's times as its wall clock has them now. The leader has converted its own."""
    fields = ("launched_us", "started_us", "killing_us", "ended_us", "seen_us")
    times: dict[str, Any] = {name: clock.to_wall_us(getattr(task, name)) for name in fields}
    return replace(task, **times)


def days_of(from_us: int, to_us: int) -> Iterator[tuple[int, int]]:
    """Split a period at midnight UTC into `(day, microseconds)`. Yields nothing for an empty period."""
    from_us = max(from_us, to_us - MAX_DAYS * DAY_US)
    while from_us < to_us:
        day = from_us // DAY_US
        end_us = min(to_us, (day + 1) * DAY_US)
        yield day, end_us - from_us
        from_us = end_us


class UsageCounters:
    """An agent's counters of resource usage by day, principal and role. `changed` has the keys that the caller has yet
    to persist.
    """

    def __init__(self) -> None:
        self.rows: dict[UsageKey, UsageHistory] = {}
        self.changed: dict[UsageKey, None] = {}

    def charge(self, task: TaskHistory, accrued_us: int) -> None:
        """Count the task's resources from its launch, or `accrued_us` if that is later, until the time of its row.
        Count its end, if it has ended."""
        for day, duration_us in days_of(max(task.launched_us, accrued_us), task.ended_us or task.seen_us):
            key, row = self._changing(task, day)
            self.rows[key] = replace(
                row,
                cpu_ms=min(MAX_COUNT, row.cpu_ms + task.cpus_milli * duration_us // 1_000_000),
                gpu_ms=min(MAX_COUNT, row.gpu_ms + task.gpus_milli * duration_us // 1_000_000),
                mem_mib_ms=min(MAX_COUNT, row.mem_mib_ms + task.mem_bytes * duration_us // (MIB * 1_000)),
            )
        if task.ended_us:
            has_failed = task.state in FAILURES and task.reason != REQUEUED
            key, row = self._changing(task, task.ended_us // DAY_US)
            self.rows[key] = replace(
                row,
                tasks=min(MAX_COUNT, row.tasks + 1),
                failed=min(MAX_COUNT, row.failed + has_failed),
                cpu_time_ms=min(MAX_COUNT, row.cpu_time_ms + max(0, task.cpu_time_ms or 0)),
                gpu_time_ms=min(MAX_COUNT, row.gpu_time_ms + (task.gpu_time_ms or 0)),
            )

    def _changing(self, task: TaskHistory, day: int) -> tuple[UsageKey, UsageHistory]:
        """Mark the task's counters of that day as changed, and return them with their key."""
        key: UsageKey = (day, task.principal, task.role)
        if key not in self.rows and sum(known[1] == task.principal for known in self.rows) >= MAX_ROWS_PER_PRINCIPAL:
            key = (day, task.principal, task.role.partition("/")[0])
        self.changed[key] = None
        return key, self.rows.get(key) or UsageHistory(*key, task.agent_id, task.hostname)
