"""The schema of Apache Mesos' messages, parsed lazily from text.

The text has 50 kB; a process that serves one API needs about a tenth of it.
"""

from __future__ import annotations

import re
from functools import cache, cached_property

import msgspec

INTEGERS = {
    "int32": (-(1 << 31), (1 << 31) - 1),
    "uint32": (0, (1 << 32) - 1),
    "int64": (-(1 << 63), (1 << 63) - 1),
    "uint64": (0, (1 << 63) - 1),
}
"""The smallest and largest value of each integer type. uint64 is limited to the signed range, as our messages are."""
SCALARS = frozenset({"bool", "bytes", "double", "string", *INTEGERS})


class Enum(msgspec.Struct, frozen=True, eq=False, dict=True):
    """An enum type. `numbers` maps names to wire values."""

    name: str
    numbers: dict[str, int]

    @cached_property
    def names(self) -> dict[int, str]:
        return {number: name for name, number in self.numbers.items()}


class Field(msgspec.Struct, frozen=True, eq=False, dict=True):
    """One field; `type` is a scalar's name, or that of a message or enum, or `{<key>,<value>}` for a map."""

    name: str
    number: int
    type: str
    required: bool
    repeated: bool
    default: bool | float | str | None

    @cached_property
    def target(self) -> Message | Enum | None:
        """The field's message or enum type; None for scalars and maps."""
        return None if self.type in SCALARS or self.is_map else definition(self.type)

    @cached_property
    def is_map(self) -> bool:
        return self.type[0] == "{"

    @cached_property
    def entry(self) -> Message:
        """The entry type of a map field: a message with the fields `key` and `value`."""
        key, value = self.type[1:-1].split(",")
        return Message("", (Field("key", 1, key, False, False, None), Field("value", 2, value, False, False, None)))


class Message(msgspec.Struct, frozen=True, eq=False, dict=True):
    """A message type. `fields` are in .proto order, which is also their order in JSON."""

    name: str
    fields: tuple[Field, ...]

    @cached_property
    def by_name(self) -> dict[str, Field]:
        return {field.name: field for field in self.fields}

    @cached_property
    def by_number(self) -> dict[int, Field]:
        return {field.number: field for field in self.fields}

    @cached_property
    def numbers(self) -> dict[str, int]:
        return {field.name: field.number for field in self.fields}

    @cached_property
    def required(self) -> tuple[Field, ...]:
        return tuple(field for field in self.fields if field.required)

    @cached_property
    def holding(self) -> tuple[Field, ...]:
        """The fields that hold messages, by their numbers."""
        fields = [self.by_number[number] for number in sorted(self.by_number)]
        return tuple(field for field in fields if field.is_map or isinstance(field.target, Message))


def message(name: str) -> Message:
    """The message called `name`, as in "scheduler.Call" or "TaskInfo".

    Raises KeyError where the APIs have none of that name.
    """
    found = definition(name)
    if not isinstance(found, Message):
        raise KeyError(name)
    return found


@cache
def definition(name: str) -> Message | Enum:
    """The message or enum called `name`. Raises KeyError where there is none."""
    words = _paragraphs()[name].split()
    if words[0][0] == "=":
        return Enum(name, {word.partition(":")[0]: int(word.partition(":")[2]) for word in words[1:]})
    return Message(name, tuple(map(_field, words[1:])))


def _field(word: str) -> Field:
    match = re.fullmatch(r"(\d+)([?!*])(\w+):([^=]+)(?:=(.*))?", word)
    assert match is not None, word
    number, sign, name, kind, default = match.groups()
    return Field(name, int(number), kind, sign == "!", sign == "*", default and _default(kind, default))


def _default(kind: str, text: str) -> bool | float | str:
    if kind == "bool":
        return text == "true"
    if kind == "double":
        return float(text)
    return int(text) if kind in INTEGERS else text


@cache
def _paragraphs() -> dict[str, str]:
    # Imported lazily: most agents never decode a Mesos message.
    from . import schema_calls, schema_types

    return {
        text.partition(" ")[0].lstrip("="): text
        for module in (schema_types, schema_calls)
        for text in re.split(r"\n(?! )", module.TEXT.rstrip())
    }
