"""A session on the streams of a container's own command: follows its output files, and writes to its terminal.

The output is read from the files, so a slow client never blocks the task.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
from collections.abc import Callable

from ...protocol.backoff import Backoff
from ...protocol.messages.exec_sessions import (
    CHUNK_BYTES,
    ExecResult,
    OpenAttachment,
    WriteExec,
)
from ..confinement.wait_loops import INPUT, TERMINAL
from ..output.files import STREAMS
from ..pipeline.command import CommandError
from ..sandbox import ReadError, read_piece
from .streams import Streams
from .target import Targets

POLL_LEAST_S, POLL_MOST_S = 0.002, 0.1
"""The interval between looks at the files, right after input or output, and when the task is silent."""


class Attachment(Streams):
    """Attaches, and answers `request`. Raises MesosActorError or OSError."""

    def __init__(self, request: OpenAttachment, targets: Targets, send: Callable[[ExecResult], None]) -> None:
        super().__init__(request.session, request.launch.tenant, send)
        self._sandbox = targets.sandbox(request.launch)
        #: Used only on the thread.
        self._offsets_bytes: dict[str, int] = {}
        self._is_signalled = False
        self._waits_s = Backoff(POLL_LEAST_S, POLL_MOST_S)
        self._timer: asyncio.TimerHandle | None = None
        if request.input:
            with targets.open(request.launch, request.pid), contextlib.ExitStack() as undo:
                undo.callback(self.close)
                self._input, self._terminal = (self._open_of_relay(request.pid, one) for one in (INPUT, TERMINAL))
                undo.pop_all()
        self._on_thread(self._find_ends, lambda error: self._answer(request.operation_id, error))

    def _find_ends(self) -> str:
        try:
            self._offsets_bytes = {name: read_piece(self._sandbox, name, 0, 0)[1] for name in STREAMS}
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
        for name in () if self._is_signalled else list(self._offsets_bytes):
            try:
                begin, size, data = read_piece(self._sandbox, name, self._offsets_bytes.pop(name), CHUNK_BYTES)
            except ReadError as error:
                raise CommandError(f"cannot follow the task's output: {error}") from None
            # Now last, so that neither stream starves the other. The task may have truncated the file.
            self._offsets_bytes[name] = begin + len(data) if data else min(begin, size)
            if data:
                return data, name == "stderr"
        return b"", False
