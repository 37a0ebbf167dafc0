"""Builds the replies to a framework's reconciliation requests, and splits them into chunks.

The replies are not reliable: they carry no update id. Unlike in Mesos, the reply about an end has the executor's data.
Source: Mesos docs/reconciliation.md, src/master/master.cpp `reconcile`.
"""

from collections import deque
from collections.abc import Iterable, Sequence
from itertools import chain

from msgspec.structs import replace

from mesos_actor.actors.actor import Context, handles
from mesos_actor.actors.composition import timer
from mesos_actor.actors.master_parts.state.cluster_state import ClusterState
from mesos_actor.actors.master_parts.state.entries import AgentEntry, FrameworkEntry, TaskEntry
from mesos_actor.actors.master_parts.state.term_tables import TermPart, TermTables
from mesos_actor.actors.task_history import EVICTIONS
from mesos_actor.protocol.access import Access
from mesos_actor.protocol.ids import Address, AgentId, FrameworkId, Principal, TaskId, UpdateId
from mesos_actor.protocol.messages.hosts import HOST_STOPS
from mesos_actor.protocol.messages.registry import AgentRecord
from mesos_actor.protocol.messages.scheduler import Reconcile, Update
from mesos_actor.protocol.messages.values import EndCause, Status
from mesos_actor.protocol.ownership import DRAIN
from mesos_actor.protocol.senders import Sender
from mesos_actor.protocol.task_state import LATEST_STATE, TERMINAL, Reason, Source, TaskState

MAX_QUESTIONS = 100_000
"""Limit on tasks per framework that wait for explicit reconciliation; further requests are refused."""
MAX_QUESTIONS_BYTES = 32 << 20
"""Limit on the memory of all queued reconciliation requests of one principal and its team, however many frameworks it
has.
"""
QUESTION_BYTES = 170
"""The memory of one task's queued reconciliation request, without the characters of its ids."""
type Question = tuple[TaskId, AgentId]
ANSWERS_PER_TURN = 100
"""The most reconciliation answers sent in one turn; the rest follow in the next."""


def status_of(
    task: TaskEntry, state: TaskState, reason: Reason, message: str, now_us: int, unreachable_since_us: int = 0
) -> Status:
    """A status that the master generates itself: unreliable, so without an update id."""
    return Status(
        task_id=task.task_id,
        state=state,
        source=Source.MASTER,
        reason=reason,
        message=message,
        agent_id=task.agent_id,
        executor_id=task.executor_id,
        container_id=task.container_id,
        healthy=task.healthy if state is TaskState.RUNNING else None,
        timestamp_us=now_us,
        unreachable_since_us=unreachable_since_us,
        killed_by=_evictor(task) if state is TaskState.KILLED else Principal(""),
    )


def _evictor(task: TaskEntry) -> Principal:
    """Return the cause of a killed task's eviction, which its agent reports also after a failover; empty if it was not
    evicted.
    """
    killer = (task.end_cause or EndCause()).killed_by or task.killed_by
    return killer if killer in EVICTIONS else Principal("")


def known(task: TaskEntry, now_us: int) -> Status:
    """Return a status with the task's state as last sent to the framework. An end keeps its cause, since this may be
    the first news of it.
    """
    status = status_of(task, task.forwarded, Reason.RECONCILIATION, LATEST_STATE, now_us)
    cause = task.end_cause
    _, last_state, _, last_message = task.history[-1]
    if cause is None or task.forwarded not in TERMINAL or last_state != task.forwarded:
        return status

    return replace(
        status,
        reason=cause.reason,
        message=last_message,
        exit_status=cause.exit_status,
        signal=cause.signal,
        healthy=cause.healthy,
        killed_by=cause.killed_by or status.killed_by,
        notice=cause.notice,
        taken_port=cause.taken_port,
        is_reconciled_end=True,
    )


def _unacknowledged_end(task: TaskEntry) -> Status | None:
    return next((status for status in task.waiting if status.state in TERMINAL), None)


def is_end_awaited(task: TaskEntry) -> bool:
    """Whether only its agent's registration has reported the task's end, and the agent has yet to repeat the update."""
    is_end_reported = task.forwarded in TERMINAL and bool(task.reported)
    return is_end_reported and _unacknowledged_end(task) is None


def is_result_awaited(task: TaskEntry) -> bool:
    """Whether an executor's terminal update is awaited. A framework that learnt of the end first would miss the
    update's data.
    """
    return bool(task.executor_id) and is_end_awaited(task)


def known_with_result(task: TaskEntry, now_us: int) -> Status:
    """Like `known`, but an end has the executor's data, if this leader has received the data."""
    status = known(task, now_us)
    end = _unacknowledged_end(task)
    if end is None or end.state is not status.state:
        return status
    return replace(status, data=end.data)


def unacknowledged(task: TaskEntry) -> list[Status]:
    """The updates to replay to a reconnected framework. The first names no predecessor, which was acknowledged."""
    statuses = list(task.waiting)
    if statuses and statuses[0].after_update_id:
        statuses[0] = replace(statuses[0], after_update_id=UpdateId(""))
    return statuses


def explicit(
    cluster: ClusterState, framework: FrameworkEntry, task_id: TaskId, agent_id: AgentId, now_us: int
) -> Status | None:
    """The state of one task, or None while its result or an agent that may have it is still expected. If an unknown
    task is reported as unreachable, the framework must get another update when the agent returns (`UnreachableTasks`).
    """
    task = framework.tasks.get(task_id)
    if task is not None:
        return None if is_result_awaited(task) else known_with_result(task, now_us)
    agent = cluster.agents.get(agent_id) if agent_id else None
    if agent is not None and not agent.registered:
        agent.awaited_by[framework.framework_id] = None
        return None
    if not agent_id and cluster.not_reregistered:
        return None
    may_be_recalled = agent_id in cluster.recalling if agent_id else bool(cluster.recalling)
    if may_be_recalled and cluster.restore.is_restored_batch(framework):
        return None
    lost = framework.unreachable.get(task_id)
    since_us = 0
    if agent is not None:
        state = TaskState.GONE
        text = "Reconciliation: Task is unknown to the agent"
    elif cluster.is_gone(agent_id):
        state = TaskState.GONE_BY_OPERATOR
        text = "Reconciliation: Agent has been marked gone"
    elif agent_id in cluster.inactive_agents:
        state = TaskState.UNREACHABLE
        text = "Reconciliation: Agent is unreachable"
        since_us = cluster.inactive_agents[agent_id].since_us
        if lost is None:
            cluster.awaited.add(framework.info.principal, framework.framework_id, task_id, agent_id)
    elif lost is not None:
        agent_id = lost.agent_id
        since_us = cluster.inactive_agents[agent_id].since_us if agent_id in cluster.inactive_agents else 0
        state = TaskState.UNREACHABLE
        text = "Reconciliation: Agent is unreachable"
    else:
        state = TaskState.UNKNOWN
        text = "Reconciliation: Task is unknown"

    record = cluster.inactive_agents.get(agent_id)
    return Status(
        task_id=task_id,
        state=state,
        source=Source.MASTER,
        reason=Reason.RECONCILIATION,
        message=text,
        agent_id=agent_id,
        timestamp_us=now_us,
        unreachable_since_us=since_us,
        killed_by=announcer_of_loss(record),
        patience_ms=patience_ms(cluster, record, since_us, now_us) if state is TaskState.UNREACHABLE else 0,
    )


def patience_ms(cluster: ClusterState, agent: AgentEntry | AgentRecord | None, since_us: int, now_us: int) -> int:
    """`Status.patience_ms` of the tasks of an agent that has been unreachable since `since_us`."""
    if announcer_of_loss(agent):
        return 0
    away_ms = max(0, now_us - since_us) // 1_000
    return max(0, cluster.settings.outage_window_ms - away_ms)


def announcer_of_loss(agent: AgentEntry | AgentRecord | None) -> Principal:
    """`Status.killed_by` of the tasks that are lost with this agent: DRAIN if it was being drained or stopped."""
    is_draining = agent is not None and agent.cordon is not None and agent.cordon.drain is not None
    is_stopping = isinstance(agent, AgentEntry) and any(condition.kind == HOST_STOPS for condition in agent.conditions)
    return DRAIN if is_draining or is_stopping else Principal("")


class Backlog:
    """A queue of the reconciliation replies and replays that are still to be sent. The frameworks take turns."""

    def __init__(self, access: Access | None = None) -> None:
        self._access = access or Access()
        #: framework -> its pending replies; `replays` are tasks with unacknowledged updates
        self._replays: dict[FrameworkId, deque[TaskEntry]] = {}
        self._implicit: dict[FrameworkId, deque[TaskEntry]] = {}
        self._explicit: dict[FrameworkId, deque[Question]] = {}
        #: framework -> its principal, and the memory of its queued questions
        self._charged: dict[FrameworkId, tuple[Principal, int]] = {}

    def __bool__(self) -> bool:
        return bool(self._replays or self._implicit or self._explicit)

    def replay(self, framework: FrameworkEntry) -> None:
        """Queue a replay of the framework's unacknowledged updates."""
        tasks = deque(task for task in framework.tasks.values() if task.waiting)
        if tasks:
            self._replays[framework.framework_id] = tasks

    def ask_all(self, framework: FrameworkEntry) -> None:
        """Queue the states of all the framework's tasks, restarting any such run in progress."""
        if framework.tasks:
            self._implicit[framework.framework_id] = deque(framework.tasks.values())

    def ask(self, framework: FrameworkEntry, questions: Sequence[Question]) -> bool:
        """Queue the states of the given tasks. Returns False if too many are queued."""
        framework_id = framework.framework_id
        principal = framework.info.principal
        if len(self._explicit.get(framework_id, ())) + len(questions) > MAX_QUESTIONS:
            return False
        size_bytes = _size_bytes(questions)
        team = self._access.teammates(principal)
        used_bytes = sum(charged for owner, charged in self._charged.values() if owner in team)
        if used_bytes and used_bytes + size_bytes > MAX_QUESTIONS_BYTES:
            return False
        self._charged[framework_id] = principal, self._charged.get(framework_id, (principal, 0))[1] + size_bytes
        self._explicit.setdefault(framework_id, deque()).extend(questions)
        return True

    def forget(self, framework: FrameworkId) -> None:
        for part in (self._replays, self._implicit, self._explicit, self._charged):
            part.pop(framework, None)

    def answers(self, cluster: ClusterState, at_most: int, now_us: int) -> list[tuple[FrameworkEntry, Status]]:
        """The next chunk: about `at_most` answers, a share for each framework that waits."""
        waiting = dict.fromkeys((*self._replays, *self._implicit, *self._explicit))
        answers: list[tuple[FrameworkEntry, Status]] = []
        for framework_id in waiting:
            framework = cluster.frameworks.get(framework_id)
            if framework is None or not framework.connected:
                self.forget(framework_id)
            elif len(answers) < at_most:
                statuses = self.next_chunk(cluster, framework, max(1, at_most // len(waiting)), now_us)
                answers += [(framework, status) for status in statuses]
        return answers

    def next_chunk(self, cluster: ClusterState, framework: FrameworkEntry, share: int, now_us: int) -> list[Status]:
        """Process at most `share` tasks; some produce no status."""
        statuses: list[Status] = []
        for part in (self._replays, self._implicit):
            tasks = part.get(framework.framework_id)
            while tasks and share > 0:
                share -= 1
                task = tasks.popleft()
                if framework.tasks.get(task.task_id) is not task:
                    continue
                if part is self._replays:
                    statuses += unacknowledged(task)
                elif not is_result_awaited(task):
                    statuses.append(known_with_result(task, now_us))
            if tasks is not None:
                _turn(part, framework.framework_id, bool(tasks))
        questions = self._explicit.get(framework.framework_id)
        if questions is not None:
            taken = [questions.popleft() for _ in range(min(share, len(questions)))]
            answers = (explicit(cluster, framework, *question, now_us) for question in taken)
            statuses += _without_repeated_results(answer for answer in answers if answer is not None)
            _turn(self._explicit, framework.framework_id, bool(questions))
            principal, size_bytes = self._charged.pop(framework.framework_id)
            if questions:
                self._charged[framework.framework_id] = principal, size_bytes - _size_bytes(taken)
        return statuses


def _without_repeated_results(answers: Iterable[Status]) -> list[Status]:
    """Leave out repeated results of one task. Data may have megabytes, so questions that repeat a task's id must not
    multiply the work of one turn.
    """
    kept: list[Status] = []
    with_data: set[TaskId] = set()
    for answer in answers:
        if answer.task_id not in with_data:
            kept.append(answer)
        if answer.data:
            with_data.add(answer.task_id)
    return kept


def _size_bytes(questions: Sequence[Question]) -> int:
    return QUESTION_BYTES * len(questions) + sum(map(len, chain.from_iterable(questions)))


def _turn(
    part: dict[FrameworkId, deque[TaskEntry]] | dict[FrameworkId, deque[Question]], framework: FrameworkId, more: bool
) -> None:
    """Move a framework to the back of the queue after its chunk."""
    rest = part.pop(framework)
    if more:
        part[framework] = rest  # type: ignore[assignment]


class Reconciling(TermPart):
    """The leader's part that answers frameworks' reconciliation requests and replays their updates, in chunks."""

    def __init__(self, tables: TermTables) -> None:
        super().__init__(tables)
        self.backlog = Backlog(self.cluster.access)

    def schedule_answers(self, ctx: Context) -> None:
        """Schedule the pending replies and replays for the next turn."""
        if self.backlog:
            self.timers.arm(ctx, "answers", 0)

    @timer("answers")
    def answer(self, ctx: Context, _rest: str) -> None:
        for framework, status in self.backlog.answers(self.cluster, ANSWERS_PER_TURN, ctx.now_us):
            self._send(ctx, framework, status)
        self.schedule_answers(ctx)

    def answer_now(self, ctx: Context, framework: FrameworkEntry) -> None:
        """Send one framework the first chunk of its pending replays and replies, without waiting for its turn."""
        for status in self.backlog.next_chunk(self.cluster, framework, ANSWERS_PER_TURN, ctx.now_us):
            self._send(ctx, framework, status)

    def _send(self, ctx: Context, framework: FrameworkEntry, status: Status) -> None:
        if status.update_id:
            task = framework.tasks.get(status.task_id)
            if task is not None and task.forwarded not in TERMINAL:
                task.forwarded = status.state
        agent = self.cluster.agents.get(status.agent_id)
        where = agent.info.address if agent is not None else Address("")
        ctx.send(framework.address, Update(framework.framework_id, status, agent_address=where))

    @handles(Reconcile, sender=Sender.FRAMEWORK)
    def on_reconcile(self, ctx: Context, framework: FrameworkEntry, message: Reconcile) -> None:
        if not message.tasks:
            self.backlog.ask_all(framework)
        elif not self.backlog.ask(framework, message.tasks):
            text = f"Too many tasks wait for reconciliation; {len(message.tasks)} more are refused: ask again later"
            self.replies.refuse(ctx, framework.address, message, "full", text)
        self.schedule_answers(ctx)
