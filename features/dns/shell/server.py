"""Serves a DNS zone over UDP and TCP."""

from __future__ import annotations

import asyncio
import contextlib
import errno
from collections.abc import AsyncIterator
from typing import Any, cast

from ....protocol.errors import ConfigError
from .zone import Zone

MAX_PENDING = 1_000
"""Limit on unanswered UDP queries; further ones are dropped, and their clients retry."""
MAX_UNSENT_BYTES = 1 << 20
MAX_CONNECTIONS = 200
"""A further TCP connection closes the oldest, so idle clients keep nobody out."""
MAX_QUERY_BYTES = 1_024
IDLE_S = 10
"""A TCP client has this long to send a query and to read the response."""
BIND_ATTEMPTS = 10
"""For port 0: the free TCP port may be taken for UDP."""


class _Server(asyncio.DatagramProtocol):
    def __init__(self, zone: Zone) -> None:
        self._zone = zone
        self._pending: set[asyncio.Task[None]] = set()
        self._connections: dict[asyncio.StreamWriter, None] = {}

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._udp = cast(Any, transport)  # the selector's datagram transport also has flow control

    def datagram_received(self, data: bytes, addr: Any) -> None:
        has_room = len(self._pending) < MAX_PENDING and self._udp.get_write_buffer_size() < MAX_UNSENT_BYTES
        if has_room and len(data) <= MAX_QUERY_BYTES:
            task = asyncio.create_task(self._reply(data, addr))
            self._pending.add(task)
            task.add_done_callback(self._pending.discard)

    async def _reply(self, packet: bytes, client: Any) -> None:
        if response := await self._zone.answer(packet, over_tcp=False):
            self._udp.sendto(response, client)

    async def converse(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Answer one TCP client until the client leaves, idles or sends something other than a query."""
        self._connections[writer] = None
        if len(self._connections) > MAX_CONNECTIONS:
            del self._connections[oldest := next(iter(self._connections))]
            oldest.transport.abort()
        writer.transport.set_write_buffer_limits(0)  # so that nothing is buffered after `drain`
        try:
            while True:
                async with asyncio.timeout(IDLE_S):
                    size_bytes = int.from_bytes(await reader.readexactly(2))
                    packet = await reader.readexactly(size_bytes) if size_bytes <= MAX_QUERY_BYTES else b""
                    if not (response := await self._zone.answer(packet, over_tcp=True)):
                        return
                    writer.write(len(response).to_bytes(2) + response)
                    await writer.drain()
        except (OSError, asyncio.IncompleteReadError):
            return  # the client has left or timed out
        finally:
            self._connections.pop(writer, None)
            writer.transport.abort()


@contextlib.asynccontextmanager
async def serving(zone: Zone, host: str, port: int) -> AsyncIterator[int]:
    """Serve `zone` during the block, and yield the port; port 0 chooses a free one. Raises ConfigError."""
    server, loop = _Server(zone), asyncio.get_running_loop()
    for attempts_left in reversed(range(1 if port else BIND_ATTEMPTS)):
        with contextlib.ExitStack() as stack:
            try:
                tcp = await asyncio.start_server(server.converse, host, port)
                stack.callback(tcp.close)
                bound = tcp.sockets[0].getsockname()[1]
                udp, _ = await loop.create_datagram_endpoint(lambda: server, (host, bound))
                stack.callback(udp.close)
            except (OSError, UnicodeError) as error:
                if attempts_left and getattr(error, "errno", 0) == errno.EADDRINUSE:
                    continue
                raise ConfigError(f"cannot listen on {host}:{port}: {error}; change --bind or --port") from None
            yield bound
            return
