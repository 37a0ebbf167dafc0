"""A streaming reader for untrusted tar archives, with bounded memory use.

The standard library's tarfile loads long-name and PAX headers of any size, keeps all entries in memory, and treats a
corrupt header as the end of the archive. This reader keeps no entries and rejects oversized or corrupt headers.

Source: POSIX.1-2017 pax, GNU tar's manual ("Basic Tar Format", "Storing Sparse Files").
"""

import os
from collections.abc import Iterator, Mapping
from itertools import islice
from typing import Protocol

import msgspec

from mesos_actor.isolation.images.errors import ImageError

BLOCK_BYTES = 512
"""The size of a block in a tar archive."""
MAX_HEADER_BYTES = 1 << 20
"""Maximum size of a long name, or of all PAX records of an entry (Go's archive/tar: 1 MiB)."""
MAX_EXTENTS = 100_000
"""Maximum data extents per sparse file."""
MAX_FILE_BYTES = 1 << 62
"""The largest size that an entry may declare."""
MAX_ID = (1 << 32) - 2
"""The largest user or group id; the next means "none" to chown."""

FILE = "0"
"""The tar type flag of a regular file."""
HARD_LINK = "1"
"""The tar type flag of a hard link."""
SYMLINK = "2"
"""The tar type flag of a symbolic link."""
CHARACTER = "3"
"""The tar type flag of a character device."""
BLOCK = "4"
"""The tar type flag of a block device."""
DIRECTORY = "5"
"""The tar type flag of a directory."""
FIFO = "6"
"""The tar type flag of a named pipe."""
_KNOWN = {b"\0": FILE, b"7": FILE, b"S": FILE, **{kind.encode(): kind for kind in "0123456"}}
_END_BLOCK = bytes(BLOCK_BYTES)
_LONG_NAME = b"L"
_LONG_LINK = b"K"
_PAX = b"x"
_PAX_GLOBAL = b"g"
_SPARSE = b"S"
_XATTR = "SCHILY.xattr."
_SPARSE_KEYS = "GNU.sparse."
_SPARSE_MAP = "GNU.sparse.map"

type Extents = list[tuple[int, int]]
"""The (offset, length) of each data extent in a file, in bytes. The gaps are holes."""


class ByteSource(Protocol):
    """A sequential byte stream."""

    def read(self, size: int, /) -> bytes: ...


class TarEntry(msgspec.Struct, frozen=True, gc=False):
    """An entry of a tar archive. Names are decoded like file system names, which preserves bytes that are not UTF-8."""

    name: str
    kind: str
    size_bytes: int
    """The content size; 0 except for regular files."""
    mode: int = 0o644
    uid: int = 0
    gid: int = 0
    mtime_s: int = 0
    link: str = ""
    xattrs: tuple[tuple[str, bytes], ...] = ()
    is_sparse: bool = False
    """The archive omits the file's holes; `TarReader.read` returns them as zeros."""
    fraction_ns: int = 0
    """The part of its time below a second, which only a PAX header has."""
    comment: bytes = b""

    @property
    def mtime_ns(self) -> int:
        return self.mtime_s * 1_000_000_000 + self.fraction_ns


class TarReader:
    """A streaming reader of a tar archive. It iterates over the entries, and `read` returns the content of the current
    one. Raises ImageError.
    """

    def __init__(self, source: ByteSource, what: str) -> None:
        self._source = source
        self._what = what
        #: Unread bytes of the content as stored in the archive.
        self._left_bytes = 0
        self._padding = 0
        #: The unread extents in reverse order, the read position in the file, and the file size.
        self._extents: Extents = []
        self._position = self._end = 0
        #: The archive offset of the next byte.
        self.offset = 0
        self._globals: dict[str, bytes] = {}

    def __iter__(self) -> Iterator[TarEntry]:
        while (entry := self.next()) is not None:
            yield entry

    def read(self, size: int) -> bytes:
        """At most `size` bytes of the content, holes as zeros; empty at its end."""
        start, length = self._extents[-1] if self._extents else (self._end, 0)
        if self._position < start:
            data = bytes(min(size, start - self._position))
        else:
            data = self._exactly(min(size, start + length - self._position), "a file")
            self._left_bytes -= len(data)
        self._position += len(data)
        if self._extents and self._position == start + length:
            self._extents.pop()
        return data

    def skip_content(self) -> int:
        """Mark the remaining content as read. Returns the offset to which the caller must seek the source."""
        self.offset += self._left_bytes + self._padding
        self._left_bytes = self._padding = 0
        return self.offset

    def next(self) -> TarEntry | None:
        """The next entry, or None at the end-of-archive mark or where the stream ends between two entries."""
        self._skip()
        long: dict[str, bytes] = {}
        pax: dict[str, bytes] = {}
        spent = 0
        while True:
            header = self._header()
            if header is None:
                if long or pax:
                    raise self._error("it ends after a header for an entry that does not come")
                return None
            kind = header[156:157]
            if kind not in (_LONG_NAME, _LONG_LINK, _PAX, _PAX_GLOBAL):
                return self._entry(header, kind, long, {**self._globals, **pax})
            size = self._number(header[124:136], "size")
            spent += size + BLOCK_BYTES
            if spent > MAX_HEADER_BYTES:
                raise self._error(f"the headers of one entry take more than {MAX_HEADER_BYTES} bytes")
            content = self._exactly(size, "a header")
            self._exactly(-size % BLOCK_BYTES, "a header")
            if kind in (_LONG_NAME, _LONG_LINK):
                long["path" if kind == _LONG_NAME else "linkpath"] = content.rstrip(b"\0")
            elif kind == _PAX:
                pax.update(self._records(content))
            else:
                self._globals.update(self._records(content))
                if sum(len(key) + len(value) for key, value in self._globals.items()) > MAX_HEADER_BYTES:
                    raise self._error(f"its global headers take more than {MAX_HEADER_BYTES} bytes")

    def _skip(self) -> None:
        """Read and discard the remaining content."""
        while self._left_bytes:
            self._left_bytes -= len(self._exactly(min(1 << 20, self._left_bytes), "a file"))
        self._exactly(self._padding, "a file")
        self._padding = 0

    def _exactly(self, size: int, where: str) -> bytes:
        data = self._source.read(size) if size else b""
        self.offset += len(data)
        missing = size - len(data)
        if not missing:
            return data

        parts = [data]
        while missing:
            data = self._source.read(missing)
            if not data:
                raise self._error(f"it is cut off inside {where}, at byte {self.offset}")
            self.offset += len(data)
            missing -= len(data)
            parts.append(data)
        return b"".join(parts)

    def _header(self) -> bytes | None:
        header = self._source.read(BLOCK_BYTES)
        if not header:
            return None
        self.offset += len(header)
        if len(header) < BLOCK_BYTES:
            header += self._exactly(BLOCK_BYTES - len(header), "a header")
        if header == _END_BLOCK:
            return None
        told = self._number(header[148:156], "checksum")
        blank = header[:148] + b" " * 8 + header[156:]
        total = sum(blank.translate(None, b"\0"))  # most of a header is zeros
        if told != total and told != total - 256 * sum(byte > 127 for byte in blank):
            raise self._error(f"the header before byte {self.offset} is damaged: its checksum is wrong")
        return header

    def _entry(self, header: bytes, kind: bytes, long: Mapping[str, bytes], pax: Mapping[str, bytes]) -> TarEntry:
        named = pax.get(f"{_SPARSE_KEYS}name") or long.get("path") or pax.get("path") or _name_of(header)
        name = self._text(named)
        known = _KNOWN.get(kind)
        if known is None:
            raise self._error(f"{name!r} is of the unknown type {kind!r}")
        if known == FILE and kind != b"7" and name.endswith("/"):
            known = DIRECTORY  # pre-POSIX archives mark a directory only by a trailing slash
        size = self._decimal(pax["size"], "size") if "size" in pax else self._number(header[124:136], "size")
        if not 0 <= size <= MAX_FILE_BYTES:
            raise self._error(f"{name!r} claims {size} bytes")
        # Some archives give a hard link its target's size, but no content follows (POSIX: ustar, "size").
        size = size if known == FILE else 0
        self._left_bytes = size
        self._padding = -size % BLOCK_BYTES
        self._extents = [(0, size)] if size else []
        is_sparse = kind == _SPARSE or (known == FILE and any(key.startswith(_SPARSE_KEYS) for key in pax))
        if is_sparse:
            size, extents = self._gnu_map(header) if kind == _SPARSE else self._pax_map(name, pax)
            self._extents = self._checked(name, size, extents)
        self._position = 0
        self._end = size
        mtime = self._decimal(pax["mtime"], "mtime") if "mtime" in pax else self._number(header[136:148], "mtime")
        return TarEntry(
            name,
            known,
            size,
            self._number(header[100:108], "mode") & 0o7777,
            self._id(name, "uid", header[108:116], pax),
            self._id(name, "gid", header[116:124], pax),
            mtime,
            self._text(long.get("linkpath") or pax.get("linkpath") or header[157:257].partition(b"\0")[0]),
            tuple((key.removeprefix(_XATTR), value) for key, value in pax.items() if key.startswith(_XATTR)),
            is_sparse,
            _fraction_ns(pax.get("mtime", b"")),
            pax.get("comment", b""),
        )

    # -- sparse files -------------------------------------------------------------------------------------------------

    def _gnu_map(self, header: bytes) -> tuple[int, Extents]:
        """The size and extents of a GNU sparse file: four extents are in the header, more in the following blocks."""
        size = self._number(header[483:495], "real size")
        fields = header[386:482]
        goes_on = header[482]
        found: Extents = []
        while True:
            for at in range(0, len(fields), 24):
                offset = fields[at : at + 12]
                length = fields[at + 12 : at + 24]
                found.append((self._number(offset, "offset"), self._number(length, "numbytes")))
            if not goes_on or len(found) > MAX_EXTENTS:
                return size, found
            block = self._exactly(BLOCK_BYTES, "a header")
            fields = block[:504]
            goes_on = block[504]

    def _pax_map(self, name: str, pax: Mapping[str, bytes]) -> tuple[int, Extents]:
        """The size and extents of a PAX sparse file: in PAX records or, since 1.0, at the start of the content."""
        size = pax.get(f"{_SPARSE_KEYS}realsize") or pax.get(f"{_SPARSE_KEYS}size") or b""
        if f"{_SPARSE_KEYS}major" in pax:
            lines = self._lines(name)
            count = min(self._decimal(next(lines), "number of pieces"), MAX_EXTENTS + 1)
            numbers = list(islice(lines, 2 * max(count, 0)))
        else:
            numbers = pax.get(_SPARSE_MAP, b"").strip(b",").split(b",")
        found = [self._decimal(number, "place of data") for number in numbers]
        return self._decimal(size, "real size"), list(zip(found[::2], found[1::2], strict=False))

    def _lines(self, name: str) -> Iterator[bytes]:
        """The lines at the start of the content, which are padded to whole blocks."""
        rest = b""
        while len(rest) < BLOCK_BYTES <= self._left_bytes:
            self._left_bytes -= BLOCK_BYTES
            *lines, rest = (rest + self._exactly(BLOCK_BYTES, "a file")).split(b"\n")
            yield from lines
        raise self._error(f"{name!r} is a sparse file without an end of its map")

    def _checked(self, name: str, size: int, extents: Extents) -> Extents:
        """Check that the extents are ordered and match the stored size. Returns the non-empty ones, reversed."""
        pieces = [piece for piece in extents if piece[1]]
        end = 0
        in_order = len(extents) <= MAX_EXTENTS
        for offset, length in pieces:
            in_order = in_order and offset >= end and length > 0
            end = offset + length
        stored = sum(length for _, length in pieces)
        if not in_order or not end <= size <= MAX_FILE_BYTES or stored != self._left_bytes:
            raise self._error(f"{name!r} is a sparse file whose map is damaged, or too long")
        return pieces[::-1]

    def _id(self, name: str, key: str, field: bytes, pax: Mapping[str, bytes]) -> int:
        number = self._decimal(pax[key], key) if key in pax else self._number(field, key)
        if not 0 <= number <= MAX_ID:
            raise self._error(f"{name!r} has {key} {number}, which is not valid")
        return number

    def _records(self, content: bytes) -> dict[str, bytes]:
        """PAX records: `LENGTH KEY=VALUE\\n`, the length counting itself."""
        found: dict[str, bytes] = {}
        position = 0
        while position < len(content):
            blank = content.find(b" ", position, position + 10)
            digits = content[position:blank]
            end = position + int(digits) if blank > 0 and digits.isdigit() else 0
            key, equals, value = content[blank + 1 : end - 1].partition(b"=")
            if not blank < end <= len(content) or content[end - 1 : end] != b"\n" or not equals or not key:
                raise self._error(f"a PAX header before byte {self.offset} is damaged")
            if key in (b"GNU.sparse.offset", b"GNU.sparse.numbytes"):  # one pair per extent
                key = _SPARSE_MAP.encode()
                value = found.get(_SPARSE_MAP, b"") + value + b","
            found[self._text(key)] = value
            position = end
        return found

    def _number(self, field: bytes, what: str) -> int:
        """An octal number, or a binary one marked by its first bit (GNU)."""
        if field[:-1].isdigit() and not field[-1]:  # the usual form; an archive has several for each file
            try:
                return int(field[:-1], 8)
            except ValueError:
                raise self._error(f"the header before byte {self.offset} is damaged: {what} is {field!r}") from None
        if field[0] & 0x80:
            number = int.from_bytes(field, "big") & ((1 << (8 * len(field) - 1)) - 1)
            if field[0] & 0x40:
                number -= 1 << (8 * len(field) - 1)
            return number
        digits = field.strip(b" \0").partition(b"\0")[0].strip()
        if digits.strip(b"01234567"):
            raise self._error(f"the header before byte {self.offset} is damaged: {what} is {field!r}")
        return int(digits or b"0", 8)

    def _decimal(self, value: bytes, what: str) -> int:
        """Parse a decimal number, dropping any fraction."""
        whole = value.partition(b".")[0]
        if not 0 < len(whole.removeprefix(b"-")) < 20 or not whole.removeprefix(b"-").isdigit():
            raise self._error(f"a PAX header before byte {self.offset} is damaged: {what} is {value[:40]!r}")
        return int(whole)

    def _text(self, raw: bytes) -> str:
        if b"\0" in raw:
            raise self._error(f"a name before byte {self.offset} has a NUL character")
        return os.fsdecode(raw)

    def _error(self, text: str) -> ImageError:
        return ImageError(f"{self._what}: {text}")


def _fraction_ns(time: bytes) -> int:
    digits = time.partition(b".")[2][:9]
    return int(digits.ljust(9, b"0")) if digits.isdigit() else 0


def _name_of(header: bytes) -> bytes:
    name = header[:100].partition(b"\0")[0]
    prefix = header[345:500].partition(b"\0")[0]
    # Only the POSIX format has a prefix field; GNU stores timestamps there.
    return prefix + b"/" + name if prefix and header[257:263] == b"ustar\0" else name
