"""What was committed is there; what cannot be kept says so, and what to do."""

import errno
import os
import sqlite3
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from mesos_actor.protocol.errors import DiskFull, LocalError, StorageError
from mesos_actor.protocol.messages.records import UserRecord
from mesos_actor.runtime.store import MAX_KEY_CHARS, MemoryStore, SqliteStore, Store, is_unused, mark_path

Open = Callable[[], Store]


@pytest.fixture(params=["memory", "sqlite"])
def reopen(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Open]:
    """Each call closes the store opened before and opens its disk again."""
    opened: list[Store] = []
    rows: dict[tuple[str, str], bytes] = {}

    def reopen() -> Store:
        if opened:
            opened.pop().close()
        opened.append(MemoryStore(rows) if request.param == "memory" else SqliteStore(tmp_path / "state.db"))
        return opened[0]

    yield reopen
    opened.pop().close()


def user(text: str) -> UserRecord:
    return UserRecord(text.encode())


def test_committed_records_come_back_by_key_and_actor(reopen: Open) -> None:
    store = reopen()
    store.apply([("framework", "user/b", user("2")), ("framework", "user/a", user("1")), ("agent", "x", user("3"))])
    store.commit()
    found = reopen()

    assert list(found.load("framework").items()) == [("user/a", user("1")), ("user/b", user("2"))]
    assert found.load("agent") == {"x": user("3")}
    assert found.load("master") == {}


def test_uncommitted_records_do_not_survive(reopen: Open) -> None:
    store = reopen()
    store.apply([("a", "k", user("old"))])
    store.commit()
    store.apply([("a", "k", None), ("a", "l", user("new"))])

    assert store.load("a") == {"l": user("new")}
    assert reopen().load("a") == {"k": user("old")}


def test_none_forgets_the_key(reopen: Open) -> None:
    store = reopen()
    store.apply([("a", "k", user("1")), ("a", "l", user("2"))])
    store.commit()
    store.apply([("a", "k", None), ("a", "never", None)])
    store.commit()

    assert reopen().load("a") == {"l": user("2")}


def test_the_last_write_of_a_turn_wins(reopen: Open) -> None:
    store = reopen()
    store.apply([("a", "k", user("1")), ("a", "k", None), ("a", "l", None)])
    store.apply([("a", "l", user("2"))])
    store.commit()

    assert reopen().load("a") == {"l": user("2")}


def test_a_bad_write_takes_none_of_its_batch(reopen: Open) -> None:
    store = reopen()

    with pytest.raises(LocalError, match="1 to 1024 characters"):
        store.apply([("a", "good", user("1")), ("a", "x" * (MAX_KEY_CHARS + 1), user("2"))])
    with pytest.raises(LocalError, match="'odd' of actor 'a'"):
        store.apply([("a", "good", user("1")), ("a", "odd", UserRecord(object()))])

    assert store.load("a") == {}


Step = tuple[str, str, bytes | None]


@pytest.mark.slow
@settings(deadline=None, max_examples=30, suppress_health_check=[HealthCheck.function_scoped_fixture])
@given(
    st.lists(
        st.lists(
            st.tuples(st.sampled_from("ab"), st.sampled_from("klm"), st.none() | st.binary(max_size=4)), max_size=5
        ),
        max_size=6,
    )
)
def test_both_stores_hold_the_same_after_any_turns(tmp_path: Path, turns: list[list[Step]]) -> None:
    path = tmp_path / os.urandom(8).hex()
    memory, disk = MemoryStore(), SqliteStore(path)
    for turn in turns:
        for store in (memory, disk):
            store.apply([(a, k, None if data is None else UserRecord(data)) for a, k, data in turn])
            store.commit()
    disk.close()
    disk = SqliteStore(path)

    assert {a: disk.load(a) for a in "ab"} == {a: memory.load(a) for a in "ab"}
    disk.close()


def test_a_second_process_is_refused_by_the_first_ones_pid(tmp_path: Path) -> None:
    store = SqliteStore(tmp_path / "state.db")

    with pytest.raises(StorageError, match=f"in use by process {os.getpid()}: two processes on one work directory"):
        SqliteStore(tmp_path / "state.db")
    store.close()
    SqliteStore(tmp_path / "state.db").close()


@pytest.mark.slow
def test_a_killed_process_leaves_its_commits_and_no_lock(tmp_path: Path) -> None:
    program = (
        "import os, pathlib, sys\n"
        "from mesos_actor.runtime.store import SqliteStore\n"
        "from mesos_actor.protocol.messages.records import UserRecord\n"
        "store = SqliteStore(pathlib.Path(sys.argv[1]))\n"
        "store.apply([('a', 'k', UserRecord(b'1'))]); store.commit()\n"
        "store.apply([('a', 'l', UserRecord(b'2'))])\n"
        "os.kill(os.getpid(), 9)\n"
    )
    ended = subprocess.run([sys.executable, "-c", program, str(tmp_path / "state.db")], check=False)
    store = SqliteStore(tmp_path / "state.db")

    assert ended.returncode == -9
    assert store.load("a") == {"k": UserRecord(b"1")}
    store.close()


@pytest.mark.parametrize("schema", [1, 7])
def test_another_schema_is_left_alone(tmp_path: Path, schema: int) -> None:
    SqliteStore(tmp_path / "state.db").close()
    with sqlite3.connect(tmp_path / "state.db") as database:
        database.execute(f"PRAGMA user_version = {schema}")
    database.close()

    with pytest.raises(StorageError, match=rf"another release \(schema {schema}, this one knows 2\)"):
        SqliteStore(tmp_path / "state.db")


def test_a_record_of_a_newer_release_stops_the_reader(tmp_path: Path) -> None:
    store = SqliteStore(tmp_path / "state.db")
    store._open["a", "k"] = b"\x81\xa1t\xa9FutureOne"
    store.commit()
    store.close()
    store = SqliteStore(tmp_path / "state.db")

    with pytest.raises(StorageError):
        store.load("a")
    store.close()


def test_another_programs_database_is_left_alone(tmp_path: Path) -> None:
    with sqlite3.connect(tmp_path / "state.db") as database:
        database.execute("CREATE TABLE mail (body)")
    database.close()

    with pytest.raises(StorageError, match="database of another program"):
        SqliteStore(tmp_path / "state.db")


@pytest.mark.parametrize("damage", ["not a database", "torn page"])
def test_a_damaged_file_says_what_to_do(tmp_path: Path, damage: str) -> None:
    path = tmp_path / "state.db"
    store = SqliteStore(path)
    store.apply([("a", f"k{n}", UserRecord(bytes(1000))) for n in range(200)])
    store.commit()
    store.close()
    data = bytearray(path.read_bytes())
    if damage == "not a database":
        data[:100] = b"?" * 100
    else:
        data[8192:12288] = b"\xff" * 4096
    path.write_bytes(data)

    with pytest.raises(
        StorageError, match=r"is damaged .*restore it from a backup, or start with empty state: move away this file"
    ):
        SqliteStore(path)
    path.unlink()
    with pytest.raises(StorageError, match=r"is gone or empty, and 2 transactions were safe in it"):
        SqliteStore(path)
    mark_path(path).unlink()
    SqliteStore(path).close()


def limit_pages(store: SqliteStore, more: int) -> None:
    """Let the file grow by so many pages only: SQLite's own way to SQLITE_FULL."""
    pages = store._database.execute("PRAGMA page_count").fetchone()[0]
    store._database.execute(f"PRAGMA max_page_count = {pages + more}")


def test_what_a_full_disk_refused_is_kept_when_there_is_space(tmp_path: Path) -> None:
    store = SqliteStore(tmp_path / "state.db")
    store.apply([("a", "k", user("1"))])
    store.commit()
    limit_pages(store, 0)
    store.apply([("a", "big", UserRecord(bytes(100_000)))])

    for _ in range(2):
        with pytest.raises(DiskFull, match="the disk is full; free some space"):
            store.commit()
        store.apply([("a", "k", user("2"))])
    limit_pages(store, 100)
    store.commit()
    store.close()
    again = SqliteStore(tmp_path / "state.db")

    assert again.load("a") == {"k": user("2"), "big": UserRecord(bytes(100_000))}
    again.close()


def refuse_writers(monkeypatch: pytest.MonkeyPatch, store: SqliteStore | None = None) -> None:
    """Files can only be read, as on a file system that Linux has made read-only after an error."""
    really = os.open

    def read_only(path: Any, flags: int, *args: Any, **kwargs: Any) -> int:
        if flags & (os.O_WRONLY | os.O_RDWR):
            raise OSError(errno.EROFS, os.strerror(errno.EROFS), path)
        return really(path, flags, *args, **kwargs)

    monkeypatch.setattr(os, "open", read_only)
    if store is not None:
        store._database.execute("PRAGMA query_only = ON")


def test_what_a_read_only_disk_refused_is_kept_when_it_may_be_written(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    store = SqliteStore(tmp_path / "state.db")
    store.apply([("a", "k", user("1"))])
    refuse_writers(monkeypatch, store)
    for _ in range(2):
        with pytest.raises(DiskFull, match="the file system is read-only; look for its error"):
            store.commit()
    monkeypatch.undo()
    store._database.execute("PRAGMA query_only = OFF")
    store.commit()
    store.close()
    refuse_writers(monkeypatch)
    with pytest.raises(DiskFull, match="the file system is read-only"):
        SqliteStore(tmp_path / "state.db")
    monkeypatch.undo()
    again = SqliteStore(tmp_path / "state.db")

    assert again.load("a") == {"k": user("1")}
    again.close()


def test_a_full_disk_is_given_space_from_the_reserve(tmp_path: Path) -> None:
    given = []

    def make_space() -> bool:
        given.append(1)
        limit_pages(store, 100)
        return True

    store = SqliteStore(tmp_path / "state.db", make_space)
    limit_pages(store, 0)
    store.apply([("a", "big", UserRecord(bytes(100_000)))])
    store.commit()

    assert len(given) == 1
    assert list(store.load("a")) == ["big"]
    store.close()


def test_a_disk_that_the_reserve_does_not_help_is_only_full(tmp_path: Path) -> None:
    store = SqliteStore(tmp_path / "state.db", make_space=lambda: True)
    limit_pages(store, 0)
    store.apply([("a", "big", UserRecord(bytes(100_000)))])

    with pytest.raises(DiskFull):
        store.commit()
    limit_pages(store, 100)
    store.commit()

    assert store.get("a", "big") is not None
    store.close()


def test_after_a_failure_of_the_commit_itself_the_store_takes_no_other(tmp_path: Path) -> None:
    store = SqliteStore(tmp_path / "state.db")
    store._database.set_authorizer(
        lambda _, word, *_rest: sqlite3.SQLITE_DENY if word == "COMMIT" else sqlite3.SQLITE_OK
    )
    store.apply([("a", "k", user("1"))])

    for _ in range(2):
        with pytest.raises(StorageError, match="not authorized"):
            store.commit()
        store._database.set_authorizer(None)
    store.close()


def test_a_place_that_cannot_be_written_is_named(tmp_path: Path) -> None:
    (tmp_path / "file").write_text("")

    with pytest.raises(StorageError, match="cannot be opened"):
        SqliteStore(tmp_path / "file" / "state.db")


def test_a_file_that_cannot_be_read_is_not_taken_for_an_unused_store(tmp_path: Path) -> None:
    path = tmp_path / "state.db"
    SqliteStore(path).close()
    assert is_unused(path)

    path.write_bytes(b"damaged" * 1_000)
    assert not is_unused(path)
