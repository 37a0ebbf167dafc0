"""The isolator that restricts device access and assigns GPUs.

It runs after the isolator that creates the cgroup, and attaches the device filter to that cgroup. A container can open
only the GPUs assigned to it. Assignments are persisted in one file per container, so they survive an agent restart.

Mesos: isolators cgroups/devices, gpu/nvidia.
"""

from __future__ import annotations

import contextlib
import threading
from collections.abc import Callable, Collection, Sequence
from pathlib import Path

from ...protocol.errors import InvalidInput
from ...protocol.ids import ContainerId
from ...protocol.messages.containers import LaunchContainer
from ..cgroups.cgroup import CgroupError
from ..pipeline.isolator import BaseIsolator, Contribution, Ending, IsolatorContext, IsolatorError
from ..pipeline.records import Assigned, ContainerRecords
from .filter import DEFAULT_RULES, DeviceRule, attach, program_of
from .gpus import Gpu, GpuPool, NotEnoughGpus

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
        self._watch: IsolatorContext | None = None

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
        nodes = [[d.path, d.kind, d.major, d.minor, d.mode] for d in devices.values()]
        variable = ",".join(gpu.address for gpu in gpus)
        return Contribution(env={GPU_VARIABLE: variable}, fields={"confine": {"devices": nodes}})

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
        wanted, found = set(kept), {one.container_id: one.names for one in self._records.read()}
        with self._lock:
            lost = self._pool.recover({name: names for name, names in found.items() if name in wanted})
        for container_id, addresses in lost.items():
            if self._watch is not None:
                self._watch.log("gpus_lost", level="warning", container=container_id, gpus=", ".join(addresses))
        return [container_id for container_id in found if container_id not in wanted]
