"""The leader's copy of the event journal. `journal_writer.py` replicates it."""

from __future__ import annotations

from collections import deque
from collections.abc import Mapping
from heapq import merge
from operator import attrgetter

from mesos_actor.actors.actor import Context
from mesos_actor.actors.master_parts.cluster_state import ClusterState
from mesos_actor.actors.master_parts.entries import AgentEntry, TaskEntry
from mesos_actor.actors.master_parts.timers import Timers
from mesos_actor.protocol.ids import AgentId, Term
from mesos_actor.protocol.messages.events import EVENT_KINDS, MAX_EVENTS, TOPIC_OF, ClusterEvent
from mesos_actor.protocol.task_state import TaskState

MAX_CHARS = 300
"""Longer causes and task ids are truncated."""
ROUTINE_DELAYS = 10
"""Events of frameworks wait this many times longer for their write, because every `mesos-actor run` causes some."""
_KINDS = {TaskState.FAILED: "task-failed", TaskState.ERROR: "task-failed", TaskState.KILLED: "task-killed"}


class EventJournal:
    """The newest events of each topic, including those of earlier terms."""

    def __init__(self, term: Term, cluster: ClusterState, timers: Timers) -> None:
        self.topics = {topic: deque[ClusterEvent](maxlen=MAX_EVENTS) for topic in EVENT_KINDS}
        self._term = term
        self._cluster = cluster
        self._timers = timers
        self._count = 0

    def add(
        self, ctx: Context, kind: str, cause: str, agent_id: str = "", framework_id: str = "", task_id: str = ""
    ) -> None:
        """Append an event, and schedule the write of its topic."""
        agent = self._cluster.any_agent(AgentId(agent_id))
        where = ("", "") if agent is None else (agent_id, agent.info.hostname)
        self._count += 1
        position, topic = (self._term, self._count), TOPIC_OF[kind]
        event = ClusterEvent(position, ctx.now_us, kind, cause[:MAX_CHARS], *where, framework_id, task_id[:MAX_CHARS])
        self.topics[topic].append(event)
        self.write_later(ctx, topic, ROUTINE_DELAYS if topic == "frameworks" else 1)

    def write_later(self, ctx: Context, topic: str, delays: int) -> None:
        """Schedule a write after `delays` times `event_write_delay_ms`, unless one is scheduled already."""
        if delay_us := self._cluster.settings.event_write_delay_ms * 1_000:
            self._timers.arm(ctx, f"journal:{topic}", delays * delay_us)

    def task_ended(self, ctx: Context, agent: AgentEntry, task: TaskEntry) -> None:
        """Append the event of a task that did not finish. The cause is the last entry of the task's history."""
        _, state, reason, message = task.history[-1]
        cause = ": ".join(filter(None, (reason, message))) or state
        if task.state is TaskState.KILLED and not task.killed_by and (task.framework_id, task.task_id) in agent.kills:
            cause = f"its framework asked for it{' during a drain' if agent.drain else ''}: {cause}"
        self.add(ctx, _KINDS.get(task.state, "task-lost"), cause, task.agent_id, task.framework_id, task.task_id)

    def find(self, match: Mapping[str, str], after: tuple[int, ...] = ()) -> list[ClusterEvent]:
        """Return the events after a position whose fields equal `match`, oldest first."""
        topics = [[event for event in events if event.position > after] for events in self.topics.values()]
        for field, value in match.items():
            topics = [[event for event in events if getattr(event, field, None) == value] for events in topics]
        return list(merge(*topics, key=attrgetter("position")))
