"""Finds how much of its host an agent's tasks may use, as limited by CPU affinity, by cgroups, and by a Slurm job."""

import contextlib
import os
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import NamedTuple

from mesos_actor.isolation.cgroups.cpu_sets import numbers_of
from mesos_actor.protocol.resources.bundle import MIB, MILLI

SLURM_JOB = "SLURM_JOB_ID"
"""The environment variable that holds the id of the Slurm job in which this process runs."""
AGENT_MEM_MB = 128
"""The memory of an allotment that is kept back for the agent's own processes."""


class Allotment(NamedTuple):
    """The tightest limits on the host's resources that an agent's tasks may use; 0 means no limit."""

    millicpus: int = 0
    mem_bytes: int = 0


def find_allotment(environ: Mapping[str, str], root: Path = Path("/"), tasks_cgroup: str = "") -> Allotment:
    """Return the least of all limits. System files are read below `root`. `tasks_cgroup` is the directory of the cgroup
    in which tasks run; empty if that is this process's."""
    cgroups = (Path(tasks_cgroup), *Path(tasks_cgroup).parents) if tasks_cgroup else _cgroups(root)
    limits = [Allotment(len(os.sched_getaffinity(0)) * MILLI), _of_slurm(environ)]
    for cgroup in cgroups:
        limits += _of_cgroup(cgroup)
    return Allotment(
        min(limit.millicpus for limit in limits if limit.millicpus),
        min((limit.mem_bytes for limit in limits if limit.mem_bytes), default=0),
    )


def _of_slurm(environ: Mapping[str, str]) -> Allotment:
    cpus = _number(environ.get("SLURM_CPUS_ON_NODE", ""))
    mem_mb = _number(environ.get("SLURM_MEM_PER_NODE", "")) or cpus * _number(environ.get("SLURM_MEM_PER_CPU", ""))
    return Allotment(cpus * MILLI, mem_mb * MIB)


def _cgroups(root: Path) -> Iterator[Path]:
    """Yield the directories of this process's cgroups, of v1 and v2, and of all above them. A container that sees only
    its own cgroup has that at the top."""
    for line in _read(root / "proc/self/cgroup").splitlines():
        _, controllers, path = line.split(":", 2)
        own = Path(path.lstrip("/"))
        for cgroup in (own, *own.parents):
            yield root / "sys/fs/cgroup" / controllers / cgroup


def _of_cgroup(directory: Path) -> Iterator[Allotment]:
    quota, _, period = _read(directory / "cpu.max").partition(" ")
    quota_us = _number(quota or _read(directory / "cpu.cfs_quota_us"))
    period_us = _number(period or _read(directory / "cpu.cfs_period_us"))
    if period_us:
        yield Allotment(millicpus=quota_us * MILLI // period_us)
    yield Allotment(millicpus=len(numbers_of(_read(directory / "cpuset.cpus.effective"))) * MILLI)

    # Above memory.high nothing is killed, but the kernel slows the processes almost to a halt.
    for name in ("memory.max", "memory.high", "memory.limit_in_bytes"):
        yield Allotment(mem_bytes=_number(_read(directory / name)))


def _read(file: Path) -> str:
    with contextlib.suppress(OSError):  # a cgroup has only the files of its controllers
        return file.read_text(errors="surrogateescape").strip()
    return ""


def _number(text: str) -> int:
    """Parse a limit. Returns 0 for a text that means no limit: nothing, `max` or `-1`."""
    return int(text) if text.isdecimal() else 0
