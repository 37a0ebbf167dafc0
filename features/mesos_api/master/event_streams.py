"""Event streams of the operator API (SUBSCRIBE). Each event is encoded once for all subscribers that see the same."""

from collections import Counter
from collections.abc import Sequence

from mesos_actor.actors.actor import SECOND_US, Context
from mesos_actor.actors.composition import timer
from mesos_actor.actors.master_parts.access.visibility import restricted_agent
from mesos_actor.features.gateway.answers import HTTP, Defect, log_defect, only_reading
from mesos_actor.features.gateway.mirroring.mirror import (
    AgentAdded,
    Event,
    FrameworkAdded,
    FrameworkRemoved,
    FrameworkUpdated,
    Mirror,
    Restarted,
    TaskAdded,
    TaskUpdated,
)
from mesos_actor.features.gateway.mirroring.mirrored_state import MirroredAgent
from mesos_actor.features.mesos_api.conversion.translation import Json
from mesos_actor.features.mesos_api.encoding.recordio import record
from mesos_actor.features.mesos_api.master.message_parts import PartWriter
from mesos_actor.features.mesos_api.master.operator_messages import (
    agent_message,
    framework_facts,
    framework_info,
    status_message,
    task_message,
    time_info,
)
from mesos_actor.protocol.messages.http import HttpChunks, HttpResponse
from mesos_actor.protocol.messages.watching import FrameworkRow

HEARTBEAT_US = 15 * SECOND_US
"""The longest time between two events (Mesos: DEFAULT_HEARTBEAT_INTERVAL, src/master/constants.hpp)."""
MAX_STREAMS = 1_000
"""Limit on open event streams. At the limit a new stream closes the oldest stream of the principal that has most (Mesos
closes the oldest of all: --max_operator_event_stream_subscribers).
"""


class EventStreams:
    """The operator API's open event streams, which send changes of the cluster's state to all subscribers."""

    def __init__(self, mirror: Mirror) -> None:
        self._mirror = mirror
        self._principals: dict[int, str] = {}
        self._access_digest = ""
        self.open: dict[int, PartWriter] = {}
        """The encoder of each open stream, by exchange, oldest first."""

    def begin(self, ctx: Context, exchange: int, principal: str, writer: PartWriter, state: bytes) -> None:
        """Open a stream. `state` is the encoded GetState to which later events apply."""
        if len(self.open) >= MAX_STREAMS:
            ((largest, _),) = Counter(self._principals.values()).most_common(1)
            self._end(ctx, next(stream for stream, name in self._principals.items() if name == largest))
        self._end_outdated(ctx)
        if not self.open:
            ctx.set_timer("listeners", HEARTBEAT_US)
        self.open[exchange] = writer
        self._principals[exchange] = principal
        subscribed = writer.joined(
            "master.Event.Subscribed", {"get_state": state}, heartbeat_interval_seconds=HEARTBEAT_US / SECOND_US
        )
        first = writer.joined("master.Event", {"subscribed": subscribed}, type="SUBSCRIBED")
        ctx.send(HTTP, HttpResponse(exchange, 200, (("Content-Type", writer.media_type),), more=True))
        ctx.send(HTTP, HttpChunks(exchange, (record(first), record(_heartbeat(writer)))))

    def gone(self, exchange: int) -> None:
        """Forget the stream of a client that has disconnected."""
        self.open.pop(exchange, None)
        self._principals.pop(exchange, None)

    def _end(self, ctx: Context, exchange: int) -> None:
        self.gone(exchange)
        ctx.send(HTTP, HttpChunks(exchange, last=True))

    @timer("listeners")
    def heartbeat(self, ctx: Context, _rest: str) -> None:
        """Send HEARTBEAT on every stream."""
        for exchange, writer in list(self.open.items()):
            ctx.send(HTTP, HttpChunks(exchange, (record(_heartbeat(writer)),)))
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
            self._send(ctx, exchanges, reader, events)

    def _send(self, ctx: Context, exchanges: list[int], reader: str | None, events: Sequence[Event]) -> None:
        """Send the visible events to streams with the same reader and media type. If one cannot be encoded, the streams
        end, and their clients subscribe again."""
        write = self.open[exchanges[0]].write
        try:
            with only_reading():
                messages = (self._message(event, reader) for event in events if self._is_visible(event, reader))
                records = tuple(record(write("master.Event", message)) for message in messages if message)
        except Defect as error:
            log_defect(ctx, error)
            for exchange in exchanges:
                self._end(ctx, exchange)
            return
        for exchange in exchanges if records else ():
            ctx.send(HTTP, HttpChunks(exchange, records))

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


def _framework(row: FrameworkRow) -> Json:
    return framework_facts(row) | {"unregistered_time": time_info(0)}


def _heartbeat(writer: PartWriter) -> bytes:
    return writer.write("master.Event", {"type": "HEARTBEAT"})
