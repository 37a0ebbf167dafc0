"""Tasks that fail before they start, and hosts that cannot return."""

from typing import Any

import pytest
from msgspec.structs import replace

from mesos_actor.actors.actor import SECOND_US
from mesos_actor.simulation.judge.promises import Promise
from mesos_actor.simulation.judge.record import EndedBy
from mesos_actor.simulation.judge.verdict import judge
from mesos_actor.testing import SimCluster, workload
from tests.simulation.judge.scenes import batch, hosts

pytestmark = pytest.mark.slow

TINY = [{"name": "helper", "command": ["sleep", "1"], "cpus": 0.1, "mem": 8}]
FLAWS: dict[str, dict[str, Any]] = {
    "tiny init step": {"init": TINY},
    "tiny sidecar": {"sidecar": TINY},
    "missing secret": {"secrets": ["missing"]},
}


def run_in_team(*groups: dict[str, Any]) -> SimCluster:
    sim = hosts("cpus:4;disk:100000")
    tasks = [{"command": ["sleep", "3"], "mem": 32, **group} for group in groups]
    job = workload.RunJob(2 * SECOND_US, {"name": "steps", "role": "a", "task": tasks}, "ann")
    sim.play([workload.FormTeam(0, "a", ("ann",)), job])
    sim.run(30)
    return sim


@pytest.mark.parametrize("flaw", FLAWS)
@pytest.mark.parametrize("condition", ["ended", "failed"])
def test_a_task_that_cannot_start_has_failed_for_those_after_it(flaw: str, condition: str) -> None:
    sim = run_in_team({"name": "t", **FLAWS[flaw]}, {"name": "then", "after": [f"t:{condition}"]})

    assert [process.task_id for process in sim.ledger()] == ["then.0"]
    assert sim.breaches() == []


@pytest.mark.parametrize("flaw", FLAWS)
def test_a_task_that_cannot_start_may_stop_its_batch(flaw: str) -> None:
    flawed = {"name": "t", "after": ["first"], "max_failures": 0, **FLAWS[flaw]}
    sim = run_in_team({"name": "first"}, {"name": "long", "command": ["sleep", "100"]}, flawed)

    assert [process.task_id for process in sim.ledger() if process.ended_by is EndedBy.SCHEDULER] == ["long.0"]
    assert sim.breaches() == []


def test_a_tiny_helper_excuses_nothing_without_teams() -> None:
    sim = run_in_team({"name": "t", "init": TINY}, {"name": "then", "after": ["t:ended"]})

    breaches = judge(replace(sim.read_record(), has_teams=False))

    assert Promise.ORDER_HOLDS in {breach.promise for breach in breaches}


@pytest.mark.parametrize("fault", ["crash", "stop"])
def test_the_end_of_a_fault_does_not_restart_an_ephemeral_agent(fault: str) -> None:
    sim = hosts()
    sim.play([workload.AddAgent(0, lasts_us=1_000 * SECOND_US), batch(1, "long", 300)])
    sim.run(5)
    strike = sim.faults.crash if fault == "crash" else sim.faults.stop
    strike("agent0", at_s=10, restart_after_s=30)
    sim.run(60)

    assert sim.agents[0].host.incarnation == 1
    assert len(sim.ledger()) == 1
    assert sim.breaches() == []
