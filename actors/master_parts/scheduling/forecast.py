"""Forecasts of the job queue: each waiting job's position, its reason for waiting, and its expected start. A forecast
decides nothing.

A forecast is made in chunks, so that no question holds up the leader. It has these stages:

1. The jobs get positions in the order in which fair share will take them. Those that no host could ever take come last,
   with that reason. This needs no look at any running task, and is published at once.
2. The hosts are read.
3. The planner gives the planned starts. Those jobs move to the front, and every job gets its exact reason.
4. The first jobs get estimates. Once a job has none, because a task without a time limit is in its way, that job may
   start at any time: so no later job that could use its hosts has one either.

Each stage ends after MAX_WORK. The jobs that it has not reached have a position, the reason `priority`, and no time.
"""

from collections import deque
from collections.abc import Callable, Generator, Iterable, Iterator
from operator import itemgetter

import msgspec
from msgspec.structs import replace

from mesos_actor.actors.master_parts.scheduling.diagnosis import HOPELESS, Diagnoser, Diagnosis, is_at_limit
from mesos_actor.actors.master_parts.scheduling.facts import Occupant
from mesos_actor.actors.master_parts.scheduling.host import Host
from mesos_actor.actors.master_parts.scheduling.order import FrozenQueue
from mesos_actor.actors.master_parts.scheduling.planning import Planner, end_by_limit_us
from mesos_actor.actors.master_parts.scheduling.plans import PlannedStart
from mesos_actor.actors.master_parts.scheduling.queue.demand import PendingDemand
from mesos_actor.actors.master_parts.scheduling.queue.nodes import QueueEntry, UserNode
from mesos_actor.actors.master_parts.scheduling.request import NEVER_US, Need
from mesos_actor.actors.master_parts.scheduling.snapshot import Search, Snapshot
from mesos_actor.actors.master_parts.scheduling.state import SchedulingState
from mesos_actor.actors.master_parts.scheduling.timeline import Booking, Timeline, end_of
from mesos_actor.actors.master_parts.scheduling.vectors import Vector
from mesos_actor.protocol.durations import MAX_DURATION_MS
from mesos_actor.protocol.ids import FrameworkId, id_number
lazy from mesos_actor.protocol.rows.queue import WaitReason

WORK_PER_CHUNK = 2_500
"""The work that one turn of the leader spends on a forecast, apart from finishing one host or one job. A unit is about
6 us.
"""
WORK_PER_JOB = 2
"""The fixed units of work that a forecast counts for each step on a waiting job."""
MAX_WORK = 40_000
"""The work budget of one stage of a forecast."""
MAX_WORK_PER_ESTIMATE = 15_000
"""The work budget for estimating the start of one job."""
MAX_ESTIMATES = 200
"""The most waiting jobs whose start a forecast estimates."""
HORIZON_US = MAX_DURATION_MS * 1_000
"""The furthest time ahead for which a forecast gives a start. Absurd limits would add up to dates that clients cannot
show.
"""
VALID_US_PER_WORK = 60
"""How long a forecast stays valid, per unit of work that it took. A forecast is reused for about ten times as long as
it took, so that of a short queue is always fresh.
"""
STALE_FACTOR = 3
"""The multiple of its period of validity for which the last forecast is still used while the next is being made."""

type Steps = Iterator[None]
"""A generator of work that may pause at each item."""


class QueueStatus(msgspec.Struct, gc=False):
    """The forecast for one waiting job: its position in the queue, its reason for waiting, and its expected start."""

    job: QueueEntry
    position: int
    """The job's position in the queue, from 1."""
    reason: WaitReason
    detail: str = ""
    """The reason in words, if they must name a port or a constraint."""
    backfill_limit_us: int = 0
    start: Booking | None = None
    awaits_unlimited: bool = False
    """Whether a task without a time limit is why it has no start."""


class Forecast(msgspec.Struct):
    """A forecast of the job queue: the status and the expected start of each waiting job."""

    statuses: dict[FrameworkId, QueueStatus] = {}
    """The status of each waiting job, in the order of the queue."""
    by_number: list[tuple[int, FrameworkId]] = []
    """The waiting jobs, sorted by their numbers."""
    bookings: list[Booking] = []


class Forecaster:
    """The step-by-step computation of one forecast, for the jobs that wait when the forecaster is created."""

    def __init__(self, state: SchedulingState, now_us: int) -> None:
        state.refresh()
        self.forecast = Forecast()
        """The result of the stages so far."""
        self.is_finished = False

        self._state = state
        self._now_us = now_us
        self._kind_count = len(state.kinds.zero)
        self._queue = FrozenQueue(state)
        self._pending = {job: job.pending for job in state.waiting if job.pending is not None}
        self._hosts = list(state.hosts.values())
        self._snapshot = Snapshot(state, now_us)
        self._timeline = Timeline(self._snapshot, self._end_us, quota_hosts=self._hosts)
        self._diagnoser = Diagnoser(self._snapshot, self._timeline, self._hosts)
        self._plans: dict[QueueEntry, PlannedStart] = {}
        self._bookings: list[Booking] = []
        self._max_work = 0
        self._steps = self._run()

        self._uncertain: set[Host] = set()
        """The hosts on which a job may start at an unknown time."""
        self._unbooked: dict[QueueEntry, deque[Search]] = {}
        """The further tasks of the arrays whose first has been booked."""
        self._served: set[UserNode] = set()
        """The users who have had a turn since the arrays had theirs."""

    @property
    def work(self) -> int:
        return self._snapshot.work

    @property
    def is_void(self) -> bool:
        """Whether the forecast cannot go on, because a new kind of resource has changed all vectors."""
        return len(self._state.kinds.zero) != self._kind_count

    def advance(self) -> None:
        """Do one chunk of the work."""
        max_work = self.work + WORK_PER_CHUNK
        if not self.is_void:
            for _ in self._steps:
                if self.work >= max_work:
                    return
        self.is_finished = True

    def _run(self) -> Steps:
        sizes: dict[QueueEntry, Vector] = {}
        for job, pending in self._pending.items():
            pairs = zip(pending.missing_counts, pending.demands, strict=True)
            counts = [max(0, count - demand.spare) for count, demand in pairs]
            if any(counts):
                sizes[job] = pending.size_of(counts)
            self._snapshot.work += 2 * WORK_PER_JOB
            yield

        expected = yield from self._expected_order(sizes)
        diagnoses = yield from self._diagnose_all(expected, self._diagnoser.diagnose_by_hosts)
        self.forecast = yield from self._list_jobs(expected, sizes, diagnoses)
        if not sizes:
            return

        for host in self._hosts:
            self._snapshot.read_host(host)
            yield

        turns = yield from self._collect(self._queue.present_turns(sizes))
        yield from self._plan(self._queue.with_higher_priorities_first(turns))
        order = list(dict.fromkeys([*self._plans, *expected]))
        diagnoses = yield from self._diagnose_all(order, self._diagnose_by_tasks)
        forecast = yield from self._list_jobs(order, sizes, diagnoses)

        self._begin_stage()
        for status in list(forecast.statuses.values())[:MAX_ESTIMATES]:
            search = diagnoses[status.job].search
            if search is not None and self._has_work_left():
                yield from self._estimate(status, search)
        yield from self._finish_arrays()

        forecast.bookings = self._bookings
        self.forecast = forecast

    def _begin_stage(self) -> None:
        self._max_work = self.work + MAX_WORK

    def _has_work_left(self) -> bool:
        return self.work < self._max_work

    def _count_job(self) -> None:
        """Count the little that is done for every job. It ends no stage, since every job must get its position."""
        self._snapshot.work += WORK_PER_JOB
        self._max_work += WORK_PER_JOB

    def _end_us(self, _host: Host, occupant: Occupant) -> int:
        """Return when an occupant is expected to end. Every task runs until its time limit. An offer that is cut to its
        tasks counts as those tasks.
        """
        if occupant.kind != "offer":
            return end_by_limit_us(occupant, self._now_us)

        pending = occupant.job.pending
        if pending is None or not pending.is_exact:
            return self._now_us
        return end_of(self._now_us, pending.time_limit_us)

    def _kind_of(self, job: QueueEntry) -> tuple[str, str]:
        """Return a key that is equal for jobs that fit in the same places."""
        pending = self._pending[job]
        has_own_hosts = pending.declined_until_us or self._state.facts.avoided_hosts(job)
        if job.holds or has_own_hosts or not job.preferences.is_queued:
            return job.role, job.framework_id
        return job.role, job.signature_of(pending)

    # -- positions

    def _collect(self, jobs: Iterable[QueueEntry]) -> Generator[None, None, list[QueueEntry]]:
        collected = []
        for job in jobs:
            collected.append(job)
            self._count_job()
            yield
        return collected

    def _expected_order(self, sizes: dict[QueueEntry, Vector]) -> Generator[None, None, list[QueueEntry]]:
        turns = yield from self._collect(self._queue.expected_turns(sizes))
        return self._queue.with_turns_passed_on(turns)

    def _list_jobs(
        self, order: list[QueueEntry], sizes: dict[QueueEntry, Vector], diagnoses: dict[QueueEntry, Diagnosis]
    ) -> Generator[None, None, Forecast]:
        hopeless = dict.fromkeys([job for job in order if diagnoses[job].reason in HOPELESS])
        if hopeless:  # these jobs will add nothing to their users' shares
            expected = yield from self._expected_order({job: sizes[job] for job in order if job not in hopeless})
            order = [*self._plans, *expected, *hopeless]

        forecast = Forecast()
        for job in order:
            if job.framework_id not in forecast.statuses:
                forecast.statuses[job.framework_id] = self._status(job, len(forecast.statuses) + 1, diagnoses[job])
                forecast.by_number.append((id_number(job.framework_id), job.framework_id))
            self._count_job()
            yield

        forecast.by_number.sort(key=itemgetter(0))
        return forecast

    def _status(self, job: QueueEntry, position: int, diagnosis: Diagnosis) -> QueueStatus:
        status = QueueStatus(job, position, diagnosis.reason, diagnosis.detail, diagnosis.backfill_limit_us)
        plan = self._plans.get(job)
        if plan is None:
            return status

        if not plan.hosts:
            status.reason = "quota"
        elif status.reason == "priority":
            status.reason = "maintenance" if self._follows_maintenance(plan) else "resources"

        status.awaits_unlimited = not plan.is_certain
        if plan.is_certain:
            status.start = self._booking_of(plan)
        return status

    def _follows_maintenance(self, plan: PlannedStart) -> bool:
        windows = (window for host in plan.hosts for window in self._snapshot.view(host).windows)
        return any(window.end_us == plan.start_us for window in windows)

    # -- reasons

    def _diagnose_all(
        self, order: list[QueueEntry], diagnose: Callable[[QueueEntry, PendingDemand], Diagnosis]
    ) -> Generator[None, None, dict[QueueEntry, Diagnosis]]:
        self._begin_stage()
        by_kind: dict[tuple[str, str], Diagnosis] = {}
        diagnoses = {}
        for job in order:
            kind = self._kind_of(job)
            if kind not in by_kind:
                pending = self._pending[job]
                is_known = self._has_work_left() and self._snapshot.check_constraints(pending)
                by_kind[kind] = diagnose(job, pending) if is_known else Diagnosis()
            diagnoses[job] = by_kind[kind]
            self._count_job()
            yield
        return diagnoses

    def _diagnose_by_tasks(self, job: QueueEntry, pending: PendingDemand) -> Diagnosis:
        return self._diagnoser.diagnose_by_tasks(job, pending, self._plans.values(), self._bookings)

    # -- planned starts

    def _plan(self, order: list[QueueEntry]) -> Steps:
        """Find the planned starts. The plans of the last run of offers will not do: a run makes none while the cluster
        is simply full.
        """
        self._begin_stage()
        planner = Planner([host for host in self._hosts if self._snapshot.view(host).is_active], self._state.overdue)
        tried = set()
        for job in order:
            self._count_job()
            yield
            if not self._has_work_left():
                return
            if job.pending is not self._pending[job] or self._kind_of(job) in tried or not planner.may_plan(job):
                continue

            tried.add(self._kind_of(job))
            plan = planner.plan(self._snapshot, job)
            if plan is None:
                continue

            planner.add(plan)
            self._plans[job] = plan
            if plan.is_certain:
                self._book(self._booking_of(plan))
            else:
                self._uncertain |= plan.suitable
                self._timeline.book(Booking(job, self._now_us, NEVER_US, plan.hosts))

    def _booking_of(self, plan: PlannedStart) -> Booking:
        end_us = end_of(plan.start_us, self._pending[plan.job].time_limit_us)
        return Booking(plan.job, plan.start_us, end_us, plan.hosts, is_planned=True)

    def _book(self, booking: Booking) -> None:
        self._timeline.book(booking)
        self._bookings.append(booking)

    # -- estimates

    def _estimate(self, status: QueueStatus, search: Search) -> Steps:
        job = status.job
        plan = self._plans.get(job)
        if plan is None:
            yield from self._continue_arrays(job)
            status.start = self._book_next(job, search)
            status.awaits_unlimited = status.start is None and self._meets_unlimited(search)
        elif not plan.hosts:  # the plan keeps only capacity in a quota
            self._book_next(job, search)
        yield

        self._served.add(job.user)
        if not self._pending[job].is_gang and status.start is not None:
            yield from self._note_further_tasks(job, search)

    def _meets_unlimited(self, search: Search) -> bool:
        """Whether a search that found nothing has failed for lack of time limits."""
        windows = (window for host in search.all_hosts() for window in self._snapshot.view(host).windows)
        return self._has_work_left() and not any(window.end_us == NEVER_US for window in windows)

    def _note_further_tasks(self, job: QueueEntry, first: Search) -> Steps:
        pending = self._pending[job]
        rest: deque[Search] = deque()
        for need in pending.missing():
            search = first
            if replace(need.request.demand, count=1) != replace(first.needs[0].request.demand, count=1):
                hosts = [host for host in self._hosts if self._snapshot.view(host).is_active]
                search = self._snapshot.make_search(job, pending, [Need(need.request, 1)], hosts)
                yield

            count = max(0, min(need.count, self._max_work - self.work))  # no more could be booked
            rest.extend([search] * count)
            self._snapshot.work += count // 100
            if not self._has_work_left():
                return

        if first in rest:
            rest.remove(first)
        if rest:
            self._unbooked[job] = rest

    def _continue_arrays(self, successor: QueueEntry) -> Steps:
        """Book further tasks of the arrays that have begun. An array starts all its tasks before its user's next job,
        and one between two jobs of another user.
        """
        for job, rest in list(self._unbooked.items()):
            if job.preferences.is_queued and job.parent is successor.parent:
                yield from self._book_further_tasks(job, len(rest))
            elif successor.user in self._served:
                yield from self._book_further_tasks(job, 1)

        if successor.user in self._served:
            self._served.clear()

    def _finish_arrays(self) -> Steps:
        """Book the arrays' remaining tasks. No job's start depends on these tasks, but the picture of the hosts would
        have false gaps without them.
        """
        while self._unbooked and len(self._bookings) < MAX_ESTIMATES:
            for job in list(self._unbooked):
                yield from self._book_further_tasks(job, 1)

    def _book_further_tasks(self, job: QueueEntry, count: int) -> Steps:
        rest = self._unbooked.pop(job)
        for _ in range(count):
            if self._book_next(job, rest.popleft()) is None:
                return
            yield
        if rest:
            self._unbooked[job] = rest

    def _book_next(self, job: QueueEntry, search: Search) -> Booking | None:
        hosts = search.all_hosts()
        self._snapshot.work += 1 + len(hosts) // 16
        booking = None
        if self._has_work_left() and self._uncertain.isdisjoint(hosts):
            booking = self._timeline.earliest_start(search, min(self._max_work, self.work + MAX_WORK_PER_ESTIMATE))

        if booking is not None and booking.start_us < self._now_us + HORIZON_US:
            booking.job = job  # equal jobs share one search
            self._book(booking)
            return booking

        if not is_at_limit(search):  # a role at its limit only replaces its own tasks
            self._uncertain.update(hosts)
        return None


class Forecasts:
    """A cache of the last finished forecast of the job queue, which makes the next forecast on demand.

    A question does one chunk of the work, which is all of it in a small cluster. While `is_busy`, the master calls
    `advance` for the further chunks. `flush` tells the scheduler core of the tasks that have ended in this turn.
    """

    def __init__(self, state: SchedulingState, flush: Callable[[], None]) -> None:
        self._state = state
        self._flush = flush
        self._finished = Forecast()
        self._finished_us = 0
        self._valid_for_us = 0
        self._next: Forecaster | None = None
        self._trials: list[Forecaster] = []
        self.is_awaited = False
        """Whether a question has got less than a finished forecast. The master resets it before each question."""

    @property
    def is_busy(self) -> bool:
        return self._next is not None or bool(self._trials)

    def at(self, now_us: int) -> Forecast:
        """Return the last finished forecast if it is recent, and otherwise as much as is known of the next."""
        age_us = now_us - self._finished_us
        if self._next is None and not 0 <= age_us < self._valid_for_us:
            self._flush()
            self._next = Forecaster(self._state, now_us)
            self._advance_next(self._next, now_us)
            age_us = now_us - self._finished_us

        if self._next is None or 0 <= age_us < STALE_FACTOR * self._valid_for_us:
            return self._finished
        self.is_awaited = True
        return self._next.forecast

    def status(self, framework_id: FrameworkId, now_us: int) -> QueueStatus | None:
        """Return the framework's status; None unless it waits now, and did so when the forecast was begun."""
        framework = self._state.frameworks.get(framework_id)
        if framework is None or not any(job in self._state.waiting for job in framework.jobs.values()):
            return None
        return self.at(now_us).statuses.get(framework_id)

    def is_hopeless(self, framework_id: FrameworkId, now_us: int) -> bool:
        """Whether waiting for a turn does not help the framework, by the last finished forecast. This begins the next
        forecast if that is due, but does not make the question wait for it."""
        was_awaited = self.is_awaited
        self.at(now_us)
        self.is_awaited = was_awaited

        status = self._finished.statuses.get(framework_id)
        return status is not None and status.reason in HOPELESS

    def add_trial(self, forecaster: Forecaster) -> None:
        """Make a further forecast, which is not shared with other questions."""
        forecaster.advance()
        if not forecaster.is_finished:
            self._trials.append(forecaster)

    def advance(self, now_us: int) -> None:
        """Do the next chunk of the work that is under way."""
        self._flush()
        if self._next is not None:
            self._advance_next(self._next, now_us)
        elif self._trials:
            self._trials[0].advance()
            self._trials = [trial for trial in self._trials if not trial.is_finished]

    def _advance_next(self, forecaster: Forecaster, now_us: int) -> None:
        if forecaster.is_void:
            forecaster = self._next = Forecaster(self._state, now_us)

        forecaster.advance()
        if forecaster.is_finished:
            self._next = None
            self._finished = forecaster.forecast
            self._finished_us = now_us
            self._valid_for_us = max(1, forecaster.work * VALID_US_PER_WORK)
