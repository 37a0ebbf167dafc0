"""Brings the output of commands to their listeners: while they run, or after each attempt."""

from collections import deque
from collections.abc import Callable
from functools import partial

from mesos_actor.features.commands.reads import MAX_IN_FLIGHT, OutputCursor, Reads
from mesos_actor.features.commands.runs import Attempt, Chunk, CommandRun


class OutputStreams:
    """The part of a scheduler that delivers commands' output to their listeners. It maintains
    `CommandRun.open_streams`, and calls `on_closed` whenever a stream has been read to its end.
    """

    def __init__(self, reads: Reads, on_closed: Callable[[CommandRun], None]) -> None:
        self._reads = reads
        self._on_closed = on_closed
        #: The unread files of ended attempts. Those of one command are read in order.
        self._unread: dict[CommandRun, deque[OutputCursor]] = {}
        #: The commands among those that wait for their turn.
        self._waiting: deque[CommandRun] = deque()
        #: During a pause, the cursors whose next read is due.
        self._paused: list[OutputCursor] | None = None

    @property
    def backlog(self) -> int:
        """How many commands have an ended attempt whose output is not read yet."""
        return len(self._unread)

    def follow(self, run: CommandRun) -> None:
        """Deliver the output of all attempts of a new command as it is written."""
        run.open_streams += run.streams
        for stream in run.streams:
            self._read(OutputCursor(run, stream, follow=True))

    def fetch(self, run: CommandRun, attempt: Attempt) -> None:
        """Deliver the output of an attempt that has ended."""
        statistics = attempt.end.statistics if attempt.end else None
        streams = [stream for stream in run.streams if statistics is None or stream not in statistics.empty_streams]
        if not streams or not attempt.started:
            return

        if run not in self._unread:
            self._unread[run] = deque()
            self._waiting.append(run)
        run.open_streams += streams
        self._unread[run].extend(OutputCursor(run, stream, follow=False, attempt=attempt) for stream in streams)
        self._admit_waiting()

    def _admit_waiting(self) -> None:
        # No more than `Reads` sends at once: a read that has queued there for long starts its patience anew, so
        # thousands of them would never give up on a dead host.
        while self._waiting and len(self._unread) - len(self._waiting) < MAX_IN_FLIGHT:
            run = self._waiting.popleft()
            self._read(self._unread[run][0])

    def pause(self) -> None:
        """Begin no read until `resume`. Each stream may still deliver one chunk."""
        self._paused = self._paused or []

    def resume(self) -> None:
        """End a pause, if there is one."""
        cursors = self._paused or []
        self._paused = None
        for cursor in cursors:
            self._read(cursor)

    def _read(self, cursor: OutputCursor) -> None:
        if self._paused is None:
            self._reads.read(cursor, partial(self._deliver, cursor))
        else:
            self._paused.append(cursor)

    def _deliver(self, cursor: OutputCursor, chunk: Chunk) -> None:
        run = cursor.run
        attempt = cursor.attempt or run.attempt
        if attempt is not None and (chunk.data or chunk.error):
            run.listener.on_output(attempt, cursor.path, chunk)

        if self._has_more(cursor, chunk):
            self._read(cursor)
            return

        run.open_streams.remove(cursor.path)
        if not cursor.follow:
            self._fetch_next(run)
        self._on_closed(run)

    def _has_more(self, cursor: OutputCursor, chunk: Chunk) -> bool:
        if chunk.error:
            return cursor.follow and not self._reads.closed  # a later attempt may be readable
        return bool(chunk.data) and (cursor.follow or cursor.position.lag_bytes > 0)

    def _fetch_next(self, run: CommandRun) -> None:
        cursors = self._unread[run]
        cursors.popleft()
        if cursors:
            self._read(cursors[0])
        else:
            del self._unread[run]
            self._admit_waiting()
