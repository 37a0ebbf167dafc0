"""Kills on an agent: of a task, of the rest of its group, and of all that a removed framework runs.

The tasks of a group share their fate, as in Mesos' default executor; sidecars are as in Kubernetes.

An eviction is a stop that the cluster needs: for a preemption, a drain, a reboot or a volume's move. `TaskKills.evict`
begins each of them. A task that has asked for a warning gets that signal first, and time to act on it. Then come the
stop signal, the grace period and SIGKILL. From the warning on the task is KILLING, so no exit counts as its success.

A shutdown delay is the pause between a task's KILLING update and its first signal (Nomad: shutdown_delay). The update
removes the task from its service's endpoints, and proxies stop using the task during the pause. The deadline is not
persisted: a restarted agent finds the task KILLING and waits again, because the update may not have left yet.

Source: Mesos src/slave/slave.cpp `killTask`, `shutdownExecutor`, `shutdownFramework`.
"""

from collections.abc import Callable, Collection

from msgspec.structs import replace

from mesos_actor.actors.actor import Context, handles
from mesos_actor.actors.agent_parts.executors import Executors
from mesos_actor.actors.agent_parts.launches import CONTAINERIZER, TaskOutcome
from mesos_actor.actors.agent_parts.status_updates import StatusUpdates
from mesos_actor.actors.agent_parts.task_queues import TaskQueues
from mesos_actor.actors.agent_parts.workload import TaskRun, Workload
from mesos_actor.actors.composition import timer
from mesos_actor.actors.task_history import EVICTIONS
from mesos_actor.protocol.durations import exact_text
from mesos_actor.protocol.ids import Address, ContainerId, FrameworkId, TaskId
from mesos_actor.protocol.messages.agents import KillTaken, KillTask, ShutdownExecutor, ShutdownFramework
from mesos_actor.protocol.messages.containers import KillContainer
from mesos_actor.protocol.messages.scheduler import WARN_FIRST
from mesos_actor.protocol.ownership import EVICTORS
from mesos_actor.protocol.senders import Sender
from mesos_actor.protocol.suggestions import command, task_words
from mesos_actor.protocol.task_state import Notice, Reason, TaskState

DELAY_TIMER = "shutdown-delay:"
"""Timer prefix, followed by the container id: the end of a task's warning or shutdown delay."""
WARNING_MS = 30_000
"""The most time from an eviction's warning to its stop signal, unless the operator has allowed more."""


def members_to_kill(members: Collection[TaskRun], has_failed: bool) -> list[TaskRun]:
    """Return the members to kill after one has ended. Sidecars serve the other tasks until the last has ended."""
    live = [run for run in members if not run.stream.terminal and run.executor is None]
    main = [run for run in live if not run.task.sidecar]
    if main and not has_failed:
        return []
    return [run for run in main or live if run.stream.state is not TaskState.KILLING]


def sidecar_failure(run: TaskRun, outcome: TaskOutcome) -> str:
    """Return the text with which the group's other tasks fail; empty unless a sidecar has ended by its own fault."""
    why = "" if run.stream.checks is None else run.stream.checks.fatal_failure
    if outcome.state is TaskState.FAILED and outcome.reason is not Reason.EXIT_STATUS_UNKNOWN:
        why = outcome.message
    if why and run.task.init:
        see = f"; see: {command('logs', *task_words(run.framework_id, run.task.task_id))}" if run.pid else ""
        return f"Its init step {run.task.name} has failed: {why}{see}"
    return f"Its sidecar {run.task.task_id} has failed: {why}" if why and run.task.sidecar else ""


def _idle_end_text(run: TaskRun) -> str:
    return (
        f"Ended at its idle limit: for {exact_text(run.task.idle_limit_ms)} it had next to no CPU or GPU use, and no "
        "traffic in a session. For longer pauses, raise --idle-limit"
    )


def idle_outcome(run: TaskRun, killed: TaskOutcome) -> TaskOutcome:
    """Return the outcome of a task that was killed for its idle limit."""
    return replace(killed, state=TaskState.FAILED, reason=Reason.IDLE_LIMIT_REACHED, message=_idle_end_text(run))


def idle_notice(run: TaskRun) -> str:
    """Return `ExecResult.notice`: the end at the idle limit, or a warning that no traffic has answered yet."""
    if run.stream.is_idle:
        return f"{run.task.task_id}: {_idle_end_text(run)}"
    if not run.stream.history:
        return ""

    told_us, _, reason, message = run.stream.history[-1]
    if reason == Notice.IDLE_WARNING and run.traffic_us < told_us:
        return f"{run.task.task_id}: {message}"
    return ""


def stop_cause(run: TaskRun, workload: Workload) -> str:
    """Return why a task has got its stop signal, to follow "the task was"; empty if it has not got that signal."""
    framework = workload.frameworks.get(run.framework_id)
    is_signalled = run.kill_grace_ms is not None and not (run.owes_delay or run.stop_signal_us)
    if run.overdue:
        return "ended at its time limit"
    if is_signalled and run.stream.is_idle:
        return f"idle. {_idle_end_text(run)}"
    if is_signalled and run.killed_by:
        return EVICTIONS.get(run.killed_by, f"killed by {run.killed_by}")
    if framework is None or framework.leaving:
        return "killed because its job was cancelled or has ended"
    if workload.is_host_ending:
        return "killed because its host is ending"
    return f"killed; see: {command('why', *task_words(run.framework_id, run.task.task_id))}" if is_signalled else ""


class TaskKills:
    """The agent's part that starts the kills of tasks. `Tasks` and `Executors` report the ends that follow."""

    def __init__(
        self,
        reports: StatusUpdates,
        executors: Executors,
        workload: Workload,
        queues: TaskQueues,
        warn: Callable[[Context, TaskRun], None],
    ) -> None:
        self._warn = warn
        self._reports = reports
        self._executors = executors
        self._workload = workload
        self._queues = queues
        #: Container whose stop signal is postponed -> the shortest grace period requested so far.
        self._grace_ms: dict[ContainerId, int] = {}

    @handles(KillTask, sender=Sender.LEADER)
    def on_kill(self, ctx: Context, sender: Address, message: KillTask) -> None:
        self._kill_task(ctx, sender, message)
        if message.killed_by:
            ctx.send(sender, KillTaken(message.framework_id, message.task_id))

    def _kill_task(self, ctx: Context, sender: Address, message: KillTask) -> None:
        """Kill a task. A repeat can only shorten the grace period, which the containerizer and executor enforce."""
        run = self._workload.run(message.framework_id, message.task_id)
        if run is None:
            if self._queues.kill(ctx, message):
                return
            if (message.framework_id, message.task_id) not in self._reports.streams.streams:
                text = "The agent does not know this task"
                self._reports.drop_once(
                    ctx, sender, (message.framework_id, message.task_id), Reason.EXECUTOR_TERMINATED, text
                )
            return
        if run.stream.terminal:
            return
        run.killed_by = message.killed_by or run.killed_by
        run.owes_delay &= message.grace_ms != 0
        grace_ms = message.grace_ms if message.grace_ms >= 0 else max(0, run.task.kill_grace_ms)
        if run.executor is not None:
            if message.is_duplicate:
                self._executors.await_end_of_duplicate(ctx, run.executor, run)
            self._executors.kill(ctx, run.executor, run, grace_ms)
        elif run.task.warning is None:
            self.kill(ctx, run, grace_ms)
        else:
            self._kill_with_warning(ctx, run, message, grace_ms)

    def _kill_with_warning(self, ctx: Context, run: TaskRun, message: KillTask, grace_ms: int) -> None:
        """Kill a task that has asked to be warned of the cluster's stops."""
        is_eviction = message.killed_by in EVICTORS
        if message.grace_ms == WARN_FIRST:
            self.evict(ctx, run, warning_ms=max(message.warning_ms, WARNING_MS))
        elif is_eviction and message.grace_ms >= 0:
            self.evict(ctx, run, within_ms=message.grace_ms)
        elif is_eviction and message.within_ms:
            self.evict(ctx, run, warning_ms=None, within_ms=message.within_ms)
        elif is_eviction:
            self.evict(ctx, run)
        else:
            # The job's own scheduler lets a warned task go on saving, but a person does not wait for that.
            if message.killed_by or message.grace_ms >= 0:
                run.stop_signal_us = 0
            self.kill(ctx, run, grace_ms)

    def evict(
        self, ctx: Context, run: TaskRun, warning_ms: int | None = WARNING_MS, within_ms: int | None = None
    ) -> None:
        """Stop a command task for the cluster's sake. A repeat can only hasten the stop.

        `warning_ms` limits the time for acting on the task's warning, and `within_ms` limits that time and the grace
        period together. If the two do not fit, each gets at least half. For example, with a warning of 5 min, a grace
        of 10 s and 30 s in all, the stop signal comes after 20 s; with a grace of 30 s, after 15 s.
        """
        grace_ms = max(0, run.task.kill_grace_ms)
        warning = run.task.warning
        is_undisturbed = run.stream.running_since_us and run.kill_grace_ms is None and not run.overdue

        left_ms = max(0, run.stop_signal_us - ctx.now_us) // 1_000
        if warning is not None and is_undisturbed:
            left_ms = warning.before_ms
        if warning_ms is not None:
            left_ms = min(left_ms, warning_ms)
        if within_ms is not None:
            left_ms = min(left_ms, max(within_ms - grace_ms, within_ms // 2))
            grace_ms = min(grace_ms, within_ms - left_ms)

        run.stop_signal_us = ctx.now_us + left_ms * 1_000 if left_ms else 0
        self.kill(ctx, run, grace_ms)
        if is_undisturbed and left_ms:
            self._warn(ctx, run)

    def kill(self, ctx: Context, run: TaskRun, grace_ms: int) -> None:
        """Kill a command task. KILLING is reported once, and only after RUNNING was reported."""
        self._reports.send_start(ctx, run)
        is_postponed = run.owes_delay or run.stop_signal_us
        earlier_ms = run.stream.kill_grace_ms
        run.kill_requested_us = run.kill_requested_us or ctx.now_us
        run.kill_grace_ms = grace_ms
        run.stream.kill_grace_ms = grace_ms if earlier_ms is None else min(grace_ms, earlier_ms)
        if run.stream.state is TaskState.RUNNING:
            self._reports.send_state(ctx, run, TaskState.KILLING)
        elif is_postponed and run.stream.state is TaskState.KILLING and run.stream.kill_grace_ms != earlier_ms:
            # During the delay, the launcher does not know the grace period yet.
            ctx.persist(run.stream.record_key, self._reports.streams.save(run.stream))
        if not self._postpone(ctx, run, grace_ms):
            ctx.send(CONTAINERIZER, KillContainer(run.container_id, grace_ms))

    def _postpone(self, ctx: Context, run: TaskRun, grace_ms: int) -> bool:
        """Schedule the kill for the end of the task's warning or delay. Returns False if the caller must signal the
        task now."""
        if not (run.owes_delay or run.stop_signal_us) or not run.stream.running_since_us:
            return False
        if run.stop_signal_us:
            ctx.set_timer(DELAY_TIMER + run.container_id, max(0, run.stop_signal_us - ctx.now_us))
        elif run.container_id not in self._grace_ms:
            ctx.set_timer(DELAY_TIMER + run.container_id, run.task.shutdown_delay_ms * 1_000)
        self._grace_ms[run.container_id] = min(grace_ms, self._grace_ms.get(run.container_id, grace_ms))
        return True

    @timer(DELAY_TIMER)
    def on_delay_over(self, ctx: Context, name: str) -> None:
        """Signal the task, unless the task has ended meanwhile."""
        grace_ms = self._grace_ms.pop(ContainerId(name))
        run = self._workload.containers.get(ContainerId(name))
        if isinstance(run, TaskRun):
            run.owes_delay = False
            run.stop_signal_us = 0
            ctx.send(CONTAINERIZER, KillContainer(run.container_id, grace_ms))

    def kill_group(
        self, ctx: Context, framework_id: FrameworkId, group: str, has_failed: bool = True, failure: str = ""
    ) -> None:
        """Kill the tasks of a group that must end because another has ended. With a `failure`, they end as FAILED."""
        framework = self._workload.frameworks.get(framework_id)
        if framework is None or framework.leaving:
            return
        for run in members_to_kill(framework.groups.get(group, {}).values(), has_failed):
            run.stream.sidecar_failure = failure if run.kill_grace_ms is None else ""
            # Also for a task that is still staging: a restarted agent resumes a kill only from this state.
            self._reports.send_state(ctx, run, TaskState.KILLING, message="Another task of its group has ended")
            self.kill(ctx, run, max(0, run.task.kill_grace_ms))

    @handles(ShutdownExecutor, sender=Sender.LEADER)
    def on_shutdown_executor(self, ctx: Context, _sender: Address, message: ShutdownExecutor) -> None:
        """Shut down a custom executor, or kill the tasks that Mesos' default or command executor would run."""
        framework = self._workload.frameworks.get(message.framework_id)
        name = message.executor_id
        if framework is None:
            return
        if name in framework.executors:
            end = self._executors.preempt if message.preempt else self._executors.shut_down_reliably
            end(ctx, framework.executors[name])
            return
        if message.preempt:
            return  # it has ended, and a task of the same name is not meant
        for task_id in framework.group_executors.get(name, (TaskId(name),)):
            run = framework.runs.get(task_id)
            if run is not None and run.task.command is not None and not run.stream.terminal:
                self.kill(ctx, run, max(0, run.task.kill_grace_ms))

    @handles(ShutdownFramework, sender=Sender.LEADER)
    def on_shutdown_framework(self, ctx: Context, _sender: Address, message: ShutdownFramework) -> None:
        self.shut_down_framework(ctx, message.framework_id)
        if message.framework_id not in self._workload.frameworks:
            self._reports.composition.emit("framework_left", ctx)

    def shut_down_framework(self, ctx: Context, framework_id: FrameworkId) -> None:
        """Terminate all tasks and executors of a removed framework, and stop sending their updates."""
        self._queues.forget_framework(ctx, framework_id)
        self._reports.forget_framework(ctx, framework_id)
        framework = self._workload.frameworks.get(framework_id)
        if framework is None or framework.leaving:
            return
        framework.leaving = True
        framework.left_us = ctx.now_us
        for run in list(framework.runs.values()):
            if run.executor is None:
                grace_ms = max(0, run.task.kill_grace_ms)
                ctx.send(CONTAINERIZER, KillContainer(run.container_id, grace_ms))
        for executor in list(framework.executors.values()):
            self._executors.shut_down(ctx, executor)

    def end_all(self, ctx: Context) -> None:
        """Terminate all tasks and executors, as if every framework had been removed."""
        for framework_id in list(self._workload.frameworks):
            self.shut_down_framework(ctx, framework_id)
