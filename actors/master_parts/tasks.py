"""The life of a task after its launch: updates, acknowledgements, messages of custom executors."""

from __future__ import annotations

from ...protocol.messages.agents import AcknowledgeUpdate, ShutdownExecutor, ShutdownFramework
from ...protocol.messages.scheduler import (
    Acknowledge,
    ExecutorLost,
    FromExecutor,
    StopExecutor,
    ToExecutor,
    Update,
)
from ...protocol.messages.values import Status
from ...protocol.senders import Sender
from ...protocol.task_state import TERMINAL, TaskState
from ...protocol.validation import rules as validation
from ..actor import Context, handles
from ..problems.quarantine import Quarantine
from .inspection.event_journal import UNFINISHED
from .offers import Offers
from .sessions import Sessions
from .tables.entries import AgentEntry, FrameworkEntry, TaskEntry
from .tables.task_updates import TaskUpdates
from .tables.term_tables import TermTables

_REPORTED = {state.value: state for state in sorted(validation.REPORTED_STATES)}


class Tasks:
    """Relays updates, acknowledgements, and messages between custom executors and their frameworks."""

    def __init__(self, tables: TermTables, sessions: Sessions, offers: Offers, quarantine: Quarantine) -> None:
        self.term = tables.term
        self.cluster = tables.cluster
        self.updates = TaskUpdates(tables.cluster)
        self.journal = tables.journal
        self.sessions = sessions
        self.offers = offers
        self.quarantine = quarantine
        self.valid = tables.valid

    @handles(Update, sender=Sender.AGENT)
    def on_update(self, ctx: Context, agent: AgentEntry, message: Update) -> None:
        """Record and forward an agent's update. If it cannot be forwarded now, the agent retries."""
        status = message.status
        if agent.unconfirmed_missing:
            agent.unconfirmed_missing.pop((message.framework_id, status.task_id), None)
        framework = self.cluster.frameworks.get(message.framework_id)
        if framework is None:
            ctx.send(agent.address, ShutdownFramework(self.term.number, message.framework_id))
            return
        if status.state not in validation.REPORTED_STATES or status.agent_id not in (agent.agent_id, ""):
            ctx.warn("invalid_update", agent=agent.agent_id, task=status.task_id, state=status.state)
            return
        task = framework.tasks.get(status.task_id)
        if task is not None:
            if task.agent_id != agent.agent_id:
                self._silence(ctx, agent, message)
                return
            if 0 < message.task_number < task.number and task.state is TaskState.STAGING:
                # Otherwise the end of an earlier task would free the resources of this one, which then runs uncounted.
                ctx.log("update_before_launch", agent=agent.agent_id, task=status.task_id, state=status.state)
                return
            self.valid[Update] += 1
            status = task.with_killer(status)
            if not self._observe(ctx, agent, framework, task, status, message):
                if self.updates.is_acknowledged(task, status.update_id):
                    ctx.send(agent.address, AcknowledgeUpdate(message.framework_id, task.task_id, task.acknowledged))
                return  # otherwise it is not cached: forward nothing until the agent resends it
            # An update without an id is sent once: a disconnected framework learns of it by reconciliation.
            if (framework.connected or not status.update_id) and task.forwarded not in TERMINAL:
                task.forwarded = status.state
        if framework.connected:
            ctx.send(framework.address, Update(message.framework_id, status, agent_address=agent.info.address))

    def _observe(
        self, ctx: Context, agent: AgentEntry, framework: FrameworkEntry, task: TaskEntry, status: Status, told: Update
    ) -> bool:
        """Apply an update to the tables. Returns whether all earlier updates have arrived."""
        latest, newest = _REPORTED.get(told.latest_state, status.state), task.history[-1]
        freed, is_next = self.updates.observe(framework, task, status, latest, ctx.now_us)
        if status.state in UNFINISHED and newest[1] not in TERMINAL and task.history[-1] is not newest:
            self.journal.task_ended(ctx, agent, task)
            self.quarantine.failed(ctx, framework, task)
        elif self.cluster.suspects and status.state is TaskState.FINISHED:
            self.quarantine.succeeded(ctx, task)
        if told.latest_healthy is not None:
            task.healthy = told.latest_healthy
        if freed:
            self.offers.want_allocation(ctx)
        return is_next

    def _silence(self, ctx: Context, agent: AgentEntry, message: Update) -> None:
        """Acknowledge an update of an old task whose id was reused elsewhere, so that the agent can forget it."""
        status = message.status
        ctx.warn("stale_task", agent=agent.agent_id, task=status.task_id, state=status.state)
        if status.update_id:
            acknowledge = AcknowledgeUpdate(message.framework_id, status.task_id, status.update_id)
            ctx.send(agent.address, acknowledge)

    @handles(Acknowledge, sender=Sender.FRAMEWORK)
    def on_acknowledge(self, ctx: Context, framework: FrameworkEntry, message: Acknowledge) -> None:
        agent = self.cluster.agents.get(message.agent_id)
        if agent is None or not agent.connected:
            return  # the agent repeats the update when it is back
        self.valid[Acknowledge] += 1
        ctx.send(agent.address, AcknowledgeUpdate(message.framework_id, message.task_id, message.update_id))
        task = framework.tasks.get(message.task_id)
        if task is not None and task.agent_id == message.agent_id:
            self.updates.acknowledge(framework, task, message.update_id)

    @handles(ToExecutor, sender=Sender.FRAMEWORK)
    def on_to_executor(self, ctx: Context, _framework: FrameworkEntry, message: ToExecutor) -> None:
        agent = self.cluster.agents.get(message.agent_id)
        if agent is not None and agent.connected:
            self.valid[ToExecutor] += 1
            ctx.send(agent.address, message)

    @handles(StopExecutor, sender=Sender.FRAMEWORK)
    def on_stop_executor(self, ctx: Context, _framework: FrameworkEntry, message: StopExecutor) -> None:
        agent = self.cluster.agents.get(message.agent_id)
        if agent is not None and agent.connected:
            ctx.send(agent.address, ShutdownExecutor(self.term.number, message.framework_id, message.executor_id))

    @handles(FromExecutor, sender=Sender.AGENT)
    def on_from_executor(self, ctx: Context, _agent: AgentEntry, message: FromExecutor) -> None:
        framework = self.cluster.frameworks.get(message.framework_id)
        if framework is not None and framework.connected:
            self.valid[FromExecutor] += 1
            ctx.send(framework.address, message)

    @handles(ExecutorLost, sender=Sender.AGENT)
    def on_executor_lost(self, ctx: Context, agent: AgentEntry, message: ExecutorLost) -> None:
        if not self.cluster.is_wanted(agent, message.framework_id, message.executor_id):
            self.cluster.forget_executor(agent, message.framework_id, message.executor_id)
            self.offers.want_allocation(ctx)
        self.sessions.tell(ctx, message.framework_id, message)
