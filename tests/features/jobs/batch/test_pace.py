"""A large array has no more tasks on their way than its scheduler can follow, and still fills the cluster."""

from typing import Any

import pytest

from mesos_actor.protocol.messages.scheduler import Offers
from mesos_actor.protocol.task_state import TaskState
from mesos_actor.testing import SimCluster, cluster
from tests.features.jobs.job_cluster import outcome, submit

HOSTS = 10
SLOTS = 160
WINDOW = 24
MAX_QUEUED = 40


@pytest.fixture
def sim(monkeypatch: pytest.MonkeyPatch) -> SimCluster:
    package = "mesos_actor.features.jobs.batch"
    monkeypatch.setattr(f"{package}.state.MAX_UNCONFIRMED", WINDOW)
    monkeypatch.setattr(f"{package}.engine.MAX_UNCONFIRMED", WINDOW)
    monkeypatch.setattr(f"{package}.engine.MIN_WINDOW", WINDOW // 4)
    monkeypatch.setattr(f"{package}.queue_sizer.MAX_BEYOND_SLOTS", MAX_QUEUED)
    sim = cluster(agents=HOSTS, resources=f"cpus:{SLOTS // HOSTS};mem:65536;ports:[31000-31099]", invariants=False)
    sim.until(lambda: sim.leading() is not None and len(sim.leader.cluster.agents) == HOSTS)
    return sim


def array(seconds: float, instances: int, **more: Any) -> dict[str, Any]:
    task = {"name": "t", "command": ["sleep", str(seconds)], "instances": instances, "cpus": 1, **more}
    return {"name": "b", "task": [task]}


@pytest.mark.slow
@pytest.mark.parametrize("keys", [{}, {"placement": "spread"}])
def test_long_tasks_start_in_chunks_and_fill_the_cluster_at_once(sim: SimCluster, keys: dict[str, Any]) -> None:
    offers: list[Any] = []
    sim.world.listen(Offers, lambda _host, message: offers.append(message))
    job = sim.leader.cluster.frameworks[submit(sim, "batch", array(100, SLOTS, **keys))]
    deadline_s = sim.now_s + 3

    while sum(task.state is TaskState.RUNNING for task in job.tasks.values()) < SLOTS:
        assert sum(task.state is TaskState.STAGING for task in job.tasks.values()) <= WINDOW
        assert sim.now_s < deadline_s
        sim.world.step()

    assert sum(len(message.offers) for message in offers) < SLOTS


@pytest.mark.slow
def test_short_tasks_are_queued_only_up_to_a_bound(sim: SimCluster) -> None:
    job = sim.leader.cluster.frameworks[submit(sim, "batch", array(0.01, 1_000))]

    queued = []
    while job.job is not None:
        queued.append(sum(task.state is TaskState.STAGING and not task.held for task in job.tasks.values()))
        sim.run(0.005)

    assert 0 < max(queued) <= MAX_QUEUED
    assert outcome(sim, job.framework_id) == "finished"


@pytest.mark.slow
def test_a_gang_is_launched_whole(sim: SimCluster) -> None:
    assert outcome(sim, submit(sim, "batch", array(1, 2 * WINDOW, gang=True))) == "finished"
