"""The queues of a batch's groups that could be launched now, one for each task size and placement."""

from __future__ import annotations

import zlib
from bisect import bisect_left, insort
from collections import OrderedDict
from collections.abc import Hashable
from itertools import islice
from operator import attrgetter

from mesos_actor.features.jobs.batch.group import BatchGroup
from mesos_actor.features.jobs.batch.queue_sizer import QueueSizer
from mesos_actor.protocol.messages.bounds import MAX_SHAPES_PER_ROLE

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

    def first(self) -> tuple[PendingQueue, ...]:
        """The queues to serve now, in dependency order. A gang waits alone and goes first, and so does a group that
        needs whole hosts. Of more queues than the leader considers, the first are served."""
        if self._alone:
            return (self._queues[self._alone[0]],)
        if len(self._queues) < 2:
            return tuple(self._queues.values())

        oldest = islice(self._queues.values(), MAX_SHAPES_PER_ROLE)
        return tuple(sorted(oldest, key=lambda queue: queue.head.rank))

    def update(self, group: BatchGroup) -> None:
        """Call this when the group's `launchable` may have changed."""
        count = group.launchable()
        queue, counted = self._counted.get(group, (None, 0))
        if count == counted:
            return

        if queue is None:
            queue = self._enqueue(group)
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


def _remove_sorted(groups: list[BatchGroup], group: BatchGroup) -> None:
    del groups[bisect_left(groups, group.rank, key=_RANK)]
