"""The client's side of a lease: its window of unfinished calls, and their retransmission."""

from __future__ import annotations

from collections import deque
from itertools import islice
from typing import Generic, TypeVar

from .frames import MAX_WINDOW_BYTES, MAX_WINDOW_CALLS, JournalReader, Payload, Reply, Request

BATCH_US = 25_000
"""Limit on the expected total duration of a batch with several calls. On a busy host, a batch itself costs 1 ms."""
WINDOW_US = 2 * BATCH_US
"""The same for a window. The second batch waits in the worker, so its process does not wait for the client."""

C = TypeVar("C")


class Sender(Generic[C]):
    """Numbers the calls of the lease `task_id`, and matches them with their results."""

    def __init__(self, task_id: str) -> None:
        self.task_id = task_id
        self.journal = JournalReader()
        #: (call, payload, expected microseconds) of unfinished calls. The first has the number `finished`.
        self.window: deque[tuple[C, Payload, int]] = deque()
        self.finished = 0
        self._sent = 0
        self._received = 0
        self._window_us = 0
        self._batch_us = 0
        self._window_bytes = 0
        self._function = b""

    @property
    def wants_calls(self) -> bool:
        """Whether the window is at most half full. Refilling it sooner would make batches small."""
        return len(self.window) <= MAX_WINDOW_CALLS // 2 and self._window_us <= WINDOW_US // 2

    def fits(self, size_bytes: int, expected_us: int) -> bool:
        """Whether the window and the next batch have room for such a call. An empty window has room for any call."""
        return not self.window or (
            len(self.window) < MAX_WINDOW_CALLS
            and self._window_us + expected_us <= WINDOW_US
            and self._batch_us + expected_us <= BATCH_US
            and self._window_bytes + size_bytes <= MAX_WINDOW_BYTES
        )

    def add(self, call: C, function: bytes, arguments: bytes, expected_us: int) -> None:
        """Append a call to the window. The next `batch` carries it."""
        changed = b"" if function == self._function else function
        self._function = function
        self.window.append((call, (changed, arguments), expected_us))
        self._window_us += expected_us
        self._batch_us += expected_us
        self._window_bytes += len(changed) + len(arguments)

    def batch(self) -> Request:
        """Return a request with the calls that were added since the last request."""
        return self._request(self._sent, None)

    def poll(self) -> Request:
        """Return a request that repeats the unconfirmed calls, and asks for the rest of the journal."""
        return self._request(max(self._received, self.finished), self.journal.size_bytes)

    def _request(self, first: int, poll_bytes: int | None) -> Request:
        self._sent, self._batch_us = self.finished + len(self.window), 0
        calls = tuple(payload for _, payload, _ in islice(self.window, first - self.finished, None))
        return Request(self.task_id, first, calls, poll_bytes)

    def results(self, offset_bytes: int, piece: bytes) -> list[tuple[C, bytes, int]]:
        """Read a piece of the journal. Removes the calls that it finishes, and returns (call, result, microseconds)."""
        entries = self.journal.read(offset_bytes, piece)[: len(self.window)]
        self.finished += len(entries)
        return [(self._removed(*self.window.popleft()), result, took_us) for result, took_us in entries]

    def confirm(self, reply: Reply) -> list[C]:
        """Record which calls have arrived. Removes and returns those that the worker has returned."""
        self._received = max(self._received, reply.received)
        return [] if reply.returned_from is None else self.take_from(reply.returned_from)

    def take_unstarted(self) -> list[C]:
        """Remove and return the calls that never started. Valid only after an ended lease's whole journal was read."""
        return self.take_from(self.finished + self.journal.started)

    def take_from(self, number: int) -> list[C]:
        """Remove and return the unfinished calls from `number` on. No call may be added afterwards."""
        count = len(self.window) - max(0, number - self.finished)
        return [self._removed(*self.window.pop()) for _ in range(count)][::-1]

    def _removed(self, call: C, payload: Payload, expected_us: int) -> C:
        self._window_us -= expected_us
        self._window_bytes -= len(payload[0]) + len(payload[1])
        return call
