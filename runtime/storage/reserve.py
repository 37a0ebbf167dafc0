"""Disk space that a process reserves for its own records and releases when the disk is full.

The reserve is a few preallocated files, called pieces. Removing one frees its space and an inode. Pieces are released
one at a time, with a pause: a task that writes endlessly takes all freed space, and the rest of the reserve must last
until that task is killed.
"""

import contextlib
import errno
import os
import time
from collections.abc import Callable
from pathlib import Path

from mesos_actor.protocol.errors import DiskFull

FULL = (errno.ENOSPC, errno.EDQUOT)
"""Error numbers for a file system or quota that has no space or no inodes left."""
REFUSED = (*FULL, errno.EROFS)
"""The error numbers of a full or read-only file system: nothing was written, and the write may be retried."""
PIECES = 8
"""The number of files in the reserve."""
RESERVE_BYTES = 16 << 20
"""The size of the reserve, which is enough for hours of an agent's records: its store writes about 4 KiB per change."""
SMALLEST_SHARE = 8
"""The divisor that bounds the reserve on a small file system: it takes at most 1/8."""
PLENTY = 4
"""The multiple of the reserve's size that must be free for the reserve to be created or refilled."""
PAUSE_S = 0.5
"""The least time between the releases of two pieces."""


class Reserve:
    """A reserve of preallocated disk space in `directory`, which is created if missing. No space is allocated before
    `allocate`.
    """

    def __init__(
        self, directory: Path, size_bytes: int = RESERVE_BYTES, now_s: Callable[[], float] = time.monotonic
    ) -> None:
        self.directory = directory
        self._size_bytes = size_bytes
        self._now_s = now_s
        self._given_s = -PAUSE_S

    @property
    def pieces(self) -> int:
        """The number of pieces left, out of PIECES."""
        return sum(path.exists() for path in self._paths())

    def allocate(self) -> bool:
        """Allocate the missing pieces if enough space is free. Returns whether the reserve is complete."""
        missing = [path for path in self._paths() if not path.exists()]
        try:
            if missing:
                self.directory.mkdir(mode=0o700, parents=True, exist_ok=True)
                space = os.statvfs(self.directory)
                size_bytes = min(self._size_bytes, space.f_blocks * space.f_frsize // SMALLEST_SHARE)
                if space.f_bavail * space.f_frsize < PLENTY * size_bytes:
                    return False
                for path in missing:
                    _allocate(path, max(1, size_bytes // PIECES))
        except OSError:
            return False  # less free space than reported; retried later
        return True

    def give_up(self) -> bool:
        """Release one piece. Returns False if none is left, or the last release was less than PAUSE_S ago."""
        now_s = self._now_s()
        if now_s - self._given_s < PAUSE_S:
            return False
        for path in self._paths():
            with contextlib.suppress(OSError):
                path.unlink()
                self._given_s = now_s
                return True
        return False

    @property
    def read_only(self) -> bool:
        """Whether the file system is read-only. Tested by opening a piece, without changing it."""
        return any(is_read_only(path) for path in self._paths())

    def write(self, path: Path, text: str) -> None:
        """Atomically replace a small file, releasing a piece if necessary. Raises DiskFull, OSError."""
        partial = path.with_name(f"{path.name}.{os.getpid()}")
        while True:
            try:
                partial.write_text(text)
                with partial.open() as file:
                    os.fsync(file.fileno())  # or a power cut may leave the new name on an empty file
                partial.replace(path)
            except OSError as error:
                partial.unlink(missing_ok=True)
                if error.errno not in FULL:
                    raise
                if not self.give_up():
                    raise DiskFull(f"{path}: the disk is full; free some space on it") from error
            else:
                return

    def _paths(self) -> list[Path]:
        return [self.directory / f"piece-{number}" for number in range(PIECES)]


def _allocate(path: Path, size_bytes: int) -> None:
    """Create a file with preallocated blocks. On failure, removes the file and raises OSError."""
    descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_CLOEXEC, 0o600)
    try:
        os.posix_fallocate(descriptor, 0, size_bytes)
    except OSError:
        path.unlink()
        raise
    finally:
        os.close(descriptor)


def is_full(directory: Path) -> bool:
    """Whether the file system of `directory` is too full for a new small file."""
    path = directory / f"room-{os.getpid()}"
    try:
        _allocate(path, 4_096)
        path.unlink()
    except OSError as error:
        return error.errno in FULL
    return False


def is_read_only(path: Path) -> bool:
    """Whether this file's file system is read-only, as after Linux detects an error. Do not use it on a file that this
    process has locked with fcntl: the lock would be released."""
    try:
        os.close(os.open(path, os.O_WRONLY | os.O_CLOEXEC | os.O_NOFOLLOW))
    except OSError as error:
        return error.errno == errno.EROFS
    return False


def remedy(read_only: bool) -> str:
    """The problem and the fix for a disk that is full or read-only."""
    if read_only:
        return "the file system is read-only; look for its error in the kernel's log, repair it, mount it for writing"
    return "the disk is full; free some space on it"
