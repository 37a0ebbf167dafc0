"""An agent whose records are damaged says what still runs, and begins anew only when it is told to."""

import os
from pathlib import Path
from typing import Any

import pytest

from mesos_actor.apps.daemon.agent_assembly import open_agents_store, replaced_store
from mesos_actor.isolation.launcher.exit_log import ExitLog
from mesos_actor.isolation.launcher.process_tree import boot_id
from mesos_actor.isolation.launcher.wire import LOG_NAME
from mesos_actor.protocol.errors import ConfigError, StorageError
from mesos_actor.protocol.messages.records import UserRecord
from mesos_actor.runtime.store import SqliteStore


@pytest.fixture
def damaged(tmp_path: Path) -> Path:
    path = tmp_path / "state.sqlite3"
    store = SqliteStore(path)
    store.apply([("agent", "identity", UserRecord(b"me"))])
    store.commit()
    store.close()
    path.write_bytes(path.read_bytes().replace(b"me", b"it"))
    return path


def test_running_containers_are_named(damaged: Path, tmp_path: Path) -> None:
    with pytest.raises(StorageError, match=r"agent/identity.* --as agent --replace` does; its launcher runs nothing"):
        open_agents_store(damaged, tmp_path)
    descriptor = os.open(tmp_path, os.O_RDONLY)
    log = ExitLog(descriptor, LOG_NAME)
    records: list[list[Any]] = [["boot", "before"], ["intent", "old", ""], ["boot", boot_id()], ["intent", "ended", ""]]
    records += [["exited", "ended", 0, False, ""], ["intent", "sleep.0123", "/x"], ["started", "sleep.0123", 7, 1, 2]]
    for record in records:
        log.add(record)
    log.flush()
    log.close()
    os.close(descriptor)

    with pytest.raises(StorageError, match=r"its launcher still runs sleep\.0123$"):
        open_agents_store(damaged, tmp_path)


def test_a_damaged_store_is_kept_aside_and_a_new_one_begun(damaged: Path, tmp_path: Path) -> None:
    before = damaged.read_bytes()
    store = replaced_store(damaged)

    assert store.is_empty()
    store.close()
    assert [path.read_bytes() for path in tmp_path.glob("state.sqlite3.damaged-*")] == [before]
    replaced_store(damaged).close()  # asked for again before anything was kept


def test_a_sound_store_is_not_replaced(tmp_path: Path) -> None:
    store = SqliteStore(tmp_path / "state.sqlite3")
    with pytest.raises(StorageError, match="in use by process"):
        replaced_store(tmp_path / "state.sqlite3")
    store.apply([("agent", "identity", UserRecord(b"me"))])
    store.commit()
    store.close()

    with pytest.raises(ConfigError, match=r"are sound; leave out --replace"):
        replaced_store(tmp_path / "state.sqlite3")
    store = SqliteStore(tmp_path / "state.sqlite3")
    assert store.load("agent") == {"identity": UserRecord(b"me")}
    store.close()
