"""The choice of a route to a node: one of its name's addresses, directly or through a master's relay.

ZeroMQ would resolve names on its one network thread, where a slow name server holds up all traffic (libzmq's issues
2961 and 3243). So it only gets numeric addresses, and a name's last answer serves while there is no better one.
"""

import asyncio
import contextlib
import functools
import hashlib
import ipaddress
import os
import socket
import tempfile
import threading
import time
from collections.abc import Awaitable, Callable, Sequence
from concurrent.futures import Future
from typing import NamedTuple

import zmq

from mesos_actor.protocol.ids import Address, Node, node_of
from mesos_actor.transport.routing import socks
from mesos_actor.transport.security import Keys

HEAD_START_S = 0.25
"""How long the usual route is tried alone (RFC 8305, "Connection Attempt Delay")."""
PROBE_S = 3.0
"""The timeout for probing a route, and the default one for looking up a name."""
NAME_AGE_S = 30.0
"""The age at which a name is looked up again. The older answer is used meanwhile."""
DETOUR_AGE_S = 60.0
"""The time after finding another route at which a new link tries the direct route first again."""
MAX_REMEMBERED = 10_000
"""The most entries in each cache of names or routes."""
CHUNK_BYTES = 128 << 10
"""The most that waits in a process for each direction of a relayed connection."""
RETRY_S = 0.5
"""The pause before a failed connection step is tried again."""
MAX_TEMP_BYTES = 80
"""The longest usable path of the temporary directory. A longer temporary directory leaves no space in the 104 bytes of
a Unix socket's path.
"""
_TCP_OPTIONS = {"TCP_KEEPIDLE": 10, "TCP_KEEPINTVL": 10, "TCP_USER_TIMEOUT": 60_000}
"""End a relayed connection whose other end has been dead for a minute. Not every system has them."""


def split(node: str) -> tuple[str, int]:
    """Return the host, with an IPv6 address's brackets, and the port of `tcp://host:port` or `host:port`."""
    host, _, port = node.removeprefix("tcp://").rpartition(":")
    return host, int(port)


def relay_pass(keys: Keys | None) -> str:
    """Return the cluster's pass for relays. It derives from the cluster's public key, which every member and user has,
    and which CURVE never sends."""
    key = b"" if keys is None else keys.first_public or keys.server_public
    return hashlib.blake2b(key, digest_size=socks.PASS_CHARS // 2, person=b"relay").hexdigest()


def _remember[T](table: dict[str, T], key: str, value: T) -> None:
    if key not in table and len(table) >= MAX_REMEMBERED:
        table.clear()
    table[key] = value


# -- names ----------------------------------------------------------------------------------------------------------

#: name -> (when it was last looked up, its addresses). Shared by all threads of the process, as is the next.
_answers: dict[str, tuple[float, list[str]]] = {}
_look_ups: dict[str, Future[None]] = {}


def known_addresses(host: str) -> list[str]:
    """Return a host's last known addresses, written as before a port; none before the first answer. Never blocks."""
    with contextlib.suppress(ValueError):
        ipaddress.ip_address(host.strip("[]"))
        return [host]
    asked_s, found = _answers.get(host, (-NAME_AGE_S, []))
    if time.monotonic() - asked_s >= NAME_AGE_S:
        _look_up(host)
    return found


def is_unknown(host: str) -> bool:
    """Whether a name was looked up, and has never had an address."""
    return host in _answers and not _answers[host][1]


async def addresses_of(host: str, limit_s: float = PROBE_S) -> list[str]:
    """Look a host up again, and return its addresses; the last known ones if there is no answer within `limit_s`."""
    if known_addresses(host) != [host]:
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(limit_s):
                await asyncio.shield(asyncio.wrap_future(_look_up(host)))
    return known_addresses(host)


def begin_connect(master: str) -> Callable[[], bool]:
    """Begin a TCP connection to `host:port`, at the address that is known already, without blocking. Returns a function
    that closes the connection, and says whether the other kernel has accepted it."""
    host, port = split(master)
    addresses = known_addresses(host)
    if not addresses:
        return lambda: False

    ip = addresses[0].strip("[]")
    try:
        connection = socket.socket(socket.AF_INET6 if ":" in ip else socket.AF_INET)
    except OSError:
        return lambda: False  # no descriptor is left
    connection.settimeout(0)
    connection.connect_ex((ip, port))

    def was_accepted() -> bool:
        with connection, contextlib.suppress(OSError):
            return bool(connection.getpeername())
        return False

    return was_accepted


def _look_up(host: str) -> Future[None]:
    """Start a look-up, unless one runs. On a daemon thread: a pool's would keep the process from exiting."""
    if (running := _look_ups.get(host)) is not None:
        return running
    done = _look_ups[host] = Future()
    done.set_running_or_notify_cancel()

    def run() -> None:
        found = _answers.get(host, (0.0, []))[1]
        with contextlib.suppress(OSError, UnicodeError):
            places = sorted(
                socket.getaddrinfo(host, 1, type=socket.SOCK_STREAM), key=lambda address_info: address_info[0]
            )  # IPv4 first
            ips = dict.fromkeys(str(place[4][0]) for place in places)
            found = [f"[{ip}]" if ":" in ip else ip for ip in ips]
        _remember(_answers, host, (time.monotonic(), found))
        _look_ups.pop(host, None)
        done.set_result(None)

    threading.Thread(target=run, name="look-up", daemon=True).start()
    return done


# -- routes ---------------------------------------------------------------------------------------------------------


class Route(NamedTuple):
    """A route to a peer: the numeric `host:port` of the TCP connection, and what to ask for there if that is
    a relay.
    """

    address: str
    request: socks.SocksRequest | None = None

    def connect(self, dealer: zmq.Socket[bytes]) -> Bridge | None:
        """Connect a ZeroMQ socket this way. If that takes a bridge, close it after the socket. Raises zmq.ZMQError."""
        if self.request is None:
            dealer.ipv6 = self.address.startswith("[")
            dealer.connect(f"tcp://{self.address}")
            return None
        with contextlib.ExitStack() as held:
            try:
                # Not TCP: a firewall may cover loopback, and other users of this host could connect.
                is_short = len(os.fsencode(tempfile.gettempdir())) <= MAX_TEMP_BYTES
                folder = held.enter_context(
                    tempfile.TemporaryDirectory(prefix="relay-", dir=None if is_short else "/tmp")
                )
                listening = held.enter_context(socket.socket(socket.AF_UNIX))
                listening.bind(f"{folder}/socket")
                listening.listen(1)
            except OSError as error:
                raise zmq.ZMQError(error.errno) from error
            dealer.connect(f"ipc://{folder}/socket")
            return Bridge(listening, self, held.pop_all())


class Bridge:
    """A local proxy that joins each connection of one ZeroMQ socket to a master's relay. It takes over `listening`,
    where that socket connects, and closes `held` at its end.

    ZeroMQ's own SOCKS client must stay unused: libzmq 4.3.5 can abort the process when such a socket is closed. Like
    ZeroMQ, bridges work on a thread of their own, because a user's code may hold up the owner's loop.
    """

    def __init__(self, listening: socket.socket, route: Route, held: contextlib.ExitStack) -> None:
        self.is_open = False
        """Whether the relay has granted the present connection."""
        self.outer_descriptor = -1
        self._listening = listening
        self._route = route
        self._held = held
        self._is_closing = False
        self._ended = threading.Event()
        self._loop = _bridges_loop(os.getpid())
        listening.settimeout(0)
        self._loop.call_soon_threadsafe(self._start)

    def _start(self) -> None:
        self._task = self._loop.create_task(self._serve())
        self._task.add_done_callback(self._on_done)

    def _on_done(self, _task: object) -> None:
        self._held.close()
        self._ended.set()

    async def _serve(self) -> None:
        while not self._is_closing:
            try:
                with (await self._loop.sock_accept(self._listening))[0] as inner, await self._open_outer() as outer:
                    self.is_open = True
                    self.outer_descriptor = outer.fileno()
                    await join(inner, outer)
            except OSError:  # no descriptor is left; ZeroMQ connects again
                await asyncio.sleep(RETRY_S)
            self.is_open = False

    async def _open_outer(self) -> socket.socket:
        """Try until the owner gives up. Closing ZeroMQ's connection instead would look like a failed handshake."""
        while True:
            with contextlib.suppress(OSError):
                return await open_connection(*self._route)
            await asyncio.sleep(RETRY_S)

    def close(self, linger_ms: int = 0) -> None:
        """End, after waiting up to `linger_ms` for the last bytes of the closed ZeroMQ socket to pass."""
        self._is_closing = True
        if self.is_open:
            self._ended.wait(linger_ms / 1_000)
        self._loop.call_soon_threadsafe(lambda: self._task.cancel())


@functools.cache
def _bridges_loop(_pid: int) -> asyncio.AbstractEventLoop:
    """Return the loop of this process's bridges. A forked child has none of its parent's threads."""
    loop = asyncio.new_event_loop()
    threading.Thread(target=loop.run_forever, name="bridges", daemon=True).start()
    return loop


async def join(inner: socket.socket, outer: socket.socket) -> None:
    """Copy both ways between a connection on this host and one to a relay, until either ends."""
    outer.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    for name in filter(vars(socket).__contains__, _TCP_OPTIONS):
        outer.setsockopt(socket.IPPROTO_TCP, getattr(socket, name), _TCP_OPTIONS[name])
    copies = [asyncio.create_task(_copy(*ends)) for ends in ((inner, outer), (outer, inner))]
    try:
        await asyncio.wait(copies, return_when=asyncio.FIRST_COMPLETED)  # ZeroMQ never closes one direction
    finally:
        for copy in copies:
            copy.cancel()
        await asyncio.wait(copies)


async def _copy(source: socket.socket, target: socket.socket) -> None:
    loop = asyncio.get_running_loop()
    with contextlib.suppress(OSError):  # the source has gone, and the target learns it by the close
        while data := await loop.sock_recv(source, CHUNK_BYTES):
            try:
                await loop.sock_sendall(target, data)
            except OSError:
                await asyncio.sleep(RETRY_S)  # the other direction may still hold the target's last words
                return
            if len(data) == CHUNK_BYTES:
                await asyncio.sleep(0)  # neither call yields while the sockets are ready


async def open_connection(address: str, request: socks.SocksRequest | None = None) -> socket.socket:
    """Return a non-blocking connection to a numeric `host:port`, once `request` is granted. Raises OSError."""
    loop = asyncio.get_running_loop()
    (host, port) = split(address)
    with contextlib.ExitStack() as on_error:
        connection = on_error.enter_context(socket.socket(socket.AF_INET6 if ":" in host else socket.AF_INET))
        connection.settimeout(0)
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        async with asyncio.timeout(PROBE_S):
            await loop.sock_connect(connection, (host.strip("[]"), port))
            if request is not None:  # sent with the greeting, which saves a round trip
                await loop.sock_sendall(connection, socks.GREETING + request.encode())
                wanted = socks.GREETED + socks.GRANTED
                if await receive(connection, len(wanted)) != wanted:
                    raise ConnectionRefusedError(f"{address} does not relay this")
        on_error.pop_all()
    return connection


async def receive(connection: socket.socket, size_bytes: int) -> bytes:
    """Read so many bytes; fewer if the connection ends. Raises OSError."""
    data = b""
    loop = asyncio.get_running_loop()
    while len(data) < size_bytes and (more := await loop.sock_recv(connection, size_bytes - len(data))):
        data += more
    return data


#: "PASS NODE" -> (when it was found, a route other than the one that was tried first)
_detours: dict[str, tuple[float, Route]] = {}


class Routes:
    """The routes from one process to its peers. `masters` are the masters that may relay; assign it when they
    change.
    """

    def __init__(self, masters: Sequence[Address] = (), word: str = "") -> None:
        """`word` is the cluster's `relay_pass`."""
        self.masters = masters
        self.word = word

    def usual(self, node: str) -> Route | None:
        """Return the route that was last found, or else the direct one; None while a name has no address."""
        found_s, route = _detours.get(key := f"{self.word} {node}", (-DETOUR_AGE_S, None))
        if route is not None and time.monotonic() - found_s < DETOUR_AGE_S:
            return route
        _detours.pop(key, None)
        host, port = split(node)
        return next((Route(f"{ip}:{port}") for ip in known_addresses(host)), None)

    async def find_other(self, node: str, tried: Route | None) -> Route | None:
        """Probe the routes other than `tried`, and return the first that works; None if none does."""
        host, port = split(node)
        relays = [
            master for master in map(node_of, self.masters) if master != node and len(host) <= socks.MAX_HOST_CHARS
        ]
        request = socks.SocksRequest(socks.CONNECT, self.word, host, port)
        # If a relay was tried, or nothing yet, the direct route has its head start now.
        wait_s = 0.0 if tried is not None and tried.request is None else HEAD_START_S
        probes = [
            _probe_at(Node(node), None, tried, 0),
            *(_probe_at(relay, request, tried, wait_s) for relay in relays),
        ]
        if (route := await _first(probes)) is not None:
            _remember(_detours, f"{self.word} {node}", (time.monotonic(), route))
        return route

    async def find(self, node: str, usual: Route | None = None) -> Route | None:
        """Return a route that works now, if possible the usual one."""
        usual = usual or self.usual(node)

        async def other() -> Route | None:
            await asyncio.sleep(HEAD_START_S * (usual is not None))
            return await self.find_other(node, usual)

        return await _first([other(), *([probe(usual)] if usual else [])])


async def _probe_at(node: Node, request: socks.SocksRequest | None, tried: Route | None, wait_s: float) -> Route | None:
    await asyncio.sleep(wait_s)
    host, port = split(node)
    ips = await addresses_of(host, HEAD_START_S if known_addresses(host) else PROBE_S)
    return await _first([probe(route) for ip in ips if (route := Route(f"{ip}:{port}", request)) != tried])


async def probe(route: Route) -> Route | None:
    """Return the route if it takes a connection now."""
    try:
        (await open_connection(route.address, route.request and route.request._replace(command=socks.PROBE))).close()
    except OSError:
        return None
    return route


async def _first(attempts: Sequence[Awaitable[Route | None]]) -> Route | None:
    running = [asyncio.ensure_future(attempt) for attempt in attempts]
    try:
        for ended in asyncio.as_completed(running):
            if (route := await ended) is not None:
                return route
        return None
    finally:
        for attempt in running:
            attempt.cancel()
