"""The trace of a simulation: every event, numbered, with a digest of all of them, and the log lines of its hosts."""

import hashlib
from collections import deque
from collections.abc import Mapping, Sequence, Sized
from typing import Any

import msgspec

from mesos_actor.protocol import arrays
from mesos_actor.protocol.messages.agents import AcknowledgeUpdate
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.scheduler import AcknowledgeArray, ArrayFinished, Update
from mesos_actor.protocol.validation.task_queue import indexes_error
from mesos_actor.simulation.world.schedule import START_US, Schedule

TRACE_EVENTS = 100_000
"""The most events that the trace keeps; the oldest are dropped, but the digest covers all."""
MAX_LOGS = 100_000
"""The most log lines that the trace keeps; the oldest are dropped."""
HUMBLE = (
    *("Ping", "Pong", "Heartbeat", "AppendEntries", "Appended", "Hello", "GarbageCollected", "CollectGarbage"),
    *("WhoLeads", "Leader", "Following", "WriteTimed"),
)
"""Routine messages that do not concern a specific task, agent or framework."""
OFTEN = ("Offers", "Decline", "Rescind")
"""Frequent messages that would hide the others when a report has no specific subject."""
ABBREVIATIONS = frozenset({ArrayFinished, AcknowledgeArray})
"""The classes of the messages that may stand for others; see `abbreviated`."""
_CLOCKWORK = ("timer", "port_timer", "synced")


class Event(msgspec.Struct, frozen=True, gc=False, array_like=True):
    """One event in the trace of a simulation. Kinds: `start` (with the process's incarnation and node), `exit` (ended
    by itself or by `stop`), `failed` (its records cannot be read or persisted), `crash`, `pause`, `cut`, `heal`,
    `stall`, `break`, `fault` (a description of a planned fault); and in a process `message`, `timer`, `link_lost`,
    `synced`, `stop` (of one actor), `port_timer`.
    """

    number: int
    """Its position in the trace, counted from 1."""
    time_us: int
    """The true time, in microseconds since 1970."""
    kind: str
    """One of the kinds above."""
    host: str
    """The host on which it happened."""
    actor: str
    """The actor or port that handled it, if one did."""
    sender: str
    """The address of a message's sender."""
    cause: str
    """The id of the request that led to it."""
    message: Message | None
    """The message that was delivered, if one was."""
    detail: str
    """Further text, such as a timer's name."""

    @property
    def tells(self) -> bool:
        """Whether the event is informative, as opposed to periodic background activity."""
        return self.kind not in _CLOCKWORK and type(self.message).__name__ not in HUMBLE

    def line(self) -> str:
        """One line of the trace, with the time since the start."""
        elapsed_us = self.time_us - START_US
        words = [f"{elapsed_us // 1_000_000}.{elapsed_us % 1_000_000:06d}", self.kind, self.host]
        words += [word for word in (self.actor, self.sender and f"from {self.sender}", self.detail) if word]
        if self.message is not None:
            words.append(repr(self.message))
        return " ".join(words)


def abbreviated(message: Message | None) -> Sequence[Message]:
    """The ordinary messages that a message about an array stands for. Invariants and listeners see these as well."""
    if isinstance(message, ArrayFinished):
        return [Update(message.framework_id, status) for status in arrays.finished_statuses(message)]
    if not isinstance(message, AcknowledgeArray) or indexes_error(message.indexes):
        return ()
    return [AcknowledgeUpdate(message.framework_id, *update) for update in arrays.acknowledged_updates(message)]


class Trace:
    """The log of all events of a simulation so far, with their digest. While there are `watchers`, events are also kept
    in `fresh` for them.
    """

    def __init__(self, schedule: Schedule, watchers: Sized, *, is_kept: bool) -> None:
        self.events = 0
        """The number of events so far."""
        self.newest: deque[Event] = deque(maxlen=TRACE_EVENTS)
        self.fresh: list[Event] = []
        """Events not yet passed to the watchers. The caller that passes them clears the list."""
        self.logs: deque[dict[str, Any]] = deque(maxlen=MAX_LOGS)
        """What actors and ports logged, with `time_us`, `host`, `actor`, `level` and `event`."""
        self._schedule = schedule
        self._watchers = watchers
        self._is_kept = is_kept
        self._digest = hashlib.blake2b(digest_size=8)
        #: hashed only on demand or when they are many, since most runs are never asked for their digest
        self._unhashed: list[Event] = []
        self._encoder = msgspec.msgpack.Encoder()

    @property
    def digest(self) -> str:
        """A hash of all events so far."""
        self._hash_events()
        return self._digest.hexdigest()

    def _hash_events(self) -> None:
        for event in self._unhashed:
            self._digest.update(self._encoder.encode(event))
        self._unhashed.clear()

    def happened(
        self,
        kind: str,
        host: str,
        actor: str = "",
        sender: str = "",
        cause: str = "",
        message: Message | None = None,
        detail: str = "",
    ) -> None:
        """Record an event that happens now."""
        self.events += 1
        if not self._is_kept:
            return

        event = Event(self.events, self._schedule.now_us, kind, host, actor, sender, cause, message, detail)
        self.newest.append(event)
        self._unhashed.append(event)
        if not self.events % TRACE_EVENTS:
            self._hash_events()
        if self._watchers:
            self.fresh.append(event)

    def log(self, host: str, level: str, event: str, fields: Mapping[str, Any], actor: str, cause: str) -> None:
        """Record a log line of an actor or a port."""
        if not self._is_kept:
            return

        line = {"time_us": self._schedule.now_us, "host": host, "actor": actor, "level": level, "event": event}
        self.logs.append({**fields, **line, "cause": cause})
