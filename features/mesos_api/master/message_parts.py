"""Assembly of JSON or protobuf messages from parts that are already encoded.

A list of 10,000 agents is concatenated from cached encodings, so only changed agents are encoded again.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from itertools import chain
from typing import Any

from ...gateway.answers import JSON
from ...gateway.pieces import (
    STEP_COST,
    Pieces,
    Steps,
    concatenated,
    gathered,
    json_list,
)
from ..encoding.media_types import WRITERS
from ..encoding.schema import message

BYTES = 2
"""The wire type of messages in protobuf."""


class PartWriter:
    """Writes messages of one media type."""

    def __init__(self, media_type: str) -> None:
        self.media_type = media_type
        self.write: Callable[[str, dict[str, Any]], bytes] = WRITERS[media_type]

    def joined(self, kind: str, parts: Mapping[str, Pieces], **simple: Any) -> Pieces:
        """Encode message type `kind` from the plain values `simple` and the messages `parts`."""
        if self.media_type == JSON:
            yield from self._object(kind, parts, simple)
            return
        yield self.write(kind, simple)
        for name, part in parts.items():
            blocks = yield from gathered(part)
            yield _tag(kind, name) + _varint(sum(map(len, blocks)))
            yield from blocks

    def lists(self, kind: str, parts: Mapping[str, Iterable[bytes]]) -> Pieces:
        """Encode message type `kind` from its lists of encoded messages."""
        if self.media_type == JSON:
            return self._object(kind, {name: json_list(items) for name, items in parts.items()}, {})
        return chain.from_iterable(concatenated(_tagged(_tag(kind, name), items)) for name, items in parts.items())

    def _object(self, kind: str, parts: Mapping[str, Pieces], simple: Mapping[str, Any]) -> Pieces:
        def field(name: str) -> bytes | Pieces:
            if name in simple:
                return self.write(kind, {name: simple[name]})[1:-1]
            return chain((b'"%b":' % name.encode(),), parts[name])

        names = (name for name in message(kind).by_name if name in parts or name in simple)
        return chain((b"{",), concatenated(map(field, names), b","), (b"}",))


def _tag(kind: str, name: str) -> bytes:
    return _varint(message(kind).by_name[name].number << 3 | BYTES)


def _tagged(tag: bytes, items: Iterable[bytes]) -> Iterable[bytes]:
    return (b"".join((tag, _varint(len(one)), one)) for one in items)


def _varint(value: int) -> bytes:
    data = bytearray()
    while value > 127:
        data.append(value & 127 | 128)
        value >>= 7
    data.append(value)
    return bytes(data)


class KeptTexts:
    """A cache of a table's rows, encoded by `write`. An entry is valid until its row changes."""

    def __init__(self, write: Callable[[Any], bytes], max_bytes: int) -> None:
        self._write = write
        self._max_bytes = max_bytes
        self._kept: dict[Any, tuple[Any, bytes]] = {}

    def text(self, key: Any, row: Any) -> bytes:
        """Return the encoding of `row`, from the cache entry `key` if that is current."""
        kept = self._kept.get(key)
        return kept[1] if kept is not None and kept[0] is row else self._write(row)

    def keep(self, table: Mapping[Any, Any]) -> Steps[None]:
        """Encode new and changed rows and evict removed ones. Caching stops at `max_bytes`."""
        before, now, size, cost = self._kept, {}, 0, 0
        for key, row in table.items():
            kept = before.get(key)
            if kept is None or kept[0] is not row:
                kept = (row, self._write(row))
                if (cost := cost + len(kept[1])) >= STEP_COST:
                    yield cost
                    cost = 0
            now[key] = kept
            size += len(kept[1])
            if size > self._max_bytes:
                break
        self._kept = now
