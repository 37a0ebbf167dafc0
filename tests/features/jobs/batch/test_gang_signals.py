"""All ranks of a gang are told when one must go."""

import pytest

from mesos_actor.protocol.task_state import TaskState
from mesos_actor.testing import cluster
from tests.features.jobs.job_cluster import outcome, submit
from tests.simulation.cluster.drain_scene import drain

HOST = "cpus:4;mem:1024;ports:[31000-31009]"


@pytest.mark.slow
@pytest.mark.parametrize("cause", ["preemption", "drain"])
@pytest.mark.parametrize("age_s", [3, 30], ids=["awake", "dormant"])
def test_all_ranks_get_the_signal_together_and_lose_no_retry(cause: str, age_s: int) -> None:
    sim = cluster(2, resources=HOST)
    ranks = {"name": "r", "command": ["sim-task", "90", "0", "ignores-term"], "cpus": 4, "kill_grace": "20s"}
    job = submit(sim, "batch", {"name": "train", "task": [ranks | {"gang": True, "instances": 2}]})
    sim.run(age_s)
    tasks = list(sim.leader.cluster.frameworks[job].tasks.values())

    if cause == "drain":
        drain(sim, deadline_ms=1_000)
    else:
        submit(sim, "batch", {"name": "urgent", "priority": 9, "task": [{"name": "u", "command": ["true"]}]})
    sim.until(lambda: any(task.state is TaskState.KILLING for task in tasks))
    sim.run(1)

    assert [task.state for task in tasks] == [TaskState.KILLING] * 2
    sim.add_agent(HOST)
    assert outcome(sim, job) == "finished"
