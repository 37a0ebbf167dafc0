"""Where the tasks of a step run."""

import pytest

from mesos_actor.features.slurm.known_options.jobs import SRUN
from mesos_actor.features.slurm.options import parse
from mesos_actor.features.slurm.steps import StepShape, step_shape
from mesos_actor.protocol.errors import InvalidInput
from tests.features.slurm.jobs import allocation


def shape(job_line: str, step_line: str) -> StepShape:
    job = allocation(job_line)
    return step_shape(job, parse(SRUN, step_line.split(), True)[0], job.variables())


@pytest.mark.parametrize(
    ("job", "step", "candidates", "tasks"),
    [
        ("-c 4", "", [0], [1]),
        ("-N 2", "", [0, 1], [1, 1]),
        ("-N 2 -n 3", "", [0, 1], [2, 1]),
        ("-N 2 -n 4", "-n 1", [0, 1], [1]),
        ("-N 2 -n 4", "-w n2", [1], [2]),
        ("-N 3 -n 6", "--ntasks-per-node 1", [0, 1, 2], [1, 1, 1]),
        ("-c 4", "-n 2 -c 2", [0], [2]),
        ("", "-n 3 --overcommit", [0], [3]),
    ],
)
def test_tasks_are_spread_over_the_nodes(job: str, step: str, candidates: list[int], tasks: list[int]) -> None:
    assert (candidates, tasks) == shape(job, step)[:2]


@pytest.mark.parametrize(
    ("step", "told"),
    [
        ("-n 3", "More processors"),
        ("-c 3", "More processors"),
        ("-N 2", "Only allocated 1"),
        ("-w n2", "not one of its"),
    ],
)
def test_a_step_stays_within_its_job(step: str, told: str) -> None:
    with pytest.raises(InvalidInput, match=told):
        shape("-n 2", step)
