"""The container calls of Mesos' agent API, as exec sessions (agent_parts/exec_sessions.py).

LAUNCH_NESTED_CONTAINER_SESSION streams the output, and the session ends with that connection. LAUNCH_NESTED_CONTAINER
starts a session that has no connection. Each ATTACH call for a task's terminal has a session of its own. Each direction
moves at the pace of its reader. Source: Mesos src/slave/http.cpp.
"""

import contextlib
import functools
from collections import deque
from collections.abc import Callable, Iterator

import msgspec
from msgspec.structs import replace

from mesos_actor.actors.actor import Context, handles
from mesos_actor.actors.agent_parts.exec_sessions import (
    KILLED,
    NO_ID,
    ExecRefused,
    ExecSession,
    ExecSessions,
    OnResult,
    end_of,
)
from mesos_actor.actors.agent_parts.workload import Executor, TaskRun
from mesos_actor.actors.composition import on_event
from mesos_actor.features.gateway.answers import HTTP, JSON, CallError, answer, refuse
from mesos_actor.features.gateway.headers import choose_media_type
from mesos_actor.features.mesos_api.conversion.translation import Json, command_of
from mesos_actor.features.mesos_api.encoding.codec import PROTOBUF, READERS, accepted_kind, records
from mesos_actor.features.mesos_api.encoding.recordio import RecordReader
from mesos_actor.features.mesos_api.master.process_endpoints import Reply
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.ids import Address, ContainerId, Principal, id_error
from mesos_actor.protocol.messages.containers import ContainerExited
from mesos_actor.protocol.messages.exec_sessions import (
    CHUNK_BYTES,
    AttachContainer,
    ControlExec,
    ExecResult,
    ReadExec,
    SignalContainer,
    StartExec,
    Window,
    WriteExec,
)
from mesos_actor.protocol.messages.http import (
    AwaitDrain,
    Headers,
    HttpBody,
    HttpChunks,
    HttpRequest,
    HttpResponse,
    ResumeBody,
)
from mesos_actor.protocol.senders import Sender

RECORDIO = "application/recordio"
"""The media type of a stream of RecordIO records."""
MAX_INPUTS = 128
"""Limit on the agent's open input streams."""
MAX_INPUTS_PER_PRINCIPAL = 16
"""Limit on one principal's open input streams."""
MAX_INPUT_RECORD_BYTES = 1 << 20
"""Limit on the buffer of an input stream, which any principal can fill before the stream names a session."""
MAX_WAITERS = 1_000
"""Limit on the waiting requests of one principal."""
NO_TERMINAL = "I/O switchboard server was disabled for this container"
"""The error for attaching to a container that has no terminal. Mesos' command line recognizes this text."""


class _Session(msgspec.Struct):
    """A running session with the HTTP request that started it."""

    name: str
    request: HttpRequest
    media_type: str = ""
    """The media type of the output, which the response carries; empty if it carries none."""
    is_detached: bool = False
    """Whether the session outlasts its request."""
    read_bytes: int = 0
    written_bytes: int = 0
    input: deque[bytes] = msgspec.field(default_factory=deque)
    """Chunks to write; the first is being written."""


class _Input(msgspec.Struct):
    """An ATTACH_CONTAINER_INPUT request."""

    request: HttpRequest
    reader: RecordReader
    name: str = ""
    """The session; empty before the first record."""
    is_complete: bool = False


class NestedContainers:
    """The part of an agent that serves Mesos' calls for nested containers, by running exec sessions. Every method that
    takes an HTTP request raises CallError if the request is refused at once.
    """

    def __init__(self, sessions: ExecSessions) -> None:
        self._sessions = sessions
        self._running: dict[str, _Session] = {}
        self._inputs: dict[int, _Input] = {}
        self._waiters: dict[int, tuple[str, Reply, Principal]] = {}
        #: Calls that have no agent.Response, by type.
        self.calls: dict[str, Callable[[Context, HttpRequest, Json], None]] = {
            "LAUNCH_NESTED_CONTAINER_SESSION": self._launch_session,
            "LAUNCH_NESTED_CONTAINER": functools.partial(self._launch, "launch_nested_container"),
            "LAUNCH_CONTAINER": functools.partial(self._launch, "launch_container"),
            "ATTACH_CONTAINER_OUTPUT": self._attach_output,
            "ATTACH_CONTAINER_INPUT": _not_streamed,
            **dict.fromkeys(("KILL_CONTAINER", "KILL_NESTED_CONTAINER"), self._kill),
            **dict.fromkeys(("REMOVE_CONTAINER", "REMOVE_NESTED_CONTAINER"), self._remove),
        }

    # -- launch and output --------------------------------------------------------------------------------------------

    def _launch(self, kind: str, ctx: Context, request: HttpRequest, call: Json) -> None:
        start = start_of(call, kind)
        if start.session in self._sessions:
            self._find(request, start.session)
            answer(ctx, request, 202)
            return
        session = _Session(start.session, request, is_detached=True)

        def started(ctx: Context, result: ExecResult) -> None:
            answer(ctx, request, 400 if result.error else 200, result.error)
            if result.error:
                self._sessions.forget(session.name)  # or a retry would get 202
            else:
                self._read(ctx, session)  # the output goes to files, so this read waits for the exit status

        self._start(ctx, session, start, started)

    def _start(self, ctx: Context, session: _Session, start: StartExec | AttachContainer, then: OnResult) -> None:
        if start.session in self._sessions:
            raise CallError(409, f"Container {shown(start.session)} exists already; choose another id")
        nested_id = session.name.rpartition("/")[2] if session.is_detached else ""
        with as_call_error(CallError(400, f"Parent container {shown(start.container_id)} does not exist")):
            source = f"{session.request.peer} (HTTP)"
            started = self._sessions.start(ctx, session.request.principal, source, start, then, nested_id)
        started.on_end = self._ended
        started.is_read = bool(session.media_type) or session.is_detached
        self._running[session.name] = session

    def _launch_session(self, ctx: Context, request: HttpRequest, call: Json) -> None:
        self._stream_output(ctx, request, start_of(call, SESSION))

    def _stream_output(self, ctx: Context, request: HttpRequest, start: StartExec | AttachContainer) -> None:
        wrapped = choose_media_type(request.headers.get("accept", ""), (JSON, PROTOBUF, RECORDIO)) == RECORDIO
        accept = request.headers.get("message-accept" if wrapped else "accept", JSON)
        media_type = accepted_kind(replace(request, headers={"accept": accept}))
        headers: Headers = (("Content-Type", media_type),)
        if wrapped:
            headers = (("Content-Type", RECORDIO), ("Message-Content-Type", media_type))
        session = _Session(start.session, request, media_type)

        def started(ctx: Context, result: ExecResult) -> None:
            if result.error:
                answer(ctx, request, 400, result.error)
            else:
                ctx.send(HTTP, HttpResponse(request.exchange, 200, headers, more=True))
                self._read(ctx, session)

        self._start(ctx, session, start, started)

    def _read(self, ctx: Context, session: _Session) -> None:
        exchange = session.request.exchange

        def then(ctx: Context, result: ExecResult) -> None:
            if not result.data:
                return
            session.read_bytes += len(result.data)
            if session.is_detached:  # only the start-up of the supervisor can have written this
                self._read(ctx, session)
                return
            output = {"type": "DATA", "data": {"type": "STDERR" if result.is_stderr else "STDOUT", "data": result.data}}
            ctx.send(HTTP, HttpChunks(exchange, (records("agent.ProcessIO", output, session.media_type == JSON),)))
            ctx.send(HTTP, AwaitDrain(exchange))

        self._sessions.forward(ctx, session.request.principal, ReadExec(NO_ID, session.name, session.read_bytes), then)

    def _launched_by(self, exchange: int) -> _Session | None:
        return next((session for session in self._running.values() if session.request.exchange == exchange), None)

    def on_drained(self, ctx: Context, exchange: int) -> None:
        """Continue the output of this exchange, if it is a session's."""
        if session := self._launched_by(exchange):
            self._read(ctx, session)

    def on_gone(self, ctx: Context, exchange: int) -> None:
        """Forget a request that has ended or whose client has disconnected, and kill the session that it launched."""
        self._inputs.pop(exchange, None)
        self._waiters.pop(exchange, None)
        if (session := self._launched_by(exchange)) and not session.is_detached:
            self._sessions.close(ctx, session.name)

    def _ended(self, ctx: Context, result: ExecResult) -> None:
        if (session := self._running.pop(result.session)).media_type:
            ctx.send(HTTP, HttpChunks(session.request.exchange, last=True))
        self._continue_inputs(ctx, result.session)
        self._answer_waiters(ctx, result)

    @on_event("container_exited")
    def on_container_exited(self, ctx: Context, exited: ContainerExited) -> None:
        """Answer the requests that wait for the container of a task or an executor."""
        if self._waiters:
            self._answer_waiters(ctx, end_of(exited, exited.container_id))

    def _answer_waiters(self, ctx: Context, result: ExecResult) -> None:
        for exchange, (name, reply, _) in list(self._waiters.items()):
            if name == result.session:
                del self._waiters[exchange]
                reply(ctx, termination(result))

    def _attach_output(self, ctx: Context, request: HttpRequest, call: Json) -> None:
        name = name_of(call["container_id"])
        if "/" in name:
            self._check_attachable(request, name)
            raise CallError(501, "The output of a session goes only to the connection that launched it")
        self._stream_output(ctx, request, self._attachment(request, name, has_input=False))

    def _attachment(self, request: HttpRequest, name: str, has_input: bool) -> AttachContainer:
        if not self._sessions.launch_of(self._container(request, name)).command.terminal:
            raise CallError(500, NO_TERMINAL)
        return AttachContainer(NO_ID, f"{name}/attachment/{request.exchange}", ContainerId(name), has_input)

    def _check_attachable(self, request: HttpRequest, name: str) -> None:
        self._find(request, name)
        if name in self._running and self._running[name].is_detached:
            raise CallError(500, NO_TERMINAL)

    def _container(self, request: HttpRequest, name: str) -> TaskRun | Executor:
        with as_call_error(_unknown(name)):
            return self._sessions.container(request.principal, ContainerId(name))

    def _find(self, request: HttpRequest, name: str) -> ExecSession | None:
        """Authorize the request. Returns None for the running container of a task or an executor."""
        if "/" not in name:
            self._container(request, name)
            return None
        with as_call_error(_unknown(name)):
            return self._sessions.find(request.principal, name)

    # -- wait, kill, remove -------------------------------------------------------------------------------------------

    def wait(self, ctx: Context, request: HttpRequest, call: Json, reply: Reply) -> None:
        """Answer WAIT_CONTAINER when the container has ended, and a session's output is sent."""
        name = name_of(call["container_id"])
        session = self._find(request, name)
        if session is not None and session.end is not None:
            reply(ctx, termination(session.end))
        elif sum(principal == request.principal for _, _, principal in self._waiters.values()) >= MAX_WAITERS:
            raise CallError(
                503, f"{MAX_WAITERS} HTTP requests of this principal wait for containers already; try again"
            )
        else:
            self._waiters[request.exchange] = (name, reply, request.principal)

    def _kill(self, ctx: Context, request: HttpRequest, call: Json) -> None:
        name = name_of(call["container_id"])
        unknown = CallError(404, f"Container '{shown(name)}' cannot be found (or is already killed)")
        number = call.get("signal", KILLED)

        def sent(ctx: Context, result: ExecResult) -> None:
            answer(ctx, request, 500 if result.error else 200, result.error)

        with as_call_error(unknown):
            if name in self._running:
                self._control(ctx, request, ControlExec(NO_ID, name, signal=number))
                answer(ctx, request, 200)
            else:
                signal = SignalContainer(NO_ID, ContainerId(name), number)
                self._sessions.signal(ctx, request.principal, f"{request.peer} (HTTP)", signal, sent)

    def _control(self, ctx: Context, request: HttpRequest, control: ControlExec) -> None:
        self._sessions.forward(ctx, request.principal, control, lambda _ctx, _result: None)

    def _remove(self, ctx: Context, request: HttpRequest, call: Json) -> None:
        name = name_of(call["container_id"])
        if self._find(request, name) is None or name in self._running:
            raise CallError(500, "Nested container has not terminated yet")
        self._sessions.forget(name)
        answer(ctx, request, 200)

    # -- input --------------------------------------------------------------------------------------------------------

    def attach_input(self, ctx: Context, request: HttpRequest) -> None:
        """Begin a streamed request, which can only be ATTACH_CONTAINER_INPUT."""
        media_type = request.headers.get("message-content-type")
        if media_type is None:
            raise CallError(400, "Expecting 'Message-Content-Type' to be set for streaming requests")
        if media_type not in READERS:
            raise CallError(415, f"Expecting 'Message-Content-Type' of {JSON} or {PROTOBUF}")
        if len(self._inputs) >= MAX_INPUTS:
            raise CallError(503, f"{MAX_INPUTS} input streams are open already; try again")
        own = sum(pending.request.principal == request.principal for pending in self._inputs.values())
        if own >= MAX_INPUTS_PER_PRINCIPAL:
            raise CallError(503, f"'{request.principal}' has {MAX_INPUTS_PER_PRINCIPAL} input streams open; close one")
        self._inputs[request.exchange] = _Input(request, RecordReader(MAX_INPUT_RECORD_BYTES))
        if not request.more:
            self.on_body(ctx, HTTP, HttpBody(request.exchange, request.body, last=True))

    @handles(HttpBody, sender=Sender.PORT)
    def on_body(self, ctx: Context, _sender: Address, body: HttpBody) -> None:
        stream = self._inputs.get(body.exchange)
        if stream is None:
            return
        decode = READERS[stream.request.headers["message-content-type"]]
        try:
            for data in stream.reader.feed(body.data):
                self._on_record(ctx, stream, decode("agent.Call", data).get("attach_container_input", {}))
            if body.last and not stream.name:
                raise CallError(400, "Received EOF while reading request body")
        except CallError as error:
            self.on_gone(ctx, body.exchange)
            refuse(ctx, stream.request, error)
            return
        stream.is_complete = body.last
        if stream.name:
            self._continue_inputs(ctx, stream.name)
        else:
            ctx.send(HTTP, ResumeBody(body.exchange))

    def _on_record(self, ctx: Context, stream: _Input, call: Json) -> None:
        field = "process_io" if stream.name else "container_id"
        if field not in call:
            raise CallError(400, f"Expecting 'attach_container_input.{field}' to be present")
        if not stream.name:
            stream.name = self._input_session(ctx, stream.request, name_of(call[field]))
        elif (session := self._running.get(stream.name)) is None:
            return
        elif "data" in call[field]:
            data = call[field]["data"].get("data", b"")
            was_idle = not session.input
            session.input += (data[at : at + CHUNK_BYTES] for at in range(0, len(data) or 1, CHUNK_BYTES))
            if was_idle:
                self._write(ctx, session)
        elif window := window_of(call[field].get("control", {})):
            self._control(ctx, stream.request, ControlExec(NO_ID, session.name, window))

    def _input_session(self, ctx: Context, request: HttpRequest, name: str) -> str:
        """Return the session that takes the input for the container `name`."""

        def attached(ctx: Context, result: ExecResult) -> None:
            if result.error and request.exchange in self._inputs:
                del self._inputs[request.exchange]
                answer(ctx, request, 500, result.error)

        if "/" not in name:
            attach = self._attachment(request, name, has_input=True)
            self._start(ctx, _Session(attach.session, request), attach, attached)
            return attach.session
        self._check_attachable(request, name)
        busy = name in self._running and self._running[name].input
        if busy or any(other.name == name for other in self._inputs.values()):
            raise CallError(409, "Multiple input connections are not allowed")
        return name

    def _write(self, ctx: Context, session: _Session) -> None:
        def then(ctx: Context, result: ExecResult) -> None:
            session.written_bytes += len(session.input.popleft())
            if session.input and result.wait_status is None and not result.error:
                self._write(ctx, session)
            else:
                self._continue_inputs(ctx, session.name)

        write = WriteExec(NO_ID, session.name, session.written_bytes, session.input[0])
        self._sessions.forward(ctx, session.request.principal, write, then)

    def _continue_inputs(self, ctx: Context, name: str) -> None:
        """Once the session has taken its input, read more of the request, or answer it if either has ended."""
        session = self._running.get(name)
        if session is not None and session.input:
            return
        for stream in [pending for pending in self._inputs.values() if pending.name == name]:
            if session is None or stream.is_complete:
                self.on_gone(ctx, stream.request.exchange)
                answer(ctx, stream.request, 200)
            else:
                ctx.send(HTTP, ResumeBody(stream.request.exchange))


def _not_streamed(_ctx: Context, _request: HttpRequest, _call: Json) -> None:
    raise CallError(415, f"Expecting 'Content-Type' to be {RECORDIO} for ATTACH_CONTAINER_INPUT call")


def _unknown(name: str) -> CallError:
    return CallError(404, f"Container {shown(name)} cannot be found")


# -- conversion --------------------------------------------------------------------------------------------------------

SESSION = "launch_nested_container_session"
"""The field of agent.Call that holds a LAUNCH_NESTED_CONTAINER_SESSION."""
STATUSES = {"unknown-container": 404, "unauthorized": 403, "invalid": 400, "unsupported": 501, "full": 503}
"""Reason of ExecRefused -> HTTP status."""


@contextlib.contextmanager
def as_call_error(unknown: CallError) -> Iterator[None]:
    """Raise ExecRefused as CallError; as `unknown` if the container or session does not exist."""
    try:
        yield
    except ExecRefused as error:
        raise (
            unknown if error.reason == "unknown-container" else CallError(STATUSES[error.reason], str(error))
        ) from None


def name_of(container_id: Json) -> str:
    """Return `parent/child` for a mesos.v1.ContainerID."""
    parent = f"{name_of(container_id['parent'])}/" if "parent" in container_id else ""
    return f"{parent}{container_id['value']}"


def shown(name: str) -> str:
    """Return a name of `name_of` as Mesos prints it."""
    return name.replace("/", ".")


def window_of(message: Json) -> Window | None:
    """Return the window size in the message's `tty_info`; None without that field."""
    return Window(**message["tty_info"].get("window_size", {})) if "tty_info" in message else None


def termination(result: ExecResult) -> Json:
    """Return the answer to WAIT_CONTAINER."""
    return {"message": result.error} if result.wait_status is None else {"exit_status": result.wait_status}


def start_of(call: Json, kind: str) -> StartExec:
    """Convert the payload of a launch call, whose field in agent.Call is `kind`. Raises CallError."""
    container_id = call["container_id"]
    container = call.get("container", {})
    field = f"{kind}.container_id"
    if problem := id_error(container_id["value"]):
        raise CallError(400, f"Failed to validate agent::Call: '{field}' is invalid: {problem}")
    if "parent" not in container_id and kind == "launch_container":
        raise CallError(501, "Standalone containers are not supported; name a parent")
    if call.get("resources") or call.get("limits"):
        raise CallError(400, "Resources may not be specified when using nested containers")
    if "parent" not in container_id:
        raise CallError(400, f"Failed to validate agent::Call: Expecting '{field}.parent' to be present")
    if extra := sorted(container.keys() - ({"type", "tty_info"} if kind == SESSION else {"type"})):
        raise CallError(400, f"container.{extra[0]}: a nested container shares its parent's setup; leave the field out")
    try:
        command = replace(command_of(call.get("command", {}), None), input=kind == SESSION)
        if command.needed_secrets:
            raise InvalidInput("A nested container cannot refer to secrets; it can read its parent's files")
    except InvalidInput as error:
        raise CallError(400, str(error)) from None
    parent = ContainerId(name_of(container_id["parent"]))
    return StartExec(NO_ID, name_of(container_id), parent, command, window_of(container))
