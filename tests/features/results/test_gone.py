"""`gone` names what it would destroy, whether or not the host answers, and whichever master leads."""

import pytest

from mesos_actor.testing import SimCluster, cluster
from tests.features.history.old_cluster import type_command
from tests.features.jobs.job_cluster import rows
from tests.features.results.saved_files import leave_results
from tests.simulation.cluster.drain_scene import fail_over

pytestmark = pytest.mark.slow


def typed(sim: SimCluster, line: str) -> str:
    return " ".join(type_command(sim, line, "cluster").text.split())


def lose_host(sim: SimCluster, state: str = "unreachable") -> None:
    sim.agents[0].crash(machine=True)
    sim.until(
        lambda: sim.leading() is not None and bool(sim.leader.cluster.inactive_agents) == (state == "unreachable"), 900
    )
    sim.run(1)


def state_of_host(sim: SimCluster) -> str:
    return rows(sim, "agents", "cluster")[0]["state"]


def with_files() -> SimCluster:
    sim = cluster(1, agent={"gc_interval_ms": 5_000})
    sim.agents[0].survivors.homes = ("ann-4001",)
    leave_results(sim)
    sim.run(20)
    return sim


@pytest.mark.parametrize("leader_changes", ["never", "just before", "afterwards"])
@pytest.mark.parametrize("command", ["gone agent0", "drain agent0 --mark-gone"])
def test_a_lost_hosts_results_and_homes_are_named_and_each_must_be_given_up(command: str, leader_changes: str) -> None:
    sim = with_files()
    if leader_changes == "just before":
        sim.masters[0].crash()
        sim.masters[0].start()
        sim.until(lambda: sim.leading() is not None and any(a.connected for a in sim.leader.cluster.agents.values()))
        sim.run(0.1)
    lose_host(sim)
    if leader_changes == "afterwards":
        fail_over(sim)

    refusal = typed(sim, command)
    assert "homes/ann-4001; results that a drain would save, such as those of job 0" in refusal
    assert "add: --lose home:ann-4001 --lose results" in refusal
    assert "add: --lose home:ann-4001" in typed(sim, f"{command} --lose results")
    assert state_of_host(sim) == "unreachable"

    typed(sim, f"{command} --lose results --lose home:ann-4001")
    assert state_of_host(sim) == "gone"
    assert "output files are lost with it" in typed(sim, "events")


def test_a_lost_host_that_had_nothing_is_removed_without_more_ado() -> None:
    sim = cluster(1)
    sim.run(10)
    lose_host(sim)
    fail_over(sim)

    assert "is gone" in typed(sim, "gone agent0")


@pytest.mark.parametrize("state", ["recovered", "unreachable"])
def test_a_host_that_was_lost_with_the_leader_may_hold_anything(state: str) -> None:
    sim = with_files()
    sim.masters[0].crash()
    sim.agents[0].crash(machine=True)
    sim.masters[0].start()
    lose_host(sim, state)

    assert "any unsaved results and members' homes" in typed(sim, "gone agent0 --lose all-volumes")
    assert "is gone" in typed(sim, "gone agent0 --lose all-volumes --lose results")


def test_a_host_that_has_returned_is_judged_by_what_it_has_since() -> None:
    sim = cluster(1)
    sim.run(10)
    lose_host(sim)
    sim.agents[0].start()
    leave_results(sim)
    lose_host(sim)

    assert "--lose results" in typed(sim, "gone agent0")
