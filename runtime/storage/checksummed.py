"""A checksummed format for whole files and blobs: a magic number, a version, a CRC32 and a body.

The header layout is fixed for all future versions, so corruption is never mistaken for a newer release.
"""

import struct
import zlib
from collections.abc import Iterable, Iterator

_HEAD = struct.Struct("<8sII")
"""A blob's header: magic, version, and the checksum of the version's bytes and the body."""
_VERSION = struct.Struct("<I")
HEAD_BYTES = _HEAD.size
"""The size of a blob's checksummed header."""


class Unusable(Exception):
    """The error for data that is not a valid checksummed blob of the expected kind; the text says why. Callers convert
    this to their own errors.
    """


class Newer(Unusable):
    """The error for a blob that is undamaged, but of a version that this release does not know."""


def seal(magic: bytes, version: int, body: bytes) -> bytes:
    """Return `body` with a checksummed header."""
    return _HEAD.pack(magic, version, zlib.crc32(body, zlib.crc32(_VERSION.pack(version)))) + body


def running_headers(magic: bytes, version: int, pieces: Iterable[bytes]) -> Iterator[bytes]:
    """Yield after each piece the header that `seal` gives to the pieces so far."""
    checksum = zlib.crc32(_VERSION.pack(version))
    for piece in pieces:
        checksum = zlib.crc32(piece, checksum)
        yield _HEAD.pack(magic, version, checksum)


def unseal(magic: bytes, version: int, blob: bytes | memoryview) -> memoryview:
    """Verify `blob` and return its body without copying. Raises Unusable, or Newer if only the version is unknown."""
    if len(blob) < HEAD_BYTES:
        raise Unusable(f"it has {len(blob)} bytes, fewer than its head alone")
    found, its_version, checksum = _HEAD.unpack_from(blob)
    if found != magic:
        raise Unusable(f"it begins with {found!r}, expected {magic!r}")
    body = memoryview(blob)[HEAD_BYTES:]
    if zlib.crc32(body, zlib.crc32(_VERSION.pack(its_version))) != checksum:
        raise Unusable("its checksum is wrong")
    if its_version > version:
        raise Newer(f"it was written by a newer release (format {its_version}, this one knows {version})")
    return body


def seal_line(text: str) -> str:
    """Append a checksum to `text`, as a line that people and scripts can still read."""
    return f"{text} {zlib.crc32(text.encode()):08x}\n"


def unseal_line(line: str) -> str:
    """Verify a line from `seal_line` and return its text. Raises Unusable."""
    text = line.rstrip("\n").rpartition(" ")[0]
    if not text or seal_line(text) != line:
        raise Unusable(f"{line[:40]!r} is not a line that ends with its checksum")
    return text
