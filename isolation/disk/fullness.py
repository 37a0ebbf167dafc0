"""Decides whether a file system is full. Pure.

Two watermarks prevent flapping: a disk becomes full when free space falls below the low watermark, and stays full until
it reaches the high one.
"""

from typing import Literal, NamedTuple

from mesos_actor.protocol.space import UNLIMITED_BYTES

LOW_SHARE = 20
"""The divisor that gives a small file system's low watermark from its size."""
LOW_FILES = 1_000
"""The low watermark for free inodes, if they are counted. On a small file system, LOW_SHARE applies."""
RECOVERY_FACTOR = 2
"""The ratio of the high watermark to the low one."""
LONGEST_LOOK_S = 1.0
"""The longest interval between two checks of free space."""
SHORTEST_LOOK_S = 0.05
"""The shortest interval between two checks of free space."""
FULL_LOOK_S = 0.5
"""The interval between two checks of free space while the disk is full."""

type Lacking = Literal["", "space", "inodes"]


class Space(NamedTuple):
    """A file system's space as seen by non-root users. `inodes` is 0 if it does not count them."""

    size_bytes: int
    free_bytes: int
    inodes: int = 0
    free_inodes: int = 0


def marks(space: Space, low_bytes: int) -> tuple[int, int]:
    """The low watermarks for bytes and inodes."""
    return min(low_bytes, space.size_bytes // LOW_SHARE), min(LOW_FILES, space.inodes // LOW_SHARE)


def spare_bytes(space: Space, low_bytes: int) -> int:
    """How much can be written before the file system counts as full; negative if it is full."""
    if not space.size_bytes:  # as a tmpfs without a size
        return UNLIMITED_BYTES
    return space.free_bytes - marks(space, low_bytes)[0]


def lacking(space: Space, low_bytes: int, before: Lacking = "") -> tuple[Lacking, int]:
    """The resource that the file system lacks, and how much must be freed. `before`: the previous check's result."""
    low, low_inodes = marks(space, low_bytes)
    if space.free_bytes < low * (RECOVERY_FACTOR if before == "space" else 1):
        return "space", low * RECOVERY_FACTOR - space.free_bytes
    if space.inodes and space.free_inodes < low_inodes * (RECOVERY_FACTOR if before == "inodes" else 1):
        return "inodes", low_inodes * RECOVERY_FACTOR - space.free_inodes
    return "", 0


def next_look_s(now: Space, before: Space, elapsed_s: float, low_bytes: int) -> float:
    """The delay until the next check: at most half the time to reach the low watermark at the current rate."""
    low, low_inodes = marks(now, low_bytes)
    wait_s = LONGEST_LOOK_S
    for free, was_free, mark in (
        (now.free_bytes, before.free_bytes, low),
        (now.free_inodes, before.free_inodes, low_inodes),
    ):
        if was_free > free:
            wait_s = min(wait_s, (free - mark) * elapsed_s / (was_free - free) / 2)
    return max(SHORTEST_LOOK_S, wait_s)
