"""Messages between an agent and the master. (Mesos: src/messages/messages.proto)"""

from typing import Annotated

from msgspec import Meta

from mesos_actor.protocol.ids import (
    AgentId,
    ClusterId,
    ContainerId,
    ExecutorId,
    FrameworkId,
    Node,
    Principal,
    Role,
    TaskId,
    Term,
    UpdateId,
)
from mesos_actor.protocol.messages.access import AccessTable, HttpSecret, PublishedKeys, SecretValue
from mesos_actor.protocol.messages.base import Message, Value
from mesos_actor.protocol.messages.bounds import All, Data, Few, Id, Indexes, Many, Text
from mesos_actor.protocol.messages.containers import FetchState
from mesos_actor.protocol.messages.history import LaunchOrigin
from mesos_actor.protocol.messages.operations import ResourceState
from mesos_actor.protocol.messages.timings import Timings
from mesos_actor.protocol.messages.values import (
    AgentInfo,
    Condition,
    ContainerSpec,
    ExecutorInfo,
    FrameworkInfo,
    Task,
    TaskReport,
)
from mesos_actor.protocol.releases import FIRST_ROLLING
from mesos_actor.protocol.resources.bundle import Resources

# -- agent to master ------------------------------------------------------------------------------------------------


class ExecutorReport(Value, frozen=True):
    """An agent's description of one of its custom executors."""

    framework_id: Id[FrameworkId]
    executor: ExecutorInfo
    role: Id[Role]
    container_id: Id[ContainerId] = ContainerId("")


class RegisterAgent(Message, frozen=True):
    """An agent's request to register with the leader or, with an id, to re-register with everything that it runs."""

    info: AgentInfo
    registration: Id[str]
    """A random, persistent id of the agent's work directory, used to recognise retries and refuse conflicts."""
    agent_id: Id[AgentId] = AgentId("")
    cluster_id: Id[ClusterId] = ClusterId("")
    """The cluster this agent belongs to since its first registration; another cluster's master refuses it."""
    tasks: All[TaskReport] = ()
    executors: All[ExecutorReport] = ()
    frameworks: All[tuple[Id[FrameworkId], FrameworkInfo]] = ()
    attempt: int = 0
    """A new random number for each attempt, echoed in the reply. A counter would repeat itself after a restart."""
    term: Term = Term(0)
    """The leader's term, as far as the agent knows. A leader of another term refuses the message: if long delayed, it
    may describe the agent as it was before a registration in an intermediate term."""
    conditions: Few[Condition] = ()
    """The agent's current problems."""
    ended_tasks: int = 0
    """The number of ended tasks that still have a sandbox and that the agent can report: see RecallTasks."""
    time_us: int = 0
    """The send time, on the same clock as the histories in `tasks`. 0: unknown."""
    reports: int = -1
    """The `number` of the last unsolicited RecalledTasks. -1: unknown, for example after the agent's restart."""
    resource_state: ResourceState | None = None
    """None: no operation has changed `info.resources`."""
    keys_digest: Id[str] = ""
    """The digest of the last UpdateKeys, as in Pong."""
    image_types: Few[Id[str]] = ()
    """The types of containers for which it answers LookUpImage."""
    saves_results: bool = False
    """Whether it answers Vacate."""
    has_unsaved_results: bool = False
    """Whether the agent has the only copy of declared output files."""
    key_id: Id[str] = ""
    """The agent's key, if that came from an invitation. The leader fills it in."""
    has_checkpoints: bool = False
    """Whether a CheckpointReport with parts follows."""


class RegistrationPart(Message, frozen=True):
    """A part of an encoded RegisterAgent that exceeds the size of a message. The leader answers the last part as it
    answers RegisterAgent, and each other one with RegistrationPartReceived."""

    attempt: int
    """The random number of the registration attempt, as in RegisterAgent."""
    offset_bytes: int
    data: Data
    is_last: bool = False


class RecalledTasks(Message, frozen=True):
    """An agent's report to the leader of the tasks that have ended there, newest first. Answer to RecallTasks; also
    sent unsolicited.
    """

    agent_id: Id[AgentId]
    tasks: Many[TaskReport]
    before: int = 0
    """The cursor for the next RecallTasks; 0: there are no more tasks."""
    time_us: int = 0
    """The send time, on the same clock as the tasks' histories."""
    unasked: bool = False
    """The tasks' framework was removed before it could be notified."""
    number: int = 0
    """With `unasked`: the sequence number of this report since the agent registered, from 1."""


MAX_SLOW_STARTS = 100
"""The most causes of slow starts that one agent reports."""


class SlowStart(Value, frozen=True):
    """Tasks of one framework whose starts hang or wait on an agent for the same cause."""

    framework_id: Id[FrameworkId]
    task_ids: Few[Id[TaskId]]
    text: Text
    """What they wait for. It names a path, so it is shown only to those who see the framework."""
    since_us: int
    """Microseconds since 1970 on the agent's clock."""
    fetch: FetchState = FetchState.NONE


class Pong(Message, frozen=True):
    """An agent's heartbeat to the leader, with its current status. Answer to a Ping; also sent unsolicited when
    `conditions` change.
    """

    agent_id: Id[AgentId]
    frameworks: All[Id[FrameworkId]] = ()
    """Frameworks with tasks or executors on the agent, so that the master can repeat a lost ShutdownFramework."""
    conditions: Few[Condition] = ()
    """The agent's current problems."""
    reports: int = 0
    """The `number` of the last unsolicited RecalledTasks, so that the master can detect a lost one."""
    access_digest: Id[str] = ""
    """Identifies the access table that the agent enforces; empty: none."""
    revocable: Resources = Resources()
    """What the agent can lend, including what revocable tasks hold. A Pong is also sent when this changes."""
    volumes: All[tuple[Id[str], Id[str], int]] = ()
    """The role, id and used bytes (or UNMEASURED) of its persistent volumes, if it enforces their sizes. A Pong is also
    sent when a volume's writer has ended, and when the volume has then been measured."""
    keys_digest: Id[str] = ""
    """The digest of the last UpdateKeys; empty: this agent takes none."""
    leaving: All[Id[FrameworkId]] = ()
    """Removed frameworks whose tasks are still stopping. A Pong is also sent when the last of one has stopped."""
    has_unsaved_results: bool = False
    """Whether it has the only copy of declared output files. A Pong is also sent when this changes."""
    slow_starts: Few[SlowStart] = ()
    """The starts that hang. A Pong is also sent when they change."""
    idle_tasks: Few[tuple[Id[FrameworkId], Id[TaskId]]] = ()
    """The tasks that have been warned of their idle limit. A Pong is also sent after a warning."""
    syncs: Timings | None = None
    """How long its last writes took; None while it does not measure."""
    lateness: Timings | None = None
    """How late its last timers were."""
    homes: Few[Id[str]] | None = None
    """The provided homes that hold files of their users' own; None: the agent has not looked yet."""
    unsaved_jobs: Few[Id[FrameworkId]] = ()
    """Some of the jobs whose results only this agent has."""


class Vacated(Message, frozen=True):
    """A drained agent's reply to the leader that it is empty, and has saved all results that it can."""

    emptied_us: int
    """When the leader found the agent empty, echoed from the Vacate."""
    problem: Text = ""
    """Whose output files are not saved, and why."""
    homes: Few[Id[str]] = ()
    """As in Pong, from a look at the empty host."""


class KillTaken(Message, frozen=True):
    """An agent's acknowledgement of a KillTask with `killed_by`. The agent completes the kill even if the leader
    changes.
    """

    framework_id: Id[FrameworkId]
    task_id: Id[TaskId]


# -- master to agent ------------------------------------------------------------------------------------------------


class Registered(Message, frozen=True):
    """The leader's reply that an agent is registered under this id. After `ping_timeout_ms` without a Ping, the agent
    looks for the leader again.
    """

    agent_id: Id[AgentId]
    cluster_id: Id[ClusterId]
    term: Term
    ping_timeout_ms: int
    missing_tasks: All[tuple[Id[FrameworkId], Id[TaskId]]] = ()
    """Tasks that the master expects but the agent did not list. The agent sends a reliable DROPPED if it lacks one."""
    attempt: int = 0
    """The `attempt` of the RegisterAgent being answered, on which the master's view of the agent is based."""
    launched: All[tuple[Id[FrameworkId], Id[TaskId]]] = ()
    """The missing tasks with no update since their launch was sent. The agent launches those that it has held back."""
    access: AccessTable = AccessTable()
    """The access table, if it is enforced."""
    keeps_history: bool = False
    """Whether the agent should record its tasks for the history; see ReportHistory."""
    task_number: int = 0
    """The highest number that the leader has given a task so far, as in RunTasks."""
    admitted_us: int = 0
    """When the agent has joined, or last returned after being unreachable. Every leader names the same time."""
    cluster_release: Id[str] = str(FIRST_ROLLING)
    """The cluster's release, as in ClusterRecord. The agent stores nothing that this release cannot read."""


class RegistrationPartReceived(Message, frozen=True):
    """The leader's acknowledgement of a part of an agent's registration, which asks for the next RegistrationPart."""

    attempt: int
    size_bytes: int
    """How much of the registration the leader has."""


class Vacate(Message, frozen=True):
    """The leader's request to a draining agent to warn its tasks in time and save their results. It is repeated during
    the drain. Answer, once the agent is empty: Vacated.
    """

    term: Term
    left_ms: int
    """The time until the drain's deadline."""
    emptied_us: int = 0
    """When the leader found the agent empty; 0: it is not."""
    since_us: int = 0
    """When the drain was requested or planned for, which tells one drain from the next."""


class UpdateAccess(Message, frozen=True):
    """A message from the leader that gives an agent the changed access table."""

    term: Term
    table: AccessTable


class UpdateKeys(Message, frozen=True):
    """A message that gives an agent all users' public keys with their principals, and the cluster's own. The agent
    passes it to its port `keys`.
    """

    term: Term
    digest: Id[str]
    clients: Many[tuple[Id[str], Id[Principal]]] = ()
    published: PublishedKeys = PublishedKeys()
    http_secrets: Many[HttpSecret] = ()


class NoteRelease(Message, frozen=True):
    """A message from an agent to its port `release`, with the `cluster_release` that the leader has named."""

    release: Id[str]


class Ping(Message, frozen=True):
    """The leader's heartbeat, which checks that an agent is alive. If `connected` is False, the agent must register
    again.
    """

    term: Term
    connected: bool = True
    recovery_ms: int = 0
    """The estimated time that a new leader needs to register all agents; 0 in a small cluster. Agents spread their
    registrations over this time, and wait longer for the reply."""
    followers: Many[Id[Node]] = ()
    """The other masters that answer. The agent keeps a link to each, over which the next leader can call it."""
    is_in_doubt: bool = False
    """The leader misses the agent's last answer, or does not count it. Such a ping does not renew the agent's lease."""
    cluster_release: Id[str] = str(FIRST_ROLLING)
    """The cluster's release, as in ClusterRecord. An agent keeps the highest that it has received."""
    asks_speed: bool = False
    """Some host seems slow, so every agent is to time a write, for comparison."""


class RunTasks(Message, frozen=True):
    """The leader's request to an agent to launch tasks of one framework. Acted on only if `term` is not older than one
    seen before, because the newer leader may have given the same resources to other tasks.
    """

    term: Term
    framework_id: Id[FrameworkId]
    framework: FrameworkInfo
    role: Id[Role]
    tasks: Many[Task]
    resource_version: Id[str] = ""
    """The version of the agent's resources that the tasks were validated against. With another, they are dropped."""
    origin: LaunchOrigin | None = None
    """The leader's facts about the launch; set if the leader keeps a history."""
    secrets: Many[SecretValue] = ()
    """The secrets that the tasks name."""
    task_number: int = 0
    """The leader numbers its tasks in order, and has given none a higher number yet: see `Update.task_number`."""
    queued_indexes: Indexes = ()
    """The ranges of an array's indexes, each of which stands for a queued task, as in Launch."""


class ReconcileTasks(Message, frozen=True):
    """The leader's query to an agent about unconfirmed tasks and executors. The agent reports an unknown task with a
    reliable DROPPED and an unknown executor with ExecutorLost. Known ones need no answer: their updates are retried
    until acknowledged.
    """

    term: Term
    tasks: Many[tuple[Id[FrameworkId], Id[TaskId]]] = ()
    executors: All[tuple[Id[FrameworkId], Id[ExecutorId]]] = ()
    task_number: int = 0
    """The highest number that the leader has given a task so far, as in RunTasks."""


class RecallTasks(Message, frozen=True):
    """A new leader's request for an agent's ended tasks, so that it can answer frameworks and operators about them."""

    term: Term
    before: int = 0
    """The `before` of the last RecalledTasks; 0: begin with the newest task."""


class KillTask(Message, frozen=True):
    """The leader's request to an agent to kill a task. `grace_ms` < 0: use the task's own grace period."""

    term: Term
    framework_id: Id[FrameworkId]
    task_id: Id[TaskId]
    grace_ms: int = -1
    killed_by: Id[Principal] = Principal("")
    """The principal that requested the kill, unless the framework did. The agent records it with the task's end."""
    is_duplicate: bool = False
    """The task's id is in use on another agent, so the master counts no resources for this task. If its executor does
    not end it soon, the agent kills the executor."""
    within_ms: int = 0
    """The operator's bound on the task's warning and grace period together; 0: none."""
    warning_ms: int = 0
    """With WARN_FIRST: the most time that the gang's evicted rank can have for acting on its warning."""


class AcknowledgeUpdate(Message, frozen=True):
    """A message from the leader to an agent that the framework has acknowledged a status update."""

    framework_id: Id[FrameworkId]
    task_id: Id[TaskId]
    update_id: Id[UpdateId]


class LookUpImage(Message, frozen=True):
    """The leader's request to an agent to look up an image's digest in its registry, as a launch of `principal` in
    `role` would. Answer: ImageLookedUp.
    """

    term: Term
    lookup_id: Id[str]
    principal: Id[Principal]
    role: Id[Role]
    container: ContainerSpec
    secrets: Few[SecretValue] = ()
    pulls: bool = False
    """Whether to pull the image onto the host instead, as in FindDigest. The request is then repeated until it has an
    answer.
    """
    user: Id[str] = ""
    known_digest: Id[str] = ""
    """The digest that the job has now, as in ResolveImage."""


class ShutdownFramework(Message, frozen=True):
    """The leader's request to an agent to terminate the tasks and executors of a removed framework."""

    term: Term
    framework_id: Id[FrameworkId]


class ShutdownExecutor(Message, frozen=True):
    """The leader's request to an agent to terminate one executor of a framework; see StopExecutor."""

    term: Term
    framework_id: Id[FrameworkId]
    executor_id: Id[ExecutorId]
    preempt: bool = False
    """Kill it at once, and report its tasks as preempted: their grace period is over."""


class ShutdownAgent(Message, frozen=True):
    """The leader's message that rejects an agent (marked gone, wrong cluster, duplicate work directory). The agent logs
    `text` and exits.
    """

    text: Text
    end_tasks: bool = False
    """The agent's tasks were reported as gone, so it must kill them before it exits."""


class OpenTunnel(Message, frozen=True):
    """A request to an agent to open a reverse tunnel for a peer that cannot reach its host, and waits at the sender's
    port. The agent connects there, shows `token`, and joins the connection to `port` of its own host; see
    transport/routing/tunnels.py. No answer.
    """

    token: Annotated[str, Meta(max_length=32)]
    port: int


class AskEndpoints(Message, frozen=True):
    """An agent's query for a service's endpoints, as the owner of a framework with a task on this agent may see them.
    Answer: ServiceEndpoints.
    """

    framework_id: Id[FrameworkId]
    service: Id[str]


class ServiceEndpoints(Message, frozen=True):
    """The leader's reply to an agent with the endpoints of a service. It answers AskEndpoints."""

    framework_id: Id[FrameworkId]
    service: Id[str]
    rows: Data
    """The rows of the query `endpoints`, as a JSON list."""
    term: Term
    round: int
    """The round of the leader's latest AskKnownPorts when it made the rows."""


class AskKnownPorts(Message, frozen=True):
    """The leader's query to an agent: which of a service's ports a task there still knows. From now on, the agent
    ignores the ServiceEndpoints of earlier rounds. Answer: KnownPorts.
    """

    term: Term
    round: int
    owner: Text
    addresses: Many[Text]
    """The ports in question, each as `HOST:PORT`. This and the service are written as in GivenPortsRecord."""


class KnownPorts(Message, frozen=True):
    """An agent's reply with those ports of a service that its tasks still know. Its fields are those of
    AskKnownPorts.
    """

    term: Term
    round: int
    owner: Text
    addresses: Many[Text]
