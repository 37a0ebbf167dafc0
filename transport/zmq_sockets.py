"""Wraps ZeroMQ sockets with their options, monitors and descriptor watching.

Measured with libzmq 4.3.5:

- A message carries its connection's descriptor (ZMQ_SRCFD), which is also the value of the DISCONNECTED event.
- That event arrives within a millisecond of a peer's kill -9. Earlier frames can still be read after it.
- A generated routing id is a zero byte and an increasing counter; it is never reused.
- A DEALER reconnects by itself on the same socket. ZMQ_RECONNECT_STOP does not prevent that in this version.
- A descriptor signals nothing until its socket was found empty once, so each new socket is drained once.
"""

import asyncio
import contextlib
import errno
import os
import socket as standard_socket
import struct
from collections.abc import Callable, Sequence

import zmq

from mesos_actor.protocol.errors import ConfigError
from mesos_actor.protocol.ids import Node, Principal
from mesos_actor.protocol.validation.network import unmapped
from mesos_actor.transport.codec import MAX_FRAME_BYTES
from mesos_actor.transport.descriptors import reserved
from mesos_actor.transport.intake import max_waiting_for
from mesos_actor.transport.key_ring import Handshake
from mesos_actor.transport.link import Incoming, Outgoing
from mesos_actor.transport.routing.routes import Route
from mesos_actor.transport.security import ANONYMOUS, Keys
from mesos_actor.transport.settings import TransportSettings

Socket = zmq.Socket[bytes]
Context = zmq.Context[Socket]

_EVENTS = (
    zmq.EVENT_DISCONNECTED
    | zmq.EVENT_CONNECT_RETRIED
    | zmq.EVENT_HANDSHAKE_SUCCEEDED
    | zmq.EVENT_HANDSHAKE_FAILED_AUTH
    | zmq.EVENT_HANDSHAKE_FAILED_PROTOCOL
    | zmq.EVENT_HANDSHAKE_FAILED_NO_DETAIL
)
_EVENT = struct.Struct("=HI")
_BYTES_RECEIVED = struct.Struct("=128xQ")
"""struct tcp_info of linux/tcp.h, up to tcpi_bytes_received."""
_READINESS = int(zmq.EVENTS)
_READABLE = int(zmq.POLLIN)  # plain integers, because every send uses them
FRAMING_BYTES = 42
"""The most that ZMTP and CURVE add to a frame (ZeroMQ's RFCs 23 and 26)."""
HANDSHAKE_TIMEOUT_MS = 10_000
"""The time within which a connection must show a valid key, or is closed."""
RECONNECT_MAX_MS = 1_000
"""The longest pause between ZeroMQ's attempts to connect."""
LISTENER_SEND_FRAMES = 64
"""The cap on `high_water_frames` for sending on an inbound connection, whose peer may not read."""
LISTENER_RECEIVE_FRAMES = 4
"""The cap on `high_water_frames` for receiving on an inbound connection, whose peer may send frames of 17 MiB."""
KERNEL_UNSENT_BYTES = 128 << 10
"""About how many unsent bytes the kernel keeps for an accepted connection."""
_TCP_NOTSENT_LOWAT = 25  # Linux's number; conda's Python lacks the name
NO_WAIT = int(zmq.NOBLOCK)
"""ZeroMQ's flag for a call that does not block."""
MORE = int(zmq.NOBLOCK | zmq.SNDMORE)
"""ZeroMQ's flags for sending, without blocking, a part that more parts follow."""

_LISTEN_FIXES = {
    errno.EADDRINUSE: "is taken: stop the process that listens there, or choose another port (0: any free one)",
    errno.EADDRNOTAVAIL: "is not an address of this host: name one that is",
    errno.EACCES: "is not open to this user: choose a port above 1023",
}


def cannot_listen(listen: str, error: OSError | zmq.ZMQError) -> ConfigError:
    """Build the error for a failure to listen on `listen` (`tcp://host:port`), with the cause and the fix."""
    fix = _LISTEN_FIXES.get(error.errno or 0, f"cannot be used ({error}): it must be tcp://host:port")
    return ConfigError(f"listen: {listen} {fix}")


class Monitor:
    """A monitor that reports a ZeroMQ socket's connection events as `on_event(event, descriptor)`."""

    def __init__(
        self,
        context: Context,
        loop: asyncio.AbstractEventLoop,
        watched: Socket,
        name: str,
        on_event: Callable[[int, int], None],
        events: int = _EVENTS,
    ) -> None:
        self._watched = watched
        self._on_event = on_event
        where = f"inproc://monitor-{name}"
        watched.monitor(where, events)
        self._socket = context.socket(zmq.PAIR)
        self._socket.linger = 0
        self._socket.rcvhwm = 0  # the writer is ZeroMQ's own thread, which must never wait for us
        self._socket.connect(where)
        self._descriptor = self._socket.fileno()
        self._loop = loop
        self._loop.add_reader(self._descriptor, self.drain)
        self._loop.call_soon(self.drain)

    def drain(self) -> None:
        """Report all pending events."""
        while not self._socket.closed:
            try:
                event, _endpoint = self._socket.recv_multipart(zmq.NOBLOCK)
            except zmq.Again:
                return
            self._on_event(*_EVENT.unpack(event))

    def close(self) -> None:
        if self._socket.closed:
            return
        self._loop.remove_reader(self._descriptor)
        self._watched.disable_monitor()
        self._socket.close()


class Dialled:
    """A ZeroMQ DEALER socket: the outbound connection to one peer. Used for one epoch, then closed."""

    def __init__(
        self,
        context: Context,
        loop: asyncio.AbstractEventLoop,
        node: Node,
        via: Route,
        handshake: Handshake | None,
        settings: TransportSettings,
        epoch: int,
        on_event: Callable[[Dialled, int], None],
        on_readable: Callable[[Dialled], None],
    ) -> None:
        """Open the socket and connect. Raises zmq.ZMQError if the address is invalid or a host limit is reached."""
        self.node = node
        self.via = via
        self.handshake = handshake
        self.failures = 0
        #: Who the peer is once it has proved the key of the handshake.
        self.principal: Principal = ANONYMOUS if handshake is None else handshake.principal
        self.max_waiting = max_waiting_for(self.principal)
        self.on_readable = on_readable
        self.incoming = Incoming()
        self.outgoing = Outgoing(epoch)
        #: Whether the peer has accepted us.
        self.up = False
        #: Whether connecting has failed before any handshake: nothing listens there.
        self.is_absent = False
        #: Whether a TCP connection stands, with or without a handshake.
        self.is_connected = False
        #: Whether the last read stopped before the socket was empty. If so, the next read is scheduled.
        self.unread = False
        self._on_event = on_event
        self._connection = -1
        self._loop = loop
        self.socket = context.socket(zmq.DEALER)
        with contextlib.ExitStack() as on_error:
            on_error.callback(self.socket.close)
            _set_common(self.socket, settings)
            self.socket.linger = 0
            self.socket.immediate = True  # queue nothing until the connection is established
            self.socket.reconnect_ivl = settings.reconnect_ms
            self.socket.reconnect_ivl_max = RECONNECT_MAX_MS
            self.socket.connect_timeout = settings.connect_timeout_ms
            if handshake is not None:
                self.socket.curve_serverkey = handshake.server_public
                self.socket.curve_publickey = handshake.public
                self.socket.curve_secretkey = handshake.secret
            events = _EVENTS | zmq.EVENT_CONNECTED
            self.monitor = Monitor(context, loop, self.socket, str(epoch), self._handle_event, events)
            on_error.callback(self.monitor.close)
            self.bridge = via.connect(self.socket)
            self._descriptor = self.socket.fileno()
            self._loop.add_reader(self._descriptor, on_readable, self)
            self._loop.call_soon(on_readable, self)
            on_error.pop_all()

    def _handle_event(self, event: int, descriptor: int) -> None:
        if event == zmq.EVENT_CONNECTED:
            self._connection = descriptor
        self._on_event(self, event)

    @property
    def tcp_descriptor(self) -> int:
        """The descriptor of the TCP connection that leaves this host; -1 before there is one."""
        return self._connection if self.bridge is None else self.bridge.outer_descriptor

    def close(self, linger_ms: int) -> None:
        """Close the socket. Frames that ZeroMQ has buffered may still be sent within `linger_ms`."""
        if self.socket.closed:
            return
        self._loop.remove_reader(self._descriptor)
        self.monitor.close()
        self.socket.close(linger_ms)
        if self.bridge is not None:
            self.bridge.close(linger_ms)


class Listener:
    """The ROUTER socket, which serves all inbound connections."""

    def __init__(
        self,
        context: Context,
        loop: asyncio.AbstractEventLoop,
        listen: str,
        keys: Keys | None,
        settings: TransportSettings,
        on_event: Callable[[int, int], None],
        on_readable: Callable[[], None],
        inherited: int = -1,
    ) -> None:
        """`inherited` is a descriptor from `release`, to listen on instead of a new one. Raises ConfigError, naming
        address and fix, when we cannot listen there."""
        self._loop = loop
        self._on_event = on_event
        self.on_readable = on_readable
        self._listening = -1
        #: The secret key with which it listens; None without security.
        self.secret = None if keys is None else keys.listener_secret
        #: Connections that are about to be shut down.
        self._hung_up: set[standard_socket.socket] = set()
        self.socket = context.socket(zmq.ROUTER)
        _set_common(self.socket, settings)
        self.socket.linger = settings.linger_ms
        self.socket.backlog = settings.backlog
        self.socket.sndhwm = min(settings.high_water_frames, LISTENER_SEND_FRAMES)
        self.socket.rcvhwm = min(settings.high_water_frames, LISTENER_RECEIVE_FRAMES)
        self.socket.router_mandatory = True  # distinguishes a full peer from a disconnected one
        self.socket.ipv6 = listen.startswith("tcp://[")
        if listen.startswith("ipc://"):  # every user can reach an abstract socket, and only the relay may
            self.socket.setsockopt(zmq.IPC_FILTER_UID, os.geteuid())
        if keys is not None:
            assert keys.listener_secret is not None
            self.socket.curve_server = True
            self.socket.curve_publickey = zmq.curve_public(keys.listener_secret)
            self.socket.curve_secretkey = keys.listener_secret
            self.socket.zap_domain = b"mesos-actor"  # makes ZeroMQ require a ZAP reply: default deny
        # Start the monitor before binding, so that it misses no connection.
        events = _EVENTS | zmq.EVENT_ACCEPTED | zmq.EVENT_LISTENING
        self.monitor = Monitor(
            context, loop, self.socket, f"listener-{os.urandom(8).hex()}", self._handle_event, events
        )
        self.socket.use_fd = inherited
        try:
            self.socket.bind(listen)
        except zmq.ZMQError as error:
            self.monitor.close()
            self.socket.close(0)
            raise cannot_listen(listen, error) from error
        bound = self.socket.getsockopt_string(zmq.LAST_ENDPOINT)
        #: 0: a unix socket.
        self.port = int(bound.rpartition(":")[2]) if listen.startswith("tcp://") else 0
        self._descriptor = self.socket.fileno()
        self._loop.add_reader(self._descriptor, on_readable)
        self._loop.call_soon(on_readable)

    def _handle_event(self, event: int, descriptor: int) -> None:
        if event == zmq.EVENT_LISTENING:
            self._listening = descriptor
            if self.port:
                listening = standard_socket.socket(fileno=descriptor)
                limit_unsent(listening)
                listening.detach()
        else:
            self._on_event(event, descriptor)

    def release(self) -> int:
        """Close all connections, and return a descriptor that still listens, so that no other process can take the
        port. Raises OSError, and then closes nothing."""
        self.monitor.drain()
        descriptor = reserved(lambda: os.dup(self._listening))
        os.set_blocking(descriptor, False)  # for a moment two ZeroMQ listeners accept from it
        self.close(0)
        return descriptor

    def hang_up(self, descriptor: int, is_still: Callable[[], bool], after_s: float) -> None:
        """Shut down a connection after `after_s`, leaving time to send a notice. ZeroMQ has no call for this.

        `is_still()` returns whether the connection still owns the descriptor, according to the events so far.
        """
        try:
            held = standard_socket.socket(fileno=os.dup(descriptor))
        except OSError:  # closed already, or no descriptor is left for the copy
            # Not from the reserve, which waiting connections would take while the limit is lifted. So no notice.
            self.monitor.drain()
            with contextlib.suppress(OSError), contextlib.ExitStack() as stack:
                if is_still():
                    borrowed = standard_socket.socket(fileno=descriptor)
                    stack.callback(borrowed.detach)
                    borrowed.shutdown(standard_socket.SHUT_RDWR)
            return
        # ZeroMQ reports a disconnect before closing the descriptor, so the events reveal a wrong duplicate.
        self.monitor.drain()
        if is_still():
            self._hung_up.add(held)
            self._loop.call_later(after_s, self._end, held)
        else:
            held.close()

    def _end(self, held: standard_socket.socket) -> None:
        self._hung_up.discard(held)
        with held, contextlib.suppress(OSError):
            held.shutdown(standard_socket.SHUT_RDWR)

    def close(self, linger_ms: int) -> None:
        self._loop.remove_reader(self._descriptor)
        self.monitor.close()
        for held in list(self._hung_up):
            self._end(held)
        self.socket.close(linger_ms)


def limit_unsent(listening: standard_socket.socket) -> None:
    """Let the kernel keep about `KERNEL_UNSENT_BYTES` for each accepted connection that does not read, and not its
    whole send buffer of 4 MiB, which none of our limits counts. Data in flight is not limited (ip-sysctl.rst)."""
    listening.setsockopt(standard_socket.IPPROTO_TCP, _TCP_NOTSENT_LOWAT, KERNEL_UNSENT_BYTES)


def peer_address(descriptor: int) -> str:
    """The IP address at the other end of a connection; empty if it has ended. A process that relays a connection puts
    the address in the name of its Unix socket, after a space."""
    try:
        with standard_socket.socket(fileno=os.dup(descriptor)) as connection:
            peer = connection.getpeername()
    except OSError:
        return ""
    return unmapped(str(peer[0]) if isinstance(peer, tuple) else os.fsdecode(peer).partition(" ")[2])


def received_bytes(descriptor: int, relayed_bytes: Sequence[int]) -> int:
    """The bytes that a connection has received so far; 0 if it has ended. The kernel counts none for a Unix socket. So
    a relay counts them in `relayed_bytes`, and begins its socket's name with the index and a colon."""
    try:
        with standard_socket.socket(fileno=reserved(lambda: os.dup(descriptor))) as connection:
            if connection.family == standard_socket.AF_UNIX:
                return relayed_bytes[int(os.fsdecode(connection.getpeername())[1:].partition(":")[0])]
            info = connection.getsockopt(standard_socket.IPPROTO_TCP, standard_socket.TCP_INFO, _BYTES_RECEIVED.size)
    except OSError, ValueError, IndexError:  # the last two: the descriptor has been reused
        return 0
    return int(_BYTES_RECEIVED.unpack(info)[0])


def is_readable(socket: Socket) -> bool:
    """Whether a frame can be received now. Unlike the edge-triggered descriptor, this is always accurate."""
    return bool(int(socket.getsockopt(_READINESS)) & _READABLE)


def _set_common(socket: Socket, settings: TransportSettings) -> None:
    socket.maxmsgsize = MAX_FRAME_BYTES
    socket.sndhwm = settings.high_water_frames
    socket.rcvhwm = settings.high_water_frames
    socket.handshake_ivl = HANDSHAKE_TIMEOUT_MS
    keep_alive(socket, settings.heartbeat_interval_ms, settings.heartbeat_timeout_ms)


def keep_alive(socket: Socket, interval_ms: int, timeout_ms: int) -> None:
    """Let TCP probe idle connections, and close those whose peer acknowledges nothing for `timeout_ms`.

    An `interval_ms` of 0 disables both. ZeroMQ's own heartbeats must stay off (libzmq's issue 4364).
    """
    if interval_ms:
        socket.tcp_keepalive = 1
        socket.tcp_maxrt = timeout_ms
        socket.tcp_keepalive_idle = socket.tcp_keepalive_intvl = max(1, interval_ms // 1_000)
