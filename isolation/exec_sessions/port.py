"""The port `exec`: starts the sessions that the agent has authorized, and passes their requests on."""

from __future__ import annotations

import asyncio
import concurrent.futures
import contextlib
import functools
import signal
from collections.abc import Mapping
from pathlib import Path
from typing import TYPE_CHECKING

from ...protocol.errors import MesosActorError
from ...protocol.ids import Address, Principal
from ...protocol.messages.base import Message
from ...protocol.messages.exec_sessions import (
    CloseExec,
    ControlExec,
    EndAttachment,
    ExecResult,
    OpenAttachment,
    ReadExec,
    SendSignal,
    SpawnExec,
    WriteExec,
)
from ...protocol.ports import Outlet
from ...protocol.senders import Sender, may_send

if TYPE_CHECKING:
    from .streams import Streams

MAX_ENGINE_THREADS = 4
ACCEPTS: Mapping[type[Message], Sender] = dict.fromkeys(
    (SpawnExec, OpenAttachment, EndAttachment, SendSignal, ReadExec, WriteExec, ControlExec, CloseExec), Sender.PORT
)


class ExecPort:
    """`has_cgroups`: every container has a cgroup, so a session that cannot enter it is refused."""

    def __init__(self, work_dir: Path, has_cgroups: bool) -> None:
        self._work_dir = work_dir.absolute()
        self._has_cgroups = has_cgroups
        self._sessions: dict[str, Streams] = {}

    def start(self, outlet: Outlet) -> None:
        self._outlet = outlet

    def on_message(self, sender: Address, cause: str, principal: Principal, message: Message) -> None:
        if not may_send(ACCEPTS, principal, message):
            self._outlet.log("unexpected_message", "warning", kind=type(message).__name__, sender=sender)
        elif isinstance(message, SpawnExec | OpenAttachment | SendSignal):
            self._begin(sender, message)
        elif isinstance(message, EndAttachment) and message.session in self._sessions:
            self._sessions[message.session].end(message.wait_status)
        elif isinstance(message, CloseExec) and message.session in self._sessions:
            self._sessions.pop(message.session).close()
        elif isinstance(message, ReadExec | WriteExec | ControlExec) and message.session in self._sessions:
            self._sessions[message.session].on_request(message)

    def _begin(self, agent: Address, request: SpawnExec | OpenAttachment | SendSignal) -> None:
        # Imported here because most agents never run a session.
        from .attachment import Attachment
        from .session import SessionProcess
        from .target import Targets

        send, targets = functools.partial(self._outlet.send, agent), Targets(self._work_dir, self._has_cgroups)
        name, action = (
            ("", "send the signal") if isinstance(request, SendSignal) else (request.session, "start the session")
        )
        try:
            if isinstance(request, SpawnExec):
                self._sessions[name] = SessionProcess(request, targets, send)
            elif isinstance(request, OpenAttachment):
                self._sessions[name] = Attachment(request, targets, send)
            elif container := targets.engine_name(request.launch):
                sent = asyncio.get_running_loop().run_in_executor(
                    _engine_threads(), _signal_in_engine, container, request
                )
                sent.add_done_callback(lambda done: send(done.result()))
            else:
                with targets.open(request.launch, request.pid) as target:
                    signal.pidfd_send_signal(target.pidfd, request.signal)
                send(ExecResult(request.operation_id, name))
        except (MesosActorError, OSError) as error:
            send(ExecResult(request.operation_id, name, error=f"cannot {action}: {error!s:.1000}"))

    def on_flush(self) -> None:
        """Do nothing: requests are not batched."""

    def close(self) -> None:
        """Kill all sessions. The port stays usable."""
        while self._sessions:
            self._sessions.popitem()[1].close()


@functools.cache
def _engine_threads() -> concurrent.futures.Executor:
    """Not the loop's default pool, which authenticates executors and must not wait behind a slow engine."""
    return concurrent.futures.ThreadPoolExecutor(MAX_ENGINE_THREADS, "engine-signal")


def _signal_in_engine(container: str, request: SendSignal) -> ExecResult:
    from ..docker.engine import EngineError, open_engine

    try:
        with contextlib.closing(open_engine()) as engine:
            engine_id = engine.inspect(container).engine_id
            if request.signal:  # an engine may take 0 for its default, SIGKILL
                engine.kill(engine_id, str(request.signal))
    except EngineError as error:
        return ExecResult(request.operation_id, "", error=f"cannot send the signal: {error!s:.1000}")
    return ExecResult(request.operation_id, "")
