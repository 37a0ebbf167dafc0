"""Remembers what was fetched into each sandbox, so that only a task's results are written to disk (sync.py), and saved
when its host leaves (results.py).

A file whose ctime is before the end of the fetch is an **input**. Its sender still has it, so a power cut loses
nothing. After a restart of the agent, a sandbox is synced whole. A drain reads the sandbox's note in `sandbox-inputs/`.
That note is not synced, since without it the inputs are only saved too.
"""

import contextlib
import hashlib
import os
import threading
import time
from collections.abc import Iterable
from pathlib import Path
from typing import NamedTuple

import msgspec

from mesos_actor.isolation.inside import remove_all

MAX_SANDBOXES = 1_000
"""The most sandboxes whose inputs are remembered. A task that fails leaves its record until it is the oldest."""
MAX_PLACES = 500
"""The most directories of one sandbox whose places are remembered. Any other counts as moved once it has changed."""
NOTES = "sandbox-inputs"
"""The folder of the work directory that has a note for each sandbox with inputs, in a folder for each job."""
CLOCK_OF_FILES = 5
"""CLOCK_REALTIME_COARSE. The precise clock is ahead of the time that a file would get now."""
CLOCK_OF_TICKS = 6
"""CLOCK_MONOTONIC_COARSE, which moves together with that one, and is never set back."""


class Inputs(NamedTuple):
    """The inputs of one sandbox."""

    until_s: float = 0.0
    """The Unix time at which the fetch ended."""
    monotonic_s: float = 0.0
    places: frozenset[int] = frozenset()
    """The `place_of` each fetched directory."""
    result_prefixes: tuple[str, ...] = ()
    """The last part of each declared result's path, up to its first placeholder. What begins so is no input."""


NO_INPUTS = Inputs()
"""The inputs of a tree in which all is a result."""


def place_of(parent_inode: int, directory: os.DirEntry[str]) -> int:
    """Return a number that changes when a directory is renamed or moved."""
    return place_of_name(parent_inode, directory.name, directory.inode())


def place_of_name(parent_inode: int, name: str, inode: int) -> int:
    """Like `place_of`. The number is the same in every process."""
    return int.from_bytes(hashlib.blake2b(os.fsencode(f"{parent_inode} {inode} {name}"), digest_size=8).digest())


def _note_of(sandbox: str | Path) -> Path:
    """Return the path of a sandbox's note. A sandbox is `<work_dir>/sandboxes/<framework>/<container>`."""
    path = Path(sandbox).absolute()
    return path.parents[2] / NOTES / path.parent.name / path.name


def _write_note(sandbox: str | Path, inputs: Inputs) -> None:
    note = _note_of(sandbox)
    with contextlib.suppress(OSError):  # a note that is missing or cut short makes everything a result
        note.parents[1].mkdir(0o700, exist_ok=True)
        note.parent.mkdir(exist_ok=True)
        note.write_bytes(msgspec.msgpack.encode(inputs))


def read_note(sandbox: str) -> Inputs:
    """Return the inputs of a sandbox, whichever process has fetched them."""
    try:
        return msgspec.msgpack.decode(_note_of(sandbox).read_bytes(), type=Inputs)
    except OSError, msgspec.DecodeError:
        return NO_INPUTS


def remove_note(sandbox: str) -> None:
    """Delete a sandbox's note, if there is one. Raises OSError."""
    _note_of(sandbox).unlink(missing_ok=True)


def remove_notes_of_job(work_dir: Path, directory_name: str) -> None:
    """Delete the notes of a job that has no sandbox left. Raises OSError."""
    remove_all(work_dir / NOTES / directory_name)


class FetchedInputs:
    """The inputs of one agent's sandboxes. Thread-safe."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._inputs: dict[Path, Inputs] = {}

    def note(self, sandbox: str, results: Iterable[str]) -> None:
        """Note that all files of a sandbox are inputs, apart from `results`. Its task must not have started yet."""
        prefixes = tuple({Path(result).name.partition("%")[0] for result in results})
        if "" in prefixes or ".." in prefixes:
            return  # any input may be a result

        try:
            places = _places_in(sandbox)
        except OSError:
            return  # an archive may hold paths that are too long; then all is synced

        # The last file, which may be the only one, has the time of the clock's present tick. On a busy host the next
        # tick can be late.
        fetched_s = time.monotonic()
        while time.clock_gettime(CLOCK_OF_TICKS) <= fetched_s:
            time.sleep(time.clock_getres(CLOCK_OF_TICKS) / 2)
        inputs = Inputs(time.clock_gettime(CLOCK_OF_FILES), time.monotonic(), places, prefixes)
        _write_note(sandbox, inputs)
        with self._lock:
            self._inputs[Path(sandbox).absolute()] = inputs
            if len(self._inputs) > MAX_SANDBOXES:
                del self._inputs[next(iter(self._inputs))]

    def take(self, sandbox: Path) -> Inputs:
        """Return a sandbox's inputs, and forget them."""
        with self._lock:
            inputs = self._inputs.pop(sandbox, None)
        if inputs is None:
            return NO_INPUTS

        # If the clock was set back since, newer files have older times.
        by_present_clock_s = time.time() - (time.monotonic() - inputs.monotonic_s)
        if by_present_clock_s < inputs.until_s:
            inputs = inputs._replace(until_s=by_present_clock_s)
            _write_note(sandbox, inputs)
        return inputs


def _places_in(top: str) -> frozenset[int]:
    """The shallowest come first, since they hold the most."""
    places: set[int] = set()
    directories = [(top, os.lstat(top).st_ino)]
    for path, inode in directories:
        with os.scandir(path) as entries:
            for entry in entries:
                if len(places) == MAX_PLACES:
                    return frozenset(places)
                if entry.is_dir(follow_symlinks=False):
                    places.add(place_of(inode, entry))
                    directories.append((entry.path, entry.inode()))
    return frozenset(places)
