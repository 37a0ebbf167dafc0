"""A batch of one task that reads our input; implements `echo x | mesos-actor run -- cat`.

The agent accepts the input in chunks as the task consumes it, and we read no faster than that. Chunks carry their byte
offset, so a duplicate is delivered once, and a restarted agent resumes at the task's position. A retried task needs its
input from the beginning: a file is read again, and the first REPEATABLE_BYTES of a pipe are buffered. If more was read
from a pipe, the batch fails instead.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import NamedTuple

from msgspec.structs import replace

from ....protocol.backoff import Backoff
from ....protocol.messages.containers import STDIN, FileData
from ....protocol.messages.values import Status
from ....protocol.task_state import TaskState
from ..specs.jobs import BatchSpec
from .follow import GIVE_UP_S, WAIT_MOST_S, Emit, FollowedBatch, Save

PIECE_BYTES = 256 << 10
"""The largest chunk that is read and sent."""
PROBE_BYTES = 4 << 10
"""Size of the chunk that probes a full pipe; small, so that a slow reader costs little."""
REPEATABLE_BYTES = 1 << 20
"""Buffer size for an input that cannot be read twice."""
ROOM_LEAST_S = 0.005
"""The first wait for room in the task's pipe; it doubles up to WAIT_MOST_S."""
TELL_AFTER = 5
"""Refusals are reported after this many in a row."""

SILENCE_S = 10.0
"""An agent that has answered no chunk this long after the task's end is assumed not to support input."""

FEED = "input"
"""The timer that sends the next chunk, or resends the last one."""


class InputRead(NamedTuple):
    """The posted result of a read at an offset. Empty data means end of input, unless `error` is set."""

    offset_bytes: int
    data: bytes
    error: str = ""


class Window:
    """The buffered part of the input. A `repeatable` input can be read again, so only one chunk is buffered."""

    def __init__(self, repeatable: bool) -> None:
        self.repeatable = repeatable
        self.begin_bytes = 0
        self.data = b""
        #: How long the input is; None: its end was not read yet.
        self.size_bytes: int | None = None

    @property
    def end_bytes(self) -> int:
        """The offset up to which the input was read."""
        return self.begin_bytes + len(self.data)

    def has(self, offset_bytes: int) -> bool:
        """Whether the input is still available from this offset on."""
        return self.repeatable or offset_bytes >= self.begin_bytes

    def piece(self, offset_bytes: int, most_bytes: int) -> tuple[bytes, bool] | None:
        """Return (buffered data at the offset, whether the input ends after it); None if it must be read first."""
        if not self.begin_bytes <= offset_bytes <= self.end_bytes:
            return None
        data = self.data[offset_bytes - self.begin_bytes :][:most_bytes]
        end = offset_bytes + len(data) == self.size_bytes
        return (data, end) if data or end else None

    def add(self, read: InputRead, taken_bytes: int) -> None:
        """Buffer a read. Data that the task has taken is dropped, unless all input so far fits in REPEATABLE_BYTES."""
        if not read.data:
            self.size_bytes = read.offset_bytes
        if self.repeatable or read.offset_bytes != self.end_bytes:
            self.begin_bytes, self.data = read.offset_bytes, read.data
            return
        self.data += read.data
        if self.begin_bytes or len(self.data) > REPEATABLE_BYTES:
            kept_from = max(taken_bytes, self.begin_bytes)
            self.data = self.data[kept_from - self.begin_bytes :]
            self.begin_bytes = kept_from


class FedBatch(FollowedBatch):
    """A followed batch whose single task gets an input. `read` is called with an offset, one call at a time, and posts
    an InputRead. If `read` is None, there is no input and the batch may have several tasks."""

    typed = False
    """Whether the input is typed. A task that cannot get input then continues: the keystroke may be accidental."""

    def __init__(
        self, spec: BatchSpec, emit: Emit, save: Save, read: Callable[[int], None] | None, repeatable: bool
    ) -> None:
        super().__init__(spec, emit, save)
        self.read = read
        self.window = Window(repeatable)
        #: The running task that receives the input.
        self.fed: Status | None = None
        self.taken_bytes = 0
        self.reading = False
        #: Number and length of the latest chunk sent; only its reply counts.
        self.sent = self.piece_bytes = 0
        #: The estimated free space in the pipe, and the retry delay if there was less.
        self.room_bytes = PIECE_BYTES
        self.room_waits_s = Backoff(ROOM_LEAST_S, WAIT_MOST_S)
        self.refusals = 0
        #: `heard`: the agent has answered a chunk. `doubted`: the task has finished, and we wait for such an answer.
        self.heard = self.doubted = False

    def on_start(self) -> None:
        super().on_start()
        for group in self.state.groups.values() if self.read is not None else ():
            group.command = replace(group.command, input=True)

    # -- what a subclass may watch ----------------------------------------------------------------------------------

    def on_input_refused(self, status: Status, text: str) -> None:
        """Called when the input cannot be delivered to the task."""

    def on_input_lost(self, status: Status, text: str) -> None:
        """Called when the batch fails because the beginning or the rest of the task's input is unavailable."""

    # -- the task ---------------------------------------------------------------------------------------------------

    def on_progress(self, status: Status) -> None:
        if self.read is not None:
            self._follow_task(status)
        super().on_progress(status)

    def _follow_task(self, status: Status) -> None:
        if status.state is TaskState.FINISHED and self.fed is not None and not self.heard:
            self._doubt(self.fed)
        elif status.task_id not in self.state.running:
            self.fed, self.taken_bytes = None, 0  # so that a pending read is appended to the buffered input
            self.cancel_timer(FEED)
            if not self.state.outcome and not self.window.has(0):
                text = (
                    f"{self.window.end_bytes} bytes of its standard input were read and cannot be read again for "
                    "another run; give long input as a file: mesos-actor run ... < FILE"
                )
                self._fail_input(status, text)
        elif status.state is TaskState.RUNNING and status.container_id:
            if self.fed is None or self.fed.container_id != status.container_id:
                self.fed, self.taken_bytes, self.heard = status, 0, False
                self._feed()
            else:
                self.fed = status  # may have the agent's new address

    def _doubt(self, fed: Status) -> None:
        """Defer the task's end until the agent has answered a chunk, even an empty one. An agent of an older release
        ignores the input, and the command could succeed without it."""
        self.doubted, self.sent = True, self.sent + 1
        self.write_file(fed, STDIN, b"", 0, operation_id=f"{FEED}/{self.sent}")
        self.set_timer(FEED, SILENCE_S)

    def _decide(self, fed: Status) -> None:
        """Process the task's deferred end."""
        self.fed, self.doubted = None, False
        self.cancel_timer(FEED)
        if not self.heard and self.window.end_bytes and not self.typed:
            text = "its agent does not answer, or is of an older release, which gives commands no standard input"
            self.state.outcome = f"failed: {fed.task_id}: {text}"
            self.on_input_lost(fed, text)
        self._go_on()

    def _finish(self) -> None:
        if not self.doubted:
            super()._finish()

    def _fail_input(self, status: Status, text: str) -> None:
        """Fail the batch and kill the task if it runs: it could mistake partial input for the whole, and succeed."""
        self.fed = None
        self.cancel_timer(FEED)
        self.state.abandon(f"failed: {status.task_id}: {text}")
        if status.state is TaskState.FAILED:
            self.state.failed_by = status  # the task cannot be retried, so this status is final
        self.on_input_lost(status, text)
        self._go_on()

    def _feed(self) -> None:
        """Send the next chunk, once it has been read."""
        if self.fed is None or self.read is None:
            return
        piece = self.window.piece(self.taken_bytes, self.room_bytes)
        if piece is None:
            if not self.reading:
                self.reading = True
                self.read(self.taken_bytes)
            return
        self.sent, self.piece_bytes = self.sent + 1, len(piece[0])
        self.write_file(self.fed, STDIN, piece[0], self.taken_bytes, piece[1], operation_id=f"{FEED}/{self.sent}")
        self.set_timer(FEED, GIVE_UP_S)

    def on_posted(self, value: object) -> None:
        if isinstance(value, InputRead):
            self.reading = False
            if not value.error:
                self.window.add(value, self.taken_bytes)
                if not self.doubted:
                    self._feed()
            elif self.fed is not None:
                self._fail_input(self.fed, value.error)
        else:
            super().on_posted(value)

    def on_file(self, file: FileData) -> None:
        name, _, number = file.operation_id.partition("/")
        if name != FEED:
            super().on_file(file)
        elif self.fed is not None and number == str(self.sent):
            self.heard = True
            if self.doubted:
                self._decide(self.fed)
            else:
                self._on_taken(self.fed, file)

    def _on_taken(self, fed: Status, file: FileData) -> None:
        """Record how much the task's pipe has accepted. If the pipe is full, retry a little later."""
        if file.error and file.closed and self.typed:
            self.read = None
            self.cancel_timer(FEED)
            self.on_input_refused(fed, file.error)
        elif file.error and file.closed and self.window.end_bytes:
            self._fail_input(fed, file.error)
        elif file.closed:
            self.cancel_timer(FEED)
        elif file.error:
            self.refusals += 1
            if self.refusals == TELL_AFTER:
                self.on_input_refused(fed, file.error)
            self.reconcile({fed.task_id: fed.agent_id})
            self.set_timer(FEED, WAIT_MOST_S)
        else:
            taken = min(file.size_bytes - self.taken_bytes, self.piece_bytes)
            self.taken_bytes, self.refusals = self.taken_bytes + taken, 0
            if not self.window.has(self.taken_bytes):
                self._fail_input(fed, f"its agent has lost its standard input behind byte {self.taken_bytes}")
            else:
                self._go_on_by(taken)

    def _go_on_by(self, taken: int) -> None:
        """Send more at once if the whole chunk was accepted; otherwise later, and only as much as fitted."""
        if taken > 0:
            self.room_waits_s.reset()
        if taken == self.piece_bytes:
            self.room_bytes = min(PIECE_BYTES, 2 * self.room_bytes)
            self._feed()
        else:
            self.room_bytes = max(PROBE_BYTES, taken)
            self.set_timer(FEED, self.room_waits_s.next())

    def on_timer(self, name: str) -> None:
        if name == FEED and self.doubted and self.fed is not None:
            self._decide(self.fed)
        elif name == FEED:
            self._feed()
        else:
            super().on_timer(name)
