"""The sockets of the lane: direct, encrypted (CURVE) links between one client and its workers, on the running asyncio
loop.

Each side makes its own key pair, and learns the other's public key through the cluster. Delivery is at most once.

ZeroMQ's limit on size applies to each part of a message, and also before the peer has shown a key, when it takes only
one part at a time. So frames travel in small parts, and a peer without a key can make a process buffer only one.
"""

import asyncio
import contextlib
import errno
import os
import socket
from collections.abc import Callable, Sequence
from functools import partial

import zmq
from zmq.utils import z85

from mesos_actor.protocol import environment
from mesos_actor.protocol.validation.network import is_loopback
from mesos_actor.transport.descriptors import reserved
from mesos_actor.transport.routing.own_host import bracketed, every_interface, listening_at
from mesos_actor.transport.routing.routes import Bridge, Route, Routes, split
from mesos_actor.transport.zap import ZAP_ADDRESS
from mesos_actor.transport.zmq_context import close_context, new_context
from mesos_actor.transport.zmq_links import is_dialable
from mesos_actor.transport.zmq_sockets import (
    FRAMING_BYTES,
    MORE,
    NO_WAIT,
    Context,
    Monitor,
    Socket,
    is_readable,
    keep_alive,
)

PART_BYTES = 32 << 10
"""The size of the parts in which a longer frame is sent. A peer that begins a longer part is disconnected."""
MAX_QUEUED_FRAMES = 64
"""Limit on the frames queued in each direction of a link. Further frames are not sent."""
MAX_SHARED_FRAMES = 2_048
"""Limit on the queued frames of a link that carries the calls to many actors, whose windows limit the bytes."""
MAX_READER_FRAMES = 256
"""Limit on the queued frames of a link between workers, which holds a window of many small pieces."""
FRAMES_A_TURN = 16
"""Frames received from one socket before the loop does other work."""
HANDSHAKE_LIMIT_MS = 5_000
"""The time within which a connection must complete its handshake."""
HEARTBEAT_MS = 30_000
"""Interval of the TCP probes that close a client's dead connections."""
MAX_CONNECTIONS = 128
"""Limit on a worker's connections besides the one that its client uses. Above it, the oldest is closed. With fewer, a
flood closes the client's before it has shown its key. Each can take about 100 KiB."""
MAX_CLIENT_CONNECTIONS = 512
"""Limit on the connections that a `SharedLaneListener` exempts: those that have sent a frame last."""
SILENT_S = 2.0
"""The time without an answer after which a link checks its route."""
_SOURCE = int(zmq.SRCFD)


class _Reader:
    """Owns a socket, and passes each of its messages to `on_message`."""

    def __init__(self, source: Socket, on_message: Callable[[list[zmq.Frame]], None]) -> None:
        self._socket = source
        self._on_message = on_message
        self._loop = asyncio.get_running_loop()
        self._descriptor = source.fileno()
        self._loop.add_reader(self._descriptor, self._drain)
        self._loop.call_soon(self._drain)

    def send(self, *parts: bytes | memoryview) -> None:
        with contextlib.suppress(zmq.Again):  # the queue is full; the lane's protocol repeats lost frames
            for part in parts[:-1]:
                self._socket.send(part, MORE)
            self._socket.send(parts[-1], NO_WAIT)
        # The descriptor is edge-triggered, and a send can consume the edge of an incoming frame.
        if is_readable(self._socket):
            self._loop.call_soon(self._drain)

    def _drain(self) -> None:
        for _ in range(FRAMES_A_TURN):
            if self._socket.closed or not is_readable(self._socket):
                return
            parts = [self._socket.recv(NO_WAIT, copy=False)]
            while parts[-1].more:
                parts.append(self._socket.recv(NO_WAIT, copy=False))
            self._on_message(parts)
        self._loop.call_soon(self._drain)

    def close(self) -> None:
        self._loop.remove_reader(self._descriptor)
        self._socket.close(linger=0)


def _split(frame: bytes) -> Sequence[bytes | memoryview]:
    if len(frame) <= PART_BYTES:
        return (frame,)
    whole = memoryview(frame)
    return [whole[start : start + PART_BYTES] for start in range(0, len(frame), PART_BYTES)]


def _join(parts: list[zmq.Frame], max_frame_bytes: int, on_frame: Callable[[bytes], None]) -> None:
    """Pass the frame that consists of `parts` to `on_frame`, unless it is too long."""
    if len(frame := b"".join([part.buffer for part in parts])) <= max_frame_bytes:
        on_frame(frame)


def _link_socket(context: Context, kind: int, max_queued_frames: int) -> Socket:
    made = context.socket(kind)
    made.linger = 0
    made.maxmsgsize = PART_BYTES + FRAMING_BYTES
    made.sndhwm = made.rcvhwm = max_queued_frames
    made.handshake_ivl = HANDSHAKE_LIMIT_MS
    return made


class _ConnectionLimit:
    """Keeps the connections of `router` within `MAX_CONNECTIONS`. ZeroMQ itself accepts all, with or without a key."""

    def __init__(self, context: Context, router: Socket, max_spared: int) -> None:
        self._loop = asyncio.get_running_loop()
        #: Descriptor -> a token that identifies its connection, oldest first.
        self._open: dict[int, object] = {}
        self._in_use: dict[int, None] = {}
        self._max_spared = max_spared
        events = zmq.EVENT_ACCEPTED | zmq.EVENT_DISCONNECTED
        self._monitor = Monitor(context, self._loop, router, "lane", self._on_event, events)

    def spare(self, descriptor: int) -> None:
        """Exempt the client's connection, if necessary instead of the one that was used longest ago."""
        self._in_use.pop(descriptor, None)
        self._in_use[descriptor] = None
        if len(self._in_use) > self._max_spared:
            del self._in_use[next(iter(self._in_use))]

    def close(self) -> None:
        self._open.clear()
        self._monitor.close()

    def _on_event(self, event: int, descriptor: int) -> None:
        self._open.pop(descriptor, None)
        if event == zmq.EVENT_DISCONNECTED:
            self._in_use.pop(descriptor, None)
        elif event == zmq.EVENT_ACCEPTED:
            self._open[descriptor] = object()
            self._loop.call_soon(self._close_oldest)

    def _close_oldest(self) -> None:
        if len(self._open) - len(self._in_use.keys() & self._open.keys()) <= MAX_CONNECTIONS:
            return
        descriptor, token = next(item for item in self._open.items() if item[0] not in self._in_use)
        # OSError: the connection has ended, or no descriptor is free and `HANDSHAKE_LIMIT_MS` ends it.
        with contextlib.suppress(OSError), contextlib.ExitStack() as opened:
            copy = reserved(lambda: os.dup(descriptor))
            opened.callback(os.close, copy)
            self._monitor.drain()  # ZeroMQ reports a disconnect before the descriptor can be reused
            if self._open.get(descriptor) is token:
                del self._open[descriptor]
                connection = socket.socket(fileno=copy)
                opened.callback(connection.detach)
                connection.shutdown(socket.SHUT_RDWR)


class LaneListener:
    """A worker's listening socket, on `host` and the first free one of `ports` (0: any). Admits only `client_key`
    (Z85).

    If `host` is not an address of its own, it listens on every interface; on a team's network, on the port that the
    agent forwards to it.
    Raises OSError if it cannot listen.
    """

    _max_spared = 1
    _max_queued_frames = MAX_QUEUED_FRAMES

    def __init__(
        self, host: str, ports: Sequence[int], client_key: str, max_frame_bytes: int, on_frame: Callable[[bytes], None]
    ) -> None:
        self._users = {z85.decode(client_key): b"client"} if client_key else {}
        self._max_frame_bytes = max_frame_bytes
        self._on_frame = on_frame
        self._peer = b""
        self._context: Context = new_context()
        # ZeroMQ admits every key while no ZAP handler is bound, so the handler comes first.
        handler = self._context.socket(zmq.REP)
        handler.bind(ZAP_ADDRESS)
        self._socket = router = _link_socket(self._context, zmq.ROUTER, self._max_queued_frames)
        public, router.curve_secretkey = zmq.curve_keypair()
        router.curve_server = True
        self.key = public.decode()
        self._connections = _ConnectionLimit(self._context, router, self._max_spared)
        try:
            self.endpoint = f"tcp://{bracketed(host)}:{_bind(router, host, ports)}"
        except OSError:
            self._connections.close()
            close_context(self._context)
            raise
        self._handler = _Reader(handler, self._authenticate)
        self._router = _Reader(router, self._receive)

    def endpoint_at(self, host: str) -> str:
        """Follow the agent to `host`, which may be a new address, and return the endpoint there."""
        before, port = split(self.endpoint)
        if bracketed(host) != before:
            self.endpoint = f"tcp://{bracketed(host)}:{port}"
            with contextlib.suppress(OSError):  # it listens there already
                _bind(self._socket, host, (port,))
        return self.endpoint

    def send(self, frame: bytes) -> None:
        """Send a frame over the connection that the client used last, if there is one."""
        if self._peer:
            self._router.send(self._peer, *_split(frame))

    def close(self) -> None:
        self._connections.close()
        self._router.close()
        self._handler.close()
        close_context(self._context)

    def _receive(self, parts: list[zmq.Frame]) -> None:
        if parts[0].bytes != self._peer:
            self._peer = parts[0].bytes
            self._connections.spare(int(parts[-1].get(_SOURCE)))
        _join(parts[1:], self._max_frame_bytes, self._on_frame)

    def _authenticate(self, parts: list[zmq.Frame]) -> None:
        version, request_id, _domain, _address, _identity, *credentials = (part.bytes for part in parts)
        user = self._users.get(credentials[-1]) if credentials[:-1] == [b"CURVE"] else None
        self._handler.send(version, request_id, b"400" if user is None else b"200", b"", user or b"", b"")


class ReadableLaneListener(LaneListener):
    """A listener that also admits readers, who have `reader_secret` (Z85). Their frames go to `on_read`, which returns
    the answer or None. A reader never takes the client's place."""

    _max_queued_frames = MAX_READER_FRAMES

    def __init__(
        self,
        host: str,
        ports: Sequence[int],
        client_key: str,
        max_frame_bytes: int,
        on_frame: Callable[[bytes], None],
        on_read: Callable[[bytes], bytes | None],
    ) -> None:
        super().__init__(host, ports, client_key, max_frame_bytes, on_frame)
        public, secret = zmq.curve_keypair()
        self.reader_secret = secret.decode()
        self._users[z85.decode(public)] = b"reader"
        self._on_read = on_read

    def _receive(self, parts: list[zmq.Frame]) -> None:
        if parts[-1].get("User-Id") == "client":
            super()._receive(parts)
        elif answer := self._on_read(parts[-1].bytes):
            self._router.send(parts[0].bytes, *_split(answer))


class SharedLaneListener(LaneListener):
    """A listener for many clients that share `client_key`. `on_request` gets a frame's connection and the frame."""

    _max_spared = MAX_CLIENT_CONNECTIONS
    _max_queued_frames = MAX_SHARED_FRAMES

    def __init__(
        self,
        host: str,
        ports: Sequence[int],
        client_key: str,
        max_frame_bytes: int,
        on_request: Callable[[bytes, bytes], None],
    ) -> None:
        super().__init__(host, ports, client_key, max_frame_bytes, lambda frame: on_request(self._peer, frame))

    def reply(self, peer: bytes, frame: bytes) -> None:
        """Send a frame over the connection `peer`, if it is still open."""
        self._router.send(peer, *_split(frame))


def _bind(router: Socket, host: str, ports: Sequence[int]) -> int:
    if published := int(os.environ.get(environment.EXECUTOR_PORT, 0)):
        if 0 not in ports and published not in ports:
            raise OSError(errno.EADDRNOTAVAIL, f"its team's network gives it only port {published}, so name no ports")
        ports = (published,)
    address = "0.0.0.0" if published else listening_at(host) or every_interface()
    router.ipv6 = address.startswith("[")
    for port in ports:
        try:
            router.bind(f"tcp://{address}:{port}")
        except zmq.ZMQError as error:
            if error.errno != errno.EADDRINUSE:
                raise OSError(error.errno, str(error)) from error
        else:
            return int(router.getsockopt_string(zmq.LAST_ENDPOINT).rpartition(":")[2])
    raise OSError(errno.EADDRINUSE, f"all ports from {ports[0]} to {ports[-1]} are in use")


class _Lane:
    """A client's link to one worker. ZeroMQ connects again by itself, but only by the same route; so a link that gets
    no answers looks for another. `make_socket` and this constructor raise zmq.ZMQError."""

    def __init__(
        self,
        make_socket: Callable[[], Socket],
        endpoint: str,
        routes: Routes,
        on_message: Callable[[list[zmq.Frame]], None],
    ) -> None:
        self._make_socket = make_socket
        self._endpoint = endpoint
        self._routes = routes
        self._deliver = on_message
        self._loop = asyncio.get_running_loop()
        self._via: Route | None = None
        self._reader: _Reader | None = None
        self._bridge: Bridge | None = None
        #: The frames that wait for the first route.
        self._early: list[bytes] = []
        self._search: asyncio.Task[None] | None = None
        #: When the oldest frame without a later answer was sent; 0 if there is none.
        self._asked_s = 0.0
        via = routes.usual(endpoint)
        if via is not None and (not routes.masters or is_loopback(split(endpoint)[0])):
            self._use(via)
        else:
            self._search = self._loop.create_task(self._find())

    def send(self, frame: bytes) -> None:
        if self._reader is not None:
            self._reader.send(*_split(frame))
        elif len(self._early) < MAX_QUEUED_FRAMES:
            self._early.append(frame)
        self._asked_s = self._asked_s or self._loop.time()
        if self._loop.time() - self._asked_s > SILENT_S and (self._search is None or self._search.done()):
            self._asked_s = 0.0
            self._search = self._loop.create_task(self._find())

    def _receive(self, parts: list[zmq.Frame]) -> None:
        self._asked_s = 0.0
        self._deliver(parts)

    async def _find(self) -> None:
        via = await self._routes.find(self._endpoint, self._via) or self._via or self._routes.usual(self._endpoint)
        if via is not None and via != self._via:
            with contextlib.suppress(zmq.ZMQError):  # no descriptor is left; the next silence tries again
                self._use(via)

    def _use(self, via: Route) -> None:
        with contextlib.ExitStack() as on_error:
            bridge = via.connect(dealer := on_error.enter_context(self._make_socket()))
            on_error.pop_all()
        self._hang_up()
        self._bridge = bridge
        self._via = via
        self._reader = _Reader(dealer, self._receive)
        early = self._early
        self._early = []
        for frame in early:
            self._reader.send(*_split(frame))

    def close(self) -> None:
        if self._search is not None:
            self._search.cancel()
        self._hang_up()

    def _hang_up(self) -> None:
        if self._reader is not None:
            self._reader.close()
        if self._bridge is not None:
            self._bridge.close()


class LaneDialer:
    """A client's sockets, one for each named worker. `key` is its public key (Z85)."""

    def __init__(
        self, max_frame_bytes: int, max_queued_frames: int = MAX_QUEUED_FRAMES, routes: Routes | None = None
    ) -> None:
        public, self._secret = zmq.curve_keypair()
        self.key = public.decode()
        self._max_frame_bytes = max_frame_bytes
        self._max_queued_frames = max_queued_frames
        self._routes = routes or Routes()
        self._context: Context | None = None
        self._links: dict[str, _Lane] = {}

    def dial(self, name: str, endpoint: str, key: str, on_frame: Callable[[bytes], None], secret: str = "") -> str:
        """Replace the link to a worker with a new one, which uses `secret` (Z85) if given, and else the dialer's own
        key. Returns the reason if no socket can be made, else ""."""
        self.hang_up(name)
        if not is_dialable(endpoint):
            return f"{endpoint!r:.100} is not of the form tcp://host:port"
        join = partial(_join, max_frame_bytes=self._max_frame_bytes, on_frame=on_frame)
        try:
            make_socket = partial(self._socket, key.encode(), secret.encode() or self._secret)
            self._links[name] = _Lane(make_socket, endpoint, self._routes, join)
        except zmq.ZMQError as error:
            return str(error)
        return ""

    def _socket(self, key: bytes, secret: bytes) -> Socket:
        self._context = self._context or new_context()
        with contextlib.ExitStack() as on_error:
            dealer = on_error.enter_context(_link_socket(self._context, zmq.DEALER, self._max_queued_frames))
            dealer.curve_serverkey = key
            dealer.curve_publickey = zmq.curve_public(secret)
            dealer.curve_secretkey = secret
            keep_alive(dealer, HEARTBEAT_MS, 2 * HEARTBEAT_MS)
            on_error.pop_all()
        return dealer

    def send(self, name: str, frame: bytes) -> None:
        """Send a frame to a worker, if it has a link."""
        if link := self._links.get(name):
            link.send(frame)

    def hang_up(self, name: str) -> None:
        """Close the link to a worker, if it has one."""
        if link := self._links.pop(name, None):
            link.close()

    def close(self) -> None:
        """Close all links. May be called after the loop has ended."""
        for name in list(self._links):
            self.hang_up(name)
        if self._context is not None:
            close_context(self._context)
