"""TLS for the connections of a master's gateway and of an agent, with `tls.crt` and `tls.key` of the key directory."""

import asyncio
import contextlib
import socket
import ssl
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

from mesos_actor.features.gateway.shell.cpu_time import work_ns
from mesos_actor.features.gateway.shell.origins import ByOrigin, origin_of
from mesos_actor.protocol.errors import ConfigError

HANDSHAKE_RECORD = b"\x16"
"""The first byte of every TLS connection (RFC 8446, section 5.1)."""
NEEDS_TLS_TEXT = b"This server needs TLS; use https://\n"
_HEAD = b"HTTP/1.1 400 Bad Request\r\nConnection: close\r\nContent-Length: %d\r\n\r\n" % len(NEEDS_TLS_TEXT)
READ_BYTES = 64 << 10
"""The most input that is discarded from a client without TLS before it is turned away."""
MAX_SILENT = 256
"""Limit on the connections that have sent nothing yet. A further one closes the oldest of the origin that has most."""
SILENT_S = 10.0
"""How long a new connection may take to send its first byte."""
ACCEPT_PAUSE_S = 1.0
"""The pause after a failure to accept a connection."""
ACCEPT_BATCH = 64
"""The most connections that are accepted in one iteration of the loop. In the kernel's queue, origins cannot take
turns.
"""


class Tls:
    """The server's certificate, which is loaded again when its files change. Raises ConfigError."""

    def __init__(self, key_dir: Path, *, required: bool, report_bad: Callable[[ConfigError], None] = print) -> None:
        self.required = required
        self._files = (key_dir / "tls.crt", key_dir / "tls.key")
        self._report_bad = report_bad
        self._stamp = self._read_stamp()
        self._context = self._load()

    def _read_stamp(self) -> list[int]:
        try:
            return [path.stat().st_ctime_ns for path in self._files]
        except OSError:
            return []

    def _load(self) -> ssl.SSLContext:
        context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
        context.options |= ssl.OP_NO_RENEGOTIATION
        try:
            context.load_cert_chain(*self._files, password="")  # without a password, OpenSSL would ask for one
        except OSError as error:
            names = " and ".join(map(str, self._files))
            fix = "put a PEM certificate chain and its unencrypted key there"
            raise ConfigError(f"http_tls: {names} cannot be used: {error.strerror}; {fix}") from None
        return context

    def context_for(self, accepted: socket.socket) -> ssl.SSLContext | None:
        """The context for a connection whose first byte has arrived; None if it does not begin a handshake."""
        first = b""
        with contextlib.suppress(OSError):
            first = accepted.recv(1, socket.MSG_PEEK)
        if first != HANDSHAKE_RECORD:
            return None
        if (stamp := self._read_stamp()) != self._stamp:
            self._stamp = stamp
            try:
                self._context = self._load()
            except ConfigError as error:  # perhaps only one of the files is new so far
                self._report_bad(error)
        return self._context


def turn_away(accepted: socket.socket) -> None:
    """Tell a client without TLS that it needs TLS, and close its connection."""
    with accepted, contextlib.suppress(OSError):
        accepted.recv(READ_BYTES)  # unread data would make the close a reset, which discards the answer
        accepted.send(_HEAD + NEEDS_TLS_TEXT)


class FirstBytes:
    """Accepts connections from `listening`, and passes each to `take` with its TLS context, if any, once its first
    byte has arrived. Needs a running loop."""

    def __init__(
        self, listening: socket.socket, tls: Tls, take: Callable[[socket.socket, ssl.SSLContext | None], None]
    ) -> None:
        self._tls = tls
        self._take = take
        self._loop = asyncio.get_running_loop()
        self._by_origin: ByOrigin[socket.socket] = ByOrigin(MAX_SILENT)
        #: With their timeouts.
        self._silent: dict[socket.socket, asyncio.TimerHandle] = {}
        self._listening = listening
        self._pause: asyncio.TimerHandle | None = None
        listening.settimeout(0)
        self._resume()

    def _resume(self) -> None:
        self._loop.add_reader(self._listening, self._accept)

    def _accept(self) -> None:
        for _ in range(ACCEPT_BATCH):
            if not self._accept_one():
                return

    def _accept_one(self) -> bool:
        try:
            accepted, _ = self._listening.accept()
        except BlockingIOError, ConnectionAbortedError:
            return False
        except OSError:  # no descriptor or memory is left
            self._loop.remove_reader(self._listening)
            self._pause = self._loop.call_later(ACCEPT_PAUSE_S, self._resume)
            return False
        accepted.settimeout(0)
        self._silent[accepted] = self._loop.call_later(SILENT_S, self._drop, accepted)
        self._loop.add_reader(accepted, self._pass_on, accepted)
        if displaced := self._by_origin.add(accepted, origin_of(accepted)):
            self._drop(displaced)
        return True

    def _forget(self, accepted: socket.socket) -> None:
        self._silent.pop(accepted).cancel()
        self._by_origin.discard(accepted)
        self._loop.remove_reader(accepted)

    def _pass_on(self, accepted: socket.socket) -> None:
        self._forget(accepted)
        self._take(accepted, self._tls.context_for(accepted))

    def _drop(self, accepted: socket.socket) -> None:
        self._forget(accepted)
        accepted.close()

    def close(self) -> None:
        """Stop accepting, and close the silent connections. The caller closes `listening`."""
        if self._pause is not None:
            self._pause.cancel()
        self._loop.remove_reader(self._listening)
        for accepted in list(self._silent):
            self._drop(accepted)


# -- the pace of handshakes, each of which costs a signature before anybody is known -----------------------------------
# Handshakes get at most half of the time, and origins (origins.py) take turns in starting them.

MAX_WAITING = 1_024
"""Limit on the TLS handshakes that wait to begin. A further one ends the oldest of the origin that has most."""
MAX_STARTED = 256
"""Limit on the TLS handshakes that have begun and not ended. A further one ends the oldest of the origin that
has most.
"""
BURST_S = 0.02
"""CPU time that handshakes may use before new ones wait."""
MAX_BURST_S = 0.25
"""The CPU time of handshakes beyond which even started ones fail. Only clients that hold back their hellos, to send
them together, get so far.
"""

Start = Callable[[socket.socket, ssl.SSLContext], "asyncio.Task[Any]"]


class Handshakes:
    """A queue that limits the CPU time of TLS handshakes, and lets the clients' origins take turns. `start` begins a
    handshake, and returns a task that ends with it.
    """

    def __init__(self, start: Start) -> None:
        self._start = start
        self._waiting: ByOrigin[tuple[socket.socket, ssl.SSLContext]] = ByOrigin(MAX_WAITING)
        self._started: ByOrigin[asyncio.Task[Any]] = ByOrigin(MAX_STARTED)
        self._next_turn: asyncio.TimerHandle | None = None
        #: When handshakes will have paused for as long as they have worked, by the monotonic clock.
        self._rested_s = 0.0
        timed = self._timed

        class TimedSession(ssl.SSLObject):
            """A TLS session that charges the CPU time of its handshake to the queue's budget."""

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
        owed_s = max(0.0, self._rested_s - time.monotonic())
        began_ns = work_ns()
        if owed_s > MAX_BURST_S:
            raise ssl.SSLError("too many TLS handshakes at once")
        try:
            step()
        finally:
            # On a busy host, the step's own duration is more than its CPU time, and none of it is a pause.
            self._rested_s = time.monotonic() + owed_s + (work_ns() - began_ns) / 1e9
