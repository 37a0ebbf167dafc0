"""Reads large call results, piece by piece, from files in the workers' sandboxes."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Sequence

import msgspec
from msgspec.structs import replace

from ....actors.file_cursor import PIECE_BYTES, FileCursor
from ....actors.framework import Framework
from ....protocol.messages.containers import FileData
from ....protocol.messages.values import Status
from .wire import FORGET, FileNote

MAX_AHEAD = 8
"""Pieces of one file that are asked for at the same time."""
MAX_READS = 8
"""Result files read at the same time; further ones wait."""
READ_RETRY_S = 5.0
MAX_READ_ATTEMPTS = 6
"""Maximum requests for one piece before its call fails."""
READ = "read/"
"""Prefix of the timer for a read timeout; the task id follows."""

Done = Callable[[Sequence[bytes], str], None]
"""Called with `(pieces, error)`: the whole content, or the reason why the read failed."""


class _Read(msgspec.Struct, eq=False):
    """The transfer of one file. `asked_bytes` is the end of the range requested so far."""

    status: Status
    size_bytes: int
    done: Done
    pieces: list[bytes] = []
    asked_bytes: int = 0
    cursor: FileCursor = msgspec.field(default_factory=FileCursor)
    attempts: int = 0
    error: str = "no answer"


class CallReads:
    """Reads result files for `framework`. `on_file` and `on_timer` may also be called for unrelated events."""

    def __init__(self, framework: Framework) -> None:
        self._framework = framework
        #: Active reads by task id, and queued reads.
        self.files: dict[str, _Read] = {}
        self._waiting: deque[_Read] = deque()

    def busy(self) -> bool:
        return bool(self.files)

    def fetch(self, status: Status, note: FileNote, done: Done) -> None:
        """Read the file named in a call's terminal status, ask the worker to delete it, and call `done`."""
        read = _Read(replace(status, message=note.path, data=b""), note.size_bytes, done)
        if len(self.files) < MAX_READS:
            self._begin(read)
        else:
            self._waiting.append(read)

    def _begin(self, read: _Read) -> None:
        self.files[read.status.task_id] = read
        self._ask(read)

    def _ask(self, read: _Read) -> None:
        """Request enough pieces to keep the link busy. Replies arrive in request order."""
        task_id = read.status.task_id
        while read.asked_bytes < min(read.size_bytes, read.cursor.offset_bytes + MAX_AHEAD * PIECE_BYTES):
            piece = f"{task_id}/{read.asked_bytes}"  # so that a late answer is not taken for the next one
            self._framework.read_file(read.status, read.status.message, read.asked_bytes, PIECE_BYTES, piece)
            read.asked_bytes += PIECE_BYTES
        self._framework.set_timer(READ + task_id, READ_RETRY_S)

    def on_file(self, file: FileData) -> None:
        """Handle a piece. One that is out of order is requested again later."""
        read = self.files.get(file.operation_id.rpartition("/")[0])
        if read is None or (not file.error and file.offset_bytes != read.cursor.offset_bytes):
            return
        if file.error or not file.data:
            read.error = file.error or "the file ends too early"
            return  # the timer asks again, a few times
        read.attempts = 0
        read.pieces.append(read.cursor.advance(file).data)
        if read.cursor.offset_bytes < read.size_bytes:
            self._ask(read)
        else:
            self._finish(read, "")

    def on_timer(self, name: str) -> None:
        """The next piece is overdue."""
        read = self.files.get(name.removeprefix(READ))
        if read is None:
            return
        read.attempts = 0 if self._framework.is_away else read.attempts + 1
        read.asked_bytes = read.cursor.offset_bytes
        if read.attempts < MAX_READ_ATTEMPTS:
            self._ask(read)
        else:
            self._finish(read, f"its result cannot be read from agent {read.status.agent_id}: {read.error}")

    def _finish(self, read: _Read, error: str) -> None:
        status = read.status
        del self.files[status.task_id]
        self._framework.cancel_timer(READ + status.task_id)
        self._framework.message(status.agent_id, status.executor_id, FORGET + status.task_id.encode())
        read.done(() if error else read.pieces, error)
        if self._waiting:
            self._begin(self._waiting.popleft())
