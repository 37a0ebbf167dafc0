"""Per-peer state of the transport: inbound connections, links and their send queues."""

from __future__ import annotations

import re
from collections import Counter, deque

from ..protocol.ids import Node, Principal
from ..protocol.messages.base import Message
from .codec import Batch
from .intake import is_trusted, room_for
from .link import Incoming, Outgoing
from .settings import TransportSettings
from .zmq_sockets import Dialled

_TCP = re.compile(r"tcp://(?:\[[0-9A-Fa-f:.]{2,45}\]|[A-Za-z0-9._-]{1,253}):([0-9]{1,5})")
_PEER = re.compile(r"peer:[0-9a-f]{1,64}")


def is_dialable(node: str) -> bool:
    """Whether `node` is `tcp://host:port`. A peer must not name any other kind of ZeroMQ endpoint."""
    found = _TCP.fullmatch(node)
    return found is not None and 0 < int(found[1]) < 1 << 16


def is_node(node: str) -> bool:
    """Whether `node` is a valid node name."""
    return _PEER.fullmatch(node) is not None or is_dialable(node)


def empty_frame(node: Node, outgoing: Outgoing, notice: str = "") -> bytes:
    """A frame without messages, which identifies this node or gives the reason for ending the link."""
    return Batch().frame(node, outgoing.epoch, outgoing.stamp(), notice)


class Connection:
    """An inbound connection. Its node and principal never change."""

    __slots__ = (
        "born_us",
        "descriptor",
        "incoming",
        "is_client",
        "key",
        "link",
        "node",
        "outgoing",
        "principal",
        "read_bytes",
        "room",
        "routing_id",
    )

    def __init__(
        self, routing_id: bytes, descriptor: int, principal: Principal, node: Node, epoch: int, now_us: int
    ) -> None:
        self.routing_id = routing_id
        self.descriptor = descriptor
        self.principal = principal
        #: The peer's public key; empty without security.
        self.key = b""
        #: Its frames bypass the intake up to this inbox length.
        self.room = room_for(principal)
        self.is_client = not is_trusted(principal)
        self.node = node
        self.born_us = now_us
        #: The frames that were read from ZeroMQ, with their framing.
        self.read_bytes = 0
        self.incoming = Incoming()
        self.outgoing = Outgoing(epoch)
        #: None if the connection was refused, replaced or lost; further frames are dropped.
        self.link: Link | None = None

    def older_than(self, other: Connection) -> bool:
        """Whether it was made before `other`: ZeroMQ numbers them, modulo 2^32."""
        mine, theirs = (int.from_bytes(c.routing_id[1:], "big") for c in (self, other))
        return 0 < (theirs - mine) % (1 << 32) < 1 << 31


class Connections:
    """All inbound connections.

    Disconnect events (by descriptor) and frames (by routing id) arrive on different channels. An ended connection
    therefore stays `closing` until all its frames have been read.
    """

    def __init__(self) -> None:
        self._by_routing_id: dict[bytes, Connection] = {}
        self._by_descriptor: dict[int, Connection] = {}
        self._closing: list[Connection] = []
        self._of_principal: Counter[str] = Counter()
        self.client_count = 0
        #: When the oldest connection in `_closing` was added.
        self.closing_since_us = 0

    def __len__(self) -> int:
        return len(self._by_routing_id)

    def get(self, routing_id: bytes) -> Connection | None:
        return self._by_routing_id.get(routing_id)

    def all(self) -> list[Connection]:
        return list(self._by_routing_id.values())

    def of(self, principal: Principal) -> list[Connection]:
        return [c for c in self._by_routing_id.values() if c.principal == principal]

    def add(self, connection: Connection) -> None:
        self._by_routing_id[connection.routing_id] = connection
        self._by_descriptor[connection.descriptor] = connection
        self._of_principal[connection.principal] += 1
        self.client_count += connection.is_client

    def by_descriptor(self) -> dict[int, Connection]:
        """The connections that are open, oldest first."""
        return dict(self._by_descriptor)

    def count(self, principal: Principal) -> int:
        """The number of the principal's connections."""
        return self._of_principal[principal]

    def has(self, connection: Connection) -> bool:
        """Whether the connection still owns its descriptor, according to the events so far."""
        return self._by_descriptor.get(connection.descriptor) is connection

    def disconnected(self, descriptor: int) -> Connection | None:
        """The connection whose descriptor was closed; None if it never sent a frame."""
        return self._by_descriptor.pop(descriptor, None)

    def closing(self, connection: Connection, now_us: int) -> None:
        """Note that `connection` has ended."""
        if not self._closing:
            self.closing_since_us = now_us
        self._closing.append(connection)

    def take_closed(self) -> list[Connection]:
        """Remove and return the connections that have ended."""
        closed, self._closing = self._closing, []
        for connection in closed:
            if self._by_routing_id.pop(connection.routing_id, None) is not None:
                self._of_principal[connection.principal] -= 1
                self.client_count -= connection.is_client
                if not self._of_principal[connection.principal]:
                    del self._of_principal[connection.principal]
            if self._by_descriptor.get(connection.descriptor) is connection:
                del self._by_descriptor[connection.descriptor]
        return closed


class Link:
    """One epoch with one peer, from its first use until one of its connections breaks.

    Frames are sent on `path`, the first connection that was established, inbound or outbound. Frames received on either
    connection are delivered.
    """

    __slots__ = (
        "account",
        "answers_pings",
        "batches",
        "dialled",
        "dirty",
        "may_be_agent",
        "name",
        "node",
        "opened_us",
        "path",
        "queued_bytes",
        "queued_messages",
        "ready_frame",
        "route",
        "silent_ms",
        "untracked_bytes",
        "used_us",
        "watched",
    )

    def __init__(self, node: Node, now_us: int) -> None:
        self.node = node
        #: Our node name on this link; empty: the transport's `node`.
        self.name = Node("")
        #: The account charged for incoming messages: see intake.py.
        self.account: str = node
        self.opened_us = now_us
        self.used_us = now_us
        #: Time since the last frame came, counted in sweeps, so that a pause of this process does not count.
        self.silent_ms = 0
        #: False once the peer is known to be of a version without pings.
        self.answers_pings = True
        self.watched = False
        #: Whether the peer may be dialled with the agents' key. If it is, it gets only messages for an agent.
        self.may_be_agent = False
        self.dialled: Dialled | None = None
        self.route: Connection | None = None
        #: None until a connection is established; messages stay queued until then.
        self.path: Dialled | Connection | None = None
        #: Whether the next flush must process this link.
        self.dirty = False
        #: Unsent batches, oldest first.
        self.batches: deque[Batch] = deque()
        #: The first batch as a numbered frame, waiting for room in the socket.
        self.ready_frame: bytes | None = None
        self.queued_messages = 0
        self.queued_bytes = 0
        #: The frames that were sent to a client after the last tracked one (unsent_frames.py).
        self.untracked_bytes = 0

    def add(self, settings: TransportSettings, to: str, sender: str, cause: str, message: Message) -> bool:
        """Queue a message; False if the queue is full. Raises LocalError if the message can never be sent."""
        if self.queued_messages >= settings.max_queued_messages or self.queued_bytes >= settings.max_queued_bytes:
            return False
        batches = self.batches
        if not batches or batches[-1].full or (self.ready_frame is not None and len(batches) == 1):
            batches.append(Batch())
        try:
            self.queued_bytes += batches[-1].add(to, sender, cause, message)
        except BaseException:
            if not batches[-1].count:
                batches.pop()
            raise
        self.queued_messages += 1
        return True

    def next_frame(self, node: Node) -> bytes | None:
        """The next frame to send as `node`. Returns the same frame until `frame_left` is called."""
        if self.ready_frame is None and self.batches and self.path is not None:
            outgoing = self.path.outgoing
            self.ready_frame = self.batches[0].frame(node, outgoing.epoch, outgoing.stamp())
        return self.ready_frame

    def frame_left(self) -> int:
        """Remove the sent frame from the queue and return its message count."""
        batch = self.batches.popleft()
        self.ready_frame = None
        self.queued_messages -= batch.count
        self.queued_bytes -= len(batch)
        return batch.count
