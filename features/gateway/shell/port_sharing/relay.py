"""The relay: copies bytes in both directions between pairs of connections.

All pairs share one buffer. os.splice is no faster (measured: 15 µs of CPU for 200 bytes either way), and its pipes
would cost four more descriptors for each pair.
"""

import contextlib
import mmap
import os
import select
import socket

from mesos_actor.transport.descriptors import MOST

CHUNK_BYTES = 1 << 16
"""Size of one read, and therefore the limit on bytes buffered for one connection."""
LINGER_MS = 10_000
"""Timeout for delivering the remaining bytes after the other connection of a pair has closed."""
_HANG_UP = select.EPOLLHUP | select.EPOLLERR


def shared_counters(file: int = -1) -> memoryview:
    """A counter for each possible descriptor, in `file` or else in private memory. Only used pages take memory."""
    if file >= 0:
        os.ftruncate(file, 8 * MOST)
    return memoryview(mmap.mmap(file, 8 * MOST)).cast("Q")


class RelayEnd:
    """One of the two connections between which the relay copies bytes."""

    __slots__ = ("ended", "events", "gone", "peer", "pending", "socket")

    peer: RelayEnd

    def __init__(self, connection: socket.socket) -> None:
        self.socket = connection
        #: Bytes not yet written to this connection. The peer is not read until they are.
        self.pending = b""
        #: Nothing more is received from this end.
        self.ended = False
        #: The remote side has closed the connection, so writing is impossible too.
        self.gone = False
        #: The epoll event mask; 0 if not registered.
        self.events = 0


class Relay:
    """A relay that copies bytes in both directions between pairs of connections. The owner of `epoll` calls `on_event`
    for the descriptors in `ends`.

    A stale event for a reused descriptor is harmless. The bytes that a connection has received are counted in
    `received_bytes`, at its descriptor.
    """

    def __init__(self, epoll: select.epoll, received_bytes: memoryview) -> None:
        self._received_bytes = received_bytes
        self.ends: dict[int, RelayEnd] = {}
        self._epoll = epoll
        self._buffer = memoryview(bytearray(CHUNK_BYTES))

    def join(self, client: socket.socket, other: socket.socket, to_one: bytes = b"", to_other: bytes = b"") -> None:
        """Relay between two non-blocking connections until both directions have ended, then close them. Each is first
        sent the given bytes, and may still be connecting then."""
        first = RelayEnd(client)
        second = RelayEnd(other)
        first.pending = to_one
        second.pending = to_other
        first.peer = second
        second.peer = first
        for end in (first, second):
            self.ends[end.socket.fileno()] = end
            self._received_bytes[end.socket.fileno()] = 0
        try:
            for end in (first, second):
                self._watch(end)
        except OSError:  # the kernel has no memory for another watch: drop only this pair
            self._close(first)

    def on_event(self, end: RelayEnd, events: int) -> None:
        """Read or write as the epoll `events` allow."""
        try:
            self._move(end, events)
        except OSError:  # as in `join`; errors of the connections themselves are handled where they come up
            self._close(end)

    def _move(self, end: RelayEnd, events: int) -> None:
        if end.pending and events & ~select.EPOLLIN:
            self._send_pending(end)
        if end.ended:
            if events & _HANG_UP and not end.gone:
                self._end(end, gone=True)
        elif events & ~select.EPOLLOUT and not end.peer.pending:
            self._receive(end, events)

    def close(self) -> None:
        """End all pairs at once."""
        for end in list(self.ends.values()):
            self._close(end)

    def _receive(self, end: RelayEnd, events: int) -> None:
        peer = end.peer
        try:
            count = end.socket.recv_into(self._buffer)
        except BlockingIOError:
            return
        except OSError:  # reset
            count = 0
        if not count:
            self._end(end, gone=bool(events & _HANG_UP))
            return
        self._received_bytes[end.socket.fileno()] += count
        try:
            sent = peer.socket.send(self._buffer[:count])
        except BlockingIOError:
            sent = 0
        except OSError:  # the peer is closed for writing, but may still have input to read
            self._end(end)
            return
        if sent < count:
            peer.pending = bytes(self._buffer[sent:count])
            self._watch(peer)
            self._watch(end)

    def _send_pending(self, end: RelayEnd) -> None:
        peer = end.peer
        try:
            end.pending = end.pending[end.socket.send(end.pending) :]
        except BlockingIOError:
            return
        except OSError:
            end.pending = b""
            peer.ended = True
        if end.pending:
            return
        if peer.ended:
            self._end(peer)
        else:
            self._watch(end)
            self._watch(peer)

    def _end(self, end: RelayEnd, gone: bool = False) -> None:
        """Handle end of input on `end`: shut down the peer's output once it is flushed. With `gone`, `end` cannot be
        written either, so the pair is then closed."""
        peer = end.peer
        end.ended = True
        if gone:
            end.gone = peer.ended = True
            end.pending = b""
        if peer.pending:
            if gone:
                with contextlib.suppress(OSError):  # fails for the master's unix socket, which needs no timeout
                    peer.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, LINGER_MS)
        elif peer.ended and not end.pending:
            self._close(end)
            return
        else:
            with contextlib.suppress(OSError):  # the peer has gone, which epoll reports too
                peer.socket.shutdown(socket.SHUT_WR)
        self._watch(end)
        self._watch(peer)

    def _watch(self, end: RelayEnd) -> None:
        """Update the epoll registration. Hang-ups cannot be masked, so a connection that can be neither read nor
        written now is unregistered."""
        events = select.EPOLLOUT if end.pending else 0
        if end.ended:
            events |= 0 if end.gone else select.EPOLLHUP
        elif not end.peer.pending:
            events |= select.EPOLLIN
        if events == end.events:
            return
        if not end.events:
            self._epoll.register(end.socket, events)
        elif not events:
            self._epoll.unregister(end.socket)
        else:
            self._epoll.modify(end.socket, events)
        end.events = events

    def _close(self, end: RelayEnd) -> None:
        for side in (end, end.peer):
            if self.ends.pop(side.socket.fileno(), None) is not None:
                side.ended = side.gone = True
                side.pending = b""
                side.socket.close()
