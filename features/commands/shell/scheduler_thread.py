"""Runs a `CommandScheduler` in a thread, and passes it the requests of other threads.

Every request is answered, also if the scheduler's run ends before it has seen the request.
"""

from __future__ import annotations

import atexit
import contextlib
import os
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from typing import Any, TypeVar

from ....actors.framework_parts.absence import leaving_text
from ....protocol.errors import LocalError
from ....protocol.ids import FrameworkId
from ....runtime.logs import Log
from ....runtime.loop_signals import ends_by_interrupt
from ..results import JobResult, JobState
from ..runs import JobRun
from ..scheduler import Close, CommandScheduler, Detach, Request

MAX_JOBS = 100_000
"""Limit on the unfinished jobs of one `Commands`."""

T = TypeVar("T")


def promise() -> Future[Any]:
    """A future that cannot be cancelled, so that one caller's timeout does not take the result from the others."""
    future: Future[Any] = Future()
    future.set_running_or_notify_cancel()
    return future


class SchedulerThread:
    """Calls `run(scheduler)` in a new thread. The exit of the interpreter kills the jobs and ends the thread."""

    def __init__(self, scheduler: CommandScheduler, run: Callable[[CommandScheduler], object], log: Log) -> None:
        self.log = log
        #: Completed when the run is over and all requests are answered.
        self.ended: Future[None] = promise()
        #: Completed at the first registration, or with LocalError if the run ends before it.
        self.framework_id: Future[FrameworkId] = promise()
        self._scheduler = scheduler
        scheduler.tell_id = self._registered
        scheduler._extra_posted = 2 * MAX_JOBS  # each job may be submitted and killed
        self._pid = os.getpid()
        #: Reentrant, because signal handlers and finalizers may make requests.
        self._lock = threading.RLock()
        self._jobs: dict[JobRun, None] = {}
        #: Unanswered request -> the function that answers it if the scheduler cannot.
        self._asked: dict[object, Callable[[str], None]] = {}
        self._closed = False
        #: Why the run has ended; empty before.
        self._over = ""
        self._thread = threading.Thread(target=self._run, args=(run,), name=scheduler.name, daemon=True)
        self._thread.start()
        atexit.register(self._at_exit)

    @property
    def closed(self) -> bool:
        """Whether new jobs are refused."""
        return self._closed or self._scheduler._over

    def jobs(self) -> list[JobRun]:
        """The unfinished jobs, oldest first."""
        with self._lock:
            return list(self._jobs)

    def submit(self, run: JobRun) -> None:
        """Submit a job, with its whole gang. Raises LocalError after `close`, after a failure, and at MAX_JOBS."""
        self._check_process()
        with self._lock:
            if self.closed:
                raise LocalError(f"start: {self._over or 'Commands is closed'}; make a new Commands")
            if len(self._jobs) >= MAX_JOBS:
                raise LocalError(f"start: {MAX_JOBS} jobs are unfinished; wait for some of them")
            runs = run.gang or (run,)
            self._jobs.update(dict.fromkeys(runs))
            try:
                self.post(run)
            except LocalError:
                for one in runs:
                    del self._jobs[one]
                raise

    def forget(self, run: JobRun) -> None:
        """Note the end of a job."""
        with self._lock:
            del self._jobs[run]

    def post(self, request: Request) -> None:
        """Pass on a request, unless the run is over. Raises LocalError if too many requests are queued."""
        self._check_process()
        try:
            self._scheduler.post(request)
        except LocalError:
            if not self._scheduler._over:
                raise

    def ask(self, request: Callable[[Callable[[T], None]], Request], otherwise: Callable[[str], T]) -> Future[T]:
        """Post `request(reply)`, and return the future of the reply. If the run ends first, the reply is
        `otherwise(why)`."""
        future: Future[T] = promise()

        def reply(value: T) -> None:
            with self._lock:
                self._asked.pop(future, None)
            with self.calling_user():
                future.set_result(value)

        self._check_process()
        with self._lock:
            if self._over:
                future.set_result(otherwise(self._over))
                return future
            self.post(request(reply))
            self._asked[future] = lambda why: reply(otherwise(why))
        return future

    def close(self, kill: bool, has_interrupted: bool = False) -> None:
        """Refuse new jobs, and end the run when all jobs have ended."""
        self._check_process()
        with self._lock:
            self._closed = True
            self.post(Close(kill, has_interrupted))

    def detach(self) -> None:
        """Refuse new jobs, and end the run without ending the launched ones."""
        self._check_process()
        with self._lock:
            self._closed = True
            self.post(Detach())

    def join(self) -> None:
        """Wait for the end of the run, unless the caller is a callback in the scheduler's thread."""
        if threading.current_thread() is not self._thread:
            # Before Python 3.13, a join that Ctrl-C interrupts makes all later joins return at once.
            self.ended.result()
            self._thread.join()

    def refuse_blocking(self, what: str) -> None:
        """Raises LocalError in the scheduler's thread, which would wait for itself."""
        if threading.current_thread() is self._thread:
            raise LocalError(f"{what} would block the thread of Commands for ever; call it outside of callbacks")

    @contextlib.contextmanager
    def calling_user(self) -> Iterator[None]:
        """Log an exception of the user's callback, so that it does not end the other jobs."""
        try:
            yield
        except BaseException as error:  # noqa: BLE001 - Future logs a callback's Exception, but not its SystemExit
            self.log.event("error", "job_callback_failed", {"error": repr(error)})

    def _registered(self, framework_id: FrameworkId) -> None:
        if self.framework_id.done() and self.framework_id.result() != framework_id:
            self.framework_id = promise()
        if not self.framework_id.done():
            with self.calling_user():
                self.framework_id.set_result(framework_id)

    def _check_process(self) -> None:
        if os.getpid() != self._pid:
            raise LocalError("this Commands belongs to the parent process; make a new one after the fork")

    def _run(self, run: Callable[[CommandScheduler], object]) -> None:
        why = "Commands is closed"
        try:
            run(self._scheduler)
        except BaseException as error:  # noqa: BLE001 - whatever it was, every waiting caller has to be told
            why = f"The scheduler has failed: {error}"
        if (left_s := self._scheduler._left_for_s) is not None:
            why = f"No master answers, so this program's work may run on; {leaving_text(left_s)}"
            self.log.event("warning", "jobs_left", {"text": why})
        self._scheduler._over = True
        with self._lock:
            self._over = why
        self._scheduler.abandon(why)
        for job in self.jobs():
            job.listener.on_done(JobResult(JobState.LOST, why))
        for answer in list(self._asked.values()):
            answer(why)
        if not self.framework_id.done():
            with self.calling_user():
                self.framework_id.set_exception(LocalError(why))
        atexit.unregister(self._at_exit)
        self.ended.set_result(None)

    def _at_exit(self) -> None:
        if os.getpid() == self._pid:
            self.close(kill=True, has_interrupted=ends_by_interrupt())
            self.join()
