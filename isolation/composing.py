"""Finds an agent's containerizers by name, built in or installed as entry points, and combines them.

Each launch is routed by its kind, `command.container.type`. If that is empty, the launch goes to the first
containerizer, skipping `process` when the command has a container. On an agent without Docker Engine, `docker` means
`linux`. Other messages go to the containerizer that owns the container. Requests about many containers go to all
containerizers, and the replies are merged.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import closing
from typing import Any, cast
lazy from importlib import metadata

from mesos_actor.isolation.containerizer import Containerizer, ContainerizerConfig
from mesos_actor.isolation.pipeline.exit_reports import NOT_KNOWN, ExitReporter
from mesos_actor.protocol.errors import ConfigError
from mesos_actor.protocol.ids import Address, ContainerId, Node, Principal
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.containers import (
    ContainerExited,
    ContainersRecovered,
    ContainerUsage,
    FindDigest,
    ForgetContainer,
    KillContainer,
    LaunchContainer,
    MeasureContainers,
    RecoverContainers,
    RecoveredContainer,
    RenewLease,
    UpdateContainer,
    Usage,
    WriteFile,
)
from mesos_actor.protocol.ports import Outlet
from mesos_actor.protocol.validation.container import DOCKER, LINUX
lazy from mesos_actor.isolation.docker.containerizer import DockerContainerizer
lazy from mesos_actor.isolation.docker.engine import EngineError, open_engine
lazy from mesos_actor.isolation.docker.relay import RELAYS_DIRECTORY
lazy from mesos_actor.isolation.images.registry import RegistryOptions
lazy from mesos_actor.isolation.linux import LinuxContainerizer, container_isolators
lazy from mesos_actor.isolation.pipeline.pipeline import ProcessContainerizer

GROUP = "mesos_actor.containerizers"
"""The group of entry points under which other packages install containerizers."""
type Make = Callable[[ContainerizerConfig], Containerizer]


def _process(config: ContainerizerConfig) -> Containerizer:
    return ProcessContainerizer(
        config.work_dir,
        config.executor_environment,
        isolators=container_isolators(config, has_cgroups=False) if config.launches else (),
        isolates_all=False,
        sources=config.sources,
        settings=config.settings,
        find_shortcut=config.find_shortcut,
        rank_wrapper=config.rank_wrapper,
    )


def _linux(config: ContainerizerConfig) -> Containerizer:
    return LinuxContainerizer(config)


def _docker(config: ContainerizerConfig) -> Containerizer:
    """Build the containerizer for Docker Engine. Raises ConfigError if no engine responds, unless this agent has used
    one before. That is an outage, and the agent's other tasks must not be lost for it.
    """
    try:
        with closing(open_engine()) as engine:
            engine.ping()
    except EngineError as error:
        is_outage = error.kind == "away" and config.launches and (config.work_dir / RELAYS_DIRECTORY).exists()
        if not is_outage:
            raise ConfigError(
                f"containerizers: 'docker' needs Docker Engine: {error}; start it, say by DOCKER_HOST where it "
                "listens, or leave 'docker' out"
            ) from None
    return DockerContainerizer(
        config.work_dir,
        config.executor_environment,
        volume_roots=config.volume_roots,
        pids_limit=config.settings.container_pids_limit,
        sources=config.sources,
        auth_file=config.registry_auth,
        registries=RegistryOptions(
            config.insecure_registries,
            config.registry_ca,
            config.registry_mirrors,
            closed_subnet=config.container_subnet,
        ),
    )


BUILT_IN: dict[str, Make] = {"process": _process, "linux": _linux, "docker": _docker}
"""The factories of the built-in containerizers, by name."""


def find(name: str) -> Make:
    """The factory of the named built-in or installed containerizer. Raises ConfigError."""
    if name in BUILT_IN:
        return BUILT_IN[name]
    installed = {point.name: point for point in metadata.entry_points(group=GROUP)}
    point = installed.get(name)
    if point is None:
        known = ", ".join(sorted({*BUILT_IN, *installed}))
        raise ConfigError(f"containerizers: there is no {name!r}; installed are {known}")
    try:
        made = point.load()
    except Exception as error:
        raise ConfigError(f"containerizers: {name!r} ({point.value}) cannot be loaded: {error!r}") from error
    if not callable(made):
        raise ConfigError(f"containerizers: {name!r} ({point.value}) is no callable that makes a containerizer")
    return cast("Make", made)


WITHOUT_LIMITS = "process"
"""The kind of containerizer that enforces no limits, so that any other is preferred for a container."""


MAX_MEASUREMENTS = 8
"""Maximum concurrent measurements. Further requests get an empty reply."""


def _preferred_for_containers(kinds: Sequence[str]) -> str:
    return next((kind for kind in kinds if kind != WITHOUT_LIMITS), kinds[0])


def image_types_of(kinds: Sequence[str]) -> tuple[str, ...]:
    """Return the `AgentSettings.image_types` of an agent with these containerizers."""
    if DOCKER not in kinds:
        return (LINUX,)
    return (DOCKER, LINUX) if _preferred_for_containers(kinds) == DOCKER else (LINUX, DOCKER)


def kind_of(launch: LaunchContainer) -> str:
    """The kind of container that a launch asks for."""
    return launch.command.container.type if launch.command.container else ""


class _InnerOutlet:
    """The outlet of an inner containerizer. Intercepts its messages to the agent."""

    def __init__(self, name: str, outer: Outlet, on_reply: Callable[[str, Address, Message, str], None]) -> None:
        self._kind = name
        self._outer = outer
        self._on_reply = on_reply
        self.name = outer.name
        self.rng = outer.rng
        self.now_us = outer.now_us
        self.call_later = outer.call_later
        self.log = outer.log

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
    """A containerizer that routes each request to one of several others. `by_kind` has them in order of preference: the
    first is the default.
    """

    def __init__(self, by_kind: Mapping[str, Containerizer]) -> None:
        assert by_kind, "at least one"
        self._by_kind = dict(by_kind)
        self._first = next(iter(self._by_kind))
        self._first_for_containers = _preferred_for_containers(list(by_kind))
        #: The containerizer of each container, until it is forgotten. Bounded by their own limits.
        self._owner: dict[ContainerId, str] = {}
        self._recovery: _PendingRequest | None = None
        self._measurements: dict[str, _PendingRequest] = {}

    def start(self, outlet: Outlet) -> None:
        self._outlet = outlet
        #: For the launches of unknown kinds. Exits are resent by the containerizers themselves.
        self._reporter = ExitReporter(outlet, lambda: ())
        for kind, containerizer in self._by_kind.items():
            containerizer.start(_InnerOutlet(kind, outlet, self._on_reply))

    def on_flush(self) -> None:
        for containerizer in self._by_kind.values():
            containerizer.on_flush()

    def close(self) -> None:
        for containerizer in reversed(self._by_kind.values()):
            containerizer.close()

    def is_live(self, container_id: ContainerId) -> bool:
        return any(containerizer.is_live(container_id) for containerizer in self._by_kind.values())

    def on_message(self, sender: Address, cause: str, principal: Principal, message: Message) -> None:
        if (route := self._reporter.handler_of(sender, principal, message, self._ROUTES)) is None:
            return
        for kind in route(self, message):
            self._by_kind[kind].on_message(sender, cause, principal, message)
            if isinstance(message, ForgetContainer) and not self._by_kind[kind].is_live(message.container_id):
                self._owner.pop(message.container_id, None)

    # -- requests: each route returns the kinds that get the message, or answers it ---------------------------------

    def _kind_of(self, launch: LaunchContainer) -> str:
        default = self._first if launch.command.container is None else self._first_for_containers
        kind = kind_of(launch) or default
        if kind == DOCKER and not (DOCKER in self._by_kind and launch.command.image):
            kind = LINUX

        # Without cgroups, `process` makes the containers of the type `linux`.
        if kind == LINUX and kind not in self._by_kind and WITHOUT_LIMITS in self._by_kind:
            return WITHOUT_LIMITS
        return kind

    def _route_launch(self, message: LaunchContainer) -> Iterable[str]:
        container_id = message.container_id
        kind = self._owner.get(container_id) or self._kind_of(message)
        if failed := self._reporter.failed(container_id):
            self._reporter.send(failed)
        elif kind not in self._by_kind:
            text = f"container.type: this agent has no {kind!r}, only {', '.join(self._by_kind)}; name one of these"
            self._reporter.report_failure(container_id, "spawn", text)
        else:
            self._owner[container_id] = kind
            return (kind,)
        return ()

    def _route_to_owner(self, message: KillContainer | UpdateContainer | ForgetContainer | WriteFile) -> Iterable[str]:
        if (failed := self._reporter.failed(message.container_id)) is None:
            return (self._owner.get(message.container_id, self._first),)
        if isinstance(message, KillContainer):
            self._reporter.send(failed)
        elif isinstance(message, ForgetContainer):
            self._reporter.forget(message.container_id)
        return ()

    def _route_lookup(self, message: FindDigest) -> Iterable[str]:
        return self._by_kind.keys() & {self._kind_of(message.launch)}

    def _route_recover(self, message: RecoverContainers) -> Iterable[str]:
        self._recovery = _PendingRequest(self._by_kind)
        return self._by_kind

    def _route_measure(self, message: MeasureContainers) -> Iterable[str]:
        if message.operation_id in self._measurements or len(self._measurements) >= MAX_MEASUREMENTS:
            self._reporter.send(ContainerUsage((), message.operation_id))
            return ()
        self._measurements[message.operation_id] = _PendingRequest(self._by_kind)
        return self._by_kind

    _ROUTES: dict[type[Message], Callable[[Any, Any], Iterable[str]]] = {
        LaunchContainer: _route_launch,
        RenewLease: lambda self, _message: self._by_kind,
        FindDigest: _route_lookup,
        RecoverContainers: _route_recover,
        MeasureContainers: _route_measure,
        **dict.fromkeys((KillContainer, UpdateContainer, ForgetContainer, WriteFile), _route_to_owner),
    }

    # -- replies from the containerizers ----------------------------------------------------------------------------

    def _on_reply(self, kind: str, to: Address, message: Message, cause: str) -> None:
        match message:
            case ContainersRecovered():
                self._on_recovered(kind, message)
            case ContainerUsage():
                self._on_usage(kind, message)
            case ContainerExited(text=text) if (
                text == NOT_KNOWN and self._owner.get(message.container_id, kind) != kind
            ):
                pass  # another containerizer has it
            case _:
                self._outlet.send(to, message, cause)

    def _on_recovered(self, kind: str, message: ContainersRecovered) -> None:
        request = self._recovery
        for container in message.containers:
            self._owner[container.container_id] = kind
        if request is None:
            return
        request.missing.discard(kind)
        request.containers += message.containers
        if not request.missing:
            self._recovery = None
            self._reporter.send(ContainersRecovered(tuple(request.containers)))

    def _on_usage(self, kind: str, message: ContainerUsage) -> None:
        request = self._measurements.get(message.operation_id)
        if request is None or kind not in request.missing:
            return
        request.missing.discard(kind)
        request.usages += message.usages
        if not request.missing:
            del self._measurements[message.operation_id]
            self._reporter.send(ContainerUsage(tuple(request.usages), message.operation_id))
