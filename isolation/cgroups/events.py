"""Kernel notifications for container cgroups: OOM kills and refused forks.

One inotify descriptor serves all containers; read it when the loop reports it readable. The kernel marks memory.events
and pids.events as modified, and events are derived from changes in their counters. It merges notifications within
10 ms, so a count may grow by more than one. inotify is called through ctypes: three functions of every C library.
"""

from __future__ import annotations

import contextlib
import ctypes
import errno
import os
import struct
from collections.abc import Callable

import msgspec

from .cgroup import Cgroup, CgroupError
from .usage import counter, read_file

READ_BYTES = 65_536
MAX_READS = 64
"""Maximum reads in one turn. The descriptor stays readable if more events are queued."""

_IN_MODIFY = 0x2
_IN_Q_OVERFLOW = 0x4000
_HEADER = struct.Struct("iIII")
"""struct inotify_event. Events of a watched file carry no name."""


class OomKilled(msgspec.Struct, frozen=True):
    """The OOM killer killed processes of the cgroup, because it reached memory.max or the host ran out of memory."""

    container_id: str
    processes: int


class ForkRefused(msgspec.Struct, frozen=True):
    """Forks failed because the cgroup reached pids.max."""

    container_id: str
    times: int


_COUNTERS: dict[str, tuple[bytes, Callable[[str, int], OomKilled | ForkRefused]]] = {
    "memory.events": (b"oom_kill", OomKilled),
    "pids.events": (b"max", ForkRefused),
}
"""File -> the counter in it, and the event that its growth means."""


class _Watch(msgspec.Struct):
    """One file of one container, and its count when it was last read."""

    cgroup: Cgroup
    file: str
    count: int = 0

    def growth(self) -> int:
        """Read the counter, and return how much it has grown; 0 if the cgroup is gone."""
        before = self.count
        with contextlib.suppress(OSError):
            self.count = counter(read_file(f"{self.cgroup.directory}/{self.file}"), _COUNTERS[self.file][0])
        return self.count - before


class CgroupEvents:
    """Watches cgroups. `fileno` becomes readable when `read` has events. Not thread-safe."""

    def __init__(self) -> None:
        """Raises CgroupError when this user has too many inotify instances."""
        self._libc = ctypes.CDLL(None, use_errno=True)
        self._descriptor = int(self._libc.inotify_init1(os.O_NONBLOCK | os.O_CLOEXEC))
        if self._descriptor < 0:
            raise _error("inotify", "raise sysctl fs.inotify.max_user_instances")
        #: The watches by their inotify number, and the numbers by the container's id.
        self._watches: dict[int, _Watch] = {}
        self._numbers: dict[str, list[int]] = {}

    def fileno(self) -> int:
        return self._descriptor

    def close(self) -> None:
        """Stop watching everything."""
        if self._descriptor >= 0:
            os.close(self._descriptor)
        self._descriptor = -1

    def watch(self, cgroup: Cgroup) -> None:
        """Report the cgroup's events from now on. A repeated call does nothing. Raises CgroupError."""
        if cgroup.name in self._numbers:
            return
        numbers = self._numbers[cgroup.name] = []
        for file in _COUNTERS:
            path = f"{cgroup.directory}/{file}"
            if (number := self._libc.inotify_add_watch(self._descriptor, os.fsencode(path), _IN_MODIFY)) >= 0:
                numbers.append(number)
                self._watches[number] = _Watch(cgroup, file)
                self._watches[number].growth()
            elif ctypes.get_errno() != errno.ENOENT or not cgroup.exists():  # the controller may not be enabled
                error = _error(path, "raise sysctl fs.inotify.max_user_watches; two are used for each container")
                self.unwatch(cgroup.name)
                raise error

    def unwatch(self, container_id: str) -> None:
        """Stop watching a container, before or after its cgroup is removed."""
        for number in self._numbers.pop(container_id, ()):
            del self._watches[number]
            self._libc.inotify_rm_watch(self._descriptor, number)

    def read(self) -> list[OomKilled | ForkRefused]:
        """Return the events since the last call, if any. Never blocks."""
        changed: set[int] = set()
        with contextlib.suppress(BlockingIOError):
            for _ in range(MAX_READS):
                for number, mask, _, _ in _HEADER.iter_unpack(os.read(self._descriptor, READ_BYTES)):
                    # After an overflow of the kernel's queue (fs.inotify.max_queued_events), reread all files.
                    changed.update(self._watches if mask & _IN_Q_OVERFLOW else (number,))
        watches = (self._watches[number] for number in sorted(changed & self._watches.keys()))
        return [_COUNTERS[one.file][1](one.cgroup.name, count) for one in watches if (count := one.growth()) > 0]


def _error(path: str, fix: str) -> CgroupError:
    number = ctypes.get_errno()
    advice = f"; {fix}" if number in (errno.ENOSPC, errno.EMFILE) else ""
    return CgroupError(f"{path}: cannot be watched: {os.strerror(number)}{advice}")
