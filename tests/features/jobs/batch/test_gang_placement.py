"""A gang obeys its `placement`, and starts even if there are fewer hosts than ranks."""

import pytest

from mesos_actor.testing import cluster
from tests.features.history.old_cluster import batch
from tests.features.jobs.job_cluster import submit
from tests.simulation.cluster.drain_scene import load


@pytest.mark.parametrize(
    ("placement", "tasks"), [("pack", [0, 0, 3]), ("spread", [0, 1, 1]), ("spread", [1, 1, 2]), ("spread", [2, 3, 3])]
)
def test_the_tasks_on_each_host(placement: str, tasks: list[int]) -> None:
    sim = cluster(3, resources="cpus:4;mem:1024;ports:[31000-31099]")
    submit(sim, "batch", batch("ranks", "sleep", "100", gang=True, instances=sum(tasks), placement=placement))
    sim.run(5)

    assert sorted(load(sim)) == tasks
