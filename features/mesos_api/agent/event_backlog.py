"""The bounded queue of what an agent has not yet sent to an HTTP executor or a native driver."""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Callable
from typing import Generic, TypeVar

MAX_WAITING_BYTES = 64 << 20
"""Framework messages beyond this are dropped; among several teams, for all of a team's executors together.
Tasks are bounded by `max_tasks`."""
MAX_WAITING = 200_000
"""With more events waiting the executor is disconnected, and must register again."""

T = TypeVar("T")


class EventBacklog(Generic[T]):
    """One executor's events, oldest first. Their framework messages count in `totals_bytes`, which all backlogs of the
    agent share, under the key that `account` returns. Call `clear` before dropping a backlog."""

    def __init__(self, totals_bytes: Counter[str], account: Callable[[], str]) -> None:
        self._totals_bytes = totals_bytes
        self._account = account
        #: each with the size of its framework message, and the key that was charged for it
        self._events: deque[tuple[T, int, str]] = deque()

    def __bool__(self) -> bool:
        return bool(self._events)

    @property
    def is_overrun(self) -> bool:
        """Whether the executor causes events faster than it takes them."""
        return len(self._events) > MAX_WAITING

    @property
    def is_full(self) -> bool:
        """Whether a framework message that has to wait must be dropped."""
        return self.is_overrun or self._totals_bytes[self._account()] > MAX_WAITING_BYTES

    def add(self, event: T, message_bytes: int) -> None:
        """Queue an event. `message_bytes` is 0 unless it is a framework message."""
        account = self._account() if message_bytes else ""
        self._events.append((event, message_bytes, account))
        if message_bytes:
            self._totals_bytes[account] += message_bytes

    def take(self) -> T:
        """Remove and return the oldest event."""
        event, message_bytes, account = self._events.popleft()
        if message_bytes:
            self._totals_bytes[account] -= message_bytes
            if not self._totals_bytes[account]:
                del self._totals_bytes[account]
        return event

    def clear(self) -> None:
        """Drop all events."""
        while self._events:
            self.take()
