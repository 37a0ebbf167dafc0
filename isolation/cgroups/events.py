"""Reads the kernel's reports about containers' limits: notifications of OOM kills and refused forks, and the kernel
log.

One inotify descriptor serves all containers; read it when the loop reports it readable. The kernel marks memory.events
and pids.events as modified, and events are derived from changes in their counters. It merges notifications within
10 ms, so a count may grow by more than one.

The kernel log names the processes that the OOM killer killed. After the kill, only the log shows which process was the
largest. Reading it requires root or sysctl kernel.dmesg_restrict=0. An unreadable log is not an error; the report just
has less detail.

    oom-kill:constraint=CONSTRAINT_MEMCG,...,oom_memcg=/tree/x,task_memcg=/tree/x,task=tail,pid=71,uid=0
    Memory cgroup out of memory: Killed process 71 (tail) total-vm:66252kB, anon-rss:64948kB, file-rss:1408kB, ...

Kernel: mm/oom_kill.c (`dump_oom_summary`, `__oom_kill_process`); Documentation/ABI/testing/dev-kmsg.
"""

import contextlib
import errno
import os
import re
from collections import deque
from collections.abc import Callable

import msgspec

from mesos_actor.isolation.cgroups.cgroup import Cgroup, CgroupError
from mesos_actor.isolation.cgroups.files import counter, read_file
from mesos_actor.isolation.launcher.cgroup_members import key_of, keys_in
from mesos_actor.runtime.system.inotify import MODIFY, OVERFLOW, Inotify

RECORD_BYTES = 8_192
"""The most bytes that one read of /dev/kmsg returns."""
MAX_RECORDS = 20_000
"""The most records of the kernel log that one call reads, oldest first."""
MAX_VICTIMS = 200
"""The most victims of the OOM killer that are remembered; the oldest is dropped."""

_SUMMARY = re.compile(r"oom-kill:.*\btask_memcg=(?P<place>[^,]*),task=(?P<name>.*),pid=(?P<pid>\d+),uid=\d+")
_KILLED = re.compile(r"Killed process (?P<pid>\d+) \((?P<name>.*)\) total-vm:\d+kB(?P<rest>.*)")
_SCORE = re.compile(r"oom_score_adj:(-?\d+)")
_RSS = re.compile(r"(?:anon|file|shmem)-rss:(\d+)kB")


class Victim(msgspec.Struct, frozen=True):
    """A process that the OOM killer has killed. `rss_bytes` is its resident memory."""

    pid: int
    name: str
    rss_bytes: int
    place: str
    """Its cgroup path; empty if it was killed only as part of another victim's group."""
    score_adjustment: int = 0


class KernelLog:
    """An incremental reader of the kernel log, which finds the OOM killer's victims. Never raises."""

    def __init__(self, path: str = "/dev/kmsg") -> None:
        self._path = path
        self._descriptor = -1
        self._refused = False
        self._place: dict[int, str] = {}
        self._victims: deque[Victim] = deque(maxlen=MAX_VICTIMS)

    def close(self) -> None:
        if self._descriptor >= 0:
            os.close(self._descriptor)
        self._descriptor = -1

    def victims(self, directory: str) -> list[Victim]:
        """The processes that the OOM killer chose in the cgroup at `directory` or its descendants."""
        self._read()
        key = key_of(directory)
        return [victim for victim in self._victims if key in keys_in(victim.place)]

    def _read(self) -> None:
        if self._descriptor < 0 and not self._refused:
            try:
                self._descriptor = os.open(self._path, os.O_RDONLY | os.O_NONBLOCK | os.O_CLOEXEC)
            except OSError:
                self._refused = True
        if self._descriptor < 0:
            return
        for _ in range(MAX_RECORDS):
            try:
                record = os.read(self._descriptor, RECORD_BYTES)
            except OSError as error:
                if error.errno == errno.EPIPE:
                    continue  # the record was overwritten; the next read resumes at the oldest one
                return
            if not record:
                return
            self.add_line(record.decode(errors="replace").partition(";")[2].partition("\n")[0])

    def add_line(self, line: str) -> None:
        """Parse one log line."""
        if found := _SUMMARY.search(line):
            self._place = {int(found["pid"]): found["place"]}
        elif found := _KILLED.search(line):
            pid = int(found["pid"])
            rss_bytes = 1024 * sum(map(int, _RSS.findall(found["rest"])))
            score = _SCORE.search(found["rest"])
            adjustment = int(score[1]) if score else 0
            self._victims.append(Victim(pid, found["name"], rss_bytes, self._place.pop(pid, ""), adjustment))


class OomKilled(msgspec.Struct, frozen=True):
    """An event that reports that the OOM killer has killed processes of a cgroup, because the cgroup reached memory.max
    or the host ran out of memory.
    """

    container_id: str
    processes: int


class ForkRefused(msgspec.Struct, frozen=True):
    """An event that reports that forks have failed because a cgroup reached pids.max."""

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
    """Watches cgroups through inotify for OOM kills and refused forks. `fileno` becomes readable when `read` has
    events. Not thread-safe.
    """

    def __init__(self) -> None:
        """Raises CgroupError when this user has too many inotify instances."""
        try:
            self._inotify = Inotify()
        except OSError as error:
            raise _error("inotify", error, "raise sysctl fs.inotify.max_user_instances") from None
        #: The watches by their inotify number, and the numbers by the container's id.
        self._watches: dict[int, _Watch] = {}
        self._numbers: dict[str, list[int]] = {}

    def fileno(self) -> int:
        return self._inotify.fileno()

    def close(self) -> None:
        """Stop watching everything."""
        self._inotify.close()

    def watch(self, cgroup: Cgroup) -> None:
        """Report the cgroup's events from now on. A repeated call does nothing. Raises CgroupError."""
        if cgroup.name in self._numbers:
            return
        numbers = self._numbers[cgroup.name] = []
        for file in _COUNTERS:
            path = f"{cgroup.directory}/{file}"
            try:
                number = self._inotify.add(path, MODIFY)
            except OSError as error:
                if error.errno == errno.ENOENT and cgroup.exists():  # the controller may not be enabled
                    continue
                self.unwatch(cgroup.name)
                fix = "raise sysctl fs.inotify.max_user_watches; two are used for each container"
                raise _error(path, error, fix) from None
            numbers.append(number)
            self._watches[number] = _Watch(cgroup, file)
            self._watches[number].growth()

    def unwatch(self, container_id: str) -> None:
        """Stop watching a container, before or after its cgroup is removed."""
        for number in self._numbers.pop(container_id, ()):
            del self._watches[number]
            self._inotify.remove(number)

    def read(self) -> list[OomKilled | ForkRefused]:
        """Return the events since the last call, if any. Never blocks."""
        changed = self._inotify.read()
        if OVERFLOW in changed:
            changed = set(self._watches)
        watches = (self._watches[number] for number in sorted(changed & self._watches.keys()))
        return [
            _COUNTERS[watch.file][1](watch.cgroup.name, count) for watch in watches if (count := watch.growth()) > 0
        ]


def _error(path: str, error: OSError, fix: str) -> CgroupError:
    advice = f"; {fix}" if error.errno in (errno.ENOSPC, errno.EMFILE) else ""
    return CgroupError(f"{path}: cannot be watched: {error.strerror}{advice}")
