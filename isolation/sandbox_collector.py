"""Removes the sandboxes of ended containers, oldest first.

Removal is throttled, because thousands of deletions at once halve the launch rate on ext4.
"""

from __future__ import annotations

import contextlib
import os
import threading
import time
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path

from ..protocol.errors import InvalidInput
from ..protocol.ids import ContainerId
from ..protocol.messages.containers import CollectGarbage, GarbageCollected
from ..protocol.sandbox_age import allowed_age_ms
from .disk.space import space_of
from .pipeline.paths import directory_name, sandboxes_of
from .removal import remove_tree

MAX_DELETIONS = 10_000
"""Maximum sandboxes deleted per CollectGarbage; the next request continues."""


class SandboxCollector:
    """`is_live` and `free_permille` must be thread-safe. Once `stop` is set, a removal ends after its current file."""

    def __init__(
        self,
        work_dir: Path,
        is_live: Callable[[ContainerId], bool],
        free_permille: Callable[[], int],
        pause_s: float,
        stop: threading.Event,
    ) -> None:
        self._work_dir = work_dir
        self._is_live = is_live
        self._free_permille = free_permille
        self._pause_s = pause_s
        self._stop = stop

    def collect(self, message: CollectGarbage) -> tuple[GarbageCollected, list[str]]:
        """Remove the sandboxes that `message` asks for. Returns the answer, and the paths that could not be removed."""
        newest_s = time.time() - allowed_age_ms(max(0, message.max_age_ms), self._free_permille()) / 1000
        ended = sorted(self._ended(_names_of(message.keep), newest_s))
        removed: list[ContainerId] = []
        failed: list[str] = []
        try:
            for changed_s, path in ended[:MAX_DELETIONS]:
                if changed_s >= newest_s or self._stop.is_set():
                    break
                if self._is_live(ContainerId(path.name)):
                    continue
                if remove_tree(path, self._stop.is_set):
                    removed.append(ContainerId(path.name))
                else:
                    failed.append(str(path))
                if message.until_free_bytes and space_of(self._work_dir).free_bytes >= message.until_free_bytes:
                    break
                self._stop.wait(self._pause_s)
        except OSError as error:
            failed.append(f"{error.filename}: {error.strerror}")
        return GarbageCollected(tuple(removed), self._free_permille(), len(failed), len(ended) - len(removed)), failed

    def _ended(self, keep: set[str], newest_s: float) -> Iterator[tuple[float, Path]]:
        """Yield each ended container's sandbox with its last change. Removes empty directories up to `newest_s`."""
        for framework in _folders(sandboxes_of(self._work_dir)):
            if not (sandboxes := _folders(framework)):
                _remove_if_empty(framework, newest_s)
            for sandbox in sandboxes:
                if not (sandbox.name in keep or self._is_live(ContainerId(sandbox.name)) or self._stop.is_set()):
                    yield _last_change_s(sandbox), sandbox


def _names_of(ids: Iterable[str]) -> set[str]:
    names = set()
    for one in ids:
        with contextlib.suppress(InvalidInput):  # an invalid id has no sandbox
            names.add(directory_name("id", one))
    return names


def _folders(path: Path) -> list[Path]:
    try:
        with os.scandir(path) as entries:
            return [Path(entry.path) for entry in entries if entry.is_dir(follow_symlinks=False)]
    except OSError:
        return []  # gone, or never there


def _remove_if_empty(framework: Path, newest_s: float) -> None:
    try:
        if framework.stat().st_mtime < newest_s:
            framework.rmdir()
    except OSError:
        return  # in use again


def _last_change_s(sandbox: Path) -> float:
    """The sandbox's last modification time, based on its top level only."""
    newest = 0.0
    for path in (sandbox, sandbox / "stdout", sandbox / "stderr"):
        try:
            found = path.lstat()
        except OSError:
            continue
        newest = max(newest, min(found.st_mtime, found.st_ctime))  # a task can set the first to the future
    return newest
