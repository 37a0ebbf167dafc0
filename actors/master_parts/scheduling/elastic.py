"""The rules for preempting elastic work: the tasks of a preemptible framework, apart from the minimum that it keeps.

1. Elastic work yields to a role or user that would hold less with its waiting task than the work's own role or user
   holds now. The two are compared where their paths in the role tree part. Each such step lowers the larger of two
   shares, so no step can be undone by another. (Kueue: LessThanInitialShare) A service also yields so to its own user.
2. Past use does not count for that, since it would turn the comparison around with time alone. But it does count in the
   order of offers. So elastic work passes its turn to those who could take the capacity back.
3. Elastic work yields to the replacement of a service's instance, whatever the shares.
4. Rule 1 never helps a task or gang that is larger than its user's share, and a service never ends. So such a job is
   **rescued**: a service yields capacity for one task or gang if the user runs no batch, and fair share puts the user
   first. Any elastic work does so for an overdue job. If the rescued job is elastic itself, that capacity is its
   **foothold**, which other elastic work cannot take back.
5. Elastic work may use idle guarantees. What it holds counts as free for them, so it takes no capacity in the quotas
   from others.

preemption/elastic_victims.py chooses the tasks that yield.
"""

from collections.abc import Iterator
from operator import add, sub

from mesos_actor.actors.master_parts.scheduling.queue.nodes import InnerNode, Node, QueueEntry
from mesos_actor.actors.master_parts.scheduling.queue.quota_book import QuotaAccount
from mesos_actor.actors.master_parts.scheduling.queue.role_tree import RoleTree
from mesos_actor.actors.master_parts.scheduling.queue.trial_quotas import count_reclaimable, without_surpluses
from mesos_actor.actors.master_parts.scheduling.state import SchedulingState
from mesos_actor.actors.master_parts.scheduling.vectors import Vector

MAX_RIVALS = 32
"""The most roles or users to which elastic work passes its turn, at each level of the role tree."""


def owners_of(job: QueueEntry) -> list[InnerNode]:
    """The job's roles from the top, and then its user."""
    owners = []
    node: InnerNode = job.user
    while node.parent is not None:
        owners.append(node)
        node = node.parent
    return owners[::-1]


def next_size(job: QueueEntry) -> Vector:
    """Return the resources that a job with declared demand needs to start anything."""
    pending = job.pending
    assert pending is not None
    if pending.is_gang:
        return pending.size_of(pending.missing_counts)
    return pending.smallest()


def share_with_next(tree: RoleTree, owner: Node, job: QueueEntry) -> int:
    """The present share of one of the job's owners, if the job started its next task."""
    if job.pending is None:
        return tree.present_share(owner, owner.amounts)
    return tree.present_share(owner, map(add, owner.amounts, next_size(job)))


def poorer_rivals(tree: RoleTree, job: QueueEntry) -> Iterator[tuple[InnerNode, int]]:
    """Yield the competing roles and users that hold less than the job's would, each with the latter's share."""
    for owner in owners_of(job):
        assert owner.parent is not None
        share = share_with_next(tree, owner, job)
        for _, _, _, rival in owner.parent.order[:MAX_RIVALS]:
            if rival is not owner and isinstance(rival, InnerNode) and tree.present_share(rival, rival.amounts) < share:
                yield rival, share


def is_rescue_due(state: SchedulingState, job: QueueEntry, now_us: int) -> bool:
    """Whether the job has waited so long that rule 4 holds whatever the shares.

    The wait is that after which a job is overdue. But a rescue kills tasks, so a user's queue gets only one in each
    such period. Otherwise a long queue would take all elastic capacity for good.
    """
    since_us = job.waits_since_us
    if job.preferences.is_queued:
        since_us = max(since_us, job.user.queue.rescued_us)
    return 0 < state.overdue_after_us <= now_us - since_us


def is_owed(job: QueueEntry) -> bool:
    """Whether one of the job's roles is below its guarantee."""
    return job.account is not None and any(account.is_owed() for account in job.account.chain)


def has_guarantee(job: QueueEntry) -> bool:
    """Whether one of the job's roles has a guarantee."""
    return job.account is not None and any(account.guaranteed for account in job.account.chain)


def may_lend(state: SchedulingState) -> bool:
    """Whether idle guarantees may be lent to elastic work. Only declared demand can take a guarantee back, so none is
    lent while another framework may want its own.
    """
    return not any(map(has_guarantee, state.undeclared))


def count_elastic_work(state: SchedulingState) -> None:
    """Find the jobs that have their minimum, and count what they hold beyond it as free for the guarantees."""
    book = state.book
    is_lending = book is not None and bool(book.guaranteed) and may_lend(state)
    surpluses: dict[QueueEntry, Vector] = {}
    for job in state.preemptible_jobs():
        minimum = state.facts.minimum_held(job)
        job.is_elastic = minimum is not None
        job.borrows_guarantees = job.is_elastic and is_lending
        if job.pending is not None and job.pending.has_workers:  # their minimum would not yield
            job.borrows_guarantees = False
        if minimum is not None and is_lending and job.holds:
            surpluses[job] = tuple(map(sub, job.amounts, state.kinds.vector(minimum)))

    if book is not None:
        _deduct_unusable(state, surpluses)
        state.surpluses = surpluses
        book.surpluses = _by_account(surpluses)
        if surpluses or any(meter.reclaimable for meter in book.root.meters):
            count_reclaimable(book.root, without_surpluses(book, state.kinds.zero).copy_of(book.root))


def _by_account(surpluses: dict[QueueEntry, Vector]) -> dict[QuotaAccount, Vector]:
    sums: dict[QuotaAccount, Vector] = {}
    for job, surplus in surpluses.items():
        assert job.account is not None
        amounts = tuple(max(0, amount) for amount in surplus)
        sums[job.account] = tuple(map(add, sums[job.account], amounts)) if job.account in sums else amounts
    return sums


def _deduct_unusable(state: SchedulingState, surpluses: dict[QueueEntry, Vector]) -> None:
    """Deduct from the surpluses what other roles could not use. Neither a reservation nor a closed host would serve
    another role's guarantee.
    """
    if not surpluses:
        return

    for host in state.hosts.values():
        if host.is_plain and host.active:
            continue
        for job in filter(surpluses.__contains__, host.taken):
            unusable, _ = host.taken[job]
            if host.active:
                unusable -= unusable.unreserved()
            surpluses[job] = tuple(map(sub, surpluses[job], state.kinds.vector(unusable)))
