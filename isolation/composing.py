"""Combines several containerizers, routing each launch by its kind of container.

The kind is `command.container.type`. If it is empty, the launch goes to the first containerizer, skipping `process`
when the command has a container. Other messages go to the containerizer that owns the container. Requests about many
containers go to all containerizers, and the replies are merged.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping

from ..protocol.ids import Address, ContainerId, Node, Principal, local
from ..protocol.messages.base import Message
from ..protocol.messages.containers import (
    ContainerExited,
    ContainerFailed,
    ContainersRecovered,
    ContainerUsage,
    ForgetContainer,
    KillContainer,
    LaunchContainer,
    MeasureContainers,
    RecoverContainers,
    RecoveredContainer,
    UpdateContainer,
    Usage,
    WriteFile,
)
from ..protocol.ports import Outlet
from ..protocol.senders import may_send
from .containerizer import ACCEPTS, Containerizer
from .pipeline.exit_reports import NOT_KNOWN

NO_CONTAINERS = "process"
"""The kind that runs commands on the host only."""

MAX_FAILED = 10_000
"""Maximum launches of unknown kinds remembered, so that a retry gets the same reply. The oldest is dropped."""

MAX_MEASUREMENTS = 8
"""Maximum concurrent measurements. Further requests get an empty reply."""


def kind_of(launch: LaunchContainer) -> str:
    """The kind of container that a launch asks for."""
    spec = getattr(launch.command, "container", None)
    return str(getattr(spec, "type", "") or "")


class _InnerOutlet:
    """The outlet of an inner containerizer. Intercepts its messages to the agent."""

    def __init__(self, name: str, outer: Outlet, on_reply: Callable[[str, Address, Message, str], None]) -> None:
        self._kind = name
        self._outer = outer
        self._on_reply = on_reply
        self.name, self.rng = outer.name, outer.rng
        self.now_us, self.call_later, self.log = outer.now_us, outer.call_later, outer.log

    @property
    def node(self) -> Node:
        return self._outer.node

    def send(self, to: Address, message: Message, cause: str = "") -> None:
        self._on_reply(self._kind, to, message, cause)


class _PendingRequest:
    """A request sent to all containerizers: the replies received and those still pending."""

    def __init__(self, kinds: Mapping[str, object]) -> None:
        self.missing = set(kinds)
        self.containers: list[RecoveredContainer] = []
        self.usages: list[Usage] = []


class ComposingContainerizer:
    """Routes to `by_kind`, which is in order of preference: the first is the default."""

    def __init__(self, by_kind: Mapping[str, Containerizer]) -> None:
        assert by_kind, "at least one"
        self._by_kind = dict(by_kind)
        self._first = next(iter(self._by_kind))
        self._first_for_containers = next((kind for kind in self._by_kind if kind != NO_CONTAINERS), self._first)
        #: The containerizer of each container, until it is forgotten. Bounded by their own limits.
        self._owner: dict[ContainerId, str] = {}
        self._failed: dict[ContainerId, ContainerFailed] = {}
        self._recovery: _PendingRequest | None = None
        self._measurements: dict[str, _PendingRequest] = {}
        self._agent = local("agent")

    def start(self, outlet: Outlet) -> None:
        self._outlet = outlet
        for kind, one in self._by_kind.items():
            one.start(_InnerOutlet(kind, outlet, self._on_reply))

    def on_flush(self) -> None:
        for one in self._by_kind.values():
            one.on_flush()

    def close(self) -> None:
        for one in reversed(self._by_kind.values()):
            one.close()

    def is_live(self, container_id: ContainerId) -> bool:
        return any(one.is_live(container_id) for one in self._by_kind.values())

    def on_message(self, sender: Address, cause: str, principal: Principal, message: Message) -> None:
        if type(message) in ACCEPTS and not may_send(ACCEPTS, principal, message):
            self._outlet.log("not_from_agent", level="warning", sender=sender, principal=principal)
            return
        self._agent = sender
        match message:
            case LaunchContainer():
                self._on_launch(sender, cause, principal, message)
            case KillContainer() | UpdateContainer() | ForgetContainer() | WriteFile():
                self._on_one(sender, cause, principal, message)
            case RecoverContainers():
                self._recovery = _PendingRequest(self._by_kind)
                self._to_all(sender, cause, principal, message)
            case MeasureContainers():
                self._on_measure(sender, cause, principal, message)
            case _:
                self._outlet.log("unexpected_message", level="warning", kind=type(message).__name__, sender=sender)

    # -- requests to the containerizers -----------------------------------------------------------------------------

    def _to_all(self, sender: Address, cause: str, principal: Principal, message: Message) -> None:
        for one in self._by_kind.values():
            one.on_message(sender, cause, principal, message)

    def _on_launch(self, sender: Address, cause: str, principal: Principal, message: LaunchContainer) -> None:
        container_id = message.container_id
        kind = self._owner.get(container_id) or kind_of(message) or self._default_of(message)
        if container_id in self._failed:
            self._outlet.send(sender, self._failed[container_id])
        elif kind not in self._by_kind:
            text = f"container.type: this agent has no {kind!r}, only {', '.join(self._by_kind)}; name one of these"
            if len(self._failed) >= MAX_FAILED:
                del self._failed[next(iter(self._failed))]
            self._failed[container_id] = ContainerFailed(container_id, "spawn", text)
            self._outlet.send(sender, self._failed[container_id])
        else:
            self._owner[container_id] = kind
            self._by_kind[kind].on_message(sender, cause, principal, message)

    def _default_of(self, message: LaunchContainer) -> str:
        return self._first if message.command.container is None else self._first_for_containers

    def _on_one(
        self,
        sender: Address,
        cause: str,
        principal: Principal,
        message: KillContainer | UpdateContainer | ForgetContainer | WriteFile,
    ) -> None:
        container_id = message.container_id
        if container_id in self._failed:
            if isinstance(message, KillContainer):
                self._outlet.send(sender, self._failed[container_id])
            elif isinstance(message, ForgetContainer):
                del self._failed[container_id]
            return
        owner = self._owner.get(container_id, self._first)
        self._by_kind[owner].on_message(sender, cause, principal, message)
        if isinstance(message, ForgetContainer) and not self._by_kind[owner].is_live(container_id):
            self._owner.pop(container_id, None)

    def _on_measure(self, sender: Address, cause: str, principal: Principal, message: MeasureContainers) -> None:
        if message.operation_id in self._measurements or len(self._measurements) >= MAX_MEASUREMENTS:
            self._outlet.send(sender, ContainerUsage((), message.operation_id))
            return
        self._measurements[message.operation_id] = _PendingRequest(self._by_kind)
        self._to_all(sender, cause, principal, message)

    # -- replies from the containerizers ----------------------------------------------------------------------------

    def _on_reply(self, kind: str, to: Address, message: Message, cause: str) -> None:
        match message:
            case ContainersRecovered():
                self._on_recovered(kind, message)
            case ContainerUsage():
                self._on_usage(kind, message)
            case ContainerExited(text=text) if text == NOT_KNOWN and message.container_id in self._owner:
                if self._owner[message.container_id] == kind:
                    self._outlet.send(to, message, cause)
            case _:
                self._outlet.send(to, message, cause)

    def _on_recovered(self, kind: str, message: ContainersRecovered) -> None:
        request = self._recovery
        for one in message.containers:
            self._owner[one.container_id] = kind
        if request is None:
            return
        request.missing.discard(kind)
        request.containers += message.containers
        if not request.missing:
            self._recovery = None
            self._outlet.send(self._agent, ContainersRecovered(tuple(request.containers)))

    def _on_usage(self, kind: str, message: ContainerUsage) -> None:
        request = self._measurements.get(message.operation_id)
        if request is None or kind not in request.missing:
            return
        request.missing.discard(kind)
        request.usages += message.usages
        if not request.missing:
            del self._measurements[message.operation_id]
            self._outlet.send(self._agent, ContainerUsage(tuple(request.usages), message.operation_id))
