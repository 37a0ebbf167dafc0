"""Runs a `CommandScheduler` in a thread, and passes it the requests of other threads.

Every request is answered, also if the scheduler's run ends before it has seen the request.
"""

from collections.abc import Callable
from concurrent.futures import Future

from mesos_actor.actors.callback_names import provide
from mesos_actor.actors.framework_parts.absence import leaving_text
from mesos_actor.features.commands.results import CommandResult, CommandState
from mesos_actor.features.commands.runs import CommandRun
from mesos_actor.features.commands.scheduler import Close, CommandScheduler, Detach, Request
from mesos_actor.protocol.errors import LocalError
from mesos_actor.protocol.ids import FrameworkId
from mesos_actor.runtime.clients.client_thread import ClientThread, promise
from mesos_actor.runtime.logs import Log
from mesos_actor.runtime.loop_signals import ends_by_interrupt

MAX_JOBS = 100_000
"""Limit on the unfinished jobs of one `Commands`."""


class SchedulerThread(ClientThread):
    """The thread that runs the scheduler of a `Commands`, by calling `run(scheduler)`. The exit of the interpreter
    kills the jobs and ends the thread.
    """

    def __init__(self, scheduler: CommandScheduler, run: Callable[[CommandScheduler], object], log: Log) -> None:
        super().__init__(
            "Commands", log, run=lambda: run(scheduler), on_end=self._fail_commands, on_exit=self._kill_all
        )
        self.log = log
        #: Completed at the first registration, or with LocalError if the run ends before it.
        self.framework_id: Future[FrameworkId] = promise()
        self._scheduler = scheduler
        scheduler.tell_id = self._registered
        scheduler.extra_post_capacity = 2 * MAX_JOBS  # each job may be submitted and killed
        self._jobs: dict[CommandRun, None] = {}
        self._closed = False
        #: Why the run has ended; empty before.
        self._over = ""
        self.start()

    @property
    def closed(self) -> bool:
        """Whether new jobs are refused."""
        return self._closed or self._scheduler.run_has_ended

    def jobs(self) -> list[CommandRun]:
        """The unfinished jobs, oldest first."""
        with self._lock:
            return list(self._jobs)

    def submit(self, run: CommandRun) -> None:
        """Submit a job, with its whole gang. Raises LocalError after `close`, after a failure, and at MAX_JOBS."""
        self.check_process()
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
                for member in runs:
                    del self._jobs[member]
                raise

    def forget(self, run: CommandRun) -> None:
        """Note the end of a job."""
        with self._lock:
            del self._jobs[run]

    def post(self, request: Request) -> None:
        """Pass on a request, unless the run is over. Raises LocalError if too many requests are queued."""
        self.check_process()
        try:
            self._scheduler.post(request)
        except LocalError:
            if not self._scheduler.run_has_ended:
                raise

    def request[T](self, make: Callable[[Callable[[T], None]], Request], otherwise: Callable[[str], T]) -> Future[T]:
        """Post `make(reply)`, and return the future of the reply, which is `otherwise(why)` if the run ends first."""
        return self.ask(lambda reply: self.post(make(reply)), lambda: otherwise(self._over))

    def close(self, kill: bool, has_interrupted: bool = False) -> None:
        """Refuse new jobs, and end the run when all jobs have ended."""
        self.check_process()
        with self._lock:
            self._closed = True
            self.post(Close(kill, has_interrupted))

    def detach(self) -> None:
        """Refuse new jobs, and end the run without ending the launched ones."""
        self.check_process()
        with self._lock:
            self._closed = True
            self.post(Detach())

    def _registered(self, framework_id: FrameworkId) -> None:
        if self.framework_id.done() and self.framework_id.result() != framework_id:
            self.framework_id = promise()
        if not self.framework_id.done():
            with self.calling_user():
                self.framework_id.set_result(framework_id)

    def _fail_commands(self, failure: BaseException | None) -> None:
        why = "Commands is closed"
        if failure is not None:
            why = f"The scheduler has failed: {failure}"
        if (left_s := self._scheduler.left_for_s) is not None:
            why = f"No master answers, so this program's work may run on; {leaving_text(left_s)}"
            self.log.event("warning", "jobs_left", {"text": why})
        provide(self._scheduler, run_has_ended=True)
        with self._lock:
            self._over = why
        self._scheduler.abandon(why)
        for job in self.jobs():
            job.listener.on_done(CommandResult(CommandState.LOST, why))
        if not self.framework_id.done():
            with self.calling_user():
                self.framework_id.set_exception(LocalError(why))

    def _kill_all(self) -> None:
        self.close(kill=True, has_interrupted=ends_by_interrupt())
        self.join()
