"""Opens the transport of a cluster process: chooses its address and port, and explains failed handshakes."""

import contextlib
from collections.abc import Mapping
from pathlib import Path

from mesos_actor.apps.daemon.addresses import first_address
from mesos_actor.apps.daemon.greeting import OPENED_FILE
from mesos_actor.apps.daemon.start_config import ProcessRole, StartConfig, own_hosts, own_master, recorded_name
from mesos_actor.protocol.errors import ConfigError
from mesos_actor.protocol.ids import node_of
from mesos_actor.protocol.suggestions import command
from mesos_actor.protocol.validation.network import is_loopback
from mesos_actor.runtime.config_values import host_and_port, master_addresses
from mesos_actor.runtime.logs import Level, Log
from mesos_actor.runtime.storage.checksummed import Unusable, seal_line, unseal_line
from mesos_actor.runtime.storage.reserve import Reserve
from mesos_actor.transport.invitations import has_joined
from mesos_actor.transport.routing.own_host import bracketed, every_interface, is_ip
from mesos_actor.transport.security import Keys, load_keys, user_key, user_key_dir
from mesos_actor.transport.settings import MASTER_TRANSPORT
from mesos_actor.transport.transport import Deliver, LinkLost
from mesos_actor.transport.zmq import ZmqTransport
lazy from mesos_actor.features.gateway.shell.port_sharing.shared_port import SharedPort
lazy from mesos_actor.features.gateway.shell.tls import Tls

DEFAULT_AGENT_PORT = 5052
"""The port on which an agent tries to listen by default."""
LOOPBACK = "127.0.0.1"
"""The IPv4 loopback address."""
KEY_TROUBLE = ("handshakes_failed", "refused.by-peer")
"""Transport events that mean the peer has a different key, or none."""


class Listener:
    """The opener of a process's transport, which chooses the address and the TCP port to listen on. It uses only
    settings that no reload changes.
    """

    def __init__(self, config: StartConfig, part: ProcessRole, keys: Keys | None, log: Log, reserve: Reserve) -> None:
        self.config = config
        self.part = part
        self.keys = keys
        self.log = log
        self.reserve = reserve
        self._may_leave_default_port = config.port is None and config.is_default_cluster(part.role)
        self._chooses_port = part.port == 0 or self._may_leave_default_port
        self.transport: ZmqTransport | None = None
        self.shared_port: SharedPort | None = None
        #: Masters for which no explanation of a failed handshake has been logged yet.
        self._unexplained: set[object] = {node_of(master) for master in master_addresses(config.masters)}

    def open(self, deliver: Deliver, lost: LinkLost) -> ZmqTransport:
        """Open the transport. Raises ConfigError if the address cannot be used."""
        *preferred, last = self._ports()
        for port in preferred:
            with contextlib.suppress(ConfigError):  # taken; executors that still run at that port cannot reconnect
                return self._open_at(deliver, lost, *self.addresses(port))
        return self._open_at(deliver, lost, *self.addresses(last))

    def _ports(self) -> list[int]:
        """Return the ports to try, in this order; 0: any free one."""
        config = self.config
        if self._may_leave_default_port:
            # Another user's cluster may have the port. But hosts that have joined would not find this one elsewhere.
            port = self._remembered_port() or self.part.port
            return [port] if (config.work_dir / OPENED_FILE).exists() else [port, 0]

        wanted = [self._remembered_port()]
        of_masters = {host_and_port("masters", master)[1] for master in config.masters}
        if config.port is None and self.part.role == "agent" and not config.on_loopback:
            wanted += {DEFAULT_AGENT_PORT} - of_masters  # the one that a firewall can know
        return [*filter(None, wanted), self.part.port]

    def _remembered_port(self) -> int:
        """Return the port chosen when this work directory was last used, because executors reconnect to it. Returns 0
        if a port is configured or none was ever chosen."""
        if not self._chooses_port:
            return 0
        try:
            line = self._port_file().read_text(errors="replace")
        except OSError:
            return 0
        try:
            return int(unseal_line(line).removeprefix("port "))
        except (Unusable, ValueError) as error:
            text = f"{self._port_file()}: is damaged: {error}; executors that still run cannot find this agent"
            self.log.event("error", "port_forgotten", {"text": text})
            return 0

    def _port_file(self) -> Path:
        return self.config.directory(self.part.role) / "port"

    def _open_at(self, deliver: Deliver, lost: LinkLost, listen: str, advertise: str) -> ZmqTransport:
        behind = ""
        if self.part.role != "agent":
            self.close_shared_port()  # left over from a start that failed on a full disk
            self.shared_port = SharedPort(listen, self.log, serves_http=self.config.http)
            listen = f"{listen.rpartition(':')[0]}:{self.shared_port.port}"
            behind = self.shared_port.inner
        self.transport = ZmqTransport(
            security=self.keys,
            on_deliver=deliver,
            on_link_lost=lost,
            masters=master_addresses(self.config.masters) if self.part.role == "agent" else (),
            listen=listen,
            advertise_host=advertise,
            behind=behind,
            relayed_bytes=() if self.shared_port is None else self.shared_port.received_bytes,
            report=self._on_report,
            settings=MASTER_TRANSPORT if self.part.role == "master" else None,
        )
        port = self.transport.node.rpartition(":")[2]
        if self._chooses_port:
            self.reserve.write(self._port_file(), seal_line(f"port {port}"))
        return self.transport

    def close_shared_port(self) -> None:
        """Stop sharing the port, if it is shared."""
        if self.shared_port is not None:
            self.shared_port.close()
            self.shared_port = None

    def _on_report(self, event: str, fields: Mapping[str, object]) -> None:
        """Log a transport event, and add an explanation if our key does not match a master's."""
        self.log.event("warning", event, fields, actor="transport")
        node = fields.get("node")
        if event not in KEY_TROUBLE or node not in self._unexplained:
            return
        self._unexplained.discard(node)
        level: Level = "error"
        text = self._key_advice()
        if self._has_joined():
            level = "warning"
        elif self.transport is not None and self.transport.keys != self.keys:
            level = "warning"
            text = "the keys have changed; if this lasts, copy the same cluster.pub to both hosts"
        self.log.event(level, "not_admitted", {"master": node, "text": text}, actor="transport")

    def _has_joined(self) -> bool:
        return self.keys is not None and self.keys.directory is not None and has_joined(self.keys.directory)

    def _key_advice(self) -> str:
        if self.keys is None:
            return (
                "the handshake failed: this process was started with --insecure, the master without; start it with the "
                "--key-dir that was copied from a master instead"
            )
        if self._has_joined():
            return (
                "the master does not know this agent's key. That is usual until a majority of restarted masters runs; "
                "if it lasts, the key was revoked: join again with a new invitation"
            )
        return (
            f"the handshake failed: {self.config.key_dir or user_key_dir()} does not hold this master's key; stop "
            "this process and start it with the --key-dir that was copied from a master (is the master --insecure?)"
        )

    def addresses(self, port: int) -> tuple[str, str]:
        """Return the listen address and the advertised host. A master advertises its host in the master list."""
        if self.config.on_loopback:
            bind = self.config.bind or LOOPBACK
            return f"tcp://{bracketed(bind)}:{port}", bracketed(self.config.advertise) or self._listed_host()
        bind = self.config.bind or every_interface()
        wild = bracketed(bind) in ("0.0.0.0", "[::]")
        advertise = bracketed(self.config.advertise) or self._listed_host()
        if not advertise and wild:
            advertise = first_address(self.config.masters)
        return f"tcp://{bracketed(bind)}:{port}", advertise

    def _listed_host(self) -> str:
        """Return the host by which masters know us. Empty for a single master, unless it listens everywhere and
        is listed by a name of this host: that stays right when the host's address changes."""
        config = self.config
        if self.part.role != "master":
            return ""
        has_others = len(config.masters) > 1 or config.join or recorded_name(config)
        if not (config.masters or has_others):
            return ""
        own = own_hosts(config.masters)
        host = host_and_port("masters", own_master(config, self.part, own))[0]
        is_named = host in own and not (config.bind or is_ip(host) or is_loopback(host))
        return bracketed(host) if is_named or has_others else ""


def creates_key(config: StartConfig, role: str) -> bool:
    """Whether a missing key is created: in this user's own directory, if no master on another host needs the same."""
    return config.key_dir is None and (role == "both" or (config.initialize and config.on_loopback))


def keys_of(config: StartConfig, role: str) -> Keys:
    """Load the keys of a process in `role`. Raises SecurityError."""
    if creates_key(config, role):
        return user_key()
    directory = config.key_dir or user_key_dir()
    if role == "agent":
        return load_keys(directory, "ask an operator for an invitation (`mesos-actor invite agent`)")
    init = f"`{command('init', '--key-dir', directory)}`"
    return load_keys(directory, f"copy another master's key directory there or, for a new cluster, run {init}")


def check_certificate(config: StartConfig) -> None:
    """Raise ConfigError if the gateway is to serve TLS and could not. Its own process would fail again and again."""
    if config.http_tls != "off":
        try:
            Tls(config.key_dir or user_key_dir(), required=False)
        except ConfigError as error:
            if "http_tls" in config.sources:
                raise
            raise ConfigError(
                f"{error}. Beyond loopback, HTTP needs TLS; if nobody else can read this network, add --http-tls off"
            ) from None
