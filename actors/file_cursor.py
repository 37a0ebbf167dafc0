"""`FileCursor`: reads a file of a task's sandbox from front to back, while the task may still write it.

`logs`, `run`, `Commands`, the web page and the results of calls all read through it. They differ only in how they send
`ReadFile` to the agent, and in how long they wait for it. Between two reads the file may have changed in three ways:

    it has grown        the answer begins at the cursor
    it was rotated      offsets keep their meaning, but old bytes are gone: the answer begins after the cursor
    it was truncated    as by `> /dev/stderr`: the cursor lies beyond the end, and starts again at 0

At the file's end, a reader sets `ReadFile.wait_ms`, and the agent answers when there is news. Only a file that nobody
watches is polled: one outside the sandbox, or one beyond the host's limits.
"""

from typing import NamedTuple

from mesos_actor.protocol.backoff import Backoff
from mesos_actor.protocol.messages.containers import MAX_WAIT_MS, FileData
from mesos_actor.protocol.resources.text import size_text

FIRST_WAIT_MS = 1_000
"""The time for which an agent holds a reader's first read. What a task leaves beside its stream as it starts, a warning
or the note of a redirection, ends no wait, so the waits only grow as the reader goes on."""
MIN_POLL_S = 0.05
"""The shortest pause between two reads of a file that nobody watches."""
MAX_POLL_S = 1.0
"""The longest pause between two reads of a file that nobody watches."""


class Piece(NamedTuple):
    """The bytes that one read of a sandbox file has returned."""

    data: bytes = b""
    skipped_bytes: int = 0
    """The bytes between the previous piece and this one, which the reader will never see."""
    was_truncated: bool = False
    """Whether the file has shrunk. The piece is then empty, and the next one is the file's new beginning."""
    is_at_end: bool = False
    """Whether the file had no further bytes. That is final only if the task had ended before the read was sent."""


class FileCursor:
    """A reader's position in a sandbox file that may grow, be rotated or be truncated. Read at `offset_bytes`, and pass
    the answer to `advance`.
    """

    def __init__(self, offset_bytes: int = 0) -> None:
        self.offset_bytes = offset_bytes
        """Where the next read begins. Before the first answer it may be negative, to count from the end."""
        self._size_bytes = 0
        self._pauses_s = Backoff(MIN_POLL_S, MAX_POLL_S)
        self._waits_ms = Backoff(FIRST_WAIT_MS, MAX_WAIT_MS)

    def advance(self, answer: FileData) -> Piece:
        """Move past the bytes of an answer that has no error, and return them."""
        self._size_bytes = answer.size_bytes
        if not answer.data and answer.offset_bytes > answer.size_bytes:
            self.offset_bytes = 0
            return Piece(was_truncated=True)

        if self.offset_bytes < 0:
            self.offset_bytes = answer.offset_bytes
        if not answer.data:
            return Piece(is_at_end=True)  # a gap is reported with the bytes that follow it

        skipped_bytes = max(0, answer.offset_bytes - self.offset_bytes)
        self.offset_bytes = answer.offset_bytes + len(answer.data)
        self._pauses_s.reset()
        return Piece(answer.data, skipped_bytes, is_at_end=self.lag_bytes <= 0)

    @property
    def lag_bytes(self) -> int:
        """The bytes that were left to read at the time of the latest answer."""
        return self._size_bytes - self.offset_bytes

    def next_range(self, ahead_bytes: int, piece_bytes: int) -> range:
        """Return the range to read after the `ahead_bytes` that are requested already; empty if the file is not known
        to have more. That read is of use only if it begins at the cursor when its turn comes.
        """
        begin = self.offset_bytes + ahead_bytes
        return range(begin, min(begin + piece_bytes, self._size_bytes)) if self.offset_bytes >= 0 else range(0)

    def skip_to_last(self, tail_bytes: int) -> int:
        """Move forward until at most `tail_bytes` are left to read. Returns the number of bytes skipped."""
        skipped_bytes = max(0, self.lag_bytes - tail_bytes)
        self.offset_bytes += skipped_bytes
        return skipped_bytes

    def next_wait_ms(self) -> int:
        """Return `ReadFile.wait_ms` for a read at the file's end."""
        return self._waits_ms.next()

    def next_pause_s(self) -> float:
        """Return the pause after a read that has neither waited nor brought anything. The pauses grow until the file
        does.
        """
        return self._pauses_s.next()


def dropped_text(task_id: str, path: str, size_bytes: int) -> str:
    """Return the notice that part of a task's output is no longer stored."""
    return f"{size_text(size_bytes)} of {task_id}'s {path} are not kept any more; what follows is newer"


def truncated_text(task_id: str, path: str) -> str:
    """Return the notice that a task has truncated the file that is being followed."""
    return f"{task_id} has truncated its {path}, so output may be missing; let it append (>>, tee -a)"
