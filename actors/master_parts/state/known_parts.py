"""What the leader knows of the checkpoint parts on its agents, all of it from their reports."""

from collections.abc import Iterator

import msgspec

from mesos_actor.actors.master_parts.state.checkpoint_rules import Holding, newest
from mesos_actor.actors.master_parts.state.cluster_state import ClusterState
from mesos_actor.actors.master_parts.state.entries import AgentEntry
from mesos_actor.protocol.ids import AgentId
from mesos_actor.protocol.messages.checkpoints import LIVE, CheckpointReport, Finding, HeldPart


class Heard(msgspec.Struct):
    """An agent's last report, when its last complete report arrived, and all of its parts."""

    report: CheckpointReport
    time_us: int
    parts: dict[str, list[HeldPart]] = {}
    """By key."""
    is_review_due: bool = False
    """Whether the agent's next steps are to say which of its parts it may delete."""


class KnownParts:
    """The parts that each agent has reported, by agent and by key."""

    def __init__(self, cluster: ClusterState) -> None:
        self._cluster = cluster
        self.heard: dict[AgentId, Heard] = {}
        #: key -> agent -> its parts of that line
        self.holdings: dict[str, dict[AgentId, list[Holding]]] = {}

    def apply(self, agent: AgentEntry, report: CheckpointReport) -> None:
        """Replace the parts of the keys that the report is about."""
        heard = self.heard[agent.agent_id]
        in_use = set(report.in_use)
        toggled = sorted(in_use.symmetric_difference(heard.report.in_use))
        reported: dict[str, list[HeldPart]] = {key: [] for key in report.changed or ()}
        for part in report.parts:
            reported.setdefault(part.key, []).append(part)

        heard.report = report
        for key, parts in ({key: heard.parts.get(key, []) for key in toggled} | reported).items():
            if parts:
                heard.parts[key] = parts
                holdings = [Holding(agent.agent_id, part, part.version == LIVE and key in in_use) for part in parts]
                self.holdings.setdefault(key, {})[agent.agent_id] = holdings
            elif heard.parts.pop(key, None):
                self._drop_holdings(key, agent.agent_id)
        agent.has_checkpoints = bool(heard.parts)

    def forget(self, agent_id: AgentId) -> None:
        heard = self.heard.pop(agent_id, None)
        for key in heard.parts if heard else ():
            self._drop_holdings(key, agent_id)

    def _drop_holdings(self, key: str, agent_id: AgentId) -> None:
        del self.holdings[key][agent_id]
        if not self.holdings[key]:
            del self.holdings[key]

    def connected(self, agent_id: AgentId) -> AgentEntry | None:
        agent = self._cluster.agents.get(agent_id)
        return agent if agent is not None and agent.registered and agent.connected else None

    def report_of(self, agent_id: AgentId) -> CheckpointReport | None:
        """The last report of a connected agent, if that has come since the agent registered."""
        agent = self.connected(agent_id)
        heard = self.heard.get(agent_id)
        if agent is None or heard is None or heard.time_us < max(agent.registered_us, agent.reregistered_us):
            return None
        return heard.report

    def is_heard(self, agent_id: AgentId) -> bool:
        """Whether the leader knows all checkpoint parts that the agent has."""
        agent = self.connected(agent_id)
        return agent is not None and (not agent.has_checkpoints or self.report_of(agent_id) is not None)

    def newest(self, key: str) -> list[Holding]:
        return newest(self.reachable(key))

    def reachable(self, key: str) -> list[Holding]:
        """Return the line's parts on connected agents."""
        by_agent = self.holdings.get(key, {})
        return [held for agent_id in by_agent if self.report_of(agent_id) for held in by_agent[agent_id]]

    def holdings_of(self, agent_id: AgentId) -> Iterator[Holding]:
        for key in self.heard[agent_id].parts:
            yield from self.holdings[key][agent_id]

    def hostname(self, agent_id: AgentId) -> str:
        agent = self._cluster.any_agent(agent_id)
        return "a removed host" if agent is None else agent.info.hostname

    def explain_missing(self, origin: AgentId, what: str = "checkpoint") -> Finding:
        """Say why no host that is here has a part that was made on `origin`."""
        inactive = (record.agent_id for record in self._cluster.inactive_agents.values() if record.state != "gone")
        away = [*inactive, *(agent_id for agent_id in self._cluster.agents if not self.is_heard(agent_id))]
        hostname = self.hostname(origin)
        if origin in away:
            return Finding(f"its {what} is on {hostname}, which is away")
        if away:
            return Finding(f"its {what} has left {hostname}, and may be on {self.hostname(away[0])}, which is away")
        return Finding(f"its {what} was on {hostname}, and no host has it any more", is_final=True)
