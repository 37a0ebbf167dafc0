"""The invariant of the addresses that tasks are given for services."""

from __future__ import annotations

import re
from collections.abc import Iterator

from ...protocol.ids import host_of
from ...protocol.messages.agents import ServiceEndpoints
from ...protocol.messages.base import Message
from ...protocol.messages.containers import LaunchContainer
from ..cluster.agents import SimAgent
from ..cluster.cluster import SimCluster
from ..world.trace import Event
from .base import AGENT, ClusterInvariant

_ADDRESS = re.compile(r"[0-9.]+:[0-9]+")


class NoAddressLeadsToAStranger(ClusterInvariant):
    """A port does not pass to a job of another name while a process, on a host that is not gone, has its address from
    a variable or a template."""

    name = "no-address-leads-to-a-stranger"
    looks_at = (LaunchContainer,)

    def __init__(self, sim: SimCluster) -> None:
        super().__init__(sim)
        #: `HOST:PORT` -> the name of the job that had it last
        self._owners: dict[str, str] = {}
        #: the jobs that name services; an address in any other was written by hand
        self._clients: set[str] = set()
        sim.world.listen(ServiceEndpoints, self._told)

    def _told(self, _host: str, message: Message) -> None:
        assert isinstance(message, ServiceEndpoints)
        self._clients.add(message.framework_id)

    def look(self, event: Event) -> None:
        launch = event.message
        if not (isinstance(launch, LaunchContainer) and launch.command.ports and event.sender == AGENT):
            return
        machine = self.agent_on(event.host)
        if machine is None or not machine.up or launch.framework_id not in machine.actor.workload.frameworks:
            return

        name = machine.actor.workload.frameworks[launch.framework_id].info.name
        for port in launch.command.ports:
            address = f"{host_of(machine.host.address('agent'))}:{port}"
            former = self._owners.get(address, name)
            self._owners[address] = name
            for client in self.sim.agents if former != name and self._clients else ():
                if not client.host.gone and address in self._known_on(client):
                    self.fail(f"{name} gets {address}, which a task on {client.name} knows as that of {former}")

    def _known_on(self, machine: SimAgent) -> Iterator[str]:
        for container in machine.survivors.containers.values():
            launch = container.launch
            if not container.ended and launch.framework_id in self._clients:
                files = machine.rendered.get(launch.container_id, ())
                yield from _ADDRESS.findall(" ".join((*launch.command.argv, *launch.command.env.values(), *files)))
