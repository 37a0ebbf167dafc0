"""A simulated cluster that several teams share."""

from mesos_actor.protocol.messages.access import ChangeAccess
from mesos_actor.testing import SimCluster, cluster
from tests.protocol.access_rules import rule


def among_teams(agents: int, **master: int) -> SimCluster:
    """Agents of four cpus, and the teams of `set_teams`."""
    sim = cluster(agents=agents, resources="cpus:4;mem:1024", master=master)
    set_teams(sim)
    return sim


def set_teams(sim: SimCluster) -> None:
    """Enforce a table with the teams `lab` (eve, mallory), `ads` (ann) and `web` (wendy)."""
    members = {"lab": "eve mallory", "ads": "ann", "web": "wendy"}
    rules = tuple(rule(f"@{team}", members=names, roles=team, users=":agent") for team, names in members.items())
    sim.clients.ask(lambda operation_id: ChangeAccess(operation_id, rules))
    sim.until(lambda: (leader := sim.leading()) is not None and leader.cluster.access.enforced)
