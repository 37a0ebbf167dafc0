"""Finds what a host of a gang has deleted from its checkpoint folder, so that the other hosts do not bring it back.

Before a gang starts, each host's folder gets a list of its entries, which travels with the folder. An entry that is
listed and missing was deleted. It goes from the merged folder too, unless another host has changed it. A task can
alter the list, but so only deletes its own files. Without a readable list, nothing is deleted.
"""

import errno
import os
import stat
from collections.abc import Iterator
from itertools import islice
from pathlib import Path
from typing import NamedTuple

import msgspec

from mesos_actor.isolation.inside import closed_after, remove_all
from mesos_actor.isolation.transfer.records import MAX_DEPTH

LIST_NAME = ".mesos-actor-inherited"
"""The file in a checkpoint folder that lists the entries that the folder has inherited."""
MAX_ENTRIES = 100_000
"""The most entries in the list of inherited entries. The deletion of further ones is not noticed."""
MAX_LIST_BYTES = 32 << 20
"""The most bytes that are read of the list of inherited entries. Deletions beyond this bound are not noticed."""

type Version = tuple[bytes, str]
"""An entry's path, and its time and size. These are empty for a directory."""

_NO_LINK = os.O_NOFOLLOW | os.O_CLOEXEC


class _Entry(NamedTuple):
    parent: int
    name: str
    version: Version


def _walk(directory: int, above: bytes = b"", depth: int = 0) -> Iterator[_Entry]:
    """Yield the entries below an open directory, each directory after its own entries."""
    if depth > MAX_DEPTH:
        raise OSError(f"its folders are nested more than {MAX_DEPTH} deep")
    for name in os.listdir(directory):
        path = above + os.fsencode(name)
        about = os.lstat(name, dir_fd=directory)
        if stat.S_ISDIR(about.st_mode):
            with closed_after(os.open(name, os.O_RDONLY | os.O_DIRECTORY | _NO_LINK, dir_fd=directory)) as inner:
                yield from _walk(inner, path + b"/", depth + 1)
            yield _Entry(directory, name, (path, ""))
        elif depth or name != LIST_NAME:
            yield _Entry(directory, name, (path, f"{about.st_mtime_ns} {about.st_size}"))


def write_list(folder: int, *, is_wanted: bool) -> None:
    """Replace the list in an open folder, or only remove it. An empty folder stays empty. Raises OSError."""
    remove_all(Path(f"/proc/self/fd/{folder}", LIST_NAME))
    versions = dict(entry.version for entry in islice(_walk(folder), MAX_ENTRIES)) if is_wanted else {}
    if not versions:
        return

    descriptor = os.open(LIST_NAME, os.O_WRONLY | os.O_CREAT | os.O_EXCL | _NO_LINK, 0o644, dir_fd=folder)
    with open(descriptor, "wb") as file:
        owner = os.fstat(folder)
        os.fchown(descriptor, owner.st_uid, owner.st_gid)
        file.write(msgspec.msgpack.encode(versions))


def _read_list(folder: int) -> dict[bytes, str]:
    try:
        if not stat.S_ISREG(os.lstat(LIST_NAME, dir_fd=folder).st_mode):
            return {}
        with open(os.open(LIST_NAME, os.O_RDONLY | os.O_NONBLOCK | _NO_LINK, dir_fd=folder), "rb") as file:
            return msgspec.msgpack.decode(file.read(MAX_LIST_BYTES), type=dict[bytes, str])
    except FileNotFoundError, msgspec.DecodeError, UnicodeError:
        return {}


def find_deletions(folder: int) -> set[Version]:
    """Return what an open folder has inherited, and no longer has. Raises OSError."""
    listed = _read_list(folder)
    for entry in _walk(folder) if listed else ():
        path, _ = entry.version
        listed.pop(path, None)
    return set(listed.items())


def apply_deletions(folder: int, deletions: set[Version]) -> None:
    """Remove these files from an open folder, and these directories if they are empty then. Raises OSError."""
    for entry in _walk(folder) if deletions else ():
        if entry.version not in deletions:
            continue

        _, is_file = entry.version
        before = os.fstat(entry.parent)
        try:
            (os.unlink if is_file else os.rmdir)(entry.name, dir_fd=entry.parent)
        except OSError as error:
            if error.errno != errno.ENOTEMPTY:
                raise
        os.utime(entry.parent, ns=(before.st_atime_ns, before.st_mtime_ns))  # trainers sort checkpoints by their times
