"""Resource details: the dynamic reservations, the disk and the persistent volume of one entry.

Entries with different details are different resources: they are never added, and one never stands in for another.
Source: Mesos include/mesos/v1/mesos.proto `Resource`; src/common/resources.cpp `addable`, `validate`.
"""

import re
from typing import Annotated

import msgspec
from msgspec import Meta

from mesos_actor.protocol.ids import role_error
from mesos_actor.protocol.resources.text import role_text_error, shown

MAX_RESERVATIONS = 16
"""The most dynamic reservations stacked on one entry."""
MAX_LABELS = 32
"""The most labels of one reservation."""
MAX_LABELS_CHARS = 1_000
"""The most characters in a reservation's labels and principal together."""

MAX_WORD_CHARS = 1_000
"""The most characters in a role, a principal, a path, or the key or value of a label."""

Word = Annotated[str, Meta(max_length=MAX_WORD_CHARS)]
_VOLUME_ID = re.compile(r"(?!\.)[A-Za-z0-9_.#:@=+-]{1,200}").fullmatch


class Reservation(msgspec.Struct, frozen=True, order=True, omit_defaults=True, gc=False):
    """A dynamic reservation: made by a framework or an operator while the agent runs. (Mesos: ReservationInfo)"""

    role: Word
    principal: Word = ""
    """Who made it; may be empty."""
    labels: Annotated[tuple[tuple[Word, Word], ...], Meta(max_length=MAX_LABELS)] = ()
    """Sorted keys and values. Reservations with different labels stay separate."""

    def error(self) -> str | None:
        if self.role == "*":
            return "cannot be reserved for the role '*'; name a role"
        if problem := role_error(self.role) or role_text_error(self.role):
            return f"is reserved for the invalid role {shown(self.role)}: {problem}"
        chars = len(self.principal) + sum(len(key) + len(value) for key, value in self.labels)
        if chars > MAX_LABELS_CHARS or len(self.labels) > MAX_LABELS:
            return f"has more than {MAX_LABELS} reservation labels, or {MAX_LABELS_CHARS} characters; shorten them"
        return None if list(self.labels) == sorted(self.labels) else "has unsorted reservation labels; sort them"


class PersistentVolume(msgspec.Struct, frozen=True, order=True, omit_defaults=True, gc=False):
    """A directory on reserved disk that outlives tasks and frameworks. (Mesos: DiskInfo.persistence and volume)"""

    volume_id: Word = ""
    """Unique for its role on its agent. Empty only in `NO_VOLUME`."""
    path: Word = ""
    """Where a task sees it, unless the task's `mounts` say otherwise: see `VolumeMount.path`."""
    principal: Word = ""
    """Who created it; may be empty."""
    shared: bool = False
    """Several tasks may use it at once. It is offered in `Offer.shared_volumes`, and is no part of their resources."""


NO_VOLUME = PersistentVolume()
"""The placeholder in the details of an entry that is no persistent volume."""


class Details(msgspec.Struct, frozen=True, order=True, omit_defaults=True, gc=False):
    """The reservations, disk and volume that distinguish a resource entry from others of its name and role. An entry
    has None in place of `NO_DETAILS`.
    """

    volume: PersistentVolume = NO_VOLUME
    root: Word = ""
    """For `disk`: the directory of an additional disk. Empty: the disk of the work directory."""
    is_mount: bool = False
    """`root` is a file system of its own, which is used only as a whole. (Mesos: MOUNT; otherwise PATH)"""
    size_milli: int = 0
    """For a volume or a mount disk, which cannot be divided: its size. The entry's `scalar` must be the same."""
    reservations: Annotated[tuple[Reservation, ...], Meta(max_length=MAX_RESERVATIONS)] = ()
    """Oldest first. Each refines the one before for a role below it, and the last has the entry's role."""
    static_role: Word = "*"
    """The role of the static reservation that the first of `reservations` refines; `*`: none."""

    def __str__(self) -> str:
        """The details as the text form writes them, between brackets."""
        parts = []
        if self.root:
            source = "mount" if self.is_mount else "path"
            parts.append(f"{source}={self.root}")
        if self.reservations:
            last = self.reservations[-1]
            parts.append(f"dynamic by {last.principal}" if last.principal else "dynamic")
            parts += (f"label {key}={value}" for key, value in last.labels)
        if self.volume.volume_id:
            parts.append(f"{'shared ' if self.volume.shared else ''}volume={self.volume.volume_id}")
        return ",".join(parts)

    def error(self, name: str, role: str, scalar: int) -> str | None:
        """Validate the untrusted details of an entry with these fields. Returns the end of a sentence, or None."""
        if self == NO_DETAILS:
            return "has empty details; leave them out"
        if (self.root or self.volume != NO_VOLUME) and name != "disk":
            return "has a volume or a disk's source, which only 'disk' may have"
        if (self.root or self.is_mount) and not _is_normal(self.root, absolute=True):
            return f"has the root {shown(self.root)}; give an absolute path without '.', '..' and empty parts"
        if self.size_milli != (scalar if self.is_mount or self.volume != NO_VOLUME else 0):
            return "is only a part of a volume or of a mount disk; take all of it"
        return self._reservations_error(role) or self._volume_error(role)

    def _reservations_error(self, role: str) -> str | None:
        above = self.static_role
        if above != "*" and (not self.reservations or role_error(above)):
            return f"has the static role {shown(above)}, which is invalid or not refined"
        if len(self.reservations) > MAX_RESERVATIONS:
            return f"has more than {MAX_RESERVATIONS} reservations"
        for reservation in self.reservations:
            if problem := reservation.error():
                return problem
            if above != "*" and not reservation.role.startswith(f"{above}/"):
                return (
                    f"has a reservation for {shown(reservation.role)}, which does not refine the one for {shown(above)}"
                )
            above = reservation.role
        if self.reservations and above != role:
            return f"has the role {shown(role)}, but its last reservation is for {shown(above)}"
        return None

    def _volume_error(self, role: str) -> str | None:
        if self.volume == NO_VOLUME:
            return None
        if role == "*":
            return "is a persistent volume on unreserved disk; reserve the disk first"
        if len(self.volume.principal) > MAX_WORD_CHARS:
            return f"has a principal of more than {MAX_WORD_CHARS} characters"
        problem = volume_id_error(self.volume.volume_id) or mount_path_error(self.volume.path)
        return problem and f"is an invalid volume: {problem}"


NO_DETAILS = Details()
"""The details of a plain entry: no dynamic reservation, additional disk or volume."""


def volume_id_error(volume_id: str) -> str | None:
    """Why `volume_id`, which becomes part of a directory's name, is invalid; or None."""
    if _VOLUME_ID(volume_id):
        return None
    return f"the id {shown(volume_id)} must have 1 to 200 letters, digits or _.#:@=+- and not begin with a dot"


def mount_path_error(path: str) -> str | None:
    """Why no task can see a volume at `path`, or None."""
    if not _is_normal(path, absolute=path.startswith("/")):
        return f"the path {shown(path)} must be printable, not too long, and have no '.', '..' or empty parts"
    if path.partition(".")[0] in ("stdin", "stdout", "stderr"):
        return f"the path {shown(path)} is a file of the task's standard streams; choose another"
    return None


def _is_normal(path: str, absolute: bool) -> bool:
    parts = path.removeprefix("/").split("/")
    is_text = path.isprintable() and len(path) <= MAX_WORD_CHARS
    return is_text and path.startswith("/") == absolute and {"", ".", ".."}.isdisjoint(parts)


REVOCABLE = "/revocable"
"""The pseudo-role of cpus or mem that are lent from other tasks, and can be taken back. No role has this name. (Mesos:
Resource.revocable)
"""
