"""The record of a planned start, which says when and where a waiting job will fit. planning.py finds it, and
offers/backfill.py protects it.
"""

import msgspec

from mesos_actor.actors.master_parts.scheduling.facts import HostFacts
from mesos_actor.actors.master_parts.scheduling.free_capacity import FreeCapacity, Load
from mesos_actor.actors.master_parts.scheduling.host import Host
from mesos_actor.actors.master_parts.scheduling.queue.demand import UNLIMITED_BATCH_US
from mesos_actor.actors.master_parts.scheduling.queue.nodes import QueueEntry
from mesos_actor.actors.master_parts.scheduling.queue.quota_book import Meter
from mesos_actor.actors.master_parts.scheduling.quota_rules import counts_towards_guarantee
from mesos_actor.actors.master_parts.scheduling.vectors import Vector

MIN_DOUBTFUL_US = 5 * 60 * 1_000_000
"""The lower bound of `max_age_us`, the age from which a plan no longer waits for a task without a time limit."""


def max_age_us(facts: HostFacts, job: QueueEntry) -> int:
    """Return the age from which no capacity is kept for the end of the job's tasks without a time limit. A notebook, or
    a workflow's driver whose steps stand behind the waiting job, must not idle the cluster for long."""
    longest_run_us = facts.longest_run_us(job.preferences.principal)
    return min(UNLIMITED_BATCH_US, max(MIN_DOUBTFUL_US, 2 * longest_run_us))


def is_running_service(job: QueueEntry) -> bool:
    """Whether the job is a service that runs below its minimum. No kept capacity may leave it so for hours."""
    return job.preferences.is_service and job.has_run and not job.is_elastic


def is_owed_before(job: QueueEntry, other: QueueEntry) -> bool:
    """Whether `job` is below a guarantee that `other` has no part in."""
    if job.account is None or other.account is None:
        return False
    own_accounts = (account for account in job.account.chain if account not in other.account.chain)
    return any(account.is_owed() and counts_towards_guarantee(account, job) for account in own_accounts)


class PlannedStart(msgspec.Struct, eq=False):
    """A backfill reservation: when and where a waiting job will fit, and what others may take without delaying it."""

    job: QueueEntry
    start_us: int
    is_certain: bool
    """False if it waits for a task without a time limit. `start_us` is then a guess, which is not shown to users."""
    hosts: dict[Host, Load] = {}
    """The load that the job will put on each host. Empty if it waits longer for capacity in a quota than for hosts."""
    spare: dict[Host, FreeCapacity] = {}
    """For each of `hosts`, the capacity that will be left beside the planned job."""
    spare_quota: dict[Meter, int] = {}
    """The capacity that will be left beside the job in the limits of its role, of the roles above, and of the
    cluster.
    """
    suitable: set[Host] = set()
    """All hosts that could hold one of its tasks. No later job is planned on them."""

    def is_outlasted_by(self, job: QueueEntry, now_us: int) -> bool:
        """Whether a task that the job starts now may still run at the planned time."""
        pending = job.pending
        return pending is None or not pending.time_limit_us or now_us + pending.time_limit_us > self.start_us

    def binds(self, job: QueueEntry, now_us: int) -> bool:
        """Whether `job`, which comes after the plan's own, may take only what is spare."""
        if job is self.job or not self.is_outlasted_by(job, now_us):
            return False
        return not (is_running_service(job) or is_owed_before(job, self.job))

    def overlaps(self, other: PlannedStart) -> bool:
        """Whether the two jobs may run on one host at the same time."""
        if self.hosts.keys().isdisjoint(other.hosts):
            return False
        return self.is_outlasted_by(other.job, other.start_us) and other.is_outlasted_by(self.job, self.start_us)

    def shared_meters(self, job: QueueEntry) -> list[Meter]:
        """Return the meters of `spare_quota` on which the job's offers count."""
        if job.account is None:
            return []

        meters = [meter for meter in job.account.all_meters() if meter in self.spare_quota]
        if job.borrows_guarantees:
            return [meter for meter in meters if meter not in job.account.chain[0].meters]
        return meters

    def deduct(self, job: QueueEntry, host: Host, vector: Vector) -> None:
        """Count an offer to a job that outlasts the plan."""
        if host in self.spare:
            self.spare[host] -= Load(vector, slots=1)
        for meter in self.shared_meters(job):
            self.spare_quota[meter] -= vector[meter.resource_index]
