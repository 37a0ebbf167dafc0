"""Who gets capacity: one scene for each rule of the scheduler core or the judge that is easy to get wrong."""

import pytest
from msgspec.structs import replace

from mesos_actor.actors.actor import SECOND_US
from mesos_actor.protocol import instructions
from mesos_actor.simulation.drawing.job_files import ENDLESS_S, command
from mesos_actor.simulation.judge.record import EndedBy, Process, Trouble, TroubleKind
from mesos_actor.simulation.judge.verdict import judge
from mesos_actor.simulation.runs.fuzzer import play_seed
from mesos_actor.testing import SimCluster, workload
from tests.simulation.judge.scenes import batch, hosts, service

pytestmark = pytest.mark.slow


def processes_of(sim: SimCluster, name: str) -> list[Process]:
    assert sim.read_record is not None
    (job,) = (job for job in sim.read_record().jobs if job.name == name)
    return [process for process in sim.ledger() if process.job_id in job.ids]


def victims(sim: SimCluster) -> list[Process]:
    return [process for process in sim.ledger() if process.ended_by is EndedBy.PREEMPTION]


@pytest.mark.parametrize("seed", range(12))
def test_a_drawn_queue_scene_breaks_nothing(seed: int) -> None:
    assert play_seed(seed, queues=True).broken is None


@pytest.mark.parametrize("priority", [-1, 0])
def test_a_job_does_not_lend_its_priority_to_jobs_of_the_same_size(priority: int) -> None:
    sim = hosts("cpus:2")
    running = batch(1, "running", 100, instances=2, preemptible=True)
    sim.play([running, batch(3, "waiting", 100, priority=priority), batch(5, "urgent", 100, priority=1)])
    sim.run(20)

    assert processes_of(sim, "urgent")
    assert len(victims(sim)) == 1


def test_nothing_is_preempted_for_an_instance_that_another_roles_guarantee_keeps_out() -> None:
    sim = hosts("cpus:4")
    quotas = [workload.SetQuota(0, "b", guarantee_cpus=1), workload.SetQuota(5 * SECOND_US, "a", guarantee_cpus=3)]
    web = service(1, "web", role="b", cpus=0.6, instances=2)
    sweep = batch(3, "sweep", 100, role="b", cpus=2, preemptible=True)
    sim.play([*quotas, web, sweep, workload.CrashTask(10 * SECOND_US, "web")])
    sim.run(30)

    assert processes_of(sim, "sweep")
    assert victims(sim) == []


def test_a_higher_priority_that_arrives_while_the_victim_stops_gets_the_capacity() -> None:
    sim = hosts("cpus:3", "cpus:3")
    low = batch(3, "low", 100, role="a", cpus=2, command=command(100, ignores_term=True), kill_grace=5)
    high = batch(5, "high", 10, role="a", cpus=3, priority=1)
    highest = batch(7, "highest", 100, role="a", cpus=2, priority=2)
    sim.play([workload.SetQuota(0, "a", limit_cpus=3), low, high, highest])
    sim.run(70)

    assert processes_of(sim, "highest")
    assert processes_of(sim, "high") == []
    assert sim.breaches() == []


@pytest.mark.parametrize("host_count", [2, 3, 6])
def test_the_quota_that_a_victim_frees_goes_to_the_job_that_has_preempted(host_count: int) -> None:
    sim = hosts(*["cpus:2"] * host_count)
    low = batch(1, "low", 100, role="a")
    colleague = batch(3, "colleague", 100, "al", role="a")
    sim.play([workload.SetQuota(0, "a", limit_cpus=1), low, colleague, batch(5, "high", 100, role="a", priority=1)])
    sim.run(10)

    assert processes_of(sim, "high")


def test_a_gang_gets_the_capacity_that_a_service_leaves_of_its_offers() -> None:
    sim = hosts("cpus:2", "cpus:2")
    first = batch(1, "first", 20, instances=4)
    gang = batch(6, "gang", 10, instances=2, gang=True)
    sim.play([first, gang, service(11, "web", "bo", role="b", instances=2), batch(15, "later", 20)])
    sim.run(30)

    assert len(processes_of(sim, "gang")) == 2
    assert processes_of(sim, "later") == []


def test_the_reading_of_a_host_does_not_depend_on_instances_on_other_hosts() -> None:
    sim = hosts("cpus:2", "cpus:2")
    scale = {"min": 2, "max": 2, "http": "/"}
    web = service(1, "web", ports=1, scale=scale, command=command(ENDLESS_S, ignores_term=True), kill_grace=8)
    kills = [workload.KillTask(10 * SECOND_US, 0), workload.KillTask(14 * SECOND_US, 1)]
    sim.play([web, *kills, batch(5, "wide", 5, cpus=2), batch(15, "narrow", 50)])

    for _ in range(100):
        sim.run(0.25)
        sim.leader.check()


def test_the_time_to_answer_an_offer_begins_anew_after_the_leader_has_stood_still() -> None:
    sim = hosts("cpus:1")
    sim.play([workload.HoldOffers(SECOND_US, answer_after_s=60, prompt_answers=1), service(6.1, "waiting")])
    sim.faults.pause("master", at_s=10.2, for_s=1.6)
    sim.run(20)

    (process,) = processes_of(sim, "waiting")
    assert 15 < process.start_s < 19


def test_a_task_may_pass_a_batch_while_the_planned_start_is_that_of_a_service() -> None:
    sim = hosts("cpus:4")
    first = batch(5, "first", 20, instances=4, priority=2)
    web = service(8, "web", cpus=2, priority=1)
    sim.play([first, web, batch(10, "wide", 4, cpus=2), batch(15, "narrow", 20, instances=4)])
    sim.run(35)

    assert processes_of(sim, "narrow")
    assert sim.breaches() == []


def test_a_start_may_be_planned_on_a_host_that_has_once_spoilt_a_launch() -> None:
    sim = hosts("cpus:2", "cpus:2")
    short = batch(1, "short", 100, cpus=2, time_limit=110)
    long = batch(3, "long", 200, time_limit=210)
    sim.play([short, long, batch(5, "wide", 5, cpus=2), batch(60, "narrow", 300, time_limit=310)])
    sim.run(70)

    assert processes_of(sim, "narrow")
    assert sim.read_record is not None
    record = sim.read_record()
    record.troubles.append(Trouble(TroubleKind.LAUNCH, processes_of(sim, "short")[0].host, 0, 0))
    assert judge(record) == []


@pytest.mark.parametrize("instances", [1, 2])
def test_an_instance_that_is_scaled_away_while_it_is_down_gives_up_its_capacity(instances: int) -> None:
    sim = hosts(f"cpus:{instances}")
    web = service(1, "web", instances=instances, backoff="10s", backoff_max="10s")
    down = workload.OrderJob(9 * SECOND_US, "web", instructions.Scale(instances - 1))
    up = workload.OrderJob(30 * SECOND_US, "web", instructions.Scale(instances))
    sim.play([web, batch(3, "long", 300), workload.CrashTask(5 * SECOND_US, "web"), down, up])
    sim.run(120)

    assert processes_of(sim, "long")
    assert sim.breaches() == []


@pytest.mark.parametrize("key", ["limit_cpus", "each_user_cpus"])
def test_services_above_a_lowered_limit_do_not_keep_each_other_down(key: str) -> None:
    sim = hosts("cpus:4")
    services = [service(1, f"web{number}", role="a") for number in range(4)]
    crashes = [workload.CrashTask(20 * SECOND_US, step.file["name"]) for step in services]
    sim.play([*services, replace(workload.SetQuota(10 * SECOND_US, "a"), **{key: 2}), *crashes])
    sim.run(60)

    assert sum(process.start_s > 20 for process in sim.ledger()) == 2
