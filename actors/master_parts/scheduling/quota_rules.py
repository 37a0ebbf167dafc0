"""Applies quotas to offers: cuts an offer to a role's free capacity, and puts roles below their guarantee first."""

from bisect import insort
from collections.abc import Iterable

from mesos_actor.actors.master_parts.scheduling.host import Bundle, Host, with_amounts
from mesos_actor.actors.master_parts.scheduling.queue.nodes import QueueEntry, RoleNode
from mesos_actor.actors.master_parts.scheduling.queue.quota_book import Charges, Meter, QuotaAccount, QuotaBook
from mesos_actor.actors.master_parts.scheduling.queue.role_tree import RoleTree
from mesos_actor.actors.master_parts.scheduling.vectors import Kinds, Vector
from mesos_actor.protocol.resources.bundle import Resource, Resources
from mesos_actor.protocol.resources.details import REVOCABLE
from mesos_actor.protocol.resources.text import amount_text

ESSENTIAL = (0, 1)
"""The indexes of cpus and mem in a resource vector. An offer that a quota leaves without one of them is not made: no
task could use it.
"""


def idle_charges(book: QuotaBook, host: Host, kinds: Kinds) -> Charges:
    """The consumption on the agent that no framework holds; see `QuotaBook.set_idle`."""
    if host.is_plain:
        return () if host.active else ((book.root, host.free_vector),)
    by_role: dict[str, list[Resource]] = {}
    for entry in host.free.entries:
        role = "*" if entry.role == REVOCABLE else entry.role
        if role != "*" or not host.active:
            by_role.setdefault(role, []).append(entry)
    return tuple(
        (book.root if role == "*" else book.account_of(role), kinds.vector(Resources(tuple(entries))))
        for role, entries in by_role.items()
    )


def within_quota(account: QuotaAccount, bundle: Bundle, kinds: Kinds, *, borrows: bool) -> Bundle | None:
    """The part of `bundle` for which the account has free capacity: `bundle` itself if that is all, None if it is
    useless."""
    resources, vector = bundle
    is_reserved = vector[0] and vector[1] and resources.entries[0].role == account.role != "*"
    is_counted = is_reserved and not account.allowances and len(resources.roles()) == 1
    if is_counted or account.admits(vector):  # own reservations count already, but not for any one user
        return bundle
    capacities = {role: account.free_capacity(kinds.zero, role, borrows=borrows) for role in {"*", *resources.roles()}}
    if len(capacities) == 1 and not all(
        capacities["*"][resource_index] for resource_index in ESSENTIAL
    ):  # a role at its limit: no need to cut
        return None
    kept = {}
    user_capacity = account.user_capacity(kinds.zero)
    for entry in sorted(resources.entries, key=lambda entry: (entry.role == "*", -len(entry.role))):
        resource_index = kinds.index_of(entry)
        if resource_index is not None:
            amount = min(entry.scalar, capacities[entry.role][resource_index], user_capacity[resource_index])
            if entry.details is not None and amount < entry.details.size_milli:
                amount = 0  # a volume or a mount disk cannot be divided
            kept[entry] = amount
            user_capacity[resource_index] -= amount
            if len(entry.role) < len(account.role):  # an ancestor's reservation is new to this account
                for capacity in capacities.values():
                    capacity[resource_index] = max(0, capacity[resource_index] - amount)
            elif entry.role == "*":
                capacities["*"][resource_index] -= amount
    cut = resources
    if any(amount < entry.scalar for entry, amount in kept.items()):
        cut, vector = with_amounts(resources, kept, kinds)
    if is_useless(
        (cut, vector), (resource_index for resource_index in ESSENTIAL if not capacities["*"][resource_index])
    ):
        return None
    return bundle if cut is resources else (cut, vector)


def is_useless(bundle: Bundle, withheld: Iterable[int]) -> bool:
    """Whether an offer has nothing of an essential kind that was withheld, and no revocable resources instead."""
    return any(not bundle[1][resource_index] for resource_index in withheld) and not bundle[0].revocable()


def quota_text(book: QuotaBook, account: QuotaAccount, pending: Vector, *, names_others: bool = True) -> str:
    """Describe the limit or headroom that leaves the account less than `pending`."""
    names = {resource_index: name for name, resource_index in book.indexes.items()}
    for allowance in account.allowances:
        for own in allowance.meters:
            if _free_millionths(own, pending) < 1_000_000:
                if book.is_paused:
                    return _paused_text(allowance)
                return user_limit_text(allowance.role, names[own.resource_index], own)

    at = min(range(len(account.meters)), key=lambda at: _free_millionths(account.meters[at], pending))
    meter = account.meters[at]
    name = names[account.meters[at].resource_index]
    capacity = meter.free_capacity()
    for holder in reversed(account.chain[1:]):
        limit = holder.meters[at].limit
        consumed = holder.meters[at].consumed
        if limit - consumed <= capacity:
            if book.is_paused:
                return _paused_text(holder)
            used = amount_text(name, consumed)
            return f"role '{holder.role}' consumes {name}:{used} of its limit of {amount_text(name, limit)}"
    others = [other for other in book.guaranteed if other not in account.chain and other.meters[at].headroom]
    kept = ", ".join(f"'{other.role}' ({name}:{amount_text(name, other.meters[at].headroom)})" for other in others[:3])
    if not kept:
        return f"the cluster has only {name}:{amount_text(name, capacity)} left"
    if not names_others:
        kept = "other roles"
    elif len(others) > 3:
        kept += " and others"
    return f"free {name} are kept for the guarantees of {kept}"


def _paused_text(account: QuotaAccount) -> str:
    return f"role '{account.role}' has a limit, and not all agents have told the new leader what the role consumes"


def user_limit_text(role: str, name: str, meter: Meter) -> str:
    """Describe the meter of the resource `name` in a user's allowance."""
    limit = amount_text(name, meter.limit)
    return (
        f"role '{role}' allows each user {name}:{limit}, and the job's owner holds {amount_text(name, meter.consumed)}"
    )


def _free_millionths(meter: Meter, pending: Vector) -> int:
    amount = pending[meter.resource_index] or meter.resource_index in ESSENTIAL
    return meter.free_capacity() * 1_000_000 // amount if amount else 1 << 100


def counts_towards_guarantee(account: QuotaAccount, job: QueueEntry) -> bool:
    """Whether the job may want a guaranteed kind. Unused GPUs must not put a role's other work first for ever."""
    if job.pending is None:
        return True
    size = job.pending.size_of(job.pending.missing_counts)
    return any(size[meter.resource_index] for meter in account.guaranteed)


class OwedRoles:
    """The roles that go first in one allocation run, by weighted share: those that are below their guarantee and have a
    competing job.
    """

    def __init__(self, book: QuotaBook, tree: RoleTree) -> None:
        self._tree = tree
        self.order: list[tuple[int, str, RoleNode, QuotaAccount]] = sorted(
            (node.sort_key[0], node.path, node, account)
            for account in book.guaranteed
            if (node := tree.roles.get(account.role)) is not None and node.sort_key is not None and account.is_owed()
        )

    def first(self) -> QueueEntry | None:
        """The job who is next: of an owed role if there is one. Positions that offers changed are corrected here."""
        order = self.order
        while order:
            key, path, node, account = order[0]
            entry = node.sort_key
            if entry is not None and entry[0] != key:
                del order[0]
                insort(order, (entry[0], path, node, account))
            elif entry is not None and account.is_owed():
                job = node.order[0][3]
                return job if isinstance(job, QueueEntry) else self._tree.first(node)
            else:
                del order[0]
        return self._tree.first()

    def roles(self) -> list[RoleNode]:
        """Return the roles that are still owed, in order."""
        self.first()
        return [node for _, _, node, account in self.order if account.is_owed()]
