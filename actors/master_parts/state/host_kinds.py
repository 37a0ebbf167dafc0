"""An index of the admitted agents by their kind, so that a question about sizes need not visit every host."""

from collections.abc import Collection, Iterator
from itertools import islice, zip_longest

from mesos_actor.protocol.ids import AgentId
from mesos_actor.protocol.messages.values import AgentInfo
from mesos_actor.protocol.resources.bundle import Attributes, Resources

type Kind = tuple[Resources, Attributes]
"""The key of a kind of host: hosts of one kind have the same resources and attributes."""


def kind_of(info: AgentInfo) -> Kind:
    return info.resources, info.attributes


class HostKinds:
    """An index that groups agents into kinds with equal resources and attributes. The kinds are in the order of their
    first hosts.
    """

    def __init__(self) -> None:
        self._members: dict[Kind, dict[AgentId, None]] = {}
        self._kinds: dict[AgentId, Kind] = {}

    def put(self, agent_id: AgentId, info: AgentInfo) -> None:
        """Enter an agent, or its new info."""
        kind = kind_of(info)
        if self._kinds.get(agent_id) != kind:
            self.drop(agent_id)
            self._kinds[agent_id] = kind
            self._members.setdefault(kind, {})[agent_id] = None

    def drop(self, agent_id: AgentId) -> None:
        """Remove an agent, if it is known."""
        kind = self._kinds.pop(agent_id, None)
        if kind is None:
            return
        del self._members[kind][agent_id]
        if not self._members[kind]:
            del self._members[kind]

    def groups(self) -> Collection[Collection[AgentId]]:
        """Return the agents of each kind."""
        return self._members.values()

    def sample(self, count: int) -> Iterator[AgentId]:
        """Yield up to `count` agents. The kinds take turns, so that a rare one is not left out."""
        rounds = zip_longest(*islice(self._members.values(), count))
        return islice((agent_id for agents in rounds for agent_id in agents if agent_id is not None), count)

    def is_index_of(self, infos: dict[AgentId, AgentInfo]) -> bool:
        """Whether exactly these agents are entered, with these infos. Slow; for the master's self-check."""
        return self._kinds == {agent_id: kind_of(info) for agent_id, info in infos.items()}
