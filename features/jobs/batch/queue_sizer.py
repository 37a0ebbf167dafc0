"""Decides how many short tasks wait at an agent behind those that fit an offer (`Task.queued`,
`Launch.queued_indexes`).

A queue is sized by time, from the measured time a task. It also takes at most half of its part of the waiting work, so
that all slots end together. (Polychronopoulos and Kuck, "Guided self-scheduling", 1987)
"""

from collections.abc import Sequence

import msgspec

from mesos_actor.protocol.ids import TaskId
from mesos_actor.protocol.messages.values import Offer, Status, Task
from mesos_actor.protocol.task_state import TERMINAL, Source, TaskState
from mesos_actor.protocol.validation.task_queue import MAX_QUEUED_INDEXES

QUEUE_S = 0.5
"""The intended time for a task and its queue, after which their resources are offered again."""
MAX_BEYOND_SLOTS = 6_000
"""The most tasks that wait in all of a batch's queues at agents together. More would end faster than one scheduler can
follow, and only add to its backlog.
"""
LAST_QUEUE_S = 0.05
"""The duration up to which a queue may take all of the waiting work: another offer would cost more than an
idle slot.
"""
SHORT_TASK_S = 0.1
"""The duration below which a task always counts as short enough to be queued at an agent."""
BUSY_TASKS_PER_S = 100
"""The rate of task ends from which longer tasks are queued too, as on a crowded host. Below this rate an offer for each
task costs little, and lets the scheduler core decide sooner.
"""
UNKNOWN_TASK_S = 4.0
"""The estimated duration of a task before any has finished. Each finished task at most halves the estimate, so a small
batch queues nothing.
"""
MAX_HALVINGS = 3
"""How often one launch may halve the estimated duration of a task. Once a queue was dropped, that is one time. Tasks
that were not queued seem quicker than a busy host is.
"""


class _Launch(msgspec.Struct, eq=False):
    slots: int
    live: int
    finished: int = 0
    was_dropped: bool = False
    first_us: int = 0
    """The time of the agent's earliest update; `last_us` likewise."""
    last_us: int = 0


class QueueSizer:
    """An estimator of how many tasks of one kind to queue at an agent, from their measured durations. Pass it each
    launch and each status update.

    Times come from the agents' clocks. The scheduler's would include the syncs and round trips that queues save, so
    that the slower those are, the less would be queued.
    """

    def __init__(self) -> None:
        #: The queued tasks that have not started.
        self.queued: set[TaskId] = set()
        #: How many live tasks exceed the slots of their launches. So many cannot be running, whereas `queued` lags
        #: behind the agents.
        self.beyond_slots = 0
        self._launches: dict[TaskId, _Launch] = {}
        self._busy_slots = 0
        self._task_s = UNKNOWN_TASK_S
        self._halvings = MAX_HALVINGS

    def array_size(self, offer: Offer, slots: int, waiting: int) -> int:
        """How many tasks to queue in all behind the `slots` tasks that fit `offer`. `waiting` counts all tasks that
        could be launched, including those."""
        all_slots = slots + self._busy_slots
        if not slots or not offer.max_queued or not self._are_tasks_short(all_slots):
            return 0
        share = max(waiting / (2 * all_slots), LAST_QUEUE_S / self._task_s)
        count = min(waiting, int(slots * min(share, QUEUE_S / self._task_s)))
        return max(0, min(MAX_QUEUED_INDEXES, count - slots, MAX_BEYOND_SLOTS - self.beyond_slots))

    def size(self, offer: Offer, slots: int, waiting: int) -> int:
        """Like `array_size`, for the queue behind each task."""
        return min(offer.max_queued, self.array_size(offer, slots, waiting) // max(1, slots))

    def chain_size(self, offer: Offer, slots: int) -> int:
        """Like `size`, for tasks that depend on one another. No other slot could take a share of those."""
        if not self._are_tasks_short(slots + self._busy_slots):
            return 0
        allowed_count = (MAX_BEYOND_SLOTS - self.beyond_slots) // max(1, slots)
        return max(0, min(offer.max_queued, int(QUEUE_S / self._task_s) - 1, allowed_count))

    def _are_tasks_short(self, all_slots: int) -> bool:
        return self._task_s < max(SHORT_TASK_S, all_slots / BUSY_TASKS_PER_S)

    def launched(self, tasks: Sequence[Task]) -> None:
        """Note the tasks of one launch."""
        queued = [task.task_id for task in tasks if task.queued]
        launch = _Launch(max(1, len(tasks) - len(queued)), len(tasks))
        self.queued.update(queued)
        self._launches |= {task.task_id: launch for task in tasks}
        self._busy_slots += launch.slots
        self.beyond_slots += launch.live - launch.slots

    def apply_status(self, status: Status) -> None:
        """Learn from an update. Those of other tasks are ignored."""
        task_id = status.task_id
        state = status.state
        launch = self._launches.get(task_id)
        if launch is None or state is TaskState.STAGING:
            return

        if task_id in self.queued:
            self.queued.remove(task_id)
            launch.was_dropped |= state is TaskState.DROPPED
        if status.source is Source.AGENT:
            launch.first_us = min(launch.first_us or status.timestamp_us, status.timestamp_us)
            launch.last_us = max(launch.last_us, status.timestamp_us)

        if state in TERMINAL or state in (TaskState.UNREACHABLE, TaskState.UNKNOWN):
            del self._launches[task_id]
            if launch.live > launch.slots:
                self.beyond_slots -= 1
            launch.live -= 1
            if state is TaskState.FINISHED:
                launch.finished += 1
            if not launch.live:
                self._learn(launch)

    def _learn(self, launch: _Launch) -> None:
        self._busy_slots -= launch.slots
        span_s = (launch.last_us - launch.first_us) / 1e6
        depth = launch.finished / launch.slots
        if launch.was_dropped:  # by a long or failing task, or a slower host: half of what has run is likely to fit
            self._task_s = QUEUE_S / max(depth / 2, QUEUE_S / UNKNOWN_TASK_S)
            self._halvings = 1
        elif depth and launch.first_us:
            least_s = self._task_s / 2 ** min(launch.finished, self._halvings)
            self._task_s = min(UNKNOWN_TASK_S, max(span_s / depth, least_s, QUEUE_S / MAX_QUEUED_INDEXES))
