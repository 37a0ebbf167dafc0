"""The validated settings of `mesos-actor start`. Built by config.py."""

from __future__ import annotations

from pathlib import Path
from typing import Any, Literal

import msgspec

from ...actors.settings import AgentSettings, MasterSettings
from ...protocol.ids import Address
from ...protocol.messages.location import Location
from ...protocol.resources.bundle import Attributes, Resources
from ...protocol.validation.network import DEFAULT_SUBNET, is_loopback
from ...runtime.config_values import host_and_port, master_addresses
from ...runtime.logs import Level

ENVIRONMENT_PREFIX = "MESOS_ACTOR_"

RoleAs = Literal["auto", "master", "agent", "both"]

_DERIVED = ("role_as", "without", "master", "agent", "sources", "overridden")
"""Fields of StartConfig that are not the name of a setting."""
_AGENTS_ONLY = (
    *("resources", "attributes", "isolation", "cgroup_root", "containerizers"),
    *("volume_roots", "docker_volumes", "confine_all", "trust_clients", "container_subnet", "disk_image"),
)


def resources_text(resources: Resources, without: frozenset[str]) -> str:
    """Return declared resources as text, including those declared as zero."""
    return ";".join(filter(None, (str(resources), *(f"{name}:0" for name in sorted(without)))))


class StartConfig(msgspec.Struct, frozen=True, kw_only=True):
    """The validated settings of `start`."""

    masters: tuple[str, ...] = ()
    """`host:port` each; empty: a single-host cluster."""
    role_as: RoleAs = "auto"
    """The role requested with `--as`; for `auto`, see `part_of`."""
    port: int | None = None
    """Where to listen; 0: any free port; None: see `part_of`."""
    bind: str = ""
    """The local address to listen on; empty: loopback when every master is on loopback, else all."""
    advertise: str = ""
    """The host that peers connect to; empty: derived from the route to the masters."""
    http: bool = False
    """Serve Mesos' HTTP APIs: a master on its own port, an agent on `agent_http_port`."""
    agent_http_port: int | None = None
    """0: any free port. None: 5051, or any free port if `port` is 0."""
    hostname: str
    """The host name shown to users."""
    http_trust: tuple[str, ...] = ()
    """Rules `NAME=NETWORK`: an HTTP client without credentials that connects from NETWORK is principal NAME."""
    http_tls: str = "off"
    """`on`: HTTP needs TLS, except from executors. `optional`: plain HTTP is served too, as native drivers need."""
    announce: str = ""
    """`zk://[USER:PASSWORD@]HOST:PORT[,…]/PATH` at which a master's gateway is announced; empty: nowhere."""
    otlp_endpoint: str = ""
    """The base URL of an OTLP/HTTP receiver to which a master exports a trace of each task; empty: no tracing."""
    work_dir: Path
    key_dir: Path | None = None
    """None: this user's own keys."""
    insecure: bool = False
    initialize: bool = False
    """Create the registry: this is the master's first start in a new cluster."""
    replace: bool = False
    """Rejoin under the same name with an empty disk, after this master's disk was lost."""
    moved: bool = False
    """The work directory was brought here from another machine or disk, and is not used there any more."""
    resources: Resources = Resources()
    """The declared resources; the rest are detected."""
    without: frozenset[str] = frozenset()
    """Resources declared as zero, which must not be detected either."""
    attributes: Attributes = Attributes()
    isolation: Literal["cgroups", "process"] | None = None
    """Task isolation; None: cgroups, except for a single-host cluster on a host that does not support them."""
    cgroup_root: str = ""
    """The cgroup that was delegated to this agent; empty: the one it is started in."""
    containerizers: tuple[str, ...] = ()
    """Additional containerizers, named by their installed entry points."""
    volume_roots: tuple[str, ...] = ()
    docker_volumes: tuple[str, ...] = ()
    """The named Docker volumes that tasks may mount, each as `PRINCIPAL=VOLUME`."""
    confine_all: bool = False
    trust_clients: bool = False
    """Without an access table, do not hide the keys and the work directory from the tasks of clients."""
    container_subnet: str = DEFAULT_SUBNET
    """The subnet for containers on the `bridge` network."""
    disk_image: int = 0
    """Bytes of the file system image with project quotas that is created for the agent's directory; 0: none."""
    log_json: bool = False
    log_level: Level = "info"
    master: MasterSettings = MasterSettings()
    agent: dict[str, int] = {}
    """Fields of AgentSettings that are not left at their defaults."""
    sources: dict[str, str] = {}
    """Setting -> where it came from, for each that was given: `option --port`, `MESOS_ACTOR_PORT`, `/etc/x.toml`."""
    overridden: dict[str, Any] = {}
    """Setting -> its value in the file, if an option or a variable gives another one."""

    @property
    def on_loopback(self) -> bool:
        """Whether the process listens on loopback only."""
        if self.bind:
            return is_loopback(self.bind)
        return all(is_loopback(host_and_port("masters", one)[0]) for one in self.masters)

    @property
    def registry_start(self) -> Literal["initialize", "replace", "moved", "open"]:
        """How a master opens its registry."""
        return "initialize" if self.initialize else "replace" if self.replace else "moved" if self.moved else "open"

    def directory(self, role: str) -> Path:
        """Return the state directory of a process, separate from other roles with the same work directory."""
        return self.work_dir if role == "both" else self.work_dir / role

    def values(self, role: str) -> dict[str, Any]:
        """Return the settings that a process in `role` uses, named as in `sources`: `master.max_agents`."""
        found = msgspec.structs.asdict(self)
        found["as"] = self.role_as
        found["resources"] = resources_text(self.resources, self.without)
        unused = (*_DERIVED, *(_AGENTS_ONLY if role == "master" else ()))
        found = {name: value for name, value in found.items() if name not in unused}
        agent = self.agent_settings(Resources(), masters=())
        for table, settings in (("master", self.master), ("agent", agent)):
            if role in (table, "both"):
                fields = msgspec.structs.asdict(settings)
                found |= {f"{table}.{name}": value for name, value in fields.items() if type(value) is int}
        return found

    def from_environment(self) -> dict[str, str]:
        """Map each setting that came from the environment to its variable. `start` prints these."""
        return {name: where for name, where in self.sources.items() if where.startswith(ENVIRONMENT_PREFIX)}

    def agent_settings(
        self,
        resources: Resources,
        masters: tuple[Address, ...] | None = None,
        version: str = "",
        isolation: str = "",
        warning: str = "",
        location: Location = Location(),  # noqa: B008 (frozen)
        boot_id: str = "",
        unenforced: tuple[str, ...] = (),
    ) -> AgentSettings:
        """Build the agent's settings. `resources` is everything it offers, and `masters` overrides the configured
        addresses. `isolation` is the isolation chosen on this host, `warning` a note on it for the operator,
        `location` the location of the work directory, and `unenforced` as in AgentInfo."""
        return AgentSettings(
            hostname=self.hostname,
            masters=master_addresses(self.masters) if masters is None else masters,
            resources=resources,
            attributes=self.attributes,
            version=version,
            isolation=isolation,
            isolation_warning=warning,
            unenforced=unenforced,
            location=location,
            boot_id=boot_id,
            moved=self.moved,
            http_endpoint="",
            docker_volumes=self.docker_volumes,
            **self.agent,
        )
