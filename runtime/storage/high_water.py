"""The high-water mark of a log: its durable length, stored in a small checksummed file beside the log.

A truncated log looks like an intact shorter one; the mark distinguishes them. The mark is overwritten in place after
each sync of the log and is not synced itself, so after a power failure it may be behind the log but never ahead. A log
that ends before its mark has therefore lost durable data. A missing or damaged mark proves nothing and is rewritten.
Standard library only: the launcher imports this.
"""

import struct
from typing import NamedTuple

from mesos_actor.runtime.storage.checksummed import HEAD_BYTES, Unusable, seal, unseal

_MAGIC = b"mactmrk\n"
_VERSION = 1
_BODY = struct.Struct("<16s3Q")
MARK_BYTES = HEAD_BYTES + _BODY.size
"""The size of a mark's file. It is less than a sector, so the write is atomic."""


class Mark(NamedTuple):
    """A log's high-water mark. `log` is the log's id: 16 random bytes chosen at its creation. Each log defines the
    meaning of `numbers`.
    """

    log: bytes
    numbers: tuple[int, int, int]


def encode_mark(log: bytes, first: int, second: int = 0, third: int = 0) -> bytes:
    """The file's content, always of the same size."""
    return seal(_MAGIC, _VERSION, _BODY.pack(log, first, second, third))


def decode_mark(blob: bytes) -> Mark | None:
    """Decode a mark. Returns None if the file is empty, damaged or from another release."""
    try:
        log, *numbers = _BODY.unpack(unseal(_MAGIC, _VERSION, blob))
    except Unusable, struct.error:
        return None
    first, second, third = numbers
    return Mark(log, (first, second, third))
