"""Chooses how many short tasks a scheduler queues behind each task that it launches (`Task.queued`).

A queue is sized by time, from the measured time a task. It also takes at most half of its part of the waiting work, so
that all slots end together. (Polychronopoulos and Kuck, "Guided self-scheduling", 1987)
"""

from __future__ import annotations

from collections.abc import Sequence

from ....protocol.ids import TaskId
from ....protocol.messages.values import Offer, Status, Task
from ....protocol.task_state import TERMINAL, TaskState

QUEUE_S = 0.2
"""The intended time for a task and its queue, after which their resources are offered again."""
UNKNOWN_TASK_S = 4.0
"""The estimate before any task has finished. It halves at most with each, so a small batch queues nothing."""
FIRST_PAUSE_TASKS = 64
"""After a queue was dropped, this many tasks must finish before the next is made. The number doubles each time, so work
that mixes short tasks with long or failing ones soon stops queueing."""


class QueueSizer:
    """The queues of one kind of task. Tell it of each launch and of each update."""

    def __init__(self) -> None:
        #: The queued tasks that have not started.
        self.queued: set[TaskId] = set()
        #: The last task of each slot -> when the slot was launched, and its number of tasks.
        self._slots: dict[TaskId, tuple[float, int]] = {}
        self._task_s = UNKNOWN_TASK_S
        self._pause_tasks = 0
        self._next_pause_tasks = FIRST_PAUSE_TASKS

    def size(self, offer: Offer, slots: int, waiting: int) -> int:
        """How many tasks to queue behind each of the `slots` tasks that fit `offer`. `waiting` counts all tasks that
        could be launched, including those."""
        if self._pause_tasks or not slots:
            return 0
        share = waiting // (2 * (slots + len(self._slots)))
        return max(0, min(offer.max_queued, int(QUEUE_S / self._task_s) - 1, share - 1))

    def launched(self, tasks: Sequence[Task], now_s: float) -> None:
        """Note the tasks of one launch, in their order."""
        count = 0
        for at, task in enumerate(tasks, 1):
            count = count + 1 if task.queued else 1
            if task.queued:
                self.queued.add(task.task_id)
            if at == len(tasks) or not tasks[at].queued:
                self._slots[task.task_id] = (now_s, count)

    def note(self, status: Status, now_s: float) -> None:
        """Learn from an update. Those of other tasks are ignored."""
        task_id, state = status.task_id, status.state
        if state is TaskState.STAGING:
            return
        if task_id in self.queued:
            self.queued.remove(task_id)
            if state is TaskState.DROPPED and not self._pause_tasks:
                self._pause_tasks, self._next_pause_tasks = self._next_pause_tasks, 2 * self._next_pause_tasks
        if state not in TERMINAL and state not in (TaskState.UNREACHABLE, TaskState.UNKNOWN):
            return
        slot = self._slots.pop(task_id, None)
        if slot is not None and state is TaskState.FINISHED:
            since_s, count = slot
            self._task_s = max((now_s - since_s) / count, self._task_s / 2, 1e-6)
            self._pause_tasks = max(0, self._pause_tasks - count)
