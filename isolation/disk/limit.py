"""Checks a sandbox's usage against its disk limit, and allocates project ids. Pure.

Source: Mesos src/slave/containerizer/mesos/isolators/{posix/disk,xfs/disk}.cpp.
"""

from collections.abc import Iterable

from mesos_actor.isolation.disk.usage import DiskUsage
from mesos_actor.isolation.pipeline.isolator import Limitation

FIRST_PROJECT = 5_000
"""The lowest project id that the agent gives to a sandbox (Mesos: --xfs_project_range)."""
LAST_PROJECT = 10_000
"""The highest project id that the agent gives to a sandbox."""
FIRST_VOLUME_PROJECT = 1 << 30
"""The base of volumes' project ids. A volume's id is this plus its directory's inode number, so it is unique on its
disk without a record.
"""
LAST_VOLUME_PROJECT = (1 << 32) - 2
"""The highest project id of a volume."""
HEADROOM_BYTES = 10 << 20
"""The gap between the limit and the hard quota. A container whose usage is in the gap is killed (as in Mesos with
--xfs_kill_containers). Without the gap, an exactly full sandbox would look the same as one that needs more."""
MAX_NAME = 200
"""The most characters of a directory's name that are reported, counted from its end."""
_MIB = 1 << 20


def disk_limitation(limit_bytes: int, usage: DiskUsage) -> Limitation | None:
    """The violation, or None. An unmeasurable sandbox counts as too large, or tasks could evade the limit that way."""
    limit = shown_size(limit_bytes)
    if usage.used_bytes > limit_bytes:
        most = f", biggest directory {shown_name(usage.biggest)} with {shown_size(usage.biggest_bytes)}"
        text = f"disk limit of {limit} exceeded, in use {shown_size(usage.used_bytes)}"
        return Limitation("disk", text + (most if usage.biggest_bytes else ""))
    if usage.incomplete:
        text = f"disk limit of {limit} cannot be kept: what is in use cannot be measured, because {usage.incomplete}"
        return Limitation("disk", text)
    return None


def shown_size(size_bytes: int) -> str:
    if size_bytes % _MIB and size_bytes < 10 * _MIB:
        return f"{-(-size_bytes // 1_024)} KiB"
    return f"{size_bytes / _MIB:.2f}".rstrip("0").rstrip(".") + " MiB"


def shown_name(name: str) -> str:
    """Make a name safe to display. The task chose it, so it may be long or invalid text."""
    shown = name.encode(errors="surrogateescape").decode(errors="replace") or "."
    return repr(shown if len(shown) <= MAX_NAME else f"...{shown[-MAX_NAME:]}")


class ProjectIds:
    """Allocates the ids of sandboxes' project quotas. A released id is reused last, because its sandbox is charged to
    it until garbage collection.
    """

    def __init__(self, first: int = FIRST_PROJECT, last: int = LAST_PROJECT, used: Iterable[int] = ()) -> None:
        if not 0 < first <= last < (1 << 32) - 1:
            raise ValueError(f"project ids: {first} to {last} is not a range above 0")
        self._all = range(first, last + 1)
        self._free = dict.fromkeys(sorted(set(self._all).difference(used)))

    def allocate(self) -> int | None:
        """Allocate an id; None if all are in use."""
        if (number := next(iter(self._free), None)) is not None:
            del self._free[number]
        return number

    def release(self, number: int) -> None:
        if number in self._all:
            self._free[number] = None
