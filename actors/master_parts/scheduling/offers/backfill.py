"""Backfill: keeps the offers of one allocation run from delaying the planned starts of the jobs that are ahead in the
queue.

A plan is made only when somebody behind the job could be offered anything, so a cluster that is simply full plans
nothing. Once a plan has kept capacity from somebody, it is **firm**: its job goes first from then on. Otherwise the
users that it keeps out would fall below it in the order by that very fact, and the capacity would have been idle for
nothing. A plan whose start is only a distant guess is never firm.
"""

from collections import defaultdict

import msgspec

from mesos_actor.actors.master_parts.scheduling.free_capacity import ALL_SLOTS, FreeCapacity
from mesos_actor.actors.master_parts.scheduling.gathering import Gatherer
from mesos_actor.actors.master_parts.scheduling.host import Bundle, Host, trimmed, within_spare, without_ports
from mesos_actor.actors.master_parts.scheduling.planning import Planner
from mesos_actor.actors.master_parts.scheduling.plans import PlannedStart
from mesos_actor.actors.master_parts.scheduling.queue.nodes import QueueEntry
from mesos_actor.actors.master_parts.scheduling.queue.quota_book import UNLIMITED
from mesos_actor.actors.master_parts.scheduling.snapshot import Snapshot
from mesos_actor.actors.master_parts.scheduling.state import SchedulingState
from mesos_actor.actors.master_parts.scheduling.vectors import Vector

MAX_WORK_PER_USER = 20_000
"""The planning work for one user in one run, after which no further plan for that user begins."""
MAX_WORK = 50_000
"""The planning work for all users in one run, after which no further plan begins."""
COSTLY_WORK = 2_000
"""The work from which a search counts as costly, and so is not repeated at once."""
REST_US = 50_000
"""The pause before a search is repeated, for each COSTLY_WORK that it took: about ten times its own time."""
GUESS_AGAIN_US = 300 * 1_000_000
"""The interval at which a plan that is not certain is made again, since it changes with time alone."""
MAX_FIRM_GUESS_US = 3_600 * 1_000_000
"""The furthest time ahead at which an uncertain planned start can still be firm. Without time limits little can be
backfilled, and firm plans would turn fair share into first come, first served.
"""


class Spare(msgspec.Struct, gc=False):
    """The part of a host that a job may have without delaying a planned start."""

    bundle: Bundle
    capacity: FreeCapacity | None = None
    """A further bound, if the job and a plan compete for ports or for the whole host. A bundle cannot express that."""


def _may_be_firm(plan: PlannedStart, now_us: int) -> bool:
    return plan.is_certain or plan.start_us - now_us <= MAX_FIRM_GUESS_US


def rest_us(work: int) -> int:
    """Return how long the result of a search is reused; 0 for a small search."""
    return work // COSTLY_WORK * REST_US


def beside(
    state: SchedulingState, plan: PlannedStart, job: QueueEntry, host: Host, bundle: Bundle, taken: Vector
) -> Spare:
    """Return the part of `bundle` that the plan can spare, if the job's gang has `taken` on other hosts."""
    meters = plan.shared_meters(job)
    capacity = plan.spare.get(host)
    if not meters and capacity is None:
        return Spare(bundle)

    spare = [UNLIMITED] * len(taken) if capacity is None else list(capacity.free)
    for meter in meters:
        index = meter.resource_index
        spare[index] = min(spare[index], plan.spare_quota[meter] - taken[index])
    part = within_spare(host, bundle, tuple(spare), plan.job, state.kinds)
    if capacity is None:
        return Spare(part)

    load = plan.hosts[host]
    pending = job.pending
    competes_for_ports = pending is not None and pending.has_ports and bool(load.ports or load.port_count)
    competes_for_host = load.slots == ALL_SLOTS or (pending is not None and pending.is_exclusive)
    return Spare(without_ports(part, load.ports), capacity if competes_for_ports or competes_for_host else None)


def _leaves_too_little(plan: PlannedStart, job: QueueEntry, host: Host) -> bool:
    """Whether the plan clearly leaves too little of the host for the job. This quick test saves most calls of `beside`
    on a full cluster.
    """
    capacity = plan.spare.get(host)
    if capacity is None or job.pending is None or not host.is_plain:
        return False
    return not job.pending.is_large_enough(tuple([max(0, amount) for amount in capacity.free]))


class Backfill:
    """The backfill state of one allocation run: the jobs that did not fit, and their planned starts."""

    def __init__(self, state: SchedulingState) -> None:
        self._state = state
        self.blocked: list[QueueEntry] = []
        """The jobs whose demand fits nowhere now, in order."""
        self._plans: dict[int, PlannedStart] = {}
        """The planned starts, by position in `blocked`."""
        self._planned_count = 0
        self._in_the_way: dict[QueueEntry, None] = {}
        """The jobs whose plans have cut an offer in the present search."""
        self._planner: Planner | None = None
        self._are_hosts_read: bool | None = None
        """Whether the hosts' readings are fit for use; None until a plan of this run has needed the hosts' tasks."""
        self._work: defaultdict[str, int] = defaultdict(int)

    def cut(self, job: QueueEntry, host: Host, bundle: Bundle, ahead: int, taken: Vector) -> Spare | None:
        """Return the part of `bundle` that delays none of the first `ahead` blocked jobs, and that does not gather
        for a guest; None if it is of no use."""
        state = self._state
        if state.gatherings.may_cut(host):
            whole = bundle
            bundle = Gatherer(state).cut(job, host, whole)
            if bundle is not whole and not state.is_useful_part(job, bundle, whole):
                return None
        if not ahead or host.agent_id in state.kept_for:
            return Spare(bundle)

        claim = state.claims.get(host)
        if claim is not None and claim.job is job:
            claimed = trimmed(bundle, claim.load.vector, state.kinds) if claim.is_exact else bundle
            if state.is_useful(job, claimed[1]):
                return Spare(claimed)

        self._plan_all()
        spare = Spare(bundle)
        for position, plan in self._plans.items():
            if position >= ahead or not plan.binds(job, state.now_us):
                continue
            if _leaves_too_little(plan, job, host):
                self._keep(plan, host)
                return None

            part = beside(state, plan, job, host, spare.bundle, taken)
            if part.bundle is spare.bundle and part.capacity is None:
                continue

            self._keep(plan, host)
            if not state.is_useful_part(job, part.bundle, spare.bundle):
                return None
            spare.bundle = part.bundle
            if part.capacity is not None:
                spare.capacity = part.capacity if spare.capacity is None else spare.capacity & part.capacity
        return spare

    def end_search(self, *, is_served: bool) -> None:
        """End the search for one job. If the job has got nothing, the plans in its way become firm."""
        if not is_served:
            self._state.firm |= self._in_the_way
        self._in_the_way.clear()

    def _keep(self, plan: PlannedStart, host: Host) -> None:
        """Visit the host again at the next event, wherever that is, or when the plan may have changed without one."""
        state = self._state
        state.dirty[host] = None
        if _may_be_firm(plan, state.now_us):
            self._in_the_way[plan.job] = None
        if plan.job in state.replan_us:
            state.wake_at(state.replan_us[plan.job])
        elif not plan.is_certain:
            state.wake_at(state.now_us + GUESS_AGAIN_US)

    def _plan_all(self) -> None:
        """Plan for the blocked jobs that were not considered yet."""
        state = self._state
        if self._planner is None:
            self._planner = Planner(list(state.hosts.values()), state.overdue)

        while self._planned_count < len(self.blocked):
            plan = self._plan(self._planner, self.blocked[self._planned_count])
            if plan is not None:
                self._planner.add(plan)
                self._plans[self._planned_count] = plan
            self._planned_count += 1

    def _plan(self, planner: Planner, job: QueueEntry) -> PlannedStart | None:
        state = self._state
        if job in state.waiting:
            self._forget_equal_plans(job)

        if job not in state.waiting or not planner.may_plan(job):
            state.plans.pop(job, None)
            return None

        # An older plan is still safe, since each offer has been deducted from it.
        principal = job.preferences.principal
        has_work_left = sum(self._work.values()) < MAX_WORK and self._work[principal] < MAX_WORK_PER_USER
        if state.now_us < state.replan_us.get(job, 0) or not has_work_left:
            return state.plans.get(job)

        snapshot = Snapshot(state, state.now_us)
        if not self._read_hosts():
            if job in state.plans or job.is_unplaceable:
                return state.plans.get(job)
            return planner.keep_all(snapshot, job)

        plan = planner.plan(snapshot, job)
        self._work[principal] += snapshot.work
        if not planner.plans:
            job.is_unplaceable = plan is None
        self._store(job, plan, snapshot.work)
        return plan

    def _forget_equal_plans(self, job: QueueEntry) -> None:
        """The run skips the equal jobs behind this one, so what was once planned for them no longer holds."""
        state = self._state
        stored = state.waiting[job].signature
        for other in list(state.plans):
            # This runs for each of thousands of blocked jobs, so the stored signatures are compared first.
            is_similar = other is not job and state.waiting[other].signature == stored
            if is_similar and state.search_signature(other) == state.search_signature(job):
                state.forget_plan(other)

    def _read_hosts(self) -> bool:
        """Bring the readings up to date, once in a run. If that takes several runs, ask for the next."""
        state = self._state
        if self._are_hosts_read is None:
            self._are_hosts_read = state.readings.refresh(state.facts, list(state.hosts.values()), state.now_us)
            if not self._are_hosts_read:
                state.wake_at(state.now_us + REST_US)
        return self._are_hosts_read

    def _store(self, job: QueueEntry, plan: PlannedStart | None, work: int) -> None:
        state = self._state
        state.replan_us.pop(job, None)
        if plan is None:
            state.forget_plan(job)
        else:
            state.plans[job] = plan
            if not _may_be_firm(plan, state.now_us):
                state.firm.pop(job, None)
        if rest_us(work):
            state.replan_us[job] = state.now_us + rest_us(work)
