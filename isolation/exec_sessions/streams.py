"""The streams of one session, in the agent's process.

Output is read only when the client asks for it, and input is confirmed only when it is written, so a session buffers
at most one chunk in each direction.

A task can hold the lock of its pipes and files for any time, and even non-blocking calls wait for it. So they are read,
written and closed on a thread of the task's tenant.
"""

from __future__ import annotations

import asyncio
import contextlib
import functools
import os
import termios
from abc import ABC, abstractmethod
from collections.abc import Callable
from typing import TypeVar

from msgspec.structs import replace

from ...protocol.ids import OperationId
from ...protocol.messages.exec_sessions import (
    ControlExec,
    ExecResult,
    ReadExec,
    Window,
    WriteExec,
)
from ..pipeline.command import CommandError
from ..pipeline.threads import Threads

MAX_WINDOW = 0xFFFF
MAX_WAITING_CALLS = 256
"""While this many wait for a tenant's thread, it gets no new session."""
T = TypeVar("T")


@functools.lru_cache(maxsize=1)
def _threads_of(loop: asyncio.AbstractEventLoop) -> Threads:
    """Their threads end when they have no work."""
    return Threads(loop, 1, "streams", loop.is_closed)


def _rest_after_write(descriptor: int, data: bytes) -> bytes:
    try:
        while data:
            data = data[os.write(descriptor, data) :]
    except BlockingIOError:
        return data
    except OSError:
        pass  # the command has closed its input; as in a shell pipeline, the rest is discarded
    return b""


def resize(terminal: int, window: Window) -> None:
    """Set the size of the terminal with this descriptor, unless the terminal has hung up."""
    rows, columns = (min(max(0, size), MAX_WINDOW) for size in (window.rows, window.columns))
    with contextlib.suppress(termios.error):
        termios.tcsetwinsize(terminal, (rows, columns))


class Streams(ABC):
    """Serves the requests of the session `name`; `send` delivers the answers. Raises CommandError."""

    def __init__(self, name: str, tenant: str, send: Callable[[ExecResult], None]) -> None:
        self._name = name
        self._send = send
        self._loop = asyncio.get_running_loop()
        self._threads, self._queue = _threads_of(self._loop), f"of {tenant}"
        if self._threads.unfinished(self._queue) >= MAX_WAITING_CALLS:
            raise CommandError("a task keeps the streams of earlier sessions locked; end it")
        self._is_closed = self._is_looking = self._is_writing = False
        self._descriptors: set[int] = set()
        #: The descriptors that take the input and the window size; -1: none.
        self._input = self._terminal = -1
        self._reading: ReadExec | None = None
        self._writing = OperationId("")
        self._last_output = ExecResult(self._writing, name)
        self._read_bytes = 0
        self._unwritten = b""
        self._accepted_bytes = 0
        self._wait_status: int | None = None

    @abstractmethod
    def _next_output(self) -> tuple[bytes, bool]:
        """Return the output that is ready, if any, and whether it is standard error. Runs on the thread. Raises
        CommandError."""

    @abstractmethod
    def _watch_output(self, is_wanted: bool) -> None:
        """Start or stop calling `_read` when there may be output."""

    @abstractmethod
    def _signal(self, number: int) -> None:
        """Handle the client's signal."""

    def _has_hung_up(self) -> bool:
        return False

    def end(self, wait_status: int) -> None:
        """Report this status after the remaining output."""
        self._wait_status = wait_status
        self._read()

    def _on_thread(self, work: Callable[[], T], then: Callable[[T], None]) -> None:
        """Call `work`, which must not raise, and `then` on the loop, unless the session is closed by then."""
        self._threads.run(work, lambda done: None if self._is_closed else then(done), self._queue)

    def _release(self, descriptor: int) -> None:
        self._threads.run(functools.partial(os.close, descriptor), queue=self._queue)

    def _own(self, *descriptors: int) -> tuple[int, ...]:
        self._descriptors.update(descriptors)
        return descriptors

    def _close(self, *descriptors: int) -> None:
        for descriptor in self._descriptors.intersection(descriptors):
            self._descriptors.remove(descriptor)
            self._loop.remove_reader(descriptor)
            self._loop.remove_writer(descriptor)
            self._release(descriptor)

    def close(self) -> None:
        """Close all descriptors, upon which a session's supervisor kills its processes."""
        self._is_closed = True
        self._watch_output(False)
        self._close(*self._descriptors)

    def _answer(self, operation_id: OperationId, error: str = "") -> None:
        self._send(ExecResult(operation_id, self._name, error=error))

    def on_request(self, request: ReadExec | WriteExec | ControlExec) -> None:
        """Carry out a request; the answer may come later."""
        if isinstance(request, ReadExec):
            self._on_read(request)
        elif isinstance(request, WriteExec):
            self._on_write(request)
        else:
            if request.window is not None and self._terminal >= 0:
                resize(self._terminal, request.window)
            self._answer(request.operation_id)
            if request.signal:
                self._signal(request.signal)

    # -- output -------------------------------------------------------------------------------------------------------

    def _on_read(self, request: ReadExec) -> None:
        if request.offset_bytes == self._read_bytes:
            self._reading = request
            self._watch_output(True)
            self._read()
        elif request.offset_bytes == self._read_bytes - len(self._last_output.data):
            self._send(replace(self._last_output, operation_id=request.operation_id))
        else:
            self._answer(request.operation_id, f"offset_bytes: {request.offset_bytes}; expected {self._read_bytes}")

    def _read(self) -> None:
        if self._reading is not None and not self._is_looking:
            self._is_looking = True
            self._on_thread(self._output_or_error, functools.partial(self._on_output, self._wait_status))

    def _output_or_error(self) -> tuple[bytes, bool] | str:
        try:
            return self._next_output()
        except CommandError as error:
            return str(error)

    def _on_output(self, status_before: int | None, found: tuple[bytes, bool] | str) -> None:
        self._is_looking = False
        if isinstance(found, str):
            self._answer(OperationId(""), found)
        elif found[0] or status_before is not None:
            self._reply(*found)
        elif self._wait_status is not None:  # it ended during the look, and may have written more
            self._read()

    def _reply(self, data: bytes, is_stderr: bool) -> None:
        assert self._reading is not None
        request, self._reading = self._reading, None
        self._watch_output(False)
        self._read_bytes += len(data)
        status = None if data else self._wait_status
        self._last_output = ExecResult(request.operation_id, request.session, data, is_stderr, status)
        self._send(self._last_output)

    # -- input --------------------------------------------------------------------------------------------------------

    def _on_write(self, request: WriteExec) -> None:
        if request.offset_bytes == self._accepted_bytes and not self._unwritten:
            self._accepted_bytes += len(request.data)
            self._unwritten = request.data
            if not request.data:
                self._close_input()
        elif not request.data or request.offset_bytes + len(request.data) != self._accepted_bytes:
            text = f"offset_bytes: {request.offset_bytes} neither repeats the last write nor follows its answer"
            self._answer(request.operation_id, text)
            return
        self._writing = request.operation_id
        self._write()

    def _write(self) -> None:
        if self._is_writing:
            return
        if self._unwritten and self._input in self._descriptors:
            self._loop.remove_writer(self._input)
            self._is_writing = True
            self._on_thread(functools.partial(_rest_after_write, self._input, self._unwritten), self._on_written)
        else:
            self._on_written(b"")

    def _on_written(self, rest: bytes) -> None:
        self._is_writing, self._unwritten = False, rest
        if rest and not self._has_hung_up():  # a closed terminal stays full, and polls as ready
            self._loop.add_writer(self._input, self._write)
        else:
            self._unwritten = b""
            self._answer(self._writing)

    def _close_input(self) -> None:
        if self._terminal < 0:
            self._close(self._input)
