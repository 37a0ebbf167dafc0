"""Sends services' addresses to agents, and reserves each port that was given out, so that no other job gets it.

A task may use an address for as long as it runs, also while the service is stopped. So that the address never leads to
another job's task:

- An agent hears of a port only when the registry has both, in the service's record. So the next leader keeps the port
  too, even if it never hears from that agent.
- The scheduler core offers the ports in a record only to that service.
- In each **round**, the leader asks the record's agents which of its ports they still know. An answer says nothing
  about what was told in the same round or later, and the agent ignores what arrives late from earlier rounds.
- A port leaves the record when no agent may know it. A silent agent counts until it is gone or forgotten.

The ports of a service's stable identities are in the same record, for as long as that service exists.
"""

from collections.abc import Iterator
from itertools import islice
from typing import NamedTuple

import msgspec

from mesos_actor.actors.actor import SECOND_US, Context, handles
from mesos_actor.actors.composition import after_commit, after_refusal, on_event, recovers, timer
from mesos_actor.actors.endpoint_list import Endpoint
from mesos_actor.actors.master_parts.access.visibility import Viewer
from mesos_actor.actors.master_parts.inspection import endpoints
from mesos_actor.actors.master_parts.offers import Offers
from mesos_actor.actors.master_parts.state.entries import AgentEntry, FrameworkEntry
from mesos_actor.actors.master_parts.state.registry_client import Operation, RegistryClient
from mesos_actor.actors.master_parts.state.term_tables import TermPart, TermTables
from mesos_actor.actors.task_ports import port_owner
from mesos_actor.protocol.ids import AgentId, FrameworkId, TaskId
from mesos_actor.protocol.messages.agents import AskEndpoints, AskKnownPorts, KnownPorts, ServiceEndpoints
from mesos_actor.protocol.messages.registry import Committed, GivenPortsRecord, ProposalRefused, SetGivenPorts
from mesos_actor.protocol.messages.scheduler import Identities
from mesos_actor.protocol.resources import ranges
from mesos_actor.protocol.senders import Sender

ROUND_US = 5 * SECOND_US
"""The interval between rounds, in which the leader asks agents which given ports they still know. A port is freed a
round after the last answer without it, which gives a proxy time to read its new file.
"""
MAX_ADDRESSES = 20_000
"""The most ports that are kept for one service, whose record must fit into a message."""


class _Service(msgspec.Struct):
    """The given ports of one service."""

    addresses: set[str] = set()
    known_on: dict[AgentId, dict[str, int]] = {}
    """Agent -> each address that it may know -> the round in which the address was last sent."""
    identities: dict[FrameworkId, set[str]] = {}
    """Job -> the addresses of its instances with volumes."""
    stored_addresses: set[str] = set()
    stored_agents: set[AgentId] = set()
    """The agents that the registry's record has, whether or not the write that is under way succeeds."""
    is_changed: bool = False
    """Whether another write is needed."""


class _Answer(NamedTuple):
    message: ServiceEndpoints
    addresses: dict[str, set[str]]
    """The addresses in the message, by owner."""


class GivenPorts(TermPart):
    """The leader's part that gives services' addresses to agents, and keeps those ports from other jobs. It has no
    timer while no task names a service, and no instance with a volume has a port.
    """

    def __init__(self, tables: TermTables, registry: RegistryClient, offers: Offers) -> None:
        super().__init__(tables)
        self._registry = registry
        self._offers = offers
        self._services: dict[str, _Service] = {}
        #: The answers of this round that wait for the registry.
        self._unsent: dict[tuple[AgentId, AskEndpoints], _Answer] = {}
        self._round = 0

    @recovers(GivenPortsRecord)
    def recovered(self, ctx: Context, record: GivenPortsRecord) -> None:
        known_on = {agent_id: dict.fromkeys(record.addresses, 0) for agent_id in record.agents}
        identities = {framework_id: set(record.addresses) for framework_id in record.services}
        service = _Service(set(record.addresses), known_on, identities, set(record.addresses), set(record.agents))
        self._services[record.owner] = service
        self.scheduling.set_given_ports(record.owner, _ports_by_host(service.addresses))
        self.timers.arm(ctx, "given-ports", ROUND_US)

    @on_event("identities_declared")
    def keep_identities(self, ctx: Context, framework: FrameworkEntry) -> None:
        """Keep the ports of a service's instances, in place of those that it has declared before."""
        addresses = self._addresses_of_identities(framework)
        owner = port_owner(framework.info)
        if not addresses and owner not in self._services:
            return

        service = self._services.setdefault(owner, _Service())
        service.is_changed |= framework.framework_id not in service.identities
        service.is_changed |= self._add(owner, addresses)
        service.identities[framework.framework_id] = addresses & service.addresses
        self._write(ctx, owner)
        self.timers.arm(ctx, "given-ports", ROUND_US)

    def _addresses_of_identities(self, framework: FrameworkEntry) -> set[str]:
        declared = framework.identities or Identities()
        return {
            f"{endpoints.host_of_identity(self.cluster, identity)}:{number}"
            for identity in (*declared.members, *declared.scaled_away)
            for number in identity.port_numbers()
        }

    def _add(self, owner: str, addresses: set[str]) -> bool:
        """Keep these addresses too, up to MAX_ADDRESSES. Returns whether any is new."""
        service = self._services[owner]
        added = sorted(addresses - service.addresses)[: MAX_ADDRESSES - len(service.addresses)]
        if added:
            service.addresses.update(added)
            self.scheduling.set_given_ports(owner, _ports_by_host(service.addresses))
        return bool(added)

    # -- telling

    @handles(AskEndpoints, sender=Sender.AGENT)
    def on_ask_endpoints(self, ctx: Context, agent: AgentEntry, message: AskEndpoints) -> None:
        """Answer with the rights of the framework's owner, and only to an agent that runs something of it."""
        framework = self.cluster.frameworks.get(message.framework_id)
        if framework is None or not any(name == message.framework_id for name, _ in agent.used):
            return

        viewer = Viewer(self.cluster, framework.info.principal)
        match = {"service": endpoints.name_for(framework, viewer, self.cluster, message.service)}
        found = endpoints.candidates(viewer, self.cluster, self.term.number, match, (-1, -1), ctx.now_us)
        rows = list(islice((build() for _, build, _ in found if build is not None), endpoints.MAX_FOR_AGENTS))

        told: dict[str, set[str]] = {}
        for endpoint in msgspec.convert(rows[1:], list[Endpoint]):
            for owner, address in self._held_addresses(endpoint):
                told.setdefault(owner, set()).add(address)
        kept = {owner: self._keep(ctx, owner, addresses, agent.agent_id) for owner, addresses in told.items()}

        data = msgspec.json.encode(rows)
        reply = ServiceEndpoints(message.framework_id, message.service, data, self.term.number, self._round)
        self._unsent[agent.agent_id, message] = _Answer(reply, kept)
        self._send_if_stored(ctx, agent.agent_id, message)

    def _held_addresses(self, endpoint: Endpoint) -> Iterator[tuple[str, str]]:
        """Yield each address with its owner. A task can list any port, but only those that it holds are kept."""
        framework = self.cluster.frameworks[FrameworkId(endpoint.framework_id)]
        task_id = TaskId(endpoint.task_id)
        task = framework.tasks.get(task_id) or framework.unreachable.get(task_id)
        held = () if task is None else task.resources.ranges("ports")
        for number in (port.number for port in endpoint.ports):
            # An endpoint without a task is an identity.
            if task is None or number in task.summary.unlisted_ports or ranges.contains(held, ((number, number),)):
                yield port_owner(framework.info), f"{endpoint.host}:{number}"

    def _keep(self, ctx: Context, owner: str, addresses: set[str], agent_id: AgentId) -> set[str]:
        """Record that these addresses are sent to the agent. Returns those that are kept: all, up to MAX_ADDRESSES."""
        service = self._services.setdefault(owner, _Service())
        is_new = self._add(owner, addresses) or agent_id not in service.known_on
        kept = addresses & service.addresses
        service.known_on.setdefault(agent_id, {}).update(dict.fromkeys(kept, self._round))
        if is_new:
            service.is_changed = True
            self._write(ctx, owner)
        self.timers.arm(ctx, "given-ports", ROUND_US)
        return kept

    def _send_if_stored(self, ctx: Context, agent_id: AgentId, question: AskEndpoints) -> None:
        answer = self._unsent[agent_id, question]
        for owner, addresses in answer.addresses.items():
            service = self._services[owner]
            if agent_id not in service.stored_agents or not addresses <= service.stored_addresses:
                return

        del self._unsent[agent_id, question]
        self._send(ctx, agent_id, answer.message)

    def _send(self, ctx: Context, agent_id: AgentId, message: ServiceEndpoints | AskKnownPorts) -> None:
        agent = self.cluster.agents.get(agent_id)
        if agent is not None and agent.connected:
            ctx.send(agent.address, message)

    # -- freeing

    @timer("given-ports")
    def begin_round(self, ctx: Context, _rest: str) -> None:
        self._round += 1
        self._unsent = {}  # the agents would ignore these, and ask again anyway
        for owner, service in list(self._services.items()):
            self._free_unknown(ctx, owner, service)
            self._write(ctx, owner)

            question = AskKnownPorts(self.term.number, self._round, owner, tuple(sorted(service.addresses)))
            for agent_id in service.known_on:
                self._send(ctx, agent_id, question)

        if self._services:
            self.timers.arm(ctx, "given-ports", ROUND_US)

    def _free_unknown(self, ctx: Context, owner: str, service: _Service) -> None:
        for agent_id, known in list(service.known_on.items()):
            if not known or not self._may_run_tasks(agent_id):
                del service.known_on[agent_id]
                service.is_changed = True

        for framework_id in service.identities.keys() - self.cluster.services:
            del service.identities[framework_id]
            service.is_changed = True

        addresses = set[str]().union(*service.known_on.values(), *service.identities.values())
        if addresses != service.addresses:
            service.addresses = addresses
            service.is_changed = True
            self.scheduling.set_given_ports(owner, _ports_by_host(addresses))
            self._offers.schedule_allocation(ctx)

    def _may_run_tasks(self, agent_id: AgentId) -> bool:
        return self.cluster.any_agent(agent_id) is not None and not self.cluster.is_gone(agent_id)

    @handles(KnownPorts, sender=Sender.KNOWN_AGENT)
    def on_known_ports(self, _ctx: Context, agent: AgentEntry, message: KnownPorts) -> None:
        service = self._services.get(message.owner)
        if service is None or message.term != self.term.number:
            return

        known = service.known_on.get(agent.agent_id, {})
        for address in known.keys() - message.addresses:
            if known[address] < message.round:
                del known[address]

    # -- the registry

    def _write(self, ctx: Context, owner: str) -> None:
        service = self._services[owner]
        subject = ("given-ports", owner)
        if not service.is_changed or self._registry.pending.about(subject) is not None:
            return

        addresses = tuple(sorted(service.addresses))
        record = GivenPortsRecord(owner, addresses, tuple(service.known_on), tuple(service.identities))
        if self._registry.propose(ctx, subject, SetGivenPorts(record)):
            service.is_changed = False
            service.stored_addresses.intersection_update(record.addresses)
            service.stored_agents.intersection_update(record.agents)

    @after_commit(SetGivenPorts)
    def written(self, ctx: Context, operation: Operation, _committed: Committed) -> None:
        assert isinstance(operation.command, SetGivenPorts)
        record = operation.command.record
        service = self._services[record.owner]
        if not record.addresses and not service.is_changed:
            del self._services[record.owner]
            return

        service.stored_addresses = set(record.addresses)
        service.stored_agents = set(record.agents)
        self._write(ctx, record.owner)
        for agent_id, question in list(self._unsent):
            self._send_if_stored(ctx, agent_id, question)

    @after_refusal(SetGivenPorts)
    def refused(self, _ctx: Context, operation: Operation, _refused: ProposalRefused) -> bool:
        """Handle a refused write of given ports, which a later round retries."""
        assert isinstance(operation.command, SetGivenPorts)
        self._services[operation.command.record.owner].is_changed = True
        return True


def _ports_by_host(addresses: set[str]) -> dict[str, ranges.Ranges]:
    ports: dict[str, list[tuple[int, int]]] = {}
    for address in sorted(addresses):
        host, _, port = address.rpartition(":")
        ports.setdefault(host, []).append((int(port), int(port)))
    return {host: ranges.canonical(numbers) for host, numbers in ports.items()}
