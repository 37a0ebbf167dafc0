"""Detects the host's resources that the operator did not declare.

Follows Mesos (docs/attributes-resources.md, src/slave/containerizer/containerizer.cpp `Containerizer::resources`,
src/slave/constants.hpp): all cores; memory minus 1 GB, or half if below 2 GB; the work directory's file system minus 5
GB, or half if below 10 GB; ports 31000 to 32000. A failed measurement gives a warning and a default: 1 GB of memory,
10 GB of disk. A GB is 1024 MB, a MB is 1024 * 1024 bytes. GPUs must always be declared.

Unlike in Mesos, an agent in a container, a systemd slice or a Slurm job offers only its allotment.
"""

import os
import shutil
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path

import msgspec

from mesos_actor.isolation.allotment import AGENT_MEM_MB, Allotment, find_allotment
from mesos_actor.protocol.environment import VISIBLE_GPUS
from mesos_actor.protocol.errors import ConfigError
from mesos_actor.protocol.resources.bundle import MIB, MILLI, Resource, Resources

DEFAULT_MEM_MB = 1_024
"""The memory that an agent offers if the host's cannot be measured."""
DEFAULT_DISK_MB = 10_240
"""The disk space that an agent offers if the host's cannot be measured."""
DEFAULT_PORTS = ((31_000, 32_000),)
"""The ports that an agent offers unless its operator declares others."""
_KEPT_MEM_MB = 1_024
_KEPT_DISK_MB = 5_120


class Measured(msgspec.Struct, frozen=True, kw_only=True):
    """The measured resources of a host; None where a measurement is unavailable."""

    mem_bytes: int | None
    """Physical memory."""
    disk_bytes: int | None
    """Size of the work directory's file system."""
    allotment: Allotment


class Detected(msgspec.Struct, frozen=True):
    """The result of detecting a host's resources: all `resources` that the agent offers, and `warnings` for the log."""

    resources: Resources
    warnings: tuple[str, ...] = ()


def detect(declared: Resources, measured: Measured, *, without: Sequence[str] = ()) -> Detected:
    """Return `declared` plus the measured amount of each of cpus, mem, disk and ports that no role declares.

    `without` lists resources declared as zero: `disk:0` is a declaration, but has no entry in a bundle.
    """
    named = declared.names() | frozenset(without)
    found: list[Resource] = []
    warnings: list[str] = []
    if "cpus" not in named:
        found.append(Resource("cpus", measured.allotment.millicpus))
    if "mem" not in named:
        kept = _kept_mb(measured.mem_bytes, _KEPT_MEM_MB, DEFAULT_MEM_MB, "mem", warnings)
        if measured.allotment.mem_bytes:
            kept = min(kept, _kept_mb(measured.allotment.mem_bytes, AGENT_MEM_MB, DEFAULT_MEM_MB, "mem", warnings))
        found.append(Resource("mem", kept * MILLI))
    if "disk" not in named:
        kept = _kept_mb(measured.disk_bytes, _KEPT_DISK_MB, DEFAULT_DISK_MB, "disk", warnings)
        found.append(Resource("disk", kept * MILLI))
    if "ports" not in named:
        found.append(Resource("ports", ranges=DEFAULT_PORTS))
    return Detected(declared + Resources(tuple(found)).normalized(), tuple(warnings))


def _kept_mb(size_bytes: int | None, kept_back_mb: int, default_mb: int, name: str, warnings: list[str]) -> int:
    """The amount to offer, in whole MB: the size minus `kept_back_mb`, but at least half the size."""
    size_mb = 0 if size_bytes is None else size_bytes // MIB
    if size_mb < 2:
        warnings.append(f"{name}: could not be measured, offering {default_mb} MiB; declare {name} in --resources")
        return default_mb
    return size_mb - kept_back_mb if size_mb >= 2 * kept_back_mb else size_mb // 2


def measure(work_dir: Path, tasks_cgroup: str = "") -> Measured:
    """Measure this host and the file system of `work_dir`, which need not exist yet. `tasks_cgroup` is as for
    `find_allotment`."""
    mem_bytes = disk_bytes = None
    with suppress(OSError, IndexError):
        mem_bytes = int(Path("/proc/meminfo").read_text().partition("MemTotal:")[2].split()[0]) << 10
    with suppress(OSError):
        nearest = next(path for path in (work_dir, *work_dir.absolute().parents) if path.exists())
        disk_bytes = shutil.disk_usage(nearest).total

    allotment = find_allotment(os.environ, tasks_cgroup=tasks_cgroup)
    return Measured(mem_bytes=mem_bytes, disk_bytes=disk_bytes, allotment=allotment)


def visible_gpus(declared: Resources, environ: Mapping[str, str], setting: Sequence[str] = ()) -> tuple[str, ...]:
    """Return the GPUs to which the `setting` of this name, or else `environ`, restricts the agent; empty if neither
    does. Raises ConfigError if they are fewer than `declared`."""
    if setting:
        environ = {"visible_gpus": ",".join(setting)}
    variable = next((name for name in ("visible_gpus", "ROCR_VISIBLE_DEVICES", *VISIBLE_GPUS) if name in environ), None)
    if variable is None:
        return ()
    names = tuple(dict.fromkeys(name for name in environ[variable].replace(",", " ").split() if name != "-1"))
    if len(names) < (count := declared.scalar("gpus") / 1_000):
        raise ConfigError(f"resources: gpus is {count:g}, but {variable} names {len(names)}; declare fewer or unset it")
    return names
