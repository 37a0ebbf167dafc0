"""Spans, their export by OpenTelemetry, and the files of `history --export`."""

from datetime import UTC, datetime
from pathlib import Path

import pytest
from msgspec.structs import replace

from mesos_actor.features.history.shell.export import exporting
from mesos_actor.features.history.spans import spans, trace_id
from mesos_actor.features.history.usage import days_of
from mesos_actor.protocol.errors import Unavailable
from mesos_actor.protocol.messages.history import DAY_US, TaskHistory

TASK = TaskHistory(
    "r",
    "a",
    state="FAILED",
    cause="O1",
    submitted_us=10,
    offered_us=20,
    accepted_us=30,
    launched_us=35,
    started_us=50,
    ended_us=90,
)
COLUMNS = {"name": str, "exit_status": int, "ended_us": int, "elapsed_us": int}
ROWS: list[dict[str, object]] = [
    {"name": "=1+1", "exit_status": None, "ended_us": 0, "elapsed_us": 1_500_000},
    {"name": "a,b", "exit_status": 3, "ended_us": DAY_US + 1, "elapsed_us": 0},
]


def test_a_period_is_split_at_midnight() -> None:
    assert list(days_of(DAY_US - 5, 2 * DAY_US + 7)) == [(0, 5), (1, DAY_US), (2, 7)]


def test_steps_follow_each_other_also_if_the_agents_clock_is_behind() -> None:
    assert [tuple(step) for step in spans(TASK, 90)] == [
        *(("queue", 10, 20), ("offer", 20, 30), ("dispatch", 30, 35), ("start", 35, 50), ("run", 50, 90))
    ]
    behind = replace(TASK, submitted_us=0, offered_us=1_020, accepted_us=1_030, started_us=0)
    assert [tuple(step) for step in spans(behind, 90)] == [("offer", 25, 35), ("dispatch", 35, 35), ("start", 35, 90)]


@pytest.mark.slow
def test_a_task_becomes_one_trace_with_its_cause() -> None:
    memory = pytest.importorskip("opentelemetry.sdk.trace.export.in_memory_span_exporter")
    from mesos_actor.features.history.shell.otlp import TaskTracer

    exporter = memory.InMemorySpanExporter()
    tracer = TaskTracer(exporter)
    tracer.export([TASK])
    tracer.provider.shutdown()

    *children, root = exporter.get_finished_spans()
    assert root.name == "task"
    assert root.start_time == 10_000
    assert root.end_time == 90_000
    assert root.status.is_ok is False
    assert [span.name for span in children] == ["queue", "offer", "dispatch", "start", "run"]
    shared = {
        (f"{span.context.trace_id:032x}", span.parent.span_id, span.attributes["mesos_actor.cause"])
        for span in children
    }
    assert shared == {(trace_id(TASK), root.context.span_id, "O1")}


def test_csv_has_timestamps_and_no_formulas_and_a_failed_export_leaves_no_file(tmp_path: Path) -> None:
    with exporting(str(tmp_path / "a.csv"), COLUMNS) as write:
        write(ROWS)
    with pytest.raises(Unavailable), exporting(str(tmp_path / "b.csv"), COLUMNS):
        raise Unavailable("no leader")

    lines = ["name,exit_status,ended,elapsed_s", "'=1+1,,,1.5", '"a,b",3,1970-01-02T00:00:00.000001+00:00,0.0']
    assert [path.read_text().splitlines() for path in tmp_path.iterdir()] == [lines]


@pytest.mark.slow
def test_parquet_has_typed_columns(tmp_path: Path) -> None:
    parquet = pytest.importorskip("pyarrow.parquet")
    with exporting(str(tmp_path / "a.parquet"), COLUMNS) as write:
        write(ROWS)

    assert parquet.read_table(tmp_path / "a.parquet").to_pydict() == {
        "name": ["=1+1", "a,b"],
        "exit_status": [None, 3],
        "ended": [None, datetime(1970, 1, 2, microsecond=1, tzinfo=UTC)],
        "elapsed_s": [1.5, 0.0],
    }
