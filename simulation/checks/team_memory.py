"""The invariant of the memory that teams' executors may still hold."""

from __future__ import annotations

from ...actors.agent_parts.workload import Executor
from ...protocol.ids import ContainerId
from ...protocol.messages.base import Message
from ...protocol.messages.containers import LaunchContainer, UpdateContainer
from ..cluster.cluster import SimCluster
from ..world.trace import Event
from .base import ClusterInvariant


class ExecutorsShrinkFirst(ClusterInvariant):
    """Among several teams, an agent tells its containerizer that an executor has lost memory before it gives that
    memory to another container. Only then can the containerizer make the new one wait."""

    name = "executors-shrink-first"
    looks_at = (LaunchContainer, UpdateContainer)

    def __init__(self, sim: SimCluster) -> None:
        super().__init__(sim)
        #: The `mem` last told for each container.
        self._told_bytes: dict[ContainerId, int] = {}
        self._broken = ""
        for kind in (LaunchContainer, UpdateContainer):
            sim.world.listen(kind, self._told)

    def look(self, event: Event) -> None:
        self.finish()

    def finish(self) -> None:
        if self._broken:
            self.fail(self._broken)

    def _told(self, host: str, message: Message) -> None:
        assert isinstance(message, LaunchContainer | UpdateContainer)
        if (agent := self.agent_on(host)) is None or not (workload := agent.actor.workload).access.has_rivals:
            return
        told, name = self._told_bytes, message.container_id
        before_bytes, told[name] = told.get(name, 0), message.resources.mem_bytes()
        if told[name] <= before_bytes:
            return
        told_bytes = sum(told.get(one, 0) for one in workload.containers)
        untold_bytes = sum(
            max(0, told.get(key, 0) - one.total.now()[0].mem_bytes())
            for key, one in workload.containers.items()
            if isinstance(one, Executor)
        )
        if told_bytes - untold_bytes <= agent.settings.resources.mem_bytes() < told_bytes:
            self._broken = f"{host} gives {name} memory that its containerizer still counts for an executor"
