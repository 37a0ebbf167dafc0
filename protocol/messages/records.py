"""Records that agents, frameworks and executors persist locally. The registry's are in `messages/registry.py`."""

from mesos_actor.protocol.ids import (
    AgentId,
    ClusterId,
    ContainerId,
    FrameworkId,
    OperationId,
    Principal,
    Role,
    TaskId,
    Term,
)
from mesos_actor.protocol.messages.base import Record, Value
from mesos_actor.protocol.messages.history import LaunchOrigin
from mesos_actor.protocol.messages.values import (
    ArrayName,
    Check,
    ExecutorInfo,
    FrameworkInfo,
    InstanceEnd,
    Status,
    Task,
    TaskReport,
)
from mesos_actor.protocol.resources.attributes import Attributes
from mesos_actor.protocol.resources.bundle import Resources
from mesos_actor.protocol.resources.ranges import Ranges
from mesos_actor.protocol.task_state import TaskState

USER_KEY = "user/"
"""The key prefix of the records that a framework's author persists."""
MAX_KEPT_BYTES = 1 << 20
"""Size limit of a record that a framework's author persists."""


class Location(Value, frozen=True):
    """The location of a work directory: identifiers of the machine (hashed) and of the directory. Empty: unknown."""

    hardware: str = ""
    """The id of the mainboard or virtual machine."""
    instance: str = ""
    """The cloud instance id."""
    network: tuple[str, ...] = ()
    """The id of each network card."""
    system: str = ""
    """The id of the installed system, /etc/machine-id. A copied disk has the same one."""
    path: str = ""
    inode: int = 0
    file_system: str = ""
    """The id of the file system: new file systems give their first directories the same inodes."""


class SubscriptionRecord(Record, frozen=True):
    """A framework's record (key `subscription`) of the id to resubscribe with; empty before the first answer."""

    framework_id: FrameworkId
    operation_id: OperationId = OperationId("")
    """The id of the first Subscribe. Persisted before sending, so a retry after a crash creates no second framework."""
    ending: bool = False
    """The framework has requested its teardown, and completes it after a restart."""
    outcome: str = ""
    """The outcome that the framework reported."""
    incarnation: int = 0
    """Counts the framework's processes, so that late messages from an earlier process are recognised."""
    may_be_removed: bool = False
    """A run has ended with an unconfirmed teardown. If that took effect, the next run starts a new framework."""


class UserRecord(Record, frozen=True):
    """A record (key `user/<key>`) of opaque data that a framework's own code persists. Also used for an agent's keys
    `accounting…` (features/history/accountant.py).
    """

    data: bytes


class AgentIdentityRecord(Record, frozen=True):
    """An agent's record (key `identity`) of its id, its cluster, and the newest leader term it has accepted."""

    registration: str
    """Generated once for this work directory, before the first RegisterAgent."""
    agent_id: AgentId = AgentId("")
    cluster_id: ClusterId = ClusterId("")
    term: Term = Term(0)
    location: Location = Location()
    """Where the work directory was when it was used last: a copy of it elsewhere is another agent."""
    was_stopped: bool = False
    """The host was shut down gracefully, and no agent has recovered its tasks since."""
    resources: Resources = Resources()
    """What the host had at the last start, unless that was less than before and no operator has accepted it."""
    found_gpus: int = 0
    """The most GPUs that the agent has declared and also found as devices."""
    missing_gpus: int = 0
    """How many of the declared GPUs the last count has not found."""
    gpu_lost_us: int = 0
    """When that number last grew; 0: never."""
    gpu_attributes: Attributes = Attributes()
    """What the drivers last said about the GPUs, so that a restarted agent registers with the same attributes."""
    unsynced_boot_id: str | None = None
    """The boot in which containers may have succeeded whose files are not on disk yet. None: `stop` has synced all."""
    alive_us: int = 0
    """When the agent last wrote down that it runs; 0: never."""
    sandboxes_kept_until_us: int = 0
    """Until then no sandbox is collected for its age, because the host has been off."""
    crashes_us: tuple[int, ...] = ()
    """When the host came back from its latest crashes."""


class AgentFrameworkRecord(Record, frozen=True):
    """An agent's record (key `framework/<framework>`) of a framework that has tasks or executors here. Under
    `owner/<framework>`, with only principal and roles: a framework that has left sandboxes here.
    """

    framework_id: FrameworkId
    info: FrameworkInfo
    former_roles: tuple[Role, ...] = ()
    """Roles that the framework has given up, and in which it may have sandboxes here."""


def task_key(framework_id: FrameworkId, task_id: TaskId) -> str:
    """The key of a TaskRecord."""
    return f"task/{framework_id}/{task_id}"


def stream_key(framework_id: FrameworkId, run_id: ContainerId) -> str:
    """The key of a StreamRecord."""
    return f"stream/{framework_id}/{run_id}"


class TaskRecord(Record, frozen=True):
    """An agent's record (key `task/<framework>/<task>`) of a task that was accepted; kept until its end is
    acknowledged.
    """

    framework_id: FrameworkId
    role: Role
    task: Task
    run_id: ContainerId
    """Identifies this launch of the task: its container's id or, under an executor, an id of the same form."""
    container_id: ContainerId
    """Where it runs: its own container, or its executor's."""
    launched_us: int = 0
    group_container: ContainerId = ContainerId("")
    origin: LaunchOrigin | None = None
    gpus: tuple[str, ...] = ()
    """The names of its container's GPUs."""


class ArrayRecord(Record, frozen=True):
    """An agent's record (key `array/<framework>/<seed>`) of an array: the tasks of one `RunTasks.queued_indexes`. It
    stands for the records that these do not have of their own.
    """

    framework_id: FrameworkId
    role: Role
    template: Task
    name: ArrayName
    origin: LaunchOrigin | None = None
    open: Ranges = ()
    """The instances that would have a TaskRecord: they wait, run, or their end is not acknowledged."""
    finished: Ranges = ()
    """The instances that have finished quickly, and so have no StreamRecord."""
    ends: tuple[InstanceEnd, ...] = ()
    """One for each of `finished`, in ascending order."""


class ExecutorRecord(Record, frozen=True):
    """An agent's record (key `executor/<framework>/<executor>`) of a custom executor whose container was asked for."""

    framework_id: FrameworkId
    role: Role
    executor: ExecutorInfo
    container_id: ContainerId
    boot_id: str = ""
    """The host's boot id at the launch."""
    must_stop: bool = False
    """Its shutdown was requested."""
    driver: str = ""
    """The libprocess pid of its native driver, once that has registered."""
    has_published_ports: bool = False
    """The access table kept it off the host's network at its launch, so its tasks' ports are forwarded to it."""
    gpus: tuple[str, ...] = ()
    """The names of its container's GPUs."""


class CheckState(Value, frozen=True):
    """The results of one task's checks, as its agent persists them."""

    has_passed: bool = False
    """The health check has passed once, which ends the grace period."""
    health_failures: int = 0
    is_ready: bool = False
    readiness_failures: int = 0
    code: int | None = None
    """The result of the general check."""
    fatal_failure: str = ""
    """Why the health check has killed the task; empty if it has not."""
    unreported: tuple[str, str] | None = None
    """The purpose and the message of the newest result that still needs a status update."""
    is_on_loopback: bool = False
    """The last reported failure of the readiness check was that the task listens only on loopback."""
    image_check: Check | None = None
    """The image's HEALTHCHECK, if that is the task's readiness check."""


class StreamRecord(Record, frozen=True):
    """An agent's record (key `stream/<framework>/<run>`) of a task's state and unacknowledged updates. After all are
    acknowledged, this record outlives the TaskRecord for as long as the sandbox exists.
    """

    framework_id: FrameworkId
    task_id: TaskId
    run_id: ContainerId
    state: TaskState
    next_number: int
    """The number in the next update's id."""
    running_since_us: int = 0
    pending: tuple[Status, ...] = ()
    """The unacknowledged updates, oldest first."""
    received: tuple[str, ...] = ()
    """The executor's ids of its newest updates, used to detect duplicates."""
    history: tuple[tuple[int, str, str, str], ...] = ()
    """The task's states since its launch, as in TaskReport; empty where `ended` has them."""
    ended: TaskReport | None = None
    """The whole task, once it has ended."""
    healthy: bool | None = None
    checks: CheckState | None = None
    kill_grace_ms: int | None = None
    """The grace period of the kill that led to KILLING."""
    sidecar_failure: str = ""
    """Why the task, which is being killed, will end as FAILED."""
    clock_origin_us: int = 0
    """Until the task's end: `WallClock.origin_us` of the agent by whose clock these times are; 0 if unknown."""
    gpu_time_ms: int | None = None
    """How long its GPUs have computed, added up; None if that was never measured."""
    is_idle: bool = False
    """The task is being killed for its idle limit."""
    was_warned: bool = False
    """The task has got the warning of its time limit."""
    killed_by: Principal = Principal("")
    """The principal whose request led to KILLING; empty for the task's own framework."""
