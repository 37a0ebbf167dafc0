"""The history's sums over a job, and its choice of each instance's newest task."""

import contextlib
import json
import sqlite3
from typing import Any

import msgspec
import pytest
from msgspec.structs import replace

from mesos_actor.features.history.shell.queries import answer
from mesos_actor.features.history.shell.store import HistoryStore
from mesos_actor.features.jobs.report.record import GroupUse
from mesos_actor.features.jobs.report.sums import MAX_USES, TaskSums
from mesos_actor.features.jobs.summary import instance_of
from mesos_actor.protocol.ids import Address, OperationId
from mesos_actor.protocol.messages.history import HistoryRows, QueryHistory, ReadHistory, TaskHistory
from mesos_actor.protocol.messages.values.commands import OOM_NOTE


def task(task_id: str, **fields: Any) -> TaskHistory:
    row = TaskHistory(task_id, "a", framework_id="f", task_id=task_id, principal="ann", state="FINISHED", exit_status=0)
    return replace(row, **{"launched_us": 1_000, "ended_us": 3_000, "mem_bytes": 9} | fields)


def read(tasks: list[TaskHistory], view: Any, reader: str = "ann", sees_all: bool = False, **match: str) -> list[Any]:
    query = QueryHistory(OperationId("q"), "tasks", {"framework_id": "f,g", **match}, view=view)
    with contextlib.closing(sqlite3.connect(":memory:", isolation_level=None)) as db:
        HistoryStore(db, "s", 0).merge([HistoryRows(tuple(tasks))])
        rows, _ = answer(db, ReadHistory(Address(""), query, reader, None if sees_all else (), ()), 0)
    return list(map(json.loads, rows))


def sums_of(tasks: list[TaskHistory], reader: str = "ann") -> TaskSums:
    return msgspec.convert(read(tasks, "sums", reader)[0], TaskSums)


def test_the_sums_cover_every_task_of_every_attempt() -> None:
    tasks = [task(f"t.{index}", memory_peak_bytes=2_000 - index, cpu_time_ms=1) for index in range(1_501)]
    tasks += [task("t.7.1", framework_id="g", state="FAILED", ended_us=9_000)]
    tasks += [task("t.8.1", state="DROPPED", exit_status=None), task("t.9.1", framework_id="other", state="FAILED")]

    sums = sums_of(tasks)

    assert sums.uses == (GroupUse("t", 1_502, 9, 1_250, 2_000, 0, 2, 8),)
    assert sums.totals.finished == 1_501
    assert sums.totals.failed == 1
    assert sums.totals.cpu_time_ms == 1_501
    assert [(ending.framework_id, ending.task_ids) for ending in sums.endings] == [("g", ("t.7.1",))]


def test_a_graph_of_many_groups_keeps_its_peak() -> None:
    uses = sums_of([task(f"g{number}.0", memory_peak_bytes=number) for number in range(99)]).uses

    assert len(uses) == MAX_USES + 1
    assert uses[0].group == "g98"


def test_a_stranger_gets_no_sums_and_a_viewer_no_items() -> None:
    tasks = [task("t.0", state="FAILED", item="private")]

    assert sums_of(tasks, "bob") == TaskSums() and read(tasks, "newest", "bob") == []
    assert [read(tasks, "", reader, sees_all=True)[0]["item"] for reader in ("ann", "bob")] == ["private", ""]


@pytest.mark.parametrize(
    "task_id", ["w.0", "w.10.31", "v1.1.2.0", "v1.1", "w.0.3:log", "w.0:log", "x", "1.2", "a.1.b2"]
)
def test_sql_and_python_agree_on_the_instance_of_a_task(task_id: str) -> None:
    assert len(read([task(task_id), task("other.0")], "", instance=instance_of(task_id))) == 1


def test_only_the_newest_task_of_each_instance_is_sent() -> None:
    tasks = [task(f"web.{number % 2}.{number}", launched_us=number) for number in range(1, 100)]

    assert [row["task_id"] for row in read(tasks, "newest")] == ["web.1.99", "web.0.98"]


@pytest.mark.parametrize(("view", "match"), [("sums", {}), ("newest", {}), ("", {"task_id": "batch.0"})])
def test_the_tasks_of_other_jobs_cost_nothing(view: Any, match: dict[str, str]) -> None:
    others = [task("batch.0", run_id=f"r{number}", framework_id=f"j{number}") for number in range(2_000)]
    query = QueryHistory(OperationId("q"), "tasks", {"framework_id": "f", **match}, view=view)
    steps: list[None] = []
    with contextlib.closing(sqlite3.connect(":memory:", isolation_level=None)) as db:
        HistoryStore(db, "s", 0).merge([HistoryRows((task("batch.0"), *others))])
        db.set_progress_handler(lambda: steps.append(None), 1)
        rows, _ = answer(db, ReadHistory(Address(""), query, "ann", (), ()), 0)

    assert len(rows) == 1 and len(steps) < len(others)


def test_a_task_that_has_finished_without_one_of_its_processes_is_named() -> None:
    totals = sums_of([task("t.0"), task("t.1", message=f"{OOM_NOTE} 'dd'")]).totals

    assert totals.lost_processes == 1
    assert totals.lost_process_example == f"t.1: {OOM_NOTE} 'dd'"
