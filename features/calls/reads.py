"""Reads large call results, piece by piece, from files in the workers' sandboxes."""

from collections import deque
from collections.abc import Callable, Sequence

import msgspec
from msgspec.structs import replace

from mesos_actor.actors.built_in_framework import BuiltInFramework
from mesos_actor.features.calls.wire import FORGET, FileNote
from mesos_actor.protocol.flow import Download, Flows
from mesos_actor.protocol.messages.containers import FileData
from mesos_actor.protocol.messages.values import Status

MAX_READS = 8
"""Result files read at the same time; further ones wait."""
MAX_READ_ATTEMPTS = 6
"""Maximum requests for one piece before its call fails."""
READ = "read/"
"""Prefix of the timer for a read timeout; the task id follows."""

Done = Callable[[Sequence[bytes], str], None]
"""Called with `(pieces, error)`: the whole content, or the reason why the read failed."""


class _Read(msgspec.Struct, eq=False):
    """The transfer of one file."""

    status: Status
    download: Download
    done: Done
    pieces: list[bytes] = []
    attempts: int = 0
    error: str = "no answer"


class CallReads:
    """The part of the scheduler `framework` that downloads large results of calls from the workers' sandboxes.
    `on_file` and `on_timer` may also be called for unrelated events.
    """

    def __init__(self, framework: BuiltInFramework) -> None:
        self._framework = framework
        #: Active reads by task id, and queued reads.
        self.files: dict[str, _Read] = {}
        self._waiting: deque[_Read] = deque()
        self._flows = Flows()

    def busy(self) -> bool:
        return bool(self.files)

    def fetch(self, status: Status, note: FileNote, done: Done) -> None:
        """Read the file named in a call's terminal status, ask the worker to delete it, and call `done`."""
        download = Download(self._flows.of(status.agent_id), 0, note.size_bytes)
        read = _Read(replace(status, message=note.path, data=b""), download, done)
        if len(self.files) < MAX_READS:
            self._begin(read)
        else:
            self._waiting.append(read)

    def _begin(self, read: _Read) -> None:
        self.files[read.status.task_id] = read
        self._ask(read)

    def _ask(self, read: _Read) -> None:
        task_id = read.status.task_id
        now_s = self._framework.now_s
        for piece in read.download.next_requests(now_s):
            name = f"{task_id}/{piece.start}"
            self._framework.read_file(read.status, read.status.message, piece.start, len(piece), name)
        self._framework.set_timer(READ + task_id, read.download.wait_s(now_s))

    def on_file(self, file: FileData) -> None:
        """Handle a piece of a result file."""
        read = self.files.get(file.operation_id.rpartition("/")[0])
        if read is None:
            return
        if file.error or len(file.data) < read.download.sizes_bytes.get(file.offset_bytes, 0):
            read.error = file.error or "the file ends too early"
            return  # the timer asks again, a few times
        read.attempts = 0
        read.pieces += read.download.add(file.offset_bytes, file.data, self._framework.now_s)
        if read.download.is_complete:
            self._finish(read, "")
        else:
            self._ask(read)

    def on_timer(self, name: str) -> None:
        """Ask again if the next piece is overdue."""
        read = self.files.get(name.removeprefix(READ))
        if read is None:
            return
        if not read.download.wait_s(self._framework.now_s):
            read.attempts = 0 if self._framework.is_away else read.attempts + 1
        if read.attempts < MAX_READ_ATTEMPTS:
            self._ask(read)
        else:
            self._finish(read, f"its result cannot be read from agent {read.status.agent_id}: {read.error}")

    def _finish(self, read: _Read, error: str) -> None:
        status = read.status
        del self.files[status.task_id]
        read.download.close()
        self._framework.cancel_timer(READ + status.task_id)
        self._framework.message(status.agent_id, status.executor_id, FORGET + status.task_id.encode())
        read.done(() if error else read.pieces, error)
        if self._waiting:
            self._begin(self._waiting.popleft())
