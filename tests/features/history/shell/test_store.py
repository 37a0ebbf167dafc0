"""The history's store and its queries."""

import contextlib
import json
import random
import sqlite3
from collections.abc import Iterator
from typing import Any

import pytest
from msgspec.structs import replace

from mesos_actor.features.history.shell import store as store_module
from mesos_actor.features.history.shell.queries import MAX_FILTER_VALUES, answer, column_types
from mesos_actor.features.history.shell.store import HistoryStore, ReplicationCursor
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.ids import Address, OperationId
from mesos_actor.protocol.messages.history import (
    DAY_US,
    FrameworkHistory,
    HistoryRows,
    QueryHistory,
    ReadHistory,
    TaskHistory,
    UsageHistory,
)


@pytest.fixture
def db() -> Iterator[sqlite3.Connection]:
    with contextlib.closing(sqlite3.connect(":memory:", isolation_level=None)) as connection:
        yield connection


def task(number: int, day: int = 1, **fields: Any) -> TaskHistory:
    end_us = day * DAY_US + 3_600_000_000
    row = TaskHistory(f"t{number}", "a", task_id=f"t{number}", role="r", state="FINISHED", cpus_milli=500)
    return replace(row, **{"launched_us": day * DAY_US, "ended_us": end_us, "seen_us": end_us} | fields)


def read(db: sqlite3.Connection, table: Any, **fields: Any) -> list[dict[str, Any]]:
    query, found = QueryHistory(OperationId("q"), table, **fields), []
    while True:
        rows, after = answer(db, ReadHistory(Address(""), query, "", None, ("a",)), 9 * DAY_US)
        found += [json.loads(row) for row in rows]
        assert all(list(row) == list(column_types(query)) for row in found)
        if not after:
            return found
        query = replace(query, after=after)


@pytest.mark.parametrize("seed", range(5))
def test_order_and_repetition_of_rows_do_not_matter(db: sqlite3.Connection, seed: int) -> None:
    ended = task(1, message='"\n\\ é', exit_status=3)
    batches = 2 * [
        HistoryRows((ended,), (UsageHistory(1, "p", "r", "a", tasks=2, cpu_ms=9),)),
        HistoryRows(
            (task(1, state="RUNNING", ended_us=0, seen_us=5 * DAY_US),), (UsageHistory(1, "p", "r", "a", tasks=1),)
        ),
        HistoryRows(
            frameworks=(FrameworkHistory("f", submitted_us=1), FrameworkHistory("f", outcome="ok", ended_us=2))
        ),
    ]
    random.Random(seed).shuffle(batches)
    store = HistoryStore(db, "s", 0)
    for batch in batches:
        store.merge([batch])
    position = store.position
    store.merge(batches)

    framework = FrameworkHistory("f", outcome="ok", submitted_us=1, ended_us=2)
    usage = UsageHistory(1, "p", "r", "a", tasks=2, cpu_ms=9)
    assert store.changes(0, "other") == (HistoryRows((ended,), (usage,), (framework,)), position)


def test_pages_of_changes_miss_nothing_and_do_not_echo(db: sqlite3.Connection, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(store_module, "PAGE_ROWS", 3)
    store = HistoryStore(db, "s", 0)
    for number in range(8):
        store.merge([HistoryRows((task(number, exit_status=2**64 - 1),), 2 * (UsageHistory(number, "p", "r", "a"),))])
    store.merge([HistoryRows((task(99),))], "m", ReplicationCursor("reader", 5))

    after, tasks, days = 0, set(), set()
    while after < store.position:
        rows, after = store.changes(after, "reader")
        tasks |= {row.run_id for row in rows.tasks}
        days |= {row.day for row in rows.usage}
    assert tasks == {f"t{number}" for number in range(8)}
    assert days == set(range(8))
    reopened = HistoryStore(db, "new", 0)
    assert reopened.id == "s"
    assert reopened.position == after
    assert reopened.cursors == {"m": ReplicationCursor("reader", 5)}


def test_a_full_store_gives_up_its_oldest_ended_tasks_and_an_old_day_expires(db: sqlite3.Connection) -> None:
    store = HistoryStore(db, "s", 0)
    tasks = (
        task(-1, day=2, ended_us=0),
        *(task(number, day=2, launched_us=2 * DAY_US + number) for number in range(2_000)),
    )
    store.merge([HistoryRows((task(-2), *tasks), (UsageHistory(1, "p", "r", "a"), UsageHistory(2, "p", "r", "a")))])
    max_bytes = store.size_bytes // 2
    while store.prune(2 * DAY_US, max_bytes):
        pass

    left = [row["task_id"] for row in read(db, "tasks")]
    assert left == [*(f"t{number}" for number in range(1_999, 2_000 - len(left), -1)), "t-1"]
    assert len(left) > 500
    assert store.size_bytes <= max_bytes
    assert [row["day"] for row in read(db, "usage")] == ["1970-01-03"]


def test_filters_periods_sums_and_pages(db: sqlite3.Connection) -> None:
    rows = (
        task(1),
        task(2, state="FAILED", role="r/x"),
        task(3, day=2, role="rx"),
        task(4, day=8, state="RUNNING", ended_us=0),
    )
    HistoryStore(db, "s", 0).merge([HistoryRows(rows)])

    def ids(**fields: Any) -> str:
        return " ".join(row["task_id"] for row in read(db, "tasks", limit=1, **fields))

    assert ids() == "t4 t3 t2 t1"
    assert ids(match={"role": "r", "state": "FAILED,RUNNING"}) == "t4 t2"
    assert ids(since_us=2 * DAY_US, until_us=3 * DAY_US) == "t3"
    assert ids(since_us=9 * DAY_US) == "t4"
    sums = [
        (row["day"], row["tasks"], row["failed"], row["cpu_hours"])
        for row in read(db, "tasks", group_by=("day",), limit=2)
    ]
    assert sums == [("1970-01-02", 2, 1, 1), ("1970-01-03", 1, 0, 0.5), ("1970-01-09", 1, 0, 12)]


@pytest.mark.parametrize(
    "fields",
    [
        {"match": {"1 OR 1": ""}},
        {"group_by": ("state",)},
        {"after": "[-1]"},
        {"after": "x"},
        {"match": {"role": "a," * MAX_FILTER_VALUES}},
    ],
)
def test_a_wrong_name_or_cursor_or_a_long_filter_is_refused(db: sqlite3.Connection, fields: dict[str, Any]) -> None:
    HistoryStore(db, "s", 0)

    with pytest.raises(InvalidInput):
        read(db, "usage", **fields)


@pytest.mark.parametrize("flood", ["frameworks", "usage"])
def test_a_full_store_without_ended_tasks_gives_up_other_rows(db: sqlite3.Connection, flood: str) -> None:
    store, long = HistoryStore(db, "s", 0), "x" * 400
    frameworks = tuple(FrameworkHistory(f"f{n}", outcome=long, ended_us=1) for n in range(250))
    usage = tuple(UsageHistory(2, "eve", f"{n}{long}", "a") for n in range(250))
    store.merge([HistoryRows(frameworks=frameworks) if flood == "frameworks" else HistoryRows(usage=usage)])
    max_bytes = store.size_bytes * 2 // 3
    while store.prune(0, max_bytes):
        pass

    assert store.size_bytes <= max_bytes


@pytest.mark.parametrize(("roles", "seen"), [(None, "abc"), ((), "a"), (("r",), "ab"), (("*",), "a")])
def test_a_command_is_shown_only_to_those_who_may_read_its_job(
    db: sqlite3.Connection, roles: tuple[str, ...] | None, seen: str
) -> None:
    owners = {"a": ("ann", "*"), "b": ("bob", "r/x"), "c": ("cat", "*")}
    rows = [task(ord(name), command=name, principal=owner, role=role) for name, (owner, role) in owners.items()]
    HistoryStore(db, "s", 0).merge([HistoryRows(tuple(rows))])
    request = ReadHistory(Address(""), QueryHistory(OperationId("q"), "tasks"), "ann", None, (), roles)

    found = sorted(json.loads(row)["command"] for row in answer(db, request, 9 * DAY_US)[0])
    assert len(found) == 3
    assert "".join(found) == seen


@pytest.mark.parametrize(
    ("table", "match"), [("tasks", {}), ("tasks", {"framework_id": "f"}), ("tasks", {"role": "r"}), ("frameworks", {})]
)
def test_a_row_costs_no_more_to_write_and_to_page_through_among_many(table: str, match: dict[str, str]) -> None:
    def steps_a_row(count: int) -> float:
        steps: list[None] = []
        with contextlib.closing(sqlite3.connect(":memory:", isolation_level=None)) as db:
            store = HistoryStore(db, "s", 0)
            db.set_progress_handler(lambda: steps.append(None), 100)
            for first in range(1, count, 50):
                tasks = tuple(task(n, launched_us=n, framework_id="f") for n in range(first, first + 50))
                frameworks = tuple(FrameworkHistory(row.run_id, submitted_us=row.launched_us) for row in tasks)
                store.merge([HistoryRows(tasks, frameworks=frameworks)])
            assert len(read(db, table, match=match, limit=10)) == count
        return len(steps) / count

    assert steps_a_row(800) < 1.1 * steps_a_row(100)
