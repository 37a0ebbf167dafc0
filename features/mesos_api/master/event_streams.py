"""Event streams of the operator API (SUBSCRIBE). Each event is encoded once for all subscribers that see the same.

Among several teams, events are encoded in slices, for which the teams of the streams take turns.
"""

from __future__ import annotations

import math
from collections import Counter, deque
from collections.abc import Sequence
from typing import NamedTuple

from ....actors.access.client_changes import restricted_agent
from ....actors.actor import SECOND_US, Context
from ....actors.composition import timer
from ....protocol.messages.http import HttpChunks, HttpResponse
from ....protocol.messages.watching import FrameworkRow
from ...gateway.answers import HTTP, Defect, log_defect, only_reading
from ...gateway.mirroring.mirror import Mirror
from ...gateway.mirroring.mirror_events import (
    AgentAdded,
    Event,
    FrameworkAdded,
    FrameworkRemoved,
    FrameworkUpdated,
    Restarted,
    TaskAdded,
    TaskUpdated,
)
from ...gateway.mirroring.mirrored_state import MirroredAgent
from ...gateway.pieces import Pieces, gathered
from ...gateway.slice_turns import SLICE_COST, SliceTurns
from ..conversion.translation import Json
from ..encoding.codec import record
from ..encoding.recordio import record_head
from .message_parts import PartWriter
from .operator_messages import (
    agent_message,
    framework_facts,
    framework_info,
    status_message,
    task_message,
    time_info,
)

HEARTBEAT_US = 15 * SECOND_US
"""The longest time between two events (Mesos: DEFAULT_HEARTBEAT_INTERVAL, src/master/constants.hpp)."""
MAX_STREAMS = 1_000
"""At this limit a new stream closes the oldest stream of the team that has most (Mesos closes the oldest of
all: --max_operator_event_stream_subscribers)."""
MAX_TEAM_STREAMS = 50
"""Among several teams, at this limit a team's new stream closes its oldest. Each stream costs a write for each event,
for which no team is paused."""
MAX_HELD_BYTES = 16 << 20
"""A stream ends if more events arrive while its first record is encoded."""
MAX_LAG_US = 10 * SECOND_US
"""A stream ends if an event has waited this long for its slice. The feed does not wait instead, because the mirror
would then fall behind for all teams."""
WRITES_PER_ENCODING = 20
"""Writing a record to this many streams costs as much as encoding it."""
EVERYTHING = ""
"""In place of a team: the readers that see all teams."""
SLICE_TIMER = "event-slice"


class _Batch(NamedTuple):
    """The unsent events of one response of the leader, for streams with the same reader and media type."""

    time_us: int
    reader: str | None
    exchanges: list[int]
    events: deque[Event]


class _Held:
    def __init__(self) -> None:
        self.records: list[bytes] = []
        self.size_bytes = 0


class EventStreams:
    """Sends the mirror's events to all subscribers."""

    def __init__(self, mirror: Mirror) -> None:
        self._mirror = mirror
        self._principals: dict[int, str] = {}
        self._access_digest = ""
        #: The records that wait for their stream's first one.
        self._held: dict[int, _Held] = {}
        self._turns = SliceTurns[deque[_Batch]](SLICE_TIMER, self._slice)
        self.open: dict[int, PartWriter] = {}
        """The encoder of each open stream, by exchange, oldest first."""

    def begin(self, ctx: Context, exchange: int, principal: str, writer: PartWriter, state: Pieces) -> Pieces:
        """Open a stream, and return its first record. `state` is the GetState to which later events apply. They are
        held until `send_first`."""
        if team := self._mirror.access.timed_team(principal):
            own = [one for one, name in self._principals.items() if self._mirror.access.timed_team(name) == team]
            if len(own) >= MAX_TEAM_STREAMS:
                self._end(ctx, own[0])
        if len(self.open) >= MAX_STREAMS:
            teams = {one: self._mirror.access.home_of(name) for one, name in self._principals.items()}
            ((largest, _),) = Counter(teams.values()).most_common(1)
            self._end(ctx, next(one for one, home in teams.items() if home == largest))
        self._end_outdated(ctx)
        self._principals[exchange] = principal
        self._held[exchange] = _Held()
        if not self.open:
            ctx.set_timer("listeners", HEARTBEAT_US)
        self.open[exchange] = writer
        ctx.send(HTTP, HttpResponse(exchange, 200, (("Content-Type", writer.media_type),), more=True))
        subscribed = writer.joined(
            "master.Event.Subscribed", {"get_state": state}, heartbeat_interval_seconds=HEARTBEAT_US / SECOND_US
        )
        return _record(writer.joined("master.Event", {"subscribed": subscribed}, type="SUBSCRIBED"))

    def send_first(self, exchange: int, ctx: Context, first: bytes, blocks: tuple[bytes, ...]) -> None:
        """Send the first record (whole or in blocks) and the held events, unless the stream has ended."""
        if (held := self._held.pop(exchange, None)) is not None:
            chunks = (first, record(_heartbeat(self.open[exchange])), *held.records)
            ctx.send(HTTP, HttpChunks(exchange, tuple(filter(None, chunks)), blocks=blocks))

    def fail(self, exchange: int, ctx: Context, error: Defect) -> None:
        """End a stream for which a record could not be built. Its client subscribes again."""
        log_defect(ctx, error)
        self._end(ctx, exchange)

    def _send(self, ctx: Context, exchange: int, records: tuple[bytes, ...]) -> None:
        if (held := self._held.get(exchange)) is None:
            ctx.send(HTTP, HttpChunks(exchange, records))
            return
        held.records += records
        held.size_bytes += sum(map(len, records))
        if held.size_bytes > MAX_HELD_BYTES:
            self._end(ctx, exchange)

    def gone(self, exchange: int) -> None:
        """Forget the stream of a client that has disconnected."""
        self.open.pop(exchange, None)
        self._held.pop(exchange, None)
        self._principals.pop(exchange, None)

    def _end(self, ctx: Context, exchange: int) -> None:
        self.gone(exchange)
        ctx.send(HTTP, HttpChunks(exchange, last=True))

    @timer("listeners")
    def heartbeat(self, ctx: Context, _rest: str) -> None:
        """Send HEARTBEAT on every stream."""
        for exchange, writer in list(self.open.items()):
            self._send(ctx, exchange, (record(_heartbeat(writer)),))
        if self.open:
            ctx.set_timer("listeners", HEARTBEAT_US)

    def tell(self, ctx: Context, events: Sequence[Event]) -> None:
        """Send `events` on every stream. If the mirror was rebuilt, close all streams instead, as a Mesos failover
        does: clients then resubscribe and receive the full state."""
        self._end_outdated(ctx)
        if not self.open:
            return
        if any(isinstance(event, Restarted) for event in events):
            for exchange in list(self.open):
                self._end(ctx, exchange)
            return
        access = self._mirror.access
        audiences: dict[tuple[str, str | None], list[int]] = {}
        for exchange, writer in self.open.items():
            reader = None if access.sees_all(self._principals[exchange]) else self._principals[exchange]
            audiences.setdefault((writer.media_type, reader), []).append(exchange)
        for (_, reader), exchanges in audiences.items():
            batch = _Batch(ctx.now_us, reader, exchanges, deque(one for one in events if self._is_visible(one, reader)))
            if access.team_count < 2:
                self._send_some(ctx, batch, math.inf)
            elif batch.events:
                self._enqueue(ctx, EVERYTHING if reader is None else access.home_of(reader), batch)

    def _enqueue(self, ctx: Context, team: str, batch: _Batch) -> None:
        batches = self._turns.waiting.setdefault(team, deque())
        batches.append(batch)
        if len(batches) == 1:
            self._slice(ctx, team)
            self._turns.on_added(ctx, team)

    @timer(SLICE_TIMER)
    def on_slice_timer(self, ctx: Context, _rest: str) -> None:
        self._turns.on_timer(ctx)

    def _slice(self, ctx: Context, team: str) -> None:
        batches, cost = self._turns.waiting[team], 0
        while batches and cost < SLICE_COST:
            if ctx.now_us - batches[0].time_us > MAX_LAG_US:
                for exchange in filter(self.open.__contains__, batches[0].exchanges):
                    self._end(ctx, exchange)
            cost += self._send_some(ctx, batches[0], SLICE_COST - cost)
            if not batches[0].events:
                batches.popleft()
        if not batches:
            del self._turns.waiting[team]

    def _send_some(self, ctx: Context, batch: _Batch, max_cost: float) -> int:
        """Send the batch's first events until they have cost `max_cost`, and return their cost."""
        exchanges, cost = [one for one in batch.exchanges if one in self.open], 0
        records: list[bytes] = []
        try:
            with only_reading():
                while exchanges and batch.events and cost < max_cost:
                    if message := self._message(batch.events.popleft(), batch.reader):
                        records.append(record(self.open[exchanges[0]].write("master.Event", message)))
                        cost += len(records[-1]) * (1 + len(exchanges) // WRITES_PER_ENCODING)
        except Defect as error:
            while exchanges:
                self.fail(exchanges.pop(), ctx, error)
        if not exchanges:
            batch.events.clear()
        for exchange in exchanges if records else ():
            self._send(ctx, exchange, tuple(records))
        return cost

    def _end_outdated(self, ctx: Context) -> None:
        """Close all streams if the access table has changed: their initial states no longer match their events."""
        if self._access_digest != self._mirror.access.digest:
            self._access_digest = self._mirror.access.digest
            for exchange in list(self.open):
                self._end(ctx, exchange)

    def _is_visible(self, event: Event, reader: str | None) -> bool:
        if reader is None or isinstance(event, AgentAdded):
            return True
        if isinstance(event, TaskAdded | TaskUpdated):
            known = self._mirror.state.frameworks.get(event.task.framework_id)
            return known is not None and self._mirror.access.may_see(reader, known.row.info)
        if isinstance(event, FrameworkAdded | FrameworkUpdated | FrameworkRemoved):
            return self._mirror.access.may_see(reader, event.framework.info)
        return False

    def _message(self, event: Event, reader: str | None) -> Json | None:
        """Convert `event` to a master.Event, or to None if Mesos has no such event. `reader`: None for a client that
        may see everything."""
        match event:
            case TaskAdded(row, history):
                task = task_message(row, self._mirror.state.address_of(row), history)
                return {"type": "TASK_ADDED", "task_added": {"task": task}}
            case TaskUpdated(row, transition):
                status = status_message(row, self._mirror.state.address_of(row), transition)
                updated = {"framework_id": {"value": row.framework_id}, "status": status, "state": status["state"]}
                return {"type": "TASK_UPDATED", "task_updated": updated}
            case AgentAdded(row):
                agent = self._mirror.state.agents.get(row.agent_id)
                if agent is not None:
                    # A team gets the agent without other teams' usage.
                    shown = (
                        agent if reader is None else MirroredAgent(restricted_agent(self._mirror.access, row, reader))
                    )
                    return {"type": "AGENT_ADDED", "agent_added": {"agent": agent_message(shown)}}
            case FrameworkAdded(row):
                return {"type": "FRAMEWORK_ADDED", "framework_added": {"framework": _framework(row)}}
            case FrameworkUpdated(row):
                return {"type": "FRAMEWORK_UPDATED", "framework_updated": {"framework": _framework(row)}}
            case FrameworkRemoved(row):
                info = framework_info(row.framework_id, row.info)
                return {"type": "FRAMEWORK_REMOVED", "framework_removed": {"framework_info": info}}
        return None  # includes agents that became unreachable or gone


def _record(pieces: Pieces) -> Pieces:
    blocks = yield from gathered(pieces)
    yield record_head(sum(map(len, blocks)))
    yield from blocks


def _framework(row: FrameworkRow) -> Json:
    return framework_facts(row) | {"unregistered_time": time_info(0)}


def _heartbeat(writer: PartWriter) -> bytes:
    return writer.write("master.Event", {"type": "HEARTBEAT"})
