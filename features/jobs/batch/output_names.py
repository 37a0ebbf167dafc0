"""Expands a batch's patterns for the names of output files, such as `out/%a.txt`.

The placeholders follow Slurm: %a is the instance's index, %4a the index zero-padded to four digits, %A and %j the
framework id, %x the group name. In addition, %t is the task id, which differs for each attempt. %% is a percent sign.
"""

from __future__ import annotations

import re
from collections.abc import Mapping

LETTERS = {"a": "index", "A": "framework", "j": "framework", "t": "task", "x": "group"}
OF_EACH = frozenset("at")
"""The placeholders that differ for each instance."""
OF_EACH_GROUP = frozenset("xt")
"""The placeholders that differ for each group."""
DISCARD = "/dev/null"
"""The only file that tasks may share."""

_PART = re.compile(r"%(\d{0,2})(.?)", re.DOTALL)
"""A width, and a letter."""


def pattern_error(pattern: str, instances: int) -> str | None:
    """Why `pattern` is invalid for this number of instances, or None."""
    parts = _PART.findall(pattern)
    for width, letter in parts:
        if (letter != "%" and letter not in LETTERS) or (width and letter != "a"):
            known = ", ".join(f"%{known}" for known in LETTERS)
            return f"{pattern!r}: there is no '%{width}{letter}'; write {known}, %4a, or %% for a percent sign"
    if pattern.endswith("/") or "\0" in pattern:
        return f"{pattern!r} names no file"
    if instances > 1 and is_shared(pattern, OF_EACH):
        return f"{pattern!r}: {instances} instances would write to one file; put %a, their index, into its name"
    return None


def is_shared(pattern: str, differing: frozenset[str]) -> bool:
    """Whether tasks that differ only in the placeholders `differing` would overwrite each other's output."""
    return pattern != DISCARD and differing.isdisjoint(letter for _, letter in _PART.findall(pattern))


def file_name(pattern: str, values: Mapping[str, str]) -> str:
    """The file name for one task. `values` maps each of LETTERS to its value."""
    return _PART.sub(lambda part: "%" if part[2] == "%" else values[LETTERS[part[2]]].zfill(int(part[1] or 0)), pattern)
