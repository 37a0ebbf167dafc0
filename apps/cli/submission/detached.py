"""Local schedulers: one process per batch, on the host that submitted it.

A batch has a local scheduler if it saves output to this host, or with `submit --local`. Earlier releases ran all
batches and services this way; `submit --resume` moves those into the cluster (batches.py).

Each scheduler has a directory under the user's state directory:

    spec.json       what to run: kind, spec, masters, key directory
    framework.db    the framework's persisted state (framework id, finished instances, desired service)
    ready.json      the framework's id, once it has registered
    scheduler.log   its log
    outcome         how it ended, once it has
    resume.lock     held while the scheduler is resumed or its batch is resubmitted
    successor       the id of the batch that `submit --again` created from the unfinished part
    <framework id>  beside the directory: a link to it, for lookup by id
"""

from __future__ import annotations

import contextlib
import fcntl
import json
import os
import subprocess
import sys
import time
import zlib
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from ....actors.framework_parts.driver import USER_KEY
from ....protocol.errors import InvalidInput, MesosActorError, NotFound, StorageError, Unavailable
from ....protocol.ids import id_error
from ....protocol.messages.records import UserRecord
from ....runtime.file_names import naming
from ....runtime.session import STATE_FILE
from ....runtime.store import SqliteStore

LOOK_AGAIN_S = 0.02
END_WITHIN_S = 5.0
"""Grace period before a scheduler that failed to register is killed."""
OUTCOME_FILE = "outcome"
STORE_LOCK = "framework.db.lock"
"""Locked by a scheduler as long as it runs (see runtime/store.py); holds its process id."""


def home() -> Path:
    """Return the directory of this user's schedulers."""
    state = os.environ.get("XDG_STATE_HOME") or str(Path.home() / ".local" / "state")
    return Path(state) / "mesos-actor" / "schedulers"


def start(spec: Any, labels: dict[str, str], masters: str, key_dir: str, insecure: bool, timeout_s: float) -> str:
    """Start a scheduler for `spec` and return its framework id. If it does not register in time, terminate it and raise
    Unavailable."""
    directory = home() / f"{time.strftime('%Y%m%d-%H%M%S')}-{os.urandom(4).hex()}"
    wanted = {"kind": "batch", "spec": spec, "masters": masters, "key_dir": key_dir, "insecure": insecure}
    with disk_errors():
        directory.mkdir(parents=True, mode=0o700)
        _write(directory, wanted | {"labels": labels})
    return _launch(directory, timeout_s)


@contextlib.contextmanager
def stopped(
    directory: Path, framework_id: str, masters: str, key_dir: str, insecure: bool, timeout_s: float
) -> Iterator[dict[str, Any]]:
    """Lock the directory of a stopped scheduler and yield its spec.json, in which the given options replace the
    original ones. Raises InvalidInput if the scheduler runs or has finished, Unavailable, StorageError."""
    with locked(directory / "resume.lock", timeout_s, f"another `submit --resume {framework_id}`"), disk_errors():
        if holder := _running(directory):
            raise InvalidInput(
                f"--resume {framework_id}: its scheduler runs already, as process {holder} on this host; "
                f"to move it into the cluster, first stop it with: kill {holder}"
            )
        ended = directory / OUTCOME_FILE
        if ended.exists() and (outcome := ended.read_text()):
            raise InvalidInput(f"--resume {framework_id}: it has ended: {outcome}; submit it again as a new one")
        wanted = read_wanted(directory)
        for name, value in (("masters", masters), ("key_dir", key_dir), ("insecure", insecure)):
            wanted[name] = value or wanted[name]
        yield wanted


def restart(directory: Path, wanted: dict[str, Any], timeout_s: float) -> str:
    """Start a scheduler again, within `stopped`, and return its framework id. Raises Unavailable."""
    _write(directory, wanted)
    (directory / "ready.json").unlink(missing_ok=True)
    return _launch(directory, timeout_s)


def submitted(framework_id: str, option: str) -> Path:
    """The directory of the scheduler that was started here for `framework_id`. Raises NotFound."""
    link = home() / framework_id
    with disk_errors():
        if id_error(framework_id) or not (link / "spec.json").is_file():
            raise NotFound(f"{option} {framework_id}: nothing with this id was submitted from here ({home()})")
        return link.resolve()


def kept_by(directory: Path) -> dict[str, bytes]:
    """Return the persisted state of a stopped scheduler. Raises StorageError if it runs or the state is corrupt."""
    store = SqliteStore(directory / STATE_FILE)
    try:
        records = store.load("framework")
    finally:
        store.close()
    return {key.removeprefix(USER_KEY): one.data for key, one in records.items() if isinstance(one, UserRecord)}


def process_of(framework_id: str) -> str:
    """Return the pid of the framework's scheduler if this user started it here and it runs, otherwise empty."""
    directory = home() / framework_id
    try:
        return "" if id_error(framework_id) or not directory.is_dir() else _running(directory.resolve())
    except OSError:
        return ""  # unreadable or owned by another user: treat it as unknown


def _launch(directory: Path, timeout_s: float) -> str:
    with disk_errors(), open(directory / "scheduler.log", "ab") as log:
        process = subprocess.Popen(
            [sys.executable, "-m", "mesos_actor.apps.cli.scheduler", str(directory)],
            stdin=subprocess.DEVNULL,
            stdout=log,
            stderr=log,
            start_new_session=True,
        )
    try:
        framework_id = _taken_in(directory, process, time.monotonic() + timeout_s)
    except BaseException:
        # After a timeout or Ctrl-C the user has no id with which to find the scheduler.
        _end(process)
        raise
    if not framework_id:
        _end(process)
        raise Unavailable(f"no master took the framework in within {timeout_s:g} s: {_last_line(directory)}")
    with disk_errors():
        _link(directory, framework_id)
    return framework_id


def _taken_in(directory: Path, process: subprocess.Popen[bytes], deadline: float) -> str:
    """Wait for registration and return the framework id, or an empty string at `deadline`."""
    ready = directory / "ready.json"
    while time.monotonic() < deadline:
        # Poll first: a process that registered and then exited has already written the ready file.
        ended = process.poll() is not None
        if ready.is_file():
            return str(json.loads(ready.read_text())["framework_id"])
        if ended:
            raise MesosActorError(f"the scheduler ended at once: {_last_line(directory)}")
        time.sleep(LOOK_AGAIN_S)
    return ""


def _end(process: subprocess.Popen[bytes]) -> None:
    process.terminate()
    try:
        process.wait(END_WITHIN_S)
    except subprocess.TimeoutExpired:
        process.kill()


def _link(directory: Path, framework_id: str) -> None:
    link = directory.parent / framework_id
    if not link.exists():
        link.symlink_to(directory.name)


def _last_line(directory: Path) -> str:
    lines = (directory / "scheduler.log").read_text(errors="replace").strip().splitlines()
    lines = [line for line in lines if " repeated event=" not in line]  # such a summary has no cause
    return lines[-1] if lines else f"see {directory / 'scheduler.log'}"


# -- the directory ----------------------------------------------------------------------------------------------------


@contextlib.contextmanager
def disk_errors() -> Iterator[None]:
    """Convert disk errors to a StorageError that names the path and the fix."""
    try:
        yield
    except OSError as error:
        raise StorageError(
            f"{error.filename or home()}: {error.strerror or error}; schedulers are kept in {home()}: make that usable "
            "for this user, or name another place with XDG_STATE_HOME"
        ) from None


def _write(directory: Path, wanted: dict[str, Any]) -> None:
    """Write spec.json atomically."""
    partial = directory / "spec.json.partial"
    with naming(str(partial)):
        partial.write_text(json.dumps(wanted | {"checksum": _checksum(wanted)}))
    partial.replace(directory / "spec.json")


def _checksum(wanted: dict[str, Any]) -> int:
    return zlib.crc32(json.dumps(wanted, sort_keys=True).encode())


def read_wanted(directory: Path) -> dict[str, Any]:
    """Read spec.json: kind, spec, masters, key_dir, insecure. Raises StorageError if it is corrupt."""
    path = directory / "spec.json"
    try:
        wanted = json.loads(path.read_text())
    except ValueError:
        wanted = None
    if isinstance(wanted, dict):
        checksum = wanted.pop("checksum", None)  # older releases wrote none
        if wanted.keys() - {"labels"} == {"kind", "spec", "masters", "key_dir", "insecure"} and checksum in (
            None,
            _checksum(wanted),
        ):
            return wanted
    raise StorageError(f"{path}: is damaged; submit the batch or service again from its own file")


def _running(directory: Path) -> str:
    """The process id of the scheduler that uses `directory`; empty when none runs."""
    try:
        with open(directory / STORE_LOCK, "rb") as file:
            # Only test the lock: take it shared and release it at once.
            fcntl.flock(file, fcntl.LOCK_SH | fcntl.LOCK_NB)
    except FileNotFoundError:
        return ""
    except BlockingIOError:
        return (directory / STORE_LOCK).read_text(errors="replace").strip() or "unknown"
    return ""


@contextlib.contextmanager
def locked(path: Path, timeout_s: float, who: str) -> Iterator[None]:
    """Hold the lock file `path`. Raises Unavailable, naming `who` holds it, when it is not free within `timeout_s`."""
    deadline = time.monotonic() + timeout_s
    with disk_errors():
        descriptor = os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
    try:
        while True:
            try:
                fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
                break
            except BlockingIOError:
                if time.monotonic() > deadline:
                    raise Unavailable(
                        f"{who} has not ended within {timeout_s:g} s; try again when it has ({path})"
                    ) from None
            time.sleep(LOOK_AGAIN_S)
        yield
    finally:
        os.close(descriptor)
