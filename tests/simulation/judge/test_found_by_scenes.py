"""What the first scenes have found wrong, in the cluster or in the judge."""

import pytest

from mesos_actor.actors.actor import SECOND_US
from mesos_actor.protocol import instructions
from mesos_actor.simulation.judge.record import EndedBy
from mesos_actor.testing import workload
from tests.simulation.judge.scenes import POOL, batch, hosts, problems, runs_of, service

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("order", ["start-first", "stop-first"])
@pytest.mark.parametrize("has_new_leader", [False, True])
def test_an_instance_whose_replacements_failed_to_start_is_taken_back(order: str, has_new_leader: bool) -> None:
    sim = hosts("cpus:1")
    sim.play([service(0, "web", update={"order": order}), workload.AddAgent(5 * SECOND_US)])
    sim.run(6)
    sim.faults.isolate("agent0", at_s=10, for_s=40)
    if has_new_leader:
        sim.faults.crash("master", at_s=42, restart_after_s=1)
    for nth in range(12):
        sim.faults.launch("agent1", nth=nth, fate="fail")
    sim.run(90)

    assert [process.ended_by for process in sim.ledger()] == [EndedBy.NOBODY]
    assert not problems(sim)


def test_an_instance_whose_replacement_still_pulls_is_taken_back() -> None:
    sim = hosts("cpus:1")
    sim.play([service(0, "web", container={"image": "sim-pull:50"}), workload.AddAgent(5 * SECOND_US)])
    sim.faults.isolate("agent0", at_s=60, for_s=40)
    sim.run(160)

    assert [wait.killed_by for wait in sim.read_record().image_waits] == [EndedBy.NOBODY, EndedBy.SCHEDULER]
    assert [process.ended_by for process in sim.ledger()] == [EndedBy.NOBODY]


def test_a_refused_service_preempts_once_and_starts_when_it_is_corrected() -> None:
    def web(mem: int) -> workload.RunJob:
        sidecar = {"name": "proxy", "command": ["sleep", "100000"], "cpus": 0.5, "mem": mem}
        return service(20, "web", role="a", cpus=0.5, sidecar=[sidecar])

    sim = hosts("cpus:2;disk:100000")
    sweep = batch(2, "sweep", 10_000, "bo", role="b", instances=2, preemptible=True)
    sim.play([workload.FormTeam(0, "a", ("ann",)), workload.FormTeam(0, "b", ("bo",)), sweep])
    sim.play([web(mem=8), workload.OrderJob(200 * SECOND_US, "web", instructions.Apply(web(mem=32).file))])
    sim.run(190)
    assert sum(process.ended_by is EndedBy.PREEMPTION for process in sim.ledger()) == 1
    assert "at least 32 MiB" in problems(sim)
    assert "No host takes" not in problems(sim)

    sim.run(40)
    assert len(runs_of(sim, "web")) == 1


@pytest.mark.parametrize("condition", ["finished", "failed", "ended"])
def test_a_hidden_job_meets_no_condition(condition: str) -> None:
    sim = hosts("cpus:2;disk:100000")
    second = batch(5, "second", 1, "bo", role="b")
    second.file["after"] = [f"first:{condition}"]
    teams = [workload.FormTeam(0, "a", ("ann",)), workload.FormTeam(0, "b", ("bo",))]
    sim.play([*teams, batch(2, "first", 100, role="a"), second])
    sim.run(15)

    assert len(sim.ledger()) == 1
    assert "not visible to you" in sim.read_record().jobs[1].outcome


@pytest.mark.parametrize("pull_s", [50, 200])
def test_a_pull_uses_up_the_lifetime_of_a_rented_host(pull_s: int) -> None:
    sim = hosts("cpus:0.5")
    train = batch(1, "train", 100, container={"image": f"sim-pull:{pull_s}"})
    sim.play([workload.ApplyPool(0, POOL | {"lifetime": "120s"}), train])
    sim.run(200)

    assert "lifetime" in sim.read_record().jobs[0].outcome
    assert sim.breaches() == []


def test_after_an_outage_of_half_of_the_hosts_the_first_waits_for_the_second() -> None:
    sim = hosts("cpus:1", "cpus:0.5", "cpus:0.5")
    sim.play([batch(0, "once", 20), workload.AddAgent(5 * SECOND_US)])
    sim.run(6)
    sim.faults.isolate("agent0", at_s=10, for_s=60)
    sim.faults.isolate("agent3", at_s=10, for_s=60)
    sim.faults.crash("agent0", at_s=25.3, restart_after_s=1)  # so its next attempt to register comes second
    sim.run(100)

    assert [process.host for process in sim.ledger()] == ["agent0"]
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
    sim.play([workload.RunJob(0, file), workload.OrderJob(90 * SECOND_US, "cron", instructions.Apply(too_large))])
    sim.run(130)

    assert len(sim.read_record().jobs) == 2


def test_no_pool_is_expected_to_start_a_host_for_a_service_that_needs_a_lasting_one() -> None:
    sim = hosts("cpus:0.5")
    sim.play([workload.ApplyPool(0, POOL), service(1, "db", at_most_one=True)])
    sim.run(200)

    assert sim.ledger() == []
    assert sim.breaches() == []


def test_probes_that_fail_while_there_is_no_leader_are_a_cause() -> None:
    sim = hosts("cpus:1")
    check = {"command": ["true"], "interval": "1s", "consecutive_failures": 2, "delay": "1s", "grace": "3s"}
    sim.play([service(0, "web", health_check=check), workload.FailProbes(20 * SECOND_US, 0, 10 * SECOND_US)])
    sim.faults.crash("master", at_s=10, restart_after_s=40)
    sim.run(60)

    assert sim.ledger()[0].ended_by is EndedBy.AGENT
    assert sim.breaches() == []


@pytest.mark.parametrize("away_s", [15, 180])
@pytest.mark.parametrize("cause", ["drain", "restart"])
def test_a_replaced_instance_is_stopped_although_its_kill_was_lost_with_the_leader(cause: str, away_s: int) -> None:
    sim = hosts("cpus:1")
    drain = workload.DrainAgent(20 * SECOND_US, 0, 5 * SECOND_US)
    request = drain if cause == "drain" else workload.OrderJob(20 * SECOND_US, "web", instructions.Restart())
    sim.play([service(0, "web"), workload.AddAgent(5 * SECOND_US), request])
    sim.run(6)
    for host in ("agent0", "agent1"):
        sim.faults.isolate(host, at_s=21.5, for_s=away_s)
    sim.faults.crash("master", at_s=28, restart_after_s=1)
    sim.run(away_s + 70)

    assert [process.works_at(sim.now_s) for process in sim.ledger()] == [False, True]
