"""Parses the TOML that users write, within bounds, and explains the characters that word processors put into it."""

import re
import tomllib
import unicodedata
from typing import Any

from mesos_actor.protocol.input_limits import MAX_NESTING

_KEY_PART = r"""(?:[A-Za-z0-9_-]++|"(?:[^"\\\n]|\\.)*+"|'[^'\n]*+')"""
_DEEP_KEY = re.compile(rf"^[ \t\[]*+(?:{_KEY_PART}[ \t]*+\.[ \t]*+){{{MAX_NESTING}}}", re.MULTILINE)


def parse_toml(text: str) -> dict[str, Any]:
    """Return the text's table. Raises ValueError, which ends with the place as tomllib writes it."""
    # tomllib needs memory by the square of the number of a key's parts.
    if deep := _DEEP_KEY.search(text):
        line = text.count("\n", 0, deep.start()) + 1
        raise ValueError(f"a key is nested more than {MAX_NESTING} levels deep (at line {line}, column 1)")
    try:
        return tomllib.loads(text)
    except RecursionError:
        raise ValueError(f"a value is nested more than {MAX_NESTING} levels deep") from None


def explain_lookalike(text: str, error: Exception) -> str:
    """Return advice if a parser of TOML or JSON has stopped at a character that only looks like a blank, a quote or a
    dash, or that cannot be seen; otherwise nothing."""
    position = getattr(error, "pos", None)
    if position is None:
        return ""

    character = text[position : position + 1]
    if character.isascii() or unicodedata.category(character) not in ("Zs", "Cf", "Pi", "Pf", "Pd", "Ps", "Sm"):
        return ""
    name = f"U+{ord(character):04X} {unicodedata.name(character)}"
    column = position - text.rfind("\n", 0, position)
    return f"column {column} has {name}; type a plain blank, quote or hyphen in its place, or delete it"
