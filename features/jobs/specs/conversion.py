"""Converts parsed TOML or JSON to a spec, and says in a user's words which key is unknown, missing or mistyped."""

import json
import re
from collections.abc import Iterator
from contextlib import suppress
from functools import cache
from types import NoneType, UnionType
from typing import Annotated, Any, Literal, Union, get_args, get_origin

import msgspec

from mesos_actor.features.jobs.specs.fields import nearest
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.resources.text import shown

_NOUNS = {
    str: "text",
    bytes: "text",
    int: "whole number",
    float: "number",
    bool: "boolean",
    list: "list",
    dict: "table",
}
_SYNONYMS = {
    "replicas": "instances",
    "count": "instances",
    "timeout": "time_limit",
    "script": "shell",
    "environment": "env",
    "depends_on": "after",
}
"""What other schedulers call our keys."""
_KINDS = {"schedule": "cron job", "task": "batch", "command": "service", "shell": "service"}
"""The first of these keys that is at the top of a file tells what the file describes."""


def convert[T: msgspec.Struct](data: Any, kind: type[T]) -> T:
    """Convert parsed TOML or JSON to `kind`. Raises InvalidInput, whose text begins with the key."""
    try:
        return msgspec.convert(data, kind)
    except msgspec.ValidationError as error:
        problem = next(_problems(data, kind, where="", top=kind), str(error))
        raise InvalidInput(problem.lstrip(".: ")) from None


def _alternatives(kind: Any) -> tuple[Any, ...]:
    """Return the members of a union but None and UNSET; for any other type, itself."""
    members = (kind,)
    if get_origin(kind) in (Union, UnionType):
        members = get_args(kind)
    return tuple(member for member in members if member not in (NoneType, msgspec.UnsetType))


def _meant_alternative(value: Any, kind: Any) -> Any:
    """Return the member of a union that is a list or a table like `value`, or else the first."""
    alternatives = _alternatives(kind)
    for member in alternatives:
        origin = get_origin(member)
        if origin is type(value) or (origin is tuple and isinstance(value, list)):
            return member
    return alternatives[0]


def table_in(kind: Any) -> type[msgspec.Struct] | None:
    """Return the struct that a key of this type holds, alone or in a list."""
    first: type[msgspec.Struct]
    if get_origin(kind) is tuple:
        first = get_args(kind)[0]
    else:
        first = _alternatives(kind)[0]
    table: type[msgspec.Struct] = first
    return table if hasattr(table, "__struct_fields__") else None


def noun(kind: Any, plural: str = "") -> str:
    """Return what users call a type: `list of texts`."""
    origin = get_origin(kind)
    inner = get_args(kind)
    if origin in (Union, UnionType):
        # "number" includes "whole number".
        members = [member for member in _alternatives(kind) if not (member is int and float in inner)]
        return " or ".join(noun(member, plural) for member in members)
    if origin in (tuple, list):
        return f"list of {noun(inner[0], 's')}"
    if origin is dict and inner[1] is not Any:
        return f"table of {noun(inner[1], 's')}"
    if origin is Literal:
        values = " or ".join(map(json.dumps, inner))
        return values if len(inner) == 1 else f"choice{plural} of {values}"
    if origin is Annotated:
        return f"{kind.__metadata__[0].title}{plural}"
    return _NOUNS.get(kind, "table") + plural


def _problems(value: Any, kind: Any, where: str, top: Any) -> Iterator[str]:
    """Yield what keeps `value`, which is at the key `where` in a file of type `top`, from being a `kind`."""
    with suppress(msgspec.ValidationError):
        msgspec.convert(value, kind)
        return

    meant = _meant_alternative(value, kind)
    if get_origin(meant) in (tuple, list) and isinstance(value, list):
        for index, item in enumerate(value):
            yield from _problems(item, get_args(meant)[0], f"{where}[{index}]", top)
    elif get_origin(meant) is dict and isinstance(value, dict):
        for key, item in value.items():
            yield from _problems(item, get_args(meant)[1], f"{where}.{key}", top)
    elif hasattr(meant, "__struct_fields__") and isinstance(value, dict):
        yield from _table_problems(value, meant, where, top)
    else:
        key = where.rpartition(".")[2]
        yield f"{where}: needs a {noun(kind)}, not {_describe(value)}; {_remedy(value, meant, key)}"


@cache
def _fields_of(kind: Any) -> tuple[msgspec.structs.FieldInfo, ...]:
    """msgspec would evaluate all annotations again at each call."""
    return msgspec.structs.fields(kind)


def _table_problems(table: dict[str, Any], kind: Any, where: str, top: Any) -> Iterator[str]:
    # Unknown keys come first: a key that seems to be missing is often only misspelt.
    fields = {field.name: field for field in _fields_of(kind)}
    for key in table:
        if key not in fields:
            yield f"{where}.{key}: unknown key{_unknown_key_advice(str(key), table, kind, top)}"

    for key, field in fields.items():
        if key in table:
            yield from _problems(table[key], field.type, f"{where}.{key}", top)
        elif field.required:
            yield f"{where}.{key}: is missing; add it, as a {noun(field.type)}"


def _describe(value: Any) -> str:
    if isinstance(value, bool):
        return shown(value).lower()
    if isinstance(value, str | int | float):
        return shown(value)
    return f"a {_NOUNS.get(type(value), 'value')}"


def _unknown_key_advice(key: str, table: dict[str, Any], kind: Any, top: Any) -> str:
    """Return the advice for a key that `table`, of type `kind`, cannot have."""
    fields = {field.name: field.type for field in _fields_of(kind)}
    telltale = next((telltale for telltale in _KINDS if telltale in table), "")
    if kind is top and telltale and telltale not in fields:
        return f"; a file with `{telltale}` at its top is a {_KINDS[telltale]}; use: mesos-actor apply FILE"

    for name, header in (("task", "below [[task]]"), ("container", "in the table `container`")):
        if key in getattr(table_in(fields.get(name)), "__struct_fields__", ()):
            return f"; it belongs {header}"
    if key in top.__struct_fields__ or key == "schedule":
        return "; it belongs at the top of the file, before the first [table]"

    if _SYNONYMS.get(key) in fields:
        key = _SYNONYMS[key]
    return nearest(key, list(fields)) or "; docs/reference/job-files.md lists all keys"


def _remedy(value: Any, kind: Any, key: str) -> str:
    is_list = get_origin(kind) in (tuple, list)
    if is_list and isinstance(value, str) and key == "command":
        advice = f"write shell = {_toml(value)} for a line that /bin/sh runs"
        if re.fullmatch(r"[\w ./=:-]+", value):  # nothing in it needs a shell
            advice += f", or command = {_toml(value.split())}"
        return advice

    if is_list and noun(kind).endswith("tables"):
        return f"begin each with a header in double brackets, like [[{key}]]"
    if is_list and isinstance(value, str):
        return f"write {key} = {_toml([value])}"

    literals = {int: r"-?\d+", bool: "true|false"}
    if kind in (int, bool) and isinstance(value, str) and re.fullmatch(literals[kind], value):
        return "leave out the quotes"
    if value is not None and not isinstance(value, str | list | dict) and (kind is str or hasattr(value, "isoformat")):
        return "put it in quotes"
    if kind is bool:
        return "write true or false"
    return "docs/reference/job-files.md has an example"


def _toml(value: str | list[str]) -> str:
    text = json.dumps(value, ensure_ascii=False)
    if len(text) <= 80:
        return text
    return f"{text[:60]}…"
