"""What hosts and quotas will have free, if every task runs until its time limit. One without a limit never ends.

Each estimated job takes the first gap that is long enough, as in conservative backfill. (Mu'alem and Feitelson,
"Utilization, predictability, workloads, and user runtime estimates", 2001)
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Callable, Iterable
from heapq import heapify, heappop, heappush
from operator import add, sub

import msgspec

from ...protocol.durations import MAX_DURATION_MS
from ...protocol.messages.values import Demand
from .host import Host
from .plans import NEVER_US, Occupant
from .queue.nodes import QueueEntry
from .queue.quota_book import UNLIMITED, Account
from .state import SchedulingState
from .vectors import Vector, contains, count_fitting

HORIZON_US = MAX_DURATION_MS * 1_000
"""No start is looked for beyond this. Absurd limits would add up to dates that jobs cannot show."""
Places = dict[Host, Vector]
"""What a start takes of each host."""


class Need(msgspec.Struct, eq=False):
    """Tasks of one size that start together, and the hosts that meet their constraints."""

    demand: Demand
    shape: Vector
    count: int
    hosts: list[Host]

    def shape_on(self, host: Host) -> Vector:
        return host.whole(self.shape) if self.demand.exclusive else self.shape

    def fitting(self, host: Host, free: Vector) -> int:
        return count_fitting(free, self.shape_on(host), 1 if self.demand.spread else self.count)


class Request(msgspec.Struct, eq=False):
    """A gang, or one task. Jobs that need the same share one; `job` is the first of them."""

    job: QueueEntry
    needs: list[Need]
    time_limit_us: int
    not_before_us: int = 0
    """Bookings only take room away, so each search continues where the last has ended."""

    def size(self) -> Vector:
        sizes = ([need.count * amount for amount in need.shape] for need in self.needs)
        return tuple(map(sum, zip(*sizes, strict=True)))

    def hosts(self) -> list[Host]:
        """The suitable hosts that take tasks."""
        return list(dict.fromkeys(host for need in self.needs for host in need.hosts if host.active))

    def place(self, free_on: Callable[[Host], Vector]) -> Places:
        """First fit; empty unless all tasks fit."""
        places: Places = {}
        for need in self.needs:
            missing = need.count
            for host in need.hosts:
                taken = places.get(host) or (0,) * len(need.shape)
                left = tuple(map(sub, free_on(host), taken))
                count = min(missing, need.fitting(host, left))
                if count:
                    places[host] = tuple(map(add, taken, (count * amount for amount in need.shape_on(host))))
                    missing -= count
                if not missing:
                    break
            if missing:
                return {}
        return places


class Booking(msgspec.Struct):
    """An expected start."""

    job: QueueEntry
    start_us: int
    end_us: int
    places: Places
    is_planned: bool = False


def end_of(start_us: int, time_limit_us: int) -> int:
    """When a task ends at the latest."""
    return start_us + time_limit_us if time_limit_us else NEVER_US


class Profile:
    """Free resources as a step function of time."""

    def __init__(self, now_us: int, free: Vector, releases: Iterable[tuple[int, Vector]]) -> None:
        self.times_us = [now_us]
        self._free = [free]
        for time_us, vector in sorted(releases):
            if time_us < NEVER_US:
                last = self.split(max(time_us, now_us + 1))  # a task in its grace period is past its limit
                self._free[last] = tuple(map(add, self._free[last], vector))

    def split(self, time_us: int) -> int:
        """Return the index of the step that begins at this time, which is not in the past."""
        index = bisect_left(self.times_us, time_us)
        if index == len(self.times_us) or self.times_us[index] != time_us:
            self.times_us.insert(index, time_us)
            self._free.insert(index, self._free[index - 1])
        return index

    def next_step_us(self, time_us: int) -> int:
        index = bisect_right(self.times_us, time_us)
        return self.times_us[index] if index < len(self.times_us) else NEVER_US

    def steps(self, start_us: int, end_us: int) -> list[Vector]:
        return self._free[bisect_right(self.times_us, start_us) - 1 : bisect_left(self.times_us, end_us)]

    def take(self, start_us: int, end_us: int, vector: Vector) -> int:
        """Returns the number of steps that have changed."""
        changed = range(self.split(start_us), self.split(end_us))
        for index in changed:
            self._free[index] = tuple(map(sub, self._free[index], vector))
        return len(changed)


class Availability:
    """The profiles of hosts and quotas, each made at its first use."""

    def __init__(self, state: SchedulingState, now_us: int) -> None:
        self._state = state
        self._now_us = now_us
        self._occupants: dict[Host, list[Occupant]] = {}
        self._hosts: dict[Host, Profile] = {}
        self._quotas: dict[Account, Profile] = {}
        self.work = 0
        """The hosts, tasks and steps that were examined. Cheap steps count as a fraction."""

    def occupants(self, host: Host) -> list[Occupant]:
        if host not in self._occupants:
            self._occupants[host] = list(self._state.facts.occupants(host.agent_id))
        self.work += 1 + len(self._occupants[host])
        return self._occupants[host]

    def _release_of(self, occupant: Occupant) -> tuple[int, Vector]:
        return end_of(occupant.since_us, occupant.time_limit_us), self._state.kinds.vector(occupant.resources)

    def _host_profile(self, host: Host) -> Profile:
        if host not in self._hosts:
            releases = [self._release_of(occupant) for occupant in self.occupants(host)]
            free = host.total_vector
            for _, vector in releases:
                free = tuple(map(sub, free, vector))

            window = self._state.facts.window(host.agent_id)
            if window is not None:
                releases.append((window.end_us, self._state.kinds.zero))
            self._hosts[host] = Profile(self._now_us, free, releases)
        return self._hosts[host]

    def _quota_profiles(self, job: QueueEntry) -> list[Profile]:
        if job.account is None:
            return []

        # The cluster's own account matters only for what it keeps free, and that is kept for the roles that are owed.
        root, *roles = job.account.chain
        accounts = [account for account in roles if any(meter.limit < UNLIMITED for meter in account.meters)]
        may_use_headroom = job.borrows_guarantees or any(account.is_owed() for account in roles)
        if any(meter.below for meter in root.meters) and not may_use_headroom:
            accounts.append(root)
        return [self._quota_profile(account, is_root=account is root) for account in accounts]

    def _quota_profile(self, account: Account, *, is_root: bool) -> Profile:
        if account not in self._quotas:
            free = [UNLIMITED for _ in self._state.kinds.zero]
            for meter in account.meters:
                free[meter.resource_index] = meter.limit - (meter.load if is_root else meter.consumed)

            releases = [
                self._release_of(occupant)
                for host in self._state.hosts.values()
                for occupant in self.occupants(host)
                if occupant.job.account is not None and account in occupant.job.account.chain
            ]
            self._quotas[account] = Profile(self._now_us, tuple(free), releases)
        return self._quotas[account]

    def _least(self, profile: Profile, start_us: int, time_limit_us: int) -> Vector:
        steps = profile.steps(start_us, end_of(start_us, time_limit_us))
        self.work += 1 + len(steps) // 16
        return tuple(max(0, min(amounts)) for amounts in zip(*steps, strict=True))

    def free(self, request: Request, host: Host, start_us: int) -> Vector:
        """What the request could have of the host for all its time, if there were no maintenance."""
        if not host.active:
            return self._state.kinds.zero

        free = self._least(self._host_profile(host), start_us, request.time_limit_us)
        if host.is_plain:
            return free
        _, offerable = host.offerable(request.job)
        reserved_for_others = map(sub, host.free_vector, offerable)
        return tuple(map(sub, free, reserved_for_others))

    def usable(self, request: Request, host: Host, start_us: int) -> Vector:
        """Like `free`, but nothing if the request would run into the host's maintenance."""
        window = self._state.facts.window(host.agent_id)
        if window is not None:
            closes_us = window.closes_us(request.job)
            if request.time_limit_us:  # which may be shorter than the job's
                closes_us = window.start_us - request.time_limit_us
            if closes_us <= start_us < window.end_us:
                return self._state.kinds.zero
        return self.free(request, host, start_us)

    def place_at(self, request: Request, start_us: int) -> Places:
        """Where the request fits at this time, within its quotas; empty if it does not."""
        for profile in self._quota_profiles(request.job):
            if not contains(self._least(profile, start_us, request.time_limit_us), request.size()):
                return {}
        return request.place(lambda host: self.usable(request, host, start_us))

    def find_start(self, job: QueueEntry, request: Request, max_work: int) -> Booking | None:
        """Return the first start that delays no booking; None if the limits give none, or `work` passes `max_work`."""
        hosts = request.hosts()
        profiles = [*map(self._host_profile, hosts), *self._quota_profiles(job)]
        events = [(max(self._now_us, request.not_before_us), index) for index in range(len(profiles))]
        heapify(events)

        # A host's room can only shrink until its next step, so the sum tells when placing is worth a try.
        need = request.needs[0]
        room = [0 for _ in hosts]
        total_room = 0
        while events and events[0][0] < self._now_us + HORIZON_US and self.work < max_work:
            time_us, index = heappop(events)
            heappush(events, (profiles[index].next_step_us(time_us), index))
            self.work += 1
            if index < len(hosts):
                total_room -= room[index]
                room[index] = need.fitting(hosts[index], self.usable(request, hosts[index], time_us))
                total_room += room[index]

            next_us, _ = events[0]
            if total_room >= need.count and next_us > time_us:  # all that changes at this time has been counted
                request.not_before_us = time_us
                places = self.place_at(request, time_us)
                if places:
                    return Booking(job, time_us, end_of(time_us, request.time_limit_us), places)
        return None

    def book(self, booking: Booking) -> None:
        """Take the room from later searches."""
        for host, size in booking.places.items():
            for profile in (self._host_profile(host), *self._quota_profiles(booking.job)):
                self.work += 1 + profile.take(booking.start_us, booking.end_us, size) // 4
