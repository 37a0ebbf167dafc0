"""What the first scenes have found wrong, in the cluster or in the judge."""

from __future__ import annotations

import pytest

from mesos_actor.simulation.judge.record import EndedBy
from mesos_actor.testing import SECOND_US, workload
from tests.simulation.judge.scenes import batch, hosts, service

pytestmark = pytest.mark.slow


def test_a_replacement_that_failed_to_start_was_launched_all_the_same() -> None:
    sim = hosts("cpus:1")
    sim.play([service(0, "web"), workload.AddAgent(5 * SECOND_US)])
    sim.run(6)
    sim.faults.isolate("agent0", at_s=10, for_s=40)
    for nth in range(12):
        sim.faults.launch("agent1", nth=nth, fate="fail")
    sim.run(60)

    assert sim.ledger()[0].ended_by is EndedBy.SCHEDULER
    assert sim.breaches() == []


def test_after_an_outage_of_half_of_the_hosts_the_first_may_get_the_work_of_the_second() -> None:
    sim = hosts("cpus:1", "cpus:0.5", "cpus:0.5")
    sim.play([batch(0, "once", 20), workload.AddAgent(5 * SECOND_US)])
    sim.run(6)
    sim.faults.isolate("agent0", at_s=10, for_s=60)
    sim.faults.isolate("agent3", at_s=10, for_s=60)
    sim.faults.crash("agent0", at_s=25.3, restart_after_s=1)  # so its next attempt to register comes second
    sim.run(100)

    assert [process.host for process in sim.ledger()] == ["agent0", "agent3"]
    assert sim.breaches() == []


@pytest.mark.parametrize("at_s", [25, 26])
def test_a_kill_is_not_confirmed_because_its_host_is_given_up(at_s: int) -> None:
    sim = hosts("cpus:1", "cpus:0.5")
    sim.play([service(0, "web"), workload.KillTask(at_s * SECOND_US, 0)])
    sim.faults.isolate("agent0", at_s=10, for_s=60)
    sim.run(300)

    assert sim.breaches() == []


def test_a_cron_run_that_gets_the_new_file_is_not_replaced_for_being_outdated() -> None:
    task = {"name": "t", "command": ["sim-task", "1000", "0", "ignores-term"], "mem": 32, "kill_grace": 20}
    file = {"name": "cron", "schedule": "* * * * *", "overlap": "replace", "task": [task]}
    too_large = file | {"task": [task | {"cpus": 2}]}
    sim = hosts("cpus:1")
    sim.play([workload.RunJob(0, file), workload.OrderJob(90 * SECOND_US, "cron", {"do": "apply", "spec": too_large})])
    sim.run(130)

    assert len(sim.read_record().jobs) == 2
