"""Feeds a command's standard input; implements `echo x | mesos-actor run -- cat`.

The agent accepts the input in chunks as the task consumes it, and we read no faster than that. Chunks carry their byte
offset, so a duplicate is delivered once, and a restarted agent resumes at the task's position. A retried task needs its
input from the beginning: a file is read again, and the first REPEATABLE_BYTES of a pipe are buffered. If more was read
from a pipe, the run fails instead.

The only buffer on the host is the task's pipe, which holds one chunk. So one chunk is on its way at a time.
"""

from collections.abc import Callable
from typing import NamedTuple

from mesos_actor.actors.file_cursor import MAX_POLL_S
from mesos_actor.actors.framework import Framework
from mesos_actor.features.commands.runs import Attempt
from mesos_actor.protocol.backoff import Backoff
from mesos_actor.protocol.flow import PIECE_BYTES, Flow
from mesos_actor.protocol.messages.containers import STDIN, FileData

PROBE_BYTES = 4 << 10
"""Size of the chunk that probes a full pipe; small, so that a slow reader costs little."""
REPEATABLE_BYTES = 1 << 20
"""Buffer size for an input that cannot be read twice."""
SPACE_WAIT_LEAST_S = 0.005
"""The first wait for space in the task's pipe; it doubles up to MAX_POLL_S."""
TELL_AFTER = 5
"""Refusals are reported after this many in a row."""

FEED = "input"
"""The timer that sends the next chunk, or resends the last one."""


class InputRead(NamedTuple):
    """An event with the result of reading a command's standard input at an offset. Empty data means end of input,
    unless `error` is set.
    """

    offset_bytes: int
    data: bytes
    error: str = ""


class InputBuffer:
    """A buffer of the standard input that is being sent to a command. A `repeatable` input can be read again, so only
    one chunk is buffered.
    """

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
            self.begin_bytes = read.offset_bytes
            self.data = read.data
            return
        self.data += read.data
        if self.begin_bytes or len(self.data) > REPEATABLE_BYTES:
            kept_from = max(taken_bytes, self.begin_bytes)
            self.data = self.data[kept_from - self.begin_bytes :]
            self.begin_bytes = kept_from


class Feeder:
    """A sender of one standard input to each attempt of a command.

    `read` is called with an offset, one call at a time, and has its InputRead passed to `on_read`. If the input is
    `typed`, a task that cannot get it continues, because the keystroke may be accidental. `on_lost` is called with the
    attempt and the reason when a part of the input is unavailable.
    """

    def __init__(
        self,
        framework: Framework,
        read: Callable[[int], None],
        repeatable: bool,
        typed: bool,
        tell: Callable[[str], None],
        on_lost: Callable[[Attempt, str], None],
    ) -> None:
        self._framework = framework
        self._read = read
        self._typed = typed
        self._tell = tell
        self._on_lost = on_lost
        self.window = InputBuffer(repeatable)
        #: The running attempt that receives the input, and how much it has taken.
        self.attempt: Attempt | None = None
        self.taken_bytes = 0
        self._is_reading = False
        #: Number and length of the latest chunk sent; only its reply counts.
        self._sent = 0
        self._piece_bytes = 0
        #: The estimated free space in the pipe, and the retry delay if there was less.
        self._free_bytes = PIECE_BYTES
        self._space_waits_s = Backoff(SPACE_WAIT_LEAST_S, MAX_POLL_S)
        self._refusals = 0
        self._flow = Flow()

    def start(self, attempt: Attempt) -> None:
        """Feed this attempt from the first byte."""
        self.attempt = attempt
        self.taken_bytes = 0
        self._flow = Flow()
        self.send()

    def stop(self) -> None:
        """Stop sending the input."""
        self.attempt = None
        self.taken_bytes = 0  # so that a pending read is appended
        self._framework.cancel_timer(FEED)

    def obstacle_to_retry(self) -> str:
        """Why another attempt cannot get the whole input; empty if it can."""
        if self.window.has(0):
            return ""
        return (
            f"{self.window.end_bytes} bytes of its standard input were read and cannot be read again for another "
            "run; give long input as a file: mesos-actor run ... < FILE"
        )

    def send(self) -> None:
        """Send the next chunk, once it has been read. Also the handler of the timer FEED."""
        if self.attempt is None or self.attempt.status is None:
            return

        self._flow.lose(self._sent)  # unless it was answered
        piece = self.window.piece(self.taken_bytes, min(self._free_bytes, self._flow.window_bytes))
        if piece is not None:
            data, is_last = piece
            self._sent += 1
            self._piece_bytes = len(data)
            name = f"{FEED}/{self._sent}"
            self._framework.write_file(self.attempt.status, STDIN, data, self.taken_bytes, is_last, name)
            self._flow.add(self._sent, len(data), self._framework.now_s)
            self._framework.set_timer(FEED, self._flow.wait_s(self._sent, self._framework.now_s))
        elif not self._is_reading:
            self._is_reading = True
            self._read(self.taken_bytes)

    def on_read(self, read: InputRead) -> None:
        """Take the result of `read`."""
        self._is_reading = False
        if not read.error:
            self.window.add(read, self.taken_bytes)
            self.send()
        elif self.attempt is not None:
            self._fail(self.attempt, read.error)

    def on_file(self, file: FileData) -> None:
        """Record how much the task's pipe has accepted."""
        attempt = self.attempt
        if attempt is None or file.operation_id != f"{FEED}/{self._sent}":
            return
        location = attempt.location
        refusal = f"{location.task_id} does not get its standard input: {file.error}"
        if file.closed:
            self._framework.cancel_timer(FEED)
            if file.error and self._typed:
                self._tell(refusal)
            elif file.error and self.window.end_bytes:
                self._fail(attempt, file.error)
        elif file.error:
            if self._framework.connected:  # otherwise the fault may be in our own network
                self._refusals += 1
            if self._refusals == TELL_AFTER:
                self._tell(refusal)
            self._framework.reconcile({location.task_id: location.agent_id})
            self._framework.set_timer(FEED, MAX_POLL_S)
        else:
            self._flow.answer(self._sent, self._piece_bytes, self._framework.now_s)
            taken = min(file.size_bytes - self.taken_bytes, self._piece_bytes)
            self.taken_bytes += taken
            self._refusals = 0
            if self.window.has(self.taken_bytes):
                self._continue(taken)
            else:
                self._fail(attempt, f"its agent has lost its standard input behind byte {self.taken_bytes}")

    def _continue(self, taken: int) -> None:
        """Send more at once if the whole chunk was accepted; otherwise later, and only as much as fitted."""
        if taken > 0:
            self._space_waits_s.reset()
        if taken == self._piece_bytes:
            self._free_bytes = min(PIECE_BYTES, 2 * self._free_bytes)
            self.send()
        else:
            self._free_bytes = max(PROBE_BYTES, taken)
            self._framework.set_timer(FEED, self._space_waits_s.next())

    def _fail(self, attempt: Attempt, why: str) -> None:
        self.stop()
        self._on_lost(attempt, why)
