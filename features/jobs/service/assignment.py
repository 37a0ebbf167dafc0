"""Finds the instances of a service that an offer is for. The leader has chosen the hosts. Pure."""

from collections.abc import Container, Mapping, Sequence

from mesos_actor.features.jobs.service.demands import Wish
from mesos_actor.features.jobs.service.instances import ServiceInstance
from mesos_actor.features.jobs.service.state import Missing
from mesos_actor.protocol.ids import AgentId
from mesos_actor.protocol.messages.values import Offer

PROBE = "probe"
"""The key of the demand for the probe task."""
GROWTH = "growth/"
"""The prefix of the keys of the demands of growth.py."""


class Assignment:
    """The instances that `wishes` are for, to be handed out to the offers of one message. `homes` are the agents of
    their volumes. Of those without one, only the instances in `may_start` are launched.
    """

    def __init__(self, wishes: Sequence[Wish], homes: Mapping[int, AgentId], may_start: Container[int]) -> None:
        self._wishes = {wish.demand.key: wish.missing for wish in wishes}
        self._homes = homes
        self._may_start = may_start
        #: For each key and agent, the instances whose volume or capacity is there. Under None are those with no volume.
        self._waiting: dict[tuple[str, AgentId | None], dict[int, ServiceInstance]] = {}
        for key, missing in self._wishes.items():
            for instance in missing.instances:
                for agent_id in self._places_of(instance, missing):
                    self._waiting.setdefault((key, agent_id), {})[instance.index] = instance

    def _places_of(self, instance: ServiceInstance, missing: Missing) -> list[AgentId | None]:
        if instance.index in self._homes:
            return [self._homes[instance.index]]
        if missing.version.spec.volumes and instance.index not in self._may_start:
            return []
        return [None] if instance.room is None else [None, instance.room.agent_id]

    def is_outdated(self, offer: Offer) -> bool:
        """Whether the offer is for nothing that the service still wants."""
        return not any(key in self._wishes or key == PROBE or key.startswith(GROWTH) for key, _ in offer.assigned)

    def share_of(self, offer: Offer) -> list[Missing]:
        """Return the instances to launch on the offer, if possible those whose capacity is on its host. If another took
        that capacity, the leader would free the other's capacity for the queue, and keep one that is in use."""
        share = []
        for key, count in offer.assigned:
            chosen: list[ServiceInstance] = []
            for waiting in (self._waiting.get((key, offer.agent_id), {}), self._waiting.get((key, None), {})):
                while waiting and len(chosen) < count:
                    chosen.append(self._take(key, next(iter(waiting.values()))))
            if chosen:
                share.append(self._wishes[key]._replace(instances=chosen))
        return share

    def _take(self, key: str, instance: ServiceInstance) -> ServiceInstance:
        for agent_id in self._places_of(instance, self._wishes[key]):
            del self._waiting[key, agent_id][instance.index]
        return instance
