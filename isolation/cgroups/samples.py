"""Measures containers by their cgroups. pipeline/peaks.py finds the peak of memory from these readings."""

from msgspec.structs import replace

from mesos_actor.isolation.cgroups.cgroup import Cgroup
from mesos_actor.isolation.cgroups.files import CgroupTotals, read_file, usage_of
from mesos_actor.isolation.pipeline.peaks import CgroupPeak, Reading, Sample
from mesos_actor.protocol.ids import ContainerId
from mesos_actor.protocol.messages.containers import Usage
from mesos_actor.runtime.system.memory_use import (
    CgroupMemory,
    read_cgroup_memory,
    read_file_io_bytes,
    read_process_memory,
)

NEGLIGIBLE_BYTES = 2 << 20
"""The amount of memory that is too small to be worth further reads to find out whether it was cache."""
MAX_PROCESSES = 256
"""The most processes of a container whose own memory peaks are read."""


def take_sample(cgroup: Cgroup, now_us: int) -> Sample:
    """Measure a running container. Raises OSError or CgroupError, for example if the cgroup is gone."""
    found = usage_of(cgroup.directory)
    memory = found.memory or CgroupMemory(0)
    quota_us, period_us = read_file(f"{cgroup.directory}/cpu.max").split()
    limit_bytes = read_file(f"{cgroup.directory}/memory.max").strip()
    usage = Usage(
        ContainerId(cgroup.name),
        processes=found.pids or 0,
        cpu_time_ms=found.cpu_us // 1_000,
        rss_bytes=memory.held_bytes,
        timestamp_us=now_us,
        memory_limit_bytes=0 if limit_bytes == b"max" else int(limit_bytes),
        cpus_limit_milli=0 if quota_us == b"max" else int(quota_us) * 1_000 // int(period_us),
        throttled_ms=found.throttled_us // 1_000,
        read_bytes=found.read_bytes,
        write_bytes=found.write_bytes,
        cpu_stall_ms=found.cpu_stall_us // 1_000,
        memory_stall_ms=found.memory_stall_us // 1_000,
        io_stall_ms=found.io_stall_us // 1_000,
        oom_kills=found.oom_kills,
        forks_refused=found.pids_max_events,
    )

    reading = Reading(cgroup=_peak_of(found, memory))
    has_had_no_spike = 0 < found.memory_peak_bytes <= memory.held_bytes + NEGLIGIBLE_BYTES
    return Sample(usage, reading if has_had_no_spike else _with_processes(reading, cgroup))


def _with_processes(reading: Reading, cgroup: Cgroup) -> Reading:
    pids = cgroup.pids()[:MAX_PROCESSES]
    memories = list(map(read_process_memory, pids))
    return replace(
        reading,
        process_peak_bytes=max((memory.peak_bytes for memory in memories), default=0),
        mapped_bytes=max((memory.mapped_bytes for memory in memories), default=None),
        file_io_bytes=sum(map(read_file_io_bytes, pids)),
    )


def read_last_peak(cgroup: Cgroup, found: CgroupTotals) -> CgroupPeak:
    """Return the peak of a container that has exited with these totals. Raises OSError."""
    if 0 < found.memory_peak_bytes <= NEGLIGIBLE_BYTES:
        return _peak_of(found, CgroupMemory(0))
    return _peak_of(found, read_cgroup_memory(cgroup.directory))


def _peak_of(found: CgroupTotals, memory: CgroupMemory) -> CgroupPeak:
    return CgroupPeak(
        charged_bytes=found.memory_peak_bytes,
        memory=memory,
        disk_io_bytes=found.read_bytes + found.write_bytes,
        has_reached_limit=found.memory_max_events > 0,
        has_run_out=found.oom_events > 0,
    )
