"""Decides whether a volume shows what the host mounts below it after the container's start, as autofs does. Pure.

Such a mount arrives with the host's flags, not with the volume's `ro`, `nosuid` and `nodev`. No container can gain
privileges, so `nosuid` is not missed. A volume that depends on one of the other two keeps the mounts of its start.
"""

from collections.abc import Iterable
from pathlib import PurePosixPath

from mesos_actor.isolation.mount_table import Mount


def why_not_shown(*, read_only: bool, may_open_any_device: bool) -> str:
    """Why a volume cannot show later mounts; empty if it can."""
    if read_only:
        return "the volume is read-only, and a later mount would be writable"
    if may_open_any_device:
        return "the task runs as the host's root, and an agent without cgroups could not keep it from devices there"
    return ""


def warning_of(host_path: str, reason: str, mounts: Iterable[Mount]) -> str:
    """The warning for a volume that shows no later mounts for `reason`; empty if no automount lies in the volume."""
    source = PurePosixPath(host_path)
    for mount in mounts:
        if mount.kind != "autofs" or not PurePosixPath(mount.point).is_relative_to(source):
            continue

        is_mounted_by_launch = mount.point == str(source) and "indirect" not in mount.options.split(",")
        if not is_mounted_by_launch:
            return (
                f"the volume {host_path} will not show what autofs mounts in it from now on, because {reason}; "
                "name each automounted directory that the task needs as a volume"
            )
    return ""
