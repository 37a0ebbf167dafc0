"""The value types of resource offers: agents, frameworks, demands, offers, launches and filters."""

from mesos_actor.protocol import releases
from mesos_actor.protocol.ids import (
    Address,
    AgentId,
    ExecutorId,
    FrameworkId,
    OfferId,
    OperationId,
    Principal,
    Role,
    TaskId,
)
from mesos_actor.protocol.messages.base import Value
from mesos_actor.protocol.messages.bounds import Few, Id, Indexes, Many, Tasks, Text, Variables
from mesos_actor.protocol.messages.values.tasks import Task
from mesos_actor.protocol.resources.bundle import Attributes, Resources
from mesos_actor.protocol.resources.operations import ResourceOperation


class FrameworkInfo(Value, frozen=True):
    """The description with which a framework subscribes. (Mesos: FrameworkInfo)"""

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
    """The description with which an agent registers. (Mesos: SlaveInfo)"""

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
    work_dir: str = ""
    """The path of its work directory; empty if it is not known."""
    has_old_launcher: bool = False
    """Whether its launcher has outlived an upgrade, and cannot apply all that the agent knows."""

    @property
    def agent_release(self) -> releases.Release:
        """The release of the agent's `version`. A simulated host, or one that a pool has yet to start, has the
        master's.
        """
        return releases.parse_release(self.version) if self.version else releases.THIS

    @property
    def release(self) -> releases.Release:
        """The newest release whose additions all reach a task there, through this master, the agent and launcher."""
        usable = self.agent_release.previous if self.has_old_launcher else self.agent_release
        return min(usable, releases.THIS)

    @property
    def place(self) -> tuple[str, str]:
        """Its host's name and its work directory. The two stay the same when the host is installed anew."""
        return self.hostname, self.work_dir


class Condition(Value, frozen=True):
    """A current problem of an agent. (Kubernetes: NodeCondition)"""

    kind: Id[str]
    """One word, listed in docs/reference/problems.md, such as `launcher`. An agent has at most one per kind."""
    text: Text
    """A description for operators."""
    since_us: int
    """Microseconds since 1970 on the agent's clock."""
    blocks_launches: bool = False
    """True: the agent's resources are not offered while the condition lasts."""


DEFAULT_REFUSE_MS = 5_000
"""How long a declined agent is not offered again (Mesos: Filters.refuse_seconds, 5 s)."""

MAX_REFUSE_MS = 365 * 24 * 3600 * 1000
"""The longest time for which a filter holds; longer ones are cut to this (Mesos: 365 days)."""


class Demand(Value, frozen=True):
    """The number and size of tasks that a framework is waiting to launch."""

    role: Id[Role]
    """The role in which the tasks will run."""
    shape: Resources
    """The resources of one task. Ports in it are fixed ones: the task needs exactly these numbers."""
    count: int
    """The number of such tasks."""
    spread: bool = False
    """True: offer a separate agent for each task, if available. False: offer only as many agents as the tasks need.
    With `key`, each task goes to the zone and then the agent with the fewest tasks of `group`."""
    gang: bool = False
    """True: all demands of the role are one gang, which is offered resources for all its tasks at once, or nothing.
    With `spread`, each task needs a separate agent."""
    spare: int = 0
    """How many of `count` are not tasks, but ask for more agents to choose from. Nothing is preempted for them."""
    constraints: Few[Id[str]] = ()
    """What an agent must meet (docs/work/placement.md). Agents that suit no demand of the role are rarely offered."""
    exclusive: bool = False
    """True: each task needs all cpus and memory of an agent that has at least `shape`. Set `spread` too."""
    time_limit_ms: int = 0
    """The longest that a task will run; 0: no limit. With one, it may use capacity that is kept for a later start."""
    kill_grace_ms: int = 0
    """How much longer than that a task may take to stop."""
    pack: bool = False
    """True: offer the fullest agents on which a task fits and, without `spread`, only what the tasks need."""
    needs_ports: bool = False
    """With `pack`, an offer has the agent's ports only if this is set."""
    picked_ports: int = 0
    """How many of the agent's ports each task takes."""
    for_workers: Id[FrameworkId] = FrameworkId("")
    """In the gang of a batch with services: the service that is offered this part."""
    needs_lasting_host: bool = False
    """True: no ephemeral host will do, as for a task with a volume."""
    group: Id[str] = ""
    """Relations such as `rack:UNIQUE` count the framework's running tasks whose ids are `GROUP.INDEX` or
    `GROUP.INDEX.ATTEMPT`. A first `*` stands for any beginning. Empty: relations hold only among the tasks of this
    demand."""
    ignored_tasks: Many[Id[TaskId]] = ()
    """The running tasks that relations do not count, because these tasks will replace them."""
    is_replacement: bool = False
    """True: the tasks replace instances of a submitted service, and go before the queue. Ignored for other
    frameworks."""
    borrows_volumes: bool = False
    """True: the tasks borrow volumes of their role, so a cordoned or draining host with such volumes is offered too."""
    balanced: bool = False
    """True: a gang that consists of this demand gets as many zones and agents as have free capacity. Unlike with
    `spread`, its tasks share agents if there are too few."""
    absent_peers: Many[Id[AgentId]] = ()
    """For each member of `group` whose task the leader cannot see, its agent. Relations count it there."""
    key: Id[str] = ""
    """A name for this demand. If all demands of a role have one, the leader places each task, and `Offer.assigned` says
    which an offer is for. They count as launched when it is accepted, so declare again after launching fewer."""
    preferred: Few[Id[AgentId]] = ()
    """With `key`: the agents to try first, each for as many tasks as it is named."""


class Unavailability(Value, frozen=True):
    """A period of planned maintenance, in Mesos' unit."""

    start_ns: int
    """Nanoseconds since 1970."""
    duration_ns: int | None = None
    """None: indefinite."""


class Offer(Value, frozen=True):
    """A resource offer: resources of one agent, promised to one framework in one role until taken, declined, rescinded
    or timed out.
    """

    offer_id: Id[OfferId]
    """Names the offer in `accept`, `decline` and `on_rescinded`."""
    agent_id: Id[AgentId]
    """The agent that has the resources."""
    hostname: Id[str]
    """That agent's host."""
    role: Id[Role]
    """The role of the framework whose share the resources count against."""
    resources: Resources
    """What is offered. Choose a task's part with `take`."""
    attributes: Attributes = Attributes()
    """What the operator says of the host, such as its rack."""
    executor_ids: Many[Id[ExecutorId]] = ()
    """Custom executors of this framework that already run on the agent."""
    agent_address: Id[Address] = Address("")
    """Where the driver reaches the agent directly, to read files for example."""
    isolation: Id[str] = ""
    """The agent's isolation mechanism. `process` enforces no limits."""
    http_port: int = 0
    """The agent's HTTP port; 0: none."""
    unavailability: Unavailability | None = None
    """The agent's planned maintenance."""
    contended_agents: int = 0
    """How many agents are on offer only to other frameworks, and may follow soon. Set in the first offer only."""
    shared_volumes: Resources = Resources()
    """The agent's shared volumes that the role may use, even if they are in use. See `Command.mounts`."""
    max_queued: int = 0
    """How many tasks may be queued behind one task (`Task.queued`)."""
    unlisted_ports: Many[tuple[int, int]] = ()
    """For batches and services: the ranges of ports that are neither resources of the agent nor taken by its tasks."""
    is_whole_host: bool = False
    """For a framework whose demands are exclusive: the offer has all of the agent's cpus and memory."""
    max_time_limit_ms: int = 0
    """The largest `Task.max_completion_ms` that the operator and the host's end allow here; 0: any."""
    too_long_by_default: Many[tuple[int, int, int]] = ()
    """The thousandths of cpus, mem and gpus of the declared tasks whose default time limit is above that."""
    is_ephemeral: bool = False
    """Whether the host will go away, and is removed without an operator if it stays unreachable."""
    borrowable_volumes: Many[Id[str]] = ()
    """The ids of the role's volumes on the host that a task may borrow now; see `VolumeMount.borrowed`."""
    is_cordoned: bool = False
    """Whether the host takes only tasks that borrow one of those. See `Demand.borrows_volumes`."""
    release: Id[str] = str(releases.FIRST_ROLLING)
    """The newest release of mesos-actor, such as `0.6`, whose keys all work on the host."""
    assigned: Few[tuple[Id[str], int]] = ()
    """Each `Demand.key` that the offer is for, with the number of tasks."""


class Launch(Value, frozen=True):
    """An operation on offers that launches tasks. Each task is validated separately. (Mesos: Offer.Operation.Launch)"""

    tasks: Tasks[Task]
    """The tasks, in the order of their launch."""
    operation_id: Id[OperationId] = OperationId("")
    """If it is set, `on_operation` reports the outcome under this id."""
    preceded_by: ResourceOperation | None = None
    """Applied to the offers before the tasks, of which there may be none. The order within an accept matters."""
    queued_indexes: Indexes = ()
    """Closed ranges. For each index, a copy of the last task is queued behind all `tasks`, and runs when any of them or
    of the earlier copies has finished. The index replaces what follows the last dot of its id, and is in its variable
    MESOS_ACTOR_INDEX. Otherwise as `Task.queued`. (Mesos: none)"""


class Filters(Value, frozen=True):
    """The settings that control when resources left unused by an accept or decline are offered again."""

    refuse_ms: int = DEFAULT_REFUSE_MS
