"""The name and the comments of `scontrol update` last as long as their job, whatever fails."""

import pytest

from mesos_actor.actors.master_parts.access.authorizer import CONTROL_VERBS
from mesos_actor.features.slurm.descriptions import changed_records
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.instructions import Describe
from mesos_actor.testing import SimCluster
from tests.features.jobs.job_cluster import instruct, processes
from tests.features.slurm.simulated import FOREVER, entries, sbatch, slurm_cluster


def described(sim: SimCluster) -> dict[int, str]:
    return {entry.indexes[0]: f"{entry.job.request.name} {entry.comment}" for entry in entries(sim)}


@pytest.mark.slow
def test_descriptions_outlast_the_scheduler_and_the_leader() -> None:
    sim = slurm_cluster(lambda _: FOREVER, masters=3)
    job = sbatch(sim, "-a 1-4%1 -J first --comment=a")
    sim.run(5)

    instruct(sim, job, "describe", comment="b", array="1,3")
    instruct(sim, job, "describe", name="second")
    for process in processes(sim):
        process.crash()
    leader = sim.leading_host()
    leader.crash()
    leader.start()
    sim.run(60)
    assert described(sim) == {1: "second b", 2: "second a", 3: "second b", 4: "second a"}

    instruct(sim, job, "describe", comment="")
    assert set(described(sim).values()) == {"second "}
    sim.check()


@pytest.mark.parametrize(
    ("change", "words"),
    [
        (Describe(comment="x" * 1_025), "Comment has more than 1024"),
        (Describe(name="x" * 1_025), "JobName has more than 1024"),
        (Describe(name=""), "cannot be empty"),
        (Describe(name="a", array="1"), "name the whole job"),
        (Describe(comment="x" * 1_000, array="0-1999"), "more than 1 MiB"),
    ],
)
def test_descriptions_are_bounded(change: Describe, words: str) -> None:
    with pytest.raises(InvalidInput, match=words):
        changed_records(change, range(2_000), {})


def test_the_right_to_kill_a_job_does_not_reach_its_comment() -> None:
    assert Describe.verb() not in CONTROL_VERBS
