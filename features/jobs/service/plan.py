"""Distributes a service's missing instances over offers. Pure.

A successor ignores the task that it replaces, so a service with one instance on every host can still be updated. Tasks
of a version with other constraints are ignored too, so an update can always reach the new constraints.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import partial

from mesos_actor.actors.constraints import Constraint, Site, site_of
from mesos_actor.actors.reservations.plans import creation
from mesos_actor.features.jobs.placement import lowest_ports, named_ports, take_from
from mesos_actor.features.jobs.scoring import SPREAD, Placement, has_zone
from mesos_actor.features.jobs.service.instances import ServiceInstance
from mesos_actor.features.jobs.service.state import Missing, ServiceState
from mesos_actor.features.jobs.service.version import Version
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.ids import AgentId
from mesos_actor.protocol.messages.values import Offer

SPREAD_WAIT_US = 2_000_000
"""How long missing instances wait for agents that are on offer to other frameworks."""
MAX_ROUNDS = 8
"""The most rounds in which the successors of a service without relations are placed."""


class SpreadWait:
    """A short wait during which a service limits its instances on one agent, so that they spread. Services that ask
    together get one agent each at first, and would put all their instances there. (Delay scheduling: Zaharia et al.,
    EuroSys 2010)
    """

    def __init__(self) -> None:
        self.until_us = 0
        self._agents = 0

    def max_per_agent(self, state: ServiceState, offers: Sequence[Offer], now_us: int) -> int:
        """Return an agent's even share of the instances during the wait, otherwise 0. Contention starts the wait."""
        contended = max((offer.contended_agents for offer in offers), default=0)
        # The capacity that workers get together with their driver is offered only once.
        if contended and state.spec.placement == SPREAD and not state.spec.parent:
            self.until_us = self.until_us or now_us + SPREAD_WAIT_US
            self._agents = max(self._agents, len(offers) + contended)

        if now_us >= self.until_us:
            return 0
        return math.ceil(state.spec.instances / self._agents)


class InstanceCounts:
    """The counts of a service's instances on each site, for each set of constraints. Only slots that have changed are
    counted again.

    `homes` are the agents that instances with a volume return to.
    """

    def __init__(self, state: ServiceState, homes: Mapping[int, AgentId]) -> None:
        self.state = state
        self._homes = homes
        self._placements: dict[tuple[Constraint, ...], Placement] = {}
        #: The versions for which the counts hold; None: count again.
        self._basis: object = None
        #: The sites at which instances were counted.
        self._counted: dict[AgentId, Site] = {}

    def remember_site(self, offer: Offer) -> None:
        """Remember the site of an offer. If instances were counted at another for that agent, all are counted again."""
        self.state.sites.note(offer)
        site = self.state.sites[offer.agent_id]
        if self._counted.get(offer.agent_id, site) != site:
            self._basis = None

    def refresh(self) -> None:
        """Bring the counts up to date."""
        state = self.state
        basis = (state.wanted, state.former)
        if self._basis != basis:
            self._basis = basis
            self._placements = {}
            self._counted = {}

        for constraints, placement in self._placements.items():
            self._count(placement, constraints, state.uncounted)
        state.uncounted = set()

    def of(self, version: Version) -> Placement:
        """The counts for this version, under the keys `SLOT.0` and `SLOT.1`: a slot has a task and a successor."""
        if version.constraints not in self._placements:
            self._placements[version.constraints] = Placement(version.constraints, self.state.spec.placement)
            self._count(self._placements[version.constraints], version.constraints, self.state.instances)
        return self._placements[version.constraints]

    def is_far_enough(self, instance: ServiceInstance, agent_id: AgentId) -> bool:
        """Whether a task of this slot on the agent would keep the distances to the tasks of the other slots."""
        self.refresh()
        placement = self.of(self.state.version_for(instance))
        placement.remove(f"{instance.index}.0")
        self.state.uncounted.add(instance.index)
        return placement.has_capacity_at(self.state.sites[agent_id])

    def _count(self, placement: Placement, constraints: tuple[Constraint, ...], indexes: Iterable[int]) -> None:
        state = self.state
        versions = filter(None, (state.wanted, state.former))
        ignored_versions = [version.number for version in versions if version.constraints != constraints]
        attributes = [relation.name for relation in placement.relations]

        for index in indexes:
            agents = self._agents_of(state.instances[index], ignored_versions)
            sites = {agent_id: state.sites[agent_id] for agent_id in agents}
            self._counted.update(sites)

            placement.remove(f"{index}.0")
            placement.remove(f"{index}.1")
            countable = (site for site in sites.values() if all(name in site for name in attributes))
            for number, site in enumerate(countable):
                placement.add(f"{index}.{number}", site)

    def _agents_of(self, instance: ServiceInstance, ignored_versions: Sequence[int]) -> Iterator[AgentId]:
        """Yield the agent of the slot's task, or else of its volume; and that of its successor."""
        agent_id: AgentId | None = instance.agent_id
        if not agent_id and instance.index in self.state.members:
            agent_id = self._homes.get(instance.index)
        if agent_id and instance.version not in ignored_versions:
            yield agent_id

        if instance.successor and instance.successor.agent_id and self.state.version not in ignored_versions:
            yield instance.successor.agent_id


class ServicePlan:
    """A service's plan for some offers: the instances to launch on each (`shares`), and the constraint that excludes
    more (`refusals`).
    """

    def __init__(
        self, counts: InstanceCounts, offers: Sequence[Offer], max_per_agent: int, missing: Sequence[Missing]
    ) -> None:
        self._max_per_agent = max_per_agent
        #: the indexes of the offers that `max_per_agent` has kept an instance from
        self.deferred: set[int] = set()
        self.shares: list[list[Missing]] = [[] for _ in offers]
        self.refusals = [""] * len(offers)
        self._offers = offers
        self._counts = counts
        self._free = [offer.resources for offer in offers]
        counts.refresh()
        for group in missing:
            self._plan(group, counts.of(group.version))
            counts.state.uncounted.update(
                instance.index for instance in group.instances
            )  # what is planned may not be launched

    def _reserve_in_offer(self, placement: Placement, reserve: Callable[[int], bool], position: int) -> bool:
        if 0 < self._max_per_agent <= placement.count_on(self._offers[position].agent_id):
            self.deferred.add(position)
            return False
        return reserve(position)

    def _reserve(self, version: Version, position: int) -> bool:
        """Take the resources of one instance, with the disk of its new volumes, from an offer if they fit."""
        refusal = version.mount_refusal(self._offers[position])
        if refusal:
            self.refusals[position] = refusal
            return False

        spec = version.spec
        free = [self._free[position]]
        for volume in spec.volumes:
            try:
                plan = creation(free[0], spec.role, "new", volume.size_milli, "new", root=volume.disk)
            except InvalidInput as error:
                self.refusals[position] = f"volume.{error}"
                return False
            free[0] -= plan[0].consumed

        if take_from(free, version.resources, spec.picked_ports, spec.fixed_ports(), index=0):
            self._free[position] = free[0]
            return True

        taken = [port for port in spec.fixed_ports() if named_ports(free[0], (port,)) is None]
        if taken:
            self.refusals[position] = f"port {taken[0]} is in use there, or closed to this service"
        elif lowest_ports(free[0], spec.picked_ports) is None:
            self.refusals[position] = "the host has too few free ports"
        return False

    def _match(self, instances: list[ServiceInstance], positions: list[int]) -> list[tuple[ServiceInstance, int]]:
        """Give each of the chosen offers to an instance, if possible to one whose capacity is on that host. If another
        instance took that capacity, the master would free the other's capacity for the queue, and keep one that is in
        use."""
        owners: dict[AgentId, list[ServiceInstance]] = {}
        for instance in reversed(instances):
            if instance.room is not None:
                owners.setdefault(instance.room.agent_id, []).append(instance)

        matched: dict[int, tuple[ServiceInstance, int]] = {}
        elsewhere = []
        for position in positions:
            at_home = owners.get(self._offers[position].agent_id)
            if at_home:
                instance = at_home.pop()
                matched[instance.index] = (instance, position)
            else:
                elsewhere.append(position)

        others = (instance for instance in instances if instance.index not in matched)
        return [*matched.values(), *zip(others, elsewhere, strict=False)]

    def _plan(self, missing: Missing, placement: Placement) -> None:
        version = missing.version
        offers = self._offers
        take = partial(self._reserve_in_offer, placement, partial(self._reserve, version))

        # Empty slots are placed together. Successors go one at a time, because each ignores the task that it replaces.
        # But each round ranks all offers, so many successors share a few rounds unless a relation needs exact counts.
        rounds = [[instance for instance in missing.instances if instance.successor is None]]
        successors = [instance for instance in missing.instances if instance.successor is not None]
        size = 1 if placement.relations else 1 + len(successors) // MAX_ROUNDS
        rounds += (successors[first : first + size] for first in range(0, len(successors), size))
        chosen: dict[int, list[ServiceInstance]] = {}
        for instances in filter(None, rounds):
            key = f"{instances[0].index}.0"
            present_site = placement.remove(key)
            positions = placement.choose(offers, len(instances), take)
            for instance, position in self._match(instances, positions):
                site = site_of(offers[position])
                chosen.setdefault(position, []).append(instance)
                placement.add(f"{instance.index}.{int(instance.successor is not None)}", site)
                if present_site is not None and present_site["agent"] == site["agent"]:
                    present_site = None  # a slot counts only once on an agent

            if present_site is not None and (instances[0].successor is not None or not positions):
                placement.add(key, present_site)
            if not positions and not placement.relations and not self.deferred:
                break  # the offers are used up

        for position, offer in enumerate(offers):
            self.refusals[position] = self.refusals[position] or placement.refusal(offer) or ""
            if position in chosen:
                self.shares[position].append(missing._replace(instances=chosen[position]))
                if placement.relations or has_zone(offer):
                    self._counts.remember_site(offer)
