"""Refuses a batch whose output files would replace its inputs, as `--stdout {.}.txt ::: *.txt` would.

Files are compared by device and inode, so links and other spellings count. The inputs are what this program has read,
and what the items, the `uris` and the words of the commands name. What a program opens by itself cannot be known.
"""

import contextlib
import glob
import os
import re
import stat
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path
from string import Template
from typing import Any, NamedTuple

from mesos_actor.features.jobs.specs.dependencies import Dependency
from mesos_actor.features.jobs.specs.jobs import BatchSpec, TaskSpec
from mesos_actor.features.jobs.specs.placeholders import fill, placeholders_in, values_of
from mesos_actor.protocol.errors import InvalidInput

_STDIN = "/dev/stdin"
_SHELL_WORD = re.compile(r"""(>\s*)?((?:'[^']*'|"[^"]*"|[^\s'"<>|&;()`])+)""")
"""A word of a shell line, after the `>` that makes it an output, if there is one."""
_INDEX = re.compile(r"\$MESOS_ACTOR_INDEX\b|\$\{MESOS_ACTOR_INDEX\}|\{\{ *copy *\}\}")

Identity = tuple[int, int] | str
"""A file's device and inode; the path of one that does not exist yet."""


class _Output(NamedTuple):
    group: str
    where: str
    key: str
    path: str


class _Input(NamedTuple):
    path: str
    may_be_output: bool = False
    """A word such as `model.pt` in `train --save model.pt`: it may just as well name a declared file in the sandbox."""


class _Outputs:
    """The output files that could hold something before their task starts."""

    def __init__(self, spec: BatchSpec) -> None:
        self.files: dict[Identity, _Output] = {}
        self._has_directories = False
        for number, group in enumerate(spec.task):
            where = f"task[{number}] ({group.name})"
            may_appear = bool(spec.after or group.after)  # an earlier step may still write it
            for key, _, path in group.output_paths(where):
                identity = _identity_of(path)
                if isinstance(identity, tuple) or (identity and may_appear):
                    self.files[identity] = _Output(group.name, where, key, path)
                    self._has_directories |= key == "output_files" and os.path.isdir(path)  # noqa: PTH112 - never raises

    def replacing(self, path: str) -> _Output | None:
        """The output that is this file, or a fetched directory with this file in it."""
        identity = _identity_of(path)
        if identity in self.files:
            return self.files[identity]
        if not self._has_directories or isinstance(identity, str):
            return None

        parents = (_identity_of(str(parent)) for parent in Path(os.path.realpath(path)).parents)
        return next((self.files[parent] for parent in parents if parent in self.files), None)


def refuse_overwritten_inputs(spec: BatchSpec, written: Mapping[str, Any], job_file: str = "") -> None:
    """Raise InvalidInput if an output file is an input. `written` is the spec before its local files were embedded."""
    outputs = _Outputs(spec)
    if not outputs.files:
        return

    item_files = [path for group in spec.task for path in group.item_files]
    for path in (_STDIN, job_file, *_local_files(written), *item_files):
        output = outputs.replacing(path.removesuffix("#extract"))
        if output is not None:
            raise _refusal(output, path)

    dependencies = spec.dependencies()
    for group in spec.task:
        for path, may_be_output in _inputs_of(group):
            output = outputs.replacing(path)
            if output is None or (may_be_output and output.key == "output_files"):
                continue
            if not _runs_after(group.name, output.group, dependencies):  # a later step is meant to read it
                raise _refusal(output, path)


def _refusal(output: _Output, input_path: str) -> InvalidInput:
    what = "the standard input" if input_path == _STDIN else f"the input {input_path!r}"
    return InvalidInput(
        f"{output.where}.{output.key}: {output.path!r} would overwrite {what}; choose another name, or remove the file "
        "if it is no input"
    )


def _identity_of(path: str) -> Identity:
    """Empty for a device or a pipe, which lose nothing by a write."""
    with contextlib.suppress(OSError, ValueError):  # most words of a command are no files
        found = os.stat(path)  # noqa: PTH116 - once for each instance
        if stat.S_ISREG(found.st_mode) or stat.S_ISDIR(found.st_mode):
            return found.st_dev, found.st_ino
        return ""
    return os.path.normpath(path)


def _runs_after(name: str, earlier: str, dependencies: Mapping[str, Iterable[Dependency]]) -> bool:
    seen: set[str] = set()
    unvisited = [name]
    while unvisited and earlier not in seen:
        direct = {dependency.name for dependency in dependencies[unvisited.pop()]}
        unvisited += direct - seen
        seen |= direct
    return earlier in seen


def _local_files(table: Mapping[str, Any]) -> Iterator[str]:
    """The paths that a valid table and those in it name for this program to read."""
    for key in ("uris", "packages", "env_file", "source"):
        value = table.get(key, ())
        paths = [value] if isinstance(value, str) else value
        # An absolute URI is read by the agent, when the task starts.
        yield from (path for path in paths if key != "uris" or not path.startswith("/"))

    if isinstance(table.get("table"), str):
        yield table["table"]

    for key in ("task", "init", "sidecar", "template"):
        for inner in table.get(key, ()):
            yield from _local_files(inner)


def _inputs_of(group: TaskSpec) -> Iterator[_Input]:
    """What the instances may read when they run, also those that `indexes` leaves out this time."""
    words = _command_words(group)
    words += [uri.removeprefix("file://").partition("#")[0] for uri in group.uris]
    varying = [word for word in words if placeholders_in(group.cwd + word, group.columns) or _INDEX.search(word)]
    yield from _named_files(words, group.cwd)

    for index in group.all_indexes():
        values = values_of(group.sweep[index], index) if group.sweep else {}
        own_words = [fill(_INDEX.sub(str(index), word), values) for word in varying]
        for item in group.cells(index):
            yield _Input(item)  # items usually come from this directory, whatever the task's is
            own_words += [item, *_script_words(item, group.cwd)]
        yield from _named_files(own_words, fill(group.cwd, values))


def _command_words(group: TaskSpec) -> list[str]:
    words = list(group.command)
    if words and "/" not in words[0]:
        del words[0]  # it is looked up in PATH

    variables = {"PWD": group.cwd or ".", "MESOS_ACTOR_ITEM": "{}", **group.env}
    for text in (group.shell, *words):
        expanded = Template(text).safe_substitute(variables)
        words += _script_words(expanded, group.cwd)

    option_values = [word.partition("=")[2] for word in words if "=" in word]
    return words + option_values


def _script_words(text: str, cwd: str) -> Iterator[str]:
    """The words of what may be a shell line, without their quotes, and the files that their wildcards match."""
    if len(text.split()) < 2 and "/" not in text and "<" not in text:
        return
    for redirection, word in _SHELL_WORD.findall(text):
        if redirection:
            continue
        unquoted = re.sub(r"""['"]""", "", word)
        yield unquoted

        path = os.path.join(cwd, word)  # noqa: PTH118 - once for each item
        if unquoted == word and path.startswith("/") and re.search(r"[*?[]", word):
            yield from glob.iglob(path)  # noqa: PTH207 - Path takes no absolute pattern


def _named_files(words: Iterable[str], cwd: str) -> Iterator[_Input]:
    for word in words:
        path = os.path.join(cwd, word)  # noqa: PTH118 - once for each item
        if path.startswith("/"):
            yield _Input(path)
        elif "." in word or "/" in word:  # it is in a directory that was sent along, or the user forgot to send it
            yield _Input(path, may_be_output=True)
