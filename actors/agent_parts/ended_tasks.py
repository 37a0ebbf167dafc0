"""A bounded history of the tasks that ended on an agent, retained as long as their sandboxes exist.

The agent reports them to a new leader, so that their output and exit reason can be found after any restart. This needs
no extra write: the last record of a task's update stream has all the data. It is written before the end is reported,
and remains after the task's own record is deleted.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping

import msgspec

from ...protocol.fair_bounds import evicted
from ...protocol.ids import ContainerId
from ...protocol.messages.base import Record
from ...protocol.messages.records import StreamRecord, TaskRecord
from ...protocol.messages.values import TaskReport

PORTION_TASKS = 100
PORTION_BYTES = 256 * 1024
"""Limits on one message, in tasks and in bytes. The byte limit may be exceeded by one task."""


def acknowledged_streams(records: Mapping[str, Record]) -> dict[str, StreamRecord]:
    """Select the records of streams whose terminal update was acknowledged: their tasks no longer have a record."""
    live = {record.run_id for record in records.values() if isinstance(record, TaskRecord)}
    return {
        key: record
        for key, record in records.items()
        if isinstance(record, StreamRecord) and record.ended is not None and record.run_id not in live
    }


class EndedTasks:
    """At most `limit` tasks, each with the key of its record. The oldest are evicted in batches of a tenth of the
    limit: deleting one per ended task would make up a quarter of the agent's writes. The top-level role
    with most tasks loses them."""

    def __init__(self, limit: int) -> None:
        self.limit = limit
        #: sequence number, in order of end time -> (key, task), oldest first
        self._tasks: dict[int, tuple[str, TaskReport]] = {}
        self._newest = 0

    def __len__(self) -> int:
        return len(self._tasks)

    def __iter__(self) -> Iterator[TaskReport]:
        """Oldest first."""
        return (task for _, task in self._tasks.values())

    def __reversed__(self) -> Iterator[TaskReport]:
        return (task for _, task in reversed(self._tasks.values()))

    def add(self, key: str, task: TaskReport) -> list[str]:
        """Add an ended task. Returns the keys of the evicted records, usually none."""
        ended_us = task.history[-1][0] if task.history else 0
        self._newest = max(self._newest + 1, ended_us)
        self._tasks[self._newest] = (key, task)
        if len(self._tasks) <= self.limit:
            return []
        numbers, teams = list(self._tasks), [task.role.partition("/")[0] for task in self]
        count = len(self._tasks) - self.limit + self.limit // 10
        return [self._tasks.pop(numbers[at])[0] for at in sorted(evicted(teams, count))]

    def restore(self, records: Iterable[tuple[str, TaskReport]]) -> list[str]:
        """Load the persisted tasks. Returns the keys of the records beyond the limit."""
        by_end = sorted(records, key=lambda pair: pair[1].history[-1:])
        return [gone for key, task in by_end for gone in self.add(key, task)]

    def forget(self, containers: Collection[ContainerId]) -> list[str]:
        """Remove the tasks whose sandboxes were deleted. Returns the keys of their records."""
        gone = set(containers)
        numbers = [number for number, (_, task) in self._tasks.items() if task.container_id in gone]
        return [self._tasks.pop(number)[0] for number in numbers]

    def before(self, number: int) -> tuple[tuple[TaskReport, ...], int]:
        """Return a page of the tasks numbered below `number` (0: all tasks), newest first, and the `number` for the
        next page, which is 0 after the last page."""
        page: list[TaskReport] = []
        size_bytes = last = 0
        for known in reversed(self._tasks):
            if number and known >= number:
                continue
            if len(page) >= PORTION_TASKS or size_bytes >= PORTION_BYTES:
                return tuple(page), last
            (_, task), last = self._tasks[known], known
            page.append(task)
            size_bytes += len(msgspec.msgpack.encode(task))
        return tuple(page), 0
