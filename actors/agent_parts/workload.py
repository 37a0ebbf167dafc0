"""The workload of one agent: frameworks, tasks and custom executors, their sandboxes' owners, and counters.

Bookkeeping only, and `size_of`: what a container may use under the access table.

Ended tasks are kept as long as their sandboxes, and reported to a new leader, so that their output and exit reason can
be found after any restart. This needs no extra write: the last record of a task's update stream has all the data. It is
written before the end is reported, and remains after the task's own record is deleted.
"""

import functools
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from itertools import islice
from typing import NamedTuple

import msgspec
from msgspec.structs import asdict, replace

from mesos_actor.actors.actor import Context
from mesos_actor.actors.agent_parts.agent_access import ports_of, with_team_defaults
from mesos_actor.actors.agent_parts.arrays import Array, RecordHolder
from mesos_actor.actors.agent_parts.launches import TaskOutcome
from mesos_actor.actors.agent_parts.update_streams import Stream
from mesos_actor.actors.settings import AgentSettings
from mesos_actor.actors.task_history import brief
from mesos_actor.actors.task_summary import TaskSummary
from mesos_actor.protocol.access import DEFAULT_ROLE, Access
from mesos_actor.protocol.decoded_size import decoded_bytes
from mesos_actor.protocol.fair_bounds import evicted
from mesos_actor.protocol.ids import (
    Address,
    ContainerId,
    ExecutorId,
    FrameworkId,
    Node,
    Principal,
    Role,
    TaskId,
    UpdateId,
    node_of,
)
from mesos_actor.protocol.messages.agents import MAX_SLOW_STARTS, ExecutorReport, SlowStart
from mesos_actor.protocol.messages.base import Message, Record
from mesos_actor.protocol.messages.bounds import MAX_CONDITION_TEXT, MAX_FEW
from mesos_actor.protocol.messages.checkpoints import key_of
from mesos_actor.protocol.messages.containers import ContainerExited, LaunchContainer, SlowContainer, UpdateContainer
from mesos_actor.protocol.messages.history import LaunchOrigin
from mesos_actor.protocol.messages.records import (
    AgentFrameworkRecord,
    ExecutorRecord,
    StreamRecord,
    TaskRecord,
    task_key,
)
from mesos_actor.protocol.messages.values import (
    EndCause,
    ExecutorInfo,
    FrameworkInfo,
    Task,
    TaskReport,
)
from mesos_actor.protocol.ownership import LOCAL, TRUSTED
from mesos_actor.protocol.resources.bundle import Resources
from mesos_actor.protocol.resources.entry import Resource
from mesos_actor.protocol.resources.ranges import Ranges, canonical, subtract
from mesos_actor.protocol.validation.limits import Total

CHUNK_TASKS = 100
"""The most ended tasks in one message to the leader."""
CHUNK_BYTES = 256 * 1024
"""Limit on the size of one message of ended tasks. One task may exceed it."""


def acknowledged_streams(records: Mapping[str, Record]) -> dict[str, StreamRecord]:
    """Select the records of streams whose terminal update was acknowledged: their tasks no longer have a record."""
    live = {record.run_id for record in records.values() if isinstance(record, TaskRecord)}
    return {
        key: record
        for key, record in records.items()
        if isinstance(record, StreamRecord) and record.ended is not None and record.run_id not in live
    }


class EndedTasks:
    """The ended tasks that an agent remembers: at most `limit`, each with the holder of its record. The oldest are
    evicted in batches of a tenth of the limit: deleting one per ended task would make up a quarter of the agent's
    writes. The top-level role with most tasks loses them.
    """

    def __init__(self, limit: int) -> None:
        self.limit = limit
        #: sequence number, in order of end time -> (holder, task), oldest first
        self._tasks: dict[int, tuple[RecordHolder, TaskReport]] = {}
        self._newest = 0

    def __len__(self) -> int:
        return len(self._tasks)

    def __iter__(self) -> Iterator[TaskReport]:
        """Iterate over the ended tasks, oldest first."""
        return (task for _, task in self._tasks.values())

    def __reversed__(self) -> Iterator[TaskReport]:
        return (task for _, task in reversed(self._tasks.values()))

    def add(self, key: RecordHolder, task: TaskReport) -> list[RecordHolder]:
        """Add an ended task. Returns the holders of the evicted records, usually none."""
        ended_us = task.history[-1][0] if task.history else 0
        self._newest = max(self._newest + 1, ended_us)
        self._tasks[self._newest] = (key, task)
        if len(self._tasks) <= self.limit:
            return []
        numbers = list(self._tasks)
        teams = [task.role.partition("/")[0] for task in self]
        count = len(self._tasks) - self.limit + self.limit // 10
        return [self._tasks.pop(numbers[at])[0] for at in sorted(evicted(teams, count))]

    def restore(self, records: Iterable[tuple[RecordHolder, TaskReport]]) -> list[RecordHolder]:
        """Load the persisted tasks. Returns the holders of the records beyond the limit."""
        by_end = sorted(records, key=lambda pair: pair[1].history[-1:])
        return [gone for key, task in by_end for gone in self.add(key, task)]

    def forget(self, containers: Collection[ContainerId]) -> list[RecordHolder]:
        """Remove the tasks whose sandboxes were deleted. Returns the holders of their records."""
        gone = set(containers)
        numbers = [number for number, (_, task) in self._tasks.items() if task.container_id in gone]
        return [self._tasks.pop(number)[0] for number in numbers]

    def before(self, number: int) -> tuple[tuple[TaskReport, ...], int]:
        """Return a page of the tasks numbered below `number` (0: all tasks), newest first, and the `number` for the
        next page, which is 0 after the last page."""
        page: list[TaskReport] = []
        size_bytes = last = 0
        for known in reversed(self._tasks):
            if number and known >= number:
                continue
            if len(page) >= CHUNK_TASKS or size_bytes >= CHUNK_BYTES:
                return tuple(page), last
            (_, task) = self._tasks[known]
            last = known
            page.append(task)
            size_bytes += decoded_bytes(task)
        return tuple(page), 0


OWNER_PREFIX = "owner/"
"""The prefix of the keys of the records that name sandboxes' owners."""
UNKNOWN = FrameworkInfo("", principal=LOCAL)
"""The stand-in for the owner of a sandbox whose framework is not known."""


class SandboxOwners:
    """The owners of an agent's sandboxes: each framework's principal and roles, persisted with one write per framework.
    An operator's framework needs no entry, unless it has a team's role. An entry lives as long as the framework's
    sandboxes, so the disk bounds them.
    """

    def __init__(self) -> None:
        self._owners: dict[FrameworkId, FrameworkInfo] = {}
        #: The frameworks that have had tasks since the last collection's answer. The next may not have seen those.
        self._recent: set[FrameworkId] = set()

    def frameworks(self) -> tuple[FrameworkId, ...]:
        return tuple(self._owners)

    def of(self, framework_id: FrameworkId) -> FrameworkInfo:
        """The owner and roles of a framework's sandboxes; the owner is the agent itself if none is known."""
        return self._owners.get(framework_id, UNKNOWN)

    def remember(self, ctx: Context, framework_id: FrameworkId, info: FrameworkInfo) -> None:
        """Persist the owner of a framework whose own record is deleted in this turn."""
        if not info.principal or (info.principal in TRUSTED and info.roles == UNKNOWN.roles):
            return
        self._recent.add(framework_id)
        kept = FrameworkInfo("", roles=info.roles, principal=info.principal)
        if self._owners.get(framework_id) == kept:
            return
        self._owners[framework_id] = kept
        ctx.persist(OWNER_PREFIX + framework_id, AgentFrameworkRecord(framework_id, kept))

    def forget(self, ctx: Context, vanished: Iterable[FrameworkId]) -> None:
        """Delete the owners of the frameworks of which a collection has found nothing left."""
        for framework_id in vanished:
            if framework_id not in self._recent and self._owners.pop(framework_id, None) is not None:
                ctx.persist(OWNER_PREFIX + framework_id, None)
        self._recent.clear()

    def restore(self, records: Mapping[str, Record]) -> None:
        """Load the owners from an agent's records."""
        mine = [
            record
            for key, record in records.items()
            if isinstance(record, AgentFrameworkRecord) and key.startswith(OWNER_PREFIX)
        ]
        self._owners = {record.framework_id: record.info for record in mine}


class Counters(msgspec.Struct):
    """An agent's counters for metrics. Each field has the name of Mesos' metric, without its prefix."""

    container_launch_errors: int = 0
    executors_terminated: int = 0
    """Includes the containers of command tasks."""
    executors_preempted: int = 0
    """Revocable tasks that the agent has killed."""
    invalid_status_updates: int = 0
    valid_framework_messages: int = 0
    invalid_framework_messages: int = 0
    """Messages between frameworks and executors that could not be passed on."""
    recovery_errors: int = 0
    """Records that recovery skipped."""
    recovery_time_secs: float = 0
    task_fetches_succeeded: int = 0
    """Containers with URIs that have started."""
    task_fetches_failed: int = 0
    """Containers whose URIs or image could not be fetched."""
    path_removals_succeeded: int = 0
    path_removals_failed: int = 0
    path_removals_pending: int = 0
    """Sandboxes of ended containers that the last garbage collection left."""
    executor_directory_max_allowed_age_secs: float = 0


MAX_REPORTED_FRAMEWORKS = 1_000
"""Limit on frameworks reported to the master at each ping."""

MAX_FORMER_FRAMEWORKS = 50
"""The most frameworks whose descriptions are kept after their last task (Mesos: MAX_COMPLETED_FRAMEWORKS)."""

MAX_LISTED_CONTAINERS = 10
"""Limit on containers listed in the agent's exit message."""


class PoolLifetime(NamedTuple):
    """The times that follow, for one host, from its pool's `lifetime`."""

    pool: str
    fresh_until_us: int
    """A task that is launched by then has the host's whole life."""
    drain_us: int
    """When the host begins to leave."""


class TaskRun(msgspec.Struct, eq=False):
    """One launch of one task, from RunTasks to the acknowledgement of its end. Its stream holds its state."""

    framework_id: FrameworkId
    role: Role
    task: Task
    container_id: ContainerId
    stream: Stream
    group_container: ContainerId = ContainerId("")
    """The container of the first task of its group, as in LaunchContainer."""
    origin: LaunchOrigin | None = None
    pid: int = 0
    """The main process of a command task; 0 until it has started."""
    executor: Executor | None = None
    kill_grace_ms: int | None = None
    """The grace period of the latest kill request; None if there was none."""
    killed_by: Principal = Principal("")
    """The principal that requested the kill, unless the framework did."""
    awaits_sync: bool = False
    """Its executor has reported its success, which waits until the executor's files are on disk."""
    lacks_link: bool = False
    """As in FilesSynced."""
    is_duplicate: bool = False
    """Whether the task's id is in use elsewhere, as in KillTask."""
    has_duplicate_deadline: bool = False
    """Its executor's time to end this duplicate has begun."""
    has_queue: bool = False
    """It belongs to a queue, so its updates may wait for those of the others."""
    handed_over_us: int = 0
    """When the next task of its queue got its resources, if that was before its files were on disk."""
    array: Array | None = None
    index: int = 0
    """Its index in `array`, whose record stands for its own."""
    may_be_saved: bool = False
    """For an instance of an array: it may have a record of its own all the same."""
    overdue: bool = False
    """Its `max_completion_ms` has passed."""
    is_warned: bool = False
    """It has got the warning of its present time limit."""
    stop_signal_us: int = 0
    """When the time ends that it has for acting on the warning of an eviction."""
    owes_delay: bool = False
    """Its shutdown delay must pass before the first signal."""
    gpus: tuple[str, ...] = ()
    """The names of its container's GPUs."""
    traffic_us: int = 0
    """When data last passed through one of its sessions, or its standard input."""
    kill_requested_us: int = 0
    """When its first kill was requested, other than by its time limit."""

    def __post_init__(self) -> None:
        self.owes_delay = self.task.shutdown_delay_ms > 0
        self.killed_by = self.stream.killed_by

    @property
    def record_key(self) -> str:
        return task_key(self.framework_id, self.task.task_id)

    def save(self, ctx: Context) -> None:
        launched_us = self.stream.launched_us
        record = TaskRecord(
            self.framework_id,
            self.role,
            self.task,
            self.stream.run_id,
            self.container_id,
            launched_us,
            self.group_container,
            self.origin,
            gpus=self.gpus,
        )
        ctx.persist(self.record_key, record)
        self.may_be_saved = True

    @property
    def checkpoint_key(self) -> str:
        """The key of its checkpoint folder; empty if it has none."""
        command = self.task.command
        return "" if command is None or command.checkpoint is None else key_of(self.role, command.checkpoint.line)

    def held_until_us(self, now_us: int) -> int:
        """The time for its updates and its usage, so that two tasks are never charged for the same resources."""
        return self.handed_over_us or now_us

    def report(self, whole: bool = False) -> TaskReport:
        """Build the task's report for the master; `whole` includes the full history."""
        stream = self.stream
        holds_nothing = self.handed_over_us and not stream.terminal  # else a new leader would count the slot twice
        return TaskReport(
            self.framework_id,
            self.task.task_id,
            Resources() if holds_nothing else self.task.resources,
            self.role,
            stream.state,
            self.task.executor_id,
            self.container_id,
            update_id=stream.pending[-1].update_id if stream.pending else UpdateId(""),
            history=tuple(stream.history) if whole else brief(stream.history),
            healthy=stream.healthy,
            end_cause=EndCause.of(stream.pending[-1]) if stream.pending else None,
            **asdict(TaskSummary.of(self.task)),
        )


class Executor(msgspec.Struct, eq=False):
    """One custom executor, from the launch request for its container until its exit is reported."""

    framework_id: FrameworkId
    role: Role
    info: ExecutorInfo
    container_id: ContainerId
    total: Total
    """Total resources of the executor and its tasks."""
    address: Address = Address("")
    """Where it can be reached; empty before it has registered and while its link is lost."""
    held_exit: ContainerExited | None = None
    """Set if it has exited while the successes of its tasks wait for the disk, or while its stderr is read."""
    is_reading_stderr: bool = False
    last_error: str | None = None
    """The last line of its stderr, once that was read after a failure."""
    channel: Callable[[Context, Message], None] | None = None
    """Delivers messages to an executor of the HTTP API; None: they are sent to `address`."""
    pid: int = 0
    """The main process; 0 until it has started."""
    registered: bool = False
    """It has registered once, perhaps with a former incarnation of the agent."""
    stopping: bool = False
    must_stop: bool = False
    """Its shutdown was requested, perhaps from a former incarnation of the agent."""
    is_reconciling: bool = False
    """Whether a reconciliation is scheduled, in case a message to the executor gets no response."""
    ending: TaskOutcome | None = None
    """The outcome for its tasks when the container exits, if there is a more specific one than the exit."""
    has_published_ports: bool = False
    """Whether its ports are published on the host, as in ExecutorRecord."""
    requested_size: UpdateContainer | None = None
    """The size last requested for its container; None if unknown since the agent started."""
    runs: dict[TaskId, TaskRun] = {}
    """Its tasks that have not ended; changed by `add_task` and `remove_task` alone."""
    gpus: tuple[str, ...] = ()
    """The names of its container's GPUs."""

    @classmethod
    def new(cls, framework_id: FrameworkId, role: Role, info: ExecutorInfo, container_id: ContainerId) -> Executor:
        return cls(framework_id, role, info, container_id, Total(info.resources, info.limits))

    def send(self, ctx: Context, message: Message) -> None:
        """Send a message to the executor, which must be connected."""
        if self.channel is None:
            ctx.send(self.address, message)
        else:
            self.channel(ctx, message)

    @property
    def is_fetching(self) -> bool:
        """Whether its container has not started yet, and needs an image or files first."""
        return not self.pid and bool(self.info.command.image or self.info.command.uris)

    def add_task(self, run: TaskRun) -> None:
        """Add a task."""
        self.runs[run.task.task_id] = run
        self.total.add(run.task.resources, run.task.limits)

    def remove_task(self, task_id: TaskId) -> None:
        """Remove a task that has ended."""
        run = self.runs.pop(task_id, None)
        if run is not None:
            self.total.add(run.task.resources, run.task.limits, -1)

    @property
    def record_key(self) -> str:
        return f"executor/{self.framework_id}/{self.info.executor_id}"

    def record(self, boot_id: str) -> ExecutorRecord:
        record = ExecutorRecord(self.framework_id, self.role, self.info, self.container_id, boot_id, self.must_stop)
        return replace(record, has_published_ports=self.has_published_ports, gpus=self.gpus)

    def report(self) -> ExecutorReport:
        return ExecutorReport(self.framework_id, self.info, self.role, self.container_id)


class HostedFramework(msgspec.Struct, eq=False):
    """A framework with tasks or executors here. `leaving`: it was removed, and its containers are being terminated."""

    framework_id: FrameworkId
    info: FrameworkInfo
    former_roles: tuple[Role, ...] = ()
    leaving: bool = False
    left_us: int = 0
    """When it was removed, as far as is known here."""
    runs: dict[TaskId, TaskRun] = {}
    groups: dict[str, dict[TaskId, TaskRun]] = {}
    """The runs of each task group."""
    group_executors: dict[str, dict[TaskId, TaskRun]] = {}
    """The runs of each `Task.group_executor`."""
    executors: dict[ExecutorId, Executor] = {}

    @property
    def record_key(self) -> str:
        return f"framework/{self.framework_id}"

    def record(self) -> AgentFrameworkRecord:
        return AgentFrameworkRecord(self.framework_id, self.info, self.former_roles)

    def note_roles(self, before: Iterable[Role], access: Access) -> None:
        """Remember those of its earlier roles that it no longer has, each as the role that the access table lists, so
        that the table bounds their number."""
        owner = self.info.principal
        if access.enforced and not access.has(owner, "all"):
            dropped = (Role(access.granting_role(owner, role)) for role in set(before).difference(self.info.roles))
            self.former_roles = tuple(sorted({*self.former_roles, *dropped} - {DEFAULT_ROLE}))

    def sandbox_info(self) -> FrameworkInfo:
        """Its info with its former roles too, which decides who may read its sandboxes."""
        if not self.former_roles:
            return self.info
        return replace(self.info, roles=tuple(dict.fromkeys((*self.info.roles, *self.former_roles))))

    @property
    def empty(self) -> bool:
        return not self.runs and not self.executors


class Workload:
    """All frameworks on this agent. `containers` holds the command tasks and executors not yet known to have ended."""

    def __init__(self, max_completed_tasks: int, gc_delay_ms: int = 0) -> None:
        #: As `GpusCounted.present`. Empty unless the agent watches GPUs that it gives out by name alone.
        self.present_gpus: dict[str, str] = {}
        self.frameworks: dict[FrameworkId, HostedFramework] = {}
        self.containers: dict[ContainerId, TaskRun | Executor] = {}
        #: The executors whose resize is scheduled because a task has ended.
        self.shrinking: dict[ContainerId, Executor] = {}
        #: What the agent can lend to revocable tasks (oversubscription.py).
        self.revocable = Resources()
        #: Runs with an active `max_completion_ms` timer, by run id.
        self.limited: dict[ContainerId, TaskRun] = {}
        #: The encoded size of each run and queued task that arrived under an access table, and their sum.
        self._sizes_bytes: dict[tuple[FrameworkId, TaskId], int] = {}
        self.task_bytes = 0
        self.former_frameworks: dict[FrameworkId, FrameworkInfo] = {}
        self.access = Access()
        self.owners = SandboxOwners()
        self.counters = Counters(executor_directory_max_allowed_age_secs=gc_delay_ms / 1_000)
        #: Whether an ephemeral agent has got a notice.
        self.is_host_ending = False
        self.has_got_sigterm = False
        self.lifetime: PoolLifetime | None = None
        self.run_count = 0
        self.executor_count = 0
        self._executor_pids: dict[ContainerId, int] | None = None
        self.ended = EndedTasks(max_completed_tasks)

    def run(self, framework_id: FrameworkId, task_id: TaskId) -> TaskRun | None:
        framework = self.frameworks.get(framework_id)
        return framework.runs.get(task_id) if framework is not None else None

    def executor(self, framework_id: FrameworkId, executor_id: ExecutorId) -> Executor | None:
        framework = self.frameworks.get(framework_id)
        return framework.executors.get(executor_id) if framework is not None else None

    def sandbox_owner(self, framework_id: FrameworkId) -> FrameworkInfo:
        """The principal and roles that decide who may read a framework's sandboxes."""
        hosted = self.frameworks.get(framework_id)
        return self.owners.of(framework_id) if hosted is None else hosted.sandbox_info()

    def sandboxes_in_use(self) -> tuple[ContainerId, ...]:
        """The containers that run, or whose sandboxes hold the group volumes of a running task."""
        runs = (entry for entry in self.containers.values() if isinstance(entry, TaskRun) and entry.group_container)
        holders = (run.group_container for run in runs if run.task.command and run.task.command.group_volumes)
        return tuple(dict.fromkeys((*self.containers, *holders)))

    def slow_starts(self, reported: Iterable[SlowContainer]) -> tuple[SlowStart, ...]:
        """Return the tasks of these containers by framework and cause, in the order of `reported`."""
        task_ids: dict[tuple[FrameworkId, str], list[TaskId]] = {}
        firsts: dict[tuple[FrameworkId, str], SlowContainer] = {}
        for slow in reported:
            container = self.containers.get(slow.container_id)
            if container is None:
                continue

            key = (container.framework_id, slow.text[:MAX_CONDITION_TEXT])
            own = [container.task.task_id] if isinstance(container, TaskRun) else container.runs
            task_ids.setdefault(key, []).extend(own)
            firsts.setdefault(key, slow)

        return tuple(
            SlowStart(framework_id, tuple(task_ids[framework_id, text][:MAX_FEW]), text, first.since_us, first.fetch)
            for (framework_id, text), first in list(firsts.items())[:MAX_SLOW_STARTS]
        )

    def serving(self, leaving: bool = False) -> tuple[FrameworkId, ...]:
        """The hosted frameworks that are not leaving, or those that are; at most MAX_REPORTED_FRAMEWORKS."""
        mine = (name for name, framework in self.frameworks.items() if framework.leaving == leaving)
        return tuple(islice(mine, MAX_REPORTED_FRAMEWORKS))

    def abandoned_text(self) -> str:
        """A sentence that lists the containers left running if the agent exits permanently; empty if there are none."""
        if not self.containers:
            return ""
        first = ", ".join(
            f"{entry.task.task_id if isinstance(entry, TaskRun) else entry.info.executor_id} ({name})"
            for name, entry in islice(self.containers.items(), MAX_LISTED_CONTAINERS)
        )
        more = (
            f" and {len(self.containers) - MAX_LISTED_CONTAINERS} more"
            if len(self.containers) > MAX_LISTED_CONTAINERS
            else ""
        )
        return (
            f"{len(self.containers)} of its containers run on without an agent: {first}{more}. Let this agent rejoin "
            "the cluster, or end the containers' processes, which have MESOS_CONTAINER_ID in their environment"
        )

    def runs(self) -> Iterator[TaskRun]:
        for framework in self.frameworks.values():
            yield from framework.runs.values()

    def executors(self) -> Iterator[Executor]:
        for framework in self.frameworks.values():
            yield from framework.executors.values()

    def executor_pids(self) -> Mapping[ContainerId, int]:
        """The `pid` of each executor. Returns the same object until an executor is added, started or removed."""
        if self._executor_pids is None:
            self._executor_pids = {executor.container_id: executor.pid for executor in self.executors()}
        return self._executor_pids

    def note_traffic(self, container_id: ContainerId, now_us: int) -> None:
        """Note that somebody uses the container, which therefore is not idle."""
        run = self.containers.get(container_id)
        if isinstance(run, TaskRun):
            run.traffic_us = now_us

    def set_pid(self, entry: TaskRun | Executor, pid: int) -> None:
        entry.pid = pid
        if isinstance(entry, Executor):
            self._executor_pids = None

    def remove_framework(self, framework: HostedFramework) -> bool:
        """Move the framework to `former_frameworks`. Returns whether it was hosted."""
        if self.frameworks.pop(framework.framework_id, None) is None:
            return False
        self.former_frameworks[framework.framework_id] = framework.info
        if len(self.former_frameworks) > MAX_FORMER_FRAMEWORKS:
            del self.former_frameworks[next(iter(self.former_frameworks))]
        return True

    def is_full_for(self, principal: Principal, limit: int, *, executors: bool = False) -> bool:
        """Whether `limit` refuses another task, or executor, of `principal`. Teams share it by `is_full_for`, and
        their queued tasks count."""
        if not executors:
            owners = (self.frameworks[framework_id].info.principal for framework_id, _ in self._sizes_bytes)
            return self.access.is_full_for(principal, len(self._sizes_bytes), limit, owners)
        if not self.access.enforced:
            return self.executor_count >= limit
        owners = (framework.info.principal for framework in self.frameworks.values() for _ in framework.executors)
        return self.access.is_full_for(principal, self.executor_count, limit, owners)

    def size_bytes(self, task: Task) -> int:
        """What the task adds to `task_bytes`: nothing unless the access table is enforced."""
        return decoded_bytes(task) if self.access.enforced else 0

    def count_task(self, framework_id: FrameworkId, task_id: TaskId, size_bytes: int) -> None:
        """Add a run or a queued task to `task_bytes`."""
        if size_bytes:
            self._sizes_bytes[framework_id, task_id] = size_bytes
            self.task_bytes += size_bytes

    def uncount_task(self, framework_id: FrameworkId, task_id: TaskId) -> None:
        self.task_bytes -= self._sizes_bytes.pop((framework_id, task_id), 0)

    def add_run(self, framework: HostedFramework, run: TaskRun) -> None:
        framework.runs[run.task.task_id] = run
        self.run_count += 1
        self.count_task(framework.framework_id, run.task.task_id, self.size_bytes(run.task))
        if run.task.group:
            framework.groups.setdefault(run.task.group, {})[run.task.task_id] = run
            if run.task.group_executor:
                framework.group_executors.setdefault(run.task.group_executor, {})[run.task.task_id] = run

    def remove_run(self, framework: HostedFramework, run: TaskRun) -> None:
        if framework.runs.pop(run.task.task_id, None) is not None:
            self.run_count -= 1
            self.uncount_task(framework.framework_id, run.task.task_id)
        if run.task.group:
            for index, name in (
                (framework.groups, run.task.group),
                (framework.group_executors, run.task.group_executor),
            ):
                if members := index.get(name):
                    members.pop(run.task.task_id, None)
                    if not members:
                        del index[name]

    def add_executor(self, framework: HostedFramework, executor: Executor) -> None:
        framework.executors[executor.info.executor_id] = executor
        self.containers[executor.container_id] = executor
        self.executor_count += 1
        self._executor_pids = None

    def remove_executor(self, framework: HostedFramework, executor: Executor) -> None:
        if framework.executors.pop(executor.info.executor_id, None) is not None:
            self.executor_count -= 1
            self._executor_pids = None


def size_of(
    owner: TaskRun | Executor, workload: Workload, settings: AgentSettings, node: Node, group: Iterable[Task] = ()
) -> UpdateContainer:
    """Return the present resources, limits, closed ports and team of a command task's or an executor's container, on
    the agent at `node`. An executor's resources include its and its tasks' ports, if they are limited or published.
    A task may bind the ports of all tasks of its `group`."""
    access = workload.access
    principal = workload.frameworks[owner.framework_id].info.principal
    team = access.team_in_role(principal, owner.role)
    own_ports: Ranges = ()
    if isinstance(owner, Executor):
        command = owner.info.command
        (resources, limits) = owner.total.now()
        if team or owner.has_published_ports:
            members = (owner.info.resources, *(run.task.resources for run in owner.runs.values()))
            if ports := canonical(port_range for member in members for port_range in member.ranges("ports")):
                resources += Resources((Resource("ports", ranges=ports),))
    else:
        assert owner.task.command is not None
        command = owner.task.command
        limits = owner.task.limits
        resources = owner.task.resources - owner.task.resources.volumes()
        if owner.task.group:
            own_ports = ports_of(group)
    closed = subtract(_closed_ports(settings, node), own_ports) if team and command.is_on_host_network else ()
    resources = with_team_defaults(resources, principal, access, settings)
    return UpdateContainer(owner.container_id, resources, limits, closed, team)


def with_size(launch: LaunchContainer, size: UpdateContainer) -> LaunchContainer:
    """Return `launch` with the resources, closed ports and team of `size`; unchanged if it has no team."""
    if not size.team_name:
        return launch
    return replace(launch, resources=size.resources, closed_ports=size.closed_ports, team_name=size.team_name)


def _closed_ports(settings: AgentSettings, node: Node) -> Ranges:
    """The ports that a team's container may not take from others: those that the agent offers, and those on which it
    and the masters listen."""
    endpoints = (node, settings.http_endpoint, *map(node_of, settings.masters))
    return _with_ports_of(endpoints, settings.resources.ranges("ports"))


@functools.lru_cache(maxsize=4)
def _with_ports_of(endpoints: tuple[str, ...], ports: Ranges) -> Ranges:
    numbers = (endpoint.rpartition(":")[2] for endpoint in endpoints)
    listening = ((int(number), int(number)) for number in numbers if number.isdecimal() and int(number) < 1 << 16)
    return canonical((*ports, *listening))
