"""Tells the agent when a file in a sandbox changes for which a reader waits (actors/agent_parts/held_reads.py).

A watch ends with its first event, so a file that nobody waits for costs nothing, however fast it is written. One
without an event ends when no read can be held for it any more.
"""

import asyncio
import os
import stat
import threading
from collections.abc import Callable

from mesos_actor.protocol.messages.containers import MAX_WAIT_MS, FileChanged
from mesos_actor.runtime.system.inotify import (
    ATTRIB,
    CLOSE_WRITE,
    MODIFY,
    MOVE_SELF,
    ONE_SHOT,
    OVERFLOW,
    Inotify,
    max_user_watches,
)

MAX_WATCHES = 20_000
"""The most files that are watched. Further ones are polled by their readers."""
SHARE_OF_WATCHES = 0.25
"""The most that is taken of the Unix user's watches. No container starts without watches on its cgroup."""
SWEEP_S = MAX_WAIT_MS / 1_000
"""The interval at which the watches end that nobody has asked for during the last interval."""
EVENTS = MODIFY | CLOSE_WRITE | ATTRIB | MOVE_SELF | ONE_SHOT
"""A file that is renamed or removed counts as changed, because its path may lead to another one next."""


class FileChanges:
    """The watched files of all sandboxes. Create and close it on the loop, on which it also calls `report`."""

    def __init__(self, report: Callable[[FileChanged], None]) -> None:
        self._report = report
        self._loop = asyncio.get_running_loop()
        self._lock = threading.Lock()
        #: Made at its first use, since a Unix user has few instances.
        self._inotify: Inotify | None = None
        self._is_closed = False
        #: A watch's number -> what to report. A file may have several paths.
        self._watches: dict[int, set[FileChanged]] = {}
        self._count = 0
        self._max_count = min(MAX_WATCHES, int(max_user_watches() * SHARE_OF_WATCHES))
        #: The numbers of the watches that were asked for since the last sweep.
        self._wanted: set[int] = set()
        self._sweeper: asyncio.TimerHandle | None = None

    def watch(self, descriptor: int, change: FileChanged) -> bool:
        """Report the next change of an open file, once. Returns False if it cannot be watched. Thread-safe."""
        if not stat.S_ISREG(os.fstat(descriptor).st_mode):
            return False
        with self._lock:
            if self._is_closed or self._count >= self._max_count:
                return False
            try:
                # By its descriptor, because a task could make the path lead elsewhere.
                number = self._opened().add(f"/proc/self/fd/{descriptor}", EVENTS)
            except OSError:  # one of the limits under fs.inotify is reached
                return False

            changes = self._watches.setdefault(number, set())
            self._count += change not in changes
            changes.add(change)
            self._wanted.add(number)
        return True

    def _opened(self) -> Inotify:
        if self._inotify is None:
            self._inotify = Inotify()
            self._loop.call_soon_threadsafe(self._listen, self._inotify)
        return self._inotify

    def _listen(self, inotify: Inotify) -> None:
        if not self._is_closed:
            self._loop.add_reader(inotify.fileno(), self._on_events, inotify)
            self._sweep(inotify)

    def _sweep(self, inotify: Inotify) -> None:
        """The kernel confirms each removal with an event, so a reader that still waits looks again."""
        with self._lock:
            for number in self._watches.keys() - self._wanted:
                inotify.remove(number)
            self._wanted.clear()
        self._sweeper = self._loop.call_later(SWEEP_S, self._sweep, inotify)

    def _on_events(self, inotify: Inotify) -> None:
        with self._lock:
            numbers = inotify.read()
            if OVERFLOW in numbers:
                numbers = set(self._watches)
                for number in numbers:
                    inotify.remove(number)
            changes = [change for number in numbers for change in self._watches.pop(number, ())]
            self._count -= len(changes)

        for change in changes:
            self._report(change)

    def close(self) -> None:
        """End all watches."""
        if self._sweeper is not None:
            self._sweeper.cancel()
        with self._lock:
            if self._inotify is not None and not self._is_closed:
                self._loop.remove_reader(self._inotify.fileno())
                self._inotify.close()
            self._is_closed = True
