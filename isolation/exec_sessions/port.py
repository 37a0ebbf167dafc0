"""The port `exec`: starts the sessions that the agent has authorized, and passes their requests on.

An attachment is a session on the streams of a container's own command. The output is read from the files, so a slow
client never blocks the task.
"""

import asyncio
import concurrent.futures
import contextlib
import functools
import os
from collections.abc import Callable, Mapping
from pathlib import Path

from msgspec.structs import replace

from mesos_actor.isolation.confinement.wait_loops import INPUT, TERMINAL
from mesos_actor.isolation.exec_sessions.forwarding import Forwarding
from mesos_actor.isolation.exec_sessions.session import SessionProcess, Streams
from mesos_actor.isolation.exec_sessions.stand_in import FindStandIn, start_stand_in
from mesos_actor.isolation.exec_sessions.target import Targets
from mesos_actor.isolation.launcher.stopping import programs
from mesos_actor.isolation.output.files import STREAMS
from mesos_actor.isolation.pipeline.command import CommandError
from mesos_actor.isolation.sandbox import ReadError, read_piece
from mesos_actor.protocol.backoff import Backoff
from mesos_actor.protocol.errors import MesosActorError
from mesos_actor.protocol.ids import Address, Principal
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.exec_sessions import (
    CloseExec,
    ControlExec,
    EndAttachment,
    ExecResult,
    OpenAttachment,
    OpenForward,
    ReadExec,
    SendSignal,
    SpawnExec,
    WriteExec,
)
from mesos_actor.protocol.messages.values import Command
from mesos_actor.protocol.ports import BasePort
from mesos_actor.protocol.senders import Sender, may_send
from mesos_actor.runtime.system.portable_calls import pidfd_send_signal
lazy from mesos_actor.isolation.docker.engine import EngineError, open_engine

type WrapSession = Callable[[Command], Command]

POLL_LEAST_S = 0.002
"""The interval at which an attachment polls the output files right after input or output."""
POLL_MOST_S = 0.1
"""The interval at which an attachment polls the output files while the task is silent."""


class Attachment(Streams):
    """A session that attaches a client to the streams of a task's own command, and answers `request`. Raises
    MesosActorError or OSError.
    """

    def __init__(self, request: OpenAttachment, targets: Targets, send: Callable[[ExecResult], None]) -> None:
        super().__init__(request.session, request.launch.tenant, send)
        self._sandbox = targets.sandbox(request.launch)
        #: Used only on the thread.
        self._offsets_bytes: dict[str, int] = {}
        self._is_signalled = False
        self._from_start = request.from_start
        self._waits_s = Backoff(POLL_LEAST_S, POLL_MOST_S)
        self._timer: asyncio.TimerHandle | None = None
        if request.input:
            with targets.open(request.launch, request.pid), contextlib.ExitStack() as undo:
                undo.callback(self.close)
                self._input, self._terminal = (self._open_of_relay(request.pid, name) for name in (INPUT, TERMINAL))
                undo.pop_all()
        self._on_thread(self._find_ends, lambda error: self._answer(request.operation_id, error))

    def _find_ends(self) -> str:
        try:
            self._offsets_bytes = {
                name: 0 if self._from_start else read_piece(self._sandbox, name, 0, 0).size_bytes for name in STREAMS
            }
        except ReadError as error:
            return f"cannot start the session: {error!s:.1000}"
        return ""

    def _open_of_relay(self, pid: int, descriptor: int) -> int:
        return self._own(os.open(f"/proc/{pid}/fd/{descriptor}", os.O_WRONLY | os.O_NONBLOCK | os.O_NOCTTY))[0]

    def _signal(self, number: int) -> None:
        self._is_signalled = True
        self.end(number)

    def _on_write(self, request: WriteExec) -> None:
        super()._on_write(request)
        self._watch_output(self._reading is not None)  # the echo follows at once

    def _watch_output(self, is_wanted: bool) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._waits_s.reset()
        self._timer = self._loop.call_later(self._waits_s.next(), self._poll) if is_wanted else None

    def _poll(self) -> None:
        self._timer = self._loop.call_later(self._waits_s.next(), self._poll)
        self._read()

    def _next_output(self) -> tuple[bytes, bool]:
        assert self._reading is not None
        max_bytes = self._reading.max_bytes
        for name in () if self._is_signalled else list(self._offsets_bytes):
            try:
                piece = read_piece(self._sandbox, name, self._offsets_bytes.pop(name), max_bytes)
            except ReadError as error:
                raise CommandError(f"cannot follow the task's output: {error}") from None
            # Now last, so that neither stream starves the other. The task may have truncated the file.
            if piece.data:
                self._offsets_bytes[name] = piece.offset_bytes + len(piece.data)
                return piece.data, name == "stderr"
            self._offsets_bytes[name] = min(piece.offset_bytes, piece.size_bytes)
        return b"", False


MAX_ENGINE_THREADS = 4
"""The most threads that send signals through Docker Engine."""
ACCEPTS: Mapping[type[Message], Sender] = dict.fromkeys(
    (SpawnExec, OpenAttachment, OpenForward, EndAttachment, SendSignal, ReadExec, WriteExec, ControlExec, CloseExec),
    Sender.PORT,
)
"""The messages that this port accepts, and who may send each."""


class ExecPort(BasePort):
    """The port (I/O adapter) that runs an agent's exec sessions, attachments and port forwardings. `has_cgroups`: every
    container has a cgroup, so a session that cannot enter it is refused. `wrap_session` may change the command of a
    session of ssh or `exec`.
    """

    def __init__(
        self,
        work_dir: Path,
        has_cgroups: bool,
        find_stand_in: FindStandIn | None = None,
        wrap_session: WrapSession | None = None,
    ) -> None:
        self._wrap_session = wrap_session
        self._find_stand_in = find_stand_in
        self._work_dir = work_dir.absolute()
        self._has_cgroups = has_cgroups
        self._sessions: dict[str, Streams] = {}

    def on_message(self, sender: Address, cause: str, principal: Principal, message: Message) -> None:
        if not may_send(ACCEPTS, principal, message):
            self._outlet.log("unexpected_message", "warning", kind=type(message).__name__, sender=sender)
        elif isinstance(message, SpawnExec | OpenAttachment | OpenForward | SendSignal):
            self._begin(sender, message)
        elif isinstance(message, EndAttachment) and message.session in self._sessions:
            self._sessions[message.session].end(message.wait_status)
        elif isinstance(message, CloseExec) and message.session in self._sessions:
            self._sessions.pop(message.session).close()
        elif isinstance(message, ReadExec | WriteExec | ControlExec) and message.session in self._sessions:
            self._sessions[message.session].on_request(message)

    def _begin(self, agent: Address, request: SpawnExec | OpenAttachment | OpenForward | SendSignal) -> None:
        send = functools.partial(self._outlet.send, agent)
        targets = Targets(self._work_dir, self._has_cgroups)
        name, action = (
            ("", "send the signal") if isinstance(request, SendSignal) else (request.session, "start the session")
        )
        try:
            if isinstance(request, SpawnExec):
                self._sessions[name] = self._spawn(request, targets, send)
            elif isinstance(request, OpenAttachment):
                self._sessions[name] = Attachment(request, targets, send)
            elif isinstance(request, OpenForward):
                self._sessions[name] = Forwarding(request, targets, send, self._sessions.values())
            elif container := targets.engine_name(request.launch):
                sent = asyncio.get_running_loop().run_in_executor(
                    _engine_threads(), _signal_in_engine, container, request
                )
                sent.add_done_callback(lambda done: send(done.result()))
            else:
                with targets.open(request.launch, request.pid) as target:
                    for pid in programs(target.pid, request.signal) if request.to_programs else (target.pid,):
                        if pid == target.pid:
                            pidfd_send_signal(target.pidfd, request.signal)
                        else:
                            with contextlib.suppress(ProcessLookupError):  # the others still need the signal
                                os.kill(pid, request.signal)
                send(ExecResult(request.operation_id, name))
        except (MesosActorError, OSError) as error:
            is_warning = isinstance(request, SendSignal) and request.to_programs
            is_needless = is_warning and isinstance(error, ProcessLookupError)  # the task has ended before its limit
            text = "" if is_needless else f"cannot {action}: {error!s:.1000}"
            send(ExecResult(request.operation_id, name, error=text))

    def _spawn(self, request: SpawnExec, targets: Targets, send: Callable[[ExecResult], None]) -> SessionProcess:
        if self._find_stand_in is not None and not targets.engine_name(request.launch):
            stand_in = self._find_stand_in(request.launch.command)
            if stand_in is not None:
                return start_stand_in(stand_in, request, targets, send)

        if self._wrap_session is not None and request.keeps_detached:  # only a person's session asks for that
            launch = replace(request.launch, command=self._wrap_session(request.launch.command))
            request = replace(request, launch=launch)
        return SessionProcess(request, targets, send)

    def close(self) -> None:
        """Kill all sessions. The port stays usable."""
        while self._sessions:
            self._sessions.popitem()[1].close()


@functools.cache
def _engine_threads() -> concurrent.futures.Executor:
    """The thread pool for signals through Docker Engine. The loop's default pool authenticates executors, and must not
    wait behind a slow engine.
    """
    return concurrent.futures.ThreadPoolExecutor(MAX_ENGINE_THREADS, "engine-signal")


def _signal_in_engine(container: str, request: SendSignal) -> ExecResult:
    try:
        with contextlib.closing(open_engine()) as engine:
            engine_id = engine.inspect(container).engine_id
            if request.signal:  # an engine may take 0 for its default, SIGKILL
                engine.kill(engine_id, str(request.signal))
    except EngineError as error:
        return ExecResult(request.operation_id, "", error=f"cannot send the signal: {error!s:.1000}")
    return ExecResult(request.operation_id, "")
