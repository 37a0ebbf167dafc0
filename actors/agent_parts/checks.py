"""The checks of an agent's command tasks: starts them in the port `checks`, and acts on their results.

Results are persisted with the status update that reports them, so a restarted agent continues its counts.
"""

from msgspec.structs import replace

from mesos_actor.actors.actor import SECOND_US, Context, handles
from mesos_actor.actors.agent_parts.check_results import after_probe
from mesos_actor.actors.agent_parts.exec_sessions import ExecSessions
from mesos_actor.actors.agent_parts.status_updates import CHECKS, StatusUpdates
from mesos_actor.actors.agent_parts.tasks import Tasks
from mesos_actor.actors.agent_parts.update_streams import WINDOW
from mesos_actor.actors.agent_parts.workload import TaskRun, Workload
from mesos_actor.actors.composition import on_event, timer
from mesos_actor.actors.task_ports import main_port, unchecked_port
from mesos_actor.protocol.ids import Address, ContainerId
from mesos_actor.protocol.messages.containers import LISTENERS, ProbeResult, StartCheck
from mesos_actor.protocol.messages.values import READINESS, TCP, Check
from mesos_actor.protocol.senders import Sender
from mesos_actor.protocol.task_state import Notice, TaskState

REPORT_TIMER = "check:"
"""Timer prefix, followed by the container id: retries an update for which the task's stream had no space."""
START_INTERVAL_MS = 2_000
"""The pause between an image's probes until one passes. Its own interval, often 30 s, would delay every update."""


class Checks:
    """The agent's part that reports changed results of tasks' checks, and kills a task whose health check has failed
    too often.
    """

    def __init__(self, reports: StatusUpdates, tasks: Tasks, sessions: ExecSessions, workload: Workload) -> None:
        self._reports = reports
        self._kills = tasks.kills
        self._sessions = sessions
        self._workload = workload

    @on_event("task_running")
    def start(self, ctx: Context, run: TaskRun) -> None:
        """Start the checks of a running task, or resume them after a restart."""
        if run.stream.checks is None or run.stream.state is not TaskState.RUNNING:
            return

        principal = self._workload.frameworks[run.framework_id].info.principal
        team = self._workload.access.team_in_role(principal, run.role)
        launch = replace(self._sessions.launch_of(run), principal=principal, team_name=team)
        for purpose, check in run.task.checks().items():
            delay_ms = max(0, check.delay_ms - _running_ms(ctx, run))
            is_for_clients = purpose == READINESS and check.port == main_port(run.task)
            ctx.send(CHECKS, StartCheck(launch, run.pid, purpose, replace(check, delay_ms=delay_ms), is_for_clients))

        state = run.stream.checks
        if state.image_check is not None:
            interval_ms = 0 if state.is_ready else min(START_INTERVAL_MS, state.image_check.interval_ms)
            ctx.send(CHECKS, StartCheck(launch, run.pid, READINESS, state.image_check, start_interval_ms=interval_ms))

        port = unchecked_port(run.task, self._workload.frameworks[run.framework_id].info)
        if port:
            ctx.send(CHECKS, StartCheck(launch, run.pid, LISTENERS, Check(TCP, port=port)))
        self.report(ctx, run.container_id)

    @handles(ProbeResult, sender=Sender.PORT)
    def on_result(self, ctx: Context, _sender: Address, result: ProbeResult) -> None:
        run = self._running(result.container_id)
        if run is None or run.stream.checks is None:
            return
        if result.purpose == LISTENERS:
            self._reports.send_state(ctx, run, TaskState.RUNNING, result.text, Notice.ONLY_LOOPBACK)
            return

        check = run.stream.checks.image_check or run.task.checks()[result.purpose]
        state, text = after_probe(run.stream.checks, check, result, _running_ms(ctx, run))
        run.stream.checks = replace(state, unreported=(result.purpose, text)) if text else state
        if text:
            self.report(ctx, run.container_id)
        if state.fatal_failure:
            ctx.log("unhealthy", task=run.task.task_id, framework=run.framework_id, text=text)
            self._kills.kill(ctx, run, run.task.kill_grace_ms)

    @timer(REPORT_TIMER)
    def report(self, ctx: Context, name: str) -> None:
        """Send the unreported result, if any. While the framework acknowledges nothing, only the newest is kept."""
        run = self._running(ContainerId(name))
        if run is None or (state := run.stream.checks) is None or state.unreported is None:
            return
        if len(run.stream.pending) < WINDOW:
            run.stream.checks = replace(state, unreported=None)
            self._reports.send_check_result(ctx, run, *state.unreported)
        else:
            self._reports.send_health(ctx, run, state)
            ctx.set_timer(REPORT_TIMER + name, SECOND_US)

    def _running(self, container_id: ContainerId) -> TaskRun | None:
        run = self._workload.containers.get(container_id)
        if not isinstance(run, TaskRun) or run.stream.state is not TaskState.RUNNING or run.overdue:
            return None
        return None if self._workload.frameworks[run.framework_id].leaving else run


def _running_ms(ctx: Context, run: TaskRun) -> int:
    return max(0, ctx.now_us - run.stream.running_since_us) // 1_000
