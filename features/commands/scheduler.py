"""The framework behind `Commands`: an engine that gets a group for each command. Requests arrive by `post`.

A command is launched again only if its last launch provably never started, or if it has retries left.
"""

import json
from collections.abc import Callable, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from mesos_actor.actors.built_in_framework import BuiltInFramework
from mesos_actor.actors.constraints import SPREAD
from mesos_actor.features.commands import runs
from mesos_actor.features.commands.attended import AttendedEngine
from mesos_actor.features.commands.reads import OutputCursor
from mesos_actor.features.commands.results import CommandResult, CommandState
from mesos_actor.features.commands.runs import Chunk, CommandRun
from mesos_actor.features.jobs.batch.attempts import InstanceRecord
from mesos_actor.features.jobs.batch.group import BatchGroup
from mesos_actor.features.jobs.batch.pending import PendingQueue
from mesos_actor.features.jobs.batch.records import Instance
from mesos_actor.features.jobs.default_memory import MEMORY_SHARE, MemoryDefaults, MemoryQuestion, question_of
from mesos_actor.features.jobs.ends import AttemptEnd
from mesos_actor.features.jobs.specs.jobs import BatchSpec
from mesos_actor.protocol.errors import LocalError
from mesos_actor.protocol.ids import FrameworkId, TaskId, group_of
from mesos_actor.protocol.messages.clients import QueryResult, TimeRequest
from mesos_actor.protocol.messages.scheduler import Instruction, OperationResult
from mesos_actor.protocol.messages.values import Offer, Status, Task
from mesos_actor.protocol.resources.bundle import Resources
from mesos_actor.protocol.task_state import Reason

CLOSE_WAIT_S = 10.0
"""How long a closing scheduler waits for killed commands beyond their grace period, before it reports them as lost."""

_CLOSE = "close"
_TIME_LIMIT = "time-limit/"
"""With a number, the id of the question whether a queue's time limit is allowed."""


class Kill(NamedTuple):
    """A request to the scheduler of `Commands` to end a command. `grace_s` replaces the command's own time from SIGTERM
    to SIGKILL.
    """

    run: CommandRun
    grace_s: float | None = None


class Signal(NamedTuple):
    """A request to the scheduler of `Commands` to send a signal to a command's process. `reply` gets whether its agent
    confirmed the delivery.
    """

    run: CommandRun
    number: int
    reply: Callable[[bool], None]


class Read(NamedTuple):
    """A request to the scheduler of `Commands` to read the next chunk of a command's file."""

    cursor: OutputCursor
    reply: Callable[[Chunk], None]


class Close(NamedTuple):
    """A request to the scheduler of `Commands` to stop when all commands have ended. None may be submitted afterwards.
    If the user `has_interrupted` the program, a master that is away is not waited for.
    """

    kill: bool
    has_interrupted: bool = False


class Detach(NamedTuple):
    """A request to the scheduler of `Commands` to stop at once, and leave the launched commands running for the
    failover timeout.
    """


Request = CommandRun | Kill | Signal | Read | Close | Detach
"""Anything that can be posted to the scheduler of `Commands`. A command of a gang stands for all its commands."""


class CommandGroup(BatchGroup):
    """A single command or a gang, as the engine sees it. The ranks of such a gang each have their own command."""

    def __init__(self, members: tuple[CommandRun, ...]) -> None:
        first = members[0]
        count = len(members)
        super().__init__(
            replace(first.spec, name=first.command_id, instances=count, max_failures=count, gang=bool(first.gang))
        )
        self.members = members
        self.sizer = None  # the time of one command says nothing about the next
        #: Set while the group waits to be told its default memory.
        self.memory_question: MemoryQuestion | None = None

    def set_memory(self, mem_mib: int) -> None:
        """Give all members this memory. The group must be in no queue yet."""
        self.memory_question = None
        self.spec = replace(self.spec, mem=mem_mib)
        self.forget("resources")
        for run in self.members:
            run.spec = replace(run.spec, mem=mem_mib)

    def launchable(self) -> int:
        return super().launchable() if self.memory_question is None else 0

    def task_id(self, index: int, attempt: int) -> TaskId:
        command_id = self.members[index].command_id
        return TaskId(f"{command_id}.{attempt}" if attempt else command_id)

    def task(
        self, task_id: TaskId, name: str, resources: Resources, index: int | None, queued: bool, restarts: int
    ) -> Task:
        assert index is not None
        run = self.members[index]
        return BatchGroup(run.spec).task(task_id, run.spec.name, resources, None, queued, restarts=run.attempts)

    @property
    def peer_group(self) -> str:
        """Single commands with equal rules have the same end of their names (shell/client.py), and count as peers."""
        if self.spec.gang or not (self.has_relations or self.spec.placement == SPREAD):
            return ""
        return "*-" + group_of(TaskId(self.spec.name)).rpartition("-")[2]


class CommandScheduler(AttendedEngine):
    """The scheduler of `Commands`, which runs the commands that are posted to it. `tell` gets a sentence for the user
    when they cannot start.
    """

    def __init__(self, tell: Callable[[str], None]) -> None:
        super().__init__(BatchSpec(name="", task=()), tell)
        self.labels = {"mesos-actor/kind": "commands"}
        #: The replies to unanswered signals, by operation id.
        self._signals: dict[str, Callable[[bool], None]] = {}
        self._signals_sent = 0
        self._closing = False
        #: The waiting queues whose time limit the leader was asked about -> the id of that question.
        self._time_questions: dict[PendingQueue, str] = {}
        self._questions_sent = 0
        self._memory = MemoryDefaults(self)
        #: The groups that wait for the answer to each question, oldest first.
        self._unsized: dict[MemoryQuestion, dict[CommandGroup, None]] = {}

    # -- requests ---------------------------------------------------------------------------------------------------

    def on_posted(self, value: Request) -> None:
        match value:
            case CommandRun():
                self._submit(CommandGroup(value.gang or (value,)))
            case Kill():
                self._kill(value.run, value.grace_s)
            case Signal():
                self._signal(value)
            case Read():
                self._reads.read(value.cursor, value.reply)
            case Close():
                self._close(value)
            case Detach():
                self._detach()
                return
        self._proceed()

    def _submit(self, group: CommandGroup) -> None:
        if group.members[0].has_default_mem:
            self._look_up_memory(group)
        self.state.add_group(group)
        for index, run in enumerate(group.members):
            self._add_run((group.spec.name, index), run)
        self._needs_revive = True  # an offer that was declined may suit this command
        self._waits.watch()

    def _kill(self, run: CommandRun, grace_s: float | None = None) -> None:
        if run.result is not None:
            return
        run.killed = True
        run.grace_s = grace_s

        attempt = run.live_attempt
        if attempt is not None:
            self.kill(attempt.location.task_id, attempt.location.agent_id, grace_s)
        else:
            self.state.cancel(run.instance)
            self._declared = None  # the demand has shrunk

    def _signal(self, request: Signal) -> None:
        is_sent = self._try_signal(request)
        if not is_sent:
            request.reply(is_sent)

    def _try_signal(self, request: Signal) -> bool:
        attempt = request.run.live_attempt
        if attempt is None or attempt.status is None or not attempt.started:
            return False

        self._signals_sent += 1
        operation_id = f"signal-{self._signals_sent}"
        try:
            self.send_signal(attempt.status, request.number, operation_id)
        except LocalError:  # no master is connected, or too many signals are unanswered
            return False
        self._signals[operation_id] = request.reply
        return True

    def on_operation(self, result: OperationResult) -> None:
        reply = self._signals.pop(result.operation_id, None)
        if reply is not None:
            reply(result.ok)

    def on_instruction(self, instruction: Instruction) -> None:
        """Refuse the instruction: an operator's kill already ends a command for good."""
        BuiltInFramework.on_instruction(self, instruction)

    # -- the default memory -----------------------------------------------------------------------------------------

    def _look_up_memory(self, group: CommandGroup) -> None:
        question = question_of(group.spec, self.roles[0])
        mem_mib = self._memory.look_up_mib(question)
        if mem_mib is None:
            group.memory_question = question
            self._unsized.setdefault(question, {})[group] = None
        else:
            group.set_memory(mem_mib)

    def _apply_memory(self, result: QueryResult) -> None:
        answer = self._memory.apply_rows(result)
        if answer is None:
            return

        for group in self._unsized.pop(answer.question):
            group.set_memory(answer.mem_mib)
            self.state.pending.update(group)
        self._declared = None
        self._needs_revive = True
        self._waits.watch()
        self._proceed()

    # -- the operator's maximum time limit --------------------------------------------------------------------------

    def on_registered(self, framework_id: FrameworkId) -> None:
        self._time_questions.clear()  # the answers may be lost
        self._memory.ask_again()
        super().on_registered(framework_id)

    def _declare_demand(self) -> None:
        """Also ask about new time limits. No launch waits for the answer: a command that is too long suits no offer."""
        super()._declare_demand()
        asked = self._time_questions
        limited = (queue for queue in self.state.waiting() if queue.head.limit_ms)
        self._time_questions = {queue: asked.get(queue) or self._ask_about_time_limit(queue) for queue in limited}

    def _ask_about_time_limit(self, queue: PendingQueue) -> str:
        self._questions_sent += 1
        operation_id = f"{_TIME_LIMIT}{self._questions_sent}"
        self.query(TimeRequest.QUERY, queue.head.spec.time_request(self.roles[0]).match(), operation_id)
        return operation_id

    def on_rows(self, result: QueryResult) -> None:
        if result.operation_id.startswith(MEMORY_SHARE):
            self._apply_memory(result)
            return
        if not result.operation_id.startswith(_TIME_LIMIT):
            super().on_rows(result)
            return

        refusal = json.loads(result.rows[0])["refusal"] if result.rows else ""
        for queue, operation_id in self._time_questions.items():
            if operation_id != result.operation_id:
                continue
            if result.next and queue.groups:  # the leader has put the answer off
                self._time_questions[queue] = self._ask_about_time_limit(queue)
            elif refusal:
                self._refuse_queue(queue, refusal)

    def _refuse_queue(self, queue: PendingQueue, refusal: str) -> None:
        for group in list(queue.groups):
            assert isinstance(group, CommandGroup)
            for run in group.members:
                self._conclude(run, CommandResult(CommandState.FAILED, refusal, reason=Reason.TASK_INVALID))
            self.state.cancel(group.members[0].instance)

        self._declared = None
        self._proceed()

    # -- news from the engine ---------------------------------------------------------------------------------------

    def tasks_launched(self, tasks: Sequence[Task], offer: Offer) -> None:
        super().tasks_launched(tasks, offer)
        if tasks and self.state.group_of(tasks[0].task_id).spec.gang:
            self._needs_revive = True  # the commands behind it may fit what was declined for the gang

    def attempt_ended(self, instance: Instance, status: Status, end: AttemptEnd) -> AttemptEnd:
        super().attempt_ended(instance, status, end)
        run = self.runs[instance]
        attempt = self._attempt_of(instance)

        # A gang that has run is not retried, so a rank's result need not wait for the others.
        if run.gang and attempt.end is not None and not attempt.never_started:
            self._conclude(run, attempt.end)
        return runs.end_of_command(attempt, status)

    def may_replace(self, instance: Instance) -> bool:
        run = self.runs[instance]
        return not run.gang and run.attempts < run.spec.retries

    def may_run_again(self, instance: Instance, end: AttemptEnd) -> bool:
        return all(run.result is None and not run.killed for run in self._group_of(instance).members)

    def instance_requeued(self, instance: Instance) -> None:
        super().instance_requeued(instance)
        self._needs_revive = True

    def instance_ended(self, instance: Instance, record: InstanceRecord, why: str) -> None:
        super().instance_ended(instance, record, why)
        group = self._group_of(instance)
        if group.memory_question is not None:
            self._unsized[group.memory_question].pop(group, None)

    def _group_of(self, instance: Instance) -> CommandGroup:
        name, _ = instance
        group = self.state.groups[name]
        assert isinstance(group, CommandGroup)
        return group

    # -- the end ----------------------------------------------------------------------------------------------------

    def _close(self, request: Close) -> None:
        self._closing = True
        if request.kill:
            grace_ms = max((self.state.group_of(task_id).grace_ms for task_id in self.state.running), default=0)
            self.set_timer(_CLOSE, grace_ms / 1000 + CLOSE_WAIT_S)
            for run in list(self.runs.values()):
                if not run.killed:
                    self._kill(run)
        if request.has_interrupted:
            self.hurry()

    def _detach(self) -> None:
        for run in list(self.runs.values()):
            if run.live_attempt is None:
                self._kill(run)
        self.abandon("Commands was detached while the command ran")
        self.stop(failover=bool(self.state.running))

    def _is_done(self) -> bool:
        return self._closing and not self.runs

    def _finish(self) -> None:
        self.abandon("Commands is closed")
        self.stop()

    def on_timer(self, name: str) -> None:
        if name == _CLOSE:
            self.abandon("Commands was closed, and the cluster did not confirm the end of the command")
            self.hurry()
            self.stop()
        elif name == MEMORY_SHARE:
            self._memory.ask_again()
        else:
            super().on_timer(name)

    def on_error(self, reason: str, text: str) -> None:
        if reason == "removed":
            self.abandon(f"The master has removed the job: {text}")

    def abandon(self, why: str) -> None:
        """Answer everything that is open: the commands are lost. May be called after the run, and more than once."""
        for run in self.runs.values():
            if run.result is None:
                attempts = run.attempts + 1 if run.live_attempt else run.attempts
                run.result = CommandResult(CommandState.LOST, why, attempts=attempts)

        self._reads.close(why)
        for run in list(self.runs.values()):
            self._report(run)

        is_confirmed = False
        while self._signals:
            _, reply = self._signals.popitem()
            reply(is_confirmed)
