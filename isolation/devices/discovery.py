"""Finds the host's GPUs, and the further devices that its operator allows.

A GPU is a device that computes: one that a CDI file calls a GPU, or a card of NVIDIA, AMD or Intel whose driver has a
node for that. A server's console chip is neither. Everything is read below a given root, so tests can make up a host.

Kernel documents: Documentation/ABI/testing/sysfs-bus-pci, Documentation/gpu/drm-uapi.rst.
"""

import os
import re
import stat
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Final

import msgspec
from msgspec.structs import replace

from mesos_actor.isolation.cgroups.files import text_of
from mesos_actor.isolation.devices import cdi
from mesos_actor.isolation.devices.filter import DeviceRule
from mesos_actor.protocol.errors import ConfigError

MAX_GPUS: Final = 64
"""Maximum GPUs discovered per host. As of 2026, hosts have at most 16."""

VGA: Final = "0x0300"
"""The PCI class of VGA controllers."""
CLASSES: Final = (VGA, "0x0302", "0x0380", "0x1200")
"""The PCI classes that may be GPUs: VGA, 3D and other display controllers, and accelerators. sysfs' `class` has two
more digits.
"""

NVIDIA: Final = "0x10de"
"""NVIDIA's PCI vendor id."""
AMD: Final = "0x1002"
"""AMD's PCI vendor id."""
INTEL: Final = "0x8086"
"""Intel's PCI vendor id."""
NVIDIA_UVM: Final = "/dev/nvidia-uvm"
"""The node of NVIDIA's unified memory, without which no CUDA program starts."""
_SHARED_NODES: Final[dict[str, tuple[str, ...]]] = {
    NVIDIA: ("/dev/nvidiactl", NVIDIA_UVM, "/dev/nvidia-uvm-tools"),
    AMD: ("/dev/kfd",),
    INTEL: (),
}
"""The nodes that all GPUs of a vendor need. The vendors whose graphics may be part of the processor come last."""
_ES1000: Final = (AMD, "0x515e")
"""A console chip whose driver has a render node."""
_INTEL_INTEGRATED: Final = "0000:00:02.0"

_ADDRESS: Final = re.compile(r"[0-9a-f]{4,}:[0-9a-f]{2}:[0-9a-f]{2}\.[0-7]")
_RENDER_OR_CARD: Final = re.compile(r"(card|renderD)\d+")
_MIG_NAME: Final = re.compile(r"(mig)?\d+:\d+|MIG-.*")


class Node(msgspec.Struct, frozen=True, order=True):
    """A character device, as a container sees it."""

    path: str
    major: int
    minor: int
    access: str = "rw"
    mode: int = 0o666

    @property
    def rule(self) -> DeviceRule:
        return DeviceRule("c", self.major, self.minor, self.access)


class Gpu(msgspec.Struct, frozen=True):
    """A GPU. `address` is its PCI address, or else its CDI name. `shared` nodes serve several GPUs."""

    address: str
    vendor: str
    device: str
    nodes: tuple[Node, ...]
    shared: tuple[Node, ...] = ()
    description: cdi.Device | None = None
    warning: str = ""
    """A warning about what an image will lack with this GPU."""
    uuid: str = ""
    """`GPU-…` for NVIDIA's cards, else empty."""
    fault: str = ""
    """Why no task may get this GPU. It is listed all the same, since its driver numbers it."""

    @property
    def devices(self) -> tuple[Node, ...]:
        """The GPU's device nodes, for the container's /dev."""
        return (*self.nodes, *self.shared)


def discover(root: str = "/") -> tuple[Gpu, ...]:
    """The GPUs, in the order in which they are given out. Missing files are not an error."""
    top = Path(root)
    cards = _cards(top)
    descriptions, problems = cdi.read_gpus(top)

    gpus: dict[str, Gpu] = {}
    for gpu in _described_gpus(top, descriptions):
        owners = [card for card in cards if _numbers(card.nodes) & _numbers(gpu.nodes)]
        if not owners:
            gpus[gpu.address] = gpu
        for card in owners:  # several, if the file has only the device `all`
            of_others = _numbers(node for other in owners if other is not card for node in other.nodes)
            nodes = tuple(node for node in gpu.nodes if (node.major, node.minor) not in of_others)
            gpus[card.address] = replace(
                card, nodes=nodes, shared=(*card.shared, *gpu.shared), description=gpu.description
            )

    for card in cards:
        if card.address not in gpus and _can_compute(card):
            gpus[card.address] = replace(card, warning=_missing_driver_text(card, problems))
    return tuple(sorted(gpus.values(), key=lambda gpu: _rank(top, gpu))[:MAX_GPUS])


def _rank(top: Path, gpu: Gpu) -> tuple[object, ...]:
    """The GPU's sort key. If the operator declares fewer GPUs than the host has, those that probably drive a screen
    stay unused.
    """
    is_integrated = (gpu.vendor, gpu.address) == (INTEL, _INTEL_INTEGRATED)
    vendor_rank = [*_SHARED_NODES, gpu.vendor].index(gpu.vendor)
    has_outputs = text_of(top / "sys/bus/pci/devices" / gpu.address / "class").startswith(VGA)
    return is_integrated, gpu.description is None, vendor_rank, has_outputs, gpu.address


def _missing_driver_text(card: Gpu, problems: Iterable[str]) -> str:
    if card.vendor != NVIDIA:  # images for ROCm and oneAPI have all that they need
        return "; ".join(problems)

    cause = "; ".join(problems) or "no CDI file on this host describes the GPU"
    return (
        f"an image lacks NVIDIA's driver (libcuda.so.1, nvidia-smi), because {cause}; the host's operator must run: "
        "nvidia-ctk cdi generate --output=/etc/cdi/nvidia.yaml"
    )


def _numbers(nodes: Iterable[Node]) -> set[tuple[int, int]]:
    return {(node.major, node.minor) for node in nodes}


def _described_gpus(top: Path, descriptions: Iterable[cdi.Device]) -> Iterator[Gpu]:
    """Yield each GPU once. A file names it several times: by its index, by its UUID, and as a part of `all`."""
    shared_paths = {path for paths in _SHARED_NODES.values() for path in paths}
    taken: set[tuple[int, int]] = set()
    for device in sorted(descriptions, key=lambda device: device.name == "all"):
        listed = tuple(_described_nodes(top, device.own))
        own = tuple(node for node in listed if node.path not in shared_paths)
        if own and taken.isdisjoint(_numbers(own)) and not _MIG_NAME.fullmatch(device.name):
            taken |= _numbers(own)
            shared = (*(node for node in listed if node not in own), *_described_nodes(top, device.common))
            yield Gpu(f"{device.kind}={device.name}", "", "", own, shared, device)


def _described_nodes(top: Path, edits: cdi.Edits) -> Iterator[Node]:
    for described in edits.device_nodes:
        node = _node(top, described.source)
        if node is not None:  # drivers make some nodes only at their first use
            yield replace(node, path=described.path, access=described.permissions or "rw")

    for mount in edits.mounts:  # such as /dev/dri/by-path/*; our mounts open no device
        node = _node(top, mount.host_path) if mount.container_path.startswith("/dev/") else None
        if node is not None:
            yield replace(node, path=mount.container_path)


def _cards(top: Path) -> list[Gpu]:
    """The display controllers and accelerators of any vendor."""
    cards = []
    for device in sorted((top / "sys/bus/pci/devices").glob("*")):
        if not _ADDRESS.fullmatch(device.name) or text_of(device / "class")[:6] not in CLASSES:
            continue

        vendor = text_of(device / "vendor")
        nodes = filter(None, (*_drm_nodes(top, device), _nvidia_node(top, device.name)))
        shared = filter(None, (_node(top, path) for path in _SHARED_NODES.get(vendor, ())))
        model = text_of(device / "device")
        uuid = _nvidia_fact(top, device.name, "GPU UUID")
        fault = f"CUDA needs {NVIDIA_UVM}, which is missing" if vendor == NVIDIA and not _node(top, NVIDIA_UVM) else ""
        cards.append(Gpu(device.name, vendor, model, tuple(sorted(nodes)), tuple(shared), uuid=uuid, fault=fault))
    return cards


def lacks_nvidia_uvm(root: str = "/") -> bool:
    """Whether the host has a card of NVIDIA, but not `NVIDIA_UVM`."""
    top = Path(root)
    return _node(top, NVIDIA_UVM) is None and any(card.vendor == NVIDIA for card in _cards(top))


def nvidia_minors(root: str = "/") -> list[str]:
    """The minor numbers of the cards that NVIDIA's driver lists."""
    top = Path(root)
    return list(filter(str.isdigit, (_nvidia_fact(top, card.address, "Device Minor") for card in _cards(top))))


def _can_compute(card: Gpu) -> bool:
    if card.vendor not in _SHARED_NODES or (card.vendor, card.device) == _ES1000:
        return False
    prefix = "/dev/nvidia" if card.vendor == NVIDIA else "/dev/dri/renderD"
    return any(node.path.startswith(prefix) for node in card.nodes)


def _drm_nodes(top: Path, device: Path) -> Iterator[Node | None]:
    """/dev/dri/card* and renderD* of this device."""
    for entry in (device / "drm").glob("*"):
        if _RENDER_OR_CARD.fullmatch(entry.name):
            yield _node(top, f"/dev/dri/{entry.name}", entry / "dev")


def _nvidia_node(top: Path, address: str) -> Node | None:
    """The node of an Nvidia GPU. The major number is 195; the driver reports the minor number in /proc."""
    minor = _nvidia_fact(top, address, "Device Minor")
    return _node(top, f"/dev/nvidia{minor}") if minor.isdigit() else None


def _nvidia_fact(top: Path, address: str, name: str) -> str:
    """What Nvidia's driver says about a GPU under this name; empty if it says nothing."""
    for line in text_of(top / "proc/driver/nvidia/gpus" / address / "information").splitlines():
        key, _, value = line.partition(":")
        if key.strip() == name:
            return value.strip()
    return ""


def _node(top: Path, path: str, numbers: Path | None = None) -> Node | None:
    """The node at `path`, or None. Its device numbers come from the file `numbers` or from the node itself."""
    try:
        status = (top / path.lstrip("/")).stat()
    except OSError:
        return None
    told = re.fullmatch(r"(\d+):(\d+)", text_of(numbers)) if numbers is not None else None
    if told is not None:
        return Node(path, int(told[1]), int(told[2]))
    if not stat.S_ISCHR(status.st_mode):
        return None
    return Node(path, os.major(status.st_rdev), os.minor(status.st_rdev))


def allowed_nodes(paths: Iterable[str]) -> tuple[Node, ...]:
    """The devices of the setting `allowed_devices`. Raises ConfigError.

    Those of a directory keep their permissions: beside the nodes for users, /dev/infiniband has some for root alone.
    """
    nodes = []
    for path in map(Path, paths):
        files = sorted(path.glob("*")) if path.is_dir() else [path]
        found = list(filter(None, (_node(Path("/"), str(file)) for file in files)))
        if not found or Path("/dev") not in path.parents:
            raise ConfigError(
                f"allowed_devices: {path} is neither a character device below /dev nor a directory with some; load "
                "its driver, or leave it out"
            )

        if path.is_dir():
            found = [replace(node, mode=stat.S_IMODE(Path(node.path).stat().st_mode)) for node in found]
        nodes += found
    return tuple(nodes)
