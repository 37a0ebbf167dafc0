"""The lane: a protocol that sends calls from a client directly to a worker, and runs each at most once.

A **lane task** is a task that holds one slot of a worker for a sequence of calls, numbered from 0. The worker's process
appends the start and the result of each call to the task's **journal**, and the client reads that journal. Frames may
be lost, repeated or reordered, because each frame states absolute positions. Calls and results are opaque bytes.
"""

from collections import deque
from itertools import islice
from typing import Annotated, Protocol

import msgspec

from mesos_actor.features.workers.values import Position

MAX_WINDOW_CALLS = 256
"""Limit on the calls of one lane task that were sent and have no result yet."""
MAX_WINDOW_BYTES = 1 << 20
"""Limit on the total size of one lane task's calls that were sent and have no result yet."""
PIECE_BYTES = 512 << 10
"""Limit on the journal bytes in one reply."""
MAX_FRAME_BYTES = 2 * MAX_WINDOW_BYTES
"""Limit on the size of one frame of the lane."""

Payload = tuple[bytes, bytes]
"""A call's function and arguments. An empty function means that of the lane task's previous call."""


class Request(msgspec.Struct, array_like=True, frozen=True):
    """A frame from the client to a worker, which carries calls or asks for their results. Without a `task_id` it is a
    ping, which gets an empty reply.
    """

    task_id: str = ""
    first: Position = 0
    """The number of `calls[0]`."""
    calls: Annotated[tuple[Payload, ...], msgspec.Meta(max_length=MAX_WINDOW_CALLS)] = ()
    poll_bytes: Position | None = None
    """If set, asks for an immediate reply with the journal from this offset."""
    release: bool = False
    """The client has all results, and ends the lane task."""


class Reply(msgspec.Struct, array_like=True, frozen=True):
    """A frame from a worker to the client, with the piece of the journal of results that starts at `offset_bytes`."""

    task_id: str = ""
    received: Position = 0
    """How many calls have arrived."""
    offset_bytes: Position = 0
    piece: bytes = b""
    returned_from: Position | None = None
    """If set, no call with this or a higher number will ever start in this lane task."""


STARTED = b">"
"""The first byte of a call's journal entry, written before the call starts. `entry_end` is the rest."""
_HEADER_BYTES = len(STARTED) + 8


def entry_end(result: bytes, took_us: int) -> bytes:
    """Return the bytes that complete the journal entry of a call that has ended."""
    return (min(took_us, (1 << 32) - 1) << 32 | len(result)).to_bytes(8) + result


class JournalReader:
    """An incremental parser of a lane task's journal, the log of its calls' starts and results. `size_bytes` is the
    length read so far.
    """

    def __init__(self) -> None:
        self.size_bytes = 0
        self._rest = b""

    @property
    def started(self) -> bool:
        """Whether the call after the last result has started."""
        return bool(self._rest)

    def read(self, offset_bytes: int, piece: bytes) -> list[tuple[bytes, int]]:
        """Return (result, duration in microseconds) of each entry that `piece` completes. Ignores known bytes, and a
        piece that follows a gap."""
        if offset_bytes > self.size_bytes:
            return []
        new = piece[self.size_bytes - offset_bytes :]
        self.size_bytes += len(new)
        data = self._rest + new
        at = 0
        entries = []
        while (begin := at + _HEADER_BYTES) <= len(data):
            took_us, size = divmod(int.from_bytes(data[at + len(STARTED) : begin]), 1 << 32)
            if begin + size > len(data):
                break
            at = begin + size
            entries.append((data[begin:at], took_us))
        self._rest = data[at:]
        return entries


# -- the client's side of a lane task: its window of unfinished calls, and their retransmission -----------------------

BATCH_US = 25_000
"""Limit on the expected total duration of a batch with several calls. On a busy host, a batch itself costs 1 ms."""
WINDOW_US = 2 * BATCH_US
"""Limit on the expected total duration of the calls that were sent and have no result yet. The second batch waits in
the worker, so its process does not wait for the client.
"""


class Sender[C]:
    """The client's side of the lane task `task_id`: a sliding window that numbers calls and matches them with their
    results.
    """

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
        """Whether the window and the next batch have space for such a call. An empty window has space for any call."""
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
        self._sent = self.finished + len(self.window)
        self._batch_us = 0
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
        return [] if reply.returned_from is None else self.pop_from(reply.returned_from)

    def pop_unstarted(self) -> list[C]:
        """Remove and return the calls that never started. Valid only after an ended task's whole journal was read."""
        return self.pop_from(self.finished + self.journal.started)

    def pop_from(self, number: int) -> list[C]:
        """Remove and return the unfinished calls from `number` on. No call may be added afterwards."""
        count = len(self.window) - max(0, number - self.finished)
        return [self._removed(*self.window.pop()) for _ in range(count)][::-1]

    def _removed(self, call: C, payload: Payload, expected_us: int) -> C:
        self._window_us -= expected_us
        self._window_bytes -= len(payload[0]) + len(payload[1])
        return call


# -- the worker's side: drops repeated calls, runs the others in batches, and returns delayed calls --------------------

OVERDUE_S = 0.1
"""When a batch has run this long, the calls that wait in it or behind it are returned to the client."""


class Runner(Protocol):
    """The process that runs a lane task's calls and writes its journal."""

    def run(self, calls: list[Payload]) -> None:
        """Start a batch. `Receiver.on_done` follows, and before it `on_overdue` if the batch takes `OVERDUE_S`."""

    def revoke(self) -> int:
        """Prevent the last calls of the batch from starting, as many as possible but never its first call. Returns
        their number."""
        ...

    def read(self, offset_bytes: int, length_bytes: int) -> bytes:
        """Return this range of the journal, or less if the journal ends earlier."""
        ...

    def finish(self) -> None:
        """End the lane task after the running batch. May be called more than once."""


class Receiver:
    """The worker's side of the lane task `task_id`, which accepts the client's calls and feeds them to `runner`. Each
    method returns the reply to send, if any.
    """

    def __init__(self, task_id: str, runner: Runner) -> None:
        self.released = False
        """Whether the client has ended the lane task, and so no longer needs the journal."""
        self._task_id = task_id
        self._runner = runner
        self._queue: list[Payload] = []
        self._received = 0
        self._returned_from: int | None = None
        self._sent_bytes = 0
        self._running = False
        self._overdue = False

    def on_request(self, request: Request) -> Reply | None:
        """Accept the new calls of a request, and answer its poll."""
        if request.release:
            self.released = True
            return self.drain()
        calls = self._new_calls(request)
        if self._returned_from is None and len(self._queue) + len(calls) <= MAX_WINDOW_CALLS:
            self._queue += calls
            self._received += len(calls)
            self._run_queue()
        if request.poll_bytes is not None:
            self._sent_bytes = request.poll_bytes
        if self._overdue:
            return self.on_overdue()
        return None if request.poll_bytes is None else self._reply()

    def on_done(self) -> Reply:
        """Start the next batch, and report the results of the batch that has ended."""
        self._running = self._overdue = False
        self._run_queue()
        return self._reply()

    def on_overdue(self) -> Reply:
        """Report the results so far. If calls wait, return them and accept no more."""
        self._overdue = True
        self._return_calls(always=False)
        return self._reply()

    def drain(self) -> Reply:
        """Return the calls that wait, and end the lane task after the running call."""
        self._return_calls(always=True)
        self._runner.finish()
        return self._reply()

    def _new_calls(self, request: Request) -> tuple[Payload, ...]:
        known = self._received - request.first
        return request.calls[known:] if known >= 0 else ()

    def _run_queue(self) -> None:
        if self._queue and not self._running:
            batch = self._queue
            self._queue = []
            self._running = True
            self._runner.run(batch)

    def _return_calls(self, always: bool) -> None:
        if self._returned_from is None:
            count = len(self._queue) + self._runner.revoke()
            self._queue = []
            if count or always:
                self._returned_from = self._received - count

    def _reply(self) -> Reply:
        offset_bytes = self._sent_bytes
        piece = self._runner.read(offset_bytes, PIECE_BYTES)
        self._sent_bytes += len(piece)
        return Reply(self._task_id, self._received, offset_bytes, piece, self._returned_from)
