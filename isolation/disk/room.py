"""Measures the room that an agent's disk has for what no request covers, such as teams' images."""

from __future__ import annotations

import os
from pathlib import Path

from ...protocol.container_settings import ContainerSettings
from ...protocol.messages.values import DiskRoom
from ...protocol.resources.bundle import Resources
from ...protocol.resources.operations import MAX_ROLE_ENTRIES
from ...protocol.validation.team_limits import MIN_MEM_BYTES
from ..images.garbage import team_max_bytes
from .claims import SPARED_SHARE, cushions, margins
from .fullness import marks
from .ledger import LEAST_REQUEST, space_of
from .limit import BYTES_PER_INODE, VOLUME_HEADROOM_BYTES
from .quota import is_xfs

XFS_SHARE = 7
"""One part in this many of an XFS is left for inodes, which take 512 bytes that no quota counts, and for its trees."""


def inode_bytes_of(path: Path) -> int:
    """The bytes of a request that come with one inode on the file system of `path`. Raises OSError."""
    space = space_of(path)
    if not space.inodes or is_xfs(path):  # XFS reports fewer inodes as it fills
        return BYTES_PER_INODE
    return max(BYTES_PER_INODE, space.size_bytes // space.inodes)


def disk_room(work_dir: Path, offered: Resources, settings: ContainerSettings, low_bytes: int) -> DiskRoom:
    """The room of an agent whose file system holds nothing else. Raises OSError."""
    space, found = space_of(work_dir), os.statvfs(work_dir)
    usable_bytes = space.size_bytes - (found.f_bfree - found.f_bavail) * found.f_frsize  # without root's reserve
    usable_bytes -= space.size_bytes // XFS_SHARE if is_xfs(work_dir) else 0
    offered_bytes = Resources(tuple(one for one in offered if not (one.details and one.details.root))).disk_bytes()
    own_bytes = margins(space, low_bytes)[0] + cushions(space, low_bytes)[0]
    least_bytes = offered.mem_bytes() // MIN_MEM_BYTES * LEAST_REQUEST[0]
    team_bytes = (
        2 * team_max_bytes(space.size_bytes, settings)
        + marks(space, low_bytes)[0] // SPARED_SHARE
        + MAX_ROLE_ENTRIES * VOLUME_HEADROOM_BYTES
    )
    # These limits allow a file for each BYTES_PER_INODE, so they can use up the inodes of a larger request.
    least_bytes, team_bytes = (one * inode_bytes_of(work_dir) // BYTES_PER_INODE for one in (least_bytes, team_bytes))
    return DiskRoom(usable_bytes - offered_bytes - own_bytes - least_bytes, team_bytes)
