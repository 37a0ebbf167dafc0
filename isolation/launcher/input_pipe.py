"""The pipe to a command's standard input, and the count of bytes written to it.

The launcher owns the pipe because it outlives the agent: the command sees no EOF when the agent restarts, and the
sender resumes at the counted offset. Nothing is buffered; the sender resends data that did not fit. Standard library
only: the launcher imports this.

A task can hold the pipe's lock for any time, and even a non-blocking write or a close waits for it. So a thread makes
these calls on a **guarded** pipe.
"""

from __future__ import annotations

import _thread  # see log_sync.py
import contextlib
import errno
import fcntl
import os
import resource
from collections.abc import Callable

PIPE_BYTES = 256 << 10
"""The requested pipe capacity. It stays at 64 KiB if the kernel refuses (fs.pipe-user-pages-soft)."""
SPARE_SHARE = 2
"""Pipes leave one in this many descriptors below the soft limit free."""
PATIENCE_S = 0.005
"""How long a write to a guarded pipe is awaited. The sender learns of a later one when it sends the data again."""

ENDED_WITH_LAUNCHER = "the launcher that held its standard input has died, so that ended there"
NO_INPUT = "it was launched without a standard input that can be written to"


def _copy_above(descriptor: int, soft: int, hard: int) -> int:
    """Return a copy of `descriptor` between the two limits on open files. The soft limit is raised only meanwhile,
    because tasks inherit it. Raises OSError if there is no room."""
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
    try:
        return fcntl.fcntl(descriptor, fcntl.F_DUPFD_CLOEXEC, soft)
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))


class InputPipe:
    """The standard input of one command. `reader` is the command's end until `started` was called."""

    __slots__ = ("_busy", "_writer", "ended", "reader", "taken_bytes")

    def __init__(self, is_guarded: bool = False) -> None:
        """Raises OSError, also if too few descriptors would be left for the launcher's other work."""
        #: Held while a thread uses the guarded pipe.
        self._busy = _thread.allocate_lock() if is_guarded else None
        self.reader, self._writer = os.pipe2(os.O_CLOEXEC)
        soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
        if (low := self._writer) > soft - soft // SPARE_SHARE:
            try:
                self._writer = _copy_above(low, soft, hard)
            except (OSError, ValueError):  # ValueError: the hard limit is above fs.nr_open
                os.close(self.reader)
                text = f"the launcher may open {hard} files; raise the agent's hard `ulimit -n`"
                raise OSError(errno.EMFILE, text) from None
            finally:
                os.close(low)
        os.set_blocking(self._writer, False)
        with contextlib.suppress(OSError):
            fcntl.fcntl(self._writer, fcntl.F_SETPIPE_SZ, PIPE_BYTES)
        #: Total bytes written to the pipe.
        self.taken_bytes = 0
        #: All input was delivered, or the command stopped reading.
        self.ended = False

    def started(self) -> None:
        """Close our copy of the read end, after the command has started or failed to start."""
        os.close(self.reader)
        self.reader = -1

    def write(self, offset_bytes: int, data: bytes, end: bool) -> None:
        """Write as much of `data` as fits; it starts at `offset_bytes` in the stream. Skips bytes already written and
        ignores data after a gap. `end`: the stream ends with `data`."""
        if self._busy is None:
            self._write(offset_bytes, data, end)
        elif not self.ended and self._busy.acquire(blocking=False):
            is_started = self._on_thread(lambda: self._write(offset_bytes, data, end))
            if not is_started or self._busy.acquire(timeout=PATIENCE_S):
                self._busy.release()

    def _on_thread(self, work: Callable[[], None]) -> bool:
        """Start a thread that calls `work` and then releases `_busy`. Returns False if the host allows no thread."""

        def working() -> None:
            assert self._busy is not None
            try:
                work()
            finally:
                self._busy.release()

        try:
            _thread.start_new_thread(working, ())
        except RuntimeError:
            return False
        return True

    def _write(self, offset_bytes: int, data: bytes, end: bool) -> None:
        begin = self.taken_bytes - offset_bytes
        if self.ended or not 0 <= begin <= len(data):
            return
        try:
            if begin < len(data):
                self.taken_bytes += os.write(self._writer, memoryview(data)[begin:])
        except BlockingIOError:
            return
        except BrokenPipeError:
            self._close()
            return
        if end and self.taken_bytes == offset_bytes + len(data):
            self._close()

    def close(self) -> None:
        """Close the pipe. The command sees EOF after reading the remaining data."""
        busy = self._busy

        def after_the_write() -> None:
            assert busy is not None
            busy.acquire()
            self._close()

        self.ended = True
        if busy is None or self._writer < 0 or not self._on_thread(after_the_write):
            self._close()

    def _close(self) -> None:
        writer, self._writer, self.ended = self._writer, -1, True
        if writer >= 0:
            os.close(writer)
