"""The order in which hosts get the tasks of a demand that spreads, has relations, or prefers some hosts.

Each task bears on the next, so the order changes with every offer. (Nomad: spread and affinity scores; Kubernetes:
topology spread)
"""

import heapq
from collections import Counter
from collections.abc import Callable, Iterator
from functools import cached_property

from mesos_actor.actors.constraints import Constraint, Operator, count_allowed
from mesos_actor.actors.master_parts.scheduling.host import Host
from mesos_actor.actors.master_parts.scheduling.request import HostSpec, Peers, ResourceRequest

type _Domain = list[tuple[int, int, Host]]
"""A heap of the hosts that differ only in their own tasks, each with the score of those and its place among equals."""
type _Rank = tuple[int, ...]


class HostRanking:
    """The hosts for one demand in one run, best first. `list_hosts` returns them in the order that breaks ties, each
    with a tier. A lower tier goes first, wherever the other tasks run.

    Scores are brought up to date only when they reach the top of their heap, so a task costs about the same among many
    hosts and racks.
    """

    def __init__(
        self, request: ResourceRequest, preferred: Counter[Host], list_hosts: Callable[[], list[tuple[int, Host]]]
    ) -> None:
        self.peers = Peers(request)
        self.preferred = preferred
        """How many more tasks each host gets before any other host is tried."""
        self._lookups = 0
        self._tiers: dict[Host, int] = {}
        self._dropped = 0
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

    def take_lookups(self) -> int:
        """Return how many counts were read since the last call."""
        lookups = self._lookups
        self._lookups = 0
        return lookups

    def has_share(self, host: Host, missing: int, further_hosts: int) -> bool:
        """Whether the host has its even share of all tasks already, if so many further hosts were to get some."""
        hosts = max(len(self._tiers), len(self._on_host)) + further_hosts
        return self._on_host[host.agent_id] * hosts >= self._on_host.total() + missing

    def best_first(self, missing: int, further_hosts: int) -> Iterator[tuple[Host, int]]:
        """Yield each host with the most tasks that it is to get at once. Stop at the first that takes any: those that
        were passed over are dropped, because free capacity only shrinks during a run.
        """
        while self.preferred:
            host, count = next(iter(self.preferred.items()))
            if count > 0:
                yield host, count
            del self.preferred[host]

        verdicts: dict[tuple[Constraint, int], bool] = {}
        while domain := self._best_domain(verdicts):
            yield domain[0][2], self._step(missing, further_hosts)
            heapq.heappop(domain)
            self._dropped += 1

    def _step(self, missing: int, further_hosts: int) -> int:
        """Steps shrink as the tasks run out, so that a large job needs few of them, and still ends up even."""
        if self._groupings:
            return 1
        return max(1, missing // (len(self._tiers) - self._dropped + further_hosts)) if self._spreads else missing

    @cached_property
    def _domains(self) -> list[tuple[_Rank, _Domain]]:
        domains: dict[tuple[object, ...], _Domain] = {}
        for place, (tier, host) in enumerate(self._list_hosts()):
            site = host.spec.site
            if any(rule.name not in site for rule in self._groupings):
                continue  # the hosts are filtered only by the constraints that have been checked
            key = (tier, site.get("zone"), *(site[rule.name] for rule in self._groupings))
            domains.setdefault(key, []).append((self._score(host), place, host))
            self._tiers[host] = tier
        for domain in domains.values():
            heapq.heapify(domain)
        return sorted((self._rank(domain), domain) for domain in domains.values())

    def _best_domain(self, verdicts: dict[tuple[Constraint, int], bool]) -> _Domain:
        """Return the best domain in which GROUP_BY allows a task now; empty if there is none."""
        domains = self._domains
        closed = []
        while domains:
            rank, domain = domains[0]
            if not domain:
                heapq.heappop(domains)
            elif rank != (current := self._rank(domain)):
                heapq.heapreplace(domains, (current, domain))
            elif all(self._allows(rule, domain[0][2], verdicts) for rule in self._groupings):
                break
            else:
                closed.append(heapq.heappop(domains))

        best = domains[0][1] if domains else []
        for entry in closed:
            heapq.heappush(domains, entry)
        return best

    def _allows(self, grouping: Constraint, host: Host, verdicts: dict[tuple[Constraint, int], bool]) -> bool:
        """`verdicts` has the answers so far, which are the same for all values that have equally many tasks."""
        counts = self.peers.counts[grouping.name]
        key = grouping, counts[host.spec.site[grouping.name]]
        if key not in verdicts:
            verdicts[key] = count_allowed(grouping, host.spec.site, counts) > 0
            self._lookups += len(counts) // 4
        return verdicts[key]

    def _score(self, host: Host) -> int:
        tasks = self._on_host[host.agent_id]
        return tasks if self._spreads else -tasks

    def _rank(self, domain: _Domain) -> _Rank:
        """Bring the domain's best host to its top, and return how good that is."""
        while domain[0][0] != (score := self._score(domain[0][2])):
            heapq.heapreplace(domain, (score, *domain[0][1:]))
        _, place, host = domain[0]
        site = host.spec.site
        in_groups = (self.peers.counts[rule.name][site[rule.name]] for rule in self._groupings)
        in_zone = self._in_zone[site.get("zone")] if self._spreads else 0
        self._lookups += 4
        return (*in_groups, self._tiers[host], in_zone, score, place)
