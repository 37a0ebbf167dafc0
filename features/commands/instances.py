"""The scheduler of `mesos-actor run`: runs the instances of one group as jobs of a `CommandScheduler`.

It adds the rules of a batch: `max_running`, `max_failures`, and that a lost or evicted instance runs again without
using a retry. A single instance can get an input.
"""

from __future__ import annotations

import json
import re
from collections import deque
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass

from msgspec.structs import replace

from ...protocol.errors import InvalidInput
from ...protocol.ids import TaskId
from ...protocol.messages.containers import FileData
from ...protocol.messages.scheduler import Instruction
from ...protocol.messages.values import Status
from ...protocol.ownership import EVICTORS
from ...protocol.task_state import TaskState
from ..jobs.batch.attempts import End, InstanceRecord, after_end, agents_lost, end_of, end_of_gang, is_lost
from ..jobs.batch.group import Group
from ..jobs.specs.jobs import BatchSpec, TaskSpec
from .input import FEED, Feeder, InputRead
from .reads import STREAMS
from .results import CommandLocation, CommandResult, CommandState
from .runs import Attempt, Chunk, CommandRun
from .scheduler import CommandScheduler, Request

MAX_FOLLOWED = 64
"""With more instances, only the output that goes to files is read, and only after the end of its task."""
MAX_SUBMITTED = 10_000
"""Limit on the instances that are jobs at one time; the others are only numbers."""
INTERRUPT = "interrupt"
"""Post this to end every task (Ctrl-C), and again to stop waiting for that."""


@dataclass(slots=True, eq=False)
class Instance:
    """One instance with the counts of its attempts. It listens to its job for the scheduler."""

    scheduler: InstanceScheduler
    index: int
    run: CommandRun | None = None
    record: InstanceRecord = InstanceRecord("launched", 0, 0)  # noqa: RUF009 - frozen
    end: End | None = None
    """Of a rank: how its attempt has ended, if it was started."""

    def on_state(self, state: CommandState, location: CommandLocation | None) -> None:
        assert self.run is not None and self.run.attempt is not None
        self.scheduler.on_state(self.index, state, self.run.attempt)

    def on_output(self, attempt: Attempt, stream: str, chunk: Chunk) -> None:
        self.scheduler.on_output(self.index, attempt, stream, chunk)

    def on_done(self, result: CommandResult) -> None:
        """The scheduler has counted the result already, without waiting for the output."""


class InstanceScheduler(CommandScheduler):
    """Runs a batch of one group to its end. `tell` gets sentences for the user."""

    def __init__(self, spec: BatchSpec, tell: Callable[[str], None]) -> None:
        (self.spec,) = spec.task
        super().__init__(lambda why: tell(f"waiting: {why}"))
        self.name = spec.name
        self.roles = (spec.role,)
        self.priority = spec.priority
        self.takes_revocable = bool(self.spec.revocable)
        self.labels = {"mesos-actor/kind": "batch"}
        self.tell = tell
        self.group = Group(self.spec)
        #: The indexes that have not finished, and those of them that were cancelled.
        self.unfinished = set(self.spec.chosen())
        self.cancelled: set[int] = set()
        self.count = len(self.unfinished)
        self.follows = self.count <= MAX_FOLLOWED
        #: The instances that have failed for good: index, last task and result.
        self.failed: list[tuple[int, str, CommandResult]] = []
        #: Why nothing more is launched, as the framework's outcome; empty while the run goes on.
        self.abort = ""
        self.interrupted = False
        #: Whether the run has ended because its failover timeout was over.
        self.has_expired = False
        self.feeder: Feeder | None = None
        self._unsubmitted = deque(sorted(self.unfinished))
        self._active: dict[int, Instance] = {}
        #: The ranks of a gang that have ended, in that order, with their ends.
        self._ranks: dict[Instance, End] = {}

    def feed(self, read: Callable[[int], None], repeatable: bool, typed: bool) -> None:
        """Give the only instance an input; see Feeder. Call before the run."""
        self.feeder = Feeder(self, read, repeatable, typed, self.tell, self._input_lost)
        self.group.command = replace(self.group.command, input=True)

    # -- what a subclass may watch ----------------------------------------------------------------------------------

    def on_state(self, index: int, state: CommandState, attempt: Attempt) -> None:
        """The instance is STARTING or RUNNING, or PENDING again after this attempt."""
        if state is CommandState.RUNNING and self.feeder is not None:
            self.feeder.start(attempt)

    def on_output(self, index: int, attempt: Attempt, stream: str, chunk: Chunk) -> None:
        """New bytes of `stdout` or `stderr`, or an error."""

    # -- jobs -------------------------------------------------------------------------------------------------------

    def on_start(self) -> None:
        self._after_event()

    def _after_event(self) -> None:
        """Submit further instances, or stop when all jobs have ended and their output has arrived."""
        if self._ranks and not self._active:
            self._end_gang()
        most = min(self.spec.max_running or MAX_SUBMITTED, MAX_SUBMITTED)
        if self._unsubmitted and (self.spec.max_running or len(self._active) <= most // 2):
            indexes = [
                self._unsubmitted.popleft() for _ in range(min(most - len(self._active), len(self._unsubmitted)))
            ]
            self._submit_instances([Instance(self, index) for index in indexes])
        if not self.jobs:
            self.stop(outcome=self.outcome)

    def _submit_instances(self, instances: list[Instance]) -> None:
        streams = tuple(stream for stream in STREAMS if self.follows or getattr(self.spec, stream))
        runs = []
        for one in instances:
            run = CommandRun(f"{self.spec.name}.{one.index}", self.group, one, streams, self.follows, index=one.index)
            run.name = f"{self.name}/{self.spec.name}{self.spec.which(one.index)}"
            run.launches, run.attempts = (one.run.launches, one.run.attempts) if one.run else (0, 0)
            one.run = run
            one.end = None
            self._active[one.index] = one
            runs.append(run)
        gang = tuple(runs) if self.spec.gang else ()
        for run in runs:
            run.gang = gang
            self._submit(run)

    @property
    def outcome(self) -> str:
        """`finished`, `cancelled: …`, or `failed: …` with the first cause."""
        if self.abort or not self.failed:
            return self.abort or (
                f"cancelled: {len(self.cancelled)} of its instances" if self.cancelled else "finished"
            )
        index, _, result = self.failed[0]
        more = f"; {len(self.failed)} instances failed" if len(self.failed) > 1 else ""
        return f"failed: {self.spec.name}[{index}]{self.spec.which(index)} {result.state}: {result.message}{more}"

    def _may_retry(self, run: CommandRun, status: Status) -> bool:
        """A gang's jobs are not retried one by one: see `_end_gang`."""
        assert run.index is not None
        one = self._active[run.index]
        end = end_of(status, self.spec)
        if run.gang or run.killed or end is End.FINISHED:
            one.end = end
            return False
        if end is End.EVICTED and status.killed_by not in EVICTORS:
            end = End.FAILED  # whoever kills a command in the foreground means to end it
        again = self._count_end(one, end)
        if self.feeder is not None and not self.feeder.stop(again, is_failed=status.state is TaskState.FAILED):
            return False
        if again and is_lost(status):
            self.tell(f"{status.task_id} is lost, {status.state}; it is run again elsewhere")
        return again

    def _count_end(self, one: Instance, end: End) -> bool:
        """Count an end, and return whether the instance may run again."""
        one.record = after_end(one.record, end, self.spec)
        if one.run and one.run.attempt and 0 < self.spec.max_agent_losses <= one.record.agent_losses:
            self.tell(agents_lost(one.run.job_id, one.record.agent_losses, one.run.attempt.location.agent_id))
        return one.record.awaits_retry

    def _conclude(self, run: CommandRun, result: CommandResult) -> None:
        assert run.index is not None
        one = self._active.pop(run.index)
        if self.feeder is not None and not run.gang:
            self.feeder.stop()
        super()._conclude(run, result)
        if run.gang:
            self._ranks[one] = one.end or (End.WITH_GANG if result.state is CommandState.KILLED else End.INVALID)
        elif result.ok:
            self.unfinished.discard(one.index)
        elif not run.killed:
            self._fail(one)

    def _end_gang(self) -> None:
        ranks, self._ranks = self._ranks, {}
        end = end_of_gang(ranks.values())
        first = next(one for one in ranks if ranks[one] is end)
        again = not (self.abort or self.cancelled) and self._count_end(first, end)
        if (self.feeder is None or self.feeder.stop(again, is_failed=end is End.FAILED)) and again:
            self.tell(f"rank {first.index}: {end}; the whole gang runs again")
            for one in ranks:
                one.record = first.record
            self._submit_instances(sorted(ranks, key=lambda one: one.index))
        elif end is End.FINISHED:
            self.unfinished.clear()
        elif not self.cancelled:
            self._fail(first)

    def _fail(self, one: Instance) -> None:
        run = one.run
        assert run is not None and run.result is not None
        if not self.abort:
            self.failed.append((one.index, run.attempt.location.task_id if run.attempt else run.job_id, run.result))
            if len(self.failed) > self.spec.max_failures:
                self._give_up(self.outcome)

    def _give_up(self, outcome: str) -> None:
        self.abort = self.abort or outcome
        self._unsubmitted.clear()
        for one in list(self._active.values()):
            if one.run is not None and not one.run.killed:
                self._kill(one.run, None)

    def _input_lost(self, attempt: Attempt, why: str, is_failed: bool) -> None:
        """End the run: a task could mistake a part of its input for the whole. One that has failed keeps its status."""
        self.tell(f"{attempt.location.task_id} is given up: {why}")
        if not is_failed:
            self._give_up(f"failed: {attempt.location.task_id}: {why}")

    # -- events -----------------------------------------------------------------------------------------------------

    def on_posted(self, value: Request | InputRead | str) -> None:
        if isinstance(value, InputRead) and self.feeder is not None:
            self.feeder.on_read(value)
        elif value == INTERRUPT and self.interrupted:
            self.stop(outcome=self.outcome)
        elif value == INTERRUPT:
            self.interrupted = True
            self.hurry()
            self._give_up("cancelled: interrupted")
            self._after_event()

    @property
    def left(self) -> list[CommandLocation]:
        """The attempts that may still run because no master could be asked to kill them."""
        launched = () if self.left_for_s is None else self._launched.values()
        return [run.attempt.location for run in launched if run.attempt]

    def on_expired(self) -> None:
        self.has_expired = True
        self.stop()

    def on_error(self, reason: str, text: str) -> None:
        """If the framework was removed, the run ends with that error."""

    def on_file(self, file: FileData) -> None:
        if self.feeder is not None and file.operation_id.startswith(FEED):
            self.feeder.on_file(file)
        else:
            super().on_file(file)

    def on_timer(self, name: str) -> None:
        if name == FEED and self.feeder is not None:
            self.feeder.send()
        else:
            super().on_timer(name)

    def on_instruction(self, instruction: Instruction) -> None:
        """Cancel an instance for good, as a batch does."""
        try:
            _, index = instance_to_cancel(instruction, (self.spec,))
        except InvalidInput as error:
            self.answer(instruction, ok=False, reason="invalid", text=str(error))
            return
        for chosen in list(self._active) if self.spec.gang else (index,):
            if (one := self._active.get(chosen)) is not None and one.run is not None:
                self.cancelled |= self.unfinished if self.spec.gang else {index}
                self._kill(one.run, None)
        if index in self._unsubmitted:
            self.cancelled.add(index)
            self._unsubmitted.remove(index)
        state = "cancelling" if index in self._active else "cancelled" if index in self.cancelled else "done"
        self.answer(instruction, data=cancel_answer(self.spec, index, state))
        self._after_event()


def instance_to_cancel(
    instruction: Instruction, groups: Sequence[TaskSpec], running: Mapping[TaskId, tuple[str, int]] | None = None
) -> tuple[str, int]:
    """Return the group and index of the past, current or future task to cancel. Raises InvalidInput."""
    try:
        wanted = json.loads(instruction.data)
    except ValueError as error:
        raise InvalidInput(str(error)) from None
    if (
        not isinstance(wanted, dict)
        or wanted.get("do") != "cancel"
        or not isinstance(task_id := wanted.get("task"), str)
    ):
        raise InvalidInput(
            "a batch takes the instruction cancel with the id of a task; a submitted one also requeue and update"
        )
    if running and task_id in running:
        return running[TaskId(task_id)]
    candidates = (group for group in groups if task_id.startswith(group.name))
    for group in sorted(candidates, key=lambda one: len(one.name), reverse=True):  # `v1.1.0` is an instance of `v1.1`
        found = re.fullmatch(rf"{re.escape(group.name)}\.(\d{{1,18}})(\.\d+)?", task_id)
        if found and int(found[1]) in group.all_indexes():
            return group.name, int(found[1])
    raise InvalidInput(f"the batch has no task {task_id!r}; its tasks are called GROUP.INDEX")


def cancel_answer(group: TaskSpec, index: int, state: str) -> bytes:
    """Return the answer to `cancel`; `state` is one of InstanceRecord's."""
    return json.dumps(
        {"instance": f"the gang {group.name}" if group.gang else f"{group.name}[{index}]", "state": state}
    ).encode()
