"""Fetches the tasks that ended before this term from the agents, a few agents at a time.

Running tasks arrive with the registrations. Ended tasks can wait, and 2,000 agents may remember 2,000,000 of them.
"""

from collections import OrderedDict, deque
from collections.abc import Iterable, Sequence

from mesos_actor.actors.actor import Context, handles
from mesos_actor.actors.composition import timer
from mesos_actor.actors.master_parts.state.cluster_state import ClusterState
from mesos_actor.actors.master_parts.state.entries import AgentEntry, FrameworkEntry, TaskEntry
from mesos_actor.actors.master_parts.state.term_tables import TermPart, TermTables
from mesos_actor.actors.task_history import BRIEF_TEXT, Change, complete
from mesos_actor.protocol.ids import AgentId, FrameworkId
from mesos_actor.protocol.messages.agents import RecalledTasks, RecallTasks, RegisterAgent
from mesos_actor.protocol.messages.values import TaskReport
from mesos_actor.protocol.senders import Sender
from mesos_actor.protocol.task_state import TERMINAL

SAME_CLOCK_US = 1_000_000
"""The threshold below which an agent's clock offset is ignored, since it is mostly message latency."""
RECALL_TICK_US = 100_000
"""The interval at which the leader sends further requests for agents' ended tasks."""
RECALLS_A_TICK = 10
"""The most requests for ended tasks that are sent per tick. A reply with 100 tasks costs 1.5 ms: at most a seventh of a
core.
"""
RECALL_AGAIN_US = 10_000_000
"""The timeout after which a request for an agent's ended tasks is retried."""


# Merges the ended tasks that agents remember from earlier terms into the leader's tables.
#
# The registry does not store tasks. Data that only the previous leader had (refused launches, decline reasons, tasks
# that never reached an agent) is lost.


def shift_us(said_us: int, now_us: int) -> int:
    """The offset that converts an agent's timestamps to our clock. `said_us`: its time when it sent; 0 if unknown."""
    difference = now_us - said_us if said_us else 0
    return difference if abs(difference) > SAME_CLOCK_US else 0


def shifted(history: Sequence[Change], by_us: int) -> list[Change]:
    """The history with `by_us` added to its timestamps."""
    return [(at_us + by_us, state, reason, text) for at_us, state, reason, text in history] if by_us else [*history]


def recall(cluster: ClusterState, agent: AgentEntry, tasks: Iterable[TaskReport], by_us: int) -> None:
    """Add an agent's ended tasks to their frameworks' histories."""
    found: dict[FrameworkId, list[TaskReport]] = {}
    for task in tasks:
        if task.state in TERMINAL and task.history:
            found.setdefault(task.framework_id, []).append(task)
    for framework_id, reports in found.items():
        framework = cluster.frameworks.get(framework_id) or _removed(cluster, framework_id)
        if framework is not None:
            _enter(cluster, framework, agent, reports, by_us)


def _removed(cluster: ClusterState, framework_id: FrameworkId) -> FrameworkEntry | None:
    """The entry of a framework that was removed before this term, built from its registry record. None if the registry
    has forgotten it, or if it is older than the removed frameworks that are shown."""
    for known in cluster.completed.frameworks:
        if known.framework_id == framework_id:
            return known
    record = cluster.removed.get(framework_id)
    if record is None or not cluster.completed.frameworks.maxlen:
        return None
    entry = FrameworkEntry.of(cluster.next_number(), record, cluster.settings.max_completed_tasks_per_framework)

    def since_us(framework: FrameworkEntry) -> int:
        known = cluster.removed.get(framework.framework_id)
        return 0 if known is None else known.since_us

    entry.unregistered_us = record.since_us
    everyone = sorted((*cluster.completed.frameworks, entry), key=since_us)
    cluster.completed.frameworks = deque(everyone, cluster.completed.frameworks.maxlen)
    for framework in (entry, everyone[0]):  # the oldest may have been evicted
        cluster.changes.note(("framework", framework.framework_id))
    return entry if everyone[0] is not entry or len(everyone) <= len(cluster.completed.frameworks) else None


def _enter(
    cluster: ClusterState, framework: FrameworkEntry, agent: AgentEntry, reports: Sequence[TaskReport], by_us: int
) -> None:
    # The cost must not grow with the framework's running tasks, and most pages are older than a full history.
    ring = framework.completed
    if ring and len(ring) == ring.maxlen:
        oldest_us = ring[0].updated_us - by_us
        reports = [
            report for report in reports if report.history[-1][0] >= oldest_us or report.task_id in framework.tasks
        ]
    if not reports:
        return
    everyone = (*ring, *filter(None, (framework.tasks.get(report.task_id) for report in reports)))
    known = {(task.task_id, task.container_id): task for task in everyone}
    # Only ended tasks: a staging task without a container is a new launch that reuses the id.
    unheard = {task.task_id: task for task in ring if not task.container_id and task.agent_id == agent.agent_id}
    entries = []
    for report in reports:
        if (heard := known.get((report.task_id, report.container_id))) is not None:
            _complete_end(cluster, heard, report)
            continue
        if (silent := unheard.pop(report.task_id, None)) is not None:
            silent.container_id = report.container_id  # the task was removed before its first update
            cluster.changes.note(silent)
            continue
        history = shifted(report.history, by_us)
        launched_us, _, _, _ = history[0]
        if len(ring) == ring.maxlen and launched_us > agent.registered_us > 0:
            continue  # this leader launched it and has evicted it; watchers would take it for a new task
        entry = TaskEntry.of(
            cluster.next_number(), framework.framework_id, agent.agent_id, report.role, report, launched_us
        )
        entry.container_id = report.container_id
        entry.history = history
        entries.append(entry)
    if not entries:
        return
    by_end = sorted((*framework.completed, *entries), key=lambda task: task.updated_us)
    framework.completed = deque(by_end, framework.completed.maxlen)
    kept = set(framework.completed)
    for task in by_end:
        if task not in kept:
            cluster.changes.note(task.number)
    for task in entries:
        if task in kept:
            cluster.changes.note(task)


def _complete_end(cluster: ClusterState, task: TaskEntry, report: TaskReport) -> None:
    """Give a known task the whole message of its end, if a registration has brought only the beginning."""
    _, state, reason, message = report.history[-1]
    if len(message) > BRIEF_TEXT and complete(task.history, state, reason, message):
        cluster.changes.note(task)


class History(TermPart):
    """The leader's part that fetches from the agents the tasks that ended before this term."""

    def __init__(self, tables: TermTables) -> None:
        super().__init__(tables)
        #: agents still to be asked, each with its page cursor
        self._waiting: OrderedDict[AgentId, int] = OrderedDict()
        #: agents to be asked from the first page again when their pending request is answered
        self._stale: set[AgentId] = set()
        self._next_us = 0
        #: agents with a pending request, each with its cursor and the time of the request
        self._asked: dict[AgentId, tuple[int, int]] = {}

    @property
    def is_asking(self) -> bool:
        """Whether any request is queued or pending."""
        return bool(self._waiting or self._asked)

    def is_asking_agent(self, agent_id: AgentId) -> bool:
        """Whether a request to this agent is queued or pending."""
        return agent_id in self._waiting or agent_id in self._asked

    def recall_later(self, ctx: Context, agent_id: AgentId, before: int = 0) -> None:
        """Queue a request to this agent. An agent has at most one request, queued or pending."""
        if agent_id in self._asked:
            self._stale.add(agent_id)
            return
        self._waiting[agent_id] = 0 if agent_id in self._stale else before
        self._stale.discard(agent_id)
        self.timers.arm(ctx, "recall", max(0, self._next_us - ctx.now_us))

    def on_registration(self, ctx: Context, agent: AgentEntry, message: RegisterAgent) -> None:
        """Request the agent's ended tasks at its first registration in this term, or if a report may be lost."""
        if message.ended_tasks and not (agent.registered and message.reports == agent.reports):
            self.recall_later(ctx, agent.agent_id)
        agent.reports = 0

    def check_reports(self, ctx: Context, agent: AgentEntry, sent: int) -> None:
        """Request the agent's ended tasks unless all `sent` unsolicited reports have arrived."""
        if sent != agent.reports:
            agent.reports = sent
            self.recall_later(ctx, agent.agent_id)

    @timer("recall")
    def recall(self, ctx: Context, _rest: str) -> None:
        """Send the next queued requests."""
        for _ in range(min(RECALLS_A_TICK, len(self._waiting))):
            agent_id, before = self._waiting.popitem(last=False)
            agent = self.cluster.agents.get(agent_id)
            if agent is not None:
                self._asked[agent_id] = (before, ctx.now_us)
                ctx.send(agent.address or agent.info.address, RecallTasks(self.term.number, before))
        self._next_us = ctx.now_us + RECALL_TICK_US
        if self._waiting:
            self.timers.arm(ctx, "recall", RECALL_TICK_US)
        if self._asked:
            self.timers.arm(ctx, "recall-again", RECALL_AGAIN_US)

    @timer("recall-again")
    def recall_again(self, ctx: Context, _rest: str) -> None:
        """Queue the requests that have timed out again."""
        for agent_id, (before, asked_us) in list(self._asked.items()):
            if ctx.now_us - asked_us >= RECALL_AGAIN_US:
                del self._asked[agent_id]
                self.recall_later(ctx, agent_id, before)
        if self._asked:
            self.timers.arm(ctx, "recall-again", RECALL_AGAIN_US)

    @handles(RecalledTasks, sender=Sender.KNOWN_AGENT)
    def on_recalled_tasks(self, ctx: Context, agent: AgentEntry, message: RecalledTasks) -> None:
        """Store the tasks and request the next page: any page may have tasks of a framework with space for them."""
        offset_us = shift_us(message.time_us, ctx.now_us)
        if message.unasked:
            if message.number == agent.reports + 1:
                agent.reports = message.number
        else:
            if agent.agent_id not in self._asked:
                return  # a duplicate, or a reply to another leader

            _, asked_us = self._asked.pop(agent.agent_id)
            if asked_us <= message.time_us <= ctx.now_us:
                offset_us = 0  # a slow reply, whose time fits our own clock
            if message.before or agent.agent_id in self._stale:
                self.recall_later(ctx, agent.agent_id, message.before)

        recall(self.cluster, agent, message.tasks, offset_us)
        self.composition.emit("tasks_recalled", ctx, agent, message.tasks, offset_us)
