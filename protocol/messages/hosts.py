"""Messages for taking hosts out of service: cordons, drains, maintenance schedules and inverse offers."""

from ..ids import Address, AgentId, FrameworkId, OperationId
from .base import Message, Value
from .bounds import Few, Id, Many, Text
from .values import Unavailability

HANDLES_DRAINS = "mesos-actor/handles-drains"
"""A framework with this label ends its own tasks on a draining agent. Only a forced drain kills them."""
EVERY_HOST = "mesos-actor/every-host"
"""The label of a service with `every_host`, which a drain stops last."""


class Drain(Value, frozen=True):
    """How an agent's tasks are evicted. (Mesos: DrainConfig)"""

    deadline_ms: int = 0
    """How long tasks may still run, from the start of the drain."""
    max_grace_ms: int = -1
    """Limit on the time from TERM to KILL for the tasks that the master kills; -1: none."""
    mark_gone: bool = False
    """Mark the agent gone once it is empty."""
    force: bool = False
    """At the deadline, also kill the tasks of frameworks that handle drains themselves."""


class Cordon(Value, frozen=True):
    """An operator's order that an agent gets no new tasks. (Mesos: a deactivated agent)"""

    since_us: int
    reason: Text = ""
    drain: Drain | None = None
    """None: running tasks stay."""


class MachineId(Value, frozen=True):
    """Selects the agents with this host name (in any case) and IP address. An empty field matches every agent."""

    hostname: Id[str] = ""
    ip: Id[str] = ""


class MaintenanceWindow(Value, frozen=True):
    """Machines that are planned to be unavailable together."""

    machines: Few[MachineId]
    unavailability: Unavailability


class Maintenance(Value, frozen=True):
    """The maintenance schedule, and its machines that are down."""

    windows: Few[MaintenanceWindow] = ()
    down: Few[MachineId] = ()


class InverseOffer(Value, frozen=True):
    """A request that a framework vacate an agent, because of a drain or planned maintenance."""

    agent_id: Id[AgentId]
    hostname: Id[str]
    unavailability: Unavailability
    """For a drain, the start is its deadline."""
    draining: bool = False
    """False: maintenance is only planned, and the agent is still offered."""
    overdue: bool = False
    """Whether the drain's deadline has passed."""
    agent_address: Id[Address] = Address("")
    http_port: int = 0
    is_in_use: bool = False
    """Whether a draining agent has other tasks than those of services with `every_host`. Only those are told."""


class CordonAgent(Message, frozen=True):
    """Operator: stop offering an agent and, with `drain`, evict its tasks. A new `drain` replaces a running one; None
    leaves it running. Answer: OperationResult."""

    operation_id: Id[OperationId]
    agent_id: Id[AgentId]
    reason: Text = ""
    drain: Drain | None = None


class UncordonAgent(Message, frozen=True):
    """Operator: end an agent's cordon or drain; refused if it has none. Answer: OperationResult."""

    operation_id: Id[OperationId]
    agent_id: Id[AgentId]


class ChangeMaintenance(Message, frozen=True):
    """Operator: change the maintenance schedule. `action` is `replace` or `add` with `windows`, or `cancel`, `down` or
    `up` with `machines`. Answer: OperationResult."""

    operation_id: Id[OperationId]
    action: Id[str]
    windows: Few[MaintenanceWindow] = ()
    machines: Few[MachineId] = ()


class InverseOffers(Message, frozen=True):
    """All current inverse offers of a framework. The master sends the list after each change, and repeats it."""

    offers: Many[InverseOffer] = ()


class AnswerInverseOffer(Message, frozen=True):
    """Tells operators whether the framework can vacate the agent in time. The answer has no other effect."""

    framework_id: Id[FrameworkId]
    agent_id: Id[AgentId]
    accept: bool
