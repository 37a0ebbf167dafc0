"""Converts requests and limits to Docker Engine's format. Pure.

CPU requests become shares, as in Mesos. Memory becomes a limit with no extra swap. Limits that the engine cannot
enforce are rejected, never ignored. Disk is accepted because it is a request, but the engine does not limit it.

Source: Docker Engine API v1.41, HostConfig and ContainerUpdate.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from msgspec.structs import replace

from ...protocol.messages.values import NO_LIMITS, RLimit, TaskLimits
from ...protocol.resources.bundle import Resources
from ...protocol.validation.rlimits import rlimits_error
from ..cgroups.limits import MEM_MIN_BYTES, PERIOD_US, QUOTA_MIN_US, UNLIMITED
from ..pipeline.command import CommandError

SHARES_A_CPU = 1_024
SHARES_MIN = 2
_NOT_KEPT = ("cpus_burst_us", "mem_high_bytes", "io_weight", "hugetlb", "pinned_cpus")
"""Unsupported limits. CpusetCpus could pin processors, but could not keep the engine's other containers off them."""
_RATES = {
    "io_read_bytes": "BlkioDeviceReadBps",
    "io_write_bytes": "BlkioDeviceWriteBps",
    "io_reads": "BlkioDeviceReadIOps",
    "io_writes": "BlkioDeviceWriteIOps",
}
_NO_ULIMITS = ("as",)
"""The rlimits that the engine does not accept (go-units, ulimit.go)."""
NO_QUOTA = -1
"""Means "unlimited" for a quota or a process count."""


def engine_limits(
    resources: Resources, limits: TaskLimits, pids_limit: int = 0, disk: str | None = None
) -> dict[str, Any]:
    """Build the HostConfig fields. `pids_limit`: the default process limit; 0: none. `disk`: the device node of the
    sandbox's disk, or None if not needed. Raises CommandError for limits that the engine cannot enforce."""
    for field in _NOT_KEPT:
        value = getattr(limits, field)
        if value != getattr(NO_LIMITS, field):
            shown = "set" if field == "hugetlb" else value
            raise CommandError(
                f"limits: {field} is {shown}, which Docker Engine cannot keep; leave it out, or use container.type "
                "'linux'"
            )
    found: dict[str, Any] = {}
    if resources.millicpus():
        millicpus = (resources - resources.revocable()).millicpus()  # revocable cpus get the least weight
        found["CpuShares"] = max(SHARES_MIN, millicpus * SHARES_A_CPU // 1_000)
    if limits.cpus_milli is not None and limits.cpus_milli != UNLIMITED:
        found["CpuPeriod"] = PERIOD_US
        found["CpuQuota"] = max(QUOTA_MIN_US, limits.cpus_milli * PERIOD_US // 1_000)
    found |= _memory(resources, limits)
    pids = limits.pids if limits.pids is not None else resources.scalar("pids") // 1_000 or pids_limit
    if pids > 0:
        found["PidsLimit"] = pids
    for field, name in _RATES.items():
        rate = getattr(limits, field)
        if rate is not None:
            if not disk:
                raise CommandError(f"limits: {field} is {rate}, and the sandbox's disk has no device node to name")
            found[name] = [{"Path": disk, "Rate": rate}]
    return found


def _memory(resources: Resources, limits: TaskLimits) -> dict[str, int]:
    """The memory fields. MemorySwap is memory plus swap."""
    swap = limits.mem_swap_bytes or 0
    memory = resources.mem_bytes() if limits.mem_bytes is None else limits.mem_bytes
    if not memory or memory == UNLIMITED:
        if swap > 0:
            raise CommandError(
                f"limits: mem_swap_bytes is {swap}, which Docker Engine keeps beside a limit on memory only; limit mem "
                "too, or use container.type 'linux'"
            )
        return {}
    memory = max(MEM_MIN_BYTES, memory)
    return {"Memory": memory, "MemorySwap": UNLIMITED if swap == UNLIMITED else memory + swap}


def engine_ulimits(rlimits: Sequence[RLimit]) -> list[dict[str, Any]]:
    """Build HostConfig.Ulimits. The daemon sets them, so permissions are not checked here. Raises CommandError."""
    if problem := rlimits_error(rlimits):
        raise CommandError(f"rlimits: {problem}")
    for limit in rlimits:
        if limit.kind in _NO_ULIMITS:
            raise CommandError(
                f"rlimits: '{limit.kind}' is none that Docker Engine sets; leave it out, or use container.type 'linux'"
            )
    return [{"Name": limit.kind, "Soft": limit.soft, "Hard": limit.hard} for limit in rlimits]


def engine_update(resources: Resources, limits: TaskLimits, pids_limit: int = 0) -> dict[str, Any]:
    """Build the ContainerUpdate body: like engine_limits, but removed limits are reset explicitly. I/O limits stay as
    at launch: the engine cannot change them on a running container, and an executor's never change."""
    limits = replace(limits, **dict.fromkeys(_RATES))
    none = {"CpuQuota": NO_QUOTA, "MemorySwap": NO_QUOTA, "PidsLimit": NO_QUOTA}
    return none | engine_limits(resources, limits, pids_limit)
