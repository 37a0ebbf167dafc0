"""The `sandbox` port: reads files in sandboxes and deletes old sandboxes.

Reads follow only symlinks that stay in the sandbox. A task can hold its files' locks for any time, so each of several
teams has a thread for its reads. Deletion runs on a thread and is throttled, because thousands of deletions at once
halve the launch rate on ext4.
"""

from __future__ import annotations

import asyncio
import contextlib
import errno
import itertools
import os
import stat
import threading
import time
from collections.abc import Callable, Iterable, Iterator, Mapping
from functools import partial
from pathlib import Path

from mesos_actor.isolation.disk.leftovers import remove_project
from mesos_actor.isolation.disk.usage import measured
from mesos_actor.isolation.inside import INNER_LINKS, open_inside
from mesos_actor.isolation.launcher.process_tree import boot_id
from mesos_actor.isolation.output.files import STREAMS, OutputFiles, Span, open_sandbox
from mesos_actor.isolation.pipeline.paths import directory_name, sandbox_of, sandboxes_of
from mesos_actor.isolation.pipeline.threads import Threads
from mesos_actor.isolation.removal import remove_all
from mesos_actor.isolation.sandbox_listing import list_files
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.ids import Address, ContainerId, Principal
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.containers import CollectGarbage, FileData, GarbageCollected, ReadFile
from mesos_actor.protocol.messages.listings import MAX_LISTINGS, FileList, ListFiles
from mesos_actor.protocol.ports import Outlet
from mesos_actor.protocol.sandbox_age import EndedSandbox, allowed_age_ms, fair_removals
from mesos_actor.protocol.senders import Sender, may_send

MAX_READ_BYTES = 256 << 10
"""Maximum file bytes per reply."""
MAX_WAITING_READS = 1_000
"""Reads that may wait for a team's thread."""
TOO_MANY_READS = f"{MAX_WAITING_READS} reads of these files are waiting; ask again later"

DELETIONS_PER_S = 100
MAX_DELETIONS = 10_000
"""Maximum sandboxes deleted per CollectGarbage; the next request continues."""
SIZES_KEPT_S = 600.0
"""Sandboxes are measured again after this long, because a task of the same user can still write there."""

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


def free_bytes_of(path: Path) -> int:
    """The free bytes available to this process on the file system."""
    space = os.statvfs(path)
    return space.f_bavail * space.f_frsize


def remove_tree(path: Path) -> bool:
    """Delete a sandbox regardless of the permissions that its task set. Returns whether it is gone."""
    for _ in range(3):  # another task of the same user may still write there
        with contextlib.suppress(OSError):
            remove_all(path)
        if not os.path.lexists(path):
            return True
    return False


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
        #: The sandboxes of ended containers that the latest collection found.
        self._ended_count = 0
        #: The measured sizes of such sandboxes, and when they are forgotten.
        self._sizes_bytes: dict[Path, int] = {}
        self._sizes_until_s = 0.0
        self._stop = threading.Event()

    def start(self, outlet: Outlet) -> None:
        self._outlet = outlet
        self._stop.clear()
        self._askers.clear()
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
        """Stop deleting after the current sandbox."""
        self._stop.set()
        self._readers.close()
        self._threads.close(wait=True)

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
        if sender not in self._askers:
            self._askers.append(sender)
        if len(self._askers) > 1:
            return

        def work() -> tuple[list[ContainerId], list[str]]:
            removed: list[ContainerId] = []
            kept: list[str] = []
            try:
                self._collect(message, removed, kept)
            except OSError as error:
                kept.append(f"{error.filename}: {error.strerror}")
            return removed, kept

        self._threads.run(work, self._collected)

    def _collected(self, done: tuple[list[ContainerId], list[str]]) -> None:
        askers, self._askers = self._askers, []
        removed, kept = done
        for path in kept:
            self._outlet.log("sandbox_not_removed", level="warning", path=path)
        answer = GarbageCollected(tuple(removed), self._free(), len(kept), self._ended_count - len(removed))
        for asker in askers:
            self._outlet.send(asker, answer)

    def _free(self) -> int:
        try:
            return self._free_permille(self._work_dir)
        except OSError:
            return 0

    def _collect(self, message: CollectGarbage, removed: list[ContainerId], kept: list[str]) -> None:
        """Delete expired sandboxes. Adds successes to `removed` and failures to `kept`."""
        if message.until_free_bytes:
            self._drop_caches()
        for path in itertools.islice(self._expired(message), MAX_DELETIONS):
            if self._stop.is_set():
                break
            container = ContainerId(path.name)
            if self._is_live(container):
                continue
            if remove_project(self._work_dir, path, remove_tree):
                removed.append(container)
            else:
                kept.append(str(path))
            if message.until_free_bytes and free_bytes_of(self._work_dir) >= message.until_free_bytes:
                break
            self._stop.wait(self._pause_s)

    def _expired(self, message: CollectGarbage) -> Iterator[Path]:
        """The sandboxes to delete: oldest first, or in the fair order if several teams have some."""
        max_age_ms, now_s = max(0, message.max_age_ms), time.time()
        newest_s = now_s - allowed_age_ms(max_age_ms, self._free()) / 1000
        ended = self._ended(newest_s, _names_of(message.keep))
        self._ended_count = len(ended)
        old = sorted(one for one in ended if one[0] < newest_s)
        teams = {directory: team for name, team in message.teams.items() for directory in _names_of((name,))}
        if not (old and teams) or len({teams.get(path.parent.name, "") for _, path in ended}) < 2:
            return (path for _, path in old)
        if time.monotonic() > self._sizes_until_s:
            self._sizes_bytes, self._sizes_until_s = {}, time.monotonic() + SIZES_KEPT_S
        sized = (
            EndedSandbox(
                max(0, int(1000 * (now_s - at_s))), str(path), teams.get(path.parent.name, ""), self._size(path)
            )
            for at_s, path in ended
            if not self._stop.is_set()
        )
        return map(Path, fair_removals(sized, max_age_ms, self._free))

    def _size(self, sandbox: Path) -> int:
        """Its bytes, or its share of the inodes in bytes if that is more. An unreadable one counts as the disk."""
        if sandbox not in self._sizes_bytes:
            space = os.statvfs(self._work_dir)
            size_bytes = disk_bytes = space.f_blocks * space.f_frsize
            with contextlib.suppress(OSError):
                if not (found := measured(str(sandbox))).incomplete:
                    size_bytes = max(found.used_bytes, space.f_files and found.entries * disk_bytes // space.f_files)
            self._sizes_bytes[sandbox] = size_bytes
        return self._sizes_bytes[sandbox]

    def _ended(self, newest_s: float, keep: set[str]) -> list[tuple[float, Path]]:
        """The sandboxes of ended containers, with their last change. Removes empty directories up to `newest_s`."""
        found = []
        for framework in _folders(sandboxes_of(self._work_dir)):
            sandboxes = _folders(framework)
            if not sandboxes:
                _remove_if_empty(framework, newest_s)
            for sandbox in sandboxes:
                if sandbox.name not in keep and not self._is_live(ContainerId(sandbox.name)):
                    found.append((_last_change_s(sandbox), sandbox))
        return found


def _names_of(ids: Iterable[str]) -> set[str]:
    names = set()
    for one in ids:
        with contextlib.suppress(InvalidInput):  # an invalid id has no sandbox
            names.add(directory_name("id", one))
    return names


def _folders(path: Path) -> list[Path]:
    try:
        with os.scandir(path) as entries:
            return [Path(entry.path) for entry in entries if entry.is_dir(follow_symlinks=False)]
    except OSError:
        return []  # gone, or never there


def _remove_if_empty(framework: Path, newest_s: float) -> None:
    try:
        if framework.stat().st_mtime < newest_s:
            framework.rmdir()
    except OSError:
        return  # in use again


def _last_change_s(sandbox: Path) -> float:
    """The sandbox's last modification time, based on its top level only."""
    newest = 0.0
    for path in (sandbox, sandbox / "stdout", sandbox / "stderr"):
        try:
            found = path.lstat()
        except OSError:
            continue
        newest = max(newest, min(found.st_mtime, found.st_ctime))  # a task can set the first to the future
    return newest
