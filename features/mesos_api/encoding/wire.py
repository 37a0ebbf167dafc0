"""Converts between the protobuf wire format and dicts, through the `protobuf` library.

Unknown fields and enum values are skipped.
"""

from functools import cache
from typing import Any

import msgspec
from google.protobuf import message_factory
from google.protobuf.message import DecodeError

from mesos_actor.features.mesos_api.encoding.schema import MAX_VALUES, POOL, Enum, Field, Message, message, normal

VARINT = 0
"""Protobuf's wire type of integers, enums and booleans."""
DOUBLE = 1
"""Protobuf's wire type of 64-bit values."""
BYTES = 2
"""Protobuf's wire type of length-delimited values: strings, bytes and messages."""
FLOAT = 5
"""Protobuf's wire type of 32-bit values."""


class MalformedMessage(ValueError):
    """The error for bytes that are not a valid protobuf encoding of the message type."""


def read(kind: str, data: bytes) -> dict[str, Any]:
    """Return the message of this kind in `data`. Raises MalformedMessage."""
    try:
        if len(data) > 2 * MAX_VALUES:  # a field takes two bytes or more
            _check_count(message(kind), data)
        return normal(kind, _as_dict(message(kind), _class(kind).FromString(data)))
    except (DecodeError, IndexError, UnicodeDecodeError, msgspec.MsgspecError) as error:  # Unicode: the key of a map
        raise MalformedMessage(str(error)) from None


def write(kind: str, value: dict[str, Any]) -> bytes:
    """Encode `value` as protobuf. Raises msgspec.ValidationError if it is not a valid `kind`."""
    fields = normal(kind, value, is_output=True)
    try:
        built = _class(kind)(**fields)
    except TypeError:  # older releases of protobuf take no dict as the value of a map
        built = _build(message(kind), fields)
    data: bytes = built.SerializeToString(deterministic=True)
    return data


def _build(kind: Message, value: dict[str, Any]) -> Any:
    fields = dict(value)
    for name, inner in value.items():
        field = kind.by_name[name]
        if not isinstance(target := field.target, Message):
            continue
        if field.is_map:
            fields[name] = {key: _build(target, element) for key, element in inner.items()}
        else:
            fields[name] = [_build(target, element) for element in inner] if field.repeated else _build(target, inner)
    return _class(kind.name)(**fields)


@cache
def _class(kind: str) -> Any:
    return message_factory.GetMessageClass(POOL.FindMessageTypeByName(kind))


def _as_dict(kind: Message, decoded: Any) -> dict[str, Any]:
    found: dict[str, Any] = {}
    for described, value in decoded.ListFields():
        field = kind.by_number[described.number]
        if field.is_map:
            found[field.name] = {key: _value(field, value[key]) for key in sorted(value, key=repr)}
        else:
            found[field.name] = (
                [_value(field, element) for element in value] if field.repeated else _value(field, value)
            )
    return found


def _value(field: Field, value: Any) -> Any:
    if isinstance(target := field.target, Message):
        return _as_dict(target, value)
    if isinstance(target, Enum):
        return target.names[value]
    return value.decode("utf-8", "replace") if field.type == "string" and type(value) is bytes else value


def _check_count(kind: Message, data: bytes) -> None:
    """Raises MalformedMessage if `data` has more than MAX_VALUES values, and IndexError if it is cut short. The
    library has no such limit, and would build a gigabyte from 16 MiB of empty messages."""
    left = MAX_VALUES
    spans = [(kind.by_number, 0, len(data))]
    while spans:
        fields, at, end = spans.pop()
        while at < end:
            tag, at = _varint(data, at)
            if tag & 7 in (DOUBLE, FLOAT):
                at += 8 if tag & 7 == DOUBLE else 4
            elif tag & 7 == VARINT:
                at = _varint(data, at)[1]
            elif tag & 7 != BYTES:
                raise MalformedMessage(f"field {tag >> 3} is of wire type {tag & 7}, which Mesos does not use")
            else:
                length, start = _varint(data, at)
                at = start + length
                field = fields.get(tag >> 3)
                if field is not None and field.is_map:
                    spans.append(({2: msgspec.structs.replace(field, is_map=False)}, start, at))
                elif field is not None and isinstance(field.target, Message):
                    spans.append((field.target.by_number, start, at))
                elif field is not None and field.type not in ("string", "bytes"):
                    left -= length  # packed numbers, of a byte or more each
            if (left := left - 1) < 0:
                raise MalformedMessage(f"more than {MAX_VALUES} values")


def _varint(data: bytes, at: int) -> tuple[int, int]:
    """Return the number at offset `at`, and the offset after it."""
    value = 0
    for shift in range(0, 70, 7):
        value = value | (data[at] & 127) << shift
        at = at + 1
        if data[at - 1] < 128:
            return value, at
    raise MalformedMessage("a number has more than ten bytes")
