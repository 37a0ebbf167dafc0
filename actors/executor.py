"""Custom executors: the base class for authors, and the driver that connects it to the agent.

An executor is a process that an agent starts for the first task that names it. It runs all tasks that it is given,
until it stops, is shut down, or its framework ends. The author overrides `run_task`, or for full control `on_launch`.
The driver registers and re-registers, retries updates until the agent has persisted them, and survives agent restarts.
Source: Mesos docs/executor-http-api.md, src/executor/executor.cpp.
"""

from collections.abc import Mapping
from types import MappingProxyType
from typing import Any, NamedTuple, Self, cast

from msgspec.structs import replace

from mesos_actor.actors.actor import SECOND_US, Context, handles
from mesos_actor.actors.callback_names import check_callbacks, provide, provided
from mesos_actor.actors.callbacks import CallbackActor, CallbackHost, Callbacks
from mesos_actor.protocol.backoff import Backoff
from mesos_actor.protocol.errors import LocalError, PeerError
from mesos_actor.protocol.ids import (
    Address,
    AgentId,
    ContainerId,
    ExecutorId,
    FrameworkId,
    Node,
    TaskId,
    UpdateId,
    host_of,
    node_of,
)
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.bounds import MAX_STATUS_BYTES, MAX_STATUS_CHARS
from mesos_actor.protocol.messages.executors import (
    ExecutorAcknowledged,
    ExecutorRegistered,
    ExecutorUpdate,
    KillExecutorTask,
    LaunchTasks,
    ReconcileExecutor,
    RegisterExecutor,
    ShutdownYourself,
)
from mesos_actor.protocol.messages.scheduler import FromExecutor, Refused, ToExecutor
from mesos_actor.protocol.messages.values import Statistics, Status, Task
from mesos_actor.protocol.senders import Sender
from mesos_actor.protocol.task_state import TELLABLE, TERMINAL, Source, TaskState

REGISTRATION_BACKOFF_US = SECOND_US
"""The longest pause between registration attempts (Mesos: MESOS_SUBSCRIPTION_BACKOFF_MAX, 2 s)."""
RECOVERY_TIMEOUT_US = 900 * SECOND_US
"""How long an executor waits for its agent to come back before it shuts down (Mesos: --recovery_timeout, 15 min)."""
UPDATE_RETRY_US = 5 * SECOND_US
"""The first retry interval of unacknowledged updates, then doubled. After a lost link they are resent sooner."""
UPDATE_RETRY_MAX_US = 60 * SECOND_US
"""The longest retry interval of unacknowledged updates."""
STOP_LINGER_US = 3 * SECOND_US
"""How long `stop` waits for the agent to persist the last updates."""
GRACE_PERMILLE = 800
"""The part of the shutdown grace period that tasks may use; the rest is for persisting the last updates."""
LONELY_GRACE_MS = 5_000
"""The shutdown grace period when no agent provides one (Mesos: MESOS_EXECUTOR_SHUTDOWN_GRACE_PERIOD, 5 s)."""
MAX_TASKS = 100_000
"""Limit on non-terminal tasks per executor; further ones are reported as FAILED."""
MAX_UNACKNOWLEDGED = 100_000
"""Limit on unacknowledged updates; beyond it `update` raises LocalError."""
MAX_REGISTRATION_BYTES = 4 << 20
"""Limit on the update data in a registration; the remaining updates follow as separate messages."""
GRACE_TIMER = "grace:"
"""Timer prefix, followed by the id of a killed task whose `run_task` has not returned."""


class _Returned(NamedTuple):
    """The result of `run_task`, which a task's thread posts."""

    task: Task
    data: bytes = b""
    error: str = ""


class Executor(Callbacks):
    """The base class of custom executors: programs that an agent starts to run a framework's tasks. A callback that
    raises ends the process with that exception, and with it all its tasks.

    Example:
        class Upper(Executor):
            def run_task(self, task):
                return task.data.upper()
    """

    #: Known from `on_registered` on.
    agent_id: AgentId = provided()
    framework_id: FrameworkId = provided()
    """The framework that has launched this executor."""
    executor_id: ExecutorId = provided()
    """The id in its `ExecutorInfo`."""
    #: The IP address or name by which others reach this host. It can change before each `on_registered`.
    agent_host: str = provided()
    #: What the framework put into `ExecutorInfo.data`.
    data: bytes = provided()
    #: Task id to task, for tasks that have not ended.
    tasks: Mapping[TaskId, Task] = provided()
    #: The tasks in `run_task` that have neither ended nor been killed. Their threads read this.
    _wanted_tasks: dict[TaskId, Task]

    def __new__(cls, *args: Any, **kwargs: Any) -> Self:
        check_callbacks(cls, Executor)
        author = super().__new__(cls, *args, **kwargs)
        provide(author, agent_id="", framework_id="", executor_id="", agent_host="", data=b"", tasks={})
        author._wanted_tasks = {}
        return author

    # -- callbacks --------------------------------------------------------------------------------------------------

    def on_registered(self) -> None:
        """Called after registration with the agent: before any task or message, and after each reconnection."""

    def run_task(self, task: Task) -> bytes | None:
        """Do a task's work, in a thread of its own. Unlike a callback, this method may block, and may call no action.

        An exception fails only this task. In the simulator, `time.sleep` lets virtual time pass, and nothing else does.

        Args:
            task: The task, as the framework has launched it.

        Returns:
            The `data` of the update FINISHED, at most 4 MiB.
        """
        raise NotImplementedError

    def is_killed(self, task: Task) -> bool:
        """Whether `run_task` should give `task` up. Python cannot stop a thread, so long work must ask now and then."""
        return self._wanted_tasks.get(task.task_id) is not task

    def on_launch(self, task: Task) -> None:
        """Start a task. The default reports RUNNING, starts `run_task`, and reports how that ends.

        If you override it, do not block, and report exactly one terminal state with `update`.

        Args:
            task: The task, as the framework has launched it.
        """
        if type(self).run_task is Executor.run_task:
            raise NotImplementedError(f"{type(self).__name__} cannot run a task; override on_launch or run_task")
        self._running().start_thread(task)

    def on_kill(self, task_id: TaskId, grace_s: float) -> None:
        """End the task and report a terminal state.

        The default reports KILLED when `run_task` has returned, or else after `grace_s`. For a task that your own
        `on_launch` has started, it does so at once.

        Args:
            task_id: The id that the framework has given the task.
            grace_s: Seconds that the task has to end by itself.
        """
        self._running().kill(task_id, grace_s)

    def on_message(self, data: bytes) -> None:
        """Called with a message from the framework.

        Args:
            data: The message's bytes.
        """

    def on_disconnected(self) -> None:
        """The agent has disconnected. Tasks keep running, and updates are queued."""

    def on_shutdown(self, grace_s: float) -> None:
        """End all tasks within `grace_s`, then call `stop`. The default reports KILLED for each and stops."""
        for task_id in list(self.tasks):
            self.update(task_id, TaskState.KILLED, "the executor was shut down")
        self.stop()

    # -- actions ----------------------------------------------------------------------------------------------------

    def update(
        self,
        task_id: str,
        state: TaskState,
        message: str = "",
        data: bytes = b"",
        healthy: bool | None = None,
        exit_status: int | None = None,
        signal: int | None = None,
        statistics: Statistics | None = None,
    ) -> None:
        """Send a status update to the framework. It is repeated until the framework has acknowledged it.

        Example:
            self.update(task_id, TaskState.FAILED, "the input is empty")

        Args:
            task_id: The id that the framework has given the task.
            state: The task's new state.
            message: The cause, for people.
            data: Bytes for the framework, such as a small result.
            healthy: Whether the task's checks pass. None: it has none.
            exit_status: Its exit code, if it has exited by itself.
            signal: The number of the signal that ended it, if one did.
            statistics: What the task has used. The history keeps those of the last update.

        Raises:
            LocalError: The task is unknown or has ended, or only an agent or a master may report the state.
        """
        self._running().update(
            Status(
                TaskId(task_id),
                state,
                Source.EXECUTOR,
                message=message,
                data=data,
                healthy=healthy,
                exit_status=exit_status,
                signal=signal,
                statistics=statistics,
            )
        )

    def message(self, data: bytes) -> None:
        """Send bytes to the framework, at most once.

        Args:
            data: The message's bytes.
        """
        self._running().message(data)

    def stop(self) -> None:
        """End the process once the agent has persisted all updates, or after a short timeout. No callbacks follow."""
        self._running().stop()

    def _running(self) -> ExecutorActor:
        return cast(ExecutorActor, self._acting())


class ExecutorActor(CallbackActor):
    """The executor driver: an actor that calls `executor`'s callbacks and talks to the agent at the mailbox `agent`.

    Args:
        executor: The instance whose callbacks it calls.
        agent: The agent's mailbox.
        framework_id: The framework that has launched the executor.
        executor_id: The id in the executor's `ExecutorInfo`.
        container_id: The container in which it runs.
        host: As for `FrameworkActor`.
    """

    author: Executor
    """The executor that it runs."""

    def __init__(
        self,
        executor: Executor,
        agent: Address,
        framework_id: FrameworkId,
        executor_id: ExecutorId,
        container_id: ContainerId,
        host: CallbackHost | None = None,
    ) -> None:
        super().__init__(executor, host)
        self.agent = agent
        self.connected = False
        self.container_id = container_id
        self.tasks: dict[TaskId, Task] = {}
        #: Updates that the agent has not persisted yet, in order.
        self.unacknowledged: dict[UpdateId, Status] = {}
        #: Tasks for which the agent has persisted no update yet.
        self.unheard: dict[TaskId, None] = {}
        #: Task that is being killed -> the shortest grace period requested.
        self.kills: dict[TaskId, int] = {}
        #: The live tasks whose `run_task` has not returned.
        self._in_threads: dict[TaskId, Task] = {}
        self.stopping = False
        self._shutting_down = self._has_registered = False
        self._updates = 0
        self._retries_us = Backoff(UPDATE_RETRY_US, UPDATE_RETRY_MAX_US)
        self.guards = {**self.guards, Sender.AGENT: self._from_agent}
        provide(executor, framework_id=framework_id, executor_id=executor_id, tasks=MappingProxyType(self.tasks))

    # -- registration -----------------------------------------------------------------------------------------------

    def on_start(self, ctx: Context) -> None:
        if self.call(ctx, "on_start"):
            ctx.set_timer("give-up", RECOVERY_TIMEOUT_US)
            self._register(ctx)

    def _register(self, ctx: Context) -> None:
        ctx.watch(node_of(self.agent))
        fitting: list[Status] = []
        size = 0
        for status in self.unacknowledged.values():
            size += len(status.data) + len(status.message)
            if size > MAX_REGISTRATION_BYTES:
                break
            fitting.append(status)
        author = self.author
        message = RegisterExecutor(
            author.framework_id, author.executor_id, self.container_id, tuple(self.unheard), tuple(fitting)
        )
        ctx.send(self.agent, message)
        ctx.set_timer("register", ctx.rng.randrange(REGISTRATION_BACKOFF_US // 4, REGISTRATION_BACKOFF_US))

    @handles(ExecutorRegistered, sender=Sender.AGENT)
    def on_registered(self, ctx: Context, sender: Address, message: ExecutorRegistered) -> None:
        """Resend the updates at once: the previous link may have lost them."""
        again = self.connected
        self.connected = True
        self._has_registered = True
        ctx.cancel_timer("register")
        ctx.cancel_timer("give-up")
        agent_host = message.host or host_of(self.agent)
        provide(self.author, agent_id=message.agent_id, data=message.executor.data, agent_host=agent_host)
        self._retries_us.reset()
        if again or self._is_stopping() or self.call(ctx, "on_registered"):
            self._repeat(ctx)

    @handles(ReconcileExecutor, sender=Sender.AGENT)
    def on_reconcile(self, ctx: Context, sender: Address, message: ReconcileExecutor) -> None:
        """The agent is missing an update: report our state, so that it resends the requests that we missed."""
        if not self._is_stopping():
            self._register(ctx)

    def _link_lost(self, ctx: Context, node: Node) -> None:
        if node == node_of(self.agent) and self.connected:
            self.connected = False
            ctx.set_timer("give-up", RECOVERY_TIMEOUT_US)
            ctx.set_timer("register", ctx.rng.randrange(REGISTRATION_BACKOFF_US // 4))
            self.call(ctx, "on_disconnected")

    @handles(Refused, sender=Sender.ANYBODY)
    def on_refused(self, ctx: Context, sender: Address, message: Refused) -> None:
        ctx.warn("refused", about=message.about, reason=message.reason, text=message.text)
        if message.fatal and sender == self.agent:
            self.failure = PeerError(f"{message.reason}: {message.text}")
            self._end(ctx, message.reason)

    # -- tasks ------------------------------------------------------------------------------------------------------

    @handles(LaunchTasks, sender=Sender.AGENT)
    def on_launch(self, ctx: Context, sender: Address, message: LaunchTasks) -> None:
        """Pass new tasks to the author. A task that is delivered again is not run again.

        Tasks that arrive before the first `ExecutorRegistered` are ignored, because the author does not know its `data`
        yet. The agent delivers them again with its answer to the next registration.
        """
        if self._is_stopping() or not self._has_registered:
            return
        for task in message.tasks:
            if task.task_id in self.tasks or task.task_id in self.unheard:
                continue
            self.unheard[task.task_id] = None
            if len(self.tasks) >= MAX_TASKS:
                text = f"the executor has {MAX_TASKS} tasks already"
                self._send_update(ctx, Status(task.task_id, TaskState.FAILED, Source.EXECUTOR, message=text))
                continue
            self.tasks[task.task_id] = task
            if not self.call(ctx, "on_launch", task):
                return

    @handles(KillExecutorTask, sender=Sender.AGENT)
    def on_kill(self, ctx: Context, sender: Address, message: KillExecutorTask) -> None:
        """Pass a kill to the author. A repeated kill is passed on only if it shortens the grace period."""
        task_id = message.task_id
        grace_ms = max(0, message.grace_ms)
        if task_id not in self.tasks:
            return
        if grace_ms < self.kills.get(task_id, grace_ms + 1):
            self.kills[task_id] = grace_ms
            self.call(ctx, "on_kill", task_id, grace_ms / 1000)

    @handles(ToExecutor, sender=Sender.AGENT)
    def on_to_executor(self, ctx: Context, sender: Address, message: ToExecutor) -> None:
        if self._has_registered:
            self.call(ctx, "on_message", message.data)

    @handles(ShutdownYourself, sender=Sender.AGENT)
    def on_shutdown(self, ctx: Context, sender: Address, message: ShutdownYourself) -> None:
        self._shut_down(ctx, max(0, message.grace_ms))

    def _shut_down(self, ctx: Context, grace_ms: int) -> None:
        if self._shutting_down or self._is_stopping():
            return
        self._shutting_down = True
        usable_ms = grace_ms * GRACE_PERMILLE // 1000
        ctx.set_timer("shutdown", usable_ms * 1_000)
        self.call(ctx, "on_shutdown", usable_ms / 1000)

    # -- blocking work ----------------------------------------------------------------------------------------------

    def start_thread(self, task: Task) -> None:
        """Start `run_task` for the task in a thread; see `Executor.on_launch`."""
        self.update(Status(task.task_id, TaskState.RUNNING, Source.EXECUTOR))
        self._in_threads[task.task_id] = task
        self.author._wanted_tasks[task.task_id] = task
        self.author._callback_host.start_thread(lambda: _run_task(self.author, task))

    def kill(self, task_id: TaskId, grace_s: float) -> None:
        """Kill a task in the default way; see `Executor.on_kill`."""
        if task_id in self._in_threads:
            self.author._wanted_tasks.pop(task_id, None)
            self.ctx.set_timer(GRACE_TIMER + task_id, round(grace_s * SECOND_US))
        else:
            self.author.update(task_id, TaskState.KILLED)

    def _deliver_posted(self, ctx: Context, value: Any) -> bool:
        if not isinstance(value, _Returned):
            return super()._deliver_posted(ctx, value)

        task_id = value.task.task_id
        if self.stopping or self._in_threads.get(task_id) is not value.task:  # its id may be a new task's by now
            return not self.ended

        if self.author.is_killed(value.task):  # it may have returned early, with a part of its result
            status = Status(task_id, TaskState.KILLED, Source.EXECUTOR)
        elif value.error:
            status = Status(task_id, TaskState.FAILED, Source.EXECUTOR, message=value.error)
        else:
            status = Status(task_id, TaskState.FINISHED, Source.EXECUTOR, data=value.data)
        self._send_update(ctx, status)
        return True

    # -- updates ----------------------------------------------------------------------------------------------------

    def update(self, status: Status) -> None:
        """Send a status update; see `Executor.update`."""
        self._check_running()
        if status.task_id not in self.tasks:
            raise LocalError(f"update: task {status.task_id!r} is not here, or a terminal state was reported already")
        if status.state not in TELLABLE:
            raise LocalError(f"update: an executor cannot report {status.state}; use one of {sorted(TELLABLE)}")
        if len(status.data) > MAX_STATUS_BYTES:
            raise LocalError(
                f"update: {len(status.data)} bytes of data for {status.task_id!r}; at most {MAX_STATUS_BYTES} are sent,"
                " write the rest to a file in the sandbox"
            )
        if len(self.unacknowledged) >= MAX_UNACKNOWLEDGED:
            raise LocalError(f"update: {MAX_UNACKNOWLEDGED} updates wait for the agent already")
        self._send_update(self.ctx, status)

    def _send_update(self, ctx: Context, status: Status) -> None:
        """Assign an id to the update, store it and send it."""
        self._updates += 1
        name = UpdateId(f"{self.container_id}:e{self._updates}")
        author = self.author
        named = replace(
            status,
            agent_id=author.agent_id,
            executor_id=author.executor_id,
            container_id=self.container_id,
            timestamp_us=ctx.now_us,
            update_id=name,
        )
        if status.state in TERMINAL:
            self.tasks.pop(status.task_id, None)
            self.kills.pop(status.task_id, None)
            author._wanted_tasks.pop(status.task_id, None)
            if self._in_threads.pop(status.task_id, None) is not None:
                ctx.cancel_timer(GRACE_TIMER + status.task_id)
        first = not self.unacknowledged
        self.unacknowledged[name] = named
        if self.connected:
            ctx.send(self.agent, ExecutorUpdate(author.framework_id, author.executor_id, named))
            if ctx.sometimes("executor-update-sent-twice"):
                ctx.send(self.agent, ExecutorUpdate(author.framework_id, author.executor_id, named))
            if first:
                ctx.set_timer("repeat", self._retries_us.wait)

    @handles(ExecutorAcknowledged, sender=Sender.AGENT)
    def on_acknowledged(self, ctx: Context, sender: Address, message: ExecutorAcknowledged) -> None:
        if self.unacknowledged.pop(UpdateId(message.update_id), None) is not None:
            self.unheard.pop(message.task_id, None)
            self._retries_us.reset()
            if not self.unacknowledged:
                ctx.cancel_timer("repeat")
                if self.stopping:
                    self._end(ctx, "stopped")

    def _repeat(self, ctx: Context) -> None:
        """Resend all unacknowledged updates, in order."""
        if self.connected and self.unacknowledged:
            for status in self.unacknowledged.values():
                ctx.send(self.agent, ExecutorUpdate(self.author.framework_id, self.author.executor_id, status))
            ctx.set_timer("repeat", self._retries_us.next())

    # -- the rest ---------------------------------------------------------------------------------------------------

    def message(self, data: bytes) -> None:
        """Send bytes to the framework; see `Executor.message`."""
        self._check_running()
        author = self.author
        if self.connected:
            self.ctx.send(self.agent, FromExecutor(author.framework_id, author.agent_id, author.executor_id, data))

    def stop(self) -> None:
        """End the executor's run; see `Executor.stop`."""
        self._check_running()
        self._stop(self.ctx)

    def _stop(self, ctx: Context) -> None:
        self.stopping = True
        if self.unacknowledged:
            ctx.set_timer("linger", STOP_LINGER_US)
        else:
            self._end(ctx, "stopped")

    def _on_driver_timer(self, ctx: Context, name: str) -> None:
        if name == "register" and not self.connected:
            self._register(ctx)
        elif name == "repeat":
            self._repeat(ctx)
        elif name == "give-up" and not self.connected:
            ctx.warn("agent_did_not_return", agent=self.agent)
            self._shut_down(ctx, LONELY_GRACE_MS)
        elif name == "shutdown" and not self.stopping:
            self._stop(ctx)
        elif name.startswith(GRACE_TIMER):
            task_id = TaskId(name.removeprefix(GRACE_TIMER))
            text = "run_task has not returned in time, and its thread runs on; let it ask is_killed more often"
            self._send_update(ctx, Status(task_id, TaskState.KILLED, Source.EXECUTOR, message=text))
        elif name == "linger":
            self._end(ctx, f"stopped; {len(self.unacknowledged)} updates were not kept")

    def _on_stop_request(self, ctx: Context, failover: bool) -> None:
        self._shut_down(ctx, LONELY_GRACE_MS)

    def _check_running(self) -> None:
        if self.ended or self.stopping:
            raise LocalError("the executor was stopped; nothing can be asked for after stop()")

    def _is_stopping(self) -> bool:
        return self.stopping

    def _from_agent(self, ctx: Context, sender: Address, _message: Message) -> Address | None:
        if sender == self.agent:
            return sender
        ctx.warn("not_our_agent", sender=sender)
        return None


def _run_task(author: Executor, task: Task) -> None:
    """Call the author's `run_task`, in the task's thread."""
    try:
        data = author.run_task(task)
        if not isinstance(data, bytes | None):
            raise LocalError(f"run_task has returned a {type(data).__name__}; return bytes or None")
        if data and len(data) > MAX_STATUS_BYTES:
            raise LocalError(f"run_task has returned {len(data)} bytes; at most {MAX_STATUS_BYTES}, so write a file")
    except BaseException as error:
        author._queue_posted(_Returned(task, error=error_text(error)))
        raise  # for the traceback in stderr
    author._queue_posted(_Returned(task, data or b""))


def error_text(error: BaseException) -> str:
    """Describe an author's exception in one line, for a status update."""
    line = " ".join(f"{type(error).__name__}: {error}".split())
    return line[:MAX_STATUS_CHARS].encode(errors="replace").decode()  # a file's name may not be valid Unicode
