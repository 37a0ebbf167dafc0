"""Chooses agents for a set of like tasks, by constraints among the tasks and by spread or pack scores. Pure.

The built-in schedulers use `Placement`, and so can any framework. (Marathon: constraints; Kubernetes: topology spread)
"""

from __future__ import annotations

import heapq
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from itertools import islice

import msgspec

from mesos_actor.actors.constraints import Constraint, Operator, Site, parse_constraint, site_of
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.ids import AgentId, TaskId
from mesos_actor.protocol.messages.values import Offer

PREFIX = "site/"
"""The prefix of the record key of an agent's site."""
MIN_PRUNED = 100
"""The fewest sites at which those without tasks are deleted. That happens whenever the number of sites has doubled."""


def has_zone(offer: Offer) -> bool:
    """Whether the offer's agent declares a zone."""
    return offer.attributes.get("zone") is not None


class Sites:
    """The sites of the agents that a framework uses, persisted in its records `kept`. A restarted scheduler gets no
    offers of full agents from which to learn them.
    """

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
        site = site_of(offer)
        if site != self._sites.get(offer.agent_id):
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
"""The placement strategy that prefers the zone and the agent with the fewest tasks."""
PACK = "pack"
"""The placement strategy that prefers the agent with the most tasks."""
EXTRA_CANDIDATES = 32
"""Agents to request beyond one for each task. The scheduler core knows no scores, so a choice needs spare offers."""
_Heap = list[tuple[int, int]]
"""For each offer, its agent's score negated, so that the best comes first, and its index."""


class Placement:
    """A scheduler's helper that counts where its tasks run, and ranks offers for further tasks.

    Example:
        placement = Placement(["hostname:UNIQUE"])
        if placement.refusal(offer) is None:
            placement.add("web-1", site_of(offer))

    Args:
        constraints: What hosts must meet; see docs/work/placement.md.
        strategy: `spread` prefers the zone with the fewest tasks, then the agent with the fewest. `pack` prefers the
            agent with the most.

    Raises:
        InvalidInput: A constraint or the strategy is invalid.
    """

    def __init__(self, constraints: Iterable[str | Constraint] = (), strategy: str = SPREAD) -> None:
        if strategy not in (SPREAD, PACK):
            raise InvalidInput(f"strategy: {strategy!r} is not one of {SPREAD}, {PACK}")

        self._spreads = strategy == SPREAD
        self._constraints = [parse_constraint(rule) if isinstance(rule, str) else rule for rule in constraints]
        self.relations = [constraint for constraint in self._constraints if constraint.is_relation]
        """The constraints that depend on where the other tasks run."""
        #: task id -> its site
        self._sites: dict[str, Site] = {}
        counted_attributes = ("agent", "zone", *(relation.name for relation in self.relations))
        #: attribute -> value -> the number of tasks at sites with that value
        self._counts = {name: Counter[str]() for name in counted_attributes}

    def add(self, task_id: str, site: Site) -> None:
        """Count a task at `site`, which is `site_of(offer)`.

        Args:
            task_id: The id that the framework has given the task.
            site: The result of `site_of(offer)`.
        """
        self.remove(task_id)
        self._sites[task_id] = site
        self._count(site, 1)

    def remove(self, task_id: str) -> Site | None:
        """Stop counting a task. Returns its site, or None if the task was not counted.

        Args:
            task_id: The id that the framework has given the task.
        """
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
        """The number of counted tasks on an agent.

        Args:
            agent_id: The agent's id, as in offers and updates.
        """
        return self._counts["agent"][agent_id]

    @property
    def agents_in_use(self) -> int:
        """The number of agents with counted tasks."""
        return len(self._counts["agent"])

    def score(self, site: Site) -> tuple[int, int]:
        """The score of a site for the next task; higher is better.

        Args:
            site: The result of `site_of(offer)`.
        """
        on_agent = self._counts["agent"][site["agent"]]
        if not self._spreads:
            return 0, on_agent

        in_zone = self._counts["zone"][site.get("zone", "")]
        return -in_zone, -on_agent

    def refusal(self, offer: Offer) -> str | None:
        """Why the next task may not use the offer, or None.

        Args:
            offer: An offer that the framework has received.
        """
        for constraint in self._constraints:
            problem = constraint.matches(offer)
            if not problem and constraint.is_relation:
                problem = self._violation(constraint, site_of(offer))
            if problem:
                return problem
        return None

    def has_capacity_at(self, site: Site) -> bool:
        """Whether one more task at the site stays within every UNIQUE and MAX_PER.

        Args:
            site: The result of `site_of(offer)`.
        """
        limits = (rule for rule in self.relations if rule.operator not in (Operator.CLUSTER, Operator.GROUP_BY))
        return not any(rule.name in site and self._violation(rule, site) for rule in limits)

    def _violation(self, relation: Constraint, site: Site) -> str | None:
        counts = self._counts[relation.name]
        value = site[relation.name]
        here = counts[value]
        number = int(relation.value or 1)

        if relation.operator is Operator.CLUSTER:
            if counts and not here:
                return f"{relation}: the other tasks have {relation.name} {min(counts)}"
        elif relation.operator is Operator.GROUP_BY:
            # Until `number` values are in use, another one is taken to exist, with no task.
            least = min(counts.values()) if len(counts) >= number else 0
            if here > least:
                return f"{relation}: {value} has {here} of the tasks, and another has {least}"
        elif here >= number:
            return f"{relation}: {value} already has {here} of the tasks"
        return None

    def choose(self, offers: Sequence[Offer], count: int, take: Callable[[int], bool]) -> list[int]:
        """Choose offers for up to `count` tasks. Returns the index in `offers` for each task that can be placed.

        `take(index)` reserves one task's resources in that offer, or returns False if too few are left. The chosen
        tasks are not counted afterwards: `add` those that are launched.
        """
        sites = {}
        for index, offer in enumerate(offers):
            problems = (constraint.matches(offer) for constraint in self._constraints)
            if not any(problems):
                sites[index] = site_of(offer)

        chosen = list(islice(self._best_first(sites, take), max(0, count)))
        for index in chosen:
            self._count(sites[index], -1)
        return chosen

    def _best_first(self, sites: dict[int, Site], take: Callable[[int], bool]) -> Iterator[int]:
        """Yield and count the best site repeatedly. Sites that differ only in their agent's score share a heap, so
        one choice costs the number of zones and groups, not of offers."""
        groupings = [relation for relation in self.relations if relation.operator is Operator.GROUP_BY]

        def push(heap: _Heap, index: int) -> None:
            _, agent_score = self.score(sites[index])
            heapq.heappush(heap, (-agent_score, index))

        def rank(heap: _Heap) -> tuple[int, ...]:
            _, index = heap[0]
            site = sites[index]
            is_allowed = not any(self._violation(grouping, site) for grouping in groupings)
            group_scores = [-self._counts[grouping.name][site[grouping.name]] for grouping in groupings]
            return is_allowed, *group_scores, *self.score(site)

        heaps: dict[tuple[str, ...], _Heap] = {}
        for index, site in sites.items():
            key = (site.get("zone", ""), *(site[grouping.name] for grouping in groupings))
            push(heaps.setdefault(key, []), index)

        while any(heaps.values()):
            best = max(filter(None, heaps.values()), key=rank)
            is_allowed, *_ = rank(best)
            if not is_allowed:
                return

            # An offer returns to its heap only if it takes this task: otherwise it would not take the next either.
            _, index = heapq.heappop(best)
            site = sites[index]
            if not any(self._violation(relation, site) for relation in self.relations) and take(index):
                self._count(site, 1)
                push(best, index)
                yield index
