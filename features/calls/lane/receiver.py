"""The worker's side of a lease: drops repeated calls, runs the others in batches, and returns delayed calls."""

from __future__ import annotations

from typing import Protocol

from .frames import MAX_WINDOW_CALLS, PIECE_BYTES, Payload, Reply, Request

OVERDUE_S = 0.1
"""When a batch has run this long, the calls that wait in it or behind it are returned to the client."""


class Runner(Protocol):
    """The process that runs a lease's calls and writes its journal."""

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
        """End the lease after the running batch. May be called more than once."""


class Receiver:
    """Feeds `runner` with the calls of the lease `task_id`. Each method returns the reply to send, if there is one."""

    def __init__(self, task_id: str, runner: Runner) -> None:
        self.released = False
        """Whether the client has ended the lease, and so no longer needs the journal."""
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
        """Return the calls that wait, and end the lease after the running call."""
        self._return_calls(always=True)
        self._runner.finish()
        return self._reply()

    def _new_calls(self, request: Request) -> tuple[Payload, ...]:
        known = self._received - request.first
        return request.calls[known:] if known >= 0 else ()

    def _run_queue(self) -> None:
        if self._queue and not self._running:
            batch, self._queue, self._running = self._queue, [], True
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
