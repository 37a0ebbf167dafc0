"""Streams that count, limit, hash and decompress image data. The data is verified only at the end of the stream."""

import bz2
import gzip
import hashlib
import io
import lzma
from collections.abc import Callable
from compression import zstd
from typing import IO, cast

import msgspec
from isal import igzip, igzip_lib

from mesos_actor.isolation.images.errors import LAYER_BOUND, ImageError, ImageTooLarge
from mesos_actor.isolation.images.tar import BLOCK_BYTES, ByteSource
from mesos_actor.protocol.validation.image_reference import is_digest

MAX_WINDOW_BYTES = 1 << 27
"""Memory limit for zstd and xz: 128 MiB, as in the zstd command. `xz -9` needs 65 MiB."""

MAX_PADDING_BYTES = 1 << 26
"""Maximum zero padding after a layer's archive."""

MAX_CUT_BLOCKS = 40
"""Maximum missing blocks of padding. Tar pads to 20 blocks. `zstd:chunked` layers written by skopeo and podman until
2024 lack this padding, although the digest in the configuration includes it."""

_CHUNK_BYTES = 1 << 16
_PIECE_BYTES = 1 << 18
"""The amount that is decompressed and hashed at once, since an archive's reader asks for many small parts."""
IsalError = cast("type[Exception]", igzip_lib.IsalError)  # isal's stubs declare an instance
_GZIP = b"\x1f\x8b"
_ZSTD = b"\x28\xb5\x2f\xfd"
_XZ = b"\xfd7zXZ\0"
_BZIP2 = b"1AY&SY"
"""The magic bytes of bzip2 that follow `BZh` and a digit."""
MAGIC_BYTES = 10
"""Leading bytes needed to detect the compression format."""


def digest_of(data: bytes) -> str:
    return f"sha256:{hashlib.sha256(data).hexdigest()}"


def verified(data: bytes, digest: str, what: str) -> bytes:
    """Return `data` if it matches `digest`. Raises ImageError."""
    algorithm = checked_digest(digest, what).partition(":")[0]
    found = f"{algorithm}:{hashlib.new(algorithm, data).hexdigest()}"
    if found != digest:
        raise ImageError(f"{what}: its digest is {found}, not {digest} as promised")
    return data


def checked_digest(digest: str, what: str) -> str:
    """Validate and return `digest`. The result is a safe file name except for its colon. Raises ImageError."""
    if not is_digest(digest):
        raise ImageError(f"{what}: {digest[:80]!r} is not a sha256 or sha512 digest")
    return digest


class UnpackLimits(msgspec.Struct, frozen=True):
    """The limits for unpacking one layer of an image. A layer that exceeds any of them is rejected."""

    max_bytes: int = 16 << 30
    """Unpacked size. A store puts the operator's `images_max_bytes` here."""
    max_entries: int = 1_000_000
    max_depth: int = 100
    """Directory depth."""
    max_ratio: int = 200
    """Compression ratio, checked above `ratio_floor_bytes`. Real layers reach about 20; gzip's maximum is 1,032."""
    ratio_floor_bytes: int = 2 << 30
    """Large, because databases, disk images and /var/log/lastlog preallocate space with zeros."""


class Blob:
    """A stream of image data that is verified against `digest` (unless empty) and `size_bytes` (unless -1)."""

    def __init__(self, source: ByteSource, what: str, digest: str = "", size_bytes: int = -1) -> None:
        self._source = source
        self._what = what
        self._digest = checked_digest(digest, what) if digest else ""
        self._size_bytes = size_bytes
        self._hash = hashlib.new(self._digest.partition(":")[0] or "sha256")
        self._ahead = b""
        self.count = 0

    def peek(self, size: int) -> bytes:
        """Return the next bytes without consuming them."""
        while len(self._ahead) < size and (data := self._read(size - len(self._ahead))):
            self._ahead += data
        return self._ahead[:size]

    def read(self, size: int = -1, /) -> bytes:
        wanted = _CHUNK_BYTES if size < 0 else size
        if self._ahead:
            data = self._ahead[:wanted]
            self._ahead = self._ahead[wanted:]
            return data
        return self._read(wanted)

    def readinto(self, buffer: memoryview) -> int:
        """Read into `buffer`, as a file does. isal reads in this way."""
        data = self.read(len(buffer))
        buffer[: len(data)] = data
        return len(data)

    def _read(self, size: int) -> bytes:
        data = self._source.read(size)
        self.count += len(data)
        if 0 <= self._size_bytes < self.count:
            raise ImageError(f"{self._what}: it is longer than the {self._size_bytes} bytes promised")
        if self._digest:
            self._hash.update(data)
        return data

    def finish(self) -> None:
        """Read the remaining bytes. Raises ImageError if the digest or size does not match."""
        while self.read(_CHUNK_BYTES):
            pass
        if self.count < self._size_bytes:
            raise ImageError(f"{self._what}: it is cut off: {self.count} bytes, not the {self._size_bytes} promised")
        found = f"{self._digest.partition(':')[0]}:{self._hash.hexdigest()}"
        if self._digest and found != self._digest:
            raise ImageError(f"{self._what}: its digest is {found}, not {self._digest} as promised")


class _Streams:
    """A streaming xz or bzip2 decompressor. Accepts concatenated streams with zero padding between them."""

    def __init__(self, source: ByteSource, begin: Callable[[], lzma.LZMADecompressor | bz2.BZ2Decompressor]) -> None:
        self._source = source
        self._begin = begin
        self._stream = begin()

    def read(self, size: int, /) -> bytes:
        while True:
            packed = b""
            if self._stream.eof:
                packed = self._stream.unused_data.lstrip(b"\0")
                while not packed:
                    following = self._source.read(_CHUNK_BYTES)
                    if not following:
                        return b""
                    packed = following.lstrip(b"\0")
                self._stream = self._begin()
            elif self._stream.needs_input:
                packed = self._source.read(_CHUNK_BYTES)
                if not packed:
                    raise EOFError("it ends too early")
            try:
                data = self._stream.decompress(packed, size)
            except (OSError, lzma.LZMAError) as error:  # not the source's own OSError
                raise EOFError(str(error)) from None
            if data:
                return data


class Layer:
    """A stream that decompresses an image's layer while it is read. Detects gzip, zstd, xz, bzip2 or plain by magic
    bytes, as Docker does.
    """

    def __init__(self, blob: Blob, what: str, diff_id: str, limits: UnpackLimits) -> None:
        self._blob = blob
        self._what = what
        self._limits = limits
        self._diff_id = checked_digest(diff_id, what)
        self._hash = hashlib.new(diff_id.partition(":")[0])
        self._plain = decompressed(blob)
        self._piece = io.BytesIO()
        self.count = 0

    def read(self, size: int, /) -> bytes:
        data = self._piece.read(size)
        if not data and size:
            self._piece = io.BytesIO(self._next_piece())
            data = self._piece.read(size)
        return data

    def _next_piece(self) -> bytes:
        try:
            data = self._plain.read(_PIECE_BYTES)
        except (EOFError, IsalError, gzip.BadGzipFile, zstd.ZstdError) as error:
            raise ImageError(f"{self._what}: the compressed data is damaged or cut off: {error}") from None
        self.count += len(data)
        self._hash.update(data)
        # The limit applies to content, so allow extra for headers and padding.
        if self.count > self._limits.max_bytes + self._limits.max_entries * 1024 + MAX_PADDING_BYTES:
            raise ImageTooLarge(f"{self._what}: more than {self._limits.max_bytes} bytes, {LAYER_BOUND}")
        packed = max(1, self._blob.count)
        if self.count > self._limits.ratio_floor_bytes and self.count > packed * self._limits.max_ratio:
            raise ImageError(
                f"{self._what}: {packed} bytes unpack to more than {self.count}: past {self._limits.max_ratio} to 1 it"
                " is taken for a bomb"
            )
        return data

    def finish(self) -> None:
        """Read the trailing padding. Raises ImageError if the content does not match its digest."""
        left_bytes = MAX_PADDING_BYTES
        while data := self.read(_CHUNK_BYTES):
            left_bytes -= len(data)
            if left_bytes < 0:
                raise ImageError(f"{self._what}: more than {MAX_PADDING_BYTES} bytes follow the end of its archive")
        promised = self._diff_id.partition(":")[2]
        found = self._hash.hexdigest()
        for _ in range(MAX_CUT_BLOCKS):
            if self._hash.hexdigest() == promised:
                break
            self._hash.update(bytes(BLOCK_BYTES))
        else:
            algorithm = self._hash.name
            raise ImageError(
                f"{self._what}: its content's digest is {algorithm}:{found}, not {self._diff_id} as promised"
            )
        self._blob.finish()


def is_compressed(first: bytes) -> bool:
    """Whether a file is compressed, given its first MAGIC_BYTES bytes."""
    return first.startswith((_GZIP, _ZSTD, _XZ)) or first[4:] == _BZIP2


def decompressed(blob: Blob) -> ByteSource:
    """Return the content of `blob`, which its first bytes show to be gzip, zstd, xz, bzip2 or not compressed."""
    first = blob.peek(MAGIC_BYTES)
    if first.startswith(_GZIP):
        return igzip.IGzipFile(mode="rb", fileobj=blob)  # type: ignore[no-untyped-call]
    if first.startswith(_ZSTD):
        limit = {zstd.DecompressionParameter.window_log_max.value: MAX_WINDOW_BYTES.bit_length() - 1}
        return zstd.ZstdFile(cast("IO[bytes]", blob), options=limit)
    if first.startswith(_XZ):
        return _Streams(blob, lambda: lzma.LZMADecompressor(memlimit=MAX_WINDOW_BYTES))
    return _Streams(blob, bz2.BZ2Decompressor) if is_compressed(first) else blob
