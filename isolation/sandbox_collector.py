"""Chooses and removes the sandboxes of ended containers.

A team's tasks can hold the locks of its files for any time. So each team has a thread for all that touches its
sandboxes, and a collection goes on without a team that has taken PATIENCE_S. Removal is throttled, because thousands of
deletions at once halve the launch rate on ext4.
"""

from __future__ import annotations

import contextlib
import itertools
import os
import threading
import time
from collections import defaultdict, deque
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor, wait
from functools import partial
from pathlib import Path
from typing import NamedTuple, TypeVar

from ..protocol.errors import InvalidInput
from ..protocol.ids import ContainerId
from ..protocol.messages.containers import CollectGarbage, GarbageCollected
from ..protocol.sandbox_age import EndedSandbox, allowed_age_ms, fair_removals
from .disk.ledger import space_of
from .disk.leftovers import remove_project
from .disk.projects import charged_bytes
from .disk.usage import measured
from .pipeline.paths import directory_name, roots_of, sandboxes_of
from .removal import remove_tree

MAX_DELETIONS = 10_000
"""Maximum sandboxes deleted per CollectGarbage; the next request continues."""
SIZES_KEPT_S = 600.0
"""Sandboxes are measured again after this long, because a task of the same user can still write there."""
PATIENCE_S = 2.0
"""How long a collection waits for one team's thread, in all."""

T = TypeVar("T")


class _Ended(NamedTuple):
    changed_s: float
    path: Path
    team: str


class SandboxCollector:
    """Call `collect` and `report` on one thread. `is_live` and `free_permille` must be thread-safe. Once `stop` is set,
    every removal ends after its current file."""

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
        self.interrupt = threading.Event()
        """Set it to end the running collection early."""
        #: Each team's thread, while it has work.
        self._threads: dict[str, ThreadPoolExecutor] = {}
        #: The listings that no collection has used yet.
        self._listings: dict[str, Future[list[_Ended]]] = {}
        #: The time that the latest collection has waited for each team, and the teams that it has left unfinished.
        self._waited_s: defaultdict[str, float] = defaultdict(float)
        self._late: set[str] = set()
        self._has_rivals = False
        #: What is not reported yet: the removed sandboxes, and the paths that could not be removed.
        self._removed: deque[ContainerId] = deque()
        self._kept: deque[str] = deque()
        #: The sandboxes of ended containers that the latest collection found.
        self._ended_count = 0
        #: The measured sizes of such sandboxes, and when they are forgotten.
        self._sizes_bytes: dict[Path, int] = {}
        self._sizes_until_s = 0.0

    def collect(self, message: CollectGarbage) -> None:
        """Remove the sandboxes that `message` asks for."""
        were_late, self._late, self._has_rivals = self._late, set(), message.has_rivals
        self._waited_s.clear()
        try:
            ended = self._ended(message, were_late)
            # A root that is still being removed is charged to its sandbox, and would look like files that are open.
            roots = {path.name for path in _folders(roots_of(self._work_dir)) if message.spared_bytes}
            self._remove_expired(message, [one for one in ended if one.path.name not in roots])
            self._late.update(one.team for one in ended if one.path.name in roots)
        except OSError as error:
            self._kept.append(f"{error.filename}: {error.strerror}")
        for team in self._threads.keys() - self._late:
            self._threads.pop(team).shutdown(wait=False)

    def close(self) -> None:
        """Let the teams' threads end. Call it after setting `stop`, on any thread."""
        for thread in tuple(self._threads.values()):
            thread.shutdown(wait=False)

    def report(self) -> tuple[GarbageCollected, list[str]]:
        """Return what was done since the last report, and the paths that could not be removed."""
        removed = tuple(self._removed.popleft() for _ in range(len(self._removed)))
        kept = [self._kept.popleft() for _ in range(len(self._kept))]
        pending, late = max(0, self._ended_count - len(removed)), tuple(sorted(self._late))
        free_bytes = free_inodes = 0
        with contextlib.suppress(OSError):  # the disk port reports that
            _, free_bytes, _, free_inodes = space_of(self._work_dir)
        return GarbageCollected(removed, self._free_permille(), len(kept), pending, late, free_bytes, free_inodes), kept

    def _remove_expired(self, message: CollectGarbage, ended: list[_Ended]) -> None:
        is_urgent = bool(message.until_free_bytes or message.until_free_inodes)
        expired = (one for one in self._expired(message, ended) if one.team not in self._late)
        for count, (_, path, team) in enumerate(itertools.islice(expired, MAX_DELETIONS), 1):
            if self._stop.is_set() or self.interrupt.is_set() or (message.is_patient and self._late):
                break
            if self._is_live(ContainerId(path.name)):
                continue
            self._await(team, self._submit(team, partial(self._remove, path)))
            if is_urgent:
                space = space_of(self._work_dir)
                if space.free_bytes >= message.until_free_bytes and space.free_inodes >= message.until_free_inodes:
                    break
            if message.spared_bytes and count == MAX_DELETIONS:
                self._late.add(team)
            self._stop.wait(0 if message.spared_bytes else self._pause_s)  # with `spared_bytes`, a launch may wait

    def _remove(self, path: Path) -> None:
        try:
            is_removed = remove_project(self._work_dir, path, partial(remove_tree, stop=self._stop.is_set))
        except OSError as error:
            self._kept.append(f"{error.filename}: {error.strerror}")
            return
        self._sizes_bytes.pop(path, None)
        if is_removed:
            self._removed.append(ContainerId(path.name))
        else:
            self._kept.append(str(path))

    # -- teams' threads ---------------------------------------------------------------------------------------------

    def _submit(self, team: str, work: Callable[[], T]) -> Future[T]:
        """Call `work` on the team's thread; unless there are several teams, on this one."""
        if self._has_rivals and not self._stop.is_set():
            if team not in self._threads:
                self._threads[team] = ThreadPoolExecutor(1, "garbage")
            return self._threads[team].submit(work)
        done: Future[T] = Future()
        done.set_result(work())
        return done

    def _await(self, team: str, future: Future[T], *, waits: bool = True) -> T | None:
        """Return the result. Without one within the rest of PATIENCE_S, the team is late."""
        began_s = time.monotonic()
        wait((future,), max(0, PATIENCE_S - self._waited_s[team]) if waits else 0)
        self._waited_s[team] += time.monotonic() - began_s
        if future.done():
            return future.result()
        self._late.add(team)
        return None

    # -- choosing ---------------------------------------------------------------------------------------------------

    def _ended(self, message: CollectGarbage, were_late: set[str]) -> list[_Ended]:
        """The sandboxes of ended containers, of the teams that list them in time."""
        keep, newest_s = _names_of(message.keep), self._newest_s(message)
        teams = {directory: team for name, team in message.teams.items() for directory in _names_of((name,))}
        frameworks: dict[str, list[Path]] = {team: [] for team in were_late}
        for framework in _folders(sandboxes_of(self._work_dir)):
            frameworks.setdefault(teams.get(framework.name, ""), []).append(framework)
        ended: list[_Ended] = []
        for team, own in frameworks.items():
            if is_new := team not in self._listings:
                self._listings[team] = self._submit(team, partial(self._listed, team, own, newest_s, keep))
            if (found := self._await(team, self._listings[team], waits=is_new)) is not None:
                del self._listings[team]
                ended += (one for one in found if one.path.name not in keep)
        self._ended_count = len(ended)
        return ended

    def _listed(self, team: str, frameworks: list[Path], newest_s: float, keep: set[str]) -> list[_Ended]:
        """The frameworks' sandboxes of ended containers. Removes empty directories up to `newest_s`."""
        found = []
        for framework in frameworks:
            sandboxes = _folders(framework)
            if not sandboxes:
                _remove_if_empty(framework, newest_s)
            for sandbox in sandboxes:
                if not (sandbox.name in keep or self._is_live(ContainerId(sandbox.name)) or self._stop.is_set()):
                    found.append(_Ended(_last_change_s(sandbox), sandbox, team))
        return found

    def _newest_s(self, message: CollectGarbage) -> float:
        return time.time() - allowed_age_ms(max(0, message.max_age_ms), self._free_permille()) / 1000

    def _expired(self, message: CollectGarbage, ended: list[_Ended]) -> Iterator[_Ended]:
        """The sandboxes to delete: oldest first, or in the fair order if several teams have some."""
        now_s, newest_s = time.time(), self._newest_s(message)
        old, teams = sorted(one for one in ended if one.changed_s < newest_s), {one.team for one in ended}
        if not old or (len(teams | self._late) < 2 and not message.spared_bytes):
            return iter(old)
        if time.monotonic() > self._sizes_until_s:
            self._sizes_bytes, self._sizes_until_s = {}, time.monotonic() + SIZES_KEPT_S
        sizes_bytes: dict[Path, int] = {}
        for team in sorted(teams - self._late):
            paths = [one.path for one in ended if one.team == team]
            sizes_bytes |= self._await(team, self._submit(team, partial(self._sizes, paths))) or {}
        known = {str(one.path): one for one in ended if one.path in sizes_bytes}
        sized = (
            EndedSandbox(max(0, int(1000 * (now_s - one.changed_s))), key, one.team, sizes_bytes[one.path])
            for key, one in known.items()
        )

        def free_permille() -> int:
            return 1_000 if self._late else self._free_permille()  # the late team may be the one that has most

        return map(
            known.__getitem__, fair_removals(sized, max(0, message.max_age_ms), free_permille, message.spared_bytes)
        )

    def _sizes(self, sandboxes: list[Path]) -> dict[Path, int]:
        return {path: self._size(path) for path in sandboxes if not self._stop.is_set()}

    def _size(self, sandbox: Path) -> int:
        """Its bytes, or its share of the inodes in bytes if that is more. An unreadable one counts as the disk."""
        if (size_bytes := self._sizes_bytes.get(sandbox)) is None:
            disk_bytes, _, inodes, _ = space_of(self._work_dir)
            size_bytes = disk_bytes
            with contextlib.suppress(OSError):
                if (counted_bytes := charged_bytes(str(sandbox))) is not None:
                    size_bytes = counted_bytes
                elif not (found := measured(str(sandbox))).incomplete:
                    size_bytes = max(found.used_bytes, inodes and found.entries * disk_bytes // inodes)
            self._sizes_bytes[sandbox] = size_bytes
        return size_bytes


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
