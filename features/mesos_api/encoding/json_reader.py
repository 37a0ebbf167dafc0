"""A JSON decoder that is as lenient as Apache Mesos and has the same error texts.

Unknown fields and null are ignored, numbers may be strings, a single value may stand for a list, and an unknown enum
value counts as absent. Numbers that do not fit their field are refused, whereas Mesos truncates them.
"""

import json
import re
from collections.abc import Iterator
from itertools import islice
from typing import Any

import msgspec

from mesos_actor.features.mesos_api.encoding.schema import (
    INTEGERS,
    MAX_DEPTH,
    Enum,
    Field,
    Message,
    decoder,
    message,
    normal,
    plain,
)

MAX_NAMED = 1_000
"""Limit on the missing fields listed in one error."""

MAX_DOUBLE = 1.7976931348623157e308
"""The largest finite value of a protobuf `double`."""
_ABSENT = object()


class NoJson(ValueError):
    """The error for a body that is not valid JSON."""


class Unfit(ValueError):
    """The error for JSON that does not match the message's schema."""


def read(kind: str, body: bytes) -> dict[str, Any]:
    """The message of this kind in `body`. Raises NoJson and Unfit."""
    try:
        return plain(decoder(kind).decode(body))
    except msgspec.DecodeError, ValueError, RecursionError:
        return _read_leniently(message(kind), parse(body))


def parse(body: bytes) -> object:
    """Parse `body` into Python objects; invalid UTF-8 becomes U+FFFD. Raises NoJson."""
    try:
        return msgspec.json.decode(body)
    except msgspec.DecodeError, ValueError:
        text = body.decode("utf-8", "replace")
        if (repaired := text.encode()) != body:
            return parse(repaired)
        raise NoJson(_syntax_error(text)) from None
    except RecursionError:
        raise NoJson("nested too deeply") from None


def _syntax_error(text: str) -> str:
    """Return Mesos' text for a syntax error, which quotes the rest of the line."""
    at = len(text)
    try:
        _, end = json.JSONDecoder(parse_constant=_refuse_constant).raw_decode(text, at - len(text.lstrip()))
        if rest := text[end:].strip():
            return f"Parsed JSON included non-whitespace trailing characters: {rest}"
    except json.JSONDecodeError as error:
        if "Unterminated" not in error.msg:
            at = error.pos + 2 * error.msg.startswith("Invalid \\")
    except _Constant as error:
        at = text.find(str(error))
    except ValueError:
        pass  # a number with thousands of digits
    rest = re.sub(r"[\x00-\x1f]", "", text[at:].partition("\n")[0])
    return f"syntax error at line {text.count(chr(10), 0, at) + 1} near: {rest}"


class _Constant(Exception):
    """NaN or Infinity, which Python's decoder accepts but JSON does not allow."""


def _refuse_constant(name: str) -> object:
    raise _Constant(name)


def _read_leniently(message: Message, value: object) -> dict[str, Any]:
    if not isinstance(value, dict):
        raise Unfit("Expecting a JSON object")
    found = _message(message, value, 1)
    try:
        return normal(message.name, found)
    except msgspec.ValidationError as error:
        missing = ", ".join(islice(_missing(message, found, ""), MAX_NAMED))
        raise Unfit(f"Missing required fields: {missing}" if missing else str(error)) from None


def _message(message: Message, value: dict[str, Any], depth: int) -> dict[str, Any]:
    if depth > MAX_DEPTH:
        raise Unfit(f"More than {MAX_DEPTH} messages inside each other")
    found: dict[str, Any] = {}
    # Mesos reports the error of the alphabetically first field.
    for name in sorted(value):
        item = value[name]
        field = message.by_name.get(name)
        if field is None or item is None:
            continue
        if field.is_map and isinstance(item, dict):
            read: Any = {
                key: decoded for key, inner in item.items() if (decoded := _value(field, inner, depth)) is not _ABSENT
            }
        elif field.repeated:
            items = item if isinstance(item, list) else [item]
            read = [decoded for inner in items if (decoded := _value(field, inner, depth)) is not _ABSENT]
        else:
            read = _value(field, item, depth)
        if read is not _ABSENT:
            found[name] = read
    return found


def _value(field: Field, item: object, depth: int) -> object:
    """Convert one value of `field`. Returns _ABSENT if the value is to be ignored."""
    if isinstance(item, str):
        return item if field.type == "string" else _text(field, item)
    if isinstance(item, dict):
        if isinstance(field.target, Message):
            return _message(field.target, item, depth + 1)
    elif isinstance(item, bool):
        if field.type == "bool":
            return item
    elif isinstance(item, int | float):
        return _number(field, item)
    elif item is None:
        return _ABSENT
    names = {dict: "object", bool: "boolean", list: "array"}
    raise Unfit(f"Not expecting a JSON {names[type(item)]} for field '{field.name}'")


def _text(field: Field, text: str) -> object:
    if field.type == "bytes":
        return _bytes(field, text)
    if isinstance(field.target, Enum):
        if text in field.target.numbers:
            return text
        if field.required:
            raise Unfit(f"Failed to find enum for '{text}'")
        return _ABSENT
    if field.type not in ("double", "bool", *INTEGERS):
        raise Unfit(f"Not expecting a JSON string for field '{field.name}'")
    try:
        value = parse(text.encode())
        if isinstance(value, bool) != (field.type == "bool") or not isinstance(value, int | float):
            raise NoJson("Unexpected JSON type parsed")
    except NoJson as error:
        kind = "boolean" if field.type == "bool" else "number"
        raise Unfit(f"Failed to parse '{text}' as a JSON {kind} for field '{field.name}': {error}") from None
    return value if isinstance(value, bool) else _number(field, value)


def _number(field: Field, value: float) -> float:
    if field.type == "double" and isinstance(value, float):
        return value
    if field.type not in ("double", *INTEGERS):
        raise Unfit(f"Not expecting a JSON number for field '{field.name}'")
    lowest, highest = INTEGERS.get(field.type, (-MAX_DOUBLE, MAX_DOUBLE))
    if not lowest <= value <= highest:
        raise Unfit(f"Number {value} is out of range for field '{field.name}', which is of type {field.type}")
    return float(value) if field.type == "double" else int(value)


def _bytes(field: Field, text: str) -> bytes:
    """Decode base64 like Mesos, ignoring spaces and everything after the first `=`."""
    digits = re.sub(r"[ \t-\r]", "", text.partition("=")[0])
    if bad := re.search(r"[^A-Za-z0-9+/]", digits):
        raise Unfit(f"Failed to base64 decode bytes field '{field.name}': Invalid character '{bad[0]}'")
    left = len(digits) % 4
    whole: bytes = msgspec.convert(digits + "A" * (-len(digits) % 4), bytes)
    return whole[: len(whole) - (4 - left)] if left else whole


def _missing(message: Message, value: dict[str, Any], prefix: str) -> Iterator[str]:
    """Yield the paths of missing required fields in Mesos' order: outer fields first."""
    yield from (prefix + name for name, field in message.by_name.items() if field.required and name not in value)
    for _, field in sorted(message.by_number.items()):
        if field.name in value and isinstance(field.target, Message):
            item = value[field.name]
            path = prefix + field.name
            if field.is_map:
                for index, element in enumerate(item.values()):
                    yield from _missing(field.target, element, f"{path}[{index}].value.")
            elif field.repeated:
                for index, element in enumerate(item):
                    yield from _missing(field.target, element, f"{path}[{index}].")
            else:
                yield from _missing(field.target, item, f"{path}.")
