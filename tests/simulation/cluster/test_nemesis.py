"""Faults are drawn for the cluster under test, and one that cannot strike is an error."""

from typing import Any

import pytest
from hypothesis import Phase, given, settings

from mesos_actor import ConfigError, Framework, TaskState
from mesos_actor.actors.actor import SECOND_US
from mesos_actor.testing import SIM_SETTINGS, Plan, SimCluster, cluster, fault_plans, faults, workload


def played(*planned: faults.AnyFault, for_s: float = 15, **shape: Any) -> SimCluster:
    sim = cluster(plan=Plan.of(planned), **shape)
    sim.spawn(Framework(), name="mine")
    sim.play([workload.RunJob(0, workload.sleepers(6, 2), attached=True)])
    sim.run(for_s)
    return sim


def drawn(kinds: tuple[str, ...], **shape: Any) -> list[Any]:
    runs = [played(faults.RandomFaults(seed, kinds), **shape) for seed in range(12)]
    return [fault for sim in runs for fault in sim.world.plan.faults()]


@pytest.mark.parametrize("masters", [1, 3])
@pytest.mark.parametrize("seed", range(4))
def test_the_drawn_faults_all_strike_and_repeat_the_run(seed: int, masters: int) -> None:
    world = played(faults.RandomFaults(seed), masters=masters).world

    assert world.plan.faults()
    assert world.plan.unmet() == ()
    assert played(*world.plan.faults(), masters=masters).world.digest == world.digest


@pytest.mark.slow
def test_outages_end_on_both_sides_of_the_clusters_own_timeout() -> None:
    outages = drawn(("isolate",), master={"ping_interval_ms": 50_000})

    lengths_s = {fault.lasts_us / SECOND_US for fault in outages}
    assert lengths_s & {240, 291}
    assert lengths_s & {309, 360}
    assert {"mine", "master", "agent2"} <= {fault.host for fault in outages}


@pytest.mark.slow
def test_the_only_master_and_the_only_agent_are_never_lost() -> None:
    assert drawn(("lose",), agents=1) == []
    assert {fault.host for fault in drawn(("lose",), agents=2)} == {"agent0", "agent1"}


@pytest.mark.parametrize("masters", [1, 3])
@pytest.mark.parametrize("name", ["master", "master0", "master-0"])
def test_every_spelling_names_the_first_master(name: str, masters: int) -> None:
    sim = played(faults.Crash(name, SECOND_US, SECOND_US), faults.SlowSync(name, 0, 10), for_s=3, masters=masters)

    assert sim.faults.unmet() == ()
    assert sim.master.incarnation == 2


@pytest.mark.parametrize(
    ("fault", "reason"),
    [
        (faults.Crash("master1", SECOND_US), "no host master1"),
        (faults.Pause("agent7", 900 * SECOND_US), "no host agent7"),
        (faults.Drop("master", "framework9", 0), "no host framework9"),
        (faults.Drop("agent0", "agent1", 0), "no message has gone that way"),
        (faults.Launch("master", 0, "oom"), "master is no agent"),
        (faults.BitRot("agent0", SECOND_US, SECOND_US), "agent0 has no registry"),
        (faults.Crash("mine", SECOND_US, SECOND_US), "cannot restart"),
        (faults.RandomFaults(0, masters=3), "the cluster has 1"),
    ],
)
def test_a_fault_that_cannot_strike_is_an_error(fault: faults.AnyFault, reason: str) -> None:
    with pytest.raises(ConfigError, match=reason):
        played(fault, for_s=2).check()


@pytest.mark.slow
def test_one_plan_in_ten_makes_a_task_unreachable() -> None:
    met = []

    @settings(SIM_SETTINGS, max_examples=60, derandomize=True, phases=[Phase.generate])
    @given(fault_plans())
    def play(plan: Plan) -> None:
        sim = cluster(plan=plan, invariants=False)
        sim.play([workload.RunJob(0, workload.sleepers(6, 2) | {"failover_timeout": "10m"}, attached=True)])
        sim.run(60)
        met.append(any(status.state is TaskState.UNREACHABLE for status in sim.frameworks[0].statuses))

    play()

    assert sum(met) >= len(met) / 10


def test_an_unknown_kind_is_refused() -> None:
    with pytest.raises(ConfigError, match="give some of drop"):
        faults.RandomFaults(0, ("crashes",))
