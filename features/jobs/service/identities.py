"""The stable identities of the instances with volumes: an instance's number, host and ports outlive its tasks. Pure.

A store's members write each other's addresses to their disks. So an instance that has run waits for its own ports
instead of taking others. An identity is persisted before the launch that uses it. The leader lists the identities as
`N.NAME` and `all.NAME`, and keeps their ports from other jobs.
"""

from collections.abc import Callable, Mapping, Sequence

import msgspec
from msgspec.structs import replace

from mesos_actor.actors.task_ports import listed_ports
from mesos_actor.features.jobs.placement import port_numbers
from mesos_actor.features.jobs.service.state import ServiceState
from mesos_actor.features.jobs.specs.services import ServiceSpec
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.ids import AgentId, host_of
from mesos_actor.protocol.messages.scheduler import Identities, Identity
from mesos_actor.protocol.messages.values import NamedPort, Offer
from mesos_actor.protocol.resources.bundle import Resources, port_resources

_KEY = "identity/"


class InstanceIdentities:
    """The persisted hosts and ports of a service's instances with volumes. An identity stays until its instance is
    placed elsewhere, so that the peers can restart while its host is gone.
    """

    def __init__(self, state: ServiceState, kept: Mapping[str, bytes], persist: Callable[[str, bytes | None], None]):
        self._state = state
        self._persist = persist
        stored = (msgspec.msgpack.decode(data, type=Identity) for key, data in kept.items() if key.startswith(_KEY))
        self._identities = {identity.index: identity for identity in stored}

    def declaration(self) -> Identities:
        """Return the identities as they are declared to the leader."""
        state = self._state
        identities = [self._identities[index] for index in sorted(self._identities)]
        members = tuple(identity for identity in identities if identity.index in state.members)
        scaled_away = tuple(identity for identity in identities if identity.index not in state.members)
        is_new = state.former is None and not state.is_proven
        return Identities(members, scaled_away, is_complete=len(members) == len(state.members) or not is_new)

    def choose_ports(self, index: int, spec: ServiceSpec, agent_id: AgentId, free: Resources) -> tuple[int, ...]:
        """Return the values of PORT0, PORT1, ... for the instance's next task. Raises InvalidInput if `free` lacks
        some."""
        own = self._identity_on(agent_id, index)
        neighbours = (other for other in self._identities.values() if other.agent_id == agent_id and other is not own)
        available = set(port_numbers(free)).difference(*(other.port_numbers() for other in neighbours))
        available.difference_update(spec.fixed_ports())

        numbers = {port.name: port.number for port in _named_ports(spec)}
        for port in own.picked:
            if numbers.get(port.name) != 0 or port.number in (*numbers.values(), *spec.fixed_ports()):
                continue
            if port.number in available:
                numbers[port.name] = port.number
                available.remove(port.number)
            elif own.is_settled:
                raise InvalidInput(
                    f"its port {port.number} is not free there; free that port, or name another one in `ports`"
                )

        # A port that was renamed, or is no longer fixed, keeps its number too.
        former = [port.number for port in own.ports if port.number in available]
        candidates = [*former, *sorted(available.difference(former))]
        open_names = [name for name, number in numbers.items() if not number]
        if len(candidates) < len(open_names):
            raise InvalidInput("the host has too few free ports")
        numbers.update(zip(open_names, candidates, strict=False))
        return tuple(numbers.values())

    def note_launch(self, index: int, spec: ServiceSpec, offer: Offer, ports: tuple[int, ...]) -> None:
        """Store the address of a task that is about to be launched."""
        self.note_address(index, spec, offer.agent_id, host_of(offer.agent_address), ports)

    def note_address(self, index: int, spec: ServiceSpec, agent_id: AgentId, host: str, ports: tuple[int, ...]) -> None:
        """Store the address of the instance's task. `host` is empty if it is not known."""
        identity = self._with_ports(self._identity_on(agent_id, index), spec, ports)
        self._store(replace(identity, host=host))

    def note_running(self, index: int) -> None:
        """Record that the instance runs, so that its peers may have its address on their disks."""
        if index in self._identities:
            self._store(replace(self._identities[index], is_settled=True))

    def note_invalid_launch(self, index: int) -> None:
        """Give up the address of an instance that the leader will not launch, as for a missing secret, unless a member
        has run. Nobody knows the address yet, and its ports would be kept from other jobs for good."""
        if index in self._identities and not any(identity.is_settled for identity in self._identities.values()):
            del self._identities[index]
            self._persist(f"{_KEY}{index}", None)

    def _identity_on(self, agent_id: AgentId, index: int) -> Identity:
        """Return the instance's identity on this agent. On another host, the instance only prefers the ports that it
        has had.
        """
        identity = self._identities.get(index, Identity(index, agent_id))
        if identity.agent_id == agent_id:
            return identity
        return replace(identity, agent_id=agent_id, is_settled=False)

    def _with_ports(self, identity: Identity, spec: ServiceSpec, ports: tuple[int, ...]) -> Identity:
        pairs = zip(_named_ports(spec), ports, strict=True)
        picked = {port.name: replace(port, number=number) for port, number in pairs if not port.number}

        former = self._state.former
        if former is not None and identity.is_settled:
            names = {port.name for port in _named_ports(former.spec)}
            # The ports in use come first, so that they keep their numbers if a former name returns.
            picked |= {port.name: port for port in identity.picked if port.name in names - picked.keys()}

        listed = listed_ports(spec.discovery(ports), port_resources(ports))
        return replace(identity, ports=tuple(listed), picked=tuple(picked.values()))

    def _store(self, identity: Identity) -> None:
        if self._identities.get(identity.index) != identity:
            self._identities[identity.index] = identity
            self._persist(f"{_KEY}{identity.index}", msgspec.msgpack.encode(identity))


def _named_ports(spec: ServiceSpec) -> Sequence[NamedPort]:
    """The ports of a definition. One without a name goes by its position, and one that the cluster picks has 0."""
    return [NamedPort(port.number, port.name or f"#{position}") for position, port in enumerate(spec.port_list())]
