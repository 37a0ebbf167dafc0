"""`mesos-actor exec`, `attach` and `signal`: commands that act in the container of a running task.

A session connects this process's streams, terminal and signals to the remote command.
"""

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
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from concurrent.futures import Future
from typing import Annotated, Any, TypeVar

from msgspec.structs import replace

from ...protocol.errors import InvalidInput, MesosActorError, Unavailable
from ...protocol.ids import Address
from ...protocol.messages.exec_sessions import (
    CHUNK_BYTES,
    AttachContainer,
    ControlExec,
    ExecResult,
    ReadExec,
    StartExec,
    Window,
    WriteExec,
)
from ...protocol.messages.values import Command
from ...runtime.agent_client import agent_of, result_of, send_signal
from ...runtime.client import Client, Row, new_id
from ...runtime.connection import Connection
from ...runtime.loop_signals import loop_signals
from ..terminal.parameters import Argument, Option
from .exit_status import Exit
from .file_transfer import Filter, output_filter
from .names import chosen_tasks, find_task, resolve
from .options import CLUSTER, JobOrTask, OfJob, Raw, TaskName
from .output import note

T = TypeVar("T")

REPEAT_S = 5.0
"""Interval of keep-alives, and of repeats of an unanswered request. The agent's lease is six times as long."""
RECONNECT_S = 0.2
DETACH_KEYS = b"\x10\x11"
"""Ctrl-P Ctrl-Q, as in Docker and in Mesos' command line."""
SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP, signal.SIGQUIT, signal.SIGWINCH)


def exec_command(
    task: TaskName,
    command: Annotated[list[str], Argument(help="The program and its arguments, after --.")],
    interactive: Annotated[bool, Option("--interactive", "-i", help="Pass standard input on.")] = False,
    tty: Annotated[bool, Option("--tty", "-t", help="Give the command a terminal.")] = False,
    raw: Raw = False,
    job: OfJob = "",
    cluster: Connection = CLUSTER,
) -> None:
    """Run a command in a running task's container, as the task's user, and exit with the command's status."""
    raise SystemExit(cluster.call(lambda client: run_session(client, task, job, command, interactive, tty, raw)))


def attach_command(
    task: TaskName,
    interactive: Annotated[
        bool, Option("--interactive", "-i", help="Type into the task's terminal. Ctrl-P Ctrl-Q detaches.")
    ] = False,
    raw: Raw = False,
    job: OfJob = "",
    cluster: Connection = CLUSTER,
) -> None:
    """Show a running task's output from now on, and exit with the task's status. Detaching leaves the task running."""
    raise SystemExit(cluster.call(lambda client: attach(client, task, job, interactive, raw)))


def signal_command(
    name: JobOrTask,
    signal: Annotated[str, Argument(help="A name or a number: HUP, SIGUSR1, 15.")],
    job: OfJob = "",
    cluster: Connection = CLUSTER,
) -> None:
    """Send a signal to the command of a running task, or of every running task of a job, but not to its children."""
    number = signal_number(signal)

    async def send(client: Client) -> None:
        tasks, errors = await chosen_tasks(client, await resolve(client, name, job, exact=True), must_run=True), []
        for task in tasks:
            try:
                await send_signal(client, task, number)
            except MesosActorError as error:
                errors.append(error)
        if errors and len(tasks) > 1:
            raise MesosActorError(f"{len(errors)} of {len(tasks)} tasks did not get the signal: {errors[0]}")
        if errors:
            raise errors[0]

    cluster.call(send)


async def run_session(
    client: Client,
    task_id: str,
    job: str,
    argv: Sequence[str],
    interactive: bool,
    has_terminal: bool,
    is_raw: bool,
) -> int:
    """Run `argv` in the task's container, and return its exit status as a shell would. Another principal's output is
    escaped on a terminal, unless `is_raw` or the user types into the command's own terminal.

    Raises NotFound if the task does not run, Unavailable if its agent does not answer, MesosActorError for a refusal.
    """
    task = await find_task(client, task_id, job, must_run=True)
    is_typed = has_terminal and interactive and os.isatty(0)
    env = {"TERM": os.environ.get("TERM", "xterm")} if has_terminal else {}
    command = Command(tuple(argv), env=env, input=interactive)
    async with _opened(client, task, is_raw or is_typed) as session:
        start = StartExec(new_id(), session.name, task["container_id"], command, _window() if has_terminal else None)
        await session.ask(start, client.timeout_s)
        with _raw_terminal() if is_typed else contextlib.nullcontext():
            return await session.run(interactive)


async def attach(client: Client, task_id: str, job: str, interactive: bool, is_raw: bool) -> int:
    """Follow the task's own streams. Returns its exit status, 0 after the detach keys, or 128 + N after signal N to
    this process. Escapes and raises like `run_session`."""
    task = await find_task(client, task_id, job, must_run=True)
    is_typed = interactive and os.isatty(0)
    async with _opened(client, task, is_raw or is_typed) as session:
        await session.ask(AttachContainer(new_id(), session.name, task["container_id"], interactive), client.timeout_s)
        if not is_typed:
            return await session.run(interactive)
        note(f"attached to {task_id}; Ctrl-P Ctrl-Q detaches")
        await session.ask(ControlExec(new_id(), session.name, _window()), client.timeout_s)
        session.keys = keys = DetachKeys()
        with _raw_terminal():
            status = await session.run(interactive)
    if keys.are_typed:
        note("")
        note(f"detached; {task_id} runs on")
    return 0 if keys.are_typed else status


async def type_into(client: Client, task: Row, shown: Filter) -> None:
    """Pass keys and window sizes to the task's terminal, and all its output to `shown`, until the task ends. Raises
    like `run_session`."""
    session = _Session(client, agent_of(task), shown)
    start = AttachContainer(new_id(), session.name, task["container_id"], input=True, from_start=True)
    with loop_signals([signal.SIGWINCH], session.signals.put_nowait):
        await session.ask(start, client.timeout_s)
        await session.ask(ControlExec(new_id(), session.name, _window()), client.timeout_s)
        with _raw_terminal():
            await session.run(interactive=True)


@contextlib.asynccontextmanager
async def _opened(client: Client, task: Row, is_raw: bool) -> AsyncIterator[_Session]:
    async with output_filter(client, task["framework_id"], (1, 2), is_raw) as shown:
        session = _Session(client, agent_of(task), shown)
        with loop_signals(SIGNALS, session.signals.put_nowait):
            yield session


def signal_number(name: str) -> int:
    """Return the number of a signal such as `HUP`, `sigusr1` or `15`. Raises InvalidInput."""
    known = {str(number): number for number in range(1, signal.NSIG)}
    known |= {full.removeprefix("SIG"): int(number) for full, number in signal.Signals.__members__.items()}
    if (found := known.get(name.upper().removeprefix("SIG"))) is None:
        raise InvalidInput(
            f"signal: {name!r} is no signal; give a name such as HUP, or a number from 1 to {signal.NSIG - 1}"
        )
    return found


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


class _Session:
    def __init__(self, client: Client, agent: Address, shown: Filter) -> None:
        self.name = new_id()
        self.signals: asyncio.Queue[int] = asyncio.Queue()
        self.keys: DetachKeys | None = None
        self._client = client
        self._agent = agent
        self._shown = shown

    async def ask(
        self, request: StartExec | AttachContainer | ReadExec | WriteExec | ControlExec, limit_s: float = math.inf
    ) -> ExecResult:
        deadline = time.monotonic() + limit_s
        while (left_s := deadline - time.monotonic()) > 0:
            answer = await self._client.ask(self._agent, request, request.operation_id, min(REPEAT_S, left_s))
            if (result := result_of(answer)) is not None:
                return result
            await asyncio.sleep(RECONNECT_S)
        raise Unavailable(f"the agent at {self._agent} did not answer within {limit_s:g} s")

    async def run(self, interactive: bool) -> int:
        """Return a shell's status. Reads and writes wait without limit; the keep-alives notice a silent agent."""
        output = asyncio.create_task(self._copy_output())
        pending: set[asyncio.Task[Any]] = {output, asyncio.create_task(self._control())}
        if interactive:
            pending.add(asyncio.create_task(self._copy_input()))
        try:
            while not output.done():
                done, pending = await asyncio.wait(pending, return_when=asyncio.FIRST_COMPLETED)
                await asyncio.gather(*done)
            status = os.waitstatus_to_exitcode(output.result())
            return status if status >= 0 else Exit.SIGNAL - status
        finally:
            for task in pending:
                task.cancel()

    async def _copy_output(self) -> int:
        offset_bytes, is_broken = 0, False
        while (result := await self.ask(ReadExec(new_id(), self.name, offset_bytes))).wait_status is None:
            offset_bytes += len(result.data)
            descriptor = 2 if result.is_stderr else 1
            try:
                await _on_thread(_write_all, descriptor, self._shown(descriptor, result.data))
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
        offset_bytes = 0
        while self.keys is None or not self.keys.are_typed:
            try:
                # A thread that waited in `read` would outlive this session, and take the next one's input.
                await _on_thread(select.select, [0], [], [])
                data = await _on_thread(os.read, 0, CHUNK_BYTES)
            except OSError as error:
                await self._kill()
                raise MesosActorError(f"standard input cannot be read: {error.strerror}") from None
            if data and self.keys is not None and not (data := self.keys.filter(data)):
                continue
            result = await self.ask(WriteExec(new_id(), self.name, offset_bytes, data))
            if not data or result.wait_status is not None:
                return
            offset_bytes += len(data)
        await self._kill()

    async def _control(self) -> None:
        """Send keep-alives, window sizes and signals. A second signal kills the command, a third ends the client."""
        received = 0
        while True:
            number = 0
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(REPEAT_S):
                    number = int(await self.signals.get())
            control = ControlExec(new_id(), self.name, _window() if number == signal.SIGWINCH else None)
            if number and control.window is None:
                received += 1
                if received > 2:
                    raise MesosActorError("interrupted before all output was written")
                control = replace(control, signal=number if received == 1 else int(signal.SIGKILL))
            await self.ask(control, REPEAT_S + self._client.timeout_s)


def _on_thread(work: Callable[..., T], *arguments: object) -> asyncio.Future[T]:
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


def _write_all(descriptor: int, data: bytes) -> None:
    while data:
        select.select([], [descriptor], [])
        data = data[os.write(descriptor, data) :]


def _window() -> Window:
    terminal = next(filter(os.isatty, range(3)), None)
    return Window(24, 80) if terminal is None else Window(*termios.tcgetwinsize(terminal))


@contextlib.contextmanager
def _raw_terminal() -> Iterator[None]:
    before = termios.tcgetattr(0)
    tty.setraw(0, termios.TCSADRAIN)
    try:
        yield
    finally:
        with contextlib.suppress(termios.error):  # the terminal has hung up
            termios.tcsetattr(0, termios.TCSADRAIN, before)
