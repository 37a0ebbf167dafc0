"""The invariant of the addresses that tasks are given for services."""

import re
from collections.abc import Iterator

import msgspec

from mesos_actor.actors.endpoint_list import Endpoint, addresses_in
from mesos_actor.protocol.ids import host_of
from mesos_actor.protocol.messages.agents import ServiceEndpoints
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.containers import LaunchContainer
from mesos_actor.simulation.checks.base import AGENT, ClusterInvariant
from mesos_actor.simulation.cluster.agents import SimAgent
from mesos_actor.simulation.cluster.cluster import SimCluster
from mesos_actor.simulation.world.trace import Event

_ADDRESS = re.compile(r"[0-9.]+:[0-9]+")


class NoAddressLeadsToAnotherJob(ClusterInvariant):
    """Invariant: a port does not pass to a job of another name while a process, on a host that is not gone, has its
    address from a variable or a template.
    """

    name = "no-address-leads-to-a-stranger"
    looks_at = (LaunchContainer,)

    def __init__(self, sim: SimCluster) -> None:
        super().__init__(sim)
        #: `HOST:PORT` -> the name of the job that had it last
        self._owners: dict[str, str] = {}
        #: the jobs that name services; an address in any other was written by hand
        self._clients: set[str] = set()
        #: (a client's job, `HOST:PORT`) -> the jobs whose address that client was told it is
        self._told_as: dict[tuple[str, str], set[str]] = {}
        sim.world.listen(ServiceEndpoints, self._told)

    def _told(self, _host: str, message: Message) -> None:
        assert isinstance(message, ServiceEndpoints)
        self._clients.add(message.framework_id)
        try:
            endpoints = msgspec.convert(msgspec.json.decode(message.rows, type=list[object])[1:], list[Endpoint])
        except msgspec.DecodeError, UnicodeError:
            return  # an unauthorized message, from which no agent learns an address

        for endpoint in endpoints:
            for address in addresses_in(endpoint.place):
                self._told_as.setdefault((message.framework_id, address), set()).add(endpoint.framework_id)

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
                if not client.host.gone and address in self._known_on(client, launch.framework_id):
                    self.fail(f"{name} gets {address}, which a task on {client.name} knows as that of {former}")

    def _known_on(self, machine: SimAgent, new_owner: str) -> Iterator[str]:
        """Peers hear of an instance's address before that instance starts. Such an address is not the former
        owner's."""
        for container in machine.survivors.containers.values():
            launch = container.launch
            if not container.ended and launch.framework_id in self._clients:
                files = machine.rendered.get(launch.container_id, ())
                texts = (*launch.command.argv, *launch.command.env.values(), *files)
                for address in _ADDRESS.findall(" ".join(texts)):
                    if self._told_as.get((launch.framework_id, address)) != {new_owner}:
                        yield address
