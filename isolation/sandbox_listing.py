"""Lists directories of sandboxes. Links are followed only as far as they stay in the sandbox. All calls may block."""

from __future__ import annotations

import contextlib
import errno
import functools
import grp
import heapq
import os
import pwd
from collections.abc import Callable, Iterator, Sequence
from itertools import islice

from ..protocol.messages.bounds import MAX_FEW
from ..protocol.messages.listings import DirectoryEntry, FileList, ListFiles
from .inside import INNER_LINKS, open_inside
from .output.files import open_sandbox

MAX_SCANNED = 1_000_000
"""A directory with more entries cannot be listed."""


def list_files(sandbox: str, request: ListFiles) -> FileList:
    """Return the answer to `request`. Never raises."""
    try:
        try:
            entries, last = list_directory(sandbox, request.path, MAX_FEW, bytes.fromhex(request.after))
            return FileList(request.operation_id, entries, next=last.hex())
        except NotADirectoryError:
            with _opened(sandbox, request.path, os.O_PATH) as file:
                entry = _entry(request.path.rpartition("/")[2].encode(), os.fstat(file))
            return FileList(request.operation_id, (entry,), is_directory=False)
    except OSError as error:
        problem = "it leads out of the sandbox" if error.errno == errno.EXDEV else error.strerror
    except ValueError:
        problem = "the path has a NUL character, or `after` is not the `next` of a page"
    return FileList(request.operation_id, error=f"path: cannot list {request.path!r:.200}: {problem}")


def list_directory(sandbox: str, path: str, limit: int, after: bytes = b"") -> tuple[tuple[DirectoryEntry, ...], bytes]:
    """Return the first `limit` entries whose names sort behind `after`, and the `after` of the next page, or b"".
    Raises OSError, ValueError."""
    found = []
    with _opened(sandbox, path or ".", os.O_RDONLY | os.O_DIRECTORY) as directory, os.scandir(directory) as scan:
        names = (os.fsencode(entry.name) for entry in islice(scan, MAX_SCANNED))
        page = heapq.nsmallest(limit, (name for name in names if name > after))
        if next(scan, None) is not None:
            raise OSError(errno.EFBIG, f"it has more than {MAX_SCANNED} entries")
        for name in page:
            with contextlib.suppress(FileNotFoundError):  # removed during the listing
                found.append(_entry(name, os.lstat(name, dir_fd=directory)))
    return tuple(found), page[-1] if len(page) == limit else b""


@contextlib.contextmanager
def _opened(sandbox: str, path: str, flags: int) -> Iterator[int]:
    if "\0" in path:
        raise ValueError(path)
    with contextlib.ExitStack() as stack:
        top = open_sandbox(sandbox)
        stack.callback(os.close, top)
        descriptor = open_inside(top, path, flags, INNER_LINKS)
        stack.callback(os.close, descriptor)
        yield descriptor


def _entry(name: bytes, about: os.stat_result) -> DirectoryEntry:
    owner = _name(pwd.getpwuid, about.st_uid), _name(grp.getgrgid, about.st_gid)
    text = name.decode(errors="replace")
    return DirectoryEntry(text, about.st_mode, about.st_nlink, about.st_size, int(about.st_mtime), *owner)


@functools.lru_cache(maxsize=1_000)
def _name(look_up: Callable[[int], Sequence[object]], number: int) -> str:
    try:
        return str(look_up(number)[0])
    except KeyError:
        return str(number)
