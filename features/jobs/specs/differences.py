"""Compares two definitions of a job in the terms of its file, for plans and histories. Pure.

A stored definition has the contents of files and the names of hidden secrets. A difference names what the user wrote
instead, such as `uris[server.sh]` or `env_file`, and has a digest for its value.
"""

import hashlib
import json
import re
from collections.abc import Iterable, Iterator, Mapping
from typing import Any
lazy import difflib

from mesos_actor.protocol.passed_variables import is_passed

MAX_VALUE_CHARS = 200
"""The most characters of a value, or of a line of a text, in a plan."""
MAX_DIFF_LINES = 20
"""The most changed lines of one text in a plan."""
_DIGEST = "sha256:"
_TABLE_LISTS = ("task", "service", "sidecar", "init", "template", "volume")
_DERIVED_KEYS = ("requires_volumes", "hidden_env")

type Difference = tuple[str, Any, Any]
"""A key, its old value and its new value. None stands for a key that is not set."""


def differences(old: Mapping[str, Any], new: Mapping[str, Any]) -> list[Difference]:
    """Return the keys in which two stored definitions differ, given as built-in types."""
    before = dict(_flatten_table("", old))
    after = dict(_flatten_table("", new))
    return [(key, before.get(key), after.get(key)) for key in before | after if before.get(key) != after.get(key)]


def top_keys(changes: Iterable[Difference]) -> list[str]:
    """Return the keys at the top of the file under which something has changed."""
    return list(dict.fromkeys(re.sub(r"^(\w+(?:\[.*?\])?).*", r"\1", key) for key, _, _ in changes))


def difference_lines(changes: Iterable[Difference]) -> Iterator[str]:
    """Yield the indented lines that show the differences to a person."""
    for key, old, new in changes:
        texts = [value for value in (old, new) if isinstance(value, str)]
        if any(text.startswith(_DIGEST) for text in texts):
            yield f"  {key}: {_verb(old, new)}"
        elif any("\n" in text for text in texts):
            yield f"  {key}: {_verb(old, new)}"
            yield from _changed_lines(str(old or ""), str(new or ""))
        else:
            yield f"  {key}: {_shown(old)} -> {_shown(new)}"


def _verb(old: object, new: object) -> str:
    if old is None:
        return "added"
    return "removed" if new is None else "changed"


def _shown(value: object) -> str:
    return "(not set)" if value is None else _cut(json.dumps(value, ensure_ascii=False))


def _cut(text: str) -> str:
    return text if len(text) <= MAX_VALUE_CHARS else f"{text[:MAX_VALUE_CHARS]}..."


def _changed_lines(old: str, new: str) -> Iterator[str]:
    _, _, *lines = [*difflib.unified_diff(old.split("\n"), new.split("\n"), n=0, lineterm=""), "@@", "@@"]
    changed = [line for line in lines if not line.startswith("@@")]
    yield from (f"    {_cut(line)}" for line in changed[:MAX_DIFF_LINES])
    if len(changed) > MAX_DIFF_LINES:
        yield f"    and {len(changed) - MAX_DIFF_LINES:,} more lines"


def _digest(value: object) -> str:
    return _DIGEST + hashlib.sha256(json.dumps(value, sort_keys=True).encode()).hexdigest()[:16]


def _flatten_table(prefix: str, table: Mapping[str, Any]) -> Iterator[tuple[str, Any]]:
    """Yield the keys of a job, or of one of its groups, sidecars or templates."""
    for key, value in table.items():
        if key in _DERIVED_KEYS:
            continue
        if key in ("files", "item_files"):
            for file in value.values() if isinstance(value, dict) else value:
                yield _file_entry(prefix, file)
        elif key == "secrets":
            yield from _flatten(f"{prefix}secrets", [name for name in value if not is_passed(name)])
            if hidden := list(filter(is_passed, value)):
                yield f"{prefix}env_file", _digest(hidden)
        elif key in _TABLE_LISTS and isinstance(value, list | tuple):
            for number, inner in enumerate(value):
                name = inner.get("name") or inner.get("path") or number
                yield from _flatten_table(f"{prefix}{key}[{name}].", inner)
        else:
            yield from _flatten(prefix + key, value)


def _file_entry(prefix: str, file: Mapping[str, Any]) -> tuple[str, str]:
    name = ", ".join(file.get("sources") or [file["name"]])
    delivered = {key: value for key, value in file.items() if value and key != "sources"}
    return f"{prefix}uris[{name}]", _digest(delivered)


def _flatten(key: str, value: Any) -> Iterator[tuple[str, Any]]:
    if isinstance(value, dict):
        for name, inner in value.items():
            yield from _flatten(f"{key}.{name}", inner)
    elif not isinstance(value, list | tuple):
        yield key, value
    elif value:
        yield key, json.loads(json.dumps(value))  # a tuple equals the list that comes from a scheduler
