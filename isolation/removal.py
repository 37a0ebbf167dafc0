"""Removes a directory tree that a task has made, whatever its depth and permissions.

`shutil.rmtree` recurses, and holds a descriptor for each level. This walk holds two descriptors, and follows no link.
"""

from __future__ import annotations

import errno
import os
from collections.abc import Callable
from contextlib import ExitStack, suppress
from pathlib import Path

from .inside import open_inside

_DIRECTORY = os.O_RDONLY | os.O_DIRECTORY


def remove_tree(path: Path, stop: Callable[[], bool] = bool) -> bool:
    """Delete a sandbox or volume regardless of the permissions that its task set. Returns whether it is gone."""
    for _ in range(3):  # another task of the same user may still write there
        with suppress(OSError):
            remove_all(path, stop)
        if not os.path.lexists(path):
            return True
    return False


def remove_all(path: Path, stop: Callable[[], bool] = bool) -> None:
    """Remove the file, link or tree `path`, if it exists. Raises OSError, after removing as much as possible. Leaves
    the rest of a tree once `stop` returns True, because each file can wait for a lock that a task holds."""
    if not os.path.lexists(path):
        return
    if path.is_symlink() or not path.is_dir():
        path.unlink()
        return
    walk = _Walk(os.open(path.parent, _DIRECTORY | os.O_CLOEXEC), path.name, stop)
    try:
        walk.run()
    finally:
        os.close(walk.here)
    if walk.error is not None:
        raise walk.error


class _Walk:
    """Removes the directory `name` from the open directory `here`. `error` is the first failure."""

    def __init__(self, here: int, name: str, stop: Callable[[], bool]) -> None:
        self._stop = stop
        self.here = here
        self.error: OSError | None = None
        self._waiting = [name]
        #: For each directory above: its identity, the name that was entered, and its other subdirectories.
        self._above: list[tuple[os.stat_result, str, list[str]]] = []

    def run(self) -> None:
        while (self._waiting or self._above) and not self._stop():
            name = "" if self._waiting else self._ascend()
            try:
                if name:
                    os.rmdir(name, dir_fd=self.here)
                else:
                    self._descend(self._waiting.pop())
            except OSError as error:
                self.error = self.error or error

    def _descend(self, name: str) -> None:
        identity, below = os.fstat(self.here), _opened_up(self.here, name)
        os.close(self.here)
        self._above.append((identity, name, self._waiting))
        self.here, self._waiting = below, []
        with os.scandir(below) as entries:
            for entry in entries:
                if self._stop():
                    return
                try:
                    if entry.is_dir(follow_symlinks=False):
                        self._waiting.append(entry.name)
                    else:
                        os.unlink(entry.name, dir_fd=below)
                except OSError as error:
                    self.error = self.error or error

    def _ascend(self) -> str:
        """Enter the parent, and return the name of the directory that was left. Raises OSError if that was moved."""
        identity, name, self._waiting = self._above.pop()
        below, self.here = self.here, os.open("..", _DIRECTORY | os.O_CLOEXEC, dir_fd=self.here)
        os.close(below)
        if not os.path.samestat(os.fstat(self.here), identity):
            raise OSError(errno.ESTALE, "it was moved during its removal", name)
        return name


def _opened_up(parent: int, name: str) -> int:
    """Open a subdirectory, after giving its owner the permissions to empty it. Root needs none."""
    with ExitStack() as stack:
        stack.callback(os.close, handle := open_inside(parent, name, os.O_PATH | os.O_DIRECTORY))
        found = os.fstat(handle)
        if found.st_mode & 0o700 != 0o700 and 0 != os.geteuid() == found.st_uid:
            Path(f"/proc/self/fd/{handle}").chmod(0o700)
        return os.open(".", _DIRECTORY | os.O_CLOEXEC, dir_fd=handle)
