"""Converts a container's resource requests and limits to writes to cgroup v2 files. Pure.

Requests and limits are separate, as in Mesos (TaskInfo.resources and TaskInfo.limits): a request is guaranteed under
contention, and a limit is never exceeded. By file:

    cpu.weight        request: 100 per cpu, so shares under contention are proportional to requests (as in Mesos)
    cpu.max           limit: microseconds per 100 ms period; `max` without a limit (as in Mesos, when enabled)
    cpu.max.burst     unused quota that may accumulate and be spent at once
    memory.high       threshold for throttling and reclaim; `max` by default
    memory.max        limit, or the request if no limit is set (as in Mesos); enforced by the OOM killer
    memory.swap.max   0 by default, because swapping would bypass the memory limit
    memory.oom.group  1: the OOM killer kills the whole container; 0: a single process (out_of_memory.py)
    pids.max, io.max, io.weight, hugetlb.SIZE.max and .rsvd.max: written only if set

memory.low is not written: it protects only as far as all cgroups above are protected, and those are the host's.

Kernel document: Documentation/admin-guide/cgroup-v2.rst. All values are integers: thousandths of a cpu, bytes,
microseconds.
"""

from collections.abc import Iterable
from typing import Final, NamedTuple

import msgspec

from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.messages.values import UNLIMITED, HugePages
from mesos_actor.protocol.resources.ranges import canonical
from mesos_actor.protocol.validation.limits import (
    MAX_BYTES,
    MAX_CPUS_MILLI,
    MAX_IOPS,
    MAX_PAGE_SIZES,
    MAX_PIDS,
    PERIOD_US,
)

QUOTA_MIN_US: Final = 1_000
"""The smallest CPU quota that the kernel accepts; a smaller limit is raised to it (Mesos: MIN_CPU_CFS_QUOTA)."""

MILLICPUS_PER_WEIGHT: Final = 10
"""The thousandths of a requested cpu that give one unit of cpu.weight."""
WEIGHT_MIN: Final = 1
"""The lowest value of cpu.weight and io.weight."""
WEIGHT_MAX: Final = 10_000
"""The highest value of cpu.weight and io.weight. Requests from 100 cpus up weigh the same."""

MEM_MIN_BYTES: Final = 32 << 20
"""The smallest memory request or limit. A smaller one is raised to it, so that a program can load its libraries (Mesos:
MIN_MEMORY).
"""

MAX_DEVICE_MAJOR: Final = (1 << 12) - 1
"""The highest major number of a device."""
MAX_DEVICE_MINOR: Final = (1 << 20) - 1
"""The highest minor number of a device."""
MAX_CPU: Final = 8_191
"""The highest processor number that is read from a list of processors."""

NOT_EVERYWHERE: Final = frozenset({"memory.swap.max"})
"""Files that may be absent because there is nothing to limit (a kernel without swap). Any other missing file is an
error: a limit is never silently dropped."""

DEFAULTS: Final = {
    "cpu.weight": "100",
    "cpu.max": f"max {PERIOD_US}",
    "cpu.max.burst": "0",
    "memory.high": "max",
    "memory.max": "max",
    "pids.max": "max",
    "io.weight": "default 100",
}
"""File contents in a new cgroup. Writes of these values can be skipped."""


class Write(NamedTuple):
    """A write of `content` to a cgroup's `file`, which exists only if `controller` is enabled."""

    controller: str
    file: str
    content: str


class DeviceLimit(msgspec.Struct, frozen=True):
    """Per-second limits for one block device (io.max). None means unlimited."""

    major: int
    minor: int
    read_bytes: int | None = None
    write_bytes: int | None = None
    reads: int | None = None
    writes: int | None = None


class Limits(msgspec.Struct, frozen=True, kw_only=True):
    """A container's resource requests and limits. The defaults are the minimum CPU share and no limits."""

    cpus_request_milli: int = 0
    cpus_limit_milli: int | None = None
    """The CPU limit, in thousandths of a cpu. None: the container may use all idle CPU time."""
    cpus_burst_us: int = 0
    """The unused CPU quota that may accumulate: at most a period's quota. It needs a CPU limit."""
    mem_request_bytes: int = 0
    mem_limit_bytes: int | None = None
    """The memory limit. None: equal to the request, or unlimited if the request is 0. UNLIMITED: no limit."""
    mem_high_bytes: int | None = None
    swap_limit_bytes: int = 0
    """The swap limit. UNLIMITED: no limit. Ignored on a kernel without swap."""
    oom_kills_all: bool = True
    pids_limit: int | None = None
    io_weight: int | None = None
    """The I/O weight, from 1 to 10000; the default is 100. The effect depends on the host's I/O scheduler."""
    device: DeviceLimit | None = None
    huge_pages: tuple[HugePages, ...] = ()


def writes_of(limits: Limits) -> tuple[Write, ...]:
    """The ordered writes that apply `limits`, replacing any previous cpu and memory settings. The pids, io and hugetlb
    settings stay unchanged unless they are set explicitly.

    Raises InvalidInput naming the field, its value and the fix.
    """
    return (*_cpu(limits), *_memory(limits), *_pids(limits), *_io(limits), *_hugetlb(limits))


def weight_of(cpus_request_milli: int) -> int:
    """cpu.weight of a request: 100 for each cpu, between 1 and 10000."""
    return min(max(cpus_request_milli // MILLICPUS_PER_WEIGHT, WEIGHT_MIN), WEIGHT_MAX)


def list_of(numbers: Iterable[int]) -> str:
    """Format numbers as a kernel list: `0-3,8`. An empty list is a newline, because an empty write has no effect."""
    ranges = canonical((number, number) for number in numbers)
    parts = (str(first) if first == last else f"{first}-{last}" for first, last in ranges)
    return ",".join(parts) or "\n"


def _cpu(limits: Limits) -> list[Write]:
    request = limits.cpus_request_milli
    limit = limits.cpus_limit_milli
    burst = limits.cpus_burst_us
    _check("cpus_request_milli", request, 0, MAX_CPUS_MILLI)
    writes = [
        Write("cpu", "cpu.weight", str(weight_of(request))),
        # Reset the burst first: the kernel rejects a quota below the current burst.
        Write("cpu", "cpu.max.burst", "0"),
    ]
    if limit is None or limit == UNLIMITED:
        if burst:
            raise InvalidInput(f"cpus_burst_us: {burst} without a limit to go past: set cpus_limit_milli too")
        return [*writes, Write("cpu", "cpu.max", f"max {PERIOD_US}")]
    _check("cpus_limit_milli", limit, 1, MAX_CPUS_MILLI)
    if limit < request:
        raise InvalidInput(
            f"cpus_limit_milli: {limit} is below the resource request of {request}: raise it or ask for less"
        )
    quota = max(limit * PERIOD_US // 1_000, QUOTA_MIN_US)
    _check("cpus_burst_us", burst, 0, quota)
    writes.append(Write("cpu", "cpu.max", f"{quota} {PERIOD_US}"))
    if burst:
        writes.append(Write("cpu", "cpu.max.burst", str(burst)))
    return writes


def _memory(limits: Limits) -> list[Write]:
    request = limits.mem_request_bytes
    high = limits.mem_high_bytes
    limit = limits.mem_limit_bytes
    _check("mem_request_bytes", request, 0, MAX_BYTES)
    if limit is None:
        limit = request or UNLIMITED
    if limit != UNLIMITED:
        _check("mem_limit_bytes", limit, 1, MAX_BYTES)
        if limit < request:
            raise InvalidInput(
                f"mem_limit_bytes: {limit} is below the resource request of {request}: raise it or ask for less"
            )
        limit = max(limit, MEM_MIN_BYTES)
    if high is not None:
        least = max(request, MEM_MIN_BYTES) if request else 1
        _check("mem_high_bytes", high, least, limit if limit != UNLIMITED else MAX_BYTES)
    swap = limits.swap_limit_bytes
    if swap != UNLIMITED:
        _check("swap_limit_bytes", swap, 0, MAX_BYTES)
    return [
        Write("memory", "memory.high", "max" if high is None else str(high)),
        Write("memory", "memory.swap.max", "max" if swap == UNLIMITED else str(swap)),
        Write("memory", "memory.oom.group", "1" if limits.oom_kills_all else "0"),
        Write("memory", "memory.max", "max" if limit == UNLIMITED else str(limit)),
    ]


def _pids(limits: Limits) -> list[Write]:
    limit = limits.pids_limit
    if limit is None:
        return []
    if limit == UNLIMITED:
        return [Write("pids", "pids.max", "max")]
    _check("pids_limit", limit, 1, MAX_PIDS)
    return [Write("pids", "pids.max", str(limit))]


def _io(limits: Limits) -> list[Write]:
    writes: list[Write] = []
    if limits.io_weight is not None:
        _check("io_weight", limits.io_weight, WEIGHT_MIN, WEIGHT_MAX)
        writes.append(Write("io", "io.weight", f"default {limits.io_weight}"))
    if (device := limits.device) is not None:
        name = f"{device.major}:{device.minor}"
        _check("device.major", device.major, 0, MAX_DEVICE_MAJOR)
        _check("device.minor", device.minor, 0, MAX_DEVICE_MINOR)
        parts = [name]
        for key, field, rate, most in (
            ("rbps", "read_bytes", device.read_bytes, MAX_BYTES),
            ("wbps", "write_bytes", device.write_bytes, MAX_BYTES),
            ("riops", "reads", device.reads, MAX_IOPS),
            ("wiops", "writes", device.writes, MAX_IOPS),
        ):
            if rate is not None:
                _check(f"device.{field} of {name}", rate, 1, most)
            parts.append(f"{key}={'max' if rate is None else rate}")
        writes.append(Write("io", "io.max", " ".join(parts)))
    return writes


def _hugetlb(limits: Limits) -> list[Write]:
    if len(limits.huge_pages) > MAX_PAGE_SIZES:
        raise InvalidInput(f"huge_pages: {len(limits.huge_pages)} entries are too many: name at most {MAX_PAGE_SIZES}")
    writes: list[Write] = []
    seen: set[int] = set()
    for pages in limits.huge_pages:
        size = pages.page_bytes
        _check("huge_pages.page_bytes", size, 1 << 14, 1 << 40)
        if size & (size - 1):
            raise InvalidInput(f"huge_pages.page_bytes: {size} is no power of two: see /sys/kernel/mm/hugepages")
        if size in seen:
            raise InvalidInput(f"huge_pages: pages of {size} bytes are named twice: name each size once")
        seen.add(size)
        _check("huge_pages.limit_bytes", pages.limit_bytes, 0, MAX_BYTES)
        if pages.limit_bytes % size:
            raise InvalidInput(
                f"huge_pages.limit_bytes: {pages.limit_bytes} is no whole number of pages: use a multiple of {size}"
            )
        # Limit reservations too. With .max alone, mmap succeeds and the program gets SIGBUS on access.
        for kind in ("rsvd.max", "max"):
            writes.append(Write("hugetlb", f"hugetlb.{page_size_name(size)}.{kind}", str(pages.limit_bytes)))
    return writes


def page_size_name(page_bytes: int) -> str:
    """The page size as it appears in hugetlb file names: 64KB, 2MB, 1GB. (mm/hugetlb_cgroup.c, mem_fmt)"""
    for shift, unit in ((30, "GB"), (20, "MB")):
        if page_bytes >= 1 << shift:
            return f"{page_bytes >> shift}{unit}"
    return f"{page_bytes >> 10}KB"


def _check(field: str, value: int, least: int, most: int) -> None:
    if not least <= value <= most:
        raise InvalidInput(f"{field}: {value} is out of range: use a whole number from {least} to {most}")
