"""Notifies the batches of a restored backup of the tasks that have ended since the backup, as far as the agents
remember.

A batch has acknowledged those ends, but in a log that the restore has discarded. While an agent is asked for its ends,
it is in `cluster.recalling`. Meanwhile no task of such a batch counts as gone from that agent, and if the batches are
released already, nothing is offered. So a batch hears of an end before it could launch the instance again.
"""

from collections.abc import Iterable

from mesos_actor.actors.actor import SECOND_US, Context
from mesos_actor.actors.composition import on_event, timer
from mesos_actor.actors.master_parts.membership.history import History
from mesos_actor.actors.master_parts.offers import Offers
from mesos_actor.actors.master_parts.reconciliation import Reconciling
from mesos_actor.actors.master_parts.state.entries import AgentEntry, FrameworkEntry
from mesos_actor.actors.master_parts.state.term_tables import TermPart, TermTables
from mesos_actor.actors.task_history import MAX_TEXT
from mesos_actor.protocol.ids import AgentId, FrameworkId, TaskId, is_sidecar
from mesos_actor.protocol.messages.bounds import MAX_FEW
from mesos_actor.protocol.messages.jobs import EndsBeforeRestore
from mesos_actor.protocol.messages.values import EndCause, Status, TaskReport
from mesos_actor.protocol.task_state import TERMINAL, Source, TaskState

MAX_ENDS = 500_000
"""The most ended tasks that a leader keeps for restored batches. The fate of further tasks stays unknown, and the
leader's log says so.
"""
POLL_US = 250_000
"""The interval at which the leader checks whether the agents have reported their ended tasks."""
GATHER_US = 20 * SECOND_US
"""How long a new leader waits for all agents before it reports any ended task to a restored batch. A failure on one
host can end a batch, which should have counted its successes on the other hosts by then.
"""
IN_FLIGHT_US = 5 * SECOND_US
"""How long ended tasks that were sent to a batch's scheduler count as possibly unread."""


class EarlierEnds(TermPart):
    """The leader's part that collects ended tasks from the agents after a restore, and reports them to the restored
    batches. It does nothing unless such a batch is left.
    """

    def __init__(self, tables: TermTables, history: History, offers: Offers, reconciling: Reconciling) -> None:
        super().__init__(tables)
        self._history = history
        self._offers = offers
        self._reconciling = reconciling
        #: The ends of each batch that are not told yet, and those that each new scheduler of the batch is told again.
        self._untold: dict[FrameworkId, list[Status]] = {}
        self._told: dict[FrameworkId, list[Status]] = {}
        self._told_us: dict[FrameworkId, int] = {}
        self._count = 0
        #: The agents whose ends have been told in this term.
        self._heard: set[AgentId] = set()
        #: agent -> the tasks that batches believe to be unreachable there
        self._awaited: dict[AgentId, list[tuple[FrameworkEntry, TaskId]]] = {}

    def on_registration(self, ctx: Context, agent: AgentEntry) -> None:
        """Collect the agent's ends, if this may be its first contact since a restore."""
        cluster = self.cluster
        may_be_first = cluster.restore.is_held or cluster.restore.is_recent(ctx.now_us, self.settings) or agent.returns
        if not cluster.restore.backup_us or not may_be_first or agent.agent_id in self._heard:
            return
        if not any(map(cluster.restore.is_restored_batch, cluster.frameworks.values())):
            return

        cluster.recalling.setdefault(agent.agent_id, ctx.now_us + self.settings.reregister_window_ms * 1_000)
        self.timers.arm(ctx, "earlier-ends", POLL_US)

        # The agent would report an awaited task as dropped, although it remembers the task's end.
        for framework_id, task_id in cluster.awaited.pop(agent.agent_id):
            framework = cluster.frameworks.get(framework_id)
            if framework is not None and cluster.restore.is_restored_batch(framework):
                self._awaited.setdefault(agent.agent_id, []).append((framework, task_id))
            elif framework is not None:
                cluster.awaited.add(framework.info.principal, framework_id, task_id, agent.agent_id)

    @on_event("tasks_recalled")
    def collect(self, ctx: Context, agent: AgentEntry, reports: Iterable[TaskReport], by_us: int) -> None:
        """Keep the ends among one page of an agent's reports. `by_us` converts the agent's times to ours."""
        if agent.agent_id not in self.cluster.recalling:
            return
        if self._count >= MAX_ENDS:
            text = f"over {MAX_ENDS} ends were reported, so tasks that have ended on this host may run again"
            ctx.warn("earlier_ends_dropped", host=agent.info.hostname, text=text)
            return

        for report in reports:
            framework = self.cluster.frameworks.get(report.framework_id)
            is_end = report.state in TERMINAL and report.history and not is_sidecar(report.task_id)
            if is_end and framework is not None and self.cluster.restore.is_restored_batch(framework):
                self._untold.setdefault(report.framework_id, []).append(_status_of(report, agent.agent_id, by_us))
                self._count += 1

    @timer("earlier-ends")
    def tell_when_gathered(self, ctx: Context, _rest: str) -> None:
        cluster = self.cluster
        unfinished = {
            agent_id: until_us
            for agent_id, until_us in cluster.recalling.items()
            if self._history.is_asking_agent(agent_id) and ctx.now_us < until_us
        }
        is_early = cluster.awaits_hosts_after_restore(ctx.now_us) and 0 <= ctx.now_us - self.term.since_us < GATHER_US
        if not is_early and not cluster.is_any_connected(unfinished):
            finished = [agent_id for agent_id in cluster.recalling if agent_id not in unfinished]
            cluster.recalling = unfinished
            self._tell_batches(ctx)
            for agent_id in finished:
                self._finish_agent(ctx, agent_id)
            self._offers.schedule_allocation(ctx)

        if cluster.recalling:
            self.timers.arm(ctx, "earlier-ends", POLL_US)

    def _tell_batches(self, ctx: Context) -> None:
        for framework_id, ends in self._untold.items():
            framework = self.cluster.frameworks.get(framework_id)
            if framework is None:
                continue

            # Successes go first, because a failure may end the batch.
            ends.sort(key=lambda end: (end.state is not TaskState.FINISHED, end.timestamp_us))
            self._told.setdefault(framework_id, []).extend(ends)
            self._told_us[framework_id] = ctx.now_us
            self.cluster.wake(framework)
            if framework.connected:
                _send_ends(ctx, framework, ends)
        self._untold.clear()

    def _finish_agent(self, ctx: Context, agent_id: AgentId) -> None:
        if agent_id in self.cluster.agents:
            self._heard.add(agent_id)
        for framework, task_id in self._awaited.pop(agent_id, ()):
            self._reconciling.backlog.ask(framework, [(task_id, agent_id)])
        self._reconciling.schedule_answers(ctx)

    def tell_again(self, ctx: Context, framework: FrameworkEntry) -> None:
        """Resend the ended tasks to a scheduler that has just subscribed, since its predecessor may not have stored
        them.
        """
        _send_ends(ctx, framework, self._told.get(framework.framework_id, []))

    def are_in_flight(self, ctx: Context, framework: FrameworkEntry) -> bool:
        """Whether ends were sent so lately that the batch's scheduler may not have read them."""
        return 0 <= ctx.now_us - self._told_us.get(framework.framework_id, -IN_FLIGHT_US) < IN_FLIGHT_US


def _send_ends(ctx: Context, framework: FrameworkEntry, ends: list[Status]) -> None:
    for at in range(0, len(ends), MAX_FEW):
        ctx.send(framework.address, EndsBeforeRestore(tuple(ends[at : at + MAX_FEW])))


def _status_of(report: TaskReport, agent_id: AgentId, by_us: int) -> Status:
    ended_us, _, _, message = report.history[-1]
    cause = report.end_cause or EndCause()
    return Status(
        task_id=report.task_id,
        state=report.state,
        source=Source.MASTER,
        reason=cause.reason,
        message=message[:MAX_TEXT],
        agent_id=agent_id,
        container_id=report.container_id,
        timestamp_us=ended_us + by_us,
        healthy=cause.healthy,
        exit_status=cause.exit_status,
        signal=cause.signal,
        killed_by=cause.killed_by,
        notice=cause.notice,
        taken_port=cause.taken_port,
        predates_restore=True,
    )
