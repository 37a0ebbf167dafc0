"""The agent's saver of results: remembers which sandboxes hold results, and copies them to the masters during a drain.

Declared files go first, then the logs of the ended tasks that the agent remembers anyway, and last the leftovers of
batches (leftovers.py). Unsaved declared files and leftovers prevent a removal. An ephemeral agent may vanish without
notice, so it saves after each task.
"""

from collections import ChainMap, deque
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from functools import partial
from itertools import chain, islice
from typing import Any

from msgspec import Struct, msgpack
from msgspec.structs import replace

from mesos_actor.actors.actor import SECOND_US, Context, handles
from mesos_actor.actors.agent import Agent, ResultKeeper
from mesos_actor.actors.agent_parts.client_requests import SANDBOX
from mesos_actor.actors.agent_parts.workload import TaskRun
from mesos_actor.actors.composition import on_event, timer
from mesos_actor.features.history.accountant import Accountant
from mesos_actor.features.jobs.batch.output_names import result_path
from mesos_actor.features.results.leftovers import Leftovers, LeftoverSandbox
from mesos_actor.features.results.upload import ENTRY_BYTES, Sandbox, Saving, Steps, Upload, normalize
from mesos_actor.protocol.environment import INDEX
from mesos_actor.protocol.flow import STORE_WINDOW_BYTES, Flow
from mesos_actor.protocol.ids import Address, ContainerId, FrameworkId, OperationId, id_number
from mesos_actor.protocol.messages.agents import Vacate, Vacated
from mesos_actor.protocol.messages.base import Record
from mesos_actor.protocol.messages.containers import (
    STREAMS,
    ContainerExited,
    FetchNoted,
    FileData,
    FileList,
    FindHomes,
    HomesFound,
    ReadFile,
    ResultsFetched,
)
from mesos_actor.protocol.messages.jobs import claimed_properties
from mesos_actor.protocol.messages.records import UserRecord
from mesos_actor.protocol.messages.results import ResultsSaved, SaveResults
from mesos_actor.protocol.messages.values import FrameworkInfo, Status, TaskReport
from mesos_actor.protocol.ownership import DRAIN, may_act_for
from mesos_actor.protocol.senders import Sender
from mesos_actor.protocol.task_state import TaskState

KEY_PREFIX = "results/"
"""The prefix of the record key of a sandbox whose declared files are not saved yet."""
SAVED_PREFIX = "saved-results/"
"""The prefix of the record key of a sandbox whose declared files are saved. A later drain saves the files again, and
not just shortened logs.
"""
PROGRESS_KEY = "drain-progress"
"""The key of the record that lists the sandboxes whose logs an unfinished drain has saved, so that a host that keeps
crashing gets to the end.
"""
MAX_PROGRESS = 10_000
"""The most sandboxes under PROGRESS_KEY. Further logs are saved again after a restart."""
ROUND_TIMER = "results-round"
"""The timer that begins the next round of saving."""
RESEND_TIMER = "results-resend"
"""The timer that repeats an upload's unanswered messages."""
ROUND_SANDBOXES = 100
"""The most sandboxes that one round saves."""
LOG_PAUSE_US = SECOND_US
"""The pause between two rounds of saving logs outside a drain, which limits what a flood of short tasks costs."""
RETRY_US = 30 * SECOND_US
"""How often a drain offers refused results again."""
HISTORY_PATIENCE_US = 30 * SECOND_US
"""How long an empty host waits for the masters to confirm its history rows, by which readers find old tasks."""
MAX_DECLARED = 200_000
"""The number of sandboxes with declared files beyond which the oldest fetched ones are forgotten. Only the disk bounds
the unfetched ones.
"""
MAX_NAMED = 3
"""The most jobs that a message about unsaved results names."""


class _Saved(Struct, frozen=True, array_like=True):
    """A record under SAVED_PREFIX."""

    sandbox: Sandbox
    drain_since_us: int


class _Progress(Struct, frozen=True):
    """The record under PROGRESS_KEY."""

    drain_since_us: int
    done: list[ContainerId]


class Saver(ResultKeeper):
    """The extension of an agent that saves ended tasks' results to the masters, one `Upload` at a time. It comes after
    `Accountant`.
    """

    def __init__(self, agent: Agent) -> None:
        self._agent = agent
        self._workload = agent.workload
        self._accountant = agent.extensions.get(Accountant)
        #: The sandboxes whose declared files are not saved, oldest first.
        self._unsaved: dict[ContainerId, Sandbox] = {}
        self._saved: dict[ContainerId, _Saved] = {}
        self._leftovers = Leftovers()
        #: Why a sandbox's declared files were refused, or else its leftovers.
        self._problems: dict[ContainerId, str] = {}
        #: The number of sandboxes with declared files at which fetched ones are forgotten next.
        self._forget_at = 0
        #: The containers that have left nothing, from their exit to their task's end.
        self._empty: set[ContainerId] = set()
        #: The sandboxes that declare only streams, until it is known whether the tasks have delivered those themselves.
        self._unchecked: deque[Sandbox] = deque()
        #: The other ended tasks whose logs need no upload any more.
        self._done: set[ContainerId] = set()
        #: `Vacate.since_us` of the request that began the latest drain, and of the latest request.
        self._drain_since_us = 0
        self._request_since_us = 0
        self._has_progress_record = False
        self._steps: Steps[None] | None = None
        self._upload = Upload()
        self._round: list[Saving] = []
        self._flow = Flow.between_hosts(STORE_WINDOW_BYTES)
        #: The messages without an answer, oldest first, and the one that waits for space.
        self._sent: dict[OperationId, SaveResults] = {}
        self._unsent: SaveResults | None = None
        self._refused: set[ContainerId] = set()
        self._retry_at_us = 0
        self._is_round_due = False
        #: The leader's latest request, until it is answered.
        self._request: Vacate | None = None
        self._held_answer: Vacated | None = None
        self._last_end_us = 0

    # -- what there is to save ----------------------------------------------------------------------------------------

    @on_event("recovered")
    def load(self, ctx: Context, records: Mapping[str, Record]) -> None:
        self._last_end_us = ctx.now_us
        for key, record in records.items():
            if key.startswith(KEY_PREFIX) and isinstance(record, UserRecord):
                sandbox = msgpack.decode(record.data, type=Sandbox)
                self._unsaved[sandbox.container_id] = sandbox
            elif key.startswith(SAVED_PREFIX) and isinstance(record, UserRecord):
                saved = msgpack.decode(record.data, type=_Saved)
                self._saved[saved.sandbox.container_id] = saved
            elif key == PROGRESS_KEY and isinstance(record, UserRecord):
                progress = msgpack.decode(record.data, type=_Progress)
                self._done = set(progress.done)
                self._drain_since_us = progress.drain_since_us
                self._has_progress_record = True

        self._leftovers.load(records)
        for sandbox in self.find_unfetched(self.unfetched()):
            self._check_delivery(ctx, sandbox)

    @on_event("container_exited")
    def note_exit(self, _ctx: Context, exited: ContainerExited) -> None:
        if exited.has_left_nothing and isinstance(self._workload.containers.get(exited.container_id), TaskRun):
            self._empty.add(exited.container_id)

    @on_event("task_updated")
    def note_task(self, ctx: Context, run: TaskRun, _status: object) -> None:
        if not run.stream.terminal:
            return

        self._last_end_us = ctx.now_us
        had_some = bool(self.unsaved())
        if run.task.command is not None and run.task.command.results:
            self._remember(ctx, run)
        if run.container_id in self._empty:
            self._empty.remove(run.container_id)
        else:
            self._remember_leftovers(ctx, run)

        if not had_some and self.unsaved():
            self._agent.send_pong(ctx)
        if self._agent.settings.ephemeral:
            self._continue(ctx)

    @on_event("array_finished")
    def note_array(self, ctx: Context, ended: Sequence[tuple[TaskRun, Status]]) -> None:
        for run, status in ended:
            self.note_task(ctx, run, status)

    def _remember(self, ctx: Context, run: TaskRun) -> None:
        command = run.task.command
        assert command is not None
        task_id = run.task.task_id
        paths = [normalize(result_path(pattern, command.env.get(INDEX, ""), task_id)) for pattern in command.results]
        has_failed = run.stream.state is TaskState.FAILED and run.stream.running_since_us
        if not (has_failed or run.stream.state is TaskState.FINISHED):  # nobody fetches its other files
            paths = [path for path in paths if path in STREAMS]
        if not paths:
            return

        sandbox = Sandbox(run.framework_id, run.container_id, task_id, self._owner_of(run.framework_id), tuple(paths))
        self._mark_unsaved(ctx, sandbox)
        self._check_delivery(ctx, sandbox)
        if len(self._unsaved) + len(self._saved) > max(MAX_DECLARED, self._forget_at):
            self._forget_fetched(ctx)

    def _remember_leftovers(self, ctx: Context, run: TaskRun) -> None:
        command = run.task.command
        hosted = self._workload.frameworks.get(run.framework_id)
        if command is None or hosted is None or not claimed_properties(hosted.info.labels).runs_to_completion:
            return

        skipped: tuple[str, ...] = STREAMS if command.output.is_attached else ()  # `run` has passed those on
        if run.stream.state is not TaskState.FINISHED:
            # A task that a drain has stopped runs again elsewhere, and the next attempt inherits a checkpoint.
            if not run.stream.running_since_us or run.killed_by == DRAIN:
                return
            skipped += (command.checkpoint.path,) if command.checkpoint and command.checkpoint.is_resumable else ()

        sandbox = Sandbox(run.framework_id, run.container_id, run.task.task_id, self._owner_of(run.framework_id))
        self._leftovers.put(ctx, LeftoverSandbox(sandbox, skipped))

    def _mark_unsaved(self, ctx: Context, sandbox: Sandbox) -> None:
        self._forget_declared(ctx, sandbox.container_id)
        self._store_unsaved(ctx, sandbox)

    def _mark_saved(self, ctx: Context, sandbox: Sandbox) -> None:
        self._forget_declared(ctx, sandbox.container_id)
        self._store_saved(ctx, _Saved(sandbox, self._drain_since_us))

    def _store_unsaved(self, ctx: Context, sandbox: Sandbox) -> None:
        self._unsaved[sandbox.container_id] = sandbox
        ctx.persist(KEY_PREFIX + sandbox.container_id, UserRecord(msgpack.encode(sandbox)))

    def _store_saved(self, ctx: Context, saved: _Saved) -> None:
        self._saved[saved.sandbox.container_id] = saved
        ctx.persist(SAVED_PREFIX + saved.sandbox.container_id, UserRecord(msgpack.encode(saved)))

    def _forget_fetched(self, ctx: Context) -> None:
        """Forget the declarations of the oldest fetched sandboxes. A drain saves their files as leftovers."""
        count = 1 + MAX_DECLARED // 100
        self._forget_at = len(self._unsaved) + len(self._saved)
        oldest = list(islice((sandbox for sandbox in self._all_declared() if sandbox.is_fetched), count))
        for sandbox in oldest:
            self._forget_declared(ctx, sandbox.container_id)
        self._forget_at += count - len(oldest)  # so that a host with nothing to forget does not search after each task

    def _requeue_saved(self, ctx: Context) -> None:
        """Make one round of an earlier drain's files due again, since the masters keep files only for a time."""
        earlier = (saved.sandbox for saved in self._saved.values() if saved.drain_since_us != self._drain_since_us)
        for sandbox in list(islice(earlier, ROUND_SANDBOXES)):
            self._mark_unsaved(ctx, sandbox)

    def _owner_of(self, framework_id: FrameworkId) -> FrameworkInfo:
        info = self._workload.sandbox_owner(framework_id)
        return FrameworkInfo("", roles=info.roles, principal=info.principal)

    @on_event("sandboxes_removed")
    def forget(self, ctx: Context, containers: Collection[ContainerId]) -> None:
        had_some = bool(self.unsaved())
        for name in containers:
            self._forget_declared(ctx, name)
        self._leftovers.forget(ctx, containers)
        if had_some and not self.unsaved():
            self._agent.send_pong(ctx)

    def _forget_declared(self, ctx: Context, name: ContainerId) -> None:
        self._problems.pop(name, None)
        if self._unsaved.pop(name, None) is not None:
            ctx.persist(KEY_PREFIX + name, None)
        if self._saved.pop(name, None) is not None:
            ctx.persist(SAVED_PREFIX + name, None)

    def forget_jobs(self, ctx: Context, jobs: Collection[FrameworkId]) -> None:
        if gone := set(jobs):
            self.forget(ctx, [sandbox.container_id for sandbox in self._all() if sandbox.framework_id in gone])
            self._leftovers.forget_jobs(ctx, gone)

    def _all_declared(self) -> Iterator[Sandbox]:
        return chain((saved.sandbox for saved in self._saved.values()), self._unsaved.values())

    def _all(self) -> Iterator[Sandbox]:
        return chain(self._all_declared(), (leftover.sandbox for leftover in self._leftovers.all.values()))

    def _declared(self, name: ContainerId) -> Sandbox | None:
        saved = self._saved.get(name)
        return saved.sandbox if saved else self._unsaved.get(name)

    def jobs(self) -> set[FrameworkId]:
        return {sandbox.framework_id for sandbox in self._all()} | self._leftovers.forgotten

    def unsaved(self) -> Collection[ContainerId]:
        return ChainMap[ContainerId, Any](self._unsaved, self._leftovers.unsaved)

    def some_unsaved_jobs(self) -> tuple[FrameworkId, ...]:
        leftovers = (leftover.sandbox for leftover in self._leftovers.unsaved.values())
        sandboxes = islice(chain(self._unsaved.values(), leftovers), ROUND_SANDBOXES)  # each Pong asks
        return tuple(islice(dict.fromkeys(sandbox.framework_id for sandbox in sandboxes), MAX_NAMED))

    # -- what is fetched ----------------------------------------------------------------------------------------------

    def unfetched(self) -> dict[ContainerId, FrameworkId]:
        sandboxes = (sandbox for sandbox in self._all_declared() if not sandbox.is_fetched)
        return {sandbox.container_id: sandbox.framework_id for sandbox in sandboxes}

    def is_unfetched(self, name: ContainerId) -> bool:
        sandbox = self._declared(name)
        return sandbox is not None and not sandbox.is_fetched

    def find_unfetched(self, containers: Iterable[ContainerId]) -> list[Sandbox]:
        return [sandbox for sandbox in map(self._declared, containers) if sandbox and not sandbox.is_fetched]

    def find_only_copies(self, containers: Iterable[ContainerId]) -> list[Sandbox]:
        """Return the sandboxes among these whose declared files are neither fetched nor saved."""
        return self.find_unfetched(name for name in containers if name in self._unsaved)

    @handles(ResultsFetched, sender=Sender.ANYBODY)
    def on_fetched(self, ctx: Context, sender: Address, message: ResultsFetched) -> None:
        """Record that results were fetched, if their owner says so. A drain still saves the files, since others may
        want to read them.
        """
        for sandbox in self.find_unfetched(message.containers):
            if sandbox.framework_id == message.framework_id and may_act_for(sandbox.owner.principal, ctx.principal):
                self._mark_fetched(ctx, sandbox)

        # A sandbox that the agent no longer has may be saved too.
        is_saving = self._steps is not None or bool(self._problems)
        may_be_saved = is_saving or any(name not in self._unsaved for name in message.containers)
        ctx.send(sender, FetchNoted(message.operation_id, may_be_saved))

    def _mark_fetched(self, ctx: Context, sandbox: Sandbox) -> None:
        fetched = replace(sandbox, is_fetched=True)
        if saved := self._saved.get(sandbox.container_id):
            self._store_saved(ctx, replace(saved, sandbox=fetched))
        else:
            self._store_unsaved(ctx, fetched)

    def _check_delivery(self, ctx: Context, sandbox: Sandbox) -> None:
        """Find out whether a task has written its declared streams straight to their files. Nobody fetches those."""
        if set(sandbox.declared) <= set(STREAMS):
            self._unchecked.append(sandbox)
            if len(self._unchecked) == 1:
                self._read_next_stream(ctx, [])

    def _read_next_stream(self, ctx: Context, answers: list[FileData]) -> None:
        sandbox = self._unchecked[0]
        request = ReadFile(sandbox.container_id, sandbox.framework_id, sandbox.declared[len(answers)], 0, 0)
        self._agent.requests.read_own(ctx, request, partial(self._on_stream, answers))

    def _on_stream(self, earlier: list[FileData], ctx: Context, answer: FileData | FileList) -> None:
        assert isinstance(answer, FileData)
        answers = [*earlier, answer]
        if len(answers) < len(self._unchecked[0].declared):
            self._read_next_stream(ctx, answers)
            return

        name = self._unchecked.popleft().container_id
        if any(read.direct for read in answers) and not any(read.error or read.size_bytes for read in answers):
            for sandbox in self.find_unfetched([name]):
                self._mark_fetched(ctx, sandbox)
        if self._unchecked:
            self._read_next_stream(ctx, [])

    # -- what is due --------------------------------------------------------------------------------------------------

    def _saving_of(self, sandbox: Sandbox, is_for_leftovers: bool = False) -> Saving:
        leftover = self._leftovers.all.get(sandbox.container_id)
        if leftover is None:
            return Saving(sandbox)
        return Saving(sandbox, has_leftovers=True, skipped=leftover.skipped, is_for_leftovers=is_for_leftovers)

    def _due_files(self) -> Iterator[Saving]:
        return (self._saving_of(sandbox) for name, sandbox in self._unsaved.items() if name not in self._problems)

    def _due_leftovers(self) -> Iterator[Saving]:
        for name, leftover in self._leftovers.unsaved.items():
            if name not in self._problems and name not in self._unsaved:
                yield self._saving_of(self._declared(name) or leftover.sandbox, is_for_leftovers=True)

    def _ended_tasks(self) -> dict[ContainerId, TaskReport]:
        unacknowledged = (run.report() for run in self._workload.runs() if run.stream.terminal)
        return {task.container_id: task for task in chain(unacknowledged, reversed(self._workload.ended))}

    def _due_logs(self) -> Iterator[Saving]:
        tasks = self._ended_tasks()
        self._done.intersection_update(tasks)
        for name, task in tasks.items():
            goes_with_files = self._declared(name) or (name in self._leftovers.all and name not in self._problems)
            if name and not (goes_with_files or name in self._done or name in self._workload.containers):
                yield self._saving_of(Sandbox(task.framework_id, name, task.task_id, self._owner_of(task.framework_id)))

    # -- when ----------------------------------------------------------------------------------------------------------

    @on_event("vacating")
    def vacate(self, ctx: Context, request: Vacate) -> None:
        # A new request during an upload continues the drain. Otherwise a script that repeats `drain` would never end
        # it.
        if self._request is None and request.since_us not in (self._drain_since_us, self._request_since_us):
            self._drain_since_us = request.since_us
            # The masters may have refused or dropped an earlier drain's logs. An ephemeral host has no time to spare.
            if not self._agent.settings.ephemeral:
                self._done.clear()

        if not self._agent.settings.ephemeral:
            self._leftovers.requeue(self._drain_since_us)
        self._request_since_us = request.since_us
        self._request = request
        if self._steps is None and ctx.now_us >= self._retry_at_us:
            self._problems.clear()
        self._continue(ctx)

    def _continue(self, ctx: Context) -> None:
        """Begin the next round, unless one is running: at once, but outside a drain only for declared files."""
        if self._steps is not None:
            return
        if self._request is not None:
            if not (self._agent.settings.ephemeral or any(self._due_files())):
                self._requeue_saved(ctx)
            has_begun = self._begin_round(ctx, chain(self._due_files(), self._due_logs()))
            if not (has_begun or self._begin_round(ctx, self._due_leftovers())):
                self._answer(ctx, self._request)
            return

        has_begun = self._begin_round(ctx, self._due_files())
        if not has_begun and not self._is_round_due:
            self._is_round_due = True
            ctx.set_timer(ROUND_TIMER, LOG_PAUSE_US)

    @timer(ROUND_TIMER)
    def on_round_timer(self, ctx: Context, _rest: str) -> None:
        self._is_round_due = False
        if self._steps is None and not self._begin_round(ctx, self._due_logs()):
            self._begin_round(ctx, self._due_leftovers())

    def _answer(self, ctx: Context, request: Vacate) -> None:
        self._request = None
        awaits_history = self._accountant.enabled and not self._accountant.is_settled
        if awaits_history and ctx.now_us - self._last_end_us < HISTORY_PATIENCE_US:
            return
        checkpoints = self._agent.checkpoints
        if request.emptied_us and self._agent.registration.connected and not checkpoints.delays_drain:
            problem = self._describe_problems() or checkpoints.evacuation or ""
            answer = Vacated(request.emptied_us, problem)
            if self._agent.settings.ephemeral:
                ctx.send(self._agent.registration.master, answer)
            else:
                self._look_at_homes(ctx, answer)
            if self._has_progress_record:
                ctx.persist(PROGRESS_KEY, None)
                self._has_progress_record = False

    def _look_at_homes(self, ctx: Context, answer: Vacated) -> None:
        """Hold the answer back until it is known what the host's last tasks have left in their homes."""
        if self._held_answer is None or self._held_answer.emptied_us != answer.emptied_us:
            ctx.send(SANDBOX, FindHomes(OperationId(str(answer.emptied_us))))
        self._held_answer = answer

    @handles(HomesFound, sender=Sender.PORT)
    def on_homes_found(self, ctx: Context, _sender: Address, message: HomesFound) -> None:
        self._agent.homes = message.homes
        answer = self._held_answer
        if answer is not None and message.operation_id == str(answer.emptied_us):
            self._held_answer = None
            if self._agent.registration.connected:
                ctx.send(self._agent.registration.master, replace(answer, homes=message.homes))

    def _describe_problems(self) -> str:
        if self._problems:
            jobs = _name_jobs(sandbox.framework_id for sandbox in self._all() if sandbox.container_id in self._problems)
            return f"{len(self._problems):,} of the tasks of job {jobs}: {next(iter(self._problems.values()))}"
        if self._leftovers.forgotten:
            jobs = _name_jobs(self._leftovers.forgotten)
            return f"the oldest tasks of job {jobs}: the host has more sandboxes than a drain saves"
        return ""

    # -- one round -----------------------------------------------------------------------------------------------------

    def _begin_round(self, ctx: Context, sandboxes: Iterator[Saving]) -> bool:
        """Begin to upload the next sandboxes. Returns False if there is nothing to save."""
        self._round = list(islice(sandboxes, ROUND_SANDBOXES))
        if not self._round:
            return False

        self._upload = Upload()
        self._steps = self._upload.run(self._round)
        self._advance(ctx, None)
        return True

    def _advance(self, ctx: Context, answer: FileData | FileList | None) -> None:
        assert self._steps is not None
        # An ephemeral host's time runs out, and declared files matter more than leftovers.
        if self._round[0].is_for_leftovers and self._is_hurried() and any(self._due_files()):
            self._round = []
            self._end_round(ctx)
            return

        try:
            request = self._steps.send(answer)
        except StopIteration:
            self._end_round(ctx)
            return

        if isinstance(request, SaveResults):
            self._unsent = request
            self._send_next(ctx)
        else:
            self._agent.requests.read_own(ctx, request, self._advance)

    def _is_hurried(self) -> bool:
        return self._agent.settings.ephemeral and self._request is not None

    def _send_next(self, ctx: Context) -> None:
        if self._unsent is None:
            return
        if self._sent and not (_may_overlap(self._unsent) and self._flow.has_space(self._flow.open_bytes)):
            return

        pieces = tuple(
            replace(piece, may_expire=not self.is_unfetched(piece.container_id))
            for piece in self._unsent.pieces
            if piece.container_id not in self._refused
        )
        message = SaveResults(OperationId(f"{ctx.rng.getrandbits(64):x}"), pieces)
        self._unsent = None
        if pieces:
            self._sent[message.operation_id] = message
            self._send(ctx, message, is_repeat=False)
            self._set_timer(ctx)
        if _may_overlap(message):
            self._advance(ctx, None)

    def _send(self, ctx: Context, message: SaveResults, is_repeat: bool) -> None:
        self._flow.add(message.operation_id, _size_bytes(message), ctx.now_us / SECOND_US, is_repeat=is_repeat)
        if self._agent.registration.connected:
            ctx.send(self._agent.registration.master, message)

    def _set_timer(self, ctx: Context) -> None:
        if self._sent and self._agent.registration.connected:
            wait_s = min(self._flow.wait_s(name, ctx.now_us / SECOND_US) for name in self._sent)
            ctx.set_timer(RESEND_TIMER, int(wait_s * SECOND_US))
        else:
            ctx.cancel_timer(RESEND_TIMER)

    @on_event("registered")
    def on_registered(self, ctx: Context, _message: object) -> None:
        self._flow = Flow.between_hosts(STORE_WINDOW_BYTES)
        self.resend(ctx, "")
        if self._agent.homes:  # a new leader must know them even if this host dies before its first ping
            self._agent.send_pong(ctx)
        if self._agent.settings.ephemeral:
            self._continue(ctx)

    @timer(RESEND_TIMER)
    def resend(self, ctx: Context, _rest: str) -> None:
        overdue = [name for name in self._sent if not self._flow.wait_s(name, ctx.now_us / SECOND_US)]
        if overdue:
            self._flow.lose(overdue[0])
        for name in overdue:
            self._send(ctx, self._sent[name], is_repeat=True)
        if self._sent:
            self._set_timer(ctx)

    @handles(ResultsSaved, sender=Sender.LEADER)
    def on_saved(self, ctx: Context, _sender: Address, message: ResultsSaved) -> None:
        sent = self._sent.pop(message.operation_id, None)
        self._flow.answer(message.operation_id, 0 if sent is None else _size_bytes(sent), ctx.now_us / SECOND_US)
        if sent is None:
            return

        self._set_timer(ctx)
        self._upload.problems.update(message.refused)
        self._refused.update(name for name, _ in message.refused)
        if _may_overlap(sent):
            self._send_next(ctx)
        else:
            self._advance(ctx, None)

    def _end_round(self, ctx: Context) -> None:
        self._steps = None
        self._refused.clear()
        while self._sent:  # the rest of a file that was given up
            self._flow.cancel(self._sent.popitem()[0])
        problems = self._upload.problems
        had_some = bool(self.unsaved())
        for sandbox, _, _, is_for_leftovers in self._round:
            name = sandbox.container_id
            if name in problems:
                ctx.warn("results_not_saved", task=sandbox.task_id, framework=sandbox.framework_id, text=problems[name])

            if name in problems and name in (self._leftovers.all if is_for_leftovers else self._unsaved):
                self._problems[name] = problems[name]
            elif is_for_leftovers:
                self._leftovers.mark_saved(ctx, name, self._drain_since_us)
            elif sandbox.declared and name in self._unsaved:
                self._mark_saved(ctx, self._unsaved[name])
            else:
                self._done.add(name)
        if had_some and not self.unsaved():
            self._agent.send_pong(ctx)

        if len(self._done) > 2 * self._workload.ended.limit + self._workload.run_count:
            self._done.intersection_update(self._ended_tasks())
        if self._request is not None:
            progress = _Progress(self._drain_since_us, sorted(self._done)[:MAX_PROGRESS])
            ctx.persist(PROGRESS_KEY, UserRecord(msgpack.encode(progress)))
            self._has_progress_record = True

        self._retry_at_us = ctx.now_us + RETRY_US
        self._continue(ctx)


def _name_jobs(jobs: Iterable[FrameworkId]) -> str:
    numbers = sorted(set(map(id_number, jobs)))
    return ", ".join(map(str, numbers[:MAX_NAMED])) + (" and others" if len(numbers) > MAX_NAMED else "")


def _may_overlap(message: SaveResults) -> bool:
    """Whether other messages may be on their way with this one. A file's first piece decides whether the file has
    space, and a listing says that all before it is saved, so those travel alone."""
    return all(isinstance(piece.answer, FileData) and piece.position > 0 for piece in message.pieces)


def _size_bytes(message: SaveResults) -> int:
    answers = (piece.answer for piece in message.pieces)
    return sum(len(answer.data) if isinstance(answer, FileData) else ENTRY_BYTES for answer in answers)
