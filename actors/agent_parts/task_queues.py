"""Queued tasks on an agent: each starts when the task before it has finished, without a round trip to its framework.

A task's record is persisted when it is queued, so its start waits for no sync. After a restart, recovery drops the
tasks without a container. A task is checked when it starts. Queues are dropped before each registration, so every task
that starts later is known to the leader.
"""

from __future__ import annotations

from collections import deque

import msgspec
from msgspec.structs import replace

from ...protocol.ids import ContainerId, FrameworkId, TaskId
from ...protocol.messages.agents import KillTask, RunTasks
from ...protocol.messages.records import TaskRecord
from ...protocol.messages.values import Task
from ...protocol.ownership import EVICTORS
from ...protocol.task_state import Reason, TaskState
from ...protocol.validation.task_queue import DROP_REASON, QUEUE_TIMEOUT_US
from ..actor import Context
from ..composition import timer
from ..conditions import Conditions
from .launches import run_id
from .registration import Registration
from .status_updates import StatusUpdates
from .workload import TaskRun, Workload, task_key

TIMER = "queue:"
"""Timer prefix, followed by the queue's name."""
NOT_STARTED = "the task before it was not started"


class Queue(msgspec.Struct, eq=False):
    """The tasks of `order` that wait for the end of the task `running`."""

    name: str
    order: RunTasks
    running: TaskId
    tasks: deque[TaskRecord] = msgspec.field(default_factory=deque)
    """Their records, which name their containers."""


class TaskQueues:
    """The queues of this agent. Each lasts at most QUEUE_TIMEOUT_US."""

    def __init__(
        self, registration: Registration, reports: StatusUpdates, workload: Workload, conditions: Conditions
    ) -> None:
        self._registration = registration
        self._reports = reports
        self._workload = workload
        self._conditions = conditions
        self._named: dict[str, Queue] = {}
        #: Each queue by its running task, and by each of its waiting tasks.
        self.behind: dict[tuple[FrameworkId, TaskId], Queue] = {}
        self.waiting: dict[tuple[FrameworkId, TaskId], Queue] = {}

    def add(self, ctx: Context, order: RunTasks, first: TaskId, task: Task) -> None:
        """Queue a task behind `first`, or drop it if that does not run."""
        framework_id = order.framework_id
        queue = self.behind.get((framework_id, first))
        if queue is None:
            run = self._live_run(framework_id, first)
            if run is None:
                self._report(ctx, framework_id, task.task_id, NOT_STARTED)
                return
            run.has_queue = True
            queue = Queue(run.container_id, order, first)
            self.behind[framework_id, first] = self._named[queue.name] = queue
            ctx.set_timer(TIMER + queue.name, QUEUE_TIMEOUT_US)
        name = run_id(task.task_id, ctx.rng.getrandbits(48))
        record = TaskRecord(framework_id, order.role, task, name, name, origin=order.origin)
        ctx.persist(task_key(framework_id, task.task_id), record)
        queue.tasks.append(record)
        self.waiting[framework_id, task.task_id] = queue
        self._workload.count_task(framework_id, task)

    def _live_run(self, framework_id: FrameworkId, task_id: TaskId) -> TaskRun | None:
        run = self._workload.run(framework_id, task_id)
        return None if run is None or run.stream.terminal or run.executor is not None else run

    def next_order(self, ctx: Context, ended: TaskRun) -> tuple[RunTasks, ContainerId] | None:
        """Return the order for the task that follows `ended`, and its container; call `check_started` after it. Returns
        None if no task waits, or if the queue cannot go on and is dropped."""
        framework_id = ended.framework_id
        queue = self.behind.get((framework_id, ended.task.task_id))
        if queue is None:
            return None
        if problem := self._problem(ended):
            self._drop(ctx, queue, problem)
            return None
        record = queue.tasks.popleft()
        task = record.task
        del self.behind[framework_id, queue.running], self.waiting[framework_id, task.task_id]
        self._workload.uncount_task(framework_id, task.task_id)
        queue.running = task.task_id
        self.behind[framework_id, task.task_id] = queue
        if not queue.tasks:
            self._remove(ctx, queue)
        info = self._workload.frameworks[framework_id].info  # a later order may have changed it
        return replace(queue.order, framework=info, tasks=(task,)), record.container_id

    def _problem(self, ended: TaskRun) -> str:
        """Why no task may follow. A kill may be a preemption or a drain, which needs the resources."""
        if ended.kill_grace_ms is not None:
            return f"the task before it, {ended.task.task_id}, was killed"
        if ended.stream.state is not TaskState.FINISHED:
            return f"the task before it, {ended.task.task_id}, is {ended.stream.state}"
        if not self._registration.connected:
            return "the agent has no master"
        condition = self._conditions.blocking
        return "" if condition is None else f"the agent launches nothing now: {condition.text}"

    def check_started(self, ctx: Context, order: RunTasks) -> None:
        """If the agent has refused the result of `next_order`, delete its record and drop the rest of its queue."""
        key = (order.framework_id, order.tasks[0].task_id)
        if (run := self._live_run(*key)) is not None:
            run.has_queue = key in self.behind
            return
        ctx.persist(task_key(*key), None)
        if key in self.behind:
            self._drop(ctx, self.behind[key], NOT_STARTED)

    def kill(self, ctx: Context, order: KillTask) -> bool:
        """End one queued task as KILLED, or as DROPPED in a preemption or a drain. False if the task is not queued."""
        framework_id, task_id = order.framework_id, order.task_id
        queue = self.waiting.pop((framework_id, task_id), None)
        if queue is None:
            return False
        self._workload.uncount_task(framework_id, task_id)
        queue.tasks = deque(one for one in queue.tasks if one.task.task_id != task_id)
        ctx.persist(task_key(framework_id, task_id), None)
        if not queue.tasks:
            self._remove(ctx, queue)
        if order.killed_by in EVICTORS:
            self._report(ctx, framework_id, task_id, "its resources are needed")
            return True
        text = "Killed while it was queued"
        self._reports.drop(ctx, (framework_id, task_id), Reason.TASK_KILLED_DURING_LAUNCH, text, TaskState.KILLED)
        return True

    @timer(TIMER)
    def on_timer(self, ctx: Context, name: str) -> None:
        if (queue := self._named.get(name)) is not None:
            self._drop(ctx, queue, f"it has waited for {QUEUE_TIMEOUT_US / 1e6:g} s, and {queue.running} still runs")

    def drop_all(self, ctx: Context) -> None:
        """Drop every queued task, because the agent registers again."""
        for queue in list(self._named.values()):
            self._drop(ctx, queue, "the agent has lost its master")

    def forget_framework(self, ctx: Context, framework_id: FrameworkId) -> None:
        """Discard the queues of a removed framework, which gets no updates."""
        for queue in [one for one in self._named.values() if one.order.framework_id == framework_id]:
            self._remove(ctx, queue)

    def _drop(self, ctx: Context, queue: Queue, why: str) -> None:
        self._remove(ctx, queue)
        for one in queue.tasks:
            self._report(ctx, one.framework_id, one.task.task_id, why)

    def _report(self, ctx: Context, framework_id: FrameworkId, task_id: TaskId, why: str) -> None:
        text = f"The queued task was not started, because {why}; launch it again"
        self._reports.drop(ctx, (framework_id, task_id), DROP_REASON, text)

    def _remove(self, ctx: Context, queue: Queue) -> None:
        framework_id = queue.order.framework_id
        del self._named[queue.name], self.behind[framework_id, queue.running]
        for one in queue.tasks:
            del self.waiting[framework_id, one.task.task_id]
            self._workload.uncount_task(framework_id, one.task.task_id)
            ctx.persist(task_key(framework_id, one.task.task_id), None)
        ctx.cancel_timer(TIMER + queue.name)
