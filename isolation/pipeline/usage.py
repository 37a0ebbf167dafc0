"""Measures the resource usage of containers' process trees with psutil."""

from __future__ import annotations

import contextlib
import os
from collections.abc import Callable, Collection, Mapping
from typing import TYPE_CHECKING

from msgspec.structs import replace

from ...protocol.ids import ContainerId
from ...protocol.messages.containers import ContainerUsage, MeasureContainers, Usage
from ..launcher.process_tree import descendants_of, live_thread_of, marker_of, stat_of
from .threads import Threads

if TYPE_CHECKING:
    import psutil

MAX_PROCESSES = 20_000
"""Maximum processes read per measurement. Beyond this, usage is underreported."""

SUPERVISED = "SUPERVISED_CONTAINER_ID"
"""The variable in which a session's supervisor names its container. With the container's own marker, the supervisor
would be killed together with the task, before it has done its work."""

MAX_WAITING = 4
"""Maximum pending MeasureContainers requests. Further ones get an empty reply."""


class Measurements:
    """Answers MeasureContainers on `threads`. `refine` adds what else is known about a container's usage."""

    def __init__(
        self,
        threads: Threads,
        send: Callable[[ContainerUsage], None],
        refine: Callable[[Usage], Usage] = lambda usage: usage,
        reads_markers: bool = True,
    ) -> None:
        self._reads_markers = reads_markers
        self._threads = threads
        self._send = send
        self._refine = refine
        self._waiting = 0

    def answer(self, request: MeasureContainers, pid_of: Callable[[ContainerId], int], now_us: int) -> None:
        """Send the usage later. `pid_of` returns a container's main process; 0 if it does not run."""
        if self._waiting >= MAX_WAITING:
            self._send(ContainerUsage((), request.operation_id))
            return
        pids = {container_id: pid_of(container_id) for container_id in request.container_ids}

        def work() -> tuple[Usage, ...]:
            try:
                return tuple(map(self._refine, measure(pids, now_us, self._reads_markers)))
            except OSError:
                return ()  # the next measurement may succeed

        def then(usages: tuple[Usage, ...]) -> None:
            self._waiting -= 1
            self._send(ContainerUsage(usages, request.operation_id))

        self._waiting += 1
        self._threads.run(work, then)


def measure(pids: Mapping[ContainerId, int], now_us: int, reads_markers: bool = True) -> tuple[Usage, ...]:
    """Measure the process trees of the main processes `pids`. Containers without processes are omitted.

    A tree is the main process, its session and all their descendants. `reads_markers` adds the processes that have the
    container's id in their environment: exec sessions, and what has detached. CPU time includes reaped children, so
    short-lived processes are counted; time used by an orphan's children before its adoption is lost. Each call scans
    all processes of the host once: call it off the loop. Raises OSError.
    """
    import psutil  # an agent that is never asked saves 1 MiB

    owner_of = {pid: container for container, pid in pids.items() if pid > 0}
    marked = set(owner_of.values() if reads_markers else ())
    parents: dict[int, int] = {}
    processes: dict[int, psutil.Process] = {}
    for process in psutil.process_iter(["ppid"]):
        processes[process.pid] = process
        parents[process.pid] = process.info["ppid"] or 0
    sums: dict[ContainerId, list[int]] = {}
    known: dict[int, ContainerId | None] = dict(owner_of)
    measured = 0
    for pid, process in processes.items():
        container = _owner(pid, parents, known, owner_of, marked)
        if container is None:
            continue
        measured += 1
        if measured > MAX_PROCESSES:
            break
        try:
            with process.oneshot():
                cpu_time_ms = _cpu_time_ms(process)
                rss = process.memory_info().rss
            if not rss:  # the main thread may have ended before the others
                rss = psutil.Process(live_thread_of(pid)).memory_info().rss
        except psutil.Error:
            continue  # the process exited, or access was denied
        stat = stat_of(pid)
        if stat is None or not stat.alive:
            continue
        total = sums.setdefault(container, [0, 0, 0])
        total[0] += 1
        total[1] += cpu_time_ms
        total[2] += rss
    usages = tuple(
        Usage(container, figures[0], figures[1], figures[2], now_us)
        for container in pids
        if (figures := sums.get(container)) is not None
    )
    if not reads_markers:
        return usages

    reapers = {parents.get(pid) for pid in owner_of}
    unowned = [pid for pid, parent in parents.items() if parent in reapers and known.get(pid) is None]
    orphans = _Orphans(unowned, processes)
    return tuple(replace(usage, orphans_cpu_time_ms=orphans.cpu_time_ms(pids[usage.container_id])) for usage in usages)


def _cpu_time_ms(process: psutil.Process) -> int:
    times = process.cpu_times()
    return int(1000 * (times.user + times.system + times.children_user + times.children_system))


class _Orphans:
    """The siblings of containers' main processes that belong to no known container.

    A daemon that leaves its session and overwrites its environment, as nginx and Redis do, keeps no sign of its task.
    But the daemon is adopted by the parent of the task's main process. In Docker Engine, that parent also starts the
    commands of sessions.
    """

    def __init__(self, pids: Collection[int], processes: Mapping[int, psutil.Process]) -> None:
        import psutil

        self._stats = {pid: stat_of(pid) for pid in pids if marker_of(pid) is None}
        self._times_ms = dict.fromkeys(self._stats, 0)
        for pid in self._stats:
            for member in processes.keys() & {pid, *descendants_of(pid)}:
                with contextlib.suppress(psutil.NoSuchProcess, psutil.AccessDenied):
                    self._times_ms[pid] += _cpu_time_ms(processes[member])

    def cpu_time_ms(self, main_pid: int) -> int:
        """Return the CPU time of the orphans that may stem from this process, with their descendants."""
        main = stat_of(main_pid) if self._stats else None
        if main is None:
            return 0

        total_ms = 0
        for pid, stat in self._stats.items():
            if stat is not None and stat.parent == main.parent and stat.start_ticks >= main.start_ticks:
                total_ms += self._times_ms[pid]
        return total_ms


def _owner(
    pid: int,
    parents: Mapping[int, int],
    known: dict[int, ContainerId | None],
    leaders: Mapping[int, ContainerId],
    marked: Collection[ContainerId],
) -> ContainerId | None:
    """A process's container: that of an ancestor or its session leader, or the one of `marked` that it names."""
    chain = []
    at = pid
    while at not in known:
        chain.append(at)
        known[at] = None  # breaks a cycle caused by pid reuse during the scan
        at = parents.get(at, 0)
        if at == 0:
            break
    container = known.get(at)
    for link in reversed(chain):
        if container is None:
            container = leaders.get(_session_of(link)) or _marked_owner(link, parents.get(link, 0), marked)
        known[link] = container
    return container


def _marked_owner(pid: int, parent: int, marked: Collection[ContainerId]) -> ContainerId | None:
    """A program that sets its title overwrites its own marker. In a session, it is still the supervisor's child."""
    if not marked:
        return None

    marker = marker_of(pid) or marker_of(parent, f"{SUPERVISED}=".encode())
    return ContainerId(marker) if marker is not None and marker in marked else None


def _session_of(pid: int) -> int:
    try:
        return os.getsid(pid)
    except OSError:
        return 0
