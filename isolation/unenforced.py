"""Finds what this host lacks to keep teams apart and within their limits (AgentInfo.unenforced)."""

from __future__ import annotations

import os
from collections.abc import Collection
from pathlib import Path

from ..protocol.resources import ranges
from ..protocol.resources.bundle import Resources
from .disk.quota import allocates_ahead, why_no_quotas
from .network.rules import SOURCE_PORTS


def unenforced(
    work_dir: Path, resources: Resources, isolation: str, containerizers: Collection[str]
) -> tuple[str, ...]:
    """Return the names of the unmet requirements of an agent that offers `resources`. Raises OSError."""
    disks = {work_dir, *(Path(one.details.root) for one in resources if one.details and one.details.root)}
    lacking = {
        "root": os.geteuid() != 0,
        "cgroups": isolation != "cgroups",
        "project-quotas": any(map(why_no_quotas, disks)),
        "xfs-allocsize": any(map(allocates_ahead, disks)),
        "source-ports": bool(ranges.intersect(resources.ranges("ports"), (SOURCE_PORTS,))),
        "docker": "docker" in containerizers,
    }
    return tuple(name for name, is_lacking in lacking.items() if is_lacking)
