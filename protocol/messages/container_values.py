"""Value types that describe a command's container. values.py exports them too."""

from __future__ import annotations

from .base import Value
from .bounds import Few, Id, Many, Text


class Volume(Value, frozen=True):
    """A directory or file of the agent's host, seen inside a container. (Mesos: Volume, SourceType HOST_PATH)"""

    host_path: str
    """An absolute path. The agent decides which paths are allowed."""
    container_path: str
    """Absolute, in the container's own root."""
    read_only: bool = False
    name: Text = ""
    """An existing volume of Docker Engine, in place of `host_path`, which is then empty. (Mesos: DOCKER_VOLUME)"""
    driver: Text = ""
    """The driver that the named volume must have; empty: any."""


class VolumeMount(Value, frozen=True):
    """Where a command sees a persistent volume: one among its resources, or a shared volume of its offer."""

    role: Id[str]
    volume_id: Id[str]
    path: Id[str]
    """A file name in the sandbox or, with an image, any path."""
    read_only: bool = False
    """Needs an image."""


class PortMapping(Value, frozen=True):
    """A host port that is forwarded to a container. (Mesos: NetworkInfo.PortMapping)"""

    host_port: int
    """Must be among the `ports` resources that the task or its executor took from the offer."""
    container_port: int
    """Where the container listens, on its own address."""
    protocol: str = "tcp"
    """`tcp` or `udp`."""


class ContainerSpec(Value, frozen=True):
    """A command's container: root file system, volumes and network. (Mesos: ContainerInfo)"""

    image: str = ""
    """The root file system, in the syntax of validation/image_reference.py; empty: the agent host's own."""
    type: str = ""
    """`linux` (namespaces and cgroups of our own), `docker` (Docker Engine), or empty: whichever the agent prefers."""
    volumes: Many[Volume] = ()
    network: str = "host"
    """`host`: the host's network. `bridge`: its own address on the agent's bridge, with full outbound access and
    inbound access through `ports`. `own`: a namespace with only loopback or, for type `docker`, the network that the
    Engine provides. `none`: no network."""
    pull: str = "missing"
    """When to pull the image: `missing` (if not yet on the agent), `always`, `never`."""
    read_only_root: bool = False
    ports: Many[PortMapping] = ()
    """For network `bridge`: the ports published on the host's addresses."""
    entrypoint: Few[Text] | None = None
    """Replaces the image's entrypoint and is followed by the command's arguments; the image's Cmd is then ignored.
    Empty: run the command itself. None: use the image's entrypoint."""
    hostname: Id[str] = ""
    """The host name inside the container; empty: the agent's, or the one that Docker Engine chooses."""
    dropped_capabilities: Few[Id[str]] = ()
    """Capabilities to remove from Docker's default set, named as in capabilities(7); `ALL` removes all."""


class SecretUse(Value, frozen=True):
    """A variable or a file in which a command also finds one of its secrets. (Mesos: Secret.Reference)"""

    name: Id[str]
    variable: Id[str] = ""
    path: Id[str] = ""
    """A file name in the sandbox or, with an image, any path."""
