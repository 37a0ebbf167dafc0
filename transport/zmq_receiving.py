"""The receiving half of the ZeroMQ transport: determines the node, principal and epoch of incoming frames."""

from __future__ import annotations

from functools import partial

import zmq

from ..protocol.errors import PeerError
from ..protocol.ids import Address, Node
from .buffer_guard import FRAMING_BYTES
from .codec import (
    SHORT_FRAME_BYTES,
    Batch,
    Bulk,
    Envelope,
    Frame,
    FrameTooFull,
    Unreadable,
    open_frame,
    read_frame,
)
from .intake import is_trusted
from .key_ring import agent_at
from .link import FrameVerdict
from .security import ANONYMOUS, CLUSTER
from .zap import read_user_id
from .zmq_buffers import BufferPart
from .zmq_links import Connection, Link, is_dialable, is_node
from .zmq_sending import FRAME_TOO_FULL, FULL, REVOKED, TOO_MANY
from .zmq_sockets import NO_WAIT, Dialled, is_readable

_CLOSING_MAX_US = 1_000_000
"""An ended connection is removed after this time, even if some of its frames are unread."""
_CLOSING_CROWDED_US = 50_000
"""The same under backlog: a replica must learn quickly that its leader is gone."""

SMALL_FRAME_BYTES = 4_096
"""Frames up to this size may wait in ZeroMQ, which limits only their number. Larger ones are read and accounted."""

CROWDED_BUDGET = 64
"""Messages read at a time while the intake is not empty: queued messages have priority."""

BYTES_PER_MESSAGE = 1_024
"""Reading this many bytes counts as one message of a budget."""

_ALL = 1 << 40


def _contents(part: zmq.Frame) -> bytes | memoryview:
    """A frame's data. A long frame is not copied; a short one is, which takes less memory while it waits."""
    return part.buffer if len(part) > SHORT_FRAME_BYTES else part.bytes


class ReceivingHalf(BufferPart):
    """Accepts connections, and reads and checks their frames."""

    #: Connections on which no frame was sent yet; see `_sweep`.
    _unproven: list[Connection]
    _max_connections: int
    _max_client_connections: int
    _making_room = False
    #: Whether `_finish_closing` is scheduled.
    _finishing = False

    # -- outbound connections ------------------------------------------------------------------------------------------

    def _on_dialled_event(self, dialled: Dialled, event: int) -> None:
        link = self._links.get(dialled.node)
        if link is None or link.dialled is not dialled:
            return
        if event == zmq.EVENT_HANDSHAKE_SUCCEEDED:
            dialled.up = True
            if self._ring and dialled.handshake and self._ring.note_listener(dialled.handshake.server_public):
                self._loop.call_soon(self._review_keys)
            if link.path is None:
                link.path = dialled
                if not link.batches:
                    link.batches.append(Batch())  # an empty frame tells the other side who we are
                self._transmit(link)
        elif event == zmq.EVENT_HANDSHAKE_FAILED_AUTH:
            self._count("refused.by-peer", node=dialled.node, text="our key is not known there")
            if self._ring is not None and self._ring.refresh():
                self._loop.call_soon(self._review_keys)
            self._lose(link, "not-admitted")  # ZeroMQ would not try again by itself
        elif event != zmq.EVENT_DISCONNECTED:
            self._try_next_key(link, dialled)
        elif dialled.up:
            self._loop.call_soon(self._on_dialled_ended, dialled)

    def _on_dialled_ended(self, dialled: Dialled) -> None:
        self._drain_dialled(dialled, budget=_ALL)  # read the remaining frames: at most ZeroMQ's high-water mark
        link = self._links.get(dialled.node)
        if link is not None and link.dialled is dialled:
            self._lose(link, "disconnected")

    def _on_dialled_readable(self, dialled: Dialled) -> None:
        if not dialled.unread:  # otherwise a read is already scheduled, and extra ones would starve the loop
            self._read_dialled(dialled)

    def _read_dialled(self, dialled: Dialled) -> None:
        drained = False
        try:
            drained = self._drain_dialled(dialled, self._settings.turn_messages)
        finally:
            dialled.unread = not drained
            if not drained:
                self._loop.call_soon(self._read_dialled, dialled)
        if self._blocked:
            self._retry_blocked()

    def _drain_dialled(self, dialled: Dialled, budget: int) -> bool:
        """Read up to about `budget` messages. Returns True if the socket is empty."""
        socket = dialled.socket
        may_hold_back = budget < _ALL
        while budget > 0:
            if socket.closed:
                return True
            if self._turns and may_hold_back and self._is_behind(dialled.node):
                return False  # only this peer uses the socket, so let ZeroMQ and TCP push back
            if not is_readable(socket):
                return True
            budget -= self._on_dialled_frame(dialled, socket.recv(NO_WAIT))
        return False

    def _on_dialled_frame(self, dialled: Dialled, data: bytes) -> int:
        frame = self._read(data, dialled.node)
        link = self._links.get(dialled.node)
        if frame is None or link is None or link.dialled is not dialled:
            return 1
        # Identify the peer by the name we dialled, which may differ from its own.
        return self._take(link, dialled, *frame, len(data))

    # -- inbound connections -------------------------------------------------------------------------------------------

    def _on_listener_event(self, event: int, descriptor: int) -> None:
        if event == zmq.EVENT_ACCEPTED:
            self._watch_buffers()
            if self._handshakes.accepted(descriptor) and not self._making_room:
                self._making_room = True
                self._loop.call_soon(self._make_room)
        elif event == zmq.EVENT_DISCONNECTED:
            self._handshakes.over(descriptor)
            connection = self._connections.disconnected(descriptor)
            if connection is not None:
                self._on_ended(connection)
        elif event != zmq.EVENT_HANDSHAKE_SUCCEEDED:
            self._count("handshakes_refused")

    def _make_room(self) -> None:
        """Free descriptors by closing connections that have sent no frame yet."""
        self._making_room = False
        if self._closed or self._listener is None:
            return
        surplus = self._handshakes.surplus()
        for descriptor, number in surplus:
            self._listener.hang_up(descriptor, partial(self._handshakes.is_still, descriptor, number), 0)
        text = "few file descriptors are left: the oldest connections that have shown no key are closed"
        self._count("silent_connections_closed", text=text, now=len(surplus), silent=len(self._handshakes))

    def _on_ended(self, connection: Connection) -> None:
        self._connections.closing(connection, self._clock.monotonic_us())
        self._finish_closing_soon()

    def _finish_closing_soon(self) -> None:
        if not self._finishing:
            self._finishing = True
            self._loop.call_soon(self._finish_closing)

    def _finish_closing(self) -> None:
        self._finishing = False
        if self._closed:
            return
        # In a flood the socket is never empty. By this timeout, each connection has been read many times.
        patience_us = _CLOSING_CROWDED_US if self.behind else _CLOSING_MAX_US
        late = self._clock.monotonic_us() - self._connections.closing_since_us > patience_us
        if not self._drain_router(self._settings.turn_messages) and not late:
            self._finish_closing_soon()
            return
        for connection in self._connections.take_closed():
            self._forget(connection)

    def _forget(self, connection: Connection) -> None:
        """End the link of a connection that is closed."""
        link, connection.link = connection.link, None
        if link is not None and link.route is connection:
            link.route = None
            self._lose(link, "disconnected")

    def _on_router_readable(self) -> None:
        if not self._unread:  # see `_on_dialled_readable`
            self._read_router()

    def _read_router(self) -> None:
        drained = False
        try:
            drained = self._drain_router(self._settings.turn_messages)
        finally:
            self._unread = not drained
            if not drained:
                self._loop.call_soon(self._read_router)
        if self._blocked:
            self._retry_blocked()

    def _drain_router(self, budget: int) -> bool:
        """Read up to about `budget` messages. Returns True if the socket is empty."""
        assert self._listener is not None
        socket = self._listener.socket
        waiting = self._turns
        if waiting:
            budget = min(budget, CROWDED_BUDGET)
        read: set[bytes] = set()  # connections of accounts that are behind
        while budget > 0:
            if self._closed or not is_readable(socket):
                return True
            routing_id = socket.recv(NO_WAIT)
            connection = self._connections.get(routing_id)
            part = socket.recv(NO_WAIT, copy=False)
            if part.more:  # our frames have one part; skip the rest so that it is not read as a routing id
                while socket.getsockopt(zmq.RCVMORE):
                    socket.recv(NO_WAIT)
                self._count("dropped.undecodable", error="frame in several parts")
                continue
            # A long frame takes long to read, also when it holds one message or is dropped.
            budget -= max(self._on_routed_frame(routing_id, connection, part), len(part) // BYTES_PER_MESSAGE)
            if waiting and connection is not None and connection.link is not None and len(part) < SMALL_FRAME_BYTES:
                # ZeroMQ reads connections round-robin, so a second frame from the same one ends the round.
                if routing_id in read:
                    return False
                if self._is_behind(connection.link.account):
                    read.add(routing_id)
        return False

    def _on_routed_frame(self, routing_id: bytes, connection: Connection | None, part: zmq.Frame) -> int:
        if connection is None:
            return self._on_first_frame(routing_id, part)
        connection.read_bytes += len(part) + FRAMING_BYTES
        link = connection.link
        if link is None:
            self._count("dropped.late", node=connection.node)
            return 1
        data = _contents(part)
        # Leave a client's messages undecoded if they will be queued.
        found = self._read(data, connection.node, bool(self._turns) and connection.is_client)
        if found is None:
            return 1
        frame, bad = found
        if frame.node != connection.node:
            self._count("dropped.spoofed", node=connection.node, claimed=frame.node)
            return 1
        return self._take(link, connection, frame, bad, len(data))

    def _on_first_frame(self, routing_id: bytes, part: zmq.Frame) -> int:
        data = _contents(part)
        found = self._read(data, "")
        if found is None:
            if len(data) > SMALL_FRAME_BYTES:
                self._hang_up_on_stranger(part)
            return 1
        connection = self._meet(routing_id, part, found[0])
        if connection is None or connection.link is None:
            return 1
        return self._take(connection.link, connection, *found, len(data))

    def _hang_up_on_stranger(self, part: zmq.Frame) -> None:
        """Close a connection whose first frame is large and unreadable. There is no epoch for sending a notice."""
        assert self._listener is not None
        descriptor = part.get(zmq.SRCFD)
        assert isinstance(descriptor, int)
        self._listener.hang_up(descriptor, lambda: True, 0)

    def _meet(self, routing_id: bytes, part: zmq.Frame, frame: Frame | Bulk) -> Connection | None:
        """Register a connection at its first frame, and attach it to its link or refuse it."""
        assert self._listener is not None
        if len(routing_id) != 5 or routing_id[0] or not is_node(frame.node):
            self._count("dropped.bad-node", node=frame.node[:100])
            return None
        # First handle disconnect events of earlier connections with the same descriptor.
        self._listener.monitor.drain()
        principal, key = (ANONYMOUS, b"") if self._keys is None else read_user_id(str(part.get("User-Id")))
        descriptor = part.get(zmq.SRCFD)
        assert isinstance(descriptor, int)
        epoch = self._mint.next(self._clock.now_us())
        connection = Connection(routing_id, descriptor, principal, frame.node, epoch, self._clock.monotonic_us())
        connection.key, connection.read_bytes = key, len(part) + FRAMING_BYTES
        if not self._is_valid(connection):
            objection = REVOKED  # between its handshake and its first frame
        elif len(self._connections) >= self._max_connections:
            objection = FULL
        elif connection.is_client and self._connections.count(principal) >= self._max_client_connections:
            objection = TOO_MANY
        else:
            self._handshakes.over(descriptor)
            self._connections.add(connection)
            objection = self._claim(connection) if frame.sequence == 1 else "not-first"
        if objection:
            self._count(f"refused.{objection}", node=frame.node, principal=principal)
            self._refuse(connection, objection)
        else:
            self._unproven.append(connection)
            self._sweep_later()
        return connection

    def _claim(self, connection: Connection) -> str:
        """Attach `connection` to its node's link. Returns the reason for refusal, or empty on success."""
        node = connection.node
        if node == self.node:
            return "my-name"
        if self._keys is not None and is_dialable(node) and connection.principal not in (CLUSTER, agent_at(node)):
            return "not-cluster"  # only masters and agents listen, and an agent's own key is for one host
        link = self._links.get(node)
        if link is not None and link.dialled is not None and link.dialled.up:
            link.dialled.monitor.drain()  # the peer may be connecting because our outbound connection closed
            link = self._links.get(node)
        if link is not None and link.route is not None:
            if link.route.principal != connection.principal:
                return "claimed"
            if connection.older_than(link.route):
                return "late"
            self._lose(link, "replaced")  # the peer was started again, or opened a new epoch
            link = self._links.get(node)  # the link-loss callback may have dialled the node again
        if link is None:
            account = node if is_trusted(connection.principal) else connection.principal
            if self._untold.get(node, account) != account:
                return "claimed"  # our actors have not yet seen the previous owner's link end
            link = self._links[node] = Link(node, self._clock.monotonic_us())
            link.account = account
        if link.path is None:
            self._hang_up(link, 0)  # our outbound connection is not up yet; send on the inbound one
            link.path = connection
        link.route = connection
        connection.link = link
        self._transmit(link)
        return ""

    # -- frames in -----------------------------------------------------------------------------------------------------

    def _read(
        self, data: bytes | memoryview, node: str, late: bool = False
    ) -> tuple[Frame | Bulk, list[Unreadable]] | None:
        self.counters["frames_received"] += 1
        self.counters["bytes_received"] += len(data)
        try:
            return open_frame(data, late) if late or len(data) > SHORT_FRAME_BYTES else read_frame(data)
        except PeerError as error:
            self._count("dropped.undecodable", node=node, error=str(error))
            link = self._links.get(Node(node))
            if link is not None and isinstance(error, FrameTooFull):
                self._lose(link, FRAME_TOO_FULL)
            return None

    def _take(
        self, link: Link, source: Dialled | Connection, frame: Frame | Bulk, bad: list[Unreadable], size_bytes: int
    ) -> int:
        """Deliver or queue `frame` if it is in sequence. Returns the approximate work done, in messages."""
        fresh = source.incoming.epoch is None
        verdict = source.incoming.judge(frame.epoch, frame.sequence)
        if verdict is FrameVerdict.LATE:
            self._count("dropped.late", node=link.node)
            return 1
        if verdict is FrameVerdict.NEW_EPOCH and (not fresh or frame.sequence != 1):
            self._lose(link, "new-epoch")
            return 1
        if frame.notice:
            self._lose(link, f"peer:{frame.notice[:100]}")
            return 1
        link.silent_ms = 0
        count = len(frame.envelopes)
        if not count and not bad:
            self._on_empty_frame(link, frame.ping)
            return 1
        link.used_us = self._clock.monotonic_us()
        node, principal, deliver = link.node, source.principal, self._deliver
        # A short frame is a Bulk only while the intake is not empty.
        is_bulk = size_bytes > SHORT_FRAME_BYTES and isinstance(frame, Bulk)
        if self._turns or is_bulk or self._waiting() + count > source.room:
            self.counters["messages_received"] += count
            self._put_aside(link, source, frame, size_bytes)
            for item in bad:
                self._answer(node, item)
            return 4 + size_bytes // BYTES_PER_MESSAGE + len(bad)  # the approximate cost of reading, in messages
        envelopes: list[Envelope] = frame.envelopes  # type: ignore[assignment]  # it is no Bulk
        for envelope in envelopes:
            if self._closed:
                return 1
            if "/" in envelope.sender:
                self._count("dropped.malformed", node=node)
                continue
            deliver(envelope.to, Address(f"{node}/{envelope.sender}"), principal, envelope.cause, envelope.message)
        self.counters["messages_received"] += count
        for item in bad:
            self._answer(node, item)
        return 1 + count + len(bad)

    def _on_empty_frame(self, link: Link, ping: bool | None) -> None:
        link.answers_pings = ping is not None
        if ping and not link.batches:  # a queued frame is an answer too
            link.batches.append(Batch())
            self._transmit(link)
            self._look_after_sending()
