"""The simulated port `exec`. Every session behaves like `cat`: it copies its input and exits at the end of it.

Attachments echo their input until the container exits. A nested container runs until it gets a signal.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator

import msgspec

from ...protocol.ids import ContainerId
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
from .http import AnsweringPort


class FakeSession(msgspec.Struct):
    """One session and all the input that it has received."""

    spawn: SpawnExec | OpenAttachment
    wait_status: int | None
    data: bytes = b""
    reading: ReadExec | None = None


class FakeExec(AnsweringPort):
    """`sessions` are those that the agent has not closed. `signal` delivers a signal to a container."""

    def __init__(self, signal: Callable[[ContainerId, int], None]) -> None:
        self._signal = signal
        self.sessions: dict[str, FakeSession] = {}

    def answers(self, message: Message) -> Iterator[Message]:
        if isinstance(message, SpawnExec | OpenAttachment):
            lasts = isinstance(message, OpenAttachment) or message.nested_id or message.launch.command.input
            self.sessions[message.session] = FakeSession(message, None if lasts else 0)
            yield ExecResult(message.operation_id, message.session)
        elif isinstance(message, SendSignal):
            yield ExecResult(message.operation_id, "")
            self._signal(message.launch.container_id, message.signal)
        elif isinstance(message, EndAttachment):
            self.sessions[message.session].wait_status = message.wait_status
            yield from _output(self.sessions[message.session])
        elif isinstance(message, WriteExec) and isinstance(self.sessions[message.session].spawn, OpenAttachment):
            yield ExecResult(message.operation_id, message.session)
            container_id = self.sessions[message.session].spawn.launch.container_id
            for session in self.sessions.values():
                if isinstance(session.spawn, OpenAttachment) and session.spawn.launch.container_id == container_id:
                    session.data += message.data
                    yield from _output(session)
        elif isinstance(message, CloseExec):
            del self.sessions[message.session]
        elif isinstance(message, ReadExec | WriteExec | ControlExec):
            yield from _serve(self.sessions[message.session], message)


def _serve(session: FakeSession, request: ReadExec | WriteExec | ControlExec) -> Iterator[ExecResult]:
    if isinstance(request, ReadExec):
        session.reading = request
    else:
        yield ExecResult(request.operation_id, request.session)
    if session.wait_status is None:
        if isinstance(request, ControlExec) and request.signal:
            session.wait_status = request.signal
        elif isinstance(request, WriteExec) and request.offset_bytes == len(session.data):
            session.data += request.data
            session.wait_status = None if request.data else 0
    yield from _output(session)


def _output(session: FakeSession) -> Iterator[ExecResult]:
    if (read := session.reading) is not None:
        data = session.data[read.offset_bytes :]
        if data or session.wait_status is not None:
            session.reading = None
            yield ExecResult(read.operation_id, read.session, data, wait_status=None if data else session.wait_status)
