"""The history's SQL for ended jobs, and their rows."""

import asyncio
import contextlib
import hashlib
import random
import sqlite3
from collections.abc import Iterator
from pathlib import Path

import pytest
from msgspec.structs import replace

from mesos_actor.features.history.common_words import COMMON_WORDS
from mesos_actor.features.history.job_filter import is_wanted, position_of
from mesos_actor.features.history.job_rows import to_record, to_row
from mesos_actor.features.history.shell.database import FileDatabase
from mesos_actor.features.history.shell.ended_jobs import find_jobs
from mesos_actor.features.history.shell.store import PAGE_BYTES, HistoryStore
from mesos_actor.features.jobs.hosting.log import chunks_of
from mesos_actor.features.jobs.summary import AGAIN_LABEL, CRON_LABEL
from mesos_actor.protocol.ids import Address, FrameworkId, OperationId, Principal, Role
from mesos_actor.protocol.messages.ended_jobs import FindJobs, JobFilter
from mesos_actor.protocol.messages.history import FrameworkHistory, HistoryRows, TaskHistory
from mesos_actor.protocol.messages.jobs import StoredJob
from mesos_actor.protocol.messages.questions import Query
from mesos_actor.protocol.messages.registry import FrameworkRecord
from mesos_actor.protocol.messages.values import FrameworkInfo
from mesos_actor.protocol.task_state import ENDED_JOB_STATES

OUTCOMES = ("finished", "failed: x", "cancelled by ann", "", "removed", "skipped: y", "timed out")


@pytest.fixture
def db() -> Iterator[sqlite3.Connection]:
    with contextlib.closing(sqlite3.connect(":memory:", isolation_level=None)) as connection:
        yield connection


def draw_record(rng: random.Random, number: int) -> FrameworkRecord:
    info = FrameworkInfo(
        name=rng.choice("ab"),
        roles=(Role(rng.choice(("ads", "ads/x", "adsx", "*"))),),
        labels=rng.choice(({}, {}, {CRON_LABEL: "c"}, {AGAIN_LABEL: "r"})),
        principal=Principal(rng.choice(("ann", "bob"))),
    )
    name = FrameworkId(f"c-{number:04}-f")
    return FrameworkRecord(name, info, removed=True, since_us=rng.randint(1, 30), outcome=rng.choice(OUTCOMES))


def draw_filter(rng: random.Random) -> JobFilter:
    keys: tuple[dict[str, object], ...] = (
        {},
        {},
        {"name": "a"},
        {"cron_ids": ("c",)},
        {"reruns_of": ("r",)},
        {"numbers": (3, 5, 8, 999)},
    )
    wanted = JobFilter(
        owner=rng.choice(("", "", "bob")),
        state=rng.choice(("", "", *ENDED_JOB_STATES)),
        since_us=rng.choice((0, 10)),
        until_us=rng.choice((0, 20)),
        limit=rng.choice((1, 7)),
    )
    return replace(wanted, **rng.choice(keys))


def test_the_pages_of_the_database_are_what_the_filter_selects_in_memory(db: sqlite3.Connection) -> None:
    rng = random.Random(0)
    records = sorted((draw_record(rng, number) for number in range(150)), key=position_of, reverse=True)
    HistoryStore(db, "s", 0).merge([HistoryRows(frameworks=tuple(map(to_row, records)))])

    for _ in range(100):
        wanted = draw_filter(rng)
        top_roles = rng.choice((None, ("ads",)))
        expected = [record for record in records if is_wanted(wanted, record)]
        if top_roles:
            expected = [job for job in expected if job.info.principal == "ann" or job.info.roles[0] in ("ads", "ads/x")]

        query = Query(OperationId("q"), "")
        request = FindJobs(client=Address(""), principal="ann", query=query, wanted=wanted, top_roles=top_roles)
        page = find_jobs(db, request)
        found = list(page.records)
        while page.has_more:
            page = find_jobs(db, replace(request, wanted=replace(wanted, before=position_of(found[-1]))))
            found += page.records
        assert found == expected, wanted


def test_the_dictionary_of_stored_rows_never_changes() -> None:
    assert hashlib.sha256(COMMON_WORDS).hexdigest()[:16] == "6229e41ae5272253"


@pytest.mark.parametrize("submitted", [b"", b'"data"', b'{"kind":"batch","spec":{"files":["data",{"data":1}]}}'])
@pytest.mark.parametrize("log", [(), (b"",), (b"\x03junk",)])
def test_a_malformed_log_costs_a_job_only_its_definition(submitted: bytes, log: tuple[bytes, ...]) -> None:
    chunks = (*chunks_of({"submission": submitted}), *log)
    record = draw_record(random.Random(0), 1)
    row = to_row(replace(record, job=StoredJob("batch", "", 1, chunks, len(chunks))))

    assert replace(to_record(row, with_log=True), job=None) == record


@pytest.mark.parametrize("order", [1, -1])
def test_a_job_that_ends_again_after_a_restore_has_the_later_outcome(db: sqlite3.Connection, order: int) -> None:
    first = FrameworkHistory("f", outcome="finished", submitted_us=1, ended_us=2, record=b"first")
    second = FrameworkHistory("f", outcome="failed", ended_us=3, record=b"2")
    store = HistoryStore(db, "s", 0)
    store.merge([HistoryRows(frameworks=(first, second)[::order])])

    assert store.changes(0)[0].frameworks == (replace(second, submitted_us=1),)


def test_large_records_are_replicated_in_pages_that_fit_a_message(db: sqlite3.Connection) -> None:
    jobs = tuple(FrameworkHistory(f"f{number}", ended_us=1, record=bytes(1 << 20)) for number in range(6))
    store = HistoryStore(db, "s", 0)
    store.merge([HistoryRows(frameworks=jobs)])

    first, position = store.changes(0)
    assert sum(len(job.record) for job in first.frameworks) <= PAGE_BYTES
    assert first.frameworks + store.changes(position)[0].frameworks == jobs


def test_a_full_history_drops_the_tasks_and_jobs_that_ended_first(db: sqlite3.Connection) -> None:
    ends = range(1, 900)
    tasks = tuple(TaskHistory(f"t{end}", "a", launched_us=1_000 - end, ended_us=1_000 + end) for end in ends)
    jobs = tuple(FrameworkHistory(f"c-{end}", submitted_us=1_000 - end, ended_us=1_000 + end) for end in ends)
    store = HistoryStore(db, "s", 0)
    store.merge([HistoryRows(tasks, frameworks=jobs)])
    max_bytes = store.size_bytes * 2 // 3
    while store.prune(0, max_bytes):
        pass

    left, _ = store.changes(0)
    (horizon,) = left.horizons
    assert left.frameworks == jobs[horizon.number :] != ()
    assert left.tasks in (tasks[horizon.number :], tasks[horizon.number + 1 :])


def test_an_interrupt_ends_the_running_query_and_not_the_next(tmp_path: Path) -> None:
    counting = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT 300000) SELECT count(*) FROM n"

    async def ask_twice() -> list[str]:
        database = FileDatabase(tmp_path / "history.db", lambda: 0)
        answers = asyncio.Queue[str]()
        interrupts = [database.interrupt]

        def count() -> str:
            if interrupts:
                interrupts.pop()()
            try:
                return str(database.connect(reading=True).execute(counting).fetchone()[0])
            except sqlite3.Error as error:
                return str(error)

        found = []
        for _ in range(2):
            database.run(reading=True, work=count, then=answers.put_nowait)
            found.append(await answers.get())
        database.close()
        return found

    assert asyncio.run(ask_twice()) == ["interrupted", "300000"]
