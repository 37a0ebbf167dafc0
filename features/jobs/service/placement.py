"""Distributes a service's missing copies over offers. Pure.

A successor ignores the task that it replaces, so a service with one copy on every host can still be updated. Tasks of a
version with other constraints are ignored too, so an update can always reach the new constraints.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from functools import partial

from ....actors.constraints import Site, site_of
from ....actors.reservations.plans import creation
from ....protocol.errors import InvalidInput
from ....protocol.ids import AgentId
from ....protocol.messages.values import Offer
from ..placement import take_from
from ..scoring import SPREAD, Placement
from ..sites import Sites, has_zone
from .copies import Copy
from .state import Missing, ServiceState
from .version import Version

SPREAD_WAIT_US = 2_000_000
"""How long missing copies wait for agents that are on offer to other frameworks."""


class SpreadWait:
    """Limits the copies on one agent for a short time. Services that ask together get one agent each at first, and
    would put all their copies there. (Delay scheduling: Zaharia et al., EuroSys 2010)"""

    def __init__(self) -> None:
        self.until_us = 0
        self._agents = 0

    def max_per_agent(self, state: ServiceState, offers: Sequence[Offer], now_us: int) -> int:
        """Return an agent's even share of the copies during the wait, otherwise 0. Contention starts the wait."""
        contended = max((offer.contended_agents for offer in offers), default=0)
        if contended and state.spec.placement == SPREAD:
            self.until_us = self.until_us or now_us + SPREAD_WAIT_US
            self._agents = max(self._agents, len(offers) + contended)
        return -(-state.spec.instances // self._agents) if now_us < self.until_us else 0


class ServicePlan:
    """For each offer, the copies to launch there (`shares`), and the constraint that excludes more (`refusals`).

    `missing` are the copies to place, by default all. `homes` are the agents that copies with a volume return to.
    """

    def __init__(
        self,
        state: ServiceState,
        sites: Sites,
        offers: Sequence[Offer],
        now_us: int,
        max_per_agent: int,
        missing: Sequence[Missing] | None = None,
        homes: Mapping[int, AgentId] | None = None,
    ) -> None:
        self._max_per_agent = max_per_agent
        #: the indexes of the offers that `max_per_agent` has kept a copy from
        self.deferred: set[int] = set()
        self.shares: list[list[Missing]] = [[] for _ in offers]
        self.refusals = [""] * len(offers)
        self._offers = offers
        self._sites = sites
        self._free = [offer.resources for offer in offers]
        #: (version number, slot) -> the sites of that slot's running and planned tasks
        self._tasks: dict[tuple[int, int], list[Site]] = {}
        for copy in state.copies.values():
            if copy.task_id:
                self._tasks[copy.version, copy.index] = [sites[copy.agent_id]]
            elif homes and copy.index in homes and copy.index < state.spec.instances:
                self._tasks[copy.version, copy.index] = [sites[homes[copy.index]]]
            if copy.successor is not None and copy.successor.task_id:
                self._tasks.setdefault((state.version, copy.index), []).append(sites[copy.successor.agent_id])
        for one in state.missing(now_us) if missing is None else missing:
            self._plan(one, self._placement(state, one.version))

    def _placement(self, state: ServiceState, version: Version) -> Placement:
        """Count the tasks, under the keys `SLOT.0` and `SLOT.1`: a slot has at most a task and a successor."""
        placement = Placement(version.constraints, state.spec.placement)
        others = [one for one in (state.wanted, state.former) if one and one.constraints != version.constraints]
        seen: dict[int, list[Site]] = {}
        for (number, index), sites in self._tasks.items():
            for site in sites if all(one.number != number for one in others) else ():
                if site not in seen.setdefault(index, []) and all(one.name in site for one in placement.relations):
                    placement.add(f"{index}.{len(seen[index])}", site)
                    seen[index].append(site)
        return placement

    def _take(self, placement: Placement, reserve: Callable[[int], bool], at: int) -> bool:
        if 0 < self._max_per_agent <= placement.count_on(self._offers[at].agent_id):
            self.deferred.add(at)
            return False
        return reserve(at)

    def _reserve(self, version: Version, at: int) -> bool:
        """Take the resources of one copy, with the disk of its new volume, from an offer if they fit."""
        spec, free = version.spec, [self._free[at]]
        if spec.volume is not None:
            try:
                plan = creation(free[0], spec.role, "new", spec.volume.size_milli, "new", root=spec.volume.disk)
            except InvalidInput as error:
                self.refusals[at] = f"volume.{error}"
                return False
            free[0] -= plan[0].consumed
        if fits := take_from(free, version.resources, spec.ports, spec.fixed_ports(), 0):
            self._free[at] = free[0]
        return fits

    def _plan(self, missing: Missing, placement: Placement) -> None:
        version, offers = missing.version, self._offers
        take = partial(self._take, placement, partial(self._reserve, version))
        rounds = [[copy for copy in missing.copies if copy.successor is None]]
        rounds += ([copy] for copy in missing.copies if copy.successor is not None)
        chosen: dict[int, list[Copy]] = {}
        for copies in filter(None, rounds):
            key = f"{copies[0].index}.0"
            own = placement.remove(key)
            found = placement.choose(offers, len(copies), take)
            for copy, at in zip(copies, found, strict=False):
                site = site_of(offers[at])
                chosen.setdefault(at, []).append(copy)
                self._tasks.setdefault((version.number, copy.index), []).append(site)
                placement.add(f"{copy.index}.1", site)
                own = None if own is None or own["agent"] == site["agent"] else own
            if own is not None:
                placement.add(key, own)
            if not found and not placement.relations and not self.deferred:
                break  # the offers are used up
        for at, offer in enumerate(offers):
            self.refusals[at] = self.refusals[at] or placement.refusal(offer) or ""
            if at in chosen:
                self.shares[at].append(missing._replace(copies=chosen[at]))
                if placement.relations or has_zone(offer):
                    self._sites.note(offer)
