"""On a full cluster, an instance that has run keeps its capacity, and a replacement goes before the queue."""

from collections.abc import Callable
from typing import Any

import pytest

from mesos_actor.actors.actor import SECOND_US
from mesos_actor.protocol import instructions
from mesos_actor.simulation.judge.record import EndedBy
from mesos_actor.testing import SimCluster, cluster, workload
from tests.actors.master_parts.problems import listing
from tests.simulation.judge.scenes import POOL, SHAPES, batch, hosts, problems, runs_of, service

TROUBLE_S = 20


def update(db: workload.RunJob, **keys: Any) -> workload.OrderJob:
    spec = db.file | {"env": {"NEW": "1"}} | keys
    return workload.OrderJob(TROUBLE_S * SECOND_US, "db", instructions.Apply(spec))


def crash(sim: SimCluster, _db: workload.RunJob) -> list[workload.AnyStep]:
    return [workload.CrashTask((TROUBLE_S + 5 * number) * SECOND_US, "db") for number in range(3)]


def stop_first(_sim: SimCluster, db: workload.RunJob) -> list[workload.AnyStep]:
    return [update(db, update={"order": "stop-first"})]


def reboot(sim: SimCluster, _db: workload.RunJob) -> list[workload.AnyStep]:
    sim.faults.crash("agent-0", at_s=TROUBLE_S, restart_after_s=2, machine=True)
    return []


def long_reboot(sim: SimCluster, _db: workload.RunJob) -> list[workload.AnyStep]:
    sim.faults.crash("agent-0", at_s=TROUBLE_S, restart_after_s=40, machine=True)
    return []


def power_cut(sim: SimCluster, db: workload.RunJob) -> list[workload.AnyStep]:
    sim.faults.crash("master-0", at_s=TROUBLE_S, restart_after_s=5, machine=True)
    return reboot(sim, db)


def crash_without_a_leader(sim: SimCluster, db: workload.RunJob) -> list[workload.AnyStep]:
    sim.faults.crash("master-0", at_s=TROUBLE_S - 1, restart_after_s=3)
    return crash(sim, db)


def failover_in_the_back_off(sim: SimCluster, db: workload.RunJob) -> list[workload.AnyStep]:
    sim.faults.crash("master-0", at_s=TROUBLE_S + 6, restart_after_s=1)
    return crash(sim, db)[:2]


Trouble = Callable[[SimCluster, workload.RunJob], list[workload.AnyStep]]
TROUBLES = (crash, stop_first, reboot, long_reboot, power_cut, crash_without_a_leader, failover_in_the_back_off)
CASES = [
    pytest.param(trouble, shape, id=f"{trouble.__name__}, {shape}", marks=() if shape == "plain" else pytest.mark.slow)
    for trouble in TROUBLES
    for shape in SHAPES
]


@pytest.mark.parametrize(("trouble", "shape"), CASES)
def test_a_waiting_batch_never_gets_the_capacity_of_an_instance(trouble: Trouble, shape: str) -> None:
    sim = hosts("cpus:1")
    db = service(0, "db", backoff="4s", **SHAPES[shape])
    sim.play([db, batch(5, "long", 10_000, user="bo", cpus=0.5), *trouble(sim, db)])
    sim.run(90)

    first, *_, last = runs_of(sim, "db")
    assert first.end_s < 90 and last.works_at(90)
    assert runs_of(sim, "t.") == []
    sim.check()


@pytest.mark.slow
@pytest.mark.parametrize("trouble", TROUBLES)
def test_no_other_service_gets_the_port_that_an_instance_has_published(trouble: Trouble) -> None:
    sim = hosts("cpus:2")
    container = {"network": "bridge", "publish": ["1051:80"]}
    db = service(0, "db", backoff="4s", container=container, update={"order": "stop-first"})
    sim.play([db, service(5, "rival", "bo", container=container), *trouble(sim, db)])
    sim.run(90)

    first, *_, last = runs_of(sim, "db")
    assert first.end_s < 90 and last.works_at(90)
    assert runs_of(sim, "rival") == []


@pytest.mark.parametrize("trouble", [crash, stop_first])
def test_an_instance_starts_again_at_once(trouble: Trouble) -> None:
    sim = hosts("cpus:1")
    db = service(0, "db", backoff="10ms")
    sim.play([db, batch(5, "long", 10_000, user="bo"), trouble(sim, db)[0]])
    sim.run(TROUBLE_S + 4)

    first, second = runs_of(sim, "db")
    assert second.start_s - first.end_s < 0.2


def test_the_capacity_is_kept_in_the_quota_too() -> None:
    sim = hosts("cpus:4")
    db = service(1, "db", role="lab", backoff="4s")
    sim.play([workload.SetQuota(0, "lab", limit_cpus=1), db, batch(5, "long", 1_000, role="lab"), *crash(sim, db)])
    sim.run(60)

    assert runs_of(sim, "db")[-1].works_at(60) and runs_of(sim, "t.") == []


@pytest.mark.parametrize("limit_cpus", [0, 1])
def test_no_more_is_kept_than_the_instance_has_had(limit_cpus: int) -> None:
    sim = hosts("cpus:8")
    db = service(1, "db", role="lab", backoff="60s", command=["sim-task", "0.1", "1"])
    steps: list[workload.AnyStep] = [
        workload.SetQuota(0, "lab", limit_cpus=limit_cpus),
        db,
        batch(2, "first", 1_000, user="cy"),
    ]
    sim.play([*steps, update(db, cpus=9), batch(30, "second", 1_000, user="bo", instances=6)])
    sim.run(40)

    assert len(runs_of(sim, "t.")) == 7


@pytest.mark.slow
def test_an_instance_whose_quota_was_taken_while_its_host_was_lost_starts_when_that_quota_is_free() -> None:
    sim = hosts("cpus:2", "cpus:1")
    sim.faults.crash("agent-0", at_s=TROUBLE_S, restart_after_s=60, machine=True)
    limit = workload.SetQuota(0, "lab", limit_cpus=2)
    db = service(1, "db", role="lab", cpus=2)
    sim.play([limit, db, batch(15, "own", 100, role="lab"), batch(90, "other", 1_000, user="bo", cpus=2)])
    sim.run(160)

    (own,) = runs_of(sim, "t.")
    assert own.end_s <= runs_of(sim, "db")[-1].start_s < own.end_s + 1


@pytest.mark.parametrize("after_s", [2, 65], ids=["before it is healthy", "as a canary"])
@pytest.mark.parametrize("has_failover", [False, True])
def test_an_update_to_a_smaller_size_can_be_taken_back(after_s: int, has_failover: bool) -> None:
    sim = hosts("cpus:4")
    db = service(0, "db", cpus=2, instances=2, update={"order": "stop-first", "canary": 1})
    back = workload.OrderJob((TROUBLE_S + after_s) * SECOND_US, "db", instructions.Apply(db.file))
    if has_failover:
        sim.faults.crash("master-0", at_s=TROUBLE_S + after_s - 1.5, restart_after_s=0.5)
    sim.play([db, batch(5, "long", 10_000, user="bo"), update(db, cpus=1), back])
    sim.run(120)

    last = runs_of(sim, "db")[-1]
    assert last.works_at(120) and last.amounts == runs_of(sim, "db")[0].amounts and runs_of(sim, "t.") == []


@pytest.mark.slow
@pytest.mark.parametrize(("old", "new"), [({"cpus": 2}, {"cpus": 1}), ({"mem": 1_000}, {"mem": 200})], ids=str)
def test_a_failed_update_to_a_smaller_size_finds_capacity_to_roll_back(
    old: dict[str, Any], new: dict[str, Any]
) -> None:
    sim = hosts("cpus:2")
    db = service(0, "db", update={"order": "stop-first"}, **old)
    sim.play([db, batch(5, "long", 10_000, user="bo"), update(db, command=["sim-task", "1", "1"], **new)])
    sim.run(90)

    assert runs_of(sim, "db")[-1].works_at(90) and runs_of(sim, "t.") == []


def test_an_update_to_a_smaller_size_frees_the_rest_when_it_has_succeeded() -> None:
    sim = hosts("cpus:2")
    db = service(0, "db", cpus=2, update={"order": "stop-first", "healthy_after": "10s"})
    sim.play([db, batch(5, "long", 10_000, user="bo"), update(db, cpus=1)])
    sim.run(40)

    assert [round(process.start_s) for process in runs_of(sim, "t.")] == [TROUBLE_S + 10]


def test_an_instance_keeps_the_reservation_that_it_has_run_on() -> None:
    sim = hosts("cpus(lab):1;cpus:1")
    db = service(0, "db", role="lab", backoff="30s")
    sim.play([db, *crash(sim, db)[:2], batch(TROUBLE_S + 7, "public", 1_000, user="bo")])
    sim.run(30)

    assert len(runs_of(sim, "t.")) == 1


def test_a_rented_host_stays_for_capacity_and_why_names_that_host() -> None:
    sim = hosts()
    crashes = [workload.CrashTask(at_s * SECOND_US, "db") for at_s in (47, 50)]
    sim.play([workload.ApplyPool(0, POOL), service(1, "db", backoff="60s"), *crashes])
    sim.run(100)
    job, *_ = listing.rows(sim, "why", framework_id=runs_of(sim, "db")[0].job_id)
    sim.run(15)

    first, _, third = runs_of(sim, "db")
    assert first.host == third.host and len(job["kept_on"]) == 1


@pytest.mark.parametrize("change", ["scale", "cancel"])
def test_the_capacity_is_free_when_the_instance_is_no_longer_wanted(change: str) -> None:
    sim = hosts("cpus:1")
    db = service(0, "db", backoff="60s")
    end: workload.AnyStep = workload.CancelJob(30 * SECOND_US, "db")
    if change == "scale":
        end = workload.OrderJob(30 * SECOND_US, "db", instructions.Scale(0))
    sim.play([db, batch(5, "long", 1_000, user="bo"), *crash(sim, db)[:2], end])
    sim.run(40)

    (waiting,) = runs_of(sim, "t.")
    assert 30 <= waiting.start_s < 31


@pytest.mark.slow
def test_an_instance_that_keeps_failing_gives_its_capacity_up_and_status_says_so() -> None:
    sim = hosts("cpus:1")
    db = service(0, "db", command=["sim-task", "1", "1"])
    applied_again = workload.OrderJob(300 * SECOND_US, "db", instructions.Apply(db.file))
    sim.play([db, batch(5, "long", 10_000, user="bo"), applied_again])
    sim.run(590)
    assert runs_of(sim, "t.") == []

    sim.run(400)
    assert len(runs_of(sim, "t.")) == 1
    assert "given up its capacity" in problems(sim)
    sim.check()


def test_a_new_service_waits_its_turn() -> None:
    sim = hosts("cpus:1")
    sim.play([batch(0, "first", 20), batch(1, "second", 1_000, user="bo"), service(2, "db")])
    sim.run(40)

    assert runs_of(sim, "db") == []


# -- replacements


def lost_host(sim: SimCluster, _db: workload.RunJob) -> list[workload.AnyStep]:
    sim.faults.crash("agent-0", at_s=TROUBLE_S, machine=True)
    return []


def drain(_sim: SimCluster, _db: workload.RunJob) -> list[workload.AnyStep]:
    return [workload.DrainAgent(TROUBLE_S * SECOND_US, 0, 1_000 * SECOND_US)]


def start_first(_sim: SimCluster, db: workload.RunJob) -> list[workload.AnyStep]:
    return [update(db)]


def beside_a_full_host(trouble: Trouble, seconds: int, **keys: Any) -> SimCluster:
    """The service has one host to itself. Tasks of a user with less use fill the other, and more of them wait."""
    sim = cluster(agents=0)
    sim.add_agent("cpus:2;mem:1024")
    db = service(0, "db", cpus=2)
    tasks = batch(6, "stream", seconds, user="bo", instances=50, constraints=["hostname!=agent0"], **keys)
    sim.play([db, workload.AddAgent(5 * SECOND_US, cpus=2), tasks, *trouble(sim, db)])
    return sim


@pytest.mark.parametrize("trouble", [lost_host, drain, start_first])
def test_a_replacement_gets_the_next_capacity_that_comes_free(trouble: Trouble) -> None:
    sim = beside_a_full_host(trouble, 50)
    sim.run(60)

    _, second = runs_of(sim, "db")
    assert second.start_s < 57
    assert {process.ended_by for process in runs_of(sim, "t.")} <= {EndedBy.ITSELF, EndedBy.NOBODY}


@pytest.mark.parametrize("trouble", [lost_host, drain, start_first])
def test_a_replacement_takes_the_capacity_of_preemptible_work_of_any_age(trouble: Trouble) -> None:
    sim = beside_a_full_host(trouble, 10_000, preemptible=True)
    sim.run(55)

    _, second = runs_of(sim, "db")
    assert second.works_at(55)
    sim.check()


@pytest.mark.parametrize("trouble", [lost_host, drain, start_first])
def test_a_replacement_kills_nothing_else_and_status_says_how_to_prevent_its_wait(trouble: Trouble) -> None:
    sim = beside_a_full_host(trouble, 10_000)
    sim.run(120)

    assert all(process.works_at(120) for process in runs_of(sim, "t."))
    assert "--preemptible" in problems(sim) and "--guarantee" in problems(sim)
