"""Chooses agents for a set of like tasks, by constraints among the tasks and by spread or pack scores. Pure.

The built-in schedulers use `Placement`, and so can any framework. (Marathon: constraints; Kubernetes: topology spread)
"""

from __future__ import annotations

import heapq
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence

import msgspec

from ...actors.constraints import Constraint, Operator, Site, parse_constraint, site_of
from ...protocol.errors import InvalidInput
from ...protocol.ids import AgentId, TaskId
from ...protocol.messages.values import Offer

PREFIX = "site/"
MIN_PRUNED = 100
"""Sites without tasks are deleted when the sites have doubled, and number at least this many."""


def has_zone(offer: Offer) -> bool:
    """Whether the offer's agent declares a zone."""
    return offer.attributes.get("zone") is not None


class Sites:
    """The sites in a framework's records, `kept`. A restarted scheduler gets no offers of full agents to learn them."""

    def __init__(self, kept: Mapping[str, bytes]) -> None:
        self._sites = {
            key.removeprefix(PREFIX): msgspec.msgpack.decode(data, type=Site)
            for key, data in kept.items()
            if key.startswith(PREFIX)
        }
        self._changed: list[AgentId] = []
        self._prune_above = MIN_PRUNED

    def __getitem__(self, agent_id: AgentId) -> Site:
        return self._sites.get(agent_id) or {"agent": agent_id}

    def note(self, offer: Offer) -> None:
        """Remember the site of an offer on which a task is launched."""
        if (site := site_of(offer)) != self._sites.get(offer.agent_id):
            self._sites[offer.agent_id] = site
            self._changed.append(offer.agent_id)

    def save(
        self, persist: Callable[[str, bytes | None], None], launched: Callable[[], Sequence[tuple[TaskId, AgentId]]]
    ) -> None:
        """Persist the new sites, and delete unused ones. `launched` returns the live tasks."""
        while self._changed:
            agent_id = self._changed.pop()
            persist(PREFIX + agent_id, msgspec.msgpack.encode(self._sites[agent_id]))
        if len(self._sites) > self._prune_above:
            for unused in sorted(self._sites.keys() - {agent_id for _, agent_id in launched()}):
                del self._sites[unused]
                persist(PREFIX + unused, None)
            self._prune_above = max(MIN_PRUNED, 2 * len(self._sites))


SPREAD = "spread"
PACK = "pack"
EXTRA_CANDIDATES = 32
"""Agents to request beyond one for each task. The allocator knows no scores, so a choice needs spare offers."""


class Placement:
    """Counts where tasks run, and ranks offers for further tasks. Raises InvalidInput for a bad constraint or strategy.

    `spread` prefers the zone with the fewest tasks, then the agent with the fewest. `pack` prefers the agent with the
    most.
    """

    def __init__(self, constraints: Iterable[str | Constraint] = (), strategy: str = SPREAD) -> None:
        if strategy not in (SPREAD, PACK):
            raise InvalidInput(f"strategy: {strategy!r} is not one of {SPREAD}, {PACK}")
        self._spreads = strategy == SPREAD
        self._constraints = [parse_constraint(one) if isinstance(one, str) else one for one in constraints]
        self.relations = [one for one in self._constraints if one.is_relation]
        """The constraints that depend on where the other tasks run."""
        self._sites: dict[str, Site] = {}
        self._counts = {name: Counter[str]() for name in ("agent", "zone", *(one.name for one in self.relations))}

    def add(self, task_id: str, site: Site) -> None:
        """Count a task at `site`, which is `site_of(offer)`."""
        self.remove(task_id)
        self._sites[task_id] = site
        self._count(site, 1)

    def remove(self, task_id: str) -> Site | None:
        """Stop counting a task. Returns its site, or None if the task was not counted."""
        site = self._sites.pop(task_id, None)
        if site is not None:
            self._count(site, -1)
        return site

    def _count(self, site: Site, change: int) -> None:
        for name, counts in self._counts.items():
            value = site.get(name, "")
            counts[value] += change
            if not counts[value]:
                del counts[value]

    def count_on(self, agent_id: str) -> int:
        """The number of counted tasks on an agent."""
        return self._counts["agent"][agent_id]

    @property
    def agents_in_use(self) -> int:
        """The number of agents with counted tasks."""
        return len(self._counts["agent"])

    def score(self, site: Site) -> tuple[int, int]:
        """The score of a site for the next task; higher is better."""
        on_agent = self._counts["agent"][site["agent"]]
        return (-self._counts["zone"][site.get("zone", "")], -on_agent) if self._spreads else (0, on_agent)

    def refusal(self, offer: Offer) -> str | None:
        """Why the next task may not use the offer, or None."""
        for one in self._constraints:
            if problem := one.matches(offer) or (one.is_relation and self._violation(one, site_of(offer))):
                return problem
        return None

    def _violation(self, relation: Constraint, site: Site) -> str | None:
        counts = self._counts[relation.name]
        value = site[relation.name]
        here = counts[value]
        number = int(relation.value or 1)
        if relation.operator is Operator.CLUSTER:
            return f"{relation}: the other tasks have {relation.name} {min(counts)}" if counts and not here else None
        if relation.operator is Operator.GROUP_BY:
            least = min(counts.values()) if len(counts) >= number else 0
            return f"{relation}: {value} has {here} of the tasks, and another has {least}" if here > least else None
        return f"{relation}: {value} already has {here} of the tasks" if here >= number else None

    def choose(self, offers: Sequence[Offer], count: int, take: Callable[[int], bool]) -> list[int]:
        """Choose offers for up to `count` tasks. Returns the index in `offers` for each task that can be placed.

        `take(index)` reserves one task's resources in that offer, or returns False if too few are left. The chosen
        tasks are not counted afterwards: `add` those that are launched.
        """
        usable = (at for at, offer in enumerate(offers) if not any(one.matches(offer) for one in self._constraints))
        sites = {at: site_of(offers[at]) for at in usable}
        chosen = [at for _, at in zip(range(count), self._best_first(sites, take), strict=False)]
        for at in chosen:
            self._count(sites[at], -1)
        return chosen

    def _best_first(self, sites: dict[int, Site], take: Callable[[int], bool]) -> Iterator[int]:
        """Yield and count the best site repeatedly. Sites that differ only in their agent's score share a heap, so
        one choice costs the number of zones and groups, not of offers."""
        groups = [one for one in self.relations if one.operator is Operator.GROUP_BY]
        heaps: dict[tuple[str, ...], list[tuple[int, int]]] = {}
        for at, site in sites.items():
            key = (site.get("zone", ""), *(site[one.name] for one in groups))
            heapq.heappush(heaps.setdefault(key, []), (-self.score(site)[1], at))

        def rank(heap: list[tuple[int, int]]) -> tuple[int, ...]:
            site = sites[heap[0][1]]
            allowed = not any(self._violation(one, site) for one in groups)
            return allowed, *(-self._counts[one.name][site[one.name]] for one in groups), *self.score(site)

        while (best := max(filter(None, heaps.values()), key=rank, default=None)) and rank(best)[0]:
            _, at = heapq.heappop(best)
            if not any(self._violation(one, sites[at]) for one in self.relations) and take(at):
                self._count(sites[at], 1)
                heapq.heappush(best, (-self.score(sites[at])[1], at))
                yield at
