"""The real transport: one listening ROUTER, and one DEALER for each peer we connect to, on an asyncio loop.

* Replies to an inbound connection go through the ROUTER, never through a separate socket.
* It uses plain sockets, watches their descriptors and drains them (zmq.asyncio is 14 times slower). A descriptor is
edge-triggered and a send may consume the event, so the socket is polled after each send.
* `send` queues and encodes. `flush` builds one frame per peer; the runtime calls it at the end of each turn.
* A link lasts as long as its connections. When one breaks, both sides are notified once, and drop the link and its
queued messages. The next use begins a new epoch on a new connection.
* A link also ends if a listening peer does not answer a ping, and no bytes move: see `_watch_silence`.
* Each connection numbers its frames from 1. Any other first number means that ZeroMQ reconnected by itself to a process
that missed the earlier frames. That connection is refused, which also ends the peer's epoch.
* A peer of another release gets no link: see releases.py.

This class opens, admits and ends links. Its `Sender` and `Receiver` move their frames.
"""

import asyncio
import logging
import math
import os
import time
import zlib
from collections.abc import Callable, Collection, Mapping, Sequence

import zmq

from mesos_actor.protocol.errors import ConfigError, LocalError, MesosActorError, SecurityError
from mesos_actor.protocol.ids import Address, ContainerId, Node, Principal, address
from mesos_actor.protocol.job_keys import account_of
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.questions import Refused
from mesos_actor.protocol.ownership import (
    AGENT_PRINCIPAL,
    GONE,
    GONE_TEXT,
    RETIRED_PRINCIPAL,
    SCHEDULERS_PRINCIPAL,
    is_joined_agent,
)
from mesos_actor.transport import descriptors
from mesos_actor.transport.buffer_guard import BufferGuard
from mesos_actor.transport.codec import Batch, Bulk, Frame
from mesos_actor.transport.intake import is_trusted, max_waiting_for
from mesos_actor.transport.key_ring import Handshake, KeyRing, agent_at
from mesos_actor.transport.link import EpochMint, Outgoing
from mesos_actor.transport.routing.routes import (
    HEAD_START_S,
    Route,
    Routes,
    addresses_of,
    is_unknown,
    relay_pass,
    split,
)
from mesos_actor.transport.security import ANONYMOUS, CLUSTER, Keys
from mesos_actor.transport.settings import LISTENER_INTERVALS, TransportSettings
from mesos_actor.transport.tcp_progress import TcpProgress, read_progress
from mesos_actor.transport.transport import Deliver, LinkLost
from mesos_actor.transport.zap import Authenticator, Report, read_user_id
from mesos_actor.transport.zmq_context import close_context, new_context
from mesos_actor.transport.zmq_links import (
    DOES_NOT_READ,
    FRAME_TOO_FULL,
    FULL,
    REVOKED,
    SENDS_TOO_MUCH,
    TOO_MANY,
    Connection,
    PeerLink,
    TransportState,
    empty_frame,
    is_dialable,
    is_node,
    monotonic_us,
)
from mesos_actor.transport.zmq_receiving import NO_BUDGET, Receiver
from mesos_actor.transport.zmq_sending import Sender
from mesos_actor.transport.zmq_sockets import FRAMING_BYTES, Context, Dialled, Listener, peer_address, received_bytes
lazy from mesos_actor.transport import releases

_CLOSING_MAX_US = 1_000_000
"""The time after which an ended connection is removed, even if some of its frames are unread."""
_CLOSING_CROWDED_US = 50_000
"""The time after which an ended connection is removed under backlog: a replica must learn quickly that its leader is
gone.
"""
CLOSING_REASONS = (SENDS_TOO_MUCH, FRAME_TOO_FULL, FULL, TOO_MANY, DOES_NOT_READ, REVOKED)
"""Reasons that also close the TCP connection, because a peer that ignores the notice would keep sending."""
GOODBYE_S = 0.2
"""The time allowed for sending the notice before the connection is closed."""
_HUNG_UP = "hung-up"
_ORDINARY_ENDS = (_HUNG_UP, "disconnected", "idle", "peer:idle")
_ZERO_COPY_RECV = 10
"""An option of zmq_ctx_set(3), for which pyzmq has no name."""
_LOCAL = Principal("local")
_WILDCARDS = ("0.0.0.0", "*", "[::]")
AGENT_MAILBOXES = ("agent", "tunnels", "settings", "masters")
"""The only mailboxes to which messages go over a link that the agents' shared key has authenticated."""
SEARCH_PAUSES_S = (0, 1, 2)
"""The pauses before each search for another route to a peer that takes no connection."""
_REKEY_RETRY_S = 1.0
_CLAIMS_APART_S = 120.0
_PROBE_AFTER_US = 100_000  # by then ZeroMQ knows whether the connection of a first frame is still open


class ZmqTransport:
    """The ZeroMQ transport of a process; see `transport.Transport` for its guarantees.

    `counters` counts frames, bytes and messages each way, and drops and refusals by reason (`dropped.full`, ...).
    """

    def __init__(
        self,
        *,
        security: Keys | None,
        on_deliver: Deliver,
        on_link_lost: LinkLost,
        masters: Sequence[Address] = (),
        listen: str = "",
        advertise_host: str = "",
        behind: str = "",
        relayed_bytes: Sequence[int] = (),
        settings: TransportSettings | None = None,
        report: Report | None = None,
    ) -> None:
        """Must be called inside the running loop.

        `security` None switches encryption and authentication off: every peer is `anonymous`. Peers that cannot be
        reached directly are reached through one of `masters`. `listen` is
        `tcp://host:port` (port 0: any free port), or empty to accept no connections. `advertise_host` is the host in
        our node name, required if `listen` covers every interface. `behind` is a unix socket (`ipc://...`) to listen on
        instead, to which another process relays connections from `listen`, and counts their input in `relayed_bytes`.
        `report(event, fields)` receives events for operators; by default they are warnings of `mesos_actor.transport`.

        Raises ConfigError if `listen` cannot be used, SecurityError if we lack the key to listen.
        """
        self.node = Node(f"peer:{os.urandom(8).hex()}")
        self.may_client_be_newer: Callable[[Principal], bool] = lambda _principal: True
        """Whether a client of the next release is served. A host that lags must serve its cluster's clients."""
        self.key_watchers: list[Callable[[Keys], None]] = []
        """Are called with the new keys when the key directory has changed, before any link ends because of that."""
        self.master_names: Callable[[], Collection[str]] = lambda: ()
        """On a master, returns the `host:port` of all masters. No agent may take one as its name."""
        self.claimed_s = 0.0
        """For how long a peer has kept refusing our node name, because another key's link holds it."""
        self._last_claimed_s = -math.inf
        self._settings = settings = settings or TransportSettings()
        self._loop = asyncio.get_running_loop()
        self._state = state = TransportState(settings, self._loop, report or _log_event, self._end_link)
        self.counters = state.counters
        self._links = state.links
        self._connections = state.connections
        self._keys = security
        self.routes = Routes(masters, relay_pass(security))
        self._ring: KeyRing | None = None
        if security is not None:
            self._ring = KeyRing(security, lambda error: state.count("keys_unusable", error=str(error)))
        self._authenticator: Authenticator | None = None
        self._deliver = on_deliver
        self._mint = EpochMint()
        #: Links with an outbound connection, by node.
        self._dialled: dict[Node, PeerLink] = {}
        self._first_dialled = Node("")
        self._dirty: list[PeerLink] = []
        #: Connections on which no frame was sent yet; see `_sweep`.
        self._unprobed: list[Connection] = []
        self._sweep_timer: asyncio.TimerHandle | None = None
        #: Whether `_finish_closing` is scheduled.
        self._finishing = False
        self._closed = False
        limit = descriptors.limit() // (2 if behind else 1)  # the relay has our limit but needs two per connection
        self._max_connections = min(settings.max_connections, limit * 3 // 4)
        self._max_client_connections = min(settings.max_client_connections, max(1, self._max_connections // 2))
        self._sender = Sender(state, self._on_ended)
        self._receiver = Receiver(state, self, self._sender, self._admit, on_deliver, on_link_lost)
        self._relayed_bytes = relayed_bytes
        self._guard = BufferGuard(state, limit, self._refuse, relayed_bytes)
        self.regulate = self._receiver.regulate
        self.backlog_us = self._receiver.backlog_us
        self.user_backlog = self._receiver.user_backlog
        self.deliver_waiting = self._receiver.deliver_waiting
        self._context: Context = new_context()
        self._context.set(_ZERO_COPY_RECV, 0)  # else a frame of a few bytes can keep a whole receive buffer
        # A DEALER, its monitor, and the monitor's other end.
        self._context.set(zmq.MAX_SOCKETS, 3 * settings.max_dialled + 64)
        if listen:
            try:
                self._listen(listen, advertise_host, behind)
            except BaseException:
                self.close()
                raise

    def _listen(self, listen: str, advertise_host: str, behind: str) -> None:
        host, _, port = listen.removeprefix("tcp://").rpartition(":")
        if host in _WILDCARDS and not advertise_host:
            raise ConfigError(f"listen: {listen} is every interface: name the host that others reach us by (advertise)")
        if not is_dialable(f"tcp://{advertise_host or host}:1") or not listen.startswith("tcp://"):
            raise ConfigError(
                f"listen: {listen} with host '{advertise_host or host}' is not of the form tcp://host:port"
            )
        if self._ring is not None:
            if self._ring.keys.listener_secret is None:
                raise SecurityError(f"listen: {listen} needs cluster.key: copy it from another master's key directory")
            self._authenticator = Authenticator(
                self._context,
                self._ring,
                self._settings.max_executor_keys,
                self.counters,
                self._state.report,
                self._review_keys,
            )
        self._endpoint = behind or listen
        self._state.listener = self._new_listener()
        self.node = Node(f"tcp://{advertise_host or host}:{self._state.listener.port or port}")

    def announce(self, host: str) -> None:
        """Take another host into our node name. Peers know us by that name, so all links end."""
        self.node = Node(f"tcp://{host}:{split(self.node)[1]}")
        for link in list(self._links.values()):
            self._end_link(link, "address-changed")

    def _new_listener(self, inherited: int = -1) -> Listener:
        return Listener(
            self._context,
            self._loop,
            self._endpoint,
            self._keys,
            self._settings,
            self._on_listener_event,
            self._receiver.on_router_readable,
            inherited,
        )

    def _use_new_keys(self) -> None:
        """Follow the key ring. A CURVE socket has one key, so a new listening key ends all inbound connections."""
        if self._ring is None:
            return
        keys = self._ring.keys
        if keys != self._keys:
            self._keys = keys
            for watcher in self.key_watchers:
                watcher(keys)
        if self._state.listener is None or keys.listener_secret in (None, self._state.listener.secret):
            return
        assert self._authenticator is not None
        try:
            descriptor = self._state.listener.release()
        except OSError as error:
            self._state.count("new_key_not_used", error=str(error))
            self._loop.call_later(_REKEY_RETRY_S, self._review_keys)
            return
        ended = self._connections.pop_all()
        self._unprobed = []
        self._guard.handshakes.clear()
        self._authenticator.revoke_unseeded()
        self._state.listener = self._new_listener(descriptor)
        for connection in ended:
            self._detach(connection, "disconnected")
        self._state.report("listening_with_new_key", {"connections_closed": len(ended)})

    def _follow_keys(self) -> None:
        """Reload the keys of a process that does not listen; the authenticator does it for the others. A peer with a
        revoked key has no reason to fail a handshake or to close its connection."""
        if self._authenticator is None and self._ring is not None and self._ring.refresh():
            self._loop.call_soon(self._review_keys)

    def _review_keys(self) -> None:
        """End the connections, in both directions, whose keys are no longer valid."""
        if self._closed:
            return
        self._use_new_keys()
        for connection in self._connections.all():
            if (connection.link is not None or connection.refusal) and not self._is_valid(connection):
                connection.refusal = None
                self._refuse(connection, REVOKED)
        for link in list(self._dialled.values()):
            if link.dialled is not None and link.dialled.up and link.dialled.handshake is not None:
                valid = (way.server_public for way in self._handshakes_for(link))
                if link.dialled.handshake.server_public not in valid:
                    self._end_link(link, REVOKED)

    def _is_valid(self, connection: Connection) -> bool:
        return self._authenticator is None or self._authenticator.principal_of(connection.key) == connection.principal

    def close(self) -> None:
        if self._closed:
            return
        self.flush()
        self._sender.close()
        self._closed = True
        self._receiver.close()
        self._guard.close()
        if self._sweep_timer is not None:
            self._sweep_timer.cancel()
        if self._authenticator is not None:
            self._authenticator.close()
        for link in self._links.values():
            self.counters["dropped.closed"] += link.queued_messages
            self._close_dialled(link, self._settings.linger_ms)
        if self._state.listener is not None:
            self._state.listener.close(self._settings.linger_ms)
        close_context(self._context, self._settings.linger_ms)  # it waits, so that no port stays bound

    def _report_unless_closed(self, node: Node) -> None:
        if not self._closed:
            self._receiver.report_link_lost(node, node)

    def _deliver_local(self, actor: str, sender: Address, cause: str, message: Message) -> None:
        if not self._closed:
            self._deliver(actor, sender, _LOCAL, cause, message)

    # -- links ---------------------------------------------------------------------------------------------------------

    def send(self, to: Address, sender: str, cause: str, message: Message) -> None:
        if self._closed:
            self._state.count("dropped.closed", to=to)
            return
        node, _, actor = to.rpartition("/")
        link = self._links.get(Node(node)) or self._open(Node(node))
        if link is None:
            if node in ("", self.node):
                self._loop.call_soon(self._deliver_local, actor, address(self.node, sender), cause, message)
            return
        if link.may_be_agent and actor not in AGENT_MAILBOXES:
            # The agents' key is on every agent's host, so whoever proves it must not get what is meant for a master.
            if (peer := link.dialled or link.route) is not None and peer.principal.startswith(AGENT_PRINCIPAL):
                self._state.count("dropped.not-a-master", node=node)
                return
            link.may_be_agent = False
        try:
            if not link.add(self._settings, actor, sender, cause, message):
                self._state.count("dropped.full", node=node)
                return
        except LocalError as error:
            self._state.count("dropped.unsendable", node=node, error=str(error))
            return
        if not link.dirty:
            link.dirty = True
            self._dirty.append(link)

    def flush(self) -> None:
        dirty, self._dirty = self._dirty, []
        for link in dirty:
            link.dirty = False
            self._sender.transmit(link)
        self._sender.after_sending()

    def watch(self, node: Node) -> None:
        if self._closed or node in ("", self.node):
            return
        link = self._links.get(node) or self._open(node)
        if link is None:  # it cannot be opened: that is a loss too
            self._loop.call_soon(self._report_unless_closed, node)
        else:
            link.watched = True

    def connect(self, node: Node) -> None:
        """Dial `node` unless it has a link. Raises MesosActorError if a limit of this process is in the way."""
        if node in self._links or self._closed:
            return
        if len(self._dialled) >= self._settings.max_dialled:
            raise MesosActorError(f"one program can be connected to only {len(self._dialled):,} hosts; use fewer")
        descriptors.ensure_available(descriptors.PER_LINK)
        self._open(node)

    def hang_up(self, node: Node) -> None:
        """End a link from which nothing is awaited. No loss is reported, which could pass for that of the next link."""
        if node in self._links:
            self._end_link(self._links[node], _HUNG_UP)

    def _open(self, node: Node) -> PeerLink | None:
        """Dial a new link to `node`. If that is impossible, count the drop and return None."""
        if node in ("", self.node):
            return None
        if not is_dialable(node):
            self._state.count("dropped.unreachable" if is_node(node) else "dropped.bad-address", node=node)
            return None
        if len(self._dialled) >= self._settings.max_dialled:
            self._state.count("dropped.max-dialled", node=node)
            return None
        self._follow_keys()
        link = PeerLink(node, self._name_for(node), node, monotonic_us())
        link.may_be_agent = self._ring is not None
        if (via := self.routes.usual(node)) is not None and not self._dial(link, via):
            return None
        link.search = self._loop.call_later(HEAD_START_S if via else 0, self._start_search, link)
        self._links[node] = self._dialled[node] = link
        self._sweep_later()
        return link

    def _name_for(self, node: Node) -> Node:
        """Our node name towards the dialled `node`. A listening process has one name. Others use one name per dialled
        node, because two nodes may be the same process (a forwarded port, a host alias), which would
        treat the second connection as a replacement of the first."""
        if is_dialable(self.node):
            return self.node
        self._first_dialled = self._first_dialled or node
        return self.node if node == self._first_dialled else Node(f"{self.node}{zlib.crc32(node.encode()):08x}")

    def _end_link(self, link: PeerLink, reason: str, linger_ms: int = 0) -> None:
        """End the epoch: notify both sides and drop queued messages. The next use begins a new epoch."""
        if self._closed or self._links.get(link.node) is not link:
            return
        del self._links[link.node]
        self._close_dialled(link, linger_ms)
        if link.route is not None:
            self._refuse(link.route, reason)
        self._sender.forget(link)
        self.counters["dropped.link-lost"] += link.queued_messages
        link.batches.clear()
        link.ready_frame = link.path = None
        self.counters["links_lost"] += 1
        if reason == "peer:claimed":
            pause_s = self._loop.time() - self._last_claimed_s
            self._last_claimed_s = self._loop.time()
            self.claimed_s = self.claimed_s + pause_s if pause_s < _CLAIMS_APART_S else 0.0
        # A master withdraws the key of a scheduler process while that process still ends.
        is_dismissed = reason == REVOKED and link.account.startswith(SCHEDULERS_PRINCIPAL)
        if reason not in _ORDINARY_ENDS and not is_dismissed:
            self._state.count("link_ended", node=link.node, reason=reason)
        if reason != _HUNG_UP:
            self._receiver.report_link_lost(link.node, link.account)

    def _close_dialled(self, link: PeerLink, linger_ms: int) -> None:
        self._dialled.pop(link.node, None)
        if link.search is not None:
            link.search.cancel()
        if link.dialled is not None:
            link.dialled.close(linger_ms)
            link.dialled = None

    def _refuse(self, connection: Connection, reason: str) -> None:
        """Stop using `connection` and send the reason to the peer."""
        assert self._state.listener is not None
        try:
            self._sender.send_frame(connection, empty_frame(self.node, connection.outgoing, reason))
        except zmq.ZMQError:  # gone, or full (the peer will notice the silence); its frames are dropped either way
            self.counters["goodbyes_unsent"] += 1
        if reason in CLOSING_REASONS:

            def stands() -> bool:
                # A connection above the limit is not registered, but its first frame has just arrived.
                return reason in (FULL, TOO_MANY) or self._connections.has(connection)

            self._state.listener.hang_up(connection.descriptor, stands, GOODBYE_S)
        self._detach(connection, reason)

    # -- outbound connections ------------------------------------------------------------------------------------------

    def _handshakes_for(self, link: PeerLink) -> list[Handshake]:
        """The ways to dial the link's node. A master dials only those agents whose keys it admits."""
        if self._ring is None:
            return []
        may_be_agent = link.may_be_agent and self._ring.keys.agents_public is not None
        if may_be_agent and self._authenticator is not None:
            may_be_agent = self._authenticator.is_admitted(agent_at(link.node))
        return self._ring.handshakes(link.node, may_be_agent)

    def _start_search(self, link: PeerLink) -> None:
        link.search = None if link.path is not None else self._loop.create_task(self._search(link))

    async def _search(self, link: PeerLink) -> None:
        """While the peer takes no connection, look for another address of its name, or a master that relays."""
        if link.dialled is None:
            await addresses_of(split(link.node)[0], HEAD_START_S)
            if (via := self.routes.usual(link.node)) is not None and self._dial(link, via):
                await asyncio.sleep(HEAD_START_S)
        for pause_s in SEARCH_PAUSES_S:
            await asyncio.sleep(pause_s)
            if _stands(link):
                continue
            via = await self.routes.find_other(link.node, link.dialled.via if link.dialled else None)
            if via is not None and not _stands(link):
                if link.dialled is not None:
                    link.dialled.close(0)
                self.counters["routes_relayed" if via.request else "routes_changed"] += 1
                if not self._dial(link, via):
                    self._end_link(link, "cannot-connect")

    def _dial(self, link: PeerLink, via: Route, handshake: Handshake | None = None) -> bool:
        """Give the link a new outbound connection, by default with the first key. If that is impossible, count the drop
        and return False."""
        try:
            link.dialled = Dialled(
                self._context,
                self._loop,
                link.node,
                via,
                handshake or next(iter(self._handshakes_for(link)), None),
                self._settings,
                self._mint.next(time.time_ns() // 1_000),
                self._on_dialled_event,
                self._receiver.on_dialled_readable,
            )
        except zmq.ZMQError as error:
            self._state.count("dropped.cannot-connect", node=link.node, error=str(error))
            return False
        return True

    def _try_next_key(self, link: PeerLink, dialled: Dialled, event: int) -> None:
        """After a failed handshake, dial with the next key. The last is retried once, after ZeroMQ's pause."""
        if self._ring is not None and self._ring.refresh():
            self._loop.call_soon(self._review_keys)
        ways = self._handshakes_for(link)
        following = next((place + 1 for place, way in enumerate(ways) if way == dialled.handshake), 0)
        dialled.failures += 1
        if following == len(ways) and dialled.failures > 1 and link.may_be_agent and self.master_names():
            dialled.close(0)  # an agent that has joined must connect by itself, and a new leader pings thousands
            link.dialled = None
        elif following == len(ways) and (dialled.failures == 1 or len(ways) <= 1):
            # A peer that dies in a handshake hangs up just like one with another key, but only once.
            if link.has_tried_all_keys or event == zmq.EVENT_HANDSHAKE_FAILED_PROTOCOL:
                self._state.count("handshakes_failed", node=link.node)
            link.has_tried_all_keys = True
        elif not dialled.up:
            dialled.close(0)
            if not self._dial(link, dialled.via, ways[following % len(ways)]):
                self._end_link(link, "cannot-connect")

    def is_absent(self, node: Node) -> bool:
        """Whether our latest attempt to connect to `node` found nobody there."""
        link = self._links.get(node)
        if link is None or link.path is not None:
            return False
        return is_unknown(split(node)[0]) if link.dialled is None else link.dialled.is_absent

    def connected_at(self, node: Node, but: Collection[Node]) -> Node | None:
        """Return `node` if a link to it is up, or else such a node on the same host that is not among `but`."""
        if (link := self._links.get(node)) is not None and link.path is not None:
            return node
        host = f"{node.rpartition(':')[0]}:"
        return next(
            (peer for peer, link in self._links.items() if peer.startswith(host) and link.path and peer not in but),
            None,
        )

    def _on_dialled_event(self, dialled: Dialled, event: int) -> None:
        link = self._links.get(dialled.node)
        if link is None or link.dialled is not dialled:
            return
        dialled.is_absent = event == zmq.EVENT_CONNECT_RETRIED and not (dialled.up or dialled.failures)
        dialled.is_connected = event in (zmq.EVENT_CONNECTED, zmq.EVENT_HANDSHAKE_SUCCEEDED)
        if dialled.is_absent and self._state.listener is None and isinstance(link.search, asyncio.TimerHandle):
            link.search.cancel()  # a person waits for this client, and a route that has failed needs no head start
            self._start_search(link)
        if event in (zmq.EVENT_CONNECT_RETRIED, zmq.EVENT_CONNECTED):
            return
        if event == zmq.EVENT_HANDSHAKE_SUCCEEDED:
            dialled.up = True
            if self._ring and dialled.handshake and self._ring.note_listener(dialled.handshake.server_public):
                self._loop.call_soon(self._review_keys)
            if link.path is None:
                link.path = dialled
                link.batches.appendleft(Batch())  # an empty frame tells the other side our name and our release
                self._sender.transmit(link)
        elif event == zmq.EVENT_HANDSHAKE_FAILED_AUTH:
            self._state.count("refused.by-peer", node=dialled.node, text="our key is not known there")
            if self._ring is not None and self._ring.refresh():
                self._loop.call_soon(self._review_keys)
            self._end_link(link, "not-admitted")  # ZeroMQ would not try again by itself
        elif event != zmq.EVENT_DISCONNECTED:
            self._try_next_key(link, dialled, event)
        elif dialled.up:
            self._loop.call_soon(self._on_dialled_ended, dialled)

    def _on_dialled_ended(self, dialled: Dialled) -> None:
        self._receiver.drain_dialled(dialled, NO_BUDGET)  # read the remaining frames: at most ZeroMQ's high-water mark
        link = self._links.get(dialled.node)
        if link is not None and link.dialled is dialled:
            self._end_link(link, "disconnected")

    # -- inbound connections -------------------------------------------------------------------------------------------

    def _on_listener_event(self, event: int, descriptor: int) -> None:
        if event == zmq.EVENT_ACCEPTED:
            self._guard.on_accepted(descriptor)
        elif event == zmq.EVENT_DISCONNECTED:
            self._guard.handshakes.remove(descriptor)
            connection = self._connections.disconnected(descriptor)
            if connection is not None:
                self._on_ended(connection)
        elif event == zmq.EVENT_HANDSHAKE_FAILED_PROTOCOL and self._listens_as_agent():
            # Whoever dials cannot know our key, and tries that of the cluster first. So this is no news for the log.
            self.counters["handshakes_with_other_key"] += 1
        elif event in (zmq.EVENT_HANDSHAKE_FAILED_AUTH, zmq.EVENT_HANDSHAKE_FAILED_PROTOCOL):
            # Not a peer that just hangs up: that is how every client probes its route.
            self._state.count("handshakes_refused")

    def _listens_as_agent(self) -> bool:
        """Whether we listen with the key that agents share, and not with that of the cluster or of a master."""
        return self._keys is not None and self._keys.listener_secret == self._keys.agents_secret

    def _on_ended(self, connection: Connection) -> None:
        self._connections.closing(connection, monotonic_us())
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
        patience_us = _CLOSING_CROWDED_US if self._receiver.unread or self.crowded else _CLOSING_MAX_US
        late = monotonic_us() - self._connections.closing_since_us > patience_us
        if not self._receiver.drain_router(self._settings.turn_messages) and not late:
            self._finish_closing_soon()
            return
        for connection in self._connections.pop_closed():
            self._detach(connection, "disconnected")

    def _detach(self, connection: Connection, reason: str) -> None:
        """Drop the connection's further frames, and end its link."""
        link, connection.link = connection.link, None
        if link is not None and link.route is connection:
            link.route = None
            self._end_link(link, reason)

    def _admit(self, routing_id: bytes, part: zmq.Frame, frame: Frame | Bulk) -> Connection | None:
        """Register a connection at its first frame, and attach it to its link or refuse it."""
        assert self._state.listener is not None
        if len(routing_id) != 5 or routing_id[0] or not is_node(frame.node):
            self._state.count("dropped.bad-node", node=frame.node[:100])
            return None
        # First handle disconnect events of earlier connections with the same descriptor.
        self._state.listener.monitor.drain()
        principal, key = (ANONYMOUS, b"") if self._keys is None else read_user_id(str(part.get("User-Id")))
        descriptor = int(part.get(zmq.SRCFD))
        epoch = self._mint.next(time.time_ns() // 1_000)
        is_client = not is_trusted(principal)
        max_waiting = max_waiting_for(principal)
        connection = Connection(
            routing_id, descriptor, principal, key, frame.node, is_client, max_waiting, Outgoing(epoch)
        )
        connection.born_us = monotonic_us()
        connection.read_bytes = len(part) + FRAMING_BYTES
        if not self._is_valid(connection):
            objection = REVOKED  # between its handshake and its first frame
        elif len(self._connections) >= self._max_connections:
            objection = FULL
        elif connection.is_client and self._connections.count(principal) >= self._max_client_connections:
            objection = TOO_MANY
        else:
            self._guard.handshakes.remove(descriptor)
            self._connections.add(connection)
            objection = self._judge_first_frame(connection, frame)
        if objection:
            self._state.count(f"refused.{objection}", node=frame.node, principal=principal)
            self._refuse(connection, objection)
        else:
            self._unprobed.append(connection)
            self._sweep_later()
        return connection

    def _judge_first_frame(self, connection: Connection, frame: Frame | Bulk) -> str:
        """Give `connection` a link, unless its peer is a removed host or runs another release. Returns a reason to end
        the connection, or empty."""
        if frame.sequence != 1:
            return "reconnected"

        if connection.principal.startswith(RETIRED_PRINCIPAL):
            connection.refusal = Refused(GONE, GONE_TEXT, fatal=True)
            self._state.count("refused.removed-host", node=connection.node)
            return ""

        version = releases.release_of(frame.version)
        may_be_newer = self.may_client_be_newer(connection.principal)
        if releases.is_served(connection.node, version, connection.principal, may_client_be_newer=may_be_newer):
            return self._claim(connection)

        text = releases.describe_mismatch(self.node, connection.node, version)
        connection.refusal = releases.refusal_of(connection.node, text)
        self._state.count(f"refused.{releases.OTHER_RELEASE}", node=connection.node, text=text)
        return ""

    def _claim(self, connection: Connection) -> str:
        """Attach `connection` to its node's link. Returns the reason for refusal, or empty on success."""
        node = connection.node
        if node == self.node:
            return "my-name"
        if self._keys is not None and is_dialable(node) and not self._may_listen_at(node, connection.principal):
            return "not-cluster"
        link = self._links.get(node)
        if link is not None and link.dialled is not None and link.dialled.up:
            link.dialled.monitor.drain()  # the peer may be connecting because our outbound connection closed
            link = self._links.get(node)
        if link is not None and link.route is not None:
            if link.route.principal != connection.principal:
                return "claimed"
            if connection.older_than(link.route):
                return "late"
            self._end_link(link, "replaced")  # the peer was started again, or opened a new epoch
            link = self._links.get(node)  # the link-loss callback may have dialled the node again
        if link is None:
            account = node if is_trusted(connection.principal) else account_of(connection.principal)
            if self._receiver.unreported.get(node, account) != account:
                return "claimed"  # our actors have not yet seen the previous owner's link end
            link = self._links[node] = PeerLink(node, self.node, account, connection.born_us)
        if link.path is None:
            self._close_dialled(link, 0)  # our outbound connection is not up yet; send on the inbound one
            link.path = connection
        link.route = connection
        link.may_be_agent |= is_joined_agent(connection.principal)
        connection.link = link
        self._sender.transmit(link)
        return ""

    def _may_listen_at(self, node: Node, principal: Principal) -> bool:
        """Only masters and agents listen. An agent's key from a file is for one host. That of an agent that has joined
        is for any address, which may change, unless we know that the address is another's."""
        if not is_joined_agent(principal) or self._authenticator is None:
            return principal in (CLUSTER, agent_at(node))
        link = self._links.get(node)
        is_taken = link is not None and link.dialled is not None and (link.dialled.up or not link.may_be_agent)
        is_masters = node.removeprefix("tcp://") in self.master_names()
        return not (is_taken or is_masters or self._authenticator.is_admitted(agent_at(node)))

    # -- extensions to Transport ---------------------------------------------------------------------------------------

    @property
    def waiting_messages(self) -> int:
        """The number of received messages that wait for delivery."""
        return self._receiver.intake.messages

    @property
    def crowded(self) -> bool:
        """Whether received messages are waiting for delivery."""
        return bool(self._receiver.intake.turns)

    @property
    def keys(self) -> Keys | None:
        """The keys that this process uses now; None without security."""
        return self._keys

    @property
    def authenticator(self) -> Authenticator | None:
        """What admits peers; None without security, or if we do not listen."""
        return self._authenticator

    def origin_of(self, node: Node) -> str:
        link = self._links.get(node)
        if link is None or link.route is None or not self._connections.has(link.route):
            return ""
        return peer_address(link.route.descriptor)

    def authorize_executor(self, container_id: ContainerId, seed: bytes = b"") -> Keys | None:
        """Let the executor of that container connect as `executor:<container id>`; returns its keys, None when
        security is off. Keys from a `seed` outlive a rotation. Raises SecurityError past the bound or when we do not
        listen."""
        if self._keys is None:
            return None
        if self._authenticator is None:
            raise SecurityError("a process that does not listen cannot admit an executor")
        return self._authenticator.authorize_executor(container_id, seed)

    def set_temporary_key(self, public_key: bytes, principal: Principal | None) -> None:
        """Let the holder of this key (Z85) connect as `principal`. None refuses its future connections."""
        if self._authenticator is None:
            return
        if principal is None:
            self._authenticator.temporary.pop(public_key, None)
        else:
            self._authenticator.temporary[public_key] = principal

    def revoke_executor(self, container_id: ContainerId) -> None:
        """Refuse that executor from now on, and end its links."""
        if self._authenticator is None or not self._authenticator.revoke_executor(container_id):
            return
        for connection in self._connections.of(Principal(f"executor:{container_id}")):
            self._refuse(connection, REVOKED)

    # -- time ----------------------------------------------------------------------------------------------------------

    def _sweep_later(self) -> None:
        if self._sweep_timer is None:
            self._sweep_timer = self._loop.call_later(self._settings.sweep_ms / 1_000, self._sweep)

    def _sweep(self) -> None:
        self._sweep_timer = None
        self._follow_keys()
        now_us = monotonic_us()
        for link in list(self._dialled.values()):
            link.dialled_ms += self._settings.sweep_ms
            if link.path is None and link.dialled_ms > self._settings.connect_timeout_ms:
                self._end_link(link, "connect-timeout")
            elif not link.watched and now_us - link.used_us > self._settings.idle_ms * 1_000:
                self._end_link(link, "idle", self._settings.linger_ms)
        if self._settings.heartbeat_interval_ms:
            self._watch_silence()
        unproven, self._unprobed = self._unprobed, []
        for connection in unproven:
            if now_us - connection.born_us < _PROBE_AFTER_US:
                self._unprobed.append(connection)
            else:
                self._probe(connection)
        self._sender.after_sending()
        if self._links or self._unprobed:
            self._sweep_later()

    def _watch_silence(self) -> None:
        """Ping silent peers that listen, and end the links of those that do not answer. Other peers may run a user's
        code on their loop, so only TCP watches them."""
        settings = self._settings
        ping_ms = settings.heartbeat_interval_ms * (LISTENER_INTERVALS if self._state.listener else 1)
        for link in [link for link in self._links.values() if link.node.startswith("tcp://")]:
            before_ms, link.silent_ms = link.silent_ms, link.silent_ms + settings.sweep_ms
            if link.path is None or self._receiver.unread or (link.dialled is not None and link.dialled.unread):
                link.silent_ms = 0  # not connected yet, or its frames may be waiting for us
            elif before_ms < ping_ms <= link.silent_ms:
                link.progress = self._progress_of(link)
                if not (link.batches and link.batches[-1].ping):
                    link.batches.append(Batch(ping=True))
                self._sender.transmit(link)
            elif before_ms >= ping_ms and self._progress_of(link).has_moved_since(link.progress):
                link.silent_ms = ping_ms - 1  # so another ping follows, by which a sender knows that we are alive
            elif link.silent_ms >= ping_ms + settings.heartbeat_timeout_ms:
                self._end_link(link, "silent")

    def _progress_of(self, link: PeerLink) -> TcpProgress:
        """We send on the link's path, and the peer may send on a connection of its own."""
        outbound = TcpProgress() if link.dialled is None else read_progress(link.dialled.tcp_descriptor)
        if link.route is None:
            return outbound

        sent = read_progress(link.route.descriptor) if link.path is link.route else outbound
        inbound_bytes = received_bytes(link.route.descriptor, self._relayed_bytes)
        return sent._replace(received_bytes=outbound.received_bytes + inbound_bytes)

    def _probe(self, connection: Connection) -> None:
        """Send one empty frame, to detect a connection that closed before its first frame was read."""
        link = connection.link
        if link is None or link.ready_frame is not None:  # retrying a blocked frame detects it too
            return
        try:
            self._sender.send_frame(connection, empty_frame(self.node, connection.outgoing))
        except zmq.Again:  # full, so frames were already sent on it
            return
        except zmq.ZMQError:
            self._on_ended(connection)


def _stands(link: PeerLink) -> bool:
    """Whether the link is up or about to be. A peer that is slow to shake hands would be no faster by another route."""
    if link.path is not None or link.dialled is None:
        return link.path is not None
    return link.dialled.is_connected if link.dialled.bridge is None else link.dialled.bridge.is_open


def _log_event(event: str, fields: Mapping[str, object]) -> None:
    logging.getLogger("mesos_actor.transport").warning(
        "%s %s", event, " ".join(f"{name}={value}" for name, value in fields.items())
    )
