"""The columns of `history` and `trace`."""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence

from ...terminal.cells import Quantity, duration, number, size
from ...terminal.table import WIDE, Column, Row

TIMELINE_CELLS = 24
HEADINGS = {"hostname": "HOST", "framework_name": "JOB", "framework_id": "FRAMEWORK", "task_id": "TASK"}


def precise(seconds: float | None) -> str:
    """Return a duration that may be short: `0.4 ms`, `1.25 s`, `3m20s`. None is empty."""
    if seconds is None or seconds >= 60:
        return "" if seconds is None else duration(seconds)
    return Quantity(f"{seconds:.2f} s" if seconds >= 1 else f"{number(seconds * 1_000)} ms", seconds)


def _time(field: str, pattern: str = "%m-%d %H:%M:%S") -> Callable[[Row], str]:
    return lambda row: (
        Quantity(time.strftime(pattern, time.localtime(row[field] / 1e6)), row[field]) if row[field] else ""
    )


def _number(heading: str, field: str, rank: int = 0, unit: float = 1) -> Column:
    def cell(row: Row) -> str:
        value = row[field] / unit
        return Quantity(number(value) if value >= 0.001 else "<0.001", value) if value else ""

    return Column(heading, cell, right=True, optional=rank)


def _size(heading: str, field: str, rank: int) -> Column:
    return Column(heading, lambda row: size(row[field]) if row[field] else "", right=True, optional=rank)


def _exit(row: Row) -> str:
    return f"signal {row['signal']}" if row["signal"] else "" if row["exit_status"] is None else str(row["exit_status"])


def _took(row: Row) -> str:
    return precise((row["ended_us"] - row["submitted_us"]) / 1e6) if row["ended_us"] and row["submitted_us"] else ""


def _hours(rank: int) -> tuple[Column, ...]:
    return (
        _number("CPU HOURS", "cpu_hours", rank),
        _number("CPU HOURS USED", "used_cpu_hours", rank + 2),
        _number("GPU HOURS", "gpu_hours", rank + 1),
        _number("GIB HOURS", "mem_gib_hours", rank + 1),
    )


COUNTS = (Column("TASKS", "tasks", right=True), Column("FAILED", "failed", right=True))
LISTS = {
    "tasks": (
        Column("TASK", "task_id"),
        Column("JOB", "framework_name", optional=2),
        Column("STATE", "state"),
        Column("EXIT", _exit, right=True, optional=1),
        Column("LAUNCHED", _time("launched_us")),
        Column("ELAPSED", lambda row: precise(row["elapsed_us"] / 1e6), right=True),
        Column("HOST", "hostname", optional=1),
        Column("PRINCIPAL", "principal", optional=2),
        Column("ROLE", "role", optional=3),
        _number("CPUS", "cpus_milli", 3, 1_000),
        _number("GPUS", "gpus_milli", 3, 1_000),
        _size("MEM", "mem_bytes", 4),
        Column(
            "CPU TIME", lambda row: precise(row["cpu_time_ms"] and row["cpu_time_ms"] / 1e3), right=True, optional=4
        ),
        _size("PEAK MEM", "memory_peak_bytes", 4),
        Column("FRAMEWORK", "framework_id", optional=WIDE),
        Column("REASON", lambda row: "" if row["state"] == "FINISHED" else row["message"] or row["reason"], optional=5),
    ),
    "frameworks": (
        Column("FRAMEWORK", "framework_id", optional=3),
        Column("NAME", "name"),
        Column("KIND", "kind", optional=4),
        Column("PRINCIPAL", "principal", optional=1),
        Column("ROLE", "role", optional=3),
        Column("SUBMITTED", _time("submitted_us")),
        Column("TOOK", _took, right=True),
        *COUNTS,
        *_hours(2),
        Column("OUTCOME", lambda row: row["outcome"] or ("removed" if row["ended_us"] else "active"), prose=True),
    ),
}


def sums(table: str, groups: Sequence[str]) -> list[Column]:
    """Return the columns of a summary of `table` by the fields `groups`."""
    mean = Column("MEAN ELAPSED", lambda row: precise(row["mean_elapsed_s"]), right=True, optional=1)
    names = (Column(HEADINGS.get(name, name.upper()), name) for name in groups)
    return [*names, *COUNTS, *([mean] if table == "tasks" else []), *_hours(0)]


def steps(rows: Sequence[Row]) -> list[Column]:
    """Return the columns of a task's steps, with a timeline on which they are drawn."""
    first_us = rows[0]["start_us"]
    total_us: int = max(1, rows[-1]["end_us"] - first_us)

    def timeline(row: Row) -> str:
        start, end = (int(row[name] - first_us) * TIMELINE_CELLS // total_us for name in ("start_us", "end_us"))
        start = min(start, TIMELINE_CELLS - 1)
        return ("." * start + ("#" * (end - start) or "|")).ljust(TIMELINE_CELLS, ".")

    def began(row: Row) -> str:
        return f"{_time('start_us', '%Y-%m-%d %H:%M:%S')(row)}.{row['start_us'] // 1_000 % 1_000:03d}"

    took = Column("TOOK", lambda row: precise((row["end_us"] - row["start_us"]) / 1e6), right=True)
    meaning = Column("MEANING", "text", optional=1)
    return [Column("STEP", "name"), Column("BEGAN", began), took, Column("TIMELINE", timeline), meaning]
