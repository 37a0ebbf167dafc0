"""Checks whether the limits of our cgroup, such as a task's, leave headroom for a resident process, which must not get
work killed.
"""

import resource
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from mesos_actor.runtime.system.memory_use import read_cgroup_memory


class Headroom(NamedTuple):
    """An amount of memory and a number of processes that must be free below every cgroup limit."""

    memory_bytes: int
    processes: int


TO_START = Headroom(memory_bytes=96 << 20, processes=24)
"""The headroom needed to start a resident: about 35 MiB for the resident itself, and TO_STAY."""
TO_STAY = Headroom(memory_bytes=48 << 20, processes=16)
"""The headroom that a resident needs to stay: for the next command, and for what the other processes may take before
the resident checks again.
"""
UNLIMITED = Headroom(memory_bytes=1 << 60, processes=1_000)
"""The headroom from which a cgroup counts as unlimited, so that it is checked rarely. systemd limits the processes of
every login.
"""
_LEAST_ADDRESS_SPACE_BYTES = 1 << 30
"""The least limit on the address space under which a resident is used. A worker has the modules of all commands, so it
would fail at a tight `ulimit -v` that its command alone can meet.
"""
_OWN_CGROUPS = Path("/proc/self/cgroup")
_MOUNT = Path("/sys/fs/cgroup")


def has_headroom(needed: Headroom) -> bool:
    """Whether that much is free. Raises OSError."""
    for kind in (resource.RLIMIT_AS, resource.RLIMIT_DATA):
        soft_bytes, _ = resource.getrlimit(kind)
        if 0 <= soft_bytes < _LEAST_ADDRESS_SPACE_BYTES:
            return False
    return all(_has_headroom_in(cgroup, needed) for cgroup in _cgroups())


def _cgroups() -> Iterator[Path]:
    """Yield our cgroup of v2, and those above it."""
    for line in _OWN_CGROUPS.read_text(errors="surrogateescape").splitlines():
        if line.startswith("0::/"):
            own = Path(line.removeprefix("0::/"))
            yield from (_MOUNT / path for path in (own, *own.parents))


def _has_headroom_in(cgroup: Path, needed: Headroom) -> bool:
    max_processes = _read_limit(cgroup / "pids.max")
    if max_processes is not None and max_processes - int((cgroup / "pids.current").read_text()) < needed.processes:
        return False

    for name in ("memory.max", "memory.high"):
        max_bytes = _read_limit(cgroup / name)
        if max_bytes is not None and max_bytes - read_cgroup_memory(str(cgroup)).held_bytes < needed.memory_bytes:
            return False
    return True


def _read_limit(path: Path) -> int | None:
    try:
        text = path.read_text().strip()
    except FileNotFoundError, PermissionError:  # the controller is off, or a cgroup above a task is hidden from it
        return None
    return None if text == "max" else int(text)
