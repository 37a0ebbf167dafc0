"""The leader's copy of the event journal. `journal_writer.py` replicates it."""

from collections import deque
from collections.abc import Callable, Iterable, Mapping
from heapq import merge
from operator import attrgetter

from msgspec.structs import replace

from mesos_actor.actors.actor import Context
from mesos_actor.actors.master_parts.state.cluster_state import ClusterState
from mesos_actor.actors.master_parts.state.entries import AgentEntry, TaskEntry
from mesos_actor.actors.master_parts.state.timers import Timers
from mesos_actor.protocol.ids import AgentId, FrameworkId, Term, id_number
from mesos_actor.protocol.messages.events import EVENT_KINDS, MAX_EVENTS, TOPIC_OF, ClusterEvent, newest_events
from mesos_actor.protocol.messages.registry import FrameworkRecord
from mesos_actor.protocol.task_state import TERMINAL, TaskState, state_of_outcome
from mesos_actor.protocol.validation.task_queue import is_queue_drop

MAX_CHARS = 300
"""The most characters of a cause or a task id in an event; longer ones are truncated."""
UNFINISHED = TERMINAL - {TaskState.FINISHED}
"""The terminal states of a task that are recorded as events: all but FINISHED."""
BURST_WRITES = 10
"""The most writes of one topic that may follow each other without a delay (the size of a token bucket). One more is
allowed per `event_write_delay_ms`.
"""
_ROUTINE = ("leader-elected", *EVENT_KINDS["frameworks"])
"""Events that wait for `event_write_delay_ms`, so that they delay neither a failover nor each `mesos-actor run`."""
_FREQUENT = ("agent-added", "agent-disconnected", "agent-reconnected", "agent-not-ready", "agent-ready")
_KINDS = {TaskState.FAILED: "task-failed", TaskState.ERROR: "task-failed", TaskState.KILLED: "task-killed"}

Events = Iterable[ClusterEvent]


class EventJournal:
    """The leader's journal of cluster events: the newest of each topic, including those of earlier terms."""

    def __init__(self, term: Term, cluster: ClusterState, timers: Timers) -> None:
        self.topics = {topic: deque[ClusterEvent](maxlen=MAX_EVENTS) for topic in EVENT_KINDS}
        self._term = term
        self._cluster = cluster
        self._timers = timers
        self._count = 0
        #: topic -> the time at which a whole burst of writes is allowed again
        self._rested_us = dict.fromkeys(EVENT_KINDS, 0)
        #: topic -> the position of the newest event that must not wait for that limit
        self._urgent: dict[str, tuple[int, int]] = dict.fromkeys(EVENT_KINDS, (0, 0))
        #: (framework, task, kind) of the events of earlier terms
        self._inherited: set[tuple[str, str, str]] = set()

    @property
    def _delay_us(self) -> int:
        return self._cluster.settings.event_write_delay_ms * 1_000

    def inherit(self, topic: str, events: tuple[ClusterEvent, ...]) -> None:
        """Load the events that earlier leaders have written."""
        self.topics[topic].extend(events)
        self._inherited.update((event.framework_id, event.task_id, event.kind) for event in events)

    def add(
        self, ctx: Context, kind: str, cause: str, agent_id: str = "", framework_id: str = "", task_id: str = ""
    ) -> None:
        """Append an event, and schedule the write of its topic."""
        agent = self._cluster.any_agent(AgentId(agent_id))
        where = ("", "") if agent is None else (agent_id, agent.info.hostname)
        self._count += 1
        position = (self._term, self._count)
        topic = TOPIC_OF[kind]
        owner = self._make_space(topic, FrameworkId(framework_id)) if self._cluster.access.enforced else ""
        about = (framework_id, task_id[:MAX_CHARS], owner)
        self.topics[topic].append(ClusterEvent(position, ctx.now_us, kind, cause[:MAX_CHARS], *where, *about))
        if kind in _ROUTINE:
            self._write_in(ctx, topic, max(self._delay_us, self._wait_us(ctx, topic)))
            return
        if topic == "cluster" and kind not in _FREQUENT:
            self._urgent[topic] = position
        self.write_soon(ctx, topic, (self._term, self._count - 1))

    def _make_space(self, topic: str, framework_id: FrameworkId) -> str:
        """Evict a tenth of a full topic, at the cost of the team with most events. Returns the framework's."""
        if len(self.topics[topic]) == MAX_EVENTS:
            self.topics[topic] = deque(newest_events(self.topics[topic], MAX_EVENTS * 9 // 10), MAX_EVENTS)
        known = self._cluster.frameworks.get(framework_id) or self._cluster.removed.get(framework_id)
        return "" if known is None else self._cluster.access.team_of(known.info.principal)

    def write_soon(self, ctx: Context, topic: str, after: tuple[int, int]) -> None:
        """Schedule the write of the events after a position: at once if a request or a lost agent is among them, and
        otherwise as early as BURST_WRITES allows."""
        self._write_in(ctx, topic, 0 if self._urgent[topic] > after else self._wait_us(ctx, topic))

    def _wait_us(self, ctx: Context, topic: str) -> int:
        return max(0, self._rested_us[topic] - (BURST_WRITES - 1) * self._delay_us - ctx.now_us)

    def back_off(self, ctx: Context, topic: str, delays: int) -> None:
        """Retry a write after `delays` times `event_write_delay_ms`. Only urgent events cause an earlier attempt."""
        self._rested_us[topic] = ctx.now_us + (delays + BURST_WRITES - 1) * self._delay_us
        self._write_in(ctx, topic, delays * self._delay_us)

    def _write_in(self, ctx: Context, topic: str, delay_us: int) -> None:
        if self._delay_us:
            self._timers.advance(ctx, f"journal:{topic}", delay_us)

    def count_write(self, ctx: Context, topic: str) -> None:
        """Count a write towards BURST_WRITES."""
        rested_us = max(self._rested_us[topic], ctx.now_us) + self._delay_us
        self._rested_us[topic] = min(rested_us, ctx.now_us + BURST_WRITES * self._delay_us)

    def job_ended(self, ctx: Context, job: FrameworkRecord) -> None:
        """Append the event of a job's end. It says all that a notice needs, because it outlasts the job's record."""
        self.add(ctx, "framework-removed", job.outcome or "torn down", framework_id=job.framework_id)
        events = self.topics["frameworks"]
        events[-1] = replace(
            events[-1],
            job_name=job.info.name[:MAX_CHARS],
            job_number=id_number(job.framework_id),
            job_owner=job.info.principal,
            job_state=state_of_outcome(job.outcome),
        )

    def task_ended(self, ctx: Context, agent: AgentEntry, task: TaskEntry) -> None:
        """Append the event of a task that did not finish. The cause is the last entry of the task's history."""
        _, state, reason, message = task.history[-1]
        if is_queue_drop(state, reason):
            return  # whole queues would displace the failures that ended them
        cause = ": ".join(filter(None, (reason, message))) or state
        if task.state is TaskState.KILLED and not task.killed_by and (task.framework_id, task.task_id) in agent.kills:
            why = task.outdated or f"its job asked for it{' during a drain' if agent.drain else ''}"
            cause = f"{why}: {cause}"
        self.add(ctx, _KINDS.get(task.state, "task-lost"), cause, task.agent_id, task.framework_id, task.task_id)

    def tasks_reported(self, ctx: Context, agent: AgentEntry, ended: Iterable[TaskEntry]) -> None:
        """Append the events of tasks whose end a registering agent reports, unless an earlier leader wrote them."""
        for task in ended:
            key = (task.framework_id, task.task_id[:MAX_CHARS], _KINDS.get(task.state, "task-lost"))
            if task.state in UNFINISHED and key not in self._inherited:
                self.task_ended(ctx, agent, task)

    def find(
        self, match: Mapping[str, str], after: tuple[int, ...] = (), shown: Callable[[Events], Events] = iter
    ) -> list[ClusterEvent]:
        """Return the events after a position whose fields equal `match`, oldest first. `shown` filters each topic."""
        topics = [[event for event in shown(events) if event.position > after] for events in self.topics.values()]
        for field, value in match.items():
            topics = [[event for event in events if getattr(event, field, None) == value] for events in topics]
        return list(merge(*topics, key=attrgetter("position")))
