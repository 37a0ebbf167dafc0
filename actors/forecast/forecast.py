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
from ..allocator.agent_pool import AgentPool
from ..allocator.demand import Wanted
from ..allocator.nodes import RoleMember, UserNode
from ..allocator.planning import MAX_SHAPES_TRIED, Planner
from ..allocator.plans import NEVER_US, PlannedStart
from ..allocator.quota_book import Meter
from ..allocator.state import AllocatorState
from ..allocator.vectors import Vector, contains
from .availability import Availability, Booking, Need, Request, end_of
from .order import expected_order, present_order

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


class Standing(msgspec.Struct, gc=False):
    """One waiting job."""

    client: RoleMember
    place: int
    reason: WaitReason
    backfill_limit_us: int
    start: Booking | None = None
    awaits_unlimited: bool = False
    """Whether a task without a time limit is why it has no start."""


class Forecast(msgspec.Struct):
    """`standings` are in the order of the queue."""

    standings: dict[FrameworkId, Standing] = {}
    bookings: list[Booking] = []
    work: int = 0


class ForecastCache:
    """Makes a forecast when one is asked for. Without the built-in allocator's state, it is empty.
    `flush` tells the allocator of the tasks that have ended in this turn."""

    def __init__(self, state: AllocatorState | None, flush: Callable[[], None]) -> None:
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

    def standing(self, framework_id: FrameworkId, now_us: int) -> Standing | None:
        """None unless the framework waits now, and did so when the forecast was made."""
        state = self._state
        if state is None or framework_id not in state.frameworks:
            return None
        if not any(client in state.waiting for client in state.frameworks[framework_id].clients.values()):
            return None
        return self.at(now_us).standings.get(framework_id)


def _wanted(client: RoleMember) -> Wanted:
    assert client.wanted is not None
    return client.wanted


def _needed_counts(wanted: Wanted) -> list[int]:
    pairs = zip(wanted.missing_counts, wanted.demands, strict=True)
    return [max(0, count - demand.spare) for count, demand in pairs]


def _limits_of(request: Request) -> list[Meter]:
    """The meters of its role and those above, for the resources that it needs."""
    if request.client.account is None:
        return []
    size = request.size()
    return [meter for account in request.client.account.chain[1:] for meter in account.meters if size[meter.place]]


def _is_at_limit(request: Request) -> bool:
    size = request.size()
    return any(meter.consumed + size[meter.place] > meter.limit for meter in _limits_of(request))


class _Forecaster:
    """Makes one forecast."""

    def __init__(self, state: AllocatorState, now_us: int) -> None:
        self._state = state
        self._now_us = now_us
        self._availability = Availability(state, now_us)
        self._planner = Planner(state, now_us)
        self._plans: dict[RoleMember, PlannedStart] = {}
        self._forecast = Forecast()
        self._uncertain: set[AgentPool] = set()
        """The hosts on which a job may start at an unknown time."""
        self._unbooked: dict[RoleMember, deque[Request]] = {}
        """The further tasks of the arrays whose first has been booked."""
        self._served: set[UserNode] = set()
        """The users who have had a turn since the arrays had theirs."""
        self._max_work = 0

    def run(self) -> Forecast:
        state = self._state
        sizes = {}
        for client in state.waiting:
            counts = _needed_counts(_wanted(client))
            if any(counts):
                sizes[client] = _wanted(client).size_of(counts)

        self._plan(present_order(state, sizes))
        diagnoses = self._diagnose_all([*self._plans, *expected_order(state, sizes)])
        hopeless = [client for client, diagnosis in diagnoses.items() if diagnosis.reason in HOPELESS]
        order = list(diagnoses)
        if hopeless:  # they will add nothing to their users' shares
            for client in hopeless:
                del sizes[client]
            order = [*self._plans, *expected_order(state, sizes), *hopeless]

        standings = self._forecast.standings
        for client in order:
            if client.framework_id not in standings:
                standings[client.framework_id] = self._standing(client, len(standings) + 1, diagnoses[client])

        self._begin_step()
        for standing in list(standings.values())[:MAX_ESTIMATES]:
            request = diagnoses[standing.client].request
            if request is not None and self._has_work_left():
                self._estimate(standing, request)
        self._finish_arrays()

        self._forecast.work = 2 * len(state.waiting) + self._planner.work + self._availability.work
        return self._forecast

    def _begin_step(self) -> None:
        self._max_work = self._availability.work + MAX_WORK

    def _has_work_left(self) -> bool:
        return self._availability.work < self._max_work

    def _kind_of(self, client: RoleMember) -> tuple[str, str]:
        """Equal for jobs that fit in the same places."""
        if client.holds or _wanted(client).declined_until_us:
            return client.role, client.framework_id
        return client.role, self._state.waiting[client].signature

    def _standing(self, client: RoleMember, place: int, diagnosis: Diagnosis) -> Standing:
        standing = Standing(client, place, diagnosis.reason, diagnosis.backfill_limit_us)
        plan = self._plans.get(client)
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
        windows = (self._state.hosts.window(pool.agent_id) for pool in plan.hosts)
        return any(window is not None and window.end_us == plan.start_us for window in windows)

    # -- planned starts

    def _plan(self, order: list[RoleMember]) -> None:
        """The allocator's own plans will not do: it makes none while the cluster is simply full."""
        tried = set()
        for client in order:
            if self._planner.work >= MAX_WORK:
                return
            if not self._planner.may_plan(client) or self._kind_of(client) in tried:
                continue

            tried.add(self._kind_of(client))
            plan = self._planner.plan(client)
            if plan is None:
                continue

            self._planner.add(plan)
            self._plans[client] = plan
            if plan.is_certain:
                self._book(self._booking_of(plan))
            else:
                self._uncertain |= plan.suitable
                self._availability.book(Booking(client, self._now_us, NEVER_US, plan.hosts))

    def _booking_of(self, plan: PlannedStart) -> Booking:
        end_us = end_of(plan.start_us, _wanted(plan.client).time_limit_us)
        return Booking(plan.client, plan.start_us, end_us, plan.hosts, is_planned=True)

    def _book(self, booking: Booking) -> None:
        self._availability.book(booking)
        self._forecast.bookings.append(booking)

    # -- reasons

    def _diagnose_all(self, order: list[RoleMember]) -> dict[RoleMember, Diagnosis]:
        self._begin_step()
        by_kind: dict[tuple[str, str], Diagnosis] = {}
        diagnoses = {}
        for client in order:
            kind = self._kind_of(client)
            if kind not in by_kind:
                by_kind[kind] = self._diagnose(client) if self._has_work_left() else Diagnosis()
            diagnoses[client] = by_kind[kind]
        return diagnoses

    def _diagnose(self, client: RoleMember) -> Diagnosis:
        """Of several sizes of tasks, the first that can ever start counts, as for the planner."""
        missing = _wanted(client).missing()
        choices = [missing]
        if not _wanted(client).is_gang:
            choices = [[(demand, shape, 1)] for demand, shape, _ in missing[:MAX_SHAPES_TRIED]]

        obstacles: list[WaitReason] = []
        for tasks in choices:
            request = self._request(client, tasks)
            obstacle = self._lasting_obstacle(request)
            for need in request.needs:
                need.hosts = [pool for pool in need.hosts if self._accepts(client, need.demand, pool)]
            if obstacle is None and request.place(partial(self._open_capacity, client)):
                return self._diagnose_wait(request)
            obstacles.append(obstacle or "declined")
        return Diagnosis(reason=obstacles[0])

    def _request(self, client: RoleMember, tasks: list[tuple[Demand, Vector, int]]) -> Request:
        state = self._state
        needs = []
        for demand, shape, count in tasks:
            hosts = [
                pool
                for pool in state.agents.values()
                if contains(self._capacity(client, pool), shape) and not state.suitability.unmet(demand, pool.agent_id)
            ]
            hosts.sort(key=partial(AgentPool.fit_key, shape=shape))
            needs.append(Need(demand, shape, count, hosts))

        self._availability.work += 1 + len(state.agents) * (len(tasks) + _wanted(client).constraint_work // 4)
        return Request(client, needs, _wanted(client).time_limit_us)

    def _capacity(self, client: RoleMember, pool: AgentPool) -> Vector:
        return pool.total_vector if pool.is_plain else self._usable_part(client, pool.total)

    def _usable_part(self, client: RoleMember, resources: Resources) -> Vector:
        return self._state.kinds.vector(Resources(tuple(entry for entry in resources if entry.role in client.scopes)))

    def _open_capacity(self, client: RoleMember, pool: AgentPool) -> Vector:
        return self._capacity(client, pool) if pool.active else self._state.kinds.zero

    def _capacity_beside_services(self, client: RoleMember, pool: AgentPool) -> Vector:
        left = self._open_capacity(client, pool)
        for occupant in self._availability.occupants(pool):
            if occupant.runs_until_stopped:
                left = tuple(map(sub, left, self._usable_part(client, occupant.resources)))
        return left

    def _lasting_obstacle(self, request: Request) -> WaitReason | None:
        client = request.client
        if not request.place(partial(self._capacity, client)):
            return "unavailable" if self._state.hosts.is_recovering(self._now_us) else "unfit"
        if not request.place(partial(self._open_capacity, client)):
            return "unavailable"
        if not request.place(partial(self._capacity_beside_services, client)):
            return "occupied"
        return None

    def _accepts(self, client: RoleMember, demand: Demand, pool: AgentPool) -> bool:
        """Only a job's scheduler knows all that it needs, such as a certain port."""
        if _wanted(client).declined_until_us.get(pool.agent_id, 0) > self._now_us:
            return False
        return not self._state.hosts.has_its_one_task(client, demand, pool.agent_id)

    def _diagnose_wait(self, request: Request) -> Diagnosis:
        state = self._state
        client = request.client
        size = request.size()
        if any(size[meter.place] > meter.limit for meter in _limits_of(request)):
            return Diagnosis(reason="quota")
        if _is_at_limit(request):
            return Diagnosis(request, "quota")

        instant = replace(request, time_limit_us=1)
        free_now = {pool: self._availability.free(instant, pool, self._now_us) for pool in request.hosts()}
        if not request.place(lambda pool: free_now.get(pool, state.kinds.zero)):
            return Diagnosis(request, self._reason_of_turn(request))
        if not contains(state.room(client), size):
            return Diagnosis(request, "quota")

        outside = {
            pool: free for pool, free in free_now.items() if not state.meets_maintenance(client, pool, self._now_us)
        }
        if not request.place(lambda pool: outside.get(pool, state.kinds.zero)):
            windows = (state.hosts.window(pool.agent_id) for pool in free_now if pool not in outside)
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

        windows = (self._state.hosts.window(pool.agent_id) for pool in request.hosts())
        ends_us = {window.start_us for window in windows if window is not None}
        ends_us.update(booking.start_us for booking in self._forecast.bookings)
        gaps_us = sorted(end_us - self._now_us - 1 for end_us in ends_us if end_us > self._now_us + MIN_GAP_US)
        for gap_us in reversed(gaps_us[:MAX_GAPS]):
            if self._availability.place_at(replace(request, time_limit_us=gap_us), self._now_us):
                return gap_us
        return 0

    # -- estimates

    def _estimate(self, standing: Standing, request: Request) -> None:
        client = standing.client
        plan = self._plans.get(client)
        if plan is None:
            self._continue_arrays(client)
            standing.start = self._book_next(client, request)
            standing.awaits_unlimited = standing.start is None and self._meets_unlimited(request)
        elif not plan.hosts:  # the plan keeps only room in a quota
            self._book_next(client, request)

        self._served.add(client.user)
        if not _wanted(client).is_gang and standing.start is not None:
            self._note_further_tasks(client, request)

    def _meets_unlimited(self, request: Request) -> bool:
        """Whether a search that found nothing has failed for lack of time limits."""
        windows = (self._state.hosts.window(pool.agent_id) for pool in request.hosts())
        return self._has_work_left() and not any(window is not None and window.end_us == NEVER_US for window in windows)

    def _note_further_tasks(self, client: RoleMember, first: Request) -> None:
        rest = deque[Request]()
        for demand, shape, count in _wanted(client).missing():
            request = first
            if (shape, demand.constraints) != (first.needs[0].shape, first.needs[0].demand.constraints):
                request = self._request(client, [(demand, shape, 1)])

            count = min(count, self._max_work - self._availability.work)  # no more could be booked
            rest.extend(request for _ in range(count))
            self._availability.work += max(0, count) // 100
            if not self._has_work_left():
                return

        if first in rest:
            rest.remove(first)
        if rest:
            self._unbooked[client] = rest

    def _continue_arrays(self, successor: RoleMember) -> None:
        """An array starts all its tasks before its user's next job, and one between two jobs of another user."""
        for client, rest in list(self._unbooked.items()):
            if client.preferences.is_queued and client.parent is successor.parent:
                self._book_further_tasks(client, len(rest))
            elif successor.user in self._served:
                self._book_further_tasks(client, 1)

        if successor.user in self._served:
            self._served.clear()

    def _finish_arrays(self) -> None:
        """No job's start depends on these tasks, but the picture of the hosts would have false gaps without them."""
        while self._unbooked and len(self._forecast.bookings) < MAX_ESTIMATES:
            for client in list(self._unbooked):
                self._book_further_tasks(client, 1)

    def _book_further_tasks(self, client: RoleMember, count: int) -> None:
        rest = self._unbooked.pop(client)
        for _ in range(count):
            if self._book_next(client, rest.popleft()) is None:
                return
        if rest:
            self._unbooked[client] = rest

    def _book_next(self, client: RoleMember, request: Request) -> Booking | None:
        hosts = request.hosts()
        self._availability.work += 1 + len(hosts) // 16
        booking = None
        if self._uncertain.isdisjoint(hosts):
            booking = self._availability.find_start(client, request, self._max_work)

        if booking is not None:
            self._book(booking)
        elif not _is_at_limit(request):  # a role at its limit only replaces its own tasks
            self._uncertain.update(hosts)
        return booking
