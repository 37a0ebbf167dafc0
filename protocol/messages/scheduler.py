"""Messages between a framework and the master. (Mesos: scheduler.proto; docs/scheduler-http-api.md)"""

from mesos_actor.protocol.ids import (
    Address,
    AgentId,
    ClusterId,
    ContainerId,
    ExecutorId,
    FrameworkId,
    OfferId,
    OperationId,
    Role,
    TaskId,
    Term,
    UpdateId,
)
from mesos_actor.protocol.messages.base import Message, Value
from mesos_actor.protocol.messages.bounds import Data, Few, Id, Indexes, Many, Text
from mesos_actor.protocol.messages.questions import ASK_ELSEWHERE as ASK_ELSEWHERE
from mesos_actor.protocol.messages.questions import OTHER_TERM as OTHER_TERM
from mesos_actor.protocol.messages.questions import OperationResult as OperationResult
from mesos_actor.protocol.messages.questions import Refused as Refused
from mesos_actor.protocol.messages.values import (
    ArrayName,
    Demand,
    Filters,
    FrameworkInfo,
    InstanceEnd,
    Launch,
    NamedPort,
    Offer,
    Status,
)
from mesos_actor.protocol.resources.bundle import Resources

EXPIRED = "Framework has been removed: it was disconnected for longer than its failover timeout"
"""The text of the refusal `removed` for a Subscribe that comes too late."""

# -- framework to master --------------------------------------------------------------------------------------------

IDENTITIES_LABEL = "mesos-actor/stable-identities"
"""The label of a service that declares `Identities`, the stable addresses of its instances. A new leader awaits them
before it says where the instances are.
"""
PERMIT_US = 15_000_000
"""The time for which a task whose stop was permitted counts as stopped, even if no kill follows."""


class Subscribe(Message, frozen=True):
    """A framework's request to subscribe to the master or, with an id, to resubscribe. The newest connection wins,
    because the master may not have noticed yet that the previous process is dead.
    """

    info: FrameworkInfo
    framework_id: Id[FrameworkId] = FrameworkId("")
    suppressed_roles: Few[Id[Role]] = ()
    operation_id: Id[OperationId] = OperationId("")
    """Chosen once per new framework and repeated on a retry, so that a lost answer does not make two frameworks."""
    incarnation: int = 0
    """Increases with each process of a framework, so a late message from a dead process cannot evict its successor."""
    attempt: int = 0
    """Increases with each connection of a process. Retries reuse it, so they do not reset an accepted subscription."""
    force: bool = False
    """Replace the current subscription even if its incarnation is higher."""
    driver: Id[str] = ""
    """The pid of the native driver for which a gateway subscribes."""
    yields: bool = False
    """Refuse this subscription if the framework is connected, unless by the same `driver`. (Mesos: `force` false)"""
    addition: Id[str] = ""
    """A key of the job that is new in the sender's release, as in SubmitJob."""
    release: Id[str] = ""
    """With an `addition`, the sender's release."""


class Accept(Message, frozen=True):
    """A framework's request to use offers, all of one agent and role, for operations in order, and to decline the rest
    with `filters`.
    """

    framework_id: Id[FrameworkId]
    offer_ids: Few[Id[OfferId]]
    operations: Few[Launch] = ()
    filters: Filters = Filters()


class AcceptGang(Message, frozen=True):
    """A framework's request to launch a gang atomically, with one accept for each agent. If one fails, every task gets
    DROPPED or ERROR.
    """

    framework_id: Id[FrameworkId]
    accepts: Few[Accept]


class Decline(Message, frozen=True):
    """A framework's message that declines offers. Ids that are no longer valid are ignored, since a Rescind may be on
    its way.
    """

    framework_id: Id[FrameworkId]
    offer_ids: Many[Id[OfferId]]
    filters: Filters = Filters()
    text: Text = ""
    """The reason, shown by the `why` query. The master keeps the first 200 characters of the newest one."""
    task_sizes: Few[Resources] = ()
    """What the tasks of a framework without a declared demand need. The leader gathers such capacity."""
    is_host_excluded: bool = False
    """True: no offer of these hosts would do, however large."""


class Revive(Message, frozen=True):
    """A framework's request to clear its filters and resume offers for these roles; empty: all its roles."""

    framework_id: Id[FrameworkId]
    roles: Few[Id[Role]] = ()
    operation_id: Id[OperationId] = OperationId("")
    """If set, the master confirms with an OperationResult. The framework retries until then."""


class Suppress(Message, frozen=True):
    """A framework's request to stop offers for these roles until a Revive; empty: all the framework's roles."""

    framework_id: Id[FrameworkId]
    roles: Few[Id[Role]] = ()
    operation_id: Id[OperationId] = OperationId("")


class Identity(Value, frozen=True):
    """The stable address of a service's instance with a volume, whether the instance runs or not. (Kubernetes:
    StatefulSet)
    """

    index: int
    agent_id: Id[AgentId]
    host: Id[str] = ""
    """The agent's address at the instance's last launch. It is used once the leader has forgotten that agent."""
    ports: Few[NamedPort] = ()
    """Those of the instance's last task."""
    picked: Few[NamedPort] = ()
    """The ports that the cluster has chosen for the instance, including those that only a rollback would need."""
    is_settled: bool = False
    """Whether a task has run at this address. Until then, a port that is taken is replaced by another."""

    def port_numbers(self) -> set[int]:
        """Return all ports that no other task may have."""
        return {port.number for port in (*self.ports, *self.picked)}


class Identities(Value, frozen=True):
    """The stable addresses of all instances of one service."""

    members: Few[Identity] = ()
    scaled_away: Few[Identity] = ()
    """These are not listed, but their ports are kept."""
    is_complete: bool = True
    """False while a new service has not placed all its instances."""


class InstanceCapacity(Value, frozen=True):
    """The capacity that an instance of a submitted service has had on a host. It stays allocated while the instance is
    down."""

    agent_id: Id[AgentId]
    """The agent of that host."""
    resources: Resources
    """The instance's scalars and ports, without roles."""
    is_due: bool = False
    """Whether the instance may start now. Otherwise it is in its back-off, and its capacity is not offered."""
    ended_task: Id[TaskId] = TaskId("")
    """The task whose capacity it was. The master has kept that capacity by itself since the task's end."""


class RequestDemand(Message, frozen=True):
    """A framework's message that replaces its declared demand, so that the master can limit its waiting time. Empty: no
    demand.
    """

    framework_id: Id[FrameworkId]
    demands: Few[Demand] = ()
    operation_id: Id[OperationId] = OperationId("")
    kept_rooms: Many[InstanceCapacity] = ()
    """Replaces the capacity that is kept for the instances of a submitted service. Ignored for other frameworks."""
    identities: Identities | None = None
    """Those of a submitted service with volumes. Ignored for other frameworks."""


class VoluntaryStop(Value, frozen=True):
    """A ready task that an update, a restart or a drain would stop."""

    task_id: Id[TaskId]
    minimum: int
    """The ready instances that must remain."""
    restarts_in_place: bool = False
    """Whether the instance's next task can run only on the same host."""


class RequestStops(Message, frozen=True):
    """A scheduler's request for permission to kill some of its tasks now. (Kubernetes: the Eviction API)

    The `data` of the OperationResult lists the ids of those tasks as JSON, and its `text` says why another must wait.
    """

    operation_id: Id[OperationId]
    framework_id: Id[FrameworkId]
    stops: Many[VoluntaryStop]


class EditTemplates(Message, frozen=True):
    """A service's request to replace the template texts of a running task. Answer: OperationResult, at once.

    It is `ok` once the files are written. Repeat the request unless the reason is `failed`.
    """

    operation_id: Id[OperationId]
    framework_id: Id[FrameworkId]
    task_id: Id[TaskId]
    texts: Few[tuple[Id[str], Text]]
    """Each with the path of its template."""
    sent_us: int
    """Lets the agent ignore a request that a later one has overtaken."""


class EditTaskTemplates(Message, frozen=True):
    """The leader's request to a task's agent to replace the task's template texts. Answer: TemplatesEdited."""

    term: Term
    request: EditTemplates


class TemplatesEdited(Message, frozen=True):
    """An agent's reply with the state of a request to replace a task's templates (EditTemplates)."""

    operation_id: Id[OperationId]
    framework_id: Id[FrameworkId]
    task_id: Id[TaskId]
    reason: Id[str] = ""
    """`pending` or `failed`; empty once the files are written."""
    text: Text = ""


def shortage_text(task_id: str, left: int, minimum: int) -> str:
    """Return why a task must not stop if only `left` instances would be ready then, and how to stop it anyway."""
    return (
        f"stopping {task_id} would leave {left} ready, and the minimum is {minimum}; to go on anyway, apply the "
        f"service with min_instances = {left}"
    )


WARN_FIRST = -2
"""The special `grace_ms` that means: warn the task first, and then use its own grace period. For the other ranks of a
gang that is evicted.
"""


class Kill(Message, frozen=True):
    """A framework's request to kill a task. A repeat can only shorten the grace period. `grace_ms` < 0: use the task's
    own.
    """

    framework_id: Id[FrameworkId]
    task_id: Id[TaskId]
    agent_id: Id[AgentId] = AgentId("")
    grace_ms: int = -1
    operation_id: Id[OperationId] = OperationId("")


class SetTimeLimits(Message, frozen=True):
    """A framework's request to change the time limits (`Task.max_completion_ms`) of tasks. The master passes it on to
    their agents. There is no answer, so the framework repeats it.
    """

    framework_id: Id[FrameworkId]
    limits_ms: Many[tuple[Id[TaskId], int]]


class Acknowledge(Message, frozen=True):
    """A framework's acknowledgement that it has safely recorded a status update, so that the next may be sent."""

    framework_id: Id[FrameworkId]
    agent_id: Id[AgentId]
    task_id: Id[TaskId]
    update_id: Id[UpdateId]


class AcknowledgeArray(Message, frozen=True):
    """A framework's acknowledgement of the finished instances in an ArrayFinished; also sent from master to agent."""

    framework_id: Id[FrameworkId]
    agent_id: Id[AgentId]
    array: ArrayName
    indexes: Indexes


class Reconcile(Message, frozen=True):
    """A framework's query for the state of tasks, given as (task, agent or empty). An empty list: all the framework's
    live tasks.
    """

    framework_id: Id[FrameworkId]
    tasks: Many[tuple[Id[TaskId], Id[AgentId]]] = ()


class Heartbeat(Message, frozen=True):
    """A message by which a framework checks its subscription after a long silence. The leader that serves it echoes the
    message; any other master refuses it. (In Mesos, the master sends HEARTBEAT events to frameworks every 15 s.)
    """

    framework_id: Id[FrameworkId]


class ToExecutor(Message, frozen=True):
    """A framework's message with opaque bytes for a custom executor, delivered at most once. Also travels from master
    to agent and agent to executor.
    """

    framework_id: Id[FrameworkId]
    agent_id: Id[AgentId]
    executor_id: Id[ExecutorId]
    data: Data


class StopExecutor(Message, frozen=True):
    """A framework's request to shut down an executor with its tasks, delivered at most once. A command task's executor
    has the task's id, and a group's is `Task.group_executor`. (Mesos: SHUTDOWN)
    """

    framework_id: Id[FrameworkId]
    agent_id: Id[AgentId]
    executor_id: Id[ExecutorId]


class Teardown(Message, frozen=True):
    """A request to kill a framework's tasks and remove it. Sent by the framework itself or an operator."""

    framework_id: Id[FrameworkId]
    operation_id: Id[OperationId] = OperationId("")
    outcome: Text = ""
    """The result, for later queries: `finished`, or `failed: <why>`. At most 1 KiB is stored."""


class Unsubscribe(Message, frozen=True):
    """A framework's notice that it is disconnecting, so that its failover timeout starts before the link closes."""

    framework_id: Id[FrameworkId]


class InstructionDone(Message, frozen=True):
    """A framework's answer to an Instruction. The master forwards `result` to `reply_to` as an OperationResult."""

    framework_id: Id[FrameworkId]
    reply_to: Id[Address]
    operation_id: Id[OperationId]
    ok: bool
    reason: Text = ""
    text: Text = ""
    data: Data = b""


# -- master to framework --------------------------------------------------------------------------------------------


class Subscribed(Message, frozen=True):
    """The master's reply that a framework is subscribed; offers follow."""

    framework_id: Id[FrameworkId]
    cluster_id: Id[ClusterId]
    term: Term
    operation_id: Id[OperationId] = OperationId("")
    attempt: int = 0
    """The `attempt` of the Subscribe being answered."""
    heartbeat_ms: int = 15_000
    """The master's setting `framework_heartbeat_ms`."""
    default_role: Id[Role] = Role("*")
    """The role that the framework has in place of `*`, if it named no other."""


class Offers(Message, frozen=True):
    """The master's message to a framework with new resource offers, each for one agent and one of its roles."""

    offers: Many[Offer]


class Rescind(Message, frozen=True):
    """The master's message that withdraws offers from a framework. `reason` is one of `agent-lost`, `agent-not-ready`
    (a condition of the agent blocks launches), `timed-out`, `disconnected`, `quota`, `failover`, `maintenance`,
    `operation` (the agent's reservations or volumes have changed).
    """

    offer_ids: Many[Id[OfferId]]
    reason: Text = ""


class Update(Message, frozen=True):
    """A task's status update; also sent from agent to master. Must be acknowledged if `status.update_id` is set."""

    framework_id: Id[FrameworkId]
    status: Status
    latest_state: Id[str] = ""
    """Agent to master only: the task's newest state, so that resources are released even if `status` is older."""
    agent_address: Id[Address] = Address("")
    """Master to framework only: the current address of the task's agent, which can change when the agent restarts."""
    latest_healthy: bool | None = None
    """From an agent: the task's current health, which may be newer than `status`."""
    task_number: int = 0
    """From an agent: the highest `task_number` that it has received from this leader; 0: none. An update is not about a
    task with a higher number, but about an earlier one with the same id."""


class ArrayFinished(Message, frozen=True):
    """A batched status update, which stands for one reliable FINISHED update for each of these instances; also sent
    from agent to master. It is sent once: what is not acknowledged is repeated as Updates.
    """

    framework_id: Id[FrameworkId]
    agent_id: Id[AgentId]
    array: ArrayName
    indexes: Indexes
    ends: Few[InstanceEnd]
    """One for each index, in ascending order."""
    agent_address: Id[Address] = Address("")
    """The current address of the tasks' agent. This field and the next are as in Update."""
    task_number: int = 0


class FromExecutor(Message, frozen=True):
    """A message with opaque bytes from a custom executor, delivered at most once. Travels executor to agent to master
    to framework.
    """

    framework_id: Id[FrameworkId]
    agent_id: Id[AgentId]
    executor_id: Id[ExecutorId]
    data: Data


class TasksFetching(Message, frozen=True):
    """A notification to a framework that tasks wait for their image, a download or their workdir. Repeated for as long
    as they do.
    """

    task_ids: Few[Id[TaskId]]
    text: Text
    """The progress, for people."""
    is_advancing: bool


class AgentLost(Message, frozen=True):
    """A notification to a framework that an agent is unreachable or gone. Updates for its tasks arrive before or after
    this message.
    """

    agent_id: Id[AgentId]


class ExecutorLost(Message, frozen=True):
    """A notification to a framework that one of its custom executors has terminated, or the last task of a
    `Task.group_executor`.
    """

    agent_id: Id[AgentId]
    executor_id: Id[ExecutorId]
    exit_status: int | None = None
    signal: int | None = None
    framework_id: Id[FrameworkId] = FrameworkId("")
    container_id: Id[ContainerId] = ContainerId("")


class Instruction(Message, frozen=True):
    """A framework-specific request from an operator. Answer: InstructionDone."""

    operation_id: Id[OperationId]
    """Names the request in its answer."""
    reply_to: Id[Address]
    """The client that waits for the answer."""
    data: Data
    """The request, in a format of the framework's choice."""
    cluster_release: Text = ""
    """The release of the last finished upgrade, whose additions the framework may store."""


class Posted(Message, frozen=True):
    """A wake-up message that says that values wait in the `post` queue of a framework or executor. Never leaves its
    process.
    """
