"""Quota accounts for planning. A plan charges these copies, so the real accounts never change."""

from collections.abc import Mapping
from functools import cached_property
from operator import add

from mesos_actor.actors.master_parts.scheduling.queue.nodes import QueueEntry
from mesos_actor.actors.master_parts.scheduling.queue.quota_book import UNLIMITED, QuotaAccount, QuotaBook, UserAccount
from mesos_actor.actors.master_parts.scheduling.vectors import Vector


class TrialQuotas:
    """Scratch copies of the quota accounts for one plan, each made at its first use. The real accounts must not change
    while the copies are in use.
    """

    def __init__(self, zero: Vector) -> None:
        self._zero = zero
        self._copies: dict[QuotaAccount, QuotaAccount] = {}

    def copy_of(self, account: QuotaAccount) -> QuotaAccount:
        """Return the trial's copy of a real account."""
        copy = self._copies.get(account)
        if copy is None and account.allowances:
            allowances = tuple(map(self.copy_of, account.allowances))
            copy = self._copies[account] = UserAccount(self.copy_of(account.chain[-1]), allowances)
        elif copy is None:
            parent = self.copy_of(account.chain[-2]) if len(account.chain) > 1 else None
            copy = self._copies[account] = account.copy(parent)
        return copy

    def account_of(self, job: QueueEntry) -> QuotaAccount | None:
        """Return the copy of the job's account; None while no role has a quota."""
        return None if job.account is None else self.copy_of(job.account)

    def charge(self, job: QueueEntry, vector: Vector, sign: int = 1) -> None:
        """Count tasks of the job as running, or with `sign` -1 as ended."""
        account = self.account_of(job)
        if account is None:
            return
        if job.borrows_guarantees:
            with account.counting_as_reclaimable():
                account.charge(vector, sign)
        else:
            account.charge(vector, sign)

    def charge_reserved(self, job: QueueEntry, vector: Vector, sign: int = 1) -> None:
        """Like `charge`, for reserved resources. Only the limits for each user do not count those already."""
        account = self.account_of(job)
        if account is not None:
            account.charge_user(vector, sign)

    def user_capacity(self, job: QueueEntry) -> list[int]:
        """Return how much more of each kind, reserved or not, the limits for each user would allow the job."""
        account = self.account_of(job)
        return [UNLIMITED] * len(self._zero) if account is None else account.user_capacity(self._zero)

    def free_capacity(self, job: QueueEntry) -> list[int]:
        """Return how much more of each unreserved kind the quotas would allow the job."""
        account = self.account_of(job)
        if account is None:
            return [UNLIMITED] * len(self._zero)
        return account.free_capacity(self._zero, borrows=job.borrows_guarantees)


class LendingQuotas(TrialQuotas):
    """Trial quotas for a plan that ends tasks while elastic work may borrow idle guarantees.

    How much of an elastic task is borrowed depends on what else its role runs: it is less once another task has ended.
    So the borrowed amount is counted anew after each charge, as it will be when the offers are made, and does not
    depend on the order in which the plan tries its victims.
    """

    def __init__(self, zero: Vector, book: QuotaBook, surpluses: Mapping[QueueEntry, Vector]) -> None:
        super().__init__(zero)
        self._book = book
        self._first_surpluses = surpluses
        self._surpluses: dict[QueueEntry, Vector] = {}
        """What the plan leaves the jobs that it has charged beyond their minimum; negative below the minimum."""

    @cached_property
    def _firm(self) -> TrialQuotas:
        return without_surpluses(self._book, self._zero)

    def charge(self, job: QueueEntry, vector: Vector, sign: int = 1) -> None:
        assert job.account is not None
        change = tuple(sign * amount for amount in vector)
        self.copy_of(job.account).charge(change)
        self._firm.copy_of(job.account).charge(self._firm_part(job, change))
        count_reclaimable(self.copy_of(self._book.root), self._firm.copy_of(self._book.root))

    def _firm_part(self, job: QueueEntry, change: Vector) -> Vector:
        """Apply a change to the job's surplus, and return the part of the change that is no elastic work."""
        if not (job.borrows_guarantees or job in self._first_surpluses):
            return change

        first = self._first_surpluses.get(job, self._zero)
        before = self._surpluses.get(job, first)
        after = self._surpluses[job] = tuple(map(add, before, change))
        if not job.borrows_guarantees:  # its further tasks would not yield
            before = tuple(map(min, before, first))
            after = tuple(map(min, after, first))
        return tuple(amount - max(0, new) + max(0, old) for amount, old, new in zip(change, before, after, strict=True))


def without_surpluses(book: QuotaBook, zero: Vector) -> TrialQuotas:
    """Return the accounts as they would be if elastic work had given back all that it would for guarantees."""
    firm = TrialQuotas(zero)
    for account, surplus in book.surpluses.items():
        firm.copy_of(account).charge(surplus, -1)
    return firm


def count_reclaimable(root: QuotaAccount, firm_root: QuotaAccount) -> None:
    """Note in the cluster's account what elastic work would free for guarantees, given that account without such work.

    Work within its own role's guarantee frees nothing for others, and only the meters know how guarantees add up.
    """
    for meter, firm in zip(root.meters, firm_root.meters, strict=True):
        meter.add_reclaimable(meter.load - firm.load - meter.reclaimable)
