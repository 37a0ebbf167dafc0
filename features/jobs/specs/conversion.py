"""Converts parsed TOML or JSON to a spec, and says in a user's words which key is unknown, missing or mistyped."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from contextlib import suppress
from types import NoneType, UnionType
from typing import Annotated, Any, Literal, TypeVar, Union, get_args, get_origin

import msgspec

from ....protocol.errors import InvalidInput
from ....protocol.resources.text import shown
from .fields import nearest

T = TypeVar("T", bound=msgspec.Struct)
_NOUNS = {
    str: "text",
    bytes: "text",
    int: "whole number",
    float: "number",
    bool: "boolean",
    list: "list",
    dict: "table",
}
_OTHERS_WORDS = {
    "replicas": "instances",
    "count": "instances",
    "timeout": "time_limit",
    "script": "shell",
    "environment": "env",
    "depends_on": "after",
}
"""What other schedulers call our keys."""
_COMMANDS = {"schedule": "cron apply", "task": "submit", "command": "service apply", "shell": "service apply"}
"""The first of these keys that is at the top of a file tells which command the file is for."""


def convert(data: Any, kind: type[T]) -> T:
    """Convert parsed TOML or JSON to `kind`. Raises InvalidInput, whose text begins with the key."""
    try:
        return msgspec.convert(data, kind)
    except msgspec.ValidationError as error:
        raise InvalidInput(next(_problems(data, kind, "", kind), str(error)).lstrip(".: ")) from None


def _alternatives(kind: Any) -> tuple[Any, ...]:
    members = get_args(kind) if get_origin(kind) in (Union, UnionType) else (kind,)
    return tuple(one for one in members if one is not NoneType)


def table_in(kind: Any) -> type[msgspec.Struct] | None:
    """Return the struct that a key of this type holds, alone or in a list."""
    first = get_args(kind)[0] if get_origin(kind) is tuple else _alternatives(kind)[0]
    return first if hasattr(first, "__struct_fields__") else None


def noun(kind: Any, plural: str = "") -> str:
    """Return what users call a type: `list of texts`."""
    origin = get_origin(kind)
    inner = get_args(kind)
    if origin in (Union, UnionType):
        return " or ".join(noun(one, plural) for one in _alternatives(kind) if not (one is int and float in inner))
    if origin in (tuple, list):
        return f"list of {noun(inner[0], 's')}"
    if origin is dict and inner[1] is not Any:
        return f"table of {noun(inner[1], 's')}"
    if origin is Literal:
        return json.dumps(inner[0])
    return (str(kind.__metadata__[0].title) if origin is Annotated else _NOUNS.get(kind, "table")) + plural


def _problems(value: Any, kind: Any, where: str, top: Any) -> Iterator[str]:
    """Yield what keeps `value`, which is at the key `where` in a file of type `top`, from being a `kind`."""
    with suppress(msgspec.ValidationError):
        msgspec.convert(value, kind)
        return
    shapes = (tuple, list) if isinstance(value, list) else (type(value),)
    first = next((one for one in _alternatives(kind) if get_origin(one) in shapes), _alternatives(kind)[0])
    if get_origin(first) in (tuple, list) and isinstance(value, list):
        for index, item in enumerate(value):
            yield from _problems(item, get_args(first)[0], f"{where}[{index}]", top)
    elif get_origin(first) is dict and isinstance(value, dict):
        for key, item in value.items():
            yield from _problems(item, get_args(first)[1], f"{where}.{key}", top)
    elif hasattr(first, "__struct_fields__") and isinstance(value, dict):
        fields = {field.name: field for field in msgspec.structs.fields(first)}
        for key in (key for key in value if key not in fields):
            yield f"{where}.{key}: unknown key{_home(str(key), value, first, top)}"
        for key, field in fields.items():
            if key in value:
                yield from _problems(value[key], field.type, f"{where}.{key}", top)
            elif field.required:
                yield f"{where}.{key}: is missing; add it, as a {noun(field.type)}"
    else:
        given = shown(value) if isinstance(value, str | int | float) else f"a {_NOUNS.get(type(value), 'value')}"
        given = given.lower() if isinstance(value, bool) else given
        yield f"{where}: needs a {noun(kind)}, not {given}; {_remedy(value, first, where.rpartition('.')[2])}"


def _home(key: str, table: dict[str, Any], kind: Any, top: Any) -> str:
    """Return the advice for a key that `table`, of type `kind`, cannot have."""
    fields = {field.name: field.type for field in msgspec.structs.fields(kind)}
    sign = next((sign for sign in _COMMANDS if sign in table), "")
    if kind is top and sign and sign not in fields:
        return f"; a file with `{sign}` at its top is for: mesos-actor {_COMMANDS[sign]}"
    for name, header in (("task", "below [[task]]"), ("container", "in the table `container`")):
        if key in getattr(table_in(fields.get(name)), "__struct_fields__", ()):
            return f"; it belongs {header}"
    if key in top.__struct_fields__ or key == "schedule":
        return "; it belongs at the top of the file, before the first [table]"
    word = _OTHERS_WORDS[key] if _OTHERS_WORDS.get(key) in fields else key
    return nearest(word, list(fields)) or "; docs/reference/job-files.md lists all keys"


def _remedy(value: Any, kind: Any, key: str) -> str:
    is_list = get_origin(kind) in (tuple, list)
    if is_list and isinstance(value, str) and key == "command":
        as_list = f", or command = {_toml(value.split())}" if re.fullmatch(r"[\w ./=:-]+", value) else ""
        return f"write shell = {_toml(value)} for a line that /bin/sh runs{as_list}"
    if is_list and noun(kind).endswith("tables"):
        return f"begin each with a header in double brackets, like [[{key}]]"
    if is_list and isinstance(value, str):
        return f"write {key} = {_toml([value])}"
    if (
        kind in (int, bool)
        and isinstance(value, str)
        and re.fullmatch(r"-?\d+" if kind is int else "true|false", value)
    ):
        return "leave out the quotes"
    if value is not None and not isinstance(value, str | list | dict) and (kind is str or hasattr(value, "isoformat")):
        return "put it in quotes"
    return "write true or false" if kind is bool else "docs/reference/job-files.md has an example"


def _toml(value: str | list[str]) -> str:
    text = json.dumps(value, ensure_ascii=False)
    return text if len(text) <= 80 else f"{text[:60]}…"
