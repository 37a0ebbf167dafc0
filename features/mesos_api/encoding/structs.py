"""A msgspec Struct for each Mesos message, created on first use.

Structs validate a message and order its fields in C, twenty times as fast as Python code on dicts.
"""

from __future__ import annotations

from functools import cache
from typing import Annotated, Any, Literal

import msgspec
from msgspec import UNSET, Meta, UnsetType

from .schema import INTEGERS, Enum, Field, definition

MAX_VALUES = 500_000
"""Limit on values in one body, which bounds memory and time. A launch of 10,000 tasks has 420,000."""
MAX_DEPTH = 100
"""Limit on nesting, as in the protobuf library. Real messages have about ten levels."""
MAX_ITEMS = 100_000
"""Limit on the items of one list that is read, such as reconciled tasks or declined offers."""
MAX_LIKE_THEMSELVES = 10
"""Limit on the nesting of a recursive type, such as ContainerID."""

_SCALARS: dict[str, Any] = {
    "bool": bool,
    "bytes": bytes,
    "double": float,
    "string": str,
    **{name: Annotated[int, Meta(ge=lowest, le=highest)] for name, (lowest, highest) in INTEGERS.items()},
}


def normal(kind: str, value: object, is_output: bool = False) -> dict[str, Any]:
    """Return `value` with its fields in .proto order and defaults filled in.

    Raises msgspec.ValidationError if it is not a valid `kind`.
    """
    return plain(msgspec.convert(value, struct(kind, is_output)))


def plain(message: msgspec.Struct) -> dict[str, Any]:
    """The struct as a dict of those fields that are set."""
    found: dict[str, Any] = msgspec.to_builtins(message, builtin_types=(bytes,))
    return found


@cache
def decoder(kind: str) -> msgspec.json.Decoder[msgspec.Struct]:
    """Return a strict JSON decoder for the message type `kind`."""
    return msgspec.json.Decoder(struct(kind, False))


@cache
def struct(name: str, is_output: bool, above: int = 0) -> type[msgspec.Struct]:
    """Return the class for message type `name` at recursion depth `above`. The lists of output have no limit.
    Raises KeyError for an unknown name."""
    message = definition(name)
    if isinstance(message, Enum):
        raise KeyError(name)
    fields = [
        _declared(field, name, is_output, above)
        for field in message.by_name.values()
        if field.type != name or above < MAX_LIKE_THEMSELVES
    ]
    # Refusing unknown fields reveals our own typos. Requests with unknown fields fall back to the lenient decoder.
    return msgspec.defstruct(name.replace(".", "_"), fields, kw_only=True, forbid_unknown_fields=True, gc=False)


def _declared(field: Field, inside: str, is_output: bool, above: int) -> tuple[str, Any] | tuple[str, Any, Any]:
    kind: Any = struct(inside, is_output, above + 1) if field.type == inside else _type(field, is_output)
    if field.is_map:
        kind = dict[str, kind]
    if field.repeated:
        kind = Annotated[list[kind], Meta(max_length=None if is_output else MAX_ITEMS)]
    if field.required:
        return field.name, kind
    return (field.name, kind, field.default) if field.default is not None else (field.name, kind | UnsetType, UNSET)


def _type(field: Field, is_output: bool) -> Any:
    if field.target is None:
        return _SCALARS[field.type]
    return Literal[tuple(field.target.numbers)] if isinstance(field.target, Enum) else struct(field.type, is_output)
