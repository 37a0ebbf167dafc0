"""The attributes of the hosts on which a service runs, by which it scales down evenly and judges a task's return."""

from collections.abc import Callable, Mapping, Sequence

import msgspec

from mesos_actor.actors.constraints import Site, site_of
from mesos_actor.protocol.ids import AgentId, TaskId
from mesos_actor.protocol.messages.values import Offer

PREFIX = "site/"
"""The prefix of the record key of an agent's site."""
MIN_PRUNED = 100
"""The fewest sites at which those without tasks are deleted. That happens whenever the number of sites has doubled."""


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
