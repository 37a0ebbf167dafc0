"""The table `volume` of a service's spec."""

from __future__ import annotations

import msgspec

from ....protocol.errors import InvalidInput
from ....protocol.resources.details import volume_id_error
from ....protocol.resources.entry import MAX_SCALAR_MILLI
from ....protocol.resources.text import milli_of, shown
from .durations import Amount

MAX_COPIES = 500
"""Copies of a service with a volume: one page of the query `volumes` lists them all."""


class VolumeTable(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """A persistent volume for each copy."""

    name: str
    size: Amount
    """MB, or a text with a unit."""
    path: str = ""
    """Where the copy sees it: a name in its sandbox or, with an image, any path. Default: `name`."""
    disk: str = ""
    """The directory of an additional disk of the agents. Default: the disk of their work directories."""

    @property
    def size_milli(self) -> int:
        """Raises InvalidInput."""
        return milli_of("volume.size", self.size, sized=True)

    def id_of(self, service: str, index: int) -> str:
        """The id of the volume of a copy."""
        return f"{service}.{self.name}.{index}"

    def check(self, service: str, instances: int) -> None:
        """Raises InvalidInput."""
        if problem := volume_id_error(self.name) or volume_id_error(self.id_of(service, MAX_COPIES)):
            raise InvalidInput(f"volume.name: {problem}")
        if not 0 < self.size_milli <= MAX_SCALAR_MILLI:
            raise InvalidInput(f"volume.size: {shown(self.size)} is not a size; write one like '10GiB'")
        if self.disk and not self.disk.startswith("/"):
            raise InvalidInput(f"volume.disk: {shown(self.disk)} is not an absolute path; give it as the agents do")
        if instances > MAX_COPIES:
            raise InvalidInput(f"instances: {instances} is more than the {MAX_COPIES} of a service with a volume")
