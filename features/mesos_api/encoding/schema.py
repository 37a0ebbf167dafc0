"""The schema of Apache Mesos' messages: typed views of the descriptors of the `protobuf` library, made on first use."""

from __future__ import annotations

from functools import cache, cached_property
from typing import Any

import msgspec
from google.protobuf import descriptor_pool

from .descriptor import SERIALISED

INTEGERS = {
    "int32": (-(1 << 31), (1 << 31) - 1),
    "uint32": (0, (1 << 32) - 1),
    "int64": (-(1 << 63), (1 << 63) - 1),
    "uint64": (0, (1 << 63) - 1),
}
"""The smallest and largest value of each integer type. uint64 is limited to the signed range, as our messages are."""
_TYPES = {1: "double", 3: "int64", 4: "uint64", 5: "int32", 8: "bool", 9: "string", 12: "bytes", 13: "uint32"}
"""The scalar types that Mesos uses, by their numbers in descriptor.proto."""

POOL: Any = descriptor_pool.DescriptorPool()
"""Separate from the default pool, in which a Mesos client in this process may have the same names."""
POOL.AddSerializedFile(SERIALISED)


class Enum(msgspec.Struct, frozen=True, eq=False):
    """An enum type. `numbers` maps names to wire values."""

    numbers: dict[str, int]
    names: dict[int, str]


class Field(msgspec.Struct, frozen=True, eq=False, dict=True):
    """One field; `type` is the name of a scalar type, message or enum. Of a map, these describe the values."""

    name: str
    number: int
    type: str
    required: bool
    repeated: bool
    is_map: bool
    default: bool | float | str | None

    @cached_property
    def target(self) -> Message | Enum | None:
        """The field's message or enum type; None for scalars."""
        return None if self.type in _TYPES.values() else definition(self.type)


class Message(msgspec.Struct, frozen=True, eq=False):
    """A message type. `by_name` has the fields in .proto order, which is also their order in JSON."""

    name: str
    by_name: dict[str, Field]
    by_number: dict[int, Field]


def message(name: str) -> Message:
    """Return the message called `name`, as in "scheduler.Call" or "TaskInfo". Raises KeyError if there is none."""
    found = definition(name)
    if not isinstance(found, Message):
        raise KeyError(name)
    return found


@cache
def definition(name: str) -> Message | Enum:
    """Return the message or enum called `name`. Raises KeyError if there is none."""
    try:
        fields = list(map(_field, POOL.FindMessageTypeByName(name).fields))
    except KeyError:
        values = POOL.FindEnumTypeByName(name).values
        return Enum({one.name: one.number for one in values}, {one.number: one.name for one in values})
    return Message(name, {one.name: one for one in fields}, {one.number: one for one in fields})


def _field(field: Any) -> Field:
    is_map = field.message_type is not None and field.message_type.GetOptions().map_entry
    value = field.message_type.fields_by_name["value"] if is_map else field
    target = value.message_type or value.enum_type
    default = field.default_value if field.has_default_value else None
    if default is not None and target is not None:
        default = target.values_by_number[default].name
    kind = _TYPES[value.type] if target is None else target.full_name
    return Field(field.name, field.number, kind, field.is_required, field.is_repeated and not is_map, is_map, default)
