"""The libprocess port: sends messages to native drivers as HTTP requests, on one outgoing connection for each.

Requests are pipelined and responses are discarded. As in libprocess, a closed connection means that the peer is dead;
the actor then receives PeerGone. A peer with more than MAX_WAITING_BYTES unsent is disconnected.
"""

import asyncio
import socket
import struct
from collections.abc import Callable, Mapping

from mesos_actor.features.gateway.shell.driver_marks import UNKNOWN
from mesos_actor.protocol.ids import Address, Principal, local
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.http import ClosePeer, PeerGone, PeerMessage
from mesos_actor.protocol.ports import BasePort
from mesos_actor.protocol.senders import Sender, may_send

GATEWAY = local("gateway")
"""The address of the gateway's actor, which by default receives each PeerGone."""
CONNECT_TIMEOUT_S = 10.0
"""The timeout for connecting to a native driver."""
MAX_WAITING_BYTES = 16 << 20
"""Limit on the unsent bytes of one peer. Above it, the peer is disconnected."""
MAX_TOTAL_BYTES = 80 << 20
"""Limit on the unsent bytes of all peers. Above it, those that have been behind longest are disconnected."""
MAX_RESPONSE_BYTES = 4 << 10
"""Limit on what a peer may send for each request. Above it the peer is disconnected: nothing else limits the time for
reading it.
"""
MAX_CLOSING = 256
"""Limit on connections that are sending their final messages; the oldest is aborted."""
_NO_LINGER = struct.pack("ii", 1, 0)
ACCEPTS: Mapping[type[Message], Sender] = {PeerMessage: Sender.PORT, ClosePeer: Sender.PORT}
"""The messages that the libprocess port takes, and who may send them."""


class Peer(asyncio.Protocol):
    """The outgoing connection to one native Mesos driver. Buffers messages until it is established."""

    def __init__(self, port: LibprocessPort, name: str) -> None:
        self._port = port
        self._name = name
        self._waiting = bytearray()
        self._expected_bytes = 0
        self._transport: asyncio.Transport | None = None
        self._finished = self._reset = False
        self._dialling = asyncio.get_running_loop().create_task(self._dial())

    async def _dial(self) -> None:
        host, _, port = self._name.rpartition("@")[2].rpartition(":")
        try:
            async with asyncio.timeout(CONNECT_TIMEOUT_S):
                connected = await _connect(host.strip("[]"), int(port), self._port.mark_of(self._name))
                await asyncio.get_running_loop().create_connection(lambda: self, sock=connected)
        except OSError:
            self._port.lost(self._name, self)

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        assert isinstance(transport, asyncio.Transport)
        self._transport = transport
        transport.write(bytes(self._waiting))
        self._waiting.clear()
        transport.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        if self._finished:
            self.finish(self._reset)

    def data_received(self, data: bytes) -> None:
        """Discard the responses, which are always 202."""
        self._expected_bytes -= len(data)
        if self._expected_bytes < 0:
            self.close()

    def connection_lost(self, exc: Exception | None) -> None:
        self._port.lost(self._name, self)

    @property
    def unsent_bytes(self) -> int:
        return len(self._waiting) if self._transport is None else self._transport.get_write_buffer_size()

    def write(self, data: bytes) -> None:
        self._expected_bytes += MAX_RESPONSE_BYTES
        if self._transport is None:
            self._waiting += data
        else:
            self._transport.write(data)
        if self.unsent_bytes > MAX_WAITING_BYTES:
            self.close()

    def finish(self, reset: bool) -> None:
        """Close the connection once everything is sent; see `ClosePeer`."""
        self._finished = True
        self._reset = reset
        if self._transport is not None:
            if reset:
                self._transport.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _NO_LINGER)
            self._transport.close()

    def close(self) -> None:
        """Abort the connection, or the attempt to connect."""
        self._dialling.cancel()
        self._port.lost(self._name, self)
        if self._transport is not None:
            self._transport.abort()


async def _connect(address: str, port: int, mark: int) -> socket.socket:
    """Connect to an IP address. Only the first packet has the DSCP `mark`. Raises OSError."""
    connection = socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET, proto=socket.IPPROTO_TCP)
    try:
        connection.settimeout(0)
        connection.setsockopt(socket.IPPROTO_IP, socket.IP_TOS, mark << 2)
        await asyncio.get_running_loop().sock_connect(connection, (address, port))
        connection.setsockopt(socket.IPPROTO_IP, socket.IP_TOS, 0)
    except BaseException:
        connection.close()
        raise
    return connection


class LibprocessPort(BasePort):
    """The port that delivers each PeerMessage to a native Mesos driver, connecting to it first if necessary. `actor`
    receives each PeerGone. `mark_of` is `DriverMarks.of`; an agent needs none, because it reaches its executors without
    a published port.
    """

    def __init__(self, actor: Address = GATEWAY, mark_of: Callable[[str], int] = lambda _: UNKNOWN) -> None:
        self.mark_of = mark_of
        self._actor = actor
        self._peers: dict[str, Peer] = {}
        self._closing: dict[Peer, None] = {}
        #: At least each peer's unsent bytes, in the order in which they fell behind; and their sum.
        self._behind: dict[Peer, int] = {}
        self._behind_bytes = 0

    def on_message(self, sender: Address, cause: str, principal: Principal, message: Message) -> None:
        if not may_send(ACCEPTS, principal, message):
            self._outlet.log("unexpected_message", "warning", kind=type(message).__name__, sender=sender)
        elif isinstance(message, PeerMessage):
            peer = self._peers.get(message.to)
            if peer is None:
                peer = self._peers[message.to] = Peer(self, message.to)
            self._write(peer, request_of(message))
        elif isinstance(message, ClosePeer) and message.peer in self._peers:
            peer = self._peers.pop(message.peer)
            self._closing[peer] = None
            peer.finish(message.reset)
            if len(self._closing) > MAX_CLOSING:
                next(iter(self._closing)).close()

    def _write(self, peer: Peer, data: bytes) -> None:
        if not peer.unsent_bytes:
            self._behind_bytes -= self._behind.pop(peer, 0)
        self._behind[peer] = self._behind.get(peer, 0) + len(data)
        self._behind_bytes += len(data)
        peer.write(data)
        if self._behind_bytes > MAX_TOTAL_BYTES:  # buffers drain without notice
            self._behind = {peer: peer.unsent_bytes for peer in self._behind if peer.unsent_bytes}
            self._behind_bytes = sum(self._behind.values())
        while self._behind_bytes > MAX_TOTAL_BYTES:
            next(iter(self._behind)).close()

    def lost(self, name: str, peer: Peer) -> None:
        """Report a lost peer. A later message opens a new connection."""
        self._closing.pop(peer, None)
        self._behind_bytes -= self._behind.pop(peer, 0)
        if self._peers.get(name) is peer:
            del self._peers[name]
            self._outlet.send(self._actor, PeerGone(name))

    def close(self) -> None:
        peers, self._peers = self._peers, {}
        for peer in (*peers.values(), *self._closing):
            peer.close()


def request_of(message: PeerMessage) -> bytes:
    """Encode `message` as libprocess does: with an empty Host header and the body in one chunk."""
    mailbox = message.to.partition("@")[0]
    lines = (
        f"POST /{mailbox}/{message.name} HTTP/1.1",
        f"User-Agent: libprocess/{message.sender}",
        f"Libprocess-From: {message.sender}",
        "Connection: Keep-Alive",
        "Host: ",
        "Transfer-Encoding: chunked",
    )
    head = ("\r\n".join(lines) + "\r\n\r\n").encode()
    chunk = b"%x\r\n%b\r\n" % (len(message.body), message.body) if message.body else b""
    return head + chunk + b"0\r\n\r\n"
