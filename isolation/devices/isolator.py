"""The isolator that restricts device access, and assigns the host's GPUs to containers.

A GPU is a PCI function of class VGA or 3D controller whose driver provides device nodes. A container gets whole GPUs,
as nodes in its /dev and rules in its device filter. Driver libraries must come from the image. `discover` reads sysfs
and /dev under a given root, so tests can fake a host; `GpuPool` is pure.

The isolator runs after the one that creates the cgroup, and attaches the device filter to that cgroup. A container can
open only the GPUs assigned to it. Assignments are persisted in one file per container, to survive an agent restart.

Mesos: isolators cgroups/devices, gpu/nvidia. Kernel documents: Documentation/ABI/testing/sysfs-bus-pci,
Documentation/gpu/drm-uapi.rst.
"""

from __future__ import annotations

import contextlib
import os
import re
import stat
import threading
from collections.abc import Callable, Collection, Iterable, Sequence
from pathlib import Path
from typing import Final

import msgspec

from ...protocol.environment import VISIBLE_GPUS
from ...protocol.errors import InvalidInput
from ...protocol.ids import ContainerId
from ...protocol.messages.containers import LaunchContainer
from ..cgroups.cgroup import CgroupError
from ..cgroups.files import text_of
from ..pipeline.isolator import BaseIsolator, Contribution, Ending, IsolatorContext, IsolatorError
from ..pipeline.records import Assigned, ContainerRecords, Pool
from .filter import DEFAULT_RULES, DeviceRule, attach, program_of

MAX_GPUS: Final = 64
"""Maximum GPUs discovered per host. As of 2026, hosts have at most 16."""

CLASSES: Final = ("0x0300", "0x0302")
"""VGA-compatible and 3D controllers; the last two digits of sysfs' `class` are the programming interface."""

NVIDIA: Final = "0x10de"
_NVIDIA_SHARED: Final = ("nvidiactl", "nvidia-uvm", "nvidia-uvm-tools")
"""Device nodes needed to use any Nvidia GPU."""

_ADDRESS: Final = re.compile(r"[0-9a-f]{4,}:[0-9a-f]{2}:[0-9a-f]{2}\.[0-7]")
_RENDER_OR_CARD: Final = re.compile(r"(card|renderD)\d+")


class Node(msgspec.Struct, frozen=True, order=True):
    """A character device of the host."""

    path: str
    major: int
    minor: int


class Gpu(msgspec.Struct, frozen=True):
    """A GPU, identified by its PCI `address`. `nodes` are its own device nodes; `shared` ones serve several GPUs."""

    address: str
    vendor: str
    device: str
    nodes: tuple[Node, ...]
    shared: tuple[Node, ...] = ()

    @property
    def devices(self) -> tuple[Node, ...]:
        """For the container's /dev."""
        return (*self.nodes, *self.shared)

    @property
    def rules(self) -> tuple[DeviceRule, ...]:
        """For the container's device filter."""
        return tuple(DeviceRule("c", n.major, n.minor, "rw") for n in self.devices)


def discover(root: str = "/") -> tuple[Gpu, ...]:
    """The usable GPUs, sorted by address, from /sys, /proc and /dev under `root`. A GPU without its own device node has
    no usable driver and is skipped. Missing files are not an error."""
    top = Path(root)
    try:
        names = sorted(name for name in os.listdir(top / "sys/bus/pci/devices") if _ADDRESS.fullmatch(name))  # noqa: PTH208
    except OSError:
        return ()
    found: list[Gpu] = []
    for address in names:
        device = top / "sys/bus/pci/devices" / address
        if text_of(device / "class")[:6] not in CLASSES or len(found) >= MAX_GPUS:
            continue
        vendor = text_of(device / "vendor")
        nodes = _drm_nodes(top, device)
        shared: list[Node] = []
        if vendor == NVIDIA:
            nvidia = _nvidia_node(top, address)
            if nvidia is not None:
                nodes.append(nvidia)
                shared = [node for name in _NVIDIA_SHARED if (node := _node(top, f"/dev/{name}")) is not None]
        if nodes:
            found.append(Gpu(address, vendor, text_of(device / "device"), tuple(sorted(nodes)), tuple(shared)))
    return tuple(found)


def _drm_nodes(top: Path, device: Path) -> list[Node]:
    """/dev/dri/card* and renderD* of this device."""
    try:
        names = sorted(name for name in os.listdir(device / "drm") if _RENDER_OR_CARD.fullmatch(name))  # noqa: PTH208
    except OSError:
        return []
    return [
        node for name in names if (node := _node(top, f"/dev/dri/{name}", device / "drm" / name / "dev")) is not None
    ]


def _nvidia_node(top: Path, address: str) -> Node | None:
    """The node of an Nvidia GPU. The major number is 195; the driver reports the minor number in /proc."""
    for line in text_of(top / "proc/driver/nvidia/gpus" / address / "information").splitlines():
        name, _, value = line.partition(":")
        if name.strip() == "Device Minor" and value.strip().isdigit():
            return _node(top, f"/dev/nvidia{value.strip()}")
    return None


def _node(top: Path, path: str, numbers: Path | None = None) -> Node | None:
    """The node at `path`, or None. Its device numbers come from the file `numbers` or from the node itself."""
    try:
        status = (top / path.lstrip("/")).lstat()
    except OSError:
        return None
    told = re.fullmatch(r"(\d+):(\d+)", text_of(numbers)) if numbers is not None else None
    if told is not None:
        return Node(path, int(told[1]), int(told[2]))
    if not stat.S_ISCHR(status.st_mode):
        return None
    return Node(path, os.major(status.st_rdev), os.minor(status.st_rdev))


class NotEnoughGpus(Exception):
    """Fewer GPUs are free than requested."""


class GpuPool(Pool[str]):
    """Tracks the containers' `gpus`, by their addresses."""

    def __init__(self, gpus: Iterable[Gpu]) -> None:
        #: All GPUs of this host, by address.
        self._gpus = {gpu.address: gpu for gpu in gpus}
        super().__init__(self._gpus)

    def held(self, container_id: str) -> tuple[Gpu, ...]:
        """The container's GPUs, sorted by address."""
        return tuple(self._gpus[a] for a in self.units_of(container_id))

    def assign(self, container_id: str, count: int) -> tuple[Gpu, ...]:
        """Give the container a total of `count` GPUs, lowest addresses first. Idempotent. If the count changes, the
        container keeps as many of its GPUs as possible.

        Raises InvalidInput for an invalid count, or NotEnoughGpus without changing anything.
        """
        if count < 0:
            raise InvalidInput(f"gpus: {count} is no number of GPUs: use 0 or more")
        held = self.units_of(container_id)
        free = self.unassigned
        if count - len(held) > len(free):
            # The text names no other container, which may be another team's.
            raise NotEnoughGpus(f"{count} GPUs wanted, {len(held) + len(free)} of {len(self._gpus)} can be had")
        for address in held[count:]:
            del self._owners[address]
        for address in free[: max(0, count - len(held))]:
            self._owners[address] = container_id
        return self.held(container_id)


GPU_VARIABLE = "MESOS_ACTOR_GPUS"
"""The comma-separated PCI addresses of the container's GPUs."""
MILLI = 1_000


class DevicesIsolator(BaseIsolator):
    """Filters devices and assigns `gpus`. `cgroup_of` returns a container's cgroup directory. `allowed` extends Mesos'
    default whitelist. Assignments are persisted in `directory`, which is created if missing."""

    name = "devices"

    def __init__(
        self,
        cgroup_of: Callable[[ContainerId], str],
        directory: Path,
        allowed: Sequence[DeviceRule] = (),
        gpus: Sequence[Gpu] = (),
        attach_filter: Callable[[str, Sequence[DeviceRule]], None] = attach,
    ) -> None:
        self._cgroup_of = cgroup_of
        self._records = ContainerRecords(directory, Assigned)
        self._rules = (*DEFAULT_RULES, *allowed)
        program_of(self._rules)  # reject invalid rules now, not at the first launch
        self._pool = GpuPool(gpus)
        self._attach = attach_filter
        self._lock = threading.Lock()

    def start(self, watch: IsolatorContext) -> None:
        """Raises OSError when the directory cannot be made."""
        self._watch = watch
        self._records.start()

    def prepare(self, launch: LaunchContainer, sandbox: str) -> Contribution:
        wanted, rest = divmod(launch.resources.scalar("gpus"), MILLI)
        if rest:
            raise InvalidInput(f"gpus: {wanted}.{rest:03} is no number of whole devices: use a whole number")
        try:
            with self._lock:
                gpus = self._pool.assign(launch.container_id, wanted)
                if gpus:
                    addresses = tuple(gpu.address for gpu in gpus)
                    self._records.write(launch.container_id, Assigned(launch.container_id, addresses))
            rules = (*self._rules, *(rule for gpu in gpus for rule in gpu.rules))
            self._attach(self._cgroup_of(launch.container_id), rules)
        except NotEnoughGpus as error:
            raise IsolatorError("spawn", f"gpus: {error}") from None
        except CgroupError as error:
            raise IsolatorError("spawn", f"devices: {error}") from None
        except OSError as error:
            raise IsolatorError("spawn", f"gpus: cannot write {error.filename}: {error.strerror}") from None
        if not gpus:
            return Contribution()
        devices = {device.path: device for gpu in gpus for device in gpu.devices}
        nodes = [[d.path, "c", d.major, d.minor, 0o666] for d in devices.values()]
        variable = ",".join(gpu.address for gpu in gpus)
        # Drivers number only the devices that the filter lets them open.
        visible = dict.fromkeys(VISIBLE_GPUS, ",".join(map(str, range(len(gpus)))))
        return Contribution(env={GPU_VARIABLE: variable, **visible}, fields={"confine": {"devices": nodes}})

    def update(self, container_id: ContainerId, launch: LaunchContainer) -> None:
        """Keep the GPUs assigned at launch: the running program has them open."""
        held = len(self._pool.held(container_id))
        wanted = launch.resources.scalar("gpus")
        if wanted != held * MILLI:
            text = f"gpus: a running container keeps its {held}, {wanted / MILLI:g} are wanted now: launch another one"
            raise IsolatorError("spawn", text)

    def ended(self, container_id: ContainerId) -> Ending:
        """Release the GPUs at once: the master offers them now, and a cleanup can wait behind other containers'."""
        with self._lock:
            if self._pool.held(container_id):
                with contextlib.suppress(OSError):  # `cleanup` tries again, and reports it
                    self._records.remove(container_id)
                self._pool.release(container_id)
        return Ending()

    def cleanup(self, container_id: ContainerId) -> None:
        with self._lock:
            self._records.remove(container_id)
            self._pool.release(container_id)

    def recover(self, kept: Collection[ContainerId]) -> Collection[ContainerId]:
        """Restore the assignments of existing containers, and log assigned GPUs that the host no longer has."""
        wanted = set(kept)
        found = {record.container_id: record.names for record in self._records.read()}
        with self._lock:
            lost = self._pool.recover({name: names for name, names in found.items() if name in wanted})
        for container_id, addresses in lost.items():
            self._watch.log("gpus_lost", level="warning", container=container_id, gpus=", ".join(addresses))
        return [container_id for container_id in found if container_id not in wanted]
