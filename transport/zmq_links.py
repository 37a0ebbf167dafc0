"""The state of the transport: inbound connections, links and their send queues."""

import asyncio
import re
import time
from collections import Counter, deque
from collections.abc import Callable

from msgspec import Struct, field

from mesos_actor.protocol.ids import Node, Principal
from mesos_actor.protocol.job_keys import account_of
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.questions import Refused
from mesos_actor.transport.codec import Batch
from mesos_actor.transport.link import Incoming, Outgoing
from mesos_actor.transport.settings import TransportSettings
from mesos_actor.transport.tcp_progress import TcpProgress
from mesos_actor.transport.zap import Report
from mesos_actor.transport.zmq_sockets import Dialled, Listener

SENDS_TOO_MUCH = "sends-more-than-is-taken"
"""The reason for ending the link of a peer that has overfilled its receive queue."""
FRAME_TOO_FULL = "too-many-messages-in-a-frame"
"""The reason for ending the link of a peer whose frame has too many messages."""
FULL = "full"
"""The reason for refusing a connection when the process has too many in all."""
TOO_MANY = "too-many-connections"
"""The reason for refusing a connection when its principal has too many."""
DOES_NOT_READ = "does-not-read"
"""The reason for ending the link of a client that does not read its replies."""
REVOKED = "revoked"
"""The reason for ending the link of a peer whose key was revoked."""
_TCP = re.compile(r"tcp://(?:\[[0-9A-Fa-f:.]{2,45}\]|[A-Za-z0-9._-]{1,253}):([0-9]{1,5})")
_PEER = re.compile(r"peer:[0-9a-f]{1,64}")


def monotonic_us() -> int:
    """Return a time for durations: its zero means nothing."""
    return time.monotonic_ns() // 1_000


def is_dialable(node: str) -> bool:
    """Whether `node` is `tcp://host:port`. A peer must not name any other kind of ZeroMQ endpoint."""
    found = _TCP.fullmatch(node)
    return found is not None and 0 < int(found[1]) < 1 << 16


def is_node(node: str) -> bool:
    """Whether `node` is a valid node name."""
    return _PEER.fullmatch(node) is not None or is_dialable(node)


def empty_frame(node: Node, outgoing: Outgoing, notice: str = "") -> bytes:
    """A listener's frame without messages, which probes a connection or gives the reason for ending the link."""
    return Batch().frame(node, outgoing.epoch, outgoing.stamp(), notice, is_inbound=True)


class Connection(Struct, eq=False):
    """An inbound connection. Its node and principal never change."""

    routing_id: bytes
    descriptor: int
    principal: Principal
    key: bytes
    """The peer's public key; empty without security."""
    node: Node
    is_client: bool
    max_waiting: int
    """Its frames bypass the intake up to this inbox length."""
    outgoing: Outgoing
    incoming: Incoming = field(default_factory=Incoming)
    born_us: int = 0
    read_bytes: int = 0
    """The frames that were read from ZeroMQ, with their framing."""
    link: PeerLink | None = None
    """None if the connection was refused, replaced or lost; further frames are dropped."""
    refusal: Refused | None = None
    """The answer to each of its messages, if the peer runs another release (releases.py) or is a removed host."""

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
        self._of_principal[account_of(connection.principal)] += 1
        self.client_count += connection.is_client

    def by_descriptor(self) -> dict[int, Connection]:
        """The connections that are open, oldest first."""
        return dict(self._by_descriptor)

    def count(self, principal: Principal) -> int:
        """The number of the principal's connections."""
        return self._of_principal[account_of(principal)]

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

    def pop_all(self) -> list[Connection]:
        """Remove and return all connections."""
        self._closing = self.all()
        return self.pop_closed()

    def pop_closed(self) -> list[Connection]:
        """Remove and return the connections that have ended."""
        closed, self._closing = self._closing, []
        for connection in closed:
            if self._by_routing_id.pop(connection.routing_id, None) is not None:
                self._of_principal[account_of(connection.principal)] -= 1
                self.client_count -= connection.is_client
                if not self._of_principal[account_of(connection.principal)]:
                    del self._of_principal[account_of(connection.principal)]
            if self._by_descriptor.get(connection.descriptor) is connection:
                del self._by_descriptor[connection.descriptor]
        return closed


class PeerLink(Struct, eq=False):
    """The link to one peer for one epoch: from its first use until one of its connections breaks.

    Frames are sent on `path`, the first connection that was established, inbound or outbound. Frames received on either
    connection are delivered.
    """

    node: Node
    name: Node
    """Our node name on this link."""
    account: str
    """The account charged for incoming messages: see intake.py."""
    used_us: int
    dialled_ms: int = 0
    """Time since we dialled, counted in sweeps like `silent_ms`."""
    progress: TcpProgress = field(default_factory=TcpProgress)
    """The TCP counters at the last check during a silence."""
    silent_ms: int = 0
    """Time since the last frame came, counted in sweeps, so that a pause of this process does not count."""
    watched: bool = False
    may_be_agent: bool = False
    """Whether the peer may be dialled with the agents' key. If it is, it gets only messages for an agent."""
    has_tried_all_keys: bool = False
    """Whether a handshake has failed with each key that the peer may have."""
    dialled: Dialled | None = None
    search: asyncio.TimerHandle | asyncio.Task[None] | None = None
    """The search for another route, while the outbound connection is not up."""
    route: Connection | None = None
    path: Dialled | Connection | None = None
    """None until a connection is established; messages stay queued until then."""
    dirty: bool = False
    """Whether the next flush must process this link."""
    batches: deque[Batch] = field(default_factory=deque)
    """Unsent batches, oldest first."""
    ready_frame: bytes | None = None
    """The first batch as a numbered frame, waiting for space in the socket."""
    queued_messages: int = 0
    queued_bytes: int = 0
    untracked_bytes: int = 0
    """The frames that were sent to a client after the last tracked one."""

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

    def next_frame(self) -> bytes | None:
        """The next frame to send. Returns the same frame until `pop_frame` is called."""
        if self.ready_frame is None and self.batches and self.path is not None:
            outgoing = self.path.outgoing
            is_inbound = isinstance(self.path, Connection)
            self.ready_frame = self.batches[0].frame(self.name, outgoing.epoch, outgoing.stamp(), is_inbound=is_inbound)
        return self.ready_frame

    def pop_frame(self) -> int:
        """Remove the sent frame from the queue and return its message count."""
        batch = self.batches.popleft()
        self.ready_frame = None
        self.queued_messages -= batch.count
        self.queued_bytes -= len(batch)
        return batch.count


class TransportState(Struct, eq=False):
    """The state that a transport shares with its sender, its receiver and its buffer guard."""

    settings: TransportSettings
    loop: asyncio.AbstractEventLoop
    report: Report
    end_link: Callable[[PeerLink, str], None]
    """Ends a link, with the reason."""
    links: dict[Node, PeerLink] = {}
    connections: Connections = field(default_factory=Connections)
    listener: Listener | None = None
    counters: Counter[str] = field(default_factory=Counter)

    def count(self, what: str, **fields: object) -> None:
        """Count an event. Report only its 1st, 2nd, 4th, 8th ... occurrence, to avoid flooding the log."""
        self.counters[what] += 1
        count = self.counters[what]
        if not count & (count - 1):
            self.report(what, {**fields, "count": count})
