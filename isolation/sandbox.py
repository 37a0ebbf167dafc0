"""The `sandbox` port: reads files in sandboxes and deletes old sandboxes.

Reads follow only symlinks that stay in the sandbox. A task can hold its files' locks for any time, so each team has
a thread for its reads. For deletion, see sandbox_collector.py.
"""

from __future__ import annotations

import asyncio
import errno
import os
import stat
import threading
from collections.abc import Callable, Mapping
from functools import partial
from pathlib import Path

from ..protocol.errors import InvalidInput
from ..protocol.ids import Address, ContainerId, Principal
from ..protocol.messages.base import Message
from ..protocol.messages.containers import CollectGarbage, FileData, GarbageCollected, ReadFile
from ..protocol.messages.listings import MAX_LISTINGS, FileList, ListFiles
from ..protocol.ports import Outlet
from ..protocol.senders import Sender, may_send
from .inside import INNER_LINKS, open_inside
from .launcher.process_tree import boot_id
from .output.files import STREAMS, OutputFiles, Span, open_sandbox
from .pipeline.paths import sandbox_of
from .pipeline.threads import Threads
from .sandbox_collector import SandboxCollector
from .sandbox_listing import list_files

MAX_READ_BYTES = 256 << 10
"""Maximum file bytes per reply."""
MAX_WAITING_READS = 1_000
"""Reads that may wait for a team's thread."""
TOO_MANY_READS = f"{MAX_WAITING_READS} reads of these files are waiting; ask again later"

DELETIONS_PER_S = 100

MAX_PATH_BYTES = 4_096
ACCEPTS: Mapping[type[Message], Sender] = dict.fromkeys((ReadFile, ListFiles, CollectGarbage), Sender.PORT)
"""Only the agent may send requests, because it authorizes reads."""


REMOVED = (
    "its sandbox is not there any more: an agent removes those of ended tasks by and by, and at once on a full disk"
)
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
        if path in STREAMS and (span := _of_stream(sandbox, path, offset_bytes, length_bytes)) is not None:
            return span.begin_bytes, span.size_bytes, span.data
        descriptor = _open(sandbox, path)
    except OSError as error:
        if error.errno == errno.EXDEV:
            raise ReadError(f"path: {path!r} leads out of the sandbox") from None
        raise ReadError(f"path: cannot read {path!r}: {error.strerror}") from None
    try:
        found = os.fstat(descriptor)
        if not stat.S_ISREG(found.st_mode):
            raise ReadError(f"path: {path!r} is not a regular file")
        begin = max(0, found.st_size + offset_bytes) if offset_bytes < 0 else offset_bytes
        data = b""
        if begin < found.st_size:
            data = os.pread(descriptor, min(length_bytes, MAX_READ_BYTES), begin)
        elif begin > found.st_size and path in STREAMS and (span := _of_stream(sandbox, path, begin, length_bytes)):
            return span.begin_bytes, span.size_bytes, span.data  # just rotated, not truncated by the task
        return begin, found.st_size, data
    except OSError as error:
        raise ReadError(f"path: cannot read {path!r}: {error.strerror}") from None
    finally:
        os.close(descriptor)


def _of_stream(sandbox: str, name: str, offset_bytes: int, length_bytes: int) -> Span | None:
    """Read from a rotated output stream; None if it was never rotated. Raises OSError."""
    top = open_sandbox(sandbox)
    try:
        files = OutputFiles(top, name)
        return None if files.is_whole() else files.read(offset_bytes, min(length_bytes, MAX_READ_BYTES))
    finally:
        os.close(top)


def _open(sandbox: str, path: str) -> int:
    top = os.open(sandbox, os.O_PATH | os.O_DIRECTORY | os.O_NOFOLLOW | os.O_CLOEXEC)
    try:
        return open_inside(top, path, os.O_RDONLY | os.O_NONBLOCK | os.O_NOCTTY, INNER_LINKS)
    finally:
        os.close(top)


def free_permille_of(path: Path) -> int:
    """The share of the file system that is free for us, in thousandths."""
    space = os.statvfs(path)
    return 1_000 * space.f_bavail // max(1, space.f_blocks)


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
        self._pause_s = 1 / deletions_per_s
        self._free_permille = free_permille
        #: Requesters waiting for the running collection. New requests join it.
        self._askers: list[Address] = []
        self._stop = threading.Event()

    def start(self, outlet: Outlet) -> None:
        self._outlet = outlet
        self._stop.clear()
        self._askers.clear()
        self._collector = SandboxCollector(self._work_dir, self._is_live, self._free, self._pause_s, self._stop)
        self._threads = Threads(asyncio.get_running_loop(), 1, "garbage", self._stop.is_set)
        self._readers = Threads(asyncio.get_running_loop(), 1, "reads", self._stop.is_set)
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

    def on_flush(self) -> None:
        """Nothing is buffered."""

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
            text = str(error) if not sandbox or os.path.lexists(sandbox) else REMOVED
            return FileData(message.operation_id, message.offset_bytes, 0, error=text)
        return FileData(message.operation_id, begin, size, data, boot_id=_BOOT_ID)

    def _list(self, sender: Address, message: ListFiles) -> None:
        def work() -> FileList:
            try:
                sandbox = sandbox_of(self._work_dir, message.framework_id, message.container_id)
            except InvalidInput as error:
                return FileList(message.operation_id, error=str(error))
            return (
                list_files(sandbox, message)
                if os.path.lexists(sandbox)
                else FileList(message.operation_id, error=REMOVED)
            )

        def reply(answer: FileList) -> None:
            self._listings -= 1
            self._outlet.send(sender, answer)

        self._listings += 1
        if self._listings > MAX_LISTINGS:
            reply(FileList(message.operation_id, error=f"{MAX_LISTINGS} listings are waiting; ask again later"))
        else:
            self._threads.run(work, reply, f"list {message.framework_id}")  # a large one delays no other

    def _collect_for(self, sender: Address, message: CollectGarbage) -> None:
        is_running = bool(self._askers)
        if sender not in self._askers:
            self._askers.append(sender)
        if not is_running:
            self._collect(message)

    def _collect(self, message: CollectGarbage) -> None:
        def work() -> tuple[GarbageCollected, list[str]]:
            if message.until_free_bytes:
                self._drop_caches()
            return self._collector.collect(message)

        self._threads.run(work, lambda result: self._collected(*result))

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
