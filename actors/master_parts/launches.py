"""The master's handling of launches: validates the tasks of accepted offers and sends them to the agents.

A launch has two steps. `validate` changes nothing and returns a `LaunchPlan`; `commit` enters the plan's tasks and
sends them. So a gang can validate all its launches before it commits the first.

An accept with many tasks is too much work for one turn, so it is processed in chunks. After each chunk the
remaining resources become an internal offer, which the rest of the accept uses in a later turn. So any event that ends
an offer (a lost agent, a disconnected framework) also cancels the remaining launches, by the same rules.
Source: Mesos src/master/master.cpp `accept`, `_accept`.
"""

from collections import deque
from collections.abc import Sequence

import msgspec
from msgspec.structs import replace

from mesos_actor.actors.actor import Context, Send, handles
from mesos_actor.actors.master_parts.access.job_keys import JobKeys
from mesos_actor.actors.master_parts.offers import Offers
from mesos_actor.actors.master_parts.reconciliation import known
from mesos_actor.actors.master_parts.resource_operations import ResourceOperations, shared_volumes_error
from mesos_actor.actors.master_parts.scheduling import Allocation, Assigned, sum_assigned
from mesos_actor.actors.master_parts.sessions import PartialLaunch, Sessions
from mesos_actor.actors.master_parts.state.entries import AgentEntry, ExecutorEntry, FrameworkEntry, Refusal, TaskEntry
from mesos_actor.actors.master_parts.state.offer_table import offers_error
from mesos_actor.actors.master_parts.state.term_tables import TermPart, TermTables
from mesos_actor.actors.master_parts.state.time_limits import HostLimits
from mesos_actor.protocol import releases
from mesos_actor.protocol.access import command_of
from mesos_actor.protocol.arrays import indexes_in, instance, queued_ids
from mesos_actor.protocol.environment import is_offered_pmi
from mesos_actor.protocol.ids import AgentId, ExecutorId, Role, TaskId, id_error
from mesos_actor.protocol.messages.access import SecretValue
from mesos_actor.protocol.messages.agents import RunTasks
from mesos_actor.protocol.messages.bounds import MAX_GANG_TASKS
from mesos_actor.protocol.messages.health import ENGINE, FIREWALL
from mesos_actor.protocol.messages.history import LaunchOrigin
from mesos_actor.protocol.messages.jobs import claimed_properties
from mesos_actor.protocol.messages.scheduler import Accept, OperationResult, Update
from mesos_actor.protocol.messages.values import ExecutorInfo, Launch, Status, Task
from mesos_actor.protocol.resources import ranges
from mesos_actor.protocol.resources.bundle import Remainder, Resources, total
from mesos_actor.protocol.resources.operations import ResourceOperation
from mesos_actor.protocol.senders import Sender
from mesos_actor.protocol.task_state import TERMINAL, Notice, Reason, Source, TaskState
from mesos_actor.protocol.validation import rules as validation
from mesos_actor.protocol.validation.container import runs_in_engine
from mesos_actor.protocol.validation.network import BRIDGE
from mesos_actor.protocol.validation.task_group import MAX_GROUP_TASKS, MIXED, TOO_LARGE, group_error
from mesos_actor.protocol.validation.task_queue import DROP_REASON, array_error, queue_error, whole_queues

TASKS_PER_TURN = 250
"""The most tasks of one accept that are validated and launched in one turn."""
FEW_TASKS = 4
"""The most tasks of a launch whose resources are subtracted one by one. Those of a larger launch are subtracted
together.
"""
OFFER_AGE_MS = 2_000
"""The margin by which a task's time limit may exceed its host's remaining time, to allow for the age of the offer."""
OPERATION_COST = 50
"""The work of one resource operation, in tasks. It grows with the agent's reservations."""

_NOTHING = Resources()
_RESCINDED = {
    "agent-lost": (Reason.AGENT_REMOVED, "Agent removed"),
    "agent-not-ready": (Reason.CONTAINER_LAUNCH_FAILED, "Agent launches nothing now; see `mesos-actor hosts`"),
    "disconnected": (Reason.AGENT_DISCONNECTED, "Agent disconnected"),
}


class _Grant(msgspec.Struct, eq=False):
    """The offers that an accept uses, no longer outstanding: their agent, their role, and what is left of them."""

    agent: AgentEntry
    role: Role
    offered: Resources
    rest: Resources
    assigned: Assigned = ()
    origin: LaunchOrigin | None = None
    array: Launch | None = None
    """The present launch, if it has `queued_indexes`."""
    queued_indexes: ranges.Ranges = ()
    """The launch's `queued_indexes` that were sent to the agent."""


class _Rejection(msgspec.Struct, eq=False):
    """The reason why an accept launches nothing, and the agent it was about, as far as that is known."""

    agent_id: AgentId
    reason: Reason
    text: str
    state: TaskState = TaskState.DROPPED
    has_valid_offers: bool = False


class _Outcome(msgspec.Struct, gc=False):
    """The result of a launch: how many of its tasks were refused, and why the first of them was."""

    refused: int = 0
    problem: str = ""


class LaunchPlan:
    """The result of validating one launch: the tasks that start, those that are refused, and the offered resources that
    are left.
    """

    def __init__(self, offered: Resources, executors: dict[ExecutorId, ExecutorInfo], task_count: int) -> None:
        self.tasks: dict[TaskId, Task] = {}
        self.rejections: list[tuple[Task, _Rejection]] = []
        self.secrets: dict[str, SecretValue] = {}
        #: The framework's executors on the agent, with those that the plan starts.
        self.executors = executors
        self.last_task: Task | None = None
        self.time_limits: HostLimits | None = None
        #: The task behind which the next one can be queued, and how many are queued behind it.
        self.queue_head: Task | None = None
        self._queue_length = 0
        self._rest = offered
        #: Stands for `_rest` while the tasks are as large as the first, because counting is quicker than subtracting.
        self._remainder: Remainder | None = None
        self._has_many_tasks = task_count > FEW_TASKS

    def rest(self) -> Resources:
        """Return the resources that the plan leaves."""
        if self._remainder is None:
            return self._rest
        return self._remainder.left()

    def add(self, task: Task) -> str | None:
        """Add a valid task, behind `queue_head` or on its own resources. Returns why it does not fit, or None."""
        if self.queue_head is not None:
            problem = queue_error(task, self.queue_head, self._queue_length)
            if problem:
                return problem
            self._queue_length += 1
        else:
            is_counted = (
                self._remainder is not None and task.executor is None and self._remainder.try_subtract(task.resources)
            )
            if not is_counted:
                problem = self._subtract(task)
                if problem:
                    return problem
            self.queue_head = task
            self._queue_length = 0

        self.tasks[task.task_id] = task if self.time_limits is None else self.time_limits.apply(task)
        self.last_task = task
        if task.executor is not None:
            self.executors[task.executor.executor_id] = task.executor
        return None

    def _subtract(self, task: Task) -> str | None:
        self._rest, problem = validation.fits(task, self.executors, self.rest())
        self._remainder = None
        if self._has_many_tasks and not self.tasks:
            self._remainder = Remainder(self._rest, task.resources)
        return problem


class Launches(TermPart):
    """The leader's part that validates accepted offers, and launches or refuses their tasks. Large accepts are
    processed in chunks.
    """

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
        budget = 1 if ctx.sometimes("launches-one-a-turn") else TASKS_PER_TURN
        for launch in message.operations:
            if launch.queued_indexes:
                problem = array_error(launch)
                if problem:
                    self._refuse_message(ctx, framework, message, "invalid", problem)
                    return

        if sum(map(_cost, message.operations)) > budget and not self._may_postpone(framework):
            text = f"Too many accepts of more than {budget} tasks are under way: send this accept again later"
            self._refuse_message(ctx, framework, message, "full", text)
            return

        problem = offers_error(message.offer_ids, framework.framework_id, self.outstanding)
        if problem is None:
            self.launch_on_offers(ctx, framework, message, budget)
            return

        # Every task gets an update also if the offers are invalid, so that takes chunks too.
        rejection = self._rejection(framework, message, problem)
        self.offers.release(ctx, framework, message.offer_ids)
        postponed = self._apply_operations(ctx, framework, message.operations, budget, rejection)
        if postponed:
            self.sessions.postpone_rest(ctx, framework, replace(message, operations=postponed))

    def _may_postpone(self, framework: FrameworkEntry) -> bool:
        if self.sessions.catching_up == framework.framework_id:  # this accept is itself a postponed one
            return True
        team = self.cluster.access.team_of(framework.info.principal)
        return self.sessions.postponed.has_space(framework.framework_id, team)

    def _refuse_message(self, ctx: Context, framework: FrameworkEntry, message: Accept, reason: str, text: str) -> None:
        """Refuse the accept as a whole, without updates for its tasks."""
        self.offers.release(ctx, framework, message.offer_ids)
        self.replies.refuse(ctx, framework.address, message, reason, text)

    def launch_on_offers(self, ctx: Context, framework: FrameworkEntry, message: Accept, budget: int) -> None:
        """Launch tasks on validated offers, and return the unused resources."""
        grant = self._consume_offers(ctx, framework, message)
        agent_id = grant.agent.agent_id
        role = grant.role
        postponed = self._apply_operations(ctx, framework, message.operations, budget, grant)

        rest = grant.rest
        is_used = rest is not grant.offered
        refuse_us = validation.refuse_us(message.filters)
        if not is_used or not self.backoff.is_clear(framework.framework_id):
            self.offers.answered(ctx, framework, is_used, refuse_us)

        assigned = grant.assigned
        if is_used and (used := grant.offered - rest):
            self.cluster.hold(grant.agent, framework.framework_id, role, used)
            self.scheduling.accepted(framework.framework_id, agent_id, role, used, assigned)
            assigned = ()

        allocation = Allocation(framework.framework_id, agent_id, role, rest, assigned)
        if postponed:
            offer = self.outstanding.issue(allocation, grant.agent.info, (), ctx.now_us, is_accepted=True)
            self.timers.arm(ctx, "offers", self.outstanding.timeout_us)
            self.sessions.postpone_rest(
                ctx, framework, replace(message, offer_ids=(offer.offer_id,), operations=postponed)
            )
        elif rest:
            until_us = ctx.now_us + refuse_us if refuse_us else 0
            self.scheduling.recover(framework.framework_id, agent_id, role, rest, until_us, assigned=assigned)
            self.offers.schedule_allocation(ctx)
        if not is_used:
            self.scheduling.declined(allocation, with_filter=bool(refuse_us))

    def dry_run_error(self, framework: FrameworkEntry, message: Accept) -> str:
        """The first error that launching on these validated offers would meet; empty if none. Changes nothing."""
        offers = [entry.offer for entry in map(self.outstanding.get, message.offer_ids) if entry is not None]
        offered = total(offer.resources for offer in offers)
        grant = _Grant(self.cluster.agents[offers[0].agent_id], offers[0].role, offered, offered)
        executors = self._executors(framework, grant.agent)
        for launch in message.operations:
            if any(task.queued for task in launch.tasks):
                return "the tasks of a gang start together; unset 'queued'"

            group_problem = None
            if _is_group(launch.tasks):
                group_problem = self._group_error(framework, grant, launch)

            plan = self.validate(framework, grant, launch.tasks, group_problem, executors)
            if plan.rejections:
                task, rejection = plan.rejections[0]
                return f"task '{task.task_id}': {rejection.text}"

            grant.rest = plan.rest()
            executors = plan.executors
        return ""

    def refuse(
        self, ctx: Context, framework: FrameworkEntry, message: Accept, state: TaskState, reason: Reason, text: str
    ) -> None:
        """Report every task of the accept in the terminal `state`, and release its offers."""
        rejection = _Rejection(self._rejection(framework, message, text).agent_id, reason, text, state)
        if self.offers.release(ctx, framework, message.offer_ids):
            self.offers.answered(ctx, framework, used=False, refuse_us=0)
        self._apply_operations(ctx, framework, message.operations, MAX_GANG_TASKS, rejection)

    def _consume_offers(self, ctx: Context, framework: FrameworkEntry, message: Accept) -> _Grant:
        """Remove the accepted offers. Returns their sum."""
        taken = [entry for entry in map(self.outstanding.pop, message.offer_ids) if entry is not None]
        offers = [outstanding.offer for outstanding in taken]
        first = offers[0]
        resources = first.resources if len(offers) == 1 else total(offer.resources for offer in offers)
        grant = _Grant(self.cluster.agents[first.agent_id], first.role, resources, resources, sum_assigned(offers))
        if self.process.keeps_history:
            offered_us = taken[0].expires_us - self.outstanding.timeout_us
            grant.origin = _launch_origin(ctx, framework, first.offer_id, offered_us)
        return grant

    def _rejection(self, framework: FrameworkEntry, message: Accept, problem: str) -> _Rejection:
        """The error to report for each task of an accept whose offers are invalid."""
        rejection = _Rejection(AgentId(""), Reason.INVALID_OFFERS, f"Task launched with invalid offers: {problem}")
        for offer_id in message.offer_ids:
            void_reason = self.outstanding.void_reason(offer_id)
            if void_reason in _RESCINDED:
                rejection.reason, rejection.text = _RESCINDED[void_reason]

            outstanding = self.outstanding.get(offer_id)
            # The id may be that of another framework's offer, about which this one must learn nothing.
            if outstanding is not None and outstanding.framework_id == framework.framework_id:
                rejection.agent_id = outstanding.offer.agent_id
        return rejection

    def _apply_operations(
        self,
        ctx: Context,
        framework: FrameworkEntry,
        operations: Sequence[Launch],
        budget: int,
        target: _Grant | _Rejection,
    ) -> tuple[Launch, ...]:
        """Launch or refuse the first `budget` tasks, and reply to every completed operation. Returns the operations
        left for a later turn."""
        for position, launch in enumerate(operations):
            if launch.preceded_by is not None:
                if not budget:
                    return tuple(operations[position:])
                self._apply_resource_operation(ctx, framework, target, launch.preceded_by)
                budget = max(0, budget - OPERATION_COST)
            if launch.queued_indexes and not budget:
                return (replace(launch, preceded_by=None), *operations[position + 1 :])

            tasks = _next_chunk(launch, budget)
            budget = max(0, budget - len(tasks) - ranges.size(launch.queued_indexes))
            outcome = self._launch_or_drop(ctx, framework, target, launch, tasks)
            if len(tasks) < len(launch.tasks):
                rest = PartialLaunch.of(launch, len(tasks), outcome.refused, outcome.problem)
                return (rest, *operations[position + 1 :])

            if launch.operation_id:
                ctx.send(framework.address, _operation_result(launch, target, outcome))
        return ()

    def _launch_or_drop(
        self,
        ctx: Context,
        framework: FrameworkEntry,
        target: _Grant | _Rejection,
        launch: Launch,
        tasks: Sequence[Task],
    ) -> _Outcome:
        """Carry out the launch's `tasks` and its `queued_indexes`."""
        if isinstance(target, _Rejection):
            self._drop_array(ctx, framework, target, launch, launch.queued_indexes)
            return self._drop(ctx, framework, target, tasks)

        self._record_obstacles(framework, target.agent.image_types, tasks)
        if obstacle := self.cluster.find_obstacle(framework.framework_id, target.agent.agent_id):
            # No demand names a container, so the job's first launch shows it. The job is not offered such a host again.
            text = f"The task was not started, because {obstacle}; see `mesos-actor status`"
            rejection = _Rejection(target.agent.agent_id, Reason.CONTAINER_LAUNCH_FAILED, text)
            return self._launch_or_drop(ctx, framework, rejection, launch, tasks)

        group_problem = None
        if _is_group(tasks):
            group_problem = self._group_error(framework, target, launch)

        target.array = launch if launch.queued_indexes else None
        target.queued_indexes = ()
        outcome = self._launch_unless_preempted(ctx, framework, target, tasks, group_problem)

        unqueued = ranges.subtract(launch.queued_indexes, target.queued_indexes)
        if unqueued:
            text = (
                "The task was not queued: another task of its launch was refused, or its id or its owner's share is "
                "taken"
            )
            self._drop_array(ctx, framework, _Rejection(target.agent.agent_id, DROP_REASON, text), launch, unqueued)
        return outcome

    def _record_obstacles(self, framework: FrameworkEntry, image_types: tuple[str, ...], tasks: Sequence[Task]) -> None:
        """Record which conditions would keep these tasks from working on an agent with `image_types`."""
        owner = framework.info.principal
        is_kept_off_host = any(
            self.cluster.access.is_kept_off_host_network(owner, role) for role in framework.info.roles
        )
        for task in tasks:
            command = task.command if task.executor is None else task.executor.command
            container = None if command is None else command.container
            network = "host" if container is None else container.network
            if runs_in_engine(container, image_types):  # the engine opens the firewall for its own bridge
                framework.obstacles.setdefault(ENGINE, set()).add(image_types)
            elif network == BRIDGE or (network == "host" and is_kept_off_host):
                framework.obstacles.setdefault(FIREWALL, set()).add(image_types)

    def _drop_array(
        self, ctx: Context, framework: FrameworkEntry, rejection: _Rejection, launch: Launch, indexes: ranges.Ranges
    ) -> None:
        if indexes:
            template = replace(launch.tasks[-1], command=None)  # an update needs no copy of the command
            self._drop(ctx, framework, rejection, [instance(template, index) for index in indexes_in(indexes)])

    def _queue_array(self, framework: FrameworkEntry, grant: _Grant, launch: Launch) -> ranges.Ranges:
        """Enter as many of the launch's queued tasks as the limits allow, behind its others. Returns their indexes."""
        task_ids = queued_ids(launch)
        if id_error(task_ids[-1]):  # the last id is the longest
            return ()
        if any(task_id in framework.tasks or task_id in framework.unreachable for task_id in task_ids):
            return ()

        allowed_count = min(len(task_ids), self.settings.max_tasks_per_framework - len(framework.tasks))
        allowed_count = min(allowed_count, self.limits.tasks_left(framework.info.principal))
        template = framework.tasks[launch.tasks[-1].task_id]
        queue = deque[TaskEntry]()
        for task_id in task_ids[:allowed_count]:
            queue.append(template.copy(self.cluster.next_number(), task_id))
            self.cluster.add_task(framework, grant.agent, queue[-1])

        for task in launch.tasks:
            framework.tasks[task.task_id].queue = queue
        return ranges.lowest(launch.queued_indexes, allowed_count) or ()

    def _apply_resource_operation(
        self, ctx: Context, framework: FrameworkEntry, target: _Grant | _Rejection, operation: ResourceOperation
    ) -> None:
        """Apply a resource operation to what is left of the offers."""
        if isinstance(target, _Rejection):
            text = target.text.replace("Task launched", "Operation attempted")
            cause = "offers" if target.reason is Reason.INVALID_OFFERS else ""
            self.operations.refuse(ctx, framework, operation, text, cause)
            return

        conversion = self.operations.on_offer(ctx, framework, target.agent, target.role, target.rest, operation)
        if conversion:
            consumed, result = conversion
            target.offered = target.offered - consumed + result
            target.rest = target.rest - consumed + result

    def _group_error(self, framework: FrameworkEntry, grant: _Grant, launch: Launch) -> str | None:
        if isinstance(launch, PartialLaunch) and launch.text:
            return TOO_LARGE  # only such a group is split, and its first chunk was refused
        if len(framework.tasks) + len(launch.tasks) > self.settings.max_tasks_per_framework:
            return f"The job has {len(framework.tasks)} tasks, and the group would exceed the most it may have"

        for task in launch.tasks:
            if task.mounts:
                problem = shared_volumes_error(task, grant.agent, grant.role)
                if problem:
                    return problem

        time_limits = self.cluster.time_limits.on_host(framework, grant.role, grant.agent)
        if time_limits is not None and (problem := time_limits.error(launch.tasks)):
            return problem
        return group_error(launch.tasks, framework.tasks, framework.unreachable, grant.rest)

    def _launch_unless_preempted(
        self, ctx: Context, framework: FrameworkEntry, grant: _Grant, tasks: Sequence[Task], group_problem: str | None
    ) -> _Outcome:
        """Like `_launch_within_limit`, but drop the tasks that would start a preempted executor again."""
        executors = grant.agent.executors.get(framework.framework_id, {})
        preempted = {executor_id for executor_id, entry in executors.items() if entry.preempted_until_us > ctx.now_us}
        if not preempted or preempted.isdisjoint(task.executor_id for task in tasks):
            return self._launch_within_limit(ctx, framework, grant, tasks, group_problem)

        dropped = [task for task in tasks if task.executor_id in preempted]
        others = [task for task in tasks if task.executor_id not in preempted]
        if _is_group(others):  # without the dropped tasks it would pass for a group that was validated
            group_problem = group_problem or MIXED

        refused = len(dropped)
        if others:
            refused += self._launch_within_limit(ctx, framework, grant, others, group_problem).refused

        text = "The task's executor is being preempted"
        self._drop(ctx, framework, _Rejection(grant.agent.agent_id, Reason.EXECUTOR_TERMINATED, text), dropped)
        return _Outcome(refused, text)

    def _launch_within_limit(
        self, ctx: Context, framework: FrameworkEntry, grant: _Grant, tasks: Sequence[Task], group_problem: str | None
    ) -> _Outcome:
        """Like `_launch`, but drop the tasks beyond their owner's limits. A group is dropped whole, and so is a launch
        that would outlast its host, or pass its cordon."""
        if grant.agent.cordon is not None and not grant.agent.ready and not _borrow_volumes(tasks):
            refusal = f"{grant.agent.info.hostname} is cordoned, and takes only tasks that mount one of its volumes"
            self._drop(
                ctx,
                framework,
                _Rejection(grant.agent.agent_id, Reason.INVALID_OFFERS, refusal, has_valid_offers=True),
                tasks,
            )
            return _Outcome(len(tasks), refusal)

        if grant.agent.info.ends_us and (text := _outlasting_error(grant.agent, tasks, ctx.now_us)):
            self._drop(
                ctx,
                framework,
                _Rejection(grant.agent.agent_id, Reason.INVALID_OFFERS, text, has_valid_offers=True),
                tasks,
            )
            return _Outcome(len(tasks), text)

        allowed_count = self.limits.tasks_left(framework.info.principal)
        if allowed_count >= len(tasks):
            return self._launch(ctx, framework, grant, tasks, group_problem)

        if _is_group(tasks):
            allowed_count = 0
        outcome = self._launch(ctx, framework, grant, tasks[:allowed_count], group_problem)

        text = f"The task would exceed {self.limits.task_limit_text(framework.info.principal)}"
        self._drop(
            ctx, framework, _Rejection(grant.agent.agent_id, Reason.TASK_UNAUTHORIZED, text), tasks[allowed_count:]
        )
        return _Outcome(outcome.refused + len(tasks) - allowed_count, outcome.problem or text)

    def _executors(self, framework: FrameworkEntry, agent: AgentEntry) -> dict[ExecutorId, ExecutorInfo]:
        return {key: entry.info for key, entry in agent.executors.get(framework.framework_id, {}).items()}

    def _launch(
        self, ctx: Context, framework: FrameworkEntry, grant: _Grant, tasks: Sequence[Task], group_problem: str | None
    ) -> _Outcome:
        """Launch the valid tasks on the remaining resources, and refuse the others."""
        plan = self.validate(framework, grant, tasks, group_problem, self._executors(framework, grant.agent))
        free_before = grant.rest
        self.commit(ctx, framework, grant, plan)
        if plan.tasks and not framework.demands:
            used = Allocation(framework.framework_id, grant.agent.agent_id, grant.role, free_before - grant.rest)
            self.scheduling.launched(used, list(plan.tasks.values()))

        if not plan.rejections:
            return _Outcome()
        _, first_rejection = plan.rejections[0]
        return _Outcome(len(plan.rejections), first_rejection.text)

    def validate(
        self,
        framework: FrameworkEntry,
        grant: _Grant,
        tasks: Sequence[Task],
        group_problem: str | None,
        executors: dict[ExecutorId, ExecutorInfo],
    ) -> LaunchPlan:
        """Decide which tasks can start on what is left of the grant, beside `executors`. Changes nothing."""
        plan = LaunchPlan(grant.rest, dict(executors), len(tasks))
        is_driver = framework.framework_id in self.scheduling.state.workers
        plan.time_limits = self.cluster.time_limits.on_host(framework, grant.role, grant.agent, is_driver)
        agent_id = grant.agent.agent_id
        if group_problem:
            rejection = _Rejection(agent_id, Reason.TASK_GROUP_INVALID, group_problem, TaskState.ERROR)
            plan.rejections = [(task, rejection) for task in tasks]
            return plan

        # A group is authorized once, as a whole.
        is_enforced = self.cluster.access.enforced
        group_denial = None
        if is_enforced and _is_group(tasks):
            group_denial = self._authorization_error(framework, grant, tasks)

        for task in tasks:
            if not task.queued:
                plan.queue_head = None
            elif plan.queue_head is None:  # the task before it was refused, or there is none
                task = replace(task, queued=False)

            reason = Reason.TASK_INVALID
            problem = self._task_error(framework, grant, plan, task, tasks[0].group)
            if not problem and is_enforced:
                problem = group_denial if task.group else self._authorization_error(framework, grant, [task])
                if problem:
                    reason = Reason.TASK_UNAUTHORIZED

            if not problem:
                problem = self._resolve_secrets(framework, grant, plan, task, tasks) or plan.add(task)
            if problem:
                plan.rejections.append((task, _Rejection(agent_id, reason, problem, TaskState.ERROR)))
        return plan

    def commit(self, ctx: Context, framework: FrameworkEntry, grant: _Grant, plan: LaunchPlan) -> None:
        """Enter the plan's tasks and send them to the agent, and tell the framework of the refused ones."""
        queue_head = None
        for task in plan.tasks.values():
            if task.queued:
                self._add_task(ctx, framework, grant, task, behind=queue_head)
            else:
                queue_head = self._add_task(ctx, framework, grant, task, behind=None)

        for task, rejection in plan.rejections:
            self._refuse_task(ctx, framework, rejection, task)

        if plan.tasks:
            self._send_tasks(ctx, framework, grant, tuple(plan.tasks.values()), tuple(plan.secrets.values()))
        grant.rest = plan.rest()

    def _task_error(
        self, framework: FrameworkEntry, grant: _Grant, plan: LaunchPlan, task: Task, group: str
    ) -> str | None:
        """Why the task is invalid as the next one of `plan`, in a launch of `group`."""
        # The plan's tasks are not among the framework's yet, but their ids are taken and they count.
        taken_ids = plan.tasks if task.task_id in plan.tasks else framework.tasks
        task_count = len(framework.tasks) + len(plan.tasks)

        problem = validation.task_error(task, taken_ids, framework.unreachable, plan.last_task)
        if problem:
            return problem
        if releases.ADDITIONS and (problem := self._addition_error(task, grant.agent)):
            return problem
        if task.group != group:
            return MIXED
        if task_count >= self.settings.max_tasks_per_framework:
            return f"The job has {task_count} tasks, which is the limit; wait for tasks to end"
        if plan.time_limits is not None and (problem := plan.time_limits.error([task])):
            return problem
        if task.command is None or task.command.mounts:
            return shared_volumes_error(task, grant.agent, grant.role)
        return None

    def _addition_error(self, task: Task, agent: AgentEntry) -> str | None:
        """Why the task has something that its host would ignore, now or after going back to the previous release."""
        if not self.cluster.is_upgrade_finished:
            return releases.addition_error(releases.find_addition(task), releases.THIS, self.cluster.finished_release)
        if agent.info.release < releases.THIS and (addition := releases.find_addition(task)):
            return (
                f"{addition}: needs mesos-actor {releases.THIS}, and {agent.info.hostname} has {agent.info.release}; "
                "take an offer whose `release` is newer"
            )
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
        for task in tasks:
            if task.command is not None and is_offered_pmi(task.command, task.limits):
                secrets += (self.job_keys.issue_for_gang(framework, task.command),)
                break

        # The agent checks the launch against its own table, and with an older one it might drop an allowed task.
        agent.send_access(ctx, term, self.cluster.access)
        agent.send_keys(ctx, term, self.cluster.keys)
        # The queued instances copy the last task and are not validated themselves, so one refusal drops them all.
        if grant.array is not None and len(tasks) == len(grant.array.tasks):
            grant.queued_indexes = self._queue_array(framework, grant, grant.array)

        self.composition.emit("tasks_added", ctx)
        # A pool ends the hosts that are idle, and a service that runs on every host must not make one look busy.
        if not framework.is_on_every_host:
            agent.launched_us = ctx.now_us
        request = RunTasks(
            term,
            framework.framework_id,
            framework.info,
            grant.role,
            tasks,
            resource_version=agent.resource_version,
            origin=grant.origin,
            secrets=secrets,
            task_number=self.cluster.last_number,
            queued_indexes=grant.queued_indexes,
        )
        ctx.send(agent.address, request)

    def _authorization_error(self, framework: FrameworkEntry, grant: _Grant, tasks: Sequence[Task]) -> str | None:
        """Why the framework's owner may not launch `tasks`, which are one task or one group."""
        errors = (self.cluster.access.launch_error(framework.info, grant.role, task) for task in tasks)
        return next(filter(None, errors), None)

    def _resolve_secrets(
        self, framework: FrameworkEntry, grant: _Grant, plan: LaunchPlan, task: Task, launched: Sequence[Task]
    ) -> str | None:
        """Add the secrets of `task`, which is one of `launched`, to the plan. Returns why that fails, or None."""
        if task.group:  # each member needs those of all, so that they are refused together
            names = tuple(name for member in launched for name in command_of(member).needed_secrets)
        else:
            names = command_of(task).needed_secrets
        if not names:
            return None

        store = self.cluster.secrets
        problem = store.owner_error(framework.info.principal, grant.role, names)
        return problem or store.resolve(grant.role, names, plan.secrets)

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

    def _drop(self, ctx: Context, framework: FrameworkEntry, rejection: _Rejection, tasks: Sequence[Task]) -> _Outcome:
        """Report each of the tasks as not launched."""
        for task in tasks:
            running = framework.tasks.get(task.task_id)
            if running is not None:  # the first of two equal accepts launched it
                may_have_result = running.executor_id and running.forwarded in TERMINAL
                if not may_have_result:  # otherwise the agent repeats the end, with the executor's data
                    ctx.send(framework.address, Update(framework.framework_id, known(running, ctx.now_us)))
            else:
                self._refuse_task(ctx, framework, rejection, task)
        return _Outcome(len(tasks), rejection.text)

    def _refuse_task(self, ctx: Context, framework: FrameworkEntry, rejection: _Rejection, task: Task) -> None:
        """Send the update for a refused launch, and record the refusal for `why` queries."""
        agent_id = rejection.agent_id
        reason = rejection.reason
        text = rejection.text
        state = rejection.state
        self.journal.add(ctx, "task-refused", text, agent_id, framework.framework_id, task.task_id)
        self.cluster.completed.add_refusal(framework, Refusal(ctx.now_us, agent_id, task.task_id, text))
        status = Status(
            task.task_id, state, Source.MASTER, reason, text, agent_id, task.executor_id, timestamp_us=ctx.now_us
        )
        if reason is Reason.INVALID_OFFERS and not rejection.has_valid_offers:
            status = replace(status, notice=Notice.LAUNCH_EXPIRED)
        ctx.send(framework.address, Update(framework.framework_id, status))


def _outlasting_error(agent: AgentEntry, tasks: Sequence[Task], now_us: int) -> str | None:
    """Why the agent ends too soon for the tasks. It had a little more time when it was offered."""
    left_ms = agent.time_left_ms(now_us)
    if all(task.max_completion_ms <= left_ms + OFFER_AGE_MS for task in tasks):
        return None
    return f"{agent.info.hostname} ends in {left_ms // 1_000} s, before a task's time limit; launch it on another host"


def _borrow_volumes(tasks: Sequence[Task]) -> bool:
    """Whether each of the tasks borrows a volume, or is in a group with one that does."""
    borrows = (task.command is not None and any(mount.borrowed for mount in task.command.mounts) for task in tasks)
    return any(borrows) if _is_group(tasks) else all(borrows)


def _is_group(tasks: Sequence[Task]) -> bool:
    return bool(tasks and tasks[0].group)


def _next_chunk(launch: Launch, budget: int) -> Sequence[Task]:
    """Return the tasks for this turn. An array, a valid group or a queue is not split, whatever the budget."""
    tasks = launch.tasks
    if len(tasks) <= budget or launch.queued_indexes:
        return tasks
    if budget and _is_group(tasks) and len(tasks) <= MAX_GROUP_TASKS:
        return tasks
    return tasks[: whole_queues(tasks, budget)]


def _operation_result(launch: Launch, target: _Grant | _Rejection, outcome: _Outcome) -> OperationResult:
    """Return the answer to a whole launch, given the outcome of its last chunk."""
    text = outcome.problem
    if isinstance(target, _Grant):
        text = PartialLaunch.of(launch, len(launch.tasks), outcome.refused, outcome.problem).text

    if text:
        return OperationResult(launch.operation_id, ok=False, reason="invalid", text=text)
    return OperationResult(launch.operation_id, ok=True)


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
    to_wall_us = ctx.wall_clock().to_wall_us
    return LaunchOrigin(to_wall_us(ctx.now_us), to_wall_us(offered_us), to_wall_us(submitted_us), ctx.cause)
