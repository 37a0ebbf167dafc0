"""The directory of a detached scheduler: what may go wrong with it, and who may touch it when."""

from __future__ import annotations

import fcntl
import json
from pathlib import Path

import pytest

from mesos_actor.apps.cli.submission import batches, detached
from mesos_actor.protocol.errors import InvalidInput, StorageError, Unavailable
from mesos_actor.runtime.connection import Connection

WANTED = {"kind": "batch", "spec": {}, "masters": "a:1", "key_dir": "", "insecure": False}


@pytest.fixture
def home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    return tmp_path / "mesos-actor" / "schedulers"


@pytest.fixture
def submitted(home: Path) -> Path:
    """What a scheduler that a master took in as `f-0001` has left behind."""
    directory = home / "20260101-000000-abcd"
    directory.mkdir(parents=True)
    (directory / "spec.json").write_text(json.dumps(WANTED))
    (directory / "ready.json").write_text('{"framework_id": "f-0001"}')
    (home / "f-0001").symlink_to(directory.name)
    return directory


def test_a_state_directory_that_cannot_be_made_is_named(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "file").touch()
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "file"))

    with pytest.raises(StorageError, match=rf"{tmp_path}/file.*: Not a directory; .*XDG_STATE_HOME"):
        detached.start({}, {}, "", "", False, 1.0)


@pytest.mark.parametrize("name", ["spec.json.partial", "scheduler.log"])
def test_a_file_that_cannot_be_written_is_named(submitted: Path, name: str) -> None:
    (submitted / name).mkdir()

    with pytest.raises(StorageError, match=rf"{submitted / name}: Is a directory; .*XDG_STATE_HOME"):
        batches.resume(Connection("", "", False, 1.0), "f-0001", is_local=True)


def test_no_changed_byte_changes_what_is_run(submitted: Path) -> None:
    detached._write(submitted, WANTED)
    path = submitted / "spec.json"
    whole = path.read_bytes()
    assert detached.read_wanted(submitted) == WANTED
    for at in range(len(whole)):
        for bit in range(7):
            path.write_bytes(whole[:at] + bytes([whole[at] ^ 1 << bit]) + whole[at + 1 :])
            try:
                assert detached.read_wanted(submitted) == WANTED
            except StorageError as error:
                assert "spec.json: is damaged" in str(error)


@pytest.mark.parametrize("content", ["", "{", "[]", "{}"])
def test_a_damaged_description_is_named(submitted: Path, content: str) -> None:
    (submitted / "spec.json").write_text(content)

    with pytest.raises(StorageError, match=r"spec\.json: is damaged"):
        batches.resume(Connection("", "", False, 1.0), "f-0001", is_local=True)


def test_what_runs_is_not_resumed_and_not_touched(submitted: Path) -> None:
    before = {path.name: path.read_bytes() for path in submitted.iterdir()}
    with open(submitted / detached.STORE_LOCK, "w+b") as lock:
        lock.write(b"4711\n")
        lock.flush()
        fcntl.flock(lock, fcntl.LOCK_EX)
        with pytest.raises(InvalidInput, match="--resume f-0001: its scheduler runs already, as process 4711"):
            batches.resume(Connection("b:2", "", False, 1.0), "f-0001", is_local=True)

    assert before.items() <= {path.name: path.read_bytes() for path in submitted.iterdir()}.items()


def test_two_who_resume_it_at_once_wait_for_each_other(submitted: Path) -> None:
    with open(submitted / "resume.lock", "w+b") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        with pytest.raises(Unavailable, match=r"another `submit --resume f-0001` has not ended within 0\.1 s"):
            batches.resume(Connection("", "", False, 0.1), "f-0001", is_local=True)

    assert json.loads((submitted / "spec.json").read_text()) == WANTED
