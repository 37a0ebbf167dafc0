"""A task that is reported as finished has its files, whenever the power goes."""

import pytest

from mesos_actor.simulation.drawing.job_files import command
from mesos_actor.testing import SimCluster
from tests.simulation.judge.scenes import batch, hosts


def whole_results(sim: SimCluster) -> set[int]:
    """The indexes of the instances that were reported as finished, and whose files are intact."""
    return {run.index for run in sim.ledger() if run.finished_s <= sim.now_s and run.file_loss is None}


@pytest.mark.parametrize("after_end_s", [0.0001, 0.001, 0.01, 6])
def test_a_power_cut_after_the_end_leaves_a_whole_result(after_end_s: float) -> None:
    sim = hosts("cpus:1")
    sim.play([batch(0, "train", 10, command=command(10))])
    sim.run(5)
    (first,) = sim.ledger()

    sim.faults.crash("agent0", at_s=first.start_s + 10.001 + after_end_s, machine=True, restart_after_s=2)
    sim.run(60)

    assert sim.breaches() == []
    assert whole_results(sim) == {0}


@pytest.mark.slow
@pytest.mark.parametrize("at_s", [2.5, 2.73, 3.011])
def test_a_power_cut_in_an_array_leaves_all_results_whole(at_s: float) -> None:
    sim = hosts("cpus:2")
    sim.play([batch(2, "sweep", 0.01, instances=300, command=command(0.01))])

    sim.faults.crash("agent0", at_s=at_s, machine=True, restart_after_s=2)
    sim.run(60)

    assert sim.breaches() == []
    assert whole_results(sim) == set(range(300))


@pytest.mark.parametrize(("loses_power", "attempts"), [(False, 1), (True, 2)])
def test_a_success_without_an_agent_counts_only_in_the_same_boot(loses_power: bool, attempts: int) -> None:
    sim = hosts("cpus:1")
    sim.play([batch(0, "train", 10, command=command(10))])
    sim.run(8)
    (agent,) = sim.agents

    agent.crash()
    sim.run(5)
    if loses_power:
        agent.crash(machine=True)
    agent.start()
    sim.run(20)
    agent.crash(machine=True)

    assert len(sim.ledger()) == attempts
    assert whole_results(sim) == {0}
