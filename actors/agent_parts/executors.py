"""Custom executors on an agent: launch, registration, task delivery, message relay, shutdown and cleanup.

Source: Mesos src/slave/slave.cpp `subscribe`, `executorTerminated`, `registerExecutorTimeout`.
"""

from collections.abc import Sequence

from msgspec.structs import replace

from mesos_actor.actors.actor import Context, handles
from mesos_actor.actors.agent_parts.agent_resources import AgentResources
from mesos_actor.actors.agent_parts.client_requests import ClientRequests
from mesos_actor.actors.agent_parts.file_syncs import FileSyncs, unsynced_outcome
from mesos_actor.actors.agent_parts.launches import (
    CONTAINERIZER,
    TaskOutcome,
    as_user,
    batches,
    executor_container,
    exit_text,
    limitation_reason,
    with_access,
    with_mesos_environment,
)
from mesos_actor.actors.agent_parts.registration import Registration
from mesos_actor.actors.agent_parts.shares import choose_gpus, with_share
from mesos_actor.actors.agent_parts.status_updates import RESIZE_TIMER, StatusUpdates
from mesos_actor.actors.agent_parts.update_streams import UpdateVerdict
from mesos_actor.actors.agent_parts.workload import Executor, HostedFramework, TaskRun, Workload, size_of, with_size
from mesos_actor.actors.composition import timer
from mesos_actor.actors.settings import AgentSettings
from mesos_actor.protocol.ids import (
    Address,
    ContainerId,
    ExecutorId,
    FrameworkId,
    Node,
    Principal,
    TaskId,
    address,
    host_of,
    node_of,
    run_id,
)
from mesos_actor.protocol.messages.agents import RunTasks
from mesos_actor.protocol.messages.bounds import MAX_LABELS_BYTES, MAX_STATUS_BYTES, MAX_STATUS_CHARS
from mesos_actor.protocol.messages.containers import (
    ContainerExited,
    FileData,
    FileList,
    ForgetContainer,
    KillContainer,
    ReadFile,
)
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
from mesos_actor.protocol.messages.jobs import claimed_properties
from mesos_actor.protocol.messages.scheduler import ExecutorLost, FromExecutor, Refused, ToExecutor
from mesos_actor.protocol.messages.values import CheckStatus, ExecutorInfo, Statistics, Status, Task
from mesos_actor.protocol.ownership import PREEMPTION, TRUSTED, may_act_for
from mesos_actor.protocol.resources.bundle import Resources
from mesos_actor.protocol.senders import Sender
from mesos_actor.protocol.task_state import TELLABLE, Reason, Source, TaskState

MAX_TIMESTAMP_US = 10**17
"""The latest time that an executor may report. It is in the year 5138; every format of dates can show it."""
_CODES = range(-(1 << 31), 1 << 31)
"""Exit statuses, signals and results of checks: 32 bits, as in Mesos' messages."""


def bounded(reported: Status, now_us: int) -> Status:
    """Return only the fields that an executor may set. What exceeds a limit is left out, or replaced by `now_us`."""
    data = reported.data
    labels = reported.labels
    text = reported.message[:MAX_STATUS_CHARS]
    if len(data) > MAX_STATUS_BYTES:
        text = f"{text} (its data, {len(data)} bytes, was left out: at most {MAX_STATUS_BYTES} are sent)"
        data = b""
    if sum(len(key) + len(value) + 1 for key, value in labels) > MAX_LABELS_BYTES:
        labels = ()
        text = f"{text} (its labels were left out: at most {MAX_LABELS_BYTES} characters are sent)"
    check = reported.check_status
    used = reported.statistics
    if used is not None:
        amounts = (used.cpu_time_ms, used.memory_peak_bytes)
        used = Statistics(*amounts) if all(0 <= amount < 1 << 48 for amount in amounts) else None
    return Status(
        reported.task_id,
        reported.state,
        Source.EXECUTOR,
        reported.reason,
        text,
        timestamp_us=reported.timestamp_us if 0 < reported.timestamp_us < MAX_TIMESTAMP_US else now_us,
        data=data,
        healthy=reported.healthy,
        exit_status=_code(reported.exit_status),
        signal=_code(reported.signal),
        statistics=used,
        labels=labels,
        check_status=None if check is None else CheckStatus(check.kind, _code(check.code)),
        changed_check=reported.changed_check,
    )


def _code(value: int | None) -> int | None:
    return value if value is not None and value in _CODES else None


MAX_UPDATE_NAME = 255
"""The longest id of an executor's update. Longer ids are refused, because they are stored to detect duplicates."""
_ENDS = TELLABLE - {TaskState.STARTING, TaskState.RUNNING, TaskState.KILLING}
KILLED_QUEUED = TaskOutcome(
    TaskState.KILLED, Reason.TASK_KILLED_DURING_LAUNCH, "Killed before it was delivered to the executor"
)
"""The outcome of a task that is killed before it reaches its executor."""


REGISTRATION_TIMER = "executor:"
"""Timer prefix, followed by the container id: the executor's registration deadline."""
IMAGE_PULL_MS = 3_600_000
"""The extra time for an executor's registration, until the container of an executor with an image has started."""
SHUTDOWN_TIMER = "shutdown:"
"""Timer prefix, followed by the container id: the executor's shutdown deadline."""

RECONCILE_TIMER = "reconcile-executor:"
"""Timer prefix, followed by the container id: the deadline for an update after a launch or a kill."""
RECONCILE_US = 10_000_000
"""The time after which an executor is reconciled if a launched task has no update, or a killed task has not ended."""

DUPLICATE_TIMER = "duplicate:"
"""Timer prefix, followed by the container id: the deadline for ending the tasks whose ids are in use elsewhere."""
DUPLICATE_GRACE_US = 5_000_000
"""The time that an executor has to end a task whose id is in use elsewhere. The executor does not choose this time,
because the task's resources are on offer to others already.
"""

STDERR_TIMER = "executor-stderr:"
"""Timer prefix, followed by the container id: the deadline for reading a failed executor's last error."""
STDERR_WAIT_US = 2_000_000
"""How long the agent waits for the read of a failed executor's stderr."""
STDERR_TAIL_BYTES = 8_192
"""How much of the end of a failed executor's stderr is read."""
MAX_ERROR_CHARS = 800
"""The most characters of a failed executor's last error line that are reported."""

MAX_RESENT_UPDATES = 1_000
"""Limit on updates accepted from one registration. The rest stay unacknowledged, so the executor retries them."""

NOT_REGISTERED = TaskOutcome(
    TaskState.FAILED, Reason.EXECUTOR_REGISTRATION_TIMEOUT, "The executor did not register with the agent in time"
)
"""The outcome of the tasks of an executor that has not registered in time."""
NOT_REREGISTERED = TaskOutcome(
    TaskState.GONE, Reason.EXECUTOR_REREGISTRATION_TIMEOUT, "The executor did not come back to the agent in time"
)
"""The outcome of the tasks of an executor that has not registered again in time."""
IMPOSTOR = TaskOutcome(
    TaskState.FAILED, Reason.EXECUTOR_TERMINATED, "The executor was killed because it claimed to be another executor"
)
"""The outcome of the tasks of an executor that has claimed another's container."""
KEPT_DUPLICATE = TaskOutcome(
    TaskState.FAILED,
    Reason.EXECUTOR_TERMINATED,
    "The executor was killed because it did not end a task whose id is in use on another host; use each task id once",
)
"""The outcome of the tasks of an executor that has not ended a duplicate task in time."""


class Executors:
    """The custom executors of this agent."""

    def __init__(
        self,
        settings: AgentSettings,
        registration: Registration,
        reports: StatusUpdates,
        workload: Workload,
        resources: AgentResources,
        syncs: FileSyncs,
        requests: ClientRequests,
    ) -> None:
        self._requests = requests
        self._syncs = syncs
        self._resources = resources
        self._settings = settings
        self._registration = registration
        self._reports = reports
        self._workload = workload

    # -- launch -----------------------------------------------------------------------------------------------------

    def find_or_launch(
        self, ctx: Context, framework: HostedFramework, request: RunTasks, info: ExecutorInfo, first_task: Resources
    ) -> Executor | str:
        """Return the executor for a new task, or the reason why there is none. Launches its container if needed."""
        executor = framework.executors.get(info.executor_id)
        role = request.role
        if executor is None:
            if self._workload.is_full_for(framework.info.principal, self._settings.max_executors, executors=True):
                return f"The agent runs {self._workload.executor_count} executors already (max_executors)"
            name = run_id(info.executor_id, ctx.rng.getrandbits(48))
            executor = Executor.new(framework.framework_id, role, info, name)
            executor.has_published_ports = self._workload.access.is_kept_off_host_network(
                framework.info.principal, role
            )
            share = info.resources + first_task
            executor.gpus = choose_gpus(share, self._workload, self._settings, self._resources.declared)
            self._workload.add_executor(framework, executor)
            ctx.persist(executor.record_key, executor.record(self._settings.boot_id))
            mailbox = address(ctx.node, ctx.name)
            agent_id = self._registration.agent_id
            command = as_user(info.command, framework.info)
            launch = executor_container(executor.framework_id, info, command, name, agent_id, mailbox)
            launch = with_share(launch, executor, self._settings, self._registration, self._workload, share)
            if self._resources.volumes:
                launch = self._resources.bind(launch)
            if endpoint := self._settings.http_endpoint:
                launch = with_mesos_environment(launch, endpoint, info.executor_id, role, info.shutdown_grace_ms)
            owner = framework.info.principal
            launch = with_access(launch, self._workload.access, owner, role, request.secrets)
            executor.requested_size = size_of(executor, self._workload, self._settings, ctx.node)
            launch = with_size(launch, executor.requested_size)
            launch = replace(launch, principal=owner, lease=self._registration.lease)
            ctx.send(CONTAINERIZER, launch)
            pull_ms = IMAGE_PULL_MS if command.image else 0
            self.await_registration(ctx, executor, self._settings.executor_registration_timeout_ms + pull_ms)
        elif executor.stopping or executor.must_stop:
            return "The executor is being ended"
        elif not executor.address and len(executor.runs) >= self._settings.max_queued_tasks:
            return f"{self._settings.max_queued_tasks} tasks wait for this executor already (max_queued_tasks)"
        return executor

    def resize(self, ctx: Context, executor: Executor) -> None:
        """Resize the container to the total resources of the executor and its tasks, if that total has changed."""
        if executor.container_id in self._workload.containers:
            update = size_of(executor, self._workload, self._settings, ctx.node)
            if update != executor.requested_size:
                executor.requested_size = update
                ctx.send(CONTAINERIZER, update)

    @timer(RESIZE_TIMER)
    def on_resize_timer(self, ctx: Context, name: str) -> None:
        if (executor := self._workload.shrinking.pop(ContainerId(name), None)) is not None:
            self.resize(ctx, executor)

    def await_fetch(self, ctx: Context, container_id: ContainerId) -> None:
        """Put off the registration's deadline of an executor whose image or files are on their way."""
        executor = self._workload.containers.get(container_id)
        if isinstance(executor, Executor) and executor.is_fetching and not executor.registered:
            self.await_registration(ctx, executor, self._settings.executor_registration_timeout_ms + IMAGE_PULL_MS)

    def await_registration(self, ctx: Context, executor: Executor, timeout_ms: int) -> None:
        """Terminate the executor unless it registers within `timeout_ms`."""
        ctx.set_timer(REGISTRATION_TIMER + executor.container_id, timeout_ms * 1_000)

    def deliver(self, ctx: Context, executor: Executor, tasks: list[Task]) -> None:
        """Give tasks to an executor; one that has not registered gets them when it does."""
        if executor.address:
            for batch in batches(tasks):
                executor.send(ctx, LaunchTasks(batch))
            self._reconcile_later(ctx, executor)

    def _reconcile_later(self, ctx: Context, executor: Executor) -> None:
        """Schedule a reconciliation with the executor, in case the message just sent is lost."""
        if not executor.is_reconciling:
            executor.is_reconciling = True
            ctx.set_timer(RECONCILE_TIMER + executor.container_id, RECONCILE_US)

    @timer(RECONCILE_TIMER)
    def on_reconcile_timer(self, ctx: Context, name: str) -> None:
        """Reconcile with the executor: it registers again, and then receives the requests that it missed."""
        executor = self._workload.containers.get(ContainerId(name))
        if not isinstance(executor, Executor):
            return
        executor.is_reconciling = False
        silent = any(r.stream.state is TaskState.STAGING or r.kill_grace_ms is not None for r in executor.runs.values())
        if silent and executor.address and not executor.stopping:
            executor.send(ctx, ReconcileExecutor())
            self._reconcile_later(ctx, executor)

    @timer(REGISTRATION_TIMER)
    def on_registration_timer(self, ctx: Context, name: str) -> None:
        executor = self._workload.containers.get(ContainerId(name))
        if isinstance(executor, Executor) and not executor.address and not executor.stopping:
            self._destroy(ctx, executor, NOT_REREGISTERED if executor.registered else NOT_REGISTERED)

    # -- from the executor ------------------------------------------------------------------------------------------

    @handles(RegisterExecutor, sender=Sender.NEW_EXECUTOR)
    def on_register(self, ctx: Context, sender: Address, message: RegisterExecutor) -> None:
        """Register or re-register an executor: accept its pending updates and resend the requests that it missed."""
        executor = self._workload.executor(message.framework_id, message.executor_id)
        if executor is None or executor.container_id != message.container_id or executor.stopping:
            ctx.warn("unknown_executor", sender=sender, executor=message.executor_id, container=message.container_id)
            ctx.send(sender, ShutdownYourself(executor.info.shutdown_grace_ms if executor is not None else 0))
            return
        executor.address = sender
        executor.channel = None
        self.connect(ctx, executor, message.unacknowledged_tasks, message.unacknowledged_updates)

    def connect(self, ctx: Context, executor: Executor, tasks: Sequence[TaskId], updates: Sequence[Status]) -> None:
        """Register an executor, given its unacknowledged tasks and updates, and send it what it lacks."""
        executor.registered = True
        ctx.cancel_timer(REGISTRATION_TIMER + executor.container_id)
        framework = self._workload.frameworks[executor.framework_id]
        host = host_of(address(ctx.node, ctx.name))
        executor.send(ctx, ExecutorRegistered(self._registration.agent_id, executor.info, framework.info, host))
        for status in updates[:MAX_RESENT_UPDATES]:
            self._handle_update(ctx, executor, status)
        has = frozenset(tasks)
        runs = [run for run in executor.runs.values() if not run.awaits_sync]
        lacking = [r.task for r in runs if r.stream.state is TaskState.STAGING and r.task.task_id not in has]
        self.deliver(ctx, executor, lacking)
        for run in runs:
            if run.kill_grace_ms is not None:
                executor.send(ctx, KillExecutorTask(run.task.task_id, run.kill_grace_ms))
                self._start_duplicate_deadline(ctx, executor, run)
        if executor.must_stop:
            self.shut_down(ctx, executor)

    def kill_if_impostor(self, ctx: Context, principal: Principal, claimed: ContainerId) -> bool:
        """Return whether `principal` is an executor that claims another's container. If so, disconnect and kill it."""
        kind, _, own = principal.partition(":")
        if kind != "executor" or own == claimed:
            return False
        executor = self._workload.containers.get(ContainerId(own))
        if isinstance(executor, Executor) and executor.ending is None:
            ctx.warn("executor_cut_off", container=own, claimed=claimed)
            self._destroy(ctx, executor, IMPOSTOR)
            self.disconnect(ctx, executor)
        return True

    def admitted(self, ctx: Context, sender: Address, message: RegisterExecutor) -> Address | None:
        """Return the sender if its key is valid for the container that it names; otherwise send a refusal."""
        container_id = message.container_id
        if ctx.principal in TRUSTED or ctx.principal == f"executor:{container_id}":
            return sender
        ctx.warn("executor_not_admitted", sender=sender, principal=ctx.principal, container=container_id)
        text = f"principal '{ctx.principal}' may not speak for container '{container_id}'"
        ctx.send(sender, Refused("unauthorized", text, fatal=True, about="RegisterExecutor"))
        self.kill_if_impostor(ctx, ctx.principal, container_id)
        return None

    @handles(ExecutorUpdate, sender=Sender.EXECUTOR)
    def on_update(self, ctx: Context, executor: Executor, message: ExecutorUpdate) -> None:
        self._handle_update(ctx, executor, message.status)

    def _handle_update(self, ctx: Context, executor: Executor, status: Status) -> None:
        """Persist and forward an executor's update, then acknowledge it. Permanently rejected updates are acknowledged
        too, or the executor would retry them forever."""
        name = status.update_id
        if not name or len(name) > MAX_UPDATE_NAME:
            self._workload.counters.invalid_status_updates += 1
            ctx.warn("update_without_name", executor=executor.info.executor_id, task=status.task_id)
            return
        run = executor.runs.get(status.task_id)
        if status.state is TaskState.STAGING:
            self._workload.counters.invalid_status_updates += 1
            ctx.warn("executor_broke_rules", executor=executor.info.executor_id, task=status.task_id, state="STAGING")
            self.shut_down(ctx, executor)
            return
        if run is not None and run.awaits_sync:
            return
        if run is not None and status.state in TELLABLE:
            verdict = self._reports.streams.verdict(run.stream, status.state, name)
            if verdict is UpdateVerdict.FULL:
                return
            if verdict is UpdateVerdict.NEW:
                if not self._reports.streams.has_space_for(status):
                    return
                if self._needs_sync(run, status):
                    self._finish_after_sync(ctx, executor, run, status)
                    return
                self._record_update(ctx, executor, run, status)
            elif verdict is UpdateVerdict.TOO_LATE:
                self._workload.counters.invalid_status_updates += 1
                ctx.warn("update_ignored", task=status.task_id, state=status.state, newest_state=run.stream.state)
        elif run is not None:
            self._workload.counters.invalid_status_updates += 1
            ctx.warn("update_ignored", task=status.task_id, state=status.state, newest_state=run.stream.state)
        if executor.address:
            executor.send(ctx, ExecutorAcknowledged(status.task_id, name))

    def _needs_sync(self, run: TaskRun, status: Status) -> bool:
        if status.state is not TaskState.FINISHED:
            return False
        return not claimed_properties(self._workload.frameworks[run.framework_id].info.labels).delivers_results

    def _finish_after_sync(self, ctx: Context, executor: Executor, run: TaskRun, success: Status) -> None:
        def finish(ctx: Context, error: str) -> None:
            if run.stream.terminal:  # recovery has found no container
                return
            if error:
                self._reports.end(ctx, run, unsynced_outcome(error))
            else:
                self._record_update(ctx, executor, run, success)
            if executor.address:
                executor.send(ctx, ExecutorAcknowledged(success.task_id, success.update_id))
            if executor.held_exit and not any(other.awaits_sync for other in executor.runs.values()):
                self.on_exited(ctx, executor, executor.held_exit)

        run.awaits_sync = True
        self._workload.limited.pop(run.stream.run_id, None)  # the disk's time is not the task's
        self._syncs.after_sync(ctx, executor, finish)

    def _record_update(self, ctx: Context, executor: Executor, run: TaskRun, reported: Status) -> None:
        status = replace(
            bounded(reported, ctx.now_us),
            agent_id=self._registration.agent_id,
            executor_id=executor.info.executor_id,
            container_id=executor.container_id,
            update_id=run.stream.next_update_id(),
        )
        if run.overdue and status.state in (TaskState.KILLED, TaskState.FINISHED):
            status = replace(status, state=TaskState.FAILED, reason=Reason.MAX_COMPLETION_TIME_REACHED)
        leaving = self._workload.frameworks[run.framework_id].leaving
        if status.state in _ENDS:
            if leaving:
                self._reports.end(ctx, run, KILLED_QUEUED)
            else:
                self._reports.end_with_status(ctx, run, status, reported.update_id)
        elif not leaving:
            self._reports.record(ctx, run.stream, status, reported.update_id, run)

    def registered(self, ctx: Context, sender: Address, message: ExecutorUpdate | FromExecutor) -> Executor | None:
        """Return the executor that the message names, if it registered from `sender`."""
        executor = self._workload.executor(message.framework_id, message.executor_id)
        if executor is not None and self.kill_if_impostor(ctx, ctx.principal, executor.container_id):
            executor = None
        if executor is not None and sender == executor.address:
            return executor
        ctx.warn("not_from_executor", sender=sender, principal=ctx.principal)
        return None

    @handles(FromExecutor, sender=Sender.EXECUTOR)
    def on_from_executor(self, ctx: Context, executor: Executor, message: FromExecutor) -> None:
        """Relay to the framework, at most once."""
        if self._registration.connected and not self._is_role_lost(executor):
            ctx.send(self._registration.master, replace(message, agent_id=self._registration.agent_id))
            self._workload.counters.valid_framework_messages += 1
        else:
            self._workload.counters.invalid_framework_messages += 1

    def _is_role_lost(self, executor: Executor) -> bool:
        owner = self._workload.frameworks[executor.framework_id].info.principal
        return self._workload.access.lost_role_error(owner, (executor.role,)) is not None

    def on_link_lost(self, ctx: Context, node: Node) -> None:
        """Executors in that process must register again, within the timeout of a first registration."""
        for executor in self._workload.executors():
            if executor.address and node_of(executor.address) == node:
                self.disconnect(ctx, executor)

    def disconnect(self, ctx: Context, executor: Executor) -> None:
        """Forget the executor's address. It is killed unless it registers again within the registration timeout."""
        executor.address = Address("")
        executor.channel = None
        if not executor.stopping:
            self.await_registration(ctx, executor, self._settings.executor_registration_timeout_ms)

    # -- from the framework -----------------------------------------------------------------------------------------

    @handles(ToExecutor, sender=Sender.ANYBODY)
    def on_to_executor(self, ctx: Context, sender: Address, message: ToExecutor) -> None:
        """Relay to the executor, at most once. The sender is the master or, for bulk data, the framework itself."""
        self.relay(ctx, sender, ctx.principal, message)

    def relay(self, ctx: Context, sender: Address, principal: Principal, message: ToExecutor) -> None:
        """Pass a message to its executor, if that is connected, its owner still has its role, and `principal` may act
        for the framework."""
        framework = self._workload.frameworks.get(message.framework_id)
        executor = self._workload.executor(message.framework_id, message.executor_id)
        if framework is None or executor is None or not executor.address or self._is_role_lost(executor):
            self._workload.counters.invalid_framework_messages += 1
            return
        if may_act_for(framework.info.principal, principal):
            self._workload.counters.valid_framework_messages += 1
            executor.send(ctx, message)
        else:
            self._workload.counters.invalid_framework_messages += 1
            ctx.warn("not_from_framework", sender=sender, principal=principal, framework=message.framework_id)

    def kill(self, ctx: Context, executor: Executor, run: TaskRun, grace_ms: int) -> None:
        """Kill a task. An undelivered task ends at once; if it was the last one, its executor ends too."""
        if run.awaits_sync:
            run.kill_grace_ms = grace_ms
            return
        if not executor.registered and not executor.address:
            self._reports.end(ctx, run, KILLED_QUEUED)
            if not executor.runs:
                self.shut_down(ctx, executor)
            return
        run.kill_grace_ms = grace_ms if run.kill_grace_ms is None else min(grace_ms, run.kill_grace_ms)
        if executor.address:
            executor.send(ctx, KillExecutorTask(run.task.task_id, grace_ms))
            self._reconcile_later(ctx, executor)

    def await_end_of_duplicate(self, ctx: Context, executor: Executor, run: TaskRun) -> None:
        """Kill the executor unless `run` ends within DUPLICATE_GRACE_US.

        For an executor that may still reconnect, that time begins when the executor does so and learns of the kill.
        """
        run.is_duplicate = True
        if executor.address or executor.stopping:
            self._start_duplicate_deadline(ctx, executor, run)

    def _start_duplicate_deadline(self, ctx: Context, executor: Executor, run: TaskRun) -> None:
        """Start the deadline for ending a duplicate, only once for a task, so that reconnecting gains the executor no
        time.
        """
        if run.is_duplicate and not run.has_duplicate_deadline:
            run.has_duplicate_deadline = True
            ctx.set_timer(f"{DUPLICATE_TIMER}{executor.container_id}/{run.task.task_id}", DUPLICATE_GRACE_US)

    @timer(DUPLICATE_TIMER)
    def on_duplicate_timer(self, ctx: Context, name: str) -> None:
        """Kill the executor if it still has the duplicate. The timer is left to run out when the task ends."""
        container_id, _, task_id = name.partition("/")
        executor = self._workload.containers.get(ContainerId(container_id))
        if not isinstance(executor, Executor):
            return

        run = executor.runs.get(TaskId(task_id))
        if run is not None and run.has_duplicate_deadline and not run.awaits_sync:
            self._destroy(ctx, executor, executor.ending or KEPT_DUPLICATE)

    def shut_down_reliably(self, ctx: Context, executor: Executor) -> None:
        """Like `shut_down`, but a restarted agent repeats it."""
        if not executor.must_stop:
            executor.must_stop = True
            ctx.persist(executor.record_key, executor.record(self._settings.boot_id))
        self.shut_down(ctx, executor)

    def preempt(self, ctx: Context, executor: Executor) -> None:
        """Kill the executor's container at once. Its tasks end as preempted."""
        for run in executor.runs.values():
            run.killed_by = PREEMPTION
        self._destroy(
            ctx, executor, TaskOutcome(TaskState.KILLED, Reason.EXECUTOR_TERMINATED, "Its executor was killed")
        )

    def shut_down(self, ctx: Context, executor: Executor) -> None:
        """Ask the executor to end its tasks and exit. Its container is killed after the grace period."""
        if executor.stopping:
            return
        if not executor.address:
            self._destroy(ctx, executor, None)
            return
        executor.stopping = True
        grace_ms = max(0, executor.info.shutdown_grace_ms)
        executor.send(ctx, ShutdownYourself(grace_ms))
        ctx.set_timer(SHUTDOWN_TIMER + executor.container_id, grace_ms * 1_000)

    @timer(SHUTDOWN_TIMER)
    def on_shutdown_timer(self, ctx: Context, name: str) -> None:
        if name in self._workload.containers:
            ctx.send(CONTAINERIZER, KillContainer(ContainerId(name), 0))

    def _destroy(self, ctx: Context, executor: Executor, ending: TaskOutcome | None) -> None:
        executor.stopping = True
        executor.ending = ending
        ctx.cancel_timer(REGISTRATION_TIMER + executor.container_id)
        ctx.send(CONTAINERIZER, KillContainer(executor.container_id, 0))

    # -- the end ----------------------------------------------------------------------------------------------------

    def on_exited(self, ctx: Context, executor: Executor, exited: ContainerExited) -> None:
        """The executor's container has exited, which ends all its tasks. Those that it has finished end first."""
        if self._syncs.is_syncing(executor.container_id):
            executor.stopping = True
            executor.held_exit = exited
            return

        # After a signal or a limit, the last line is whatever the executor happened to print.
        has_failed = bool(exited.exit_status) and not exited.limitation and not exited.killed
        if has_failed and executor.runs and executor.last_error is None:
            executor.stopping = True
            executor.held_exit = exited
            self._read_last_error(ctx, executor)
            return

        text = f"The executor has ended. {exit_text(exited)}"
        if executor.last_error:
            text += f". Its stderr ends with: {executor.last_error}"
        reason = limitation_reason(exited.limitation) if exited.limitation else Reason.EXECUTOR_TERMINATED
        self.remove_terminated(ctx, executor, TaskOutcome(TaskState.FAILED, reason, text), exited)

    def _read_last_error(self, ctx: Context, executor: Executor) -> None:
        if executor.is_reading_stderr:  # an exit is reported repeatedly
            return
        executor.is_reading_stderr = True
        name = executor.container_id

        def on_file(ctx: Context, file: FileData | FileList) -> None:
            assert isinstance(file, FileData)
            ctx.cancel_timer(STDERR_TIMER + name)
            self.end_with_stderr(ctx, name, file.data)

        ctx.set_timer(STDERR_TIMER + name, STDERR_WAIT_US)
        tail = ReadFile(name, executor.framework_id, "stderr", -STDERR_TAIL_BYTES, STDERR_TAIL_BYTES)
        self._requests.read_own(ctx, tail, on_file)

    @timer(STDERR_TIMER)
    def end_with_stderr(self, ctx: Context, name: str, tail: bytes = b"") -> None:
        executor = self._workload.containers.get(ContainerId(name))
        if isinstance(executor, Executor) and executor.held_exit is not None:
            _, _, line = tail.decode(errors="replace").strip().rpartition("\n")
            executor.last_error = "".join(filter(str.isprintable, line[:MAX_ERROR_CHARS]))
            self.on_exited(ctx, executor, executor.held_exit)

    def remove_terminated(
        self, ctx: Context, executor: Executor, outcome: TaskOutcome, exited: ContainerExited | None = None
    ) -> None:
        """Remove the executor and end its tasks with `outcome`, or with the agent's own reason for terminating it."""
        self._resources.sizes.on_ended(ctx, executor.container_id)
        self._workload.containers.pop(executor.container_id, None)
        self._workload.counters.executors_terminated += 1
        framework = self._workload.frameworks[executor.framework_id]
        for run in list(executor.runs.values()):
            self._reports.end(ctx, run, executor.ending or outcome)
        for name in (REGISTRATION_TIMER, SHUTDOWN_TIMER, RECONCILE_TIMER, RESIZE_TIMER):
            ctx.cancel_timer(name + executor.container_id)
        self._workload.shrinking.pop(executor.container_id, None)
        ctx.persist(executor.record_key, None)
        ctx.send(CONTAINERIZER, ForgetContainer(executor.container_id))
        self._workload.remove_executor(framework, executor)
        if self._registration.connected and not framework.leaving:
            self._send_lost(ctx, executor, exited)
        self._reports.forget_if_empty(ctx, framework)

    def on_missing(self, ctx: Context, missing: tuple[tuple[FrameworkId, ExecutorId], ...]) -> None:
        """Report the executors that the master expects here but that do not exist."""
        for framework_id, executor_id in missing:
            if self._workload.executor(framework_id, executor_id) is None:
                lost = ExecutorLost(self._registration.agent_id, executor_id, framework_id=framework_id)
                ctx.send(self._registration.master, lost)

    def _send_lost(self, ctx: Context, executor: Executor, exited: ContainerExited | None) -> None:
        lost = ExecutorLost(
            self._registration.agent_id,
            ExecutorId(executor.info.executor_id),
            exited.exit_status if exited is not None else None,
            exited.signal if exited is not None else None,
            executor.framework_id,
            executor.container_id,
        )
        ctx.send(self._registration.master, lost)
