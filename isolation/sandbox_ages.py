"""Finds the sandboxes that are due for removal, without examining all of them at each collection.

A scan remembers the oldest. Sandboxes that are made later are younger, so they cannot be due before those.
"""

from __future__ import annotations

import contextlib
import heapq
import os
from collections import deque
from collections.abc import Callable, Iterator
from itertools import islice, takewhile
from pathlib import Path
from typing import NamedTuple

MAX_REMEMBERED = 50_000
"""Limit on the sandboxes that a scan remembers, at about 250 bytes each."""
SCANNED_PER_COLLECTION = 200
"""A scan serves one more collection for each this many directories, so the average cost does not grow with them. The
next finds what was in use or could not be removed, and corrects the count."""


class _Ended(NamedTuple):
    changed_s: float
    path: str


def _folders(path: str) -> Iterator[os.DirEntry[str]]:
    with contextlib.suppress(OSError), os.scandir(path) as entries:  # gone, or never there
        yield from (entry for entry in entries if entry.is_dir(follow_symlinks=False))


def _remove_if_empty(framework: Path, newest_s: float) -> None:
    with contextlib.suppress(OSError):  # in use again
        if framework.stat().st_mtime < newest_s:
            framework.rmdir()


def _last_change_s(sandbox: str) -> float:
    """The sandbox's last modification time, based on its top level only."""
    newest = 0.0
    for path in (sandbox, f"{sandbox}/stdout", f"{sandbox}/stderr"):
        try:
            found = os.lstat(path)
        except OSError:
            continue
        newest = max(newest, min(found.st_mtime, found.st_ctime))  # a task can set the first to the future
    return newest


class SandboxAges:
    """The oldest sandboxes of ended containers below `directory`. Use it on one thread."""

    def __init__(self, directory: Path) -> None:
        self.count = 0
        """The sandboxes of ended containers at the last scan. Whoever removes one subtracts it."""
        self._directory = str(directory)
        self._oldest: deque[_Ended] = deque()
        #: How many of the last scan's directories the collections since have not made up for.
        self._scanned = 0

    def refresh(self, newest_s: float, is_kept: Callable[[str], bool]) -> bool:
        """Begin a collection with a scan, if it is time for one. Returns whether it was."""
        self._scanned -= SCANNED_PER_COLLECTION
        if self._scanned > 0:
            return False
        self.scan(newest_s, is_kept)
        return True

    def scan(self, newest_s: float, is_kept: Callable[[str], bool]) -> None:
        """Examine all sandboxes, except those whose names are kept. Removes empty directories up to `newest_s`."""
        self.count = self._scanned = 0
        self._oldest = deque(heapq.nsmallest(MAX_REMEMBERED, self._ended(newest_s, is_kept)))

    def count_due(self, newest_s: float, limit: int) -> int:
        """Return how many of the remembered sandboxes were last changed before `newest_s`, at most `limit`."""
        return len(list(takewhile(lambda ended: ended.changed_s < newest_s, islice(self._oldest, limit))))

    def take_oldest(self, newest_s: float) -> Path | None:
        """Forget the oldest sandbox, and return it unless it has gone or was changed since `newest_s`."""
        path = self._oldest.popleft().path
        if not self._oldest:
            self._scanned = 0  # those that are not remembered may be due next

        if not os.path.lexists(path):
            self.count -= 1
            return None
        return Path(path) if _last_change_s(path) < newest_s else None

    def _ended(self, newest_s: float, is_kept: Callable[[str], bool]) -> Iterator[_Ended]:
        for framework in _folders(self._directory):
            is_empty = True
            for sandbox in _folders(framework.path):
                is_empty = False
                if not is_kept(sandbox.name):
                    self.count += 1
                    self._scanned += 1
                    yield _Ended(_last_change_s(sandbox.path), sandbox.path)

            if is_empty:
                self._scanned += 1
                _remove_if_empty(Path(framework), newest_s)
