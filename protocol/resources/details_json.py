"""Reads and writes the reservations and the disk of Mesos' `Resource` objects.

Mesos has two formats. The older has `role` and at most one `reservation`; the newer has the stack `reservations`.
Source: Mesos src/common/resources_utils.cpp `convertResourceFormat`.
"""

from collections.abc import Mapping
from typing import Any, Literal

import msgspec

from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.resources.details import (
    NO_DETAILS,
    NO_VOLUME,
    REVOCABLE,
    Details,
    PersistentVolume,
    Reservation,
)
from mesos_actor.protocol.resources.text import invalid

type Json = dict[str, Any]
Format = Literal["old", "new", "both"]


class _Strict(msgspec.Struct, forbid_unknown_fields=True):
    """A part of a Mesos `Resource`. What is not declared here is not supported, and is refused."""


class _Label(_Strict):
    key: str
    value: str = ""


class _Labels(_Strict):
    labels: tuple[_Label, ...] = ()


class _Reservation(_Strict):
    type: Literal["STATIC", "DYNAMIC"] = "STATIC"
    role: str = "*"
    principal: str = ""
    labels: _Labels | None = None

    def dynamic(self, role: str) -> Reservation:
        labels = () if self.labels is None else self.labels.labels
        return Reservation(role, self.principal, tuple(sorted((label.key, label.value) for label in labels)))


class _Root(_Strict):
    root: str


class _Source(_Strict):
    type: Literal["PATH", "MOUNT"]
    path: _Root | None = None
    mount: _Root | None = None


class _Persistence(_Strict):
    id: str
    principal: str = ""


class _Volume(_Strict):
    container_path: str
    mode: Literal["RW", "RO"] = "RW"


class _Disk(_Strict):
    persistence: _Persistence | None = None
    volume: _Volume | None = None
    source: _Source | None = None


class _Resource(msgspec.Struct):
    role: str | None = None
    reservation: _Reservation | None = None
    reservations: tuple[_Reservation, ...] = ()
    disk: _Disk | None = None
    shared: _Strict | None = None
    revocable: _Strict | None = None


def read_details(value: Mapping[str, object], scalar: int) -> tuple[str | None, Details | None]:
    """Return the role (None: not given) and the details of a Mesos `Resource` of size `scalar`. Raises InvalidInput
    for what cannot be represented; `Details.error` checks the rest."""
    field = f"resources: {value.get('name')}"
    if not isinstance(role := value.get("role", ""), str | None):
        raise invalid(f"{field}: role", role, "is not a string", 'give a role, or "*"')
    try:
        read = msgspec.convert(value, _Resource)
    except msgspec.ValidationError as error:
        raise InvalidInput(f"{field}: {error}; see docs/reference/scheduling.md for the supported fields") from None
    role, static_role, dynamic = _stack(field, read)
    if read.revocable is not None:
        if role not in (None, "*"):
            raise InvalidInput(f"{field}: revocable resources cannot be reserved; leave out the role {role!r}")
        role = REVOCABLE
    disk = read.disk or _Disk()
    volume = NO_VOLUME
    root = ""
    if disk.persistence is not None and disk.volume is not None:
        shared = read.shared is not None
        volume = PersistentVolume(disk.persistence.id, disk.volume.container_path, disk.persistence.principal, shared)
    elif disk.persistence or disk.volume or read.shared is not None:
        raise InvalidInput(f"{field}: a persistent volume needs both 'disk.persistence' and 'disk.volume'")
    is_mount = disk.source is not None and disk.source.type == "MOUNT"
    if disk.source is not None:
        if (given := disk.source.mount if is_mount else disk.source.path) is None:
            raise InvalidInput(f"{field}: disk.source has no '{disk.source.type.lower()}.root'; give the directory")
        root = given.root
    details = Details(volume, root, is_mount, scalar if is_mount or volume != NO_VOLUME else 0, dynamic, static_role)
    return role, None if details == NO_DETAILS else details


def _stack(field: str, read: _Resource) -> tuple[str | None, str, tuple[Reservation, ...]]:
    """The entry's role, the static role below its dynamic reservations, and those."""
    stack = read.reservations
    if not stack:
        return read.role, "*", () if read.reservation is None else (read.reservation.dynamic(read.role or "*"),)
    if read.role not in (None, stack[-1].role):
        raise InvalidInput(f'{field}: role: {read.role!r} contradicts reservations; use "role" alone')
    if any(reservation.type == "STATIC" for reservation in stack[1:]):
        raise InvalidInput(f"{field}: reservations: only the first may be STATIC")
    dynamic = tuple(reservation.dynamic(reservation.role) for reservation in stack if reservation.type == "DYNAMIC")
    return stack[-1].role, stack[0].role if 0 < len(dynamic) < len(stack) else "*", dynamic


def is_refined(details: Details | None) -> bool:
    """Whether an entry has more than one reservation, which the old format cannot express."""
    return details is not None and len(details.reservations) + (details.static_role != "*") > 1


def write_details(role: str, details: Details | None, form: Format) -> Json:
    """Return the fields of a Mesos `Resource` for `role` and `details`. A refined entry has only the new format."""
    if role == REVOCABLE:
        return write_details("*", None, form) | {"revocable": {}}
    found: Json = {}
    refined = is_refined(details)
    details = details or NO_DETAILS
    if form != "new" and not refined:
        found["role"] = role
        if details.reservations:
            found["reservation"] = _owner(details.reservations[0])
    if (form != "old" or refined) and role != "*":
        static = details.static_role if details.reservations else role
        found["reservations"] = [{"type": "STATIC", "role": static}] if static != "*" else []
        found["reservations"] += (
            {"type": "DYNAMIC", "role": reservation.role, **_owner(reservation)} for reservation in details.reservations
        )
    volume = details.volume
    if volume.volume_id:
        persistence = {"id": volume.volume_id} | ({"principal": volume.principal} if volume.principal else {})
        found["disk"] = {"persistence": persistence, "volume": {"mode": "RW", "container_path": volume.path}}
    if details.root:
        kind = "mount" if details.is_mount else "path"
        found.setdefault("disk", {})["source"] = {"type": kind.upper(), kind: {"root": details.root}}
    if volume.shared:
        found["shared"] = {}
    return found


def _owner(reservation: Reservation) -> Json:
    found: Json = {"principal": reservation.principal} if reservation.principal else {}
    if reservation.labels:
        found["labels"] = {"labels": [{"key": key, "value": value} for key, value in reservation.labels]}
    return found
