"""Paces TLS handshakes. Each costs the loop a signature, and the client almost nothing, before anybody is known.

Handshakes get at most half of the time, and origins (origins.py) take turns in starting them.
"""

from __future__ import annotations

import asyncio
import socket
import ssl
import time
from collections.abc import Callable
from typing import Any

from .cpu_time import work_ns
from .origins import ByOrigin, origin_of

MAX_WAITING, MAX_STARTED = 1_024, 256
"""Handshakes that wait, and unfinished ones. A further one ends the oldest of the origin that has most."""
BURST_S = 0.02
"""CPU time that handshakes may use before new ones wait."""
MAX_BURST_S = 0.25
"""Beyond this, started handshakes fail. Only clients that hold back their hellos, to send them together, get so far."""

Start = Callable[[socket.socket, ssl.SSLContext], "asyncio.Task[Any]"]


class Handshakes:
    """`start` begins a handshake, and returns a task that ends with it."""

    def __init__(self, start: Start) -> None:
        self._start = start
        self._waiting: ByOrigin[tuple[socket.socket, ssl.SSLContext]] = ByOrigin(MAX_WAITING)
        self._started: ByOrigin[asyncio.Task[Any]] = ByOrigin(MAX_STARTED)
        self._next_turn: asyncio.TimerHandle | None = None
        #: When handshakes will have paused for as long as they have worked, by the monotonic clock.
        self._rested_s = 0.0
        timed = self._timed

        class TimedSession(ssl.SSLObject):
            def do_handshake(self) -> None:
                timed(super().do_handshake)

        self._session_class = TimedSession

    def add(self, accepted: socket.socket, context: ssl.SSLContext) -> None:
        """Start the connection's handshake in its turn, or close it."""
        context.sslobject_class = self._session_class
        if displaced := self._waiting.add((accepted, context), origin_of(accepted)):
            displaced[0].close()
        if self._next_turn is None:
            self._turn()

    def close(self) -> None:
        """Close the connections that wait."""
        while self._waiting.origins:
            self._waiting.pop_next()[0][0].close()

    def _turn(self) -> None:
        self._next_turn = None
        if not self._waiting.origins:
            return
        pause_s = max(0.0, self._rested_s - time.monotonic() - BURST_S)
        if not pause_s:
            connection, origin = self._waiting.pop_next()
            task = self._start(*connection)
            task.add_done_callback(self._started.discard)
            if displaced := self._started.add(task, origin):
                displaced.cancel()
        self._next_turn = asyncio.get_running_loop().call_later(pause_s, self._turn)

    def _timed(self, step: Callable[[], None]) -> None:
        owed_s, began_ns = max(0.0, self._rested_s - time.monotonic()), work_ns()
        if owed_s > MAX_BURST_S:
            raise ssl.SSLError("too many TLS handshakes at once")
        try:
            step()
        finally:
            # On a busy host, the step's own duration is more than its CPU time, and none of it is a pause.
            self._rested_s = time.monotonic() + owed_s + (work_ns() - began_ns) / 1e9
