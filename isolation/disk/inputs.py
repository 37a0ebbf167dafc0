"""Remembers what was fetched into each sandbox, so that sync.py writes only a task's results to disk.

A file whose ctime is before the end of the fetch is an **input**. Its sender still has it, so a power cut loses
nothing. The record is only in memory: after a restart of the agent, a sandbox is synced whole.
"""

from __future__ import annotations

import os
import threading
import time
from collections.abc import Iterable
from pathlib import Path
from typing import NamedTuple

MAX_SANDBOXES = 1_000
"""The most sandboxes whose inputs are remembered. A task that fails leaves its record until it is the oldest."""
MAX_PLACES = 500
"""The most directories of one sandbox whose places are remembered. Any other counts as moved once it has changed."""
CLOCK_OF_FILES = 5
"""CLOCK_REALTIME_COARSE. The precise clock is ahead of the time that a file would get now."""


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
    return hash((parent_inode, directory.name, directory.inode()))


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

        inputs = Inputs(time.clock_gettime(CLOCK_OF_FILES), time.monotonic(), places, prefixes)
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
        return inputs._replace(until_s=min(inputs.until_s, by_present_clock_s))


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
