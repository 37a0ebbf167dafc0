"""The place, the reason and the expected start of each waiting job.

1. The allocator's planner gives the planned starts. Those jobs have the first places.
2. The other jobs follow in the order in which fair share will take them. Those that no waiting helps come last.
3. The first of them get estimates. Once a job has none, because a task without a time limit is in its way, it may
   start at any time: so no later job that could use its hosts has one either.

Each step ends after MAX_WORK. The jobs that it has not reached have a place, the reason `priority`, and no time.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from functools import partial
from operator import sub
from typing import TYPE_CHECKING

import msgspec
from msgspec.structs import replace

from ...protocol.ids import FrameworkId
from ...protocol.messages.values import Demand
from ...protocol.resources.bundle import Resources
from .host import Host
from .order import expected_order, present_order
from .planning import MAX_SHAPES_TRIED, Planner
from .plans import NEVER_US, PlannedStart
from .queue.demand import PendingDemand
from .queue.nodes import QueueEntry, UserNode
from .queue.quota_book import Meter
from .state import SchedulingState
from .timeline import Availability, Booking, Need, Request, end_of
from .vectors import Vector, contains

if TYPE_CHECKING:
    from ...protocol.rows.queue import WaitReason

MAX_WORK = 20_000
MAX_ESTIMATES = 200
MAX_GAPS = 8
"""The ends of gaps that are tried for a shorter time limit."""
MIN_GAP_US = 60_000_000
VALID_US_PER_WORK = 50
"""A forecast is reused for about ten times as long as it took, so that of a short queue is always fresh."""
HOPELESS = ("unfit", "unavailable", "occupied", "declined")
"""The reasons that waiting for a turn does not remove."""


class Diagnosis(msgspec.Struct, frozen=True):
    """What holds for all waiting jobs that need the same."""

    request: Request | None = None
    """None if they were not examined, or no waiting helps them."""
    reason: WaitReason = "priority"
    backfill_limit_us: int = 0


class QueueStatus(msgspec.Struct, gc=False):
    """One waiting job."""

    job: QueueEntry
    place: int
    reason: WaitReason
    backfill_limit_us: int
    start: Booking | None = None
    awaits_unlimited: bool = False
    """Whether a task without a time limit is why it has no start."""


class Forecast(msgspec.Struct):
    """`standings` are in the order of the queue."""

    standings: dict[FrameworkId, QueueStatus] = {}
    bookings: list[Booking] = []
    work: int = 0


class ForecastCache:
    """Makes a forecast when one is asked for. Without the built-in allocator's state, it is empty.
    `flush` tells the allocator of the tasks that have ended in this turn."""

    def __init__(self, state: SchedulingState | None, flush: Callable[[], None]) -> None:
        self._flush = flush
        self._state = state
        self._forecast = Forecast()
        self._valid_us = range(0)

    def at(self, now_us: int) -> Forecast:
        if self._state is not None and now_us not in self._valid_us:
            self._flush()
            self._forecast = _Forecaster(self._state, now_us).run()
            self._valid_us = range(now_us, now_us + self._forecast.work * VALID_US_PER_WORK)
        return self._forecast

    def standing(self, framework_id: FrameworkId, now_us: int) -> QueueStatus | None:
        """None unless the framework waits now, and did so when the forecast was made."""
        state = self._state
        if state is None or framework_id not in state.frameworks:
            return None
        if not any(job in state.waiting for job in state.frameworks[framework_id].jobs.values()):
            return None
        return self.at(now_us).standings.get(framework_id)


def _wanted(job: QueueEntry) -> PendingDemand:
    assert job.pending is not None
    return job.pending


def _needed_counts(pending: PendingDemand) -> list[int]:
    pairs = zip(pending.missing_counts, pending.demands, strict=True)
    return [max(0, count - demand.spare) for count, demand in pairs]


def _limits_of(request: Request) -> list[Meter]:
    """The meters of its role and those above, for the resources that it needs."""
    if request.job.account is None:
        return []
    size = request.size()
    return [
        meter for account in request.job.account.chain[1:] for meter in account.meters if size[meter.resource_index]
    ]


def _is_at_limit(request: Request) -> bool:
    size = request.size()
    return any(meter.consumed + size[meter.resource_index] > meter.limit for meter in _limits_of(request))


class _Forecaster:
    """Makes one forecast."""

    def __init__(self, state: SchedulingState, now_us: int) -> None:
        self._state = state
        self._now_us = now_us
        self._availability = Availability(state, now_us)
        self._planner = Planner(state, now_us)
        self._plans: dict[QueueEntry, PlannedStart] = {}
        self._forecast = Forecast()
        self._uncertain: set[Host] = set()
        """The hosts on which a job may start at an unknown time."""
        self._unbooked: dict[QueueEntry, deque[Request]] = {}
        """The further tasks of the arrays whose first has been booked."""
        self._served: set[UserNode] = set()
        """The users who have had a turn since the arrays had theirs."""
        self._max_work = 0

    def run(self) -> Forecast:
        state = self._state
        sizes = {}
        for job in state.waiting:
            counts = _needed_counts(_wanted(job))
            if any(counts):
                sizes[job] = _wanted(job).size_of(counts)

        self._plan(present_order(state, sizes))
        diagnoses = self._diagnose_all([*self._plans, *expected_order(state, sizes)])
        hopeless = [job for job, diagnosis in diagnoses.items() if diagnosis.reason in HOPELESS]
        order = list(diagnoses)
        if hopeless:  # they will add nothing to their users' shares
            for job in hopeless:
                del sizes[job]
            order = [*self._plans, *expected_order(state, sizes), *hopeless]

        standings = self._forecast.standings
        for job in order:
            if job.framework_id not in standings:
                standings[job.framework_id] = self._standing(job, len(standings) + 1, diagnoses[job])

        self._begin_step()
        for standing in list(standings.values())[:MAX_ESTIMATES]:
            request = diagnoses[standing.job].request
            if request is not None and self._has_work_left():
                self._estimate(standing, request)
        self._finish_arrays()

        self._forecast.work = 2 * len(state.waiting) + self._planner.work + self._availability.work
        return self._forecast

    def _begin_step(self) -> None:
        self._max_work = self._availability.work + MAX_WORK

    def _has_work_left(self) -> bool:
        return self._availability.work < self._max_work

    def _kind_of(self, job: QueueEntry) -> tuple[str, str]:
        """Equal for jobs that fit in the same places."""
        if job.holds or _wanted(job).declined_until_us:
            return job.role, job.framework_id
        return job.role, self._state.waiting[job].signature

    def _standing(self, job: QueueEntry, place: int, diagnosis: Diagnosis) -> QueueStatus:
        standing = QueueStatus(job, place, diagnosis.reason, diagnosis.backfill_limit_us)
        plan = self._plans.get(job)
        if plan is None:
            return standing

        if not plan.hosts:
            standing.reason = "quota"
        elif standing.reason == "priority":
            standing.reason = "maintenance" if self._follows_maintenance(plan) else "resources"

        standing.awaits_unlimited = not plan.is_certain
        if plan.is_certain:
            standing.start = self._booking_of(plan)
        return standing

    def _follows_maintenance(self, plan: PlannedStart) -> bool:
        windows = (self._state.facts.window(host.agent_id) for host in plan.hosts)
        return any(window is not None and window.end_us == plan.start_us for window in windows)

    # -- planned starts

    def _plan(self, order: list[QueueEntry]) -> None:
        """The allocator's own plans will not do: it makes none while the cluster is simply full."""
        tried = set()
        for job in order:
            if self._planner.work >= MAX_WORK:
                return
            if not self._planner.may_plan(job) or self._kind_of(job) in tried:
                continue

            tried.add(self._kind_of(job))
            plan = self._planner.plan(job)
            if plan is None:
                continue

            self._planner.add(plan)
            self._plans[job] = plan
            if plan.is_certain:
                self._book(self._booking_of(plan))
            else:
                self._uncertain |= plan.suitable
                self._availability.book(Booking(job, self._now_us, NEVER_US, plan.hosts))

    def _booking_of(self, plan: PlannedStart) -> Booking:
        end_us = end_of(plan.start_us, _wanted(plan.job).time_limit_us)
        return Booking(plan.job, plan.start_us, end_us, plan.hosts, is_planned=True)

    def _book(self, booking: Booking) -> None:
        self._availability.book(booking)
        self._forecast.bookings.append(booking)

    # -- reasons

    def _diagnose_all(self, order: list[QueueEntry]) -> dict[QueueEntry, Diagnosis]:
        self._begin_step()
        by_kind: dict[tuple[str, str], Diagnosis] = {}
        diagnoses = {}
        for job in order:
            kind = self._kind_of(job)
            if kind not in by_kind:
                by_kind[kind] = self._diagnose(job) if self._has_work_left() else Diagnosis()
            diagnoses[job] = by_kind[kind]
        return diagnoses

    def _diagnose(self, job: QueueEntry) -> Diagnosis:
        """Of several sizes of tasks, the first that can ever start counts, as for the planner."""
        missing = _wanted(job).missing()
        choices = [missing]
        if not _wanted(job).is_gang:
            choices = [[(demand, shape, 1)] for demand, shape, _ in missing[:MAX_SHAPES_TRIED]]

        obstacles: list[WaitReason] = []
        for tasks in choices:
            request = self._request(job, tasks)
            obstacle = self._lasting_obstacle(request)
            for need in request.needs:
                need.hosts = [host for host in need.hosts if self._accepts(job, need.demand, host)]
            if obstacle is None and request.place(partial(self._open_capacity, job)):
                return self._diagnose_wait(request)
            obstacles.append(obstacle or "declined")
        return Diagnosis(reason=obstacles[0])

    def _request(self, job: QueueEntry, tasks: list[tuple[Demand, Vector, int]]) -> Request:
        state = self._state
        needs = []
        for demand, shape, count in tasks:
            hosts = [
                host
                for host in state.hosts.values()
                if contains(self._capacity(job, host), shape) and not state.suitability.unmet(demand, host.agent_id)
            ]
            hosts.sort(key=partial(Host.fit_key, shape=shape))
            needs.append(Need(demand, shape, count, hosts))

        self._availability.work += 1 + len(state.hosts) * (len(tasks) + _wanted(job).constraint_work // 4)
        return Request(job, needs, _wanted(job).time_limit_us)

    def _capacity(self, job: QueueEntry, host: Host) -> Vector:
        return host.total_vector if host.is_plain else self._usable_part(job, host.total)

    def _usable_part(self, job: QueueEntry, resources: Resources) -> Vector:
        return self._state.kinds.vector(Resources(tuple(entry for entry in resources if entry.role in job.scopes)))

    def _open_capacity(self, job: QueueEntry, host: Host) -> Vector:
        return self._capacity(job, host) if host.active else self._state.kinds.zero

    def _capacity_beside_services(self, job: QueueEntry, host: Host) -> Vector:
        left = self._open_capacity(job, host)
        for occupant in self._availability.occupants(host):
            if occupant.runs_until_stopped:
                left = tuple(map(sub, left, self._usable_part(job, occupant.resources)))
        return left

    def _lasting_obstacle(self, request: Request) -> WaitReason | None:
        job = request.job
        if not request.place(partial(self._capacity, job)):
            return "unavailable" if self._state.facts.is_recovering(self._now_us) else "unfit"
        if not request.place(partial(self._open_capacity, job)):
            return "unavailable"
        if not request.place(partial(self._capacity_beside_services, job)):
            return "occupied"
        return None

    def _accepts(self, job: QueueEntry, demand: Demand, host: Host) -> bool:
        """Only a job's scheduler knows all that it needs, such as a certain port."""
        if _wanted(job).declined_until_us.get(host.agent_id, 0) > self._now_us:
            return False
        return not self._state.facts.has_its_one_task(job, demand, host.agent_id)

    def _diagnose_wait(self, request: Request) -> Diagnosis:
        state = self._state
        job = request.job
        size = request.size()
        if any(size[meter.resource_index] > meter.limit for meter in _limits_of(request)):
            return Diagnosis(reason="quota")
        if _is_at_limit(request):
            return Diagnosis(request, "quota")

        instant = replace(request, time_limit_us=1)
        free_now = {host: self._availability.free(instant, host, self._now_us) for host in request.hosts()}
        if not request.place(lambda host: free_now.get(host, state.kinds.zero)):
            return Diagnosis(request, self._reason_of_turn(request))
        if not contains(state.room(job), size):
            return Diagnosis(request, "quota")

        outside = {
            host: free for host, free in free_now.items() if not state.meets_maintenance(job, host, self._now_us)
        }
        if not request.place(lambda host: outside.get(host, state.kinds.zero)):
            windows = (state.facts.window(host.agent_id) for host in free_now if host not in outside)
            only_ends = all(window is not None and window.is_host_end for window in windows)
            return Diagnosis(request, "outlasts" if only_ends else "maintenance", self._longest_gap_us(request))
        return Diagnosis(request, self._reason_of_turn(request), self._longest_gap_us(request))

    def _reason_of_turn(self, request: Request) -> WaitReason:
        """A job is not behind others if nobody has a planned start on its hosts."""
        hosts = request.hosts()
        is_contested = any(not plan.suitable.isdisjoint(hosts) for plan in self._plans.values())
        return "priority" if is_contested else "resources"

    def _longest_gap_us(self, request: Request) -> int:
        """For how long the request could run from now, if that is less than it asks for; otherwise 0."""
        if self._availability.place_at(request, self._now_us):
            return 0

        windows = (self._state.facts.window(host.agent_id) for host in request.hosts())
        ends_us = {window.start_us for window in windows if window is not None}
        ends_us.update(booking.start_us for booking in self._forecast.bookings)
        gaps_us = sorted(end_us - self._now_us - 1 for end_us in ends_us if end_us > self._now_us + MIN_GAP_US)
        for gap_us in reversed(gaps_us[:MAX_GAPS]):
            if self._availability.place_at(replace(request, time_limit_us=gap_us), self._now_us):
                return gap_us
        return 0

    # -- estimates

    def _estimate(self, standing: QueueStatus, request: Request) -> None:
        job = standing.job
        plan = self._plans.get(job)
        if plan is None:
            self._continue_arrays(job)
            standing.start = self._book_next(job, request)
            standing.awaits_unlimited = standing.start is None and self._meets_unlimited(request)
        elif not plan.hosts:  # the plan keeps only room in a quota
            self._book_next(job, request)

        self._served.add(job.user)
        if not _wanted(job).is_gang and standing.start is not None:
            self._note_further_tasks(job, request)

    def _meets_unlimited(self, request: Request) -> bool:
        """Whether a search that found nothing has failed for lack of time limits."""
        windows = (self._state.facts.window(host.agent_id) for host in request.hosts())
        return self._has_work_left() and not any(window is not None and window.end_us == NEVER_US for window in windows)

    def _note_further_tasks(self, job: QueueEntry, first: Request) -> None:
        rest = deque[Request]()
        for demand, shape, count in _wanted(job).missing():
            request = first
            if (shape, demand.constraints) != (first.needs[0].shape, first.needs[0].demand.constraints):
                request = self._request(job, [(demand, shape, 1)])

            count = min(count, self._max_work - self._availability.work)  # no more could be booked
            rest.extend(request for _ in range(count))
            self._availability.work += max(0, count) // 100
            if not self._has_work_left():
                return

        if first in rest:
            rest.remove(first)
        if rest:
            self._unbooked[job] = rest

    def _continue_arrays(self, successor: QueueEntry) -> None:
        """An array starts all its tasks before its user's next job, and one between two jobs of another user."""
        for job, rest in list(self._unbooked.items()):
            if job.preferences.is_queued and job.parent is successor.parent:
                self._book_further_tasks(job, len(rest))
            elif successor.user in self._served:
                self._book_further_tasks(job, 1)

        if successor.user in self._served:
            self._served.clear()

    def _finish_arrays(self) -> None:
        """No job's start depends on these tasks, but the picture of the hosts would have false gaps without them."""
        while self._unbooked and len(self._forecast.bookings) < MAX_ESTIMATES:
            for job in list(self._unbooked):
                self._book_further_tasks(job, 1)

    def _book_further_tasks(self, job: QueueEntry, count: int) -> None:
        rest = self._unbooked.pop(job)
        for _ in range(count):
            if self._book_next(job, rest.popleft()) is None:
                return
        if rest:
            self._unbooked[job] = rest

    def _book_next(self, job: QueueEntry, request: Request) -> Booking | None:
        hosts = request.hosts()
        self._availability.work += 1 + len(hosts) // 16
        booking = None
        if self._uncertain.isdisjoint(hosts):
            booking = self._availability.find_start(job, request, self._max_work)

        if booking is not None:
            self._book(booking)
        elif not _is_at_limit(request):  # a role at its limit only replaces its own tasks
            self._uncertain.update(hosts)
        return booking
