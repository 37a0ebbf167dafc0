"""Reads the host's mount table, without accessing any of the mounts. Standard library only: the launcher
imports this.
"""

from typing import NamedTuple

MOUNTINFO = "/proc/self/mountinfo"
"""The file that lists this process's mounts."""
LOCAL_KINDS = frozenset(
    (
        *("ext2", "ext3", "ext4", "xfs", "btrfs", "zfs", "f2fs", "bcachefs"),
        *("tmpfs", "ramfs", "rootfs", "overlay", "squashfs", "erofs"),
    )
)
"""The types of file systems that are on a host's own disks."""
_ESCAPES = (("\\040", " "), ("\\011", "\t"), ("\\012", "\n"), ("\\134", "\\"))


class Mount(NamedTuple):
    """An entry of the host's mount table."""

    point: str
    kind: str
    """The type of its file system, such as `ext4`."""
    options: str = ""
    """The options of its file system, separated by commas."""


def unescape(path: str) -> str:
    """Decode a path of fstab(5) or proc_pid_mountinfo(5)."""
    for escape, character in _ESCAPES:
        path = path.replace(escape, character)
    return path


def read_mounts() -> list[Mount]:
    """Return the mounts of this process, in the kernel's order. Raises OSError."""
    mounts = []
    with open(MOUNTINFO, encoding="utf-8", errors="surrogateescape", newline="\n") as lines:
        for line in lines:
            of_mount, _, of_file_system = line.partition(" - ")
            words = of_file_system.split()
            mounts.append(Mount(unescape(of_mount.split(" ")[4]), kind=words[0], options=words[-1]))
    return mounts
