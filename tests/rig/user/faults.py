"""What happens to the cluster under all stories of a wave."""

from collections.abc import Callable
from typing import Literal, NamedTuple

from tests.cluster.separate_hosts import wait_until
from tests.rig.nodes import Node
from tests.rig.premises import Premises
from tests.rig.user.office import PATIENCE_S, Office

REGISTRY_BYTES = 1_200_000
"""Each person's space in the registry. It is small, so that a few large jobs stand in for two weeks."""
BALLAST_BYTES = 200_000


class Fault(NamedTuple):
    before: Literal["end", "review"]
    """The act."""
    strike: Callable[[Premises, Office], None]
    text: str
    may_warn: bool = False
    """Whether the daemons have a cause for warnings."""


def _find_busiest_agent(premises: Premises) -> Node:
    hosts = [row["hostname"] for row in premises.operator.rows("history tasks --limit 20")]
    return max(premises.list_nodes("agent"), key=lambda agent: hosts.count(agent.name))


def _wait_for_agents(premises: Premises) -> None:
    def count_active() -> int:
        return sum(row["state"] == "active" for row in premises.operator.rows("agents"))

    wait_until(lambda: count_active() == premises.layout.agents, "all agents are active", PATIENCE_S, pause_s=1)


def _restart(premises: Premises, node: Node) -> None:
    node.kill()
    premises.start(node)
    _wait_for_agents(premises)


def _kill_agent(premises: Premises, _office: Office) -> None:
    _restart(premises, _find_busiest_agent(premises))


def _kill_leader(premises: Premises, _office: Office) -> None:
    _restart(premises, premises.find_leader())


def _drain(premises: Premises, _office: Office) -> None:
    host = _find_busiest_agent(premises).name
    premises.operator.run(f"mesos-actor drain {host} --deadline 0s --watch; mesos-actor uncordon {host}")


def _replace_host(premises: Premises, _office: Office) -> None:
    agent = _find_busiest_agent(premises)
    premises.add_agent(f"a{len(premises.network.hosts)}")
    premises.operator.run(f"mesos-actor drain {agent.name} --deadline 0s --watch --mark-gone")
    premises.nodes.remove(agent)
    agent.host.switch_off()
    _wait_for_agents(premises)


def _crowd_out_ended_jobs(premises: Premises, office: Office) -> None:
    """The registry drops Alice's jobs in the order of their ends, so all have gone when a last one has."""
    office.run("mesos-actor cancel $(mesos-actor submit --hold --name last-ended -- true)")
    office.run(f"head -c {BALLAST_BYTES} /dev/urandom >ballast")

    def has_history_taken_all() -> bool:
        return not any(job.get("awaits_history") for job in premises.operator.rows("registry show")["frameworks"])

    def add_ballast() -> bool:
        for _ in range(REGISTRY_BYTES // BALLAST_BYTES + 1):
            office.run("mesos-actor cancel $(mesos-actor submit --hold --uri ballast -- true)")
            # So small a registry would refuse a job while a few ended ones wait for the history.
            wait_until(has_history_taken_all, "the history takes the ended jobs", PATIENCE_S)
        return "last-ended" not in str(premises.operator.rows("registry show")["frameworks"])

    wait_until(add_ballast, "the registry drops the ended jobs", PATIENCE_S)


FAULTS = {
    "history-only": Fault("review", _crowd_out_ended_jobs, "weeks pass, and only the history has Alice's ended jobs"),
    "drain": Fault("end", _drain, "the busiest host is drained"),
    "agent-killed": Fault("end", _kill_agent, "the busiest agent is killed and restarted", may_warn=True),
    "leader-killed": Fault("end", _kill_leader, "the leader is killed and restarted", may_warn=True),
    "host-removed": Fault("review", _replace_host, "the busiest host is drained and removed", may_warn=True),
    "leader-killed-later": Fault("review", _kill_leader, "the leader is killed and restarted", may_warn=True),
}
