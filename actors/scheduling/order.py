"""The waiting jobs in the order of allocator/run.py: as it is now, and as it will be while they start one by one."""

from __future__ import annotations

from collections import deque
from collections.abc import Hashable, Iterable, Iterator, Mapping
from heapq import heappop, heapreplace
from itertools import chain
from operator import add

from .queue.nodes import Group, JobQueue, Node, QueueEntry, RoleNode
from .queue.role_tree import RoleTree
from .quota_rules import OwedRoles, counts_towards_guarantee
from .state import SchedulingState
from .vectors import Vector

Sizes = Mapping[QueueEntry, Vector]
"""The jobs to be ordered, each with all that it waits for."""


def present_order(state: SchedulingState, sizes: Sizes) -> list[QueueEntry]:
    """The order in which a run tries the jobs if none fits. It decides which of them get a planned start."""
    preferred = _preferred(state)
    turns: list[QueueEntry] = []
    for role in _owed_roles(state):
        assert state.book is not None
        account = state.book.account_of(role.path)
        own = chain((job for job in preferred if role.path in job.scopes), state.tree.walk(role))
        turns += (job for job in own if counts_towards_guarantee(account, job))
    turns = _first_turns(chain(turns, preferred, state.tree.walk()), sizes)
    if not state.prioritized:
        return turns

    peers = _by_priority(state, turns)
    order = []
    for turn in turns:
        higher = peers[state.priority_group(turn)]
        while higher and state.outranks(higher[0], turn):
            order.append(higher.popleft())
        order.append(turn)
    return _first_turns(order, sizes)


def expected_order(state: SchedulingState, sizes: Sizes) -> list[QueueEntry]:
    """The order of starts, if each adds to the share of its user and roles."""
    owed = [job for role in _owed_roles(state) for job in _within_guarantee(state, role, sizes)]
    by_share = _interleave(state.tree, state.tree.root, sizes)
    turns = _first_turns(chain(owed, _preferred(state), by_share), sizes)
    if not state.prioritized:
        return turns

    peers = _by_priority(state, turns)
    return [peers[state.priority_group(turn)].popleft() for turn in turns]


def _first_turns(turns: Iterable[QueueEntry], sizes: Sizes) -> list[QueueEntry]:
    return [job for job in dict.fromkeys(turns) if job in sizes]


def _by_priority(state: SchedulingState, jobs: list[QueueEntry]) -> dict[Hashable, deque[QueueEntry]]:
    groups: dict[Hashable, deque[QueueEntry]] = {}
    for job in sorted(jobs, key=state.priority_of, reverse=True):
        groups.setdefault(state.priority_group(job), deque()).append(job)
    return groups


def _preferred(state: SchedulingState) -> list[QueueEntry]:
    """The jobs that go first whatever their share, each behind those that its user has put before it."""
    jobs = []
    for job in state.preferred():
        if job.preferences.is_queued:
            for earlier in state.tree.walk(job.user.queue):
                if earlier is job:
                    break
                jobs.append(earlier)
        jobs.append(job)
    return jobs


def _owed_roles(state: SchedulingState) -> list[RoleNode]:
    if state.book is None:
        return []
    return OwedRoles(state.book, state.tree).roles()


def _within_guarantee(state: SchedulingState, role: RoleNode, sizes: Sizes) -> Iterator[QueueEntry]:
    assert state.book is not None
    account = state.book.account_of(role.path)
    added = state.kinds.zero
    for job in _interleave(state.tree, role, sizes):
        if not counts_towards_guarantee(account, job):
            continue
        yield job
        added = tuple(map(add, added, sizes[job]))
        if any(meter.load + added[meter.resource_index] >= meter.guarantee for meter in account.guaranteed):
            return


def _interleave(tree: RoleTree, node: Node, sizes: Sizes) -> Iterator[QueueEntry]:
    """The jobs at or below `node`."""
    if isinstance(node, QueueEntry):
        return iter([node] if node in sizes else [])
    if isinstance(node, JobQueue):
        return (job for job in tree.walk(node) if job in sizes)

    assert isinstance(node, Group)
    if len(node.order) == 1:
        _, _, _, only_child = node.order[0]
        return _interleave(tree, only_child, sizes)
    return _merge_children(tree, node, sizes)


def _merge_children(tree: RoleTree, group: Group, sizes: Sizes) -> Iterator[QueueEntry]:
    heap = list(group.order)  # a sorted list is a heap
    jobs = {child: _interleave(tree, child, sizes) for _, _, _, child in heap}
    held = {child: child.amounts for child in jobs}
    while heap:
        _, picks, name, child = heap[0]
        job = next(jobs[child], None)
        if job is None:
            heappop(heap)
            continue

        yield job
        held[child] = tuple(map(add, held[child], sizes[job]))
        heapreplace(heap, (tree.key_of(child, held[child]), picks + 1, name, child))
