"""Replaces the sandbox of a task that has left nothing by a tombstone, which takes 32 bytes and no inode.

A tombstone tells readers that the task printed nothing, which they could not tell from output that was removed.
Tombstones are appended to BUCKETS files, so a look-up reads little. They are not synced: without its tombstone, a
sandbox only counts as removed.
"""

from __future__ import annotations

import contextlib
import errno
import hashlib
import os
import stat
import struct
from itertools import islice
from pathlib import Path
from typing import NamedTuple

from .inside import closed_after
from .output.files import STREAMS
from .pipeline.paths import TEMPORARY

BUCKETS = 64
MAX_BUCKET_BYTES = 512 << 10
"""A full file replaces its predecessor. So the last one to two million tombstones are kept, in at most 64 MiB."""
MAX_TEMPORARY_FOLDERS = 64
"""An empty /tmp may have so many empty directories: the mount points of a work directory or program in the host's."""
_DIRECTORY = os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW
_KEY_BYTES = 16
_FIELDS = struct.Struct("<HHIII")


class Tombstone(NamedTuple):
    """What a listing showed of an empty sandbox. The mode of a stream that had no file is 0."""

    stdout_mode: int = 0
    stderr_mode: int = 0
    user_id: int = 0
    group_id: int = 0
    changed_s: int = 0

    def modes(self) -> dict[str, int]:
        """Return the mode of each file, ordered by name."""
        streams = {"stderr": self.stderr_mode, "stdout": self.stdout_mode}
        return {name: mode for name, mode in streams.items() if mode}


def _locate(sandbox: str) -> tuple[str, bytes]:
    """Return the file for a sandbox's tombstone, and its key there."""
    work_dir, _, framework, container = sandbox.rsplit("/", 3)
    key = hashlib.blake2b(f"{framework}/{container}".encode(), digest_size=_KEY_BYTES).digest()
    return f"{work_dir}/empty-sandboxes/{key[0] % BUCKETS}", key


def find_tombstone(sandbox: str) -> Tombstone | None:
    """Return the tombstone of a sandbox that was removed because it was empty."""
    bucket, key = _locate(sandbox)
    for path in (bucket, f"{bucket}.old"):
        with contextlib.suppress(OSError, struct.error):  # no such file, or a record that a crash has cut short
            records = Path(path).read_bytes()
            offset = records.rfind(key)
            if offset >= 0:
                return Tombstone(*_FIELDS.unpack_from(records, offset + _KEY_BYTES))
    return None


def remove_if_empty(sandbox: str) -> None:
    """Remove an ended container's sandbox if it holds at most empty streams and an empty /tmp. Use one thread.
    Raises OSError."""
    with closed_after(os.open(sandbox, _DIRECTORY)) as directory:
        tombstone = _describe_if_empty(directory)
        if tombstone is None:
            return

        _write_tombstone(sandbox, tombstone)  # first, so that a reader who misses a file finds this
        for name in tombstone.modes():
            os.unlink(name, dir_fd=directory)
    os.rmdir(sandbox)  # noqa: PTH106 - once for every task: a Path would cost as much as the call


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


def _write_tombstone(sandbox: str, tombstone: Tombstone) -> None:
    bucket, key = _locate(sandbox)
    flags = os.O_WRONLY | os.O_APPEND | os.O_CREAT
    try:
        descriptor = os.open(bucket, flags, 0o600)
    except FileNotFoundError:
        Path(bucket).parent.mkdir(0o700)
        descriptor = os.open(bucket, flags, 0o600)

    with closed_after(descriptor):
        os.write(descriptor, key + _FIELDS.pack(*tombstone))
        if os.lseek(descriptor, 0, os.SEEK_CUR) >= MAX_BUCKET_BYTES:
            Path(bucket).replace(f"{bucket}.old")
