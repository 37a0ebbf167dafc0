"""Reads the host's Container Device Interface (CDI) files, in which a driver's tools say what a device needs.

Source: cncf-tags/container-device-interface, SPEC.md. `nvidia-ctk cdi generate` writes such a file.
"""

from pathlib import Path
from typing import Annotated, Any, Final

import msgspec

DIRECTORIES: Final = ("etc/cdi", "var/run/cdi")
"""The directories that hold CDI files, relative to the root. A device in the second replaces one of the same name in
the first.
"""
MAX_FILE_BYTES: Final = 4 << 20
"""The largest CDI file that is read."""

AbsolutePath = Annotated[str, msgspec.Meta(pattern="^/")]
Variable = Annotated[str, msgspec.Meta(pattern="^[^=]+=")]


class DeviceNode(msgspec.Struct, frozen=True, rename="camel"):
    """A device node that a CDI file gives to a container. Its numbers are read from the host's node: those in the file
    may be of an earlier boot.
    """

    path: Annotated[str, msgspec.Meta(pattern="^/dev/.")]
    host_path: str = ""
    permissions: Annotated[str, msgspec.Meta(pattern="^[rwm]*$")] = ""

    @property
    def source(self) -> str:
        return self.host_path or self.path


class Mount(msgspec.Struct, frozen=True, rename="camel"):
    """A mount that a CDI file adds to a container, such as that of a driver's library."""

    host_path: str
    container_path: AbsolutePath
    options: tuple[str, ...] = ()
    type: str = ""


class Hook(msgspec.Struct, frozen=True, rename="camel"):
    """A program that a CDI file wants to have run while a container is set up."""

    hook_name: str
    path: AbsolutePath
    args: tuple[str, ...] = ()
    env: tuple[Variable, ...] = ()
    timeout_s: int = msgspec.field(default=0, name="timeout")


class Edits(msgspec.Struct, frozen=True, rename="camel", forbid_unknown_fields=True):
    """The changes that a CDI file makes to a container that gets a device. A file with any other kind of edit is
    refused.
    """

    env: tuple[Variable, ...] = ()
    device_nodes: tuple[DeviceNode, ...] = ()
    mounts: tuple[Mount, ...] = ()
    hooks: tuple[Hook, ...] = ()
    additional_gids: tuple[int, ...] = ()
    """The groups that open the nodes. An image needs none, since its own nodes are open to all its users."""


class _Entry(msgspec.Struct, frozen=True, rename="camel"):
    name: str | int
    container_edits: Edits


class _File(msgspec.Struct, frozen=True, rename="camel"):
    cdi_version: str
    kind: str
    devices: tuple[_Entry, ...]
    container_edits: Edits = Edits()


class Device(msgspec.Struct, frozen=True):
    """One device that a CDI file describes. `common` are the edits for any device of that file."""

    kind: str
    name: str
    file: str
    own: Edits
    common: Edits


def read_gpus(root: Path) -> tuple[list[Device], list[str]]:
    """Return the devices of the class `gpu` below `root`, and a sentence for each file that cannot be used."""
    devices: dict[tuple[str, str], Device] = {}
    problems = []
    for directory in DIRECTORIES:
        for path in sorted((root / directory).glob("*")):
            if path.suffix not in (".json", ".yaml"):
                continue
            try:
                devices |= {(device.kind, device.name): device for device in _read_file(path)}
            except (OSError, ValueError, msgspec.MsgspecError) as error:
                problems.append(f"the CDI file {path} cannot be used: {' '.join(str(error).split())}")
    return list(devices.values()), problems


def _read_file(path: Path) -> list[Device]:
    if path.stat().st_size > MAX_FILE_BYTES:
        raise ValueError(f"it has more than {MAX_FILE_BYTES} bytes")

    decode = msgspec.json.decode if path.suffix == ".json" else msgspec.yaml.decode
    content = decode(path.read_bytes(), type=dict[str, Any])
    if "kind" in content and not str(content["kind"]).endswith("/gpu"):
        return []

    file = msgspec.convert(content, _File)
    return [
        Device(file.kind, str(entry.name), str(path), entry.container_edits, file.container_edits)
        for entry in file.devices
    ]
