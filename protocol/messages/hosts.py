"""Messages for taking hosts out of service: cordons, drains, maintenance schedules and inverse offers; and pools."""

from typing import Literal

from mesos_actor.protocol.ids import Address, AgentId, FrameworkId, OperationId
from mesos_actor.protocol.messages.base import Message, Value
from mesos_actor.protocol.messages.bounds import Few, Id, Many, Text
from mesos_actor.protocol.messages.values import Unavailability
from mesos_actor.protocol.resources.bundle import Attributes, Resources

HANDLES_DRAINS = "mesos-actor/handles-drains"
"""The label of a framework that ends its own tasks on a draining agent. Only a forced drain kills them."""
EVERY_HOST = "mesos-actor/every-host"
"""The label of a service with `every_host`, which a drain stops last."""
HOST_STOPS = "shutdown"
"""The kind of the condition by which an agent announces that its host is shutting down gracefully."""
RESULTS = "results"
"""The name by which a request to remove a host accepts the loss of its unsaved output files."""
ALL_VOLUMES = "all-volumes"
"""The name by which a request to remove a host accepts the loss of all its volumes."""
HOME_PREFIX = "home:"
"""With a provided home's name, the name by which a request to remove a host accepts the loss of that home."""


class Drain(Value, frozen=True):
    """The settings of a drain, which evicts an agent's tasks. (Mesos: DrainConfig)"""

    deadline_ms: int = 0
    """How long tasks may still run, from the start of the drain."""
    max_grace_ms: int = -1
    """Limit on the time from TERM to KILL for the tasks that the master kills; -1: none."""
    mark_gone: bool = False
    """Mark the agent gone once it is empty."""
    force: bool = False
    """At the deadline, also kill the tasks of frameworks that handle drains themselves."""
    lose: Few[Id[str]] = ()
    """What `mark_gone` may destroy: ids of volumes, `all-volumes`, `home:NAME`, `results`. Anything else keeps the
    agent."""


class Cordon(Value, frozen=True):
    """An operator's request that an agent gets no new tasks. (Mesos: a deactivated agent)"""

    since_us: int
    reason: Text = ""
    drain: Drain | None = None
    """The settings of the drain. None: running tasks stay."""


class MachineId(Value, frozen=True):
    """A selector for the agents with this host name (in any case) and IP address. An empty field matches
    every agent.
    """

    hostname: Id[str] = ""
    ip: Id[str] = ""


class MaintenanceWindow(Value, frozen=True):
    """A maintenance window: machines that are planned to be unavailable together."""

    machines: Few[MachineId]
    unavailability: Unavailability


class Maintenance(Value, frozen=True):
    """The maintenance schedule, and its machines that are down."""

    windows: Few[MaintenanceWindow] = ()
    down: Few[MachineId] = ()


class InverseOffer(Value, frozen=True):
    """A request that a framework vacate an agent, because of a drain or planned maintenance."""

    agent_id: Id[AgentId]
    """The agent to vacate."""
    hostname: Id[str]
    """That agent's host."""
    unavailability: Unavailability
    """For a drain, the start is its deadline."""
    draining: bool = False
    """False: maintenance is only planned, and the agent is still offered."""
    overdue: bool = False
    """Whether the drain's deadline has passed."""
    agent_address: Id[Address] = Address("")
    """Where the driver reaches the agent directly, as in `Offer`."""
    http_port: int = 0
    """The agent's HTTP port; 0: none."""
    is_in_use: bool = False
    """Whether a draining agent has other tasks than those of services with `every_host`. Only those are told."""


class CordonAgent(Message, frozen=True):
    """An operator's request to stop offering an agent and, with `drain`, to evict its tasks. A new `drain` replaces a
    running one; None leaves it running. Answer: OperationResult.
    """

    operation_id: Id[OperationId]
    agent_id: Id[AgentId]
    reason: Text = ""
    drain: Drain | None = None


class HostEnding(Message, frozen=True):
    """A warning from the port `notices` to its ephemeral agent that the host ends within this time."""

    reason: Id[str]
    left_ms: int
    is_sigterm: bool = False
    """Whether the warning was a SIGTERM, which Slurm and systemd send to the tasks too."""


class StopHost(Message, frozen=True):
    """A request to a non-ephemeral agent, from its own process, to stop all tasks gracefully and exit."""


class DrainSelf(Message, frozen=True):
    """An ephemeral agent's request to the leader to drain it by force, and remove it. It is repeated until
    ShutdownAgent arrives.
    """

    reason: Id[str]
    deadline_ms: int
    max_grace_ms: int = -1
    """The limit on the time from TERM to KILL. This and the field before are as in Drain."""


class UncordonAgent(Message, frozen=True):
    """An operator's request to end an agent's cordon or drain; refused if it has none. Answer: OperationResult."""

    operation_id: Id[OperationId]
    agent_id: Id[AgentId]


class ChangeMaintenance(Message, frozen=True):
    """An operator's request to change the maintenance schedule. `action` is `replace` or `add` with `windows`, or
    `cancel`, `down` or `up` with `machines`. Answer: OperationResult.
    """

    operation_id: Id[OperationId]
    action: Id[str]
    windows: Few[MaintenanceWindow] = ()
    machines: Few[MachineId] = ()


class InverseOffers(Message, frozen=True):
    """A message to a framework with all its current inverse offers, which ask it to vacate agents. The master sends the
    list after each change, and repeats it.
    """

    offers: Many[InverseOffer] = ()


class AnswerInverseOffer(Message, frozen=True):
    """A framework's reply to an inverse offer, which tells operators whether it can vacate the agent in time. The
    answer has no other effect.
    """

    framework_id: Id[FrameworkId]
    agent_id: Id[AgentId]
    accept: bool


# -- pools ----------------------------------------------------------------------------------------------------------

POOL_ATTRIBUTE = "pool"
"""The host attribute that names the host's pool."""
ProviderAction = Literal["launch", "list", "terminate"]
ProviderVerdict = Literal["", "busy", "refused"]
"""How a provider has turned down a call that had no effect: `busy` for now, `refused` for good. Empty: it has not,
or an effect cannot be ruled out.
"""


class Pool(Value, frozen=True):
    """The definition of an autoscaling pool: identical hosts that a provider starts and ends. docs/reference/hosts.md
    describes the settings.
    """

    name: Id[str]
    resources: Resources
    max_hosts: int
    min_hosts: int = 0
    attributes: Attributes = Attributes()
    isolation: Id[str] = "cgroups"
    priority: int = 0
    start_after_ms: int = 2_000
    idle_ms: int = 300_000
    lifetime_ms: int = 0
    boot_timeout_ms: int = 600_000
    call_timeout_ms: int = 60_000
    list_delay_ms: int = 10_000
    provider: Id[str] = ""
    """Its kind, and after a space where it keeps instances."""
    file: Text = ""
    """The operator's file as JSON."""


class PoolHost(Value, frozen=True):
    """The record of one host of a pool, whose instance may exist at the provider."""

    name: str
    phase: Literal["starting", "running", "stopping"]
    since_us: int
    certain_us: int
    """The time from which the provider knows the host's instance, or there will never be one. 0: there is none,
    because no launch has been asked for or the provider has turned it down.
    """
    invitation_id: str = ""
    gang: str = ""
    """The job for whose gang it was started."""
    is_refused: bool = False
    """Whether its launch has failed."""
    stopped_us: int = 0
    joined_us: int = 0
    """While it is on probation: when it joined. 0 before and after."""

    @property
    def is_queued(self) -> bool:
        """Whether it waits for its turn to be launched."""
        return self.phase == "starting" and not self.certain_us and not self.is_refused

    def used_us(self, now_us: int) -> int:
        """What it adds to the pool's host-hours."""
        return 0 if self.is_refused or not self.certain_us else max(0, now_us - self.since_us)


class PoolState(Value, frozen=True):
    """The persisted state of a pool: its hosts, their used time, and its failures to start hosts."""

    hosts: tuple[PoolHost, ...] = ()
    used_us: int = 0
    """The time of all hosts that have ended."""
    failures: int = 0
    """How many attempts to start hosts have failed in a row; the last at `failed_us`, with `error`."""
    failed_us: int = 0
    error: str = ""
    retry_us: int = 0
    """The end of the back-off."""
    has_early_exits: bool = False
    """Whether a host has left during its probation, and none has passed its own since."""


class ApplyPool(Message, frozen=True):
    """An operator's request to define or change a pool of hosts. Answer: OperationResult."""

    operation_id: Id[OperationId]
    pool: Pool


class RemovePool(Message, frozen=True):
    """An operator's request to end a pool's hosts and then delete it; with `forget`, only delete it. Answer:
    OperationResult.
    """

    operation_id: Id[OperationId]
    name: Id[str]
    forget: bool = False


class ProviderAnswer(Message, frozen=True):
    """The result of a call to a pool's provider. It answers CallProvider."""

    pool: str
    action: ProviderAction
    host: str
    asked_us: int
    error: str = ""
    listed: tuple[str, ...] | None = None
    """The hosts that have instances, if the provider can list them."""
    verdict: ProviderVerdict = ""
    instance_id: str = ""
    """The provider's id of the instance that the call has certainly started or ended. Empty: it names none."""


class CallProvider(Message, frozen=True):
    """The leader's request to its port `providers` to call a pool's provider. Answer: ProviderAnswer."""

    cluster_id: str
    pool: Pool
    action: ProviderAction
    host: str
    asked_us: int
    secret: bytes = b""
    """For a launch: the key of the host's invitation."""
    instance_id: str = ""
    """For a termination: the id with which the host's launch was answered, if this leader knows it."""

    @property
    def deadline_us(self) -> int:
        """The time from which the call must have no effect."""
        return self.asked_us + self.pool.call_timeout_ms * 1_000

    def answer(self, error: str = "", verdict: ProviderVerdict = "") -> ProviderAnswer:
        return ProviderAnswer(self.pool.name, self.action, self.host, self.asked_us, error, verdict=verdict)
