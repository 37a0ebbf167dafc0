"""The location of a work directory, by which a copy of the directory is recognised."""

from __future__ import annotations

from .base import Value


class Location(Value, frozen=True):
    """The location of a work directory: identifiers of the machine (hashed) and of the directory. Empty: unknown."""

    hardware: str = ""
    """The id of the mainboard or virtual machine."""
    instance: str = ""
    """The cloud instance id."""
    network: tuple[str, ...] = ()
    """The id of each network card."""
    system: str = ""
    """The id of the installed system, /etc/machine-id. A copied disk has the same one."""
    path: str = ""
    inode: int = 0
    file_system: str = ""
    """The id of the file system: new file systems give their first directories the same inodes."""
