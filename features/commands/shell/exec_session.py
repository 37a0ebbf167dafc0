"""A client's side of an exec session, which connects this process's streams, terminal and signals to a command."""

from __future__ import annotations

import asyncio
import contextlib
import math
import os
import select
import signal
import termios
import threading
import time
import tty
from collections.abc import Awaitable, Callable, Iterator
from concurrent.futures import Future
from typing import Any, TypeVar

from msgspec.structs import replace

from ....protocol.errors import MesosActorError, Unavailable
from ....protocol.ids import Address
from ....protocol.messages.exec_sessions import (
    BATCH_BYTES,
    CHUNK_BYTES,
    MAX_WRITES,
    AttachContainer,
    ControlExec,
    ExecResult,
    ReadExec,
    StartExec,
    Window,
    WriteExec,
)
from ....runtime.agent_client import result_of
from ....runtime.client import Client, new_id

T = TypeVar("T")
Request = StartExec | AttachContainer | ReadExec | WriteExec | ControlExec

REPEAT_S = 5.0
"""Interval of keep-alives, and of repeats of an unanswered request. The agent's lease is six times as long."""
RECONNECT_S = 0.2
PROMPT_S = 1.0
"""While answers come within this time, more data is put in flight."""
DETACH_KEYS = b"\x10\x11"
"""Ctrl-P Ctrl-Q, as in Docker and in Mesos' command line."""
SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP, signal.SIGQUIT, signal.SIGWINCH)
_WRITING = threading.Lock()
"""A pipe takes a large write in pieces, between which another session's thread would write."""


class DetachKeys:
    """Finds DETACH_KEYS in typed input, also across reads."""

    def __init__(self) -> None:
        self.are_typed = False
        self._held = b""

    def filter(self, data: bytes) -> bytes:
        """Return the input to pass on. A trailing first key is held back until the next key is known."""
        data, keys, _ = (self._held + data).partition(DETACH_KEYS)
        self.are_typed = bool(keys)
        self._held = data[-1:] if not keys and data.endswith(DETACH_KEYS[:1]) else b""
        return data.removesuffix(self._held)


async def ask_until_answered(client: Client, agent: Address, request: Request, limit_s: float = math.inf) -> ExecResult:
    """Repeat a session's request. Raises Unavailable after `limit_s`, and MesosActorError for a refusal."""
    deadline = time.monotonic() + limit_s
    while (left_s := deadline - time.monotonic()) > 0:
        answer = await client.ask(agent, request, request.operation_id, min(REPEAT_S, left_s))
        if (result := result_of(answer)) is not None:
            return result
        await asyncio.sleep(RECONNECT_S)
    raise Unavailable(f"the agent at {agent} did not answer within {limit_s:g} s")


class Notices:
    """Passes each new `ExecResult.notice` to `write`, as a line that also suits a raw terminal."""

    def __init__(self, write: Callable[[bytes], None]) -> None:
        self._write = write
        self._last = ""

    def show(self, result: ExecResult) -> None:
        """Write the result's notice, unless the previous result had the same."""
        if result.notice and result.notice != self._last:
            text = "".join(filter(str.isprintable, result.notice))
            with contextlib.suppress(OSError):  # a closed standard error must not end the session
                self._write(f"mesos-actor: {text}\r\n".encode())
        self._last = result.notice


class InputSender:
    """Sends the input of the session `name`, with several chunks in flight.

    The window grows only while the answers are prompt. On a slow link, a full window would hold the keep-alives up, and
    would be repeated before it has arrived.
    """

    def __init__(self, name: str, ask: Callable[[WriteExec], Awaitable[ExecResult]]) -> None:
        self._name = name
        self._ask = ask
        self._window_bytes = CHUNK_BYTES
        self._unanswered: list[WriteExec] = []
        self._has_answer = asyncio.Event()
        self._has_ended = False

    async def send(self, read: Callable[[int], Awaitable[bytes]]) -> None:
        """Send what `read(max_bytes)` returns, up to and including an empty chunk, or until the session has ended.
        Raises what `read` and `ask` raise."""
        offset_bytes = 0
        try:
            async with asyncio.TaskGroup() as group:
                while room_bytes := await self._wait_for_room():
                    data = await read(room_bytes)
                    write = WriteExec(new_id(), self._name, offset_bytes, data)
                    self._unanswered.append(write)
                    group.create_task(self._deliver(write))
                    offset_bytes += len(data)
                    if not data:
                        break
        except ExceptionGroup as errors:
            raise errors.exceptions[0] from None

    async def _wait_for_room(self) -> int:
        """Return how many bytes the next chunk may have; 0 if the session has ended."""
        while not self._has_ended:
            room_bytes = self._window_bytes - sum(len(write.data) for write in self._unanswered)
            if room_bytes > 0 and len(self._unanswered) < MAX_WRITES:
                return min(room_bytes, BATCH_BYTES)
            self._has_answer.clear()
            await self._has_answer.wait()
        return 0

    async def _deliver(self, write: WriteExec) -> None:
        sent_s = time.monotonic()
        result = await self._ask(write)
        if time.monotonic() - sent_s < PROMPT_S:
            self._window_bytes = min(self._window_bytes + len(write.data), MAX_WRITES * BATCH_BYTES)
        else:
            self._window_bytes = max(self._window_bytes // 2, CHUNK_BYTES)

        self._has_ended |= result.wait_status is not None
        self._unanswered.remove(write)
        self._has_answer.set()


async def run_beside(main: Awaitable[T], *others: Awaitable[None]) -> T:
    """Return the result of `main`, and cancel the others then. Raises the first error of any of them."""
    result = asyncio.ensure_future(main)
    pending: set[asyncio.Future[Any]] = {result, *(asyncio.ensure_future(other) for other in others)}
    try:
        while not result.done():
            done, pending = await asyncio.wait(pending, return_when=asyncio.FIRST_COMPLETED)
            await asyncio.gather(*done)
        return result.result()
    finally:
        for task in pending:
            task.cancel()


def shell_status(wait_status: int) -> int:
    """Return the exit status, or 128 + N after the signal N."""
    status = os.waitstatus_to_exitcode(wait_status)
    return status if status >= 0 else 128 - status


class ExecSession:
    """One session. `shown` returns the bytes to write to a descriptor for a piece of output, and the input is read from
    the descriptor `source`. The methods raise Unavailable, and MesosActorError for a refusal."""

    def __init__(self, client: Client, agent: Address, shown: Callable[[int, bytes], bytes], source: int = 0) -> None:
        self.name = new_id()
        self.signals: asyncio.Queue[int] = asyncio.Queue()
        self.keys: DetachKeys | None = None
        self.notices: Notices | None = None
        self._client = client
        self._agent = agent
        self._shown = shown
        self._source = source

    async def ask(self, request: Request, limit_s: float = math.inf) -> ExecResult:
        """Repeat the request until it is answered."""
        result = await ask_until_answered(self._client, self._agent, request, limit_s)
        if self.notices is not None:
            self.notices.show(result)
        return result

    async def run(self, interactive: bool) -> int:
        """Return a shell's status. Reads and writes wait without limit; the keep-alives notice a silent agent."""
        others = [self._control()]
        if interactive:
            others.append(self._copy_input())
        return shell_status(await run_beside(self._copy_output(), *others))

    async def _copy_output(self) -> int:
        offset_bytes = 0
        is_broken = False
        while (result := await self.ask(ReadExec(new_id(), self.name, offset_bytes))).wait_status is None:
            offset_bytes += len(result.data)
            descriptor = 2 if result.is_stderr else 1
            try:
                await on_thread(write_output, descriptor, self._shown(descriptor, result.data))
            except BrokenPipeError:
                is_broken = True
                await self._kill()
            except OSError as error:
                await self._kill()
                raise MesosActorError(f"the command's output cannot be written: {error.strerror}") from None
        return signal.SIGPIPE if is_broken else result.wait_status

    async def _kill(self) -> None:
        await self.ask(ControlExec(new_id(), self.name, signal=int(signal.SIGKILL)))

    async def _copy_input(self) -> None:
        await InputSender(self.name, self.ask).send(self._read_input)
        if self.keys is not None and self.keys.are_typed:
            await self._kill()

    async def _read_input(self, max_bytes: int) -> bytes:
        """Return nothing at the end of the input, and after the detach keys."""
        while self.keys is None or not self.keys.are_typed:
            try:
                # A thread that waited in `read` would outlive this session, and take the next one's input.
                await on_thread(select.select, [self._source], [], [])
                data = await on_thread(os.read, self._source, min(max_bytes, CHUNK_BYTES))
            except OSError as error:
                await self._kill()
                raise MesosActorError(f"standard input cannot be read: {error.strerror}") from None
            if data and self.keys is not None and not (data := self.keys.filter(data)):
                continue
            return data
        return b""

    async def _control(self) -> None:
        """Send keep-alives, window sizes and signals. Of SIGNALS, a second kills the command, a third ends us."""
        received = 0
        while True:
            number = 0
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(REPEAT_S):
                    number = int(await self.signals.get())
            control = ControlExec(new_id(), self.name, window() if number == signal.SIGWINCH else None)
            if number and control.window is None:
                received += number in SIGNALS
                if received > 2:
                    raise MesosActorError("interrupted before all output was written")
                control = replace(control, signal=number if received < 2 else int(signal.SIGKILL))
            await self.ask(control, REPEAT_S + self._client.timeout_s)


def on_thread(work: Callable[..., T], *arguments: object) -> asyncio.Future[T]:
    """Run blocking I/O on a daemon thread. A pool's thread would keep the process from exiting while it blocks."""
    future: Future[T] = Future()
    future.set_running_or_notify_cancel()

    def run() -> None:
        try:
            future.set_result(work(*arguments))
        except OSError as error:
            future.set_exception(error)

    threading.Thread(target=run, daemon=True).start()
    return asyncio.wrap_future(future)


def write_output(descriptor: int, data: bytes) -> None:
    """Write all of `data`, with no other session's in between. Blocks, and raises OSError."""
    with _WRITING:
        while data:
            select.select([], [descriptor], [])
            data = data[os.write(descriptor, data) :]


def window() -> Window:
    """Return the size of this process's terminal."""
    terminal = next(filter(os.isatty, range(3)), None)
    return Window(24, 80) if terminal is None else Window(*termios.tcgetwinsize(terminal))


@contextlib.contextmanager
def raw_terminal() -> Iterator[None]:
    """Within the block, the terminal passes all keys on."""
    before = termios.tcgetattr(0)
    tty.setraw(0, termios.TCSADRAIN)
    try:
        yield
    finally:
        with contextlib.suppress(termios.error):  # the terminal has hung up
            termios.tcsetattr(0, termios.TCSADRAIN, before)
