"""The master's handling of a task after its launch: status updates, acknowledgements, and the messages of custom
executors.
"""

from msgspec.structs import replace

from mesos_actor.actors.actor import Context, handles
from mesos_actor.actors.master_parts.offers import Offers
from mesos_actor.actors.master_parts.quarantine import Quarantine
from mesos_actor.actors.master_parts.reconciliation import is_end_awaited
from mesos_actor.actors.master_parts.refusals import Refusals
from mesos_actor.actors.master_parts.sessions import Sessions
from mesos_actor.actors.master_parts.state.entries import AgentEntry, FrameworkEntry, TaskEntry, update_bytes
from mesos_actor.actors.master_parts.state.event_journal import UNFINISHED
from mesos_actor.actors.master_parts.state.term_tables import TermPart, TermTables
from mesos_actor.actors.task_history import MAX_TEXT, brief, complete, covers_update, note
from mesos_actor.protocol import arrays
from mesos_actor.protocol.ids import AgentId, TaskId, UpdateId
from mesos_actor.protocol.messages.agents import AcknowledgeUpdate, ShutdownExecutor, ShutdownFramework
from mesos_actor.protocol.messages.scheduler import (
    Acknowledge,
    AcknowledgeArray,
    ArrayFinished,
    ExecutorLost,
    FromExecutor,
    StopExecutor,
    ToExecutor,
    Update,
)
from mesos_actor.protocol.messages.values import EndCause, Status
from mesos_actor.protocol.senders import Sender
from mesos_actor.protocol.task_state import TERMINAL, TRANSITIONS, Reason, TaskState
from mesos_actor.protocol.validation import rules as validation
from mesos_actor.protocol.validation.task_queue import indexes_error

MAX_WAITING = 32
"""The most unacknowledged updates cached per task, for replay when its framework reconnects. The agent retries the
others.
"""
SMALL_UPDATE_BYTES = 1_000
"""The size up to which a task's only pending update is exempt from its owner's memory limit, so that a client at its
limit can end tasks.
"""
SHORT_TEXT = 100
"""The length of the longest ASCII status message for which a task's memory is not measured again."""
_UNSTARTED = (TaskState.STAGING, TaskState.STARTING)
_STARTED = (TaskState.RUNNING, TaskState.FINISHED)
_REPORTED = {state.value: state for state in sorted(validation.REPORTED_STATES)}


class Tasks(TermPart):
    """The leader's part that relays status updates, acknowledgements, and messages between custom executors and their
    frameworks.
    """

    def __init__(
        self, tables: TermTables, sessions: Sessions, offers: Offers, quarantine: Quarantine, refusals: Refusals
    ) -> None:
        super().__init__(tables)
        self.sessions = sessions
        self.offers = offers
        self.quarantine = quarantine
        self.refusals = refusals
        self.valid = tables.valid

    @handles(Update, sender=Sender.AGENT)
    def on_update(self, ctx: Context, agent: AgentEntry, message: Update) -> None:
        """Record and forward an agent's update. If it cannot be forwarded now, the agent retries."""
        status = self._record(ctx, agent, message)
        if status is None:
            return

        self._forward(ctx, agent, Update(message.framework_id, status))
        if status.reason in (Reason.AGENT_DISCONNECTED, Reason.AGENT_STALE_TERM):
            self.composition.emit("agent_left", ctx, agent)

    @handles(ArrayFinished, sender=Sender.AGENT)
    def on_array_finished(self, ctx: Context, agent: AgentEntry, message: ArrayFinished) -> None:
        """Like `on_update` for each instance. The framework gets them as one, unless any is held back."""
        statuses = arrays.finished_statuses(message)
        passed = []
        for status, end in zip(statuses, message.ends, strict=False):
            update = Update(message.framework_id, status, task_number=message.task_number)
            if self._record(ctx, agent, update, ran_us=end.ended_us - end.started_us) is not None:
                passed.append(status)

        if len(passed) == len(statuses):
            self._forward(ctx, agent, replace(message, task_number=0))
        else:
            for status in passed:
                self._forward(ctx, agent, Update(message.framework_id, status))

    def _forward(self, ctx: Context, agent: AgentEntry, message: Update | ArrayFinished) -> None:
        framework = self.cluster.frameworks.get(message.framework_id)
        if framework is not None and framework.connected:
            ctx.send(framework.address, replace(message, agent_address=agent.info.address))
        elif framework is not None and framework.is_dormant:
            # The updates of known tasks are replayed at the subscription.
            is_replayed = isinstance(message, Update) and message.status.task_id in framework.tasks
            if not is_replayed:
                self.cluster.post(framework, replace(message, agent_address=agent.info.address))

    def _record(self, ctx: Context, agent: AgentEntry, message: Update, ran_us: int | None = None) -> Status | None:
        """Apply an agent's update, and return what to forward. `ran_us`: how long the task has run without a report."""
        status = message.status
        if agent.unconfirmed_missing:
            agent.unconfirmed_missing.pop((message.framework_id, status.task_id), None)

        framework = self.cluster.frameworks.get(message.framework_id)
        if framework is None:
            # The agent has missed the framework's removal. Nobody would ever acknowledge this update.
            ctx.send(agent.address, ShutdownFramework(self.term.number, message.framework_id))
            return None
        if status.state not in validation.REPORTED_STATES or status.agent_id not in (agent.agent_id, ""):
            ctx.warn("invalid_update", agent=agent.agent_id, task=status.task_id, state=status.state)
            return None

        task = framework.tasks.get(status.task_id)
        if task is None:
            return status  # the agent repeats it until the framework has acknowledged it
        if task.agent_id != agent.agent_id:
            self._acknowledge_stale(ctx, agent, message)
            return None
        if 0 < message.task_number < task.number and task.state is TaskState.STAGING:
            # Otherwise the end of an earlier task would free the resources of this one, which then runs uncounted.
            ctx.log("update_before_launch", agent=agent.agent_id, task=status.task_id, state=status.state)
            return None

        self.valid[Update] += 1
        self.cluster.wake(framework)
        if ran_us is not None and task.state is TaskState.STAGING:
            since_us = max(task.updated_us, ctx.now_us - max(0, ran_us))
            note(task.history, since_us, TaskState.RUNNING, Reason.NONE, "")

        status = task.with_killer(status)
        if not self._apply_update(ctx, agent, framework, task, status, message):
            self._repeat_acknowledgement(ctx, agent, task, status)
            return None  # if it is not acknowledged, the agent sends it again

        # An update without an id is sent once: a disconnected framework learns of it by reconciliation.
        if (framework.connected or not status.update_id) and task.forwarded not in TERMINAL:
            task.forwarded = status.state
        return status

    def _repeat_acknowledgement(self, ctx: Context, agent: AgentEntry, task: TaskEntry, status: Status) -> None:
        """Send the acknowledgement again if the framework has acknowledged this update already, since the agent has
        missed it.
        """
        if covers_update(task.acknowledged, status.update_id):
            ctx.send(agent.address, AcknowledgeUpdate(task.framework_id, task.task_id, task.acknowledged))

    def _apply_update(
        self,
        ctx: Context,
        agent: AgentEntry,
        framework: FrameworkEntry,
        task: TaskEntry,
        status: Status,
        update: Update,
    ) -> bool:
        """Apply an update to the tables. Returns whether all earlier updates have arrived."""
        # Resources follow the newest state, so a framework that is slow to acknowledge keeps none from the others.
        latest = _REPORTED.get(update.latest_state, status.state)
        previous_change = task.history[-1]
        _, previous_state, _, _ = previous_change
        freed, is_next = self._observe(framework, task, status, latest, ctx.now_us)

        # A failure counts once, when it enters the history, however often its update is repeated.
        if status.state in UNFINISHED and previous_state not in TERMINAL and task.history[-1] is not previous_change:
            self.journal.task_ended(ctx, agent, task)
            self.quarantine.failed(ctx, framework, task)
            self.refusals.ended(ctx, task, status)
        elif self.cluster.suspects and status.state is TaskState.FINISHED:
            self.quarantine.succeeded(ctx, task)
        if self.cluster.pauses.of_job and previous_state in _UNSTARTED and status.state in _STARTED:
            self.refusals.started(ctx, task)

        if update.latest_healthy is not None:
            task.healthy = update.latest_healthy
        if freed:
            self.offers.schedule_allocation(ctx)
        return is_next

    def _observe(
        self, framework: FrameworkEntry, task: TaskEntry, status: Status, latest: TaskState, now_us: int
    ) -> tuple[bool, bool]:
        """Record an update from the task's agent; `latest` is the newest state there. The first terminal state wins.

        Returns (whether resources were freed, whether all earlier updates have arrived).
        """
        is_next = self._cache_update(framework, task, status, now_us)
        if task.executor_id and latest is not TaskState.DROPPED:
            self._mark_executor_seen(task)
        if status.container_id:
            task.container_id = status.container_id
        if status.healthy is not None:
            task.healthy = status.healthy
        if status.outdated and framework.framework_id in self.cluster.services:
            main_task = framework.tasks.get(TaskId(task.task_id.partition(":")[0]), task)
            main_task.outdated = status.message[:MAX_TEXT]

        task.end_cause = task.end_cause or EndCause.of(status)
        self.cluster.changes.note(task)
        if task.held:
            self.cluster.revise(task.agent_id)
        if latest is task.state or latest not in TRANSITIONS[task.state]:
            return False, is_next

        task.state = latest
        if latest not in TERMINAL or not task.held:
            return False, is_next

        if latest is TaskState.FINISHED:
            self.cluster.record_run(task)
        self.cluster.release(task.agent_id, task, task.framework_id)
        if task.executor_id and latest is TaskState.DROPPED:
            self._remove_unused_executor(task)
        return True, is_next

    def _cache_update(self, framework: FrameworkEntry, task: TaskEntry, status: Status, now_us: int) -> bool:
        """Cache an update until it is acknowledged. False if its predecessor was lost or its owner has no space for it:
        the agent sends it again."""
        waiting = task.waiting
        update_id = status.update_id
        predecessor_id = status.after_update_id
        if task.acknowledged and covers_update(task.acknowledged, update_id):
            return False

        # An acknowledgement covers all earlier updates. One that was passed on after a gap would bury the lost one.
        is_next = not predecessor_id or predecessor_id == task.acknowledged
        for cached in waiting:
            if cached.update_id == update_id:
                return True
            is_next = is_next or cached.update_id == predecessor_id

        usage = framework.usage
        is_cached = update_id and is_next and len(waiting) < MAX_WAITING
        if usage is not None and is_cached:
            size_bytes = update_bytes(status)
            if (waiting or size_bytes > SMALL_UPDATE_BYTES) and self._is_full(usage.update_bytes):
                return False
            usage.update_bytes += size_bytes

        # The agent's registration may have put this change into the history already, with a shortened text.
        if task.reported and covers_update(task.reported, update_id):
            is_known = complete(task.history, status.state, status.reason or status.notice, status.message)
            # An older change that the registration left out stays out: at the end it would pass for the newest.
            if not is_known and update_id == task.reported:
                note(task.history, now_us, status.state, status.reason or status.notice, status.message)
        else:
            note(task.history, now_us, status.state, status.reason or status.notice, status.message)

        if usage is not None and (len(status.message) > SHORT_TEXT or not status.message.isascii()):
            if self._is_full(usage.task_bytes):
                task.history[:] = brief(task.history)
            usage.measure(task)
        if is_cached:
            waiting.append(status)
        return is_next

    def _is_full(self, size_bytes: int) -> bool:
        return 0 < self.settings.max_task_bytes_per_principal <= size_bytes

    def _mark_executor_seen(self, task: TaskEntry) -> None:
        executor = self.cluster.agents[task.agent_id].executors.get(task.framework_id, {}).get(task.executor_id)
        if executor is not None:
            executor.seen = True

    def _remove_unused_executor(self, task: TaskEntry) -> None:
        """A task was dropped before it ran: remove the executor that would have been started only for that task."""
        agent = self.cluster.agents[task.agent_id]
        executor = agent.executors.get(task.framework_id, {}).get(task.executor_id)
        if executor is not None and not executor.seen:
            its_tasks = [
                other
                for other in agent.tasks
                if other.executor_id == task.executor_id and other.framework_id == task.framework_id
            ]
            if all(other.state is TaskState.DROPPED for other in its_tasks):
                self.cluster.forget_executor(agent, task.framework_id, task.executor_id)

    def _acknowledge_stale(self, ctx: Context, agent: AgentEntry, message: Update) -> None:
        """Acknowledge an update of an old task whose id was reused elsewhere, so that the agent can forget it."""
        status = message.status
        ctx.warn("stale_task", agent=agent.agent_id, task=status.task_id, state=status.state)
        if status.update_id:
            acknowledge = AcknowledgeUpdate(message.framework_id, status.task_id, status.update_id)
            ctx.send(agent.address, acknowledge)

    @handles(Acknowledge, sender=Sender.FRAMEWORK)
    def on_acknowledge(self, ctx: Context, framework: FrameworkEntry, message: Acknowledge) -> None:
        """Acknowledge this update and all earlier ones. After its terminal update, the task is forgotten."""
        agent = self.cluster.agents.get(message.agent_id)
        if agent is None or not agent.connected:
            return  # the agent repeats the update when it is back
        # Passed on also for a task that this leader has forgotten: the agent may have missed the first one.
        ctx.send(agent.address, AcknowledgeUpdate(message.framework_id, message.task_id, message.update_id))
        self._acknowledge(framework, message.agent_id, message.task_id, message.update_id)

    @handles(AcknowledgeArray, sender=Sender.FRAMEWORK)
    def on_acknowledge_array(self, ctx: Context, framework: FrameworkEntry, message: AcknowledgeArray) -> None:
        agent = self.cluster.agents.get(message.agent_id)
        problem = indexes_error(message.indexes)
        if problem:
            self.replies.refuse(ctx, framework.address, message, "invalid", problem)
        elif agent is not None and agent.connected:
            ctx.send(agent.address, message)
            for task_id, update_id in arrays.acknowledged_updates(message):
                self._acknowledge(framework, message.agent_id, task_id, update_id)

    def _acknowledge(self, framework: FrameworkEntry, agent_id: AgentId, task_id: TaskId, update_id: UpdateId) -> None:
        self.valid[Acknowledge] += 1
        task = framework.tasks.get(task_id)
        if task is None or task.agent_id != agent_id:
            return

        for count, status in enumerate(task.waiting, 1):
            if status.update_id == update_id:
                if framework.usage is not None:
                    framework.usage.update_bytes -= sum(map(update_bytes, task.waiting[:count]))
                del task.waiting[:count]
                task.acknowledged = update_id
                if status.state in TERMINAL:
                    self.cluster.forget_task(task)
                return

        # The framework had this end from an earlier leader. After the acknowledgement, the agent never repeats it.
        if is_end_awaited(task) and update_id == task.reported:
            self.cluster.forget_task(task)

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
        # For a task that was on its way, the agent starts the executor again, which then still needs its resources.
        if not self.cluster.will_restart(agent, message.framework_id, message.executor_id):
            self.cluster.forget_executor(agent, message.framework_id, message.executor_id)
            self.offers.schedule_allocation(ctx)
        self.sessions.send_to_framework(ctx, message.framework_id, message)
