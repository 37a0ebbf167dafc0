"""Scans sandboxes in turn on a thread. Work is done in slices, so a sandbox with millions of files delays neither the
others nor agent shutdown."""

from __future__ import annotations

import asyncio
import errno
import threading
import time
from collections import deque
from collections.abc import Callable, Iterable
from typing import NamedTuple, Protocol, TypeVar

from ...protocol.ids import ContainerId
from ...protocol.ports import TimerHandle
from ..pipeline.threads import Threads
from .usage import AGENTS_OWN, ENTRIES_A_SLICE, DiskUsage, DiskWalk

MAX_WALKS = 16
"""Maximum concurrent scans; other sandboxes wait."""
LOOKS_A_SLICE = 100
"""Maximum sandbox checks started per slice."""

T = TypeVar("T")


class Target(NamedTuple):
    """A sandbox to check. `counted` gives its project quota usage, if any; below `limit_bytes`, no scan is needed."""

    container_id: ContainerId
    sandbox: str
    limit_bytes: int
    counted: Callable[[], int | None] | None = None


class Look(NamedTuple):
    """The result for one sandbox."""

    container_id: ContainerId
    usage: DiskUsage


class Round:
    """Checks each target once. Call `step` on a thread until `done`."""

    def __init__(self, targets: Iterable[Target]) -> None:
        self._waiting = deque(targets)
        self._walks: deque[tuple[Target, DiskWalk, int | None]] = deque()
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


def _counted(target: Target) -> int | None:
    try:
        return target.counted() if target.counted is not None else None
    except OSError:
        return None  # fall back to scanning


def _look(target: Target, usage: DiskUsage, counted: int | None) -> Look:
    """Combine the results: the quota's count is authoritative, and the scan shows where the space is used."""
    if counted is not None:
        usage = DiskUsage(counted, usage.entries, "", usage.biggest, usage.biggest_bytes)
    return Look(target.container_id, usage)


class Schedule(Protocol):
    """A clock, timers and a worker thread."""

    def now_s(self) -> float: ...
    def call_later(self, delay_s: float, fn: Callable[[], None]) -> TimerHandle: ...
    def on_thread(self, work: Callable[[], T], then: Callable[[T], None]) -> None:
        """Call `work` on the thread, then `then` with its result on the loop."""

    def close(self) -> None: ...


class LoopSchedule:
    """A Schedule backed by the running asyncio loop and a thread pool."""

    def __init__(self, threads: int = 1, name: str = "disk") -> None:
        self._loop = asyncio.get_running_loop()
        self._closed = False
        self._threads = Threads(self._loop, threads, name, lambda: self._closed)

    def now_s(self) -> float:
        return time.monotonic()

    def call_later(self, delay_s: float, fn: Callable[[], None]) -> TimerHandle:
        return self._loop.call_later(delay_s, fn)

    def on_thread(self, work: Callable[[], T], then: Callable[[T], None]) -> None:
        self._threads.run(work, then)

    def close(self) -> None:
        self._closed = True
        self._threads.close()
