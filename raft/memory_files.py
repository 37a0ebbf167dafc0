"""An in-memory directory with fault injection: loss of unsynced data, a full disk, and corruption.

For the simulator and tests. It gives the guarantees of `files.Files` and no others.
"""

import errno
import random
from collections.abc import Callable, Collection, Mapping

from msgspec import Struct, field

from mesos_actor.protocol.errors import DiskFull, StorageError
from mesos_actor.raft.files import SECTOR_BYTES
from mesos_actor.runtime.file_names import checked_name, error_text


class _File(Struct, eq=False):
    data: bytearray = field(default_factory=bytearray)
    durable_bytes: int | None = None
    """The bytes of `data` that survive a crash; None if the file itself does not."""


class MemoryFiles:
    """An in-memory directory (`Files`) that stands in for a replica's disk, and can inject faults. `on_sync` is called
    when a `sync` or `replace` begins, to inject a crash or a delay.
    """

    def __init__(self, on_sync: Callable[[], None] | None = None) -> None:
        self.on_sync = on_sync
        self.full = False
        """Whether the disk has no space left."""
        self.full_at_sync = False
        """Whether a full disk accepts appends and fails only at the sync."""
        self.reserve = 0
        """The number of writes that succeed although the disk is full."""
        self.rotten: tuple[str, int, int] | None = None
        """File, offset and mask of the last `rot`; None after `heal`."""
        self.syncs = 0
        #: name -> the file, as a process sees it
        self._files: dict[str, _File] = {}
        self._mark = b""

    # -- the contract -------------------------------------------------------------------------------------------------

    def names(self) -> list[str]:
        return sorted(self._files)

    def read(self, name: str) -> bytes:
        checked_name(name)
        file = self._files.get(name)
        if file is None:
            raise StorageError(error_text(name, "cannot be read", FileNotFoundError(errno.ENOENT, "No such file")))
        return bytes(file.data)

    def append(self, name: str, data: bytes) -> None:
        checked_name(name)
        if not self.full_at_sync:
            self._check_space(name)
        self._files.setdefault(name, _File()).data += data

    def sync(self) -> None:
        if self.on_sync is not None:
            self.on_sync()
        if self.full_at_sync and (unsafe := self.unsynced_bytes()):
            try:
                self._check_space(next(iter(unsafe)))
            except DiskFull:
                self._discard_unsynced()
                raise
        self.syncs += 1
        for file in self._files.values():
            file.durable_bytes = len(file.data)

    def replace(self, name: str, data: bytes) -> None:
        checked_name(name)
        if self.on_sync is not None:
            self.on_sync()
        self._check_space(name)
        self._files[name] = _File(bytearray(data), len(data))

    def rename(self, name: str, new_name: str) -> None:
        self.replace(new_name, self.read(name))
        self.remove(name)

    def truncate(self, name: str, size_bytes: int) -> None:
        checked_name(name)
        file = self._files[name]
        del file.data[size_bytes:]
        file.durable_bytes = len(file.data)

    def remove(self, name: str) -> None:
        checked_name(name)
        self._files.pop(name, None)

    def mark(self, data: bytes) -> None:
        self._mark = data

    def marked(self) -> bytes:
        return self._mark

    def close(self) -> None:
        """Simulate a process exit without a host crash: written data remains, and the next process may write."""

    # -- fault injection ----------------------------------------------------------------------------------------------

    def crash(
        self,
        keep_bytes: Mapping[str, int] | None = None,
        holes: Mapping[str, Collection[int]] | None = None,
    ) -> None:
        """Simulate a power failure: each file keeps its durable data, plus `keep_bytes` of its unsynced tail.

        `holes` are the numbers of sectors (SECTOR_BYTES) whose unsynced part was not written.
        """
        keep_bytes = keep_bytes or {}
        for name, file in list(self._files.items()):
            if file.durable_bytes is None and name not in keep_bytes:
                del self._files[name]
                continue
            safe = file.durable_bytes or 0
            del file.data[safe + keep_bytes.get(name, 0) :]
            for sector in (holes or {}).get(name, ()):
                begin = max(safe, sector * SECTOR_BYTES)
                end = min(len(file.data), (sector + 1) * SECTOR_BYTES)
                file.data[begin:end] = bytes(max(0, end - begin))
            file.durable_bytes = len(file.data)

    def tear(self, rng: random.Random) -> None:
        """Simulate a power failure during a write: a random prefix or random sectors of each unsynced tail survive."""
        tails = self.unsynced_bytes()
        if rng.random() < 0.5:
            self.crash({name: rng.randint(0, tail) for name, tail in tails.items()})
            return
        holes = {}
        for name in tails:
            file = self._files[name]
            first = (file.durable_bytes or 0) // SECTOR_BYTES
            last = len(file.data) // SECTOR_BYTES
            holes[name] = [sector for sector in range(first, last + 1) if rng.random() < 0.5]
        self.crash(tails, holes=holes)

    def unsynced_bytes(self) -> dict[str, int]:
        """Name -> size of the unsynced tail, for files that have one or whose creation is not durable."""
        tails = {name: len(file.data) - (file.durable_bytes or 0) for name, file in sorted(self._files.items())}
        return {name: tail for name, tail in tails.items() if tail or self._files[name].durable_bytes is None}

    def rot(self, place: int) -> None:
        """Flip one bit, selected from all files by `place`."""
        name = self.names()[place % len(self._files)]
        size_bytes = len(self._files[name].data)
        if size_bytes:
            self.rotten = (name, place // len(self._files) % size_bytes, 1 << place % 8)
            self.corrupt(*self.rotten)

    def heal(self) -> None:
        """Undo the last `rot`, if that file still exists."""
        if self.rotten is not None and self.rotten[0] in self._files:
            self.corrupt(*self.rotten)
        self.rotten = None

    def corrupt(self, name: str, offset_bytes: int, xor: int) -> None:
        """Durably change one byte of a file."""
        self._files[name].data[offset_bytes] ^= xor

    # -- shared -------------------------------------------------------------------------------------------------------

    def _discard_unsynced(self) -> None:
        for name, file in list(self._files.items()):
            if file.durable_bytes is None:
                del self._files[name]
            else:
                del file.data[file.durable_bytes :]

    def _check_space(self, name: str) -> None:
        """Raise DiskFull if there is no space for a write."""
        if self.full and not self.reserve:
            text = error_text(name, "cannot be written", OSError(errno.ENOSPC, "No space left on device"))
            raise DiskFull(text)
        self.reserve -= self.full
