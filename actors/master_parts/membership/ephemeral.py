"""Removes ephemeral agents: those that ask for it, and those that stay unreachable."""

from msgspec.structs import replace

from mesos_actor.actors.actor import SECOND_US, Context, handles
from mesos_actor.actors.composition import timer
from mesos_actor.actors.master_parts.membership.agent_failures import (
    LOST_EPHEMERAL_TIMER,
    MAX_MARKED_AT_ONCE,
    AgentFailures,
)
from mesos_actor.actors.master_parts.state.entries import AgentEntry
from mesos_actor.actors.master_parts.state.registry_client import RegistryClient
from mesos_actor.actors.master_parts.state.term_tables import TermPart, TermTables
from mesos_actor.protocol.messages.hosts import Cordon, Drain, DrainSelf
from mesos_actor.protocol.messages.registry import SetCordon
from mesos_actor.protocol.senders import Sender

DEADLINE_SLACK_US = SECOND_US
"""The tolerance within which two drain deadlines count as equal. A repeated request names the same deadline, apart from
its time in transit.
"""


class EphemeralAgents(TermPart):
    """The leader's part that drains and removes ephemeral agents. It keeps no state: the agents repeat their requests,
    and the registry has the unreachable ones.
    """

    def __init__(self, tables: TermTables, registry: RegistryClient, failures: AgentFailures) -> None:
        super().__init__(tables)
        self.registry = registry
        self.failures = failures

    @handles(DrainSelf, sender=Sender.AGENT)
    def on_drain_self(self, ctx: Context, agent: AgentEntry, message: DrainSelf) -> None:
        """Drain and remove the sender, unless that happens soon enough already."""
        if not agent.info.ephemeral:
            ctx.warn("drain_refused", agent=agent.agent_id, text="only an ephemeral agent may drain itself")
            return

        deadline_ms = message.deadline_ms
        present = None if agent.cordon is None else agent.cordon.drain
        if present is not None:
            left_us = max(0, agent.deadline_us - ctx.now_us)
            is_soon_enough = left_us <= deadline_ms * 1_000 + DEADLINE_SLACK_US
            is_grace_short_enough = message.max_grace_ms < 0 or 0 <= present.max_grace_ms <= message.max_grace_ms
            if present.mark_gone and present.force and is_soon_enough and is_grace_short_enough:
                return
            deadline_ms = min(deadline_ms, left_us // 1_000)

        drain = replace(
            present or Drain(), deadline_ms=deadline_ms, max_grace_ms=message.max_grace_ms, mark_gone=True, force=True
        )
        cordon = Cordon(ctx.now_us, message.reason, drain)
        self.registry.propose(ctx, ("drain-self", agent.agent_id), SetCordon(agent.agent_id, cordon))

    @timer(LOST_EPHEMERAL_TIMER)
    def remove_lost(self, ctx: Context, _rest: str) -> None:
        """Remove the ephemeral agents that have been unreachable for too long. The timer runs while any is
        unreachable.
        """
        inactive = self.cluster.inactive_agents.values()
        lost = [record for record in inactive if record.info.ephemeral and record.state == "unreachable"]
        if lost:
            self.timers.arm(ctx, LOST_EPHEMERAL_TIMER, SECOND_US)

        # It could not have returned while there was no leader.
        limit_us = ctx.now_us - self.settings.ephemeral_timeout_ms * 1_000
        overdue = [record for record in lost if max(record.since_us, self.term.since_us) <= limit_us]
        for record in overdue[:MAX_MARKED_AT_ONCE]:
            self.failures.end_drain(ctx, record.agent_id, "it is ephemeral, and has stayed unreachable")
