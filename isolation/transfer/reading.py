"""Reads a volume as a stream of records for a transfer. A hostile task may have filled the volume, so no link is
followed, and no device or pipe is opened.
"""

import errno
import os
import stat
from collections.abc import Callable, Generator, Iterator, Sequence
from contextlib import suppress
from operator import attrgetter
from pathlib import Path
from typing import NamedTuple

from mesos_actor.isolation.inside import closed_after
from mesos_actor.isolation.transfer.records import (
    CHUNK_BYTES,
    MAX_DEPTH,
    MAX_PATH_BYTES,
    Begin,
    Data,
    Finish,
    HardLink,
    Record,
    Survey,
)
from mesos_actor.protocol.errors import InvalidInput

MAX_LINK_TABLE_BYTES = 128 << 20
"""The most memory for the paths of files that have several names."""
LINK_ENTRY_BYTES = 250
"""The memory that a file with several names is counted to cost, besides its path."""
MAX_XATTR_BYTES = 256 << 10
"""The limit on the size of one file's extended attributes."""
MAX_SURVEYED_OWNERS = 10_000
"""The most distinct owners that a survey lists."""
_HANDLE = os.O_PATH | os.O_NOFOLLOW | os.O_CLOEXEC


class Uncopyable(InvalidInput):
    """An error raised for files that no host could be sent."""


class _Visit(NamedTuple):
    """The walk enters or leaves an entry. `handle` names that very inode, whatever has happened to its path."""

    path: bytes
    handle: str
    descriptor: int
    about: os.stat_result
    is_leaving: bool = False


def _walk(descriptor: int, path: bytes, *, is_live: bool) -> Iterator[_Visit]:
    """Yield the entry and all below it. A directory comes a second time after its entries."""
    if len(path) > MAX_PATH_BYTES or path.count(b"/") > MAX_DEPTH:
        limits = f"at most {MAX_DEPTH} folders and {MAX_PATH_BYTES:,} bytes"
        raise Uncopyable(f"a path is too long or too deep ({limits}); shorten {os.fsdecode(path)!r:.80}...")
    visit = _Visit(path, f"/proc/self/fd/{descriptor}", descriptor, os.fstat(descriptor))
    is_directory = stat.S_ISDIR(visit.about.st_mode)
    if os.geteuid() and (is_directory or stat.S_ISREG(visit.about.st_mode)) and not os.access(visit.handle, os.R_OK):
        raise Uncopyable(
            f"the host's agent is not root, and may not read {os.fsdecode(path)!r}; change that file's mode"
        )
    yield visit
    if not is_directory:
        return

    tolerated = (FileNotFoundError,) if is_live else ()
    with os.scandir(os.fsencode(visit.handle)) as entries:
        for entry in entries:
            with suppress(*tolerated), closed_after(os.open(entry.name, _HANDLE, dir_fd=descriptor)) as below:
                yield from _walk(below, path + b"/" + entry.name, is_live=is_live)
    yield visit._replace(is_leaving=True)


def survey_volumes(volumes: Sequence[Path], check_wanted: Callable[[], None]) -> Survey:
    """Measure volumes that are in use. Raises InvalidInput, OSError, and whatever `check_wanted` raises."""
    survey = Survey()
    for volume in volumes:
        used_bytes = 0
        file_count = 0
        with closed_after(os.open(volume, _HANDLE | os.O_DIRECTORY)) as top:
            for visit in _walk(top, b".", is_live=True):
                check_wanted()
                if not visit.is_leaving:
                    names = 1 if stat.S_ISDIR(visit.about.st_mode) else max(1, visit.about.st_nlink)
                    used_bytes += visit.about.st_blocks * 512 // names
                    file_count += 1
                if len(survey.user_ids) < MAX_SURVEYED_OWNERS:
                    survey.user_ids.add(visit.about.st_uid)
        survey.used_bytes.append(used_bytes)
        survey.file_counts.append(file_count)
    return survey


def read_volume(volume: Path, *, may_be_linked: bool = False) -> Generator[Record]:
    """Yield the records of a volume that nothing writes to. `may_be_linked`: the agent may give its files further names
    meanwhile, which changes their ctimes. Raises InvalidInput, OSError."""
    stamp = attrgetter("st_mtime_ns", "st_size") if may_be_linked else attrgetter("st_ctime_ns")
    first_paths: dict[tuple[int, int], bytes] = {}
    table_bytes = 0
    with closed_after(os.open(volume, _HANDLE | os.O_DIRECTORY)) as top:
        for visit in _walk(top, b".", is_live=False):
            name = visit.path[1:].rpartition(b"/")[2]
            kind = stat.S_IFMT(visit.about.st_mode)
            inode = (visit.about.st_dev, visit.about.st_ino)
            if inode in first_paths:
                yield HardLink(name, first_paths[inode])
                continue

            if visit.about.st_nlink > 1 and kind in (stat.S_IFREG, stat.S_IFLNK, stat.S_IFIFO):
                first_paths[inode] = visit.path
                table_bytes += LINK_ENTRY_BYTES + len(visit.path)
                if table_bytes > MAX_LINK_TABLE_BYTES:
                    raise Uncopyable(f"over {len(first_paths):,} files have hard links; use a backup to move those")
            try:
                yield from _read_entry(visit, name, kind, stamp)
            except OSError as error:
                raise InvalidInput(f"cannot read {os.fsdecode(visit.path)!r}: {error.strerror}") from None


def _read_entry(visit: _Visit, name: bytes, kind: int, stamp: Callable[[os.stat_result], object]) -> Iterator[Record]:
    about = visit.about
    if kind == stat.S_IFREG:
        yield Begin(name, kind, about.st_size)
        with closed_after(os.open(visit.handle, os.O_RDONLY | os.O_CLOEXEC)) as file:
            yield from _read_data(file, about.st_size)
            if stamp(os.fstat(file)) != stamp(about):
                raise OSError(errno.EBUSY, "a process outside the cluster's tasks is changing it")
    elif kind == stat.S_IFLNK:
        yield Begin(name, kind, link_text=os.readlink(b"", dir_fd=visit.descriptor))
    elif not visit.is_leaving:
        yield Begin(name, kind)

    if kind != stat.S_IFDIR or visit.is_leaving:
        xattrs = _read_xattrs(visit.handle) if kind in (stat.S_IFREG, stat.S_IFDIR, stat.S_IFIFO) else {}
        yield Finish(stat.S_IMODE(about.st_mode), about.st_uid, about.st_gid, about.st_mtime_ns, xattrs)


def _read_data(file: int, size_bytes: int) -> Iterator[Data]:
    end = 0
    while end < size_bytes:
        try:
            start = os.lseek(file, end, os.SEEK_DATA)
        except OSError as error:
            if error.errno == errno.ENXIO:  # the rest is a hole
                return
            raise

        end = os.lseek(file, start, os.SEEK_HOLE)
        while start < end:
            content = os.pread(file, min(CHUNK_BYTES, end - start), start)
            if not content:
                raise OSError(errno.EBUSY, "it has shrunk")
            yield Data(start, content)
            start += len(content)


def _read_xattrs(handle: str) -> dict[bytes, bytes]:
    try:
        names = os.listxattr(handle)
    except OSError as error:
        if error.errno == errno.EOPNOTSUPP:
            return {}
        raise

    xattrs = {}
    size_bytes = 0
    for name in map(os.fsencode, names):
        xattrs[name] = os.getxattr(handle, name)
        size_bytes += len(xattrs[name])
        if size_bytes > MAX_XATTR_BYTES:
            raise OSError(errno.E2BIG, "its extended attributes are too large")
    return xattrs
