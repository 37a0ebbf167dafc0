"""The invariant of placement constraints."""

from __future__ import annotations

from ...actors.constraints import Operator, Site, site_of
from ...features.jobs.service.scheduler import Service
from ...protocol.ids import AgentId
from ...protocol.messages.scheduler import Offers
from ..cluster.cluster import SimCluster
from ..world.trace import Event
from .base import ClusterInvariant


class CopiesKeepTheirDistance(ClusterInvariant):
    """No attribute value has more copies of a service's current version than UNIQUE or MAX_PER allows. The check uses
    its own record of the agents, which outlives the scheduler."""

    name = "copies-keep-their-distance"
    looks_at = (Offers,)

    def __init__(self, sim: SimCluster) -> None:
        super().__init__(sim)
        self._sites: dict[AgentId, Site] = {}

    def look(self, event: Event) -> None:
        mine = next((one for one in self.sim.frameworks if one.name == event.host), None)
        if mine is None or not isinstance(event.message, Offers) or not isinstance(mine.framework, Service):
            return
        if all(event.sender != master.address for master in self.sim.masters):
            return
        self._sites |= {offer.agent_id: site_of(offer) for offer in event.message.offers}
        state = mine.framework.state
        for limit in (one for one in state.wanted.constraints if one.operator in (Operator.UNIQUE, Operator.MAX_PER)):
            copies = [copy for copy in state.places() if copy.task_id and copy.version == state.version]
            values = [self._sites[copy.agent_id][limit.name] for copy in copies]
            if any(values.count(value) > int(limit.value or 1) for value in values):
                self.fail(f"{state.spec.name} has {limit}, and copies at {sorted(values)}")
