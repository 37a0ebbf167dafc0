"""The calls that a scheduler makes only after minutes or in a race, made directly. The jobs only sleep."""

import uuid
from collections.abc import Iterator
from pathlib import Path
from typing import (
    TYPE_CHECKING,  # noqa: TID251 - pytest would resolve a lazy import
    Any,
)

import pytest
from cluster_view import live_tasks, time_limit_ms

from mesos_actor import DetachedCommands, InvalidInput
from mesos_actor.testing import LocalCluster

if TYPE_CHECKING:  # importing Airflow writes to HOME, which the fixture has to replace first
    from mesos_actor_airflow import MesosActorExecutor


@pytest.fixture
def executor(two_agents: LocalCluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[MesosActorExecutor]:
    python = tmp_path / "python"
    python.write_text("#!/bin/sh\nexec sleep 600\n")
    python.chmod(0o755)
    monkeypatch.setenv("AIRFLOW__MESOS_ACTOR__PYTHON", str(python))
    monkeypatch.setenv("AIRFLOW__MESOS_ACTOR__JOB_OPTIONS", '{"time_limit": "1h", "role": "lab"}')
    from mesos_actor_airflow import MesosActorExecutor

    executor = MesosActorExecutor()
    executor.start()
    yield executor
    executor.terminate()
    assert not live_tasks()


def queue(executor: MesosActorExecutor, task_id: str, **options: object) -> Any:
    """Queue a task instance, and return it."""
    from airflow.executors.workloads import ExecuteTask
    from sqlalchemy.orm import Session

    ti = {"id": uuid.uuid4(), "dag_version_id": uuid.uuid4(), "dag_id": "d", "task_id": task_id, "run_id": "r"}
    ti |= {"try_number": 1, "pool_slots": 1, "priority_weight": 1, "executor_config": {"mesos_actor": options}}
    fields = {"ti": {**ti, "map_index": -1}, "dag_rel_path": "d.py", "bundle_info": {"name": "b"}, "log_path": None}
    workload = ExecuteTask.model_validate(fields | {"token": "t"})
    executor.queue_workload(workload, Session())
    executor.heartbeat()
    return workload.ti


def next_event(executor: MesosActorExecutor, cluster: LocalCluster, ti: Any) -> tuple[str | None, Any]:
    def has_event() -> bool:
        executor.heartbeat()
        return ti.key in executor.event_buffer

    cluster.until(has_event)
    return executor.event_buffer.pop(ti.key)


def test_a_revoked_task_never_starts_and_has_no_event(executor: MesosActorExecutor, two_agents: LocalCluster) -> None:
    large = {"cpus": 3, "constraints": ["hostname==agent0"]}
    first = queue(executor, "first", **large)
    assert next_event(executor, two_agents, first)[0] == "running"
    stuck, last = queue(executor, "stuck", **large), queue(executor, "last", **large)
    executor.revoke_task(ti=stuck)
    executor.fail(first.key)  # as after missed heartbeats
    assert next_event(executor, two_agents, last)[0] == "running"
    assert [row["name"] for row in live_tasks()] == ["d.last"]
    assert executor.running == {last.key}
    assert set(executor.event_buffer) == {first.key}


def test_a_task_that_resumes_waits_for_its_last_job(executor: MesosActorExecutor, two_agents: LocalCluster) -> None:
    ti = queue(executor, "deferred")
    framework_id, first = next_event(executor, two_agents, ti)[1].split("/")
    queue(executor, "deferred")
    assert [key for waiting in executor.executor_queues.values() for key in waiting] == [ti.key]
    DetachedCommands(framework_id).kill(first).result()
    assert next_event(executor, two_agents, ti)[0] == "failed"
    assert executor.has_task(ti)  # so the scheduler ignores that event
    assert next_event(executor, two_agents, ti)[1] != f"{framework_id}/{first}"


def test_the_executor_outlives_a_teardown(executor: MesosActorExecutor, two_agents: LocalCluster) -> None:
    ti = queue(executor, "first")
    DetachedCommands(next_event(executor, two_agents, ti)[1].split("/")[0]).close().result()
    assert next_event(executor, two_agents, ti)[0] == "failed"
    two_agents.until(lambda: not live_tasks())
    assert next_event(executor, two_agents, queue(executor, "second"))[0] == "running"


@pytest.mark.parametrize("options", [{"retries": 1}, {"env": "A=1"}, {"cpus": -1}, {"mem_mb": 1}, {"role": "a"}])
def test_wrong_options_fail_only_their_task(executor: MesosActorExecutor, options: dict[str, object]) -> None:
    state, why = executor.event_buffer[queue(executor, "wrong", **options).key]
    assert state == "failed" and next(iter(options)) in why
    assert not executor.running and not any(executor.executor_queues.values())


def test_options_arrive(executor: MesosActorExecutor, two_agents: LocalCluster) -> None:
    assert next_event(executor, two_agents, queue(executor, "sized", mem="2GiB"))[0] == "running"
    [task] = live_tasks()
    assert (task["role"], time_limit_ms(task), task["resources"]["mem"]) == ("lab", 3_600_000, 2048)


def test_a_jobs_key_is_refused(executor: MesosActorExecutor, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("AIRFLOW__MESOS_ACTOR__FAILOVER_TIMEOUT", "60")
    with pytest.raises(InvalidInput, match=r"failover_timeout: .* give it in job_options"):
        executor.start()
