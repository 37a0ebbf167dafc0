"""A timeline of the hosts' future free capacity. Planned starts and expected starts are both found by
`Timeline.earliest_start`.

A timeline begins with a snapshot and a rule for when each running task ends. That gives each host a **profile**: its
free capacity as a step function of time. A **booking** takes capacity from the profiles, so later searches keep out of
its way, as in conservative backfill. (Mu'alem and Feitelson, "Utilization, predictability, workloads, and user runtime
estimates", 2001)

A time is in microseconds. The end of a task without a time limit has no such time, but it has an order: a rule may put
it at SOMEDAY_US or later, after all known times.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Callable, Hashable, Iterable, Mapping, Sequence
from functools import reduce
from heapq import heapify, heappop, heappush
from operator import and_, attrgetter, sub

import msgspec
from msgspec.structs import replace

from mesos_actor.actors.master_parts.scheduling.facts import Occupant
from mesos_actor.actors.master_parts.scheduling.fit import fit, orders_to_try
from mesos_actor.actors.master_parts.scheduling.free_capacity import FreeCapacity, Load
from mesos_actor.actors.master_parts.scheduling.host import NOTHING, Host
from mesos_actor.actors.master_parts.scheduling.queue.nodes import QueueEntry
from mesos_actor.actors.master_parts.scheduling.queue.quota_book import UNLIMITED, QuotaAccount
from mesos_actor.actors.master_parts.scheduling.request import NEVER_US, Need, Peers, Window
from mesos_actor.actors.master_parts.scheduling.snapshot import Search, Snapshot

SOMEDAY_US = 1 << 80
"""A time after all known times, from which on a timeline places the ends of tasks without a time limit."""
SIMULTANEOUS_US = 2_000_000
"""The interval within which the ends of tasks count as simultaneous. The ranks of a gang never start at quite the same
time, and a plan for the moment at which just enough of them have ended would leave nothing spare.
"""
MAX_PLACEMENTS = 32
"""The most times that a search tries to place a gang whose tasks each have free capacity, but not together. One last
try follows.
"""
MAX_PEER_ENDS = 8
"""The most ends of a job's own tasks that a search under relations examines. Each end changes the free capacity on all
hosts.
"""

type EndRule = Callable[[Host, Occupant], int]
"""A function that returns when the occupant of a host ends; NEVER_US if no plan may count on that."""
type Placement = dict[Host, Load]
"""The load that a start puts on each host."""
_TIME_OF = attrgetter("time_us")
_SPEC_OF = attrgetter("spec")


class Release(msgspec.Struct, eq=False):
    """Capacity on a host that will become free at a future time, when its occupant ends."""

    time_us: int
    load: Load
    """The part of the released capacity that the searching job can use."""
    occupant: Occupant


class Booking(msgspec.Struct):
    """A job's future start on a timeline, with the capacity that it takes on each host."""

    job: QueueEntry
    start_us: int
    end_us: int
    hosts: Placement
    is_planned: bool = False


def end_of(start_us: int, time_limit_us: int) -> int:
    """Return when a task ends at the latest."""
    return start_us + time_limit_us if time_limit_us else NEVER_US


class Profile:
    """Free capacity as a step function of time. `releases` are sorted by time, and none is in the past."""

    def __init__(self, now_us: int, last_capacity: FreeCapacity, releases: list[Release]) -> None:
        self.releases = releases
        self._only_grows = True

        # Going back from the last capacity keeps a port taken until the last of its holders has ended.
        times_us: list[int] = []
        capacities: list[FreeCapacity] = []
        capacity = last_capacity
        for release in reversed(releases):
            if not times_us or release.time_us < times_us[-1]:
                times_us.append(release.time_us)
                capacities.append(capacity)
            capacity -= release.load
        self.present = capacity
        """The free capacity before any release, even one that is due now."""
        if not times_us or now_us < times_us[-1]:
            times_us.append(now_us)
            capacities.append(capacity)

        self._times_us = times_us[::-1]
        self._capacities = capacities[::-1]

    def _split(self, time_us: int) -> int:
        """Return the index of the step that begins at this time, which is not in the past."""
        index = bisect_left(self._times_us, time_us)
        if index == len(self._times_us) or self._times_us[index] != time_us:
            self._times_us.insert(index, time_us)
            self._capacities.insert(index, self._capacities[index - 1])
        return index

    def next_step_us(self, time_us: int) -> int:
        index = bisect_right(self._times_us, time_us)
        return self._times_us[index] if index < len(self._times_us) else NEVER_US

    def steps(self, start_us: int, duration_us: int) -> list[FreeCapacity]:
        """Return the capacities that a task which starts then must fit in."""
        first = bisect_right(self._times_us, start_us) - 1
        if self._only_grows:
            return self._capacities[first : first + 1]
        return self._capacities[first : bisect_left(self._times_us, end_of(start_us, duration_us))]

    def reserve(self, start_us: int, end_us: int, load: Load) -> int:
        """Reserve `load` for this time. Returns the number of steps that have changed."""
        first = self._split(start_us)
        last = len(self._capacities) if end_us >= NEVER_US else self._split(end_us)
        self._only_grows = self._only_grows and first == 0 and end_us >= NEVER_US
        for index in range(first, last):
            self._capacities[index] -= load
        return last - first


class Timeline:
    """The future free capacity of hosts and quotas, on which plans search for the earliest start. Each profile is made
    at its first use. The work is counted in the snapshot.

    Args:
        snapshot: What runs where.
        end_rule: When each occupant ends.
        quota_hosts: If given, searches also wait for capacity in the quotas, which the tasks on these hosts release.
    """

    def __init__(self, snapshot: Snapshot, end_rule: EndRule, quota_hosts: Sequence[Host] | None = None) -> None:
        self._snapshot = snapshot
        self._now_us = snapshot.now_us
        self._end_rule = end_rule
        self._quota_hosts = quota_hosts
        self._profiles: dict[Host, dict[Hashable, Profile]] = {}
        """The hosts' profiles so far. On a host with reservations or a claim, jobs see different profiles."""
        self._bookings: dict[Host, list[Booking]] = {}
        self._quotas: dict[QuotaAccount, Profile] = {}

    # -- profiles

    def profile(self, job: QueueEntry, host: Host) -> Profile:
        """Return the host's free capacity for the job."""
        claim = self._snapshot.view(host).claim
        closed_ports = host.closed_ports(job.preferences.port_owner)
        viewer = (None if host.is_plain else job.scopes, claim is not None and claim.job is job, closed_ports)
        profiles = self._profiles.setdefault(host, {})
        if viewer not in profiles:
            profiles[viewer] = self._make_profile(job, host)
        return profiles[viewer]

    def _make_profile(self, job: QueueEntry, host: Host) -> Profile:
        view = self._snapshot.view(host)
        self._snapshot.work += 1 + len(view.occupants)
        last_capacity = host.capacity(job)
        loads = [(occupant, self._snapshot.usable_load(job, host, occupant)) for occupant in view.occupants]
        claim = view.claim
        if claim is not None and claim.job is not job:
            loads.append((Occupant(claim.job, "claim", NOTHING, claim.load, self._now_us), claim.load))

        releases = []
        for occupant, load in loads:
            time_us = self._end_rule(host, occupant)
            if time_us >= NEVER_US:
                last_capacity -= load
            elif occupant.kind == "offer" and load.ports:
                # An offer has all of the host's free ports, and most of them come back at once.
                ports = Load(self._snapshot.state.kinds.zero, load.ports, load.port_count)
                releases.append(Release(self._now_us, ports, occupant))
                releases.append(Release(time_us, Load(load.vector, slots=load.slots), occupant))
            else:
                releases.append(Release(time_us, load, occupant))

        releases.sort(key=_TIME_OF)
        profile = Profile(self._now_us, last_capacity, releases)
        for booking in self._bookings.get(host, ()):
            profile.reserve(booking.start_us, booking.end_us, booking.hosts[host])
        return profile

    def _quota_profiles(self, job: QueueEntry) -> list[Profile]:
        if job.account is None or self._quota_hosts is None:
            return []

        # The cluster's own account matters only for what it keeps free, and that is kept for the roles that are owed.
        root, *roles = job.account.chain
        accounts = [account for account in roles if any(meter.limit < UNLIMITED for meter in account.meters)]
        accounts += job.account.allowances
        may_use_headroom = job.borrows_guarantees or any(account.is_owed() for account in roles)
        if any(meter.below for meter in root.meters) and not may_use_headroom:
            accounts.append(root)

        for account in accounts:
            if account not in self._quotas:
                self._quotas[account] = self._make_quota_profile(account, self._quota_hosts)
        return [self._quotas[account] for account in accounts]

    def _make_quota_profile(self, account: QuotaAccount, hosts: Sequence[Host]) -> Profile:
        is_root = not account.role
        free = [UNLIMITED for _ in self._snapshot.state.kinds.zero]
        for meter in account.meters:
            free[meter.resource_index] = meter.limit - (meter.load if is_root else meter.consumed)

        last_capacity = FreeCapacity(tuple(free))
        releases = []
        for host in hosts:
            occupants = self._snapshot.view(host).occupants
            self._snapshot.work += 1 + len(occupants)
            for occupant in occupants:
                charged = occupant.job.account
                if charged is None or (account not in charged.chain and account not in charged.allowances):
                    continue
                time_us = self._end_rule(host, occupant)
                if time_us < NEVER_US:
                    releases.append(Release(time_us, Load(occupant.load.vector), occupant))
                    last_capacity += releases[-1].load

        releases.sort(key=_TIME_OF)
        return Profile(self._now_us, last_capacity, releases)

    def _least(self, profile: Profile, start_us: int, duration_us: int) -> FreeCapacity:
        steps = profile.steps(start_us, duration_us)
        self._snapshot.work += 1 + len(steps) // 4
        return reduce(and_, steps)

    def free_capacity(self, search: Search, host: Host, start_us: int) -> FreeCapacity:
        """Return what the search could have of the host for all its time."""
        return self._least(self.profile(search.job, host), start_us, search.duration_us)

    def book(self, booking: Booking) -> None:
        """Take the booking's capacity from later searches."""
        quota_profiles = self._quota_profiles(booking.job)
        for host, load in booking.hosts.items():
            self._bookings.setdefault(host, []).append(booking)
            for profile in self._profiles.get(host, {}).values():
                self._snapshot.work += 1 + profile.reserve(booking.start_us, booking.end_us, load) // 4
            for profile in quota_profiles:
                self._snapshot.work += 1 + profile.reserve(booking.start_us, booking.end_us, Load(load.vector)) // 4

    # -- searches

    def peers_at(self, search: Search, time_us: int) -> dict[Need, Peers]:
        """Return, for each need with relations, the running tasks that have not ended by then."""
        found = {}
        for need in search.needs:
            if need.request.relations:
                found[need] = Peers(need.request, self._snapshot.state.peers_away(need.request))
                for host, end_us in self._peer_ends(search, need):
                    if end_us > time_us:
                        found[need].add(host.spec)
        return found

    def _peer_ends(self, search: Search, need: Need) -> list[tuple[Host, int]]:
        peers = self._snapshot.peers(search.job, need.request)
        self._snapshot.work += len(peers)
        return [(host, self._end_rule(host, task)) for host, task in peers]

    def _clock_us(self, time_us: int) -> int:
        """Convert a time on the timeline to one on the clock. A task without a time limit may end at any moment, so
        maintenance is judged as for a start now.
        """
        return time_us if time_us < SOMEDAY_US else self._now_us

    def _has_quota_capacity(self, search: Search, start_us: int) -> bool:
        profiles = self._quota_profiles(search.job)
        capacities = (self._least(profile, start_us, search.duration_us) for profile in profiles)
        return not any(capacity.shortfall(Load(search.size())) for capacity in capacities)

    def place_at(self, search: Search, start_us: int, hosts: Iterable[Host] | None = None) -> Placement:
        """Return where the search fits at this time, on `hosts` or else on any. Empty if it does not fit."""
        if not self._has_quota_capacity(search, start_us):
            return {}

        hosts = search.all_hosts() if hosts is None else hosts
        free_by_host = {host: self.free_capacity(search, host, start_us) for host in hosts}
        windows = {host: self._snapshot.view(host).windows for host in free_by_host}
        self._snapshot.work += len(free_by_host) * len(search.needs)

        # Tasks take first what is in use now, so that least stays idle meanwhile. But a single task whose time is not
        # known takes the emptiest host, or its plan would move on whenever a task ends there.
        is_single = len(search.needs) == 1 and search.needs[0].count == 1
        prefers_busy = start_us < SOMEDAY_US or not is_single
        busy = {}
        if prefers_busy and start_us > self._now_us:
            for host, capacity in free_by_host.items():
                free_now = self.profile(search.job, host).present.free
                busy[host] = replace(capacity, free=tuple(map(sub, capacity.free, free_now)))

        packing = Packing(free_by_host, self.peers_at(search, start_us), windows, self._clock_us(start_us))
        return packing.place(search, busy, emptiest_first=not prefers_busy)

    def earliest_start(self, search: Search, max_work: int = UNLIMITED) -> Booking | None:
        """Return the first start that delays no booking.

        None if the ends give no start, or if the snapshot's work passes `max_work` before one is found.
        """
        start_us = max(self._now_us, search.not_before_us)
        hosts = search.all_hosts()
        profiles = [*(self.profile(search.job, host) for host in hosts), *self._quota_profiles(search.job)]
        peer_ends_us = {end_us for need in search.needs for _, end_us in self._peer_ends(search, need)}
        peer_ends_us = set(sorted(end_us for end_us in peer_ends_us if start_us < end_us < NEVER_US)[:MAX_PEER_ENDS])

        # An event is a time and the index of a profile. The index -1 stands for the end of a peer.
        events = [(start_us, index) for index in range(len(profiles))]
        events += ((end_us, -1) for end_us in peer_ends_us)
        heapify(events)

        counts = _Counts(search, self.peers_at(search, start_us))
        failures = 0
        while events and self._snapshot.work < max_work:
            time_us, _ = events[0]
            last_us = time_us if time_us == start_us else time_us + SIMULTANEOUS_US
            changed: dict[int, None] = {}
            while events and events[0][0] <= last_us:
                time_us, index = heappop(events)
                changed[index] = None
                self._schedule_next(events, hosts, profiles, index, time_us)

            if -1 in changed:
                counts.peers = self.peers_at(search, time_us)
                changed = dict.fromkeys(range(len(hosts)))
            self._count_fitting_tasks(counts, (hosts[index] for index in changed if index < len(hosts)), time_us)

            # A host's free capacity can only shrink until its next event, so the counts tell when placing is worth a
            # try.
            may_try = failures < MAX_PLACEMENTS or not events
            if not (may_try and counts.suffice() and self._has_quota_capacity(search, time_us)):
                continue
            placement = self.place_at(search, time_us, counts.hosts_with_capacity())
            if placement:
                search.not_before_us = time_us
                return Booking(search.job, time_us, end_of(time_us, search.duration_us), placement)

            self._count_fitting_tasks(counts, counts.hosts_with_capacity(), time_us)
            failures += counts.suffice()
        return None

    def _schedule_next(
        self, events: list[tuple[int, int]], hosts: list[Host], profiles: list[Profile], index: int, time_us: int
    ) -> None:
        """Add the next time at which the free capacity of a profile may grow."""
        if index < 0:
            return
        next_us = profiles[index].next_step_us(time_us)
        if index < len(hosts):
            for window in self._snapshot.view(hosts[index]).windows:
                if time_us < window.end_us < next_us:
                    next_us = window.end_us
        if next_us < NEVER_US:
            heappush(events, (next_us, index))

    def _count_fitting_tasks(self, counts: _Counts, hosts: Iterable[Host], time_us: int) -> None:
        clock_us = self._clock_us(time_us)
        for host in hosts:
            capacity = self.free_capacity(counts.search, host, time_us)
            counts.update(host, capacity, self._snapshot.view(host).windows, clock_us)


class _Counts:
    """Counts of the tasks of each need that fit on each host, at the time that a search has reached."""

    def __init__(self, search: Search, peers: dict[Need, Peers]) -> None:
        self.search = search
        self.peers = peers
        self._counts = {need: dict.fromkeys(search.hosts[need], 0) for need in search.needs}
        self._totals = dict.fromkeys(search.needs, 0)
        self._with_capacity: dict[Host, None] = {}

    def update(self, host: Host, capacity: FreeCapacity, windows: Sequence[Window], clock_us: int) -> None:
        self._with_capacity.pop(host, None)
        for need, counts in self._counts.items():
            if host in counts:
                count = fit(need.request, host.spec, capacity, self.peers.get(need), windows, clock_us).count
                self._totals[need] += count - counts[host]
                counts[host] = count
                if count:
                    self._with_capacity[host] = None

    def suffice(self) -> bool:
        return all(total >= need.count for need, total in self._totals.items())

    def hosts_with_capacity(self) -> list[Host]:
        return list(self._with_capacity)


class Packing:
    """A best-fit packing of a search's tasks into given free capacities of hosts."""

    def __init__(
        self,
        free_by_host: Mapping[Host, FreeCapacity],
        peers: Mapping[Need, Peers] | None = None,
        windows: Mapping[Host, Sequence[Window]] | None = None,
        start_us: int = 0,
    ) -> None:
        self._capacities = free_by_host
        self._peers = peers or {}
        self._windows = windows or {}
        self._start_us = start_us

    def place(
        self, search: Search, preferred: Mapping[Host, FreeCapacity] | None = None, *, emptiest_first: bool = False
    ) -> Placement:
        """Return what the tasks take of each host; empty unless all fit. `preferred` parts of the capacities fill
        first."""
        placement: Placement = {}
        for need in search.needs:
            shape = need.request.shape
            hosts = [host for host in search.hosts[need] if host in self._capacities]
            hosts.sort(key=lambda host: host.fit_key(shape), reverse=emptiest_first)
            hosts.sort(key=lambda host: host.has_unneeded_gpus(shape))

            orders = orders_to_try(need.request, hosts, _SPEC_OF)
            tries = (self._add_need(need, order, placement, preferred or {}) for order in orders)
            placement = next(filter(None, tries), {})
            if not placement:
                break
        return placement

    def _add_need(
        self, need: Need, hosts: Sequence[Host], earlier: Placement, preferred: Mapping[Host, FreeCapacity]
    ) -> Placement:
        """Return the `earlier` placement together with the need's tasks; empty unless all of those fit."""
        request = need.request
        placement = dict(earlier)
        peers = None
        if request.relations:
            peers = self._peers[need].copy() if need in self._peers else Peers(request)

        missing = need.count
        used: set[Host] = set()
        for free_by_host in filter(None, (preferred, self._capacities)):
            for host in hosts:
                if host in used and request.demand.spread:
                    continue
                capacity = free_by_host[host] - placement[host] if host in placement else free_by_host[host]
                windows = self._windows.get(host, ())
                count = min(missing, fit(request, host.spec, capacity, peers, windows, self._start_us).count)
                if not count:
                    continue

                load = request.load_on(host.spec, self._capacities[host], count)
                placement[host] = placement[host] + load if host in placement else load
                used.add(host)
                if peers is not None:
                    peers.add(host.spec, count)
                missing -= count
                if not missing:
                    return placement
        return {}
