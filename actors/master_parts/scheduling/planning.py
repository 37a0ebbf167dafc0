"""The planner for EASY backfill, which plans the starts of the first waiting jobs that do not fit now. Planning changes
no allocation, and no plan is stored.

The rules are those of EASY backfill (Lifka, "The ANL/IBM SP scheduling system", 1995):

1. The running tasks are taken to end at their time limits. The job is planned for the first moment at which it fits
   its hosts and its quota, and runs into no maintenance.
2. A later job is planned only on hosts that no earlier planned job could use. So partitions do not block each other.
   But it may share their hosts if it is overdue, or if only one of the two needs GPUs or the like: the earlier start
   may be weeks away, for a reason that does not concern the later job.
3. If the limits do not free up capacity, the job waits for tasks without one, the oldest first. That choice is stable,
   since whatever starts later is younger. Of tasks that start together, those that have passed the job count as
   younger.
4. A job never waits for a service. Another task may be a service in all but name, so the tasks that are older than half
   of the job's wait come last, and are not waited for beyond a certain age. As the wait grows, every task that does end
   counts again.
"""

from collections.abc import Iterator, Sequence
from functools import cached_property
from operator import add, attrgetter, sub

from mesos_actor.actors.master_parts.scheduling.facts import Occupant
from mesos_actor.actors.master_parts.scheduling.free_capacity import FreeCapacity, Load
from mesos_actor.actors.master_parts.scheduling.gathering import Gatherer
from mesos_actor.actors.master_parts.scheduling.host import Host
from mesos_actor.actors.master_parts.scheduling.plans import PlannedStart, max_age_us
from mesos_actor.actors.master_parts.scheduling.queue.demand import PendingDemand
from mesos_actor.actors.master_parts.scheduling.queue.nodes import QueueEntry
from mesos_actor.actors.master_parts.scheduling.queue.quota_book import UNLIMITED, QuotaAccount
from mesos_actor.actors.master_parts.scheduling.request import NEVER_US, Need
from mesos_actor.actors.master_parts.scheduling.snapshot import Search, Snapshot
from mesos_actor.actors.master_parts.scheduling.timeline import SIMULTANEOUS_US, SOMEDAY_US, Booking, Release, Timeline
from mesos_actor.actors.master_parts.scheduling.vectors import FIRST_SPECIAL_INDEX, Vector, contains
from mesos_actor.protocol.validation.time_limits import FREE_GRACE_MS

MAX_SHAPES_TRIED = 4
"""The most task sizes of one job that are tried. The first that can ever fit is planned."""
LIKELY_US = SOMEDAY_US
"""The base time on the timeline for the end of a task without a limit that a plan waits for first. The task's start
time is added (rule 3).
"""
DOUBTFUL_US = 2 * SOMEDAY_US
"""The base time on the timeline for the end of a task without a limit that a plan waits for last. The task's start time
is added (rule 4).
"""
PASSING_US = SIMULTANEOUS_US + 1_000_000
"""The offset that is added to the start of a task that has passed the planned job. The timeline would otherwise take
that task for one with the awaited tasks that started at the same moment.
"""
JUST_STARTED_US = 2 * PASSING_US
"""The age below which a task counts as just started."""


def alternatives(pending: PendingDemand) -> list[list[Need]]:
    """Return what could be the job's next start: its whole gang, or one task of any of its sizes."""
    missing = pending.missing()
    if pending.is_gang:
        return [missing] if missing else []
    return [[Need(need.request, 1)] for need in missing[:MAX_SHAPES_TRIED]]


def end_by_limit_us(occupant: Occupant, now_us: int) -> int:
    """Return when a task ends at the latest; NEVER_US if nothing says so. A task that is ending still holds its
    capacity, so its end is after `now_us`."""
    if occupant.is_preempted:
        return now_us + 1
    if occupant.runs_until_stopped or not occupant.time_limit_us:
        return NEVER_US
    return max(now_us + 1, occupant.since_us + occupant.time_limit_us)


def _special_kinds(job: QueueEntry) -> frozenset[int]:
    """The kinds that the job waits for, other than cpus, mem and disk."""
    assert job.pending is not None
    size = job.pending.size_of(job.pending.missing_counts)
    return frozenset(index for index in range(FIRST_SPECIAL_INDEX, len(size)) if size[index])


class Planner:
    """The backfill planner, which finds future starts for the jobs that do not fit now. Give the jobs to `plan` and
    `add` in the order of the queue.
    """

    def __init__(self, hosts: Sequence[Host], overdue: dict[QueueEntry, None]) -> None:
        self._active = [host for host in hosts if host.active]
        self._overdue = overdue
        self._unwanted: dict[frozenset[int], list[Host]] = {}
        """By `_special_kinds`, the hosts that no planned job of that sort could use."""
        self._full_accounts: set[QuotaAccount | None] = set()
        self.plans: list[PlannedStart] = []

    def may_plan(self, job: QueueEntry) -> bool:
        """Whether the earlier plans leave any host, and none of them waits for the job's quota."""
        return bool(self._hosts_for(job)) and job.account not in self._full_accounts

    def _hosts_for(self, job: QueueEntry) -> list[Host]:
        if job in self._overdue:
            return self._active
        return self._unwanted.get(_special_kinds(job), self._active)

    def plan(self, snapshot: Snapshot, job: QueueEntry) -> PlannedStart | None:
        """Return the start of the job's gang or next task; None if waiting would not help."""
        for search in self._searches(snapshot, job):
            plan = self._plan_beside_earlier(snapshot, search)
            if plan is not None:
                return plan
        return None

    def keep_all(self, snapshot: Snapshot, job: QueueEntry) -> PlannedStart | None:
        """Return a plan that spares nothing of the hosts that suit the job, for the moments until more is known."""
        plans = (_keep_all(snapshot, search) for search in self._searches(snapshot, job))
        return next(filter(None, plans), None)

    def _searches(self, snapshot: Snapshot, job: QueueEntry) -> Iterator[Search]:
        pending = job.pending
        if pending is None or (pending.is_gang and not pending.is_untouched):
            return

        hosts = self._hosts_for(job)
        if pending.declined_until_us:
            hosts = [host for host in hosts if pending.declined_until_us.get(host.agent_id, 0) <= snapshot.now_us]
        if avoided := snapshot.state.facts.avoided_hosts(job):
            hosts = [host for host in hosts if host.agent_id not in avoided]

        # The capacity that gathers for a guest looks free. A plan that moved there would give up the capacity that it
        # has kept.
        gatherer = Gatherer(snapshot.state)
        kept = {host for host in snapshot.state.gatherings.on if gatherer.is_kept_from(job, host)}
        for needs in alternatives(pending):
            if kept:
                yield snapshot.make_search(job, pending, needs, [host for host in hosts if host not in kept])
            yield snapshot.make_search(job, pending, needs, hosts)

    def _plan_beside_earlier(self, snapshot: Snapshot, search: Search) -> PlannedStart | None:
        """Plan a start that keeps out of the way of the earlier plans. A job that would end before an earlier plan if
        it started now may still meet that plan from its own start.
        """
        job = search.job
        avoided = [plan for plan in self.plans if not plan.is_certain or plan.is_outlasted_by(job, snapshot.now_us)]
        plan = _StartFinder(snapshot, search, avoided).find(self._active)
        if plan is not None and any(plan.overlaps(earlier) and earlier not in avoided for earlier in self.plans):
            search.not_before_us = 0
            return _StartFinder(snapshot, search, self.plans).find(self._active)
        return plan

    def add(self, plan: PlannedStart) -> None:
        """Make later plans keep out of this one's way."""
        self.plans.append(plan)
        if plan.hosts:
            kinds = _special_kinds(plan.job)
            before = self._unwanted.get(kinds, self._active)
            self._unwanted[kinds] = [host for host in before if host not in plan.suitable]
        else:
            self._full_accounts.add(plan.job.account)


def _keep_all(snapshot: Snapshot, search: Search) -> PlannedStart | None:
    hosts = search.all_hosts()
    if not hosts:
        return None
    zero = snapshot.state.kinds.zero
    return PlannedStart(
        search.job,
        snapshot.now_us,
        is_certain=False,
        hosts=dict.fromkeys(hosts, Load(zero)),
        spare=dict.fromkeys(hosts, FreeCapacity(zero)),
        suitable=set(hosts),
    )


class _StartFinder:
    """Finds one planned start, which leaves the `avoided` plans their capacity for as long as it may run."""

    def __init__(self, snapshot: Snapshot, search: Search, avoided: Sequence[PlannedStart]) -> None:
        self._snapshot = snapshot
        self._state = snapshot.state
        self._now_us = snapshot.now_us
        self._search = search
        self._job = search.job
        self._avoided = avoided
        self._capacity_beside_newest: dict[Host, FreeCapacity] = {}
        self._timeline = Timeline(snapshot, self._end_us)
        for plan in avoided:
            self._timeline.book(Booking(plan.job, self._now_us, NEVER_US, plan.hosts))

    def find(self, active_hosts: Sequence[Host]) -> PlannedStart | None:
        booking = self._timeline.earliest_start(self._search)
        if booking is None:
            # A gang must not lose the capacity that the last leader kept for it, just because some hosts report sooner.
            is_recovering = self._state.facts.is_recovering(self._now_us)
            return _keep_all(self._snapshot, self._search) if is_recovering else None

        plan: PlannedStart | None
        plan = self._plan_for(booking)
        if self._job.account is not None:
            plan = self._within_quota(self._job.account, plan, booking.start_us, active_hosts)
        if plan is not None and self._awaits_answer_of_service(plan):
            return _keep_all(self._snapshot, self._search)
        return plan

    def _awaits_answer_of_service(self, plan: PlannedStart) -> bool:
        """Whether the job would fit now in capacity that is on offer to a service. A service is offered more hosts than
        it needs, so only its answer shows which of the free capacity the job can spare."""
        if plan.start_us != self._now_us:
            return False
        occupants = (occupant for host in plan.hosts for occupant in self._snapshot.view(host).occupants)
        return any(occupant.kind == "offer" and occupant.job.preferences.is_service for occupant in occupants)

    # -- when things end

    def _end_us(self, host: Host, occupant: Occupant) -> int:
        if occupant.kind == "offer":
            return self._end_of_offer_us(host, occupant.job)
        if occupant.kind == "claim":
            return self._end_of_claim_us(occupant.job)
        if occupant.kind == "kept":
            return self._now_us if self._state.kept.is_due(self._job, host, occupant.job) else NEVER_US
        if occupant.runs_until_stopped and not occupant.is_preempted:
            return NEVER_US

        # Of a task that has outstayed its limit, as little is known as of one without any.
        end_us = occupant.since_us + occupant.time_limit_us
        if occupant.is_preempted or (occupant.time_limit_us and self._now_us <= end_us + FREE_GRACE_MS * 1_000):
            return end_by_limit_us(occupant, self._now_us)

        age_us = self._now_us - occupant.since_us
        since_us = occupant.since_us + self._handicap_us(occupant.job)
        if age_us < JUST_STARTED_US and self._has_passed(host, occupant.job):
            return DOUBTFUL_US + since_us
        if 2 * age_us <= self._now_us - self._job.waits_since_us:
            return LIKELY_US + since_us

        if age_us > max_age_us(self._state.facts, occupant.job):
            return NEVER_US

        # A plan that prefers young tasks moves to wherever it has just let one in, and gives up the capacity it has
        # kept. That costs a batch a turn, but a service's replacement cannot spare one.
        return (LIKELY_US if self._job in self._state.replacing else DOUBTFUL_US) + since_us

    def _handicap_us(self, holder: QueueEntry) -> int:
        """Return the offset that makes the holder's tasks count as younger. A plan that waited for a task which it has
        let into its spare capacity would count that capacity as spare again.
        """
        return PASSING_US if self._is_behind(holder) else 0

    def _is_behind(self, holder: QueueEntry) -> bool:
        """Whether the holder stands behind the job in one user's queue."""
        job = self._job
        if holder is job or holder.parent is not job.parent or not job.preferences.is_queued:
            return False
        tree = self._state.tree
        return tree.sort_key_of(holder) > tree.sort_key_of(job)

    def _has_passed(self, host: Host, holder: QueueEntry) -> bool:
        """Whether the holder's newest tasks have got capacity that the plan did not need, on its hosts or on others. If
        the plan moved into that capacity at once, later jobs would get the kept capacity too."""
        previous = self._state.plans.get(self._job)
        if previous is None or not self._is_behind(holder):
            return False
        if host not in previous.hosts:
            return not self._awaits_own_task
        if host not in self._capacity_beside_newest:
            self._capacity_beside_newest[host] = self._find_capacity_beside_newest(host)
        return not self._capacity_beside_newest[host].shortfall(previous.hosts[host])

    @cached_property
    def _awaits_own_task(self) -> bool:
        """Whether the previous plan needs no more than the capacity of one of the job's tasks. It then keeps nothing,
        and must be free to move: a host with a stream of short tasks always has one that has just started."""
        previous = self._state.plans[self._job]
        for host, load in previous.hosts.items():
            if self._state.hosts.get(host.agent_id) is not host:  # it was removed
                return False
            own = (occupant for occupant in self._snapshot.view(host).occupants if occupant.job is self._job)
            if not any(contains(occupant.load.vector, load.vector) for occupant in own):
                return False
        return bool(previous.hosts)

    def _find_capacity_beside_newest(self, host: Host) -> FreeCapacity:
        """The host's capacity without what the jobs behind this one have just got."""
        capacity = host.capacity(self._job)
        for occupant in self._snapshot.view(host).occupants:
            is_new = occupant.kind == "offer" or self._now_us - occupant.since_us < JUST_STARTED_US
            if is_new and self._is_behind(occupant.job):
                capacity -= self._snapshot.usable_load(self._job, host, occupant)
        return capacity

    def _end_of_offer_us(self, host: Host, holder: QueueEntry) -> int:
        """Return when the capacity of an offer is expected back. An offer that is cut to its tasks counts as those
        tasks. Any other may come back at once. The plan does not move to other hosts for that hope, because it would
        give up the capacity that it has kept.
        """
        pending = holder.pending
        if pending is None or not pending.is_exact:
            previous = self._state.plans.get(self._job)
            if previous is None or host in previous.hosts:
                return self._now_us

        if pending is not None and pending.time_limit_us:
            return self._now_us + pending.time_limit_us
        base_us = DOUBTFUL_US if self._has_passed(host, holder) else LIKELY_US
        return base_us + self._now_us + self._handicap_us(holder)

    def _end_of_claim_us(self, holder: QueueEntry) -> int:
        """Return when the capacity of a claim is expected back. A batch's claim ends with the tasks that it is for.
        Without that end, a job that needs the host would have no plan during the preemption, and later jobs would get
        the rest of the victims' capacity.
        """
        if not holder.preferences.is_queued:
            return NEVER_US
        if holder.pending is not None and holder.pending.time_limit_us:
            return self._now_us + holder.pending.time_limit_us
        return DOUBTFUL_US + self._now_us + self._handicap_us(holder)

    def _expected_us(self, time_us: int) -> int:
        """Convert a time on the timeline to an expected real time. A task without a limit is expected to run for as
        long again as it has run. (Harchol-Balter and Downey, "Exploiting process lifetime distributions for dynamic
        load balancing", 1997)
        """
        if time_us < SOMEDAY_US:
            return time_us
        since_us = time_us % SOMEDAY_US
        return self._now_us + abs(self._now_us - since_us)  # with PASSING_US, the start may lie ahead

    def _is_sure(self, release: Release) -> bool:
        """Whether the time of a release is certain. An offer that may come back at once may as well be used."""
        return not (release.occupant.kind == "offer" and release.time_us == self._now_us)

    # -- hosts

    def _free_capacity_now(self, host: Host) -> FreeCapacity:
        capacity = self._timeline.profile(self._job, host).present
        for plan in self._avoided:
            if host in plan.hosts:
                capacity -= plan.hosts[host]
        return capacity

    def _plan_for(self, booking: Booking) -> PlannedStart:
        found_us = booking.start_us
        start_us = self._expected_us(found_us)
        is_certain = found_us < SOMEDAY_US
        newest_us = -1
        if not is_certain:
            awaited = [release.time_us for host in booking.hosts for release in self._awaited_on(host, booking)]
            start_us = max([start_us, *map(self._expected_us, awaited)])
            newest_us = max(time_us % SOMEDAY_US for time_us in (found_us, *awaited) if time_us >= SOMEDAY_US)

        def is_in_time(time_us: int) -> bool:
            """A task without a limit that is newer than all awaited ones has passed the plan, and may outlast it."""
            if time_us < SOMEDAY_US:
                return time_us <= start_us
            return time_us <= found_us and time_us % SOMEDAY_US <= newest_us

        plan = PlannedStart(self._job, start_us, is_certain, booking.hosts, suitable=set(self._search.all_hosts()))
        for host, load in booking.hosts.items():
            capacity = self._free_capacity_now(host)
            for release in self._timeline.profile(self._job, host).releases:
                if is_in_time(release.time_us) and self._is_sure(release):
                    capacity += release.load
            plan.spare[host] = capacity - load
        return plan

    def _awaited_on(self, host: Host, booking: Booking) -> Iterator[Release]:
        """Yield the releases that the booking needs. The oldest tasks without a limit count first: otherwise a task
        that was let into the spare capacity would count as one to wait for, and its capacity as spare again."""
        releases = self._timeline.profile(self._job, host).releases
        in_time = [release for release in releases if release.time_us <= booking.start_us]
        in_time.sort(key=lambda release: (release.time_us < SOMEDAY_US, release.time_us % SOMEDAY_US))

        capacity = self._free_capacity_now(host)
        for release in in_time:
            if release.load.relieves(capacity.shortfall(booking.hosts[host])):
                capacity += release.load
                yield release

    # -- quotas

    def _within_quota(
        self, account: QuotaAccount, plan: PlannedStart, hosts_free_us: int, active_hosts: Sequence[Host]
    ) -> PlannedStart | None:
        """Complete a plan whose hosts are free at `hosts_free_us`. If the quotas have free capacity only later, no host
        is kept: a role at its limit must not take even more from the others."""
        size = self._unreserved_size(plan)
        profiles = (self._timeline.profile(self._job, host) for host in active_hosts)
        releases = [release for profile in profiles for release in profile.releases if release.occupant.kind != "claim"]
        releases.sort(key=attrgetter("time_us"))

        whole_size = tuple(map(sum, zip(*(load.vector for load in plan.hosts.values()), strict=True)))
        found_us = self._find_quota_capacity(size, whole_size or size, releases)
        if found_us is None:
            return None
        user_capacity = account.user_capacity(self._state.kinds.zero)
        waits_for_own_limit = found_us > hosts_free_us and not contains(user_capacity, size)
        if found_us > hosts_free_us:
            plan = PlannedStart(self._job, self._expected_us(found_us), is_certain=found_us < SOMEDAY_US)
        found_us = max(found_us, hosts_free_us)

        ended: dict[QueueEntry, Vector] = {}
        for release in releases:
            is_in_time = release.time_us <= found_us and release.time_us % SOMEDAY_US <= plan.start_us
            if is_in_time and self._is_sure(release):
                holder = release.occupant.job
                ended[holder] = tuple(map(add, ended.get(holder, self._state.kinds.zero), release.load.vector))

        quotas = self._snapshot.trial_quotas()
        for holder, vector in ended.items():
            quotas.charge(holder, vector, -1)
        quotas.charge(self._job, size)

        for meter, trial in zip(account.all_meters(), quotas.copy_of(account).all_meters(), strict=True):
            # Who is at their own limit keeps no capacity in the role's quota, which colleagues could use meanwhile.
            if waits_for_own_limit and not any(meter in allowance.meters for allowance in account.allowances):
                continue
            if size[meter.resource_index] and meter.limit < UNLIMITED:
                plan.spare_quota[meter] = trial.limit - trial.load
        return plan

    def _unreserved_size(self, plan: PlannedStart) -> Vector:
        """What the plan adds to its role's consumption. Free reservations count there already."""
        total = self._state.kinds.zero
        for host, load in plan.hosts.items():
            _, offerable = host.offerable(self._job)
            reserved = map(sub, offerable, host.unreserved_vector())
            added = [max(0, amount) for amount in map(sub, load.vector, reserved)]
            total = tuple(map(add, total, added))
        return total

    def _find_quota_capacity(self, size: Vector, whole_size: Vector, releases: Sequence[Release]) -> int | None:
        """Return the first time at which the quotas allow `size`, and the limits for each user `whole_size`, which
        includes reserved resources. None if they never do."""
        quotas = self._snapshot.trial_quotas()

        def has_capacity() -> bool:
            return contains(quotas.free_capacity(self._job), size) and contains(
                quotas.user_capacity(self._job), whole_size
            )

        if has_capacity():
            return self._now_us

        for release in releases:
            self._snapshot.work += 1
            quotas.charge(release.occupant.job, release.load.vector, -1)
            if has_capacity():
                return release.time_us
        return None
