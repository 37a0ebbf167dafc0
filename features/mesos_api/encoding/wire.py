"""The protobuf (proto2) wire format, for the messages of the schema.

Unknown fields and enum values are skipped. Groups, which Mesos does not use, are refused.
"""

from __future__ import annotations

from functools import cache
from typing import Any

import msgspec

from .schema import Enum, Field, Message, message
from .structs import MAX_DEPTH, MAX_VALUES, normal

VARINT, DOUBLE, BYTES, FLOAT = 0, 1, 2, 5
"""Wire types."""


class Broken(ValueError):
    """The bytes are not a valid encoding of the message type."""


def read(kind: str, data: bytes) -> dict[str, Any]:
    """The message of this kind in `data`. Raises Broken."""
    try:
        return normal(kind, _Reader(data).message(message(kind), len(data), 1))
    except (IndexError, msgspec.MsgspecError) as error:
        raise Broken(str(error)) from None


def write(kind: str, value: dict[str, Any]) -> bytes:
    """Encode `value` as protobuf. Raises msgspec.ValidationError if it is not a valid `kind`."""
    return _message(message(kind), normal(kind, value, is_output=True))


class _Reader:
    """Decodes `data`. Every method advances `at`, the offset of the next byte."""

    def __init__(self, data: bytes) -> None:
        self.data = data
        self.at = 0
        self.left = MAX_VALUES

    def message(self, message: Message, end: int, depth: int) -> dict[str, Any]:
        """Decode the message that ends at offset `end`."""
        if depth > MAX_DEPTH:
            raise Broken(f"more than {MAX_DEPTH} messages inside each other")
        found: dict[str, Any] = {}
        while self.at < end:
            self.spend(1)
            tag = self.varint()
            field = message.by_number.get(tag >> 3)
            wire_type = tag & 7
            if field is not None and wire_type == _wire_type(field):
                if wire_type == BYTES:
                    self.delimited(found, field, self.end_of_next(end), depth)
                else:
                    _keep(found, field, self.number(field))
            elif field is not None and wire_type == BYTES and field.repeated:  # numbers, packed
                stop = self.end_of_next(end)
                self.spend(stop - self.at)  # a number has a byte at least
                while self.at < stop:
                    _keep(found, field, self.number(field))
            else:
                self.skip(tag)
        if self.at != end:
            raise Broken("a field is longer than what holds it")
        return found

    def spend(self, values: int) -> None:
        self.left -= values
        if self.left < 0:
            raise Broken(f"more than {MAX_VALUES} values")

    def end_of_next(self, end: int) -> int:
        length = self.varint()
        if self.at + length > end:
            raise Broken("a field is longer than what holds it")
        return self.at + length

    def delimited(self, found: dict[str, Any], field: Field, end: int, depth: int) -> None:
        """Decode a string, bytes or message field that ends at offset `end` into `found`."""
        if isinstance(field.target, Message):
            value = self.message(field.target, end, depth + 1)
            if not field.repeated and field.name in found:
                _merge(field.target, found[field.name], value)
            else:
                _keep(found, field, value)
        elif field.is_map:
            entry = self.message(field.entry, end, depth + 1)
            absent: object = {} if field.entry.fields[1].target else ""
            found.setdefault(field.name, {})[entry.get("key", "")] = entry.get("value", absent)
        else:
            data = self.data[self.at : end]
            _keep(found, field, data if field.type == "bytes" else data.decode("utf-8", "replace"))
            self.at = end

    def number(self, field: Field) -> object:
        """Decode a number or enum. Returns None for an unknown enum value."""
        if field.type == "double":
            self.at += 8
            # MessagePack's double is the same in reverse byte order; pure packages may not import `struct`.
            return msgspec.msgpack.decode(b"\xcb" + self.data[self.at - 8 : self.at][::-1])
        number = self.varint()
        if field.type == "bool":
            return number != 0
        if isinstance(field.target, Enum):
            return field.target.names.get(number)
        bits = 32 if field.type.endswith("32") else 64
        number &= (1 << bits) - 1
        return number - (1 << bits) if field.type[0] == "i" and number >> (bits - 1) else number

    def varint(self) -> int:
        data, at = self.data, self.at
        value = data[at]
        shift = 7
        if value > 127:
            value &= 127
            while True:
                at += 1
                byte = data[at]
                value |= (byte & 127) << shift
                shift += 7
                if byte < 128:
                    break
                if shift > 63:
                    raise Broken("a number has more than ten bytes")
        self.at = at + 1
        return value

    def skip(self, tag: int) -> None:
        wire_type = tag & 7
        if not 8 <= tag < 1 << 32:
            raise Broken(f"no field can have the number {tag >> 3}")
        if wire_type == VARINT:
            self.varint()
        elif wire_type == BYTES:
            length = self.varint()
            self.at += length
        elif wire_type in (DOUBLE, FLOAT):
            self.at += 8 if wire_type == DOUBLE else 4
        else:
            raise Broken(f"field {tag >> 3} is of wire type {wire_type}")


@cache
def _wire_type(field: Field) -> int:
    if field.type == "double":
        return DOUBLE
    held = field.type in ("string", "bytes") or field.is_map or isinstance(field.target, Message)
    return BYTES if held else VARINT


def _keep(found: dict[str, Any], field: Field, value: object) -> None:
    if value is None:
        return
    if field.repeated:
        found.setdefault(field.name, []).append(value)
    else:
        found[field.name] = value


def _merge(message: Message, old: dict[str, Any], new: dict[str, Any]) -> None:
    """Merge a second occurrence of a message field into `old`: lists are extended and scalars replaced."""
    for name, value in new.items():
        field = message.by_name[name]
        if name in old and field.repeated:
            old[name] += value
        elif name in old and isinstance(field.target, Message):
            _merge(field.target, old[name], value)
        elif name in old and field.is_map:
            old[name].update(value)
        else:
            old[name] = value


def _message(message: Message, value: dict[str, Any]) -> bytes:
    parts = []
    for name in sorted(value, key=message.numbers.__getitem__):
        field, item = message.by_name[name], value[name]
        if field.is_map:
            entries = ({"key": key, "value": inner} for key, inner in item.items())
            parts += [_delimited(field, _message(field.entry, entry)) for entry in entries]
        elif field.repeated:
            parts += [_value(field, one) for one in item]
        else:
            parts.append(_value(field, item))
    return b"".join(parts)


def _value(field: Field, value: Any) -> bytes:
    if isinstance(field.target, Message):
        return _delimited(field, _message(field.target, value))
    if field.type == "string":
        return _delimited(field, value.encode())
    if field.type == "bytes":
        return _delimited(field, value)
    if field.type == "double":
        return _tag(field) + msgspec.msgpack.encode(float(value))[:0:-1]
    number = field.target.numbers[value] if isinstance(field.target, Enum) else int(value)
    return _tag(field) + _varint(number & (1 << 64) - 1)


def _delimited(field: Field, data: bytes) -> bytes:
    return _tag(field) + _varint(len(data)) + data


@cache
def _tag(field: Field) -> bytes:
    return _varint(field.number << 3 | _wire_type(field))


def _varint(value: int) -> bytes:
    if value < 128:
        return _SMALL[value]
    data = bytearray()
    while value > 127:
        data.append(value & 127 | 128)
        value >>= 7
    data.append(value)
    return bytes(data)


_SMALL = [bytes([value]) for value in range(128)]
