"""Connects our standard streams to those of the tasks of `run`.

A thread reads our input only as fast as the task consumes it. A file is read by offset, so it can be sent again from
the start, and a loop such as `while read line` on the same file keeps its position. A terminal is not read while this
process is in the background.

The output of one task is printed unchanged, that of several as labelled lines.
A line is printed once it is complete. A progress bar, which rewrites its line with carriage returns, is printed at most
once every SHOW_AGAIN_S. An unterminated line is split at MAX_LINE_BYTES, so memory use is bounded.
"""

import errno
import fcntl
import os
import queue
import select
import signal
import stat
import sys
import termios
import threading
import time
from collections import deque
from collections.abc import Callable, Iterable

from mesos_actor.features.commands.input import InputRead
from mesos_actor.protocol.errors import LocalError
from mesos_actor.protocol.flow import PIECE_BYTES
from mesos_actor.protocol.ids import TaskId
from mesos_actor.runtime.standard_streams import OutputLost, silence

FOREGROUND_S = 0.5
"""Interval at which a background job checks whether it may read its terminal."""

_NOTHING = os.makedev(1, 3)
"""The device number of /dev/null."""


def _is_nothing(file: os.stat_result) -> bool:
    return stat.S_ISCHR(file.st_mode) and file.st_rdev == _NOTHING


class TaskInput:
    """The reader of our standard input for the tasks of `run`. If it is closed or /dev/null, `here` is False and tasks
    get an empty input.
    """

    def __init__(self, descriptor: int = 0) -> None:
        self._descriptor = descriptor
        # sys.stdin is None if descriptor 0 was closed; the number may now refer to another file.
        found = os.fstat(descriptor) if sys.stdin is not None else None
        self.here = found is not None and not _is_nothing(found)
        self.repeatable = found is not None and stat.S_ISREG(found.st_mode)
        self._begin_bytes = os.lseek(descriptor, 0, os.SEEK_CUR) if self.repeatable else 0
        self.typed = self.here and os.isatty(descriptor)
        self._wanted: queue.SimpleQueue[int] = queue.SimpleQueue()

    def begin(self, post: Callable[[InputRead], None]) -> None:
        """Start serving `read` requests, delivering data through `post`. Call from the main thread."""
        if self.typed:
            signal.signal(signal.SIGTTIN, signal.SIG_IGN)  # a read in the background fails instead of stopping us
        threading.Thread(target=self._work, args=(post,), name="stdin", daemon=True).start()

    def read(self, offset_bytes: int) -> None:
        """Request the data at this offset, or the next data of a pipe. The result is posted."""
        self._wanted.put(offset_bytes)

    def _work(self, post: Callable[[InputRead], None]) -> None:
        while True:
            offset = self._wanted.get()
            try:
                read = InputRead(offset, self._next(offset))
            except OSError as error:
                read = InputRead(offset, b"", f"our standard input cannot be read: {error.strerror}")
            try:
                post(read)
            except LocalError:
                return  # the run is over

    def _next(self, offset_bytes: int) -> bytes:
        if self.repeatable:
            return os.pread(self._descriptor, PIECE_BYTES, self._begin_bytes + offset_bytes)
        while True:
            if not self._in_background():
                try:
                    return os.read(self._descriptor, PIECE_BYTES)
                except BlockingIOError:  # another process made the shared input non-blocking
                    select.select([self._descriptor], [], [])
                    continue
                except OSError as error:
                    if error.errno != errno.EIO or not self._in_background():
                        raise
            time.sleep(FOREGROUND_S)

    def _in_background(self) -> bool:
        """Whether another job owns our terminal. A terminal of another session can always be read."""
        try:
            return self.typed and os.tcgetpgrp(self._descriptor) != os.getpgrp()
        except OSError:
            return False


MAX_LINE_BYTES = 64 << 10
"""The longest line of a task's output; a longer one is shown in pieces, each as a line."""
SHOW_AGAIN_S = 1.0
"""Minimum interval between updates of one progress bar."""


class Lines:
    """Splits one stream of a task into lines. As on a terminal, a rewritten line shows only its last state."""

    __slots__ = ("_cut", "_rest", "_told", "is_rewritten")

    def __init__(self) -> None:
        self._rest = b""
        #: Whether the current line contains a carriage return.
        self.is_rewritten = False
        #: The state of the current line that `progress` last returned.
        self._told = b""
        #: Whether the start of the current line was already returned as a piece.
        self._cut = False

    def feed(self, data: bytes) -> list[bytes]:
        """Return the lines that `data` completes, without line endings."""
        *ended, rest = (self._rest + data).split(b"\n")
        lines = []
        for line in ended:
            state = _state(line)
            if state != self._told or not (state or self._cut):
                lines.append(state)
            self.is_rewritten = self._cut = False
            self._told = b""
        if b"\r" in rest:
            self.is_rewritten = True
            rest = _state(rest) + (b"\r" if rest.endswith(b"\r") else b"")
        if len(rest) > MAX_LINE_BYTES:
            lines.append(_state(rest))
            self._cut = True
            rest = b""
        self._rest = rest
        return lines

    def progress(self) -> bytes:
        """Return the state of a line that is being rewritten; empty if there is none or it is unchanged."""
        state = _state(self._rest) if self.is_rewritten else b""
        if state == self._told:
            return b""
        self._told = state
        return state

    def end(self) -> list[bytes]:
        """End the stream and return its last line if that is unterminated."""
        return self.feed(b"\n") if self._rest else []


def _state(line: bytes) -> bytes:
    """Return the part of a line that is visible after its carriage returns."""
    return next((part for part in reversed(line.split(b"\r")) if part), b"")


MAX_BLOCKED_S = 0.2
"""How long one call waits for a full pipe. Meanwhile no ping is answered, and Ctrl-C has no effect."""


def _await_space(path: str, deadline_s: float) -> int:
    """Return how many bytes one of our streams takes without blocking; 0 if it is a pipe that stays full."""
    descriptor = 1 if path == "stdout" else 2
    if not stat.S_ISFIFO(os.fstat(descriptor).st_mode):
        return sys.maxsize

    _, writable, _ = select.select([], [descriptor], [], max(0, deadline_s - time.monotonic()))
    if not writable:
        return 0
    if hasattr(fcntl, "F_GETPIPE_SZ") and fcntl.ioctl(descriptor, termios.FIONREAD, bytes(4)) == bytes(4):
        return fcntl.fcntl(descriptor, fcntl.F_GETPIPE_SZ)
    return select.PIPE_BUF


def is_output_collected() -> bool:
    """Whether our standard output is kept or processed, as by a pipe or a file, and not only shown or discarded."""
    return sys.stdout is not None and not stat.S_ISCHR(os.fstat(1).st_mode)


def are_outputs_joined() -> bool:
    """Whether our standard output and error go to one place where they can be read, as after `2>&1`."""
    if sys.stdout is None or sys.stderr is None:
        return False
    return os.path.sameopenfile(1, 2) and not _is_nothing(os.fstat(1))


class TaskOutput:
    """Writes task output to our standard output and error. With `several`, each line is labelled with its task.

    With `may_stall`, what a full pipe does not take is kept. While `is_stalled`, call `flush` and fetch no more.
    """

    def __init__(self, several: bool) -> None:
        self.several = several
        self.may_stall = False
        self._unwritten: deque[tuple[str, memoryview]] = deque()
        self._streams: dict[tuple[TaskId, str], Lines] = {}
        #: When a state of each progress bar was shown last, on the monotonic clock.
        self._shown_s: dict[tuple[TaskId, str], float] = {}
        #: Whether the reader has closed the pipe (`| head`). Further output is discarded.
        self.unread = False
        #: Whether a write has failed, as on a full disk.
        self.is_incomplete = False

    def write(self, task_id: TaskId, path: str, data: bytes) -> None:
        """Forward a task's output; `path` is "stdout" or "stderr". If the reader has closed the pipe, set `unread` and
        write nothing."""
        if not self.several:
            self._put(path, data)
            return
        lines = self._streams.setdefault((task_id, path), Lines())
        self._put_lines(task_id, path, lines.feed(data))
        self._show_progress(task_id, path, lines)

    @property
    def is_stalled(self) -> bool:
        """Whether output waits for the reader of a pipe."""
        return bool(self._unwritten)

    def flush(self) -> None:
        """Write as much of the waiting output as its reader takes within MAX_BLOCKED_S."""
        deadline_s = time.monotonic() + MAX_BLOCKED_S
        while self._unwritten:
            path, data = self._unwritten[0]
            free_bytes = _await_space(path, deadline_s)
            if not free_bytes:
                return

            self._unwritten.popleft()
            if len(data) > free_bytes:
                self._unwritten.appendleft((path, data[free_bytes:]))
            self._write_now(path, bytes(data[:free_bytes]))

    def show_progress(self) -> None:
        """Show the progress bars that have changed since they were shown. To be called every SHOW_AGAIN_S."""
        for (task_id, path), lines in self._streams.items():
            self._show_progress(task_id, path, lines)

    def end_task(self, task_id: TaskId) -> None:
        """Print a task's unterminated lines, and forget the task."""
        for path in ("stdout", "stderr"):
            self._shown_s.pop((task_id, path), None)
            lines = self._streams.pop((task_id, path), None)
            if lines is not None:
                self._put_lines(task_id, path, lines.end())

    def finish(self, *, may_wait: bool = True) -> None:
        """Print what is left, including unterminated lines. Without `may_wait`, a full pipe does not get the rest."""
        for (task_id, path), lines in self._streams.items():
            self._put_lines(task_id, path, lines.end())
        self._streams.clear()
        while may_wait and self.is_stalled:
            self.flush()

    def _show_progress(self, task_id: TaskId, path: str, lines: Lines) -> None:
        if not lines.is_rewritten:
            return
        now_s = time.monotonic()
        if now_s - self._shown_s.get((task_id, path), -SHOW_AGAIN_S) < SHOW_AGAIN_S:
            return

        state = lines.progress()
        if state:
            self._shown_s[task_id, path] = now_s
            self._put_lines(task_id, path, [state])

    def _put_lines(self, task_id: TaskId, path: str, lines: Iterable[bytes]) -> None:
        label = b"[" + task_id.encode() + b"] "
        if data := b"".join(label + line + b"\n" for line in lines):
            self._put(path, data)

    def _put(self, path: str, data: bytes) -> None:
        if not self.may_stall:
            self._write_now(path, data)
        elif data:
            self._unwritten.append((path, memoryview(data)))
            if len(self._unwritten) == 1:
                self.flush()

    def _write_now(self, path: str, data: bytes) -> None:
        if self.unread:
            return
        out = sys.stdout if path == "stdout" else sys.stderr
        try:
            out.buffer.write(data)
            out.buffer.flush()
        except OutputLost as lost:
            # The task continues, and its failure would determine our exit status.
            self.is_incomplete = True
            lost.tell()
            self.unread = lost.is_unread
        except OSError as error:
            self.is_incomplete = True
            silence(out)
            self.unread = isinstance(error, BrokenPipeError)
