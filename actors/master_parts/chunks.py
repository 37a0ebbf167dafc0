"""Splits work on many tasks into chunks, one per turn, so that other messages are handled in between.

An agent or a framework may have 100,000 tasks. While one is added or removed, each chunk leaves the tables
consistent. Code that could interfere with the remaining work checks `is_under_way`.
"""

from collections.abc import Generator
from typing import Any, Literal

from mesos_actor.actors.actor import Context
from mesos_actor.actors.composition import timer
from mesos_actor.actors.master_parts.state.term_tables import TermPart, TermTables
from mesos_actor.protocol.ids import AgentId, FrameworkId, Node

type Chunks[R] = Generator[None, Context, R]
"""A generator that ends each chunk with `ctx = yield`, and so resumes with the context of the new turn."""
type Subject = tuple[Literal["join", "lose", "remove"], AgentId | FrameworkId]
"""The subject of chunked work: an agent that registers or is lost, or a framework that is removed."""

TASKS_PER_CHUNK = 2_000
"""The most tasks that one turn of chunked work handles; takes 10 to 20 ms."""
PAUSE_US = 5_000
"""Pause between two chunks, in which other messages are handled."""

TIMED_OUT = "failover timeout"
"""The outcome of a framework that did not return in time."""


class ChunkedWork(TermPart):
    """The leader's part that runs long work on an agent's or a framework's tasks, one chunk per turn."""

    def __init__(self, tables: TermTables) -> None:
        super().__init__(tables)
        #: subject -> (node whose link the work depends on, remaining work)
        self._under_way: dict[Subject, tuple[Node, Chunks[Any]]] = {}

    def do(self, ctx: Context, subject: Subject, work: Chunks[Any], node: Node = Node("")) -> None:  # noqa: B008
        """Run the first chunk now and the others in later turns, replacing any work in progress for `subject`. The
        remaining work is cancelled if the link to `node` is lost."""
        self.give_up(subject)
        try:
            next(work)
        except StopIteration:
            return
        self._under_way[subject] = node, work
        self.timers.arm(ctx, "chunks", PAUSE_US)

    @staticmethod
    def chunk_of(ctx: Context) -> int:
        """The number of tasks per chunk for work that starts now."""
        return 1 if ctx.sometimes("tasks-one-a-portion") else TASKS_PER_CHUNK

    def is_under_way(self, subject: Subject) -> bool:
        """Whether work remains for `subject`."""
        return subject in self._under_way

    def is_removed(self, framework_id: FrameworkId) -> bool:
        """Whether the registry has removed the framework; some of its tasks may still be in the tables."""
        return framework_id in self.cluster.removed or self.is_under_way(("remove", framework_id))

    def has_expired(self, framework_id: FrameworkId) -> bool:
        """Whether the framework was removed because it did not return in time."""
        record = self.cluster.removed.get(framework_id)
        return record is not None and record.outcome == TIMED_OUT

    def give_up(self, subject: Subject) -> None:
        """Cancel the remaining work for `subject`."""
        _, work = self._under_way.pop(subject, (None, None))
        if work is not None:
            work.close()

    def link_lost(self, node: Node) -> None:
        """Cancel the work that depends on the link to `node`."""
        for subject in [subject for subject, (where, _) in self._under_way.items() if where == node]:
            self.give_up(subject)

    @timer("chunks")
    def next_chunk(self, ctx: Context, _rest: str) -> None:
        """Run the next chunk of the work that has waited longest."""
        subject = next(iter(self._under_way), None)
        if subject is None:
            return
        node, work = self._under_way.pop(subject)
        try:
            work.send(ctx)
        except StopIteration:
            pass
        else:
            self._under_way[subject] = node, work
        if self._under_way:
            self.timers.arm(ctx, "chunks", PAUSE_US)
