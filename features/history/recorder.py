"""The leader's recorder: passes agents' reports and clients' queries to the history port, and adds the frameworks.

The recorder persists nothing. The registry holds an ended job until a majority's histories have it, and each new leader
writes the registry's jobs again.
"""

from collections import deque
from collections.abc import Iterable, Iterator
from itertools import chain, islice

from msgspec.structs import replace

from mesos_actor.actors.actor import SECOND_US, Context, handles
from mesos_actor.actors.composition import after_commit, on_event, timer
from mesos_actor.actors.master_parts.leader_term import LeaderTerm
from mesos_actor.actors.master_parts.state.entries import AgentEntry, FrameworkEntry
from mesos_actor.actors.master_parts.state.registry_client import Operation
from mesos_actor.features.history.job_filter import log_bytes
from mesos_actor.protocol.ids import Address, FrameworkId, Node, local
from mesos_actor.protocol.messages.clients import QueryResult
from mesos_actor.protocol.messages.ended_jobs import CancelReads, StoreJobs
from mesos_actor.protocol.messages.history import (
    HistoryConfirmed,
    HistoryRead,
    HistoryReplicated,
    QueryHistory,
    ReadHistory,
    ReportHistory,
    StoreHistory,
)
from mesos_actor.protocol.messages.registry import (
    AdmitFramework,
    ArchiveFrameworks,
    ClusterRecords,
    Command,
    Committed,
    CreateJob,
    FrameworkRecord,
)
from mesos_actor.protocol.messages.scheduler import Refused
from mesos_actor.protocol.senders import Sender

HISTORY = local("history")
"""The address of the master's history port."""
TIMER = "recorder"
"""The timer that writes the waiting jobs to the history."""
ARCHIVE_TIMER = "recorder-archive"
"""The timer that tells the registry which jobs the history has stored."""
COLLECT_US = 100_000
"""How long jobs are collected for one write to the history."""
ARCHIVE_US = 250_000
"""How long stored jobs are collected for one write to the registry."""
RETRY_US = 10 * SECOND_US
"""The pause before an unconfirmed write to the history or the registry is repeated."""
MIN_PAUSE_MS = 500
"""The shortest pause between an agent's reports."""
PAUSE_PER_AGENT_MS = 5
"""The pause between an agent's reports, for each agent in the cluster. It limits the leader's load to 200 reports a
second.
"""
MAX_WAITING = 100_000
"""Limit on jobs that wait for the history port, besides those that the registry holds for it. The next leader writes
the others."""
MAX_WRITTEN_JOBS = 500
"""The most jobs in one write to the history or the registry."""
MAX_WRITTEN_BYTES = 8 << 20
"""The size limit of one write to the history. A write ends with the job whose log takes it beyond this size."""
OFF = "This cluster keeps no history; set history_max_age above 0 on its masters"
"""The refusal of a query on a cluster that keeps no history."""


def by_wall_clock(ctx: Context, record: FrameworkRecord) -> FrameworkRecord:
    """Return the record with its time as the history has it."""
    return replace(record, since_us=ctx.wall_clock().to_wall_us(record.since_us))


class Recorder:
    """The part of the leader that writes agents' reports and jobs to the history, and passes queries on. It keeps at
    most one write of frameworks in flight.
    """

    def __init__(self, term: LeaderTerm) -> None:
        tables = term.tables
        self._enabled = tables.process.keeps_history
        self._cluster = tables.cluster
        self._timers = tables.timers
        self._replies = tables.replies
        self._registry = term.registry
        self._waiting: deque[FrameworkRecord] = deque()
        #: The records of the write in flight, and its number.
        self._sent: list[FrameworkRecord] = []
        self._number = 0
        #: Ended jobs that a majority has stored, and that the registry still holds for the history.
        self._stored: dict[FrameworkId, None] = {}

    def unstored_ends(self) -> Iterator[FrameworkRecord]:
        """Yield the ended jobs that the history may lack."""
        return (record for record in chain(self._sent, self._waiting) if record.removed)

    @on_event("term_began")
    def add_registry(self, ctx: Context, records: ClusterRecords) -> None:
        """Write all jobs again, which also fills a history that was lost or is newly switched on."""
        for record in records:
            if isinstance(record, FrameworkRecord):
                self._add(ctx, record)

    @on_event("committed")
    def _committed(self, ctx: Context, command: Command, records: ClusterRecords) -> None:
        if isinstance(command, AdmitFramework | CreateJob):
            self.add_registry(ctx, records)

    @on_event("framework_changed")
    def add_end(self, ctx: Context, framework: FrameworkEntry) -> None:
        """Write the framework if it has ended."""
        if record := self._cluster.removed.get(framework.framework_id):
            self._add(ctx, record)

    def _add(self, ctx: Context, record: FrameworkRecord) -> None:
        if not self._enabled:
            self._release(ctx, [record])
        elif record.awaits_history or len(self._waiting) < MAX_WAITING:
            self._waiting.append(record if record.removed else replace(record, job=None))
            self._timers.arm(ctx, TIMER, COLLECT_US)

    @timer(TIMER)
    def write_frameworks(self, ctx: Context, _rest: str) -> None:
        if not self._sent:
            self._number = ctx.now_us
            size_bytes = 0
            while self._waiting and len(self._sent) < MAX_WRITTEN_JOBS and size_bytes < MAX_WRITTEN_BYTES:
                self._sent.append(self._waiting.popleft())
                size_bytes += log_bytes(self._sent[-1])

        ctx.send(HISTORY, StoreJobs(self._number, tuple(by_wall_clock(ctx, record) for record in self._sent)))
        self._timers.arm(ctx, TIMER, RETRY_US)

    def _release(self, ctx: Context, records: Iterable[FrameworkRecord]) -> None:
        """Tell the registry soon that it need not hold these jobs any longer."""
        self._stored |= {record.framework_id: None for record in records if record.awaits_history}
        if self._stored:
            self._timers.arm(ctx, ARCHIVE_TIMER, ARCHIVE_US)

    @timer(ARCHIVE_TIMER)
    def archive(self, ctx: Context, _rest: str) -> None:
        """Propose the next jobs. The timer repeats a proposal that was refused."""
        if self._stored:
            self._registry.propose(ctx, "archive", ArchiveFrameworks(tuple(islice(self._stored, MAX_WRITTEN_JOBS))))
            self._timers.arm(ctx, ARCHIVE_TIMER, RETRY_US)

    @after_commit(ArchiveFrameworks)
    def archived(self, ctx: Context, operation: Operation, committed: Committed) -> None:
        assert isinstance(operation.command, ArchiveFrameworks)
        for framework_id in operation.command.framework_ids:
            self._stored.pop(framework_id, None)
        for record in committed.records:
            if isinstance(record, FrameworkRecord) and record.framework_id in self._cluster.removed:
                self._cluster.removed[record.framework_id] = record

        self._timers.cancel(ctx, ARCHIVE_TIMER)
        self._release(ctx, ())

    @on_event("link_lost")
    def cancel_reads(self, ctx: Context, node: Node) -> None:
        """All users share one reading thread, which must not work for a client that has left."""
        if self._enabled:
            ctx.send(HISTORY, CancelReads(node))

    @handles(ReportHistory, sender=Sender.AGENT)
    def on_report(self, ctx: Context, agent: AgentEntry, message: ReportHistory) -> None:
        rows = message.rows
        authors = {row.agent_id for row in rows.tasks} | {row.agent_id for row in rows.usage}
        if rows.frameworks or authors - {agent.agent_id}:
            ctx.warn("invalid_history", agent=agent.agent_id, text="it reported rows that are not its own")
        elif self._enabled:
            ctx.send(HISTORY, StoreHistory(agent.agent_id, message.number, rows))

    @handles(HistoryReplicated, sender=Sender.PORT)
    def on_replicated(self, ctx: Context, _sender: Address, message: HistoryReplicated) -> None:
        agent = self._cluster.agents.get(message.author)
        if agent is not None and agent.connected:
            pause_ms = max(MIN_PAUSE_MS, PAUSE_PER_AGENT_MS * len(self._cluster.agents))
            ctx.send(agent.address, HistoryConfirmed(message.number, pause_ms))
        elif not message.author and self._sent and self._number == message.number:
            self._release(ctx, self._sent)
            self._sent = []
            self._timers.cancel(ctx, TIMER)
            if self._waiting:
                self._timers.arm(ctx, TIMER, COLLECT_US)

    @handles(QueryHistory, sender=Sender.ANYBODY)
    def on_query(self, ctx: Context, sender: Address, message: QueryHistory) -> None:
        access = self._cluster.access
        if not self._enabled:
            self._replies.refuse(ctx, sender, message, "invalid", OFF)
            return
        own = access.grant(ctx.principal).roles
        roles = None if access.sees_all(ctx.principal) else own
        command_roles = roles if access.has(ctx.principal, "exec") else own
        agents = tuple(self._cluster.agents) if message.table != "usage" else ()
        ahead_us = ctx.wall_clock().ahead_us
        ctx.send(HISTORY, ReadHistory(sender, message, ctx.principal, roles, agents, command_roles, ahead_us))

    @handles(HistoryRead, sender=Sender.PORT)
    def on_read(self, ctx: Context, _sender: Address, message: HistoryRead) -> None:
        if message.reason:
            ctx.send(message.client, Refused(message.reason, message.text, operation_id=message.operation_id))
        else:
            ctx.send(message.client, QueryResult(message.operation_id, message.rows, message.next, message.gap))
