"""Lists the waiting jobs in allocation order (offers/run.py): as the order is now, and as it will be while they start
one by one.
"""

from collections import deque
from collections.abc import Hashable, Iterable, Iterator, Mapping
from functools import partial
from heapq import heappop, heapreplace
from itertools import chain, takewhile
from operator import add, is_not

from mesos_actor.actors.master_parts.scheduling.queue.nodes import (
    InnerNode,
    JobQueue,
    Node,
    QueueEntry,
    RoleNode,
    SortKey,
)
from mesos_actor.actors.master_parts.scheduling.queue.quota_book import QuotaAccount
from mesos_actor.actors.master_parts.scheduling.quota_rules import OwedRoles, counts_towards_guarantee
from mesos_actor.actors.master_parts.scheduling.state import SchedulingState
from mesos_actor.actors.master_parts.scheduling.vectors import Vector

type Sizes = Mapping[QueueEntry, Vector]
"""The jobs to be ordered, each with all that it waits for."""


class FrozenQueue:
    """A snapshot of the order of the waiting jobs, whose iterators may be used over several turns of the leader."""

    def __init__(self, state: SchedulingState) -> None:
        self._state = state
        self._orders: dict[InnerNode, list[SortKey]] = {}
        groups = [state.tree.root]
        for group in groups:
            self._orders[group] = list(group.order)
            if not isinstance(group, JobQueue):
                groups += (node for _, _, _, node in group.order if isinstance(node, InnerNode))

        self._replacing = list(state.replacing)
        self._preferred = list(state.preferred())
        self._owed: dict[RoleNode, QuotaAccount] = {}
        if state.book is not None:
            for role in OwedRoles(state.book, state.tree).roles():
                self._owed[role] = state.book.account_of(role.path)

    def present_turns(self, sizes: Sizes) -> Iterator[QueueEntry]:
        """Yield the jobs in the order in which a run tries them if none fits, apart from priorities."""
        owed = (job for role in self._owed for job in self._owed_turns(role))
        return _first_turns(chain(owed, self._first_jobs(), self._walk(self._state.tree.root)), sizes)

    def expected_turns(self, sizes: Sizes) -> Iterator[QueueEntry]:
        """Yield the jobs in the order of their starts, if each adds to the share of its user and roles; apart from
        priorities."""
        owed = (job for role in self._owed for job in self._within_guarantee(role, sizes))
        by_share = self._interleave(self._state.tree.root, sizes)
        return _first_turns(chain(owed, self._first_jobs(), by_share), sizes)

    def with_higher_priorities_first(self, turns: list[QueueEntry]) -> list[QueueEntry]:
        """Return the order in which a run tries these jobs: each after those that outrank it."""
        state = self._state
        if not state.prioritized:
            return turns

        peers = self._by_priority(turns)
        order = []
        for turn in turns:
            higher = peers[state.priority_group(turn)]
            while higher and state.priority_of(higher[0]) > state.priority_of(turn):
                order.append(higher.popleft())
            order.append(turn)
        return list(dict.fromkeys(order))

    def with_turns_passed_on(self, turns: list[QueueEntry]) -> list[QueueEntry]:
        """Return the order of starts, if each of these turns goes to the highest priority of its group."""
        if not self._state.prioritized:
            return turns
        peers = self._by_priority(turns)
        return [peers[self._state.priority_group(turn)].popleft() for turn in turns]

    def _by_priority(self, jobs: list[QueueEntry]) -> dict[Hashable, deque[QueueEntry]]:
        groups: dict[Hashable, deque[QueueEntry]] = {}
        for job in sorted(jobs, key=self._state.priority_of, reverse=True):
            groups.setdefault(self._state.priority_group(job), deque()).append(job)
        return groups

    def _walk(self, group: InnerNode) -> Iterator[QueueEntry]:
        for _, _, _, node in self._orders.get(group, ()):
            if isinstance(node, InnerNode):
                yield from self._walk(node)
            elif isinstance(node, QueueEntry):
                yield node

    def _first_jobs(self) -> Iterator[QueueEntry]:
        """The jobs that go first whatever their share, each behind those that its user has put before it."""
        yield from self._replacing
        for job in self._preferred:
            if job.preferences.is_queued:
                yield from takewhile(partial(is_not, job), self._walk(job.user.queue))
            yield job

    def _owed_turns(self, role: RoleNode) -> Iterator[QueueEntry]:
        first = (job for job in self._first_jobs() if role.path in job.scopes)
        return (job for job in chain(first, self._walk(role)) if counts_towards_guarantee(self._owed[role], job))

    def _within_guarantee(self, role: RoleNode, sizes: Sizes) -> Iterator[QueueEntry]:
        account = self._owed[role]
        added = self._state.kinds.zero
        for job in self._interleave(role, sizes):
            if not counts_towards_guarantee(account, job):
                continue
            yield job
            added = tuple(map(add, added, sizes[job]))
            if any(meter.load + added[meter.resource_index] >= meter.guarantee for meter in account.guaranteed):
                return

    def _interleave(self, node: Node, sizes: Sizes) -> Iterator[QueueEntry]:
        """The jobs at or below `node`."""
        if isinstance(node, QueueEntry):
            return iter([node] if node in sizes else [])
        if isinstance(node, JobQueue):
            return filter(sizes.__contains__, self._walk(node))

        assert isinstance(node, InnerNode)
        order = self._orders[node]
        if len(order) == 1:
            _, _, _, only_child = order[0]
            return self._interleave(only_child, sizes)
        return self._merge_children(order, sizes)

    def _merge_children(self, order: list[SortKey], sizes: Sizes) -> Iterator[QueueEntry]:
        heap = list(order)  # a sorted list is a heap
        jobs: dict[Node, Iterator[QueueEntry]] = {}
        held: dict[Node, Vector] = {}
        while heap:
            _, picks, name, child = heap[0]
            if child not in jobs:
                jobs[child] = self._interleave(child, sizes)
                held[child] = child.amounts

            job = next(jobs[child], None)
            if job is None:
                heappop(heap)
                continue

            yield job
            held[child] = tuple(map(add, held[child], sizes[job]))
            heapreplace(heap, (self._state.tree.key_of(child, held[child]), picks + 1, name, child))


def _first_turns(turns: Iterable[QueueEntry], sizes: Sizes) -> Iterator[QueueEntry]:
    seen = set()
    for job in turns:
        if job in sizes and job not in seen:
            seen.add(job)
            yield job
