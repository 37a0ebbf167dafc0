"""Quota accounts for planning. A plan charges these copies, so the real accounts never change."""

from __future__ import annotations

from mesos_actor.actors.master_parts.scheduling.queue.nodes import QueueEntry
from mesos_actor.actors.master_parts.scheduling.queue.quota_book import UNLIMITED, QuotaAccount, UserAccount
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
