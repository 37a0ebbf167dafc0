"""A framework's non-terminal tasks: their updates, kills and reconciliation, and the shared fate of gangs."""

from collections.abc import Callable, Collection, Mapping, Sequence
from itertools import takewhile

import msgspec

from mesos_actor.actors.actor import SECOND_US, Context, handles
from mesos_actor.actors.composition import timer
from mesos_actor.actors.framework import KnownTask
from mesos_actor.actors.framework_parts.link import LeaderLink
from mesos_actor.actors.framework_parts.requests import Requests
from mesos_actor.actors.framework_parts.update_dedup import Deliveries
from mesos_actor.protocol import arrays
from mesos_actor.protocol.backoff import Backoff, Repeats
from mesos_actor.protocol.errors import LocalError
from mesos_actor.protocol.ids import Address, AgentId, ContainerId, OperationId, TaskId
from mesos_actor.protocol.message_sizes import encoded
from mesos_actor.protocol.messages.scheduler import (
    Acknowledge,
    AcknowledgeArray,
    ArrayFinished,
    Kill,
    Reconcile,
    SetTimeLimits,
    TasksFetching,
    Update,
)
from mesos_actor.protocol.messages.values import Launch, Status
from mesos_actor.protocol.senders import Sender
from mesos_actor.protocol.task_state import TERMINAL, Reason, TaskState
from mesos_actor.protocol.validation.task_queue import array_error

_BREAKING = (TERMINAL - {TaskState.FINISHED}) | {TaskState.UNKNOWN}
_ANSWERS_AFTER_END = TERMINAL | {TaskState.UNKNOWN, TaskState.UNREACHABLE}
"""What a leader may answer about a task that has ended. Once it has forgotten the task, it goes by the host's state."""
FIRST_PAUSE_US = 2_000_000
"""The first pause of the exponential back-off between reconciliations."""
MAX_PAUSE_US = 60_000_000
"""The longest pause between reconciliations."""
MAX_TASKS_A_MESSAGE = 1_000
"""The most tasks in one message; a larger request is split."""
MAX_TASKS = 1_000_000
"""The most tasks of one framework that have not ended (the master's own default limit)."""
MAX_OVER = 10_000
"""Limit on remembered tasks whose end is known only from reconciliation; the oldest is evicted."""
KILL_REPEAT_US = 10 * SECOND_US
"""The first retry interval of a kill, which is retried until its task has ended."""
KILL_REPEAT_MAX_US = 300 * SECOND_US
"""The longest retry interval of a kill."""
SILENCE_US = 15 * SECOND_US
"""The time after its launch at which a task without an update is reconciled."""
LATE_US = 5 * SECOND_US
"""The delay of a task's first update that shows a backlog, in which the updates of other tasks may wait too."""
MAX_SILENCE_US = 120 * SECOND_US
"""The longest that a launched task without an update waits for its reconciliation. During a backlog, its silence counts
from the latest late update. (RFC 6298, 5.3: new acknowledgements restart the timer)
"""
HEARTBEATS_PER_RECONCILIATION = 60
"""The heartbeat intervals between two reconciliations of all tasks (Mesos docs/reconciliation.md: about every 15
minutes).
"""


class _Gang(msgspec.Struct, eq=False):
    name: str
    live: dict[TaskId, None]
    starting: set[TaskId]
    start_timeout_ms: int
    sidecars: frozenset[TaskId]


class Gangs:
    """A framework's gangs (tasks that start and fail together) that have a task which has not ended. `kill` kills one
    task, and `is_asked_about` tells whether the leader still owes the answer to a task's reconciliation.
    """

    def __init__(
        self, link: LeaderLink, kill: Callable[[TaskId], None], is_asked_about: Callable[[TaskId], bool]
    ) -> None:
        self._link = link
        self._kill = kill
        self._is_asked_about = is_asked_about
        self.of_task: dict[TaskId, _Gang] = {}
        self._starting: dict[str, _Gang] = {}
        self._count = 0

    def watch(self, task_ids: Collection[TaskId], start_timeout_ms: int, sidecars: Collection[TaskId] = ()) -> None:
        """Treat these tasks as one gang from now on. `sidecars` are among them."""
        self._link.check_running()
        if task_ids:
            self._count += 1
            gang = _Gang(
                str(self._count), dict.fromkeys(task_ids), set(task_ids), start_timeout_ms, frozenset(sidecars)
            )
            self.of_task.update(dict.fromkeys(task_ids, gang))
            self._starting[gang.name] = gang
            self._link.ctx.set_timer(f"gang:{gang.name}", start_timeout_ms * 1_000)

    def note(self, ctx: Context, status: Status) -> None:
        """Process an update, before the author sees it."""
        gang = self.of_task.get(status.task_id)
        if gang is None:
            return
        # A restarted scheduler cannot know that an unreachable rank had started. Its wait has a limit of its own.
        is_found_away = status.state is TaskState.UNREACHABLE and status.reason is Reason.RECONCILIATION
        # A sidecar is killed once its rank has finished. If it fails before that, its rank fails too.
        has_sidecar_ended = status.task_id in gang.sidecars and status.state in TERMINAL
        if status.state in (TaskState.RUNNING, TaskState.FINISHED) or is_found_away or has_sidecar_ended:
            gang.starting.discard(status.task_id)
            if not gang.starting and self._starting.pop(gang.name, None) is not None:
                ctx.cancel_timer(f"gang:{gang.name}")
        if status.state in TERMINAL or status.state is TaskState.UNKNOWN:
            del gang.live[status.task_id], self.of_task[status.task_id]
        is_patient = self._link.built_in is not None and self._link.built_in.awaits_unreachable_ranks
        is_given_up = status.state is TaskState.UNREACHABLE and not is_patient
        if (status.state in _BREAKING or is_given_up) and status.task_id not in gang.sidecars:
            self._break(ctx, gang)

    def await_fetch(self, ctx: Context, task_ids: Collection[TaskId]) -> None:
        """Begin the start timeout of these tasks' gangs again. A fetch that stalls has a deadline of its own."""
        for gang in dict.fromkeys(map(self.of_task.get, task_ids)):
            if gang is not None and gang.name in self._starting:
                ctx.set_timer(f"gang:{gang.name}", gang.start_timeout_ms * 1_000)

    @timer("gang")
    def start_timed_out(self, ctx: Context, name: str) -> None:
        gang = self._starting.get(name)
        if gang is None:
            return

        if not self._link.leader:  # it may have started unheard
            ctx.set_timer(f"gang:{name}", MAX_PAUSE_US)
        elif all(map(self._is_asked_about, gang.starting)):  # a new leader answers when the host is back or given up
            ctx.set_timer(f"gang:{name}", FIRST_PAUSE_US)
        else:
            ctx.warn("gang_start_timed_out", tasks=len(gang.live), not_started=min(gang.starting))
            self._break(ctx, gang)

    def forget_all(self) -> None:
        self.of_task.clear()
        self._starting.clear()

    def _break(self, ctx: Context, gang: _Gang) -> None:
        if self._starting.pop(gang.name, None):
            ctx.cancel_timer(f"gang:{gang.name}")
        self._link.ctx = ctx
        for task_id in gang.live:
            self.of_task.pop(task_id, None)
            if not self._link.is_stopping():
                self._kill(task_id)


class TrackedTasks:
    """A framework driver's table of its tasks that have not ended.

    Reconciliation follows Mesos docs/reconciliation.md: ask about all non-terminal tasks, remove those that get an
    update, and retry with back-off until none remain. A master does not reply while it waits for an agent to return.
    """

    def __init__(self, link: LeaderLink, requests: Requests) -> None:
        self.link = link
        self.requests = requests
        self.tasks: dict[TaskId, KnownTask] = {}
        #: Requested kills whose tasks have not ended; resent after every re-registration.
        self.kills: dict[TaskId, Kill] = {}
        self.kill_times: Repeats[TaskId] = Repeats(KILL_REPEAT_US, KILL_REPEAT_MAX_US)
        #: During `on_update`: the kill to which this update is the leader's answer, if there was nothing to kill.
        self._vain_kill: Kill | None = None
        #: Launched task without an update -> launch time, oldest first.
        self.silent: dict[TaskId, int] = {}
        #: When the latest first update came that was late.
        self._late_us = 0
        #: Task whose end is known only from reconciliation -> its container. Older updates may still arrive.
        self.over: dict[TaskId, ContainerId] = {}
        self.deliveries = Deliveries()
        #: Task that is being reconciled -> its agent; empty if unknown.
        self.reconciling: dict[TaskId, AgentId] = {}
        #: Whether `reconcile_all` follows this callback, so that a question now would be asked twice.
        self.will_reconcile_all = False
        self._pauses_us = Backoff(FIRST_PAUSE_US, MAX_PAUSE_US)
        self.gangs = Gangs(
            link,
            kill=lambda task_id: self.kill(task_id, AgentId(""), -1, OperationId("")),
            is_asked_about=lambda task_id: task_id in self.reconciling,
        )

    def kill(self, task_id: TaskId, agent_id: AgentId, grace_ms: int, operation_id: OperationId) -> None:
        self.link.check_running()
        if task_id not in self.kills and len(self.kills) >= MAX_TASKS:
            raise LocalError(f"kill: more than {MAX_TASKS} kills of tasks that have not ended")
        known = self.tasks.get(task_id)
        message = Kill(
            self.link.framework_id,
            task_id,
            agent_id or (known.agent_id if known else AgentId("")),
            grace_ms,
            operation_id,
        )
        encoded("kill", message)
        # The leader answers such a kill with UNREACHABLE or UNKNOWN, so an `on_update` that kills again would never
        # rest.
        is_unreachable = known is not None and known.state is TaskState.UNREACHABLE
        is_pending = is_unreachable and self.kills.get(task_id) == message
        is_answered = known is None and message == self._vain_kill
        is_repeated = is_pending or is_answered
        if is_repeated and not operation_id and self.link.built_in is None:
            return

        self.requests.expect(operation_id)
        self.kills[task_id] = message
        self.kill_times.expect(task_id, self.link.ctx.now_us)
        self.link.send_to_leader(message)

    def set_time_limits(self, limits_ms: Mapping[TaskId, int]) -> None:
        self.link.check_running()
        pairs = tuple(limits_ms.items())
        for at in range(0, len(pairs), MAX_TASKS_A_MESSAGE):
            self.link.send_to_leader(SetTimeLimits(self.link.framework_id, pairs[at : at + MAX_TASKS_A_MESSAGE]))

    def acknowledge(self, status: Status) -> None:
        self.link.check_running()
        self._acknowledge(self.link.ctx, status)

    def _acknowledge(self, ctx: Context, status: Status) -> None:
        """Acknowledge an update. While disconnected, only record that, and reply when the update is retried."""
        if status.update_id:
            self.deliveries.acknowledge(status.update_id)
            if self.link.leader:
                ctx.send(
                    self.link.leader,
                    Acknowledge(self.link.framework_id, status.agent_id, status.task_id, status.update_id),
                )

    def reconcile(self, tasks: Mapping[TaskId, AgentId] | None) -> None:
        self.link.check_running()
        if tasks is None:
            self.link.send_to_leader(Reconcile(self.link.framework_id))
            return
        if len(self.reconciling) + len(tasks) > MAX_TASKS:
            raise LocalError(f"reconcile: more than {MAX_TASKS} tasks without an answer")
        self._reconcile(self.link.ctx, tasks)

    def _reconcile(self, ctx: Context, tasks: Mapping[TaskId, AgentId]) -> None:
        """Ask about these tasks. Questions that are open already keep their back-off."""
        has_others = not self.reconciling.keys() <= tasks.keys()
        self.reconciling.update(tasks)
        if self.will_reconcile_all:
            return
        if not has_others:
            self._pauses_us.reset()
            self.send_reconciliation(ctx)
        elif self.link.leader:
            self._ask(ctx, tuple(tasks.items()))

    @timer("reconcile")
    def send_reconciliation(self, ctx: Context, _rest: str = "") -> None:
        """Ask about the tasks that have had no update since their reconciliation began, and schedule the retry."""
        if self.link.leader and self.reconciling:
            self._ask(ctx, tuple(self.reconciling.items()))
            ctx.set_timer("reconcile", self._pauses_us.next())

    def ask_again_about(self, ctx: Context, agent_id: AgentId) -> None:
        """Repeat the open questions about an agent that the leader has given up. It can answer them now."""
        self._ask(ctx, tuple((task_id, host) for task_id, host in self.reconciling.items() if host == agent_id))

    def _ask(self, ctx: Context, questions: tuple[tuple[TaskId, AgentId], ...]) -> None:
        for at in range(0, len(questions), MAX_TASKS_A_MESSAGE):
            ctx.send(self.link.leader, Reconcile(self.link.framework_id, questions[at : at + MAX_TASKS_A_MESSAGE]))

    def reconcile_silent(self, ctx: Context) -> None:
        """Reconcile the tasks that have had no update for SILENCE_US since their launch."""
        has_backlog = ctx.now_us < self._late_us + SILENCE_US
        before_us = ctx.now_us - (MAX_SILENCE_US if has_backlog else SILENCE_US)
        asked = {}
        for task_id in list(takewhile(lambda task_id: self.silent[task_id] <= before_us, self.silent)):
            del self.silent[task_id]
            if (known := self.tasks.get(task_id)) is not None and known.state is TaskState.STAGING:
                asked[task_id] = known.agent_id
        if asked:
            self._reconcile(ctx, asked)

    def reconcile_staging(self, ctx: Context) -> None:
        """Reconcile all launched tasks without an update now: an Accept may have been lost or refused."""
        staging = (task_id for task_id, known in self.tasks.items() if known.state is TaskState.STAGING)
        unasked = {task_id: self.tasks[task_id].agent_id for task_id in staging if task_id not in self.reconciling}
        self._reconcile(ctx, unasked)

    @handles(Update, sender=Sender.LEADER)
    def on_update(self, ctx: Context, sender: Address, message: Update) -> None:
        self.requests.note_agent(message.status.agent_id, message.agent_address)
        if self._deliver(ctx, message.status):
            self._acknowledge(ctx, message.status)

    @handles(TasksFetching, sender=Sender.LEADER)
    def on_tasks_fetching(self, ctx: Context, _sender: Address, message: TasksFetching) -> None:
        self.gangs.await_fetch(ctx, message.task_ids)
        if self.link.built_in is not None:
            self.link.call(ctx, "on_fetching", message.task_ids, message.text, message.is_advancing)

    @handles(ArrayFinished, sender=Sender.LEADER)
    def on_array_finished(self, ctx: Context, sender: Address, message: ArrayFinished) -> None:
        self.requests.note_agent(message.agent_id, message.agent_address)
        delivered = []
        for index, status in zip(arrays.indexes_in(message.indexes), arrays.finished_statuses(message), strict=False):
            if self._deliver(ctx, status):
                self.deliveries.acknowledge(status.update_id)
                delivered.append(index)
        if delivered and self.link.leader:
            answer = AcknowledgeArray(
                message.framework_id, message.agent_id, message.array, arrays.ranges_of(delivered)
            )
            ctx.send(self.link.leader, answer)

    def _deliver(self, ctx: Context, status: Status) -> bool:
        """Deliver an update, and return whether to acknowledge it now. A duplicate is not delivered, but is
        acknowledged again if the original was."""
        if not self.deliveries.follows(status.after_update_id):
            return False
        if status.update_id and not self.deliveries.is_new(status.update_id):
            return self.deliveries.is_acknowledged(status.update_id)
        if not self._is_stale(status):
            self.link.ctx = ctx
            answered_kill = None if status.update_id else self.kills.get(status.task_id)
            self.note_status(status)
            if self.gangs.of_task:
                self.gangs.note(ctx, status)

            self._vain_kill = None if status.task_id in self.kills else answered_kill
            is_handled = self.link.call(ctx, "on_update", status)
            self._vain_kill = None
            if not is_handled or self.link.author.manual_acknowledge:
                return False
        return bool(status.update_id) and not self.deliveries.is_acknowledged(status.update_id)

    def _is_stale(self, status: Status) -> bool:
        """Whether the update is stale: a repeated reconciliation reply about a task that has since ended, or an update
        from before an end that reconciliation has already reported."""
        if status.update_id:
            return status.state not in TERMINAL and self.over.get(status.task_id) == status.container_id
        return (
            (status.reason is Reason.RECONCILIATION or status.is_reconciled_end)
            and status.task_id not in self.tasks
            and status.task_id not in self.kills
            and status.task_id not in self.reconciling
            and status.state in _ANSWERS_AFTER_END
        )

    def note_status(self, status: Status) -> None:
        self.reconciling.pop(status.task_id, None)
        launched_us = self.silent.pop(status.task_id, None)
        if launched_us is not None and launched_us + LATE_US <= self.link.ctx.now_us:
            self._late_us = self.link.ctx.now_us

        if status.state in TERMINAL or status.state is TaskState.UNKNOWN:
            self.tasks.pop(status.task_id, None)
            if self.kills.pop(status.task_id, None) is not None:
                self.kill_times.settle(status.task_id)
            if not status.update_id and status.container_id:
                if len(self.over) >= MAX_OVER:
                    del self.over[next(iter(self.over))]
                self.over[status.task_id] = status.container_id
        elif status.task_id in self.tasks or len(self.tasks) < MAX_TASKS:
            self.tasks[status.task_id] = KnownTask(status.agent_id, status.state)

    def forget_all(self) -> dict[TaskId, KnownTask]:
        """Forget the tasks of a framework that was removed, and return them."""
        tasks = dict(self.tasks)
        for table in (self.tasks, self.kills, self.kill_times, self.silent, self.over, self.reconciling):
            table.clear()
        self.gangs.forget_all()
        return tasks

    def reconcile_all(self, ctx: Context) -> None:
        """Start reconciling all non-terminal tasks, and schedule the next run."""
        self.will_reconcile_all = False
        self.reconciling = {name: agent for name, agent in self.reconciling.items() if name not in self.tasks}
        self.reconciling |= {task_id: known.agent_id for task_id, known in self.tasks.items()}
        self._pauses_us.reset()
        self.send_reconciliation(ctx)
        interval_us = HEARTBEATS_PER_RECONCILIATION * self.link.heartbeat_us
        ctx.set_timer("reconcile-all", SECOND_US if ctx.sometimes("framework-reconciles-soon") else interval_us)

    def check_launch(self, operations: Sequence[Launch]) -> list[TaskId]:
        """Return the tasks of the operations. Raises LocalError if they cannot be tracked."""
        if problem := next(
            filter(None, (array_error(operation) for operation in operations if operation.queued_indexes)), None
        ):
            raise LocalError(f"accept: {problem}")
        tasks = [task_id for operation in operations for task_id in arrays.task_ids(operation)]
        wanted = set(tasks)
        if len(wanted) < len(tasks):
            raise LocalError("accept: two of the tasks have the same id; every task needs its own")
        taken = next((task_id for task_id in tasks if task_id in self.tasks), None)
        if taken is not None:
            raise LocalError(f"accept: a task {taken!r} has not ended yet; give the new task another id")
        if len(self.tasks) + len(wanted) > MAX_TASKS:
            raise LocalError(f"accept: more than {MAX_TASKS} tasks that have not ended")
        return tasks

    def remember_launch(self, agent: AgentId, operations: Sequence[Launch]) -> None:
        tasks = self.check_launch(operations)
        changes = (
            OperationId(operation.preceded_by.operation_id)
            for operation in operations
            if operation.preceded_by is not None
        )
        self.requests.expect(*(operation.operation_id for operation in operations), *changes)
        self.tasks.update(dict.fromkeys(tasks, KnownTask(agent, TaskState.STAGING)))
        self.silent.update(dict.fromkeys(tasks, self.link.ctx.now_us))
        for task_id in tasks if self.over else ():
            self.over.pop(task_id, None)
