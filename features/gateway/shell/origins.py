"""Tells clients apart before they have authenticated, so that a flood displaces and delays only its own connections.

The **origin** of a connection is the Unix user of a client on this host, because tasks share the host's addresses.
Otherwise it is the client's address, or with IPv6 its /64 network.
"""

import contextlib
import ipaddress
import socket
import struct
from typing import Any

Origin = int | str
"""A user id or an address. Empty if the client has gone, or is not on TCP."""

# See sock_diag(7).
_NETLINK_SOCK_DIAG = 4
_SOCK_DIAG_BY_FAMILY = 20
_NLM_F_REQUEST = 1
_TCP_LISTEN = 10
_REQUEST = struct.Struct("=IHH8x BB2xI 4s16s16s4xq")
_ANSWER = struct.Struct("=4xH10x xB62xII")


def origin_of(accepted: Any) -> Origin:
    """Return the origin of an accepted socket, or of a transport's."""
    try:
        if accepted.family == socket.AF_UNIX:
            return ""
        (host, port) = accepted.getpeername()[:2]
        (own_host, own_port) = accepted.getsockname()[:2]
    except OSError:
        return ""
    client = _packed(host)
    own = _packed(own_host)
    with contextlib.suppress(OSError):  # without sock_diag in the kernel, only addresses are known
        if (user := _user_of(client, own, struct.pack("!HH", port, own_port))) is not None:
            return user
    return "" if ipaddress.ip_address(client).is_loopback else client[:8].hex()


def _packed(host: str) -> bytes:
    if "." in host:
        return socket.inet_aton(host.removeprefix("::ffff:"))
    return socket.inet_pton(socket.AF_INET6, host.partition("%")[0])


def _user_of(client: bytes, own: bytes, ports: bytes) -> int | None:
    """The owner of the client's socket; None unless that is open in this network namespace. Raises OSError."""
    family = socket.AF_INET if len(client) == 4 else socket.AF_INET6
    head = (_REQUEST.size, _SOCK_DIAG_BY_FAMILY, _NLM_F_REQUEST)
    with socket.socket(socket.AF_NETLINK, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK, _NETLINK_SOCK_DIAG) as kernel:
        kernel.send(_REQUEST.pack(*head, family, socket.IPPROTO_TCP, 0, ports, client, own, -1))
        kind, state, user, inode = _ANSWER.unpack_from(kernel.recv(1_024).ljust(_ANSWER.size, b"\0"))
    # Without such a connection, the kernel answers with a listener on the client's port, if there is one.
    return int(user) if kind == _SOCK_DIAG_BY_FAMILY and state != _TCP_LISTEN and inode else None


class ByOrigin[T]:
    """A set of at most `limit` connections, grouped by their clients' origins, so that a flood evicts only its own."""

    def __init__(self, limit: int) -> None:
        self._limit = limit
        self.origins: dict[T, Origin] = {}
        self._of: dict[Origin, dict[T, None]] = {}

    def add(self, connection: T, origin: Origin) -> T | None:
        """Add a connection. Above the limit, removes and returns the oldest of the origin that has most."""
        self.origins[connection] = origin
        self._of.setdefault(origin, {})[connection] = None
        if len(self.origins) <= self._limit:
            return None
        most = max(self._of.values(), key=len)
        self.discard(oldest := next(iter(most)))
        return oldest

    def discard(self, connection: T) -> None:
        """Remove the connection, if it is here."""
        if (origin := self.origins.pop(connection, None)) is not None:
            del self._of[origin][connection]
            if not self._of[origin]:
                del self._of[origin]

    def pop_next(self) -> tuple[T, Origin]:
        """Remove and return the oldest connection of the origin whose turn it is. There must be one."""
        origin = next(iter(self._of))
        self._of[origin] = self._of.pop(origin)
        self.discard(connection := next(iter(self._of[origin])))
        return connection, origin
