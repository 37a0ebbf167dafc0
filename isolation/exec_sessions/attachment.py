"""A session on the streams of a container's own command: follows its output files, and writes to its terminal.

The output is read from the files, so a slow client never blocks the task. It is read on a thread of the
framework, because a task can hold its files' locks for any time.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
from collections.abc import Callable
from functools import partial
from typing import NamedTuple

from mesos_actor.isolation.confinement.terminal import INPUT, TERMINAL
from mesos_actor.isolation.exec_sessions.streams import Streams
from mesos_actor.isolation.exec_sessions.target import Targets
from mesos_actor.isolation.output.files import STREAMS
from mesos_actor.isolation.pipeline.threads import Threads
from mesos_actor.isolation.sandbox import MAX_WAITING_READS, TOO_MANY_READS, ReadError, read_piece
from mesos_actor.protocol.backoff import Backoff
from mesos_actor.protocol.ids import OperationId
from mesos_actor.protocol.messages.exec_sessions import (
    CHUNK_BYTES,
    ExecResult,
    OpenAttachment,
    WriteExec,
)

POLL_LEAST_S, POLL_MOST_S = 0.002, 0.1
"""The interval between looks at the files, right after input or output, and when the task is silent."""


class _Found(NamedTuple):
    """The result of one look at the files. `offsets_bytes` is where each stream continues, in the order of turns."""

    offsets_bytes: dict[str, int]
    output: tuple[bytes, bool] = (b"", False)
    error: str = ""


class Attachment(Streams):
    """Attaches, and answers `request`. Raises MesosActorError, ReadError or OSError."""

    def __init__(
        self, request: OpenAttachment, targets: Targets, threads: Threads, send: Callable[[ExecResult], None]
    ) -> None:
        super().__init__(request.session, send)
        self._sandbox = targets.sandbox(request.launch)
        self._threads, self._queue = threads, request.launch.framework_id
        if threads.unfinished(self._queue) >= MAX_WAITING_READS:
            raise ReadError(TOO_MANY_READS)
        self._found = _Found({})
        self._is_looking, self._is_signalled, self._is_closed = True, False, False
        self._waits_s = Backoff(POLL_LEAST_S, POLL_MOST_S)
        self._timer: asyncio.TimerHandle | None = None
        if request.input:
            with targets.open(request.launch, request.pid), contextlib.ExitStack() as undo:
                undo.callback(self.close)
                self._input, self._terminal = (self._open_of_relay(request.pid, one) for one in (INPUT, TERMINAL))
                undo.pop_all()
        threads.run(partial(_ends_of, self._sandbox), partial(self._on_opened, request.operation_id), self._queue)

    def _on_opened(self, operation_id: OperationId, found: _Found) -> None:
        self._found, self._is_looking = found, False
        if not self._is_closed:
            self._answer(operation_id, found.error)
            self._read()

    def close(self) -> None:
        self._is_closed = True
        super().close()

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

    def _read(self) -> None:
        if self._reading is not None and not self._is_looking:
            self._is_looking, status = True, self._wait_status
            look = partial(_next_piece, self._sandbox, {} if self._is_signalled else self._found.offsets_bytes)
            self._threads.run(look, partial(self._on_found, status), self._queue)

    def _on_found(self, status_before: int | None, found: _Found) -> None:
        self._found, self._is_looking = found, False
        if self._is_closed:
            return
        if found.error:
            self._answer(OperationId(""), found.error)
        elif found.output[0] or self._wait_status == status_before:
            super()._read()
        else:  # the task ended during the look, and may have written more
            self._read()

    def _next_output(self) -> tuple[bytes, bool]:
        return self._found.output


def _ends_of(sandbox: str) -> _Found:
    try:
        return _Found({name: read_piece(sandbox, name, 0, 0)[1] for name in STREAMS})
    except ReadError as error:
        return _Found({}, error=f"cannot start the session: {error!s:.1000}")


def _next_piece(sandbox: str, offsets_bytes: dict[str, int]) -> _Found:
    after = dict(offsets_bytes)
    for name in offsets_bytes:
        try:
            begin, size, data = read_piece(sandbox, name, after.pop(name), CHUNK_BYTES)
        except ReadError as error:
            return _Found(after, error=f"cannot follow the task's output: {error}")
        # Now last, so that neither stream starves the other. The task may have truncated the file.
        after[name] = begin + len(data) if data else min(begin, size)
        if data:
            return _Found(after, (data, name == "stderr"))
    return _Found(after)
