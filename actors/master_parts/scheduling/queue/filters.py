"""Offer filters: an agent that a framework declined is not offered to it for a time, unless it has more to offer.

A filter belongs to a framework in a role and to an agent. It blocks offers that are a subset of the declined resources.
(Mesos: `RefusedOfferFilter` in src/master/allocator/mesos/hierarchical.cpp)
"""

import heapq
from collections import deque
from collections.abc import Iterable, Iterator

from mesos_actor.actors.master_parts.scheduling.queue.nodes import Filter, QueueEntry
from mesos_actor.protocol.ids import AgentId, FrameworkId
from mesos_actor.protocol.resources.bundle import Resources

MAX_FILTERS_PER_FRAMEWORK = 200_000
"""The most offer filters of one framework: twice the master's limit on agents. Beyond it the framework's oldest filter
is dropped, so that offer returns.
"""
MAX_FILTERS_PER_AGENT = 4
"""The most offer filters per framework, role and agent; beyond it the oldest filter is dropped."""

_SLACK = 64
"""The margin by which dropped filters may outnumber the live ones before a queue is swept."""


class FilterBook:
    """An index of all live offer filters: by job and agent (in `QueueEntry.filters`), by age for each framework, and by
    expiry.
    """

    def __init__(self, max_per_framework: int = MAX_FILTERS_PER_FRAMEWORK) -> None:
        self._max_per_framework = max_per_framework
        self._expiries: list[tuple[int, int, Filter]] = []
        """A heap of (until, number, filter). Dropped filters stay until they are popped or swept."""
        self._ages: dict[FrameworkId, deque[Filter]] = {}
        """Filters by framework, oldest first. Dropped filters stay until they are popped or swept."""
        self._alive: dict[FrameworkId, int] = {}
        """The number of live filters, for each framework that has any."""
        self._jobs_on: dict[AgentId, dict[QueueEntry, None]] = {}
        """The jobs that have a live filter, for each agent that has any."""
        self._all_alive = 0
        self._number = 0

    def add(self, job: QueueEntry, agent: AgentId, resources: Resources, until_us: int) -> None:
        """Add a filter: `job` declines `resources` on `agent` until `until_us`."""
        there = job.filters.get(agent, [])
        for old in [f for f in there if f.until_us <= until_us and resources.contains(f.resources)]:
            self._drop(old)
        if len(there) >= MAX_FILTERS_PER_AGENT:
            self._drop(there[0])
        name = job.framework_id
        ages = self._ages.setdefault(name, deque())
        while self._alive.get(name, 0) >= self._max_per_framework:
            oldest = ages.popleft()
            if not oldest.is_dropped:
                self._drop(oldest)
        made = Filter(job, agent, resources, until_us)
        job.filters.setdefault(agent, []).append(made)
        self._jobs_on.setdefault(agent, {})[job] = None
        self._ages.setdefault(name, ages).append(made)
        self._number += 1
        heapq.heappush(self._expiries, (until_us, self._number, made))
        self._alive[name] = self._alive.get(name, 0) + 1
        self._all_alive += 1
        self._sweep(name)

    def drop_job(self, job: QueueEntry) -> None:
        """Drop all filters of a job that has revived or was removed."""
        for filters in list(job.filters.values()):
            for offer_filter in list(filters):
                self._drop(offer_filter)

    def drop_agent(self, agent: AgentId) -> None:
        """Drop all filters for an agent that has changed or was removed."""
        for job in list(self._jobs_on.get(agent, ())):
            self.drop_job_on(job, agent)

    def drop_job_on(self, job: QueueEntry, agent: AgentId) -> None:
        """Drop the filters of one job for one agent."""
        for offer_filter in list(job.filters.get(agent, ())):
            self._drop(offer_filter)

    def expire(self, now_us: int) -> Iterator[AgentId]:
        """Drop the filters that expire at or before `now_us`, and yield their agents."""
        heap = self._expiries
        while heap and heap[0][0] <= now_us:
            offer_filter = heapq.heappop(heap)[2]
            if not offer_filter.is_dropped:
                self._drop(offer_filter)
                yield offer_filter.agent

    def next_expiry_us(self) -> int | None:
        """When the next live filter expires; None if there is none."""
        heap = self._expiries
        while heap and heap[0][2].is_dropped:
            heapq.heappop(heap)
        return heap[0][0] if heap else None

    def __len__(self) -> int:
        return self._all_alive

    def check(self, jobs: Iterable[QueueEntry]) -> None:
        """Check that every live filter is indexed correctly and counted once."""
        found: dict[FrameworkId, int] = {}
        for job in jobs:
            for agent, filters in job.filters.items():
                assert filters, f"{job.framework_id} has an empty list of filters on {agent}"
                assert len(filters) <= MAX_FILTERS_PER_AGENT
                assert job in self._jobs_on[agent]
                assert all(f.agent == agent and f.job is job for f in filters)
                found[job.framework_id] = found.get(job.framework_id, 0) + len(filters)
        assert all(agent in job.filters for agent, holders in self._jobs_on.items() for job in holders)
        assert found == self._alive, f"filters counted {self._alive}, found {found}"
        assert sum(found.values()) == self._all_alive
        assert sum(not f.is_dropped for _, _, f in self._expiries) == self._all_alive
        for name, ages in self._ages.items():
            assert sum(not f.is_dropped for f in ages) == self._alive.get(name, 0)
        assert self._ages.keys() == self._alive.keys()

    def _drop(self, offer_filter: Filter) -> None:
        job = offer_filter.job
        assert not offer_filter.is_dropped, "a filter is dropped once"
        offer_filter.is_dropped = True
        filters = job.filters[offer_filter.agent]
        filters.remove(offer_filter)
        if not filters:
            del job.filters[offer_filter.agent]
            del self._jobs_on[offer_filter.agent][job]
            if not self._jobs_on[offer_filter.agent]:
                del self._jobs_on[offer_filter.agent]
        job.all_filtered_at = -1
        name = job.framework_id
        self._all_alive -= 1
        self._alive[name] -= 1
        if not self._alive[name]:
            del self._alive[name], self._ages[name]

    def _sweep(self, name: FrameworkId) -> None:
        """Remove dropped filters from the queues once they are the majority."""
        ages = self._ages[name]
        if len(ages) > 2 * self._alive[name] + _SLACK:
            self._ages[name] = deque(f for f in ages if not f.is_dropped)
        if len(self._expiries) > 2 * self._all_alive + _SLACK:
            self._expiries = [entry for entry in self._expiries if not entry[2].is_dropped]
            heapq.heapify(self._expiries)
