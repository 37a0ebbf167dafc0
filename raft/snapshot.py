"""Snapshots of the registry at one log entry: stored in two generations, and sent to followers in chunks.

Snapshot files are written atomically and never modified, so a crash cannot leave a partial one. A damaged snapshot is
therefore reported as a disk fault.
"""

import contextlib
import re
import zlib
from collections.abc import Callable, Iterable, Iterator

import msgspec

from mesos_actor.protocol.errors import InternalError, LocalError, PeerError, StorageError
from mesos_actor.raft.files import Files
from mesos_actor.raft.segment import REPAIR
from mesos_actor.runtime.storage.checksummed import HEAD_BYTES, Newer, Unusable, running_headers, seal, unseal

MAX_SNAPSHOT_BYTES = 1 << 30
"""The maximum encoded size of a snapshot. A cluster of 10,000 agents needs a few MiB."""
GENERATIONS = 2
"""The number of snapshots kept on disk."""

_PARTIAL = "partial-snapshot"
_VERSION = 1
_MAGIC = b"mactsnp\n"
_NAME = re.compile(r"snapshot-([0-9a-f]{16})")


class Snapshot(msgspec.Struct, frozen=True, array_like=True):
    """A Raft snapshot: the registry's state after the log entry `index`, which was written in `term`."""

    index: int
    term: int
    state: bytes


def encode_snapshot(snapshot: Snapshot) -> bytes:
    """Encode a snapshot for storing or sending. Raises LocalError if it is too large."""
    size = HEAD_BYTES + len(snapshot.state)
    if size <= MAX_SNAPSHOT_BYTES:
        blob = seal(_MAGIC, _VERSION, msgspec.msgpack.encode(snapshot))
        size = len(blob)
        if size <= MAX_SNAPSHOT_BYTES:
            return blob
    raise LocalError(f"snapshot of entry {snapshot.index}: has {size} bytes; at most {MAX_SNAPSHOT_BYTES} can be kept")


def decode_snapshot(blob: bytes) -> Snapshot:
    """Decode a snapshot from a peer. Raises PeerError if it is damaged or from a newer release."""
    try:
        return _decoded(blob)
    except Unusable as error:
        raise PeerError(f"a snapshot cannot be used: {error}") from None


def _decoded(blob: bytes) -> Snapshot:
    try:
        return msgspec.msgpack.decode(unseal(_MAGIC, _VERSION, blob), type=Snapshot)
    except msgspec.DecodeError as error:
        raise Unusable(f"it is undamaged, and not what a snapshot should be: {error}") from None


class SnapshotStore:
    """Saves and loads the snapshot files in a replica's directory."""

    def __init__(self, files: Files) -> None:
        self._files = files
        #: indexes of the snapshots that `load` found damaged
        self._damaged: set[int] = set()
        self.damage = ""
        """Which file `load` found damaged, and what is wrong with it; empty for none."""

    def _indexes(self) -> list[int]:
        """The indexes of the stored snapshots, oldest first."""
        names = self._files.names()
        return sorted(int(match[1], 16) for name in names if (match := _NAME.fullmatch(name)) is not None)

    def save(self, snapshot: Snapshot) -> None:
        """Durably save `snapshot`, keeping only the newest of the others. Raises StorageError, LocalError if it is too
        large, InternalError if a newer one exists."""
        self._add(snapshot.index, lambda name: self._files.replace(name, encode_snapshot(snapshot)))

    def save_in_steps(self, index: int, term: int, state: Iterable[bytes], step_bytes: int) -> Iterator[None]:
        """Like `save`, but yields after each piece of `state` and after each write. Call `discard_partial` if the
        iterator is not run to its end. No other file may have unsynced appends during a step."""
        pieces = []
        for piece in state:
            pieces.append(piece)
            yield
        # The state is the last field: msgpack's empty "bin 8" is replaced by the header of a "bin 32".
        start = msgspec.msgpack.encode(Snapshot(index, term, b"")).removesuffix(b"\xc4\0")
        pieces.insert(0, start + b"\xc6" + sum(map(len, pieces)).to_bytes(4))
        headers = []
        for header in running_headers(_MAGIC, _VERSION, pieces):
            headers.append(header)
            yield
        for piece in (headers[-1], *pieces):
            for offset in range(0, len(piece), step_bytes):
                self._files.append(_PARTIAL, piece[offset : offset + step_bytes])
                self._files.sync()
                yield
        self._add(index, lambda name: self._files.rename(_PARTIAL, name))

    def discard_partial(self) -> None:
        """Remove the file of an unfinished `save_in_steps`. Raises StorageError."""
        if _PARTIAL in self._files.names():
            self._files.remove(_PARTIAL)

    def newest_encoded(self) -> tuple[int, bytes] | None:
        """Return the index and the encoding of the snapshot that `load` finds. An intact file is not decoded, because
        the copies would pause a leader. Raises StorageError."""
        for index in self._indexes()[-1:]:
            blob = self._files.read(snapshot_name(index))
            with contextlib.suppress(Unusable, Newer):  # `load` reports the fault
                unseal(_MAGIC, _VERSION, blob)
                if index not in self._damaged:
                    return index, blob
        snapshot, _ = self.load()
        return None if snapshot is None else (snapshot.index, encode_snapshot(snapshot))

    def _add(self, newest: int, write: Callable[[str], None]) -> None:
        before = self._indexes()
        sound = [index for index in before if index not in self._damaged]
        if sound and sound[-1] > newest:
            raise InternalError(f"a snapshot of entry {newest} was to follow the one of entry {sound[-1]}")
        write(snapshot_name(newest))
        self._damaged.discard(newest)
        kept = {*[index for index in sound if index != newest][1 - GENERATIONS :], newest}
        for index in before:
            if index not in kept:
                self._files.remove(snapshot_name(index))
                self._damaged.discard(index)

    def load(self) -> tuple[Snapshot | None, bool]:
        """Return the newest intact snapshot (None if there never was one) and whether a newer one is damaged. If so,
        the caller must check that the log reaches back to the returned snapshot.

        Raises StorageError if all are damaged, or one is from a newer release.
        """
        self.damage = ""
        for index in reversed(self._indexes()):
            name = snapshot_name(index)
            try:
                snapshot = _decoded(self._files.read(name))
            except Newer as error:
                raise StorageError(f"{name}: {error}; run that release") from None
            except Unusable as error:
                self._damaged.add(index)
                self.damage = self.damage or f"{name}: it is damaged: {error}"
                continue
            if snapshot.index != index:
                raise StorageError(f"{name}: it was written as {snapshot_name(snapshot.index)}; {REPAIR}")
            return snapshot, bool(self.damage)
        if self.damage:
            raise StorageError(f"{self.damage}, and there is no sound one before it; {REPAIR}")
        return None, False


def snapshot_name(index: int) -> str:
    return f"snapshot-{index:016x}"


class Assembly:
    """Reassembles a snapshot from a leader's chunks. Chunks may be lost, duplicated, late or from different snapshots;
    a result is returned only if it matches the checksum in its chunks."""

    def __init__(self) -> None:
        #: (index, checksum, length) of the snapshot being received
        self._wanted: tuple[int, int, int] | None = None
        self._data = bytearray()

    @property
    def received_bytes(self) -> int:
        """The next offset needed of the last chunk's snapshot; 0 if a new snapshot may begin."""
        return len(self._data)

    def add(self, index: int, checksum: int, total_bytes: int, offset_bytes: int, data: bytes) -> bytes | None:
        """Add a chunk. Returns the whole blob once it is complete. `checksum` is the blob's CRC32.

        Chunks that are out of order, invalid or from an older snapshot are ignored. A chunk of any other snapshot
        restarts the assembly.
        """
        end_bytes = offset_bytes + len(data)
        if not 0 < total_bytes <= MAX_SNAPSHOT_BYTES or offset_bytes < 0 or end_bytes > total_bytes:
            return None
        wanted = (index, checksum, total_bytes)
        if wanted != self._wanted:
            if self._wanted is not None and index < self._wanted[0]:
                return None
            self._begin(wanted)
        if offset_bytes != len(self._data):
            return None
        self._data += data
        if len(self._data) < total_bytes:
            return None
        blob = bytes(self._data)
        self._begin(None)
        return blob if zlib.crc32(blob) == checksum else None

    def _begin(self, wanted: tuple[int, int, int] | None) -> None:
        self._wanted = wanted
        self._data = bytearray()
