"""Fills the `{{ var.NAME }}` of a parsed job file with the values of `apply --var`. Pure.

The file is parsed first, so no value can add a key. A value stays text: the cluster's placeholders in it are escaped,
and it gets into a shell's line only if the shell would read it as one plain word.
"""

import math
import re
import shlex
from collections.abc import Callable, Mapping
from typing import Any

from mesos_actor.features.job_client.shell.admitting.configuration import literal_words, start_of_script
from mesos_actor.features.jobs.specs.placeholders import PLACEHOLDER
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.resources.text import shown

_VARIABLE = re.compile(r"\{\{ *var\.([\w-]+) *(?:\| *(\w+) *)?\}\}")
_NUMBER_TYPES: dict[str, Callable[[str], float]] = {"int": int, "float": float}

type Escape = Callable[[str], str]


class FileVariables:
    """The values for the variables of one or more job files. It remembers which of them the files have used."""

    def __init__(self, values: Mapping[str, str]) -> None:
        self._values = values
        self._used: set[str] = set()
        self._has_items = False

    def fill(self, written: Any) -> Any:
        """Return a parsed file with its variables replaced. Raises InvalidInput, which begins with the key."""
        self._has_items = _has_items(written)
        return self._fill(written, "", str)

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
        if escape is _as_literal:  # the name of an environment variable is no key of a job file
            return self._fill(value, where, escape)
        if key == "command" and isinstance(value, list):
            script = start_of_script(value)
            escapes = [_as_shell_word if place == script else _as_literal for place in range(len(value))]
            return [self._fill(word, where, how) for word, how in zip(value, escapes, strict=True)]
        return self._fill(value, where, _ESCAPES.get(key, str))

    def _value(self, name: str) -> str:
        if name not in self._values:
            raise InvalidInput(f"var.{name} has no value; add: --var {name}=VALUE")
        self._used.add(name)
        return self._values[name]

    def _text(self, found: re.Match[str], escape: Escape) -> str:
        if found[2]:
            raise InvalidInput(f"{found[0]}: the only filters are int and float, and only for a key's whole value")
        value = self._value(found[1])
        if self._has_items and (placeholder := PLACEHOLDER.search(value)):  # these have no escape
            raise InvalidInput(f"--var {found[1]}: a group with `each` would put its item in place of {placeholder[0]}")
        return escape(value)

    def _number(self, found: re.Match[str]) -> float:
        text = self._value(found[1])
        problem = InvalidInput(f"--var {found[1]}: {shown(text)} is no {found[2]}")
        try:
            number = _NUMBER_TYPES[found[2]](text)
        except ValueError:
            raise problem from None
        if isinstance(number, float) and not math.isfinite(number):
            raise problem
        return number


def _has_items(written: Any) -> bool:
    if not (isinstance(written, dict) and isinstance(written.get("task"), list)):
        return False
    return any(isinstance(table, dict) and "each" in table for table in (*written["task"], written.get("defaults")))


def _as_literal(value: str) -> str:
    return literal_words([value])[0]


def _as_shell_word(value: str) -> str:
    if value and shlex.quote(value) != value:
        raise InvalidInput(
            f'the shell would not read {shown(value)} as one plain word; put the variable into `env`, and write "$NAME"'
        )
    return value


def _as_template_text(value: str) -> str:
    return value.replace("{", '{{ "{" }}')


_ESCAPES: dict[str, Escape] = {
    "shell": _as_shell_word,
    "command": _as_shell_word,
    "env": _as_literal,
    "text": _as_template_text,
}
