"""Plans which elastic tasks are preempted for a waiting job, by the rules in ../elastic.py. A plan changes nothing."""

from collections import deque
from collections.abc import Collection, Hashable, Iterable, Sequence
from functools import cached_property
from operator import add, neg, sub

from mesos_actor.actors.master_parts.scheduling.elastic import is_rescue_due, next_size, owners_of
from mesos_actor.actors.master_parts.scheduling.free_capacity import Load
from mesos_actor.actors.master_parts.scheduling.preemption.candidates import Candidate, VictimCandidate
from mesos_actor.actors.master_parts.scheduling.preemption.victims import Offered, VictimPlanner
from mesos_actor.actors.master_parts.scheduling.queue.nodes import Node, QueueEntry
from mesos_actor.actors.master_parts.scheduling.queue.quota_book import QuotaAccount
from mesos_actor.actors.master_parts.scheduling.request import Need, ResourceRequest
from mesos_actor.actors.master_parts.scheduling.snapshot import Snapshot
from mesos_actor.actors.master_parts.scheduling.vectors import Vector, contains


class ElasticTasks:
    """A lookup of the elastic tasks, which may be preempted for fair share. It is valid for one pass."""

    def __init__(self, snapshot: Snapshot, min_age_us: int) -> None:
        self._state = snapshot.state
        self._now_us = snapshot.now_us
        self._min_age_us = min_age_us
        self._unyielding: dict[QueueEntry, Collection[Hashable]] = {}

    def includes(self, holding: VictimCandidate) -> bool:
        """Whether this is a task of a preemptible job, and neither of its minimum nor freeing capacity for a
        replacement."""
        job = holding.job
        if not job.is_elastic or holding.occupant.kind != "task":
            return False

        # A service that fills the cluster stops an instance to free up capacity for its update. The capacity of a
        # preempted instance is not for that: a plan that is made again during the grace period must find its earlier
        # victims.
        is_stopped_by_job = holding.occupant.is_ending and not holding.occupant.is_victim
        if is_stopped_by_job and job in self._state.replacing:
            return False

        if job not in self._unyielding:
            self._unyielding[job] = self._state.facts.unyielding_tasks(job)
        return holding.occupant.subject not in self._unyielding[job]

    def has_min_age(self, holding: VictimCandidate) -> bool:
        return self._now_us - holding.occupant.since_us >= self._min_age_us

    @cached_property
    def holders(self) -> list[QueueEntry]:
        """The jobs that may have elastic tasks."""
        return [job for job in self._state.preemptible_jobs() if job.is_elastic and job.holds]

    @cached_property
    def offered(self) -> dict[Node, Vector]:
        """What each role, user, queue and job has in unanswered offers."""
        amounts: dict[Node, Vector] = {}
        for job, resources in self._state.facts.offers():
            _add_to_path(amounts, job, self._state.kinds.vector(resources))
        return amounts


def _path_of(job: QueueEntry) -> list[Node]:
    """The job's roles from the top, its user, its queue if it stands in one, and the job itself."""
    if job.preferences.is_queued:
        return [*owners_of(job), job.user.queue, job]
    return [*owners_of(job), job]


def _add_to_path(amounts: dict[Node, Vector], job: QueueEntry, vector: Vector) -> None:
    for node in _path_of(job):
        amounts[node] = tuple(map(add, amounts[node], vector)) if node in amounts else vector


class ElasticPlanner(VictimPlanner):
    """A preemption planner that takes only elastic tasks: for a guarantee, a priority or a replacement at once, and
    otherwise after their minimum age. With `is_for_replacements`, all needs are replacements of a service's instances.
    """

    is_elastic = True

    def __init__(
        self,
        snapshot: Snapshot,
        job: QueueEntry,
        offered: Offered,
        tasks: ElasticTasks,
        *,
        is_for_replacements: bool = False,
    ) -> None:
        super().__init__(snapshot, job, offered)
        self._tasks = tasks
        self._is_for_replacements = is_for_replacements
        self.has_spared_young_tasks = False
        self.is_rescue = False
        """Whether a victim was chosen although the job will hold more than its fair share (rule 4)."""
        self._path = _path_of(job)
        self._changes: dict[Node, Vector] = {}
        """What the victims, and the claims of other plans, will change in the holdings of roles, users and jobs."""
        self._shape = self._state.kinds.zero
        """The shape of the task that is being placed."""

    def _judge_for(self, shape: Vector) -> None:
        super()._judge_for(shape)
        self._shape = shape

    def _prepare(self, candidates: Sequence[Candidate], underway: Iterable[tuple[QueueEntry, Vector]]) -> None:
        changes = list(underway)
        for job, vector in changes:
            _add_to_path(self._changes, job, vector)

        for candidate in candidates:
            candidate.holdings = list(filter(self._tasks.includes, candidate.holdings))
        super()._prepare(candidates, changes)

    def recall(self, candidates: Iterable[Candidate], most: int) -> list[Candidate]:
        """Choose at most so many victims, until all idle guarantees are free. Returns the candidates that have any."""
        assert self._state.book is not None
        meters = self._quotas.copy_of(self._state.book.root).meters

        def overdraft() -> int:
            return sum(max(0, meter.load - meter.limit) for meter in meters)

        chosen = []
        count = 0
        for candidate in candidates if overdraft() else ():
            for holding in filter(self._tasks.includes, candidate.holdings):
                before = overdraft()
                if not before or count == most:
                    break
                if not self._is_affordable(holding):
                    continue

                self._free(candidate, [holding], 1)
                if overdraft() < before:
                    candidate.victims.append(holding)
                    count += 1
                else:
                    self._free(candidate, [holding], -1)

            if candidate.victims:
                chosen.append(candidate)
            if not overdraft() or count == most:
                break
        return chosen

    def evictable(self, shape: Vector, holders: Iterable[QueueEntry]) -> list[QueueEntry]:
        self._judge_for(shape)
        elastic = (holder for holder in holders if holder.is_elastic and holder is not self._job)
        return [holder for holder in elastic if self._is_victim(holder) or self._may_take_from(holder)]

    # -- placing tasks

    def _place_all(self, need: Need, candidates: Sequence[Candidate]) -> int:
        request = need.request
        placed = 0

        def place_on(candidate: Candidate, *, with_victims: bool) -> bool:
            nonlocal placed
            self._shape = candidate.load_of(request).vector
            if placed == need.count or not self._place(candidate, request, with_victims=with_victims):
                return False
            placed += 1
            return True

        def fill_free_capacity(candidate: Candidate) -> None:
            # A job that has declined a host's free capacity would do so again.
            while not (candidate.is_unwanted and not candidate.victims) and place_on(candidate, with_victims=False):
                pass

        # First the capacity that is free, or soon will be: an earlier leader may have freed it for this very job.
        for candidate in candidates:
            fill_free_capacity(candidate)
        for candidate in candidates:
            running = [holding for holding in candidate.holdings if not holding.occupant.is_ending]
            candidate.holdings = [holding for holding in candidate.holdings if holding.occupant.is_ending]
            while candidate.holdings and not self._has_declined_capacity(candidate, request):
                if not place_on(candidate, with_victims=True):
                    break
                fill_free_capacity(candidate)
            candidate.holdings += running

        # Then from whoever holds most, a task at a time. Otherwise the first to yield would take from the next.
        candidates_of = _candidates_by_holder(candidates)
        while candidates_of and placed < need.count:
            richest = max(candidates_of, key=self._rank)
            candidate = candidates_of[richest][0]
            may_try = _put_first(candidate, richest) and not self._has_declined_capacity(candidate, request)
            if may_try and place_on(candidate, with_victims=True):
                fill_free_capacity(candidate)  # a large victim frees capacity for several tasks
            else:
                candidates_of[richest].popleft()
            if not candidates_of[richest]:
                del candidates_of[richest]
        return placed

    def _has_declined_capacity(self, candidate: Candidate, request: ResourceRequest) -> bool:
        """Whether the host has capacity for the task already, and the job has declined the host nevertheless."""
        return candidate.is_unwanted and not candidate.victims and self._shortfall(candidate, request) is None

    def _rank(self, holder: QueueEntry) -> tuple[list[int], int]:
        """Return the holder's rank as a victim: the highest yields first."""
        return [self._held_share(owner) for owner in owners_of(holder)], -holder.preferences.priority

    # -- who yields

    def _next_victims(
        self, holdings: list[VictimCandidate], start: int, shortfall: Load, at_most: int
    ) -> tuple[list[VictimCandidate], int]:
        """Choose the next victims, one at a time, since each changes the shares."""
        for index in range(start, len(holdings)):
            holding = holdings[index]
            if holding.load.relieves(shortfall) and self._is_affordable(holding) and self._must_yield(holding):
                return [holding], index + 1
        return [], start

    def _yields_to_priority(self, holder: QueueEntry) -> bool:
        """Elastic tasks yield to the priority of any colleague."""
        return self._state.outranks(self._job, holder)

    def _must_yield(self, holding: VictimCandidate) -> bool:
        holder = holding.job
        if self._is_victim(holder, by_use=True):
            return True
        if not self._may_take_from(holder) or self._is_within_guarantee(holding) or self._is_foothold(holding):
            return False

        # The replacement of an elastic instance is elastic itself, and two of those could kill each other in turn.
        is_urgent = self._is_for_replacements and not self._job.is_elastic
        if not (is_urgent or holding.occupant.is_ending or self._tasks.has_min_age(holding)):
            self.has_spared_young_tasks = True
            return False

        self.is_rescue |= not (self._is_for_replacements or self._is_richer(holder))
        return True

    def _may_take_from(self, holder: QueueEntry) -> bool:
        """Whether the holder's elastic tasks yield to the job for any reason but a guarantee or a priority."""
        job = self._job
        if self._state.outranks(holder, job) or holder.framework_id == job.preferences.driver:
            return False  # the holder would take the capacity back, or the job would end with the victim
        return self._is_for_replacements or self._is_richer(holder) or self._needs_rescue_from(holder)

    def _parting_nodes(self, holder: QueueEntry) -> tuple[Node, Node] | None:
        """The job's and the holder's role, user or the like at the point where their paths in the tree part.

        None for the user's own batch, which ends by itself. It may even be the program that has submitted the job.
        """
        if holder.user is self._job.user and not holder.preferences.is_service:
            return None
        return next(pair for pair in zip(self._path, _path_of(holder), strict=False) if pair[0] is not pair[1])

    def _is_richer(self, holder: QueueEntry) -> bool:
        """Whether the holder's role or user has the larger share, and so must yield (rule 1)."""
        job = self._job
        nodes = self._parting_nodes(holder)
        if nodes is None:
            return False

        gain = tuple(map(add, self._planned, self._shape))
        if job.pending is not None and job.pending.is_gang:
            gain = next_size(job)
        if not job.is_elastic:  # an idle GPU is taken from nobody, and nobody can take this job's capacity back
            gain = tuple(amount if held else 0 for amount, held in zip(gain, holder.amounts, strict=True))

        own, other = nodes
        return self._share(own, gain) < self._held_share(other)

    def _needs_rescue_from(self, holder: QueueEntry) -> bool:
        """Whether the holder must yield to rescue the job (rule 4)."""
        job = self._job
        is_gang = job.pending is not None and job.pending.is_gang
        if (any(self._planned) and not is_gang) or (job.is_elastic and job.holds):
            return False
        if is_rescue_due(self._state, job, self._now_us):
            return True

        nodes = self._parting_nodes(holder)
        running = job.user.queue.amounts if job.preferences.is_queued else job.amounts
        if nodes is None or not holder.preferences.is_service or any(running):
            return False
        own, other = nodes
        holds_less = self._held_share(own) < self._held_share(other)
        return holds_less and self._state.tree.key_of(own, own.amounts) < self._state.tree.key_of(other, other.amounts)

    def _is_foothold(self, holding: VictimCandidate) -> bool:
        """Whether the task is what its job has got by rule 4, and the waiting job is elastic too."""
        holder = holding.job
        if not (holder.foothold and self._job.is_elastic):
            return False
        held = map(add, holder.amounts, self._changes.get(holder, self._state.kinds.zero))
        return not contains(map(sub, held, holding.load.vector), holder.foothold)

    def _is_within_guarantee(self, holding: VictimCandidate) -> bool:
        """Whether a role would fall below a guarantee that the job does not share."""
        own = self._quotas.account_of(self._job)
        other = self._quotas.account_of(holding.job)
        if own is None or other is None:
            return False
        return any(self._is_needed_for(account, holding) for account in other.chain if account not in own.chain)

    def _is_needed_for(self, account: QuotaAccount, holding: VictimCandidate) -> bool:
        meters = [meter for meter in account.guaranteed if holding.unreserved[meter.resource_index]]
        for meter in meters:
            if self._used(account, meter) - holding.unreserved[meter.resource_index] >= meter.guarantee:
                return False
        return bool(meters)

    # -- shares

    def _held_share(self, node: Node) -> int:
        """Return the node's share without offers, which may be of whole hosts and come back unused."""
        return self._share(node, map(neg, self._tasks.offered.get(node, self._state.kinds.zero)))

    def _share(self, node: Node, more: Iterable[int]) -> int:
        amounts = map(add, node.amounts, self._changes.get(node, self._state.kinds.zero))
        return self._state.tree.present_share(node, map(add, amounts, more))

    def _free(self, candidate: Candidate, holdings: Sequence[VictimCandidate], sign: int) -> None:
        super()._free(candidate, holdings, sign)
        for holding in holdings:
            _add_to_path(self._changes, holding.job, tuple(-sign * amount for amount in holding.load.vector))


def _candidates_by_holder(candidates: Iterable[Candidate]) -> dict[QueueEntry, deque[Candidate]]:
    """For each holder its hosts, that with its youngest task first. The hosts that the job has declined come last."""
    tasks = [(holding, candidate) for candidate in candidates for holding in candidate.holdings]
    tasks.sort(key=lambda task: (task[1].is_unwanted, -task[0].occupant.since_us))

    found: dict[QueueEntry, dict[Candidate, None]] = {}
    for holding, candidate in tasks:
        found.setdefault(holding.job, {})[candidate] = None
    return {holder: deque(own) for holder, own in found.items()}


def _put_first(candidate: Candidate, holder: QueueEntry) -> bool:
    """Let the holder's tasks be chosen first, after those that are ending. Returns whether it has any left there."""
    candidate.holdings.sort(key=lambda holding: (not holding.occupant.is_ending, holding.job is not holder))
    return any(holding.job is holder for holding in candidate.holdings)
