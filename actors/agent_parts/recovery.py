"""Agent recovery after a restart: load the records, recover the containers, then register with the master.

Order: records -> RecoverContainers -> update every task's state -> register (Mesos: src/slave/slave.cpp `recover`;
MESOS-7539 explains why registration waits for the containers only). Executors re-register independently. If the
containerizer does not reply for a long time (the launcher or Docker hangs), the agent registers with its recorded
state, launches nothing, and reports why. It sends updates for its tasks once their states are known.
"""

from collections.abc import Mapping

from mesos_actor.actors.actor import SECOND_US, Context
from mesos_actor.actors.agent_parts.arrays import Array, RecordHolder, delete_ended, with_stand_ins
from mesos_actor.actors.agent_parts.executors import Executors
from mesos_actor.actors.agent_parts.launches import CONTAINERIZER, TaskOutcome, absent_outcome
from mesos_actor.actors.agent_parts.status_updates import StatusUpdates
from mesos_actor.actors.agent_parts.tasks import Tasks
from mesos_actor.actors.agent_parts.update_streams import Stream
from mesos_actor.actors.agent_parts.workload import (
    OWNER_PREFIX,
    Executor,
    HostedFramework,
    TaskRun,
    Workload,
    acknowledged_streams,
)
from mesos_actor.actors.settings import AgentSettings
from mesos_actor.protocol.ids import AgentId, ContainerId
from mesos_actor.protocol.messages.base import Record
from mesos_actor.protocol.messages.containers import (
    ContainerExited,
    ContainersRecovered,
    ForgetContainer,
    KnownSandbox,
    RecoverContainers,
    RecoveredContainer,
)
from mesos_actor.protocol.messages.records import AgentFrameworkRecord, ExecutorRecord, StreamRecord, TaskRecord
from mesos_actor.protocol.messages.values import OutputLimit, TaskReport
from mesos_actor.protocol.task_state import Reason, TaskState

RECOVER_TIMER = "recover"
"""The timer that repeats the recovery request to the containerizer."""
REPEAT_US = 5_000_000
"""Retry interval for the request to the containerizer."""
MAX_UNANSWERED = 2
"""The number of unanswered recovery requests after which the agent registers with its recorded state."""

EXECUTOR_VANISHED = TaskOutcome(
    TaskState.FAILED, Reason.EXIT_STATUS_UNKNOWN, "The agent was restarted and no record of the executor is left"
)
"""The outcome of a task whose executor is gone after the agent's restart."""


class Recovery:
    """The agent's part that recovers its tasks and executors, once after each restart. `running` is true while the
    request to the containerizer is pending.
    """

    def __init__(
        self, settings: AgentSettings, reports: StatusUpdates, tasks: Tasks, executors: Executors, workload: Workload
    ) -> None:
        self._settings = settings
        self._reports = reports
        self._tasks = tasks
        self._executors = executors
        self._workload = workload
        self._asked = 0
        #: Executors launched in an earlier boot. The launcher does not sync a start, so it may have forgotten theirs.
        self._before_reboot: frozenset[ContainerId] = frozenset()
        self._began_us = 0
        self.running = False

    @property
    def is_late(self) -> bool:
        """Whether recovery has taken so long that the agent registers without waiting for it."""
        return self.running and self._asked > MAX_UNANSWERED

    def may_be_queued(self, run: TaskRun) -> bool:
        """Whether only the containerizer can tell if this task has left its queue. A registration omits such tasks,
        because a new leader would count the resources of each."""
        return self.running and run.task.queued and not _has_started(run.stream)

    def load(self, ctx: Context, records: Mapping[str, Record], agent_id: AgentId) -> None:
        """Rebuild frameworks, executors, tasks and streams from their records, then ask for their containers."""
        self._began_us = ctx.now_us
        self._workload.owners.restore(records)
        records, arrays = with_stand_ins(records, agent_id)
        ended = acknowledged_streams(records)
        for key, record in records.items():
            if isinstance(record, AgentFrameworkRecord) and not key.startswith(OWNER_PREFIX):
                framework = HostedFramework(record.framework_id, record.info, record.former_roles)
                self._workload.frameworks[record.framework_id] = framework
            elif isinstance(record, StreamRecord) and key not in ended:
                self._reports.streams.restore(record)
        executors = [record for record in records.values() if isinstance(record, ExecutorRecord)]
        self._before_reboot = frozenset(
            executor.container_id for executor in executors if executor.boot_id != self._settings.boot_id
        )
        for executor in executors:
            self._load_executor(ctx, executor)
        for record in records.values():
            if isinstance(record, TaskRecord):
                self._load_task(ctx, record)
        for framework in list(self._workload.frameworks.values()):
            self._reports.forget_if_empty(ctx, framework)
        known: list[tuple[RecordHolder, TaskReport]] = [
            (key, stream.ended) for key, stream in ended.items() if stream.ended
        ]
        for array in arrays:
            self._join_array(array)
            known += [(array, array.report(index)) for index in sorted(array.ends.keys() - array.open)]
        delete_ended(ctx, self._workload.ended.restore(known))
        self._reports.composition.emit("recovered", ctx, records)
        self.running = True
        self._ask(ctx)

    def _load_executor(self, ctx: Context, record: ExecutorRecord) -> None:
        framework = self._workload.frameworks.get(record.framework_id)
        if framework is None:
            self._workload.counters.recovery_errors += 1
            ctx.warn("record_without_framework", framework=record.framework_id)
            return
        executor = Executor.new(record.framework_id, record.role, record.executor, record.container_id)
        executor.must_stop = record.must_stop
        executor.has_published_ports = record.has_published_ports
        executor.gpus = record.gpus
        self._workload.add_executor(framework, executor)

    def _load_task(self, ctx: Context, record: TaskRecord) -> None:
        framework = self._workload.frameworks.get(record.framework_id)
        if framework is None:
            self._workload.counters.recovery_errors += 1
            ctx.warn("record_without_framework", framework=record.framework_id, task=record.task.task_id)
            return
        key = (record.framework_id, record.task.task_id)
        stream = self._reports.streams.streams.get(key)
        launched_us = record.launched_us or ctx.now_us  # not in the records of queued tasks
        if stream is None:
            stream = self._reports.streams.open(record.framework_id, record.task.task_id, record.run_id, launched_us)
        elif not stream.history:
            stream.history.append((stream.running_since_us or launched_us, stream.state, "", ""))
        run = TaskRun(record.framework_id, record.role, record.task, record.container_id, stream)
        run.group_container = record.group_container
        run.origin = record.origin
        run.gpus = record.gpus
        self._workload.add_run(framework, run)
        if record.task.executor is None:
            if stream.terminal:
                ctx.send(CONTAINERIZER, ForgetContainer(run.container_id))
            else:
                self._workload.containers[run.container_id] = run
        elif not stream.terminal:
            self._join_executor(framework, run)

    def _join_array(self, array: Array) -> None:
        for index in array.open:
            if (run := self._workload.run(array.framework_id, array.task_id(index))) is not None:
                run.array = array
                run.index = index
                run.may_be_saved = True

    def _join_executor(self, framework: HostedFramework, run: TaskRun) -> None:
        """Attach a task to its executor. If that was removed at the crash, the task ends after container recovery."""
        executor = framework.executors.get(run.task.executor_id)
        if executor is not None and executor.container_id == run.container_id:
            run.executor = executor
            executor.add_task(run)

    def _ask(self, ctx: Context) -> None:
        self._asked += 1
        containers = self._workload.containers
        executors = tuple(name for name, entry in containers.items() if isinstance(entry, Executor))
        sandboxes = tuple(_sandbox(name, entry) for name, entry in containers.items())
        ctx.send(CONTAINERIZER, RecoverContainers(tuple(containers), executors, sandboxes))
        ctx.set_timer(RECOVER_TIMER, REPEAT_US)

    def on_timer(self, ctx: Context) -> None:
        if self.running:
            ctx.warn("recovery_slow", asked=self._asked)
            self._ask(ctx)

    def on_recovered(self, ctx: Context, message: ContainersRecovered) -> bool:
        """Update every task from the state of its container. Returns True if this message completes recovery."""
        if not self.running:
            return False
        self.running = False
        ctx.cancel_timer(RECOVER_TIMER)
        found = {container.container_id: container for container in message.containers}
        for run in self._workload.runs():
            # Only a container that still runs is certainly of this boot, whose monotonic clock began at the origin.
            if run.container_id in found and found[run.container_id].running and not run.stream.terminal:
                self._reports.streams.follow_clock(run.stream)
        for container_id, entry in list(self._workload.containers.items()):
            recovered = found.get(container_id)
            self._workload.set_pid(entry, 0 if recovered is None else recovered.pid)
            if isinstance(entry, Executor):
                self._recover_executor(ctx, entry, recovered)
            elif recovered is None:
                self._reports.end(ctx, entry, absent_outcome(_has_started(entry.stream)))
                self._tasks.kills.kill_group(ctx, entry.framework_id, entry.task.group)
            elif recovered.running:
                self._recover_running(ctx, entry, recovered)
            else:
                self._tasks.on_exited(ctx, CONTAINERIZER, _exited(recovered))
        for run in list(self._workload.runs()):
            if run.task.executor is not None and run.executor is None and not run.stream.terminal:
                self._reports.end(ctx, run, EXECUTOR_VANISHED)
        self._workload.counters.recovery_time_secs = max(0, ctx.now_us - self._began_us) / SECOND_US
        ctx.log("recovered", containers=len(found), tasks=self._workload.run_count)
        return True

    def _recover_running(self, ctx: Context, run: TaskRun, recovered: RecoveredContainer) -> None:
        """Recover a running task. No update is needed, unless RUNNING was never reported or a kill was in progress."""
        if run.stream.state is TaskState.KILLING:
            grace_ms = run.stream.kill_grace_ms
            self._tasks.kills.kill(ctx, run, max(0, run.task.kill_grace_ms) if grace_ms is None else grace_ms)
        self._tasks.report_running(ctx, run, recovered.image)
        self._tasks.configuration.resume(ctx, run)
        if run.stream.running_since_us:
            self._tasks.start_time_limit(ctx, run)

    def _return_timeout_ms(self, executor: Executor) -> int:
        timeout_ms = self._settings.executor_reregistration_timeout_ms
        if self._workload.frameworks[executor.framework_id].info.capabilities is None:
            return timeout_ms
        # A framework of Mesos' API. pymesos ignores MESOS_SUBSCRIPTION_BACKOFF_MAX, and pauses up to 15 s.
        return max(timeout_ms, self._settings.executor_registration_timeout_ms)

    def _recover_executor(self, ctx: Context, executor: Executor, recovered: RecoveredContainer | None) -> None:
        if recovered is None:
            for run in list(executor.runs.values()):
                may_have_started = _has_started(run.stream) or executor.container_id in self._before_reboot
                self._reports.end(ctx, run, EXECUTOR_VANISHED if may_have_started else absent_outcome(started=False))
            self._executors.remove_terminated(ctx, executor, EXECUTOR_VANISHED)
        elif recovered.running:
            executor.registered = True
            self._executors.resize(ctx, executor)
            for run in executor.runs.values():
                self._tasks.start_time_limit(ctx, run)
            if not executor.address:
                self._executors.await_registration(ctx, executor, self._return_timeout_ms(executor))
        else:
            self._executors.on_exited(ctx, executor, _exited(recovered))


def _sandbox(container_id: ContainerId, entry: TaskRun | Executor) -> KnownSandbox:
    command = entry.task.command if isinstance(entry, TaskRun) else entry.info.command
    resources = entry.task.resources if isinstance(entry, TaskRun) else entry.info.resources
    if command is None:
        return KnownSandbox(container_id, entry.framework_id, OutputLimit(), resources)
    return KnownSandbox(container_id, entry.framework_id, command.output, resources, command.results)


def _has_started(stream: Stream) -> bool:
    return stream.state is not TaskState.STAGING


def _exited(recovered: RecoveredContainer) -> ContainerExited:
    return ContainerExited(
        recovered.container_id,
        recovered.exit_status,
        recovered.signal,
        recovered.killed,
        recovered.text,
        recovered.limitation,
        recovered.statistics,
    )
