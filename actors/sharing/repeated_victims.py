"""Protects restarted work from the team whose guarantee has preempted it, so that it finishes in the end.

The master cannot know which task repeats which. So a framework's next task with the same role and scalars **replaces**
a preempted one, and inherits its losses. A replacement is the team's last choice of victim. After the second loss it is
**protected** from that team until it has run twice as long as the task that it replaces. So one team preempts work of
length L at most 2 + log2(2 L / MIN_PROTECTION_US) times, and destroys less than 3 L of it.

Nothing here is persisted: a new leader starts without losses.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Hashable, Iterable, Mapping
from itertools import takewhile
from typing import NamedTuple

from ...protocol.ids import FrameworkId, is_sidecar
from ..actor import SECOND_US
from ..master_parts.tables.entries import FrameworkEntry, TaskEntry

MIN_PROTECTION_US = 10 * SECOND_US
MAX_UNREPLACED = 10_000
"""Preempted tasks of one framework and size that wait for a replacement; the oldest is forgotten."""


class Losses(NamedTuple):
    """What one team's guarantees have done to a task's predecessors."""

    times: int = 0
    protection_us: int = 0
    """For how long after its launch the task is protected."""


_ByTeam = Mapping[str, Losses]


class _Unreplaced:
    """The losses of one framework that no task has inherited yet."""

    __slots__ = ("by_size", "newest")

    def __init__(self, newest: int) -> None:
        self.by_size: dict[Hashable, deque[_ByTeam]] = {}
        self.newest = newest
        """The number of the newest task that was examined."""


class RepeatedVictims:
    """The losses of running tasks. A team is a top-level role. Launches pay nothing: `update` finds the new tasks."""

    def __init__(self, frameworks: Mapping[FrameworkId, FrameworkEntry]) -> None:
        self._frameworks = frameworks
        self._losses: dict[TaskEntry, _ByTeam] = {}
        self._unreplaced: dict[FrameworkId, _Unreplaced] = {}
        #: the tasks that have passed their losses on, and have not ended yet
        self._lost: set[TaskEntry] = set()
        self._now_us = 0

    def __bool__(self) -> bool:
        """Whether any running task replaces a preempted one."""
        return bool(self._losses)

    def update(self, now_us: int) -> None:
        """Pass losses on to the tasks that were launched since the last call. Call it before the other methods."""
        self._now_us = now_us
        self._losses = {task: losses for task, losses in self._losses.items() if task.held}
        self._lost = {task for task in self._lost if task.held}
        for framework_id, unreplaced in list(self._unreplaced.items()):
            if (framework := self._frameworks.get(framework_id)) is not None:
                self._replace(framework, unreplaced)
            if framework is None or not any(unreplaced.by_size.values()):
                del self._unreplaced[framework_id]

    def standing(self, tasks: Iterable[TaskEntry], team: str) -> tuple[int, bool]:
        """Return (how often `team` has preempted the work of these tasks, whether one is protected from it)."""
        known = [(task, losses) for task in tasks if (losses := self._losses.get(task, {}).get(team))]
        is_protected = any(self._age_us(task) < losses.protection_us for task, losses in known)
        return sum(losses.times for _, losses in known), is_protected

    def preempted(self, victim: TaskEntry, team: str | None) -> None:
        """Record that a guarantee of `team` preempts `victim`; None: a priority does. Its whole gang is lost too."""
        framework = self._frameworks[victim.framework_id]
        if victim in self._lost or (team is None and victim not in self._losses):
            return
        tasks = filter(None, map(framework.tasks.get, victim.gang)) if victim.gang else (victim,)
        newest = next(reversed(framework.tasks.values()), victim).number
        by_size = self._unreplaced.setdefault(victim.framework_id, _Unreplaced(newest)).by_size
        for task in (one for one in tasks if one.held and one not in self._lost and not is_sidecar(one.task_id)):
            self._lost.add(task)
            by_team = dict(self._losses.pop(task, {}))
            if team is not None:
                times = by_team.get(team, Losses()).times + 1
                by_team[team] = Losses(times, max(MIN_PROTECTION_US, 2 * self._age_us(task)) if times > 1 else 0)
            by_size.setdefault(_size(task), deque(maxlen=MAX_UNREPLACED)).append(by_team)

    def _replace(self, framework: FrameworkEntry, unreplaced: _Unreplaced) -> None:
        new = list(takewhile(lambda task: task.number > unreplaced.newest, reversed(framework.tasks.values())))
        for task in reversed(new):
            unreplaced.newest = task.number
            if task.held and not is_sidecar(task.task_id) and (waiting := unreplaced.by_size.get(_size(task))):
                self._losses[task] = waiting.pop()

    def _age_us(self, task: TaskEntry) -> int:
        return max(0, self._now_us - task.history[0][0])


def _size(task: TaskEntry) -> Hashable:
    return task.role, tuple(sorted(task.resources.scalars().items()))
