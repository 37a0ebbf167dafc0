"""A service that keeps crashing is noticed, however long each instance lives."""

import msgspec
import pytest

from mesos_actor.features.jobs.service.crashes import HOUR_US, Crash, CrashLog
from mesos_actor.protocol.ids import FrameworkId, TaskId
from mesos_actor.testing import SimCluster, cluster
from tests.features.jobs.job_cluster import instruct, rows, submit

LEAKY = {"name": "leaky", "command": ["sim-task", "100", "1"]}
SOUND = LEAKY | {"command": ["sleep", "1000000"]}


def standing(sim: SimCluster, job: FrameworkId) -> tuple[int, list[str]]:
    """The job's restarts, and the kinds of all problems."""
    (row,) = rows(sim, "frameworks", framework_id=job)
    return row.get("restarts", 0), [problem["kind"] for problem in rows(sim, "problems")]


@pytest.mark.slow
def test_the_third_crash_is_a_problem_across_leaders_until_the_service_is_corrected() -> None:
    sim = cluster(agents=1)
    job = submit(sim, "service", LEAKY)
    sim.run(230)
    assert standing(sim, job) == (2, [])

    sim.master.crash()
    sim.master.start()
    sim.run(100)
    assert standing(sim, job) == (3, ["service-crashing"])
    (problem,) = rows(sim, "problems")
    assert problem["command"] == f"mesos-actor logs --stderr {sim.ledger()[2].task_id} --job 0"
    assert "3 times in the last day" in problem["text"] and "status 1" in problem["text"]

    instruct(sim, job, "apply", spec=SOUND)
    sim.run(30)
    assert standing(sim, job) == (3, [])


def test_restarts_that_were_asked_for_do_not_count() -> None:
    sim = cluster(agents=1)
    job = submit(sim, "service", SOUND | {"instances": 3})
    sim.run(20)

    instruct(sim, job, "restart")
    sim.run(60)

    assert len(sim.ledger()) == 6
    assert standing(sim, job) == (0, [])


@pytest.mark.slow
@pytest.mark.parametrize("off_s", [1, 200])
@pytest.mark.parametrize("sidecars", [[], [{"name": "logs", "command": ["sleep", "1000000"], "cpus": 0.1}]])
def test_a_power_cut_is_no_crash(off_s: int, sidecars: list[object]) -> None:
    sim = cluster(agents=1)
    job = submit(sim, "service", SOUND | {"instances": 3, "sidecar": sidecars})
    sim.run(20)

    sim.agents[0].crash(machine=True)
    sim.run(off_s)
    sim.agents[0].start()
    sim.run(30)

    assert instruct(sim, job)["ready"] == 3
    assert standing(sim, job) == (0, [])


@pytest.mark.thorough
def test_the_problem_ends_after_an_hour_and_the_count_after_a_day() -> None:
    sim = cluster(agents=1, invariants=False)
    job = submit(sim, "service", SOUND | {"instances": 3})
    sim.run(20)
    (agent,) = sim.agents
    for container_id in list(agent.survivors.containers):
        agent.crash_container(container_id)

    sim.run(3_500)
    assert standing(sim, job) == (3, ["service-crashing"])
    sim.run(200)
    assert standing(sim, job) == (3, [])
    sim.run(23.2 * 3_600)
    assert standing(sim, job) == (0, [])


def test_a_week_of_crashes_stays_a_small_record() -> None:
    log = CrashLog()

    for at_us in range(0, 7 * 24 * HOUR_US, HOUR_US // 60):
        log.add(Crash(at_us, TaskId("web.0.1"), version=1))

    assert log.count_last_day(log.latest[-1].at_us) == 24 * 60
    assert len(msgspec.msgpack.encode(log)) < 300
