"""The receiving side of calls: queues each caller's calls once and in order, and keeps results until they arrive."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from itertools import islice

from .frames import (
    BATCH_BYTES,
    MAX_WINDOW_BYTES,
    MAX_WINDOW_CALLS,
    Outcome,
    Reply,
    Request,
    WireCall,
    WireResult,
    encode,
)

MAX_SESSIONS = 4_096
"""Above this number, the session of the caller that was silent longest is forgotten."""
SESSION_S = 600.0
"""The session of a caller that is silent this long is forgotten."""
MAX_QUEUED_BYTES = 64 << 20
"""Above this size of waiting calls, further ones are not taken. Their callers repeat them."""
CALL_OVERHEAD_BYTES = 100


class Session:
    """The calls of one channel to this incarnation."""

    def __init__(self, channel: str, number: int) -> None:
        self.channel = channel
        self.number = number
        self.peer = b""
        self.heard_s = 0.0
        self.queue: deque[WireCall] = deque()
        self.started = 0
        #: The results from the index `confirmed` on, of which those before the index `sent` were sent.
        self.results: deque[WireResult] = deque()
        self.confirmed = self.sent = 0
        #: The size of the results that are unconfirmed, including those that wait for a commit.
        self.results_bytes = 0
        self.polled = False


class Mailbox:
    """The sessions of the incarnation `task_id`. `reply` sends a frame to a peer. Callers are served in turn."""

    def __init__(self, task_id: str, reply: Callable[[bytes, bytes], None]) -> None:
        self.sessions: dict[str, Session] = {}
        self._task_id = task_id
        self._reply = reply
        self._numbered = self._queued_bytes = 0
        self._ready: dict[Session, None] = {}
        self._unflushed: dict[Session, None] = {}
        #: Why the mailbox is closed; None while it is open.
        self._reason: str | None = None

    def on_request(self, peer: bytes, request: Request, now_s: float) -> None:
        """Handle a frame from a caller."""
        session = self.sessions.get(request.channel)
        if request.session and (session is None or session.number != request.session):
            if not request.leave:
                self._reply(peer, encode(Reply(self._task_id, request.channel, request.session, forgotten=True)))
            return
        session = session or self._open(request.channel)
        session.peer, session.heard_s = peer, now_s
        if request.leave:
            self._forget(session)
            return
        while session.confirmed < request.confirmed and session.results:
            session.results_bytes -= len(session.results.popleft()[2])
            session.confirmed += 1
        session.sent = session.confirmed if request.poll else max(session.sent, session.confirmed)
        session.polled |= request.poll
        known = session.started + len(session.queue) - request.first
        if request.session and known >= 0 and self._queued_bytes < MAX_QUEUED_BYTES:
            for call in request.calls[known : known + MAX_WINDOW_CALLS - len(session.queue)]:
                session.queue.append(call)
                self._queued_bytes += len(call[1]) + CALL_OVERHEAD_BYTES
        if session.queue:
            self._ready[session] = None
        if request.calls or request.poll:
            self._unflushed[session] = None

    def take(self) -> tuple[Session, int, WireCall] | None:
        """Return the next call with its session and position, or None. The call then counts as started."""
        while self._ready:
            session = next(iter(self._ready))
            del self._ready[session]
            if session.results_bytes < MAX_WINDOW_BYTES:  # otherwise its next confirmation makes it ready again
                call = session.queue.popleft()
                self._queued_bytes -= len(call[1]) + CALL_OVERHEAD_BYTES
                session.started += 1
                if session.queue:
                    self._ready[session] = None
                return session, session.started - 1, call
        return None

    def answer(self, session: Session, position: int, outcome: Outcome, data: bytes) -> None:
        """Queue a result, which `flush` sends. Its size must have been added to `session.results_bytes`."""
        session.results.append((position, outcome, data))
        self._unflushed[session] = None

    def close(self, reason: str) -> None:
        """Tell all callers that no further call starts and no further result follows."""
        self._reason = reason
        self._unflushed = dict.fromkeys(self.sessions.values())

    def flush(self) -> None:
        """Send the new results, and confirm the new calls."""
        sessions, self._unflushed = self._unflushed, {}
        for session in sessions:
            results: list[WireResult] = []
            size_bytes = 0
            for result in islice(session.results, session.sent - session.confirmed, None):
                if size_bytes >= BATCH_BYTES:
                    self._send(session, results, is_last=False)
                    results, size_bytes = [], 0
                results.append(result)
                size_bytes += len(result[2])
            self._send(session, results, is_last=True)

    def forget_silent(self, now_s: float) -> None:
        """Forget the sessions of callers that have probably ended."""
        for session in [one for one in self.sessions.values() if now_s - one.heard_s > SESSION_S]:
            self._forget(session)

    def _send(self, session: Session, results: list[WireResult], is_last: bool) -> None:
        received, polled = session.started + len(session.queue), session.polled and is_last
        closed_at = session.started if self._reason is not None and is_last else None
        first, session.sent = session.sent, session.sent + len(results)
        fields = (received, first, results, polled, closed_at, False, self._reason or "")
        session.polled &= not is_last
        self._reply(session.peer, encode(Reply(self._task_id, session.channel, session.number, *fields)))

    def _open(self, channel: str) -> Session:
        if len(self.sessions) >= MAX_SESSIONS:
            self._forget(min(self.sessions.values(), key=lambda one: one.heard_s))
        self._numbered += 1
        session = self.sessions[channel] = Session(channel, self._numbered)
        return session

    def _forget(self, session: Session) -> None:
        del self.sessions[session.channel]
        self._queued_bytes -= sum(len(call[1]) + CALL_OVERHEAD_BYTES for call in session.queue)
        self._ready.pop(session, None)
        self._unflushed.pop(session, None)
