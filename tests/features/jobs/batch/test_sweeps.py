"""What a failed instance stops in a batch without `max_failures`."""

from collections.abc import Iterable
from typing import Any

import pytest

from mesos_actor.features.jobs.batch.state import BatchState
from mesos_actor.protocol.messages.values import Task
from mesos_actor.protocol.task_state import TaskState
from mesos_actor.testing import cluster
from tests.features.jobs.batch.batch_states import ids, offer, state, status, store
from tests.features.jobs.job_cluster import outcome, submit

SWEEP = {"name": "t", "instances": 30}
STOPPED = "t was stopped because its first 10 all failed (to go on, set --max-failures)"
FIRST_FAILS = {"name": "t", "instances": 3, "max_running": 1, "command": ["sim-task", "3", "1", "succeeds-from=1"]}


def launch(batch: BatchState, cpus: int = 100) -> list[Task]:
    return batch.place(offer(f"cpus:{cpus}"))


def end(batch: BatchState, tasks: Iterable[Task], how: TaskState) -> None:
    for task in tasks:
        batch.apply_status(status(task, how, "status 1"))


@pytest.mark.parametrize("keys", [{}, {"indexes": ["5-29"]}, {"array": "100-158:2"}])
def test_a_sweep_stops_when_its_first_ten_have_failed(keys: dict[str, Any]) -> None:
    batch = state(SWEEP | keys)
    tasks = launch(batch, cpus=12)

    end(batch, tasks[:9], TaskState.FAILED)
    assert batch.unwanted == []
    end(batch, tasks[9:10], TaskState.FAILED)
    assert batch.unwanted == ids(tasks[10:])
    assert launch(batch) == []

    end(batch, tasks[10:], TaskState.KILLED)
    assert batch.outcome.endswith(f"; 10 instances failed; {STOPPED}")


def test_quick_failures_do_not_stop_a_slow_instance_of_the_first_ten() -> None:
    batch = state(SWEEP)
    tasks = launch(batch)
    slow = tasks.pop(9)

    end(batch, tasks, TaskState.FAILED)
    end(batch, [slow], TaskState.FINISHED)

    assert batch.unwanted == []
    assert batch.outcome == "failed: t.0: status 1; 29 instances failed"


def test_a_sweep_with_a_success_goes_on() -> None:
    batch = state(SWEEP)
    tasks = launch(batch, cpus=11)

    end(batch, tasks[10:], TaskState.FINISHED)
    end(batch, tasks[:10], TaskState.FAILED)

    assert len(launch(state(SWEEP, kept=store(batch)))) == len(launch(batch)) == 19


def test_a_stop_outlasts_a_late_success_and_a_restart() -> None:
    batch = state(SWEEP)
    tasks = launch(batch, cpus=11)

    end(batch, tasks[:10], TaskState.FAILED)
    end(batch, tasks[10:], TaskState.FINISHED)

    assert batch.outcome.endswith(STOPPED)
    assert state(SWEEP, kept=store(batch)).outcome == batch.outcome


@pytest.mark.parametrize("keys", [{"instances": 1}, {"instances": 30}, {"instances": 2, "gang": True}])
def test_a_failed_group_stops_only_what_needs_it(keys: dict[str, Any]) -> None:
    groups = [
        {"name": "t", "command": ["false"], **keys},
        {"name": "other", "command": ["sleep", "20"]},
        {"name": "next", "command": ["true"], "after": ["t"]},
        {"name": "report", "command": ["true"], "after": ["t:ended"]},
    ]
    sim = cluster(agents=1, resources="cpus:4;mem:4096;ports:[31000-31009]")

    assert outcome(sim, submit(sim, "batch", {"name": "b", "task": groups})).startswith("failed: t.")

    assert {run.task_id for run in sim.ledger() if run.has_succeeded} == {"other.0", "report.0"}
    assert sim.breaches() == []


def test_few_tasks_of_a_large_broken_sweep_run() -> None:
    sim = cluster(agents=1)
    job = submit(sim, "batch", {"name": "b", "task": [{"name": "t", "command": ["false"], "instances": 10_000}]})

    assert outcome(sim, job).endswith(STOPPED)
    assert len(sim.ledger()) < 50


def test_a_failure_does_not_stop_a_batch_by_default() -> None:
    sim = cluster(agents=1)

    assert outcome(sim, submit(sim, "batch", {"name": "b", "task": [FIRST_FAILS]})).startswith("failed")
    assert len(sim.ledger()) == 3
