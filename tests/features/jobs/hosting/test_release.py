"""A restore repeats nothing by itself: remembered ends count, and the rest waits for an operator."""

from collections import Counter
from typing import Any

import pytest

from mesos_actor.actors.actor import SECOND_US
from mesos_actor.features.slurm.request import TaskDependency
from mesos_actor.protocol.ids import FrameworkId, OperationId, id_number
from mesos_actor.protocol.messages.clients import ReleaseRestored
from mesos_actor.protocol.task_state import HELD_BY_RESTORE
from mesos_actor.testing import Run, SimCluster, cluster, workload
from tests.features.jobs.job_cluster import ask, instruct, outcome, rows, submit
from tests.features.jobs.restoring import export, release, restore
from tests.features.slurm.simulated import listed, sbatch, slurm_cluster

pytestmark = pytest.mark.slow


def start(**agent: Any) -> SimCluster:
    sim = cluster(2, resources="cpus:2;mem:1024;ports:[31000-31009]", agent=agent)
    sim.run(3)
    return sim


def group(name: str = "t", seconds: float = 20, **keys: Any) -> dict[str, Any]:
    return {"name": name, "command": ["sleep", str(seconds)], "mem": 32, **keys}


def batch(sim: SimCluster, *groups: dict[str, Any], **keys: Any) -> FrameworkId:
    return submit(sim, "batch", {"name": "work", "task": list(groups), **keys})


def starts(sim: SimCluster) -> Counter[str]:
    return Counter(process.job_id for process in sim.ledger())


def paused(sim: SimCluster, job: FrameworkId) -> str:
    (row,) = rows(sim, "frameworks", framework_id=job)
    return str(row.get("paused", ""))


def restart_master(sim: SimCluster) -> None:
    sim.master.crash()
    sim.master.start()
    sim.run(30)


SHAPES = {
    "one": [group()],
    "array": [group(instances=10)],
    "short": [group(seconds=0.2, instances=400)],
    "stages": [group(instances=2), group("u", after=["t:same-index"], instances=2), group("v", after=["u"])],
    "gangs": [group(gang=True, instances=4), group("u", after=["t"], gang=True, instances=3)],
}


@pytest.mark.sampled
@pytest.mark.parametrize("shape", SHAPES)
@pytest.mark.parametrize("lost_after_s", [15, 28, 200])
@pytest.mark.parametrize("release_after_s", [0, 60])
def test_each_instance_runs_once(shape: str, lost_after_s: int, release_after_s: int) -> None:
    sim = start()
    first = batch(sim, *SHAPES[shape])
    second = batch(sim, *SHAPES[shape], after=[first])
    backup = export(sim)
    sim.run(lost_after_s)

    restore(sim, backup, release_after_s)
    release(sim)

    assert outcome(sim, first) == outcome(sim, second) == "finished"
    size = sum(task.get("instances", 1) for task in SHAPES[shape])
    assert starts(sim) == {first: size, second: size}


@pytest.mark.parametrize("is_gang", [False, True])
@pytest.mark.parametrize("lost_after_s", [10, 100])
def test_a_later_attempt_takes_the_place_of_the_one_in_the_backup(is_gang: bool, lost_after_s: int) -> None:
    sim = start()
    job = batch(sim, group(seconds=60, instances=3, gang=is_gang))
    backup = export(sim)
    instruct(sim, job, "requeue", tasks=["t.0"])
    sim.run(lost_after_s)
    before = starts(sim)

    restore(sim, backup)

    assert outcome(sim, job) == "finished"
    assert starts(sim) == before


def test_a_batch_that_has_used_up_its_retries_fails_again_without_running() -> None:
    sim = start()
    job = batch(sim, group(instances=3), group("bad", command=["exit", "3"], after=["t"], retries=2))
    backup = export(sim)
    before = outcome(sim, job), starts(sim)

    restore(sim, backup)

    assert (outcome(sim, job), starts(sim)) == before


def test_forgotten_work_is_held_under_any_leader_until_an_operator_releases_it() -> None:
    sim = start(max_completed_tasks=1)
    sim.play([workload.FormTeam(0, "a", ("ann",)), workload.FormTeam(0, "b", ("bob",))])
    sim.run(3)
    job = submit(sim, "batch", {"name": "work", "role": "a", "task": [group(instances=8)]}, "cluster")
    own = batch(sim, group(), hold=True, name="own")
    backup = export(sim)
    sim.run(60)

    restore(sim, backup)
    restart_master(sim)
    assert ask(sim, ReleaseRestored(OperationId("member"))).reason == "unauthorized"
    newer = submit(sim, "batch", {"name": "newer", "task": [group()]}, "cluster")
    assert outcome(sim, newer) == "finished"
    assert starts(sim)[job] == 8
    assert paused(sim, job) == HELD_BY_RESTORE
    (problem,) = rows(sim, "problems")
    assert f"work ({id_number(job)}), own" in problem["text"] and "revocations" in problem["remedy"]
    assert rows(sim, "problems", "bob") == []

    release(sim)
    restart_master(sim)
    assert outcome(sim, job) == "finished"
    assert starts(sim)[job] == 8 + 6
    release(sim)
    assert paused(sim, own) == "held"
    assert rows(sim, "problems", "cluster") == []


def test_a_cron_time_runs_once_and_a_suspension_stays() -> None:
    sim = start()
    spec = {"schedule": "* * * * *", "task": [group(seconds=1)]}
    job = submit(sim, "cron", spec | {"name": "on"})
    suspended = submit(sim, "cron", spec | {"name": "off"})
    instruct(sim, suspended, "suspend")
    backup = export(sim)
    sim.until(lambda: len(starts(sim)) == 2, 200)
    sim.run(5)

    restore(sim, backup, 5)
    release(sim)
    sim.run(10)
    assert len(starts(sim)) == 2
    assert "up to the restore" in instruct(sim, job)["runs"][-1]["outcome"]

    restore(sim, backup, 200)
    assert len(starts(sim)) == 2
    assert instruct(sim, job)["state"] == HELD_BY_RESTORE
    release(sim)
    sim.until(lambda: len(starts(sim)) > 2)
    assert instruct(sim, suspended)["state"] == "suspended"


@pytest.mark.sampled
@pytest.mark.parametrize("line", ["--no-requeue", "-N2", "-N2 --no-requeue", "--array=1-6"])
@pytest.mark.parametrize("status", [0, 3])
@pytest.mark.parametrize("away_s", [0, 100, 1_000])
def test_slurm_jobs_get_their_real_endings_also_from_late_hosts(line: str, status: int, away_s: int) -> None:
    sim = slurm_cluster(lambda _: Run(duration_us=20 * SECOND_US, exit_status=status))
    first = sbatch(sim, line)
    sbatch(sim, line, ("afterany", first))
    sbatch(sim, line, task_dependencies=[TaskDependency("afterany", id_number(first))])
    backup = export(sim)
    sim.run(200)
    before = listed(sim), starts(sim)

    for agent in sim.agents:
        agent.crash()
    restore(sim, backup, 0)
    for agent in reversed(sim.agents):
        agent.start()
        sim.run(away_s)
    sim.run(60)

    assert (listed(sim), starts(sim)) == before


def test_the_work_of_a_host_that_never_returns_is_decided_at_the_release() -> None:
    sim = slurm_cluster(lambda _: Run(duration_us=20 * SECOND_US))
    once = sbatch(sim, "--no-requeue")
    again = sbatch(sim, "")
    sbatch(sim, "", ("afterok", again))
    backup = export(sim)
    for agent in sim.agents:
        agent.crash(machine=True)

    restore(sim, backup)
    sim.add_agent("cpus:2;mem:1024")
    sim.run(1_000)
    assert starts(sim) == {once: 1, again: 1}
    assert list(listed(sim).values())[-1] == "PENDING JobHeldAdmin"

    release(sim)
    sim.run(100)
    assert list(listed(sim).values()) == ["NODE_FAIL 0:0", "COMPLETED 0:0", "COMPLETED 0:0"]


def test_an_early_release_waits_for_a_late_host_and_says_so() -> None:
    sim = start()
    job = batch(sim, group(instances=8))
    backup = export(sim)
    sim.run(60)
    sim.agents[0].crash()

    restore(sim, backup)
    release(sim)
    sim.run(100)
    assert "restore-awaits-hosts" in [problem["kind"] for problem in rows(sim, "problems")]

    sim.agents[0].start()
    assert outcome(sim, job) == "finished"
    assert starts(sim) == {job: 8}
