"""Refuses the paths in a command that the copy of its workdir would give another meaning.

With `train.py "$PWD/data"`, the task has that file in its copy, under another path. Under the given path it would find
nothing, or another checkout. An absolute path of what the copy lacks is left alone: it may mean an ignored data set on
storage that the hosts share. With `train.py ../data`, the task would find nothing beside its copy.
"""

import os
import re
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any

from mesos_actor.features.jobs.specs.fields import tables_in
from mesos_actor.features.results.shell.packing import Folder
from mesos_actor.protocol.errors import InvalidInput

_END = r"""\s'"<>|&;()`:,"""
"""The characters that may end a path inside a shell line, or in a list of paths."""
_LEADS_UP = re.compile(rf"(?:(>\s*)|^|[={_END}])(?:-[A-Za-z])?((?:\./)?\.\./[^{_END}]+)")
_CHANGES_DIRECTORY = re.compile(r"\b(cd|pushd|chdir)\b").search


def refuse_paths_into_workdirs(job: Mapping[str, Any], folders: Mapping[str, Folder]) -> None:
    """Raise InvalidInput for such a path. `job` has been checked, and `folders` has its workdirs by their paths."""
    for table in tables_in(job):
        workdir = table.get("workdir", "")
        if workdir not in folders or table.get("container", {}).get("image"):  # an image has paths of its own
            continue

        _refuse_paths_that_lead_out(table, folders[workdir])
        tops = sorted(spellings_of(workdir), key=len, reverse=True)
        pattern = re.compile(rf"(?:^|[={_END}])(?:-[A-Za-z])?({'|'.join(map(re.escape, tops))})(?![^/{_END}])")
        for key, text in _texts_of(table) if tops else ():
            for found in pattern.finditer(text):
                name = _name_in_copy(text[found.end() :], folders[workdir])
                if name:
                    relative = os.path.relpath(f"/{name}", f"/{table.get('cwd', '')}")
                    raise InvalidInput(
                        f"{key}: {os.path.normpath(f'{found[1]}/{name}')!r} is in the workdir, and the task gets a "
                        f"copy of that under another path; write {relative!r}, or use cwd in place of workdir if the "
                        "hosts share this folder"
                    )


def _refuse_paths_that_lead_out(table: Mapping[str, Any], folder: Folder) -> None:
    """A word such as `../a` may also be a pattern for sed. So it counts only if it is the target of a redirection, or
    if it begins with something that exists outside the workdir."""
    texts = [(key, text) for key, text in _texts_of(table) if "../" in text and not _CHANGES_DIRECTORY(text)]
    if not texts:
        return

    # A command may first enter a subfolder that it names, as `make -C src DATA=../data` does.
    words = {os.path.normpath(word) for _, text in _texts_of(table) for word in re.split(f"[={_END}]|^-C", text)}
    subfolders = words.intersection(folder.names)
    top = Path(table["workdir"]).resolve()
    start = top / table.get("cwd", "")
    for key, text in texts:
        for redirection, word in _LEADS_UP.findall(text):
            path = _without_wildcards(word)
            outside = Path(os.path.normpath(start / re.sub(r"^((?:\.\.?/)*[^/]*).*", r"\1", path)))
            if outside.is_relative_to(top) or top.is_relative_to(outside) or not (redirection or outside.exists()):
                continue
            if not any(os.path.normpath(f"{subfolder}/{path}") in folder.names for subfolder in subfolders):
                raise InvalidInput(
                    f"{key}: {path!r} is outside the workdir, so it is another place for the task; link to an input "
                    f"from the workdir with `ln -sr`, fetch a result with --output-file, or give an absolute path that "
                    "the hosts share"
                )


def variables_into(workdir: str, variables: Mapping[str, str]) -> list[str]:
    """Return the names of the variables that have the absolute path of something that is sent. Raises InvalidInput."""
    tops = spellings_of(workdir)
    rests = [(name, rest) for name, value in variables.items() for top in tops for rest in value.split(top)[1:]]
    if not rests:
        return []
    folder = Folder(workdir)
    return sorted({name for name, rest in rests if _name_in_copy(rest, folder)})


def path_in_shell(workdir: str) -> str:
    """Return what `$PWD` would be in the workdir. It may lead through a link."""
    real = os.path.realpath(workdir)
    by_shell = os.path.normpath(os.path.join(os.environ.get("PWD", ""), workdir))  # noqa: PTH118 - it joins texts
    return by_shell if by_shell.startswith("/") and os.path.realpath(by_shell) == real else real


def spellings_of(workdir: str) -> set[str]:
    """Return the workdir's absolute paths."""
    real = os.path.realpath(workdir)
    paths = {real, os.path.abspath(workdir), path_in_shell(workdir)}  # noqa: PTH100 - a link keeps its name
    return {path for path in paths if path != "/" and os.path.realpath(path) == real}


def _texts_of(table: Mapping[str, Any]) -> Iterator[tuple[str, str]]:
    yield "shell", table.get("shell", "")
    for key in ("command", "each"):
        yield from ((key, text) for text in table.get(key, ()) if isinstance(text, str))
    yield from (("table", cell) for row in table.get("table", ()) for cell in row.values())
    yield from ((f"env.{name}", str(value)) for name, value in table.get("env", {}).items())


def _name_in_copy(rest: str, folder: Folder) -> str:
    """Return the entry of the copy that a text begins with, or `.` for the top; empty if it names none."""
    word = re.split(f"[{_END}]", rest, maxsplit=1)[0]
    for path in (rest, word):  # a word of a command may have spaces
        name = os.path.normpath(f"./{_without_wildcards(path)}")
        if name == "." or name in folder.names:
            return name
    return ""


def _without_wildcards(path: str) -> str:
    """Of a pattern, the directory before its first wildcard or placeholder is known."""
    return re.sub(r"[^/]*[*?\[{$].*", "", path)
