"""The kernel's notifications of changed files: inotify(7), through three functions of every C library."""

import contextlib
import ctypes
import os
import struct
from pathlib import Path

MODIFY = 0x2
ATTRIB = 0x4
"""Also reports that the file has lost a name."""
CLOSE_WRITE = 0x8
MOVE_SELF = 0x800
ONE_SHOT = 0x8000_0000
"""The watch ends with its first event."""
OVERFLOW = -1
"""Stands for a watch's number when the kernel's queue has overflowed (fs.inotify.max_queued_events)."""
READ_BYTES = 65_536
"""The size of one read of the descriptor."""
MAX_READS = 64
"""The most reads of the descriptor in one call. It stays readable if more events are queued."""
OLD_MAX_WATCHES = 8_192
"""The default of fs.inotify.max_user_watches before Linux 5.11, and its least default since."""

_HEADER = struct.Struct("iIII")
"""struct inotify_event. Events of a watched file carry no name."""


class Inotify:
    """An inotify instance that watches files, and no directories. `fileno` becomes readable when `read` has news."""

    def __init__(self) -> None:
        """Raises OSError."""
        self._libc = ctypes.CDLL(None, use_errno=True)
        self._descriptor = _checked(self._libc.inotify_init1(os.O_NONBLOCK | os.O_CLOEXEC))

    def fileno(self) -> int:
        return self._descriptor

    def close(self) -> None:
        """End all watches."""
        if self._descriptor >= 0:
            os.close(self._descriptor)
        self._descriptor = -1

    def add(self, path: str, mask: int) -> int:
        """Watch a file, and return the watch's number, which is the same for all paths of a file. Raises OSError."""
        return _checked(self._libc.inotify_add_watch(self._descriptor, os.fsencode(path), ctypes.c_uint32(mask)))

    def remove(self, number: int) -> None:
        """End a watch, unless it has ended by itself."""
        self._libc.inotify_rm_watch(self._descriptor, number)

    def read(self) -> set[int]:
        """Return the watches that have had an event, or have ended, since the last call. Never blocks."""
        changed: set[int] = set()
        with contextlib.suppress(BlockingIOError):
            for _ in range(MAX_READS):
                changed.update(event[0] for event in _HEADER.iter_unpack(os.read(self._descriptor, READ_BYTES)))
        return changed


def max_user_watches() -> int:
    """Return how many watches all processes of one Unix user can have together."""
    try:
        return int(Path("/proc/sys/fs/inotify/max_user_watches").read_text())
    except OSError:  # a container may hide it
        return OLD_MAX_WATCHES


def _checked(result: int) -> int:
    if result < 0:
        number = ctypes.get_errno()
        raise OSError(number, os.strerror(number))
    return result
