"""Bounds the memory in which ZeroMQ buffers the frames of untrusted connections, before it hands them over.

ZeroMQ limits a frame's size and a connection's complete messages. It limits neither the parts of a message nor the sum
over connections, which need no key to begin a frame (zmq_setsockopt(3): ZMQ_MAXMSGSIZE, ZMQ_RCVHWM). So whenever the
process has grown, the bytes that each connection has received are compared with those that were read from ZeroMQ.
"""

import asyncio
import mmap
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import partial
from pathlib import Path
from typing import NamedTuple

from mesos_actor.protocol.job_keys import account_of
from mesos_actor.transport.descriptors import reserved
from mesos_actor.transport.handshakes import Handshakes
from mesos_actor.transport.zmq_links import SENDS_TOO_MUCH, Connection, TransportState
from mesos_actor.transport.zmq_sockets import received_bytes

CHECK_S = 0.1
"""How often the size of the process is read, while it has untrusted connections."""
GROWTH_BYTES = 32 << 20
"""The growth of the process after which all untrusted connections are measured."""
FREE_BYTES = 64 << 10
"""The most that a connection buffers without being counted. ZeroMQ's own buffers for it take about as much."""


class Buffered(NamedTuple):
    """The bytes that ZeroMQ and the kernel buffer for one connection. `account` is empty until it has sent a frame."""

    account: str
    descriptor: int
    size_bytes: int


def to_close(connections: Iterable[Buffered], max_bytes: int) -> list[Buffered]:
    """The connections to close so that the others buffer at most `max_bytes`: each time the oldest of the account that
    buffers most. An honest peer's frame is complete soon. `connections` are given oldest first."""
    sums: Counter[str] = Counter()
    of_account: dict[str, list[Buffered]] = {}
    for connection in reversed([connection for connection in connections if connection.size_bytes > FREE_BYTES]):
        sums[connection.account] += connection.size_bytes
        of_account.setdefault(connection.account, []).append(connection)
    closed = list[Buffered]()
    excess_bytes = sums.total() - max_bytes
    while excess_bytes > 0:
        closed.append(connection := of_account[max(sums, key=sums.__getitem__)].pop())
        sums[connection.account] -= connection.size_bytes
        excess_bytes -= connection.size_bytes
    return closed


def resident_bytes() -> int:
    """The resident size of this process. Raises OSError."""
    return int(reserved(Path("/proc/self/statm").read_bytes).split()[1]) * mmap.PAGESIZE


class Growth:
    """A detector that reports when a size has risen by `GROWTH_BYTES` above its lowest value since the last report."""

    def __init__(self) -> None:
        self._lowest_bytes = 0

    def has_grown(self, size_bytes: int) -> bool:
        grown = size_bytes >= self._lowest_bytes + GROWTH_BYTES
        self._lowest_bytes = size_bytes if grown else min(self._lowest_bytes, size_bytes)
        return grown


class BufferGuard:
    """A guard that closes untrusted connections that take too much memory, and silent ones that take too many
    descriptors.

    `limit` is the number of descriptors for connections. `refuse` ends a connection with a notice. `relayed_bytes` are
    the counters of a relay in front of the listener (see `received_bytes`).
    """

    def __init__(
        self, state: TransportState, limit: int, refuse: Callable[[Connection, str], None], relayed_bytes: Sequence[int]
    ) -> None:
        self._state = state
        self._refuse = refuse
        self._relayed_bytes = relayed_bytes
        self.handshakes = Handshakes(limit)
        self._growth = Growth()
        self._timer: asyncio.TimerHandle | None = None
        self._making_space: asyncio.Handle | None = None
        #: The numbers of the connections without a frame that were hung up, and whose end ZeroMQ has not yet reported.
        self._closing: set[int] = set()

    def on_accepted(self, descriptor: int) -> None:
        """Watch a new connection."""
        self._watch_buffers()
        if self.handshakes.accepted(descriptor) and self._making_space is None:
            self._making_space = self._state.loop.call_soon(self._make_space)

    def close(self) -> None:
        """Stop watching."""
        for handle in filter(None, (self._timer, self._making_space)):
            handle.cancel()

    def _make_space(self) -> None:
        """Free descriptors by closing connections that have sent no frame yet."""
        self._making_space = None
        assert self._state.listener is not None
        surplus = self.handshakes.surplus()
        for descriptor, number in surplus:
            self._state.listener.hang_up(descriptor, partial(self.handshakes.is_still, descriptor, number), 0)
        text = "few file descriptors are left: the oldest connections that have shown no key are closed"
        self._state.count("silent_connections_closed", text=text, now=len(surplus), silent=len(self.handshakes))

    def _watch_buffers(self) -> None:
        if self._timer is None:
            self._timer = self._state.loop.call_later(CHECK_S, self._check_buffers)

    def _check_buffers(self) -> None:
        self._timer = None
        if not (self.handshakes or self._state.connections.client_count):
            return
        self._watch_buffers()
        try:
            if not self._growth.has_grown(resident_bytes()):
                return
        except OSError as error:
            self._state.count("buffers_not_measured", error=str(error))
            return
        assert self._state.listener is not None
        self._state.listener.monitor.drain()
        numbers = self.handshakes.numbers()
        known = self._state.connections.by_descriptor()
        self._closing &= {*numbers.values()}
        for culprit in to_close(self._buffered(), self._state.settings.max_buffered_bytes):
            self._state.count("buffering_connections_closed", account=culprit.account, size_bytes=culprit.size_bytes)
            if (connection := known.get(culprit.descriptor)) is None:
                is_still = partial(self.handshakes.is_still, culprit.descriptor, numbers[culprit.descriptor])
                self._closing |= {numbers[culprit.descriptor]}
            else:
                is_still = partial(self._state.connections.has, connection)
                self._refuse(connection, SENDS_TOO_MUCH)
            self._state.listener.hang_up(culprit.descriptor, is_still, 0)

    def _buffered(self) -> Iterator[Buffered]:
        for descriptor, number in self.handshakes.numbers().items():
            if number not in self._closing:
                yield Buffered("", descriptor, received_bytes(descriptor, self._relayed_bytes))
        for descriptor, connection in self._state.connections.by_descriptor().items():
            if connection.is_client:
                arrived_bytes = received_bytes(descriptor, self._relayed_bytes)
                # Framing is counted generously, which must not add up to a credit. 0: it could not be measured.
                connection.read_bytes = min(connection.read_bytes, arrived_bytes or connection.read_bytes)
                yield Buffered(account_of(connection.principal), descriptor, arrived_bytes - connection.read_bytes)
