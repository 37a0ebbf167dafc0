"""The queues of a batch's groups that could be launched now, one for each task size and placement."""

import zlib
from bisect import bisect_left, insort
from collections import OrderedDict
from collections.abc import Hashable
from itertools import islice
from operator import attrgetter

from mesos_actor.features.jobs.batch.group import BatchGroup
from mesos_actor.features.jobs.batch.queue_sizer import QueueSizer
from mesos_actor.protocol.messages.bounds import MAX_SHAPES_PER_ROLE

STUCK_REASONS = frozenset({"unfit", "unavailable", "occupied", "outlasts", "maintenance", "declined"})
"""The reasons in a row of the query `queue` for which the end of other batches' tasks would not help."""
TURN_POLL_S = 5.0
"""The interval at which a batch asks why it waits, while some of its groups wait behind one that waits alone."""
STUCK_POLLS = 7
"""The answers in a row after which stuck groups give up their turn. A preemption for them is over by then."""
_RANK = attrgetter("rank")


class PendingQueue:
    """A queue of a batch's waiting groups that have the same requirements of a host, so that one of them stands for all
    in demands and placement, and their tasks can be queued behind one another.
    """

    def __init__(self, key: Hashable) -> None:
        self.key = key
        #: Its `Demand.key`. A dormant job's offers go to its next scheduler, which must find the same name.
        self.name = key.spec.name if isinstance(key, BatchGroup) else f"/{zlib.crc32(repr(key).encode()):x}"
        #: In dependency order.
        self.groups: list[BatchGroup] = []
        #: How many of their instances could be launched now.
        self.count = 0

    @property
    def head(self) -> BatchGroup:
        return self.groups[0]


class PendingQueues:
    """The queues of a batch's groups that have instances which could be launched now. Groups of one instance share a
    queue if they can. Any other has its own, because its instances are placed in relation to one another.
    """

    def __init__(self) -> None:
        self._queues: OrderedDict[Hashable, PendingQueue] = OrderedDict()
        #: The gangs and the groups that need whole hosts, in dependency order.
        self._alone: list[BatchGroup] = []
        #: Those of them that have given up their turn.
        self._passed: set[BatchGroup] = set()
        self._stuck_polls = 0
        #: Each waiting group -> its queue, and its part of that queue's count.
        self._counted: dict[BatchGroup, tuple[PendingQueue, int]] = {}
        #: What the groups of a shared queue have learned about the time of their tasks. It outlasts the queue.
        self._sizers: dict[Hashable, QueueSizer] = {}

    def has_unserved(self) -> bool:
        """Whether there are more queues than are served at a time."""
        return len(self._queues) > MAX_SHAPES_PER_ROLE

    def rotate(self) -> None:
        """Serve other queues, in case those that are served cannot start. The oldest half keeps its planned starts."""
        for key in list(islice(self._queues, MAX_SHAPES_PER_ROLE // 2, MAX_SHAPES_PER_ROLE)):
            self._queues.move_to_end(key)

    def takes_turns(self) -> bool:
        """Whether a group waits alone, and there are others."""
        return bool(self._alone) and len(self._queues) > 1

    def note_wait(self, reason: str) -> None:
        """Process the leader's reason for the wait of the served queues. If they stay stuck, the next get their turn.
        Any other wait may have a planned start, which the batch would lose with its demand."""
        self._stuck_polls = self._stuck_polls + 1 if reason in STUCK_REASONS else 0
        if self._stuck_polls < STUCK_POLLS:
            return

        self._stuck_polls = 0
        if alone := self._served_alone():
            self._passed.add(alone)
        if alone is None or len(self._passed) == len(self._queues):
            self._passed.clear()

    def _served_alone(self) -> BatchGroup | None:
        return next((group for group in self._alone if group not in self._passed), None)

    def first(self) -> tuple[PendingQueue, ...]:
        """The queues to serve now, in dependency order. A gang waits alone and goes first, and so does a group that
        needs whole hosts. Of more queues than the leader considers, the first are served."""
        if self._alone and (alone := self._served_alone()):
            return (self._queues[alone],)
        if len(self._queues) < 2:
            return tuple(self._queues.values())

        oldest = islice(
            (queue for queue in self._queues.values() if queue.key not in self._passed), MAX_SHAPES_PER_ROLE
        )
        return tuple(sorted(oldest, key=lambda queue: queue.head.rank))

    def update(self, group: BatchGroup) -> None:
        """Call this when the group's `launchable` may have changed."""
        count = group.launchable()
        queue, counted = self._counted.get(group, (None, 0))
        if count == counted:
            return

        if queue is None:
            queue = self._enqueue(group)
        if count < counted:
            self._stuck_polls = 0
        queue.count += count - counted
        self._counted[group] = (queue, count)
        if not count:
            self._dequeue(group, queue)

    def _enqueue(self, group: BatchGroup) -> PendingQueue:
        spec = group.spec
        key: Hashable = group
        if spec.gang or spec.exclusive:
            insort(self._alone, group, key=_RANK)
        elif spec.instances == 1 and not spec.checkpoint:
            key = group.shape()
            if group.sizer is not None:
                group.sizer = self._sizers.setdefault(key, group.sizer)

        queue = self._queues.setdefault(key, PendingQueue(key))
        insort(queue.groups, group, key=_RANK)
        return queue

    def _dequeue(self, group: BatchGroup, queue: PendingQueue) -> None:
        del self._counted[group]
        _remove_sorted(queue.groups, group)
        if not queue.groups:
            del self._queues[queue.key]
        if group.spec.gang or group.spec.exclusive:
            _remove_sorted(self._alone, group)
            self._passed.discard(group)
        if len(self._passed) == len(self._queues):
            self._passed.clear()


def _remove_sorted(groups: list[BatchGroup], group: BatchGroup) -> None:
    del groups[bisect_left(groups, group.rank, key=_RANK)]
