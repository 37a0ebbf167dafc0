"""The `sandbox` port of simulations: files in memory, and their garbage collection."""

from __future__ import annotations

from collections.abc import Callable, Iterator

from ...isolation.disk.fullness import Space
from ...protocol.ids import Address, ContainerId, Principal
from ...protocol.messages.base import Message
from ...protocol.messages.containers import CollectGarbage, FileData, GarbageCollected, ReadFile
from ...protocol.messages.listings import DirectoryEntry, FileList, ListFiles
from ...protocol.ownership import LOCAL
from ...protocol.ports import Outlet
from ...protocol.sandbox_age import EndedSandbox, fair_removals
from .containers import Survivors

MAX_READ_BYTES = 256 << 10


class FakeSandbox:
    """The `sandbox` port over the files that `Survivors` holds. `space` returns the disk's space."""

    def __init__(self, survivors: Survivors, space: Callable[[], Space] = lambda: Space(0, 0)) -> None:
        self._space = space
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
        for container_id in self._fairly_expired(message) if message.teams else self._expired(message):
            removed.append(container_id)
            del self._survivors.ended_us[container_id]
            self._survivors.written_bytes.pop(container_id, None)
            self._survivors.written_files.pop(container_id, None)
            for key in [key for key in self._survivors.files if key[1] == container_id]:
                del self._survivors.files[key]
                self._survivors.kept_from.pop(key, None)
        pending, (_, free_bytes, _, free_inodes) = len(self._survivors.ended_us), self._space()
        return GarbageCollected(tuple(removed), self._survivors.free_permille, 0, pending, (), free_bytes, free_inodes)

    def _expired(self, message: CollectGarbage) -> list[ContainerId]:
        age_us = message.max_age_ms * 1_000 * max(0, self._survivors.free_permille - 100) // 900
        oldest_us = self._outlet.now_us() - age_us
        return [name for name, at in self._survivors.ended_us.items() if at < oldest_us and name not in message.keep]

    def _fairly_expired(self, message: CollectGarbage) -> Iterator[ContainerId]:
        survivors, now_us = self._survivors, self._outlet.now_us()
        teams = {name: message.teams.get(framework_id, "") for framework_id, name in survivors.files}
        ended = [
            EndedSandbox((now_us - at) // 1_000, name, teams.get(name, ""), survivors.written_bytes.get(name, 0))
            for name, at in survivors.ended_us.items()
            if name not in message.keep
        ]
        for name in fair_removals(ended, message.max_age_ms, lambda: survivors.free_permille, message.spared_bytes):
            yield ContainerId(name)
            if 0 < message.until_free_bytes <= self._space().free_bytes:
                return
