"""The framework behind `Commands`: launches submitted jobs, follows them, and reports each one's end exactly once.

Nothing is persisted: the jobs belong to one run of a program, and the master kills them after `failover_timeout_s` if
that program dies. A command is launched again only if its last launch provably never started, or if the job has
retries left. Requests arrive by `post`.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from typing import NamedTuple

from msgspec.structs import replace

from ...actors.framework import DEFAULT_REFUSE_S, Framework
from ...protocol.durations import FAILOVER_TIMEOUT_S
from ...protocol.errors import LocalError
from ...protocol.ids import FrameworkId, Role, TaskId, host_of
from ...protocol.message_sizes import MAX_TASKS_BYTES, MAX_TASKS_PER_ACCEPT, task_bytes
from ...protocol.messages.clients import QueryResult
from ...protocol.messages.containers import FileData
from ...protocol.messages.scheduler import OperationResult
from ...protocol.messages.values import Offer, Status, Task
from ...protocol.resources.bundle import Resources
from ...protocol.task_state import Reason, TaskState, is_terminal, must_be_killed
from ..jobs.batch.attempts import DETAILS_WAIT_S, MAX_LOSSES, is_lost, lacks_details
from ..jobs.batch.group import Group
from ..jobs.placement import HostPorts
from . import reads, runs
from .queues import WAITS, Queues, Waits
from .reads import Cursor, Reads
from .results import CommandLocation, CommandResult, CommandState
from .runs import Attempt, Chunk, CommandRun

CLOSE_WAIT_S = 10.0
"""How long a closing scheduler waits for killed jobs beyond their grace period, before it reports them as lost."""

OVERTAKEN_S = 10.0
"""How long to wait for an accept that the master has not seen although it has answered a later question. Links keep
the order of messages, so this is only a margin."""

_DEMAND = "demand"
_CLOSE = "close"
_DETAILS = "details/"
_UNKNOWN = "unknown/"


class Kill(NamedTuple):
    """End a job. `grace_s` replaces the job's own time from SIGTERM to SIGKILL."""

    run: CommandRun
    grace_s: float | None = None


class Signal(NamedTuple):
    """Send a signal to a job's command. `reply` gets whether its agent confirmed the delivery."""

    run: CommandRun
    number: int
    reply: Callable[[bool], None]


class Read(NamedTuple):
    """Read the next chunk of a job's file."""

    cursor: Cursor
    reply: Callable[[Chunk], None]


class Close(NamedTuple):
    """Stop when all jobs have ended. No job may be submitted afterwards. If the user `has_interrupted` the program, a
    master that is away is not waited for."""

    kill: bool
    has_interrupted: bool = False


class Detach(NamedTuple):
    """Stop at once, and leave the launched jobs running for the failover timeout."""


Request = CommandRun | Kill | Signal | Read | Close | Detach
"""A job of a gang stands for all its jobs."""


class CommandScheduler(Framework):
    """Runs the jobs that are posted to it. `tell` gets a sentence for the user when jobs cannot start."""

    failover_timeout_s = FAILOVER_TIMEOUT_S
    is_attended = True

    def __init__(self, tell: Callable[[str], None]) -> None:
        self.labels = {"mesos-actor/kind": "commands"}
        #: The jobs whose end has not been reported, by number.
        self.jobs: dict[int, CommandRun] = {}
        #: Counts the subscriptions. Each makes the offers of the earlier ones invalid.
        self.session = 0
        #: Called with the framework's id at each registration.
        self.tell_id: Callable[[FrameworkId], object] = lambda _framework_id: None
        self._queues = Queues()
        self._host_ports = HostPorts()
        self._reads = Reads(self)
        self._waits = Waits(self, self._queues, tell)
        self._launched: dict[TaskId, CommandRun] = {}
        #: Ends that are known only from the master, without exit status.
        self._undetailed: dict[TaskId, Status] = {}
        self._signals: dict[str, Callable[[bool], None]] = {}
        self._requests = 0
        self._needs_revive = False
        self._closing = False

    # -- requests ---------------------------------------------------------------------------------------------------

    def on_posted(self, value: Request) -> None:
        self._requests += 1
        match value:
            case CommandRun():
                for run in value.gang or (value,):
                    self._submit(run)
            case Kill():
                self._kill(*value)
            case Signal():
                self._signal(*value)
            case Read():
                self._reads.read(*value)
            case Close():
                self._close(value.kill)
                if value.has_interrupted:
                    self.hurry()
            case Detach():
                self._detach()
        self._after_event()

    def _submit(self, run: CommandRun) -> None:
        run.number = self._requests = self._requests + 1
        self.jobs[run.number] = run
        self._queues.admit(run)
        self._ask_for_offers()
        run.open_streams += run.streams
        for stream in run.streams:
            self._stream(Cursor(run, stream, follow=True, is_live=run.is_live))

    def _kill(self, run: CommandRun, grace_s: float | None) -> None:
        if run.result is not None:
            return
        run.killed = True
        run.grace_s = grace_s
        if run in self._queues:
            self._conclude(run, CommandResult(CommandState.KILLED, "Killed while it waited for resources"))
            self.set_timer(_DEMAND, 0)
            self._keep_gang_whole(run)
        elif run.attempt is not None:
            self.kill(run.attempt.location.task_id, run.attempt.location.agent_id, grace_s)

    def _signal(self, run: CommandRun, number: int, reply: Callable[[bool], None]) -> None:
        attempt = run.attempt
        operation_id = f"signal-{self._requests}"
        if attempt is None or attempt.status is None or not attempt.started or attempt.end is not None:
            reply(False)
            return
        try:
            self.send_signal(attempt.status, number, operation_id)
        except LocalError:  # no master is connected, or too many signals are unanswered
            reply(False)
        else:
            self._signals[operation_id] = reply

    def on_operation(self, result: OperationResult) -> None:
        if (reply := self._signals.pop(result.operation_id, None)) is not None:
            reply(result.ok)

    def _close(self, kill: bool) -> None:
        self._closing = True
        if kill:
            grace_ms = max((run.group.grace_ms for run in self._launched.values()), default=0)
            self.set_timer(_CLOSE, grace_ms / 1000 + CLOSE_WAIT_S)
            for run in list(self.jobs.values()):
                if not run.killed:
                    self._kill(run, None)

    def _detach(self) -> None:
        for run in list(self.jobs.values()):
            if run in self._queues:
                self._kill(run, None)
        self.abandon("Commands was detached while the job ran")
        self.stop(failover=bool(self._launched))

    def _after_event(self) -> None:
        """Stop if the last job of a closing scheduler has ended."""
        if self._closing and not self.jobs:
            self.abandon("Commands is closed")
            self.stop()

    def abandon(self, why: str) -> None:
        """Answer everything that is open: the jobs are lost. May be called after the run, and more than once."""
        self._closing = False
        for run in list(self.jobs.values()):
            attempts = run.attempts + (run.attempt is not None and run.attempt.end is None)
            run.result = run.result or CommandResult(CommandState.LOST, why, attempts=attempts)
        self._reads.close(why)
        for run in list(self.jobs.values()):
            self._report(run)
        while self._signals:
            self._signals.popitem()[1](False)

    # -- offers -----------------------------------------------------------------------------------------------------

    def on_registered(self, framework_id: FrameworkId) -> None:
        self.session += 1
        self.tell_id(framework_id)
        self._ask_for_offers()

    def on_error(self, reason: str, text: str) -> None:
        if reason == "removed":
            self.abandon(f"The master has removed the framework: {text}")

    def _ask_for_offers(self) -> None:
        """Declare the demand after this turn, so that a burst of submissions makes one message."""
        self._needs_revive = True
        self.set_timer(_DEMAND, 0)
        self._waits.watch()

    def _declare(self) -> None:
        self.request_demand(self._queues.demands(Role(self.roles[0])))
        if not self._queues:
            self.suppress()
        elif self._needs_revive:
            self.revive()  # an offer that was declined may suit the new jobs
        self._needs_revive = False

    def on_offers(self, offers: Sequence[Offer]) -> None:
        offers = self._host_ports.usable(offers, self.now_s)
        if self._queues.has_gang():
            self._launch_gang(offers)
            return
        tasks: list[list[Task]] = [[] for _ in offers]
        room_bytes = [MAX_TASKS_BYTES for _ in offers]
        left_over: list[CommandRun] = []
        for at, run, resources, queued in self._queues.assign(offers):
            task, location = _task_of(run, offers[at], resources, queued, self.framework_id)
            room_bytes[at] -= task_bytes(task)
            if room_bytes[at] < 0 or len(tasks[at]) >= MAX_TASKS_PER_ACCEPT:
                left_over.append(run)
            else:
                tasks[at].append(task)
                self._launch(run, location)
        for run in reversed(left_over):
            self._queues.requeue(run)
        for offer, some in zip(offers, tasks, strict=True):
            if some:
                first = self._launched[some[0].task_id]
                if first.index is not None and (sizer := first.group.sizer):
                    sizer.launched(some)
                self.accept(offer, some, refuse_s=0 if left_over else DEFAULT_REFUSE_S)
            else:
                self.decline(offer, why=self._queues.refusal(offer))
        if any(tasks):
            self._declare()  # the master can only guess which kinds of jobs were launched

    def _launch_gang(self, offers: Sequence[Offer]) -> None:
        tasks: dict[int, list[Task]] = {}
        for at, run, resources, queued in self._queues.assign(offers):
            task, location = _task_of(run, offers[at], resources, queued, self.framework_id)
            tasks.setdefault(at, []).append(task)
            self._launch(run, location)
        if tasks:
            self.accept_gang((offers[at], some) for at, some in tasks.items())
            self._ask_for_offers()  # the jobs behind it may fit what was declined for the gang
        for at, offer in enumerate(offers):
            if at not in tasks:
                why = "" if tasks else self._queues.gang_refusal(offer)
                self.decline(offer, DEFAULT_REFUSE_S if why else 0, why)

    def _launch(self, run: CommandRun, location: CommandLocation) -> None:
        attempt = Attempt(location, self.session)
        if run.attempt is not None:
            run.attempt.next = attempt
        run.attempt = attempt
        run.launches += 1
        self._launched[location.task_id] = run
        run.listener.on_state(CommandState.STARTING, location)

    # -- updates ----------------------------------------------------------------------------------------------------

    def on_update(self, status: Status) -> None:
        self._host_ports.note(status, self.now_s)
        run = self._launched.get(status.task_id)
        if run is None or run.attempt is None:
            if status.agent_id and must_be_killed(status.state):  # its agent was lost, and has returned
                self.kill(status.task_id, status.agent_id)
            return
        attempt = run.attempt
        if sizer := run.group.sizer:
            if status.state is TaskState.DROPPED and status.task_id in sizer.queued:
                run.drops -= 1  # it only stood behind another task
            sizer.apply_status(status)
        if status.container_id:
            if attempt.status is None and run.killed and must_be_killed(status.state):
                self.kill(status.task_id, status.agent_id, run.grace_s)  # the first kill may have overtaken the launch
            attempt.status = status
        if not attempt.started and status.container_id and runs.has_started(status):
            attempt.started = True
            run.listener.on_state(CommandState.RUNNING, attempt.location)
            self._reads.wake(run)
        if lacks_details(status):
            if self._undetailed.setdefault(status.task_id, status) is status:
                self.set_timer(_DETAILS + status.task_id, DETAILS_WAIT_S)
        elif runs.is_unknown_to_agent(attempt, status) and attempt.session == self.session:
            self.set_timer(_UNKNOWN + status.task_id, OVERTAKEN_S)
        elif is_terminal(status.state) or is_lost(status):
            self._ended(status)
        self._after_event()

    def _ask_again(self, task_id: TaskId) -> None:
        if (run := self._launched.get(task_id)) is not None and run.attempt is not None:
            run.attempt.session = None
            self.reconcile({task_id: run.attempt.location.agent_id})

    def _ended(self, status: Status) -> None:
        run = self._launched.pop(status.task_id)
        attempt = run.attempt
        assert attempt is not None
        if (known := self._undetailed.pop(status.task_id, None)) is not None:
            self.cancel_timer(_DETAILS + status.task_id)
            status = status if status.state is known.state else known
        attempt.end = result = runs.result_of(status, attempt.location.hostname)
        if runs.never_started(attempt, status):
            run.drops += status.reason is not Reason.TASK_UNAUTHORIZED  # at its limit a principal gets no offers
            again = not run.killed and run.drops <= MAX_LOSSES
            why = f"No agent started it in {run.drops} launches; the last: {status.message}"
            result = CommandResult(CommandState.FAILED, why, reason=result.reason)
            result = CommandResult(CommandState.KILLED, "Killed before it started") if run.killed else result
        else:
            run.attempts = run.attempts + 1
            run.drops = 0
            again = self._may_retry(run, status)
        if again:
            self._queues.requeue(run)
            run.listener.on_state(CommandState.PENDING, attempt.location)
            self._ask_for_offers()
            self._reads.wake(run)
        else:
            self._conclude(run, result)
        self._keep_gang_whole(run)

    def _may_retry(self, run: CommandRun, status: Status) -> bool:
        """Whether the job runs again after an attempt in which its command may have run."""
        return runs.may_retry(run, status)

    def _keep_gang_whole(self, run: CommandRun) -> None:
        """Once a job of the gang has ended, none may start. Unless it has finished, the running ones are killed."""
        ended = [one for one in run.gang if one.result is not None]
        failed = next((one for one in ended if one.result is not None and not one.result.ok), None)
        for other in run.gang if ended else ():
            if other in self._queues:
                why = f"Not started, because {(failed or ended[0]).job_id} of its gang has ended"
                self._conclude(other, CommandResult(CommandState.KILLED, why))
                self.set_timer(_DEMAND, 0)
                failed = failed or other
        for other in run.gang if failed else ():
            if not other.killed:
                self._kill(other, None)

    def _conclude(self, run: CommandRun, result: CommandResult) -> None:
        run.result = replace(result, attempts=run.attempts)
        self._queues.forget(run)
        self._reads.wake(run)
        self._report(run)

    def _report(self, run: CommandRun) -> None:
        """Tell the listener of the end, once the job's output has arrived."""
        if run.result is not None and not run.open_streams and self.jobs.pop(run.number, None) is not None:
            if run.index is None and run.spec.files:  # the caller may keep the job for long
                run.group = Group(replace(run.spec, files=()))
            run.listener.on_done(run.result)

    # -- output -----------------------------------------------------------------------------------------------------

    def _stream(self, cursor: Cursor) -> None:
        self._reads.read(cursor, partial(self._on_chunk, cursor))

    def _on_chunk(self, cursor: Cursor, chunk: Chunk) -> None:
        run = cursor.run
        if (attempt := cursor.attempt or run.attempt) is not None and (chunk.data or chunk.error):
            run.listener.on_output(attempt, cursor.path, chunk)
        if chunk.data or (chunk.error and not self._reads.closed):
            self._stream(cursor)
        else:
            run.open_streams.remove(cursor.path)
            self._report(run)

    def on_file(self, file: FileData) -> None:
        self._reads.on_file(file)
        self._after_event()

    def on_rows(self, result: QueryResult) -> None:
        self._waits.on_rows(result.rows)

    def on_timer(self, name: str) -> None:
        if name == _DEMAND:
            self._declare()
        elif name == WAITS:
            self._waits.on_timer()
        elif name == _CLOSE:
            self.abandon("Commands was closed, and the cluster did not confirm the end of the job")
            self.hurry()
            self.stop()
        elif name.startswith(_DETAILS) and self.is_away:
            self.set_timer(name, DETAILS_WAIT_S)
        elif name.startswith(_DETAILS):
            self._ended(self._undetailed[TaskId(name.removeprefix(_DETAILS))])
        elif name.startswith(_UNKNOWN):
            self._ask_again(TaskId(name.removeprefix(_UNKNOWN)))
        else:
            self._reads.on_timer(name.removeprefix(reads.TIMER))
        self._after_event()


def _task_of(
    run: CommandRun, offer: Offer, resources: Resources, queued: bool, framework_id: FrameworkId
) -> tuple[Task, CommandLocation]:
    """The task of a job's next launch, and where it will run."""
    task_id = TaskId(f"{run.job_id}.{run.launches}" if run.launches else run.job_id)
    task = run.group.task(task_id, run.name or run.spec.name, resources, run.index, queued, run.attempts)
    ip = host_of(offer.agent_address)
    ports = run.spec.held_ports(resources)
    return task, CommandLocation(offer.hostname, ip, ports, offer.agent_id, task_id, framework_id)
