"""The leader's recorder: passes agents' reports and clients' queries to the history port, and adds the frameworks.

The frameworks' rows need no durability of their own: each new leader writes them again from the registry's records.
"""

from __future__ import annotations

from collections import deque

from msgspec.structs import replace

from ...actors.actor import SECOND_US, Context, handles
from ...actors.composition import on_event, timer
from ...actors.leader_state.entries import AgentEntry
from ...actors.leader_term import LeaderTerm
from ...protocol.ids import Address, AgentId, local
from ...protocol.messages.bounds import MAX_ID_CHARS
from ...protocol.messages.clients import QueryResult
from ...protocol.messages.history import (
    MAX_ROWS,
    FrameworkHistory,
    HistoryConfirmed,
    HistoryRead,
    HistoryReplicated,
    HistoryRows,
    QueryHistory,
    ReadHistory,
    ReportHistory,
    StoreHistory,
)
from ...protocol.messages.jobs import KIND_LABEL
from ...protocol.messages.registry import (
    AdmitFramework,
    ClusterRecords,
    Command,
    CreateJob,
    FrameworkRecord,
    RemoveFramework,
)
from ...protocol.messages.scheduler import Refused
from ...protocol.senders import Sender
from .usage import MAX_MESSAGE_CHARS, MAX_NAME_CHARS

HISTORY = local("history")
TIMER = "recorder"
COLLECT_US = 100_000
RETRY_US = 10 * SECOND_US
MIN_PAUSE_MS = 500
PAUSE_PER_AGENT_MS = 5
"""The pause between an agent's reports limits the leader's load to 200 reports a second."""
MAX_WAITING = 100_000
"""Limit on frameworks that wait for the history port. The next leader writes older ones."""
OFF = "This cluster keeps no history; set history_max_age above 0 on its masters"


def framework_row(record: FrameworkRecord) -> FrameworkHistory:
    """Return the row of a framework's admission, or of its removal."""
    info = record.info
    return FrameworkHistory(
        record.framework_id,
        info.name[:MAX_NAME_CHARS],
        info.labels.get(KIND_LABEL, "")[:MAX_NAME_CHARS],
        info.principal,
        " ".join(info.roles)[:MAX_ID_CHARS],
        record.outcome[:MAX_MESSAGE_CHARS],
        *((0, record.since_us) if record.removed else (record.since_us, 0)),
    )


class Recorder:
    """Keeps at most one write of frameworks in flight."""

    def __init__(self, term: LeaderTerm) -> None:
        tables = term.tables
        self._enabled = tables.term.keeps_history
        self._cluster = tables.cluster
        self._timers = tables.timers
        self._replies = tables.replies
        self._waiting: deque[FrameworkRecord] = deque(maxlen=MAX_WAITING)
        self._sent: StoreHistory | None = None
        term.registry.commit_listeners.append(self._committed)

    def _committed(self, ctx: Context, command: Command, records: ClusterRecords) -> None:
        if isinstance(command, AdmitFramework | CreateJob | RemoveFramework):
            self.add_frameworks(ctx, records)

    @on_event("term_began")
    def add_frameworks(self, ctx: Context, records: ClusterRecords) -> None:
        """Schedule a write of the frameworks among `records`."""
        if self._enabled:
            self._waiting.extend(record for record in records if isinstance(record, FrameworkRecord))
            if self._waiting:
                self._timers.arm(ctx, TIMER, COLLECT_US)

    @timer(TIMER)
    def write_frameworks(self, ctx: Context, _rest: str) -> None:
        if self._sent is None:
            clock = ctx.wall_clock()
            records = [self._waiting.popleft() for _ in range(min(MAX_ROWS, len(self._waiting)))]
            rows = tuple(
                framework_row(replace(record, since_us=clock.to_wall_us(record.since_us))) for record in records
            )
            self._sent = StoreHistory(AgentId(""), ctx.now_us, HistoryRows(frameworks=rows))
        ctx.send(HISTORY, self._sent)
        self._timers.arm(ctx, TIMER, RETRY_US)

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
        elif not message.author and self._sent is not None and self._sent.number == message.number:
            self._sent = None
            self._timers.cancel(ctx, TIMER)
            self.add_frameworks(ctx, ())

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
            ctx.send(message.client, QueryResult(message.operation_id, message.rows, message.next))
