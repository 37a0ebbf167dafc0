"""The sharing process's part in relaying: reads a peer's request (routing/socks.py), and joins it to its target.

For each request the master is asked once, over the control socket, in a line of words:

    ? TOKEN COMMAND HOST PORT   ─▶
                                ◀─   TOKEN here | TOKEN tunnel | TOKEN no | TOKEN forward IP PORT [IS-TARGET]

After `tunnel`, an agent connects and shows the token. No relayed byte passes through the master's own process.
"""

import contextlib
import hmac
import os
import socket
import time
from collections import Counter
from collections.abc import Callable

from mesos_actor.features.gateway.shell.port_sharing.relay import Relay
from mesos_actor.transport.routing import socks

MAX_RELAYED = 4_096
"""Limit on the connections that are relayed or wait for that; they also get at most an eighth of the descriptors. One
address gets half of what the others leave.
"""
WAIT_S = 5.0
"""A request that is not joined by then is closed."""
_KEPT_OPTIONS = (socket.TCP_NODELAY, socket.TCP_KEEPIDLE, socket.TCP_KEEPINTVL, socket.TCP_USER_TIMEOUT)


def read_request(connection: socket.socket, received: bytearray) -> socks.SocksRequest | None:
    """Read on, and answer the greeting. Returns the request once it is whole. Raises OSError, ValueError."""
    if not (data := connection.recv(512)):
        raise ConnectionResetError
    before = len(received)
    received += data
    if not socks.GREETING.startswith(received[:3]):
        return socks.decode(bytes(received))
    if before < len(socks.GREETING) <= len(received):
        connection.send(socks.GREETED)
    return socks.decode(bytes(received[3:]))


class RelayRequests:
    """The table of peers' SOCKS requests that wait to be joined to their targets. `to_master(connection)` joins one to
    the master's ZeroMQ, or closes it.
    """

    def __init__(
        self, relay: Relay, control: socket.socket, limit: int, to_master: Callable[[socket.socket], None]
    ) -> None:
        self._relay = relay
        self._control = control
        self._to_master = to_master
        self._most = min(MAX_RELAYED, limit // 8)
        #: The cluster's pass; empty until the master has told it.
        self.word = ""
        #: token -> (when it came, its connection, the request), oldest first
        self.waiting: dict[str, tuple[float, socket.socket, socks.SocksRequest]] = {}
        #: Waiting and relayed connections, with their peers' addresses. Closed ones are removed at the limit.
        self._origins: dict[socket.socket, str] = {}
        self._counts: Counter[str] = Counter()

    def add(self, connection: socket.socket, request: socks.SocksRequest) -> bool:
        """Take over a connection. Returns False, and closes it, if it is one too many."""
        word = request.word[: socks.PASS_CHARS]
        token = request.word[socks.PASS_CHARS :]
        with (
            contextlib.ExitStack() as refusal,
            contextlib.suppress(OSError),
        ):  # the peer has gone, or the master is busy
            refusal.enter_context(connection)
            if not self.word or not hmac.compare_digest(word, self.word):
                return True
            if request.command & ~socks.FORWARDED == socks.ANSWER and token in self.waiting:
                client = self.waiting.pop(token)[1]
                refusal.pop_all()
                self._relay.join(client, connection, socks.GRANTED, socks.GRANTED)
            elif not request.host and request.command & ~socks.FORWARDED != socks.ANSWER:
                refusal.pop_all()
                self._grant_here(connection, request)
            elif not self._is_below_limit(origin := connection.getpeername()[0]):
                return False
            else:
                token = os.urandom(socks.TOKEN_CHARS // 2).hex()
                self._control.send(f"? {token} {request.command} {request.host or '-'} {request.port}".encode())
                self.waiting[token] = (time.monotonic(), connection, request)
                self._origins[connection] = origin
                self._counts[origin] += 1
                refusal.pop_all()
        return True

    def _is_below_limit(self, origin: str) -> bool:
        def fits() -> bool:
            return len(self._origins) + self._counts[origin] < self._most

        if not fits():
            self._origins = {origin: known for origin, known in self._origins.items() if origin.fileno() >= 0}
            self._counts = Counter(self._origins.values())
        return fits()

    def on_answer(self, token: str, verdict: str, *where: str) -> None:
        """Do what the master has decided."""
        if token not in self.waiting:
            return
        _, connection, request = self.waiting[token]
        is_probe = request.command & ~socks.FORWARDED == socks.PROBE
        if verdict == "tunnel" and not is_probe:
            return
        del self.waiting[token]
        if verdict == "no":
            connection.close()
        elif verdict == "forward":
            target = request._replace(host="", port=0) if where[2:] else request
            self._forward(connection, target._replace(command=request.command | socks.FORWARDED), *where[:2])
        else:
            self._grant_here(connection, request)

    def _grant_here(self, connection: socket.socket, request: socks.SocksRequest) -> None:
        self._counts.subtract([self._origins.pop(connection)] if connection in self._origins else [])
        with contextlib.suppress(OSError):  # the peer has gone
            connection.send(socks.GRANTED)
            if request.command & ~socks.FORWARDED == socks.CONNECT:
                self._to_master(connection)
                return
        connection.close()

    def _forward(self, connection: socket.socket, request: socks.SocksRequest, ip: str, port: str) -> None:
        with contextlib.ExitStack() as on_error, contextlib.suppress(OSError):  # no descriptor or no route
            on_error.enter_context(connection)
            family = socket.AF_INET6 if ":" in ip else socket.AF_INET
            onward = on_error.enter_context(socket.socket(family, socket.SOCK_STREAM | socket.SOCK_NONBLOCK))
            onward.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
            for option in _KEPT_OPTIONS:
                onward.setsockopt(socket.IPPROTO_TCP, option, connection.getsockopt(socket.IPPROTO_TCP, option))
            with contextlib.suppress(BlockingIOError):
                onward.connect((ip.strip("[]"), int(port)))
            on_error.pop_all()
            self._relay.join(connection, onward, b"", request.encode())

    def expire(self, now_s: float) -> None:
        """Close the requests that have waited for WAIT_S."""
        while self.waiting and now_s - self.waiting[token := next(iter(self.waiting))][0] >= WAIT_S:
            self.waiting.pop(token)[1].close()
