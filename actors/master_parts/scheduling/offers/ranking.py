"""The order in which hosts get the tasks of a demand that spreads, has relations, or prefers some hosts.

Each task bears on the next, so the order changes with every offer. (Nomad: spread and affinity scores; Kubernetes:
topology spread)
"""

from __future__ import annotations

import heapq
from collections import Counter
from collections.abc import Callable, Iterator
from functools import cached_property

from mesos_actor.actors.constraints import Operator, count_allowed
from mesos_actor.actors.master_parts.scheduling.host import Host
from mesos_actor.actors.master_parts.scheduling.request import HostSpec, Peers, ResourceRequest

_Heap = list[tuple[int, int, Host]]
"""Hosts that differ only in their own tasks, each with the score of those and its place in the given order."""


class HostRanking:
    """The hosts for one demand in one run, best first. `list_hosts` returns them in the order that breaks ties, each
    with a tier. A lower tier goes first, wherever the other tasks run.
    """

    def __init__(
        self, request: ResourceRequest, preferred: Counter[Host], list_hosts: Callable[[], list[tuple[int, Host]]]
    ) -> None:
        self.peers = Peers(request)
        self.preferred = preferred
        """How many more tasks each host gets before any other host is tried."""
        self._work = 0
        self._tiers: dict[Host, int] = {}
        self._list_hosts = list_hosts
        self._spreads = request.demand.spread
        self._groupings = [rule for rule in request.relations if rule.operator is Operator.GROUP_BY]
        self._on_host = Counter[str]()
        self._in_zone = Counter[str | None]()

    def add(self, host: HostSpec, count: int) -> None:
        """Count so many tasks on the host."""
        self.peers.add(host, count)
        self._on_host[host.site["agent"]] += count
        self._in_zone[host.site.get("zone")] += count

    def take_work(self) -> int:
        """Return how many heaps were compared since the last call."""
        work = self._work
        self._work = 0
        return work

    def has_share(self, host: Host, missing: int, further_hosts: int) -> bool:
        """Whether the host has its even share of all tasks already, if so many further hosts were to get some."""
        hosts = max(len(self._tiers), len(self._on_host)) + further_hosts
        return self._on_host[host.agent_id] * hosts >= self._on_host.total() + missing

    def best_first(self, missing: int, further_hosts: int) -> Iterator[tuple[Host, int]]:
        """Yield each host with the most tasks that it is to get at once. Stop at the first that takes any: those that
        were passed over are dropped, because free capacity only shrinks during a run.
        """
        for host, count in list(self.preferred.items()):
            if count > 0:
                yield host, count
            del self.preferred[host]

        while heap := min(filter(self._is_open, self._heaps), key=self._rank, default=None):
            self._work += len(self._heaps)
            yield heap[0][2], self._step(missing, further_hosts)
            heapq.heappop(heap)

    def _step(self, missing: int, further_hosts: int) -> int:
        """Steps shrink as the tasks run out, so that a large job needs few of them, and still ends up even."""
        if self._groupings:
            return 1
        return max(1, missing // (self._host_count + further_hosts)) if self._spreads else missing

    @property
    def _host_count(self) -> int:
        return sum(map(len, self._heaps))

    @cached_property
    def _heaps(self) -> list[_Heap]:
        heaps: dict[tuple[object, ...], _Heap] = {}
        for place, (tier, host) in enumerate(self._list_hosts()):
            site = host.spec.site
            key = (tier, site.get("zone"), *(site.get(rule.name) for rule in self._groupings))
            heaps.setdefault(key, []).append((self._score(host), place, host))
            self._tiers[host] = tier
        for heap in heaps.values():
            heapq.heapify(heap)
        return list(heaps.values())

    def _score(self, host: Host) -> int:
        tasks = self._on_host[host.agent_id]
        return tasks if self._spreads else -tasks

    def _is_open(self, heap: _Heap) -> bool:
        """Bring the heap's best host to its top, and return whether GROUP_BY allows a task there now."""
        while heap and heap[0][0] != (score := self._score(heap[0][2])):
            heapq.heapreplace(heap, (score, *heap[0][1:]))
        counts = self.peers.counts
        return bool(heap) and all(
            count_allowed(rule, heap[0][2].spec.site, counts[rule.name]) > 0 for rule in self._groupings
        )

    def _rank(self, heap: _Heap) -> tuple[int, ...]:
        score, place, host = heap[0]
        site = host.spec.site
        in_groups = (self.peers.counts[rule.name][site[rule.name]] for rule in self._groupings)
        in_zone = self._in_zone[site.get("zone")] if self._spreads else 0
        return (*in_groups, self._tiers[host], in_zone, score, place)
