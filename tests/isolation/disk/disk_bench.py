"""Real tasks under the disk isolator."""

from typing import Any

from mesos_actor.isolation.disk.isolator import DiskIsolator
from mesos_actor.protocol.ids import ContainerId, OperationId
from mesos_actor.protocol.messages.containers import (
    ContainerStarted,
    ContainerUsage,
    ForgetContainer,
    LaunchContainer,
    MeasureContainers,
    Usage,
)
from mesos_actor.protocol.messages.values import Command
from mesos_actor.protocol.resources.bundle import Resources
from tests.isolation.benches import FRAMEWORK, RealBench


class DiskBench(RealBench):
    """For a containerizer that has a DiskIsolator."""

    def drop_agent(self) -> None:
        disk = self._disk()
        super().drop_agent()
        disk.close()

    def _disk(self) -> DiskIsolator:
        port: Any = self.port
        (found,) = (one for one in port._isolation._isolators if isinstance(one, DiskIsolator))
        return found

    def shell(self, container_id: ContainerId, disk_mib: int, script: str) -> None:
        resources = Resources.of(cpus=0.1, mem=64, disk=disk_mib)
        self.send(LaunchContainer(container_id, FRAMEWORK, Command((script,), shell=True), resources))
        self.expect(ContainerStarted, container_id)

    def usage(self, container_id: ContainerId) -> Usage:
        self.send(MeasureContainers((container_id,), OperationId("m")))
        (usage,) = self.expect(ContainerUsage).usages
        return usage

    def forget(self, *container_ids: ContainerId) -> None:
        """And wait until its isolators have."""
        self.send(*(ForgetContainer(container_id) for container_id in container_ids))
        disk = self._disk()
        self.until(lambda: not set(container_ids) & set(disk._tracked), "taken back")
        with disk._lock:  # a cleanup holds it until the container's quota is removed too
            pass
