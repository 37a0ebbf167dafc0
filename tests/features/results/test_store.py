"""The bounds of a master's saved results."""

import sqlite3
from collections.abc import Iterator
from contextlib import closing

import pytest

from mesos_actor.features.results.shell.store import DISK_FULL, FULL, RESERVED_US, TEAM_FULL, ResultStore
from mesos_actor.protocol.ids import AgentId, ContainerId
from tests.features.results.small_store import JOB, has, save


@pytest.fixture
def db() -> Iterator[sqlite3.Connection]:
    with closing(sqlite3.connect(":memory:", isolation_level=None)) as connection:
        yield connection


def test_the_oldest_logs_make_space_and_files_only_expire(db: sqlite3.Connection) -> None:
    store = ResultStore(db)
    for now_us, name in enumerate(["a", "log1", "log2", "b", "c"]):
        assert not save(store, name, now_us=now_us)
    assert has(store, "log2") and not has(store, "log1")

    store = ResultStore(db)
    assert [save(store, name, now_us=9).partition(":")[0] for name in "dec"] == ["", FULL, ""]
    store.prune(before_us=9, now_us=10)
    assert has(store, "a") and [job.tasks for job in store.find_old_jobs(before_us=9)] == [2]

    store.mark_fetched(JOB, [ContainerId("a"), ContainerId("c")])
    store.prune(before_us=9, now_us=10)
    assert not save(store, "e") and not has(store, "a") and has(store, "b") and has(store, "c")


def test_files_that_wait_for_no_fetch_expire_and_a_deleted_job_frees_its_space(db: sqlite3.Connection) -> None:
    store = ResultStore(db)
    save(store, "leftover", may_expire=True)
    save(store, "declared")
    store.prune(before_us=1, now_us=2)
    assert not has(store, "leftover") and has(store, "declared")

    store.delete_job(JOB, now_us=2)
    assert not store.find_job(JOB) and not any(save(store, name) for name in "abcd")


def test_a_sandbox_is_refused_by_its_announced_size_before_anything_goes(db: sqlite3.Connection) -> None:
    store = ResultStore(db)
    save(store, "log")

    refusal = save(store, "large", announced_bytes=30_000, spare_bytes=15_000)

    assert refusal == f"{DISK_FULL}: 29.3 KiB are needed, and 22.2 KiB are available"
    assert has(store, "log") and not has(store, "large")


def test_two_sandboxes_that_fit_only_alone_do_not_block_each_other_half_way(db: sqlite3.Connection) -> None:
    store = ResultStore(db)

    assert not save(store, "first", announced_bytes=30_000)
    assert save(store, "second", announced_bytes=30_000).startswith(FULL)
    assert not save(store, "second", announced_bytes=30_000, now_us=RESERVED_US)


def test_a_team_gets_half_and_a_file_that_cannot_fit_nothing(db: sqlite3.Connection) -> None:
    store = ResultStore(db)
    assert save(store, "huge", size_bytes=50_000) == f"{FULL}: 49.1 KiB are needed, and 42.2 KiB are available"
    assert [save(store, name, "ads").partition(":")[0] for name in "abc"] == ["", "", TEAM_FULL]
    assert not save(store, "d", "ml")


def test_neither_a_missing_piece_nor_another_agents_is_an_answer(db: sqlite3.Connection) -> None:
    store = ResultStore(db)
    save(store, "half", size_bytes=20_000)

    assert has(store, "half", 9_999) and not has(store, "half", 10_000)
    assert not has(store, "half", agent_id=AgentId("other"))


def test_a_teams_leftovers_leave_space_for_its_output_files(db):
    store = ResultStore(db)
    assert [save(store, name, "ads", is_leftover=True).partition(":")[0] for name in "ab"] == ["", TEAM_FULL]
    assert not save(store, "output", "ads")
