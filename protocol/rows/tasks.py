"""The JSON row types for tasks."""

from typing import TypedDict

from mesos_actor.protocol.ids import Address, AgentId, ContainerId, FrameworkId, TaskId
from mesos_actor.protocol.rows import Amounts


class TaskIdentity(TypedDict):
    """The keys that identify a task, its host and its state."""

    task_id: TaskId
    """Its id, which is unique among its job's live tasks."""
    framework_id: FrameworkId
    """Its job's id."""
    agent_id: AgentId
    """The id of its host's agent."""
    hostname: str
    """Its host; empty if that is forgotten."""
    state: str
    """A `TaskState`, such as `RUNNING` or `FINISHED`."""
    reason: str
    """The `Reason` of its last update, or empty. The history also has `REQUEUED`."""


class TaskBasics(TaskIdentity):
    """The keys of a task that both the leader and the history have."""

    name: str
    """The name that its scheduler gave it."""
    framework_name: str
    """Its job's name; empty if that is forgotten."""
    role: str
    """The role whose resources it has."""
    message: str
    """The text of its last update."""
    launched_us: int
    """When it was launched."""


class TaskAccounting(TypedDict, total=False):
    """A task's accounting figures from the history, if the cluster keeps one. A time is 0 if it is unknown or has not
    come.
    """

    run_id: str
    """The id of this launch."""
    principal: str
    """Its job's owner."""
    user: str
    """The Unix user that it asked for, or empty."""
    command: str
    """The beginning of its command line, for those who may read its job's definition."""
    item: str
    """The beginning of its instance's item of `each`, for the same readers."""
    exit_status: int | None
    """The exit status of its command."""
    signal: int | None
    """The signal that ended its command."""
    cpus_milli: int
    """Its CPUs, in thousandths."""
    gpus_milli: int
    """Its GPUs, in thousandths."""
    mem_bytes: int
    """The memory that it asked for."""
    disk_bytes: int
    """The disk space that it asked for."""
    cpu_time_ms: int | None
    """The CPU time that it has used, if measured."""
    gpu_time_ms: int | None
    """How long its GPUs have computed, added up, if measured."""
    memory_peak_bytes: int | None
    """The most memory that it has used, if measured."""
    rss_bytes: int | None
    """Only in `show`, which asks its agent: the memory that it uses now."""
    oom_kills: int
    """Only in `show`, while it runs: how many processes in it were killed for lack of memory."""
    cause: str
    """The `cause` in the log lines of its launch."""
    submitted_us: int
    """When its batch was submitted."""
    offered_us: int
    """When its resources were offered."""
    accepted_us: int
    """When the leader accepted its launch."""
    started_us: int
    """When it began to run."""
    killing_us: int
    """When its kill began."""
    ended_us: int
    """When it ended."""
    seen_us: int
    """When its agent last reported it."""
    elapsed_us: int
    """The time from its launch to its end, or until now."""
    time_limit_ms: int
    """Its time limit; 0: none."""
    gang_size: int
    """The number of ranks in its gang; 0: it is in none."""
    priority: int
    """Its job's priority."""
    checkpoint_from: str
    """The attempt whose checkpoint folder it was given, such as `train.0 of job 7`; empty if it was given none."""


class PastTask(TaskBasics, TaskAccounting):
    """A task as the history records it: a row of its table `tasks`. It has all keys of the accounting but `rss_bytes`
    and `oom_kills`.
    """


class LocatedTask(TaskIdentity):
    """The keys of a task that a client needs to reach its sandbox."""

    agent_address: Address
    """Where its agent listens; empty if that is gone or forgotten."""
    container_id: ContainerId
    """Its container, which names its sandbox; empty until that is known."""
    updated_us: int
    """The time of its last update."""


class TaskRow(LocatedTask, TaskBasics, TaskAccounting):
    """A task with its state and resources: a row of the query `tasks`. Only commands about one job add the
    accounting.
    """

    healthy: bool | None
    """The result of its health check, while it runs and has one."""
    resources: Amounts
    """What it asked for."""
    executor_id: str
    """The executor that runs it; empty for a command."""
    labels: dict[str, str]
    """Its labels."""
