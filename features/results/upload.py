"""Splits sandboxes into pieces that are saved on the masters. The pieces are the answers that the agent would give to
reads and listings.

A listing follows the content that it describes. So whatever can be listed has been saved completely.
"""

from __future__ import annotations

import stat
from collections.abc import Generator, Sequence
from typing import Any, TypeAlias, TypeVar

from msgspec import Struct
from msgspec.structs import replace

from mesos_actor.protocol.flow import PIECE_BYTES
from mesos_actor.protocol.ids import ContainerId, FrameworkId, OperationId
from mesos_actor.protocol.messages.bounds import MAX_FEW
from mesos_actor.protocol.messages.containers import CURVE, STEP_LOG, STREAMS, FileData, FileList, ListFiles, ReadFile
from mesos_actor.protocol.messages.results import ResultPiece, SaveResults
from mesos_actor.protocol.messages.values import DirectoryEntry, FrameworkInfo
from mesos_actor.protocol.validation.output_limit import HEAD_BYTES, head_of

T = TypeVar("T")
Steps: TypeAlias = Generator[ReadFile | ListFiles | SaveResults, Any, T]
"""The generator of an upload, which yields requests without an id, and is sent the answers to reads and listings."""

LOGS = (STEP_LOG, *STREAMS)
"""The log files of a sandbox, which are saved in shortened form."""
LOG_END_BYTES = 64 << 10
"""How much of the end of a log is saved."""
MAX_ENTRIES = 10_000
"""The most files and directories that are saved of one task."""
MESSAGE_BYTES = 2 * PIECE_BYTES
"""The size at which the collected pieces are sent as one message."""
ENTRY_BYTES = 1_000
"""The size that a piece or a directory's entry counts towards MESSAGE_BYTES, besides its data."""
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


class Upload:
    """The upload of some sandboxes from an agent to the masters. Small ones share a message."""

    def __init__(self) -> None:
        self.problems: dict[ContainerId, str] = {}
        """Why a sandbox is not saved completely. The caller adds the masters' refusals."""
        self._pieces: list[ResultPiece] = []
        self._size_bytes = 0
        #: For the current sandbox: directory -> name -> entry.
        self._directories: dict[str, dict[str, DirectoryEntry]] = {}

    def run(self, sandboxes: Sequence[Sandbox]) -> Steps[None]:
        for sandbox in sandboxes:
            yield from self._save_sandbox(sandbox)
        yield from self._flush()

    def _save_sandbox(self, sandbox: Sandbox) -> Steps[None]:
        curve: FileData = yield ReadFile(sandbox.container_id, sandbox.framework_id, CURVE, 0, PIECE_BYTES)
        if curve.data:
            yield from self._add(sandbox, CURVE, 0, curve)

        self._directories = {}
        pending = [*reversed(sandbox.declared), *LOGS]
        seen = set()
        while pending and sandbox.container_id not in self.problems:
            path = pending.pop()
            if path not in seen:
                seen.add(path)
                pending += yield from self._save_path(sandbox, path)
            if len(seen) + len(pending) > MAX_ENTRIES + len(LOGS) + len(STREAMS):
                self.problems[sandbox.container_id] = f"it has more than {MAX_ENTRIES:,} files"

        for path in sorted(self._directories, reverse=True):  # children first
            entries = [entry for _, entry in sorted(self._directories[path].items())]
            for first in reversed(range(0, max(1, len(entries)), MAX_FEW)):
                end = first + MAX_FEW
                page = FileList(_UNSET, tuple(entries[first:end]), next=str(end) if end < len(entries) else "")
                yield from self._add(sandbox, path, first, page)

    def _save_path(self, sandbox: Sandbox, path: str) -> Steps[list[str]]:
        """Save a file, or return the paths in a directory."""
        request = ListFiles(_UNSET, sandbox.framework_id, sandbox.container_id, path)
        page: FileList = yield request
        entries = list(page.entries)
        while page.next and len(entries) <= MAX_ENTRIES + MAX_FEW:
            page = yield replace(request, after=page.next)
            entries += page.entries

        if page.error:
            yield from self._save_error(sandbox, path, page)
            return []
        if not page.is_directory:
            yield from self._save_file(sandbox, path, page)
            return []

        self._note_entry(path, DirectoryEntry("", stat.S_IFDIR | 0o755, 1, 0, 0, "", ""))
        self._directories[path] = {entry.name: entry for entry in entries}
        if page.next:
            self.problems[sandbox.container_id] = f"it has more than {MAX_ENTRIES:,} files"
        copied = (entry for entry in entries if stat.S_ISREG(entry.mode) or stat.S_ISDIR(entry.mode))
        return [normalize(f"{path}/{entry.name}") for entry in copied]

    def _save_file(self, sandbox: Sandbox, path: str, listing: FileList) -> Steps[None]:
        is_log = path in LOGS and path not in sandbox.declared
        offset_bytes = -LOG_END_BYTES if is_log else 0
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

        self._note_entry(path, listing.entries[0])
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

    def _note_entry(self, path: str, entry: DirectoryEntry) -> None:
        """Add `path` to the listings of the directories above it."""
        while path:
            path, _, name = path.rpartition("/")
            self._directories.setdefault(path, {}).setdefault(name, replace(entry, name=name))
            entry = replace(entry, mode=stat.S_IFDIR | 0o755, size_bytes=0)

    def _add(self, sandbox: Sandbox, path: str, position: int, answer: FileData | FileList) -> Steps[None]:
        if sandbox.container_id in self.problems:
            return

        answer = replace(answer, operation_id=_UNSET)
        place = (sandbox.framework_id, sandbox.container_id, path, position)
        self._pieces.append(ResultPiece(*place, answer, sandbox.owner, has_declared=bool(sandbox.declared)))

        self._size_bytes += ENTRY_BYTES + len(path)
        self._size_bytes += len(answer.data) if isinstance(answer, FileData) else ENTRY_BYTES * len(answer.entries)
        if self._size_bytes >= MESSAGE_BYTES:
            yield from self._flush()

    def _flush(self) -> Steps[None]:
        if self._pieces:
            yield SaveResults(_UNSET, tuple(self._pieces))
        self._pieces = []
        self._size_bytes = 0
