"""Numbers the pieces of a session's output, and keeps each until the client has confirmed it."""

from collections import deque

from msgspec.structs import replace

from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.messages.exec_sessions import MAX_READS, ExecResult, ReadExec


class OutputQueue:
    """A queue of a client's waiting reads of an exec session's output, and of the answers that may have been lost.
    Together they are at most MAX_READS.
    """

    def __init__(self) -> None:
        self._confirmed_bytes = 0
        self._first_number = 0
        self._unconfirmed: deque[ExecResult] = deque()
        self._waiting: dict[int, ReadExec] = {}

    @property
    def _next_number(self) -> int:
        return self._first_number + len(self._unconfirmed)

    def add(self, read: ReadExec) -> ExecResult | None:
        """Hold a read, or return the answer if it repeats an earlier one. Raises InvalidInput if it breaks the
        rules."""
        while self._unconfirmed and self._confirmed_bytes + len(self._unconfirmed[0].data) <= read.offset_bytes:
            self._confirmed_bytes += len(self._unconfirmed.popleft().data)
            self._first_number += 1
        if read.offset_bytes > self._confirmed_bytes:
            raise InvalidInput(f"offset_bytes: {read.offset_bytes}; expected {self._confirmed_bytes}")

        number = self._first_number if read.number is None else read.number
        if number >= self._first_number + MAX_READS:
            raise InvalidInput(f"at most {MAX_READS} reads may be ahead of the output that was received")
        if number < self._first_number or (read.number is None and read.offset_bytes < self._confirmed_bytes):
            return ExecResult(read.operation_id, read.session)  # the piece had no output, or the client has it
        if number < self._next_number:
            return replace(self._unconfirmed[number - self._first_number], operation_id=read.operation_id)

        self._waiting[number] = read
        return None

    def peek(self) -> ReadExec | None:
        """Return the read whose turn it is, if that has arrived."""
        return self._waiting.get(self._next_number)

    def answer(self, data: bytes = b"", is_stderr: bool = False, wait_status: int | None = None) -> ExecResult:
        """Finish the read whose turn it is. The status ends the session, so it is left out until all output is
        confirmed."""
        read = self._waiting.pop(self._next_number)
        if data or any(piece.data for piece in self._unconfirmed):
            wait_status = None
        result = ExecResult(read.operation_id, read.session, data, is_stderr, wait_status)
        self._unconfirmed.append(result)
        return result
