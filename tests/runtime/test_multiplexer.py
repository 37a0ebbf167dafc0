"""Two multiplexers between real sockets."""

import asyncio
import contextlib
import socket
from collections.abc import AsyncIterator

import pytest

from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.runtime.multiplexer import HEADER, MAX_FRAMES, Kind, Multiplexer
from tests.patience import PATIENCE_S

WINDOW_BYTES = 10_000


class Ends:
    def __init__(self, sockets: contextlib.ExitStack) -> None:
        self.near: Multiplexer = Multiplexer(WINDOW_BYTES, lambda: self._move(self.near, self.far))
        self.far: Multiplexer = Multiplexer(WINDOW_BYTES, lambda: self._move(self.far, self.near), connect=self._dial)
        self.moved_bytes = 0
        self._sockets = sockets
        self._servers: asyncio.Queue[socket.socket] = asyncio.Queue()

    def _move(self, source: Multiplexer, target: Multiplexer) -> None:
        while batch := source.pop_batch():
            self.moved_bytes += len(batch)
            target.feed(batch)

    def _pair(self) -> list[socket.socket]:
        pair = socket.socketpair()
        for end in pair:
            end.setblocking(False)
            end.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, WINDOW_BYTES)
        return [self._sockets.enter_context(end) for end in pair]

    async def _dial(self) -> socket.socket:
        own, server = self._pair()
        self._servers.put_nowait(server)
        return own

    async def connect(self) -> tuple[socket.socket, socket.socket]:
        client, accepted = self._pair()
        self.near.add(accepted)
        return client, await self._servers.get()


@contextlib.asynccontextmanager
async def joined() -> AsyncIterator[Ends]:
    sockets = contextlib.ExitStack()
    ends = Ends(sockets)
    with sockets, contextlib.closing(ends.near), contextlib.closing(ends.far):
        async with asyncio.timeout(PATIENCE_S):
            yield ends


async def send_and_end(source: socket.socket, data: bytes) -> None:
    await asyncio.get_running_loop().sock_sendall(source, data)
    source.shutdown(socket.SHUT_WR)


async def read_all(source: socket.socket) -> bytes:
    data = b""
    while piece := await asyncio.get_running_loop().sock_recv(source, 1 << 16):
        data += piece
    return data


@pytest.mark.parametrize("direction", [1, -1], ids=["up", "down"])
def test_a_stalled_reader_stops_only_its_writer_and_each_direction_ends_alone(direction: int) -> None:
    async def main() -> None:
        async with joined() as ends:
            data = bytes(range(251)) * 4_000
            writer, reader = (await ends.connect())[::direction]
            writing = asyncio.create_task(send_and_end(writer, data))
            for _ in range(50):
                client, server = await ends.connect()
                await send_and_end(client, b"question")
                await send_and_end(server, await read_all(server) + b"!")
                assert await read_all(client) == b"question!"

            assert ends.moved_bytes < 10 * WINDOW_BYTES
            assert ends.near.connection_count == ends.far.connection_count == 1
            assert await read_all(reader) == data
            await writing

    asyncio.run(main())


@pytest.mark.parametrize(
    "batch",
    [
        HEADER.pack(Kind.DATA, 1, WINDOW_BYTES + 1) + bytes(WINDOW_BYTES + 1),
        HEADER.pack(Kind.DATA, 1, 5),
        HEADER.pack(Kind.OPEN, 1, 0),
        HEADER.pack(99, 1, 0),
        HEADER.pack(Kind.CREDIT, 1, 1) * (MAX_FRAMES + 1),
    ],
    ids=["beyond-credit", "cut", "opened-twice", "unknown", "too-many"],
)
def test_a_batch_against_the_rules_is_refused(batch: bytes) -> None:
    async def main() -> None:
        async with joined() as ends:
            await ends.connect()
            with pytest.raises(InvalidInput):
                ends.far.feed(batch)

    asyncio.run(main())
