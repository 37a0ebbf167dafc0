"""The waiting jobs in the order of allocator/run.py: as it is now, and as it will be while they start one by one."""

from __future__ import annotations

from collections import deque
from collections.abc import Hashable, Iterable, Iterator, Mapping
from heapq import heappop, heapreplace
from itertools import chain
from operator import add

from ..allocator.nodes import Group, JobQueue, Node, RoleMember, RoleNode
from ..allocator.quota_rules import OwedRoles, counts_towards_guarantee
from ..allocator.role_tree import RoleTree
from ..allocator.state import AllocatorState
from ..allocator.vectors import Vector

Sizes = Mapping[RoleMember, Vector]
"""The jobs to be ordered, each with all that it waits for."""


def present_order(state: AllocatorState, sizes: Sizes) -> list[RoleMember]:
    """The order in which a run tries the jobs if none fits. It decides which of them get a planned start."""
    preferred = _preferred(state)
    turns: list[RoleMember] = []
    for role in _owed_roles(state):
        assert state.book is not None
        account = state.book.account_of(role.path)
        own = chain((client for client in preferred if role.path in client.scopes), state.tree.walk(role))
        turns += (client for client in own if counts_towards_guarantee(account, client))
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


def expected_order(state: AllocatorState, sizes: Sizes) -> list[RoleMember]:
    """The order of starts, if each adds to the share of its user and roles."""
    owed = [client for role in _owed_roles(state) for client in _within_guarantee(state, role, sizes)]
    by_share = _interleave(state.tree, state.tree.root, sizes)
    turns = _first_turns(chain(owed, _preferred(state), by_share), sizes)
    if not state.prioritized:
        return turns

    peers = _by_priority(state, turns)
    return [peers[state.priority_group(turn)].popleft() for turn in turns]


def _first_turns(turns: Iterable[RoleMember], sizes: Sizes) -> list[RoleMember]:
    return [client for client in dict.fromkeys(turns) if client in sizes]


def _by_priority(state: AllocatorState, clients: list[RoleMember]) -> dict[Hashable, deque[RoleMember]]:
    groups: dict[Hashable, deque[RoleMember]] = {}
    for client in sorted(clients, key=state.priority_of, reverse=True):
        groups.setdefault(state.priority_group(client), deque()).append(client)
    return groups


def _preferred(state: AllocatorState) -> list[RoleMember]:
    """The jobs that go first whatever their share, each behind those that its user has put before it."""
    clients = []
    for client in state.preferred():
        if client.preferences.is_queued:
            for earlier in state.tree.walk(client.user.jobs):
                if earlier is client:
                    break
                clients.append(earlier)
        clients.append(client)
    return clients


def _owed_roles(state: AllocatorState) -> list[RoleNode]:
    if state.book is None:
        return []
    return OwedRoles(state.book, state.tree).roles()


def _within_guarantee(state: AllocatorState, role: RoleNode, sizes: Sizes) -> Iterator[RoleMember]:
    assert state.book is not None
    account = state.book.account_of(role.path)
    added = state.kinds.zero
    for client in _interleave(state.tree, role, sizes):
        if not counts_towards_guarantee(account, client):
            continue
        yield client
        added = tuple(map(add, added, sizes[client]))
        if any(meter.load + added[meter.place] >= meter.guarantee for meter in account.guaranteed):
            return


def _interleave(tree: RoleTree, node: Node, sizes: Sizes) -> Iterator[RoleMember]:
    """The jobs at or below `node`."""
    if isinstance(node, RoleMember):
        return iter([node] if node in sizes else [])
    if isinstance(node, JobQueue):
        return (job for job in tree.walk(node) if job in sizes)

    assert isinstance(node, Group)
    if len(node.order) == 1:
        _, _, _, only_child = node.order[0]
        return _interleave(tree, only_child, sizes)
    return _merge_children(tree, node, sizes)


def _merge_children(tree: RoleTree, group: Group, sizes: Sizes) -> Iterator[RoleMember]:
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
