"""Assembly of JSON or protobuf messages from parts that are already encoded.

A list of 10,000 agents is concatenated from cached encodings, so only changed agents are encoded again.
"""

from collections.abc import Callable, Iterable, Mapping
from typing import Any

from msgspec import Raw
from msgspec.json import decode, encode

from mesos_actor.features.gateway.answers import JSON
from mesos_actor.features.mesos_api.encoding.codec import WRITERS
from mesos_actor.features.mesos_api.encoding.schema import message

BYTES = 2
"""The wire type of messages in protobuf."""


def json_list(items: Iterable[bytes]) -> Raw:
    """Return the list of these encoded values, for use in a value that is yet to be encoded."""
    return Raw(b"[%b]" % b",".join(items))


class PartWriter:
    """An encoder that assembles Mesos' messages from parts that are already encoded, as JSON or as protobuf."""

    def __init__(self, media_type: str) -> None:
        self.media_type = media_type
        self.write: Callable[[str, dict[str, Any]], bytes] = WRITERS[media_type]

    def joined(self, kind: str, parts: Mapping[str, bytes | Iterable[bytes]], **simple: Any) -> bytes:
        """Encode message type `kind` from the plain values `simple` and `parts`: encoded messages, or lists of them."""
        fields = message(kind).by_name
        data = self.write(kind, simple)
        if self.media_type == JSON:
            found = decode(data, type=dict[str, Raw])
            found |= {name: Raw(part) if isinstance(part, bytes) else json_list(part) for name, part in parts.items()}
            return encode({name: found[name] for name in fields if name in found})
        pieces = [data]
        for name, part in parts.items():
            tag = _varint(fields[name].number << 3 | BYTES)
            for piece in (part,) if isinstance(part, bytes) else part:
                pieces += (tag, _varint(len(piece)), piece)
        return b"".join(pieces)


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

    def keep(self, table: Mapping[Any, Any]) -> None:
        """Encode new and changed rows and evict removed ones. Caching stops at `max_bytes`."""
        before = self._kept
        now = {}
        size = 0
        for key, row in table.items():
            kept = before.get(key)
            if kept is None or kept[0] is not row:
                kept = (row, self._write(row))
            now[key] = kept
            size += len(kept[1])
            if size > self._max_bytes:
                break
        self._kept = now
