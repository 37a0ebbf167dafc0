"""Tracks since when each sandbox has been out of use, without examining all sandboxes at each garbage collection.

A scan **stamps** each sandbox that it finds out of use for the first time, and age counts from the stamp. So it does
not matter how a task has ended, what the task did to its files' times, or which release has run it, and a task's end
costs nothing. A framework's stamps are one file in `sandbox-ends/`. That file is not synced: a sandbox that has lost
its stamp gets a new one, and only stays longer.

A scan remembers the oldest. Sandboxes that are stamped later cannot be due before those.
"""

import contextlib
import heapq
import math
import os
from collections import deque
from collections.abc import Callable, Collection, Container, Iterable, Iterator
from pathlib import Path
from typing import NamedTuple

import msgspec

from mesos_actor.isolation.curve_files import CurveFiles
from mesos_actor.isolation.disk.inputs import remove_notes_of_job
from mesos_actor.isolation.pipeline.paths import sandboxes_of
from mesos_actor.protocol.ids import ContainerId

MAX_REMEMBERED = 50_000
"""Limit on the sandboxes that a scan remembers, at about 250 bytes each."""
SCANNED_PER_COLLECTION = 200
"""The number of scanned directories for which a scan serves one more collection, so that the average cost does not grow
with them. The next scan finds what was in use or could not be removed, and corrects the count.
"""


class Stamp(NamedTuple):
    """The time at which a scan first found a sandbox out of use, from which the sandbox's age counts."""

    ended_s: float
    changed_s: float
    """The directory's last change, which only orders the sandboxes that one scan has stamped."""


class EndedSandbox(NamedTuple):
    """The sandbox of an ended container, with the time since which it is out of use. Sorts oldest first."""

    stamp: Stamp
    path: str

    @property
    def name(self) -> ContainerId:
        return ContainerId(self.path.rpartition("/")[2])


def _folders(path: str | Path) -> Iterator[os.DirEntry[str]]:
    with contextlib.suppress(OSError), os.scandir(path) as entries:  # gone, or never there
        yield from (entry for entry in entries if entry.is_dir(follow_symlinks=False))


def _read_stamps(file: Path) -> dict[str, Stamp]:
    try:
        return msgspec.json.decode(file.read_bytes(), type=dict[str, Stamp])
    except OSError, ValueError, msgspec.DecodeError:  # none yet, or cut short by a crash
        return {}


def _write_stamps(file: Path, stamps: dict[str, Stamp]) -> None:
    if not stamps:
        file.unlink(missing_ok=True)
        return

    file.parent.mkdir(0o700, exist_ok=True)
    new = file.with_name(".new")
    new.write_bytes(msgspec.json.encode(stamps))
    new.replace(file)


class SandboxAges:
    """Tracks the ages of ended containers' sandboxes, for garbage collection. Use it on one thread. `on_error` is told
    of stamps that cannot be saved.
    """

    def __init__(self, work_dir: Path, on_error: Callable[[str], None]) -> None:
        self.count = 0
        """The sandboxes of ended containers at the last scan. Whoever removes one subtracts it."""
        self.in_use: Collection[str] = ()
        """The sandboxes that lose their stamps, such as one whose task has ended while its group still writes there."""
        self.overdue: list[ContainerId] = []
        """The spared sandboxes that were due at the last scan of `take_due`."""
        self._sandboxes = sandboxes_of(work_dir)
        self._stamps = work_dir / "sandbox-ends"
        self._work_dir = work_dir
        self._curves = CurveFiles(work_dir)
        self._on_error = on_error
        self._oldest: deque[EndedSandbox] = deque()
        #: How many of the last scan's directories the collections since have not made up for.
        self._scanned = 0

    def take_due(
        self, now_s: float, max_age_s: float, is_kept: Callable[[str], bool], most: int, spared: Container[str] = ()
    ) -> list[EndedSandbox]:
        """Return and forget the `most` oldest sandboxes that have reached `max_age_s`. Scans if it is time to. The
        `spared` ones age too, but are never returned."""
        newest_s = now_s - max_age_s
        self._scanned -= SCANNED_PER_COLLECTION
        if self._scanned <= 0:
            ended = self._without_spared(self.scan(now_s, newest_s, is_kept), spared, newest_s)
            self._oldest = deque(heapq.nsmallest(MAX_REMEMBERED, ended))

        due: list[EndedSandbox] = []
        while self._oldest and self._oldest[0].stamp.ended_s <= newest_s and len(due) < most:
            due.append(self._oldest.popleft())
        if due and not self._oldest:
            self._scanned = 0  # those that are not remembered may be due next
        return [sandbox for sandbox in due if sandbox.name not in spared]

    def _without_spared(
        self, ended: Iterable[EndedSandbox], spared: Container[str], newest_s: float
    ) -> Iterator[EndedSandbox]:
        self.overdue = []
        for sandbox in ended:
            if sandbox.name not in spared:
                yield sandbox
            elif sandbox.stamp.ended_s <= newest_s:
                self.overdue.append(sandbox.name)

    def scan_soon(self) -> None:
        """Let the next collection begin with a scan."""
        self._scanned = 0

    def scan(self, now_s: float, empty_since_s: float, is_kept: Callable[[str], bool]) -> Iterator[EndedSandbox]:
        """Stamp and yield all sandboxes whose names are not kept. Removes the frameworks' directories that have been
        empty since `empty_since_s`."""
        self.count = self._scanned = 0
        for framework in _folders(self._sandboxes):
            stamps = self._stamp(framework, now_s, is_kept)
            self._scanned += len(stamps) or 1
            for name, stamp in stamps.items():
                if not is_kept(name):
                    self.count += 1
                    yield EndedSandbox(stamp, f"{framework.path}/{name}")

            self._remove_old_curves(framework.name, stamps, empty_since_s, is_kept)
            with contextlib.suppress(OSError):  # it has sandboxes that are in use
                if not stamps and framework.stat().st_mtime < empty_since_s:
                    Path(framework).rmdir()
                    remove_notes_of_job(self._work_dir, framework.name)
                    self._remove_old_curves(framework.name, (), math.inf, is_kept)

    def _remove_old_curves(
        self, framework: str, stamped: Collection[str], before_s: float, is_kept: Callable[[str], bool]
    ) -> None:
        try:
            self._curves.remove_old(framework, before_s, lambda name: name in stamped or is_kept(name))
        except OSError as error:
            self._on_error(f"{error.filename}: {error.strerror}")

    def _stamp(self, framework: os.DirEntry[str], now_s: float, is_kept: Callable[[str], bool]) -> dict[str, Stamp]:
        file = self._stamps / framework.name
        known = _read_stamps(file)
        stamps = {}
        for sandbox in _folders(framework.path):
            if sandbox.name in known and sandbox.name not in self.in_use:
                stamps[sandbox.name] = known[sandbox.name]
            elif not is_kept(sandbox.name):
                with contextlib.suppress(FileNotFoundError):  # it was empty, and has just been swept
                    stamps[sandbox.name] = Stamp(now_s, sandbox.stat().st_mtime)

        if stamps != known:
            try:
                _write_stamps(file, stamps)
            except OSError as error:
                self._on_error(f"{file}: {error.strerror}")
        return stamps
