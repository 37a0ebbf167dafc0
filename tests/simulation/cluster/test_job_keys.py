"""A job's key survives its leader, and ends with the job or with its owner's keys."""

import pytest

from mesos_actor.protocol.ids import OperationId
from mesos_actor.protocol.keys import key_id
from mesos_actor.protocol.messages.access import Invite, Join, RevokeKeys
from mesos_actor.protocol.messages.scheduler import Teardown
from mesos_actor.testing import cluster
from tests.features.jobs.job_cluster import submit
from tests.simulation.cluster.team_scene import ID, admit, ask


@pytest.mark.parametrize("is_revoked", [False, True])
def test_the_life_of_a_key(is_revoked: bool) -> None:
    sim = cluster(agents=1, masters=3)
    sim.run(3)
    admit(sim, "ann")
    assert ask(sim, "cluster", Invite(ID, public="i" * 40, user="ann", uses=1, valid_ms=60_000)).ok
    assert ask(sim, f"invited:{key_id('i' * 40)}", Join(ID, public="a" * 40, hostname="h")).ok
    group = {"name": "t", "command": ["sleep", "4"], "instances": 50, "max_running": 1, "credential": True}
    job = submit(sim, "batch", {"name": "b", "task": [group]}, "ann")
    sim.run(2)
    next(one for one in sim.masters if one.leads).host.pause(7_000_000)
    sim.run(10)
    keys = sim.leader.cluster.keys.keys
    assert [one.user for one in keys.values() if one.framework_id] == ["job:ann"]

    request = RevokeKeys(ID, "ann") if is_revoked else Teardown(job, operation_id=OperationId("end"))
    assert ask(sim, "cluster", request).ok
    for _ in range(5):  # later launches do not bring it back
        sim.run(2)
        assert "job:ann" not in sim.leader.cluster.keys.key_holders()
