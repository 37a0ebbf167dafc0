"""Replicates the event journal: writes new events to the registry in batches, and loads them in the next term."""

from mesos_actor.actors.actor import Context
from mesos_actor.actors.composition import after_commit, after_refusal, recovers, timer
from mesos_actor.actors.master_parts.state.registry_client import Operation, RegistryClient
from mesos_actor.actors.master_parts.state.term_tables import TermPart, TermTables
from mesos_actor.protocol.messages.registry import AppendEvents, Committed, EventsRecord, ProposalRefused

MAX_BATCH = 200
"""The most events in one registry write. This many of the largest events fit in a log entry."""
RETRY_DELAYS = 30
"""The wait before a refused write of events is retried, in multiples of `event_write_delay_ms`: for example, the disk
is full.
"""


class JournalWriter(TermPart):
    """The leader's part that writes the event journal to the registry. Keeps at most one write per topic in flight. No
    other work waits for these writes.
    """

    def __init__(self, tables: TermTables, registry: RegistryClient) -> None:
        super().__init__(tables)
        self.registry = registry
        #: topic -> the position up to which the registry has its events
        self._written: dict[str, tuple[int, int]] = dict.fromkeys(self.journal.topics, (tables.term.number, 0))

    @recovers(EventsRecord)
    def recovered(self, _ctx: Context, record: EventsRecord) -> None:
        self.journal.inherit(record.topic, record.events)

    @timer("journal")
    def write(self, ctx: Context, topic: str) -> None:
        if self.registry.pending.about(("events", topic)) is not None:
            return  # its commit schedules the next write
        new = tuple(event for event in self.journal.topics[topic] if event.position > self._written[topic])
        if not new:
            return
        self.journal.count_write(ctx, topic)
        if not self.registry.propose(ctx, ("events", topic), AppendEvents(topic, new[:MAX_BATCH])):
            self.journal.back_off(ctx, topic, 1)

    @after_commit(AppendEvents)
    def written(self, ctx: Context, operation: Operation, _committed: Committed) -> None:
        assert isinstance(operation.command, AppendEvents)
        topic = operation.command.topic
        self._written[topic] = operation.command.events[-1].position
        if self.journal.topics[topic][-1].position > self._written[topic]:
            self.journal.write_soon(ctx, topic, self._written[topic])

    @after_refusal(AppendEvents)
    def refused(self, ctx: Context, operation: Operation, refused: ProposalRefused) -> bool:
        assert isinstance(operation.command, AppendEvents)
        if refused.reason not in ("not-leading", "stale-term"):
            self.journal.back_off(ctx, operation.command.topic, RETRY_DELAYS)
        return True
