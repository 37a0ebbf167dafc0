"""A request that meets a transfer of the lead is carried out, however the transfer ends."""

import pytest

from mesos_actor.actors.actor import SECOND_US
from mesos_actor.protocol.ids import OperationId, Role
from mesos_actor.protocol.messages.clients import SetRoleWeight
from mesos_actor.protocol.messages.scheduler import OperationResult
from mesos_actor.simulation.cluster.workload import Transfer
from mesos_actor.testing import cluster
from tests.features.jobs.job_cluster import ask


@pytest.mark.parametrize(("pause_s", "is_taken_over"), [(0.3, True), (10, False)])
def test_a_request_outlasts_a_transfer(pause_s: float, is_taken_over: bool) -> None:
    sim = cluster(masters=3)
    sim.run(5)
    leader = next(master for master in sim.masters if master.leads)
    successor = next(master for master in sim.masters if not master.leads)
    sim.faults.pause(successor, for_s=pause_s)
    sim.play([Transfer(0, sim.masters.index(successor))])
    sim.until(lambda: leader.replica.leadership.transferring)
    began_us = sim.world.now_us

    answer = ask(sim, SetRoleWeight(OperationId("w"), Role("ads"), 5_000), "cluster")

    assert isinstance(answer, OperationResult) and answer.ok
    assert sim.world.now_us - began_us < 10 * SECOND_US
    assert successor.leads == is_taken_over
    assert sim.leader.cluster.weights[Role("ads")] == 5_000
