"""The `sandbox` port: reads and lists files in sandboxes, keeps their curves, and deletes old sandboxes.

Reads follow only symlinks that stay in the sandbox. A task can hold its files' locks for any time, so each team has
a thread for its reads. An empty sandbox that has gone is read from its tombstone, as if it were still there.
Of a task with a workdir, a path means the file in its working directory, or else ours beside that.
Deletions run on one thread (retention/).
"""

import contextlib
import errno
import hashlib
import os
import re
import stat
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from pathlib import Path

from msgspec.structs import replace

from mesos_actor.isolation.checkpoint_links import find_link
from mesos_actor.isolation.curve_files import CurveFiles
from mesos_actor.isolation.directory_pages import DirectoryPages
from mesos_actor.isolation.disk.own_files import find_used_homes
from mesos_actor.isolation.disk.results import keep_results
from mesos_actor.isolation.empty_sandboxes import find_tombstone
from mesos_actor.isolation.host_paths.owner_names import owner_names
from mesos_actor.isolation.inside import INNER_LINKS, closed_after, open_inside
from mesos_actor.isolation.launcher.output_note import NOTE_NAMES, WARNINGS_NAME, files_of
from mesos_actor.isolation.launcher.process_tree import boot_id
from mesos_actor.isolation.launcher.sandbox_layout import FIXED_PATH
from mesos_actor.isolation.output.changes import FileChanges
from mesos_actor.isolation.output.files import STREAMS, OutputFiles, Span, open_sandbox
from mesos_actor.isolation.output.sizes import printed_bytes
from mesos_actor.isolation.pipeline.paths import sandbox_of
from mesos_actor.isolation.retention.collector import Collector, ShrinkCache
from mesos_actor.protocol.direct_output import MAX_NOTE_BYTES, parse_note
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.flow import PIECE_BYTES
from mesos_actor.protocol.ids import Address, ContainerId, OperationId, Principal
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.bounds import MAX_FEW
from mesos_actor.protocol.messages.containers import (
    CURVE,
    MAX_LISTINGS,
    AddSamples,
    CollectGarbage,
    FileChanged,
    FileData,
    FileList,
    FindHomes,
    FindRemovals,
    GarbageCollected,
    HomesFound,
    ListFiles,
    MakeRoom,
    ReadFile,
    RemovalsFound,
    RemoveSandboxes,
)
from mesos_actor.protocol.messages.values import DirectoryEntry
from mesos_actor.protocol.ports import Outlet
from mesos_actor.protocol.senders import Sender, may_send
from mesos_actor.protocol.shared_reads import read_whole_files, with_others
from mesos_actor.runtime.clients.removal_text import removal_error
from mesos_actor.runtime.system.threads import Threads

_PAGES = DirectoryPages()


def list_files(sandbox: str, request: ListFiles) -> FileList:
    """Return the answer to `request`. Never raises."""
    try:
        try:
            after = bytes.fromhex(request.after)
            entries, last = list_directory(sandbox, request.path, MAX_FEW, after, request.exact_names)
            return FileList(request.operation_id, entries, next=last.hex())
        except NotADirectoryError:
            return FileList(request.operation_id, (_describe_file(sandbox, request.path),), is_directory=False)
    except OSError as error:
        problem = "it leads out of the sandbox" if error.errno == errno.EXDEV else error.strerror
    except ValueError:
        problem = "the path has a NUL character, or `after` is not the `next` of a page"
    return FileList(request.operation_id, error=f"path: cannot list {request.path!r:.200}: {problem}", problem="path")


def list_directory(
    sandbox: str, path: str, limit: int, after: bytes = b"", exact_names: bool = False
) -> tuple[tuple[DirectoryEntry, ...], bytes]:
    """Return the first `limit` entries whose names sort behind `after`, and the `after` of the next page, or b"".
    Raises OSError, ValueError."""
    name = os.path.normpath(path)
    try:
        return _list_page(sandbox, path, limit, after, exact_names)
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


def _list_page(
    sandbox: str, path: str, limit: int, after: bytes, exact_names: bool
) -> tuple[tuple[DirectoryEntry, ...], bytes]:
    is_top = os.path.normpath(path) == "."
    streams = [name.encode() for name in STREAMS] if is_top and files_of(sandbox) != sandbox else []
    found = []
    with _opened(sandbox, path or ".", os.O_RDONLY | os.O_DIRECTORY) as directory:
        page = _PAGES.read(directory, after, limit)
        if streams:
            page = sorted({*page, *(name for name in streams if name > after)})[:limit]
        for name in page:
            with contextlib.suppress(FileNotFoundError):  # removed during the listing
                is_stream = name in streams
                about = os.lstat(f"{sandbox}/{name.decode()}") if is_stream else os.lstat(name, dir_fd=directory)
                found.append(_entry(_escape_stray_bytes(name) if exact_names else name, about))

    link = find_link(sandbox) if is_top else None
    if link is not None:
        folder = _entry(link.name.encode(), os.lstat(link.directory))
        found = [folder if entry.name == link.name else entry for entry in found]
    return tuple(found), page[-1] if len(page) == limit else b""


def _escape_stray_bytes(name: bytes) -> bytes:
    """See `ListFiles.exact_names`. No name has a NUL, so the escapes are unambiguous."""
    text = name.decode(errors="surrogateescape")
    return re.sub("[\udc80-\udcff]", lambda found: f"\0{ord(found[0]) & 0xFF:x}", text).encode()


def _unescaped(path: str) -> str:
    """Undo `_escape_stray_bytes`. No escape stands for ASCII, so none can hide a slash or a dot."""
    return re.sub("\0([89a-f][0-9a-f])", lambda found: chr(0xDC00 + int(found[1], 16)), path)


def _opened(sandbox: str, path: str, flags: int) -> contextlib.AbstractContextManager[int]:
    path = _unescaped(path)
    if "\0" in path:
        raise ValueError(path)
    link = find_link(sandbox)
    first, _, rest = os.path.normpath(path).partition("/")
    if link is not None and first == link.name:
        return _opened_below(link.directory, rest or ".", flags)
    if os.path.normpath(path) not in STREAMS and (work := files_of(sandbox)) != sandbox:
        with contextlib.suppress(FileNotFoundError):
            return _opened_below(work, path, flags, FIXED_PATH + work.removeprefix(sandbox))
    return _opened_below(sandbox, path, flags)


def _opened_below(
    directory: str, path: str, flags: int, fixed_path: str = FIXED_PATH
) -> contextlib.AbstractContextManager[int]:
    """An absolute link may name `directory` also by `fixed_path`."""
    with closed_after(os.open(directory, os.O_PATH | os.O_DIRECTORY | os.O_NOFOLLOW | os.O_CLOEXEC)) as top:
        return closed_after(open_inside(top, path, flags, INNER_LINKS, (directory, fixed_path)))


def _entry(name: bytes, about: os.stat_result) -> DirectoryEntry:
    owner = owner_names(about.st_uid, about.st_gid)
    text = name.decode(errors="replace")
    return DirectoryEntry(
        text, about.st_mode, about.st_nlink, about.st_size, int(about.st_mtime), *owner, _version(about)
    )


def _version(about: os.stat_result) -> str:
    return f"{about.st_ino:x}:{about.st_mtime_ns:x}" if about.st_size else ""


MAX_READ_BYTES = PIECE_BYTES
"""Maximum file bytes per reply."""
MAX_WAITING_READS = 1_000
"""The most reads that may wait for a team's thread."""
TOO_MANY_READS = f"{MAX_WAITING_READS} reads of these files are waiting; ask again later"

MAX_PATH_BYTES = 4_096
"""The longest path in a sandbox that can be requested."""
MAX_WARNING_BYTES = 2_000
"""The most bytes of a task's warnings that a reply includes."""
ACCEPTS: Mapping[type[Message], Sender] = dict.fromkeys(
    (ReadFile, ListFiles, FindHomes, FindRemovals, CollectGarbage, MakeRoom, RemoveSandboxes, AddSamples), Sender.PORT
)
"""The messages that this port accepts. Only the agent may send requests, because it authorizes reads."""


_BOOT_ID = boot_id()
_NO_ID = OperationId("")


class ReadError(Exception):
    """The error raised when a file in a sandbox cannot be read. The message is returned to the requester."""


def read_piece(sandbox: str, path: str, offset_bytes: int, length_bytes: int) -> FileData:
    """Return part of a file, and the file's present size. The data is at most MAX_READ_BYTES, and empty at the end.

    `stdout` and `stderr` include their rotated files; an offset later than requested means that earlier output was
    discarded. A negative `offset_bytes` counts from the end. Raises ReadError unless `path` is a regular file inside
    the sandbox.
    """
    if not path or "\0" in _unescaped(path) or len(path.encode(errors="replace")) > MAX_PATH_BYTES:
        raise ReadError(f"path: {path!r:.80} is not the name of a file in a sandbox")
    if length_bytes < 0:
        raise ReadError(f"length_bytes: {length_bytes} is negative; ask for 0 or more")
    if path.startswith("/") or ".." in path.split("/"):
        raise ReadError(f"path: {path!r} must be relative to the sandbox, without '..'")
    try:
        return _read_file(sandbox, path, offset_bytes, length_bytes)
    except OSError as error:
        if error.errno == errno.ENOENT and (former := _former_file(sandbox, path)):
            return FileData(_NO_ID, max(0, offset_bytes), 0, mode=former.mode)
        if error.errno == errno.EXDEV:
            raise ReadError(f"path: {path!r} leads out of the sandbox") from None
        raise ReadError(f"path: cannot read {path!r}: {error.strerror}") from None


def read_files(sandbox: str, request: ReadFile) -> FileData:
    """Return the answer to `request`. Never raises."""
    answer = _read_one(sandbox, request)
    if answer.error:
        return answer

    # Whoever fetches only a result file must hear of the warnings too.
    is_stream = os.path.normpath(request.path) in STREAMS
    if (is_stream or not request.offset_bytes) and (warnings := _read_warnings(sandbox)):
        answer = replace(answer, warning="; ".join(warnings[:MAX_WARNING_BYTES].decode(errors="replace").splitlines()))
    if request.wants_digest:
        return replace(answer, data=b"", digest=hashlib.sha256(answer.data).hexdigest())
    return with_others(request, answer, partial(_read_one, sandbox))


def _read_one(sandbox: str, request: ReadFile) -> FileData:
    try:
        piece = read_piece(sandbox, request.path, request.offset_bytes, request.length_bytes)
    except ReadError as error:
        return FileData(request.operation_id, request.offset_bytes, 0, error=str(error), problem="path")
    if (stream := os.path.normpath(request.path)) in STREAMS:
        piece = _with_note(sandbox, stream, piece)
    return replace(piece, operation_id=request.operation_id, boot_id=_BOOT_ID)


def _read_warnings(sandbox: str) -> bytes:
    """Return the agent's warnings, and those that a container with an image has left in its working directory."""
    found = b""
    for directory in dict.fromkeys((sandbox, files_of(sandbox))):
        flags = os.O_RDONLY | os.O_NONBLOCK | os.O_NOCTTY
        with contextlib.suppress(OSError), _opened_below(directory, WARNINGS_NAME, flags) as file:  # most have none
            if stat.S_ISREG(os.fstat(file).st_mode):
                found += os.read(file, MAX_WARNING_BYTES)
    return found


def _read_note(sandbox: str, name: str) -> bytes:
    try:
        return _read_file(sandbox, name, 0, MAX_NOTE_BYTES).data
    except OSError, ReadError:  # most tasks have no note
        return b""


def _with_note(sandbox: str, stream: str, piece: FileData) -> FileData:
    """Add where the stream goes, if that is outside the sandbox."""
    if piece.size_bytes > MAX_NOTE_BYTES:
        return piece
    try:
        owner = os.lstat(sandbox).st_uid
    except OSError:  # an empty sandbox has been removed
        return piece

    if direct := parse_note(_read_note(sandbox, NOTE_NAMES[stream]), owner):
        return replace(piece, direct=direct)
    return piece


def _read_file(sandbox: str, path: str, offset_bytes: int, length_bytes: int) -> FileData:
    if path in STREAMS and (span := _of_stream(sandbox, path, offset_bytes, length_bytes)) is not None:
        return FileData(_NO_ID, span.begin_bytes, span.size_bytes, span.data)
    with _opened(sandbox, path, os.O_RDONLY | os.O_NONBLOCK | os.O_NOCTTY) as descriptor:
        found = os.fstat(descriptor)
        if not stat.S_ISREG(found.st_mode):
            raise ReadError(f"path: {path!r} is not a regular file")
        begin = max(0, found.st_size + offset_bytes) if offset_bytes < 0 else offset_bytes
        if begin < found.st_size:
            data = os.pread(descriptor, min(length_bytes, MAX_READ_BYTES, found.st_size - begin), begin)
            version = _version(os.fstat(descriptor))
            return FileData(_NO_ID, begin, found.st_size, data, version=version, mode=found.st_mode)
    if begin > found.st_size and path in STREAMS and (span := _of_stream(sandbox, path, begin, length_bytes)):
        return FileData(_NO_ID, span.begin_bytes, span.size_bytes, span.data)  # just rotated, not truncated by the task
    return FileData(_NO_ID, begin, found.st_size, version=_version(found), mode=found.st_mode)


def _of_stream(sandbox: str, name: str, offset_bytes: int, length_bytes: int) -> Span | None:
    """Read from a rotated output stream; None if it was never rotated. Raises OSError."""
    with closed_after(open_sandbox(sandbox)) as top:
        files = OutputFiles(top, name)
        return None if files.is_whole() else files.read(offset_bytes, min(length_bytes, MAX_READ_BYTES))


class FileSandbox:
    """The port (I/O adapter) that reads, lists and deletes the sandboxes in `<work_dir>/sandboxes`. `is_live` returns
    whether a container is in use, and must be thread-safe. `caches` are shrunk on a thread when space is needed, in
    their order.
    """

    def __init__(
        self, work_dir: Path, is_live: Callable[[ContainerId], bool], caches: Sequence[ShrinkCache] = ()
    ) -> None:
        self._work_dir = work_dir.absolute()
        self._collector = Collector(self._work_dir, is_live, caches)
        self._curves = CurveFiles(self._work_dir)
        self._curve_error = ""
        self._removals = self._collector.removals
        #: Requesters waiting for the running collection. New requests join it.
        self._askers: list[Address] = []

    def start(self, outlet: Outlet) -> None:
        self._outlet = outlet
        self._collector.stop.clear()
        self._askers.clear()
        self._threads = Threads(1, "garbage")
        self._readers = Threads(1, "reads")
        self._listings = 0
        self._changes: FileChanges | None = None

    def on_message(self, sender: Address, cause: str, principal: Principal, message: Message) -> None:
        if not may_send(ACCEPTS, principal, message):
            self._outlet.log("unexpected_message", level="warning", kind=type(message).__name__, sender=sender)
        elif isinstance(message, AddSamples):
            if self._readers.unfinished(CURVE) < MAX_WAITING_READS:  # else the next sample covers this one's time
                self._readers.run(partial(self._add_samples, message), self._log_curve_error, CURVE)
        elif isinstance(message, ReadFile) and message.path == CURVE:
            self._read_for(sender, replace(message, team_name=CURVE))  # on the thread that writes curves
        elif isinstance(message, ReadFile):
            self._read_for(sender, message)
        elif isinstance(message, ListFiles):
            self._list(sender, message)
        elif isinstance(message, CollectGarbage):
            self._collect_for(sender, message)
        elif isinstance(message, FindRemovals):
            reply = partial(self._outlet.send, sender)
            self._threads.run(partial(self._find_removals, message), reply, "removals")
        elif isinstance(message, FindHomes):
            self._collector.hurry.set()  # after a collection, whose older look must not be the last word
            self._threads.run(partial(self._find_homes, message), partial(self._outlet.send, sender))
        elif isinstance(message, MakeRoom):
            self._collector.hurry.set()
            self._threads.run(partial(self._collector.make_space, message), partial(self._report, [sender]))
        elif isinstance(message, RemoveSandboxes):
            self._collector.hurry.set()
            self._threads.run(partial(self._collector.remove_job, message), partial(self._report, [sender]))

    def close(self) -> None:
        """Stop deleting after the current file."""
        self._collector.stop.set()
        if self._changes is not None:
            self._changes.close()
        self._readers.close()
        self._threads.close()

    def _find_homes(self, message: FindHomes) -> HomesFound:
        self._collector.hurry.clear()
        return HomesFound(message.operation_id, find_used_homes(self._work_dir))

    def _read_for(self, sender: Address, message: ReadFile) -> None:
        if message.wait_ms and self._changes is None:
            self._changes = FileChanges(partial(self._outlet.send, sender))

        if not message.team_name:
            self._outlet.send(sender, self._read(message))
        elif self._readers.unfinished(message.team_name) >= MAX_WAITING_READS:
            refusal = FileData(message.operation_id, message.offset_bytes, 0, error=TOO_MANY_READS, problem="busy")
            self._outlet.send(sender, refusal)
        else:
            self._readers.run(partial(self._read, message), partial(self._outlet.send, sender), message.team_name)

    def _read(self, message: ReadFile) -> FileData:
        if message.whole_files:
            return read_whole_files(message, self._read)

        try:
            sandbox = sandbox_of(self._work_dir, message.framework_id, message.container_id)
        except InvalidInput as error:
            return FileData(message.operation_id, message.offset_bytes, 0, error=str(error))

        is_watched = bool(message.wait_ms) and self._watch(sandbox, message)  # first, so that no write is missed
        answer = self._read_curve(sandbox, message) if message.path == CURVE else read_files(sandbox, message)
        if answer.error and not self._is_readable(sandbox):
            removal = self._removals.find(sandbox, message.container_id)
            return replace(answer, error=removal_error(removal), problem="removed")
        return replace(answer, is_watched=True) if is_watched else answer

    def _watch(self, sandbox: str, message: ReadFile) -> bool:
        assert self._changes is not None
        try:
            with _opened(sandbox, message.path, os.O_PATH) as file:
                return self._changes.watch(file, FileChanged(message.container_id, message.path))
        except OSError, ValueError:  # the read says what is wrong
            return False

    def _read_curve(self, sandbox: str, message: ReadFile) -> FileData:
        try:
            data = self._curves.read(sandbox)
        except OSError as error:
            text = f"cannot read the task's curve: {error.strerror}"
            return FileData(message.operation_id, message.offset_bytes, 0, error=text)
        return FileData(message.operation_id, 0, len(data), data, boot_id=_BOOT_ID)

    def _add_samples(self, message: AddSamples) -> str:
        """Add the samples to their tasks' curves. Returns the last error, or ""."""
        problem = ""
        for sample in message.samples:
            try:
                sandbox = sandbox_of(self._work_dir, sample.framework_id, sample.container_id)
                self._curves.add(sandbox, sample, printed_bytes(sandbox, sample.pid))
            except OSError as error:
                problem = str(error.strerror)
        return problem

    def _log_curve_error(self, problem: str) -> None:
        if problem not in ("", self._curve_error):
            self._outlet.log("curve_not_stored", level="warning", text=problem)
        self._curve_error = problem

    def _list(self, sender: Address, message: ListFiles) -> None:
        def work() -> FileList:
            try:
                sandbox = sandbox_of(self._work_dir, message.framework_id, message.container_id)
            except InvalidInput as error:
                return FileList(message.operation_id, error=str(error))

            listing = list_files(sandbox, message)
            if message.only_results:
                listing = keep_results(sandbox, message.path, listing)
            if self._is_readable(sandbox):  # asked afterwards, since a removal may have begun during the listing
                return listing
            return FileList(
                message.operation_id,
                error=removal_error(self._removals.find(sandbox, message.container_id)),
                problem="removed",
            )

        def reply(answer: FileList) -> None:
            self._listings -= 1
            self._outlet.send(sender, answer)

        self._listings += 1
        if self._listings > MAX_LISTINGS:
            text = f"{MAX_LISTINGS} listings are waiting; ask again later"
            reply(FileList(message.operation_id, error=text, problem="busy"))
        else:
            self._threads.run(work, reply, f"list {message.framework_id}")  # a large one delays no other

    def _is_readable(self, sandbox: str) -> bool:
        if self._removals.has_begun(sandbox):
            return False
        return os.path.lexists(sandbox) or find_tombstone(sandbox) is not None

    def _find_removals(self, message: FindRemovals) -> RemovalsFound:
        removals = []
        for container_id in message.containers:
            with contextlib.suppress(InvalidInput):  # an invalid id never had a sandbox
                sandbox = sandbox_of(self._work_dir, message.framework_id, container_id)
                # The agent forgets a job's owner with the job's directory, which ends the time of empty sandboxes too.
                if not (os.path.lexists(sandbox.rpartition("/")[0]) and self._is_readable(sandbox)):
                    removals.append(self._removals.find(sandbox, container_id))
        return RemovalsFound(message.operation_id, tuple(removals))

    def _collect_for(self, sender: Address, message: CollectGarbage) -> None:
        is_running = bool(self._askers)
        if sender not in self._askers:
            self._askers.append(sender)
        if not is_running:
            self._threads.run(partial(self._collector.collect, message), self._on_collected)

    def _on_collected(self, answer: GarbageCollected) -> None:
        askers, self._askers = self._askers, []
        self._report(askers, answer)

    def _report(self, askers: Sequence[Address], answer: Message) -> None:
        while self._collector.errors:
            self._outlet.log("sandbox_not_removed", level="warning", path=self._collector.errors.popleft())
        for asker in askers:
            self._outlet.send(asker, answer)
