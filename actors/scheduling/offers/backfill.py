"""Keeps the offers of one run from delaying the planned starts of the jobs that come before them.

A plan is made only when somebody behind the job could be offered anything, so a cluster that is simply full plans
nothing. Once a plan has kept room from somebody, it is **firm**: its job goes first from then on. Otherwise the users
that it keeps out would fall below it in the order by that very fact, and the room would have been idle for nothing.
A plan whose start is only a distant guess is never firm.
"""

from __future__ import annotations

from collections import defaultdict

from ..host import Bundle, Host, trimmed, within_spare
from ..planning import Planner
from ..plans import PlannedStart
from ..queue.nodes import QueueEntry
from ..queue.quota_book import UNLIMITED
from ..quota_rules import counts_towards_guarantee
from ..state import SchedulingState
from ..vectors import Vector

MAX_WORK_PER_USER = 10_000
MAX_WORK = 50_000
"""After this much planning in one run, for one user or in all, no further plan begins."""
COSTLY_WORK = 1_000
REST_US = 50_000
"""A search is not repeated for REST_US for each COSTLY_WORK that it took, which is about ten times its own time."""
GUESS_AGAIN_US = 300 * 1_000_000
"""A plan that is not certain changes with time alone."""
MAX_FIRM_GUESS_US = 3_600 * 1_000_000
"""A plan that is not certain is firm only while its start is expected within this time. Without time limits little can
be backfilled, and firm plans would turn fair share into first come, first served."""


def _may_be_firm(plan: PlannedStart, now_us: int) -> bool:
    return plan.is_certain or plan.start_us - now_us <= MAX_FIRM_GUESS_US


def rest_us(work: int) -> int:
    """How long the result of a search stands; 0 for a small one."""
    return work // COSTLY_WORK * REST_US


def binds(plan: PlannedStart, job: QueueEntry, now_us: int) -> bool:
    """Whether the job, which comes after the plan's job, may take only what is spare."""
    if job is plan.job or not plan.is_outlasted_by(job, now_us):
        return False
    # A failed copy must not stay down for hours.
    if job.preferences.is_service and job.has_run and not job.is_elastic:
        return False
    if job.account is None or plan.job.account is None:
        return True
    own_accounts = (account for account in job.account.chain if account not in plan.job.account.chain)
    return not any(account.is_owed() and counts_towards_guarantee(account, job) for account in own_accounts)


def beside(
    state: SchedulingState, plan: PlannedStart, job: QueueEntry, host: Host, bundle: Bundle, taken: Vector
) -> Bundle:
    """The part of `bundle` that the plan can spare, if the job's gang has `taken` on other hosts."""
    meters = plan.shared_meters(job)
    if not meters and host not in plan.spare:
        return bundle

    spare = list(plan.spare.get(host) or [UNLIMITED] * len(taken))
    for meter in meters:
        spare[meter.resource_index] = min(
            spare[meter.resource_index], plan.spare_quota[meter] - taken[meter.resource_index]
        )
    return within_spare(host, bundle, tuple(spare), plan.job, state.kinds)


class Backfill:
    """The jobs that a run has passed over, and their plans."""

    def __init__(self, state: SchedulingState) -> None:
        self._state = state
        self.blocked: list[QueueEntry] = []
        """The jobs whose demand fits nowhere now, in order."""
        self._plans: dict[int, PlannedStart] = {}
        """By position in `blocked`."""
        self._planned_count = 0
        self._in_the_way: dict[QueueEntry, None] = {}
        """Those whose plans have cut an offer in the present search."""
        self._planner: Planner | None = None
        self._work: defaultdict[str, int] = defaultdict(int)

    def cut(self, job: QueueEntry, host: Host, bundle: Bundle, ahead: int, taken: Vector) -> Bundle | None:
        """The part of `bundle` that delays none of the first `ahead` blocked jobs; None if that is of no use."""
        state = self._state
        if not ahead or host.agent_id in state.kept_for:
            return bundle

        claim = state.claims.get(host)
        if claim is not None and claim.job is job:
            claimed = trimmed(bundle, claim.vector, state.kinds) if claim.is_exact else bundle
            if state.is_useful(job, claimed[1]):
                return claimed

        self.plan_all()
        for position, plan in self._plans.items():
            if position >= ahead or not binds(plan, job, state.now_us):
                continue
            part = beside(state, plan, job, host, bundle, taken)
            if part is bundle:
                continue

            self._keep(plan, host)
            if not state.is_useful_part(job, host, part, bundle):
                return None
            bundle = part
        return bundle

    def end_search(self, *, is_served: bool) -> None:
        """If the job has got nothing, the plans in its way become firm."""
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

    def plan_all(self) -> None:
        """Plan for the blocked jobs that were not considered yet."""
        if not self.blocked:
            return
        if self._planner is None:
            self._planner = Planner(self._state, self._state.now_us)

        while self._planned_count < len(self.blocked):
            plan = self._plan(self._planner, self.blocked[self._planned_count])
            if plan is not None:
                self._planner.add(plan)
                self._plans[self._planned_count] = plan
            self._planned_count += 1

    def _plan(self, planner: Planner, job: QueueEntry) -> PlannedStart | None:
        state = self._state
        # The run skips the equal jobs behind this one, so what was once planned for them no longer holds.
        signature = state.search_signature(job)
        for other in list(state.plans):
            if other is not job and state.search_signature(other) == signature:
                state.forget_plan(other)

        if not planner.may_plan(job):
            state.plans.pop(job, None)
            return None

        # An older plan is still safe, since each offer has been deducted from it.
        principal = job.preferences.principal
        has_work_left = planner.work < MAX_WORK and self._work[principal] < MAX_WORK_PER_USER
        if state.now_us < state.replan_us.get(job, 0) or not has_work_left:
            return state.plans.get(job)

        work_before = planner.work
        plan = planner.plan(job)
        work = planner.work - work_before
        self._work[principal] += work
        if not planner.plans:
            job.is_unplaceable = plan is None

        state.replan_us.pop(job, None)
        if plan is None:
            state.forget_plan(job)
        else:
            state.plans[job] = plan
            if not _may_be_firm(plan, state.now_us):
                state.firm.pop(job, None)
        if rest_us(work):
            state.replan_us[job] = state.now_us + rest_us(work)
        return plan
