"""The rules that decide which files of the host a launch may read. Standard library only: a helper imports this."""

import contextlib
import errno
import os
import stat
from collections.abc import Iterable
from io import BufferedReader
from pathlib import Path
from typing import NamedTuple

from mesos_actor.isolation.inside import closed_after, open_through

NOBODY = 65_534
"""The id of the group `nobody`, for a reader that has no group."""

MEMORY_DIRECTORY = "/dev/shm"
"""A file system in memory, which holds the tasks' secrets."""

OF_OTHER_TASKS = ("/proc", "/sys", MEMORY_DIRECTORY)
"""Directories in which the agent sees other tasks. A private launch fetches nothing from them."""

UNREADABLE = "the task's user may not read it"


class Reader:
    """The user whose read permissions apply, so that a task cannot gain access to files through a root agent. The
    primary group `group_id` defaults to the lowest of `groups`."""

    def __init__(self, user_id: int, groups: Iterable[int], group_id: int | None = None) -> None:
        self.user_id = user_id
        self.groups = frozenset(groups)
        self.group_id = min(self.groups, default=NOBODY) if group_id is None else group_id

    @property
    def ids(self) -> tuple[int, int, list[int]]:
        """The user id, the primary group and all groups."""
        return self.user_id, self.group_id, sorted(self.groups)

    def _may(self, found: os.stat_result, bit: int) -> bool:
        if found.st_uid == self.user_id:
            return bool(found.st_mode & (bit << 6))
        if found.st_gid in self.groups:
            return bool(found.st_mode & (bit << 3))
        return bool(found.st_mode & bit)

    def may_read(self, descriptor: int) -> bool:
        """Whether the permission bits allow this user to open the file. Checks the open file, because its name may
        refer to another file by now."""
        real = _real_path(descriptor)
        try:
            found = os.fstat(descriptor)
            if not os.path.samestat(real.lstat(), found):
                return False  # it was reached through /proc, and is in another container or in memory
            return self._may(found, 4) and all(self._may(parent.stat(), 1) for parent in real.parents)
        except OSError:
            return False  # it was moved away meanwhile


class Hidden(NamedTuple):
    """A directory that private launches must not see, and its identity when the agent started."""

    path: str
    device: int
    inode: int

    @classmethod
    def of(cls, path: Path) -> Hidden:
        """Identify the directory at `path`. Raises OSError."""
        found = path.stat()
        return cls(os.path.realpath(path), found.st_dev, found.st_ino)

    def holds(self, file: Path) -> bool:
        """Whether the file with this real path is in the directory, even if that was renamed. Raises OSError."""
        return any((found.st_dev, found.st_ino) == self[1:] for found in map(os.stat, file.parents))


class ReadRules(NamedTuple):
    """The rules for which files of the host one launch may read. The default allows all that the agent may read."""

    reader: Reader | None = None
    """The user whose permissions apply; None: the agent's own user."""
    hidden: tuple[Hidden, ...] | None = None
    """Set for a private launch: the key directory and the work directory."""
    shared_roots: tuple[str, ...] | None = None
    """If set, only world-readable files are read outside these directories."""

    def open(self, path: str) -> BufferedReader:
        """Open the regular file at the host's absolute `path`. Raises OSError, whose text gives the rule."""
        try:
            file = read_if_regular(self._find(path))
        except PermissionError:
            raise PermissionError(errno.EACCES, UNREADABLE) from None
        if file is None:
            raise OSError(errno.EINVAL, "not a regular file")

        with contextlib.ExitStack() as on_error:
            on_error.callback(file.close)
            if refusal := self._refusal(file.fileno()):
                raise PermissionError(errno.EACCES, refusal)
            on_error.pop_all()
        return file

    def _find(self, path: str) -> int:
        """Return an O_PATH descriptor. Raises PermissionError if the path leads through a directory that is closed to
        the launch, whatever that directory holds.
        """
        if self.hidden is None:
            return os.open(path, os.O_PATH | os.O_CLOEXEC)

        closed = {folder[1:] for folder in self.hidden}
        for directory in OF_OTHER_TASKS:
            with contextlib.suppress(FileNotFoundError):
                closed.add(Hidden.of(Path(directory))[1:])
        return open_through(path, lambda found: (found.st_dev, found.st_ino) not in closed)

    def _refusal(self, descriptor: int) -> str:
        """Why the task may not have this open file; empty if it may."""
        real = _real_path(descriptor)
        if self.hidden is not None:
            if _is_of_a_process(descriptor):
                return "while the access table is enforced, nothing is fetched through /proc"
            is_in_memory = real.is_relative_to(os.path.realpath(MEMORY_DIRECTORY))
            if is_in_memory or any(folder.holds(real) for folder in self.hidden):
                return UNREADABLE

        if self.reader is not None:
            # With the reader's ids, the file system has decided, and it also knows the access control lists.
            is_checked = os.geteuid() == self.reader.user_id and not _is_of_a_process(descriptor)
            if not (is_checked or self.reader.may_read(descriptor)):
                return UNREADABLE

        if self.shared_roots is not None:
            if _is_of_a_process(descriptor):
                return "with --confine-all, nothing is fetched through /proc"
            is_shared = any(real.is_relative_to(os.path.realpath(root)) for root in self.shared_roots)
            if not (is_shared or Reader(-1, ()).may_read(descriptor)):
                return "with --confine-all, a file must be readable by all users, or be in --volume-roots"
        return ""


AGENTS_RULES = ReadRules()
"""The rules that allow all that the agent itself may read."""


def read_if_regular(handle: int) -> BufferedReader | None:
    """Open the file of an O_PATH descriptor for reading, and close that descriptor. Returns None for any other kind of
    file, without opening it: that alone starts a watchdog device, or wakes the writer of a FIFO. Raises OSError."""
    with closed_after(handle):
        if not stat.S_ISREG(os.fstat(handle).st_mode):
            return None
        return os.fdopen(os.open(f"/proc/self/fd/{handle}", os.O_RDONLY | os.O_NONBLOCK | os.O_CLOEXEC), "rb")


def _real_path(descriptor: int) -> Path:
    return Path(f"/proc/self/fd/{descriptor}").readlink()


def _is_of_a_process(descriptor: int) -> bool:
    """Whether the file is in /proc, or has no name on the host, like a memory file or a file of another container.
    Permission bits do not tell who may read such a file."""
    real = _real_path(descriptor)
    try:
        return real.is_relative_to("/proc") or not os.path.samestat(real.lstat(), os.fstat(descriptor))
    except OSError:
        return True
