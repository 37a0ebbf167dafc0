"""Finds what this host lacks to enforce the limits between teams (AgentInfo.unenforced)."""

from __future__ import annotations

import mmap
import os
from collections.abc import Collection
from pathlib import Path

from ..protocol.resources import ranges
from ..protocol.resources.bundle import Resources
from ..protocol.validation.team_limits import MEM_PER_PID_BYTES, MEM_PER_TERMINAL_BYTES
from .disk.quota import allocates_ahead, why_no_quotas
from .network.commands import NetworkHost
from .network.rules import SOURCE_PORTS
from .privacy.plan import can_fix_projects

SYSCTL = Path("/proc/sys")
AIO_EVENT_BYTES = 32
"""The memory that a task pays for each event of io_setup(2)."""
FILE_BYTES = 128
"""Less than the memory that a task pays for each open file."""
HIGHEST_PID_MAX = 1 << 22
MIN_NEIGHBOURS = 1 << 22
"""Entries of the ARP table, which all network namespaces share. A task makes one for each address that it tries."""
MIN_CONNECTIONS = 1 << 22
"""Entries of the connection tracker. A team's closed connections alone can keep 600,000 (network/rules.py)."""
MIN_FRAGMENT_BYTES_PER_S = 1 << 27
"""The rate at which incomplete datagrams may arrive without filling the memory in which the host reassembles all."""


def unenforced(
    work_dir: Path, resources: Resources, isolation: str, containerizers: Collection[str], sysctl: Path = SYSCTL
) -> tuple[str, ...]:
    """Return the names of the unmet requirements of an agent that offers `resources`. Raises OSError."""
    disks = {work_dir, *(Path(one.details.root) for one in resources if one.details and one.details.root)}
    # Tasks may then take half of the process ids.
    needed_pids = min(HIGHEST_PID_MAX, 2 * resources.mem_bytes() // MEM_PER_PID_BYTES)
    # A task's own terminal comes on top of those that it opens.
    needed_terminals = 2 * resources.mem_bytes() // MEM_PER_TERMINAL_BYTES
    is_tracking = (max_connections := _setting(sysctl / "net/netfilter/nf_conntrack_max")) > 0
    # Tasks may then use half of what sockets may buffer before the kernel slows or drops everybody's traffic.
    needed_pages = 2 * resources.mem_bytes() // mmap.PAGESIZE
    socket_pages = min(_setting(sysctl / "net/ipv4/tcp_mem"), _setting(sysctl / "net/ipv4/udp_mem"))
    fragment_bytes, fragment_s = (_setting(sysctl / f"net/ipv4/ipfrag_{name}") for name in ("high_thresh", "time"))
    lacking = {
        "root": os.geteuid() != 0,
        "cgroups": isolation != "cgroups",
        "project-quotas": not can_fix_projects() or any(map(why_no_quotas, disks)),
        "xfs-allocsize": any(map(allocates_ahead, disks)),
        "pid-max": _setting(sysctl / "kernel/pid_max") < needed_pids,
        "pty-max": _setting(sysctl / "kernel/pty/max") - _setting(sysctl / "kernel/pty/reserve") < needed_terminals,
        "aio-max": _setting(sysctl / "fs/aio-max-nr") < resources.mem_bytes() // AIO_EVENT_BYTES,
        "file-max": 0 < _setting(sysctl / "fs/file-max") < resources.mem_bytes() // FILE_BYTES,
        # These settings are visible only in the host's own network namespace.
        "socket-memory": 0 < socket_pages < needed_pages,
        "neighbours": 0 < _setting(sysctl / "net/ipv4/neigh/default/gc_thresh3") < MIN_NEIGHBOURS,
        "fragments": fragment_bytes < MIN_FRAGMENT_BYTES_PER_S * fragment_s,
        "conntrack": is_tracking and max_connections < MIN_CONNECTIONS,
        "conntrack-program": is_tracking and not NetworkHost().has_conntrack(),
        "source-ports": bool(ranges.intersect(resources.ranges("ports"), (SOURCE_PORTS,))),
        "docker": "docker" in containerizers,
    }
    return tuple(name for name, is_lacking in lacking.items() if is_lacking)


def _setting(path: Path) -> int:
    """The setting's first number; 0 if it does not exist."""
    return int(path.read_text().split()[0]) if path.exists() else 0
