"""Queued tasks on an agent: each starts when the task before it has finished, without a round trip to its framework.

A task's record is persisted when it is queued, so its start waits for no sync. After a restart, recovery drops the
tasks without a container. A task is checked when it starts. Queues are dropped before each registration, so every task
that starts later is known to the leader.

A success is reported only once its files are on disk. The next task does not wait for that, unless it depends on the
success. The leader counts the resources for the earlier task until it hears of that task's end.
"""

from collections.abc import Callable, Iterable, Mapping

import msgspec
from msgspec.structs import replace

from mesos_actor.actors.actor import Context
from mesos_actor.actors.agent_parts.arrays import Array
from mesos_actor.actors.agent_parts.registration import Registration
from mesos_actor.actors.agent_parts.status_updates import StatusUpdates
from mesos_actor.actors.agent_parts.update_streams import TaskKey
from mesos_actor.actors.agent_parts.workload import TaskRun, Workload
from mesos_actor.actors.composition import timer
from mesos_actor.actors.conditions import Conditions
from mesos_actor.protocol.arrays import prefix_of
from mesos_actor.protocol.ids import ContainerId, FrameworkId, TaskId, run_id
from mesos_actor.protocol.messages.agents import KillTask, RunTasks
from mesos_actor.protocol.messages.records import ArrayRecord, TaskRecord, task_key
from mesos_actor.protocol.messages.values import ArrayName, Task
from mesos_actor.protocol.ownership import EVICTORS
from mesos_actor.protocol.task_state import Reason, TaskState
from mesos_actor.protocol.validation.task_queue import DROP_REASON, QUEUE_TIMEOUT_US

TIMER = "queue:"
"""Timer prefix, followed by the queue's name: the timeout of a task queue."""
NOT_STARTED = "the task before it was not started"
LAST_ENDS_US = 25_000
"""How long the first free slot of an array waits for the others, so that they are offered together."""

type Launcher = Callable[[Context, RunTasks, ContainerId], None]
"""A function that checks a request's only task, and launches it in the given container."""


class Queue(msgspec.Struct, eq=False):
    """A queue of tasks on an agent: those of `request` that wait for the end of one of the tasks `running`. Only an
    array has several running tasks.
    """

    name: str
    request: RunTasks
    running: dict[TaskId, None]
    array: Array | None = None
    tasks: dict[TaskId, TaskRecord | int] = {}
    """In order, each with its record or its index in the array."""
    failures: int = 0
    """How many of its commands have failed."""

    def record_of(self, waiting: TaskRecord | int) -> TaskRecord:
        if isinstance(waiting, TaskRecord):
            return waiting
        assert self.array is not None
        return self.array.task_record(waiting)

    def awaited_by_next(self) -> str:
        """The `queued_after` of the first waiting task; empty if there is none."""
        waiting = next(iter(self.tasks.values()), None)
        return waiting.task.queued_after if isinstance(waiting, TaskRecord) else ""

    def save_array(self, ctx: Context) -> None:
        """Persist the instances that were appended."""
        if self.array is not None:
            self.array.open.update(task for task in self.tasks.values() if isinstance(task, int))
            self.array.save(ctx)

    def delete(self, ctx: Context, tasks: Mapping[TaskId, TaskRecord | int]) -> None:
        """Delete the records of tasks that will not start."""
        if self.array is not None:
            self.array.close(ctx, (task for task in tasks.values() if isinstance(task, int)))
        else:
            for task_id in tasks:
                ctx.persist(task_key(self.request.framework_id, task_id), None)


class TaskQueues:
    """The agent's part that holds queued tasks, and starts each when the task before it has finished. Each queue lasts
    at most QUEUE_TIMEOUT_US.
    """

    def __init__(
        self, registration: Registration, reports: StatusUpdates, workload: Workload, conditions: Conditions
    ) -> None:
        self._registration = registration
        self._reports = reports
        self._workload = workload
        self._conditions = conditions
        self._named: dict[str, Queue] = {}
        #: Each queue by each of its running tasks, and by each of its waiting tasks.
        self.behind: dict[tuple[FrameworkId, TaskId], Queue] = {}
        self.waiting: dict[tuple[FrameworkId, TaskId], Queue] = {}
        #: The queue's name of each task that has handed over its resources, and has not ended yet.
        self._syncing: dict[TaskRun, str] = {}

    def open(self, ctx: Context, request: RunTasks, slots: Iterable[TaskId]) -> Queue | None:
        """Make an empty queue behind those of `slots` that run; None if none does."""
        framework_id = request.framework_id
        template = request.tasks[-1]
        runs = [run for task_id in slots if (run := self._live_run(framework_id, task_id)) is not None]
        if not runs:
            return None
        queue = Queue(runs[0].container_id, request, dict.fromkeys(run.task.task_id for run in runs))
        if request.queued_indexes:
            name = ArrayName(prefix_of(template), ctx.rng.getrandbits(48))
            queue.array = Array(ArrayRecord(framework_id, request.role, template, name, request.origin))
        for run in runs:
            run.has_queue = True
            self.behind[framework_id, run.task.task_id] = queue
        self._named[queue.name] = queue
        ctx.set_timer(TIMER + queue.name, QUEUE_TIMEOUT_US)
        return queue

    def append(self, queue: Queue, task_id: TaskId, waiting: TaskRecord | int, size_bytes: int) -> None:
        """Put a task at the end of the queue. The caller persists it."""
        queue.tasks[task_id] = waiting
        self.waiting[queue.request.framework_id, task_id] = queue
        self._workload.count_task(queue.request.framework_id, task_id, size_bytes)

    def add(self, ctx: Context, request: RunTasks, first: TaskId, task: Task) -> None:
        """Queue a task behind `first`, or drop it if that does not run."""
        framework_id = request.framework_id
        queue = self.behind.get((framework_id, first)) or self.open(ctx, request, (first,))
        if queue is None:
            self.report(ctx, (framework_id, task.task_id), NOT_STARTED)
            return
        name = run_id(task.task_id, ctx.rng.getrandbits(48))
        record = TaskRecord(framework_id, request.role, task, name, name, origin=request.origin)
        ctx.persist(task_key(framework_id, task.task_id), record)
        self.append(queue, task.task_id, record, self._workload.size_bytes(task))

    def _live_run(self, framework_id: FrameworkId, task_id: TaskId) -> TaskRun | None:
        run = self._workload.run(framework_id, task_id)
        return None if run is None or run.stream.terminal or run.executor is not None else run

    def hand_over(self, ctx: Context, exited: TaskRun, launch: Launcher) -> None:
        """Start the next task in place of one that has succeeded and waits for the disk, if nothing is against that."""
        key = (exited.framework_id, exited.task.task_id)
        queue = self.behind.get(key)
        if queue is None or not queue.tasks or queue.awaited_by_next() or self._host_problem():
            return
        # GPUs and unlisted ports count as taken until a task's end.
        if exited.kill_grace_ms is not None or exited.gpus or exited.task.unlisted_ports:
            return
        if not self._start_first(ctx, queue, launch):
            self._drop(ctx, queue, NOT_STARTED)
            return

        del self.behind[key]
        del queue.running[exited.task.task_id]
        exited.handed_over_us = ctx.now_us
        self._syncing[exited] = queue.name

    def _end_after_handover(self, ctx: Context, ended: TaskRun) -> None:
        """Handle the end of a task whose successor has already started. A failed sync or a kill still ends
        the queue.
        """
        queue = self._named.get(self._syncing.pop(ended))
        if queue is not None and ended.stream.state is TaskState.FINISHED and ended.kill_grace_ms is None:
            return
        if queue is not None:
            self._drop(ctx, queue, f"an earlier task, {ended.task.task_id}, was killed or has failed")
        self._reports.send_batch_within(ctx, 0)

    def start_next(self, ctx: Context, ended: TaskRun, reason: Reason, launch: Launcher) -> None:
        """Give the resources of `ended` to the next task of its queue. If none follows, the master must hear soon that
        they are free."""
        if ended in self._syncing:
            self._end_after_handover(ctx, ended)
            return

        queue = self.behind.pop((ended.framework_id, ended.task.task_id), None)
        if queue is not None:
            del queue.running[ended.task.task_id]
            if reason is Reason.COMMAND_FAILED:
                queue.failures += 1

            problem = self._problem(queue, ended, reason)
            if queue.tasks and not problem:
                if self._start_first(ctx, queue, launch):
                    return
                problem = NOT_STARTED
            if not problem and queue.running:
                self._reports.send_batch_within(ctx, LAST_ENDS_US)
                return
            self._drop(ctx, queue, problem)
        self._reports.send_batch(ctx)

    def _start_first(self, ctx: Context, queue: Queue, launch: Launcher) -> bool:
        """Start the queue's first task. Returns False, and deletes the task's record, if the agent refuses it."""
        framework_id = queue.request.framework_id
        task_id = next(iter(queue.tasks))
        waiting = self._pop_task(queue, task_id)
        record = queue.record_of(waiting)
        info = self._workload.frameworks[framework_id].info  # a later request may have changed it
        launch(
            ctx, replace(queue.request, framework=info, tasks=(record.task,), queued_indexes=()), record.container_id
        )
        if (run := self._live_run(framework_id, task_id)) is None:
            queue.delete(ctx, {task_id: waiting})
            return False
        if isinstance(waiting, int):
            run.array = queue.array
            run.index = waiting
        run.has_queue = True
        queue.running[task_id] = None
        self.behind[framework_id, task_id] = queue
        return True

    def _pop_task(self, queue: Queue, task_id: TaskId) -> TaskRecord | int:
        del self.waiting[queue.request.framework_id, task_id]
        self._workload.uncount_task(queue.request.framework_id, task_id)
        return queue.tasks.pop(task_id)

    def _problem(self, queue: Queue, ended: TaskRun, reason: Reason) -> str:
        """Why no task may follow. A kill may be a preemption or a drain, which needs the resources."""
        if ended.kill_grace_ms is not None:
            return f"the task before it, {ended.task.task_id}, was killed"

        # Any other failure, such as that of a launch, may be this host's fault.
        is_tolerated = reason is Reason.COMMAND_FAILED and queue.failures <= ended.task.tolerated_failures
        has_finished = ended.stream.state is TaskState.FINISHED
        if not (has_finished or is_tolerated):
            return f"the task before it, {ended.task.task_id}, is {ended.stream.state.lower()}"

        # The task that it depends on may have been refused, or killed while it was queued.
        awaited = queue.awaited_by_next()
        if awaited and not (has_finished and awaited == ended.task.task_id):
            return f"{awaited} has not finished"
        return self._host_problem()

    def _host_problem(self) -> str:
        if not self._registration.connected:
            return "the agent has no master"
        condition = self._conditions.blocking
        return "" if condition is None else f"the agent launches nothing now: {condition.text}"

    def kill(self, ctx: Context, request: KillTask) -> bool:
        """End one queued task as KILLED, or as DROPPED in a preemption or a drain. False if the task is not queued."""
        key = (request.framework_id, request.task_id)
        queue = self.waiting.get(key)
        if queue is None:
            return False
        if request.killed_by in EVICTORS:
            self._drop(ctx, queue, "its resources are needed")
        else:
            queue.delete(ctx, {request.task_id: self._pop_task(queue, request.task_id)})
            text = "Killed while it was queued"
            self._reports.drop(ctx, key, Reason.TASK_KILLED_DURING_LAUNCH, text, TaskState.KILLED)
        return True

    @timer(TIMER)
    def on_timer(self, ctx: Context, name: str) -> None:
        if (queue := self._named.get(name)) is not None:
            running = next(iter(queue.running))
            self._drop(ctx, queue, f"it has waited for {QUEUE_TIMEOUT_US / 1e6:g} s, and {running} still runs")

    def drop_all(self, ctx: Context, why: str) -> None:
        """Drop every queued task."""
        for queue in list(self._named.values()):
            self._drop(ctx, queue, why)

    def forget_framework(self, ctx: Context, framework_id: FrameworkId) -> None:
        """Discard the queues of a removed framework, which gets no updates."""
        for queue in [queue for queue in self._named.values() if queue.request.framework_id == framework_id]:
            self._remove(ctx, queue)

    def _drop(self, ctx: Context, queue: Queue, why: str) -> None:
        for task_id in self._remove(ctx, queue):
            self.report(ctx, (queue.request.framework_id, task_id), why)

    def report(self, ctx: Context, key: TaskKey, why: str) -> None:
        """Report that a queued task is dropped."""
        self._reports.drop(ctx, key, DROP_REASON, f"The queued task was not started, because {why}; launch it again")

    def _remove(self, ctx: Context, queue: Queue) -> Iterable[TaskId]:
        """Remove a queue, and return the tasks that still waited."""
        del self._named[queue.name]
        for task_id in queue.running:
            del self.behind[queue.request.framework_id, task_id]
        left = {task_id: self._pop_task(queue, task_id) for task_id in list(queue.tasks)}
        queue.delete(ctx, left)
        ctx.cancel_timer(TIMER + queue.name)
        return left
