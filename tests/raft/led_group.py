"""A group of replicas that has a leader."""

from mesos_actor.protocol.ids import Role
from mesos_actor.protocol.messages.access import AccessRule, ChangeAccess
from mesos_actor.simulation.cluster.masters import SimMaster
from mesos_actor.testing import SimCluster, cluster


def led(teams: int, setting_ms: int) -> tuple[SimCluster, SimMaster]:
    sim = cluster(agents=1, masters=3, master={"election_timeout_ms": setting_ms})
    sim.until(lambda: sim.leading() is not None)
    rules = tuple(AccessRule(name, roles=(Role(name),), users=(":agent",)) for name in ("ads", "web")[:teams])
    if rules:
        sim.clients.ask(lambda operation_id: ChangeAccess(operation_id, rules, enforced=True))
    sim.run(2)
    leader = sim.leading_host()
    assert leader is not None and len(sim.leader.cluster.access.table.rules) == teams
    return sim, leader
