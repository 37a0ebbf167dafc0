"""An outage costs no work: a host that returns keeps its tasks, and a host that is dead is missed in the usual time."""

from collections import Counter
from typing import Any

import pytest

from mesos_actor.actors.actor import SECOND_US
from mesos_actor.protocol import instructions
from mesos_actor.protocol.messages.agents import Registered
from mesos_actor.simulation.judge.record import EndedBy
from mesos_actor.testing import SimCluster, cluster, workload
from tests.simulation.judge.scenes import SHAPES, batch, hosts, problems, runs_of, service

pytestmark = pytest.mark.slow

CUT_S = 20
WORK: dict[str, workload.RunJob] = {
    "long task": batch(0, "job", 1_000),
    "task that ends meanwhile": batch(0, "job", CUT_S + 10),
    "array": batch(0, "job", CUT_S + 10, instances=3, max_running=1),
    "task that may lose no host": batch(0, "job", 1_000, max_agent_losses=1),
    **{f"service, {name}": service(0, "db", **keys) for name, keys in SHAPES.items()},
    "service on every host, at most one": service(0, "db", every_host=True, at_most_one=True),
}
"""Jobs that fill a host with one cpu."""


def repeats(sim: SimCluster) -> list[str]:
    """The tasks that were killed, and the instances that were started more than once."""
    processes = [process for process in sim.ledger() if not process.is_helper]
    killed = [process.task_id for process in processes if process.ended_by not in (EndedBy.NOBODY, EndedBy.ITSELF)]
    starts = Counter((process.job_id, process.index) for process in processes)
    return killed + [str(instance) for instance, count in starts.items() if count > 1]


def cut_off(sim: SimCluster, *agents: int, for_s: float | None) -> None:
    for number in agents:
        sim.faults.isolate(f"agent{number}", at_s=CUT_S, for_s=for_s)


@pytest.mark.parametrize("work", WORK)
@pytest.mark.parametrize(("away_s", "failover_s"), [(35, 0), (180, 60)])
def test_the_only_host_returns_with_its_work(work: str, away_s: float, failover_s: float) -> None:
    sim = hosts("cpus:1")
    sim.play([WORK[work], batch(5, "waiting", 1_000, user="bo")])
    cut_off(sim, 0, for_s=away_s)
    if failover_s:
        sim.faults.crash("master-0", at_s=failover_s, restart_after_s=1)

    sim.run(CUT_S + away_s + 100)

    assert repeats(sim) == []
    assert "db has" not in problems(sim)
    sim.check()


@pytest.mark.parametrize("work", ["long task", "service, plain"])
def test_a_host_that_returns_while_the_masters_are_down_keeps_its_work(work: str) -> None:
    """The new leader has a free cpu on that host to offer before the job's scheduler has asked about its task."""
    sim = hosts("cpus:2")
    sim.play([WORK[work]])
    cut_off(sim, 0, for_s=40)
    sim.faults.crash("master-0", at_s=CUT_S + 35, restart_after_s=10)

    sim.run(150)

    assert repeats(sim) == []


@pytest.mark.parametrize("drain_after_s", [5, 50])
@pytest.mark.parametrize("max_agent_losses", [1, 3])
def test_a_success_counts_on_a_host_that_was_drained_while_away(drain_after_s: int, max_agent_losses: int) -> None:
    sim = hosts("cpus:1")
    drain = workload.DrainAgent((CUT_S + drain_after_s) * SECOND_US, 0, lasts_us=40 * SECOND_US, evicts=True)
    sim.play([batch(0, "job", CUT_S + 2, max_agent_losses=max_agent_losses), drain])
    cut_off(sim, 0, for_s=100)

    sim.run(250)

    assert repeats(sim) == []
    sim.check()


def test_a_failure_during_the_outage_counts() -> None:
    sim = hosts("cpus:1")
    job = batch(0, "job", 1_000, retries=0)
    sim.play([job, workload.CrashTask((CUT_S + 30) * SECOND_US, "job")])
    cut_off(sim, 0, for_s=60)

    sim.run(120)

    assert len(sim.ledger()) == 1
    assert [job.outcome[:6] for job in sim.read_record().jobs] == ["failed"]


@pytest.mark.parametrize("work", ["long task", "service, plain"])
def test_work_that_was_replaced_is_stopped_at_the_return(work: str) -> None:
    sim = hosts("cpus:1")
    sim.play([WORK[work], workload.AddAgent(5 * SECOND_US)])
    cut_off(sim, 0, for_s=60)

    sim.run(120)

    first, second = sim.ledger()
    assert second.start_s < CUT_S + 35 and second.ended_by is EndedBy.NOBODY
    assert first.ended_by is EndedBy.SCHEDULER


def test_a_restart_that_was_requested_during_the_outage_reaches_the_instance() -> None:
    sim = hosts("cpus:2")
    sim.play([service(0, "db"), workload.OrderJob((CUT_S + 40) * SECOND_US, "db", instructions.Restart())])
    cut_off(sim, 0, for_s=60)

    sim.run(150)

    assert [process.ended_by for process in sim.ledger()] == [EndedBy.SCHEDULER, EndedBy.NOBODY]


def test_a_host_that_returns_without_its_instance_to_a_new_leader_does_not_count_as_lost() -> None:
    sim = hosts("cpus:1")
    sim.play([service(0, "db", max_agent_losses=1), workload.CrashTask((CUT_S + 40) * SECOND_US, "db")])
    cut_off(sim, 0, for_s=80)
    sim.faults.crash("master-0", at_s=CUT_S + 50, restart_after_s=1)

    sim.run(150)

    assert [process.ended_by for process in sim.ledger()] == [EndedBy.CRASH, EndedBy.NOBODY]


def test_a_canary_is_taken_back() -> None:
    sim = hosts("cpus:2")
    db = service(0, "db", update={"canary": 1})
    sim.play([db, workload.OrderJob(15 * SECOND_US, "db", instructions.Apply(db.file | {"env": {"NEW": "1"}}))])
    cut_off(sim, 0, for_s=40)

    sim.run(120)

    assert [process.ended_by for process in sim.ledger()] == [EndedBy.NOBODY] * 2


def test_an_instance_is_not_taken_back_into_a_rack_that_another_instance_has_now() -> None:
    sim = hosts("cpus:1")
    sim.add_agent("cpus:1;mem:1024", {"rack": "b"})
    sim.play([service(0, "db", instances=2, constraints=["rack:UNIQUE"])])
    sim.run(10)
    sim.add_agent("cpus:1;mem:1024", {"rack": "a"})
    sim.add_agent("cpus:0.5;mem:1024", {"rack": "c"})
    (first,) = (process for process in sim.ledger() if process.index == 0)
    sim.faults.crash(first.host, at_s=CUT_S, machine=True)
    sim.faults.isolate("agent1" if first.host == "agent0" else "agent0", at_s=CUT_S, for_s=60)

    sim.run(150)

    racks = {host.name: host.attributes["rack"] for host in sim.read_record().hosts}
    running = [racks[process.host] for process in sim.ledger() if process.ended_by is EndedBy.NOBODY]
    assert len(running) == len(set(running))
    sim.check()


# -- gangs ------------------------------------------------------------------------------------------------------------


def gang_on_two_hosts(*further_hosts: str) -> SimCluster:
    sim = hosts("cpus:1", "cpus:1")
    sim.play([batch(0, "job", 2_000, instances=2, gang=True)])
    sim.run(5)
    for resources in further_hosts:
        sim.add_agent(f"{resources};mem:1024;ports:[1000-1099]")
    return sim


@pytest.mark.parametrize(("agents", "away_s"), [((1,), 35), ((1,), 180), ((0, 1), 180), ((0, 1), 700)])
def test_a_gang_waits_for_its_hosts_while_nothing_could_replace_them(agents: tuple[int, ...], away_s: float) -> None:
    sim = gang_on_two_hosts()
    cut_off(sim, *agents, for_s=away_s)

    sim.run(CUT_S + away_s + 400)

    assert repeats(sim) == []
    sim.check()


def test_a_new_leader_does_not_end_the_wait_of_a_gang_whose_first_host_has_just_returned() -> None:
    sim = gang_on_two_hosts()
    cut_off(sim, 0, for_s=700)
    cut_off(sim, 1, for_s=800)
    sim.faults.crash("master-0", at_s=CUT_S + 730, restart_after_s=1)

    sim.run(900)

    assert repeats(sim) == []


def test_a_gang_starts_over_as_soon_as_there_is_capacity_for_the_missing_rank() -> None:
    sim = gang_on_two_hosts("cpus:1")
    sim.faults.crash("agent1", at_s=CUT_S, machine=True)

    sim.run(60)

    assert sorted(process.host for process in sim.ledger() if process.start_s > CUT_S) == ["agent0", "agent2"]
    sim.check()


def test_the_ranks_of_a_gang_do_not_wait_for_a_dead_host_for_ever() -> None:
    sim = gang_on_two_hosts()
    sim.faults.crash("agent1", at_s=CUT_S, machine=True)

    sim.run(500)

    (survivor,) = (process for process in sim.ledger() if process.host == "agent0")
    assert CUT_S + 300 < survivor.end_s < CUT_S + 340
    sim.check()


# -- a leader that loses most hosts at once ---------------------------------------------------------------------------


def busy_hosts(**keys: Any) -> SimCluster:
    """Three hosts that are half full, so that the first to return has capacity for the work of the others."""
    sim = hosts()
    for _ in range(3):
        sim.add_agent("cpus:4;mem:1024", **keys)
    spread: dict[str, Any] = {"instances": 3, "constraints": ["hostname:MAX_PER:2"], "placement": "spread"}
    sim.play([batch(0, "job", 1_000, **spread), service(0, "db", **spread)])
    return sim


@pytest.mark.parametrize("away_s", [35, 180])
@pytest.mark.parametrize("keys", [{}, {"invited": True}, {"invited": True, "settings": {"ephemeral": True}}])
def test_an_outage_of_all_hosts_restarts_nothing(away_s: float, keys: dict[str, Any]) -> None:
    sim = busy_hosts(**keys)
    cut_off(sim, 0, 1, 2, for_s=away_s)

    sim.run(CUT_S + 32)
    assert "the leader suspects the network" in problems(sim)
    sim.run(away_s + 60)

    assert repeats(sim) == []
    sim.check()


def test_a_host_that_stays_away_after_such_an_outage_is_given_up_in_the_usual_time() -> None:
    sim = busy_hosts()
    cut_off(sim, 0, 1, for_s=100)
    cut_off(sim, 2, for_s=None)

    sim.run(CUT_S + 100 + 40)

    replacements = [process for process in sim.ledger() if process.start_s > CUT_S]
    assert len(replacements) == sum(process.host == "agent2" for process in sim.ledger()) > 0
    assert all(process.start_s > CUT_S + 100 + 20 for process in replacements)


def test_a_network_that_keeps_failing_restarts_nothing_and_hides_no_dead_host() -> None:
    sim = busy_hosts()
    sim.add_agent("cpus:0.1;mem:64")
    sim.faults.crash("agent3", at_s=CUT_S, machine=True)
    for start_s in range(CUT_S, 500, 55):
        for number in range(3):
            sim.faults.isolate(f"agent{number}", at_s=start_s, for_s=35 + number)

    sim.run(400)
    assert "agent3 is unreachable" in problems(sim)
    sim.run(200)

    assert repeats(sim) == []


def test_the_leader_does_not_suspect_the_network_for_ever() -> None:
    sim = busy_hosts()
    for agent in ("agent1", "agent2"):
        sim.faults.crash(agent, at_s=CUT_S, machine=True)

    sim.run(CUT_S + 340)

    assert [process for process in sim.ledger() if process.start_s > CUT_S + 300]
    sim.check()


# -- a new leader -----------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("work", ["long task", "service, plain"])
@pytest.mark.parametrize("others", [1, 2])
def test_a_host_that_dies_with_the_leader_is_missed_in_the_usual_time(work: str, others: int) -> None:
    sim = hosts("cpus:1")
    sim.play([WORK[work], *[workload.AddAgent(5 * SECOND_US)] * others])
    sim.faults.crash("agent0", at_s=CUT_S, machine=True)
    sim.faults.crash("master-0", at_s=CUT_S, restart_after_s=1)

    sim.run(CUT_S + 35)

    assert len(sim.ledger()) == 2


def test_a_new_leader_waits_longer_for_an_agent_that_is_not_upgraded_yet() -> None:
    sim = hosts()
    sim.add_agent("cpus:1;mem:1024", settings={"version": "0.4.0"})
    sim.play([WORK["long task"], workload.AddAgent(5 * SECOND_US)])
    sim.faults.crash("agent0", at_s=CUT_S, restart_after_s=200)
    sim.faults.crash("master-0", at_s=CUT_S, restart_after_s=1)

    sim.run(300)

    assert repeats(sim) == []


def test_an_invited_agent_leaves_a_frozen_leader_as_soon_as_any_other() -> None:
    sim = cluster(agents=0, masters=3)
    sim.add_agent()
    sim.add_agent(invited=True)
    sim.run(CUT_S)
    registrations_s: list[float] = []
    sim.world.listen(Registered, lambda _host, _message: registrations_s.append(sim.now_s))

    sim.faults.pause(sim.master, at_s=sim.now_s)
    sim.run(20)

    first_s, second_s = registrations_s
    assert second_s - first_s < 0.5


# -- at_most_one ------------------------------------------------------------------------------------------------------


def test_a_service_with_at_most_one_waits_for_a_lasting_host_and_says_so() -> None:
    sim = hosts()
    sim.play([workload.AddAgent(0, lasts_us=1_000 * SECOND_US), service(1, "db", at_most_one=True)])
    sim.run(30)
    assert not sim.ledger()
    assert "no service with at_most_one" in problems(sim)

    sim.add_agent()
    sim.run(5)

    assert [process.host for process in runs_of(sim, "db")] == ["agent1"]


def test_at_most_one_is_refused_while_an_instance_runs_on_an_ephemeral_host() -> None:
    sim = hosts()
    db = service(1, "db")
    request = workload.OrderJob(CUT_S * SECOND_US, "db", instructions.Apply(db.file | {"at_most_one": True}))
    sim.play([workload.AddAgent(0, lasts_us=1_000 * SECOND_US), db, request])

    sim.run(CUT_S + 5)

    (job,) = sim.read_record().jobs
    assert len(job.versions) == 1
