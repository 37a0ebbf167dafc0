"""The schema of Apache Mesos' messages: typed views of the `protobuf` library's descriptors, and a msgspec Struct for
each message. Both are made on first use."""

from functools import cache, cached_property
from typing import Annotated, Any, Literal

import msgspec
from google.protobuf import descriptor_pool
from msgspec import UNSET, Meta, UnsetType

from mesos_actor.features.mesos_api.encoding.descriptor import SERIALISED

# -- descriptors -------------------------------------------------------------------------------------------------------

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
"""The pool of the descriptors of Mesos' messages. It is separate from the default pool, in which a Mesos client in this
process may have the same names.
"""
POOL.AddSerializedFile(SERIALISED)


class Enum(msgspec.Struct, frozen=True, eq=False):
    """The schema of a protobuf enum type. `numbers` maps names to wire values."""

    numbers: dict[str, int]
    names: dict[int, str]


class Field(msgspec.Struct, frozen=True, eq=False, dict=True):
    """The schema of one field of a protobuf message; `type` is the name of a scalar type, message or enum. Of a map,
    these describe the values.
    """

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
    """The schema of a protobuf message type. `by_name` has the fields in .proto order, which is also their order in
    JSON.
    """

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
        return Enum({value.name: value.number for value in values}, {value.number: value.name for value in values})
    return Message(name, {field.name: field for field in fields}, {field.number: field for field in fields})


def _field(field: Any) -> Field:
    is_map = bool(field.message_type) and field.message_type.GetOptions().map_entry
    value = field.message_type.fields_by_name["value"] if is_map else field
    target = value.message_type or value.enum_type
    default = field.default_value if field.has_default_value else None
    if default is not None and target is not None:
        default = target.values_by_number[default].name
    kind = _TYPES[value.type] if target is None else target.full_name

    if hasattr(field, "is_required"):
        is_required = field.is_required
        is_repeated = field.is_repeated
    else:  # older releases of protobuf have only the label, and the newest lack it
        is_required = field.label == field.LABEL_REQUIRED
        is_repeated = field.label == field.LABEL_REPEATED
    return Field(field.name, field.number, kind, is_required, is_repeated and not is_map, is_map, default)


# -- Structs -----------------------------------------------------------------------------------------------------------
# Structs validate a message and order its fields in C, twenty times as fast as Python code on dicts.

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
    return msgspec.json.Decoder(struct(kind, is_output=False))


@cache
def struct(name: str, is_output: bool, above: int = 0) -> type[msgspec.Struct]:
    """Return the class for message type `name` at recursion depth `above`. The lists of output have no limit.
    Raises KeyError for an unknown name."""
    fields = [
        _declared(field, name, is_output, above)
        for field in message(name).by_name.values()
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
