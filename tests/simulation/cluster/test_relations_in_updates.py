"""An instance and its successor on one host keep that place against the other instances, whichever of the two ends."""

from typing import Any

import pytest

from mesos_actor.actors.actor import SECOND_US
from mesos_actor.protocol import instructions
from mesos_actor.simulation.drawing.job_files import command
from mesos_actor.testing import workload
from tests.simulation.judge.scenes import hosts, runs_of, service

pytestmark = pytest.mark.slow

ONE_PER_HOST: dict[str, dict[str, Any]] = {
    "every host": {"every_host": True},
    "unique host": {"instances": 2, "constraints": ["hostname:UNIQUE"]},
    "unique rack": {"instances": 2, "constraints": ["rack:UNIQUE"]},
}


@pytest.mark.parametrize("ending", ["successor", "old task"])
@pytest.mark.parametrize("rule", ONE_PER_HOST)
def test_a_waiting_instance_does_not_slip_in_when_one_task_of_a_pair_ends(rule: str, ending: str) -> None:
    sim = hosts("cpus:4", "cpus:0.5")  # the second host is too small, so one instance always waits
    first = service(1, "web", command=command(25 if ending == "old task" else 1_000), **ONE_PER_HOST[rule])
    changes = {"command": command(2 if ending == "successor" else 2_000), "update": {"healthy_after": "20s"}}
    sim.play([first, workload.OrderJob(20 * SECOND_US, "web", instructions.Apply(first.file | changes))])
    sim.run(60)

    runs = runs_of(sim, "web.")
    assert runs[1].start_s < runs[0].end_s and min(runs[0].end_s, runs[1].end_s) < 30
    assert [run.task_id for run in runs if not run.task_id.startswith("web.0.")] == []
