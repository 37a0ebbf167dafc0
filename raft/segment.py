"""The file format of a log segment: a fixed-size header, then records.

    header  magic (8)  version (4)  crc32 (4)  length (2)  msgpack of Header, padded with zeros to 512 bytes in all
    record  magic (2)  crc32 (4)  length (4)  batch (4)  msgpack: ["e", index, term, command] or ["v", term, vote]

The fixed size distinguishes a header truncated by a crash from a corrupt one. A record's checksum covers its length and
is seeded per disk and segment, so stray blocks of other files, and record-like bytes inside commands, are not mistaken
for records.

`batch` is the file offset of the records that were synced together with this one. After a power failure, any sectors of
an unsynced write may be missing and read as zeros. An unreadable record followed by valid ones therefore counts as a
torn write if their batch began before it and a zeroed sector lies in between; none of them was ever acknowledged.
Anything else is corruption.
"""

import re
import struct
import zlib
from collections.abc import Iterator
from typing import NoReturn

import msgspec

from mesos_actor.protocol.errors import LocalError, StorageError
from mesos_actor.raft.files import SECTOR_BYTES
from mesos_actor.runtime.storage.checksummed import HEAD_BYTES, Newer, Unusable, seal, unseal

type Entry = tuple[bytes, int, int]
"""A log entry: `(command, index, term)`."""

FORMAT_VERSION = 2
"""The version of the segments' file format."""
HEADER_BYTES = SECTOR_BYTES
"""The size of a segment's header: one sector, which a disk writes atomically."""
MAX_ENTRY_BYTES = (16 << 20) - (64 << 10)
"""The largest entry in the log, which still fits in a message. Only a migration writes entries that are larger than
a master's commands (rules/command_rules.py): one may hold a job's whole submission.
"""
MAX_VOTE_BYTES = 300
"""The maximum size of a member's name: enough for a 253-byte host name and a port, and small enough for a header."""
MAX_BODY_BYTES = MAX_ENTRY_BYTES + 64
"""The largest body of a record. A record that claims a longer one is invalid."""

_MAGIC = b"mactlog\n"
_RECORD_MAGIC = b"\xd5R"
_RECORD = struct.Struct("<2sIII")
_RECORD_BYTES = _RECORD.size
_CHECKED_FROM = 6
"""The offset in a record from which the checksum covers it: its length, its batch and its body."""
_LENGTH = struct.Struct("<H")
_LENGTH_AND_BATCH = struct.Struct("<II")
_SEED = struct.Struct("<16sQ")
_NAME = re.compile(r"log-([0-9a-f]{16})")

REPAIR = (
    "keep this directory for a report and start this master with --replace on an empty one while the other masters "
    "run; a single master goes on from a backup, or from what `mesos-actor registry export --work-dir` can read of it; "
    "see docs/operate/recovery.md"
)
"""The advice that ends an error about a damaged log."""


class Header(msgspec.Struct, frozen=True, array_like=True):
    """The header of a segment of the Raft log. At the segment's start, the log ended with entry `index` of `term`, and
    `vote` was cast in `current_term`. `reset`: all earlier segments are obsolete, and that entry is in a snapshot.
    """

    storage_id: bytes
    sequence: int
    reset: bool
    index: int
    term: int
    current_term: int
    vote: str | None

    @property
    def seed(self) -> int:
        """The initial value for the checksums of this segment's records."""
        return zlib.crc32(_SEED.pack(self.storage_id, self.sequence))


class EntryRecord(msgspec.Struct, frozen=True, array_like=True, tag="e", gc=False):
    """A record in a segment that holds one entry of the Raft log. It replaces all earlier entries from `index` on."""

    index: int
    term: int
    command: bytes


class VoteRecord(msgspec.Struct, frozen=True, array_like=True, tag="v", gc=False):
    """A record in a segment that holds the current Raft term, and whom this disk has voted for in that term."""

    term: int
    vote: str | None


AnyRecord = EntryRecord | VoteRecord

_ENCODER = msgspec.msgpack.Encoder()
_DECODER = msgspec.msgpack.Decoder(AnyRecord)
_HEADER_DECODER = msgspec.msgpack.Decoder(Header)


def segment_name(sequence: int) -> str:
    return f"log-{sequence:016x}"


def segment_sequences(names: list[str]) -> list[int]:
    """The sorted sequence numbers of the segments among `names`."""
    return sorted(int(match[1], 16) for name in names if (match := _NAME.fullmatch(name)) is not None)


def encode_header(header: Header) -> bytes:
    """The segment's first bytes. Raises LocalError for a vote that does not fit."""
    packed = _ENCODER.encode(header)
    free_bytes = HEADER_BYTES - HEAD_BYTES - _LENGTH.size
    if len(packed) > free_bytes:
        raise LocalError(f"vote {str(header.vote)[:80]!r}: has more than {MAX_VOTE_BYTES} bytes")
    return seal(_MAGIC, FORMAT_VERSION, _LENGTH.pack(len(packed)) + packed.ljust(free_bytes, b"\0"))


def decode_header(name: str, data: bytes) -> Header | None:
    """The header of the file `name`; None when a crash kept it from being written. Raises StorageError when it is
    damaged or of another release."""
    if len(data) < HEADER_BYTES or not any(data[:HEADER_BYTES]):
        return None
    try:
        body = unseal(_MAGIC, FORMAT_VERSION, data[:HEADER_BYTES])
        if data[:HEADER_BYTES] != seal(_MAGIC, FORMAT_VERSION, bytes(body)):
            raise StorageError(
                f"{name}: it was written by an earlier release, whose logs this one cannot read; {REPAIR}"
            )
        (length,) = _LENGTH.unpack_from(body)
        return _HEADER_DECODER.decode(body[_LENGTH.size : _LENGTH.size + length])
    except Newer as error:
        raise StorageError(f"{name}: {error}; run that release") from None
    except (Unusable, msgspec.DecodeError) as error:
        refuse(name, 0, f"the segment's header is damaged: {error}")


def encode_record(record: AnyRecord, seed: int, batch: int) -> bytes:
    """Encode a record, given its segment's checksum `seed` and the file offset of its `batch`."""
    body = _ENCODER.encode(record)
    length = len(body)
    checksum = zlib.crc32(body, zlib.crc32(_LENGTH_AND_BATCH.pack(length, batch), seed))
    return _RECORD.pack(_RECORD_MAGIC, checksum, length, batch) + body


class Replayed:
    """The state of the Raft log, rebuilt from the segments that were read so far. `entries[0]` is the base."""

    def __init__(self) -> None:
        self.entries: list[Entry] = []
        self.current_term = 0
        self.vote: str | None = None

    def begin(self, name: str, header: Header) -> None:
        """Start replaying a segment. Raises StorageError if it does not continue the previous ones."""
        entries = self.entries
        if not entries or header.reset:
            if header.current_term < self.current_term:
                refuse(name, 0, f"it goes back from term {self.current_term} to {header.current_term}")
            self.current_term = header.current_term
            self.vote = header.vote
            self.entries = [(b"", header.index, header.term)]
            return
        if (header.current_term, header.vote) != (self.current_term, self.vote):
            refuse(name, 0, f"a record of term {header.current_term} is missing before it")
        base = entries[0][1]
        last = entries[-1][1]
        if header.index > last:
            refuse(name, 0, f"the entries {last + 1} to {header.index} are missing before it")
        if header.index < base:  # the log was compacted, then truncated: no entry read so far is left
            self.entries = [(b"", header.index, header.term)]
        elif entries[header.index - base][2] != header.term:
            refuse(name, 0, f"it contradicts entry {header.index} before it")
        else:
            del entries[header.index - base + 1 :]

    def read(self, name: str, header: Header, data: bytes, last: bool) -> int:
        """Replay a segment's records up to its end or, only in the `last` segment, a torn tail. Returns the number of
        valid bytes. Raises StorageError for any other damage."""
        entries = self.entries
        seed = header.seed
        size = len(data)
        view = memoryview(data)
        unpack = _RECORD.unpack_from
        crc32 = zlib.crc32
        decode = _DECODER.decode
        at = HEADER_BYTES
        next_index = entries[-1][1] + 1
        lowest = header.index + 1
        while at + _RECORD_BYTES <= size:
            magic, checksum, length, _ = unpack(data, at)
            begin = at + _RECORD_BYTES
            end = begin + length
            if magic != _RECORD_MAGIC or length > MAX_BODY_BYTES or end > size:
                break
            if crc32(view[at + _CHECKED_FROM : end], seed) != checksum:
                break
            try:
                record = decode(view[begin:end])
            except msgspec.DecodeError as error:
                refuse(name, at, f"a record of an unknown kind ({error})")
            if type(record) is EntryRecord:
                index = record.index
                if index != next_index:
                    if not lowest <= index < next_index:
                        refuse(name, at, f"entry {index} follows entry {next_index - 1}")
                    del entries[index - entries[0][1] :]
                entries.append((record.command, index, record.term))
                next_index = index + 1
            else:
                self._vote(name, at, record)
            at = end
        if at < size:
            _check_tail(name, data, at, seed, last)
        return at

    def _vote(self, name: str, at: int, record: AnyRecord) -> None:
        assert isinstance(record, VoteRecord)
        if record.term < self.current_term:
            refuse(name, at, f"it goes back from term {self.current_term} to {record.term}")
        self.current_term = record.term
        self.vote = record.vote


def _check_tail(name: str, data: bytes, at: int, seed: int, last: bool) -> None:
    """Raise StorageError unless the unreadable data from `at` on can be a final write torn by a crash."""
    if not last:
        refuse(name, at, "a damaged record, and there are later segments")
    for found, batch in good_records(data, at + 1, seed):
        if batch > at or not _has_hole(data, at, found):
            refuse(name, at, f"a damaged record, and there is a good one behind it at byte {found}")


def good_records(data: bytes, begin: int, seed: int) -> Iterator[tuple[int, int]]:
    """Yield (offset, batch offset) for each valid record from `begin` on."""
    view = memoryview(data)
    found = data.find(_RECORD_MAGIC, begin)
    while found >= 0 and found + _RECORD_BYTES <= len(data):
        _, checksum, length, batch = _RECORD.unpack_from(data, found)
        end = found + _RECORD_BYTES + length
        fits = length <= MAX_BODY_BYTES and end <= len(data)
        if fits and zlib.crc32(view[found + _CHECKED_FROM : end], seed) == checksum:
            yield found, batch
        found = data.find(_RECORD_MAGIC, found + 1)


def _has_hole(data: bytes, begin: int, end: int) -> bool:
    """Whether a sector in the range, or its part after `begin`, was never written."""
    while begin < end:
        next_sector = (begin // SECTOR_BYTES + 1) * SECTOR_BYTES
        if not any(data[begin:next_sector]):
            return True
        begin = next_sector
    return False


def refuse(name: str, offset_bytes: int, what: str) -> NoReturn:
    """Raise StorageError with the location, the problem and the fix."""
    raise StorageError(f"{name}, byte {offset_bytes}: {what}; {REPAIR}")
