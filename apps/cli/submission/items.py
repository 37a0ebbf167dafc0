"""Parses the items that `run` and `submit` iterate over: words after `:::`, input lines, or a list of commands."""

from __future__ import annotations

import os
import re
from collections.abc import Sequence

from ....protocol.errors import InvalidInput

ITEMS = ":::"
"""Each word after this separator is an item, as in GNU parallel."""

_SETTING = re.compile(
    r"""\{\s*("|\}|$)  # JSON
    | \[{1,2}[\w.-]+\]{1,2}\s*(\#.*)?$  # [[task]]
    | [\w."'-]+\s+=  # name = "x"; a shell allows no blank there
    | [\w."'-]+=\s*([\[{] | ("[^"]*" | '[^']*' | [^\s"']*)\s*(\#.*)?$)  # name="x", and no command after it""",
    re.VERBOSE,
)
_CONTINUED = re.compile(r"(?<!\\)(\\\\)*\\$")


def split_items(words: Sequence[str]) -> tuple[Sequence[str], list[str] | None]:
    """Split into the command before `:::` and the items after it (None without `:::`). Raises InvalidInput if `:::`
    occurs twice."""
    if ITEMS not in words:
        return words, None
    place = list(words).index(ITEMS)
    items = list(words[place + 1 :])
    if ITEMS in items:
        raise InvalidInput(f"--each: {ITEMS} stands there twice; give one list, combined by the shell: {{a,b}}-{{1,2}}")
    return words[:place], items


def is_spec(raw: bytes) -> bool:
    """Guess from the first significant line whether a text is meant as TOML or JSON, even if it is malformed."""
    lines = (line.strip() for line in os.fsdecode(raw).splitlines())
    first = next((line for line in lines if line and not line.startswith("#")), "")
    return _SETTING.match(first) is not None


def item_lines(raw: bytes) -> list[str]:
    """The lines that are not blank."""
    return [line for line in _lines(raw) if line.strip()]


def command_lines(raw: bytes) -> list[str]:
    """Return one command per line, skipping comments and blank lines. A trailing backslash continues a line. Raises
    InvalidInput for a script, whose lines cannot run separately."""
    if raw.startswith(b"#!"):
        raise InvalidInput(
            'the list of commands begins with #!, as a script does; run that as one command: --shell -- "$(cat FILE)"'
        )
    commands: list[str] = []
    before = ""
    for line in _lines(raw):
        if not before and (not line.strip() or line.lstrip().startswith("#")):
            continue
        before += line
        if _CONTINUED.search(before):
            before = before[:-1]
        else:
            commands.append(before)
            before = ""
    return [*commands, before] if before.strip() else commands


def _lines(raw: bytes) -> list[str]:
    return os.fsdecode(raw).replace("\r\n", "\n").split("\n")
