"""Reads a cgroup's usage from the kernel's counters, which are exact, cheap, and include exited processes."""

from __future__ import annotations

import errno
import os
import re

import msgspec

_READ_BYTES = 65_536
_BYTES_READ = re.compile(rb" rbytes=(\d+)")
_BYTES_WRITTEN = re.compile(rb" wbytes=(\d+)")
_STALLED = re.compile(rb"some .* total=(\d+)")


class CgroupTotals(msgspec.Struct, frozen=True, kw_only=True):
    """A cgroup's usage since its creation. Limited to a few reads, because it is collected at every task's exit. Fields
    of a disabled controller are 0."""

    cpu_us: int
    throttled_us: int
    memory_peak_bytes: int
    """0 before Linux 5.19."""
    memory_max_events: int
    oom_kills: int
    """Processes killed by the OOM killer."""
    pids_max_events: int
    """Forks refused."""
    read_bytes: int
    write_bytes: int


class CgroupUsage(CgroupTotals, frozen=True, kw_only=True):
    """The totals and the present usage of a running container."""

    memory_bytes: int | None
    pids: int | None
    """These two are None if their controller is disabled."""
    cpu_stall_us: int
    """How long some of its processes have waited; 0 where the kernel does not measure pressure."""
    memory_stall_us: int
    io_stall_us: int


def totals_of(directory: str) -> CgroupTotals:
    """Read the total usage, as raw bytes for speed. Raises OSError, with ENOENT or ENODEV if the cgroup is gone."""
    cpu = read_file(f"{directory}/cpu.stat")  # every cgroup has this file, so failure means the cgroup is gone
    memory = _read_optional(f"{directory}/memory.events")
    io = _read_optional(f"{directory}/io.stat")
    return CgroupTotals(
        cpu_us=counter(cpu, b"usage_usec"),
        throttled_us=counter(cpu, b"throttled_usec"),
        memory_peak_bytes=int(_read_optional(f"{directory}/memory.peak") or 0),
        memory_max_events=counter(memory, b"max"),
        oom_kills=counter(memory, b"oom_kill"),
        pids_max_events=counter(_read_optional(f"{directory}/pids.events"), b"max"),
        read_bytes=sum(map(int, _BYTES_READ.findall(io))),
        write_bytes=sum(map(int, _BYTES_WRITTEN.findall(io))),
    )


def usage_of(directory: str) -> CgroupUsage:
    """Read the current usage. Raises OSError as `totals_of` does."""

    def current(controller: str) -> int | None:
        text = _read_optional(f"{directory}/{controller}.current")
        return int(text) if text else None

    def stall_us(controller: str) -> int:
        found = _STALLED.match(_read_optional(f"{directory}/{controller}.pressure"))
        return int(found[1]) if found else 0

    return CgroupUsage(
        **msgspec.structs.asdict(totals_of(directory)),
        memory_bytes=current("memory"),
        pids=current("pids"),
        cpu_stall_us=stall_us("cpu"),
        memory_stall_us=stall_us("memory"),
        io_stall_us=stall_us("io"),
    )


def read_file(path: str) -> bytes:
    """Return the content of a cgroup's file. Raises OSError."""
    descriptor = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
    try:
        return os.read(descriptor, _READ_BYTES)
    finally:
        os.close(descriptor)


def _read_optional(path: str) -> bytes:
    try:
        return read_file(path)
    except OSError as error:
        if error.errno in (errno.ENOENT, errno.ENODEV, errno.EOPNOTSUPP):
            return b""
        raise


def counter(text: bytes, name: bytes) -> int:
    """Return the number on the line `name NUMBER`; 0 without one."""
    rest = (b"\n" + text).partition(b"\n" + name + b" ")[2]
    return int(rest.split(None, 1)[0]) if rest else 0
