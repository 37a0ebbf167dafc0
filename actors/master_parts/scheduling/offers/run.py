"""One allocation run: assigns free resources to jobs, in this order.

1. The instances of services that are due to start in their own capacity (kept_capacity.py).
2. On a host with a claim, the job that has preempted there. For other hosts, a batch awaits its usual turn.
3. The roles below their guarantee.
4. The replacements of services' instances.
5. The jobs with a firm planned start (backfill.py), and then the overdue ones.
6. Everybody, by fair share (queue/role_tree.py).

A job's turn goes first to the higher priorities of its group, and to the jobs before it in its user's queue. That of
elastic work goes first to those who could take the capacity back (elastic.py).

Agents are visited in random order. A job without declared demand gets all that it may use on the visited agent
(Mesos: hierarchical.cpp `__generateOffers`). One with demand gets the agent that suits it best (placement.py). If none
does, it is passed over, and those after it must not delay it (backfill.py).
"""

import random
from collections import defaultdict
from collections.abc import Callable, Collection, Container, Hashable, Iterator
from functools import partial
from itertools import takewhile
from typing import NamedTuple

from mesos_actor.actors.master_parts.scheduling.allocation import Allocation
from mesos_actor.actors.master_parts.scheduling.elastic import (
    count_elastic_work,
    is_owed,
    poorer_rivals,
    share_with_next,
)
from mesos_actor.actors.master_parts.scheduling.host import Host
from mesos_actor.actors.master_parts.scheduling.offers.backfill import Backfill
from mesos_actor.actors.master_parts.scheduling.offers.placement import HostAllocation, Placer
from mesos_actor.actors.master_parts.scheduling.offers.workers import awaits_workers, divide
from mesos_actor.actors.master_parts.scheduling.queue.demand import PendingDemand
from mesos_actor.actors.master_parts.scheduling.queue.nodes import InnerNode, JobQueue, Node, QueueEntry, UserNode
from mesos_actor.actors.master_parts.scheduling.quota_rules import OwedRoles, counts_towards_guarantee
from mesos_actor.actors.master_parts.scheduling.state import SchedulingState, Withheld
from mesos_actor.protocol.resources.details import REVOCABLE

WORK_PER_EVENT = 200
"""The work budget of one user's searches in a run after an event. Thousands of different jobs that do not fit must not
slow down every start. (Slurm: default_queue_depth)
"""
WORK_PER_BATCH = 20_000
"""The work budget of one user's searches in a batch run."""
WORK_PER_AGENT = 4
"""The work that each agent of the cluster adds to a user's budget in a run."""
FULL_BUDGETS = 5
"""The work budget of all users together in one run, as a multiple of one user's."""
DEEP_RUN_US = 1_000_000
"""The delay before a batch run follows a run that has not reached every job."""
WORKERS_PATIENCE_US = 60_000_000
"""How long capacity is kept for a driver whose workers are not ready for it."""
PARK_FROM_AGENTS = 8
"""The fewest agents in a run for which jobs that can use none of them are removed from the order."""
LARGE_RUN_AGENTS = 100
"""The number of agents from which a run shuffles them only for a job that has declared no demand."""
MANY_SEARCHES = 8
"""The number of different waiting jobs from which a new one is first tried alone."""
type Selection = Callable[[QueueEntry], bool] | None
_UNRESERVED = frozenset("*")


def may_serve_any(state: SchedulingState, jobs: Collection[QueueEntry]) -> bool:
    """Whether a run over all hosts might offer something to one of these jobs. Such a run tries every waiting job
    again, which a job that only joins them must not cost."""
    if not jobs or len(state.signatures) < MANY_SEARCHES or len(jobs) > MANY_SEARCHES:
        return bool(jobs)

    count_elastic_work(state)
    placer = Placer(state, list(state.open), Backfill(state))
    for job in jobs:
        if job.sort_key is None:
            continue
        pending = job.pending
        if pending is None or pending.is_gang or job in state.replacing or not state.matching.check(pending.conditions):
            return True
        if placer.place(job, pending):
            return True
    return False


def offer_kept_capacity(state: SchedulingState) -> list[Allocation]:
    """Offer each service the capacity in which its instances are due to start. Nobody else ever sees that capacity
    free."""
    offers: list[Allocation] = []
    for job in list(state.replacing):
        opened = state.kept.open_due(job, state.now_us, are_limits_final=not (state.book and state.book.is_paused))
        # An instance prefers its own capacity. That counts in the role's quota, so the instance could not start on
        # another host without it either.
        hosts = list(state.open) if opened else []

        placer = Placer(state, hosts, Backfill(state))
        while hosts and job in state.replacing and job.pending is not None:
            parts = placer.place(job, job.pending, only_replacements=True)
            if not parts:
                break
            offers += (placer.grant(job, part) for part in parts)

        for host in opened:
            state.kept.fill(host.agent_id, job)
    return offers


def offer_cordoned_hosts(state: SchedulingState) -> list[Allocation]:
    """Offer each cordoned host to the jobs that wait to borrow a volume there, such as backups."""
    closed = (host for host in state.hosts.values() if not (host.active or host.is_plain))
    roles_by_host = {host: state.facts.roles_past_cordon(host.agent_id) for host in closed}
    if not any(roles_by_host.values()):
        return []

    offers: list[Allocation] = []
    borrowers = [job for job in state.waiting if job.pending is not None and job.pending.borrows_volumes]
    for host, roles in roles_by_host.items():
        jobs = [job for job in borrowers if job.role in roles]
        if jobs:
            offers += _offer_to_borrowers(state, host, jobs)
    return offers


def _offer_to_borrowers(state: SchedulingState, host: Host, jobs: list[QueueEntry]) -> list[Allocation]:
    """Offer a cordoned host to the jobs that borrow its volumes. The host is active for the time of this call, so that
    quotas count its free resources as available.
    """
    host.active = True
    state.mark_changed(host)

    offers: list[Allocation] = []
    placer = Placer(state, [host], Backfill(state), only_borrowers=True)
    for job in jobs:
        if job in state.waiting and job.pending is not None and placer.work < WORK_PER_BATCH:
            parts = placer.place(job, job.pending)
            if all(part.host is host for part in parts):  # a gang must not pass the queue on other hosts
                offers += (placer.grant(job, part) for part in parts)

    host.active = False
    state.mark_changed(host)
    return offers


def run(state: SchedulingState, candidates: list[Host], rng: random.Random, budget: int) -> list[Allocation]:
    """Make all possible offers on `candidates`, which are open agents. Reorders `candidates`."""
    if not state.tree.root.order:
        return []

    first = _Run(state, candidates, budget)
    offers = _visit_all(first, candidates, rng)
    if budget < WORK_PER_BATCH:
        return offers
    if not first.is_cut_short:
        state.passed_over.clear()
        return offers

    # Every run begins at the head of each queue, and would end at the same job. This one goes on behind that job.
    candidates = list(state.open)
    deeper = _Run(state, candidates, budget, state.passed_over | first.failed_in_unfinished_queues())
    offers += _visit_all(deeper, candidates, rng)
    state.passed_over = deeper.failed_in_unfinished_queues()
    return offers


def _visit_all(current: _Run, candidates: list[Host], rng: random.Random) -> list[Allocation]:
    state = current.state
    _randomize(state, candidates, rng)
    if state.claims and state.book is not None:
        # The victims have also freed capacity in a quota, which another job could take on any host.
        candidates.sort(key=lambda host: host not in state.claims)

    # The loop runs for every agent, so what it needs is looked up once.
    offers = current.offers
    first = state.tree.first
    owed = current.owed
    move = state.tree.move
    still_open = state.open
    has_rules = bool(state.waiting or state.claims or state.borrowers or state.kept_for)
    has_rules |= bool(state.facts.ephemeral_hosts() or state.facts.exclusive_hosts() or state.given_ports)
    may_gather = state.gatherings.may_cut
    for host in candidates:
        job = owed.first() if owed is not None and owed.order else first()
        if job is None:
            break
        if job.filters or has_rules or may_gather(host):
            if current.is_over():
                break
            current.visit(host)
        elif not host.is_plain:
            if not current.offer_both_parts(host, job):
                current.visit(host)
        elif job.account is None or job.account.consume(host.free_vector):
            # Fast path: the result of `visit` for nearly every agent of a large run, without its checks.
            resources, vector = host.allocate_all(job)
            move(job, vector, 1)
            del still_open[host]
            offers.append(Allocation(job.framework_id, host.agent_id, job.role, resources))
        else:  # the quotas may leave less than all of it
            job.account.charge(host.free_vector, -1)
            current.visit(host)
    current.finish(candidates)
    return offers


def _randomize(state: SchedulingState, candidates: list[Host], rng: random.Random) -> None:
    """Bring the hosts into a random order, as far as that matters."""
    if len(candidates) < LARGE_RUN_AGENTS:
        rng.shuffle(candidates)
    elif not state.undeclared:  # declared demand sorts the hosts, so their order only breaks ties
        start = rng.randrange(len(candidates))
        candidates[:] = candidates[start:] + candidates[:start]
    elif state.tree.first() is not None:
        rng.shuffle(candidates)


class _Turn(NamedTuple):
    """A job's place in the order of a run."""

    job: QueueEntry
    is_for_replacements: bool = False
    is_for_claims: bool = False
    """Whether the turn is good only for the hosts that the job has claimed."""


class _Run:
    """The state of one run. The searches of `passed_over` count as failed, and cost nothing."""

    def __init__(
        self, state: SchedulingState, candidates: list[Host], budget: int, passed_over: Container[str] = ()
    ) -> None:
        self.state = state
        self.offers: list[Allocation] = []
        self.owed: OwedRoles | None = None
        """The roles below their guarantee; None if no role has one."""
        self._backfill = Backfill(state)
        self._placer = Placer(state, candidates, self._backfill)
        self._budget = budget + WORK_PER_AGENT * len(state.hosts)
        self._work: defaultdict[str, int] = defaultdict(int)
        self.is_cut_short = False
        self._failed: set[str] = set()
        """The signatures of the searches that have found nothing."""
        self._failed_by_user: defaultdict[UserNode, set[str]] = defaultdict(set)
        self._passed_over = passed_over
        self._unplaced_replacements: set[QueueEntry] = set()
        self._beyond_claims: set[QueueEntry] = set()
        """The jobs whose next offer needs a host that they have not claimed."""
        self._served_priorities: set[tuple[Hashable, int]] = set()
        """The priority groups, each with a priority above which nothing fits."""
        self._blocked_ahead: dict[QueueEntry, int] = {}
        """For each job without demand, the number of jobs that had been passed over when its turn came."""
        self._may_park = len(candidates) >= PARK_FROM_AGENTS
        self._to_park: list[Node] = []
        self._parked: list[Node] = []
        """Jobs and queues that can use none of the agents. They are out of the order until the end of the run."""
        self._has_parked_for_quota = False

        if self._may_park:
            filtered = (job for job in state.undeclared if len(job.filters) >= len(candidates))
            self._to_park += [job for job in filtered if _all_filtered(state, job, candidates)]
            self._park()
        if state.book is not None and state.book.guaranteed:
            self.owed = OwedRoles(state.book, state.tree)

    def is_over(self) -> bool:
        """Whether nobody is left who could get an offer."""
        state = self.state
        return not state.undeclared and (state.signatures.keys() <= self._failed or self._is_out_of_work())

    def visit(self, host: Host, only_reserved: bool = False) -> None:
        """Make offers, in order, until nobody can use what is free on this agent."""
        is_served = True
        while is_served and host in self.state.open:
            is_served = self._serve_next(host, only_reserved)
            if self._to_park:
                self._park()

    def offer_both_parts(self, host: Host, job: QueueEntry) -> bool:
        """The fast path for an agent with one role's reservation, in a run without further rules: `job`, who is next
        and has no filters or demand, gets the unreserved part, and the next job of that role gets the rest.
        Returns False at the first step that needs the checks of `visit`, which must then continue."""
        state = self.state
        tree = self.state.tree
        parts = host.split()
        if parts is None:
            return False

        role, unreserved, reserved = parts
        resources, vector = unreserved
        if role in job.scopes or not (state.is_allocatable(vector) and state.is_allocatable(reserved[1])):
            return False
        if job.account is not None and not job.account.consume(vector):
            job.account.charge(vector, -1)
            return False

        host.allocate_part(job, unreserved, reserved)
        tree.move(job, vector, 1)
        self.offers.append(Allocation(job.framework_id, host.agent_id, job.role, resources))

        resources, vector = reserved
        node = tree.roles.get(role)
        if node is None or node.sort_key is None:
            return False

        owner = tree.first(node)
        if owner is None or owner.filters:
            return False

        account = owner.account
        if state.book is not None and account is not None:
            is_own = owner.role == account.role == role and vector[0] and vector[1]  # `within_quota` never cuts it
            if not (is_own and state.book.hand_over(host.agent_id, account, vector)):
                return False

        host.allocate_all(owner)
        tree.move(owner, vector, 1)
        del state.open[host]
        self.offers.append(Allocation(owner.framework_id, host.agent_id, owner.role, resources))
        return True

    def finish(self, candidates: list[Host]) -> None:
        """Put the parked jobs back. Those without free capacity in their quota may still get their reservations."""
        state = self.state
        for node in self._parked:
            if (isinstance(node, InnerNode) and node.order) or (
                isinstance(node, QueueEntry) and state.may_compete(node)
            ):
                state.tree.enter(node)

        self._may_park = False
        if self._has_parked_for_quota:
            for host in candidates:
                if host in state.open and not host.is_plain:
                    self.visit(host, only_reserved=True)

        # No event may come for the jobs that the budget has left out, so a run with a larger budget must follow.
        if self.is_cut_short:
            state.dirty.update(dict.fromkeys(candidates))
            state.wake_at(state.now_us + DEEP_RUN_US)

    def _park(self) -> None:
        """Take the jobs that can use none of the agents out of the order. Call this between two walks, because the
        order must not change during one.
        """
        if self._may_park:
            for node in self._to_park:
                self.state.tree.leave(node)
            self._parked += self._to_park
        self._to_park = []

    # -- serving

    def _serve_next(self, host: Host, only_reserved: bool) -> bool:
        """Make an offer to the first job that can have one. Returns whether there was any."""
        for turn in self._turns(host, only_reserved):
            for job in self._takers_of(turn):
                if job.pending is None:
                    parts = self._all_of(job, host)
                elif turn.is_for_replacements and job is turn.job:
                    parts = self._search_replacements(job, job.pending)
                elif turn.is_for_claims and job is turn.job:
                    parts = self._search_claimed(job, job.pending)
                else:
                    parts = self._search(job, job.pending)
                self._backfill.end_search(is_served=bool(parts))
                if parts:
                    self._grant(turn.job, job, parts)
                    return True
            if self.is_over():
                break
        return False

    def _grant(self, turn: QueueEntry, job: QueueEntry, parts: list[HostAllocation]) -> None:
        state = self.state
        self._blocked_ahead.pop(job, None)
        state.count_turn((part.bundle[1] for part in parts), is_overdue=turn in state.overdue)
        if turn in state.firm or turn in state.overdue:
            state.end_wait(turn)  # or its owner could send any number of jobs ahead in its name

        shares = [(job, part) for part in parts]
        if job.pending is not None and job.pending.has_workers:
            shares = [share for part in parts for share in divide(state, job, part)]
            self._failed.add(state.search_signature(job))  # offer this gang once per run, even if it is all workers

        self.offers += (self._placer.grant(taker, part) for taker, part in shares)

    def _all_of(self, job: QueueEntry, host: Host) -> list[HostAllocation]:
        """The offer for a job without declared demand."""
        state = self.state
        ahead = self._blocked_ahead.setdefault(job, len(self._backfill.blocked))
        offer = state.offer_for(job, host)
        if isinstance(offer, Withheld):
            if offer is Withheld.QUOTA and self._may_park and state.has_no_capacity(job):
                self._to_park.append(job)
                self._has_parked_for_quota = True
            return []

        spare = self._backfill.cut(job, host, offer, ahead, state.kinds.zero)
        if spare is None or (spare.bundle is not offer and job.has_declined(host.agent_id, spare.bundle[0])):
            return []
        return [HostAllocation(host, spare.bundle)]

    def _search_replacements(self, job: QueueEntry, pending: PendingDemand) -> list[HostAllocation]:
        """The offer for an instance that replaces another. If there is none, capacity is kept for it before all other
        jobs."""
        if job in self._unplaced_replacements or not self._may_search(job, pending):
            return []

        work_before = self._placer.work
        parts = self._placer.place(job, pending, only_replacements=True)
        if not parts:
            self._work[job.user.principal] += self._placer.work - work_before
            self._unplaced_replacements.add(job)
            self._backfill.blocked.append(job)
        return parts

    def _search_claimed(self, job: QueueEntry, pending: PendingDemand) -> list[HostAllocation]:
        """The offers for declared demand, if all are of hosts that the job has claimed. The free capacity of another
        host may be kept for a job whose turn has not come yet."""
        if job in self._beyond_claims:
            return []

        parts = self._search(job, pending)
        claims = (self.state.claims.get(part.host) for part in parts)
        if all(claim is not None and claim.job is job for claim in claims):
            return parts
        self._beyond_claims.add(job)
        return []

    def _search(self, job: QueueEntry, pending: PendingDemand) -> list[HostAllocation]:
        """The offers for declared demand."""
        # Free capacity only shrinks during a run, so after one search has failed, all equal searches would fail too.
        signature = self.state.search_signature(job)
        if awaits_workers(self.state, job):
            if not job.fits_beside_workers and self._may_search(job, pending):
                job.fits_beside_workers = bool(self._place(job, pending))
            keeps_place = self.state.now_us - job.waits_since_us < WORKERS_PATIENCE_US
            if keeps_place and job not in self._backfill.blocked:
                self._backfill.blocked.append(job)
        elif signature not in self._failed and self._may_search(job, pending):
            if signature not in self._passed_over and (parts := self._place(job, pending)):
                return parts

            self._failed.add(signature)
            self._failed_by_user[job.user].add(signature)
            if job not in self._unplaced_replacements:
                self._backfill.blocked.append(job)

        if not job.preferences.is_queued:
            self._to_park.append(job)
        return []

    def _place(self, job: QueueEntry, pending: PendingDemand) -> list[HostAllocation]:
        """Search for capacity. A search in vain is charged to the budget of the job's user."""
        work_before = self._placer.work
        parts = self._placer.place(job, pending)
        if not parts:
            self._work[job.user.principal] += self._placer.work - work_before
        return parts

    def _may_search(self, job: QueueEntry, pending: PendingDemand) -> bool:
        """Whether the job's user has work left, and all hosts have been checked against the job's constraints."""
        matching = self.state.matching
        while not self._is_out_of_work(job.user):
            work_before = matching.work
            is_checked = matching.check(pending.conditions)
            self._work[job.user.principal] += matching.work - work_before
            self._placer.work += min(self._budget, matching.work - work_before)  # no user uses up the others' part
            if is_checked:
                return True
        return False

    def failed_in_unfinished_queues(self) -> set[str]:
        """Return the signatures of the failed searches of the users for whom the budget did not suffice."""
        unfinished = filter(self._is_out_of_work, self._failed_by_user)
        return {signature for user in unfinished for signature in self._failed_by_user[user]}

    def _is_out_of_work(self, user: UserNode | None = None) -> bool:
        is_out = self._placer.work > FULL_BUDGETS * self._budget
        if user is not None:
            is_out |= self._work[user.principal] > self._budget
        self.is_cut_short |= is_out
        return is_out

    # -- the order

    def _turns(self, host: Host, only_reserved: bool) -> Iterator[_Turn]:
        """Yield the jobs in allocation order. The state must not change during the iteration."""
        state = self.state
        claim = state.claims.get(host)
        if claim is not None and claim.job.sort_key is not None:
            yield _Turn(claim.job, claim.job in state.replacing, is_for_claims=claim.job.preferences.is_queued)

        roles = _UNRESERVED if host.is_plain else host.free.roles()
        has_unreserved = host.is_plain or ("*" in roles and state.is_allocatable(host.unreserved_vector()))
        if state.waiting or (has_unreserved and not only_reserved):  # a search is not confined to this agent
            yield from self._owed_turns()
            yield from (_Turn(job, is_for_replacements=True) for job in state.replacing)
            yield from map(_Turn, state.preferred())
            yield from map(_Turn, self._walk(state.tree.root))
            return

        roles -= _UNRESERVED
        if REVOCABLE in roles:
            roles |= {role for framework in state.borrowers for role in state.frameworks[framework].roles}
        if state.facts.are_roles_teams():  # a job's share role may be above the role of its reservation
            roles = frozenset(role.partition("/")[0] for role in roles)
        for role in state.tree.outermost(roles):
            yield from map(_Turn, self._walk(role))

    def _owed_turns(self) -> Iterator[_Turn]:
        state = self.state
        if self.owed is None or state.book is None:
            return

        for role in self.owed.roles():
            counts = partial(counts_towards_guarantee, state.book.account_of(role.path))
            replacing = (job for job in state.replacing if role.path in job.scopes and counts(job))
            yield from (_Turn(job, is_for_replacements=True) for job in replacing)
            yield from (_Turn(job) for job in state.preferred() if role.path in job.scopes and counts(job))
            yield from map(_Turn, self._walk(role, counts))

    def _walk(self, group: InnerNode, selects: Selection = None) -> Iterator[QueueEntry]:
        for _, _, _, node in group.order:
            if isinstance(node, JobQueue):
                yield from self._walk_queue(node, selects)
            elif isinstance(node, InnerNode):
                yield from self._walk(node, selects)
            elif isinstance(node, QueueEntry) and (selects is None or selects(node)):
                yield node

    def _walk_queue(self, queue: JobQueue, selects: Selection = None) -> Iterator[QueueEntry]:
        """Yield the jobs of a queue, as long as one is left that differs from all that have failed."""
        settled: set[str] = set()
        for _, _, _, job in queue.order:
            assert isinstance(job, QueueEntry)
            signature = self.state.waiting[job].signature
            if signature in settled:
                continue

            is_selected = selects is None or selects(job)
            if is_selected and signature not in self._failed:
                yield job
            if not is_selected or signature in self._failed:
                settled.add(signature)
            if len(settled) == len(queue.signatures) or self._is_out_of_work(job.user):
                break

        if selects is None:
            self._to_park.append(queue)

    def _takers_of(self, turn: _Turn) -> Iterator[QueueEntry]:
        """Yield the jobs that may use this turn, in order."""
        state = self.state
        job = turn.job
        if job.is_elastic and not turn.is_for_replacements and not is_owed(job):
            for rival, share in poorer_rivals(state.tree, job):
                yield from self._walk(rival, partial(self._could_reclaim, job, rival, share))

        # Priority only reorders jobs within one role, so it cannot take another role's share.
        priority = job.preferences.priority
        if state.prioritized and priority < max(state.priorities, default=priority):
            level = (state.priority_group(job), priority)
            if level not in self._served_priorities:
                yield from self._outranking(job)
                self._served_priorities.add(level)

        # A user's own order holds even for a job that goes before other users.
        if job.preferences.is_queued and (job in state.firm or job in state.overdue):
            sort_key = state.tree.sort_key_of(job)
            queue = self._walk_queue(job.user.queue)
            yield from takewhile(lambda earlier: state.tree.sort_key_of(earlier) < sort_key, queue)
        yield job

    def _could_reclaim(self, elastic: QueueEntry, owner: InnerNode, share: int, job: QueueEntry) -> bool:
        """Whether `job`, of the role or user `owner`, could preempt elastic work whose own has `share`."""
        if job.pending is None or self.state.outranks(elastic, job):
            return False
        return share_with_next(self.state.tree, owner, job) < share

    def _outranking(self, job: QueueEntry) -> list[QueueEntry]:
        """The waiting jobs of higher priority in the job's group, highest first."""
        state = self.state
        group: InnerNode = job.user
        if state.priority_group(job) == job.role:
            group = job.user.role.own

        priority = job.preferences.priority
        peers = [
            peer for peer in _above_priority(group, priority) if peer.pending is not None and peer.role == job.role
        ]
        return sorted(peers, key=state.priority_of, reverse=True)


def _above_priority(group: InnerNode, priority: int) -> Iterator[QueueEntry]:
    for _, _, _, node in group.order:
        if isinstance(node, InnerNode):
            yield from _above_priority(node, priority)
        elif isinstance(node, QueueEntry) and node.preferences.priority > priority:
            yield node
        elif isinstance(group, JobQueue):  # it is sorted by priority
            return


def _all_filtered(state: SchedulingState, job: QueueEntry, candidates: list[Host]) -> bool:
    """Whether filters block all these agents. This holds for the whole run, because free resources only shrink."""
    if job.all_filtered_at == state.growth:
        return True

    filters = job.filters
    for host in candidates:
        agent_filters = filters.get(host.agent_id)
        if agent_filters is None:
            return False
        if agent_filters[0].seen != host.version:
            resources, _ = host.offerable(job)
            if not any(offer_filter.blocks(resources, host.version) for offer_filter in agent_filters):
                return False

    if len(candidates) == len(state.open):
        job.all_filtered_at = state.growth
    return True
