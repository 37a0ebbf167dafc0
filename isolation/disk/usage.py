"""Measures a sandbox's disk usage by walking its directory tree in slices.

Like `du`, it counts blocks, counts hard-linked files once, does not follow symlinks, and stays on one file system.
Deleted but open files are missed; only project quotas (quota.py) count them.
"""

from __future__ import annotations

import errno
import os
import stat
from collections.abc import Iterator

import msgspec

from ..inside import open_inside

ENTRIES_A_SLICE = 10_000
"""Entries scanned per slice; takes about 20 ms."""
MAX_ENTRIES = 5_000_000
"""Maximum entries per sandbox; more would take too long to measure."""
MAX_DEPTH = 100
"""Maximum directory depth. Each level holds two descriptors during the walk."""
MAX_LINKED = 200_000
"""Maximum hard-linked files remembered. Further ones are counted once per link."""
BLOCK_BYTES = 512
"""The unit of st_blocks, whatever the file system's own."""
AGENTS_OWN = (errno.EMFILE, errno.ENFILE, errno.ENOMEM)
"""Errors caused by the agent's own resource limits, not by the sandbox."""
_DIRECTORY = os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW | os.O_CLOEXEC


class DiskUsage(msgspec.Struct, frozen=True):
    """The result of a walk."""

    used_bytes: int
    entries: int
    incomplete: str = ""
    """Why `used_bytes` is only a lower bound; empty if it is exact."""
    biggest: str = ""
    """Relative path of the directory whose direct files use the most space; empty for the top, or without files."""
    biggest_bytes: int = 0


class _Directory(msgspec.Struct, eq=False):
    """A directory being scanned."""

    name: str
    descriptor: int
    entries: Iterator[os.DirEntry[str]]
    """The entries not scanned yet."""
    file_bytes: int = 0
    """Usage of its direct files, excluding subdirectories."""


class DiskWalk:
    """One scan of the directory `path`, which stops early when usage exceeds `enough_bytes`. Call `step` on a thread
    until it returns a result, or call `close`."""

    def __init__(self, path: str, enough_bytes: int | None = None, max_entries: int = MAX_ENTRIES) -> None:
        """Raises OSError when the directory cannot be opened."""
        self._enough_bytes = enough_bytes
        self._max_entries = max_entries
        self._used_bytes = 0
        self._entries = 0
        self._linked: set[tuple[int, int]] = set()
        #: The stack of directories from the top to the current one.
        self._open: list[_Directory] = []
        self._biggest = ""
        self._biggest_bytes = 0
        descriptor = os.open(path, _DIRECTORY)
        found = os.fstat(descriptor)
        self._device = found.st_dev
        self._used_bytes = found.st_blocks * BLOCK_BYTES
        self._enter("", descriptor)

    def close(self) -> None:
        while self._open:
            self._leave()

    def step(self, entries: int = ENTRIES_A_SLICE) -> DiskUsage | None:
        """Scan up to `entries` more entries; returns None if unfinished. Raises OSError for AGENTS_OWN errors, after
        which the caller must call `close`."""
        for _ in range(entries):
            if not self._open:
                return self._found()
            if self._enough_bytes is not None and self._used_bytes > self._enough_bytes:
                return self._found("it was not looked at to its end")
            if self._entries >= self._max_entries:
                return self._found(f"it has more than {self._max_entries} files and directories")
            problem = self._look()
            if problem:
                return self._found(problem)
        return None if self._open else self._found()

    def _found(self, incomplete: str = "") -> DiskUsage:
        self.close()
        return DiskUsage(self._used_bytes, self._entries, incomplete, self._biggest, self._biggest_bytes)

    def _enter(self, name: str, descriptor: int) -> None:
        try:
            self._open.append(_Directory(name, descriptor, os.scandir(descriptor)))
        except BaseException:
            os.close(descriptor)
            raise

    def _leave(self) -> None:
        if self._open[-1].file_bytes > self._biggest_bytes:
            self._biggest_bytes = self._open[-1].file_bytes
            self._biggest = "/".join(directory.name for directory in self._open[1:])
        left = self._open.pop()
        close = getattr(left.entries, "close", None)
        if close is not None:
            close()
        os.close(left.descriptor)

    def _look(self) -> str:
        """Scan the next entry. Returns the reason if the walk cannot continue."""
        here = self._open[-1]
        try:
            entry = next(here.entries, None)
            if entry is None:
                self._leave()
                return ""
            found = entry.stat(follow_symlinks=False)
        except OSError as error:
            return _trouble(error)
        self._entries += 1
        if found.st_dev != self._device:
            return ""
        if stat.S_ISDIR(found.st_mode):
            self._used_bytes += found.st_blocks * BLOCK_BYTES
            if len(self._open) >= MAX_DEPTH:
                return f"it is more than {MAX_DEPTH} directories deep"
            return self._descend(entry.name, here.descriptor)
        elif found.st_nlink < 2 or self._is_first(found):
            self._used_bytes += found.st_blocks * BLOCK_BYTES
            here.file_bytes += found.st_blocks * BLOCK_BYTES
        return ""

    def _descend(self, name: str, here: int) -> str:
        try:
            descriptor = open_inside(here, name, _DIRECTORY)
            if os.fstat(descriptor).st_dev != self._device:  # something was mounted there just now
                os.close(descriptor)
            else:
                self._enter(name, descriptor)
        except OSError as error:
            return _trouble(error)
        return ""

    def _is_first(self, found: os.stat_result) -> bool:
        key = (found.st_dev, found.st_ino)
        if key in self._linked:
            return False
        if len(self._linked) < MAX_LINKED:
            self._linked.add(key)
        return True


def _trouble(error: OSError) -> str:
    """Explain why the walk cannot continue. Re-raises errors that the sandbox did not cause."""
    if error.errno in (errno.ENOENT, errno.ENOTDIR, errno.ELOOP):
        return ""  # the task removed or replaced it meanwhile
    if error.errno in AGENTS_OWN:
        raise error
    return f"something in it cannot be read: {error.strerror}"


def measured(path: str, enough_bytes: int | None = None) -> DiskUsage:
    """Measure `path` in one blocking call. Raises OSError."""
    walk = DiskWalk(path, enough_bytes)
    try:
        while (found := walk.step()) is None:
            pass
        return found
    finally:
        walk.close()
