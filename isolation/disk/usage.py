"""Measures sandboxes' disk usage by walking their directory trees in slices, on a thread.

Like `du`, it counts blocks, counts hard-linked files once, does not follow symlinks, and stays on one file system.
Deleted but open files are missed; only project quotas (quota.py) count them.

So a sandbox with millions of files delays neither the others nor the agent's shutdown.
"""

import asyncio
import contextlib
import errno
import os
import stat
import threading
import time
from collections import deque
from collections.abc import Callable, Collection, Iterable, Iterator
from typing import NamedTuple, Protocol

import msgspec

from mesos_actor.isolation.inside import open_inside
from mesos_actor.protocol.ids import ContainerId
from mesos_actor.protocol.ports import TimerHandle
from mesos_actor.runtime.system.threads import Threads

ENTRIES_A_SLICE = 10_000
"""The directory entries that one slice of a scan covers, in about 20 ms."""
MAX_ENTRIES = 5_000_000
"""Maximum entries per sandbox; more would take too long to measure."""
MAX_DEPTH = 100
"""Maximum directory depth. Each level holds two descriptors during the walk."""
MAX_LINKED = 200_000
"""Maximum hard-linked files remembered. Further ones are counted once per link."""
BLOCK_BYTES = 512
"""The unit of st_blocks, whatever the file system's own."""
SETTLED_S = 3_600
"""The time without a change after which a file no longer counts as something that its task is writing."""
AGENTS_OWN = (errno.EMFILE, errno.ENFILE, errno.ENOMEM)
"""Errors caused by the agent's own resource limits, not by the sandbox."""
_DIRECTORY = os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW | os.O_CLOEXEC


class DiskUsage(msgspec.Struct, frozen=True):
    """The disk usage of a directory tree, as measured by one scan."""

    used_bytes: int
    entries: int
    incomplete: str = ""
    """Why `used_bytes` is only a lower bound; empty if it is exact."""
    biggest: str = ""
    """Relative path of the directory whose direct files use the most space; empty for the top, or without files."""
    biggest_bytes: int = 0
    settled_bytes: int = 0
    """The part of `used_bytes` in files that have not changed for SETTLED_S."""
    settled_entries: int = 0

    def __add__(self, other: DiskUsage) -> DiskUsage:
        with_biggest = max(self, other, key=lambda usage: usage.biggest_bytes)
        return msgspec.structs.replace(
            with_biggest,
            used_bytes=self.used_bytes + other.used_bytes,
            entries=self.entries + other.entries,
            settled_bytes=self.settled_bytes + other.settled_bytes,
            settled_entries=self.settled_entries + other.settled_entries,
            incomplete=self.incomplete or other.incomplete,
        )


class _Directory(msgspec.Struct, eq=False):
    """A directory being scanned."""

    name: str
    descriptor: int
    entries: Iterator[os.DirEntry[str]]
    """The entries not scanned yet."""
    file_bytes: int = 0
    """Usage of its direct files, excluding subdirectories."""


class DiskWalk:
    """One incremental scan of the disk usage of the directory `path`. Call `step` on a thread until it returns a
    result, or call `close`.
    """

    def __init__(self, path: str, max_entries: int = MAX_ENTRIES) -> None:
        """Raises OSError when the directory cannot be opened."""
        self._max_entries = max_entries
        self._entries = 0
        self._linked: set[tuple[int, int]] = set()
        #: The stack of directories from the top to the current one.
        self._open: list[_Directory] = []
        self._biggest = ""
        self._biggest_bytes = 0
        self._settled_before_s = time.time() - SETTLED_S
        self._settled_bytes = 0
        self._settled_entries = 0
        descriptor = os.open(path, _DIRECTORY)
        found = os.fstat(descriptor)
        self._device = found.st_dev
        self._used_bytes = found.st_blocks * BLOCK_BYTES
        self._enter("", descriptor)

    def close(self) -> None:
        while self._open:
            self._leave()

    def step(self, entries: int = ENTRIES_A_SLICE) -> DiskUsage | None:
        """Scan up to `entries` more entries; returns None if unfinished. Raises OSError for AGENTS_OWN errors, after
        which the caller must call `close`."""
        for _ in range(entries):
            if not self._open:
                return self._found()
            if self._entries >= self._max_entries:
                return self._found(f"it has more than {self._max_entries} files and directories")
            problem = self._look()
            if problem:
                return self._found(problem)
        return None if self._open else self._found()

    def _found(self, incomplete: str = "") -> DiskUsage:
        self.close()
        return DiskUsage(
            self._used_bytes,
            self._entries,
            incomplete,
            self._biggest,
            self._biggest_bytes,
            self._settled_bytes,
            self._settled_entries,
        )

    def _enter(self, name: str, descriptor: int) -> None:
        try:
            self._open.append(_Directory(name, descriptor, os.scandir(descriptor)))
        except BaseException:
            os.close(descriptor)
            raise

    def _leave(self) -> None:
        if self._open[-1].file_bytes > self._biggest_bytes:
            self._biggest_bytes = self._open[-1].file_bytes
            self._biggest = "/".join(directory.name for directory in self._open[1:])
        left = self._open.pop()
        close = getattr(left.entries, "close", None)
        if close is not None:
            close()
        os.close(left.descriptor)

    def _look(self) -> str:
        """Scan the next entry. Returns the reason if the walk cannot continue."""
        here = self._open[-1]
        try:
            entry = next(here.entries, None)
            if entry is None:
                self._leave()
                return ""
            found = entry.stat(follow_symlinks=False)
        except OSError as error:
            return _trouble(error)
        self._entries += 1
        is_settled = found.st_ctime < self._settled_before_s  # unlike the time of modification, a task cannot set this
        self._settled_entries += is_settled
        if found.st_dev != self._device:
            return ""
        if stat.S_ISDIR(found.st_mode):
            self._used_bytes += found.st_blocks * BLOCK_BYTES
            if len(self._open) >= MAX_DEPTH:
                return f"it is more than {MAX_DEPTH} directories deep"
            return self._descend(entry.name, here.descriptor)
        elif found.st_nlink < 2 or self._is_first(found):
            self._used_bytes += found.st_blocks * BLOCK_BYTES
            here.file_bytes += found.st_blocks * BLOCK_BYTES
            self._settled_bytes += found.st_blocks * BLOCK_BYTES if is_settled else 0
        return ""

    def _descend(self, name: str, here: int) -> str:
        try:
            descriptor = open_inside(here, name, _DIRECTORY)
            if os.fstat(descriptor).st_dev != self._device:  # something was mounted there just now
                os.close(descriptor)
            else:
                self._enter(name, descriptor)
        except OSError as error:
            return _trouble(error)
        return ""

    def _is_first(self, found: os.stat_result) -> bool:
        key = (found.st_dev, found.st_ino)
        if key in self._linked:
            return False
        if len(self._linked) < MAX_LINKED:
            self._linked.add(key)
        return True


def _trouble(error: OSError) -> str:
    """Explain why the walk cannot continue. Re-raises errors that the sandbox did not cause."""
    if error.errno in (errno.ENOENT, errno.ENOTDIR, errno.ELOOP):
        return ""  # the task removed or replaced it meanwhile
    if error.errno in AGENTS_OWN:
        raise error
    return f"something in it cannot be read: {error.strerror}"


def measured(path: str) -> DiskUsage:
    """Measure `path` in one blocking call. Raises OSError."""
    with contextlib.closing(DiskWalk(path)) as walk:
        while (found := walk.step()) is None:
            pass
        return found


ENTRIES_PER_S = 5_000
"""The rate at which all large directory trees together are scanned. It takes 2 to 4 % of a core."""
MAX_WALKS = 16
"""Maximum concurrent scans; other sandboxes wait."""
LOOKS_A_SLICE = 100
"""Maximum sandbox checks started per slice."""


class WalkPacer:
    """A rate limiter for scans of large directory trees, which spaces them so that together they cover ENTRIES_PER_S.
    Small trees are always due.
    """

    def __init__(self) -> None:
        #: For each large tree, its entries and the end of its last walk.
        self._walked: dict[ContainerId, tuple[int, float]] = {}

    def note(self, name: ContainerId, usage: DiskUsage, now_s: float) -> None:
        """Remember a finished walk."""
        self._walked.pop(name, None)
        if usage.entries > ENTRIES_A_SLICE:
            self._walked[name] = (usage.entries, now_s)

    def select_due(self, names: Collection[ContainerId], now_s: float) -> list[ContainerId]:
        """Return the trees whose next scan is due, and forget all trees that are not in `names`."""
        self._walked = {name: self._walked[name] for name in names if name in self._walked}
        rest_s = sum(entries for entries, _ in self._walked.values()) / ENTRIES_PER_S
        resting = {name for name, (_, ended_s) in self._walked.items() if now_s < ended_s + rest_s}
        return [name for name in names if name not in resting]


class ScanTarget(NamedTuple):
    """A sandbox whose disk usage is to be checked. `counted` gives its project quota usage, if any; below
    `limit_bytes`, no scan is needed.
    """

    container_id: ContainerId
    sandbox: str
    limit_bytes: int
    counted: Callable[[], int | None] | None = None


class Look(NamedTuple):
    """The measured disk usage of one container's sandbox."""

    container_id: ContainerId
    usage: DiskUsage


class Round:
    """One round of disk usage checks, which measures each sandbox once. `run` calls `step` on a thread until it is
    `done`.
    """

    def __init__(self, targets: Iterable[ScanTarget]) -> None:
        self._waiting = deque(targets)
        self._walks: deque[tuple[ScanTarget, DiskWalk, int | None]] = deque()
        self._lock = threading.Lock()
        self._closed = False

    @property
    def done(self) -> bool:
        """Whether all targets are checked. Call between steps."""
        return not self._waiting and not self._walks

    def close(self) -> None:
        """Close open directories. Waits for a running step, about 20 ms at most."""
        with self._lock:
            self._closed = True
            self._waiting.clear()
            while self._walks:
                self._walks.pop()[1].close()

    def run(self, schedule: Schedule, on_look: Callable[[Look], None], on_done: Callable[[], None]) -> None:
        """Check all targets in slices. The two functions are called on the loop."""

        def stepped(looks: list[Look]) -> None:
            for look in looks:
                on_look(look)
            if self.done:
                on_done()
            else:
                schedule.on_thread(self.step, stepped)

        schedule.on_thread(self.step, stepped)

    def step(self) -> list[Look]:
        """Run one slice. Returns the results that it completed."""
        with self._lock:
            found = self._begin()
            count = len(self._walks)
            for _ in range(count):
                target, walk, counted = self._walks.popleft()
                try:
                    usage = walk.step(ENTRIES_A_SLICE // count)
                except OSError:
                    walk.close()  # the agent is short of descriptors or memory; retry in the next round
                    continue
                if usage is None:
                    self._walks.append((target, walk, counted))
                else:
                    found.append(_look(target, usage, counted))
            return found

    def _begin(self) -> list[Look]:
        found = []
        for _ in range(LOOKS_A_SLICE):
            if self._closed or not self._waiting or len(self._walks) >= MAX_WALKS:
                break
            target = self._waiting.popleft()
            counted = _counted(target)
            if counted is not None and counted <= target.limit_bytes:
                found.append(Look(target.container_id, DiskUsage(counted, 0)))
                continue
            try:
                self._walks.append((target, DiskWalk(target.sandbox), counted))
            except OSError as error:
                if error.errno in (errno.ENOENT, *AGENTS_OWN):
                    continue  # the sandbox was just collected, or the agent is short of descriptors or memory
                why = f"the sandbox cannot be read: {error.strerror}"
                found.append(_look(target, DiskUsage(0, 0, why), counted))
        return found


def _counted(target: ScanTarget) -> int | None:
    try:
        return target.counted() if target.counted is not None else None
    except OSError:
        return None  # fall back to scanning


def _look(target: ScanTarget, usage: DiskUsage, counted: int | None) -> Look:
    """Combine the results: the quota's count is authoritative, and the scan shows where the space is used."""
    if counted is not None:
        usage = msgspec.structs.replace(usage, used_bytes=counted, incomplete="")
    return Look(target.container_id, usage)


class Schedule(Protocol):
    """The interface to a clock, timers and a worker thread, which tests can replace."""

    def now_s(self) -> float: ...
    def call_later(self, delay_s: float, fn: Callable[[], None]) -> TimerHandle: ...
    def on_thread[T](self, work: Callable[[], T], then: Callable[[T], None]) -> None:
        """Call `work` on the thread, then `then` with its result on the loop."""

    def close(self) -> None: ...


class LoopSchedule:
    """A clock, timers and worker threads, backed by the running asyncio loop and a thread pool."""

    def __init__(self, threads: int = 1, name: str = "disk") -> None:
        self._loop = asyncio.get_running_loop()
        self._threads = Threads(threads, name, self._loop)

    def now_s(self) -> float:
        return time.monotonic()

    def call_later(self, delay_s: float, fn: Callable[[], None]) -> TimerHandle:
        return self._loop.call_later(delay_s, fn)

    def on_thread[T](self, work: Callable[[], T], then: Callable[[T], None]) -> None:
        self._threads.run(work, then)

    def close(self) -> None:
        self._threads.close()
