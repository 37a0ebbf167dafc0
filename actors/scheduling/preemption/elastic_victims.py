"""Plans which elastic tasks yield, by the rules in allocator/elastic.py. Pure: a plan changes nothing."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable, Sequence
from functools import cached_property
from operator import add, neg

from ....protocol.ids import is_sidecar
from ....protocol.messages.values import Demand
from ....protocol.task_state import TaskState
from ...sharing.host_facts import running_since_us
from ...tables.entries import TaskEntry
from ...tables.term_tables import TermTables
from ..elastic import next_size, owners_of
from ..offers.backfill import binds
from ..queue.nodes import Group, QueueEntry
from ..queue.quota_book import Meter
from ..state import SchedulingState
from ..vectors import Vector
from .victims import Holding, Need, Site, VictimPlanner, is_ending


class ElasticTasks:
    """Reads the master's tables for one pass."""

    def __init__(self, tables: TermTables, state: SchedulingState, now_us: int) -> None:
        self._tables = tables
        self._state = state
        self.now_us = now_us
        self._minimums: dict[QueueEntry, set[TaskEntry]] = {}

    def includes(self, holding: Holding) -> bool:
        """Whether this is a task of a preemptible framework, and not of its minimum."""
        job = holding.job
        if not job.is_elastic or not isinstance(holding.subject, TaskEntry):
            return False
        if job.preferences.is_service and is_sidecar(holding.subject.task_id):  # it reads the number to scale by
            return False

        if job not in self._minimums:
            self._minimums[job] = self._minimum_of(job)
        return holding.subject not in self._minimums[job]

    def _minimum_of(self, job: QueueEntry) -> set[TaskEntry]:
        """The oldest of its tasks that work."""
        if not job.preferences.min_tasks:
            return set()

        cluster = self._tables.cluster
        tasks = cluster.frameworks[job.framework_id].tasks.values()
        held = (task for task in tasks if task.held and task.role == job.role and not is_sidecar(task.task_id))
        staying = [task for task in held if not is_ending(cluster.agents[task.agent_id], task)]
        staying.sort(key=running_since_us)
        staying.sort(key=lambda task: task.state is not TaskState.RUNNING or task.healthy is False)
        return set(staying[: job.preferences.min_tasks])

    def has_min_age(self, holding: Holding) -> bool:
        assert isinstance(holding.subject, TaskEntry)
        age_us = self.now_us - running_since_us(holding.subject)
        return age_us >= self._tables.settings.preemption_min_age_ms * 1_000

    @cached_property
    def holders(self) -> list[QueueEntry]:
        """The jobs that may have elastic tasks."""
        return [job for job in self._state.preemptible_jobs() if job.is_elastic and job.holds]

    @cached_property
    def offered(self) -> dict[Group, Vector]:
        """What each role and user has in unanswered offers."""
        state = self._state
        amounts: dict[Group, Vector] = {}
        for outstanding in self._tables.outstanding.all():
            job = state.frameworks[outstanding.framework_id].jobs[outstanding.offer.role]
            _add_to_owners(amounts, job, state.kinds.vector(outstanding.offer.resources))
        return amounts


def _add_to_owners(amounts: dict[Group, Vector], job: QueueEntry, vector: Vector) -> None:
    for owner in owners_of(job):
        if owner in amounts:
            amounts[owner] = tuple(map(add, amounts[owner], vector))
        else:
            amounts[owner] = vector


class ElasticPlanner(VictimPlanner):
    """Takes only elastic tasks: for a guarantee or a priority at once, and for fair share after their minimum age."""

    respects_planned_starts = True

    def __init__(
        self, state: SchedulingState, job: QueueEntry, offered: Callable[[Meter], int], tasks: ElasticTasks
    ) -> None:
        super().__init__(state, job, offered)
        self._tasks = tasks
        self.has_spared_young_tasks = False
        self._owners = owners_of(job)
        self._changes: dict[Group, Vector] = {}
        """What the victims, and the claims of other plans, will change in the holdings of roles and users."""
        self._shape = state.kinds.zero
        """That of the task that is being placed."""

    def plan(
        self,
        needs: Sequence[Need],
        sites: Sequence[Site],
        room_on: Callable[[Demand, Site], int],
        underway: Iterable[tuple[QueueEntry, Vector]],
    ) -> int:
        changes = list(underway)
        for job, vector in changes:
            _add_to_owners(self._changes, job, vector)

        for site in sites:
            site.holdings = list(filter(self._tasks.includes, site.holdings))
            self._respect_planned_starts(site)
        return super().plan(needs, sites, room_on, changes)

    def recall(self, sites: Iterable[Site], most: int) -> list[tuple[Site, Holding]]:
        """Return the tasks that must end for all idle guarantees to be free."""
        assert self._state.book is not None
        meters = self._state.book.root.meters

        def overdraft() -> int:
            return sum(max(0, meter.load - meter.limit) for meter in meters)

        victims: list[tuple[Site, Holding]] = []
        if not overdraft():
            return victims

        elastic = ((site, holding) for site in sites for holding in site.holdings if self._tasks.includes(holding))
        for site, holding in elastic:
            before = overdraft()
            if not before or len(victims) == most:
                break

            self._free(site, [holding], 1)
            if overdraft() < before:
                victims.append((site, holding))
            else:
                self._free(site, [holding], -1)

        self._take_back(0)
        return victims

    def _respect_planned_starts(self, site: Site) -> None:
        """A firm plan counts on what is free and on the ends of batches, but never on a service's room."""
        state = self._state
        plans = (state.plans[other] for other in state.firm if other in state.plans and not other.is_elastic)
        for plan in plans:
            if site.host in plan.hosts and binds(plan, self._job, self._tasks.now_us):
                site.free = tuple(max(0, amount) for amount in map(min, site.free, plan.spare[site.host]))
                site.reserved = tuple(map(min, site.reserved, site.free))
                site.holdings = [holding for holding in site.holdings if _runs_until_stopped(holding.job)]

    def evictable(self, shape: Vector, holders: Iterable[QueueEntry]) -> list[QueueEntry]:
        self._level = self._guaranteeing(shape)
        self._shape = shape
        elastic = (holder for holder in holders if holder.is_elastic and holder is not self._job)
        return [holder for holder in elastic if self._is_victim(holder) or self._is_richer(holder)]

    def _place_all(self, need: Need, sites: Sequence[Site], room_on: Callable[[Demand, Site], int]) -> int:
        room = {site: room_on(need.demand, site) for site in sites if not site.is_unwanted}
        placed = 0

        def place_on(site: Site, *, with_victims: bool) -> bool:
            nonlocal placed
            self._shape = need.shape_on(site)
            if placed == need.count or room[site] <= 0 or not self._place(site, self._shape, with_victims):
                return False
            placed += 1
            room[site] -= 1
            return True

        def fill_free_room(site: Site) -> None:
            while place_on(site, with_victims=False):
                pass

        # First the room that is free, or soon will be: an earlier leader may have made it for this very job.
        for site in room:
            fill_free_room(site)
        for site in room:
            running = [holding for holding in site.holdings if not holding.is_ending]
            site.holdings = [holding for holding in site.holdings if holding.is_ending]
            while site.holdings and place_on(site, with_victims=True):
                fill_free_room(site)
            site.holdings += running

        # Then from whoever holds most, a task at a time. Otherwise the first to yield would take from the next.
        sites_of = _sites_by_holder(room)
        while sites_of and placed < need.count:
            richest = max(sites_of, key=self._rank)
            site = sites_of[richest][0]
            if _put_first(site, richest) and place_on(site, with_victims=True):
                fill_free_room(site)  # a large victim makes room for several tasks
            else:
                sites_of[richest].popleft()
            if not sites_of[richest]:
                del sites_of[richest]
        return placed

    def _rank(self, holder: QueueEntry) -> tuple[list[int], int]:
        """The highest yields first."""
        return [self._held_share(owner) for owner in owners_of(holder)], -holder.preferences.priority

    def _next_victims(
        self, holdings: list[Holding], start: int, lacking: list[int], at_most: int
    ) -> tuple[list[Holding], int]:
        """One at a time, since each changes the shares."""
        for index in range(start, len(holdings)):
            holding = holdings[index]
            if any(holding.usable[place] for place in lacking) and self._must_yield(holding):
                return [holding], index + 1
        return [], start

    def _must_yield(self, holding: Holding) -> bool:
        if self._is_victim(holding.job, by_use=True):
            return True
        if not self._is_richer(holding.job) or self._is_within_guarantee(holding):
            return False
        if holding.is_ending or self._tasks.has_min_age(holding):
            return True

        self.has_spared_young_tasks = True
        return False

    def _is_richer(self, holder: QueueEntry) -> bool:
        job = self._job
        if self._state.outranks(holder, job):  # it would take the room back
            return False

        if job.pending is not None and job.pending.is_gang:
            gain = next_size(job)
        else:
            gain = tuple(map(add, self._planned, self._shape))

        for own, other in zip(self._owners, owners_of(holder), strict=False):
            if own is not other:
                return self._share(own, gain) < self._held_share(other)
        return False

    def _is_within_guarantee(self, holding: Holding) -> bool:
        """Whether a role would fall below a guarantee that the job does not share."""
        own = self._job.account
        other = holding.job.account
        if own is None or other is None:
            return False

        def is_needed(meter: Meter) -> bool:
            used = meter.consumed - self._offered(meter) - self._promised[meter]
            return used - holding.unreserved[meter.resource_index] < meter.guarantee

        for account in other.chain:
            meters = [meter for meter in account.guaranteed if holding.unreserved[meter.resource_index]]
            if meters and account not in own.chain and all(map(is_needed, meters)):
                return True
        return False

    def _held_share(self, owner: Group) -> int:
        """Without offers, which may be of whole hosts and come back unused."""
        return self._share(owner, map(neg, self._tasks.offered.get(owner, self._state.kinds.zero)))

    def _share(self, owner: Group, more: Iterable[int]) -> int:
        amounts = map(add, owner.amounts, self._changes.get(owner, self._state.kinds.zero))
        return self._state.tree.present_share(owner, map(add, amounts, more))

    def _free(self, site: Site, holdings: Sequence[Holding], sign: int) -> None:
        super()._free(site, holdings, sign)
        for holding in holdings:
            _add_to_owners(self._changes, holding.job, tuple(-sign * amount for amount in holding.usable))


def _runs_until_stopped(job: QueueEntry) -> bool:
    return job.preferences.is_service and not job.preferences.driver


def _sites_by_holder(sites: Iterable[Site]) -> dict[QueueEntry, deque[Site]]:
    """For each holder its sites, that with its youngest task first."""
    tasks = [
        (running_since_us(holding.subject), holding.job, site)
        for site in sites
        for holding in site.holdings
        if isinstance(holding.subject, TaskEntry)
    ]
    found: dict[QueueEntry, dict[Site, None]] = {}
    for _, holder, site in sorted(tasks, key=lambda task: -task[0]):
        found.setdefault(holder, {})[site] = None
    return {holder: deque(own) for holder, own in found.items()}


def _put_first(site: Site, holder: QueueEntry) -> bool:
    """Let the holder's tasks be chosen first, after those that are ending. Returns whether it has any left there."""
    site.holdings.sort(key=lambda holding: (not holding.is_ending, holding.job is not holder))
    return any(holding.job is holder for holding in site.holdings)
