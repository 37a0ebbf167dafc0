"""The garbage collector of sandboxes: deletes them when they expire, and frees space on a full disk.

Deletions by age are throttled, because thousands at once halve the launch rate on ext4.
"""

import contextlib
import os
import threading
import time
from collections import deque
from collections.abc import Callable, Iterable, Sequence
from functools import partial
from pathlib import Path

from msgspec.structs import replace

from mesos_actor.isolation.checkpoint_links import remove_link
from mesos_actor.isolation.curve_files import CurveFiles
from mesos_actor.isolation.disk.inputs import remove_note
from mesos_actor.isolation.disk.own_files import find_used_homes
from mesos_actor.isolation.disk.space import space_of
from mesos_actor.isolation.disk.usage import DiskUsage, DiskWalk
from mesos_actor.isolation.inside import remove_tree
from mesos_actor.isolation.pipeline.paths import directory_name, sandbox_of, sandboxes_of
from mesos_actor.isolation.retention.ages import SandboxAges
from mesos_actor.isolation.retention.removals import Cause, Removals
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.ids import ContainerId, FrameworkId
from mesos_actor.protocol.messages.containers import (
    CollectGarbage,
    GarbageCollected,
    MakeRoom,
    RemoveSandboxes,
    RoomMade,
    SandboxesRemoved,
)
from mesos_actor.protocol.retention import HEADROOM_MIN_AGE_S, HEADROOM_SHARE, Action, decide_what_goes, wanted_space

MAX_DELETIONS = 10_000
"""Maximum sandboxes deleted per CollectGarbage; the next request continues."""
DELETIONS_PER_S = 100
"""The rate at which expired sandboxes are deleted, unless there is a backlog."""
MAX_PAUSES_S = 10.0
"""The longest total of the pauses in one collection. A backlog goes faster, or a busy agent would fill its disk."""
MAX_ERRORS = 100
"""The most recent failures that are kept for the log."""
HEADROOM_PAUSE_S = 3_600
"""How long the sandboxes are not measured again if other programs' files or running tasks take the headroom."""
EVERYTHING_BYTES = 1 << 62
"""A size that is larger than any disk, and so stands for everything."""

type ShrinkCache = Callable[[int], bool]
"""Deletes unused entries of a cache until so many bytes are freed. Returns whether any went. Raises OSError."""


def _names_of(ids: Iterable[str]) -> dict[str, str]:
    """Return directory name -> id."""
    names = {}
    for identifier in ids:
        with contextlib.suppress(InvalidInput):  # an invalid id has no directory
            names[directory_name("id", identifier)] = identifier
    return names


class Collector:
    """The garbage collector that deletes old sandboxes, and shrinks caches on a full disk. Its methods block, and must
    run on one thread. `caches` are shrunk in their order.
    """

    def __init__(self, work_dir: Path, is_live: Callable[[ContainerId], bool], caches: Sequence[ShrinkCache]) -> None:
        self.removals = Removals()
        self.errors: deque[str] = deque(maxlen=MAX_ERRORS)
        """The latest failures, for the log."""
        self.stop = threading.Event()
        """Ends a removal after its current file."""
        self.hurry = threading.Event()
        """Ends the pauses of a collection, because something more urgent waits."""
        self._work_dir = work_dir
        self._is_live = is_live
        self._caches = caches
        self._ages = SandboxAges(work_dir, self.errors.append)
        #: By path, until the next collection: a disk that stays full is looked at every few seconds.
        self._usages: dict[str, DiskUsage] = {}
        self._headroom_due_s = 0.0

    def collect(self, request: CollectGarbage) -> GarbageCollected:
        """Remove the sandboxes whose time is over, and find out whether old ones take the headroom."""
        self._usages.clear()
        is_kept = self._keeping(request.keep)
        unfetched = _names_of(request.unfetched)
        due = self._ages.take_due(time.time(), request.max_age_ms / 1_000, is_kept, MAX_DELETIONS, unfetched)
        removed = []
        failed = 0
        for sandbox in due:
            if is_kept(sandbox.name):
                continue
            if not os.path.lexists(sandbox.path):
                self._ages.count -= 1
            elif self._remove(sandbox.path, Cause.AGE):
                removed.append(sandbox.name)
                self.hurry.wait(min(1 / DELETIONS_PER_S, MAX_PAUSES_S / len(due)))
            else:
                failed += 1

        self._ages.count -= len(removed)
        headroom_bytes = 0
        try:
            headroom_bytes = self._wanted_headroom(request)
        except OSError as error:
            self.errors.append(f"{error.filename}: {error.strerror}")

        self._save_removals()
        vanished = self._find_vanished(request.frameworks)
        overdue = tuple(ContainerId(unfetched[name]) for name in self._ages.overdue if name in unfetched)
        homes = find_used_homes(self._work_dir)
        return GarbageCollected(tuple(removed), failed, self._ages.count, vanished, overdue, homes, headroom_bytes)

    def remove_job(self, request: RemoveSandboxes) -> SandboxesRemoved:
        """Remove those of a job's sandboxes that are not in use."""
        self.hurry.clear()
        try:
            paths = list((sandboxes_of(self._work_dir) / directory_name("id", request.framework_id)).iterdir())
        except InvalidInput, FileNotFoundError:
            paths = []
        except OSError as error:
            self.errors.append(f"{error.filename}: {error.strerror}")
            return SandboxesRemoved(request.operation_id, (), left=1)

        is_kept = self._keeping(request.keep)
        unused = (path for path in paths if not is_kept(path.name))
        removed = tuple(ContainerId(path.name) for path in unused if self._remove(str(path), Cause.REQUEST))
        self._save_removals()
        self._ages.scan_soon()
        return SandboxesRemoved(request.operation_id, removed, left=len(paths) - len(removed))

    def _wanted_headroom(self, collection: CollectGarbage) -> int:
        """Return `GarbageCollected.headroom_bytes`."""
        space = space_of(self._work_dir)
        wanted = space.size_bytes // HEADROOM_SHARE
        missing = wanted - space.free_bytes
        if missing <= 0 or time.monotonic() < self._headroom_due_s:
            return 0

        # Caches give way only in place of sandboxes. Otherwise a well-filled laptop would never keep an image.
        request = MakeRoom(
            wanted, keep=collection.keep, unfetched=collection.unfetched, excesses=(), is_for_headroom=True
        )
        paths = self._find_ended(request)
        size_of = partial(self._size_of, request, paths)
        without_caches = decide_what_goes(
            request, missing, space.size_bytes, has_caches=False, ended=list(paths), size_of=size_of
        )
        if without_caches.action is Action.NOTHING:
            self._headroom_due_s = time.monotonic() + HEADROOM_PAUSE_S
            return 0
        return wanted

    def make_space(self, request: MakeRoom) -> RoomMade:
        """Free what `decide_what_goes` allows."""
        self.hurry.clear()
        discarded = self._discard(request)
        try:
            made = self._free_space(request)
        except OSError as error:
            self.errors.append(f"{error.filename}: {error.strerror}")
            made = RoomMade()

        self._save_removals()
        if request.is_for_headroom and not made.has_freed:
            self._headroom_due_s = time.monotonic() + HEADROOM_PAUSE_S
        return replace(made, removed=(*discarded, *made.removed))

    def _discard(self, request: MakeRoom) -> list[ContainerId]:
        discarded = []
        for framework_id, name in request.discard:
            with contextlib.suppress(InvalidInput):  # an invalid id has no sandbox
                path = sandbox_of(self._work_dir, framework_id, name)
                if os.path.lexists(path) and not self._is_live(name) and self._remove(path, Cause.FULL_DISK):
                    discarded.append(name)
        return discarded

    def _free_space(self, request: MakeRoom) -> RoomMade:
        space = space_of(self._work_dir)
        capacity = space.inodes if request.counts_inodes else space.size_bytes
        wanted = wanted_space(request, self._free(request))
        caches = deque(self._caches)
        paths: dict[ContainerId, str] = {}
        has_freed = False
        while True:
            missing = wanted - self._free(request)
            # Not sooner: a scan takes time, in which a task may fill the disk.
            if missing > 0 and not caches and request.excesses is not None:
                paths = self._find_ended(request)
            size_of = partial(self._size_of, request, paths)
            decision = decide_what_goes(request, missing, capacity, bool(caches), list(paths), size_of)
            if decision.action is not Action.SHRINK_CACHES:
                break
            has_freed |= self._shrink(caches.popleft(), EVERYTHING_BYTES if request.counts_inodes else missing)

        if decision.action is Action.MEASURE_TASKS:
            return RoomMade((), has_freed and not request.is_exact, needs_sizes=True)
        if decision.action is Action.KILL_TASK:
            return RoomMade((), has_freed, to_kill=decision.containers[0])

        removed = []
        for name in decision.containers:
            if self._free(request) >= wanted or self.stop.is_set():  # whoever filled the disk may have cleaned up
                break
            if self._remove(paths[name], Cause.FULL_DISK):
                removed.append(name)
        if request.is_exact:  # the caches may have held only what the launch itself has downloaded
            return RoomMade(tuple(removed), has_freed=self._free(request) >= wanted)
        return RoomMade(tuple(removed), has_freed or bool(removed))

    def _size_of(self, request: MakeRoom, paths: dict[ContainerId, str], name: ContainerId) -> int:
        usage = self._measure(paths[name])
        return usage.entries if request.counts_inodes else usage.used_bytes

    def _find_ended(self, request: MakeRoom) -> dict[ContainerId, str]:
        """Return the paths of the sandboxes that are out of use and old enough for the request, oldest first."""
        now_s = time.time()
        empty_since_s = now_s if request.counts_inodes else 0
        ended = sorted(self._ages.scan(now_s, empty_since_s, self._keeping(request.keep)))
        self._ages.scan_soon()
        if request.is_for_headroom:
            ended = [sandbox for sandbox in ended if sandbox.stamp.ended_s <= now_s - HEADROOM_MIN_AGE_S]

        ids = _names_of(request.unfetched)
        return {ContainerId(ids.get(sandbox.name, sandbox.name)): sandbox.path for sandbox in ended}

    def _keeping(self, keep: Iterable[ContainerId]) -> Callable[[str], bool]:
        names = _names_of(keep)
        self._ages.in_use = names
        return lambda name: name in names or self._is_live(ContainerId(name)) or self.stop.is_set()

    def _free(self, request: MakeRoom) -> int:
        space = space_of(self._work_dir)
        return space.free_inodes if request.counts_inodes else space.free_bytes

    def _shrink(self, cache: ShrinkCache, missing_bytes: int) -> bool:
        try:
            return cache(missing_bytes)
        except OSError as error:
            self.errors.append(f"a cache was not shrunk: {error}")
            return False

    def _measure(self, path: str) -> DiskUsage:
        """Return what removing the sandbox would free; its own directory is among the entries."""
        if path not in self._usages:
            usage = None
            try:
                with contextlib.closing(DiskWalk(path)) as walk:
                    while usage is None and not self.stop.is_set():
                        usage = walk.step()
            except FileNotFoundError:  # it was empty, and has just been swept
                return DiskUsage(0, 0)
            except PermissionError:
                usage = None

            if usage is None or usage.incomplete:  # a task must not protect its files by hiding their size
                usage = DiskUsage(EVERYTHING_BYTES, EVERYTHING_BYTES)
            self._usages[path] = DiskUsage(usage.used_bytes, usage.entries + 1)
        return self._usages[path]

    def _remove(self, path: str, cause: Cause) -> bool:
        self.removals.add(path, time.time(), cause)
        with contextlib.suppress(OSError):  # tried again, and reported, when the deletions have made space
            self.removals.save()

        CurveFiles(self._work_dir).remove(path)
        with contextlib.suppress(OSError):  # a note without its sandbox is never read
            remove_link(path)
            remove_note(path)
        is_gone = remove_tree(Path(path), self.stop.is_set)
        if not is_gone:
            self.errors.append(path)
            self._usages[path] = DiskUsage(0, 0)  # so that the next decision chooses another
        return is_gone

    def _save_removals(self) -> None:
        try:
            self.removals.save()
        except OSError as error:
            self.errors.append(f"removals are not recorded yet: {error}")

    def _find_vanished(self, frameworks: Sequence[FrameworkId]) -> tuple[FrameworkId, ...]:
        if not frameworks:
            return ()

        try:
            present = {path.name for path in sandboxes_of(self._work_dir).iterdir()}
        except OSError as error:
            self.errors.append(f"{error.filename}: {error.strerror}")
            return ()
        return tuple(FrameworkId(known) for name, known in _names_of(frameworks).items() if name not in present)
