"""Files of an image on the agent's own disk, in a directory or in a tarball."""

from __future__ import annotations

import contextlib
import os
import tempfile
from typing import IO, Protocol

from ..inside import INNER_LINKS, open_inside
from ..pipeline.fetch import UNREADABLE, AnyReader, PrivateReader, read_if_regular
from .blob import MAGIC_BYTES, Blob, Layer, is_compressed
from .errors import ImageError, from_os_error
from .manifest import MAX_JSON_BYTES
from .tar import FILE, HARD_LINK, SYMLINK, TarReader
from .unpack import UnpackLimits

MAX_NAME_LENGTH = 512
"""Of a tarball's names and links, which the agent keeps in memory. A blob's name has about 80 characters."""
MAX_ARCHIVE_FILES = 10_000
"""Maximum files in an image tarball, which has a few per layer."""
MAX_ARCHIVE_BYTES = 64 << 30
MAX_LINKS = 8
"""Maximum links followed within a tarball. Older Docker versions link identical layers."""


class Files(Protocol):
    """The files of a layout, by name."""

    def open(self, name: str) -> IO[bytes]: ...
    def close(self) -> None: ...


def open_regular(path: str, reader: AnyReader | None, sandbox: str = "") -> IO[bytes]:
    """Open a regular file if `reader` has permission. A relative path must resolve inside `sandbox`, including through
    symlinks. Raises ImageError."""
    try:
        file = read_if_regular(_find(path, reader, sandbox))
    except PermissionError:
        raise ImageError(f"{path}: {UNREADABLE}") from None
    except OSError as error:
        where = path if path.startswith("/") else f"{path} in the task's sandbox"
        raise from_os_error(f"{where}: cannot open", error) from None
    if file is None:
        raise ImageError(f"{path}: it is not a regular file")
    if reader is not None and not reader.may_read(file.fileno()):
        file.close()
        raise ImageError(f"{path}: {UNREADABLE}")
    return file


def _find(path: str, reader: AnyReader | None, sandbox: str) -> int:
    flags = os.O_PATH | os.O_CLOEXEC
    if path.startswith("/"):
        return reader.find(path) if isinstance(reader, PrivateReader) else os.open(path, flags)
    top = os.open(sandbox, os.O_PATH | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        return open_inside(top, path, flags, INNER_LINKS)
    finally:
        os.close(top)


class DirectoryFiles:
    """Image files in a directory. Symlinks are allowed, because all data is verified by digest or validated as JSON."""

    def __init__(self, path: str, reader: AnyReader | None, sandbox: str = "") -> None:
        self._path = path
        self._reader = reader
        self._sandbox = sandbox

    def open(self, name: str) -> IO[bytes]:
        return open_regular(f"{self._path}/{name}", self._reader, self._sandbox)

    def close(self) -> None:
        """There is nothing to close."""


class ArchiveFiles:
    """Image files in a tarball, indexed once. A compressed tarball is first decompressed into `scratch`."""

    def __init__(
        self,
        path: str,
        reader: AnyReader | None,
        scratch: str | None = None,
        sandbox: str = "",
        max_scratch_bytes: int = MAX_ARCHIVE_BYTES,
    ) -> None:
        self._what = path
        self._file = _seekable(open_regular(path, reader, sandbox), path, scratch, max_scratch_bytes)
        try:
            self._size_bytes = os.fstat(self._file.fileno()).st_size
            self._found = self._index()
        except BaseException:
            self._file.close()
            raise

    def _index(self) -> dict[str, tuple[int, int] | str]:
        """File name -> (offset, size) of its content, or its link target."""
        found: dict[str, tuple[int, int] | str] = {}
        archive = TarReader(self._file, self._what)
        for number, entry in enumerate(archive):
            if number >= MAX_ARCHIVE_FILES:
                raise ImageError(f"{self._what}: more than {MAX_ARCHIVE_FILES} files, the bound for one image")
            if len(entry.name) + len(entry.link) > MAX_NAME_LENGTH:
                raise ImageError(f"{self._what}: {entry.name[:80]!r} has a name of over {MAX_NAME_LENGTH} characters")
            name = os.path.normpath(entry.name)
            if entry.is_sparse:
                raise ImageError(f"{self._what}: {entry.name!r} was packed without its holes: pack it without --sparse")
            if entry.kind == FILE:
                found[name] = (archive.offset, entry.size_bytes)
                if archive.offset + entry.size_bytes > self._size_bytes:
                    raise ImageError(f"{self._what}: it is cut off inside {entry.name!r}")
                self._file.seek(archive.skip_content(), os.SEEK_SET)
            elif entry.kind == SYMLINK:
                found[name] = os.path.normpath(f"{os.path.dirname(name)}/{entry.link}".lstrip("/"))  # noqa: PTH120
            elif entry.kind == HARD_LINK:
                found[name] = os.path.normpath(entry.link)
        return found

    def __contains__(self, name: str) -> bool:
        return name in self._found

    def open(self, name: str) -> IO[bytes]:
        at: tuple[int, int] | str | None = os.path.normpath(name)
        for _ in range(MAX_LINKS):
            if not isinstance(at, str):
                break
            at = self._found.get(at)
        if at is None:
            raise ImageError(f"{self._what}: it has no file {name[:200]!r}")
        if isinstance(at, str):
            raise ImageError(f"{self._what}: {name[:200]!r} is more than {MAX_LINKS} links from a file")
        return _Section(self._file.fileno(), *at)  # type: ignore[return-value]

    def close(self) -> None:
        self._file.close()


class _Section:
    """A part of an open file, read without moving that file's own position."""

    def __init__(self, descriptor: int, offset: int, size: int) -> None:
        self._descriptor = descriptor
        self._offset = offset
        self._end = offset + size

    def __enter__(self) -> _Section:
        return self

    def __exit__(self, *_: object) -> None:
        """The file stays open."""

    def read(self, size: int = -1, /) -> bytes:
        left = self._end - self._offset
        data = os.pread(self._descriptor, left if size < 0 else min(size, left), self._offset)
        self._offset += len(data)
        return data


def _seekable(file: IO[bytes], what: str, scratch: str | None, max_bytes: int) -> IO[bytes]:
    """Return `file` if it is a plain tarball, else an anonymous temporary file with the decompressed content."""
    try:
        if not is_compressed(file.peek(MAGIC_BYTES)[:MAGIC_BYTES]):  # type: ignore[attr-defined]
            file.seek(0)
            return file
        limits = UnpackLimits(max_bytes=MAX_ARCHIVE_BYTES, max_ratio=1_000)
        plain = Layer(Blob(file, what), what, f"sha256:{'0' * 64}", limits)
        copy = tempfile.TemporaryFile(dir=scratch)  # noqa: SIM115 - it is given away
        with file, contextlib.ExitStack() as undo:
            undo.callback(copy.close)
            while data := plain.read(1 << 20):
                if plain.count > max_bytes:
                    raise ImageError(f"{what}: it decompresses to more than {max_bytes} bytes; give the plain tarball")
                copy.write(data)
            copy.seek(0)
            undo.pop_all()
    except OSError as error:
        raise from_os_error(what, error) from None
    return copy


def read_all(files: Files, name: str, what: str, max_bytes: int = MAX_JSON_BYTES) -> bytes:
    """Read a whole file of at most `max_bytes`. Raises ImageError."""
    with files.open(name) as file:
        try:
            data = file.read(max_bytes + 1)
        except OSError as error:
            raise from_os_error(f"{what}: {name}", error) from None
    if len(data) > max_bytes:
        raise ImageError(f"{what}: {name} has more than {max_bytes} bytes")
    return data
