"""A store that is not as it was left is refused, and says what of it is missing."""

import os
import shutil
from pathlib import Path

import pytest

from mesos_actor.protocol.errors import StorageError
from mesos_actor.protocol.messages.records import UserRecord
from mesos_actor.runtime.store import SqliteStore, mark_path


def kept(store: SqliteStore, *numbers: int) -> None:
    for number in numbers:
        store.apply([("agent", f"task/{number}", UserRecord(b"%d" % number))])
        store.commit()


def killed(store: SqliteStore, to: Path) -> Path:
    """What would be found had the process of `store` been killed now."""
    to.mkdir()
    for path in store.path.parent.glob(f"{store.path.name}*"):
        shutil.copy(path, to)
    return to / store.path.name


@pytest.fixture
def store(tmp_path: Path) -> SqliteStore:
    (tmp_path / "alive").mkdir()
    store = SqliteStore(tmp_path / "alive" / "state.db")
    kept(store, *range(9))
    return store


def test_a_log_that_lost_its_end_says_how_much_is_missing(store: SqliteStore, tmp_path: Path) -> None:
    path = killed(store, tmp_path / "cut")
    store.close()
    log = path.with_name("state.db-wal")
    whole = log.read_bytes()
    log.write_bytes(whole[: len(whole) // 2])

    for _ in range(2):  # nothing was changed by looking
        with pytest.raises(StorageError, match=r"state.db-wal, byte \d+: the last 6 of 10 transactions are missing"):
            SqliteStore(path)
    log.write_bytes(whole)
    again = SqliteStore(path)
    assert len(again.load("agent")) == 9
    again.close()


def test_a_log_that_is_gone_is_missed(store: SqliteStore, tmp_path: Path) -> None:
    path = killed(store, tmp_path / "gone")
    kept(store, 10)
    store.close()
    path.with_name("state.db-wal").unlink()

    with pytest.raises(StorageError, match=r"state\.db: "):
        SqliteStore(path)


@pytest.mark.parametrize("lost", [1, 2])
def test_an_outdated_copy_of_the_store_is_noticed(store: SqliteStore, lost: int) -> None:
    store.close()
    yesterday = store.path.read_bytes()
    store = SqliteStore(store.path)
    kept(store, *range(10, 10 + lost))
    store.close()
    store.path.write_bytes(yesterday)

    with pytest.raises(StorageError, match=f"the last {lost} of {10 + lost} transactions are missing"):
        SqliteStore(store.path)


def test_a_mark_that_is_behind_gone_or_damaged_does_no_harm(store: SqliteStore, tmp_path: Path) -> None:
    mark = mark_path(store.path)
    behind = mark.read_bytes()
    kept(store, 10)
    store.close()
    for content in (behind, b"", b"\0" * len(behind), behind[:-1] + b"?", None):
        mark.unlink() if content is None else mark.write_bytes(content)
        again = SqliteStore(store.path)
        assert len(again.load("agent")) == 10
        again.close()


def test_changed_and_missing_records_are_named(store: SqliteStore) -> None:
    store._database.execute("UPDATE kept SET record = x'00' WHERE key = 'task/3'")
    store._database.execute("DELETE FROM kept WHERE key = 'task/4'")

    with pytest.raises(StorageError, match="the records 'task/3', 'task/4' of 'agent' are not as they were written"):
        store.load("agent")
    store.close()
    with pytest.raises(StorageError, match="the records 'agent/task/3' are not as they were written"):
        SqliteStore(store.path)


def test_a_record_that_vanished_is_counted(store: SqliteStore) -> None:
    store._database.execute("DELETE FROM kept WHERE key = 'task/4'")
    store.close()

    with pytest.raises(StorageError, match="is damaged: 1 of its records are missing"):
        SqliteStore(store.path)


def test_a_former_record_in_the_place_of_a_newer_one_is_noticed(store: SqliteStore) -> None:
    former = store._database.execute("SELECT * FROM kept WHERE key = 'task/4'").fetchone()
    store.apply([("agent", "task/4", UserRecord(b"newer"))])
    store.commit()
    kept(store, 10)
    store._database.execute("REPLACE INTO kept VALUES (?, ?, ?, ?, ?)", former)
    store.close()

    with pytest.raises(StorageError, match="former records are in it again"):
        SqliteStore(store.path)


def test_the_byte_that_is_named_is_where_the_last_whole_transaction_ends(store: SqliteStore, tmp_path: Path) -> None:
    whole_bytes = store.path.with_name("state.db-wal").stat().st_size
    kept(store, 10)
    path = killed(store, tmp_path / "cut")
    store.close()
    os.truncate(path.with_name("state.db-wal"), whole_bytes + 100)

    with pytest.raises(StorageError, match=f"byte {whole_bytes}: the last 1 of 11 "):
        SqliteStore(path)


def test_of_many_damaged_records_the_first_are_named_and_the_rest_counted(store: SqliteStore) -> None:
    store._database.execute("UPDATE kept SET record = x'00' WHERE actor = 'agent'")

    with pytest.raises(StorageError, match="'task/3', 'task/4' and 4 more of 'agent'"):
        store.load("agent")
    store.close()
