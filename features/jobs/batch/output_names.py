"""Expands a batch's patterns for the names of output files, such as `out/%a.txt`.

The placeholders follow Slurm: %a is the instance's index, %4a the index zero-padded to four digits, %A and %j the
framework id, %x the group name. In addition, %t is the task id, which differs for each attempt. %% is a percent sign.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Literal

from ....protocol.messages.values import OutputFile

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
    if ".." in split_pattern(pattern)[1].split("/"):
        return f"{pattern!r} has '..' after a placeholder; write the path without it"
    if instances > 1 and is_shared(pattern, OF_EACH):
        return f"{pattern!r}: {instances} instances would write to one file; put %a, their index, into its name"
    return None


def is_shared(pattern: str, differing: frozenset[str]) -> bool:
    """Whether tasks that differ only in the placeholders `differing` would overwrite each other's output."""
    return pattern != DISCARD and differing.isdisjoint(letter for _, letter in _PART.findall(pattern))


def file_name(pattern: str, values: Mapping[str, str]) -> str:
    """The file name for one task. `values` maps each of LETTERS to its value."""
    return _PART.sub(lambda part: "%" if part[2] == "%" else values[LETTERS[part[2]]].zfill(int(part[1] or 0)), pattern)


def split_pattern(pattern: str) -> tuple[str, str]:
    """Return the deepest directory that all files of an absolute pattern are in, and the pattern below it."""
    first = next((part.start() for part in _PART.finditer(pattern) if part[2] != "%"), len(pattern))
    directory = pattern[:first].rpartition("/")[0]
    return directory.replace("%%", "%") or "/", pattern[len(directory) :].lstrip("/")


def output_files(stdout: str, stderr: str, marker: str, values: Mapping[str, str]) -> tuple[OutputFile, ...]:
    """Return the files of one task for a group's two patterns. `values` are as for `file_name`."""
    streams: dict[str, list[Literal["stdout", "stderr"]]] = {stdout: ["stdout"]}
    streams.setdefault(stderr, []).append("stderr")
    files = []
    for pattern, some in streams.items():
        if pattern not in ("", DISCARD):
            directory, below = split_pattern(pattern)
            name = "/".join(part for part in file_name(below, values).split("/") if part not in ("", "."))
            files.append(OutputFile(tuple(some), directory, name, marker, f"{values['task']}.{some[0]}"))
    return tuple(files)
