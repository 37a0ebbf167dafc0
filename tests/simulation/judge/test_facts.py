"""What the judge concludes from a ledger."""

from mesos_actor.actors.actor import SECOND_US
from mesos_actor.simulation.judge.facts import Facts
from mesos_actor.testing import workload
from tests.simulation.judge.scenes import batch, hosts


def test_a_preemption_that_was_lost_with_its_leader_counts_only_while_it_could_still_arrive() -> None:
    sim = hosts("cpus:1")
    sim.play([batch(0, "low", 1_000), batch(21, "urgent", 5, priority=1), workload.CancelJob(28 * SECOND_US, "urgent")])
    sim.faults.isolate("agent-0", at_s=20, for_s=13)
    sim.faults.crash("master-0", at_s=30, restart_after_s=1)
    sim.run(220)

    facts = Facts(sim.read_record())
    (process,) = facts.record.processes

    assert not facts.has_outlived_request(process, 60)
    assert facts.has_outlived_request(process, 200)
