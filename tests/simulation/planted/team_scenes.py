"""Colleagues in one team. Each scene is listed under the name of the planted bug that it exposes."""

from mesos_actor.actors.actor import SECOND_US
from mesos_actor.protocol.messages.access import ChangeAccess
from mesos_actor.testing import SimCluster, workload
from tests.protocol.access_rules import rule
from tests.simulation.judge.scenes import batch, hosts


def lab(*resources: str, rights: str = "") -> SimCluster:
    """A cluster on which ann and bob are the team `lab`."""
    sim = hosts(*(f"{text};disk:100000" for text in resources))
    team = rule("@lab", members="ann bob", users=":own", roles="lab", rights=rights)
    sim.clients.ask(lambda operation_id: ChangeAccess(operation_id, (team,)))
    sim.until(lambda: (master := sim.leading()) is not None and master.cluster.access.enforced)
    return sim


def colleague_is_in_a_hurry() -> SimCluster:
    sim = lab("cpus:1")
    sim.play([batch(5, "train", 100, role="lab"), batch(30, "urgent", 10, "bob", role="lab", priority=10)])
    return sim


def member_uses_two_roles() -> SimCluster:
    sim = lab("cpus:4")
    sim.play(
        [
            workload.SetQuota(3 * SECOND_US, "lab/small", limit_cpus=3),
            workload.SetQuota(5 * SECOND_US, "lab", each_user_cpus=2, by_file=True),
            batch(100, "first", 60, role="lab", instances=2),
            batch(110, "second", 60, role="lab/small", instances=2),
        ]
    )
    return sim


TEAM_SCENES = {
    "priority-kills-a-colleague": colleague_is_in_a_hurry,
    "sub-role-evades-user-limit": member_uses_two_roles,
    "quotas-of-a-file-only-stored": member_uses_two_roles,
}
