"""The real transport: one listening ROUTER, and one DEALER for each peer we connect to, on an asyncio loop.

* Replies to an inbound connection go through the ROUTER, never through a separate socket.
* It uses plain sockets, watches their descriptors and drains them (zmq.asyncio is 14 times slower). A descriptor is
edge-triggered and a send may consume the event, so the socket is polled after each send.
* `send` queues and encodes. `flush` builds one frame per peer; the runtime calls it at the end of each turn.
* A link lasts as long as its connections. When one breaks, both sides are notified once, and drop the link and its
queued messages. The next use begins a new epoch on a new connection.
* A link also ends if a listening peer does not answer a ping: see `_watch_silence`.
* Each connection numbers its frames from 1. Any other first number means that ZeroMQ reconnected by itself to a process
that missed the earlier frames. That connection is refused, which also ends the peer's epoch.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable

import zmq

from ..protocol.errors import ConfigError, SecurityError
from ..protocol.ids import ContainerId, Node, Principal
from . import descriptors
from .buffer_guard import Growth
from .clock import Clock, SystemClock
from .codec import Batch
from .handshakes import Handshakes
from .intake import Intake
from .security import Keys
from .settings import LISTENER_INTERVALS, TransportSettings
from .transport import Deliver, LinkLost
from .zap import Authenticator, Report
from .zmq_links import Connection, Connections, empty_frame, is_dialable
from .zmq_receiving import ReceivingHalf
from .zmq_sending import REVOKED
from .zmq_sockets import Listener, peer_address

_WILDCARDS = ("0.0.0.0", "*", "[::]")
_REKEY_RETRY_S = 1.0
_PROVE_AFTER_US = 100_000  # by then ZeroMQ knows whether the connection of a first frame is still open


class ZmqTransport(ReceivingHalf):
    """The ZeroMQ transport of a process; see `transport.Transport` for its guarantees.

    `counters` counts frames, bytes and messages each way, and drops and refusals by reason (`dropped.full`, ...).
    """

    def __init__(
        self,
        *,
        security: Keys | None,
        on_deliver: Deliver,
        on_link_lost: LinkLost,
        listen: str = "",
        advertise_host: str = "",
        behind: str = "",
        settings: TransportSettings | None = None,
        clock: Clock | None = None,
        report: Report | None = None,
    ) -> None:
        """Must be called inside the running loop.

        `security` None switches encryption and authentication off: every peer is `anonymous`. `listen` is
        `tcp://host:port` (port 0: any free port), or empty to accept no connections. `advertise_host` is the host in
        our node name, required if `listen` covers every interface. `behind` is a unix socket (`ipc://...`) to listen on
        instead, to which another process relays connections from `listen`. `report(event, fields)` receives events for
        operators; by default they are warnings of the logger `mesos_actor.transport`.

        Raises ConfigError if `listen` cannot be used, SecurityError if we lack the key to listen.
        """
        super().__init__(
            security, on_deliver, on_link_lost, settings or TransportSettings(), clock or SystemClock(), report
        )
        self.key_watchers: list[Callable[[Keys], None]] = []
        """Are called with the new keys when the key directory has changed, before any link ends because of that."""
        self._unproven = []
        limit = descriptors.limit() // (2 if behind else 1)  # the relay has our limit but needs two per connection
        self._descriptor_limit = limit
        self._handshakes, self._growth = Handshakes(limit), Growth()
        self._max_connections = min(self._settings.max_connections, limit * 3 // 4)
        self._max_client_connections = min(self._settings.max_client_connections, max(1, self._max_connections // 2))
        self._intake = Intake()
        self._turns = self._intake.turns
        self._untold = {}
        self._waiting = lambda: 0
        self._sweep_timer: asyncio.TimerHandle | None = None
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
                self._report_to,
                self._review_keys,
            )
        self._endpoint = behind or listen
        self._listener = self._new_listener()
        self.node = Node(f"tcp://{advertise_host or host}:{self._listener.port or port}")

    def _new_listener(self, inherited: int = -1) -> Listener:
        return Listener(
            self._context,
            self._loop,
            self._endpoint,
            self._keys,
            self._settings,
            self._on_listener_event,
            self._on_router_readable,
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
        if self._listener is None or keys.listener_secret in (None, self._listener.secret):
            return
        assert self._authenticator is not None
        try:
            descriptor = self._listener.release()
        except OSError as error:
            self._count("new_key_not_used", error=str(error))
            self._loop.call_later(_REKEY_RETRY_S, self._review_keys)
            return
        ended, self._connections, self._unproven = self._connections.all(), Connections(), []
        self._handshakes = Handshakes(self._descriptor_limit)
        self._authenticator.revoke_unseeded()
        self._listener = self._new_listener(descriptor)
        for connection in ended:
            self._forget(connection)
        self._report_to("listening_with_new_key", {"connections_closed": len(ended)})

    def watch(self, node: Node) -> None:
        if self._closed or node in ("", self.node):
            return
        link = self._links.get(node) or self._open(node)
        if link is None:  # it cannot be opened: that is a loss too
            self._loop.call_soon(self._tell_unless_closed, node)
        else:
            link.watched = True

    def close(self) -> None:
        if self._closed:
            return
        self.flush()
        self._send_the_rest(time.monotonic() + self._settings.linger_ms / 1_000)
        self._closed = True
        self._blocked.clear()
        for handle in (self._retry, self._sweep_timer, self._flush_handle, self._intake_handle, self._buffer_timer):
            if handle is not None:
                handle.cancel()
        if self._authenticator is not None:
            self._authenticator.close()
        for link in self._links.values():
            self.counters["dropped.closed"] += link.queued_messages
            if link.dialled is not None:
                link.dialled.close(self._settings.linger_ms)
        if self._listener is not None:
            self._listener.close(self._settings.linger_ms)
        self._context.term()  # blocks until all is sent or the linger expires, so no port stays bound

    def _send_the_rest(self, deadline_s: float) -> None:
        """Retry sending the queued messages of connected links until the deadline."""
        while self._blocked and time.monotonic() < deadline_s:
            time.sleep(self._settings.retry_ms / 1_000)
            self._retry_blocked()

    def _tell_unless_closed(self, node: Node) -> None:
        if not self._closed:
            self._tell_of_loss(node, node)

    # -- extensions to Transport ---------------------------------------------------------------------------------------

    def queued_messages(self, node: Node) -> int:
        """How many messages wait here for `node`."""
        link = self._links.get(node)
        return 0 if link is None else link.queued_messages

    @property
    def keys(self) -> Keys | None:
        """The keys that this process uses now; None without security."""
        return self._keys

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
        now_us = self._clock.monotonic_us()
        for link in list(self._dialled.values()):
            if link.path is None and now_us - link.opened_us > self._settings.connect_timeout_ms * 1_000:
                self._lose(link, "connect-timeout")
            elif not link.watched and now_us - link.used_us > self._settings.idle_ms * 1_000:
                self._lose(link, "idle", self._settings.linger_ms)
        if self._settings.heartbeat_interval_ms:
            self._watch_silence()
        unproven, self._unproven = self._unproven, []
        for connection in unproven:
            if now_us - connection.born_us < _PROVE_AFTER_US:
                self._unproven.append(connection)
            else:
                self._prove(connection)
        self._look_after_sending()
        if self._links or self._unproven:
            self._sweep_later()

    def _watch_silence(self) -> None:
        """Ping silent peers that listen, and end the links of those that do not answer. Other peers may run a user's
        code on their loop, so only TCP watches them."""
        settings = self._settings
        ping_ms = settings.heartbeat_interval_ms * (LISTENER_INTERVALS if self._listener else 1)
        for link in [link for link in self._links.values() if link.answers_pings and link.node.startswith("tcp://")]:
            before_ms, link.silent_ms = link.silent_ms, link.silent_ms + settings.sweep_ms
            if link.path is None or self._unread or (link.dialled is not None and link.dialled.unread):
                link.silent_ms = 0  # not connected yet, or its frames may be waiting for us
            elif before_ms < ping_ms <= link.silent_ms:
                if not (link.batches and link.batches[-1].ping):
                    link.batches.append(Batch(ping=True))
                self._transmit(link)
            elif link.silent_ms >= ping_ms + settings.heartbeat_timeout_ms:
                self._lose(link, "silent")

    def _prove(self, connection: Connection) -> None:
        """Send one empty frame, to detect a connection that closed before its first frame was read."""
        link = connection.link
        if link is None or link.ready_frame is not None:  # retrying a blocked frame detects it too
            return
        try:
            self._send_to(connection, empty_frame(self.node, connection.outgoing))
        except zmq.Again:  # full, so frames were already sent on it
            return
        except zmq.ZMQError:
            self._on_ended(connection)
