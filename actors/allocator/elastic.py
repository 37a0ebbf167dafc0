"""Elastic work: the tasks of a preemptible framework, apart from the minimum that it keeps.

1. It yields to a role or user that would hold less with its waiting task than the work's own role or user holds now.
   The two are compared where their paths in the role tree part. Each such step lowers the larger of two shares, so no
   step can be undone by another. (Kueue: LessThanInitialShare)
2. Past use does not count for that, since it would turn the comparison around with time alone. But it does count in the
   order of offers. So elastic work passes its turn to those who could take the room back.
3. It may use idle guarantees. What it holds counts as free for them, so it takes no room in the quotas from others.

sharing/elastic_victims.py chooses the tasks that yield.
"""

from __future__ import annotations

from collections.abc import Iterator
from operator import add, sub

from .nodes import Group, Node, RoleMember
from .quota_book import Account, QuotaBook
from .role_tree import RoleTree
from .state import AllocatorState
from .vectors import Vector

MAX_RIVALS = 32
"""At each level of the tree, a turn is passed to at most this many roles or users."""


def owners_of(client: RoleMember) -> list[Group]:
    """The client's roles from the top, and then its user."""
    owners = []
    node: Group = client.user
    while node.parent is not None:
        owners.append(node)
        node = node.parent
    return owners[::-1]


def next_size(client: RoleMember) -> Vector:
    """What a client with declared demand needs to start anything."""
    wanted = client.wanted
    assert wanted is not None
    if wanted.is_gang:
        return wanted.size_of(wanted.missing_counts)
    return wanted.smallest()


def share_with_next(tree: RoleTree, owner: Node, client: RoleMember) -> int:
    """The present share of one of the client's owners, if the client started its next task."""
    if client.wanted is None:
        return tree.present_share(owner, owner.amounts)
    return tree.present_share(owner, map(add, owner.amounts, next_size(client)))


def poorer_rivals(tree: RoleTree, client: RoleMember) -> Iterator[tuple[Group, int]]:
    """Yield the competing roles and users that hold less than the client's would, each with the latter's share."""
    for owner in owners_of(client):
        assert owner.parent is not None
        share = share_with_next(tree, owner, client)
        for _, _, _, rival in owner.parent.order[:MAX_RIVALS]:
            if rival is not owner and isinstance(rival, Group) and tree.present_share(rival, rival.amounts) < share:
                yield rival, share


def is_owed(client: RoleMember) -> bool:
    """Whether one of the client's roles is below its guarantee."""
    return client.account is not None and any(account.is_owed() for account in client.account.chain)


def has_guarantee(client: RoleMember) -> bool:
    """Whether one of the client's roles has a guarantee."""
    return client.account is not None and any(account.guaranteed for account in client.account.chain)


def may_lend(state: AllocatorState) -> bool:
    """Only declared demand can take a guarantee back, so none is lent while another framework may want its own."""
    return not any(map(has_guarantee, state.undeclared))


def count_elastic_work(state: AllocatorState) -> None:
    """Find the clients that have their minimum, and count what they hold beyond it as free for the guarantees."""
    book = state.book
    is_lending = book is not None and bool(book.guaranteed) and may_lend(state)
    surpluses: dict[RoleMember, Vector] = {}
    for client in state.preemptible_clients():
        minimum = state.hosts.minimum_held(client)
        client.is_elastic = minimum is not None
        client.borrows_guarantees = client.is_elastic and is_lending
        if client.wanted is not None and client.wanted.has_workers:  # their minimum would not yield
            client.borrows_guarantees = False
        if minimum is not None and is_lending and client.holds:
            surpluses[client] = tuple(map(sub, client.amounts, state.kinds.vector(minimum)))

    if book is not None:
        _deduct_unusable(state, surpluses)
        _set_reclaimable(book, surpluses)


def _deduct_unusable(state: AllocatorState, surpluses: dict[RoleMember, Vector]) -> None:
    """Neither a reservation nor a closed host would serve another role's guarantee."""
    if not surpluses:
        return

    for pool in state.agents.values():
        if pool.is_plain and pool.active:
            continue
        for client in filter(surpluses.__contains__, pool.taken):
            unusable, _ = pool.taken[client]
            if pool.active:
                unusable -= unusable.unreserved()
            surpluses[client] = tuple(map(sub, surpluses[client], state.kinds.vector(unusable)))


def _set_reclaimable(book: QuotaBook, surpluses: dict[RoleMember, Vector]) -> None:
    """Work within its own role's guarantee frees nothing for others. Only the meters know how guarantees add up, so
    the surpluses are taken off them for a moment."""
    charges: list[tuple[Account, Vector]] = []
    for client, surplus in surpluses.items():
        assert client.account is not None
        charges.append((client.account, tuple(max(0, amount) for amount in surplus)))

    loads = [meter.load for meter in book.root.meters]
    for account, vector in charges:
        account.charge(vector, -1)
    for meter, load in zip(book.root.meters, loads, strict=True):
        reclaimable = load - meter.load
        meter.add_reclaimable(reclaimable - meter.reclaimable)
    for account, vector in charges:
        account.charge(vector)
