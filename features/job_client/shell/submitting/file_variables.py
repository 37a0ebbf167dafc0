"""Fills the `{{ var.NAME }}` of a parsed job file with the values of `--var`. Pure.

The file is parsed first, so no value can add a key. A value stays text: whatever its key would read as syntax is
escaped, and where there is no escape, the value is refused.
"""

import math
import re
import shlex
from collections.abc import Callable, Mapping
from functools import lru_cache
from typing import Any

from mesos_actor.features.job_client.shell.admitting.configuration import literal_words, start_of_script
from mesos_actor.features.jobs.specs.fields import MAX_EXPANDED_BYTES
from mesos_actor.features.jobs.specs.placeholders import COLUMN, PLACEHOLDER, mark_unquoted
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.resources.text import shown

_VARIABLE = re.compile(r"\{\{ *var\.([\w-]+) *(?:\| *(\w+) *)?\}\}")
_NUMBER_TYPES: dict[str, Callable[[str], float]] = {"int": int, "float": float}

type Escape = Callable[[str, re.Match[str]], str]
"""Returns what a value becomes in place of a variable, or raises InvalidInput."""


class FileVariables:
    """The values for the variables of one or more job files. It remembers which of them the files have used."""

    def __init__(self, values: Mapping[str, str]) -> None:
        self._values = values
        self._used: set[str] = set()
        self._sweep_keys: set[str] = set()
        self._added_chars = 0

    def fill(self, written: Any) -> Any:
        """Return a parsed file with its variables replaced. Raises InvalidInput, which begins with the key."""
        self._sweep_keys = _sweep_keys_of(written)
        self._added_chars = 0
        return self._fill(written, "", _as_text)

    def refuse_unused(self, where: str) -> None:
        """Raise InvalidInput if no file has used one of the values, whose name is then likely mistyped."""
        if unused := sorted(self._values.keys() - self._used):
            raise InvalidInput(f"--var {unused[0]}: {where} has no {{{{ var.{unused[0]} }}}}; correct its name")

    def _fill(self, value: Any, where: str, escape: Escape) -> Any:
        if isinstance(value, dict):
            return {key: self._fill_key(key, inner, where, escape) for key, inner in value.items()}
        if isinstance(value, list):
            return [self._fill(item, f"{where}[{number}]", escape) for number, item in enumerate(value)]
        if not isinstance(value, str):
            return value

        try:
            whole = _VARIABLE.fullmatch(value)
            if whole and whole[2] in _NUMBER_TYPES:
                return self._number(whole)
            return _VARIABLE.sub(lambda found: self._text(found, escape), value)
        except InvalidInput as error:
            raise InvalidInput(f"{where}: {error}") from None

    def _fill_key(self, key: str, value: Any, table: str, escape: Escape) -> Any:
        where = f"{table}.{key}" if table else key
        if escape in (_as_literal, _as_data):  # the user has named these keys, so `shell` means nothing special
            return self._fill(value, where, escape)
        if key == "command" and isinstance(value, list):
            script = start_of_script(value)
            escapes = [_as_shell_word if place == script else _as_literal for place in range(len(value))]
            return [self._fill(word, where, how) for word, how in zip(value, escapes, strict=True)]
        return self._fill(value, where, _ESCAPES.get(key, _as_text))

    def _value(self, name: str) -> str:
        if name not in self._values:
            raise InvalidInput(f"var.{name} has no value; add: --var {name}=VALUE")
        self._used.add(name)
        return self._values[name]

    def _counted(self, text: str) -> str:
        """A long value in many places multiplies the file, so each use counts before the result is built."""
        self._added_chars += len(text)
        if self._added_chars > MAX_EXPANDED_BYTES:
            raise InvalidInput(
                f"the values of --var add more than {MAX_EXPANDED_BYTES >> 20} MiB to the file; send long ones as files"
            )
        return text

    def _text(self, found: re.Match[str], escape: Escape) -> str:
        if found[2]:
            raise InvalidInput(f"{found[0]}: the only filters are int and float, and only for a key's whole value")
        value = self._value(found[1])
        if escape is not _as_data:
            self._refuse_placeholders(found[1], value)
        return self._counted(escape(value, found))

    def _refuse_placeholders(self, name: str, value: str) -> None:
        """The placeholders of a sweep have no escape."""
        if self._sweep_keys and (found := PLACEHOLDER.search(value)):
            raise InvalidInput(f"--var {name}: a group with `each` would put its item in place of {found[0]}")
        if "table" in self._sweep_keys and (found := COLUMN.search(value)):
            raise InvalidInput(f"--var {name}: a group with `table` would take {shown(found[0])} for a column")

    def _number(self, found: re.Match[str]) -> float:
        text = self._counted(self._value(found[1]))
        problem = InvalidInput(f"--var {found[1]}: {shown(text)} is no {found[2]}")
        try:
            number = _NUMBER_TYPES[found[2]](text)
        except ValueError:
            raise problem from None
        if isinstance(number, float) and not math.isfinite(number):
            raise problem
        return number


def _sweep_keys_of(written: Any) -> set[str]:
    """Return those of `each` and `table` that a group of the file has."""
    if not (isinstance(written, dict) and isinstance(written.get("task"), list)):
        return set()
    groups = [group for group in (*written["task"], written.get("defaults")) if isinstance(group, dict)]
    return {key for key in ("each", "table") if any(key in group for group in groups)}


def _as_text(value: str, _found: re.Match[str]) -> str:
    return value


def _as_data(value: str, _found: re.Match[str]) -> str:
    """For the keys in which nothing is replaced later."""
    return value


def _as_literal(value: str, _found: re.Match[str]) -> str:
    return literal_words([value])[0]


def _as_shell_word(value: str, found: re.Match[str]) -> str:
    if not value:  # without quotes, the next word would take its place
        return "''" if _unquoted_places(found.string)[found.start()] else ""
    if shlex.quote(value) != value:
        raise InvalidInput(
            f'the shell would not read {shown(value)} as one plain word; put the variable into `env`, and write "$NAME"'
        )
    return value


@lru_cache(maxsize=1)
def _unquoted_places(line: str) -> list[bool]:
    return mark_unquoted(_VARIABLE.sub(lambda found: "x" * len(found[0]), line))


def _as_template_text(value: str, _found: re.Match[str]) -> str:
    return value.replace("{", '{{ "{" }}')


def _as_file_name(value: str, found: re.Match[str]) -> str:
    if placeholder := PLACEHOLDER.search(value):
        raise InvalidInput(f"--var {found[1]}: in the name of an output file, {placeholder[0]} stands for an item")
    return value.replace("%", "%%")


def _as_output_file(value: str, found: re.Match[str]) -> str:
    is_in_target = found.string.find("=", 0, found.start()) >= 0
    if "=" in value and not is_in_target:
        raise InvalidInput(
            f"--var {found[1]}: the = of {shown(value)} would divide PATH=TARGET; let the task write a fixed name, and "
            f"put the variable into the target: result={found[0]}"
        )
    return _as_file_name(value, found)


def _as_part(separator: str) -> Escape:
    """Return the escape for a key whose entries have several parts. A value may be one part, or the whole entry."""

    def check(value: str, found: re.Match[str]) -> str:
        if separator in value and found[0] != found.string:
            raise InvalidInput(f"--var {found[1]}: the {separator} of {shown(value)} would divide the entry; avoid it")
        return value

    return check


_ESCAPES: dict[str, Escape] = {
    "shell": _as_shell_word,
    "command": _as_shell_word,
    "env": _as_literal,
    "text": _as_template_text,
    "stdout": _as_file_name,
    "stderr": _as_file_name,
    "output_files": _as_output_file,
    "uris": _as_part("#"),
    **dict.fromkeys(("volumes", "mounts", "group_volumes"), _as_part(":")),
    **dict.fromkeys(("each", "table", "labels", "secret_env", "headers"), _as_data),
}
