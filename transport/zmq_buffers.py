"""The part of the ZeroMQ transport that closes untrusted connections which buffer too much: see buffer_guard.py."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator, Sequence
from functools import partial

from . import buffer_guard
from .buffer_guard import Buffered, Growth, to_close
from .handshakes import Handshakes
from .zmq_intake import IntakePart
from .zmq_sending import SENDS_TOO_MUCH
from .zmq_sockets import received_bytes


class BufferPart(IntakePart):
    """Watches the process's size while it has connections of clients, or connections that have sent no frame."""

    _handshakes: Handshakes
    _growth: Growth
    _buffer_timer: asyncio.TimerHandle | None = None
    _closing: frozenset[int] = frozenset()
    """The numbers of the connections without a frame that were hung up, and whose end ZeroMQ has not yet reported."""
    relayed_bytes: Sequence[int] = ()
    """For a listener behind a relay: the relay's count of the bytes that each of its descriptors has received."""

    def _watch_buffers(self) -> None:
        if self._buffer_timer is None:
            self._buffer_timer = self._loop.call_later(buffer_guard.LOOK_S, self._look_at_buffers)

    def _look_at_buffers(self) -> None:
        self._buffer_timer = None
        if not (self._handshakes or self._connections.client_count):
            return
        self._watch_buffers()
        try:
            if not self._growth.has_grown(buffer_guard.resident_bytes()):
                return
        except OSError as error:
            self._count("buffers_not_measured", error=str(error))
            return
        assert self._listener is not None
        self._listener.monitor.drain()
        numbers, known = self._handshakes.numbers(), self._connections.by_descriptor()
        self._closing &= {*numbers.values()}
        for one in to_close(self._buffered(), self._settings.max_buffered_bytes):
            self._count("buffering_connections_closed", account=one.account, size_bytes=one.size_bytes)
            if (connection := known.get(one.descriptor)) is None:
                is_still = partial(self._handshakes.is_still, one.descriptor, numbers[one.descriptor])
                self._closing |= {numbers[one.descriptor]}
            else:
                is_still = partial(self._connections.has, connection)
                self._refuse(connection, SENDS_TOO_MUCH)
            self._listener.hang_up(one.descriptor, is_still, 0)

    def _buffered(self) -> Iterator[Buffered]:
        for descriptor, number in self._handshakes.numbers().items():
            if number not in self._closing:
                yield Buffered("", descriptor, received_bytes(descriptor, self.relayed_bytes))
        for descriptor, connection in self._connections.by_descriptor().items():
            if connection.is_client:
                arrived_bytes = received_bytes(descriptor, self.relayed_bytes)
                # Framing is counted generously, which must not add up to a credit. 0: it could not be measured.
                connection.read_bytes = min(connection.read_bytes, arrived_bytes or connection.read_bytes)
                yield Buffered(connection.principal, descriptor, arrived_bytes - connection.read_bytes)
