"""The `sandbox` port of simulations: files in memory, and their garbage collection."""

from __future__ import annotations

from ...protocol.ids import Address, ContainerId, Principal
from ...protocol.messages.base import Message
from ...protocol.messages.containers import CollectGarbage, FileData, GarbageCollected, ReadFile
from ...protocol.messages.listings import DirectoryEntry, FileList, ListFiles
from ...protocol.ownership import LOCAL
from ...protocol.ports import Outlet
from .containers import Survivors

MAX_READ_BYTES = 256 << 10


class FakeSandbox:
    """The `sandbox` port over the files that `Survivors` holds."""

    def __init__(self, survivors: Survivors) -> None:
        self._survivors = survivors

    def start(self, outlet: Outlet) -> None:
        self._outlet = outlet

    def on_message(self, sender: Address, cause: str, principal: Principal, message: Message) -> None:
        if isinstance(message, ReadFile) and principal == LOCAL:
            self._outlet.send(sender, self._read(message))
        elif isinstance(message, ListFiles) and principal == LOCAL:
            self._outlet.send(sender, self._list(message))
        elif isinstance(message, CollectGarbage) and principal == LOCAL:
            self._outlet.send(sender, self._collect(message))
        else:
            self._outlet.log("unexpected_message", level="warning", kind=type(message).__name__, sender=sender)

    def on_flush(self) -> None:
        """Do nothing: no messages are buffered."""

    def close(self) -> None:
        """Do nothing: there are no resources to release."""

    def _read(self, message: ReadFile) -> FileData:
        files = self._survivors.files.get((message.framework_id, message.container_id), {})
        content = files.get(message.path)
        if content is None:
            error = f"path: cannot read {message.path!r}: No such file or directory"
            return FileData(message.operation_id, message.offset_bytes, 0, error=error)
        begin = message.offset_bytes
        if begin < 0:
            begin = max(0, len(content) + begin)
        if message.path == "stdout":
            begin = max(begin, self._survivors.kept_from.get((message.framework_id, message.container_id), 0))
        piece = content[begin : begin + min(max(0, message.length_bytes), MAX_READ_BYTES)]
        return FileData(message.operation_id, begin, len(content), piece, boot_id=self._survivors.boot_id)

    def _list(self, message: ListFiles) -> FileList:
        """A simulated sandbox has no subdirectories, and fits in one page."""
        files = self._survivors.files.get((message.framework_id, message.container_id), {})
        if message.path and message.path not in files:
            return FileList(
                message.operation_id, error=f"path: cannot list {message.path!r}: No such file or directory"
            )
        names = [message.path] if message.path else sorted(files)
        entries = tuple(DirectoryEntry(name, 0o100644, 1, len(files[name]), 0, "root", "root") for name in names)
        return FileList(message.operation_id, entries, is_directory=not message.path)

    def _collect(self, message: CollectGarbage) -> GarbageCollected:
        removed = []
        for container_id in self._expired(message):
            removed.append(container_id)
            del self._survivors.ended_us[container_id]
            self._survivors.written_bytes.pop(container_id, None)
            self._survivors.written_files.pop(container_id, None)
            for key in [key for key in self._survivors.files if key[1] == container_id]:
                del self._survivors.files[key]
                self._survivors.kept_from.pop(key, None)
        return GarbageCollected(tuple(removed), self._survivors.free_permille, 0, len(self._survivors.ended_us))

    def _expired(self, message: CollectGarbage) -> list[ContainerId]:
        age_us = message.max_age_ms * 1_000 * max(0, self._survivors.free_permille - 100) // 900
        oldest_us = self._outlet.now_us() - age_us
        return [name for name, at in self._survivors.ended_us.items() if at < oldest_us and name not in message.keep]
