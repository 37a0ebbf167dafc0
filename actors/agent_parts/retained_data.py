"""Bounds the data that an agent keeps for one team outside its containers' limits, while the access table is enforced.

An agent keeps a task until its end is acknowledged, and an update until that is. So a framework that acknowledges
nothing could fill the agent's memory and disk. A running command task is not counted: it holds memory of its own.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator, Mapping

from ...protocol.decoded_size import decoded_bytes
from ...protocol.ids import FrameworkId
from ...protocol.messages.scheduler import Update
from ...protocol.messages.values import Status, Task
from .workload import TaskRun, Workload

MAX_TASK_BYTES = 256 << 20
"""A team's tasks of custom executors, and its queued and ended tasks. At the limit, its new tasks are dropped."""
MAX_UPDATE_BYTES = 128 << 20
"""A team's unacknowledged updates. At the limit, its executors must send theirs again later."""
TOO_MUCH_RETAINED = f"The agent keeps {MAX_TASK_BYTES >> 20} MiB of your team's tasks; acknowledge their ends"
UPDATE_BYTES = 300
"""About the size of an update without data, message or labels."""
RECOUNT_US = 100_000
"""The least interval between two counts of a team that is at a limit."""


class RetainedData:
    """Adds up what arrives, and counts what is really kept only when that sum reaches the limit."""

    def __init__(self, workload: Workload) -> None:
        self._workload = workload
        #: (team, kind of data) -> (the last count plus the bytes that have arrived since, when that count was)
        self._sums: dict[tuple[str, type], tuple[int, int]] = {}

    def admits_task(self, principal: str, task: Task, now_us: int) -> bool:
        """Whether the principal's team has room for another task. If so, it is counted."""
        return self._admits(principal, task, now_us, MAX_TASK_BYTES, _task_bytes)

    def admits_update(self, run: TaskRun, status: Status, now_us: int) -> bool:
        """Whether the team of `run` has room for another update. If so, it is counted."""
        principal = self._workload.frameworks[run.framework_id].info.principal
        return self._admits(principal, status, now_us, MAX_UPDATE_BYTES, _update_bytes)

    def _admits(
        self, principal: str, value: Task | Status, now_us: int, limit_bytes: int, size_of: Callable[[TaskRun], int]
    ) -> bool:
        access = self._workload.access
        if not access.enforced or access.has(principal, "all"):
            return True
        key = access.home_of(principal), type(value)
        sum_bytes, counted_us = self._sums.get(key, (limit_bytes, -RECOUNT_US))
        if sum_bytes >= limit_bytes and now_us >= counted_us + RECOUNT_US:
            sum_bytes, counted_us = sum(map(size_of, self._runs_of(key[0]))), now_us
            sum_bytes += self._queued_bytes(key[0]) if isinstance(value, Task) else 0
        has_room = sum_bytes < limit_bytes
        self._sums[key] = sum_bytes + (decoded_bytes(value) if has_room else 0), counted_us
        return has_room

    def _queued_bytes(self, team: str) -> int:
        frameworks, home_of = self._workload.frameworks, self._workload.access.home_of
        sizes = self._workload.queued_bytes.items()
        return sum(size for (name, _), size in sizes if home_of(frameworks[name].info.principal) == team)

    def _runs_of(self, team: str) -> Iterator[TaskRun]:
        for framework in self._workload.frameworks.values():
            if self._workload.access.home_of(framework.info.principal) == team:
                yield from framework.runs.values()


def _task_bytes(run: TaskRun) -> int:
    if run.task.executor is None and not run.stream.terminal:
        return 0
    run.size_bytes = run.size_bytes or decoded_bytes(run.task)
    return run.size_bytes


def _update_bytes(run: TaskRun) -> int:
    return sum(map(_status_bytes, run.stream.pending))


def _status_bytes(status: Status) -> int:
    return len(status.data) + len(status.message) + (decoded_bytes(status.labels) if status.labels else 0)


def smallest_team_first(updates: list[Update], teams: Mapping[FrameworkId, str]) -> list[Update]:
    """Order updates by the size of all of their team's, and otherwise as before. A link drops what exceeds its queue,
    so one team's retries could otherwise displace the same update of another each time."""
    sizes_bytes: Counter[str | None] = Counter()
    for update in updates:
        sizes_bytes[teams.get(update.framework_id)] += UPDATE_BYTES + _status_bytes(update.status)
    return sorted(updates, key=lambda update: sizes_bytes[teams.get(update.framework_id)])
