"""The log of a replica: entries, term and vote, in one write-ahead log made of segments (segment.py).

Nothing is durable until `sync`; call it before sending a message or reply. The rules:

- Nothing is rewritten in place. A segment starts only after all earlier ones are synced, so only the last can end in a
  torn record. Each header records where the log ended, so any suffix of the segments is a valid log.
- Truncating the log's end is persisted by the entry that replaces it. Until then the old entries may reappear, which
  Raft allows (they were never committed).
- Compaction removes only whole segments, oldest first. A crash may undo the latest removals.
- Corruption is reported, never repaired: a crash can only affect the end of the last segment.

`Journal` also implements pysyncobj's journal interface, with pysyncobj's method names.
"""

import re
from collections.abc import Iterable
from pathlib import Path
from typing import overload

import msgspec
from msgspec import Struct

from mesos_actor.protocol.errors import InternalError, LocalError, StorageError
from mesos_actor.protocol.messages.records import Location
from mesos_actor.raft.files import Files
from mesos_actor.raft.segment import (
    MAX_ENTRY_BYTES,
    MAX_VOTE_BYTES,
    REPAIR,
    AnyRecord,
    Entry,
    EntryRecord,
    Header,
    Replayed,
    VoteRecord,
    decode_header,
    encode_header,
    encode_record,
    good_records,
    refuse,
    segment_name,
    segment_sequences,
)
from mesos_actor.runtime.storage.checksummed import Newer, Unusable, seal, unseal
from mesos_actor.runtime.storage.high_water import decode_mark, encode_mark

__all__ = [
    "ALONE",
    "MAX_ENTRY_BYTES",
    "SEGMENT_BYTES",
    "Entry",
    "Identity",
    "Journal",
    "read_identity",
    "write_identity",
]

SEGMENT_BYTES = 1 << 20
"""The size at which a segment of the log is closed. One turn's writes may exceed it."""
ENTRY_OVERHEAD_BYTES = 32
"""The size that `entries` counts per entry in addition to its command."""

ALONE = "single"
"""The member name of a master that was founded alone. It is not an address, so that master may change its port or
host until another one is added."""

_IDENTITY_NAME = "identity"
_IDENTITY_MAGIC = b"mactid\n\0"
_IDENTITY_VERSION = 1
_STORAGE_ID = re.compile(r"[0-9a-f]{32}")


class Identity(msgspec.Struct, frozen=True, array_like=True):
    """The record that identifies the replica that owns a directory: its name, its disk's id and its membership."""

    member: str
    """The replica's name, such as `10.0.0.1:5050`."""
    members: tuple[str, ...]
    """The names of all replicas at this replica's first start, sorted. Later the log says who they are."""
    storage_id: str
    """This disk's id: 32 hex digits, never reused."""
    founding: bool = False
    """Whether the disk was initialized, and its cluster is not founded yet."""
    base_digest: str = ""
    """The digest of the backup that this directory was restored from; empty if none."""
    learner: bool = False
    """This disk replaces a lost one, or is `joining`. Its votes do not count until it is admitted."""
    founders: tuple[tuple[str, str], ...] = ()
    """All members with their disks, set once each is known to know all others. From then on this disk may vote."""
    key_fingerprint: str | None = None
    """The fingerprint of the cluster's original key; empty: no key. None: this disk is not a member yet."""
    location: Location = Location()
    """Where the directory was when it was opened last."""
    joining: bool = False
    """Whether the disk belongs to a new master, which no operator has added yet."""
    removed: bool = False
    """Whether the disk's master was removed from the cluster."""


def read_identity(files: Files) -> Identity | None:
    """Read the directory's identity; None if it has none yet. Raises StorageError if it is damaged or from a newer
    release."""
    if _IDENTITY_NAME not in files.names():
        return None
    return _decoded_identity(files.read(_IDENTITY_NAME))


def identity_in(directory: Path) -> Identity | None:
    """Like `read_identity`, but without locking the directory, which a master may be using. Also raises OSError."""
    path = directory / _IDENTITY_NAME
    return _decoded_identity(path.read_bytes()) if path.exists() else None


def _decoded_identity(data: bytes) -> Identity:
    try:
        body = unseal(_IDENTITY_MAGIC, _IDENTITY_VERSION, data)
        identity = msgspec.msgpack.decode(body, type=Identity)
    except Newer as error:
        raise StorageError(f"{_IDENTITY_NAME}: {error}; run that release") from None
    except (Unusable, msgspec.DecodeError) as error:
        refuse(_IDENTITY_NAME, 0, f"it is damaged: {error}")
    return identity


def write_identity(files: Files, identity: Identity) -> None:
    """Durably write the directory's identity. Raises StorageError."""
    files.replace(_IDENTITY_NAME, seal(_IDENTITY_MAGIC, _IDENTITY_VERSION, msgspec.msgpack.encode(_checked(identity))))


def _checked(identity: Identity) -> Identity:
    if _STORAGE_ID.fullmatch(identity.storage_id) is None:
        raise LocalError(f"storage_id {identity.storage_id!r}: must be 32 hex digits")
    return identity


class _Segment(Struct, eq=False):
    """A file of the log."""

    header: Header
    size_bytes: int

    @property
    def name(self) -> str:
        return segment_name(self.header.sequence)


class _Run:
    """Records that go into one segment: the current one, or a new one with this header."""

    __slots__ = ("batch", "header", "new", "records", "seed")

    def __init__(self, header: Header, begin_bytes: int = 0) -> None:
        self.header = header
        self.new = not begin_bytes
        self.batch = begin_bytes
        """The file offset where this sync batch starts. A new segment's header is part of the batch."""
        self.seed = header.seed
        self.records: list[bytes] = []


class Journal:
    """The write-ahead log of a Raft replica; use `create` or `open`. Entry 0 is the base: the snapshot's last entry,
    without command.

    After a StorageError from `sync`, `reset` or `trim`, the process must exit. DiskFull from `sync` or `reset` is the
    exception: nothing has changed, and the call may be retried.
    """

    def __init__(self, files: Files, storage_id: bytes, segment_bytes: int, replayed: Replayed) -> None:
        self._files = files
        self._storage_id = storage_id
        self._segment_bytes = segment_bytes
        self._entries = replayed.entries
        self._current_term = replayed.current_term
        self._vote = replayed.vote
        #: The files, the oldest first; all are synced.
        self._segments: list[_Segment] = []
        #: Records waiting for `sync`. Never empty; all runs but the first are new segments.
        self._runs: list[_Run] = []
        self.cut_bytes = 0
        """How much was cut off at `open` because a crash had torn it."""
        self.lost = ""
        """With `salvage`: the damage or loss that `open` found."""

    @staticmethod
    def create(files: Files, identity: Identity, segment_bytes: int = SEGMENT_BYTES) -> Journal:
        """Durably create a new log. Raises StorageError if one exists."""
        found = segment_sequences(files.names())
        if found:
            raise StorageError(
                f"{segment_name(found[0])}: there is a log here already, and nothing that says whose it is; {REPAIR}"
            )
        journal = Journal(files, bytes.fromhex(_checked(identity).storage_id), segment_bytes, Replayed())
        journal._start_new_log(sequence=1, index=1, term=0)
        return journal

    @staticmethod
    def open(files: Files, identity: Identity, segment_bytes: int = SEGMENT_BYTES, salvage: bool = False) -> Journal:
        """Open the existing log. Raises StorageError if it is missing, damaged, truncated, or from another disk or a
        newer release. A record torn by a crash is cut off (`cut_bytes`).

        With `salvage`, reads up to the damage and describes it in `lost`. Do not write to a salvaged log.
        """
        found = segment_sequences(files.names())
        replayed = Replayed()
        journal = Journal(files, bytes.fromhex(_checked(identity).storage_id), segment_bytes, replayed)
        begun = []
        try:
            begun = [journal._replay(replayed, sequence, last=sequence == found[-1]) for sequence in found]
        except StorageError as error:
            if not salvage or not replayed.entries:
                raise
            journal.lost = str(error)
            journal._entries = replayed.entries
            return journal
        if not journal._segments:
            raise StorageError(f"{segment_name(1)}: there is an identity here and no log; {REPAIR}")
        journal._entries = replayed.entries
        journal._current_term = replayed.current_term
        journal._vote = replayed.vote
        if not begun[-1]:
            # Initialize this segment. If it were removed, a crash could restore it after a segment torn meanwhile.
            files.truncate(segment_name(found[-1]), 0)
            journal._create_segment(journal._header(found[-1], journal.last_index, journal.last_term), b"")
        journal._start_run()
        return journal

    def _replay(self, replayed: Replayed, sequence: int, last: bool) -> bool:
        """Replay one segment. Returns False if it is the last and its header was never written."""
        name = segment_name(sequence)
        if self._segments and self._segments[-1].header.sequence != sequence - 1:
            missing = segment_name(self._segments[-1].header.sequence + 1)
            raise StorageError(f"{missing}: is missing between the segments before and after it; {REPAIR}")
        data = self._files.read(name)
        header = decode_header(name, data)
        if header is None:
            if not last:
                refuse(name, 0, "the segment's header is cut short, and there are later segments")
            seed = Header(self._storage_id, sequence, reset=False, index=0, term=0, current_term=0, vote=None).seed
            if any(batch for _, batch in good_records(data, 0, seed)):
                refuse(name, 0, "the segment's header is gone, and there are records that were synced after it")
            self._check_end(replayed, sequence, 0)
            self.cut_bytes += len(data)
            return False
        if header.storage_id != self._storage_id:
            raise StorageError(
                f"{name}: is of another disk ({header.storage_id.hex()[:8]}, this one is "
                f"{self._storage_id.hex()[:8]}); files of two registries were mixed: {REPAIR}"
            )
        if header.sequence != sequence:
            refuse(name, 0, f"it was written as {segment_name(header.sequence)}")
        replayed.begin(name, header)
        good = replayed.read(name, header, data, last)
        if last:
            self._check_end(replayed, sequence, good)
        if good < len(data):
            self._files.truncate(name, good)
            self.cut_bytes += len(data) - good
        self._segments.append(_Segment(header, good))
        return True

    def _check_end(self, replayed: Replayed, sequence: int, size_bytes: int) -> None:
        """Raise StorageError if the high-water mark is beyond the log's end, at `size_bytes` of this segment."""
        mark = decode_mark(self._files.marked())
        if mark is None or mark.log != self._storage_id or mark.numbers[:2] <= (sequence, size_bytes):
            return
        last = replayed.entries[-1][1] if replayed.entries else 0
        was_last = mark.numbers[2]
        gone = f"the entries {last + 1} to {was_last} are missing" if was_last > last else "what followed is missing"
        until = f"{segment_name(mark.numbers[0])}, byte {mark.numbers[1]}"
        refuse(segment_name(sequence), size_bytes, f"the log ends here, and was safe up to {until}: {gone}")

    def _mark(self) -> None:
        """Write the log's durable length to the high-water mark."""
        last = self._segments[-1]
        self._files.mark(encode_mark(self._storage_id, last.header.sequence, last.size_bytes, self.last_index))

    # -- reading ------------------------------------------------------------------------------------------------------

    @property
    def first_index(self) -> int:
        """The index of the base entry."""
        return self._entries[0][1]

    @property
    def last_index(self) -> int:
        return self._entries[-1][1]

    @property
    def last_term(self) -> int:
        return self._entries[-1][2]

    @property
    def size_bytes(self) -> int:
        """The total size of the segment files."""
        return sum(segment.size_bytes for segment in self._segments)

    @property
    def dirty(self) -> bool:
        """Whether something waits for `sync`."""
        for run in self._runs:  # noqa: SIM110 (`any` takes four times as long, and every turn asks)
            if run.records:
                return True
        return False

    def term_at(self, index: int) -> int | None:
        """The term of the entry at `index`, which may be the base; None if the log does not have it."""
        at = index - self._entries[0][1]
        return self._entries[at][2] if 0 <= at < len(self._entries) else None

    def entries(self, from_index: int, max_bytes: int) -> list[Entry]:
        """Entries from `from_index`, up to `max_bytes` but at least one; none past the end. Raises InternalError for an
        index at or before the base."""
        at = from_index - self._entries[0][1]
        if at < 1:
            raise InternalError(f"entry {from_index} was asked for, and the log begins after {self.first_index}")
        end = at
        left = max_bytes
        for end in range(at, len(self._entries)):
            left -= len(self._entries[end][0]) + ENTRY_OVERHEAD_BYTES
            if left < 0 and end > at:
                return self._entries[at:end]
        return self._entries[at : end + 1]

    @overload
    def __getitem__(self, at: int) -> Entry: ...
    @overload
    def __getitem__(self, at: slice) -> list[Entry]: ...
    def __getitem__(self, at: int | slice) -> Entry | list[Entry]:
        """Look up by position in the list, not by log index."""
        return self._entries[at]

    def __len__(self) -> int:
        return len(self._entries)

    def getCurrentTerm(self) -> int:
        return self._current_term

    def getVotedForNodeId(self) -> str | None:
        return self._vote

    def getRaftCommitIndex(self) -> int:
        """Always 1: the commit index is volatile, as in the Raft paper."""
        return 1

    # -- writing ------------------------------------------------------------------------------------------------------

    def add(self, command: bytes, idx: int, term: int) -> None:
        """Append an entry. Raises LocalError when the command is too large, InternalError when it leaves a hole."""
        if len(command) > MAX_ENTRY_BYTES:
            raise LocalError(f"command: has {len(command)} bytes; at most {MAX_ENTRY_BYTES} can be kept")
        if idx != self.last_index + 1:
            raise InternalError(f"entry {idx} was to follow entry {self.last_index}")
        if idx <= self._runs[-1].header.index:
            self._start_run(new=True)  # a segment cannot hold entries at or before its header's index
        self._record(EntryRecord(idx, term, command))
        self._entries.append((command, idx, term))

    def deleteEntriesFrom(self, pos: int) -> None:
        """Delete the entries from list position `pos` on. Raises InternalError if that includes the base."""
        if pos < 1:
            raise InternalError("the base of the log was to be cut off; it is covered by the snapshot")
        del self._entries[pos:]

    def setCurrentTerm(self, term: int, voted_for: str | None) -> None:
        """Record the term and its vote. Raises InternalError if the term would decrease or a vote would change,
        LocalError if the name is too long."""
        if (term, voted_for) == (self._current_term, self._vote):
            return
        if term < self._current_term or (term == self._current_term and self._vote is not None):
            raise InternalError(
                f"term {term} with vote {voted_for!r} was to follow term {self._current_term} with {self._vote!r}"
            )
        if voted_for is not None and len(voted_for.encode()) > MAX_VOTE_BYTES:
            raise LocalError(f"vote {voted_for[:80]!r}: has more than {MAX_VOTE_BYTES} bytes")
        self._current_term = term
        self._vote = voted_for
        self._record(VoteRecord(term, voted_for))

    def sync(self) -> None:
        """Make all added records durable, with one write and one fdatasync (more if the log was truncated to before the
        segment's start). Raises StorageError or DiskFull; a retry does not rewrite durable records."""
        while self._runs:
            run = self._runs[0]
            data = b"".join(run.records)
            if data and run.new:
                self._create_segment(run.header, data)
            elif data:
                segment = self._segments[-1]
                self._files.append(segment.name, data)
                self._files.sync()
                segment.size_bytes += len(data)
            del self._runs[0]
        self._start_run()
        self._mark()

    def trim(self, index: int, keep: int) -> None:
        """Drop the entries covered by a durable snapshot at `index`, except the last `keep`. Segments with no entries
        left are removed. Raises InternalError if the log does not have `index`."""
        if not self.first_index <= index <= self.last_index:
            raise InternalError(f"entry {index} was to be the base of a log of {self.first_index} to {self.last_index}")
        base = index - keep
        if base <= self.first_index:
            return
        del self._entries[: base - self.first_index]
        self._entries[0] = (b"", base, self._entries[0][2])
        needed = max(at for at, segment in enumerate(self._segments) if at == 0 or segment.header.index <= base)
        self._drop(needed)

    def reset(self, index: int, term: int) -> None:
        """Restart the log after the last entry of a durable snapshot that the log does not match. Term and vote are
        preserved. Raises StorageError."""
        self._start_new_log(self._segments[-1].header.sequence + 1, index, term)
        self._drop(len(self._segments) - 1)

    def encode_replacement(self, sequence: int, index: int, term: int, entries: Iterable[Entry]) -> bytes:
        """Return a segment that replaces the whole log by `entries`, which follow the entry `index` of `term`. Term and
        vote are preserved. Raises StorageError for an entry that is too large."""
        header = self._header(sequence, index, term, reset=True)
        segment = bytearray(encode_header(header))
        for command, its_index, its_term in entries:
            if len(command) > MAX_ENTRY_BYTES:
                raise StorageError(
                    f"entry {its_index}: has {len(command)} bytes; at most {MAX_ENTRY_BYTES} can be kept"
                )
            # Each record is a batch of its own, so that damage is never taken for a torn write.
            segment += encode_record(EntryRecord(its_index, its_term, command), header.seed, len(segment))
        return bytes(segment)

    # -- segments -----------------------------------------------------------------------------------------------------

    def _record(self, record: AnyRecord) -> None:
        run = self._runs[-1]
        run.records.append(encode_record(record, run.seed, run.batch))

    def _start_run(self, new: bool = False) -> None:
        """Direct further records to the last segment, or to a new one if that is full or `new` is set."""
        last = self._segments[-1]
        if not new and last.size_bytes < self._segment_bytes:
            self._runs.append(_Run(last.header, last.size_bytes))
            return
        if self._runs and not self._runs[-1].records:
            self._runs.pop()  # avoid an empty segment
        sequence = (self._runs[-1].header if self._runs else last.header).sequence + 1
        self._runs.append(_Run(self._header(sequence, self.last_index, self.last_term)))

    def _header(self, sequence: int, index: int, term: int, reset: bool = False) -> Header:
        return Header(self._storage_id, sequence, reset, index, term, self._current_term, self._vote)

    def _start_new_log(self, sequence: int, index: int, term: int) -> None:
        self._create_segment(self._header(sequence, index, term, reset=True), b"")
        self._runs.clear()  # its entries are void, and term and vote are in the header
        self._entries = [(b"", index, term)]
        self._start_run()
        self._mark()

    def _create_segment(self, header: Header, records: bytes) -> None:
        """Durably create a segment. All earlier segments must be durable already."""
        segment = _Segment(header, 0)
        data = encode_header(header) + records
        self._files.append(segment.name, data)
        self._files.sync()
        segment.size_bytes = len(data)
        self._segments.append(segment)

    def _drop(self, count: int) -> None:
        """Remove the oldest segments in order, so that the remaining ones always form a valid log."""
        for _ in range(count):
            self._files.remove(self._segments.pop(0).name)

    # -- not needed, but called or declared ---------------------------------------------------------------------------

    def setRaftCommitIndex(self, raftCommitIndex: int) -> None:
        """Does nothing: the commit index is volatile."""

    def onOneSecondTimer(self) -> None:
        """Does nothing: this journal defers no work."""

    def clear(self) -> None:
        raise InternalError("a log is never cleared; see `reset`")

    def deleteEntriesTo(self, pos: int) -> None:
        raise InternalError("a log's beginning is dropped by `trim`")

    def _destroy(self) -> None:
        self.sync()
