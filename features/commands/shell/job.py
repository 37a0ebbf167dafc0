"""`Job`, the handle of a command that `Commands.start` returns, and `JobOutput`, which reads its output."""

from __future__ import annotations

import asyncio
import signal
from collections.abc import AsyncIterator, Callable, Generator, Iterator
from concurrent.futures import Future
from functools import partial
from typing import Any

from ....protocol.errors import InvalidInput, Unavailable
from ....runtime.agent_client import check_path
from ....runtime.client_thread import promise
from ...jobs.batch.order import Group
from ...jobs.specs.fields import check_text
from ...jobs.specs.jobs import TaskSpec
from ..reads import STREAMS, Cursor
from ..results import JobFailed, JobLocation, JobResult, JobState
from ..runs import Attempt, Chunk, JobRun
from ..scheduler import Kill, Read, Signal
from .scheduler_thread import SchedulerThread

MAX_PATH_CHARS = 1_000

OnOutput = Callable[[str, bytes], object]
"""Called with `stdout` or `stderr`, and the next bytes of that stream."""


class Job:
    """One command on the cluster. All methods may be called from any thread or event loop, and do not block.

    `await job` returns its JobResult. The futures cannot be cancelled; use `kill`. Their callbacks run in the thread of
    `Commands`, and must not block.
    """

    def __init__(self, job_id: str, spec: TaskSpec, thread: SchedulerThread, on_output: OnOutput | None) -> None:
        #: Unique in the cluster, and the id of the first attempt's task.
        self.id = job_id
        self.name = spec.name
        self.state = JobState.PENDING
        #: Where the latest attempt runs or ran; None before the first launch.
        self.location: JobLocation | None = None
        #: The location, once the command runs for the first time. Raises JobFailed if the job ends before that.
        self.started: Future[JobLocation] = promise()
        #: The result, whatever happens. It is never an exception.
        self.done: Future[JobResult] = promise()
        self._thread = thread
        self._run = JobRun(job_id, Group(spec), Listener(self, thread, on_output), STREAMS if on_output else ())

    def __repr__(self) -> str:
        return f"<Job {self.id} {self.state}>"

    def __await__(self) -> Generator[Any, None, JobResult]:
        return asyncio.wrap_future(self.done).__await__()

    def kill(self, grace_s: float | None = None) -> None:
        """End the job without a retry: SIGTERM, then SIGKILL after `grace_s` (default: its `kill_grace_s`). A pending
        job never starts. Does nothing if the job has ended. Raises InvalidInput."""
        if grace_s is not None and not grace_s >= 0:
            raise InvalidInput(f"grace_s: {grace_s!r} is negative or not a number; give seconds from 0 on")
        if not self.done.done():
            self._thread.post(Kill(self._run, grace_s))

    def signal(self, number: int) -> Future[bool]:
        """Send a signal to the command, at most once. The result is True if the agent confirmed the delivery, and False
        if the command does not run or the agent or the master is away. Raises InvalidInput."""
        if not 0 < number < signal.NSIG:
            raise InvalidInput(f"number: {number!r} is not a signal; give one such as signal.SIGINT")
        return self._thread.request(partial(Signal, self._run, int(number)), lambda _why: False)

    def output(self, stream: str = "stdout", *, follow: bool = True) -> JobOutput:
        """Return a reader of `stdout`, `stderr`, or another file given by its path in the sandbox.

        It begins at the first byte of the latest attempt. With `follow` it ends when the job has ended, and includes
        later attempts; otherwise at the current end of the file. Raises InvalidInput for a path outside the sandbox.
        """
        check_text(stream, "stream")
        check_path(stream, "stream")
        if not 0 < len(stream) <= MAX_PATH_CHARS:
            raise InvalidInput(f"stream: has {len(stream)} characters; give a path of 1 to {MAX_PATH_CHARS}")
        return JobOutput(self._thread, partial(Cursor, self._run, stream, follow))


class JobOutput:
    """A job's file, read from its agent on demand. `for` and `async for` yield chunks of at most 256 KiB.

    Each use starts from the beginning. Bytes that rotation has deleted are left out, and a command that never ran has
    empty files. Raises Unavailable if the file cannot be read: it or its agent is gone, or `Commands` is closed.
    """

    def __init__(self, thread: SchedulerThread, cursor: Callable[[int], Cursor]) -> None:
        self._thread = thread
        self._cursor = cursor

    def __iter__(self) -> Iterator[bytes]:
        return self._chunks(self._cursor(0))

    async def __aiter__(self) -> AsyncIterator[bytes]:
        cursor = self._cursor(0)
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
        for data in self._chunks(self._cursor(-size_bytes)):
            last = (last + data)[-size_bytes:]
        return last

    def _chunks(self, cursor: Cursor) -> Iterator[bytes]:
        self._thread.refuse_blocking("reading a job's output")
        while data := _data_of(self._next(cursor).result()):
            yield data

    def _next(self, cursor: Cursor) -> Future[Chunk]:
        return self._thread.request(partial(Read, cursor), lambda why: Chunk(error=why))


def _data_of(chunk: Chunk) -> bytes:
    if chunk.error:
        raise Unavailable(f"the output cannot be read: {chunk.error}")
    return chunk.data


class Listener:
    """Copies the scheduler's news to a `Job`; see `JobListener`."""

    def __init__(self, job: Job, thread: SchedulerThread, on_output: OnOutput | None) -> None:
        self.job = job
        self._thread = thread
        self._on_output = on_output

    def on_state(self, state: JobState, location: JobLocation | None) -> None:
        self.job.location = location
        self.job.state = state
        if state is JobState.RUNNING and location is not None and not self.job.started.done():
            with self._thread.calling_user():
                self.job.started.set_result(location)

    def on_output(self, attempt: Attempt, stream: str, chunk: Chunk) -> None:
        if chunk.error or chunk.skipped_bytes:
            why = chunk.error or f"rotation deleted {chunk.skipped_bytes} bytes"
            self._thread.log.event("warning", "job_output_lost", {"job": self.job.id, "stream": stream, "text": why})
        if chunk.data and self._on_output is not None:
            with self._thread.calling_user():
                self._on_output(stream, chunk.data)

    def on_done(self, result: JobResult) -> None:
        self.job.state = result.state
        self._thread.forget(self.job._run)
        if not self.job.started.done():
            with self._thread.calling_user():
                self.job.started.set_exception(JobFailed(result))
        with self._thread.calling_user():
            self.job.done.set_result(result)
