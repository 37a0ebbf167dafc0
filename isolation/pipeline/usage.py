"""Answers requests for the usage of containers, and measures the process trees of those that have no cgroup."""

import threading
import time
from collections import defaultdict
from collections.abc import Callable, Collection, Mapping
from itertools import islice
from typing import NamedTuple

from mesos_actor.isolation.launcher.process_tree import (
    Stat,
    all_pids,
    descendants_of,
    live_thread_of,
    marker_of,
    stat_of,
)
from mesos_actor.isolation.pipeline.peaks import Peaks, Reading, Sample
from mesos_actor.protocol.ids import ContainerId
from mesos_actor.protocol.messages.containers import ContainerUsage, MeasureContainers, Usage
from mesos_actor.runtime.system.memory_use import read_process_memory, read_share_bytes
from mesos_actor.runtime.system.threads import Threads

MAX_PROCESSES = 20_000
"""Maximum processes measured of one container. Beyond this, usage is underreported."""

SUPERVISED = "SUPERVISED_CONTAINER_ID"
"""The variable in which a session's supervisor names its container. With the container's own marker, the supervisor
would be killed together with the task, before it has done its work."""

MAX_WAITING = 4
"""Maximum pending MeasureContainers requests. Further ones get an empty reply."""

MAX_DOUBLE_BYTES = 4 << 20
"""The most memory that may be counted twice without a check of which pages a container's processes share."""
PAUSE_FACTOR = 50
"""The pause after a check of shared pages, as a multiple of the check's CPU time."""

type Measure = Callable[[Mapping[ContainerId, int], int], list[Sample]]
"""A function that measures containers, given the main process of each and the time. Blocks. Raises OSError."""


class Measurements:
    """Answers the agent's requests for the resource usage of containers (MeasureContainers), on `threads`. `refine`
    adds what else is known about a container's usage.
    """

    def __init__(
        self,
        threads: Threads,
        send: Callable[[ContainerUsage], None],
        peaks: Peaks,
        measure: Measure,
        refine: Callable[[Usage], Usage] = lambda usage: usage,
    ) -> None:
        self._threads = threads
        self._send = send
        self._peaks = peaks
        self._measure = measure
        self._refine = refine
        self._waiting = 0

    def answer(self, request: MeasureContainers, pid_of: Callable[[ContainerId], int], now_us: int) -> None:
        """Send the usage later. `pid_of` returns a container's main process; 0 if it does not run."""
        if self._waiting >= MAX_WAITING:
            self._send(ContainerUsage((), request.operation_id))
            return
        pids = {container_id: pid for container_id in request.container_ids if (pid := pid_of(container_id)) > 0}

        def work() -> list[Sample]:
            try:
                return [Sample(self._refine(sample.usage), sample.reading) for sample in self._measure(pids, now_us)]
            except OSError:
                return []  # the next measurement may succeed

        def then(samples: list[Sample]) -> None:
            self._waiting -= 1
            running = (sample for sample in samples if pid_of(sample.usage.container_id))
            self._send(ContainerUsage(tuple(map(self._peaks.add_sample, running)), request.operation_id))

        self._waiting += 1
        self._threads.run(work, then)


class _TreeMemory(NamedTuple):
    """The memory of a process tree, as of these `Stat.memory_mark`s."""

    marks: dict[int, bytes]
    held_bytes: int
    reading: Reading
    next_look_s: float = 0.0


class ProcessTrees:
    """Measures the resource usage of containers by their process trees. An idle process costs one read. Thread-safe."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        #: By the pid of the main process, while that exists.
        self._memories: dict[int, _TreeMemory] = {}

    def measure(self, pids: Mapping[ContainerId, int], now_us: int) -> list[Sample]:
        """Measure the process trees of the main processes `pids`. Containers without processes are omitted.

        A tree is the main process, its session, the processes that have the container's id in their environment, and
        all their descendants. CPU time includes reaped children, so short-lived processes are counted; time used by an
        orphan's children before its adoption is lost. Scans all processes of the host. Raises OSError.
        """
        stats = {pid: stat for pid in all_pids() if (stat := stat_of(pid)) is not None}
        owners = _Owners(pids, stats)
        trees = defaultdict[ContainerId | None, dict[int, Stat]](dict)
        for pid, stat in stats.items():
            if stat.alive:
                trees[owners.find(pid)][pid] = stat

        reapers = {stats[pid].parent for pid in pids.values() if pid in stats}
        orphans = _Orphans([pid for pid, stat in trees[None].items() if stat.parent in reapers], stats)
        with self._lock:
            self._memories = {pid: memory for pid, memory in self._memories.items() if pid in stats}

        samples = []
        for container_id, main_pid in pids.items():
            if tree := trees.get(container_id):
                memory = _measure_memory(tree, self._memories.get(main_pid))
                with self._lock:
                    self._memories[main_pid] = memory
                usage = Usage(
                    container_id,
                    processes=len(tree),
                    cpu_time_ms=sum(stat.cpu_time_ms for stat in tree.values()),
                    rss_bytes=memory.held_bytes,
                    timestamp_us=now_us,
                    orphans_cpu_time_ms=orphans.cpu_time_ms(main_pid),
                )
                samples.append(Sample(usage, memory.reading))
        return samples


def _measure_memory(tree: Mapping[int, Stat], before: _TreeMemory | None) -> _TreeMemory:
    marks = {pid: stat.memory_mark for pid, stat in islice(tree.items(), MAX_PROCESSES)}
    if before is not None and before.marks == marks:
        return before

    threads = (live_thread_of(pid) if tree[pid].state == b"Z" else pid for pid in marks)
    memories = {thread: read_process_memory(thread) for thread in threads}
    reading = Reading(
        process_peak_bytes=max(memory.peak_bytes for memory in memories.values()),
        mapped_bytes=max(memory.mapped_bytes for memory in memories.values()),
    )
    largest_bytes = max(memory.held_bytes for memory in memories.values())
    total_bytes = sum(memory.held_bytes for memory in memories.values())
    if total_bytes - largest_bytes <= MAX_DOUBLE_BYTES:
        return _TreeMemory(marks, total_bytes, reading)
    if before is not None and time.monotonic() < before.next_look_s:
        return before._replace(held_bytes=min(max(before.held_bytes, largest_bytes), total_bytes), reading=reading)

    # Forked workers share most of their pages. One that has exited meanwhile has left its share to the others.
    began_s = time.thread_time()
    held_bytes = sum(read_share_bytes(thread) or read_process_memory(thread).held_bytes for thread in memories)
    pause_s = PAUSE_FACTOR * (time.thread_time() - began_s)
    return _TreeMemory(marks, held_bytes, reading, time.monotonic() + pause_s)


class _Orphans:
    """The siblings of containers' main processes that belong to no known container.

    A daemon that leaves its session and overwrites its environment, as nginx and Redis do, keeps no sign of its task.
    But the daemon is adopted by the parent of the task's main process. In Docker Engine, that parent also starts the
    commands of sessions.
    """

    def __init__(self, pids: Collection[int], stats: Mapping[int, Stat]) -> None:
        self._stats = stats
        self._times_ms: dict[int, int] = {}
        for pid in pids:
            if marker_of(pid) is None:
                members = stats.keys() & {pid, *descendants_of(pid)}
                self._times_ms[pid] = sum(stats[member].cpu_time_ms for member in members)

    def cpu_time_ms(self, main_pid: int) -> int:
        """Return the CPU time of the orphans that may stem from this process, with their descendants."""
        main = self._stats.get(main_pid)
        if main is None:
            return 0

        total_ms = 0
        for pid, time_ms in self._times_ms.items():
            stat = self._stats[pid]
            if stat.parent == main.parent and stat.start_ticks >= main.start_ticks:
                total_ms += time_ms
        return total_ms


class _Owners:
    """Finds the container of each process of one scan. `pids` has the containers' main processes."""

    def __init__(self, pids: Mapping[ContainerId, int], stats: Mapping[int, Stat]) -> None:
        self._pids = pids
        self._stats = stats
        self._leaders = {pid: container for container, pid in pids.items()}
        self._known: dict[int, ContainerId | None] = dict(self._leaders)
        self._first_ticks = min((stats[pid].start_ticks if pid in stats else 0 for pid in self._leaders), default=0)

    def find(self, pid: int) -> ContainerId | None:
        """A process's container: that of an ancestor or its session leader, or the one that it names."""
        chain = []
        at = pid
        while at not in self._known and at in self._stats:
            chain.append(at)
            self._known[at] = None  # breaks a cycle caused by pid reuse during the scan
            at = self._stats[at].parent

        container = self._known.get(at)
        for link in reversed(chain):
            container = container or self._leaders.get(self._stats[link].session) or self._named_by(link)
            self._known[link] = container
        return container

    def _named_by(self, pid: int) -> ContainerId | None:
        """A program that sets its title overwrites its own marker. In a session, it is still the supervisor's child."""
        stat = self._stats[pid]
        if stat.start_ticks < self._first_ticks:  # older than all the containers, as most of the host's processes are
            return None

        marker = marker_of(pid) or marker_of(stat.parent, f"{SUPERVISED}=".encode())
        return ContainerId(marker) if marker is not None and marker in self._pids else None
