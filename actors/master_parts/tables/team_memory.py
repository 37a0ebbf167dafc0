"""Bounds the leader's memory that one team uses, while the access table is enforced.

A team has three budgets. Its *live* data are its tasks, executors and unacknowledged updates: at the limit, launches
are dropped, updates stay at their agents, and tasks forget their changes of state. Its *past* data are its ended
tasks and refused launches, of which the oldest are evicted. So are its *decline reasons*.

Arrivals are added up, and the tables are counted only when that sum reaches the limit. So no code that removes an entry
has to keep a counter right. All sizes are estimates.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator, Sequence
from itertools import accumulate
from typing import Protocol

from ....protocol.access import Access
from ....protocol.decoded_size import decoded_bytes
from ....protocol.ids import FrameworkId, Principal
from ....protocol.messages.values import Status, Task, TaskSummary
from ...settings import MasterSettings
from ...task_history import Change, brief
from ..change_feed.change_log import ChangeLog
from .entries import AgentEntry, FrameworkEntry, TaskEntry

ENTRY_BYTES, ROW_BYTES = 1_000, 150
"""The memory of a table entry and of a change of state, without their texts."""
SMALL_UPDATE_BYTES = 1_000
"""An update up to this size always passes if it is its task's only one, so that a team at its limit can end tasks."""
DECLINE_BYTES = 1_000
"""The memory of the longest decline reason."""
RECOUNT_US, RECOUNT_PER_TASK_US = 1_000_000, 50
"""The least interval between two counts of a team's live data. Counting so takes a few per cent of the time."""


class Tables(Protocol):
    """What is read of `ClusterState`."""

    settings: MasterSettings
    access: Access
    changes: ChangeLog
    completed: deque[FrameworkEntry]
    frameworks: dict[FrameworkId, FrameworkEntry]
    frameworks_of: dict[Principal, dict[FrameworkEntry, None]]

    def agents_of(self, entry: FrameworkEntry) -> list[AgentEntry]: ...


class TeamMemory:
    """Call its methods only while the table is enforced. Principals with the right `all` have no limit."""

    def __init__(self, tables: Tables) -> None:
        self._tables = tables
        #: team -> the last count plus the bytes that have arrived since
        self._live_bytes: dict[str, int] = {}
        self._past_bytes: dict[str, int] = {}
        #: team -> the earliest time of the next count of its live data
        self._recount_us: dict[str, int] = {}
        #: team -> its decline reasons at the last count plus those since, and the earliest time of the next count
        self._declines: dict[str, tuple[int, int]] = {}

    @property
    def full_text(self) -> str:
        """The message of a launch that is dropped."""
        limit_bytes = self._tables.settings.max_memory_bytes_per_team
        return (
            f"Your team's tasks would exceed max_memory_bytes_per_team ({limit_bytes}) in the leader; acknowledge "
            "their updates, end some, or use smaller labels and executors"
        )

    def take_task_room(self, framework: FrameworkEntry, agent: AgentEntry, tasks: Sequence[Task], now_us: int) -> int:
        """Return how many of the tasks, from the first on, the framework's team has room for, and count these."""
        if not (limit_bytes := self._limit_bytes(owner := framework.info.principal)):
            return len(tasks)
        sums = [0, *accumulate(_launch_sizes(framework, agent, tasks))]
        left_bytes = self._left_bytes(owner, limit_bytes, sums[-1], now_us)
        room = sum(size_bytes <= left_bytes for size_bytes in sums[1:])
        self._live_bytes[self._tables.access.home_of(owner)] += sums[room]
        return room

    def fits(self, framework: FrameworkEntry, gang: Sequence[tuple[AgentEntry, Sequence[Task]]], now_us: int) -> bool:
        """Whether `take_task_room` would now admit all these tasks."""
        limit_bytes = self._limit_bytes(owner := framework.info.principal)
        size_bytes = sum(sum(_launch_sizes(framework, agent, tasks)) for agent, tasks in gang)
        return not limit_bytes or size_bytes <= self._left_bytes(owner, limit_bytes, size_bytes, now_us)

    def take_update_room(self, task: TaskEntry, status: Status, now_us: int) -> bool:
        """Whether the team has room for another unacknowledged update. If so, it is counted. Updates may exceed the
        limit by a quarter, so that tasks cannot use up their room."""
        owner = self._tables.frameworks[task.framework_id].info.principal
        if not (limit_bytes := self._limit_bytes(owner)):
            return True
        size_bytes = _update_bytes(status)
        left_bytes = self._left_bytes(owner, limit_bytes + limit_bytes // 4, size_bytes, now_us)
        if size_bytes > left_bytes and (task.waiting or size_bytes > SMALL_UPDATE_BYTES):
            return False
        self._live_bytes[self._tables.access.home_of(owner)] += size_bytes
        return True

    def add_change(self, task: TaskEntry, now_us: int) -> None:
        """Count the task's newest change of state. If the team has no room, keep only the first and this one, with
        short texts. Like updates, changes may exceed the limit by a quarter."""
        framework = self._tables.frameworks.get(task.framework_id)
        if framework is None or not (limit_bytes := self._limit_bytes(owner := framework.info.principal)):
            return
        size_bytes = _change_bytes(task.history[-1])
        if size_bytes <= self._left_bytes(owner, limit_bytes + limit_bytes // 4, size_bytes, now_us):
            self._live_bytes[self._tables.access.home_of(owner)] += size_bytes
        else:
            task.history[:] = brief((task.history[0], task.history[-1]))

    def add_decline(self, framework: FrameworkEntry, now_us: int) -> None:
        """Count the framework's reason for another agent. Above a quarter of the limit, evict its oldest other one."""
        if not (limit_bytes := self._limit_bytes(owner := framework.info.principal)):
            return
        team, most = self._tables.access.home_of(owner), limit_bytes // 4 // DECLINE_BYTES
        count, recount_us = self._declines.get(team, (most, now_us))
        if count >= most and now_us >= recount_us:
            count, recount_us = sum(len(one.declines) for one in self._frameworks(owner)) - 1, now_us + RECOUNT_US
        is_full = count >= most and len(framework.declines) > 1
        if is_full:
            del framework.declines[next(iter(framework.declines))]
        self._declines[team] = count + (not is_full), recount_us

    def add_past(self, framework: FrameworkEntry, added: TaskEntry | tuple[int, str, str, str]) -> None:
        """Count the framework's newest ended task or refusal. Above a quarter of the limit, evict down to an eighth,
        from the team's frameworks that have most."""
        if not (limit_bytes := self._limit_bytes(owner := framework.info.principal) // 4):
            return
        access = self._tables.access
        team, size_bytes = access.home_of(owner), _task_bytes(added) if isinstance(added, TaskEntry) else _bytes(added)
        self._tables.changes.ended_bytes += size_bytes
        self._past_bytes[team] = self._past_bytes.get(team, limit_bytes) + size_bytes
        if self._past_bytes[team] <= limit_bytes:
            return
        ended = (one for one in self._tables.completed if access.home_of(one.info.principal) == team)
        sizes = {one: _past_bytes(one) for one in (*self._frameworks(owner), *ended)}
        left_bytes = limit_bytes // 2
        for at, one in enumerate(sorted(sizes, key=sizes.__getitem__)):
            left_bytes -= self._evict(one, sizes[one], left_bytes // (len(sizes) - at))
        self._past_bytes[team] = limit_bytes // 2 - left_bytes

    def _evict(self, framework: FrameworkEntry, size_bytes: int, most_bytes: int) -> int:
        """Evict the oldest of the framework's `size_bytes` of past data, down to `most_bytes`. Returns what is left."""
        tasks, refusals = framework.completed, framework.refusals
        while size_bytes > most_bytes:
            if refusals and (not tasks or refusals[0][0] <= tasks[0].history[-1][0]):
                size_bytes -= _bytes(refusals.popleft())
            else:
                self._tables.changes.note(tasks[0].number)
                size_bytes -= _task_bytes(tasks.popleft())
        return size_bytes

    def _limit_bytes(self, owner: Principal) -> int:
        return 0 if self._tables.access.has(owner, "all") else self._tables.settings.max_memory_bytes_per_team

    def _left_bytes(self, owner: Principal, limit_bytes: int, wanted_bytes: int, now_us: int) -> int:
        """The room for live data of the owner's team. It is counted again if `wanted_bytes` seem not to fit."""
        team = self._tables.access.home_of(owner)
        is_short = self._live_bytes.get(team, limit_bytes) + wanted_bytes >= limit_bytes
        if is_short and now_us >= self._recount_us.get(team, now_us):
            own = list(self._frameworks(owner))
            self._live_bytes[team] = sum(map(self._count_live, own))
            self._recount_us[team] = now_us + RECOUNT_US + RECOUNT_PER_TASK_US * sum(len(one.tasks) for one in own)
        return limit_bytes - self._live_bytes[team]

    def _frameworks(self, owner: Principal) -> Iterator[FrameworkEntry]:
        for principal in self._tables.access.teammates(owner):
            yield from self._tables.frameworks_of.get(principal, ())

    def _count_live(self, framework: FrameworkEntry) -> int:
        size_bytes = sum(map(_task_bytes, framework.unreachable.values()))
        for task in framework.tasks.values():
            size_bytes += _task_bytes(task) + sum(map(_update_bytes, task.waiting))
            if task.queue:  # it keeps the entries of forgotten tasks
                size_bytes += sum(_task_bytes(one) for one in task.queue if framework.tasks.get(one.task_id) is not one)
        for agent in self._tables.agents_of(framework):
            size_bytes += sum(
                decoded_bytes(one.info) for one in agent.executors.get(framework.framework_id, {}).values()
            )
        return size_bytes


def _launch_sizes(framework: FrameworkEntry, agent: AgentEntry, tasks: Sequence[Task]) -> Iterator[int]:
    """The size of each task, with that of its executor if the task starts it."""
    known = set(agent.executors.get(framework.framework_id, ()))
    for task in tasks:
        is_new = task.executor is not None and task.executor_id not in known
        known.add(task.executor_id)
        yield _described_bytes(task) + (decoded_bytes(task.executor) if is_new and task.executor else 0)


def _described_bytes(task: Task | TaskEntry) -> int:
    summary: Task | TaskSummary = task.summary if isinstance(task, TaskEntry) else task
    size_bytes = ENTRY_BYTES + len(task.task_id) + len(task.executor_id)
    if summary.labels or summary.mounts or summary.discovery:
        return size_bytes + decoded_bytes(TaskSummary.of(summary) if isinstance(summary, Task) else summary)
    return size_bytes + len(summary.name)


def _task_bytes(task: TaskEntry) -> int:
    return _described_bytes(task) + sum(map(_change_bytes, task.history))


def _change_bytes(change: Change) -> int:
    text = change[3]
    return ROW_BYTES + len(text) * (1 if text.isascii() else 4)  # Python stores all characters as wide as the widest


def _update_bytes(status: Status) -> int:
    labels_bytes = decoded_bytes(status.labels) if status.labels else 0
    return 3 * ROW_BYTES + len(status.data) + len(status.message) + labels_bytes


def _bytes(refusal: tuple[int, str, str, str]) -> int:
    return 2 * ROW_BYTES + len(refusal[2]) + len(refusal[3])


def _past_bytes(framework: FrameworkEntry) -> int:
    return sum(map(_task_bytes, framework.completed)) + sum(map(_bytes, framework.refusals))
