"""The invariant of teams' requested disk, on agents with project quotas."""

from __future__ import annotations

from ...actors.agent_parts.disk_pressure import DISK
from ...protocol.messages.base import Message
from ...protocol.messages.containers import DiskShortage, KillContainer, TolerateShortage
from ..cluster.cluster import SimCluster
from ..world.trace import Event
from .base import ClusterInvariant

MAX_REPORTS = 20
"""The reports of one shortage, which come four times a second."""


class RequestedDiskIsFree(ClusterInvariant):
    """An agent soon has room for all requests that fit on its disk, and terminates no container within its request.
    One that has left room for its teams lets no task run without its own."""

    name = "requested-disk-is-free"
    looks_at = (DiskShortage,)

    def __init__(self, sim: SimCluster) -> None:
        super().__init__(sim)
        #: Host -> its reports in a row that lacked room for requests.
        self._reports: dict[str, int] = {}
        self._broken = ""
        sim.world.listen(KillContainer, self._killed)
        sim.world.listen(TolerateShortage, self._tolerated)

    def look(self, event: Event) -> None:
        if event.sender != DISK:  # the agent ignores it too
            return
        report, agent = event.message, self.agent_on(event.host)
        assert isinstance(report, DiskShortage) and agent is not None
        claims, size_bytes = agent.disk_claims(), agent.space().size_bytes
        fits = report.needed + sum(min(one.used, one.requested) for one in claims) <= size_bytes
        count = self._reports[agent.name] = (
            self._reports.get(agent.name, 0) + 1 if fits and report.free < report.needed else 0
        )
        if count > MAX_REPORTS:
            self.fail(f"{agent.name} has {report.free} bytes free, and its requests need {report.needed}")
        self.finish()

    def finish(self) -> None:
        if self._broken:
            self.fail(self._broken)

    def _tolerated(self, host: str, message: Message) -> None:
        assert isinstance(message, TolerateShortage)
        if message.is_tolerated and (agent := self.agent_on(host)) is not None and (room := agent.settings.disk_room):
            access = agent.actor.workload.access
            if access.has_rivals and room.spare_bytes >= access.host_team_count * room.team_bytes:
                self._broken = f"{host} has room for its teams, and tolerates a shortage"

    def _killed(self, host: str, message: Message) -> None:
        assert isinstance(message, KillContainer)
        if message.limitation == "disk" and (agent := self.agent_on(host)) is not None and agent.has_project_quotas:
            name, survivors = message.container_id, agent.survivors
            if survivors.written_bytes.get(name, 0) <= survivors.containers[name].launch.requested_disk_bytes:
                self._broken = f"{host} terminates {name}, which is within its request"
