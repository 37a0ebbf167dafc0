"""Expands a batch's patterns for the names of output files, such as `out/%a.txt`.

The placeholders follow Slurm: %a is the instance's index, %4a the index zero-padded to four digits, %A and %j the
framework id, %x the group name. In addition, %t is the task id, which differs for each attempt. %% is a percent sign.
With `each`, GNU parallel's placeholders work too. A column of a `table` is `%{NAME}` in a checked spec, so that a
pattern can be read without the table.
"""

import re
from collections.abc import Mapping
from typing import Literal

from mesos_actor.features.jobs.specs.placeholders import COLUMN_NAME, PLACEHOLDER, Item, values_of, variables_of
from mesos_actor.protocol.ids import id_number
from mesos_actor.protocol.messages.values import OutputFile

LETTERS = {"a": "index", "A": "framework", "j": "framework", "t": "task", "x": "group"}
"""The value that each placeholder letter stands for in the name of an output file."""
OF_EACH = frozenset("at")
"""The placeholders that differ for each instance."""
DISCARD = "/dev/null"
"""The only output file that several tasks may share."""
REPLACED = ".replaced."
"""The prefix of the name under which a file is kept when a result replaces it."""
MAX_NAME_BYTES = 255
"""The longest name of a file."""

_PART = re.compile(r"%(\d{0,2})(.?)", re.DOTALL)
"""A width, and a letter."""
_ANY_PART = re.compile(rf"%\{{{COLUMN_NAME}\}}|{_PART.pattern}|{PLACEHOLDER.pattern}", re.DOTALL)
"""A `_PART`; or, without groups, a placeholder for the item or for one of its cells."""
_UNMARKED_COLUMN = re.compile(rf"%.|(?!\{{#\}})\{{{COLUMN_NAME}\}}", re.DOTALL)


def mark_columns(pattern: str, columns: tuple[str, ...]) -> str:
    """Return the pattern with `%{NAME}` for each `{NAME}` of a table with these columns."""
    known = variables_of(columns) if columns else {}
    return _UNMARKED_COLUMN.sub(lambda found: f"%{found[0]}" if found[0] in known else found[0], pattern)


def item_placeholders(pattern: str) -> list[str]:
    """Return the pattern's placeholders for the item and its cells, as they are written there."""
    return [part[0] for part in _ANY_PART.finditer(pattern) if part[2] is None]


def pattern_error(pattern: str, instances: int) -> str | None:
    """Why `pattern` is invalid for this number of instances, or None."""
    parts = [part.groups() for part in _ANY_PART.finditer(pattern) if part[2] is not None]
    for width, letter in parts:
        if (letter != "%" and letter not in LETTERS) or (width and letter != "a"):
            known = ", ".join(f"%{known}" for known in LETTERS)
            return f"{pattern!r}: there is no '%{width}{letter}'; write {known}, %4a, or %% for a percent sign"
    if not pattern or pattern.endswith("/") or "\0" in pattern:
        return f"{pattern!r} names no file"
    if ".." in split_pattern(pattern)[1].split("/"):
        return f"{pattern!r} has '..' after a placeholder; write the path without it"
    if instances > 1 and OF_EACH.isdisjoint(letter for _, letter in parts) and not item_placeholders(pattern):
        return f"{pattern!r}: {instances} instances would write to one file; put %a, their index, into its name"
    return None


def name_values(group: str, index: int, framework_id: str, task_id: str, item: Item | None) -> dict[str, str]:
    """Return the `values` of one task for `file_name`."""
    values = {"index": str(index), "framework": framework_id, "task": task_id, "group": group}
    return values if item is None else values | values_of(item, index)


def file_name(pattern: str, values: Mapping[str, str]) -> str:
    """The file name for one task. An absolute item that lies in the pattern's directory does not repeat that."""

    def value(part: re.Match[str]) -> str:
        width, letter = part.groups()
        if letter is None:
            return values.get(part[0].removeprefix("%"), part[0])
        if letter == "%":
            return "%"
        return values[LETTERS[letter]].zfill(int(width or 0))

    name = _ANY_PART.sub(value, pattern)
    directory = split_pattern(pattern)[0]
    if name.startswith(f"{directory}/{directory}/"):
        return name.removeprefix(f"{directory}/")
    return name


def with_wildcards(pattern: str) -> str:
    """Return the pattern with `*` for each placeholder."""
    return _ANY_PART.sub(lambda part: "%" if part[2] == "%" else "*", pattern)


def result_pattern(pattern: str, values: Mapping[str, str]) -> str:
    """Return an entry of `Command.results`. It keeps the placeholders in which the tasks of an array differ."""
    if item_placeholders(pattern) and "{#}" in values:  # tasks with items form no array
        return file_name(pattern, values).replace("%", "%%")

    def value(part: re.Match[str]) -> str:
        letter = part[2]
        return part[0] if letter in ("%", *OF_EACH) else values[LETTERS[letter]].replace("%", "%%")

    return _PART.sub(value, pattern)


def result_path(pattern: str, index: str, task_id: str) -> str:
    """Expand an entry of `Command.results`. Any framework can write those, so an unknown placeholder stays as it is."""
    values = {"a": index, "t": task_id, "%": "%"}
    return _PART.sub(lambda part: values.get(part[2], part[0]).zfill(int(part[1] or 0)), pattern)


def split_pattern(pattern: str) -> tuple[str, str]:
    """Return the deepest directory that all files of an absolute pattern are in, and the pattern below it."""
    first = next((part.start() for part in _ANY_PART.finditer(pattern) if part[2] != "%"), len(pattern))
    directory = pattern[:first].rpartition("/")[0]
    return directory.replace("%%", "%") or "/", pattern[len(directory) :].lstrip("/")


def locate(pattern: str, values: Mapping[str, str]) -> tuple[str, str]:
    """Return the directory of an absolute pattern, and the path of one task's file below it."""
    directory = split_pattern(pattern)[0]
    return directory, _normalize(file_name(pattern, values).removeprefix(directory))


def _normalize(path: str) -> str:
    return "/".join(part for part in path.split("/") if part not in ("", "."))


def earlier_name(path: str, receipt: str) -> str:
    """Return the name that a file gets when the attempt and stream of `receipt`, such as `t.0.1.stdout`, replace it.
    The name is hidden, so that `out/*` still matches one file for each instance."""
    suffix = f".before-{receipt}"
    hidden = f".{path.rpartition('/')[2]}".encode(errors="replace")
    return hidden[: MAX_NAME_BYTES - len(suffix.encode())].decode(errors="ignore") + suffix


def output_files(
    stdout: str,
    stderr: str,
    marker: str,
    values: Mapping[str, str],
    *,
    is_repeated: bool = False,
    is_rerun: bool = False,
    for_array: bool = False,
) -> tuple[OutputFile, ...]:
    """Return the files of one task for a group's two patterns. `values` are as for `file_name`. `is_repeated`: an
    earlier attempt may have written the files. With `for_array`, the task is a
    first attempt without an item, and the template of an array."""
    streams: dict[str, list[Literal["stdout", "stderr"]]] = {stdout: ["stdout"]}
    streams.setdefault(stderr, []).append("stderr")

    files = []
    for pattern, joined in streams.items():
        if pattern not in ("", DISCARD):
            receipt = f"{values['task']}.{joined[0]}"
            directory, name = locate(pattern, values)
            earlier = earlier_name(name, receipt) if is_repeated else ""
            if is_rerun:  # its tasks have the same ids as those of the job's other attempts
                earlier = earlier_name(name, f"{id_number(values['framework'])}.{receipt}")
            patterns = _array_patterns(pattern, values, joined[0]) if for_array else None
            files.append(
                OutputFile(
                    tuple(joined), directory, name, marker, receipt, array_patterns=patterns, earlier_name=earlier
                )
            )
    return tuple(files)


def _array_patterns(pattern: str, values: Mapping[str, str], stream: str) -> tuple[str, str, str]:
    """Return `OutputFile.array_patterns`, in which only the index is left to fill in."""
    escaped = {key: value.replace("%", "%%") for key, value in values.items()}
    escaped["task"] = f"{escaped['group']}.%a"

    def value(part: re.Match[str]) -> str:
        letter = part[2]
        return part[0] if letter in ("a", "%") else escaped[LETTERS[letter]]

    name = _normalize(_PART.sub(value, split_pattern(pattern)[1]))
    receipt = f"{escaped['task']}.{stream}"
    return name, receipt, ""
