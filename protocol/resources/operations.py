"""Resource operations: reserve, unreserve, and create, destroy, grow or shrink a persistent volume.

An operation converts resources: it consumes some and produces as many. The master applies it to the offer and to the
agent's total, and the agent applies it to its own total, both with `apply`.
Source: Mesos src/common/resources_utils.cpp `getResourceConversions`; src/master/validation.cpp.
"""

from collections.abc import Callable, Iterable, Mapping
from typing import Literal

import msgspec
from msgspec.structs import replace

from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.resources.bundle import Amount, Resource, Resources
from mesos_actor.protocol.resources.details import NO_DETAILS, NO_VOLUME, Details, PersistentVolume, Reservation, Word
from mesos_actor.protocol.resources.entry import summed
from mesos_actor.protocol.resources.ranges import size as range_size
from mesos_actor.protocol.resources.text import milli_of, scalar_text

Kind = Literal["RESERVE", "UNRESERVE", "CREATE", "DESTROY", "GROW_VOLUME", "SHRINK_VOLUME"]

MAX_OPERATION_ENTRIES = 64
"""The most entries in the resources of one operation."""
MAX_ROLE_ENTRIES = 200
"""The most different reservations and volumes of one top-level role on one agent."""
MAX_ROLE_BYTES = 64 << 10
"""The largest encoded size of one top-level role's reservations and volumes on one agent. So a role leaves space for
the others, and its offers stay small.
"""
MAX_TOTAL_BYTES = 1 << 20
"""The largest encoded size of an agent's total resources, which the agent stores with every operation."""


class ResourceOperation(msgspec.Struct, frozen=True, omit_defaults=True, gc=False):
    """One change to an agent's reservations or volumes. Build it with the functions of this module.
    (Mesos: Offer.Operation)"""

    kind: Kind
    """Which change it is."""
    resources: Resources
    """The result for RESERVE and CREATE; otherwise the existing reservations or volumes."""
    amount_milli: int = 0
    """For GROW_VOLUME and SHRINK_VOLUME: the change of size, in thousandths of a MB."""
    operation_id: Word = ""
    """If a framework sets it, the framework is told the outcome."""

    @property
    def consumed(self) -> Resources:
        """The resources that must be free. Only for an operation without `error`."""
        if self.kind == "RESERVE":
            return _bundle(map(_unreserved, self.resources))
        if self.kind == "CREATE":
            return _bundle(map(_disk_of, self.resources))
        return self.resources + self._amount() if self.kind == "GROW_VOLUME" else self.resources

    @property
    def result(self) -> Resources:
        """The resources that replace `consumed`. Only for an operation without `error`."""
        if self.kind in ("RESERVE", "CREATE"):
            return self.resources
        if self.kind in ("UNRESERVE", "DESTROY"):
            return _bundle(map(_unreserved if self.kind == "UNRESERVE" else _disk_of, self.resources))
        (volume,) = self.resources
        if self.kind == "GROW_VOLUME":
            return Resources((_resized(volume, volume.scalar + self.amount_milli),))
        return Resources((_resized(volume, volume.scalar - self.amount_milli),)) + self._amount()

    def _amount(self) -> Resources:
        return Resources((replace(_disk_of(self.resources.entries[0]), scalar=self.amount_milli),))

    def error(self) -> str | None:
        """Validate an untrusted operation, regardless of any agent. Returns the error, or None."""
        if not 0 < len(self.resources.entries) <= MAX_OPERATION_ENTRIES:
            return f"{self.kind} has {len(self.resources.entries)} resources; give 1 to {MAX_OPERATION_ENTRIES}"
        if problem := self.resources.error():
            return f"Invalid resources: {problem}"
        for entry in self.resources:
            if self.kind not in ("RESERVE", "UNRESERVE"):
                if not entry.volume_id:
                    return f"Resource {entry} is not a persistent volume"
            elif entry.details is None or not entry.details.reservations:
                return f"Resource {entry} is not dynamically reserved"
            elif entry.volume_id:
                return f"Resource {entry} is a persistent volume; destroy the persistent volume first"
        if self.kind in ("GROW_VOLUME", "SHRINK_VOLUME"):
            return self._resize_error()
        if _count(self.consumed) != _count(self.result):
            return f"{self.resources.brief()} has a number or an item twice"
        return f"{self.kind} takes no amount" if self.amount_milli else None

    def _resize_error(self) -> str | None:
        volume = self.resources.entries[0]
        if len(self.resources.entries) > 1:
            return f"{self.kind} takes one volume, not {self.resources}"
        if volume.is_shared or (volume.details is not None and volume.details.is_mount):
            return f"Volume {volume} is shared or on a mount disk, so its size cannot change"
        if self.amount_milli <= 0 or (self.kind == "SHRINK_VOLUME" and self.amount_milli >= volume.scalar):
            return f"The amount {scalar_text(self.amount_milli)} must be positive, and leave a part of {volume}"
        return None


def apply(operation: ResourceOperation, total: Resources) -> Resources:
    """Return an agent's `total` after a valid `operation`. Raises InvalidInput if the operation does not fit."""
    consumed = operation.consumed
    if operation.kind == "CREATE":
        taken = {(entry.role, entry.volume_id) for entry in total if entry.volume_id}
        for entry in operation.resources:
            if (entry.role, entry.volume_id) in taken:
                raise InvalidInput(f"Persistence ID '{entry.volume_id}' is not unique")
            taken.add((entry.role, entry.volume_id))
    if not total.contains(consumed):
        raise InvalidInput(f"{total.brief()} does not contain {consumed.brief()}")
    after = total - consumed + operation.result
    if problem := after.error():
        raise InvalidInput(problem)
    if operation.kind not in ("UNRESERVE", "DESTROY") or len(after.entries) > len(total.entries):
        _check_limits(after, {entry.role.partition("/")[0] for entry in operation.resources})
    return after


def _check_limits(total: Resources, top_roles: set[str]) -> None:
    for role in sorted(top_roles):
        own = [entry for entry in total if entry.role.partition("/")[0] == role]
        if len(own) > MAX_ROLE_ENTRIES or len(msgspec.msgpack.encode(own)) > MAX_ROLE_BYTES:
            most = f"{MAX_ROLE_ENTRIES} reservations and volumes, or {MAX_ROLE_BYTES} bytes of them"
            raise InvalidInput(f"Role '{role}' has too much on this agent: more than {most}; use fewer labels")
    if len(msgspec.msgpack.encode(total)) > MAX_TOTAL_BYTES:
        raise InvalidInput(f"The agent's reservations would take more than {MAX_TOTAL_BYTES} bytes; use fewer labels")


def checkpointed(total: Resources) -> Resources:
    """The part of `total` that operations made: dynamic reservations and volumes."""
    return Resources(tuple(e for e in total if e.details is not None and (e.details.reservations or e.volume_id)))


def redacted(total: Resources, is_visible: Callable[[str], bool]) -> Resources:
    """`total` without the volumes, principals and labels of the roles that are not visible. The amounts remain."""
    hidden = Resources(tuple(entry for entry in checkpointed(total) if not is_visible(entry.role)))
    return total - hidden + hidden.without_details()


def as_declared(resources: Resources) -> Resources:
    """`resources` with all operations undone, as their agent declares them."""
    entries = []
    for entry in map(_disk_of, resources):
        while entry.details is not None and entry.details.reservations:
            entry = _unreserved(entry)
        entries.append(entry)
    return _bundle(entries)


# -- for frameworks and operators


def reserve(
    resources: Resources,
    role: str,
    *,
    labels: Mapping[str, str] | None = None,
    principal: str = "",
    operation_id: str = "",
) -> ResourceOperation:
    """Return the operation that reserves resources for a role.

    Its `result` is what later operations and tasks of the same accept use.

    Example:
        self.accept(offer, operations=[reserve(Resources.of(disk=1024), "db")])

    Args:
        resources: A part of an offer that is unreserved, or reserved for a role above `role` (a refinement).
        role: The role that alone will be offered them, with those below it.
        labels: Keys and values that tell this reservation from others of the role.
        principal: The name that is recorded with it, as in Mesos.
        operation_id: An id of your choice, with which `on_operation` reports the result. Empty: it is not reported.
    """
    reservation = Reservation(role, principal, tuple(sorted((labels or {}).items())))
    entries = []
    for entry in resources:
        before = entry.details or NO_DETAILS
        static_role = before.static_role if before.reservations else entry.role
        details = replace(before, reservations=(*before.reservations, reservation), static_role=static_role)
        entries.append(replace(entry, role=role, details=details))
    return ResourceOperation("RESERVE", _bundle(entries), operation_id=operation_id)


def unreserve(resources: Resources, *, operation_id: str = "") -> ResourceOperation:
    """Return the operation that removes the last dynamic reservation of resources.

    Example:
        self.accept(offer, operations=[unreserve(offer.resources.reserved("db"))])

    Args:
        resources: The reserved resources, as they were offered.
        operation_id: An id of your choice, with which `on_operation` reports the result. Empty: it is not reported.
    """
    return ResourceOperation("UNRESERVE", resources, operation_id=operation_id)


def create_volume(
    disk: Resources, volume_id: str, path: str, *, shared: bool = False, principal: str = "", operation_id: str = ""
) -> ResourceOperation:
    """Return the operation that creates a persistent volume.

    Example:
        reservation = reserve(Resources.of(disk=1024), "db")
        self.accept(offer, operations=[reservation, create_volume(reservation.result, "db-1", "data")])

    Args:
        disk: One entry of reserved disk, which gives the size.
        volume_id: The volume's name within its role.
        path: Where a task sees it that has the operation's `result` among its resources.
        shared: Whether several tasks may use it at the same time.
        principal: The name that is recorded with it, as in Mesos.
        operation_id: An id of your choice, with which `on_operation` reports the result. Empty: it is not reported.

    Raises:
        InvalidInput: `disk` has several entries or none.
    """
    if len(disk.entries) != 1:
        raise InvalidInput(f"create_volume: disk is '{disk.brief()}'; give exactly one entry of reserved disk")
    (entry,) = disk
    volume = PersistentVolume(volume_id, path, principal, shared)
    details = replace(entry.details or NO_DETAILS, volume=volume, size_milli=entry.scalar)
    return ResourceOperation("CREATE", Resources((replace(entry, details=details),)), operation_id=operation_id)


def destroy_volume(volume: Resources, *, operation_id: str = "") -> ResourceOperation:
    """Return the operation that deletes an unused volume with its data. Its disk stays reserved.

    Example:
        self.accept(offer, operations=[destroy_volume(offer.resources.volumes("db-1"))])

    Args:
        volume: The volume as it was offered, from `offer.resources.volumes(volume_id)`.
        operation_id: An id of your choice, with which `on_operation` reports the result. Empty: it is not reported.
    """
    return ResourceOperation("DESTROY", volume, operation_id=operation_id)


def resize_volume(volume: Resources, size: Amount, *, operation_id: str = "") -> ResourceOperation:
    """Return the operation that grows or shrinks an unused volume, with disk of the same reservation.

    Example:
        self.accept(offer, operations=[resize_volume(offer.resources.volumes("db-1"), "2GiB")])

    Args:
        volume: The volume as it was offered, from `offer.resources.volumes(volume_id)`.
        size: The new size in MiB, or a text with a unit.
        operation_id: An id of your choice, with which `on_operation` reports the result. Empty: it is not reported.

    Raises:
        InvalidInput: The size is invalid.
    """
    change = milli_of("size", size, sized=True) - volume.scalar("disk")
    return ResourceOperation("GROW_VOLUME" if change > 0 else "SHRINK_VOLUME", volume, abs(change), operation_id)


# -- one entry


def _count(resources: Resources) -> int:
    return sum(range_size(entry.ranges) + len(entry.items) for entry in resources)


def _bundle(entries: Iterable[Resource]) -> Resources:
    return Resources(summed(entries))


def _with(entry: Resource, role: str, details: Details) -> Resource:
    return replace(entry, role=role, details=None if details == NO_DETAILS else details)


def _unreserved(entry: Resource) -> Resource:
    """`entry` without its last dynamic reservation."""
    details = entry.details or NO_DETAILS
    if rest := details.reservations[:-1]:
        return _with(entry, rest[-1].role, replace(details, reservations=rest))
    return _with(entry, details.static_role, replace(details, reservations=(), static_role="*"))


def _disk_of(entry: Resource) -> Resource:
    """`entry` without its volume."""
    details = entry.details or NO_DETAILS
    return _with(
        entry, entry.role, replace(details, volume=NO_VOLUME, size_milli=details.size_milli * details.is_mount)
    )


def _resized(volume: Resource, size_milli: int) -> Resource:
    return replace(volume, scalar=size_milli, details=replace(volume.details or NO_DETAILS, size_milli=size_milli))
