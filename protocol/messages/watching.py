"""Messages between the leading master and watchers, such as gateways, that mirror the cluster's state.

A watcher sends `Watch` and the leader answers with `Changes`, which holds the cursor for the next request. The full
state comes first, in pages, then the changes. A row is the complete current state of its object, so duplicated or
merged changes are harmless. A task's intermediate states are in its history.

    watcher                      leader
    Watch()                  ──▶
                             ◀── Changes(restarted, copied=500, position=7, …)
    Watch(7, copied=500)     ──▶
                             ◀── Changes(position=7, …)                    the initial copy is complete
    Watch(7)                 ──▶                                           waits until something changes
                             ◀── Changes(position=31, …)
"""

from mesos_actor.protocol.ids import (
    Address,
    AgentId,
    ClusterId,
    ContainerId,
    ExecutorId,
    FrameworkId,
    MasterId,
    OfferId,
    OperationId,
    Role,
    TaskId,
    Term,
)
from mesos_actor.protocol.messages.access import AccessTable, HttpSecret
from mesos_actor.protocol.messages.base import Message, Value
from mesos_actor.protocol.messages.bounds import Counts, Few, Id, Many, Text, Variables
from mesos_actor.protocol.messages.hosts import Cordon, Maintenance
from mesos_actor.protocol.messages.jobs import Progress
from mesos_actor.protocol.messages.operations import ResourceState
from mesos_actor.protocol.messages.quotas import Quota
from mesos_actor.protocol.messages.values import AgentInfo, Condition, Demand, Discovery, FrameworkInfo
from mesos_actor.protocol.resources.bundle import Resources
from mesos_actor.protocol.task_state import TaskState

HIDDEN = FrameworkId("hidden")
"""The placeholder framework id, in a client's view, for all work that the client may not see."""

# -- rows: the complete current state of one object each --------------------------------------------------------------


class MasterRow(Value, frozen=True):
    """The row of the state feed that describes the leading master."""

    cluster_id: Id[ClusterId]
    master_id: Id[MasterId]
    address: Id[Address]
    elected_us: int
    """When it became the leader."""
    conditions: Few[Condition] = ()
    """Current problems of the masters."""
    maintenance: Maintenance = Maintenance()
    access: AccessTable = AccessTable()
    """The access table. A client's key gets only its own rights."""
    http_secrets: Many[HttpSecret] = ()
    """The digests of the HTTP secrets. A client's key gets none."""


class RoleRow(Value, frozen=True):
    """A row of the state feed for a role to which an operator has given a weight or a quota."""

    role: Id[Role]
    weight_milli: int
    """The role's weight in thousandths; 0: it has not been given one."""
    quota: Quota | None = None


class AgentRow(Value, frozen=True):
    """A row of the state feed that describes an agent. Its used and offered resources are in the task, executor and
    offer rows.
    """

    agent_id: Id[AgentId]
    info: AgentInfo
    state: Id[str]
    """`active`, `disconnected`, `recovering` (in the registry, but not yet re-registered with this leader),
    `unreachable` or `gone`."""
    ready: bool = True
    """False: it takes no tasks now, because of a condition, a cordon or maintenance."""
    registered_us: int = 0
    """When it first registered with this leader. 0: not yet."""
    reregistered_us: int = 0
    """When it last re-registered, if ever."""
    since_us: int = 0
    """When it became unreachable or gone."""
    conditions: Few[Condition] = ()
    """The agent's current problems. Their times are on the leader's clock."""
    cordon: Cordon | None = None
    drained: bool = False
    answers: Many[tuple[Id[FrameworkId], Id[str], int]] = ()
    """`(framework, ACCEPT or DECLINE or UNKNOWN, time_us)` for each inverse offer."""
    resource_state: ResourceState | None = None
    """None: no operation has changed `info.resources`. Its `finished` includes the pending operations."""
    revocable: Resources = Resources()

    @property
    def total(self) -> Resources:
        """Its resources with their reservations and volumes."""
        return self.info.resources if self.resource_state is None else self.resource_state.total


class FrameworkRow(Value, frozen=True):
    """A row of the state feed for a current or recently removed framework."""

    framework_id: Id[FrameworkId]
    info: FrameworkInfo
    connected: bool = False
    registered_us: int = 0
    """When it first subscribed with this leader. 0: it is known only from an earlier term."""
    reregistered_us: int = 0
    """When it last resubscribed, if ever."""
    unregistered_us: int = 0
    """When it was removed. 0: not removed."""
    deadline_us: int = 0
    """While it is not connected: when it will be removed."""
    suppressed_roles: Many[Id[Role]] = ()
    outcome: Text = ""
    """The outcome that the framework reported."""
    progress: Progress | None = None
    """The latest report of a job's scheduler."""
    first_report: tuple[int, int] = (0, 0)
    """When a batch first reported running tasks to this leader, and how many instances had ended by then."""
    demands: Few[Demand] = ()
    """The first demands that a framework other than a job has declared."""


class ExecutorRow(Value, frozen=True):
    """A row of the state feed for a custom executor that runs, or is about to. (Command tasks have none.)"""

    agent_id: Id[AgentId]
    framework_id: Id[FrameworkId]
    executor_id: Id[ExecutorId]
    role: Id[Role]
    resources: Resources
    container_id: Id[ContainerId] = ContainerId("")
    command: Text = ""
    """The start of its command line."""


class TaskRow(Value, frozen=True):
    """A row of the state feed that describes a task."""

    number: int
    """Identifies the task in this feed, because a framework may reuse the id of an ended task."""
    framework_id: Id[FrameworkId]
    task_id: Id[TaskId]
    agent_id: Id[AgentId]
    role: Id[Role]
    state: TaskState
    resources: Resources
    history: Many[tuple[int, Id[str], Id[str], Text]]
    """`(time_us, state, reason, message)`, oldest first: the launch, and at most 19 more."""
    place: Id[str] = ""
    """Empty (the task is live, or its end is unacknowledged), `unreachable` (its agent is), or `ended`."""
    executor_id: Id[ExecutorId] = ExecutorId("")
    container_id: Id[ContainerId] = ContainerId("")
    name: Text = ""
    labels: Variables = {}
    healthy: bool | None = None
    """The result of the last health check. None: no health check, or no result reported to this leader."""
    discovery: Discovery | None = None

    @property
    def launched_us(self) -> int:
        """The time of the launch."""
        time_us, _, _, _ = self.history[0]
        return time_us

    @property
    def updated_us(self) -> int:
        """The time of the newest change."""
        time_us, _, _, _ = self.history[-1]
        return time_us


class OfferRow(Value, frozen=True):
    """A row of the state feed for an offer that its framework has not answered yet."""

    offer_id: Id[OfferId]
    framework_id: Id[FrameworkId]
    agent_id: Id[AgentId]
    role: Id[Role]
    resources: Resources


class UsageRow(Value, frozen=True):
    """A row of the state feed with the total usage of an agent, for a watcher that may not see all its tasks."""

    agent_id: Id[AgentId]
    used: Resources = Resources()
    """The scalar resources of all tasks and executors."""
    task_count: int = 0


# -- messages ---------------------------------------------------------------------------------------------------------


class Watch(Message, frozen=True):
    """A watcher's long-poll request for the changes of the cluster's state since `position`. Answer: Changes, as soon
    as there are any. A watcher has one pending request at a time: a newer one replaces it, and a repeated one is
    answered at once.
    """

    operation_id: Id[OperationId]
    term: Term = Term(0)
    """The leader's term, from the last Changes. 0: request the full state."""
    position: int = 0
    """The position in the feed, from the last Changes."""
    copied: int = 0
    """The progress of the initial copy, from the last Changes."""
    as_client: bool = False
    """Request only what the sender's key may see. Without it, the cluster's key is needed."""


class Changes(Message, frozen=True):
    """The leader's reply to a watcher, with the changes of the cluster's state since the requested position. Apply the
    rows first, then the removals, in field order.
    """

    operation_id: Id[OperationId]
    term: Term
    position: int
    copied: int = 0
    """Not 0: the initial copy is incomplete, and more pages follow."""
    restarted: bool = False
    """True: discard all earlier state; a new full copy begins. The position was too old, or from another leader."""
    master: MasterRow | None = None
    roles: Many[RoleRow] = ()
    agents: Many[AgentRow] = ()
    frameworks: Many[FrameworkRow] = ()
    executors: Many[ExecutorRow] = ()
    tasks: Many[TaskRow] = ()
    offers: Many[OfferRow] = ()
    no_agents: Many[Id[AgentId]] = ()
    """Removed agents; likewise for the other `no_` lists. Removing a framework also removes its tasks."""
    no_frameworks: Many[Id[FrameworkId]] = ()
    no_executors: Many[tuple[Id[AgentId], Id[FrameworkId], Id[ExecutorId]]] = ()
    no_tasks: Many[int] = ()
    no_offers: Many[Id[OfferId]] = ()
    watcher: Id[str] = ""
    """With `master`: the principal of the watcher's key."""
    usage: Many[UsageRow] = ()
    remaining: int = 0
    """How far the leader's own position was ahead of `position`."""


class MeasureTerm(Message, frozen=True):
    """A request for the metrics that only the leader knows. Answer: TermMeasured."""

    operation_id: Id[OperationId]


class TermMeasured(Message, frozen=True):
    """A reply with the leader's counters and timings since its election."""

    operation_id: Id[OperationId]
    metrics: Many[tuple[Text, float]] = ()
    """The name of each metric (actors/metrics/series.py), and its value."""
    frameworks: Many[tuple[Id[FrameworkId], Counts]] = ()
    """The counters of each framework that are not 0 (features/gateway/metrics/traffic.py)."""
