"""Derives a process's role (master, agent or both) and port from the settings of `start`."""

from __future__ import annotations

import importlib.util
import socket
from collections.abc import Collection
from typing import Literal, NamedTuple

from ...protocol.errors import ConfigError
from ...runtime.config_values import (
    DEFAULT_MASTER_PORT,
    check_replicas,
    host_and_port,
    join_host_port,
    refused,
)
from .start_config import StartConfig


class ProcessRole(NamedTuple):
    """A process's role in the cluster and its listen port."""

    role: Literal["master", "agent", "both"]
    port: int
    """0: any free one."""


def part_of(config: StartConfig, own: Collection[str]) -> ProcessRole:
    """Return the role of this process. `own` holds the local hosts among `config.masters` (see `own_hosts`).

    Without a master list the role is both. Otherwise it is master if the process's address is in the list, and agent if
    not. That address is its host with the configured port or, without a port, the only entry for its host. Raises
    ConfigError, also if a process that has no registry is asked to create one.
    """
    part = _part_of(config, own)
    for name, given in (("initialize", config.initialize), ("replace", config.replace)):
        if given and part.role == "agent" and (name, config.role_as) != ("replace", "agent"):
            why = f"is none of {', '.join(config.masters)}" if config.role_as == "auto" else "was started --as agent"
            raise refused(name, given, f"is for masters, and this process {why}", f"leave it out, or {_BE_A_MASTER}")
    if config.agent_http_port is not None and (part.role == "master" or not config.http):
        raise refused("agent_http_port", config.agent_http_port, "is for agents with --http on", "leave it out")
    if config.otlp_endpoint and (part.role == "agent" or not config.master.history_max_age_ms):
        raise refused("otlp_endpoint", config.otlp_endpoint, "is for masters that keep a history", "leave it out")
    if config.otlp_endpoint and importlib.util.find_spec("opentelemetry") is None:
        raise refused("otlp_endpoint", config.otlp_endpoint, "needs OpenTelemetry", "install mesos-actor[tracing]")
    if config.announce and part.role == "agent":
        raise refused("announce", config.announce, "is for masters", f"leave it out, or {_BE_A_MASTER}")
    if config.replace and len(config.masters) <= 1 and part.role != "agent":
        raise refused(
            "replace",
            config.replace,
            "needs other masters to learn from",
            "restore a backup with `mesos-actor registry import`, or begin anew with --initialize",
        )
    return part


_BE_A_MASTER = "name this host's own address and --port in --masters"


def _part_of(config: StartConfig, own: Collection[str]) -> ProcessRole:
    ports = [number for name, number in (host_and_port("masters", one) for one in config.masters) if name in own]
    role = config.role_as
    if role == "agent" and not config.masters:
        raise refused("as", role, "has no master to join", "add --masters HOST:PORT")
    if role == "auto" and not config.masters:
        role = "both"
    elif role == "auto" and config.port is not None:
        role = "master" if config.port in ports else "agent"
    elif role == "auto":
        role = "master" if ports else "agent"
    if config.port is not None:
        return ProcessRole(role, config.port)
    if role == "agent":
        return ProcessRole(role, 0)
    if len(ports) > 1:
        raise ConfigError(
            f"masters: {', '.join(config.masters)} names this host {len(ports)} times; say which one this is with "
            "--port, or --as agent"
        )
    return ProcessRole(role, ports[0] if ports else DEFAULT_MASTER_PORT)


def own_master(config: StartConfig, part: ProcessRole, own: Collection[str]) -> str:
    """Return the `host:port` entry of `config.masters` for this master or single-host cluster.

    Raises ConfigError if the number of masters is even or above MAX_REPLICAS, or if the list does not identify this
    process. `part` and `own` come from `part_of` and `own_hosts`.
    """
    masters = config.masters
    if not masters:
        return join_host_port("127.0.0.1", part.port)
    check_replicas(masters)
    if len(masters) == 1:
        return masters[0]
    if part.role == "both":
        raise refused("as", part.role, "is a cluster of this host alone", "start a master and an agent apart")
    advertised = config.advertise.lower()
    entries = [
        one
        for one, (name, port) in zip(masters, (host_and_port("masters", one) for one in masters), strict=True)
        if port == part.port and (name == advertised if advertised else name in own)
    ]
    if len(entries) != 1:
        here = config.advertise or "this host"
        problem = "has no entry for" if not entries else f"has {len(entries)} entries for"
        raise ConfigError(
            f"masters: {','.join(masters)} {problem} {here} with port {part.port}; give each master the same "
            "list, with its own address and --port in it once"
        )
    return entries[0]


def own_hosts(masters: Collection[str]) -> frozenset[str]:
    """Return the hosts in `masters` (`host:port` each) that refer to this host by name, address or resolved address. A
    name that does not resolve is not this host."""
    import psutil

    addresses = {a.address.partition("%")[0] for nic in psutil.net_if_addrs().values() for a in nic}
    names = {socket.gethostname().lower(), "localhost"} | addresses
    return frozenset(
        name
        for name, _ in (host_and_port("masters", one) for one in masters)
        if name in names or not addresses.isdisjoint(_resolved(name))
    )


def _resolved(name: str) -> set[str]:
    try:
        return {str(entry[4][0]) for entry in socket.getaddrinfo(name, None, proto=socket.IPPROTO_TCP)}
    except (OSError, UnicodeError):
        return set()
