"""Fetches large calls and the submitter's modules from the framework into a worker's sandbox."""

from __future__ import annotations

import shutil
import zipfile
from collections.abc import Callable
from pathlib import Path
from typing import BinaryIO

import msgspec

from ....actors.executor import Executor
from ....protocol.ids import TaskId
from .wire import CALLS, MODULES, CallData, Piece, Wanted

AHEAD_BYTES = 4 << 20
"""Bytes requested at a time. More is requested when half has arrived."""
ASK_AGAIN_S = 5.0
FETCH = "fetch/"
"""Prefix of the timer for a request's timeout; the task id follows."""

Ready = Callable[[TaskId, str], None]
"""Called with `(task_id, error)` when all files have arrived or the fetch has failed."""


class _Fetch:
    """The transfer of one file of a call. `asked_bytes` is the end of the range requested so far."""

    __slots__ = ("asked_bytes", "file", "path", "size_bytes", "taken_bytes", "what")

    def __init__(self, what: str, size_bytes: int, path: Path) -> None:
        self.what = what
        self.size_bytes = size_bytes
        self.path = path
        self.file: BinaryIO = path.open("wb")
        self.asked_bytes = 0
        self.taken_bytes = 0


class CallFiles:
    """Fetches files for the worker `executor`, which forwards its callbacks here. Retries without limit: if the
    submitter is gone, the call ends with its framework."""

    def __init__(self, executor: Executor, sandbox: Path, ready: Ready) -> None:
        self._executor = executor
        self._sandbox = sandbox
        self._ready = ready
        self._fetches: dict[TaskId, _Fetch] = {}

    def want(self, task_id: TaskId, call: CallData) -> None:
        """Call `ready` once this call's files are available, which may be immediately."""
        try:
            if call.modules and not modules_path(self._sandbox, call).exists():
                fetch = _Fetch(MODULES, call.modules_bytes, self._sandbox / MODULES / f"{task_id}.zip")
            elif call.size_bytes and not call_path(self._sandbox, task_id).exists():
                fetch = _Fetch(CALLS, call.size_bytes, self._sandbox / CALLS / f"{task_id}.part")
            else:
                self._ready(task_id, "")
                return
        except OSError as error:
            self._ready(task_id, f"the call's files cannot be written: {error}")
            return
        self._fetches[task_id] = fetch
        self._ask(task_id, fetch)

    def _ask(self, task_id: TaskId, fetch: _Fetch) -> None:
        end = min(fetch.size_bytes, fetch.taken_bytes + AHEAD_BYTES)
        self._executor.message(msgspec.msgpack.encode(Wanted(task_id, fetch.what, fetch.asked_bytes, end)))
        fetch.asked_bytes = end
        self._executor.set_timer(FETCH + task_id, ASK_AGAIN_S)

    def on_piece(self, data: bytes) -> None:
        """Handle a piece. One that is out of order is requested again after the timeout."""
        piece = msgspec.msgpack.decode(data, type=Piece)
        task_id = TaskId(piece.task_id)
        fetch = self._fetches.get(task_id)
        if fetch is None or piece.what != fetch.what or piece.offset_bytes != fetch.taken_bytes:
            return
        try:
            fetch.file.write(piece.data)
            fetch.taken_bytes += len(piece.data)
            if fetch.taken_bytes == fetch.size_bytes:
                self._finish(task_id, fetch)
            elif fetch.taken_bytes >= fetch.asked_bytes - AHEAD_BYTES // 2 and fetch.asked_bytes < fetch.size_bytes:
                self._ask(task_id, fetch)
        except OSError as error:
            self.drop(task_id)
            self._ready(task_id, f"the call's files cannot be written: {error}")

    def _finish(self, task_id: TaskId, fetch: _Fetch) -> None:
        """Move the file to its final name, under which it is always complete."""
        fetch.file.close()
        call = msgspec.msgpack.decode(self._executor.tasks[task_id].data, type=CallData)
        if fetch.what == MODULES:
            _unpack(fetch.path, modules_path(self._sandbox, call))
        else:
            fetch.path.rename(call_path(self._sandbox, task_id))
        self._forget(task_id)
        self.want(task_id, call)

    def on_timer(self, name: str) -> None:
        """Handle a request's timeout."""
        task_id = TaskId(name.removeprefix(FETCH))
        fetch = self._fetches.get(task_id)
        if fetch is not None:
            fetch.asked_bytes = fetch.taken_bytes
            self._ask(task_id, fetch)

    def drop(self, task_id: TaskId) -> bool:
        """Stop fetching for this call. Returns whether a fetch was in progress."""
        fetch = self._forget(task_id)
        if fetch is None:
            return False
        fetch.file.close()
        fetch.path.unlink(missing_ok=True)
        return True

    def _forget(self, task_id: TaskId) -> _Fetch | None:
        self._executor.cancel_timer(FETCH + task_id)
        return self._fetches.pop(task_id, None)


def call_path(sandbox: Path, task_id: str) -> Path:
    """Return the path of a large call's file."""
    return sandbox / CALLS / Path(task_id).name


def modules_path(sandbox: Path, call: CallData) -> Path:
    """The directory of the submitter's modules, as they were for this call."""
    return sandbox / MODULES / Path(call.modules).name


def _unpack(archive: Path, target: Path) -> None:
    made = archive.with_suffix(".new")
    with zipfile.ZipFile(archive) as opened:
        opened.extractall(made)
    archive.unlink()
    if target.exists():  # another call has fetched the same meanwhile
        shutil.rmtree(made)
    else:
        made.rename(target)
