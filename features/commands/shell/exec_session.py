"""A client's side of an exec session, which connects this process's streams, terminal and signals to a command."""

import asyncio
import contextlib
import itertools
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
from typing import Any

from msgspec.structs import replace

from mesos_actor.protocol.errors import MesosActorError, Unavailable
from mesos_actor.protocol.ids import Address
from mesos_actor.protocol.messages.exec_sessions import (
    BATCH_BYTES,
    CHUNK_BYTES,
    MAX_READS,
    MAX_WRITES,
    AttachContainer,
    ControlExec,
    ExecResult,
    ReadExec,
    StartExec,
    Window,
    WriteExec,
)
from mesos_actor.runtime.client import Client, new_id
from mesos_actor.runtime.clients.agent_client import result_of
from mesos_actor.runtime.clients.pipeline import Pipeline

Request = StartExec | AttachContainer | ReadExec | WriteExec | ControlExec

REPEAT_S = 5.0
"""Interval of keep-alives, and of repeats of an unanswered request. The agent waits six times as long."""
SILENCE_S = 25.0
"""How long a keep-alive is repeated. By then the agent has ended the silent session."""
RECONNECT_S = 0.2
"""The pause before a session's request is repeated when the agent is unavailable."""
BULK_BYTES = 2 << 10
"""After a piece of output of this size, more is expected, and is asked for ahead."""
DETACH_KEYS = b"\x10\x11"
"""Ctrl-P Ctrl-Q, as in Docker and in Mesos' command line."""
SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP, signal.SIGQUIT, signal.SIGWINCH)
"""The signals that ask for an end, which a session passes on to its command."""
_WRITING = threading.Lock()
"""The lock around writes of output. A pipe takes a large write in pieces, between which another session's thread would
write.
"""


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
        if isinstance(request, StartExec):
            request = replace(request, is_repeat=True)
        if isinstance(request, ControlExec):  # a link that has just become narrow still has the old window to deliver
            heard_s = max(client.downloads.of(agent).heard_s, client.uploads.of(agent).heard_s)
            deadline = max(deadline, heard_s + limit_s)
    raise Unavailable(f"the agent at {agent} did not answer within {limit_s:g} s")


class Notices:
    """A printer of an exec session's notices: it passes each new `ExecResult.notice` to `write`, as a line that also
    suits a raw terminal.
    """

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


class SessionStreams:
    """The client's transfer of the input and output of the exec session `name`. Requests are repeated without limit, so
    the caller's keep-alives must notice a silent agent. Raises MesosActorError for a refusal.
    """

    def __init__(
        self, client: Client, agent: Address, name: str, notices: Notices | None = None, is_step: bool = False
    ) -> None:
        self._client = client
        self._agent = agent
        self._name = name
        self._notices = notices
        self._is_step = is_step

    async def receive(self, write: Callable[[ExecResult], Awaitable[None]]) -> int:
        """Pass each piece of output to `write`, and return the command's wait status."""
        flow = self._client.downloads.of(self._agent)
        numbers = itertools.count()
        offset_bytes = 0
        is_bulk = False
        with contextlib.closing(Pipeline[ReadExec](self._client, MAX_READS)) as reads:
            while True:
                while is_bulk and reads.has_space(flow):
                    read = ReadExec(new_id(), self._name, offset_bytes, flow.piece_bytes, next(numbers), may_wait=False)
                    reads.send(self._agent, flow, read, read.max_bytes)
                if not reads:
                    number = None if self._is_step else next(numbers)
                    read = ReadExec(new_id(), self._name, offset_bytes, min(CHUNK_BYTES, flow.piece_bytes), number)
                    reads.send(self._agent, flow, read, 0)

                result = await self._next_result(reads)
                if result.wait_status is not None:
                    return result.wait_status
                offset_bytes += len(result.data)
                is_bulk = len(result.data) >= BULK_BYTES and not self._is_step
                if result.data:
                    await write(result)

    async def send(self, read: Callable[[int], Awaitable[bytes]]) -> None:
        """Send what `read(max_bytes)` returns, up to and including an empty chunk, or until the session has ended."""
        flow = self._client.uploads.of(self._agent)
        writes = Pipeline[WriteExec](self._client, MAX_WRITES)
        has_sent = asyncio.Event()
        has_answer = asyncio.Event()

        async def send_writes() -> None:
            offset_bytes = 0
            while True:
                while not writes.has_space(flow):
                    has_answer.clear()
                    await has_answer.wait()
                data = await read(min(flow.piece_bytes, CHUNK_BYTES if self._is_step else BATCH_BYTES))
                writes.send(self._agent, flow, WriteExec(new_id(), self._name, offset_bytes, data), len(data))
                has_sent.set()
                offset_bytes += len(data)
                if not data:
                    return

        async def await_answers() -> None:
            while True:
                while not writes:
                    has_sent.clear()
                    await has_sent.wait()
                is_last = not writes.oldest.data
                result = await self._next_result(writes)
                if is_last or result.wait_status is not None:
                    return
                has_answer.set()

        with contextlib.closing(writes):
            await run_beside(await_answers(), send_writes())

    async def _next_result(self, pipeline: Pipeline[ReadExec] | Pipeline[WriteExec]) -> ExecResult:
        repeats = 0
        while (result := result_of(await pipeline.wait())) is None:
            if repeats:
                await asyncio.sleep(RECONNECT_S)
            repeats += 1
            pipeline.repeat()
        pipeline.pop()
        if self._notices is not None:
            self._notices.show(result)
        return result


async def run_beside[T](main: Awaitable[T], *others: Awaitable[None]) -> T:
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
    """The client of one exec session, which runs a further command inside a running task. `shown` returns the bytes to
    write to a descriptor for a piece of output, and the input is read from the descriptor `source`. The methods raise
    Unavailable, and MesosActorError for a refusal.
    """

    def __init__(self, client: Client, agent: Address, shown: Callable[[int, bytes], bytes], source: int = 0) -> None:
        self.name = new_id()
        self.signals: asyncio.Queue[int] = asyncio.Queue()
        self.keys: DetachKeys | None = None
        self.notices: Notices | None = None
        self._client = client
        self._agent = agent
        self._shown = shown
        self._source = source
        self._is_step = False

    async def ask(self, request: Request, limit_s: float = math.inf) -> ExecResult:
        """Repeat the request until it is answered."""
        if isinstance(request, StartExec):
            self._is_step = request.is_step
        result = await ask_until_answered(self._client, self._agent, request, limit_s)
        if self.notices is not None:
            self.notices.show(result)
        return result

    async def run(self, interactive: bool) -> int:
        """Return a shell's status. Reads and writes wait without limit; the keep-alives notice a silent agent."""
        streams = SessionStreams(self._client, self._agent, self.name, self.notices, self._is_step)
        others = [self._control()]
        if interactive:
            others.append(self._copy_input(streams))
        return shell_status(await run_beside(self._copy_output(streams), *others))

    async def _copy_output(self, streams: SessionStreams) -> int:
        is_broken = False

        async def write(result: ExecResult) -> None:
            nonlocal is_broken
            descriptor = 2 if result.is_stderr else 1
            try:
                await on_thread(write_output, descriptor, self._shown(descriptor, result.data))
            except BrokenPipeError:
                is_broken = True
                await self._kill()
            except OSError as error:
                await self._kill()
                raise MesosActorError(f"the command's output cannot be written: {error.strerror}") from None

        wait_status = await streams.receive(write)
        return signal.SIGPIPE if is_broken else wait_status

    async def _kill(self) -> None:
        await self.ask(ControlExec(new_id(), self.name, signal=int(signal.SIGKILL)))

    async def _copy_input(self, streams: SessionStreams) -> None:
        await streams.send(self._read_input)
        if self.keys is not None and self.keys.are_typed:
            await self._kill()

    async def _read_input(self, max_bytes: int) -> bytes:
        """Return nothing at the end of the input, and after the detach keys."""
        while self.keys is None or not self.keys.are_typed:
            try:
                # A thread that waited in `read` would outlive this session, and take the next one's input.
                await on_thread(select.select, [self._source], [], [])
                data = await on_thread(os.read, self._source, max_bytes)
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


def on_thread[T](work: Callable[..., T], *arguments: object) -> asyncio.Future[T]:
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
