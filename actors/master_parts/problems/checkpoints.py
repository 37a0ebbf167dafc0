"""Detects the problem that checkpoints could be lost with their hosts, because the cluster has no permanent host."""

from collections.abc import Iterator

from mesos_actor.actors.master_parts.inspection.queries import View
from mesos_actor.actors.master_parts.problems.obstacles import start_agent_command
from mesos_actor.actors.master_parts.problems.problem import Problem, named
from mesos_actor.actors.master_parts.state.cluster_state import ClusterState
from mesos_actor.protocol.messages.values.offers import AgentInfo


def known_hosts(cluster: ClusterState) -> list[AgentInfo]:
    """Return the hosts that are present, or that are away and may return."""
    away = (record for record in cluster.inactive_agents.values() if record.state != "gone")
    return [agent.info for agent in cluster.agents.values()] + [record.info for record in away]


def lacks_host_for_checkpoints(view: View) -> bool:
    """Whether some present or possible host has an end time, and no host is sure to outlast it."""
    hosts = known_hosts(view.cluster)
    has_end = any(host.ends_us for host in hosts) or any(pool.has_end for pool in view.possible_hosts())
    return has_end and all(host.ephemeral for host in hosts)


def of_checkpoints(view: View) -> Iterator[Problem]:
    """Yield a problem if checkpoints could be lost with their hosts. A new job is refused in such a cluster, but a job
    may be older than the cluster's hosts.
    """
    ending = [agent for agent in view.cluster.ephemeral.values() if agent.has_checkpoints and agent.ends_us]
    if ending and lacks_host_for_checkpoints(view):
        yield Problem(
            kind="checkpoints-at-risk",
            severity="critical",
            title="Checkpoints may end with their hosts",
            text=f"They are on {named([agent.info.hostname for agent in ending])}, and no permanent host exists.",
            remedy="Add one permanent agent before the hosts' end time. It needs disk space, but hardly any cpus.",
            command=start_agent_command(view),
            count=len(ending),
            agent_id=view.asked_first(ending)[0].agent_id,
        )
