"""Value types used inside messages: offers, tasks, agents, frameworks.

Names and meanings follow Mesos' include/mesos/v1/mesos.proto unless noted. A name ends with its unit.
"""

from __future__ import annotations

import msgspec

from ..ids import (
    Address,
    AgentId,
    ContainerId,
    ExecutorId,
    FrameworkId,
    OfferId,
    OperationId,
    Principal,
    Role,
    TaskId,
    UpdateId,
)
from ..ownership import PREEMPTION
from ..resources.bundle import Attributes, Resources
from ..resources.operations import ResourceOperation
from ..task_state import Reason, Source, TaskState
from .base import Value
from .bounds import Few, Id, Many, Tasks, Text, Variables
from .check_values import PURPOSES, Check, CheckStatus
from .command_values import Command as Command
from .command_values import GroupVolume as GroupVolume
from .command_values import OutputLimit as OutputLimit
from .command_values import RLimit as RLimit
from .command_values import Uri as Uri
from .container_values import ContainerSpec as ContainerSpec
from .container_values import PortMapping as PortMapping
from .container_values import SecretUse as SecretUse
from .container_values import Volume as Volume
from .container_values import VolumeMount as VolumeMount
from .discovery import Discovery

DEFAULT_KILL_GRACE_MS = 3_000
"""Time from TERM to KILL for a command task, unless the task or the kill sets it (Mesos: built-in executors, 3 s)."""

DEFAULT_REFUSE_MS = 5_000
"""How long a declined agent is not offered again (Mesos: Filters.refuse_seconds, 5 s)."""

MAX_REFUSE_MS = 365 * 24 * 3600 * 1000
"""Longer filters are cut to this (Mesos: 365 days)."""


UNLIMITED = -1
"""Explicitly no limit, where omitting the limit would mean the request or a default. (Mesos: infinity)"""


class HugePages(Value, frozen=True):
    """A limit on memory in huge pages of one size."""

    page_bytes: int
    """A power of two. The available sizes depend on the agent's host."""
    limit_bytes: int
    """A whole number of pages; 0: none."""


class TaskLimits(Value, frozen=True):
    """Upper limits of a task or executor. Its requested resources, in contrast, are its share under contention. Each
    field describes what None means. (Mesos: TaskInfo.limits, which has cpus and mem)

    An agent that cannot enforce a limit refuses the launch.
    """

    cpus_milli: int | None = None
    """None: may use all idle CPU time."""
    mem_bytes: int | None = None
    """The container is killed above this limit. None: equal to the request. UNLIMITED: no limit."""
    pids: int | None = None
    """Processes and threads. None: the agent's `container_pids_limit`. UNLIMITED: none."""
    cpus_burst_us: int | None = None
    """CPU time that may be saved while idle and used in a burst above `cpus_milli`; at most the quota for 100 ms."""
    mem_high_bytes: int | None = None
    """Above this usage the kernel throttles the container and reclaims its memory."""
    io_weight: int | None = None
    """The share of a busy disk, 1 to 10000; default 100."""
    io_read_bytes: int | None = None
    """This field and the next three are rates per second on the sandbox's disk; I/O above them is throttled. None: no
    limit. A limit applies to the whole disk, not to one partition. Reads from the page cache do not count."""
    io_write_bytes: int | None = None
    io_reads: int | None = None
    """Read operations per second."""
    io_writes: int | None = None
    mem_swap_bytes: int | None = None
    """Swap allowed in addition to `mem_bytes`. None: no swap. UNLIMITED: all available swap."""
    hugetlb: Many[HugePages] = ()
    """At most one per page size. Other page sizes are not limited."""
    pinned_cpus: int = 0
    """The number of exclusive processors, chosen by the agent; at most the requested `cpus`. The container runs only on
    them, and no other container of that agent does. If too few are free, the launch fails with NO_FREE_PROCESSORS."""


NO_LIMITS = TaskLimits()


class ExecutorInfo(Value, frozen=True):
    """A custom executor: a program that speaks the executor protocol and runs many tasks."""

    executor_id: Id[ExecutorId]
    command: Command
    resources: Resources = Resources()
    shutdown_grace_ms: int = 5_000
    data: bytes = b""
    """Opaque to us; given to the executor when it registers."""
    limits: TaskLimits = NO_LIMITS
    """The executor's own limits. Its container gets the sum of these and its tasks' limits."""
    name: str = ""
    source: str = ""
    labels: Variables = {}
    """Like `name` and `source`, only passed on to the executor."""


class Task(Value, frozen=True):
    """One task to launch. Exactly one of `command` and `executor` is set. (Mesos: TaskInfo)"""

    task_id: Id[TaskId]
    resources: Resources
    command: Command | None = None
    executor: ExecutorInfo | None = None
    name: str = ""
    data: bytes = b""
    """Opaque to us; given to the executor with the task."""
    kill_grace_ms: int = DEFAULT_KILL_GRACE_MS
    max_completion_ms: int = 0
    """Killed with FAILED / MAX_COMPLETION_TIME_REACHED after this long; 0: never."""
    labels: Variables = {}
    limits: TaskLimits = NO_LIMITS
    group: Id[str] = ""
    """The name of its task group, which is one whole Launch of command tasks; empty: none. A group is launched whole or
    not at all. When a task of it ends in another state than FINISHED, the agent kills the others."""
    group_executor: Id[ExecutorId] = ExecutorId("")
    """The id of Mesos' default executor, which several groups may share. It has no process. The framework gets
    ExecutorLost when it has acknowledged the end of the last task with this id on an agent."""
    discovery: Discovery | None = None
    shutdown_delay_ms: int = 0
    """For a command task: the time between the KILLING update and the first signal, in which proxies stop using the
    task. A kill that asks for a grace period of 0 does not wait."""
    health_check: Check | None = None
    """Sets `Status.healthy`, and kills the task after repeated failures. A custom executor runs its tasks' checks."""
    readiness_check: Check | None = None
    """Sets `Status.healthy`, and never kills. (Mesos: none)"""
    check: Check | None = None
    """A general check, which only sets `Status.check_status`."""
    sidecar: bool = False
    """The task only serves its group, and is killed after the group's last other task has ended. If a sidecar fails,
    the other tasks end as FAILED. (Mesos: none)"""
    queued: bool = False
    """Run after the previous task of its Launch has finished, on that task's resources; DROPPED if that takes more than
    a second. See `Offer.max_queued`. (Mesos: none)"""

    @property
    def has_checks(self) -> bool:
        return self.health_check is not None or self.readiness_check is not None or self.check is not None

    @property
    def mounts(self) -> tuple[VolumeMount, ...]:
        """The mounts of a command task."""
        return () if self.command is None else self.command.mounts

    def checks(self) -> dict[str, Check]:
        """Return the task's checks by their purpose."""
        return {purpose: check for purpose in PURPOSES if (check := getattr(self, purpose)) is not None}

    @property
    def executor_id(self) -> ExecutorId:
        """The id of the task's custom executor; empty for a command task."""
        return ExecutorId("") if self.executor is None else self.executor.executor_id


class Filters(Value, frozen=True):
    """Controls when resources left unused by an accept or decline are offered again."""

    refuse_ms: int = DEFAULT_REFUSE_MS


class Unavailability(Value, frozen=True):
    """A period of planned maintenance, in Mesos' unit."""

    start_ns: int
    """Nanoseconds since 1970."""
    duration_ns: int | None = None
    """None: indefinite."""


class Offer(Value, frozen=True):
    """Resources of one agent, promised to one framework in one role until taken, declined, rescinded or timed out."""

    offer_id: Id[OfferId]
    agent_id: Id[AgentId]
    hostname: Id[str]
    role: Id[Role]
    resources: Resources
    attributes: Attributes = Attributes()
    executor_ids: Many[Id[ExecutorId]] = ()
    """Custom executors of this framework that already run on the agent."""
    agent_address: Id[Address] = Address("")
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


class Launch(Value, frozen=True):
    """Operation: launch these tasks. Each is validated separately. (Mesos: Offer.Operation.Launch)"""

    tasks: Tasks[Task]
    operation_id: Id[OperationId] = OperationId("")
    preceded_by: ResourceOperation | None = None
    """Applied to the offers before the tasks, of which there may be none. The order within an accept matters."""


class Statistics(Value, frozen=True):
    """A container's total resource usage, as counted by the kernel. (Mesos: ResourceStatistics)"""

    cpu_time_ms: int = 0
    memory_peak_bytes: int = 0
    """0: not known."""
    throttled_ms: int = 0
    """Time throttled by the CPU limit."""
    oom_kills: int = 0
    """Processes killed by the OOM killer."""
    forks_refused: int = 0
    """How often its limit on processes was reached."""
    read_bytes: int = 0
    write_bytes: int = 0


class Status(Value, frozen=True):
    """The status of a task at one moment. (Mesos: TaskStatus)"""

    task_id: TaskId
    state: TaskState
    source: Source
    reason: Reason = Reason.NONE
    message: str = ""
    agent_id: AgentId = AgentId("")
    executor_id: ExecutorId = ExecutorId("")
    container_id: ContainerId = ContainerId("")
    timestamp_us: int = 0
    """Microseconds since 1970, on the clock of the update's source."""
    update_id: UpdateId = UpdateId("")
    """Set on reliable updates only: these are repeated until acknowledged."""
    data: bytes = b""
    healthy: bool | None = None
    """With RUNNING: whether the health check and the readiness check pass; False until both have passed; None without
    them. A RUNNING task is *ready* unless this is False. With KILLED: False if the health check killed the task."""
    exit_status: int | None = None
    """The exit code of a command (0..255), when it ended by itself."""
    signal: int | None = None
    """The signal that ended a command, when one did."""
    unreachable_since_us: int = 0
    after_update_id: UpdateId = UpdateId("")
    """An earlier update of this task that may still be in transit. A receiver that has not seen it ignores this update
    without acknowledging. Both are then resent in order (actors/agent_parts/update_streams.py)."""
    statistics: Statistics | None = None
    """Set in a command task's last update, if its agent can measure usage."""
    killed_by: Principal = Principal("")
    """With KILLED: the principal whose KillByOperator ended the task; empty: its framework did, or the leader does not
    know. (A field, not a Reason: older readers refuse a Reason that they do not know.)"""
    labels: Many[tuple[str, str]] = ()
    """Keys and values that an executor of Mesos' HTTP API attaches for its scheduler."""
    check_status: CheckStatus | None = None
    changed_check: Id[str] = ""
    """The field of Task whose result caused this update: `health_check`, `readiness_check` or `check`."""
    group_executor: Id[ExecutorId] = ExecutorId("")
    """As in Task; set by the agent."""

    @property
    def is_preempted(self) -> bool:
        """Whether the task was killed to make room for another. (Mesos: REASON_CONTAINER_PREEMPTED)"""
        return self.killed_by == PREEMPTION

    @property
    def is_killed_as_unhealthy(self) -> bool:
        return self.state is TaskState.KILLED and self.healthy is False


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


MAX_CONDITIONS = 16
"""Conditions kept per agent; further ones are dropped."""
MAX_CONDITION_TEXT = 500
"""Characters in a condition's kind and text together; the rest is cut off."""


class Condition(Value, frozen=True):
    """A current problem of an agent. (Kubernetes: NodeCondition)"""

    kind: Id[str]
    """One word, listed in docs/operations/monitoring.md, such as `launcher`. An agent has at most one per kind."""
    text: Text
    """A description for operators."""
    since_us: int
    """Microseconds since 1970 on the agent's clock."""
    blocks_launches: bool = False
    """True: the agent's resources are not offered while the condition lasts."""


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


class TaskReport(Value, frozen=True):
    """A task as its agent knows it; sent when an agent registers again."""

    framework_id: Id[FrameworkId]
    task_id: Id[TaskId]
    resources: Resources
    role: Id[Role]
    state: TaskState
    """The newest state, acknowledged or not."""
    executor_id: Id[ExecutorId] = ExecutorId("")
    container_id: Id[ContainerId] = ContainerId("")
    name: str = ""
    labels: Variables = {}
    update_id: Id[UpdateId] = UpdateId("")
    """The id of the newest update of its stream, empty when none is waiting."""
    history: tuple[tuple[int, str, str, str], ...] = ()
    """`(time_us, state, reason, message)` since launch, oldest first, on the agent's clock (actors/task_history.py)."""
    healthy: bool | None = None
    """The newest `Status.healthy` that was not None."""
    discovery: Discovery | None = None
    sidecar: bool = False
    mounts: Few[VolumeMount] = ()


class TaskSummary(msgspec.Struct, frozen=True, gc=False):
    """A task's descriptive fields, set by its author. Masters keep them; they are sent in Task and TaskReport."""

    name: str = ""
    labels: Variables = {}
    discovery: Discovery | None = None
    sidecar: bool = False
    mounts: tuple[VolumeMount, ...] = ()

    @classmethod
    def of(cls, task: Task | TaskReport) -> TaskSummary:
        return cls(task.name, task.labels, task.discovery, task.sidecar, task.mounts)


class ExecutorReport(Value, frozen=True):
    """A custom executor as its agent knows it."""

    framework_id: Id[FrameworkId]
    executor: ExecutorInfo
    role: Id[Role]
    container_id: Id[ContainerId] = ContainerId("")


class Demand(Value, frozen=True):
    """The number and size of tasks that a framework is waiting to launch. An allocator may ignore it."""

    role: Id[Role]
    shape: Resources
    count: int
    spread: bool = False
    """True: offer a separate agent for each task, if available. False: offer only as many agents as the tasks need."""
    gang: bool = False
    """True: all demands of the role are one gang, which is offered resources for all its tasks at once, or nothing.
    With `spread`, each task needs a separate agent."""
    spare: int = 0
    """How many of `count` are not tasks, but ask for more agents to choose from. Nothing is preempted for them."""
    constraints: Few[Id[str]] = ()
    """What an agent must meet (docs/placement.md). Agents that suit no demand of the role are usually not offered."""
