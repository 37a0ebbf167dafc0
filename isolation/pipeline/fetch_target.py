"""Writes fetched files into a sandbox. Uses descriptors, never follows symlinks, and counts all bytes.

Archives are unpacked in a helper process that has only the permissions of the task's user.
"""

import os
import stat
import threading
from collections.abc import Callable
from typing import IO

import msgspec

from mesos_actor.isolation.images.directory import NotADirectory, Parts, Tree
from mesos_actor.isolation.images.tar import ByteSource
from mesos_actor.isolation.inside import closed_after
from mesos_actor.isolation.pipeline.helper_process import FetchError, run_in_helper, zygote_with
from mesos_actor.protocol.space import UNLIMITED_BYTES

TAR_ENDINGS = (".tar", ".tar.gz", ".tgz", ".tar.bz2", ".tbz2", ".tar.xz", ".txz", ".tar.zst", ".tzst")
"""The suffixes of file names that are unpacked as tar archives."""
ZIP_ENDINGS = (".zip",)
"""The suffixes of file names that are unpacked as zip archives."""
MAX_CHECKED_LINKS = 100
"""The most links whose targets are looked up before a task starts. A data set may consist of links."""
_ZIP_MAGIC = (b"PK\3\4", b"PK\5\6")
_CHUNK_BYTES = 1 << 20
_KEPT_MODE = 0o775
"""The mode bits that a fetched file keeps: no set-user-ID bits, and no write permission for every user of the host."""
_KEPT_TIMES_NS = range(1_000_000_000, 1_000_000_000 << 40)
"""The times that a fetched file keeps. Reproducible archives have 0, which programs such as zip refuse."""
_RESERVED_NAMES = ("stdout", "stderr")


def relative_parts(name: str, what: str) -> Parts:
    """Split a relative path, which must not escape its directory. Raises FetchError."""
    parts = tuple(part for part in name.split("/") if part not in ("", "."))
    if name.startswith("/") or ".." in parts or "\0" in name:
        raise FetchError(f"{what}: {name!r} must be a relative path without '..'")
    return parts


def _check_name(parts: Parts) -> None:
    if not parts or parts[0] in _RESERVED_NAMES:
        raise FetchError(f"{'/'.join(parts)!r} is not a name for a file of yours in a sandbox")


class FetchTarget:
    """Writes fetched files into the directory `sandbox`, within a budget of bytes. `left_bytes`: the remaining write
    budget. `check` raises if the fetch is cancelled. `owner`: uid and gid of new files; None: our own. `entry_bytes`:
    the least that a file, directory or link takes of the budget. Use as a context manager. Methods raise FetchError, or
    OSError for disk errors.
    """

    def __init__(
        self,
        sandbox: str,
        left_bytes: int,
        check: Callable[[], None],
        owner: tuple[int, int] | None = None,
        entry_bytes: int = 0,
    ) -> None:
        self.entry_bytes = entry_bytes
        self.required_links: list[tuple[str, str]] = []
        """The path and the target of each link that must lead somewhere for the task."""
        self._tree = Tree(sandbox)
        self._bound_bytes = self.left_bytes = left_bytes
        self._check = check
        self._owner = owner
        self._links: list[tuple[Parts, str, int]] = []
        self._directories: dict[Parts, tuple[int, int]] = {}

    def __enter__(self) -> FetchTarget:
        return self

    def __exit__(self, *_: object) -> None:
        self._tree.__exit__()

    def give_top(self) -> None:
        """Change the ownership of the sandbox directory to `owner`."""
        if self._owner is not None:
            os.fchown(self._tree.root, *self._owner)

    def directory(self, parts: Parts) -> int:
        """Open the directory, creating it if needed. The descriptor is valid until the next call."""
        made: list[Parts] = []

        def count(at: Parts) -> None:
            made.append(at)
            self._spend(self.entry_bytes)

        try:
            folder = self._tree.directory(parts, count)
            for at in made:
                self._give(self._tree.directory(at), 0o755)
            return self._tree.directory(parts) if made else folder
        except NotADirectory as error:
            kind = "a link" if error.is_link else "no directory"
            raise FetchError(f"{'/'.join(parts)!r}: {str(error)!r} on its way is {kind}") from None

    def _spend(self, size_bytes: int) -> None:
        self.check_budget(size_bytes)
        self.left_bytes -= size_bytes

    def check_budget(self, size_bytes: int) -> None:
        """Raise FetchError if so much more may not be written."""
        if size_bytes > self.left_bytes:
            raise FetchError(f"more than {self._bound_bytes} bytes, the bound for what is fetched here")

    def _give(self, descriptor: int, mode: int, mtime_ns: int = 0) -> None:
        if self._owner is not None:
            os.fchown(descriptor, *self._owner)
        os.fchmod(descriptor, mode)
        if mtime_ns in _KEPT_TIMES_NS:
            os.utime(descriptor, ns=(mtime_ns, mtime_ns))

    def write(self, parts: Parts, source: ByteSource, mode: int, mtime_ns: int = 0) -> None:
        """Put all of `source` in a new file, replacing what a former URI left there."""
        folder = self._place(parts)
        paid_bytes = self.entry_bytes
        flags = os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_NOFOLLOW | os.O_CLOEXEC
        with closed_after(os.open(parts[-1], flags, 0o600, dir_fd=folder)) as file:  # a buffer costs more calls
            while chunk := source.read(_CHUNK_BYTES):
                self._check()
                self._spend(max(0, len(chunk) - paid_bytes))
                paid_bytes = max(0, paid_bytes - len(chunk))
                while chunk:
                    chunk = chunk[os.write(file, chunk) :]
            self._give(file, mode & _KEPT_MODE | 0o400, mtime_ns)

    def _place(self, parts: Parts) -> int:
        """Open the parent directory of a new entry, and ensure that the entry's name is free."""
        _check_name(parts)
        folder = self.directory(parts[:-1])
        self._spend(self.entry_bytes)
        try:
            os.unlink(parts[-1], dir_fd=folder)
        except FileNotFoundError:
            return folder
        except IsADirectoryError:
            raise FetchError(f"{'/'.join(parts)!r} is a directory already") from None
        return folder

    def name_again(self, parts: Parts, original: Parts) -> None:
        """Create a hard link to a file in the sandbox."""
        _check_name(parts)
        text = f"{'/'.join(parts)!r} links to {'/'.join(original)!r}, which is no file"
        try:
            found = self._tree.found(original)
        except NotADirectory:
            found = None
        if found is None or not stat.S_ISREG(found.st_mode) or original == parts:
            raise FetchError(text)
        self._place(parts)
        self._tree.hard_link(original, parts)

    def link_later(self, parts: Parts, to: str, mtime_ns: int = 0) -> None:
        """Queue a symlink. Symlinks are created last, so that nothing is written through them."""
        _check_name(parts)
        if not to or "\0" in to:
            raise FetchError(f"the link {'/'.join(parts)!r} has no valid target")
        self._links.append((parts, to, mtime_ns))

    def add_directory(self, parts: Parts, mode: int, mtime_ns: int) -> None:
        """Create a directory. It gets its mode and time in `finish`, when nothing more is written into it."""
        self.directory(parts)
        self._directories[parts] = mode, mtime_ns

    def finish(self, top: Parts) -> None:
        """Create the queued symlinks, and set the modes and times of the added directories other than `top`."""
        for parts, to, mtime_ns in self._links:
            folder = self._place(parts)
            os.symlink(to, parts[-1], dir_fd=folder)
            if self._owner is not None:
                os.chown(parts[-1], *self._owner, dir_fd=folder, follow_symlinks=False)
            if mtime_ns in _KEPT_TIMES_NS:
                os.utime(parts[-1], ns=(mtime_ns, mtime_ns), dir_fd=folder, follow_symlinks=False)
        for parts in sorted(self._directories.keys() - {top}, key=len, reverse=True):
            mode, mtime_ns = self._directories[parts]
            self._give(self.directory(parts), mode & _KEPT_MODE | 0o500, mtime_ns)


def sample_links(links: list[tuple[str, str]]) -> list[tuple[str, str]]:
    """Return at most MAX_CHECKED_LINKS, evenly spread."""
    return links[:: len(links) // (MAX_CHECKED_LINKS + 1) + 1][:MAX_CHECKED_LINKS]


def is_archive(name: str) -> bool:
    """Whether the name is that of an archive."""
    return name.endswith(TAR_ENDINGS + ZIP_ENDINGS)


def is_zip(name: str, start: bytes) -> bool:
    """Whether the archive with this name and these first four bytes is a zip, which may begin with a program."""
    return start in _ZIP_MAGIC or name.endswith(ZIP_ENDINGS)


_PROGRAM = "from mesos_actor.isolation.pipeline.archive import main; main()"
_ZYGOTE = zygote_with("mesos_actor.isolation.pipeline.archive")


class ArchiveRequest(msgspec.Struct, frozen=True, kw_only=True):
    """A request to unpack the archive `name` into the sandbox subdirectory `below`."""

    name: str
    below: Parts
    max_bytes: int
    max_members: int
    user: tuple[int, int, list[int]] | None
    """The (uid, gid, groups) to run as; None: the agent's."""
    entry_bytes: int = 0
    spare_bytes: int = UNLIMITED_BYTES
    """How much the disk can take."""


class Unpacked(msgspec.Struct, frozen=True):
    """The reply to an ArchiveRequest."""

    size_bytes: int
    required_links: list[tuple[bytes, bytes]]
    """A sample of `FetchTarget.required_links`. They are bytes, because a name need not be UTF-8."""


def unpack_in_helper(
    archive: IO[bytes], request: ArchiveRequest, sandbox: str, cancelled: threading.Event, *, is_file: bool = True
) -> Unpacked:
    """Unpack the open file `archive`, or without `is_file` the stream. Blocks; ends the process when `cancelled` is
    set. Raises FetchError, OSError."""
    reply = run_in_helper(_PROGRAM, request, archive, sandbox, cancelled, is_file=is_file, zygote=_ZYGOTE)
    return msgspec.convert(reply, Unpacked)
