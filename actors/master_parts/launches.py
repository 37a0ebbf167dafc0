"""Launches: validates the tasks of accepted offers and sends them to the agents.

An accept with many tasks is too much work for one turn, so it is processed in portions. After each portion the
remaining resources become an internal offer, which the rest of the accept uses in a later turn. So any event that ends
an offer (a lost agent, a disconnected framework) also cancels the remaining launches, by the same rules.
Source: Mesos src/master/master.cpp `accept`, `_accept`.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Sequence

import msgspec
from msgspec.structs import replace

from ...protocol.access import command_of
from ...protocol.arrays import indexes_in, instance, queued_ids
from ...protocol.ids import AgentId, ExecutorId, Role, id_error
from ...protocol.messages.access import SecretValue
from ...protocol.messages.agents import RunTasks
from ...protocol.messages.bounds import MAX_GANG_TASKS
from ...protocol.messages.history import LaunchOrigin
from ...protocol.messages.jobs import claimed_properties
from ...protocol.messages.scheduler import Accept, OperationResult, Update
from ...protocol.messages.values import ExecutorInfo, Launch, Status, Task
from ...protocol.resources import ranges
from ...protocol.resources.bundle import Remainder, Resources, total
from ...protocol.resources.operations import ResourceOperation
from ...protocol.senders import Sender
from ...protocol.task_state import Reason, Source, TaskState
from ...protocol.validation import rules as validation
from ...protocol.validation.task_group import MAX_GROUP_TASKS, MIXED, TOO_LARGE, group_error
from ...protocol.validation.task_queue import DROP_REASON, array_error, queue_error, whole_queues
from ..access.job_keys import JobKeys
from ..actor import Context, Send, handles
from ..allocator.interface import Allocation
from ..tables.entries import AgentEntry, ExecutorEntry, FrameworkEntry, TaskEntry
from ..tables.offer_table import offers_error
from ..tables.term_tables import TermPart, TermTables
from .offers import Offers
from .reconciliation import known
from .resource_operations import ResourceOperations, shared_volumes_error
from .sessions import PartialLaunch, Sessions

TASKS_PER_TURN = 250
"""Tasks of one accept that are validated and launched in one turn."""
FEW_TASKS = 4
"""The resources of a launch with more tasks are subtracted together."""
OPERATION_COST = 50
"""The work of one resource operation, in tasks. It grows with the agent's reservations."""

_NOTHING = Resources()
_RESCINDED = {
    "agent-lost": (Reason.AGENT_REMOVED, "Agent removed"),
    "agent-not-ready": (Reason.CONTAINER_LAUNCH_FAILED, "Agent launches nothing now; see `mesos-actor agents`"),
    "disconnected": (Reason.AGENT_DISCONNECTED, "Agent disconnected"),
}


class _Grant(msgspec.Struct, eq=False):
    """The offers that an accept uses, no longer outstanding: their agent, their role, and what is left of them."""

    agent: AgentEntry
    role: Role
    offered: Resources
    rest: Resources
    origin: LaunchOrigin | None = None
    array: Launch | None = None
    """The present launch, if it has `queued_indexes`."""
    queued_indexes: ranges.Ranges = ()
    """Those of them that were sent to the agent."""


class _Rejection(msgspec.Struct, eq=False):
    """Why an accept launches nothing, and the agent it was about, as far as that is known."""

    agent_id: AgentId
    reason: Reason
    text: str
    state: TaskState = TaskState.DROPPED


class Launches(TermPart):
    """Validates accepts and launches or refuses their tasks. Large accepts are processed in portions."""

    def __init__(
        self, tables: TermTables, sessions: Sessions, offers: Offers, operations: ResourceOperations, job_keys: JobKeys
    ) -> None:
        super().__init__(tables)
        self.sessions = sessions
        self.offers = offers
        self.operations = operations
        self.job_keys = job_keys
        self.limits = offers.limits

    @handles(Accept, sender=Sender.FRAMEWORK)
    def on_accept(self, ctx: Context, framework: FrameworkEntry, message: Accept) -> None:
        room = 1 if ctx.sometimes("launches-one-a-turn") else TASKS_PER_TURN
        team_of = self.cluster.access.team_of
        if problem := next(
            filter(None, (array_error(operation) for operation in message.operations if operation.queued_indexes)), None
        ):
            self.offers.release(ctx, framework, message.offer_ids)
            self.replies.refuse(ctx, framework.address, message, "invalid", problem)
            return
        if (
            sum(map(_cost, message.operations)) > room
            and self.sessions.catching_up != framework.framework_id
            and not self.sessions.postponed.has_room(framework.framework_id, team_of(framework.info.principal))
        ):
            self.offers.release(ctx, framework, message.offer_ids)
            text = f"Too many accepts of more than {room} tasks are under way: send this one again later"
            self.replies.refuse(ctx, framework.address, message, "full", text)
            return
        problem = offers_error(message.offer_ids, framework.framework_id, self.outstanding)
        if problem is None:
            self.launch_on_offers(ctx, framework, message, room)
            return
        rejection = self._rejection(framework, message, problem)
        self.offers.release(ctx, framework, message.offer_ids)
        later = self._apply_operations(ctx, framework, message.operations, room, rejection)
        if later:
            self.sessions.postpone_rest(ctx, framework, replace(message, operations=later))

    def launch_on_offers(self, ctx: Context, framework: FrameworkEntry, message: Accept, room: int) -> None:
        """Launch tasks on validated offers, and return the unused resources."""
        grant = self._take_offers(ctx, framework, message)
        agent_id = grant.agent.agent_id
        role = grant.role
        later = self._apply_operations(ctx, framework, message.operations, room, grant)
        offered = grant.offered
        rest = grant.rest
        refuse_us = validation.refuse_us(message.filters)
        if rest is offered or not self.backoff.is_clear(framework.framework_id):
            self.offers.answered(ctx, framework, rest is not offered, refuse_us)
        if rest is not offered and (used := offered - rest):
            self.cluster.hold(grant.agent, framework.framework_id, role, used)
            self.allocator.accepted(framework.framework_id, agent_id, role, used)
        if later:
            allocation = Allocation(framework.framework_id, agent_id, role, rest)
            offer = self.outstanding.issue(allocation, grant.agent.info, (), ctx.now_us, is_accepted=True)
            self.timers.arm(ctx, "offers", self.outstanding.timeout_us)
            self.sessions.postpone_rest(ctx, framework, replace(message, offer_ids=(offer.offer_id,), operations=later))
        elif rest:
            until_us = ctx.now_us + refuse_us if refuse_us else 0
            self.allocator.recover(framework.framework_id, agent_id, role, rest, until_us)
            self.offers.schedule_allocation(ctx)

    def dry_run_error(self, ctx: Context, framework: FrameworkEntry, message: Accept) -> str:
        """The first error that launching on these validated offers would meet; empty if none. Changes nothing."""
        offers = [found.offer for found in map(self.outstanding.get, message.offer_ids) if found is not None]
        offered = total(offer.resources for offer in offers)
        grant = _Grant(self.cluster.agents[offers[0].agent_id], offers[0].role, offered, offered)
        executors = self._executors(framework, grant.agent)
        for launch in message.operations:
            if any(task.queued for task in launch.tasks):
                return "the tasks of a gang start together; unset 'queued'"
            problem = self._group_error(framework, grant, launch) if launch.tasks and launch.tasks[0].group else None
            if text := self._launch(ctx, framework, grant, launch.tasks, problem, executors)[1]:
                return text
        return ""

    def refuse(
        self, ctx: Context, framework: FrameworkEntry, message: Accept, state: TaskState, reason: Reason, text: str
    ) -> None:
        """Report every task of the accept in the terminal `state`, and release its offers."""
        rejection = _Rejection(self._rejection(framework, message, text).agent_id, reason, text, state)
        if self.offers.release(ctx, framework, message.offer_ids):
            self.offers.answered(ctx, framework, used=False, refuse_us=0)
        self._apply_operations(ctx, framework, message.operations, MAX_GANG_TASKS, rejection)

    def _take_offers(self, ctx: Context, framework: FrameworkEntry, message: Accept) -> _Grant:
        """Remove the accepted offers. Returns their sum."""
        taken = [taken for taken in map(self.outstanding.take, message.offer_ids) if taken is not None]
        offers = [outstanding.offer for outstanding in taken]
        first = offers[0]
        resources = first.resources if len(offers) == 1 else total(offer.resources for offer in offers)
        grant = _Grant(self.cluster.agents[first.agent_id], first.role, resources, resources)
        if self.term.keeps_history:
            offered_us = taken[0].expires_us - self.outstanding.timeout_us
            grant.origin = _launch_origin(ctx, framework, first.offer_id, offered_us)
        return grant

    def _rejection(self, framework: FrameworkEntry, message: Accept, problem: str) -> _Rejection:
        """The error to report for each task of an accept whose offers are invalid."""
        rejection = _Rejection(AgentId(""), Reason.INVALID_OFFERS, f"Task launched with invalid offers: {problem}")
        for offer_id in message.offer_ids:
            rejection.reason, rejection.text = _RESCINDED.get(
                self.outstanding.void_reason(offer_id), (rejection.reason, rejection.text)
            )
            outstanding = self.outstanding.get(offer_id)
            if outstanding is not None and outstanding.framework_id == framework.framework_id:
                rejection.agent_id = outstanding.offer.agent_id
        return rejection

    def _apply_operations(
        self,
        ctx: Context,
        framework: FrameworkEntry,
        operations: Sequence[Launch],
        room: int,
        place: _Grant | _Rejection,
    ) -> tuple[Launch, ...]:
        """Launch or refuse the first `room` tasks, and reply to every completed operation. Returns the operations left
        for a later turn."""
        for at, launch in enumerate(operations):
            if launch.preceded_by is not None:
                if not room:
                    return tuple(operations[at:])
                self._apply_resource_operation(ctx, framework, place, launch.preceded_by)
                room = max(0, room - OPERATION_COST)
            tasks = launch.tasks
            if launch.queued_indexes and not room:
                return (replace(launch, preceded_by=None), *operations[at + 1 :])
            is_whole = launch.queued_indexes or (room and tasks and tasks[0].group and len(tasks) <= MAX_GROUP_TASKS)
            if len(tasks) > room and not is_whole:
                tasks = tasks[: whole_queues(tasks, room)]
            room = max(0, room - len(tasks) - ranges.size(launch.queued_indexes))
            refused, text = self._launch_or_drop(ctx, framework, place, launch, tasks)
            if len(tasks) < len(launch.tasks):
                return (PartialLaunch.of(launch, len(tasks), refused, text), *operations[at + 1 :])
            if launch.operation_id:
                begun = PartialLaunch.of(launch, len(tasks), refused, text)
                text = begun.text if isinstance(place, _Grant) else text
                result = OperationResult(launch.operation_id, not text, "invalid" if text else "", text)
                ctx.send(framework.address, result)
        return ()

    def _launch_or_drop(
        self, ctx: Context, framework: FrameworkEntry, place: _Grant | _Rejection, launch: Launch, tasks: Sequence[Task]
    ) -> tuple[int, str]:
        """Carry out the launch's `tasks` and its `queued_indexes`. Returns the number refused, and the first error."""
        if isinstance(place, _Rejection):
            self._drop_array(ctx, framework, place, launch, launch.queued_indexes)
            return self._drop(ctx, framework, place, tasks)
        problem = self._group_error(framework, place, launch) if tasks and tasks[0].group else None
        is_limited = framework.usage is not None or self.cluster.access.enforced
        place.array = launch if launch.queued_indexes else None
        place.queued_indexes = ()
        result = (self._launch_within_limit if is_limited else self._launch)(ctx, framework, place, tasks, problem)
        if left := ranges.subtract(launch.queued_indexes, place.queued_indexes):
            text = "The task was not queued: another of its launch was refused, or its id or its owner's share is taken"
            self._drop_array(ctx, framework, _Rejection(place.agent.agent_id, DROP_REASON, text), launch, left)
        return result

    def _drop_array(
        self, ctx: Context, framework: FrameworkEntry, rejection: _Rejection, launch: Launch, indexes: ranges.Ranges
    ) -> None:
        bare = [replace(task, command=None) for task in launch.tasks[-1:]]
        self._drop(ctx, framework, rejection, [instance(bare[0], index) for index in indexes_in(indexes)])

    def _queue_array(self, framework: FrameworkEntry, grant: _Grant, launch: Launch) -> ranges.Ranges:
        """Enter as many of the launch's queued tasks as the limits allow, behind its others. Returns their indexes."""
        task_ids = queued_ids(launch)
        if id_error(task_ids[-1]) or any(
            task_id in framework.tasks or task_id in framework.unreachable for task_id in task_ids
        ):
            return ()
        room = min(len(task_ids), self.settings.max_tasks_per_framework - len(framework.tasks))
        if framework.usage is not None or self.cluster.access.enforced:
            room = min(room, self.limits.task_room(framework.info.principal))
        template = framework.tasks[launch.tasks[-1].task_id]
        queue = deque[TaskEntry]()
        for task_id in task_ids[:room]:
            queue.append(template.copy(self.cluster.next_number(), task_id))
            self.cluster.add_task(framework, grant.agent, queue[-1])
        for task in launch.tasks:
            framework.tasks[task.task_id].queue = queue
        return ranges.lowest(launch.queued_indexes, room) or ()

    def _apply_resource_operation(
        self, ctx: Context, framework: FrameworkEntry, place: _Grant | _Rejection, operation: ResourceOperation
    ) -> None:
        """Apply a resource operation to what is left of the offers."""
        if isinstance(place, _Rejection):
            self.operations.refuse(
                ctx, framework, operation, place.text.replace("Task launched", "Operation attempted")
            )
        elif done := self.operations.on_offer(ctx, framework, place.agent, place.role, place.rest, operation):
            consumed, result = done
            place.offered = place.offered - consumed + result
            place.rest = place.rest - consumed + result

    def _group_error(self, framework: FrameworkEntry, grant: _Grant, launch: Launch) -> str | None:
        if isinstance(launch, PartialLaunch) and launch.text:
            return TOO_LARGE  # only such a group is split, and its first portion was refused
        if len(framework.tasks) + len(launch.tasks) > self.settings.max_tasks_per_framework:
            return f"Framework has {len(framework.tasks)} tasks, and the group would exceed the most it may have"
        for task in launch.tasks:
            if task.mounts and (problem := shared_volumes_error(task, grant.agent, grant.role)):
                return problem
        return group_error(launch.tasks, framework.tasks, framework.unreachable, grant.rest)

    def _launch_within_limit(
        self, ctx: Context, framework: FrameworkEntry, grant: _Grant, tasks: Sequence[Task], group_problem: str | None
    ) -> tuple[int, str]:
        """Like `_launch`, but drop the tasks beyond their owner's limits, and those that would start a preempted
        executor again. A group is dropped whole."""
        mine = grant.agent.executors.get(framework.framework_id, {})
        ending = {name for name, entry in mine.items() if entry.preempted_until_us > ctx.now_us}
        if ending and (late := [task for task in tasks if task.executor_id in ending]):
            rejection = _Rejection(
                grant.agent.agent_id, Reason.EXECUTOR_TERMINATED, "The task's executor is being preempted"
            )
            rest = [task for task in tasks if task.executor_id not in ending]
            if rest and rest[0].group:  # without the late tasks it would pass for a group that was validated
                group_problem = group_problem or MIXED
            refused = self._launch_within_limit(ctx, framework, grant, rest, group_problem)[0] if rest else 0
            return refused + self._drop(ctx, framework, rejection, late)[0], rejection.text
        room = self.limits.task_room(framework.info.principal)
        room = 0 if room < len(tasks) and tasks[0].group else room
        refused, text = self._launch(ctx, framework, grant, tasks[:room], group_problem)
        if room >= len(tasks):
            return refused, text
        problem = f"The task would exceed {self.limits.task_limit_text(framework.info.principal)}"
        self._drop(ctx, framework, _Rejection(grant.agent.agent_id, Reason.TASK_UNAUTHORIZED, problem), tasks[room:])
        return refused + len(tasks) - room, text or problem

    def _executors(self, framework: FrameworkEntry, agent: AgentEntry) -> dict[ExecutorId, ExecutorInfo]:
        return {key: entry.info for key, entry in agent.executors.get(framework.framework_id, {}).items()}

    def _launch(
        self,
        ctx: Context,
        framework: FrameworkEntry,
        grant: _Grant,
        tasks: Sequence[Task],
        group_problem: str | None,
        rehearsed: dict[ExecutorId, ExecutorInfo] | None = None,
    ) -> tuple[int, str]:
        """Launch the valid tasks on the remaining resources. Returns the number refused, and the first error.

        With `rehearsed`, the executors that there would be, it changes only those and the grant.
        """
        agent = grant.agent
        rest = grant.rest
        executors = self._executors(framework, agent) if rehearsed is None else rehearsed
        started: list[Task] = []
        secrets: dict[str, SecretValue] = {}
        run: Remainder | None = None  # stands for `rest` while the tasks are as large as the first
        first: tuple[Task, TaskEntry] | None = None  # the task behind which the next one can be queued
        first_problem = ""
        is_enforced = self.cluster.access.enforced
        denial = None
        is_judged = False  # a group is judged once, whole
        for task in tasks:
            valid = started[-1] if started else None
            first = first if task.queued else None
            if task.queued and first is None:  # the task before it was refused, or there is none
                task = replace(task, queued=False)
            problem = group_problem or self._task_error(framework, grant, task, tasks[0].group, valid)
            if problem is None and is_enforced and not is_judged:
                denial = self._authorization_error(framework, grant, tasks if task.group else [task])
                is_judged = bool(task.group)
            denied = problem is None and denial
            command = task.command if task.executor is None else task.executor.command  # inline: this loop is hot
            if problem is None and not denied and (task.group or (command is not None and command.needed_secrets)):
                problem = self._secrets_error(framework, grant, tasks if task.group else [task], secrets)
            if problem is not None or denied:
                problem = denied or problem
            elif first is not None:
                problem = queue_error(task, first[0], len(first[1].queue))
            elif not (run and task.executor is None and run.take(task.resources)):
                rest, problem = validation.fits(task, executors, run.left() if run else rest)
                run = Remainder(rest, task.resources) if valid is None and len(tasks) > FEW_TASKS else None
            if problem is None:
                started.append(task)
                if rehearsed is None:
                    entry = self._add_task(ctx, framework, grant, task, first and first[1])
                    first = first or (task, entry)
                if task.executor is not None:
                    executors[task.executor.executor_id] = task.executor
                continue
            if rehearsed is not None:
                return 1, f"task '{task.task_id}': {problem}"
            first_problem = first_problem or problem
            reason = Reason.TASK_GROUP_INVALID if group_problem else Reason.TASK_INVALID
            reason = Reason.TASK_UNAUTHORIZED if denied else reason
            self._refuse_task(ctx, framework, _Rejection(agent.agent_id, reason, problem, TaskState.ERROR), task)
        if started and rehearsed is None:
            self._send_tasks(ctx, framework, grant, tuple(started), tuple(secrets.values()))
        grant.rest = run.left() if run else rest
        return len(tasks) - len(started), first_problem

    def _task_error(
        self, framework: FrameworkEntry, grant: _Grant, task: Task, group: str, valid: Task | None
    ) -> str | None:
        """Why the task is invalid in a launch of `group` on this agent. `valid` has passed this check."""
        if problem := validation.task_error(task, framework.tasks, framework.unreachable, valid):
            return problem
        if task.group != group:
            return MIXED
        if len(framework.tasks) >= self.settings.max_tasks_per_framework:
            return f"Framework has {len(framework.tasks)} tasks, the most it may"
        if task.command is None or task.command.mounts:
            return shared_volumes_error(task, grant.agent, grant.role)
        return None

    def _send_tasks(
        self,
        ctx: Context,
        framework: FrameworkEntry,
        grant: _Grant,
        tasks: tuple[Task, ...],
        secrets: tuple[SecretValue, ...],
    ) -> None:
        """Send the tasks to their agent, after the access table and the keys if those are new to the agent."""
        agent = grant.agent
        term = self.term.number
        if any(command_of(task).credential for task in tasks):
            secrets += self.job_keys.issue(ctx, framework)
        agent.send_access(ctx, term, self.cluster.access)
        agent.send_keys(ctx, term, self.cluster.keys)
        if grant.array is not None and len(tasks) == len(grant.array.tasks):
            grant.queued_indexes = self._queue_array(framework, grant, grant.array)
        version = "" if agent.ledger is None else agent.ledger.version
        info = framework.info
        number = self.cluster.last_number
        order = RunTasks(term, framework.framework_id, info, grant.role, tasks, version, grant.origin, secrets, number)
        ctx.send(agent.address, replace(order, queued_indexes=grant.queued_indexes))

    def _authorization_error(self, framework: FrameworkEntry, grant: _Grant, tasks: Sequence[Task]) -> str | None:
        """Why the framework's owner may not launch `tasks`, which are one task or one group."""
        errors = (self.cluster.access.launch_error(framework.info, grant.role, task) for task in tasks)
        return next(filter(None, errors), None)

    def _secrets_error(
        self, framework: FrameworkEntry, grant: _Grant, tasks: Sequence[Task], found: dict[str, SecretValue]
    ) -> str | None:
        """Add the tasks' secrets to `found`. Returns why that is impossible, or None."""
        names = [name for task in tasks for name in command_of(task).needed_secrets]
        store = self.cluster.secrets
        return store.owner_error(framework.info.principal, grant.role, names) or store.resolve(grant.role, names, found)

    def _add_task(
        self, ctx: Context, framework: FrameworkEntry, grant: _Grant, task: Task, behind: TaskEntry | None
    ) -> TaskEntry:
        """Enter the task, which holds its resources unless it is queued `behind` another."""
        agent = grant.agent
        role = grant.role
        executor = task.executor
        entry = TaskEntry.of(self.cluster.next_number(), framework.framework_id, agent.agent_id, role, task, ctx.now_us)
        self.cluster.add_task(framework, agent, entry)
        if behind is None:
            entry.held = True
        else:
            entry.resources = _NOTHING
            behind.queue = behind.queue or deque()
            behind.queue.append(entry)
        if executor is not None:
            known_here = agent.executors.get(framework.framework_id, {})
            if executor.executor_id not in known_here:
                self.cluster.add_executor(agent, framework.framework_id, ExecutorEntry(executor, role, held=True))
        return entry

    def _drop(
        self, ctx: Context, framework: FrameworkEntry, rejection: _Rejection, tasks: Sequence[Task]
    ) -> tuple[int, str]:
        """Report each of the tasks as not launched."""
        for task in tasks:
            if (running := framework.tasks.get(task.task_id)) is not None:  # the first of two equal accepts launched it
                ctx.send(framework.address, Update(framework.framework_id, known(running, ctx.now_us)))
            else:
                self._refuse_task(ctx, framework, rejection, task)
        return len(tasks), rejection.text

    def _refuse_task(self, ctx: Context, framework: FrameworkEntry, rejection: _Rejection, task: Task) -> None:
        """Send the update for a refused launch, and record the refusal for `why` queries."""
        agent_id = rejection.agent_id
        reason = rejection.reason
        text = rejection.text
        state = rejection.state
        self.journal.add(ctx, "task-refused", text, agent_id, framework.framework_id, task.task_id)
        self.cluster.add_refusal(framework, (ctx.now_us, agent_id, task.task_id, text))
        status = Status(
            task.task_id, state, Source.MASTER, reason, text, agent_id, task.executor_id, timestamp_us=ctx.now_us
        )
        ctx.send(framework.address, Update(framework.framework_id, status))


def _cost(launch: Launch) -> int:
    """The work of an operation, in tasks."""
    return len(launch.tasks) + ranges.size(launch.queued_indexes) + (OPERATION_COST if launch.preceded_by else 0)


def _launch_origin(ctx: Context, framework: FrameworkEntry, offer_id: str, offered_us: int) -> LaunchOrigin:
    """Return the origin of the tasks that `framework` launches now on an offer. The offer's id becomes the cause of
    this handler's messages, and so of the log lines that they lead to. A handler has one cause, so all launches of a
    gang share that of the first."""
    if not any(type(effect) is Send and type(effect.message) is RunTasks for effect in ctx.effects):
        ctx.cause = offer_id
    submitted_us = 0
    if claimed_properties(framework.info.labels).runs_to_completion:
        submitted_us = framework.admitted_us
    return LaunchOrigin(ctx.now_us, offered_us, submitted_us, ctx.cause)
