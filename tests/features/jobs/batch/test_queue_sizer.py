"""A batch queues short tasks, and only those."""

from __future__ import annotations

from typing import Any

import pytest

from mesos_actor.features.jobs.batch.scheduler import Batch
from mesos_actor.features.jobs.specs.jobs import batch_spec
from mesos_actor.protocol.messages.agents import RunTasks
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.values import Task
from mesos_actor.simulation.build import cluster
from mesos_actor.simulation.cluster.cluster import SimCluster


def batch(**group: Any) -> Batch:
    return Batch(batch_spec({"name": "b", "task": [{"name": "a", "cpus": 1, "mem": 32, **group}]}))


def watched() -> tuple[SimCluster, list[Task]]:
    sim, sent = cluster(1, resources="cpus:2;mem:1024;ports:[31000-31009]"), list[Task]()

    def note(_host: str, order: Message) -> None:
        assert isinstance(order, RunTasks)
        sent.extend(order.tasks)

    sim.world.listen(RunTasks, note)
    return sim, sent


def launched(**group: Any) -> list[Task]:
    sim, sent = watched()
    mine = sim.spawn(batch(**group))
    sim.until(lambda: mine.state.outcome == "finished", 600)
    sim.check()
    return sent


def test_most_short_tasks_are_queued_and_each_is_launched_once() -> None:
    sent = launched(shell="sleep 0.005", instances=200)

    assert len(sent) == 200
    assert sum(task.queued for task in sent) > 150
    assert not sent[-1].queued  # the last queues are short, so that both slots end together


@pytest.mark.parametrize(
    "group", [{"shell": "sleep 0.15"}, {"instances": 8}, {"max_running": 2}, {"ports": 1}], ids=str
)
def test_long_few_or_bound_tasks_are_not_queued(group: dict[str, Any]) -> None:
    assert not any(task.queued for task in launched(**{"shell": "sleep 0.005", "instances": 30, **group}))


def test_work_with_long_tasks_among_the_short_soon_stops_queueing() -> None:
    items = ["2" if number % 20 == 19 else "0.005" for number in range(300)]
    sent = launched(command=["sleep", "{}"], each=items)

    assert 300 < len(sent) < 300 + 3 * 2 * 31  # pauses of 64, 128 and 256 tasks, on two slots


def test_another_framework_gets_its_share_within_the_time_of_a_queue() -> None:
    sim, sent = watched()
    first = sim.spawn(batch(shell="sleep 0.005", instances=5_000))
    sim.until(lambda: sum(task.queued for task in sent) > 60)
    assert first.state.progress()[0][2] <= 2  # queued tasks are not shown as running

    second = sim.spawn(batch(shell="true"))
    sim.until(lambda: second.state.outcome == "finished", 0.5)
