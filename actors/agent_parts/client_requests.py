"""Requests that clients send directly to an agent: sandbox files, resource usage, recently ended tasks.

Each request is forwarded to the responsible port under an internal id. The reply carries the client's id again.
"""

from collections.abc import Callable, Mapping, Sequence

import msgspec
from msgspec.structs import replace

from mesos_actor.actors.actor import Context, handles
from mesos_actor.actors.agent_parts import held_reads
from mesos_actor.actors.agent_parts.gpu_use import GpuUse
from mesos_actor.actors.agent_parts.launches import CONTAINERIZER
from mesos_actor.actors.agent_parts.workload import UNKNOWN, TaskRun, Workload
from mesos_actor.protocol.flow import PIECE_BYTES
from mesos_actor.protocol.ids import Address, ContainerId, FrameworkId, OperationId, Principal, id_number
from mesos_actor.protocol.job_keys import acting_in, split_limited
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.clients import MAX_PAGE, Query, QueryResult
from mesos_actor.protocol.messages.containers import (
    MAX_LISTINGS,
    STDIN,
    STREAMS,
    ContainerUsage,
    FileData,
    FileList,
    FindRemovals,
    ListFiles,
    MeasureContainers,
    OutputConsumed,
    ReadFile,
    RemovalsFound,
    ResultsFetched,
    Usage,
    WriteFile,
)
from mesos_actor.protocol.messages.exec_sessions import (
    AttachContainer,
    ControlExec,
    ReadExec,
    SignalContainer,
    StartExec,
    StartForward,
    WriteExec,
)
from mesos_actor.protocol.messages.health import HostMeasured
from mesos_actor.protocol.messages.scheduler import Refused
from mesos_actor.protocol.messages.values import FrameworkInfo
from mesos_actor.protocol.ownership import EXECUTOR_PRINCIPAL, LOCAL, may_act_for
from mesos_actor.protocol.senders import Sender

SANDBOX = held_reads.SANDBOX
"""The address of the port that reads sandboxes."""
SOME_CONTAINERS = OperationId("some")
"""The operation id of a measurement of only some containers."""
MAX_WAITING = 1_000
"""Limit on pending requests; further ones are refused as `full`. A client gets half of what others leave."""
DEADLINE_US = 10_000_000
"""Timeout for a port's reply; after it, the request is dropped to make space for others."""
USAGE_MAX_AGE_US = 1_000_000
"""How long a measurement of the containers is reused (Mesos: 15 s)."""
MAX_READ_BYTES = PIECE_BYTES
"""Limit on the file data in one reply."""


class UsageRow(Usage, frozen=True, kw_only=True):
    """One row of `usage`: a container's usage, and what runs in it."""

    framework_id: str
    task_id: str
    executor_id: str
    name: str
    gpus: int = 0
    """How many GPUs the container has. The following fields are sums over those GPUs, and None unless they are
    measured.
    """
    gpu_percent: int | None = None
    gpu_memory_bytes: int | None = None
    gpu_time_ms: int | None = None


class CompletedRow(msgspec.Struct, frozen=True, omit_defaults=True):
    """One row of an agent's query `completed`: a recently ended task."""

    container_id: str
    framework_id: str
    task_id: str
    name: str
    state: str


SlowRequest = ListFiles | FindRemovals
Request = SlowRequest | ReadFile | WriteFile | Query
type OnFile = Callable[[Context, FileData | FileList], None]
type OnUsage = Callable[[Context, Mapping[ContainerId, Usage]], None]


def may_see(workload: Workload, principal: Principal, framework_id: FrameworkId, container_id: ContainerId) -> bool:
    """Return whether `principal` may see a container's state: a client by the access table, an executor its own."""
    if principal.startswith(EXECUTOR_PRINCIPAL):
        return principal == EXECUTOR_PRINCIPAL + container_id
    return workload.access.may_see(principal, _info_of(workload, framework_id))


def may_read(workload: Workload, principal: Principal, framework_id: FrameworkId, container_id: ContainerId) -> bool:
    """Return whether `principal` may read a sandbox: a client by the access table, an executor its own."""
    if principal.startswith(EXECUTOR_PRINCIPAL):
        return principal == EXECUTOR_PRINCIPAL + container_id
    return workload.access.may_read_sandboxes(principal, workload.sandbox_owner(framework_id))


def resolve_limited(workload: Workload, principal: Principal, message: Message) -> Principal:
    """Return the owner of a job's credential, if the message stays within the job's role. Otherwise return the limited
    `principal`, which the handlers refuse, or show only what is in that role."""
    owner, role = split_limited(principal)
    assert role is not None
    # A session's id is known only to whoever has started the session.
    if not workload.access.is_limited(owner, role) or isinstance(message, ReadExec | WriteExec | ControlExec):
        return owner

    if isinstance(message, ResultsFetched):
        return acting_in(principal, workload.sandbox_owner(message.framework_id).roles)
    if isinstance(message, StartExec | AttachContainer | StartForward | SignalContainer | WriteFile):
        container = workload.containers.get(message.container_id)
        # Without a container, this can only be the repetition of a request, or will be refused.
        return owner if container is None else acting_in(principal, (container.role,))
    return principal


def read_refusal_text(principal: Principal) -> str:
    text = f"user '{principal}' may not read this task's files; that needs its role or the right 'exec'"
    return f"{text}; use a key with its role, or the cluster's"


def _info_of(workload: Workload, framework_id: FrameworkId) -> FrameworkInfo:
    hosted = workload.frameworks.get(framework_id)
    return workload.owners.of(framework_id) if hosted is None else hosted.info


class _Pending(msgspec.Struct, frozen=True):
    sender: Address
    since_us: int
    request: Request
    principal: Principal


class ClientRequests:
    """The agent's part that serves clients' file reads and queries. It holds the pending requests, oldest first, and
    the latest usage measurement.
    """

    def __init__(
        self, workload: Workload, gpu_use: GpuUse, kept_ms: int, is_unfetched: Callable[[ContainerId], bool]
    ) -> None:
        self.kept_ms = kept_ms
        """How long a sandbox stays after its task's end."""
        self.held_reads = held_reads.HeldReads(workload, self._read_refusal)
        self._is_unfetched = is_unfetched
        self._gpu_use = gpu_use
        self._load_rows: tuple[str, ...] = ()
        self._workload = workload
        self._waiting: dict[OperationId, _Pending] = {}
        self._on_usage: list[tuple[Principal, OnUsage]] = []
        self._on_some_usage: OnUsage | None = None
        self._on_file: dict[OperationId, OnFile] = {}
        self._number = 0
        self._usages: dict[ContainerId, Usage] = {}
        self._measured_us: int | None = None

    def _add_pending(self, ctx: Context, sender: Address, request: Request) -> OperationId | None:
        """Return an internal id for the request. If too many are pending, refuse the request and return None."""
        for name, waiting in list(self._waiting.items()):
            if ctx.now_us - waiting.since_us < DEADLINE_US:
                break
            if not isinstance(waiting.request, SlowRequest):  # a slow listing still has its place in the port
                del self._waiting[name]
        alike = list(self._waiting.values())
        limit = MAX_WAITING
        if isinstance(request, SlowRequest):
            alike = [pending for pending in alike if isinstance(pending.request, SlowRequest)]
            limit = MAX_LISTINGS
        if self._workload.access.is_full_for(
            ctx.principal, len(alike), limit, (pending.principal for pending in alike)
        ):
            self._refuse(ctx, sender, request, "full", f"the agent answers {len(alike)} questions already")
            return None
        self._number += 1
        name = OperationId(f"q{self._number}")
        self._waiting[name] = _Pending(sender, ctx.now_us, request, ctx.principal)
        return name

    def _refuse(self, ctx: Context, sender: Address, request: Request, reason: str, text: str) -> None:
        about = type(request).__name__
        ctx.send(sender, Refused(reason, text, operation_id=request.operation_id, about=about))

    # -- files ------------------------------------------------------------------------------------------------------

    @handles(ReadFile, ListFiles, sender=Sender.ANYBODY)
    def on_read(self, ctx: Context, sender: Address, message: ReadFile | ListFiles) -> None:
        """Forward the request to the sandbox port, if the sender may read each sandbox that it names."""
        if problem := self._read_refusal(ctx.principal, message):
            self._refuse(ctx, sender, message, "unauthorized", problem)
        elif isinstance(message, ReadFile) and self.held_reads.takes(ctx.principal, message):
            self._note_consumed(ctx, message)
            self.held_reads.hold(ctx, sender, self._for_port(message))
        elif (name := self._add_pending(ctx, sender, message)) is not None:
            if isinstance(message, ReadFile):
                self._note_consumed(ctx, message)
                message = replace(self._for_port(message), wait_ms=0)
            ctx.send(SANDBOX, replace(message, operation_id=name))

    def _read_refusal(self, principal: Principal, request: ReadFile | ListFiles) -> str:
        shared = request.whole_files if isinstance(request, ReadFile) else ()
        containers = [request.container_id, *(place.container_id for place in shared)]
        if all(may_read(self._workload, principal, request.framework_id, name) for name in containers):
            return ""
        return read_refusal_text(principal)

    def _for_port(self, read: ReadFile) -> ReadFile:
        access = self._workload.access
        owner = _info_of(self._workload, read.framework_id).principal
        team = access.team_of(owner) if access.enforced else ""
        return replace(read, length_bytes=max(0, min(read.length_bytes, MAX_READ_BYTES)), team_name=team)

    def _note_consumed(self, ctx: Context, read: ReadFile) -> None:
        """Note how much of a stream was consumed. Only a read by the job's owner counts."""
        run = self._workload.containers.get(read.container_id)
        if read.consumed_bytes is None or not isinstance(run, TaskRun) or read.path not in STREAMS:
            return

        is_attached = run.task.command is not None and run.task.command.output.is_attached
        if is_attached and may_act_for(_info_of(self._workload, run.framework_id).principal, ctx.principal):
            ctx.send(CONTAINERIZER, OutputConsumed(read.container_id, read.path, read.consumed_bytes))

    @handles(FindRemovals, sender=Sender.ANYBODY)
    def on_find_removals(self, ctx: Context, sender: Address, message: FindRemovals) -> None:
        """Answer which sandboxes were removed. A job's owner is forgotten after the job's last sandbox, and must still
        learn what has happened. So without a known owner, any user who has a container's id is told whether, when and
        why its sandbox was removed.
        """
        is_unowned = _info_of(self._workload, message.framework_id) is UNKNOWN
        is_allowed = is_unowned or may_see(self._workload, ctx.principal, message.framework_id, ContainerId(""))
        if not is_allowed or ctx.principal.startswith(EXECUTOR_PRINCIPAL):
            self._refuse(ctx, sender, message, "unauthorized", read_refusal_text(ctx.principal))
        elif (name := self._add_pending(ctx, sender, message)) is not None:
            ctx.send(SANDBOX, replace(message, operation_id=name))

    @handles(RemovalsFound, sender=Sender.PORT)
    def on_removals_found(self, ctx: Context, _sender: Address, message: RemovalsFound) -> None:
        waiting = self._waiting.pop(message.operation_id, None)
        if waiting is not None and isinstance(request := waiting.request, FindRemovals):
            unfetched = tuple(filter(self._is_unfetched, request.containers))
            ctx.send(waiting.sender, RemovalsFound(request.operation_id, message.removals, self.kept_ms, unfetched))

    def read_own(self, ctx: Context, request: ReadFile | ListFiles, then: OnFile) -> None:
        """Read a sandbox for a part of this agent, which must bound its open requests."""
        name = OperationId(f"own{ctx.rng.getrandbits(64):x}")
        self._on_file[name] = then
        if isinstance(request, ReadFile):
            request = replace(request, team_name=LOCAL)  # on a thread of its own
        ctx.send(SANDBOX, replace(request, operation_id=name))

    @handles(WriteFile, sender=Sender.ANYBODY)
    def on_write(self, ctx: Context, sender: Address, message: WriteFile) -> None:
        """Only the framework's own principal may write to the input of its commands."""
        framework = self._workload.frameworks.get(message.framework_id)
        container = self._workload.containers.get(message.container_id)
        if framework is None or container is None or container.framework_id != message.framework_id:
            text = f"container '{message.container_id}' of job {id_number(message.framework_id)} does not run here"
            self._refuse(ctx, sender, message, "unknown-container", text)
        elif not may_act_for(framework.info.principal, ctx.principal):
            text = f"user '{ctx.principal}' may not write to what job {id_number(message.framework_id)} runs"
            self._refuse(ctx, sender, message, "unauthorized", text)
        elif problem := self._workload.access.lost_role_error(ctx.principal, (container.role,)):
            self._refuse(ctx, sender, message, "unauthorized", problem)
        elif message.path != STDIN:
            text = f"path: {message.path!r:.200} cannot be written to, only {STDIN!r}"
            self._refuse(ctx, sender, message, "invalid", text)
        elif (name := self._add_pending(ctx, sender, replace(message, data=b""))) is not None:  # 1,000 may be pending
            if message.data:
                self._workload.note_traffic(message.container_id, ctx.now_us)
            ctx.send(CONTAINERIZER, replace(message, operation_id=name))

    @handles(FileData, FileList, sender=Sender.PORT)
    def on_file(self, ctx: Context, _sender: Address, message: FileData | FileList) -> None:
        waiting = self._waiting.pop(message.operation_id, None)
        if waiting is not None:
            ctx.send(waiting.sender, replace(message, operation_id=waiting.request.operation_id))
        elif message.operation_id in self._on_file:
            self._on_file.pop(message.operation_id)(ctx, message)
        elif isinstance(message, FileData):
            self.held_reads.on_file(ctx, message)

    # -- rows -------------------------------------------------------------------------------------------------------

    @handles(Query, sender=Sender.ANYBODY)
    def on_query(self, ctx: Context, sender: Address, message: Query) -> None:
        """Answer `usage` (of each running container), `load` (of the host) or `completed` (recently ended tasks)."""
        if ctx.principal.startswith(EXECUTOR_PRINCIPAL):
            self._refuse(ctx, sender, message, "unauthorized", f"user '{ctx.principal}' may not ask for this")
        elif message.what == "completed":
            rows = [
                CompletedRow(c.container_id, c.framework_id, c.task_id, c.name, c.state.value)
                for c in self._workload.ended
            ]
            self._answer(ctx, sender, ctx.principal, message, rows)
        elif message.what == "load":
            ctx.send(sender, QueryResult(message.operation_id, self._load_rows, ""))
        elif message.what != "usage":
            text = f"what: '{message.what}' is not known to an agent; ask for 'load', 'usage' or 'completed'"
            self._refuse(ctx, sender, message, "invalid", text)
        elif self._measured_us is not None and ctx.now_us - self._measured_us <= USAGE_MAX_AGE_US:
            self._answer(ctx, sender, ctx.principal, message, self._usage_rows(ctx.now_us))
        else:
            name = self._add_pending(ctx, sender, message)
            if name is not None:
                ctx.send(CONTAINERIZER, MeasureContainers(tuple(self._workload.containers), name))

    @handles(HostMeasured, sender=Sender.PORT)
    def on_host_measured(self, _ctx: Context, _sender: Address, message: HostMeasured) -> None:
        self._load_rows = (msgspec.json.encode(message).decode(),)

    def measure(self, ctx: Context, then: OnUsage, reader: Principal = LOCAL) -> bool:
        """Call `then` with the next measurement of all containers. Returns False if too many callers wait."""
        if self._workload.access.is_full_for(
            reader, len(self._on_usage), MAX_WAITING, (requester for requester, _ in self._on_usage)
        ):
            return False
        if not self._on_usage:
            ctx.send(CONTAINERIZER, MeasureContainers(tuple(self._workload.containers)))
        self._on_usage.append((reader, then))
        return True

    def measure_some(self, ctx: Context, container_ids: Sequence[ContainerId], then: OnUsage) -> None:
        """Call `then` with a measurement of only these containers, unless the last such measurement still runs."""
        if self._on_some_usage is None:
            self._on_some_usage = then
            ctx.send(CONTAINERIZER, MeasureContainers(tuple(container_ids), SOME_CONTAINERS))

    @handles(ContainerUsage, sender=Sender.PORT)
    def on_usage(self, ctx: Context, _sender: Address, message: ContainerUsage) -> None:
        usages = {usage.container_id: usage for usage in message.usages}
        if message.operation_id == SOME_CONTAINERS and self._on_some_usage is not None:
            self._on_some_usage(ctx, usages)
            self._on_some_usage = None
            return

        self._usages = usages
        self._measured_us = ctx.now_us
        while self._on_usage:
            self._on_usage.pop()[1](ctx, self._usages)
        waiting = self._waiting.pop(message.operation_id, None)
        if waiting is not None and isinstance(waiting.request, Query):
            self._answer(ctx, waiting.sender, waiting.principal, waiting.request, self._usage_rows(ctx.now_us))

    def _usage_rows(self, now_us: int) -> list[UsageRow]:
        rows: list[UsageRow] = []
        for container_id, usage in self._usages.items():
            entry = self._workload.containers.get(container_id)
            if entry is None:
                continue
            task = entry.task if isinstance(entry, TaskRun) else None
            gpus = self._gpu_use.of(container_id, now_us)
            rows.append(
                UsageRow(
                    **msgspec.structs.asdict(usage),
                    framework_id=entry.framework_id,
                    task_id="" if task is None else task.task_id,
                    executor_id="" if isinstance(entry, TaskRun) else entry.info.executor_id,
                    name="" if task is None else task.name,
                    gpus=len(entry.gpus),
                    gpu_percent=None if gpus is None else gpus.busy_percent,
                    gpu_memory_bytes=None if gpus is None else gpus.used_bytes,
                    gpu_time_ms=entry.stream.gpu_time_ms if isinstance(entry, TaskRun) else None,
                )
            )
        return rows

    def _answer(
        self, ctx: Context, sender: Address, principal: Principal, query: Query, rows: Sequence[UsageRow | CompletedRow]
    ) -> None:
        """Send one page of the matching rows that `principal` may see, ordered by container id."""
        unknown = [name for name in query.match if rows and not hasattr(rows[0], name)]
        if unknown:
            self._refuse(ctx, sender, query, "invalid", f"match: there is no field '{unknown[0]}' in '{query.what}'")
            return
        limit = max(1, min(query.limit, MAX_PAGE))
        found = [
            row
            for row in sorted(rows, key=lambda row: row.container_id)
            if row.container_id > query.after
            and may_see(self._workload, principal, FrameworkId(row.framework_id), ContainerId(row.container_id))
            and all(str(getattr(row, name)) == value for name, value in query.match.items())
        ]
        page = found[:limit]
        texts = tuple(msgspec.json.encode(row).decode() for row in page)
        ctx.send(sender, QueryResult(query.operation_id, texts, page[-1].container_id if len(found) > limit else ""))
