"""The search for preemptions: one pass over the waiting jobs, which decides for whom to preempt, on which hosts, and
with which of the two planners.
"""

import enum
import random
from collections import deque
from collections.abc import Callable, Collection, Container, Iterable, Iterator, Mapping
from functools import cached_property, partial
from itertools import islice, takewhile
from operator import attrgetter
from typing import NamedTuple

import msgspec

from mesos_actor.actors.master_parts.scheduling.elastic import count_elastic_work, has_guarantee, is_owed
from mesos_actor.actors.master_parts.scheduling.facts import Cost, Occupant
from mesos_actor.actors.master_parts.scheduling.fit import fit, orders_to_try
from mesos_actor.actors.master_parts.scheduling.free_capacity import Load
from mesos_actor.actors.master_parts.scheduling.host import Host
from mesos_actor.actors.master_parts.scheduling.matching import LOOKUPS_PER_WORK
from mesos_actor.actors.master_parts.scheduling.offers.workers import awaits_workers
from mesos_actor.actors.master_parts.scheduling.planning import Planner
from mesos_actor.actors.master_parts.scheduling.plans import PlannedStart
from mesos_actor.actors.master_parts.scheduling.preemption.candidates import Candidate, make_candidate
from mesos_actor.actors.master_parts.scheduling.preemption.elastic_victims import ElasticPlanner, ElasticTasks
from mesos_actor.actors.master_parts.scheduling.preemption.victims import VictimPlanner, shares_quota
from mesos_actor.actors.master_parts.scheduling.queue.nodes import QueueEntry, Waiting
from mesos_actor.actors.master_parts.scheduling.request import Need
from mesos_actor.actors.master_parts.scheduling.snapshot import Snapshot
from mesos_actor.actors.master_parts.scheduling.state import SchedulingState
from mesos_actor.actors.master_parts.scheduling.vectors import Vector, contains

WORK_PER_PASS = 5_000
"""The most demands, hosts and tasks that the preemption plans of one pass examine."""
WORK_PER_GANG = 20_000
"""The work by which the plan for a gang may exceed WORK_PER_PASS, since that plan cannot be continued. More could
outlast the election timeout.
"""
MAX_PLANNED_TASKS = 500
"""The most waiting tasks in one preemption plan; the next pass continues."""
SPARE_CANDIDATES = 16
"""The number of hosts with victims that a plan compares, beyond the number of its tasks."""
MAX_JOBS_AHEAD = 100
"""The most jobs ahead of a preempting job in its user's queue that are checked for a planned start."""

type Underway = Callable[[], Iterable[tuple[QueueEntry, Vector]]]
"""A function that returns the changes of consumption that earlier preemptions will cause: their claims, and negative
ones for their victims.
"""


class Cause(enum.Enum):
    """The reasons for which tasks are preempted. A victim of lower priority in the job's own group may be among those
    of any cause.
    """

    GUARANTEE = enum.auto()
    PRIORITY = enum.auto()
    FAIR_SHARE = enum.auto()
    REPLACEMENT = enum.auto()
    RESCUE = enum.auto()


class HostPlan(NamedTuple):
    """The part of a preemption plan for one host: the victims, and the load of the waiting tasks."""

    host: Host
    load: Load
    """What the waiting tasks will take."""
    victims: list[Occupant]


class PreemptionPlan(msgspec.Struct):
    """A plan for one preemption: the hosts to claim for a waiting job, and the victims that must end there."""

    job: QueueEntry
    cause: Cause
    hosts: list[HostPlan]
    is_partial: bool = False
    """Whether tasks were spared only for their age, so that a later plan may find more."""
    is_elastic: bool = False
    """Whether it takes only elastic tasks."""
    broken_minimums: Collection[QueueEntry] = ()
    """The services that the plan leaves below their minimum, because nothing else meets the job's guarantee."""


def _host_plans(candidates: Iterable[Candidate]) -> list[HostPlan]:
    return [
        HostPlan(candidate.host, candidate.claimed, [victim.occupant for victim in candidate.victims])
        for candidate in candidates
    ]


class PreemptionSearch:
    """A search that plans the preemptions of one pass over the waiting jobs. Carry out each plan before asking for the
    next.
    """

    def __init__(
        self, state: SchedulingState, now_us: int, rng: random.Random, min_age_us: int, underway: Underway
    ) -> None:
        state.advance(now_us)
        count_elastic_work(state)
        self._state = state
        self._snapshot = Snapshot(state, now_us)
        self._rng = rng
        self._underway = underway
        self._elastic = ElasticTasks(self._snapshot, min_age_us)
        self._ranges = state.priority_ranges()
        self._max_work = WORK_PER_PASS
        self._lapsed: dict[PlannedStart, bool] = {}

    @property
    def has_work_left(self) -> bool:
        return self._snapshot.work < self._max_work

    def applicants(self, busy: Container[QueueEntry]) -> list[QueueEntry]:
        """Return the waiting jobs that are not `busy`, in order; of one user's equal jobs, only the first.

        An elastic job is not equal to one that is not, because the two may have different victims.
        """
        state = self._state
        firsts: dict[tuple[Waiting, bool], QueueEntry] = {}
        for job in (*state.replacing, *state.tree.walk()):
            if job in state.waiting and job not in busy:
                firsts.setdefault((state.waiting[job], job.is_elastic), job)
        return list(firsts.values())

    @cached_property
    def _offered_by_role(self) -> Mapping[str, Mapping[str, int]]:
        book = self._state.book
        assert book is not None
        return self._state.facts.offered_by_role({account.role for account in book.guaranteed})

    def _offered(self, role: str, resource_index: int) -> int:
        return self._offered_by_role[role].get(self._state.kinds.name_of(resource_index), 0)

    # -- the reasons

    def reclaim(self, job: QueueEntry) -> PreemptionPlan | None:
        """Return a plan by which elastic tasks yield to the job; None if none must, or that would not help."""
        if not self._elastic.holders:
            return None

        needs = self._needs(job)
        replacements = [need for need in needs if need.request.demand.is_replacement and job in self._state.replacing]
        plan = self._reclaim(job, replacements, is_for_replacements=True)
        if plan is None and len(replacements) < len(needs):
            others = [need for need in needs if need not in replacements]
            plan = self._reclaim(job, self._with_equal_jobs(job, others), is_for_replacements=False)
        return plan

    def _reclaim(self, job: QueueEntry, needs: list[Need], *, is_for_replacements: bool) -> PreemptionPlan | None:
        planners: list[ElasticPlanner] = []

        def make_planner() -> ElasticPlanner:
            elastic = self._elastic
            planner = ElasticPlanner(
                self._snapshot, job, self._offered, elastic, is_for_replacements=is_for_replacements
            )
            planners.append(planner)
            return planner

        first = make_planner()
        self._snapshot.work += len(self._representatives) * len(needs)
        if not any(first.evictable(need.request.shape, self._representatives) for need in needs):
            return None

        is_guaranteed = any(first.is_guaranteed(need.request.shape) for need in needs)
        hosts = self._plan(job, needs, make_planner, respects_elastic_plans=False)
        if not hosts:
            return None

        cause = Cause.RESCUE if planners[-1].is_rescue else Cause.FAIR_SHARE
        if is_guaranteed:
            cause = Cause.GUARANTEE
        elif is_for_replacements:
            cause = Cause.REPLACEMENT
        return PreemptionPlan(job, cause, hosts, planners[-1].has_spared_young_tasks, is_elastic=True)

    @cached_property
    def _representatives(self) -> list[QueueEntry]:
        """Each service with elastic tasks, and of each user's other elastic jobs one with the lowest priority."""
        by_priority = sorted(self._elastic.holders, key=self._state.priority_of, reverse=True)
        chosen = {
            holder if holder.preferences.is_service else (holder.user, holder.role): holder for holder in by_priority
        }
        return list(chosen.values())

    def preempt(self, job: QueueEntry) -> PreemptionPlan | None:
        """Return a plan that uses the job's guarantee or priority; None if it has neither, or that would not help."""
        planner = VictimPlanner(self._snapshot, job, self._offered)
        needs = self._needs(job)
        guaranteed = [need for need in needs if planner.is_guaranteed(need.request.shape)]
        justified = needs if self._ranges.outranks_a_holder(job) else guaranteed
        if not justified or self._is_elastic_work_claimed(planner, justified):
            return None

        if not needs[0].request.demand.gang:
            needs = justified

        def plan_up_to(cost: Cost, unseen: deque[Host] | None = None) -> list[HostPlan]:
            make_planner = partial(VictimPlanner, self._snapshot, job, self._offered, cost)
            return self._plan(job, needs, make_planner, respects_elastic_plans=not guaranteed, unseen=unseen)

        # A plan compares only a few hosts. Before a service loses an instance, the others are searched for cheaper
        # victims.
        hosts = plan_up_to(Cost.NEEDED_INSTANCE)
        while (cost := max(self._costs_of(hosts).values(), default=Cost.BATCH)) > Cost.BATCH:
            matching_hosts = self._matching_hosts(needs)
            unseen = deque(matching_hosts[job.searched_hosts.pop(cost, 0) :])
            cheaper = plan_up_to(Cost(cost - 1), unseen)
            if cheaper and max(self._costs_of(cheaper).values()) < cost:
                hosts = cheaper
            elif unseen:
                job.searched_hosts[cost] = len(matching_hosts) - len(unseen)
                return None
            elif self._has_victims_on_claimed_hosts(job, needs, Cost(cost - 1)):
                return None
            else:
                break
        if not hosts:
            return None

        job.searched_hosts.clear()  # by its next search, the hosts that it has seen may have other tasks
        broken = [holder for holder, cost in self._costs_of(hosts).items() if cost is Cost.NEEDED_INSTANCE]
        if broken and not guaranteed:
            return None
        return PreemptionPlan(job, Cause.GUARANTEE if guaranteed else Cause.PRIORITY, hosts, broken_minimums=broken)

    def _costs_of(self, hosts: list[HostPlan]) -> dict[QueueEntry, Cost]:
        """The cost of each job's most expensive victim."""
        costs = self._state.facts.victim_costs(self._snapshot.now_us, is_elastic=False)
        highest_costs: dict[QueueEntry, Cost] = {}
        for victim in (victim for host in hosts for victim in host.victims):
            highest_costs[victim.job] = max(costs.of(victim), highest_costs.get(victim.job, Cost.BATCH))
            costs.mark(victim, is_taken=True)
        return highest_costs

    def _has_victims_on_claimed_hosts(self, job: QueueEntry, needs: list[Need], max_cost: Cost) -> bool:
        """Whether a task may get capacity at this cost once the preemptions under way are over. A host has one
        claim."""
        planner = VictimPlanner(self._snapshot, job, self._offered, max_cost)
        candidates = []
        for host in islice(self._state.claims, SPARE_CANDIDATES):
            holders = {holder for need in needs for holder in planner.evictable(need.request.shape, host.taken)}
            candidates.append(make_candidate(self._snapshot, job, host, holders))
        return planner.plan([Need(need.request, 1) for need in needs], candidates, ()) > 0

    def _is_elastic_work_claimed(self, planner: VictimPlanner, needs: list[Need]) -> bool:
        """Whether a lent guarantee is out of reach only until another preemption ends. Nobody else must die for it."""
        if not self._state.preemptible:
            return False
        borrowers = [holder for host in self._state.claims for holder in host.taken if holder.borrows_guarantees]
        return any(planner.evictable(need.request.shape, borrowers) for need in needs)

    def recall(self, max_victims: int) -> PreemptionPlan | None:
        """Return a plan that frees the lent guarantees, if a framework wants its own and does not say for what."""
        state = self._state
        job = next(filter(has_guarantee, state.undeclared), None)
        if job is None or not self._elastic.holders:
            return None

        holders = set(self._elastic.holders)
        hosts = (host for host in state.hosts.values() if host.active and not holders.isdisjoint(host.taken))
        candidates = (make_candidate(self._snapshot, job, host, holders) for host in hosts)
        planner = ElasticPlanner(self._snapshot, job, self._offered, self._elastic)
        chosen = planner.recall(candidates, max_victims)
        return PreemptionPlan(job, Cause.GUARANTEE, _host_plans(chosen), is_elastic=True) if chosen else None

    # -- the tasks that wait

    def _needs(self, job: QueueEntry) -> list[Need]:
        """The job's tasks that no offer covers: at most MAX_PLANNED_TASKS, or its whole gang."""
        pending = job.pending
        if pending is None or (pending.is_gang and not pending.is_untouched) or awaits_workers(self._state, job):
            return []

        self._snapshot.work += len(pending.demands)
        if not self._snapshot.check_constraints(pending):
            return []
        if pending.is_gang:
            return pending.missing()

        needs = []
        left = MAX_PLANNED_TASKS
        for need in pending.missing():
            if left > 0:
                needs.append(Need(need.request, min(need.count, left)))
            left -= need.count
        return needs

    def _with_equal_jobs(self, job: QueueEntry, needs: list[Need]) -> list[Need]:
        """Add a task for each equal job in the job's queue. A host has one claim, so those jobs would otherwise wait
        for one grace period after another."""
        waiting = self._state.waiting[job]
        if waiting.queue is None or len(needs) != 1 or is_owed(job):
            return needs

        (need,) = needs
        if need.request.demand.gang or need.request.relations:
            return needs
        count = min(MAX_PLANNED_TASKS, need.count + self._state.equals[waiting] - 1)
        return [Need(need.request, count)]

    # -- the hosts

    def _plan(
        self,
        job: QueueEntry,
        needs: list[Need],
        make_planner: Callable[[], VictimPlanner],
        *,
        respects_elastic_plans: bool,
        unseen: deque[Host] | None = None,
    ) -> list[HostPlan]:
        """The hosts to claim; empty if nothing needs to end, or if that would not help."""
        hosts = self._plan_by_host(
            job, needs, make_planner, respects_elastic_plans=respects_elastic_plans, unseen=unseen
        )
        if hosts or job.account is None or not job.account.role:
            return hosts

        is_gang = needs[0].request.demand.gang
        for unit in [needs] if is_gang else ([Need(need.request, 1)] for need in needs):
            hosts = self._plan_within_limit(job, unit, make_planner, respects_elastic_plans=respects_elastic_plans)
            if hosts or not self.has_work_left:
                break
        return hosts

    def _plan_within_limit(
        self,
        job: QueueEntry,
        needs: list[Need],
        make_planner: Callable[[], VictimPlanner],
        *,
        respects_elastic_plans: bool,
    ) -> list[HostPlan]:
        """Plan for one task or gang that a limit holds back, with victims on any host."""
        planner = make_planner()
        if not planner.quota_shortfall(needs):
            return []

        holders_on = {}
        for host in self._state.hosts.values():
            self._snapshot.work += 1 + len(host.taken)
            sharing = [holder for holder in host.taken if shares_quota(job, holder)]
            holders = planner.evictable(needs[0].request.shape, sharing) if sharing else []
            if holders and host not in self._state.claims:
                holders_on[host] = set(holders)
        if not holders_on:
            return []

        max_work = self._snapshot.work + WORK_PER_GANG  # like a gang's, this search cannot be resumed
        found = self._candidates(job, planner, needs, max_work, respects_elastic_plans=respects_elastic_plans)
        candidates = list(islice(found, sum(need.count for need in needs) + SPARE_CANDIDATES))
        if not candidates:
            return []

        for candidate in candidates:
            holders_on.pop(candidate.host, None)
        others = []
        for host, sharing_holders in holders_on.items():
            if self._snapshot.work < max_work:
                others.append(make_candidate(self._snapshot, job, host, sharing_holders))

        is_placed = planner.plan_within_limit(needs, candidates, others, self._underway())
        used = [candidate for candidate in (*candidates, *others) if candidate.tasks or candidate.victims]
        return _host_plans(used) if is_placed and any(candidate.victims for candidate in used) else []

    def _plan_by_host(
        self,
        job: QueueEntry,
        needs: list[Need],
        make_planner: Callable[[], VictimPlanner],
        *,
        respects_elastic_plans: bool,
        unseen: deque[Host] | None,
    ) -> list[HostPlan]:
        """Plan with victims only on the hosts that get the tasks. Of `unseen`, all that the work allows are
        compared, and removed."""
        count = sum(need.count for need in needs)
        is_gang = needs[0].request.demand.gang

        # A gang's search cannot be resumed in the next pass, so it gets a larger budget.
        max_work = self._max_work + WORK_PER_GANG if is_gang else self._max_work
        if unseen is not None:
            max_work = self._snapshot.work + WORK_PER_GANG // 2  # a job may need two such searches
        found = self._candidates(
            job, make_planner(), needs, max_work, unseen, respects_elastic_plans=respects_elastic_plans
        )
        candidates = list(islice(found, count + SPARE_CANDIDATES if unseen is None else None))

        most_bound = max((need.request for need in needs), key=lambda request: len(request.relations))
        orders = orders_to_try(most_bound, candidates, attrgetter("host.spec")) if is_gang else [candidates]
        for order in orders:
            placed = make_planner().plan(needs, order, self._underway())
            needed = [candidate for candidate in order if candidate.victims]
            if needed and not is_gang:
                return _host_plans(needed)

            # Killing for half a gang would free resources that nobody can use.
            if needed and placed == count:
                return _host_plans(candidate for candidate in order if candidate.tasks or candidate.victims)
        return []

    def _matching_hosts(self, needs: list[Need]) -> list[Host]:
        return self._state.matching.select(self._state.hosts.values(), *(need.request.conditions for need in needs))

    def _candidates(
        self,
        job: QueueEntry,
        planner: VictimPlanner,
        needs: list[Need],
        max_work: int,
        unseen: deque[Host] | None = None,
        *,
        respects_elastic_plans: bool,
    ) -> Iterator[Candidate]:
        """Yield the hosts on which a task fits or has victims, while there is work left. They are taken out of
        `unseen`, or else are all hosts from a random one on."""
        state = self._state
        snapshot = self._snapshot
        assert job.pending is not None
        peers = {need: state.count_peers(job, need.request) for need in needs}
        plans = None

        if unseen is None:
            unseen = deque(self._matching_hosts(needs))
            unseen.rotate(-self._rng.randrange(len(unseen)) if unseen else 0)
            snapshot.work += (len(state.hosts) - len(unseen)) // LOOKUPS_PER_WORK
        while unseen and snapshot.work < max_work:
            host = unseen.popleft()
            snapshot.work += len(needs)
            if not self._may_claim(job, host):
                continue

            possible = [need for need in needs if contains(host.total_vector, need.request.shape)]
            holders = {holder for need in possible for holder in planner.evictable(need.request.shape, host.taken)}
            has_capacity = any(contains(host.free_vector, need.request.shape) for need in possible)
            if not (holders or has_capacity or job in state.kept.on(host.agent_id)):
                continue

            snapshot.work += job.pending.constraint_count // LOOKUPS_PER_WORK
            capacity = host.capacity(job)
            windows = state.facts.windows(host.agent_id)
            if any(fit(need.request, host.spec, capacity, peers[need], windows, snapshot.now_us) for need in possible):
                if plans is None:
                    plans = self._plans_to_respect(job, with_elastic=respects_elastic_plans)
                yield make_candidate(snapshot, job, host, holders, plans)

    def _may_claim(self, job: QueueEntry, host: Host) -> bool:
        """Whether the host would be offered to the job after its victims have ended, and the job may accept."""
        state = self._state
        if not host.active or host in state.claims or host.agent_id in job.refused_hosts:
            return False
        return not (state.is_kept_from(job, host) or state.facts.is_withheld(job, host.agent_id))

    def _plans_to_respect(self, job: QueueEntry, *, with_elastic: bool) -> list[PlannedStart]:
        """The planned starts that the job's tasks must not delay: the firm ones, and those before it in its queue."""
        state = self._state
        if job in state.replacing:
            return []

        firm = [other for other in state.firm if other in state.plans and not state.outranks(job, other)]
        plans = [state.plans[other] for other in firm if with_elastic or not other.is_elastic]
        plans = [plan for plan in plans if not self._has_lapsed(plan)]
        if job.preferences.is_queued:
            plans += self._plan_jobs_ahead(job)

        if job in state.firm:  # the job's own plan was made before the later ones
            later = list(state.firm)[list(state.firm).index(job) :]
            plans = [plan for plan in plans if plan.job not in later or plan.job.parent is job.parent]
        return [plan for plan in plans if plan.binds(job, self._snapshot.now_us) and not _is_behind(plan.job, job)]

    def _has_lapsed(self, plan: PlannedStart) -> bool:
        """Whether the plan's time has passed, and waiting no longer helps its job, as when a service has got the
        capacity. Offers renew no plan while nothing is free, so such a plan would bar preemptions for ever."""
        state = self._state
        now_us = self._snapshot.now_us
        if plan.start_us >= now_us:
            return False

        if plan not in self._lapsed:
            hosts = list(state.hosts.values())
            are_hosts_read = state.readings.refresh(state.facts, hosts, now_us)
            snapshot = Snapshot(state, now_us)
            self._lapsed[plan] = are_hosts_read and Planner(hosts, state.overdue).plan(snapshot, plan.job) is None
            self._max_work -= snapshot.work
        return self._lapsed[plan]

    def _plan_jobs_ahead(self, job: QueueEntry) -> list[PlannedStart]:
        """Plan the starts of the earlier jobs in the job's queue, since offers make no plans while nothing is free."""
        state = self._state
        queue = takewhile(lambda earlier: earlier is not job, state.tree.walk(job.user.queue))
        ahead = {state.waiting[earlier]: earlier for earlier in reversed(list(islice(queue, MAX_JOBS_AHEAD)))}
        ahead.pop(state.waiting[job], None)
        if not ahead:
            return []

        hosts = list(state.hosts.values())
        are_hosts_read = state.readings.refresh(state.facts, hosts, self._snapshot.now_us)
        planner = Planner(hosts, state.overdue)
        snapshot = Snapshot(state, self._snapshot.now_us)
        for earlier in sorted(ahead.values(), key=state.tree.sort_key_of):
            if planner.may_plan(earlier) and snapshot.work < WORK_PER_PASS:
                plan = planner.plan(snapshot, earlier) if are_hosts_read else planner.keep_all(snapshot, earlier)
                if plan is not None:
                    planner.add(plan)

        # The job itself must still get its search in this pass, so only the pass's later jobs pay for these plans.
        self._max_work -= snapshot.work
        return planner.plans


def _is_behind(other: QueueEntry, job: QueueEntry) -> bool:
    """Whether `other` stands behind `job` in one user's queue."""
    if not job.preferences.is_queued or other.parent is not job.parent:
        return False
    return other.sort_key is not None and job.sort_key is not None and other.sort_key > job.sort_key
