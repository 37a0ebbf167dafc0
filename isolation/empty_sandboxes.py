"""Replaces the sandbox of a task that has left nothing by a tombstone, which takes 32 bytes and no inode.

A tombstone tells readers that the task printed nothing, which they could not tell from output that was removed.
So a tombstone is on disk before its sandbox goes. The sandboxes that are removed together share that sync.
"""

import contextlib
import errno
import os
import stat
from collections.abc import Callable, Generator, Iterable
from itertools import islice, takewhile
from typing import NamedTuple

from mesos_actor.isolation.inside import closed_after
from mesos_actor.isolation.launcher.sandbox_layout import TEMPORARY
from mesos_actor.isolation.output.files import STREAMS
from mesos_actor.isolation.retention.tombstones import TombstoneFiles

MAX_TEMPORARY_FOLDERS = 64
"""The most empty directories in a /tmp that still counts as empty. They are the mount points of a work directory or
program in the host's /tmp.
"""
_DIRECTORY = os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW
_FILES = TombstoneFiles("empty-sandboxes", "<HHIII")


class Tombstone(NamedTuple):
    """The record that replaces a removed empty sandbox, with what a listing showed of it. The mode of a stream that had
    no file is 0.
    """

    stdout_mode: int = 0
    stderr_mode: int = 0
    user_id: int = 0
    group_id: int = 0
    changed_s: int = 0

    def modes(self) -> dict[str, int]:
        """Return the mode of each file, ordered by name."""
        streams = {"stderr": self.stderr_mode, "stdout": self.stdout_mode}
        return {name: mode for name, mode in streams.items() if mode}


def find_tombstone(sandbox: str) -> Tombstone | None:
    """Return the tombstone of a sandbox that was removed because it was empty."""
    numbers = _FILES.find(sandbox)
    return None if numbers is None else Tombstone(*numbers)


def remove_empty(sandboxes: Iterable[str], is_wanted: Callable[[], bool] = lambda: True) -> list[str]:
    """Remove those of an agent's ended sandboxes that hold at most empty streams and an empty /tmp, for as long as
    `is_wanted`. Returns the errors; those sandboxes go by their age. Use one thread."""
    errors: list[str] = []
    empty: dict[str, Tombstone] = {}
    for sandbox in takewhile(lambda _: is_wanted(), sandboxes):
        with _collecting_errors(sandbox, errors), closed_after(os.open(sandbox, _DIRECTORY)) as directory:
            tombstone = _describe_if_empty(directory)
            if tombstone is not None:
                _FILES.write(sandbox, tombstone)
                empty[sandbox] = tombstone
    if not empty:
        return errors

    first = next(iter(empty))
    try:
        _FILES.sync(first)
    except OSError as error:
        return [*errors, f"{first}: its tombstone cannot be written to disk: {error.strerror}"]

    for sandbox in takewhile(lambda _: is_wanted(), empty):
        with _collecting_errors(sandbox, errors), closed_after(os.open(sandbox, _DIRECTORY)) as directory:
            for name in empty[sandbox].modes():
                os.unlink(name, dir_fd=directory)
            os.rmdir(sandbox)  # noqa: PTH106 - once for every task: a Path would cost as much as the call
    return errors


@contextlib.contextmanager
def _collecting_errors(sandbox: str, errors: list[str]) -> Generator[None]:
    try:
        yield
    except FileNotFoundError:
        return  # the sandbox was never made, or is collected already
    except OSError as error:
        errors.append(f"{sandbox}: {error.strerror}")


def _describe_if_empty(directory: int) -> Tombstone | None:
    with os.scandir(directory) as entries:
        names = [entry.name for entry in islice(entries, len(STREAMS) + len(TEMPORARY) + 1)]

    modes = dict.fromkeys(STREAMS, 0)
    tombstone = Tombstone()
    for name in names:
        if name in TEMPORARY.values():
            with contextlib.suppress(OSError):  # it holds files, or is one
                _remove_folders(directory, name, MAX_TEMPORARY_FOLDERS)
                continue

        found = os.lstat(name, dir_fd=directory)
        if name not in STREAMS or found.st_size or not stat.S_ISREG(found.st_mode):
            return None
        modes[name] = found.st_mode
        changed_s = int(max(0, min(found.st_mtime, found.st_ctime)))  # a task can set the first to anything
        tombstone = Tombstone(modes["stdout"], modes["stderr"], found.st_uid, found.st_gid, changed_s)
    return tombstone


def _remove_folders(parent: int, name: str, allowed: int) -> int:
    """Remove a directory with at most `allowed` others below it, and return how many more are allowed. Raises OSError
    at anything else."""
    try:
        os.rmdir(name, dir_fd=parent)
    except OSError as error:
        if error.errno != errno.ENOTEMPTY:
            raise
    else:
        return allowed

    with closed_after(os.open(name, _DIRECTORY, dir_fd=parent)) as directory:
        with os.scandir(directory) as entries:
            children = [entry.name for entry in islice(entries, allowed)]
        allowed -= len(children)
        for child in children:
            allowed = _remove_folders(directory, child, allowed)

    os.rmdir(name, dir_fd=parent)
    return allowed
