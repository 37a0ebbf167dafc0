"""The orderly stop of a permanent host, as by `mesos-actor stop` or before a reboot.

1. The agent persists that its host stops, and tells the leader by a condition, which keeps new tasks away.
2. Each task gets its own warning, stop signal and grace period. Services with `every_host` go last, as in a drain.
3. Each task ends as KILLED by SHUTDOWN, which costs its job nothing. That end is persisted like any other, so masters
   that are down hear of it when the host is back.
4. The agent exits when the ends are acknowledged, or cannot be.

If the power goes before a task has ended, the next agent finds the mark of step 1, and blames the task no more than
this agent would have. `mesos-actor stop` leaves the same mark when no agent runs.
"""

from msgspec.structs import replace

from mesos_actor.actors.actor import SECOND_US, Context, handles
from mesos_actor.actors.agent_parts.executors import Executors
from mesos_actor.actors.agent_parts.recovery import Recovery
from mesos_actor.actors.agent_parts.registration import IDENTITY_KEY, Registration
from mesos_actor.actors.agent_parts.task_kills import WARNING_MS, TaskKills
from mesos_actor.actors.agent_parts.task_queues import TaskQueues
from mesos_actor.actors.agent_parts.workload import HostedFramework, TaskRun, Workload
from mesos_actor.actors.composition import timer
from mesos_actor.actors.conditions import Conditions
from mesos_actor.protocol.ids import Address
from mesos_actor.protocol.messages.containers import ContainersRecovered
from mesos_actor.protocol.messages.hosts import EVERY_HOST, HOST_STOPS, StopHost
from mesos_actor.protocol.ownership import SHUTDOWN
from mesos_actor.protocol.senders import Sender

TIMER = "host-stop"
"""The timer that advances a host's orderly stop."""
POLL_US = 50_000
"""The interval at which a stopping agent checks its tasks."""
SLACK_US = 15 * SECOND_US
"""How long the agent waits for its containers beyond their grace periods. Only a stuck launcher takes longer."""
ACKNOWLEDGEMENTS_US = 3 * SECOND_US
"""How long a connected agent waits for the jobs to acknowledge the ends of their tasks."""


class Shutdown:
    """The agent's part that stops its host's tasks in order. It does nothing until StopHost arrives, or the previous
    agent has left its mark.
    """

    def __init__(
        self,
        registration: Registration,
        workload: Workload,
        conditions: Conditions,
        recovery: Recovery,
        kills: TaskKills,
        executors: Executors,
        queues: TaskQueues,
    ) -> None:
        self._registration = registration
        self._workload = workload
        self._conditions = conditions
        self._recovery = recovery
        self._kills = kills
        self._executors = executors
        self._queues = queues
        self._has_begun = False
        self._deadline_us = 0

    @handles(StopHost, sender=Sender.PORT)
    def on_stop_host(self, ctx: Context, _sender: Address, _message: StopHost) -> None:
        if self._has_begun:
            return

        self._has_begun = True
        self._deadline_us = ctx.now_us + self._longest_stop_us() + SLACK_US
        self._set_mark(ctx, is_set=True)
        self._conditions.report(ctx, HOST_STOPS, "the host is being stopped in order", blocks_launches=True)
        self._queues.drop_all(ctx, "its host is being stopped")
        self.advance(ctx)

    def _longest_stop_us(self) -> int:
        """A task's delay and grace period, its sidecars' after it, and then the same for an `every_host` service."""
        times_ms = [run.task.shutdown_delay_ms + max(0, run.task.kill_grace_ms) for run in self._workload.runs()]
        for framework in self._workload.frameworks.values():
            times_ms += (executor.info.shutdown_grace_ms for executor in framework.executors.values())
        has_warnings = any(run.task.warning for run in self._workload.runs())
        return (4 * max([0, *times_ms]) + (WARNING_MS if has_warnings else 0)) * 1_000

    @timer(TIMER)
    def advance(self, ctx: Context, _rest: str = "") -> None:
        """Stop the tasks whose turn has come, or exit."""
        if not self._recovery.running:
            self._stop_tasks(ctx)

        is_empty = not self._workload.containers
        if is_empty:
            self._deadline_us = min(self._deadline_us, ctx.now_us + ACKNOWLEDGEMENTS_US)
        awaits_acknowledgements = self._registration.connected and self._workload.run_count > 0
        if ctx.now_us >= self._deadline_us or (is_empty and not awaits_acknowledgements):
            ctx.log("host_stopped", containers_left=len(self._workload.containers))
            ctx.stop("its host is stopped")
        else:
            ctx.set_timer(TIMER, POLL_US)

    def _stop_tasks(self, ctx: Context) -> None:
        frameworks = [framework for framework in self._workload.frameworks.values() if _is_running(framework)]
        first = [framework for framework in frameworks if EVERY_HOST not in framework.info.labels]
        for framework in first or frameworks:
            if not framework.leaving:  # otherwise its tasks are being stopped already
                self._stop_framework(ctx, framework)

    def _stop_framework(self, ctx: Context, framework: HostedFramework) -> None:
        for run in list(framework.runs.values()):
            if run.stop_signal_us:  # the warning of a drain may have given it more time than a stop does
                self._kills.evict(ctx, run)
            if run.stream.terminal or run.killed_by or _is_being_killed(run):
                continue
            run.killed_by = SHUTDOWN
            # A sidecar serves its main task to the end, and is then killed with its group.
            if run.executor is None and not _serves_another(framework, run):
                self._kills.evict(ctx, run)

        for executor in list(framework.executors.values()):
            self._executors.shut_down(ctx, executor)

    def resume(self, ctx: Context, recovered: ContainersRecovered) -> None:
        """If the host was stopped in order, mark the tasks that the stop has cut short, before recovery ends them.

        A task that had ended by itself keeps its own end.
        """
        if not self._registration.identity.was_stopped:
            return

        found = {container.container_id: container for container in recovered.containers}
        for run in self._workload.runs():
            container = found.get(run.container_id)
            if container is None:
                is_cut_short = True
            elif container.running:
                is_cut_short = run.stream.kill_grace_ms is not None
            else:
                is_cut_short = container.killed or (container.exit_status is None and container.signal is None)
            if is_cut_short and not (run.stream.terminal or run.stream.sidecar_failure):
                run.killed_by = SHUTDOWN

        if not self._has_begun:
            self._set_mark(ctx, is_set=False)

    def _set_mark(self, ctx: Context, *, is_set: bool) -> None:
        self._registration.identity = replace(self._registration.identity, was_stopped=is_set)
        ctx.persist(IDENTITY_KEY, self._registration.identity)


def _is_running(framework: HostedFramework) -> bool:
    return bool(framework.executors) or any(not run.stream.terminal for run in framework.runs.values())


def _is_being_killed(run: TaskRun) -> bool:
    """Whether an earlier kill, or the task's time limit, remains the reason for its end."""
    return run.kill_grace_ms is not None or run.overdue


def _serves_another(framework: HostedFramework, run: TaskRun) -> bool:
    members = framework.groups.get(run.task.group, {}).values()
    return run.task.sidecar and any(not (member.task.sidecar or member.stream.terminal) for member in members)
