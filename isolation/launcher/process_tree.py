"""Reads process trees and container markers from /proc.

Standard library only: the launcher imports this. A process that exits while being read gives None or is omitted; it
never causes an exception.

`/proc/<pid>/task/<tid>/children` is exact for our own children: a child leaves the list only when we reap it, and we do
not reap while reading. The warning in Documentation/filesystems/proc.rst ("reliable only if all the child processes are
stopped") applies to the children of other processes, for which callers rescan after each round.
"""

# ruff: noqa: PTH115, PTH208
import contextlib
import os
import resource
import signal
import time

from mesos_actor.runtime.system.portable_calls import pidfd_open, pidfd_send_signal

MARKER_PREFIX = b"MESOS_CONTAINER_ID="
"""The start of the environment entry that marks a process with its container's id."""
_TICKS_PER_S = os.sysconf("SC_CLK_TCK")
_ENVIRON_BYTES = 2 << 20


class Stat:
    """The status of a process, parsed from /proc/<pid>/stat. `start_ticks` counts from the boot, in clock ticks."""

    __slots__ = ("_fields", "group", "has_executed", "parent", "session", "start_ticks", "state", "threads")

    def __init__(self, line: bytes) -> None:
        fields = line[line.rindex(b")") + 2 :].split()
        self.state = fields[0]
        self.parent = int(fields[1])
        self.group = int(fields[2])
        self.session = int(fields[3])
        self.has_executed = not int(fields[6]) & 0x40  # PF_FORKNOEXEC
        self.threads = int(fields[17])
        self.start_ticks = int(fields[19])
        self._fields = fields

    @property
    def cpu_time_ms(self) -> int:
        """Its user and system time, with that of the children that it has reaped."""
        return sum(map(int, self._fields[11:15])) * 1_000 // _TICKS_PER_S

    @property
    def memory_mark(self) -> bytes:
        """Its page faults and resident pages. While they stay the same, so does its memory."""
        return b" ".join((self._fields[7], self._fields[9], self._fields[21]))

    @property
    def is_exiting(self) -> bool:
        """Whether its main thread has begun to exit, or has SIGKILL pending."""
        has_kill_pending = int(self._fields[28]) & 1 << (signal.SIGKILL - 1)
        return bool(int(self._fields[6]) & 0x4 or has_kill_pending)  # PF_EXITING

    @property
    def alive(self) -> bool:
        """False for a zombie, which holds a pid and nothing else.

        `state` is only the main thread's. That thread can end before the others, which then still run and hold the
        process's files and locks.
        """
        return self.threads > 1 or self.state not in (b"Z", b"X", b"x")


def read(path: str, limit: int = 65536) -> bytes:
    """Return the start of a file. Raises OSError."""
    descriptor = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
    try:
        parts = []
        while part := os.read(descriptor, limit):
            parts.append(part)
            if sum(map(len, parts)) >= limit:
                break
        return b"".join(parts)
    finally:
        os.close(descriptor)


def stat_of(pid: int) -> Stat | None:
    """Read /proc/<pid>/stat; None if there is no such process."""
    try:
        return Stat(read(f"/proc/{pid}/stat", 4096))
    except OSError, ValueError, IndexError:
        return None


def live_thread_of(pid: int) -> int:
    """Return the id under which /proc shows the process's memory, environment and files: `pid`, or the id of another
    thread if the main thread has ended."""
    stat = stat_of(pid)
    if stat is None or stat.state != b"Z":
        return pid

    try:
        threads = map(int, os.listdir(f"/proc/{pid}/task"))
    except OSError:
        return pid
    return next((thread for thread in threads if thread != pid), pid)


def waits_for_disk(pid: int) -> bool:
    """Whether a thread of the process is in uninterruptible sleep."""
    try:
        threads = map(int, os.listdir(f"/proc/{pid}/task"))
    except OSError:
        return False
    return any(stat is not None and stat.state == b"D" for stat in map(stat_of, threads))


def all_pids() -> list[int]:
    return [int(name) for name in os.listdir("/proc") if name.isdigit()]


def children_of(pid: int) -> list[int]:
    """The children of every thread of `pid`; empty when it is gone."""
    found: list[int] = []
    with contextlib.suppress(OSError):  # it exited and its children were reparented; the caller's next round finds them
        for thread in os.listdir(f"/proc/{pid}/task"):
            found += map(int, read(f"/proc/{pid}/task/{thread}/children").split())
    return found


def descendants_of(pid: int) -> list[int]:
    """Children, their children and so on, nearest first; at most as many as there are processes."""
    found: list[int] = []
    seen = {pid}
    waiting = [pid]
    while waiting:
        for child in children_of(waiting.pop()):
            if child not in seen:
                seen.add(child)
                found.append(child)
                waiting.append(child)
    return found


def kill_descendants(pid: int) -> None:
    """Send SIGKILL to the present descendants of `pid`, except those that this user may not signal."""
    for descendant in descendants_of(pid):
        with contextlib.suppress(ProcessLookupError, PermissionError):
            os.kill(descendant, signal.SIGKILL)


class OwnChildren:
    """The children of this process's main thread, living and dead, that were not reaped yet."""

    def __init__(self) -> None:
        path = f"/proc/self/task/{os.getpid()}/children"
        self._descriptor = os.open(path, os.O_RDONLY | os.O_CLOEXEC)

    def _listing(self) -> bytes:
        text = os.pread(self._descriptor, 65536, 0)
        if len(text) < 2048:
            return text
        while more := os.pread(self._descriptor, 65536, len(text)):
            text += more
        return text

    def count(self) -> int:
        return self._listing().count(b" ")

    def pids(self) -> list[int]:
        return list(map(int, self._listing().split()))


def marker_of(pid: int, prefix: bytes = MARKER_PREFIX) -> str | None:
    """The container id in the process's initial environment, if any."""
    environment = _environment_of(pid)
    if not environment and (thread := live_thread_of(pid)) != pid:
        environment = _environment_of(thread)

    for entry in environment.split(b"\0"):
        if entry.startswith(prefix):
            return os.fsdecode(entry[len(prefix) :])
    return None


def _environment_of(thread: int) -> bytes:
    try:
        return read(f"/proc/{thread}/environ", _ENVIRON_BYTES)
    except OSError:
        return b""


def places_of(pid: int) -> list[str]:
    """The paths of the process's working directory and standard streams, where readable."""
    thread = live_thread_of(pid)
    places = []
    for link in ("cwd", "fd/1", "fd/2", "fd/0"):
        with contextlib.suppress(OSError):
            places.append(os.readlink(f"/proc/{thread}/{link}"))
    return places


def boot_id() -> str:
    """The kernel's name for this boot."""
    return read("/proc/sys/kernel/random/boot_id").decode().strip()


def boot_ticks() -> int:
    """The current time in the unit of `Stat.start_ticks`, rounded down."""
    return int(time.clock_gettime_ns(time.CLOCK_BOOTTIME) * _TICKS_PER_S // 1_000_000_000)


def marked(container_ids: set[str]) -> dict[str, list[int]]:
    """All live processes marked with one of `container_ids`, by container. Scans all of /proc."""
    found: dict[str, list[int]] = {}
    for pid in all_pids():
        container_id = marker_of(pid)
        if container_id in container_ids:
            stat = stat_of(pid)
            if stat is not None and stat.alive:
                found.setdefault(container_id, []).append(pid)
    return found


def family_of(pid: int, times: tuple[int, int], container_id: str) -> dict[int, Stat]:
    """The live processes of a container that is not our child: `pid`, its session, processes with its marker, and their
    descendants. `times` is the range of the start time of `pid`, in clock ticks. Scans all of /proc."""
    everybody = {p: stat for p in all_pids() if (stat := stat_of(p)) is not None}
    everybody.pop(os.getpid(), None)
    leader = everybody.get(pid)
    # A session id is not reused while the session has members, so a newer leader means the old session is gone.
    session = pid if leader is None or times[0] <= leader.start_ticks <= times[1] else -1
    found = {}
    for p, stat in everybody.items():
        mark = marker_of(p)
        if mark == container_id or (mark is None and stat.session == session):
            found[p] = stat
    grew = True
    while grew:
        more = {p: s for p, s in everybody.items() if s.parent in found and p not in found}
        found.update(more)
        grew = bool(more)
    return {p: stat for p, stat in found.items() if stat.alive}


def signal_session(leader: int, number: int) -> int:
    """Signal the live processes of a session, its leader first, and return how many there are. Scans all of /proc."""
    count = 0
    for pid in dict.fromkeys((leader, *all_pids())):
        with contextlib.suppress(OSError):  # it has ended, or runs as another user
            if os.getsid(pid) != leader:
                continue
            stat = stat_of(pid)
            if stat is not None and stat.alive and stat.session == leader and signal_if_same(pid, stat, number):
                count += 1
    return count


def signal_if_same(pid: int, stat: Stat, number: int) -> bool:
    """Signal `pid` if it is still the process described by `stat`, and return whether it is. Raises PermissionError."""
    try:
        handle = pidfd_open(pid)
    except ProcessLookupError:
        return False
    try:
        now = stat_of(pid)
        if now is None or now.start_ticks != stat.start_ticks:
            return False
        pidfd_send_signal(handle, number)
        return True
    except ProcessLookupError:
        return False
    finally:
        os.close(handle)


def reap_child() -> tuple[int, int, resource.struct_rusage]:
    """Like `os.wait4(-1, os.WNOHANG)`, but the status is always that of an exit. A child that has made us its tracer
    (PTRACE_TRACEME) reports its stops too; nobody would continue it, so it is killed. Raises ChildProcessError."""
    while (reaped := os.wait4(-1, os.WNOHANG))[0] and os.WIFSTOPPED(reaped[1]):
        os.kill(reaped[0], signal.SIGKILL)
    return reaped
