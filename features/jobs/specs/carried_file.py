"""Files of the submitting host in the spec of a batch or a service."""

from __future__ import annotations

import msgspec

from ....protocol.messages.values import Uri


class CarriedFile(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """A file that is sent with each task."""

    name: str
    data: bytes
    """The content, base64-encoded in text specs. A directory is packed as .tar.gz."""
    sha256: str = ""
    directory: bool = False
    executable: bool = False

    def to_uri(self) -> Uri:
        if self.directory:
            return Uri(f"{self.name}.tar.gz", self.name, extract=True, data=self.data, sha256=self.sha256)
        return Uri(self.name, executable=self.executable, data=self.data, sha256=self.sha256)
