"""How agents and frameworks describe themselves to the master."""

from ...ids import Address, Principal, Role
from ...resources.bundle import Attributes, Resources
from ..base import Value
from ..bounds import Few, Id, Many, Text, Variables


class FrameworkInfo(Value, frozen=True):
    """Describes a framework. (Mesos: FrameworkInfo)"""

    name: str
    user: str = ""
    roles: Many[Role] = (Role("*"),)
    failover_timeout_ms: int = 0
    """How long tasks live on without their framework; 0: they end as soon as it disconnects."""
    hostname: str = ""
    webui_url: str = ""
    labels: Variables = {}
    principal: Principal = Principal("")
    """Filled in by the master from the authenticated link; what a framework writes here is checked against it."""
    capabilities: Many[Id[str]] | None = None
    """The Mesos capability names declared by a framework that uses Apache Mesos' API; reported in queries. None: the
    framework uses the native protocol and supports everything."""


class AgentInfo(Value, frozen=True):
    """Describes an agent. (Mesos: SlaveInfo)"""

    hostname: str
    address: Address
    """Where its mailbox is: `tcp://host:port/agent`."""
    resources: Resources
    attributes: Attributes = Attributes()
    version: str = ""
    isolation: str = ""
    """The isolation mechanism: `cgroups`, `process`, or another containerizer's name."""
    warning: str = ""
    """A warning for operators about how the agent is running; shown by `status` and `agents`."""
    http_port: int = 0
    """The HTTP port on the host of `address`; 0: none."""
    unenforced: Few[Id[str]] = ()
    """What keeps it from separating teams, such as `cgroups` or `project-quotas`: see isolation/selection.py."""
    ephemeral: bool = False
    """Whether the host will go away, and so must keep nothing."""
    ends_us: int = 0
    """When an ephemeral host stops its tasks, by its own clock; 0: not known."""


class Condition(Value, frozen=True):
    """A current problem of an agent. (Kubernetes: NodeCondition)"""

    kind: Id[str]
    """One word, listed in docs/operate/monitoring.md, such as `launcher`. An agent has at most one per kind."""
    text: Text
    """A description for operators."""
    since_us: int
    """Microseconds since 1970 on the agent's clock."""
    blocks_launches: bool = False
    """True: the agent's resources are not offered while the condition lasts."""
