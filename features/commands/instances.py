"""The scheduler of `mesos-actor run`: a batch of one group, whose output is streamed to the user.

Its rules are a batch's, except that a kill by a person is a failure. A single instance can get an input.

A pipe cannot take bytes back, so it gets the standard output of only one attempt of each instance. Once a byte has gone
into the pipe, the instance does not run again. Once the instance is to run again, what still arrives of the old attempt
is left out. The ranks of a gang run again together, so one rank's byte decides for all.
"""

from collections.abc import Callable, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from mesos_actor.features.commands.attended import AttendedEngine
from mesos_actor.features.commands.input import FEED, Feeder, InputRead
from mesos_actor.features.commands.results import CommandLocation, CommandResult, CommandState
from mesos_actor.features.commands.runs import Attempt, Chunk, CommandRun
from mesos_actor.features.jobs.batch.attempts import InstanceRecord
from mesos_actor.features.jobs.batch.output_names import DISCARD
from mesos_actor.features.jobs.batch.records import Instance
from mesos_actor.features.jobs.ends import AttemptEnd, is_killed_on_purpose
from mesos_actor.features.jobs.lost_hosts import are_too_many, give_up_text
from mesos_actor.features.jobs.specs.jobs import BatchSpec
from mesos_actor.protocol import instructions
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.messages.containers import STREAMS, FileData
from mesos_actor.protocol.messages.values import Offer, Status, Task

MAX_FOLLOWED = 64
"""The most instances whose output is polled while they run. With more, each task's output is read after its end."""
MAX_UNREAD = 2_000
"""Nothing is launched while the output of this many instances waits to be read."""
INTERRUPT = "interrupt"
"""The event to post on Ctrl-C. The first ends every task, and the second stops waiting for that."""
PIPED = (
    "standard output has already gone into a pipe or a file, where another attempt would repeat it; "
    "run the command again, or use --stdout FILE, which each attempt begins anew"
)


class FailedInstance(NamedTuple):
    """An instance of `mesos-actor run` that has failed and will not be retried."""

    name: str
    """The id of its last task, with its item."""
    result: CommandResult


class _Listener:
    """Passes the news of one instance to the scheduler."""

    def __init__(self, scheduler: InstanceScheduler, index: int) -> None:
        self._scheduler = scheduler
        self._index = index

    def on_state(self, state: CommandState, location: CommandLocation | None) -> None:
        assert location is not None
        self._scheduler.state_changed(self._index, state, location)

    def on_output(self, attempt: Attempt, stream: str, chunk: Chunk) -> None:
        if chunk.warning:
            self._scheduler.tell(f"{attempt.location.task_id}: {chunk.warning}")
        else:
            self._scheduler.output_arrived(self._index, attempt, stream, chunk)

    def on_done(self, result: CommandResult) -> None:
        self._scheduler.output_ended(self._index)


class InstanceScheduler(AttendedEngine):
    """The scheduler of `mesos-actor run`, which runs a batch of one group to its end. `tell` gets sentences for the
    user.

    An instance is a `CommandRun` only from its first launch until its output has arrived.
    """

    def __init__(self, spec: BatchSpec, tell: Callable[[str], None]) -> None:
        super().__init__(spec, lambda why: tell(f"waiting: {why}"))
        self.tell = tell
        (self.task_spec,) = spec.task
        self.group = self.state.groups[self.task_spec.name]
        self.group.retries_go_first = True  # the user learns early of what always fails
        self.count = self.group.remaining
        self.follows = self.count <= MAX_FOLLOWED
        self.first_failure: FailedInstance | None = None
        #: Why this program has aborted the run, as the framework's outcome; empty if it has not.
        self.abort = ""
        self.interrupted = False
        #: Whether the run has ended because its failover timeout was over.
        self.has_expired = False
        self.feeder: Feeder | None = None
        self._wanted_streams = tuple(stream for stream in STREAMS if getattr(self.task_spec, stream) != DISCARD)
        #: The unfinished instances whose standard output has gone into a pipe.
        self._piped: set[int] = set()
        self._awaiting_retry: dict[Instance, CommandRun] = {}

    def feed(self, read: Callable[[int], None], repeatable: bool, typed: bool) -> None:
        """Give the only instance an input; see Feeder. Call before the run."""
        self.feeder = Feeder(self, read, repeatable, typed, self.tell, self._abort_for_input)
        self.group.command = replace(self.group.command, input=True)

    @property
    def outcome(self) -> str:
        """Return the run's outcome: `finished`, `cancelled: …`, or `failed: …` with the first cause."""
        return self.abort or self.state.outcome

    @property
    def unfinished(self) -> set[int]:
        """The indexes that have not finished."""
        return self.state.unfinished().get(self.task_spec.name, set())

    @property
    def left(self) -> list[CommandLocation]:
        """The attempts that may still run because no master could be asked to kill them."""
        if self.left_for_s is None:
            return []
        return [run.live_attempt.location for run in self.runs.values() if run.live_attempt]

    # -- what a subclass may watch ----------------------------------------------------------------------------------

    def state_changed(self, index: int, state: CommandState, location: CommandLocation) -> None:
        """The instance is STARTING or RUNNING, or PENDING again after the attempt at `location`."""
        if state is CommandState.RUNNING and self.feeder is not None:
            self.feeder.start(self._attempt_of((self.task_spec.name, index)))

    def output_arrived(self, index: int, attempt: Attempt, stream: str, chunk: Chunk) -> None:
        """New bytes of `stdout` or `stderr`, or an error."""

    def output_ended(self, index: int) -> None:
        """The instance has ended, and no more of its output follows."""
        self._piped.discard(index)

    def admit_to_pipe(self, index: int, attempt: Attempt, chunk: Chunk) -> bool:
        """Ask this before standard output goes where it cannot be taken back. Returns False if it must be left out."""
        if attempt.next is not None or (self.task_spec.name, index) in self._awaiting_retry:
            return False
        if chunk.data:
            self._piped.add(index)
        return True

    def _has_piped(self, instance: Instance) -> bool:
        _, index = instance
        return bool(self._piped) if self.task_spec.gang else index in self._piped

    # -- news from the engine ---------------------------------------------------------------------------------------

    def tasks_launched(self, tasks: Sequence[Task], offer: Offer) -> None:
        for task in tasks:
            instance = self.state.running[task.task_id]
            if self._awaiting_retry.pop(instance, None) is None:
                _, index = instance
                listener = _Listener(self, index)
                run = CommandRun(task.task_id, self.task_spec, listener, self._wanted_streams, is_live=self.follows)
                self._add_run(instance, run)
        super().tasks_launched(tasks, offer)

    def attempt_ended(self, instance: Instance, status: Status, end: AttemptEnd) -> AttemptEnd:
        super().attempt_ended(instance, status, end)
        if self.feeder is not None:
            self.feeder.stop()
        if end is AttemptEnd.EVICTED and is_killed_on_purpose(status) and not self.task_spec.gang:
            return AttemptEnd.FAILED  # whoever kills a command in the foreground means to end it
        return end

    def attempt_away(self, instance: Instance) -> None:
        location = self._attempt_of(instance).location
        self.tell(f"{location.hostname} is unreachable; {location.task_id} goes on if that host returns in time")

    def may_replace(self, instance: Instance) -> bool:
        if self._has_piped(instance):
            return False
        return self.feeder is None or not self.feeder.obstacle_to_retry()

    def may_run_again(self, instance: Instance, end: AttemptEnd) -> bool:
        attempt = self._attempt_of(instance)
        assert attempt.end is not None
        if self._has_piped(instance):
            refusal = f"{attempt.location.task_id} is not run again: {PIPED}"
            self.tell(refusal)
            self.state.failure = self.state.failure or f"failed: {attempt.end.message}; {refusal}"
            return False
        if attempt.never_started:
            return True

        obstacle = self.feeder.obstacle_to_retry() if self.feeder else ""
        if obstacle and attempt.end.state is CommandState.FAILED:  # the run ends with the command's own status
            self.tell(f"{attempt.location.task_id} is given up: {obstacle}")
        elif obstacle:
            self._abort_for_input(attempt, obstacle)
        elif self.task_spec.gang:
            _, rank = instance
            self.tell(f"rank {rank}: {end}; the whole gang runs again")
        elif attempt.end.state is CommandState.LOST:
            self.tell(f"{attempt.location.task_id} is lost, {attempt.end_state}; it is run again elsewhere")
        elif self.follows:
            self.tell(f"{attempt.location.task_id} is run again: {attempt.end.message}")
        return not obstacle

    def instance_requeued(self, instance: Instance) -> None:
        super().instance_requeued(instance)
        self._awaiting_retry[instance] = self.runs[instance]

    def instance_ended(self, instance: Instance, record: InstanceRecord, why: str) -> None:
        run = self.runs.get(instance)
        self._awaiting_retry.pop(instance, None)
        super().instance_ended(instance, record, why)
        if record.state != "failed" or run is None:
            return

        assert run.attempt is not None and run.result is not None
        if are_too_many(record.lost_hosts, self.task_spec.max_agent_losses):
            self.tell(give_up_text(run.command_id, record.lost_hosts))
        if self.first_failure is None:
            _, index = instance
            self.first_failure = FailedInstance(run.attempt.location.task_id + self.task_spec.which(index), run.result)

    # -- going on, and ending ---------------------------------------------------------------------------------------

    def _proceed(self) -> None:
        self.state.settle()
        self.state.is_paused = self._streams.backlog >= MAX_UNREAD
        while self.state.outcome and self._awaiting_retry:
            _, run = self._awaiting_retry.popitem()
            self._conclude(run, CommandResult(CommandState.KILLED, "The run was aborted"))
        super()._proceed()

    def _is_done(self) -> bool:
        return bool(self.state.outcome) and not self.runs

    def _finish(self) -> None:
        self.stop(outcome=self.outcome)

    def _abort(self, outcome: str) -> None:
        if self.group.given_up:
            outcome = self.state.failure
        self.abort = self.abort or outcome
        self.state.give_up(self.group)

    def _abort_for_input(self, attempt: Attempt, why: str) -> None:
        """End the run: a task could mistake a part of its input for the whole."""
        self.tell(f"{attempt.location.task_id} is given up: {why}")
        self._abort(f"failed: {attempt.location.task_id}: {why}")

    # -- events -----------------------------------------------------------------------------------------------------

    def on_start(self) -> None:
        self._waits.watch()
        self._proceed()

    def on_posted(self, value: InputRead | str) -> None:
        if isinstance(value, InputRead):
            assert self.feeder is not None
            self.feeder.on_read(value)
        elif self.interrupted:
            self._finish()
            return
        else:
            self.interrupted = True
            self.hurry()
            self._abort("cancelled: interrupted")
        self._proceed()

    def _execute(self, request: instructions.AnyInstruction) -> bytes:
        is_postponed = isinstance(request, instructions.Update) and (
            request.hold is not None or request.start_at is not None
        )
        if is_postponed or isinstance(request, instructions.Requeue):
            raise InvalidInput(
                f"{self.name} runs in the foreground of `mesos-actor run`, so it cannot be held, released, requeued or "
                "given a start time; for those, start the work with: mesos-actor submit"
            )

        reply = super()._execute(request)
        self.task_spec = self.group.spec
        return reply

    def on_expired(self) -> None:
        self.has_expired = True
        self.stop()

    def on_file(self, file: FileData) -> None:
        if self.feeder is not None and file.operation_id.startswith(FEED):
            self.feeder.on_file(file)
            self._proceed()
        else:
            super().on_file(file)

    def on_timer(self, name: str) -> None:
        if name == FEED and self.feeder is not None:
            self.feeder.send()
        else:
            super().on_timer(name)
