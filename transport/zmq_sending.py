"""The sending half of the ZeroMQ transport: opens links, sends their queued messages, and closes them."""

from __future__ import annotations

import asyncio
import errno
import logging
import os
import zlib
from abc import ABC, abstractmethod
from collections import Counter
from collections.abc import Mapping

import zmq

from ..protocol.errors import LocalError
from ..protocol.ids import Address, Node, Principal, address
from ..protocol.messages.base import Message
from ..protocol.ownership import AGENT_PRINCIPAL, EXECUTOR_PRINCIPAL
from .clock import Clock
from .key_ring import Handshake, KeyRing, agent_at
from .link import EpochMint
from .security import Keys
from .settings import TransportSettings
from .transport import Deliver, LinkLost
from .unsent_frames import MIN_TRACKED_BYTES, UnsentFrames
from .zap import Authenticator, Report
from .zmq_links import Connection, Connections, Link, empty_frame, is_dialable, is_node
from .zmq_sockets import MORE, NO_WAIT, Context, Dialled, Listener, is_readable

_log = logging.getLogger("mesos_actor.transport")

_LOCAL = Principal("local")
SENDS_TOO_MUCH, FRAME_TOO_FULL, FULL = "sends-more-than-is-taken", "too-many-messages-in-a-frame", "full"
TOO_MANY, DOES_NOT_READ = "too-many-connections", "does-not-read"
REVOKED = "revoked"
CLOSING_REASONS = (SENDS_TOO_MUCH, FRAME_TOO_FULL, FULL, TOO_MANY, DOES_NOT_READ, REVOKED)
"""Reasons that also close the TCP connection, because a peer that ignores the notice would keep sending."""
UNREAD_EVERY_US = 100_000
"""How often the data that clients have not read is summed."""
EXECUTORS_FACTOR = 2
"""All executors together may leave this many times a client's limit unread. One key can start any number of them."""
_ZERO_COPY_RECV = 10
"""An option of zmq_ctx_set(3), for which pyzmq has no name."""
GOODBYE_S = 0.2
"""The time allowed for sending the notice before the connection is closed."""
_ORDINARY_ENDS = ("disconnected", "idle", "peer:idle")


class SendingHalf(ABC):
    """Sends frames, and holds the state shared by both halves."""

    def __init__(
        self,
        security: Keys | None,
        on_deliver: Deliver,
        on_link_lost: LinkLost,
        settings: TransportSettings,
        clock: Clock,
        report: Report | None,
    ) -> None:
        self.node = Node(f"peer:{os.urandom(8).hex()}")
        self.counters: Counter[str] = Counter()
        self._keys = security
        self._ring: KeyRing | None = None
        if security is not None:
            self._ring = KeyRing(security, lambda error: self._count("keys_unusable", error=str(error)))
        self._authenticator: Authenticator | None = None
        self._deliver = on_deliver
        self._tell_lost = on_link_lost
        self._settings = settings
        self._clock = clock
        self._report_to = report or _log_event
        self._loop = asyncio.get_running_loop()
        self._mint = EpochMint()
        self._links: dict[Node, Link] = {}
        #: Links with an outbound connection, by node.
        self._dialled: dict[Node, Link] = {}
        self._first_dialled = Node("")
        self._connections = Connections()
        self._dirty: list[Link] = []
        #: Links whose socket was full, in order.
        self._blocked: dict[Link, None] = {}
        self._retry: asyncio.TimerHandle | None = None
        self._router_used = False
        self._unread_counted_us = 0
        self._unsent = UnsentFrames()
        self._closed = False
        self._listener: Listener | None = None
        self._context: Context = zmq.Context()
        self._context.set(_ZERO_COPY_RECV, 0)  # else a frame of a few bytes can keep a whole receive buffer
        # A DEALER, its monitor, and the monitor's other end.
        self._context.set(zmq.MAX_SOCKETS, 3 * settings.max_dialled + 64)

    @abstractmethod
    def _on_dialled_event(self, dialled: Dialled, event: int) -> None: ...

    @abstractmethod
    def _on_dialled_readable(self, dialled: Dialled) -> None: ...

    @abstractmethod
    def _on_router_readable(self) -> None: ...

    @abstractmethod
    def _on_ended(self, connection: Connection) -> None: ...

    @abstractmethod
    def _use_new_keys(self) -> None: ...

    @abstractmethod
    def _sweep_later(self) -> None: ...

    @abstractmethod
    def _tell_of_loss(self, node: Node, account: str) -> None: ...

    # -- links ---------------------------------------------------------------------------------------------------------

    def send(self, to: Address, sender: str, cause: str, message: Message) -> None:
        if self._closed:
            self._count("dropped.closed", to=to)
            return
        node, _, actor = to.rpartition("/")
        link = self._links.get(Node(node)) or self._open(Node(node))
        if link is None:
            if node in ("", self.node):
                self._loop.call_soon(self._deliver_local, actor, address(self.node, sender), cause, message)
            return
        if link.may_be_agent and actor != "agent":
            # The agents' key is on every agent's host, so whoever proves it must not get what is meant for a master.
            if link.dialled is not None and link.dialled.principal.startswith(AGENT_PRINCIPAL):
                self._count("dropped.not-a-master", node=node)
                return
            link.may_be_agent = False
        try:
            if not link.add(self._settings, actor, sender, cause, message):
                self._count("dropped.full", node=node)
                return
        except LocalError as error:
            self._count("dropped.unsendable", node=node, error=str(error))
            return
        if not link.dirty:
            link.dirty = True
            self._dirty.append(link)

    def flush(self) -> None:
        dirty, self._dirty = self._dirty, []
        for link in dirty:
            link.dirty = False
            self._transmit(link)
        self._look_after_sending()

    def _open(self, node: Node) -> Link | None:
        """Dial a new link to `node`. If that is impossible, count the drop and return None."""
        if node in ("", self.node):
            return None
        if not is_dialable(node):
            self._count("dropped.unreachable" if is_node(node) else "dropped.bad-address", node=node)
            return None
        if len(self._dialled) >= self._settings.max_dialled:
            self._count("dropped.max-dialled", node=node)
            return None
        self._follow_keys()
        now_us = self._clock.monotonic_us()
        link = Link(node, now_us)
        link.may_be_agent = self._ring is not None
        if not self._dial(link, next(iter(self._handshakes_for(link)), None)):
            return None
        link.name = self._name_for(node)
        self._links[node] = self._dialled[node] = link
        self._sweep_later()
        return link

    def _follow_keys(self) -> None:
        """Reload the keys of a process that does not listen; the authenticator does it for the others. A peer with a
        revoked key has no reason to fail a handshake or to close its connection."""
        if self._authenticator is None and self._ring is not None and self._ring.refresh():
            self._loop.call_soon(self._review_keys)

    def _handshakes_for(self, link: Link) -> list[Handshake]:
        """The ways to dial the link's node. A master dials only those agents whose keys it admits."""
        if self._ring is None:
            return []
        may_be_agent = link.may_be_agent and self._ring.keys.agents_public is not None
        if may_be_agent and self._authenticator is not None:
            may_be_agent = self._authenticator.is_admitted(agent_at(link.node))
        return self._ring.handshakes(link.node, may_be_agent)

    def _dial(self, link: Link, handshake: Handshake | None) -> bool:
        """Give the link a new outbound connection. If that is impossible, count the drop and return False."""
        try:
            link.dialled = Dialled(
                self._context,
                self._loop,
                link.node,
                handshake,
                self._settings,
                self._mint.next(self._clock.now_us()),
                self._on_dialled_event,
                self._on_dialled_readable,
            )
        except zmq.ZMQError as error:
            self._count("dropped.cannot-connect", node=link.node, error=str(error))
            return False
        return True

    def _try_next_key(self, link: Link, dialled: Dialled) -> None:
        """After a failed handshake, dial with the next key. The last is retried once, after ZeroMQ's pause."""
        if self._ring is not None and self._ring.refresh():
            self._loop.call_soon(self._review_keys)
        ways = self._handshakes_for(link)
        following = next((place + 1 for place, way in enumerate(ways) if way == dialled.handshake), 0)
        dialled.failures += 1
        if following == len(ways) and (dialled.failures == 1 or len(ways) <= 1):
            self._count("handshakes_failed", node=link.node)
        elif not dialled.up:
            dialled.close(0)
            if not self._dial(link, ways[following % len(ways)]):
                self._lose(link, "cannot-connect")

    def _review_keys(self) -> None:
        """End the connections, in both directions, whose keys are no longer valid."""
        if self._closed:
            return
        self._use_new_keys()
        for connection in self._connections.all():
            if connection.link is not None and not self._is_valid(connection):
                self._refuse(connection, REVOKED)
        for link in list(self._dialled.values()):
            if link.dialled is not None and link.dialled.up and link.dialled.handshake is not None:
                valid = (way.server_public for way in self._handshakes_for(link))
                if link.dialled.handshake.server_public not in valid:
                    self._lose(link, REVOKED)

    def _is_valid(self, connection: Connection) -> bool:
        return self._authenticator is None or self._authenticator.principal_of(connection.key) == connection.principal

    def _name_for(self, node: Node) -> Node:
        """Our node name towards the dialled `node`; empty: `self.node`. A listening process has one name. Others use
        one name per dialled node, because two nodes may be the same process (a forwarded port, a host alias), which
        would treat the second connection as a replacement of the first."""
        if is_dialable(self.node):
            return Node("")
        self._first_dialled = self._first_dialled or node
        return Node("") if node == self._first_dialled else Node(f"{self.node}{zlib.crc32(node.encode()):08x}")

    def _lose(self, link: Link, reason: str, linger_ms: int = 0) -> None:
        """End the epoch: notify both sides and drop queued messages. The next use begins a new epoch."""
        if self._closed or self._links.get(link.node) is not link:
            return
        del self._links[link.node]
        self._hang_up(link, linger_ms)
        if link.route is not None:
            self._refuse(link.route, reason)
        self._blocked.pop(link, None)
        self._unsent.forget(link)
        self.counters["dropped.link-lost"] += link.queued_messages
        link.batches.clear()
        link.ready_frame = link.path = None
        self.counters["links_lost"] += 1
        if reason not in _ORDINARY_ENDS:
            self._count("link_ended", node=link.node, reason=reason)
        self._tell_of_loss(link.node, link.account)

    def _hang_up(self, link: Link, linger_ms: int) -> None:
        if link.dialled is not None:
            self._dialled.pop(link.node, None)
            link.dialled.close(linger_ms)
            link.dialled = None

    def _refuse(self, connection: Connection, reason: str) -> None:
        """Stop using `connection` and send the reason to the peer."""
        link, connection.link = connection.link, None
        assert self._listener is not None
        try:
            self._send_to(connection, empty_frame(self.node, connection.outgoing, reason))
        except zmq.ZMQError:  # gone, or full (the peer will notice the silence); its frames are dropped either way
            self.counters["goodbyes_unsent"] += 1
        if reason in CLOSING_REASONS:

            def stands() -> bool:
                # A connection above the limit is not registered, but its first frame has just arrived.
                return reason in (FULL, TOO_MANY) or self._connections.has(connection)

            self._listener.hang_up(connection.descriptor, stands, GOODBYE_S)
        if link is not None and link.route is connection:
            link.route = None
            self._lose(link, reason)

    # -- frames out ----------------------------------------------------------------------------------------------------

    def _transmit(self, link: Link) -> None:
        path = link.path
        while path is not None and (frame := link.next_frame(link.name or self.node)) is not None:
            try:
                if isinstance(path, Connection) and path.is_client:
                    self._send_counted(link, path, frame)
                else:
                    self._send_to(path, frame)
            except zmq.Again:
                self._blocked[link] = None
                self._retry_later()
                return
            except zmq.ZMQError as error:
                if not isinstance(path, Connection) or error.errno != errno.EHOSTUNREACH:
                    raise
                self._on_ended(path)
                return
            counters = self.counters
            counters["frames_sent"] += 1
            counters["bytes_sent"] += len(frame)
            if count := link.frame_left():
                counters["messages_sent"] += count
                link.used_us = self._clock.monotonic_us()

    def _send_counted(self, link: Link, path: Connection, data: bytes) -> None:
        """Send a frame to a client. Frames are written in order, so a tracked one stands for those before it."""
        size_bytes = link.untracked_bytes + len(data)
        if size_bytes < MIN_TRACKED_BYTES:
            self._send_to(path, data)
            link.untracked_bytes = size_bytes
            return
        frame = zmq.Frame(data, track=True, copy=False)
        self._send_to(path, frame)
        assert frame.tracker is not None
        self._unsent.add(link, frame.tracker, size_bytes)
        link.untracked_bytes = 0

    def _send_to(self, path: Dialled | Connection, frame: bytes | zmq.Frame) -> None:
        if isinstance(path, Dialled):
            path.socket.send(frame, NO_WAIT)
            if is_readable(path.socket):
                self._loop.call_soon(self._on_dialled_readable, path)
        else:
            assert self._listener is not None
            socket = self._listener.socket
            socket.send(path.routing_id, MORE)
            socket.send(frame, NO_WAIT)
            self._router_used = True

    def _look_after_sending(self) -> None:
        if self._unsent.is_due:
            self._disconnect_slow_readers(self._unsent.count(), self._settings.max_unsent_bytes)
        if self._router_used and self._listener is not None:
            self._router_used = False
            if is_readable(self._listener.socket):
                self._loop.call_soon(self._on_router_readable)

    def _retry_later(self) -> None:
        if self._retry is None:
            self._retry = self._loop.call_later(self._settings.retry_ms / 1_000, self._retry_blocked)

    def _retry_blocked(self) -> None:
        if self._retry is not None:
            self._retry.cancel()
            self._retry = None
        blocked, self._blocked = self._blocked, {}
        for link in blocked:
            self._transmit(link)
        now_us = self._clock.monotonic_us()
        if self._blocked and now_us - self._unread_counted_us > UNREAD_EVERY_US:
            self._unread_counted_us = now_us
            queued_bytes = {link: link.queued_bytes for link in self._blocked}
            self._disconnect_slow_readers(queued_bytes, self._settings.max_unread_bytes)
        self._look_after_sending()

    def _disconnect_slow_readers(self, sizes_bytes: Mapping[Link, int], max_bytes: int) -> None:
        """Disconnect clients that do not read their replies, so that their many connections cannot fill our memory."""
        unread: dict[str, list[Link]] = {}
        for link in sizes_bytes:
            if link.route is not None and link.route.is_client:
                is_executor = link.route.principal.startswith(EXECUTOR_PRINCIPAL)
                unread.setdefault(EXECUTOR_PRINCIPAL if is_executor else link.route.principal, []).append(link)
        for account, links in unread.items():
            waiting_bytes = sum(sizes_bytes[link] for link in links)
            limit_bytes = max_bytes * (EXECUTORS_FACTOR if account == EXECUTOR_PRINCIPAL else 1)
            for link in sorted(links, key=sizes_bytes.__getitem__, reverse=True):
                if waiting_bytes <= limit_bytes and sizes_bytes[link] <= max_bytes:
                    break
                waiting_bytes -= sizes_bytes[link]
                self._count("cut_off", node=link.node, account=account, unread_bytes=sizes_bytes[link])
                self._lose(link, DOES_NOT_READ)

    # -- local delivery and reporting ----------------------------------------------------------------------------------

    def _deliver_local(self, actor: str, sender: Address, cause: str, message: Message) -> None:
        if not self._closed:
            self._deliver(actor, sender, _LOCAL, cause, message)

    def _count(self, what: str, **fields: object) -> None:
        """Count an event. Report only its 1st, 2nd, 4th, 8th ... occurrence, to avoid flooding the log."""
        self.counters[what] += 1
        count = self.counters[what]
        if not count & (count - 1):
            self._report_to(what, {**fields, "count": count})


def _log_event(event: str, fields: Mapping[str, object]) -> None:
    _log.warning("%s %s", event, " ".join(f"{name}={value}" for name, value in fields.items()))
