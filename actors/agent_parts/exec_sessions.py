"""Exec sessions, attachments, forwards and signals: authorization, bounds, and routing to the port `exec`.

A session runs as the task's user, with its environment, working directory and resource limits. Sessions are not
persisted: they end with the agent's process.
"""

from collections.abc import Callable
from typing import NamedTuple

import msgspec
from msgspec.structs import replace

from mesos_actor.actors.actor import SECOND_US, Context, handles
from mesos_actor.actors.agent_parts.exec_audit import ExecAudit
from mesos_actor.actors.agent_parts.launches import as_user, exit_text, with_mesos_environment
from mesos_actor.actors.agent_parts.registration import Registration
from mesos_actor.actors.agent_parts.shares import with_share
from mesos_actor.actors.agent_parts.task_kills import idle_notice, stop_cause
from mesos_actor.actors.agent_parts.workload import Executor, TaskRun, Workload
from mesos_actor.actors.composition import on_event, timer
from mesos_actor.actors.settings import AgentSettings
from mesos_actor.actors.task_ports import holds_port, inner_port, listed_ports
from mesos_actor.protocol import environment
from mesos_actor.protocol.access import AGENT_USER
from mesos_actor.protocol.errors import MesosActorError
from mesos_actor.protocol.fair_bounds import evicted
from mesos_actor.protocol.flow import MIN_PIECE_BYTES
from mesos_actor.protocol.ids import Address, ContainerId, OperationId, Principal, local, node_of
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.containers import ContainerExited, LaunchContainer
from mesos_actor.protocol.messages.exec_sessions import (
    BATCH_BYTES,
    CHUNK_BYTES,
    AttachContainer,
    CloseExec,
    ControlExec,
    EndAttachment,
    ExecResult,
    OpenAttachment,
    OpenForward,
    ReadExec,
    SendSignal,
    SignalContainer,
    SpawnExec,
    StartExec,
    StartForward,
    WriteExec,
)
from mesos_actor.protocol.messages.scheduler import Refused
from mesos_actor.protocol.messages.values import Command, NamedPort, Task
from mesos_actor.protocol.ownership import EXECUTOR_PRINCIPAL, LOCAL, may_act_for
from mesos_actor.protocol.resources.bundle import Resources
from mesos_actor.protocol.senders import Sender
from mesos_actor.protocol.validation.container import runs_in_engine
from mesos_actor.protocol.validation.network import MAX_PORT
from mesos_actor.protocol.validation.templates import MAX_SIGNAL

EXEC = local("exec")
"""The address of the port that runs exec sessions."""
MAX_SESSIONS = 192
"""Limit on running sessions; each has a supervising process."""
MAX_SESSIONS_PER_TEAM = 48
"""The most running sessions of one team on an agent."""
MAX_SESSIONS_PER_PRINCIPAL = 16
"""The most running sessions of one user on an agent."""
STEPS_PER_CPU = 4
"""The sessions for job steps that a task may have for each whole CPU, beside its other sessions."""
MAX_STEP_SESSIONS = 1_024
"""The most sessions for job steps, of all tasks together."""
MAX_PAID_SESSIONS = 1_024
"""The most sessions, of all tasks together, that count against tasks' own allowances: one for each whole CPU, and at
least one. A team gets half of what the other teams leave. Further sessions count against the limits above.
"""
MAX_ENDED = 1_000
"""The most ended sessions whose exit status is kept."""
MAX_PENDING_SIGNALS = 1_000
"""The most signal requests that wait for the port's answer."""
SILENCE_TIMER = "exec:"
"""Timer prefix, followed by the session's name: ends the session of a silent client."""
MAX_SILENCE_US = 30 * SECOND_US
"""How long a ZeroMQ client may be silent before it loses its session."""
CAUSE_TIMER = "exec-cause:"
"""Timer prefix, followed by the session's name: ends the wait for the cause of its task's end."""
CAUSE_WAIT_US = 3 * SECOND_US
"""How long a session whose task has ended waits for the containerizer to say why."""
KILLED = 9
"""The wait status of a session that the agent has closed."""
NO_ID = OperationId("")
"""The operation id of a result that answers no request."""

OnResult = Callable[[Context, ExecResult], None]
Start = StartExec | AttachContainer | StartForward
Opening = SpawnExec | OpenAttachment | OpenForward
_EVENTS = {SpawnExec: "exec", OpenAttachment: "attach", OpenForward: "forward"}


class ExecRefused(MesosActorError):
    """The error with which an agent refuses a request about an exec session. `reason`: `unknown-container`,
    `unauthorized`, `invalid`, `unsupported` or `full`.
    """

    def __init__(self, reason: str, text: str) -> None:
        super().__init__(text)
        self.reason = reason


class _NotOwner(ExecRefused):
    """The error for a container that runs, but in which the principal may not act."""


class _Slot(NamedTuple):
    """The key that a request shares with its repeats. `place` is a write's offset, or a read's number."""

    kind: type[Message]
    place: int | None = None


class ExecSession(msgspec.Struct):
    """One exec session in a container, running or ended."""

    principal: Principal
    """The client that started it."""
    account: Principal
    """The principal whose limit the session counts against: the client, or for an executor its framework's."""
    container_id: ContainerId
    kind: type[Opening]
    is_read: bool = True
    waiting: dict[_Slot, tuple[OperationId, OnResult]] = {}
    """The newest unanswered request in each slot. The port ends a session that has too many."""
    end: ExecResult | None = None
    on_end: OnResult | None = None
    """Called once with `end`, whether or not a request is waiting."""
    is_step: bool = False
    """Whether the session is a job step, which counts against its task and not against `account`."""
    is_paid: bool = False
    """Whether the session counts against its task although it is no step; see MAX_PAID_SESSIONS."""
    run: TaskRun | None = None
    """The session's task, until the session ends. None for an executor's container."""
    is_of_a_person: bool = False
    """Whether a person uses the session; see `SpawnExec.is_of_a_person`."""
    has_missed_stop: bool = False
    """It began after its task's stop signal, which therefore has not reached its command. Its success counts, but it
    may fail only because the task's servers have stopped."""
    exited: ContainerExited | None = None
    """How its container has ended."""
    awaits_cause: bool = False
    """The port has reported the task's end, and `exited` is still unknown."""

    @property
    def notice(self) -> str:
        """Return the text of `ExecResult.notice`. A client that asks only after the end must also learn why the task
        was ended.
        """
        if self.end is not None:
            return self.end.notice
        return "" if self.run is None else idle_notice(self.run)

    @property
    def is_forward(self) -> bool:
        return self.kind is OpenForward


def end_of(exited: ContainerExited, session: str = "") -> ExecResult:
    """Return a container's exit as the end of a session; an error if the exit status is unknown."""
    status = exited.signal if exited.exit_status is None else exited.exit_status << 8
    return ExecResult(
        NO_ID, session, wait_status=status, error=f"the task has ended: {exited.text:.1000}" if status is None else ""
    )


class ExecSessions:
    """The agent's part that manages exec sessions, attachments, port forwards and signals."""

    def __init__(self, registration: Registration, workload: Workload, settings: AgentSettings) -> None:
        self._settings = settings
        self._registration = registration
        self._workload = workload
        self._running: dict[str, ExecSession] = {}
        self._ended: dict[str, ExecSession] = {}
        #: Signals that the port has not confirmed, each with its sender.
        self.signals: dict[OperationId, tuple[Principal, OnResult]] = {}
        self._requests = 0
        self._since_us = 0
        self.audit = ExecAudit(registration, workload)

    @on_event("recovered")
    def note_start(self, ctx: Context, _records: object) -> None:
        self._since_us = ctx.now_us

    def __contains__(self, name: str) -> bool:
        return name in self._running or name in self._ended

    @handles(
        StartExec,
        AttachContainer,
        StartForward,
        SignalContainer,
        ReadExec,
        WriteExec,
        ControlExec,
        sender=Sender.ANYBODY,
    )
    def on_request(
        self,
        ctx: Context,
        sender: Address,
        request: Start | SignalContainer | ReadExec | WriteExec | ControlExec,
    ) -> None:
        """Serve a ZeroMQ client. Each request keeps the session alive."""
        operation_id = request.operation_id
        source = ctx.origin_of(node_of(sender)) or node_of(sender)
        session = None
        if not isinstance(request, SignalContainer):
            session = self._running.get(request.session) or self._ended.get(request.session)

        def reply(ctx: Context, result: ExecResult) -> None:
            notice = "" if session is None else session.notice
            ctx.send(sender, replace(result, operation_id=operation_id, notice=notice))

        try:
            if isinstance(request, SignalContainer):
                self.signal(ctx, ctx.principal, source, request, reply)
                return
            if "/" in request.session:
                raise ExecRefused("invalid", f"session: {request.session!r} has a '/', which is reserved for HTTP")
            if isinstance(request, StartForward):
                self._start_forward(ctx, source, request, reply)
            elif isinstance(request, StartExec | AttachContainer):
                self.start(ctx, ctx.principal, source, request, reply)
            else:
                self.forward(ctx, ctx.principal, request, reply)
        except ExecRefused as error:
            ctx.send(sender, Refused(error.reason, str(error), operation_id=operation_id, about=type(request).__name__))
        else:
            if request.session in self._running:
                ctx.set_timer(SILENCE_TIMER + request.session, MAX_SILENCE_US)

    def start(
        self,
        ctx: Context,
        principal: Principal,
        source: str,
        request: Start,
        then: OnResult,
        nested_id: str = "",
    ) -> ExecSession:
        """Start and return a session, and call `then` with the outcome. A repeat starts nothing. `source` is the
        client's address. For `nested_id`, see SpawnExec. Raises ExecRefused."""
        if request.session in self:
            session = self.find(principal, request.session)
            slot = _Slot(session.kind)
            if slot in session.waiting:
                session.waiting[slot] = (session.waiting[slot][0], then)
            else:
                then(ctx, session.end or ExecResult(request.operation_id, request.session))
            return session
        if isinstance(request, StartExec) and request.is_repeat and ctx.now_us < self._since_us + MAX_SILENCE_US:
            text = "the agent has restarted while the command was being started, so the command may or may not have run"
            raise ExecRefused("unknown-container", text)

        entry = self._entered(ctx, principal, source, request)
        launch = self.launch_of(entry)
        owner = self._workload.frameworks[entry.framework_id].info.principal
        if problem := self._access_error(principal, entry):
            raise ExecRefused("unauthorized", problem)
        account = owner if principal.startswith(EXECUTOR_PRINCIPAL) else principal
        launch = replace(launch, principal=owner, team_name=self._workload.access.team_in_role(owner, entry.role))
        if nested_id and runs_in_engine(launch.command.container, self._settings.image_types):
            text = "the task runs in Docker Engine, which has no nested containers; use a session"
            raise ExecRefused("unsupported", text)
        port_request = _request_for(request, entry, launch, nested_id)
        session = ExecSession(principal, account, entry.container_id, type(port_request))
        session.run = entry if isinstance(entry, TaskRun) else None
        session.is_of_a_person = isinstance(port_request, SpawnExec) and port_request.is_of_a_person
        session.has_missed_stop = bool(self._stop_cause(session))
        if isinstance(request, StartExec) and request.is_step and self._is_below_step_limit(entry):
            session.is_step = True
        elif self._has_paid_for(session):
            session.is_paid = True
        else:
            self._check_limits(session)

        self._running[request.session] = session
        self._workload.note_traffic(session.container_id, ctx.now_us)
        self.audit.note(ctx, principal, source, request)
        ctx.log(_EVENTS[session.kind], principal=principal, container=request.container_id, session=request.session)
        self._ask(ctx, session, port_request, then)
        return session

    def _start_forward(self, ctx: Context, source: str, request: StartForward, then: OnResult) -> None:
        task = _command_task(self._entered(ctx, ctx.principal, source, request))
        port = msgspec.json.encode(_find_port(task, request.port))
        self.start(ctx, ctx.principal, source, request, lambda ctx, result: then(ctx, replace(result, data=port)))

    def _is_below_step_limit(self, entry: TaskRun | Executor) -> bool:
        if isinstance(entry, Executor):
            return False

        steps = [session for session in self._running.values() if session.is_step]
        own = sum(session.container_id == entry.container_id for session in steps)
        cpus = entry.task.resources.scalar("cpus") // 1_000
        return own < cpus * STEPS_PER_CPU and len(steps) < MAX_STEP_SESSIONS

    def _has_paid_for(self, session: ExecSession) -> bool:
        if session.run is None:
            return False

        paid = [other for other in self._running.values() if other.is_paid]
        of_task = [other for other in paid if other.container_id == session.container_id]
        alike = sum(other.is_forward == session.is_forward for other in of_task)
        cpus = session.run.task.resources.scalar("cpus") // 1_000
        accounts = (other.account for other in paid)
        is_full = self._workload.access.is_full_for(session.account, len(paid), MAX_PAID_SESSIONS, accounts)
        return alike < max(1, cpus) and not is_full

    def _check_limits(self, session: ExecSession) -> None:
        """Check the limits on sessions. Forwards stay open for days and have no process, so they are counted apart from
        the other sessions.
        """
        team_of = self._workload.access.team_of
        counted = [other for other in self._running.values() if not (other.is_step or other.is_paid)]
        alike = [other for other in counted if other.is_forward == session.is_forward]
        of_team = [other for other in alike if team_of(other.account) == team_of(session.account)]
        own = [other for other in of_team if other.account == session.account]

        what = "forwards" if session.is_forward else "sessions"
        for holder, held, limit in (
            (f"user '{session.account}' has", own, MAX_SESSIONS_PER_PRINCIPAL),
            ("the team has", of_team, MAX_SESSIONS_PER_TEAM),
            ("all users together have", alike, MAX_SESSIONS),
        ):
            if len(held) >= limit:
                text = f"{holder} {limit} {what} on this host beyond those of each task, which is the limit; end one"
                raise ExecRefused("full", text)

    def _access_error(self, principal: Principal, entry: TaskRun | Executor) -> str | None:
        """Why the principal may not have a session in the container, or None. The container may be older than the
        access table, or than its owner's loss of its role or user."""
        access = self._workload.access
        info = self._workload.frameworks[entry.framework_id].info
        if principal == info.principal:
            user = self.launch_of(entry).command.user or AGENT_USER
            return access.user_error(principal, user, entry.role) or access.roles_error(principal, (entry.role,))
        if principal.startswith(EXECUTOR_PRINCIPAL) or access.may(principal, "exec", info):
            return None
        return f"User '{principal}' no longer has the right 'exec' for this task"

    def follow_access(self, ctx: Context) -> None:
        """End the sessions that a new access table does not allow."""
        for name, session in list(self._running.items()):
            entry = self._workload.containers.get(session.container_id)
            if entry is not None and (problem := self._access_error(session.principal, entry)):
                self._end(ctx, ExecResult(NO_ID, name, error=problem))

    def signal(self, ctx: Context, principal: Principal, source: str, request: SignalContainer, then: OnResult) -> None:
        """Signal a container's command, and call `then` with the outcome. Raises ExecRefused."""
        entry = self._entered(ctx, principal, source, request)
        _check_signal(request.signal)
        senders = (pending for pending, _ in self.signals.values())
        if self._workload.access.is_full_for(principal, len(self.signals), MAX_PENDING_SIGNALS, senders):
            raise ExecRefused("full", f"{len(self.signals)} signals are being sent already; try again")
        self.audit.note(ctx, principal, source, request)
        ctx.log("signal", principal=principal, container=request.container_id, signal=request.signal)
        self.send_signal(ctx, entry, request.signal, then, principal)

    def send_signal(
        self, ctx: Context, entry: TaskRun | Executor, number: int, then: OnResult, principal: Principal = LOCAL
    ) -> None:
        """Like `signal`, without checks. The agent's own signals are news for the program, and spare its shell."""
        operation_id = self._next_id()
        self.signals[operation_id] = (principal, then)
        ctx.send(
            EXEC, SendSignal(operation_id, self.launch_of(entry), entry.pid, number, to_programs=principal == LOCAL)
        )

    def warn(self, ctx: Context, run: TaskRun) -> None:
        """Send a task the signal that announces its stop."""

        def then(ctx: Context, result: ExecResult) -> None:
            if result.error:
                ctx.warn("limit_warning_failed", task=run.task.task_id, text=result.error)

        assert run.task.warning is not None
        self.send_signal(ctx, run, run.task.warning.signal, then)

    def _entered(
        self, ctx: Context, principal: Principal, source: str, request: Start | SignalContainer
    ) -> TaskRun | Executor:
        """Like `container`, and audit a refusal."""
        try:
            return self.container(principal, request.container_id)
        except ExecRefused as error:
            if isinstance(error, _NotOwner):
                self.audit.note(ctx, principal, source, request, "unauthorized: it is another user's")
            raise

    def container(self, principal: Principal, container_id: ContainerId) -> TaskRun | Executor:
        """Return a running container. Raises ExecRefused if it is unknown or `principal` may not act in it. One that
        `principal` may not see is refused as an unknown one."""
        entry = self._workload.containers.get(container_id)
        access = self._workload.access
        unknown = "unknown-container", f"container '{container_id}' does not run on this agent"
        if entry is None or not entry.pid:
            raise ExecRefused(*unknown)
        info = self._workload.frameworks[entry.framework_id].info
        if access.may(principal, "exec", info) or principal == EXECUTOR_PRINCIPAL + container_id:
            return entry
        if not access.may_see(principal, info):
            raise _NotOwner(*unknown)
        raise _NotOwner("unauthorized", access.refusal_text(principal, info, "exec"))

    def launch_of(self, entry: TaskRun | Executor) -> LaunchContainer:
        """Return the container's command and environment, without an executor's credentials."""
        framework = self._workload.frameworks[entry.framework_id].info
        command = entry.task.command if isinstance(entry, TaskRun) else entry.info.command
        assert command is not None
        env: dict[str, str] = {
            environment.FRAMEWORK_ID: entry.framework_id,
            environment.AGENT_ID: self._registration.agent_id,
        }
        if isinstance(entry, TaskRun):
            variable = environment.TASK_ID
            name = str(entry.task.task_id)
            grace_ms = entry.task.kill_grace_ms
        else:
            variable = environment.EXECUTOR_ID
            name = entry.info.executor_id
            grace_ms = entry.info.shutdown_grace_ms
        launch = LaunchContainer(
            entry.container_id, entry.framework_id, as_user(command, framework), Resources(), env | {variable: name}
        )
        launch = with_share(launch, entry, self._settings, self._registration, self._workload)
        if self._settings.http_endpoint and (isinstance(entry, Executor) or framework.capabilities is not None):
            return with_mesos_environment(launch, self._settings.http_endpoint, name, entry.role, grace_ms)
        return launch

    @on_event("container_exited")
    def on_container_exited(self, ctx: Context, exited: ContainerExited) -> None:
        """End the attachments and forwards to the container, each after its remaining output."""
        for name, session in list(self._running.items()):
            if session.container_id != exited.container_id:
                continue
            session.exited = exited
            if session.awaits_cause:
                self.end_with_task(ctx, name)
            elif session.kind is not SpawnExec:
                end = end_of(exited, name)
                if session.is_read and end.wait_status is not None:
                    ctx.send(EXEC, EndAttachment(name, end.wait_status))
                else:
                    self._end(ctx, end)

    def _next_id(self) -> OperationId:
        self._requests += 1
        return OperationId(str(self._requests))

    def find(self, principal: Principal, name: str) -> ExecSession:
        """Return the session. Raises ExecRefused if it is unknown or `principal` may not use it."""
        session = self._running.get(name) or self._ended.get(name)
        if session is None:
            raise ExecRefused("unknown-container", f"session {name!r} is unknown; sessions end when the agent restarts")
        if principal != session.principal and not may_act_for(session.account, principal):
            raise ExecRefused("unauthorized", f"user '{principal}' did not start session {name!r}")
        return session

    def forward(
        self, ctx: Context, principal: Principal, request: ReadExec | WriteExec | ControlExec, then: OnResult
    ) -> None:
        """Pass a request to the port, and call `then` with the answer. Raises ExecRefused."""
        session = self.find(principal, request.session)
        max_bytes = CHUNK_BYTES if session.is_step else BATCH_BYTES
        if isinstance(request, WriteExec) and len(request.data) > max_bytes:
            raise ExecRefused("invalid", f"data: {len(request.data)} bytes; send at most {max_bytes} at a time")
        if isinstance(request, ReadExec):
            _check_read(request, session.is_step)
        if isinstance(request, ControlExec):
            _check_signal(request.signal)
            if request.hang_up and request.signal and session.end is None:
                ctx.send(EXEC, replace(request, operation_id=self._next_id()))
            if request.hang_up:
                self.close(ctx, request.session)
        if session.end is None:
            if isinstance(request, WriteExec) and request.data:
                self._workload.note_traffic(session.container_id, ctx.now_us)
            self._ask(ctx, session, request, then)
        else:
            then(ctx, session.end)

    def _ask(
        self,
        ctx: Context,
        session: ExecSession,
        request: Opening | ReadExec | WriteExec | ControlExec,
        then: OnResult,
    ) -> None:
        operation_id = self._next_id()
        place = None
        if isinstance(request, WriteExec):
            place = request.offset_bytes
        elif isinstance(request, ReadExec):
            place = request.number
        session.waiting[_Slot(type(request), place)] = (operation_id, then)
        ctx.send(EXEC, replace(request, operation_id=operation_id))

    @handles(ExecResult, sender=Sender.PORT)
    def on_result(self, ctx: Context, _sender: Address, result: ExecResult) -> None:
        """Pass the port's answer on. An exit status or an error ends the session."""
        if result.operation_id in self.signals:
            self.signals.pop(result.operation_id)[1](ctx, result)
        elif result.wait_status is not None:
            self._on_wait_status(ctx, result)
        elif result.error:
            self._end(ctx, result)
        elif (session := self._running.get(result.session)) is not None:
            if result.data:
                self._workload.note_traffic(session.container_id, ctx.now_us)
            for slot, (operation_id, then) in list(session.waiting.items()):
                if operation_id == result.operation_id:
                    del session.waiting[slot]
                    then(ctx, result)

    def _on_wait_status(self, ctx: Context, result: ExecResult) -> None:
        """Handle the exit of a session's command. A command may answer its task's stop signal with any status, even 0,
        so none counts after that signal.
        """
        session = self._running.get(result.session)
        if session is None or not session.is_of_a_person:
            self._end(ctx, result)
            return

        is_stopped = bool(self._stop_cause(session))
        is_late_success = session.has_missed_stop and result.wait_status == 0
        if not result.is_cut_short and (is_late_success or not is_stopped):
            self._end(ctx, result)
        elif is_stopped or session.exited is not None:
            self.end_with_task(ctx, result.session)
        elif not session.awaits_cause:
            session.awaits_cause = True
            ctx.set_timer(CAUSE_TIMER + result.session, CAUSE_WAIT_US)

    def _stop_cause(self, session: ExecSession) -> str:
        has_ended_unasked = session.exited is not None and not session.exited.killed
        if session.run is None or has_ended_unasked:
            return ""
        return stop_cause(session.run, self._workload)

    @timer(CAUSE_TIMER)
    def end_with_task(self, ctx: Context, name: str) -> None:
        """End a session with an error that says what has become of its task."""
        session = self._running[name]
        task = "the task" if session.run is None else f"the task {session.run.task.task_id}"
        text = f"{task} has ended"
        if cause := self._stop_cause(session):
            text = f"{task} was {cause}"
        elif session.exited is not None:
            text += f": {exit_text(session.exited):.1000}"
        self._end(ctx, ExecResult(NO_ID, name, error=f"the command was cut short: {text}"))

    @timer(SILENCE_TIMER)
    def close(self, ctx: Context, name: str) -> None:
        """End a session whose client is gone. A client that returns must not take that for the command's death."""
        error = ""
        if name in self._running and self._running[name].is_of_a_person:
            error = (
                f"the session has ended, because its client hung up or was silent for {MAX_SILENCE_US // SECOND_US} s"
            )
        self._end(ctx, ExecResult(NO_ID, name, wait_status=KILLED, error=error))

    def forget(self, name: str) -> None:
        """Drop the exit status of an ended session."""
        self._ended.pop(name, None)

    def _end(self, ctx: Context, result: ExecResult) -> None:
        session = self._running.pop(result.session, None)
        if session is None:
            return
        ctx.send(EXEC, CloseExec(result.session))
        ctx.cancel_timer(SILENCE_TIMER + result.session)
        if session.awaits_cause:
            ctx.cancel_timer(CAUSE_TIMER + result.session)
        session.end = replace(result, notice=session.notice)
        session.run = None
        self._ended[result.session] = session
        if len(self._ended) > MAX_ENDED:
            (at,) = evicted([self._workload.access.team_of(session.account) for session in self._ended.values()], 1)
            del self._ended[list(self._ended)[at]]
        waiting, session.waiting = session.waiting, {}
        for _, then in waiting.values():
            then(ctx, result)
        on_end, session.on_end = session.on_end, None
        if on_end is not None:
            on_end(ctx, result)


def _request_for(request: Start, entry: TaskRun | Executor, launch: LaunchContainer, nested_id: str) -> Opening:
    """Return what the port `exec` is to do. Raises ExecRefused."""
    if isinstance(request, StartExec):
        launch = _with_command(launch, request.command)
        return SpawnExec(
            NO_ID,
            request.session,
            launch,
            entry.pid,
            request.terminal,
            nested_id,
            request.keeps_detached,
            request.command.cwd,
        )

    if isinstance(request, StartForward):
        task = _command_task(entry)
        number = _find_port(task, request.port).number
        if request.as_task and request.port.isdecimal():  # the number is meant as the task sees it
            return OpenForward(NO_ID, request.session, launch, entry.pid, number, as_task=True)

        number = inner_port(task, number)
        refusal = "" if holds_port(task, number) else _no_port_text(task, str(number))
        return OpenForward(NO_ID, request.session, launch, entry.pid, number, refusal, request.as_task)

    if request.input and not launch.command.terminal:
        raise ExecRefused(
            "invalid", "input: the task has no terminal; attach without input, or launch the task with a terminal"
        )
    return OpenAttachment(NO_ID, request.session, launch, entry.pid, request.input, request.from_start)


def _command_task(entry: TaskRun | Executor) -> Task:
    if isinstance(entry, Executor):  # it outlives its tasks, whose ports then go to others
        raise ExecRefused("unsupported", "an executor runs this task; only the ports of a command can be forwarded")
    return entry.task


def _find_port(task: Task, word: str) -> NamedPort:
    """Return the port that `StartForward.port` means; without a name if it is not listed. Raises ExecRefused."""
    ports = listed_ports(task.discovery, task.resources)
    found = next((port for port in ports if word in ("", port.name, str(port.number))), None)
    if found is None and word.isdecimal():
        found = NamedPort(int(word))
    if found is None or not 1 <= found.number <= MAX_PORT:
        raise ExecRefused("invalid", _no_port_text(task, word))
    return found


def _no_port_text(task: Task, word: str) -> str:
    own = ", ".join(f"{port.name} ({port.number})" for port in listed_ports(task.discovery, task.resources))
    if not own:
        return f"{task.task_id} has no ports; give its job a port with `ports = 1`, and listen on $PORT0"
    return f"{task.task_id} has no port {word:.100}; choose among {own:.500}, or add it to the job's `ports`"


def _check_read(read: ReadExec, is_step: bool) -> None:
    limit_bytes = BATCH_BYTES
    if is_step:  # a host has many more of these than of other sessions
        limit_bytes = CHUNK_BYTES
        if read.number is not None:
            raise ExecRefused("invalid", "number: a step has one read open at a time; leave the number out")
    if not MIN_PIECE_BYTES <= read.max_bytes <= limit_bytes:
        raise ExecRefused("invalid", f"max_bytes: {read.max_bytes}; ask for {MIN_PIECE_BYTES} to {limit_bytes}")


def _check_signal(number: int) -> None:
    if not 0 <= number <= MAX_SIGNAL:
        raise ExecRefused("invalid", f"signal: {number} is no signal; use 1 to {MAX_SIGNAL}")


def _with_command(launch: LaunchContainer, asked: Command) -> LaunchContainer:
    if asked != Command(asked.argv, asked.shell, asked.env, cwd=asked.cwd, input=asked.input):
        raise ExecRefused(
            "invalid", "command: only arguments, environment and directory may be set; the rest is the task's"
        )
    own = launch.command
    return replace(
        launch, command=replace(own, argv=asked.argv, shell=asked.shell, env=own.env | asked.env, input=asked.input)
    )
