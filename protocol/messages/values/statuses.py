"""The value types of reports about a task: its status, its use of resources, and the cause of its end."""

from mesos_actor.protocol.ids import AgentId, ContainerId, ExecutorId, FrameworkId, Principal, Role, TaskId, UpdateId
from mesos_actor.protocol.messages.base import Value
from mesos_actor.protocol.messages.bounds import Few, Id, Many, Variables
from mesos_actor.protocol.messages.values.containers import VolumeMount
from mesos_actor.protocol.messages.values.tasks import CheckStatus, Discovery
from mesos_actor.protocol.ownership import PREEMPTION, SHUTDOWN
from mesos_actor.protocol.resources.bundle import Resources
from mesos_actor.protocol.task_state import TERMINAL, Notice, Reason, Source, TaskState

_REFUSALS = frozenset(
    {
        Reason.AGENT_FULL,
        Reason.CONTAINER_LAUNCH_FAILED,
        Reason.STORAGE_FULL,
        Reason.TASK_INVALID,
        Reason.TASK_UNAUTHORIZED,
    }
)


class Statistics(Value, frozen=True):
    """A container's total resource usage, as counted by the kernel. (Mesos: ResourceStatistics)"""

    cpu_time_ms: int = 0
    """The CPU time of all its processes."""
    memory_peak_bytes: int = 0
    """The most memory that was in use; 0: not known."""
    throttled_ms: int = 0
    """Time throttled by the CPU limit."""
    oom_kills: int = 0
    """Processes killed by the OOM killer."""
    forks_refused: int = 0
    """How often its limit on processes was reached."""
    read_bytes: int = 0
    """What it has read from disks."""
    write_bytes: int = 0
    """What it has written to disks."""
    empty_streams: Few[Id[str]] = ()
    """Those of the sandbox's files `stdout` and `stderr` that are known to be empty, so nobody need read them."""


class InstanceEnd(Value, frozen=True, array_like=True):
    """The launch, start and end times of an array's instance that has finished quickly. Times are on its
    agent's clock.
    """

    launched_us: int
    started_us: int
    ended_us: int
    statistics: Statistics | None = None


class Status(Value, frozen=True):
    """The status of a task at one moment. (Mesos: TaskStatus)"""

    task_id: TaskId
    """The id that the framework has given the task."""
    state: TaskState
    """The task's state from this update on."""
    source: Source
    """Who has made the update."""
    reason: Reason = Reason.NONE
    """The cause of the state, for programs."""
    message: str = ""
    """The cause of the state, for people."""
    agent_id: AgentId = AgentId("")
    """The task's agent; empty if it is not known."""
    executor_id: ExecutorId = ExecutorId("")
    """The task's custom executor; empty for a command task."""
    container_id: ContainerId = ContainerId("")
    """The container, which also names the sandbox; empty if the task has got none."""
    timestamp_us: int = 0
    """Microseconds since 1970, on the clock of the update's source."""
    update_id: UpdateId = UpdateId("")
    """Set on reliable updates only: these are repeated until acknowledged."""
    data: bytes = b""
    """What a custom executor has attached, such as a small result."""
    healthy: bool | None = None
    """With RUNNING: whether the health check and the readiness check pass; False until both have passed; None without
    them. A RUNNING task is *ready* unless this is False. With KILLED: False if the health check killed the task."""
    exit_status: int | None = None
    """The exit code of a command (0..255), when it ended by itself."""
    signal: int | None = None
    """The signal that ended a command, when one did."""
    unreachable_since_us: int = 0
    """With UNREACHABLE: when the master gave the agent up, in microseconds since 1970."""
    after_update_id: UpdateId = UpdateId("")
    """An earlier update of this task that may still be in transit. A receiver that has not seen it ignores this update
    without acknowledging. Both are then resent in order (actors/agent_parts/update_streams.py)."""
    statistics: Statistics | None = None
    """Set in a task's last update, if its agent or its executor can measure usage."""
    killed_by: Principal = Principal("")
    """With KILLED: the principal whose KillByOperator ended the task; empty: its framework did, or the leader does not
    know."""
    labels: Many[tuple[str, str]] = ()
    """Keys and values that an executor of Mesos' HTTP API attaches for its scheduler."""
    check_status: CheckStatus | None = None
    """The latest result of `Task.check`."""
    changed_check: Id[str] = ""
    """The field of Task whose result caused this update: `health_check`, `readiness_check` or `check`."""
    group_executor: Id[ExecutorId] = ExecutorId("")
    """The id of the default executor of the task's group, as in `Task`; set by the agent."""
    outdated: bool = False
    """With RUNNING: the endpoints in the task's variables or templates have changed, so it should be replaced."""
    is_reconciled_end: bool = False
    """Whether this answers a reconciliation, although `reason` is the cause of the task's end and not
    RECONCILIATION."""
    predates_restore: bool = False
    """For a job: the task ran before the registry was restored from a backup, so the job's log may lack it."""
    patience_ms: int = 0
    """With UNREACHABLE: for how much longer work that cannot start anew should wait for the agent's return."""
    notice: Notice = Notice.NONE
    """What `message` is about, if `reason` does not say it, such as `IDLE_WARNING`."""
    taken_port: int = 0
    """With DROPPED: the port of the task that another program on its host has in use; otherwise 0."""
    exceeded_grace_ms: int = 0
    """With KILLED: the task's own grace period, if the task got SIGKILL at the end of it; otherwise 0."""

    @property
    def is_preempted(self) -> bool:
        """Whether the task was killed to free up capacity for another. (Mesos: REASON_CONTAINER_PREEMPTED)"""
        return self.killed_by == PREEMPTION

    @property
    def is_refused(self) -> bool:
        """Whether the task never started because its host, or a limit of its owner, cannot take it for now."""
        is_refusal = self.reason in _REFUSALS or bool(self.taken_port)
        return self.state is TaskState.DROPPED and is_refusal and self.notice is not Notice.LAUNCH_EXPIRED

    @property
    def is_refused_by_host(self) -> bool:
        """Whether the refusal is the host's. The leader then keeps the job from that host or port for a while."""
        return self.is_refused and self.source is Source.AGENT

    @property
    def is_killed_as_unhealthy(self) -> bool:
        """Whether the task was killed because it failed its health check."""
        return self.state is TaskState.KILLED and self.healthy is False and self.killed_by != SHUTDOWN


class EndCause(Value, frozen=True):
    """The cause of a task's end other than FINISHED: the fields of its last Status by which a scheduler decides."""

    reason: Reason = Reason.NONE
    exit_status: int | None = None
    signal: int | None = None
    healthy: bool | None = None
    killed_by: Id[Principal] = Principal("")
    notice: Notice = Notice.NONE
    taken_port: int = 0

    @classmethod
    def of(cls, status: Status) -> EndCause | None:
        """Return the cause in `status`; None if the task is live or has finished."""
        if status.state is TaskState.FINISHED or status.state not in TERMINAL:
            return None
        return cls(
            status.reason,
            status.exit_status,
            status.signal,
            status.healthy,
            status.killed_by,
            status.notice,
            status.taken_port,
        )


class TaskReport(Value, frozen=True):
    """An agent's description of one of its tasks; sent when the agent registers again."""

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
    unlisted_ports: Few[int] = ()
    end_cause: EndCause | None = None
    """Set while the update with that end is unacknowledged, and in the ends that an agent remembers."""
    max_completion_ms: int = 0
