"""Unpacks a task's archive into its sandbox, in bounded memory. Only the helper process imports this.

Archives are untrusted: nothing is written through a symlink, outside the sandbox or beyond the limits. Symlinks are
created last. They may lead anywhere, like those that the task makes itself. Devices and pipes are rejected.
"""

import lzma
import os
import stat
import time
import zipfile
import zlib
from compression import zstd
from typing import IO, cast

import msgspec

from mesos_actor.isolation.images.blob import Blob, IsalError, decompressed
from mesos_actor.isolation.images.directory import Parts
from mesos_actor.isolation.images.errors import ImageError
from mesos_actor.isolation.images.tar import DIRECTORY, FILE, HARD_LINK, SYMLINK, ByteSource, TarReader
from mesos_actor.isolation.pipeline.fetch_target import (
    ArchiveRequest,
    FetchTarget,
    Unpacked,
    is_zip,
    relative_parts,
    sample_links,
)
from mesos_actor.isolation.pipeline.helper_process import FetchError, answer, check_fit, request_of
from mesos_actor.protocol.space import UNLIMITED_BYTES
from mesos_actor.protocol.validation.workdirs import REQUIRED_LINK

MAX_MEMORY_BYTES = 256 << 20
"""Data memory limit of the helper. A zip with 200,000 members needs 115 MiB, `xz -9` needs 65 MiB."""
MAX_LINK_BYTES = 4_096
"""The longest target of a symlink in a zip archive."""
_REST_BYTES = 64 << 20
"""Maximum bytes read after the end of a compressed archive to reach its checksum."""
_BLOCK_BYTES = 4_096
_DAMAGED = (
    zipfile.BadZipFile,
    EOFError,
    zstd.ZstdError,
    lzma.LZMAError,
    zlib.error,
    IsalError,
    KeyError,
    ValueError,
    RuntimeError,
)


def unpack(
    name: str,
    source: IO[bytes],
    target: FetchTarget,
    below: Parts,
    max_members: int,
    spare_bytes: int = UNLIMITED_BYTES,
) -> None:
    """Unpack the archive `name` into the sandbox subdirectory `below`. Its content tells its format. Raises
    FetchError, or OSError for disk errors. NoSpace has the size of all files, if that is above `spare_bytes`."""
    blob = Blob(source, "the archive")
    try:
        if is_zip(name, blob.peek(4)):
            _unzip(source, target, below, max_members, spare_bytes)
        else:
            _untar(blob, target, below, max_members, spare_bytes)
    except ImageError as error:
        raise FetchError(str(error)) from None
    except _DAMAGED as error:
        raise FetchError(f"the archive is damaged or unsupported: {error}") from None
    except OSError as error:
        if error.errno is None:  # a format error from gzip or bz2
            raise FetchError(f"the archive is damaged or unsupported: {error}") from None
        raise
    target.finish(below)


def _untar(source: Blob, target: FetchTarget, below: Parts, max_members: int, spare_bytes: int) -> None:
    plain = decompressed(source)
    archive = TarReader(plain, "the archive")
    total_bytes = unwritten_bytes = 0
    for number, entry in enumerate(archive, 1):
        _check_count(number, max_members)

        # A tar tells its size only member by member. Once that is too much, the other members are only counted.
        total_bytes += _on_disk_bytes(entry.size_bytes)
        if total_bytes > spare_bytes:
            unwritten_bytes += entry.size_bytes
            target.check_budget(unwritten_bytes)
            continue

        parts = below + relative_parts(entry.name, "member")
        if entry.kind == DIRECTORY:
            target.add_directory(parts, entry.mode, entry.mtime_ns)
        elif entry.kind == FILE:
            target.write(parts, archive, entry.mode, entry.mtime_ns)
        elif entry.kind == HARD_LINK:
            target.name_again(parts, below + relative_parts(entry.link, "member"))
        elif entry.kind == SYMLINK:
            target.link_later(parts, entry.link, entry.mtime_ns)
            if entry.comment == REQUIRED_LINK.encode():
                target.required_links.append(("/".join(parts)[-MAX_LINK_BYTES:], entry.link))
        else:
            raise FetchError(f"member {entry.name!r} is neither a file, a directory nor a link")
    check_fit(total_bytes, spare_bytes)
    if not archive.offset:
        raise FetchError("the archive is damaged or unsupported: it is empty")
    left_bytes = _REST_BYTES
    while plain is not source and left_bytes > 0 and (data := plain.read(1 << 16)):
        left_bytes -= len(data)


def _unzip(source: IO[bytes], target: FetchTarget, below: Parts, max_members: int, spare_bytes: int) -> None:
    with zipfile.ZipFile(source) as archive:
        members = archive.infolist()
        _check_count(len(members), max_members)
        target.check_budget(sum(member.file_size for member in members))
        check_fit(sum(_on_disk_bytes(member.file_size) for member in members), spare_bytes)
        for member in members:
            parts = below + relative_parts(member.filename, "member")
            mode = member.external_attr >> 16
            if member.is_dir():
                target.add_directory(parts, mode or 0o755, _mtime_ns(member))
            elif stat.S_ISLNK(mode):
                with archive.open(member) as content:
                    to = content.read(MAX_LINK_BYTES + 1)
                if len(to) > MAX_LINK_BYTES:
                    raise FetchError(f"member {member.filename!r} is a link of more than {MAX_LINK_BYTES} bytes")
                target.link_later(parts, os.fsdecode(to), _mtime_ns(member))
            else:
                with archive.open(member) as content:
                    target.write(parts, cast("ByteSource", content), mode or 0o644, _mtime_ns(member))


def _on_disk_bytes(size_bytes: int) -> int:
    return -(-size_bytes // _BLOCK_BYTES) * _BLOCK_BYTES


def _mtime_ns(member: zipfile.ZipInfo) -> int:
    """The time in Info-ZIP's extra field, which is in UTC; else the zip's own, which is local time."""
    if member.extra.startswith(b"UT") and len(member.extra) >= 9 and member.extra[4] & 1:
        return int.from_bytes(member.extra[5:9], "little") * 1_000_000_000
    return int(time.mktime((*member.date_time, 0, 0, -1))) * 1_000_000_000


def _check_count(count: int, max_members: int) -> None:
    if count > max_members:
        raise FetchError(f"more than {max_members} members, the bound for one archive")


def main() -> None:
    """Entry point of the helper process."""
    request = msgspec.convert(request_of(), ArchiveRequest)

    def work(archive: IO[bytes]) -> Unpacked:
        with FetchTarget(".", request.max_bytes, lambda: None, entry_bytes=request.entry_bytes) as target:
            unpack(request.name, archive, target, request.below, request.max_members, request.spare_bytes)
            links = [(os.fsencode(name), os.fsencode(to)) for name, to in sample_links(target.required_links)]
            return Unpacked(request.max_bytes - target.left_bytes, links)

    answer(work, MAX_MEMORY_BYTES, request.user)
