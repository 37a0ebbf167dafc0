"""Tells a task's results from the other files in its sandbox: its unchanged inputs, its /tmp, and the agent's own."""

import os
import re
import stat
from pathlib import PurePosixPath

from msgspec.structs import replace

from mesos_actor.isolation.checkpoint_links import find_link
from mesos_actor.isolation.disk.inputs import NO_INPUTS, Inputs, place_of_name, read_note
from mesos_actor.isolation.inside import closed_after
from mesos_actor.isolation.launcher.output_note import files_of
from mesos_actor.isolation.launcher.sandbox_layout import TEMPORARY
from mesos_actor.protocol.messages.containers import STREAMS, FileList

MAX_DEPTH = 50
"""The depth from which a directory counts as a result, whatever it holds."""
_OWN_FILE = re.compile(r"\.(stdout|stderr)\.(direct|layout|head|part[0-9a-f]{8})|\.warnings|\.output\.(capacity|lost)")
_ROTATED = re.compile(r"(stdout|stderr)\.[0-9]+")
_DIRECTORY = os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW | os.O_CLOEXEC


def keep_results(sandbox: str, path: str, listing: FileList) -> FileList:
    """Return a page of the directory `path` with only the entries that are or hold results. Whatever cannot be examined
    is a result."""
    parts = PurePosixPath(path).parts
    if listing.error or not listing.is_directory or ".." in parts or path.startswith("/"):
        return listing

    names = {entry.name for entry in listing.entries}
    never_inputs: set[str] = set()
    if not parts:
        names = {name for name in names if not _is_of_agent(sandbox, name)}
        link = find_link(sandbox)
        never_inputs = {*STREAMS, link.name} if link else set(STREAMS)

    names -= _find_inputs(sandbox, parts, names - never_inputs)
    return replace(listing, entries=tuple(entry for entry in listing.entries if entry.name in names))


def _is_of_agent(sandbox: str, name: str) -> bool:
    if rotated := _ROTATED.fullmatch(name):  # a read of the stream includes these
        return os.path.lexists(f"{sandbox}/.{rotated[1]}.layout")
    return name in TEMPORARY.values() or _OWN_FILE.fullmatch(name) is not None


def _find_inputs(sandbox: str, parts: tuple[str, ...], names: set[str]) -> set[str]:
    inputs = read_note(sandbox)
    if inputs is NO_INPUTS:
        return set()

    try:
        with closed_after(os.open(files_of(sandbox), _DIRECTORY)) as top:
            return _inputs_below(top, parts, names, inputs)
    except OSError:
        return set()


def _inputs_below(directory: int, parts: tuple[str, ...], names: set[str], inputs: Inputs) -> set[str]:
    if not parts:
        return {name for name in names if _is_input(directory, name, inputs, depth=0)}
    if len(parts) > MAX_DEPTH or _is_moved(directory, parts[0], inputs):
        return set()

    with closed_after(os.open(parts[0], _DIRECTORY, dir_fd=directory)) as inner:
        return _inputs_below(inner, parts[1:], names, inputs)


def _is_moved(parent: int, name: str, inputs: Inputs) -> bool:
    """Whether a directory is new or was moved. The files in it keep their times then, but are results."""
    found = os.lstat(name, dir_fd=parent)
    place = place_of_name(os.fstat(parent).st_ino, name, found.st_ino)
    return found.st_ctime >= inputs.until_s and place not in inputs.places


def _is_input(parent: int, name: str, inputs: Inputs, depth: int) -> bool:
    """Whether an entry is an unchanged input, or a directory with nothing else."""
    try:
        found = os.lstat(name, dir_fd=parent)
        if not stat.S_ISDIR(found.st_mode):
            return found.st_ctime < inputs.until_s
        if depth > MAX_DEPTH or _is_moved(parent, name, inputs):
            return False

        with closed_after(os.open(name, _DIRECTORY, dir_fd=parent)) as directory, os.scandir(directory) as entries:
            return all(_is_input(directory, entry.name, inputs, depth + 1) for entry in entries)
    except OSError:
        return False
