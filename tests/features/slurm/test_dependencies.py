"""Dependencies on starts and on tasks of arrays."""

import random
from collections import Counter

import pytest

from mesos_actor.features.slurm.allocation import Allocation
from mesos_actor.features.slurm.dependencies import Item, parse_dependencies
from mesos_actor.features.slurm.options import BadOption
from mesos_actor.features.slurm.request import TaskDependency
from mesos_actor.features.slurm.scheduler import GatedState
from mesos_actor.testing import Run
from tests.features.jobs.job_cluster import instruct, processes
from tests.features.slurm.simulated import FOREVER, SECOND, listed, sbatch, slurm_cluster
from tests.repetitions import thorough

DONE = "COMPLETED 0:0"
WAITS = "PENDING Dependency"
NEVER = "PENDING DependencyNeverSatisfied"


def test_dependencies_are_parsed() -> None:
    assert parse_dependencies("afterok:1:2_3,singleton,after:4+2,aftercorr:5_*,6") == [
        Item("afterok", 1),
        Item("afterok", 2, array_index=3),
        Item("singleton"),
        Item("after", 4, delay_s=120),
        Item("aftercorr", 5),
        Item("afterany", 6),
    ]
    for text in ("afterburstbuffer:1", "afterok:1+2", "afterok", "afterok:", "afterok:1,afterany:2?afterok:3"):
        with pytest.raises(BadOption):
            parse_dependencies(text)


def finishes_fails_or_stays(job: Allocation) -> Run:
    if job.request.name == "first":
        return [SECOND, Run(exit_status=3), FOREVER][job.array_index]
    return SECOND


@pytest.mark.slow
def test_a_job_waits_for_one_task_or_for_a_start() -> None:
    sim = slurm_cluster(finishes_fails_or_stays)
    first = sbatch(sim, "-J first -a 0-2")
    expected = {
        TaskDependency("afterok", 1, 0): DONE,
        TaskDependency("afterok", 1, 1): NEVER,
        TaskDependency("afternotok", 1, 0): NEVER,
        TaskDependency("afternotok", 1, 1): DONE,
        TaskDependency("afterany", 1, 2): WAITS,
        TaskDependency("after", 1): DONE,
        TaskDependency("after", 1, 2, delay_s=60): WAITS,
    }
    for dependency in expected:
        sbatch(sim, "", task_dependencies=[dependency])
    for needs_any in (True, False):
        sbatch(sim, "", ("afterany", first), task_dependencies=[TaskDependency("afterok", 1, 0)], needs_any=needs_any)
    sim.run(15)
    assert list(listed(sim).values())[3:] == [*expected.values(), DONE, WAITS]

    instruct(sim, first, "cancel", array="2")
    sim.run(70)
    assert Counter(list(listed(sim).values())[3:]) == {DONE: 7, NEVER: 2}


@pytest.mark.parametrize(
    ("line", "after_failure"), [("", NEVER), ("-N 2", NEVER), ("--kill-on-invalid-dep yes", "CANCELLED 0:0")]
)
def test_each_task_follows_its_counterpart(line: str, after_failure: str) -> None:
    sim = slurm_cluster(finishes_fails_or_stays)
    sbatch(sim, "-J first -a 0-2")
    sbatch(sim, f"-a 0-3 {line}", task_dependencies=[TaskDependency("aftercorr", 1)])
    sim.run(10)

    assert [listed(sim)[f"4_{index}"] for index in range(4)] == [DONE, after_failure, WAITS, WAITS]


def run_among_faults(seed: int) -> None:
    """Invariant: each task that is not cancelled runs once, and only after its counterpart has ended."""
    rng = random.Random(seed)
    starts_us: dict[tuple[str, int], list[int]] = {}

    def script(job: Allocation) -> Run:
        starts_us.setdefault((job.request.name, job.array_index), []).append(sim.world.now_us)
        return SECOND

    sim = slurm_cluster(script, masters=3, seed=seed)
    sbatch(sim, "-J first -a 0-5%1")
    second = sbatch(sim, "-J second -a 0-5", task_dependencies=[TaskDependency("aftercorr", 1)])
    instruct(sim, second, "cancel", array="5")
    for _ in range(6):
        sim.run(2 * rng.random())
        leader = sim.leading_host()
        if leader and rng.randrange(2):
            leader.crash()
            leader.start()
        elif processes(sim):
            rng.choice(processes(sim)).crash()
    sim.run(60)

    for index in range(5):
        (start_us,) = starts_us["second", index]
        assert start_us >= starts_us["first", index][0] + 1_000_000, "a task did not wait"
    assert ("second", 5) not in starts_us
    sim.check()


@pytest.mark.slow
@pytest.mark.parametrize("seed", [0, *thorough(range(1, 20))])
def test_the_order_holds_while_leaders_and_schedulers_fail(seed: int) -> None:
    run_among_faults(seed)


@pytest.mark.slow
def test_the_invariant_notices_tasks_that_are_not_held_back(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delattr(GatedState, "_open")

    with pytest.raises(AssertionError, match="did not wait"):
        run_among_faults(0)
