"""A UDP socket that replies from the address that was asked. Resolvers drop any other reply (RFC 2181, section 4.1).

On a socket that is bound to all addresses, the kernel would choose the source by the route. So each reply names its
source, which also serves an address that the host gets later. asyncio's datagram transport cannot do that.
"""

import asyncio
import contextlib
import socket
import struct
from collections.abc import Callable
from functools import partial
from typing import Any, NamedTuple

MAX_CONTROL_BYTES = 64
"""Enough space for the one control message that comes with a datagram."""
_IN_PKTINFO = struct.Struct("i4s4s")  # ip(7): the interface, the local address, and the header's destination

Control = tuple[int, int, bytes]


class Datagram(NamedTuple):
    """A datagram that has arrived, and the function that answers it."""

    data: bytes
    reply: Callable[[bytes], None]


class DatagramSocket:
    """A bound socket that passes each datagram of up to `max_bytes` to `take`, on the running loop. Raises OSError."""

    def __init__(self, family: int, address: Any, max_bytes: int, take: Callable[[Datagram], None]) -> None:
        self._max_bytes = max_bytes
        self._take = take
        self._socket = socket.socket(family, socket.SOCK_DGRAM)
        try:
            self._socket.settimeout(0)
            if family == socket.AF_INET6:
                self._socket.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_RECVPKTINFO, 1)
            else:
                self._socket.setsockopt(socket.IPPROTO_IP, socket.IP_PKTINFO, 1)
            self._socket.bind(address)
        except OSError:
            self._socket.close()
            raise
        asyncio.get_running_loop().add_reader(self._socket, self._receive)

    def close(self) -> None:
        asyncio.get_running_loop().remove_reader(self._socket)
        self._socket.close()

    def _receive(self) -> None:
        try:
            data, controls, flags, client = self._socket.recvmsg(self._max_bytes, MAX_CONTROL_BYTES)
        except BlockingIOError:  # its checksum was wrong
            return
        if not flags & socket.MSG_TRUNC:
            self._take(Datagram(data, partial(self._send, list(map(_as_source, controls)), client)))

    def _send(self, controls: list[Control], client: Any, data: bytes) -> None:
        # A full buffer or a lost route drops the reply, as the network might. The client asks again.
        with contextlib.suppress(OSError):
            self._socket.sendmsg([data], controls, 0, client)


def _as_source(control: Control) -> Control:
    """Turn a query's destination into its reply's source. The route chooses the interface."""
    level, kind, data = control
    if level == socket.IPPROTO_IPV6:
        return level, kind, data[:16].ljust(len(data), b"\0")  # ipv6(7): the address, and then the interface

    _, _, destination = _IN_PKTINFO.unpack(data)
    return level, kind, _IN_PKTINFO.pack(0, destination, bytes(4))
