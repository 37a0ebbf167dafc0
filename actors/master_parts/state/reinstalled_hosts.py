"""Finds the former agents of reinstalled hosts, which are left out of listings so that each host appears once.

A name proves nothing: any agent can claim one, and an agent that starts before its data disk is mounted looks like a
new installation. So a former agent is never removed for its name, and may return. The new agent inherits the cordon
when it is admitted (raft/rules/registry_state.py).
"""

from mesos_actor.actors.master_parts.state.cluster_state import ClusterState
from mesos_actor.actors.master_parts.state.entries import AgentEntry
from mesos_actor.actors.master_parts.state.losses import at_stake, files_of, volumes_at_stake
from mesos_actor.protocol.ids import AgentId, host_of
from mesos_actor.protocol.messages.registry import AgentRecord


def find_superseded(cluster: ClusterState) -> dict[AgentId, AgentEntry | AgentRecord]:
    """Return the agents that are away, and whose name and work directory a connected, permanent agent has."""
    away: list[AgentEntry | AgentRecord] = [agent for agent in cluster.agents.values() if not agent.connected]
    away += (record for record in cluster.inactive_agents.values() if record.state == "unreachable")
    if not away:
        return {}

    lasting = (agent for agent in cluster.agents.values() if agent.connected and not agent.info.ephemeral)
    by_place = {agent.info.place: agent for agent in lasting if agent.info.work_dir}
    return {
        former.agent_id: former
        for former in away
        if former.info.place in by_place and _is_same_host(former, by_place[former.info.place])
    }


def find_unlisted(cluster: ClusterState) -> set[AgentId]:
    """Return the superseded agents that have no task, and nothing that their removal would destroy."""
    superseded = find_superseded(cluster)
    empty = (agent for agent in superseded.values() if not (isinstance(agent, AgentEntry) and agent.tasks))
    unlisted = {agent.agent_id for agent in empty if not _is_known_to_hold_data(agent)}
    if unlisted:
        for framework in cluster.frameworks.values():
            unlisted.difference_update(task.agent_id for task in framework.unreachable.values())
    return unlisted


def _is_known_to_hold_data(agent: AgentEntry | AgentRecord) -> bool:
    """Leaving an agent out destroys nothing, so files of which there is no report do not keep it listed."""
    return bool(volumes_at_stake(agent, ()) if files_of(agent) is None else at_stake(agent, ()))


def _is_same_host(former: AgentEntry | AgentRecord, successor: AgentEntry) -> bool:
    """Whether two agents are installations of one host. Cloned machines may share a name. An installation may change
    the address, but then follows a cordon.
    """
    has_same_address = host_of(former.info.address) == host_of(successor.info.address) and not successor.origin
    return has_same_address or former.cordon is not None
