"""`CommandHandle`, which `Commands.start` returns, and `CommandOutput`, which reads a command's output."""

import asyncio
import os
import signal
from collections.abc import AsyncIterator, Callable, Generator, Iterator, Mapping, Sequence
from concurrent.futures import Future
from functools import partial
from subprocess import CompletedProcess
from typing import Any

from mesos_actor.actors.file_cursor import FileCursor
from mesos_actor.features.commands.reads import OutputCursor
from mesos_actor.features.commands.results import CommandFailed, CommandLocation, CommandResult, CommandState
from mesos_actor.features.commands.runs import Attempt, Chunk, CommandRun
from mesos_actor.features.commands.scheduler import Kill, Read, Signal
from mesos_actor.features.commands.shell.execs import ExecCall, Execs
from mesos_actor.features.commands.shell.scheduler_thread import SchedulerThread
from mesos_actor.features.jobs.specs.fields import check_text
from mesos_actor.features.jobs.specs.jobs import TaskSpec
from mesos_actor.protocol.errors import InvalidInput, NotFound, Unavailable
from mesos_actor.protocol.messages.containers import STREAMS
from mesos_actor.protocol.messages.values import Command
from mesos_actor.runtime.clients.agent_client import check_path
from mesos_actor.runtime.clients.client_thread import promise

MAX_PATH_CHARS = 1_000
"""Limit on the length of the path that `CommandHandle.output` takes."""

type OnOutput = Callable[[str, bytes], object]
"""Called with `stdout` or `stderr`, and the next bytes of that stream."""


class CommandHandle:
    """One command on the cluster, as `Commands.start` returns it.

    All methods may be called from any thread or event loop, and do not block. Only the future of `exec` can be
    cancelled; use `kill`. The futures' callbacks run in a thread of `Commands`, and must not block.

    Example:
        handle = commands.start(["sleep", "5"])
        print(handle.started.result().hostname)
        result = handle.done.result()  # or: await handle
    """

    def __init__(self, run: CommandRun, thread: SchedulerThread, execs: Execs) -> None:
        self.id = run.command_id
        """Unique in the cluster, and the id of the first attempt's task."""
        self.name = run.spec.name
        """The name of its tasks."""
        self.state = CommandState.PENDING
        """The latest state that is known here."""
        self.location: CommandLocation | None = None
        """Where the latest attempt runs or ran; None before the first launch."""
        self.started: Future[CommandLocation] = promise()
        """The location, once the command runs for the first time. Raises CommandFailed if it ends before that."""
        self.done: Future[CommandResult] = promise()
        """The result, whatever happens. It is never an exception."""
        self._thread = thread
        self._execs = execs
        self._run = run

    def __repr__(self) -> str:
        return f"<CommandHandle {self.id} {self.state}>"

    def __await__(self) -> Generator[Any, None, CommandResult]:
        return asyncio.wrap_future(self.done).__await__()

    def kill(self, grace_s: float | None = None) -> None:
        """End the command without a retry. A pending one never starts. Does nothing if it has ended.

        Example:
            handle.kill(grace_s=0)

        Args:
            grace_s: The seconds from the stop signal to SIGKILL. None: the command's `kill_grace`.

        Raises:
            InvalidInput: `grace_s` is negative or not a number.
        """
        if grace_s is not None and not grace_s >= 0:
            raise InvalidInput(f"grace_s: {grace_s!r} is negative or not a number; give seconds from 0 on")
        if not self.done.done():
            self._thread.post(Kill(self._run, grace_s))

    def signal(self, number: int) -> Future[bool]:
        """Send a signal to the command, at most once.

        Example:
            was_delivered = handle.signal(signal.SIGINT).result()

        Args:
            number: The signal's number.

        Returns:
            A future of True if the agent confirmed the delivery, and of False if the command does not run or the agent
            or the master is away.

        Raises:
            InvalidInput: There is no signal with this number.
        """
        if not 0 < number < signal.NSIG:
            raise InvalidInput(f"number: {number!r} is not a signal; give one such as signal.SIGINT")
        return self._thread.request(partial(Signal, self._run, int(number)), lambda _why: False)

    def exec(
        self,
        command: str | Sequence[str],
        *,
        input: bytes = b"",
        env: Mapping[str, str] | None = None,
        cwd: str = ".",
        timeout_s: float | None = None,
        max_bytes: int = 16 << 20,
        truncate: bool = False,
    ) -> Future[CompletedProcess[bytes]]:
        """Run a program inside the command's task, once that has started, like `subprocess.run` with captured output.

        Example:
            tests = handle.exec(["pytest", "-q"], cwd="project", timeout_s=600).result()

        Args:
            command: A list is the argument vector; a string runs through `/bin/sh -c`.
            input: The program's standard input.
            env: Variables to add to the task's.
            cwd: The program's directory, absolute or relative to the task's.
            timeout_s: The seconds from the program's start until it is killed with its processes, except those that
                have called `setsid`. Cancelling the future does the same. None: no limit.
            max_bytes: The most output to keep, for each of the two streams.
            truncate: Keep the last `max_bytes` of a longer stream. Otherwise such a program is killed.

        Returns:
            A future of the program's own result. As in a shell, the status is 126 or 127 if the program cannot be
            started. The future raises `subprocess.TimeoutExpired` after `timeout_s`, LocalError for too much output,
            and another MesosActorError if the task does not run, is stopped or ends, or the cluster fails.

        Raises:
            InvalidInput: An argument is invalid.
            LocalError: The `Commands` is closed.
        """
        is_shell = isinstance(command, str)
        argv = (command,) if isinstance(command, str) else tuple(map(os.fspath, command))
        variables = dict(env or {})
        if not argv or not argv[0]:
            raise InvalidInput("command: is empty; give a program")
        if not all(isinstance(text, str) for text in (*argv, *variables, *variables.values())):
            raise InvalidInput("command, env: give only strings")
        if not isinstance(input, bytes | bytearray | memoryview):
            raise InvalidInput(f"input: is a {type(input).__name__}; give bytes, such as text.encode()")
        if timeout_s is not None and not timeout_s > 0:
            raise InvalidInput(f"timeout_s: {timeout_s!r} is not positive; give seconds, or None for no limit")
        if max_bytes < 1:
            raise InvalidInput(f"max_bytes: {max_bytes} is too small; give at least 1")

        program = Command(argv, is_shell, variables, cwd=os.fspath(cwd) or ".", input=bool(input))
        self._thread.check_process()
        return self._execs.start(self._locate, ExecCall(program, bytes(input), timeout_s, max_bytes, truncate))

    async def _locate(self) -> CommandLocation:
        await asyncio.wrap_future(self.started)
        if self.done.done():
            raise NotFound(f"exec: {self.id} has ended: {self.done.result().message}")
        if self.state is not CommandState.RUNNING or self.location is None:
            raise NotFound(f"exec: {self.id} is {self.state.lower()}, and does not run now")
        return self.location

    def output(self, stream: str = "stdout", *, follow: bool = True) -> CommandOutput:
        """Read a file of the command, from the first byte of its latest attempt.

        Example:
            errors = handle.output("stderr").tail(1_000)

        Args:
            stream: `"stdout"`, `"stderr"`, or the path of another file in the sandbox.
            follow: Read until the command has ended, also its later attempts. Otherwise stop at the file's present end.

        Returns:
            A reader with `read()` and `tail(size_bytes)`, which also yields chunks to `for` and `async for`. These
            raise Unavailable if the file or its agent is gone, or `Commands` is closed.

        Raises:
            InvalidInput: The path is empty, too long or outside the sandbox.
        """
        check_text(stream, "stream")
        check_path(stream, "stream")
        if not 0 < len(stream) <= MAX_PATH_CHARS:
            raise InvalidInput(f"stream: has {len(stream)} characters; give a path of 1 to {MAX_PATH_CHARS}")
        return CommandOutput(self._thread, partial(OutputCursor, self._run, stream, follow))


class CommandOutput:
    """A command's file, read from its agent on demand. `for` and `async for` yield chunks of at most 256 KiB.

    Each use starts from the beginning. Bytes that rotation has deleted are left out, and a command that never ran has
    empty files. Raises Unavailable if the file cannot be read: it or its agent is gone, or `Commands` is closed.
    """

    def __init__(self, thread: SchedulerThread, cursor: Callable[[FileCursor], OutputCursor]) -> None:
        self._thread = thread
        self._cursor = cursor

    def __iter__(self) -> Iterator[bytes]:
        return self._chunks(self._cursor(FileCursor()))

    async def __aiter__(self) -> AsyncIterator[bytes]:
        cursor = self._cursor(FileCursor())
        while data := _data_of(await asyncio.wrap_future(self._next(cursor))):
            yield data

    def read(self) -> bytes:
        """Return all bytes. Blocks."""
        return b"".join(self)

    def tail(self, size_bytes: int) -> bytes:
        """Return the last `size_bytes` bytes. Blocks."""
        if size_bytes < 1:
            raise InvalidInput(f"size_bytes: {size_bytes} is too small; give at least 1")
        last = b""
        for data in self._chunks(self._cursor(FileCursor(-size_bytes))):
            last = (last + data)[-size_bytes:]
        return last

    def _chunks(self, cursor: OutputCursor) -> Iterator[bytes]:
        self._thread.refuse_blocking("reading a command's output")
        while data := _data_of(self._next(cursor).result()):
            yield data

    def _next(self, cursor: OutputCursor) -> Future[Chunk]:
        return self._thread.request(partial(Read, cursor), lambda why: Chunk(error=why))


def _data_of(chunk: Chunk) -> bytes:
    if chunk.error:
        raise Unavailable(f"the output cannot be read: {chunk.error}")
    return chunk.data


class Listener:
    """The `CommandListener` that creates a command, and copies its states and result from the scheduler to its
    `CommandHandle`.
    """

    def __init__(
        self, command_id: str, spec: TaskSpec, thread: SchedulerThread, execs: Execs, on_output: OnOutput | None
    ) -> None:
        self.run = CommandRun(command_id, spec, self, STREAMS if on_output else ())
        self.handle = CommandHandle(self.run, thread, execs)
        self._thread = thread
        self._on_output = on_output

    def on_state(self, state: CommandState, location: CommandLocation | None) -> None:
        self.handle.location = location
        self.handle.state = state
        if state is CommandState.RUNNING and location is not None and not self.handle.started.done():
            with self._thread.calling_user():
                self.handle.started.set_result(location)

    def on_output(self, attempt: Attempt, stream: str, chunk: Chunk) -> None:
        if chunk.warning:
            self._thread.log.event("warning", "job_warning", {"job": self.handle.id, "text": chunk.warning})
        if chunk.error or chunk.skipped_bytes:
            why = chunk.error or f"rotation deleted {chunk.skipped_bytes} bytes"
            self._thread.log.event("warning", "job_output_lost", {"job": self.handle.id, "stream": stream, "text": why})
        if chunk.data and self._on_output is not None:
            with self._thread.calling_user():
                self._on_output(stream, chunk.data)

    def on_done(self, result: CommandResult) -> None:
        self.handle.state = result.state
        self._thread.forget(self.run)
        if not self.handle.started.done():
            with self._thread.calling_user():
                self.handle.started.set_exception(CommandFailed(result))
        with self._thread.calling_user():
            self.handle.done.set_result(result)
