"""The sections of a spec: `container`, `health_check`, `readiness_check` and a service's `volume`. For example:

[task.container]
image = "python:3.12"
volumes = ["/srv/data:/data:ro"]
network = "bridge"
publish = ["PORT0:8080", "31053:53/udp"]
"""

import re
from collections.abc import Sequence
from typing import NamedTuple

import msgspec

from mesos_actor.features.jobs.specs.fields import Duration, Size, check_text
from mesos_actor.features.jobs.specs.ports import variable_of
from mesos_actor.protocol.durations import duration_ms
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.messages.values import (
    COMMAND,
    HTTP,
    HTTPS,
    TCP,
    Check,
    Command,
    ContainerSpec,
    GroupVolume,
    PortMapping,
    Volume,
)
from mesos_actor.protocol.resources.details import volume_id_error
from mesos_actor.protocol.resources.entry import MAX_SCALAR_MILLI
from mesos_actor.protocol.resources.text import milli_of, shown
from mesos_actor.protocol.validation.network import MAX_PORT, MAX_PORTS
lazy from mesos_actor.protocol.validation.checks import RANGES, check_error
lazy from mesos_actor.protocol.validation.container import container_error

MAX_INSTANCE_VOLUMES = 500
"""The most volumes of all instances of a service, so that one page of the query `volumes` lists them all."""


class VolumeTable(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """A service's table `volume`: a persistent volume for each instance."""

    name: str
    """The volume's name. The volume of instance N is called `SERVICE.NAME.N`."""
    size: Size
    """The size of each instance's volume."""
    path: str = ""
    """Where the instance sees the volume: a name in its sandbox or, with an image, any path. Default: `name`."""
    disk: str = ""
    """The directory of an additional disk of the hosts. Default: the disk of their work directories."""

    @property
    def size_milli(self) -> int:
        """Return the size in thousandths of a MiB. Raises InvalidInput."""
        return milli_of("volume.size", self.size, sized=True)

    def id_of(self, service: str, index: int) -> str:
        """The id of the volume of an instance."""
        return f"{service}.{self.name}.{index}"

    def check(self, service: str) -> None:
        """Raise InvalidInput for the first invalid field."""
        problem = volume_id_error(self.name) or volume_id_error(self.id_of(service, MAX_INSTANCE_VOLUMES))
        if problem:
            raise InvalidInput(f"volume.name: {problem}")
        if not 0 < self.size_milli <= MAX_SCALAR_MILLI:
            raise InvalidInput(f"volume.size: {shown(self.size)} is not a size; write a value like '10GiB'")

        check_text(self.path, "volume.path")
        if self.disk and not self.disk.startswith("/"):
            raise InvalidInput(f"volume.disk: {shown(self.disk)} is not an absolute path; give it as the agents do")


def check_volumes(volumes: Sequence[VolumeTable], service: str, instances: int) -> None:
    """Raise InvalidInput unless each of so many instances can have these volumes."""
    for volume in volumes:
        volume.check(service)
    if len({volume.name for volume in volumes}) < len(volumes):
        raise InvalidInput("volume.name: used twice; give each volume its own name")

    most = MAX_INSTANCE_VOLUMES // len(volumes)
    if instances > most:
        what = "a volume" if len(volumes) == 1 else f"{len(volumes)} volumes"
        raise InvalidInput(f"instances: {instances} is more than the {most} of a service with {what}")


_PROBES = (HTTP, HTTPS, TCP, COMMAND, "shell")


class CheckTable(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The settings of a task's readiness check. Exactly one of `http`, `https`, `tcp`, `command` and `shell`
    is given.
    """

    http: str = ""
    """A path to request. The probe passes with a status from 200 to 399."""
    https: str = ""
    """Like `http`, over TLS."""
    tcp: bool = False
    """The probe passes if it can connect to the port."""
    command: tuple[str, ...] = ()
    """A program to run in the task's container. The probe passes with exit status 0."""
    shell: str = ""
    """Like `command`, as a line for `/bin/sh -c`."""
    port: int | str | None = None
    """A name in `ports`, a variable or a number; default: PORT0. A published port means its container port."""
    headers: dict[str, str] = {}
    """Headers of the HTTP request of `http` and `https`. They replace the probe's own, such as `Host`."""
    ipv6: bool = False
    """Connect to ::1 instead of 127.0.0.1, for a program that listens only on IPv6."""
    delay: Duration = "1s"
    """The time from the task's start to the first probe."""
    interval: Duration = "2s"
    """The time from the end of a probe to the start of the next."""
    timeout: Duration = "5s"
    """A probe that takes longer fails."""
    consecutive_failures: int = 3
    """The check fails after this many failed probes in a row."""

    def to_check(self, command: Command, where: str) -> Check:
        """Return the check for the task with this command, whose ports are assigned. Raises InvalidInput."""
        given = [name for name in _PROBES if getattr(self, name)]
        if len(given) != 1:
            raise InvalidInput(f"{where}: has {' and '.join(given) or 'no probe'}; give one of {', '.join(_PROBES)}")

        (probe,) = given
        kind = probe
        argv = self.command
        if self.shell:
            kind = COMMAND
            argv = ("/bin/sh", "-c", self.shell)
        check_text("".join(argv) or self.http or self.https, f"{where}.{probe}")

        port = 0
        if kind != COMMAND or self.port is not None:
            port = self._port(command, where)

        check = Check(
            kind,
            argv,
            port=port,
            path=self.http or self.https or "/",
            headers=tuple(self.headers.items()),
            ipv6=self.ipv6,
            delay_ms=self._time_ms("delay", where),
            interval_ms=self._time_ms("interval", where),
            timeout_ms=self._time_ms("timeout", where),
            grace_ms=self._time_ms("grace", where) if isinstance(self, HealthCheckTable) else 0,
            consecutive_failures=self.consecutive_failures,
        )
        problem = check_error(check, command.container)
        if problem:
            raise InvalidInput(f"{where}: {problem}")
        return check

    def _time_ms(self, field: str, where: str) -> int:
        value = getattr(self, field)
        least, most = RANGES[f"{field}_ms"]
        time_ms = duration_ms(value, f"{where}.{field}")
        if not least <= time_ms <= most:
            raise InvalidInput(f"{where}.{field}: {shown(value)} is not from {least}ms to {most // 86_400_000}d")
        return time_ms

    def _port(self, command: Command, where: str) -> int:
        if isinstance(self.port, int):
            return self.port

        name = "PORT0" if self.port is None else self.port
        digits = command.env.get(variable_of(name)) or command.env.get(name, "")
        if not digits.isdecimal() or len(digits) > len("65535"):
            raise InvalidInput(f"{where}.port: the task has no port {shown(name)}; add it to `ports`")

        port = int(digits)
        if command.container is None:
            return port

        inside = {
            mapping.host_port: mapping.container_port for mapping in command.container.ports if mapping.protocol == TCP
        }
        return inside.get(port, port)


class HealthCheckTable(CheckTable, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The settings of a task's health check."""

    grace: Duration = "1m"
    """Failures do not count for this long after the task's start, unless a probe has passed."""


_IS_READ_ONLY = {"ro": True, "rw": False}
_PUBLISHED = re.compile(
    r"(?:(?P<ip>[0-9.]{7,15}):)?(?P<chosen>PORT)?(?P<host>[0-9]{1,5}):(?P<inside>[0-9]{1,5})(?:/(?P<protocol>tcp|udp))?"
).fullmatch


class _PublishedPort(NamedTuple):
    """An item of `publish`. `number` is the host's port if that `is_fixed`, and otherwise the N of `PORTN`."""

    is_fixed: bool
    number: int
    container_port: int
    protocol: str
    host_ip: str


class ContainerTable(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """A command's container (the protocol's ContainerSpec), with `volumes` in user syntax."""

    image: str = ""
    """The root file system: an image in a registry, or `oci:/DIR` or `docker-archive:/FILE.tar` on the task's host."""
    type: str = ""
    """`linux`: the agent's own containers. `docker`: Docker Engine on a host that has it, else the same as `linux`.
    By default the host decides."""
    volumes: tuple[str, ...] = ()
    """Paths of the host to mount, as `HOST:CONTAINER`, both absolute. Append `:ro` for read-only. With an image,
    `./FILE:CONTAINER` sends a file or directory of the submitting host along, and mounts it read-only."""
    network: str = "host"
    """`host`: the host's. `bridge`: an address of its own, reached through `publish`. `none`: only a loopback of
    its own. `own`: the same, but under Docker Engine the engine's open bridge."""
    pull: str = "missing"
    """When to pull the image: if it is `missing` on the host, `always` or `never`."""
    pull_secret: str = ""
    """The role's secret with the login for the image's registry: `USER:PASSWORD`, or Docker's `config.json`."""
    read_only_root: bool = False
    """Mount the root file system read-only."""
    entrypoint: tuple[str, ...] | None = None
    """Replaces the image's entrypoint, and is followed by `command`. `[]` runs `command` itself."""
    publish: tuple[str, ...] = ()
    """With network `bridge`, `HOST:CONTAINER` forwards a port of the host; append `/udp` for UDP. HOST is a number, or
    `PORT0`, `PORT1`, … for one of `ports`. A port that the cluster chooses answers at the host's advertised address and
    on loopback, and a fixed one at every address. `ADDRESS:HOST:CONTAINER` names the address; `0.0.0.0` means all."""
    hostname: str = ""
    """The host name inside the container."""
    dropped_capabilities: tuple[str, ...] = ()
    """Capabilities to remove from Docker's default set, named as in capabilities(7), or `ALL`."""
    user: str = ""
    """`USER` or `USER:GROUP` in the image, by name or number. Default: the image's `USER`."""
    init: bool | None = None
    """`false` makes the command process 1, for an image with an init of its own. By default a small init is process 1,
    except in Docker Engine."""
    healthcheck: bool = True
    """Use the image's `HEALTHCHECK` as the readiness check of a service that has no check of its own."""
    ephemeral: tuple[str, ...] = ()
    """Paths that the image declares with `VOLUME`, and that need no volume because their data may be lost."""

    def to_spec(self, where: str) -> ContainerSpec:
        """Return the protocol's ContainerSpec. Raises InvalidInput naming the field, the value and the fix."""
        stand_ins = self._stand_ins(where)
        spec = ContainerSpec(
            image=self.image,
            type=self.type,
            volumes=tuple(parse_volume(text, f"{where}.volumes") for text in self.volumes),
            network=self.network,
            pull=self.pull,
            pull_secret=self.pull_secret,
            read_only_root=self.read_only_root,
            entrypoint=self.entrypoint,
            hostname=self.hostname,
            dropped_capabilities=self.dropped_capabilities,
            user=self.user,
            init=self.init,
            healthcheck=self.healthcheck,
            ephemeral=self.ephemeral,
            ports=tuple(self._mapping(text, f"{where}.publish", stand_ins) for text in self.publish),
        )
        problem = container_error(spec)
        if problem:
            raise InvalidInput(f"{where}: {problem}")
        return spec

    def fixed_ports(self, where: str) -> tuple[int, ...]:
        """The host's ports that are named by number, ascending. Raises InvalidInput."""
        published = [_parse_published(text, where) for text in self.publish]
        return tuple(sorted({port.number for port in published if port.is_fixed}))

    def most_ports(self, where: str) -> int:
        """How many `ports` a task needs to cover its references to `PORT0`, `PORT1`, ... Raises InvalidInput."""
        published = [_parse_published(text, where) for text in self.publish]
        return max((port.number + 1 for port in published if not port.is_fixed), default=0)

    def at(self, command: Command, held: Sequence[int]) -> Command:
        """The command with `PORT0`, `PORT1`, ... resolved to the ports in `held`."""
        if command.container is None or not self.publish:
            return command
        ports = tuple(self._mapping(text, "publish", held) for text in self.publish)
        return msgspec.structs.replace(command, container=msgspec.structs.replace(command.container, ports=ports))

    def _stand_ins(self, where: str) -> Sequence[int]:
        """Placeholders for ports that are not assigned yet, distinct from each other and from fixed ports. Raises
        InvalidInput for a port that is published twice."""
        seen: set[tuple[bool, int, str]] = set()
        for text in self.publish:
            is_fixed, number, _, protocol, _ = _parse_published(text, f"{where}.publish")
            if (is_fixed, number, protocol) in seen:
                port = shown(text.split(":")[-2])
                raise InvalidInput(f"{where}.publish: {port} is there twice for {protocol}: publish each port once")
            seen.add((is_fixed, number, protocol))
        named = {number for is_fixed, number, _ in seen if is_fixed}
        return [port for port in range(MAX_PORT, MAX_PORT - 2 * MAX_PORTS - 1, -1) if port not in named]

    @staticmethod
    def _mapping(text: str, where: str, held: Sequence[int]) -> PortMapping:
        is_fixed, number, inside, protocol, host_ip = _parse_published(text, where)
        if not is_fixed:
            if number >= len(held):
                raise InvalidInput(f"{where}: {shown(text)} needs {number + 1} ports, and the task has {len(held)}")
            number = held[number]
        return PortMapping(number, inside, protocol, host_ip)


def _parse_published(text: str, where: str) -> _PublishedPort:
    match = _PUBLISHED(text)
    if match is None:
        raise InvalidInput(
            f"{where}: {shown(text)} is no published port; write HOST:CONTAINER or HOST:CONTAINER/udp, with numbers, "
            "or PORT0, PORT1, ... for HOST; an IPv4 address and a colon may come first"
        )

    is_fixed = match["chosen"] is None
    number = int(match["host"])
    if not is_fixed and number >= MAX_PORTS:
        raise InvalidInput(
            f"{where}: {shown(text)}: a task has at most {MAX_PORTS} ports, PORT0 to PORT{MAX_PORTS - 1}"
        )
    return _PublishedPort(is_fixed, number, int(match["inside"]), match["protocol"] or "tcp", match["ip"] or "")


def parse_volume(text: str, where: str) -> Volume:
    """`HOST:CONTAINER`, `HOST:CONTAINER:ro` or `HOST:CONTAINER:rw`. Raises InvalidInput."""
    parts = text.split(":")
    mode = "rw"
    if len(parts) == 3:
        mode = parts.pop()
    if len(parts) == 2 and parts[0].startswith("./") and parts[1].startswith("/") and mode in _IS_READ_ONLY:
        if text.endswith(":rw"):
            raise InvalidInput(f"{where}: {shown(text)}: a sent file is read-only; keep data in a persistent `volume`")
        return Volume(parts[0], parts[1], read_only=True)

    if len(parts) != 2 or mode not in _IS_READ_ONLY or not all(part.startswith("/") for part in parts):
        raise InvalidInput(
            f"{where}: {shown(text)} is no volume; write HOST:CONTAINER or HOST:CONTAINER:ro, absolute paths without a "
            "colon, or ./FILE:CONTAINER to send a file along"
        )
    return Volume(parts[0], parts[1], _IS_READ_ONLY[mode])


def parse_group_volume(text: str, where: str = "group_volumes") -> GroupVolume:
    """Parse `NAME`, `NAME:PATH` or `NAME:PATH:ro`. Raises InvalidInput."""
    parts = text.split(":")
    mode = "rw"
    if len(parts) > 1 and parts[-1] in _IS_READ_ONLY:
        mode = parts.pop()
    if len(parts) > 2:
        raise InvalidInput(f"{where}: {shown(text)} is no volume; write NAME, NAME:PATH or NAME:PATH:ro")
    return GroupVolume(parts[0], parts[-1], _IS_READ_ONLY[mode])
