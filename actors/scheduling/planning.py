"""Plans the starts of the first jobs that do not fit. Planning changes no allocation, and no plan is stored.

The rules are those of EASY backfill (Lifka, "The ANL/IBM SP scheduling system", 1995):

1. The running tasks are taken to end at their time limits. The job is planned for the first moment at which it fits
   its hosts and its quota, and runs into no maintenance.
2. A later job is planned only on hosts that no earlier planned job could use. So partitions do not block each other.
   But it may share their hosts if it is overdue, or if only one of the two needs GPUs or the like: the earlier start
   may be weeks away, for a reason that does not concern the later job.
3. If the limits do not make room, the job waits for tasks without one, the oldest first. That choice is stable, since
   whatever starts later is younger.
4. It never waits for a service. Another task may be one in all but name, so those that are older than half of the job's
   wait come last, and are not waited for beyond a certain age. As the wait grows, every task that does end counts
   again.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from enum import IntEnum
from itertools import product
from operator import add, attrgetter, sub
from typing import NamedTuple

import msgspec

from ...protocol.messages.values import Demand
from ...protocol.resources.bundle import Resources
from ...protocol.validation.time_limits import FREE_GRACE_MS
from .host import Host
from .plans import NEVER_US, UNLIMITED_BATCH_US, Occupant, PlannedStart
from .queue.demand import most_on_one_agent
from .queue.nodes import QueueEntry
from .queue.quota_book import UNLIMITED, Account
from .state import SchedulingState
from .vectors import FIRST_SPECIAL_INDEX, Vector, contains, count_fitting

MIN_DOUBTFUL_US = 5 * 60 * 1_000_000
"""The age of rule 4 is twice the longest run that the task's owner has finished, but at least this, and at most a day.
A notebook, or a workflow's driver whose steps stand behind the planned job, must not idle the cluster for long."""
SIMULTANEOUS_US = 2_000_000
"""Ends this close count as one. The ranks of a gang never start at quite the same time, and a plan for the moment at
which just enough of them have ended would leave nothing spare."""
MAX_SHAPES_TRIED = 4
"""Of a job with tasks of several sizes, the first that can ever fit is planned, if it is among this many."""
MAX_PLACEMENTS = 32
"""How often a plan tries to place a gang of several sizes, each of which would fit alone."""


class Ending(IntEnum):
    """How much is known about the end of a task. A plan relies on these in turn."""

    BY_LIMIT = 0
    LIKELY = 1
    DOUBTFUL = 2


class Moment(NamedTuple):
    """A point in the expected order of events."""

    ending: Ending
    time_us: int
    """The time of the event; for the end of a task without a limit, that of its start."""


class Release(msgspec.Struct, eq=False):
    """Resources that will become free. Without a holder, the beginning or end of a maintenance."""

    moment: Moment
    host: Host
    vector: Vector
    """The part that the planned job can use."""
    holder: QueueEntry | None = None
    is_offer: bool = False
    """Whether it is an unanswered offer, of which any part may come back."""


class _Need(msgspec.Struct, eq=False):
    """Tasks of one size that must start together, and the hosts that could hold one."""

    demand: Demand
    shape: Vector
    count: int
    room: dict[Host, int] = {}
    """How many fit on each of those hosts, at the moment that the search has reached."""
    total_room: int = 0

    def shape_on(self, host: Host) -> Vector:
        return host.whole(self.shape) if self.demand.exclusive else self.shape

    def fitting(self, host: Host, free: Vector) -> int:
        return count_fitting(free, self.shape_on(host), most_on_one_agent(self.demand, self.count, host.total))


_MOMENT = attrgetter("moment")


def _special_kinds(job: QueueEntry) -> frozenset[int]:
    """The kinds that the job waits for, other than cpus, mem and disk."""
    assert job.pending is not None
    size = job.pending.size_of(job.pending.missing_counts)
    return frozenset(place for place in range(FIRST_SPECIAL_INDEX, len(size)) if size[place])


class Planner:
    """Plans for the jobs that do not fit now. Give them to `plan` and `add` in the order of the queue."""

    def __init__(self, state: SchedulingState, now_us: int) -> None:
        self._state = state
        self._now_us = now_us
        self._active = [host for host in state.hosts.values() if host.active]
        self._not_wanted: dict[frozenset[int], list[Host]] = {}
        """By `_special_kinds`, the hosts that no planned job of that sort could use."""
        self._full_accounts: set[Account | None] = set()
        self.plans: list[PlannedStart] = []
        self.work = 0
        """The hosts, constraints and tasks that were examined."""

    def may_plan(self, job: QueueEntry) -> bool:
        """Whether the earlier plans leave any host, and none of them waits for the job's quota."""
        return bool(self._hosts_for(job)) and job.account not in self._full_accounts

    def _hosts_for(self, job: QueueEntry) -> list[Host]:
        if job in self._state.overdue:
            return self._active
        return self._not_wanted.get(_special_kinds(job), self._active)

    def plan(self, job: QueueEntry) -> PlannedStart | None:
        """Return the start of the job's gang or next task; None if waiting would not help."""
        pending = job.pending
        if pending is None or (pending.is_gang and not pending.is_untouched):
            return None

        if pending.is_gang:
            choices = [[_Need(demand, shape, count) for demand, shape, count in pending.missing()]]
        else:
            choices = [[_Need(demand, shape, 1)] for demand, shape, _ in pending.missing()[:MAX_SHAPES_TRIED]]

        for needs in choices:
            plan = self._plan_beside_earlier(job, needs)
            if plan is not None:
                return plan
        return None

    def _plan_beside_earlier(self, job: QueueEntry, needs: list[_Need]) -> PlannedStart | None:
        """A job that would end before an earlier plan if it started now may still meet that plan from its own start."""
        avoided = [plan for plan in self.plans if not plan.is_certain or plan.is_outlasted_by(job, self._now_us)]
        plan = self._search(job, needs, avoided)
        if plan is not None and any(plan.overlaps(earlier) and earlier not in avoided for earlier in self.plans):
            return self._search(job, needs, self.plans)
        return plan

    def _search(self, job: QueueEntry, needs: list[_Need], avoided: list[PlannedStart]) -> PlannedStart | None:
        assert job.pending is not None
        kept: dict[Host, Vector] = {}
        for earlier in avoided:
            for host, size in earlier.hosts.items():
                kept[host] = tuple(map(add, kept.get(host, self._state.kinds.zero), size))

        hosts = self._hosts_for(job)
        search = _Search(self._state, self._now_us, job, needs, kept)
        plan = search.find_start(hosts)
        self.work += search.work + len(hosts) * (len(needs) + job.pending.constraint_work)
        return plan

    def add(self, plan: PlannedStart) -> None:
        """Make later plans keep out of this one's way."""
        self.plans.append(plan)
        if plan.hosts:
            kinds = _special_kinds(plan.job)
            before = self._not_wanted.get(kinds, self._active)
            self._not_wanted[kinds] = [host for host in before if host not in plan.suitable]
        else:
            self._full_accounts.add(plan.job.account)


class _Search:
    """The search for one start."""

    def __init__(
        self, state: SchedulingState, now_us: int, job: QueueEntry, needs: list[_Need], kept: dict[Host, Vector]
    ) -> None:
        self._state = state
        self._now_us = now_us
        self._now = Moment(Ending.BY_LIMIT, now_us)
        self._job = job
        self._needs = needs
        self._kept = kept
        """What earlier plans will take while this job may still run."""
        self._releases: dict[Host, list[Release]] = {}
        self.work = 0

    def find_start(self, hosts: Sequence[Host]) -> PlannedStart | None:
        for need in self._needs:
            need.room = {host: 0 for host in hosts if self._suits(need, host)}
            need.total_room = 0
        suitable = list(dict.fromkeys(host for need in self._needs for host in need.room))

        found = self._find_hosts(suitable)
        if found is None:
            return self._wait_for_agents(suitable)

        moment, places = found
        plan = self._plan_on(places, moment)
        plan.suitable = set(suitable)
        if self._job.account is None:
            return plan
        return self._within_quota(self._job.account, plan, moment)

    def _suits(self, need: _Need, host: Host) -> bool:
        state = self._state
        pending = self._job.pending
        if pending is None or pending.declined_until_us.get(host.agent_id, 0) > self._now_us:
            return False
        if not contains(host.total_vector, need.shape) or state.suitability.unmet(need.demand, host.agent_id):
            return False
        return not state.facts.has_its_one_task(self._job, need.demand, host.agent_id)

    def _wait_for_agents(self, suitable: list[Host]) -> PlannedStart | None:
        """A gang must not lose the room that the last leader kept for it, just because some hosts report sooner."""
        if not suitable or not self._state.facts.is_recovering(self._now_us):
            return None
        nothing = dict.fromkeys(suitable, self._state.kinds.zero)
        return PlannedStart(
            self._job, self._now_us, is_certain=False, hosts=nothing, spare=dict(nothing), suitable=set(suitable)
        )

    # -- what becomes free

    def _free_now(self, host: Host) -> Vector:
        _, free = host.offerable(self._job)
        if host in self._kept:
            free = tuple(map(sub, free, self._kept[host]))
        claim = self._state.claims.get(host)
        if claim is None or claim.job is self._job:
            return free
        return tuple(map(sub, free, claim.vector))

    def _usable(self, host: Host, resources: Resources) -> Vector:
        if not host.is_plain:
            resources = Resources(tuple(entry for entry in resources if entry.role in self._job.scopes))
        return self._state.kinds.vector(resources)

    def _releases_on(self, host: Host) -> list[Release]:
        if host in self._releases:
            return self._releases[host]

        # What the allocator has given out, and no task holds, is on offer.
        releases = []
        offered = {holder: self._usable(host, resources) for holder, (resources, _) in host.taken.items()}
        for occupant in self._state.facts.occupants(host.agent_id):
            self.work += 1
            vector = self._usable(host, occupant.resources)
            offered[occupant.job] = tuple(map(sub, offered.get(occupant.job, vector), vector))
            moment = self._end_of(occupant)
            if moment is not None:
                releases.append(Release(moment, host, vector, occupant.job))

        releases += [self._release_of_offer(host, holder, vector) for holder, vector in offered.items() if any(vector)]
        self._releases[host] = releases
        return releases

    def _end_of(self, occupant: Occupant) -> Moment | None:
        if occupant.runs_until_stopped:
            return None
        # Of a task that has outstayed its limit, as little is known as of one without any.
        end_us = occupant.since_us + occupant.time_limit_us
        if occupant.time_limit_us and self._now_us <= end_us + FREE_GRACE_MS * 1_000:
            return Moment(Ending.BY_LIMIT, max(self._now_us, end_us))

        age_us = self._now_us - occupant.since_us
        if 2 * age_us <= self._now_us - self._job.waits_since_us:
            return Moment(Ending.LIKELY, occupant.since_us)

        longest_run_us = self._state.facts.longest_run_us(occupant.job.preferences.principal)
        max_age_us = min(UNLIMITED_BATCH_US, max(MIN_DOUBTFUL_US, 2 * longest_run_us))
        if age_us <= max_age_us:
            return Moment(Ending.DOUBTFUL, occupant.since_us)
        return None

    def _release_of_offer(self, host: Host, holder: QueueEntry, vector: Vector) -> Release:
        """An offer that is cut to its tasks counts as those tasks. Any other may come back at once. The plan does not
        move to other hosts for that hope, because it would give up the room that it has kept."""
        pending = holder.pending
        if pending is None or not pending.is_exact:
            previous = self._state.plans.get(self._job)
            if previous is None or host in previous.hosts:
                return Release(self._now, host, vector, holder, is_offer=True)

        if pending is not None and pending.time_limit_us:
            return Release(Moment(Ending.BY_LIMIT, self._now_us + pending.time_limit_us), host, vector, holder)
        return Release(Moment(Ending.LIKELY, self._now_us), host, vector, holder)

    def _expected_us(self, moment: Moment) -> int:
        """A task without a limit is expected to run for as long again as it has run. (Harchol-Balter and Downey,
        "Exploiting process lifetime distributions for dynamic load balancing", 1997)"""
        if moment.ending is Ending.BY_LIMIT:
            return moment.time_us
        return self._now_us + (self._now_us - moment.time_us)

    # -- hosts

    def _events_on(self, host: Host) -> Iterator[Release]:
        zero = self._state.kinds.zero
        yield Release(self._now, host, zero)
        yield from self._releases_on(host)

        window = self._state.facts.window(host.agent_id)
        if window is not None:
            for time_us in (window.closes_us(self._job), window.end_us):
                if self._now_us < time_us < NEVER_US:
                    yield Release(Moment(Ending.BY_LIMIT, time_us), host, zero)

    def _find_hosts(self, suitable: list[Host]) -> tuple[Moment, dict[Host, Vector]] | None:
        """Return the first moment at which all tasks fit, and what they then take of each host."""
        for need in self._needs:
            room_if_empty = sum(need.fitting(host, host.total_vector) for host in need.room)
            if room_if_empty < need.count:
                return None

        free = {host: self._free_now(host) for host in suitable}
        events = sorted((event for host in suitable for event in self._events_on(host)), key=_MOMENT)
        placements = 0
        for simultaneous in _group_simultaneous(events, self._now):
            moment = simultaneous[-1].moment
            for event in simultaneous:
                free[event.host] = tuple(map(add, free[event.host], event.vector))
                self._count_room(event.host, free[event.host], moment)

            may_try = placements < MAX_PLACEMENTS or moment == events[-1].moment
            if may_try and all(need.total_room >= need.count for need in self._needs):
                placements += 1
                places = self._place(free, moment)
                if places:
                    return moment, places
        return None

    def _count_room(self, host: Host, free: Vector, moment: Moment) -> None:
        time_us = moment.time_us if moment.ending is Ending.BY_LIMIT else self._now_us
        is_closed = self._state.meets_maintenance(self._job, host, time_us)
        for need in self._needs:
            if host in need.room:
                room = 0 if is_closed else need.fitting(host, free)
                need.total_room += room - need.room[host]
                need.room[host] = room

    def _place(self, free: dict[Host, Vector], moment: Moment) -> dict[Host, Vector]:
        """Return what the tasks take of each host; empty if not all fit.

        They take first what is in use now, so that least stays idle meanwhile. But a single task whose time is not
        certain takes the emptiest host, or it would move on whenever a task ends there.
        """
        prefers_busy = moment.ending is Ending.BY_LIMIT or sum(need.count for need in self._needs) > 1
        rounds = [free]
        if prefers_busy:
            freed_by_then = {host: tuple(map(sub, vector, self._free_now(host))) for host, vector in free.items()}
            rounds = [freed_by_then, free]

        places: dict[Host, Vector] = {}
        for need in self._needs:
            self.work += len(need.room)
            room = {host: count for host, count in need.room.items() if count}
            best_first = sorted(room, key=lambda host: host.fit_key(need.shape), reverse=not prefers_busy)
            best_first.sort(key=lambda host: host.has_unneeded_gpus(need.shape))

            missing = need.count
            for available, host in product(rounds, best_first):
                taken = places.get(host, self._state.kinds.zero)
                left = tuple(map(sub, available[host], taken))
                count = min(missing, room[host], need.fitting(host, left))
                if count:
                    size = [count * amount for amount in need.shape_on(host)]
                    places[host] = tuple(map(add, taken, size))
                    room[host] -= count
                    missing -= count
            if missing:
                return {}
        return places

    def _plan_on(self, places: dict[Host, Vector], moment: Moment) -> PlannedStart:
        awaited = {release for host, size in places.items() for release in self._awaited_on(host, size, moment)}
        moments = [moment, *(release.moment for release in awaited)]
        start_us = max(map(self._expected_us, moments))
        plan = PlannedStart(self._job, start_us, is_certain=moment.ending is Ending.BY_LIMIT, hosts=places)

        start = Moment(Ending.BY_LIMIT, start_us)
        for host, size in places.items():
            spare = tuple(map(sub, self._free_now(host), size))
            for release in self._releases_on(host):
                latest = start if release.moment.ending is Ending.BY_LIMIT else moment
                if not release.is_offer and release.moment <= latest:
                    spare = tuple(map(add, spare, release.vector))
            plan.spare[host] = spare
        return plan

    def _awaited_on(self, host: Host, size: Vector, moment: Moment) -> Iterator[Release]:
        """Yield the releases until `moment` that `size` needs. Tasks without a limit count first: otherwise a long task
        that was let into the spare room would count as one to wait for, and its room as spare again."""
        releases = [release for release in self._releases_on(host) if release.moment <= moment]
        releases.sort(key=lambda release: (release.moment.ending is Ending.BY_LIMIT, release.moment))

        free = self._free_now(host)
        for release in releases:
            if any(freed and has < needed for freed, has, needed in zip(release.vector, free, size, strict=True)):
                free = tuple(map(add, free, release.vector))
                yield release

    # -- quotas

    def _within_quota(self, account: Account, plan: PlannedStart, moment: Moment) -> PlannedStart | None:
        """Complete a plan whose hosts are free at `moment`. If the quotas have room only later, no host is kept: a role
        at its limit must not take even more from the others."""
        size = self._unreserved_size(plan)
        hosts = (host for host in self._state.hosts.values() if host.active)
        releases = sorted((release for host in hosts for release in self._releases_on(host)), key=_MOMENT)
        quota_moment = self._find_quota_room(size, releases)
        if quota_moment is None:
            return None
        if quota_moment > moment:
            moment = quota_moment
            plan = PlannedStart(self._job, self._expected_us(moment), is_certain=moment.ending is Ending.BY_LIMIT)

        ended = [
            release
            for release in releases
            if release.moment <= moment and release.moment.time_us <= plan.start_us and not release.is_offer
        ]
        _charge(ended, -1)
        self._job.charge_quota(size, 1)
        meters = (outer for meter in account.meters if size[meter.resource_index] for outer in meter.chain)
        plan.spare_quota = {meter: meter.limit - meter.load for meter in meters if meter.limit < UNLIMITED}
        self._job.charge_quota(size, -1)
        _charge(ended, 1)
        return plan

    def _unreserved_size(self, plan: PlannedStart) -> Vector:
        """What the plan adds to its role's consumption. Free reservations count there already."""
        total = self._state.kinds.zero
        for host, size in plan.hosts.items():
            reserved = map(sub, host.offerable(self._job)[1], host.unreserved_vector())
            added = [max(0, amount) for amount in map(sub, size, reserved)]
            total = tuple(map(add, total, added))
        return total

    def _find_quota_room(self, size: Vector, releases: Sequence[Release]) -> Moment | None:
        """Return the first moment at which the quotas allow `size`."""
        moment: Moment | None = self._now
        count = 0
        while not contains(self._state.room(self._job), size):
            if count == len(releases):
                moment = None
                break
            _charge([releases[count]], -1)
            moment = releases[count].moment
            count += 1

        _charge(releases[:count], 1)
        return moment


def _group_simultaneous(events: Iterable[Release], now: Moment) -> list[list[Release]]:
    """Divide sorted events into those that are due now, and groups that each span at most SIMULTANEOUS_US."""
    groups: list[list[Release]] = [[]]
    latest = now
    for event in events:
        if event.moment > latest:
            latest = Moment(event.moment.ending, event.moment.time_us + SIMULTANEOUS_US)
            groups.append([])
        groups[-1].append(event)
    return groups


def _charge(releases: Iterable[Release], sign: int) -> None:
    """Change the real meters, since only they know how guarantees add up. The caller takes the change back."""
    for release in releases:
        if release.holder is not None:
            release.holder.charge_quota(release.vector, sign)
