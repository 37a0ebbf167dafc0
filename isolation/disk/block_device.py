"""Finds the block device on which to set I/O limits for a directory.

io.max accepts only whole disks, so a partition resolves to its disk. A mapped device (device-mapper, md) on exactly one
disk resolves to that disk, where the limit also covers I/O that the mapping does for the container. On several disks it
resolves to itself, because a limit on each disk would allow their sum. systemd does the same (basic/blockdev-util.c,
`block_get_originating`, `block_get_whole_disk`).

Reads sysfs under `root`, so tests can fake a host. Kernel documents: Documentation/ABI/stable/sysfs-block,
Documentation/admin-guide/cgroup-v2.rst, "IO Interface Files".
"""

import os
import re
from collections.abc import Callable
from pathlib import Path
from typing import Final

import msgspec

from mesos_actor.protocol.messages.values import TaskLimits

IO_FIELDS: Final = ("io_read_bytes", "io_write_bytes", "io_reads", "io_writes")
"""Fields of TaskLimits that are about the disk of the sandbox."""
MAX_LAYERS: Final = 16
"""Maximum depth of stacked mappings; the kernel's stacks are far shallower."""
_NUMBERS: Final = re.compile(r"(\d{1,9}):(\d{1,9})")
_NAME: Final = re.compile(r"DEVNAME=([\w./!-]{1,200})")


class Disk(msgspec.Struct, frozen=True):
    """A block device that I/O limits can be set for."""

    major: int
    minor: int
    path: str
    """The node that udev creates in /dev; empty if the kernel reports no name."""


class NoDisk(Exception):
    """The error raised when a directory has no block device on which I/O limits can be set. The message explains why to
    the user who requested the limit.
    """


def disk_of(path: str, root: str = "/sys") -> Disk:
    """The disk of the file system that holds `path`. Raises NoDisk, OSError when there is no such path."""
    number = os.stat(path).st_dev  # noqa: PTH116 - once a launch
    try:
        return disk_of_device(os.major(number), os.minor(number), root)
    except NoDisk as error:
        raise NoDisk(f"{path} is on no disk that I/O can be limited for: {error}") from None


def disk_of_device(major: int, minor: int, root: str = "/sys") -> Disk:
    """The disk of a file system's device. Raises NoDisk."""
    name = f"{major}:{minor}"
    if major == 0:
        # tmpfs, overlay, NFS and btrfs have device numbers that match no block device.
        raise NoDisk(f"its file system ({name}) is not on one block device, as tmpfs, overlay, btrfs and NFS are not")
    device = Path(root, "dev/block", name).resolve()
    for _ in range(MAX_LAYERS):
        device = _whole(device)
        below = _below(device)
        if len(below) != 1:
            return _disk(device, name)
        (device,) = below
    raise NoDisk(f"device {name} is mapped onto others more than {MAX_LAYERS} times")


def _whole(device: Path) -> Path:
    """The whole disk of `device`. In sysfs, a partition is a subdirectory of its disk."""
    return device.parent if (device / "partition").exists() else device


def _below(device: Path) -> set[Path]:
    """The whole disks that this one is mapped onto."""
    try:
        return {_whole(link.resolve()) for link in (device / "slaves").iterdir()}
    except OSError:
        return set()


def _disk(device: Path, name: str) -> Disk:
    try:
        numbers = _NUMBERS.fullmatch((device / "dev").read_text().strip())
        node = _NAME.search((device / "uevent").read_text())
    except OSError as error:
        raise NoDisk(f"sysfs does not tell of device {name}: {error.strerror}: {error.filename}") from None
    if numbers is None:
        raise NoDisk(f"sysfs does not tell the number of device {name}")
    return Disk(int(numbers[1]), int(numbers[2]), f"/dev/{node[1]}" if node else "")


def disk_for(limits: TaskLimits, path: str, find: Callable[[str], Disk] = disk_of) -> Disk | None:
    """The disk that holds `path`, or None if `limits` has no I/O limit. Raises NoDisk with the limits and the fix."""
    asked = [field for field in IO_FIELDS if getattr(limits, field) is not None]
    if not asked:
        return None
    try:
        return find(path)
    except NoDisk as error:
        raise NoDisk(f"limits: {', '.join(asked)}: {error}; leave it out, or use an agent with a disk") from None
    except OSError as error:
        raise NoDisk(f"limits: {', '.join(asked)}: cannot find the disk of {path}: {error.strerror}") from None
