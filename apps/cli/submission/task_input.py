"""Forwards our standard input to a task. A thread reads it only as fast as the task consumes it.

A file is read by offset, so it can be sent again from the start, and a loop such as `while read line` on the same file
keeps its position. A terminal is not read while this process is in the background.
"""

from __future__ import annotations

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
from collections.abc import Callable

from ....features.commands.input import PIECE_BYTES, InputRead
from ....protocol.errors import LocalError

FOREGROUND_S = 0.5
"""Interval at which a background job checks whether it may read its terminal."""

_NOTHING = os.makedev(1, 3)
"""/dev/null."""


class TaskInput:
    """Reads standard input. If it is closed or /dev/null, `here` is False and tasks get an empty input."""

    def __init__(self, descriptor: int = 0) -> None:
        self._descriptor = descriptor
        # sys.stdin is None if descriptor 0 was closed; the number may now refer to another file.
        found = os.fstat(descriptor) if sys.stdin is not None else None
        self.here = found is not None and not (stat.S_ISCHR(found.st_mode) and found.st_rdev == _NOTHING)
        self.repeatable = found is not None and stat.S_ISREG(found.st_mode)
        self._begin_bytes = os.lseek(descriptor, 0, os.SEEK_CUR) if self.repeatable else 0
        self.typed = self.here and os.isatty(descriptor)
        self._wanted: queue.SimpleQueue[int] = queue.SimpleQueue()

    def waits(self) -> bool:
        """Whether a file or pipe holds input that will be left unread."""
        if self.repeatable:
            return os.fstat(self._descriptor).st_size > self._begin_bytes
        if not self.here or self.typed or not stat.S_ISFIFO(os.fstat(self._descriptor).st_mode):
            return False
        return fcntl.ioctl(self._descriptor, termios.FIONREAD, bytes(4)) != bytes(4)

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
