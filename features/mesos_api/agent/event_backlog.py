"""The bounded queue of what an agent has not yet sent to an HTTP executor or a native driver."""

from __future__ import annotations

from collections import deque
from typing import Generic, TypeVar

MAX_WAITING_BYTES = 64 << 20
"""Framework messages beyond this, for all executors together, are dropped. Tasks are bounded by `max_tasks`."""
MAX_WAITING = 200_000
"""With more events waiting the executor is disconnected, and must register again."""

T = TypeVar("T")


class BacklogTotal:
    """The size of the framework messages in all backlogs of an agent."""

    size_bytes = 0


class EventBacklog(Generic[T]):
    """One executor's events, oldest first. Call `clear` before dropping a backlog."""

    def __init__(self, total: BacklogTotal) -> None:
        self._total = total
        #: each with the size of its framework message
        self._events: deque[tuple[T, int]] = deque()

    def __bool__(self) -> bool:
        return bool(self._events)

    @property
    def is_overrun(self) -> bool:
        """Whether the executor causes events faster than it takes them."""
        return len(self._events) > MAX_WAITING

    @property
    def is_full(self) -> bool:
        """Whether a framework message that has to wait must be dropped."""
        return self.is_overrun or self._total.size_bytes > MAX_WAITING_BYTES

    def add(self, event: T, message_bytes: int) -> None:
        """Queue an event. `message_bytes` is 0 unless it is a framework message."""
        self._events.append((event, message_bytes))
        self._total.size_bytes += message_bytes

    def take(self) -> T:
        """Remove and return the oldest event."""
        event, message_bytes = self._events.popleft()
        self._total.size_bytes -= message_bytes
        return event

    def clear(self) -> None:
        """Drop all events."""
        while self._events:
            self.take()
