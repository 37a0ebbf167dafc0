"""The operations that create, resize and destroy a volume together with the reservation of its disk.

Disk that is reserved for one volume has the label `volume`, and is unreserved when the volume no longer needs it.
Other reservations are left as they are.
"""

from msgspec.structs import replace

from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.resources.bundle import Resource, Resources
from mesos_actor.protocol.resources.details import NO_DETAILS
from mesos_actor.protocol.resources.entry import common
from mesos_actor.protocol.resources.operations import (
    ResourceOperation,
    create_volume,
    destroy_volume,
    reserve,
    unreserve,
)
from mesos_actor.protocol.resources.text import scalar_text

LABEL = "volume"
"""The label of a disk reservation that names the volume for which it was made."""
Plan = list[ResourceOperation]


def select(free: Resources, wanted: Resources) -> Resources:
    """The parts of `free` with the names, roles, disks and amounts of `wanted`, whatever their principals and labels.
    Volumes are never selected. Raises InvalidInput if there is too little."""
    chosen = Resources()
    for want in wanted:
        missing = Resources((want,))
        for entry in free:
            if missing and not entry.volume_id and _kind(entry) == _kind(want):
                chosen += Resources((common(entry, missing.entries[0]),)).normalized()
                missing = missing.without(Resources((common(missing.entries[0], entry),)))
        if missing:
            there = Resources(tuple(entry for entry in free if entry.name == want.name and not entry.volume_id))
            raise InvalidInput(
                f"resources: {Resources((want,)).brief()} is more than is unused there ({there.brief() or 'nothing'})"
            )
    return chosen


def _kind(entry: Resource) -> tuple[str, str, str]:
    return entry.name, entry.role, (entry.details or NO_DETAILS).root


def creation(
    free: Resources, role: str, volume_id: str, size_milli: int, path: str, *, root: str = "", shared: bool = False
) -> Plan:
    """Create a volume on the `free` disk at `root`: on the role's own if that suffices, else on a new reservation. A
    mount disk is taken whole. Raises InvalidInput if there is too little."""
    disks = [entry for entry in free.for_role(role) if entry.name == "disk" and not entry.volume_id]
    disks = [disk for disk in disks if (disk.details or NO_DETAILS).root == root and _owner(disk) in ("", volume_id)]
    for disk in sorted(disks, key=lambda disk: (disk.role != role, not _owner(disk), disk.role == "*")):
        if disk.scalar >= size_milli:
            part = Resources((disk if (disk.details or NO_DETAILS).is_mount else replace(disk, scalar=size_milli),))
            plan = [] if disk.role == role else [reserve(part, role, labels={LABEL: volume_id})]
            return [*plan, create_volume(plan[0].result if plan else part, volume_id, path, shared=shared)]
    most = scalar_text(max((disk.scalar for disk in disks), default=0))
    where = f" on {root}" if root else ""
    raise InvalidInput(
        f"size: {scalar_text(size_milli)} MiB is more than the {most} MiB of disk free{where} for {role}"
    )


def resizing(free: Resources, volume: Resource, size_milli: int) -> Plan:
    """Bring `volume` to this size, given the `free` resources. The caller checks that the operations fit."""
    change = size_milli - volume.scalar
    alone = Resources((volume,))
    if not change:
        return []
    resize = ResourceOperation("GROW_VOLUME" if change > 0 else "SHRINK_VOLUME", alone, abs(change))
    if problem := resize.error():
        raise InvalidInput(problem)
    if _owner(volume) != volume.volume_id:
        return [resize]
    if change < 0:
        return [resize, unreserve(resize.result - resize.result.volumes())]
    missing = (resize.consumed - alone).without(free)
    return [ResourceOperation("RESERVE", missing), resize] if missing else [resize]


def destruction(volume: Resource) -> Plan:
    """Destroy `volume`."""
    destroy = destroy_volume(Resources((volume,)))
    return [destroy, unreserve(destroy.result)] if _owner(volume) == volume.volume_id else [destroy]


def after(plan: Plan, free: Resources) -> Resources:
    """The `free` resources after `plan`. Raises InvalidInput if it does not fit."""
    for operation in plan:
        if not free.contains(operation.consumed):
            raise InvalidInput(f"{operation.consumed.without(free).brief()} more would have to be free")
        free = free - operation.consumed + operation.result
    return free


def _owner(disk: Resource) -> str:
    """The volume for which `disk` was reserved, if any."""
    reservations = (disk.details or NO_DETAILS).reservations
    return dict(reservations[-1].labels).get(LABEL, "") if reservations else ""
