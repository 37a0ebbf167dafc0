"""Lists the data that the removal of a host would destroy. A request to remove the host must name each item."""

from collections.abc import Collection

from mesos_actor.actors.master_parts.state.entries import AgentEntry
from mesos_actor.protocol.messages.hosts import ALL_VOLUMES, HOME_PREFIX, RESULTS
from mesos_actor.protocol.messages.registry import AgentRecord


def volumes_at_stake(agent: AgentEntry | AgentRecord, accepted: Collection[str]) -> dict[str, str]:
    """Return the name and a description of each of the agent's volumes whose loss is not accepted."""
    if agent.info.ephemeral or ALL_VOLUMES in accepted:
        return {}

    volumes = agent.volumes if isinstance(agent, AgentRecord) else agent.recorded_volumes()
    if volumes is None:
        return {ALL_VOLUMES: "any volumes on it, of which this leader has no list"}
    return {name: f"the volume {name} of role {role}" for role, name in volumes if name not in accepted}


def _homes_at_stake(agent: AgentEntry, accepted: Collection[str]) -> dict[str, str]:
    homes = () if agent.info.ephemeral else agent.homes
    return {
        HOME_PREFIX + name: f"a member's files in {agent.info.work_dir}/homes/{name}"
        for name in homes
        if HOME_PREFIX + name not in accepted
    }


def at_stake(agent: AgentEntry | AgentRecord, accepted: Collection[str]) -> dict[str, str]:
    """Return the agent's volumes, used homes and unsaved results whose loss is not accepted, like `volumes_at_stake`.
    The homes and results of an unreachable agent are not known.
    """
    losses = volumes_at_stake(agent, accepted)
    if isinstance(agent, AgentEntry):
        losses |= _homes_at_stake(agent, accepted)
    if isinstance(agent, AgentEntry) and RESULTS not in accepted:
        if agent.save_problem:
            losses[RESULTS] = f"the files of {agent.save_problem}"
        elif agent.has_unsaved_results and not agent.drained:
            losses[RESULTS] = "results that a drain would save"
    return losses
