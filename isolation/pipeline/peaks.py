"""Estimates the peak of the memory that a container holds (memory_use.py).

The kernel keeps no such peak, and samples miss a short spike. So the peak is the largest of three figures:

1. The largest sample.
2. The kernel's peak of the largest process, less the mapped files.
3. The kernel's peak of the cgroup, less all the cache that the cgroup may have had at that time.
"""

from collections.abc import Callable, Collection
from pathlib import Path

from msgspec import Struct
from msgspec.structs import replace

from mesos_actor.isolation.pipeline.records import ContainerRecords
from mesos_actor.protocol.ids import ContainerId
from mesos_actor.protocol.messages.containers import ContainerExited, Usage
from mesos_actor.protocol.messages.values import Statistics
from mesos_actor.runtime.system.memory_use import CgroupMemory

MAPPING_STEP_BYTES = 32 << 20
"""The growth of a process's mapped files between two samples that is taken to mean that it reads through a data set."""
MIN_FAULTED_PART = 0.9
"""The ratio of page faults to pages below which a peak counts as one of mapped files. One fault maps many pages of a
file.
"""
STORED_STEP_BYTES = 1 << 20
"""The smallest change of a peak that is written to disk."""


class CgroupPeak(Struct, frozen=True):
    """A cgroup's peak memory including the page cache, with the figures that separate the cache from the rest."""

    charged_bytes: int
    """The peak including the cache; 0 before Linux 5.19."""
    memory: CgroupMemory
    disk_io_bytes: int = 0
    has_reached_limit: bool = False
    has_run_out: bool = False
    """Whether the cgroup has reached its limit with no cache left to reclaim."""


class Reading(Struct, frozen=True, kw_only=True):
    """The kernel's figures about a container's past memory use, read at a sample or at the exit. 0: not known."""

    process_peak_bytes: int = 0
    mapped_bytes: int | None = None
    """The most that one process has mapped of files; None if no process was looked at."""
    file_io_bytes: int = 0
    cgroup: CgroupPeak | None = None


NO_READING = Reading()
"""A reading in which nothing is known."""


class Sample(Struct, frozen=True):
    """One measurement of a running container. `usage` has no peak yet."""

    usage: Usage
    reading: Reading


class Peak(Struct, frozen=True):
    """The largest memory figures of a container so far."""

    container_id: ContainerId
    held_bytes: int = 0
    mapped_bytes: int = 0
    cache_bytes: int = 0
    is_mapping: bool = False
    cpu_time_ms: int = 0


def raise_peak(peak: Peak, held_bytes: int, reading: Reading) -> Peak:
    """Return `peak` after a further reading, at which the container held `held_bytes`."""
    if reading.mapped_bytes is not None:
        is_mapping = reading.mapped_bytes > peak.mapped_bytes + MAPPING_STEP_BYTES
        peak = replace(peak, mapped_bytes=max(peak.mapped_bytes, reading.mapped_bytes), is_mapping=is_mapping)
    of_process_bytes = 0 if peak.is_mapping else reading.process_peak_bytes - peak.mapped_bytes

    of_cgroup_bytes = 0
    if (cgroup := reading.cgroup) is not None:
        peak = replace(peak, cache_bytes=max(peak.cache_bytes, _most_cache_bytes(cgroup, reading.file_io_bytes)))
        of_cgroup_bytes = cgroup.charged_bytes - (0 if cgroup.has_run_out else peak.cache_bytes)
        if cgroup.memory.faulted_bytes < MIN_FAULTED_PART * of_process_bytes:
            of_process_bytes = 0
        if cgroup.charged_bytes:
            of_process_bytes = min(of_process_bytes, cgroup.charged_bytes)

    return replace(peak, held_bytes=max(peak.held_bytes, held_bytes, of_process_bytes, of_cgroup_bytes))


def _most_cache_bytes(cgroup: CgroupPeak, file_io_bytes: int) -> int:
    """Return the most page cache that the cgroup can have had. The cache of a deleted file is gone, but the file was
    once read or written.
    """
    memory = cgroup.memory
    ever_cached_bytes = max(file_io_bytes, cgroup.disk_io_bytes, memory.cache_bytes + memory.reclaimed_bytes)
    if cgroup.has_reached_limit:  # what was reclaimed there has only made space for other pages
        return ever_cached_bytes - memory.reclaimed_bytes
    return ever_cached_bytes


def _steps(peak: Peak) -> list[int]:
    return [size_bytes // STORED_STEP_BYTES for size_bytes in (peak.held_bytes, peak.mapped_bytes, peak.cache_bytes)]


class Peaks:
    """Tracks the peak memory of a containerizer's containers. They are stored in `directory`, and so outlast the agent.
    A container that was never sampled costs no file. Use it only on the loop.
    """

    def __init__(self, directory: Path, log: Callable[..., None]) -> None:
        self._records = ContainerRecords(directory, Peak)
        self._log = log
        self._peaks = {peak.container_id: peak for peak in self._records.peek()}

    def add_sample(self, sample: Sample) -> Usage:
        """Return the sample's usage with the peak so far."""
        usage = sample.usage
        before = self._peaks.get(usage.container_id) or Peak(usage.container_id)
        peak = replace(raise_peak(before, usage.rss_bytes, sample.reading), cpu_time_ms=usage.cpu_time_ms)
        self._peaks[usage.container_id] = peak

        if peak.held_bytes >= STORED_STEP_BYTES and _steps(peak) != _steps(before):
            try:
                self._records.start()
                self._records.write(usage.container_id, peak)
            except OSError as error:
                self._log("memory_peak_not_stored", level="warning", container=usage.container_id, text=str(error))
        return replace(usage, memory_peak_bytes=peak.held_bytes)

    def complete(self, exited: ContainerExited, reading: Reading = NO_READING) -> ContainerExited:
        """Return `exited` with the peak of its whole life. Without statistics, it gets those of its last sample."""
        sampled = self._peaks.get(exited.container_id)
        if sampled is None and exited.statistics is None:
            return exited

        peak = raise_peak(sampled or Peak(exited.container_id), 0, reading)
        statistics = exited.statistics or Statistics(peak.cpu_time_ms)
        peak_bytes = max(peak.held_bytes, statistics.memory_peak_bytes)  # a plug-in's isolator may know one
        return replace(exited, statistics=replace(statistics, memory_peak_bytes=peak_bytes))

    def forget(self, container_id: ContainerId) -> None:
        """Drop a container's peak, if it has one."""
        if self._peaks.pop(container_id, None) is None:
            return
        try:
            self._records.remove(container_id)
        except OSError as error:  # the next recovery tries again
            self._log("memory_peak_not_removed", level="warning", container=container_id, text=str(error))

    def keep_only(self, kept: Collection[ContainerId]) -> None:
        """Drop the peaks of all other containers."""
        for container_id in self._peaks.keys() - kept:
            self.forget(container_id)
