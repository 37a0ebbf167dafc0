"""Removes the former agent of a host that was installed anew, so that the host is listed once.

A name alone proves nothing: a host may have several agents, and cloned machines may share a name. A removal cannot be
undone. So the former agent must be away, have the same work directory, and hold no volumes or unsaved results. The new
agent inherits the cordon when it is admitted (raft/registry_state.py).
"""

from __future__ import annotations

from ....protocol.ids import host_of, id_number
from ....protocol.messages.registry import AgentRecord
from ...actor import SECOND_US, Context
from ...composition import timer
from ...tables.entries import AgentEntry
from ...tables.losses import at_stake
from ...tables.term_tables import TermPart, TermTables
from .agent_failures import AgentFailures

TIMER = "namesakes"
AFTER_JOIN_US = SECOND_US // 4
"""Agents that register within this time share one pass over all agents."""
AGAIN_US = 10 * SECOND_US


def is_replaced(former: AgentEntry | AgentRecord, successor: AgentEntry) -> bool:
    """Whether the agent that is away can never return, because a newer one has its name and its work directory."""
    if id_number(former.agent_id) >= id_number(successor.agent_id):
        return False

    is_same_machine = host_of(former.info.address) == host_of(successor.info.address) and not successor.origin
    # An installation may change the address. An operator who has taken the host out of service expects that.
    has_tasks = isinstance(former, AgentEntry) and bool(former.tasks or not former.registered)
    return is_same_machine or (former.cordon is not None and not has_tasks)


class Namesakes(TermPart):
    """Compares the agents that are away with the connected ones. `Agents` sets its timer at each registration."""

    def __init__(self, tables: TermTables, failures: AgentFailures) -> None:
        super().__init__(tables)
        self.failures = failures

    @timer(TIMER)
    def remove_replaced(self, ctx: Context, _rest: str) -> None:
        agents = self.cluster.agents.values()
        away: list[AgentEntry | AgentRecord] = [agent for agent in agents if not agent.connected]
        away += (record for record in self.cluster.inactive_agents.values() if record.state == "unreachable")
        if not away:
            return

        by_place = {agent.info.place: agent for agent in agents if agent.connected and agent.info.work_dir}
        for former in away:
            successor = by_place.get(former.info.place)
            if successor is None or not is_replaced(former, successor):
                continue

            if not at_stake(former, ()):
                why = f"its host was installed anew, and is now {successor.agent_id}"
                self.failures.end_drain(ctx, former.agent_id, why)
            self.timers.arm(ctx, TIMER, AGAIN_US)  # the registry may be busy, and an operator may destroy a volume
