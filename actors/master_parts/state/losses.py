"""Lists the data that the removal of a host would destroy. A request to remove the host must name each item."""

from collections.abc import Collection

from mesos_actor.actors.master_parts.state.entries import AgentEntry
from mesos_actor.protocol.ids import id_number
from mesos_actor.protocol.messages.host_files import HostFiles
from mesos_actor.protocol.messages.hosts import ALL_VOLUMES, HOME_PREFIX, RESULTS
from mesos_actor.protocol.messages.registry import AgentRecord

_UNKNOWN = "any unsaved results and members' homes on it, of which the masters have no list"


def volumes_at_stake(agent: AgentEntry | AgentRecord, accepted: Collection[str]) -> dict[str, str]:
    """Return the name and a description of each of the agent's volumes whose loss is not accepted."""
    if agent.info.ephemeral or ALL_VOLUMES in accepted:
        return {}

    volumes = agent.volumes if isinstance(agent, AgentRecord) else agent.recorded_volumes()
    if volumes is None:
        return {ALL_VOLUMES: "any volumes on it, of which this leader has no list"}
    return {name: f"the volume {name} of role {role}" for role, name in volumes if name not in accepted}


def files_of(agent: AgentEntry | AgentRecord) -> HostFiles | None:
    """Return the agent's unsaved results and used homes, by its last report; None if no such report is known."""
    if isinstance(agent, AgentRecord):
        return agent.files
    if not agent.registered:
        return None

    results = ""
    if agent.save_problem:
        results = f"the files of {agent.save_problem}"
    elif agent.has_unsaved_results and not agent.drained:
        jobs = ", ".join(str(id_number(job)) for job in agent.unsaved_jobs)
        results = "results that a drain would save" + (f", such as those of job {jobs}" if jobs else "")
    return HostFiles(results, () if agent.info.ephemeral else agent.homes)


def at_stake(agent: AgentEntry | AgentRecord, accepted: Collection[str]) -> dict[str, str]:
    """Return the agent's volumes, used homes and unsaved results whose loss is not accepted, by name."""
    files = files_of(agent)
    if files is None:  # an ephemeral host is soon removed in any case
        files = HostFiles() if agent.info.ephemeral else HostFiles(_UNKNOWN)

    losses = {HOME_PREFIX + name: f"a member's files in {agent.info.work_dir}/homes/{name}" for name in files.homes}
    if files.results:
        losses[RESULTS] = files.results
    return volumes_at_stake(agent, accepted) | {name: text for name, text in losses.items() if name not in accepted}
