"""Splits sandboxes into pieces that are saved on the masters. The pieces are the answers that the agent would give to
reads and listings.

A sandbox is listed first, so that its first piece can announce its size. The listing of a declared path follows the
content that it describes. So a declared path that can be listed has been saved completely.
"""

import stat
from collections.abc import Collection, Generator, Iterable, Mapping, Sequence
from typing import Any, NamedTuple

from msgspec import Struct
from msgspec.structs import replace

from mesos_actor.protocol.flow import PIECE_BYTES
from mesos_actor.protocol.ids import ContainerId, FrameworkId, OperationId
from mesos_actor.protocol.messages.bounds import MAX_FEW
from mesos_actor.protocol.messages.containers import CURVE, STEP_LOG, STREAMS, FileData, FileList, ListFiles, ReadFile
from mesos_actor.protocol.messages.results import ResultPiece, SaveResults
from mesos_actor.protocol.messages.values import DirectoryEntry, FrameworkInfo
from mesos_actor.protocol.validation.output_limit import HEAD_BYTES, head_of

type Steps[T] = Generator[ReadFile | ListFiles | SaveResults, Any, T]
"""The generator of an upload, which yields requests without an id, and is sent the answers to reads and listings."""

LOGS = (STEP_LOG, *STREAMS)
"""The log files of a sandbox, which are saved in shortened form unless they are declared or leftovers."""
LOG_END_BYTES = 64 << 10
"""How much of the end of a log is saved."""
MAX_ENTRIES = 10_000
"""The most files and directories that are saved of one task."""
MESSAGE_BYTES = 2 * PIECE_BYTES
"""The size at which the collected pieces are sent as one message."""
ENTRY_BYTES = 1_000
"""The size that a piece or a directory's entry counts towards MESSAGE_BYTES, besides its data."""
UNLISTED = "/"
"""The path, which no file has, of the error for paths that the listings lack. It is saved if those show all that the
task has made."""
_UNSET = OperationId("")


class Sandbox(Struct, frozen=True, array_like=True):
    """An ended task's sandbox. `declared` are the paths that are saved whole."""

    framework_id: FrameworkId
    container_id: ContainerId
    task_id: str
    owner: FrameworkInfo
    declared: tuple[str, ...] = ()
    is_fetched: bool = False


def normalize(path: str) -> str:
    """Return the one spelling under which a path is saved; empty for the sandbox itself."""
    return "/".join(part for part in path.split("/") if part not in ("", "."))


class Saving(NamedTuple):
    """What an upload saves of one sandbox: its declared files and the ends of its logs, or else its leftovers."""

    sandbox: Sandbox
    has_leftovers: bool = False
    """Whether all that its task has made is to be saved, now or later. The listings are those of the whole."""
    skipped: tuple[str, ...] = ()
    """The names at its top that are no leftovers."""
    is_for_leftovers: bool = False
    """Save the leftovers now. The declared files are saved already."""


class _Tree:
    """The files and directories of one sandbox that are to be saved."""

    def __init__(self) -> None:
        #: Path -> the listing of that one file, or the error of listing it.
        self.files: dict[str, FileList] = {}
        #: Directory -> name -> entry.
        self.directories: dict[str, dict[str, DirectoryEntry]] = {}
        self.problem = ""

    def survey(
        self, sandbox: Sandbox, paths: Iterable[str], only_results: bool, skipped: Collection[str]
    ) -> Steps[None]:
        """Add these paths, and all that is below them."""
        pending = list(paths)
        count = 0
        while pending and not self.problem:
            path = pending.pop()
            if path in self.files:
                continue

            request = ListFiles(_UNSET, sandbox.framework_id, sandbox.container_id, path, only_results=only_results)
            page: FileList = yield request
            entries = list(page.entries)
            while page.next and len(entries) <= MAX_ENTRIES + MAX_FEW:
                page = yield replace(request, after=page.next)
                entries += page.entries

            if page.problem == "busy":
                self.problem = page.error
            elif page.error or not page.is_directory:
                self._add_file(path, page)
            else:
                count += len(entries)
                pending += self._add_directory(path, [entry for entry in entries if path or entry.name not in skipped])
            if count > MAX_ENTRIES + len(STREAMS):
                self.problem = f"it has more than {MAX_ENTRIES:,} files"

    def _add_file(self, path: str, listing: FileList) -> None:
        self.files[path] = listing
        if not listing.error:
            self._note_entry(path, listing.entries[0])

    def _add_directory(self, path: str, entries: list[DirectoryEntry]) -> list[str]:
        """Add a directory with its files, and return the directories in it."""
        self._note_entry(path, DirectoryEntry("", stat.S_IFDIR | 0o755, 1, 0, 0, "", ""))
        self.directories.setdefault(path, {}).update((entry.name, entry) for entry in entries)
        for entry in entries:
            if stat.S_ISREG(entry.mode):
                self.files[normalize(f"{path}/{entry.name}")] = FileList(_UNSET, (entry,), is_directory=False)
        return [normalize(f"{path}/{entry.name}") for entry in entries if stat.S_ISDIR(entry.mode)]

    def _note_entry(self, path: str, entry: DirectoryEntry) -> None:
        """Add `path` to the listings of the directories above it."""
        while path:
            path, _, name = path.rpartition("/")
            self.directories.setdefault(path, {}).setdefault(name, replace(entry, name=name))
            entry = replace(entry, mode=stat.S_IFDIR | 0o755, size_bytes=0)


class Upload:
    """The upload of some sandboxes from an agent to the masters. Small ones share a message."""

    def __init__(self) -> None:
        self.problems: dict[ContainerId, str] = {}
        """Why a sandbox is not saved completely. The caller adds the masters' refusals."""
        self._pieces: list[ResultPiece] = []
        self._size_bytes = 0
        self._is_for_leftovers = False
        #: The size of the current sandbox, until its first piece has taken it.
        self._announced_bytes: int | None = None

    def run(self, savings: Sequence[Saving]) -> Steps[None]:
        for saving in savings:
            yield from self._save_sandbox(saving)
        yield from self._flush()

    def _save_sandbox(self, saving: Saving) -> Steps[None]:
        sandbox = saving.sandbox
        declared = _Tree()
        leftovers = _Tree()
        yield from declared.survey(sandbox, (*sandbox.declared, *LOGS), only_results=False, skipped=())
        if saving.has_leftovers:
            yield from leftovers.survey(sandbox, [""], only_results=True, skipped=saving.skipped)
        if problem := declared.problem or (saving.is_for_leftovers and leftovers.problem):
            self.problems[sandbox.container_id] = problem
            return

        files = declared.files
        directories = declared.directories
        shortened = {log for log in LOGS if log not in sandbox.declared and "" not in sandbox.declared}
        if saving.is_for_leftovers:
            files = leftovers.files | files
            directories = leftovers.directories | directories
            shortened -= leftovers.files.keys()

        self._is_for_leftovers = saving.is_for_leftovers
        self._announced_bytes = yield from _measure(sandbox, {path: files[path] for path in files.keys() - shortened})
        curve: FileData = yield ReadFile(sandbox.container_id, sandbox.framework_id, CURVE, 0, PIECE_BYTES)
        if curve.data:
            yield from self._add(sandbox, CURVE, 0, curve)

        if saving.has_leftovers and not leftovers.problem:
            yield from self._add(sandbox, UNLISTED, 0, FileList(_UNSET, error=_unlisted_error(saving)))

        for path, listing in files.items():
            is_saved = saving.is_for_leftovers and path in declared.files and path not in LOGS
            if listing.error:
                yield from self._save_error(sandbox, path, listing)
            elif not is_saved:
                yield from self._save_file(sandbox, path, listing, is_shortened=path in shortened)

        for path in sorted(directories, reverse=True):  # children first
            by_name = leftovers.directories.get(path, {}) | directories[path]
            entries = [entry for _, entry in sorted(by_name.items())]
            for first in reversed(range(0, max(1, len(entries)), MAX_FEW)):
                end = first + MAX_FEW
                page = FileList(_UNSET, tuple(entries[first:end]), next=str(end) if end < len(entries) else "")
                yield from self._add(sandbox, path, first, page)

    def _save_file(self, sandbox: Sandbox, path: str, listing: FileList, is_shortened: bool) -> Steps[None]:
        offset_bytes = -LOG_END_BYTES if is_shortened else 0
        while sandbox.container_id not in self.problems:
            read: FileData = yield ReadFile(sandbox.container_id, sandbox.framework_id, path, offset_bytes, PIECE_BYTES)
            if read.error:
                yield from self._save_error(sandbox, path, read)
                return

            if offset_bytes < 0 < read.offset_bytes and path in STREAMS:
                offset_bytes = yield from self._save_head(sandbox, path, read.offset_bytes)
            yield from self._add(sandbox, path, max(0, offset_bytes), read)
            offset_bytes = read.offset_bytes + len(read.data)
            if not read.data or offset_bytes >= read.size_bytes:
                break

        yield from self._add(sandbox, path, 0, listing)

    def _save_head(self, sandbox: Sandbox, path: str, tail_offset_bytes: int) -> Steps[int]:
        """Save the beginning of a log whose end is saved from `tail_offset_bytes` on. Returns the bytes saved."""
        length_bytes = min(HEAD_BYTES, tail_offset_bytes)
        read: FileData = yield ReadFile(sandbox.container_id, sandbox.framework_id, path, 0, length_bytes)
        if read.offset_bytes or not read.data:
            return 0  # readers are told of a gap instead

        head = read.data if len(read.data) == tail_offset_bytes else head_of(read.data)
        yield from self._add(sandbox, path, 0, replace(read, data=head))
        return len(head)

    def _save_error(self, sandbox: Sandbox, path: str, answer: FileData | FileList) -> Steps[None]:
        """Handle a path that could not be read. What nobody could read on the host is no loss, and its readers get the
        same error as there.
        """
        if answer.problem == "busy":
            self.problems[sandbox.container_id] = answer.error
        elif answer.problem != "removed" and path != STEP_LOG:  # most tasks have no steps
            yield from self._add(sandbox, path, 0, FileList(_UNSET, error=answer.error, problem=answer.problem))

    def _add(self, sandbox: Sandbox, path: str, position: int, answer: FileData | FileList) -> Steps[None]:
        if sandbox.container_id in self.problems:
            return

        answer = replace(answer, operation_id=_UNSET)
        place = (sandbox.framework_id, sandbox.container_id, path, position)
        piece = ResultPiece(
            *place,
            answer,
            sandbox.owner,
            has_declared=bool(sandbox.declared) or self._is_for_leftovers,
            announced_bytes=self._announced_bytes,
            is_leftover=self._is_for_leftovers,
        )
        self._pieces.append(piece)
        self._announced_bytes = None

        self._size_bytes += ENTRY_BYTES + len(path)
        self._size_bytes += len(answer.data) if isinstance(answer, FileData) else ENTRY_BYTES * len(answer.entries)
        if self._size_bytes >= MESSAGE_BYTES:
            yield from self._flush()

    def _flush(self) -> Steps[None]:
        if self._pieces:
            yield SaveResults(_UNSET, tuple(self._pieces))
        self._pieces = []
        self._size_bytes = 0


def _unlisted_error(saving: Saving) -> str:
    unsaved = ", ".join(["unchanged inputs", *(name for name in saving.skipped if name not in STREAMS)])
    return f"the task has left no such result ({unsaved} and /tmp are not saved)"


def _measure(sandbox: Sandbox, files: Mapping[str, FileList]) -> Steps[int]:
    """Return the size of these files in all."""
    sizes = {path: listing.entries[0].size_bytes for path, listing in files.items() if not listing.error}
    for stream in filter(sizes.get, STREAMS):
        # A listing shows only the newest file of a rotated stream. A read skips what rotation has dropped.
        read: FileData = yield ReadFile(sandbox.container_id, sandbox.framework_id, stream, HEAD_BYTES, 1)
        sizes[stream] = read.size_bytes - max(0, read.offset_bytes - HEAD_BYTES)
    return sum(sizes.values())
