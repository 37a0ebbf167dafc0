"""The `sandbox` port: reads and lists files in sandboxes, and deletes old sandboxes.

Reads follow only symlinks that stay in the sandbox. A task can hold its files' locks for any time, so each team has
a thread for its reads. An empty sandbox that has gone is read from its tombstone, as if it were still there.

Sandboxes go oldest first. That is throttled, because thousands of deletions at once halve the launch rate on ext4.
"""

from __future__ import annotations

import contextlib
import errno
import heapq
import os
import stat
import threading
import time
from collections.abc import Callable, Iterable, Mapping
from functools import partial
from itertools import islice
from pathlib import Path

from ..protocol.errors import InvalidInput
from ..protocol.ids import Address, ContainerId, Principal
from ..protocol.messages.base import Message
from ..protocol.messages.bounds import MAX_FEW
from ..protocol.messages.containers import (
    ASK_LATER,
    MAX_LISTINGS,
    REMOVED,
    CollectGarbage,
    DirectoryEntry,
    FileData,
    FileList,
    GarbageCollected,
    ListFiles,
    ReadFile,
)
from ..protocol.ports import Outlet
from ..protocol.sandbox_age import allowed_age_ms
from ..protocol.senders import Sender, may_send
from .disk.space import space_of
from .empty_sandboxes import find_tombstone
from .host_paths.owner_names import owner_names
from .inside import INNER_LINKS, closed_after, open_inside, remove_tree
from .launcher.process_tree import boot_id
from .output.files import STREAMS, OutputFiles, Span, open_sandbox
from .pipeline.paths import directory_name, sandbox_of, sandboxes_of
from .pipeline.threads import Threads
from .sandbox_ages import SandboxAges

MAX_SCANNED = 1_000_000
"""A directory with more entries cannot be listed."""


def list_files(sandbox: str, request: ListFiles) -> FileList:
    """Return the answer to `request`. Never raises."""
    try:
        try:
            entries, last = list_directory(sandbox, request.path, MAX_FEW, bytes.fromhex(request.after))
            return FileList(request.operation_id, entries, next=last.hex())
        except NotADirectoryError:
            return FileList(request.operation_id, (_describe_file(sandbox, request.path),), is_directory=False)
    except OSError as error:
        problem = "it leads out of the sandbox" if error.errno == errno.EXDEV else error.strerror
    except ValueError:
        problem = "the path has a NUL character, or `after` is not the `next` of a page"
    return FileList(request.operation_id, error=f"path: cannot list {request.path!r:.200}: {problem}")


def list_directory(sandbox: str, path: str, limit: int, after: bytes = b"") -> tuple[tuple[DirectoryEntry, ...], bytes]:
    """Return the first `limit` entries whose names sort behind `after`, and the `after` of the next page, or b"".
    Raises OSError, ValueError."""
    name = os.path.normpath(path)
    try:
        return _list_page(sandbox, path, limit, after)
    except FileNotFoundError:
        former = _former_files(sandbox)
        if former is not None and name == ".":
            return tuple(entry for entry in former.values() if entry.name.encode() > after), b""
        if former is not None and name in former:
            raise NotADirectoryError(errno.ENOTDIR, os.strerror(errno.ENOTDIR)) from None
        raise


def _describe_file(sandbox: str, path: str) -> DirectoryEntry:
    try:
        with _opened(sandbox, path, os.O_PATH) as file:
            return _entry(path.rpartition("/")[2].encode(), os.fstat(file))
    except FileNotFoundError:
        entry = _former_file(sandbox, path)
        if entry is None:
            raise
        return entry


def _former_files(sandbox: str) -> dict[str, DirectoryEntry] | None:
    """Return the files of a sandbox that was removed because it was empty, by name; None for any other sandbox."""
    tombstone = find_tombstone(sandbox)
    if tombstone is None:
        return None
    owner = owner_names(tombstone.user_id, tombstone.group_id)
    modes = tombstone.modes()
    return {name: DirectoryEntry(name, mode, 1, 0, tombstone.changed_s, *owner) for name, mode in modes.items()}


def _former_file(sandbox: str, path: str) -> DirectoryEntry | None:
    return (_former_files(sandbox) or {}).get(os.path.normpath(path))


def _is_readable(sandbox: str) -> bool:
    return os.path.lexists(sandbox) or find_tombstone(sandbox) is not None


def _list_page(sandbox: str, path: str, limit: int, after: bytes) -> tuple[tuple[DirectoryEntry, ...], bytes]:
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


def _opened(sandbox: str, path: str, flags: int) -> contextlib.AbstractContextManager[int]:
    if "\0" in path:
        raise ValueError(path)
    with closed_after(os.open(sandbox, os.O_PATH | os.O_DIRECTORY | os.O_NOFOLLOW | os.O_CLOEXEC)) as top:
        return closed_after(open_inside(top, path, flags, INNER_LINKS, sandbox))


def _entry(name: bytes, about: os.stat_result) -> DirectoryEntry:
    owner = owner_names(about.st_uid, about.st_gid)
    text = name.decode(errors="replace")
    return DirectoryEntry(text, about.st_mode, about.st_nlink, about.st_size, int(about.st_mtime), *owner)


MAX_DELETIONS = 10_000
"""Maximum sandboxes deleted per CollectGarbage; the next request continues."""


def _is_urgent(message: CollectGarbage) -> bool:
    """Whether the disk is full, and the collection is to end as soon as it is not."""
    return bool(message.until_free_bytes or message.missing_inodes)


def _names_of(ids: Iterable[str]) -> set[str]:
    names = set()
    for identifier in ids:
        with contextlib.suppress(InvalidInput):  # an invalid id has no sandbox
            names.add(directory_name("id", identifier))
    return names


MAX_READ_BYTES = 256 << 10
"""Maximum file bytes per reply."""
MAX_WAITING_READS = 1_000
"""Reads that may wait for a team's thread."""
TOO_MANY_READS = f"{MAX_WAITING_READS} reads of these files are waiting; {ASK_LATER}"

DELETIONS_PER_S = 100
MAX_PAUSES_S = 10.0
"""The pauses of one collection in all. A backlog goes faster, or a busy agent would fill its disk."""

MAX_PATH_BYTES = 4_096
ACCEPTS: Mapping[type[Message], Sender] = dict.fromkeys((ReadFile, ListFiles, CollectGarbage), Sender.PORT)
"""Only the agent may send requests, because it authorizes reads."""


_BOOT_ID = boot_id()


class ReadError(Exception):
    """The file cannot be read. The message is returned to the requester."""


def read_piece(sandbox: str, path: str, offset_bytes: int, length_bytes: int) -> tuple[int, int, bytes]:
    """Read part of a file. Returns (offset, current file size, data); data is at most MAX_READ_BYTES, empty at EOF.

    `stdout` and `stderr` include their rotated files; an offset later than requested means that earlier output was
    discarded. A negative `offset_bytes` counts from the end. Raises ReadError unless `path` is a regular file inside
    the sandbox.
    """
    if not path or "\0" in path or len(path.encode(errors="replace")) > MAX_PATH_BYTES:
        raise ReadError(f"path: {path!r:.80} is not the name of a file in a sandbox")
    if length_bytes < 0:
        raise ReadError(f"length_bytes: {length_bytes} is negative; ask for 0 or more")
    if path.startswith("/") or ".." in path.split("/"):
        raise ReadError(f"path: {path!r} must be relative to the sandbox, without '..'")
    try:
        return _read_file(sandbox, path, offset_bytes, length_bytes)
    except OSError as error:
        if error.errno == errno.ENOENT and _former_file(sandbox, path):
            return max(0, offset_bytes), 0, b""
        if error.errno == errno.EXDEV:
            raise ReadError(f"path: {path!r} leads out of the sandbox") from None
        raise ReadError(f"path: cannot read {path!r}: {error.strerror}") from None


def _read_file(sandbox: str, path: str, offset_bytes: int, length_bytes: int) -> tuple[int, int, bytes]:
    if path in STREAMS and (span := _of_stream(sandbox, path, offset_bytes, length_bytes)) is not None:
        return span.begin_bytes, span.size_bytes, span.data
    with _opened(sandbox, path, os.O_RDONLY | os.O_NONBLOCK | os.O_NOCTTY) as descriptor:
        found = os.fstat(descriptor)
        if not stat.S_ISREG(found.st_mode):
            raise ReadError(f"path: {path!r} is not a regular file")
        begin = max(0, found.st_size + offset_bytes) if offset_bytes < 0 else offset_bytes
        if begin < found.st_size:
            return begin, found.st_size, os.pread(descriptor, min(length_bytes, MAX_READ_BYTES), begin)
    if begin > found.st_size and path in STREAMS and (span := _of_stream(sandbox, path, begin, length_bytes)):
        return span.begin_bytes, span.size_bytes, span.data  # just rotated, not truncated by the task
    return begin, found.st_size, b""


def _of_stream(sandbox: str, name: str, offset_bytes: int, length_bytes: int) -> Span | None:
    """Read from a rotated output stream; None if it was never rotated. Raises OSError."""
    with closed_after(open_sandbox(sandbox)) as top:
        files = OutputFiles(top, name)
        return None if files.is_whole() else files.read(offset_bytes, min(length_bytes, MAX_READ_BYTES))


def free_permille_of(path: Path) -> int:
    """The share of the file system's bytes or inodes that is free for us, whichever is less, in thousandths."""
    space = space_of(path)
    free_permille = 1_000 * space.free_bytes // max(1, space.size_bytes)
    if not space.inodes:  # btrfs has no fixed number
        return free_permille
    return min(free_permille, 1_000 * space.free_inodes // space.inodes)


class FileSandbox:
    """Manages `<work_dir>/sandboxes`. `is_live` returns whether a container is in use, and must be thread-safe.
    `drop_caches` is called on a thread when the disk is nearly full."""

    def __init__(
        self,
        work_dir: Path,
        is_live: Callable[[ContainerId], bool],
        deletions_per_s: int = DELETIONS_PER_S,
        free_permille: Callable[[Path], int] = free_permille_of,
        drop_caches: Callable[[], None] = lambda: None,
    ) -> None:
        self._drop_caches = drop_caches
        self._work_dir = work_dir.absolute()
        self._is_live = is_live
        self._ages = SandboxAges(sandboxes_of(self._work_dir))
        self._pause_s = 1 / deletions_per_s
        self._free_permille = free_permille
        #: Requesters waiting for the running collection. New requests join it.
        self._askers: list[Address] = []
        self._stop = threading.Event()

    def start(self, outlet: Outlet) -> None:
        self._outlet = outlet
        self._stop.clear()
        self._askers.clear()
        self._threads = Threads(1, "garbage")
        self._readers = Threads(1, "reads")
        self._listings = 0

    def on_message(self, sender: Address, cause: str, principal: Principal, message: Message) -> None:
        if not may_send(ACCEPTS, principal, message):
            self._outlet.log("unexpected_message", level="warning", kind=type(message).__name__, sender=sender)
        elif isinstance(message, ReadFile):
            self._read_for(sender, message)
        elif isinstance(message, ListFiles):
            self._list(sender, message)
        elif isinstance(message, CollectGarbage):
            self._collect_for(sender, message)

    def close(self) -> None:
        """Stop deleting after the current file."""
        self._stop.set()
        self._readers.close()
        self._threads.close()

    def _read_for(self, sender: Address, message: ReadFile) -> None:
        if not message.team_name:
            self._outlet.send(sender, self._read(message))
        elif self._readers.unfinished(message.team_name) >= MAX_WAITING_READS:
            self._outlet.send(sender, FileData(message.operation_id, message.offset_bytes, 0, error=TOO_MANY_READS))
        else:
            self._readers.run(partial(self._read, message), partial(self._outlet.send, sender), message.team_name)

    def _read(self, message: ReadFile) -> FileData:
        sandbox = ""
        try:
            sandbox = sandbox_of(self._work_dir, message.framework_id, message.container_id)
            begin, size, data = read_piece(sandbox, message.path, message.offset_bytes, message.length_bytes)
        except (InvalidInput, ReadError) as error:
            text = str(error) if not sandbox or _is_readable(sandbox) else REMOVED
            return FileData(message.operation_id, message.offset_bytes, 0, error=text)
        return FileData(message.operation_id, begin, size, data, boot_id=_BOOT_ID)

    def _list(self, sender: Address, message: ListFiles) -> None:
        def work() -> FileList:
            try:
                sandbox = sandbox_of(self._work_dir, message.framework_id, message.container_id)
            except InvalidInput as error:
                return FileList(message.operation_id, error=str(error))
            is_there = _is_readable(sandbox)
            return list_files(sandbox, message) if is_there else FileList(message.operation_id, error=REMOVED)

        def reply(answer: FileList) -> None:
            self._listings -= 1
            self._outlet.send(sender, answer)

        self._listings += 1
        if self._listings > MAX_LISTINGS:
            reply(FileList(message.operation_id, error=f"{MAX_LISTINGS} listings are waiting; {ASK_LATER}"))
        else:
            self._threads.run(work, reply, f"list {message.framework_id}")  # a large one delays no other

    def _collect_for(self, sender: Address, message: CollectGarbage) -> None:
        is_running = bool(self._askers)
        if sender not in self._askers:
            self._askers.append(sender)
        if not is_running:
            self._threads.run(partial(self._collect, message), lambda result: self._collected(*result))

    def _collect(self, message: CollectGarbage) -> tuple[GarbageCollected, list[str]]:
        """Remove the sandboxes that `message` asks for. Returns the answer, and the paths that could not be removed.
        Runs on a thread. After `close`, a removal ends with its current file."""
        if _is_urgent(message):
            self._drop_caches()
        newest_s = time.time() - allowed_age_ms(max(0, message.max_age_ms), self._free()) / 1000
        keep = _names_of(message.keep)

        def is_kept(name: str) -> bool:
            return name in keep or self._is_live(ContainerId(name)) or self._stop.is_set()

        has_scanned = self._ages.refresh(newest_s, is_kept)
        removed, failed = self._remove_due(message, newest_s, is_kept)
        if _is_urgent(message) and not (removed or has_scanned):
            # The agent kills a task if nothing can be removed, so that answer must not rest on an earlier scan.
            self._ages.scan(newest_s, is_kept)
            removed, failed = self._remove_due(message, newest_s, is_kept)

        self._ages.count -= len(removed)
        return GarbageCollected(tuple(removed), self._free(), len(failed), self._ages.count), failed

    def _remove_due(
        self, message: CollectGarbage, newest_s: float, is_kept: Callable[[str], bool]
    ) -> tuple[list[ContainerId], list[str]]:
        """Return the sandboxes that were removed, and the paths that could not be."""
        due = self._ages.count_due(newest_s, MAX_DELETIONS)
        removed: list[ContainerId] = []
        failed: list[str] = []
        try:
            wanted_inodes = 0
            if message.missing_inodes:
                wanted_inodes = space_of(self._work_dir).free_inodes + message.missing_inodes

            for _ in range(due):
                if self._stop.is_set():
                    break
                path = self._ages.take_oldest(newest_s)
                if path is None or is_kept(path.name):
                    continue

                if remove_tree(path, self._stop.is_set):
                    removed.append(ContainerId(path.name))
                else:
                    failed.append(str(path))

                if _is_urgent(message) and self._has_free(message.until_free_bytes, wanted_inodes):
                    break
                self._stop.wait(min(self._pause_s, MAX_PAUSES_S / due))
        except OSError as error:
            failed.append(f"{error.filename}: {error.strerror}")
        return removed, failed

    def _has_free(self, wanted_bytes: int, wanted_inodes: int) -> bool:
        space = space_of(self._work_dir)
        return space.free_bytes >= wanted_bytes and space.free_inodes >= wanted_inodes

    def _collected(self, answer: GarbageCollected, failed: list[str]) -> None:
        askers, self._askers = self._askers, []
        for path in failed:
            self._outlet.log("sandbox_not_removed", level="warning", path=path)
        for asker in askers:
            self._outlet.send(asker, answer)

    def _free(self) -> int:
        try:
            return self._free_permille(self._work_dir)
        except OSError:
            return 0
