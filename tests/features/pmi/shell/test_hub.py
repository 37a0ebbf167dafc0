"""Only who has a world's key takes part in it."""

import asyncio
import contextlib
from collections.abc import AsyncIterator

import pytest

from mesos_actor.features.pmi.coordinator import Abort, Fence, Initialized
from mesos_actor.features.pmi.shell.hub import MAX_UNAUTHENTICATED, Hub, open_listener
from mesos_actor.features.pmi.shell.link import CHALLENGE_BYTES, Link
from mesos_actor.features.pmi.world import World


class Bench:
    def __init__(self) -> None:
        self.aborts: list[Abort] = []
        self.hub = Hub(World("name", "key", ["a", "b"], [1, 1]), self.aborts.append)
        self.listener = open_listener()
        self.port = self.listener.getsockname()[1]
        self.to_close = contextlib.ExitStack()

    async def connect(self) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        reader, writer = await asyncio.open_connection("127.0.0.1", self.port)
        self.to_close.callback(writer.close)
        return reader, writer

    async def join(self, node: int, key: str = "key") -> Link:
        link = Link(*await self.connect())
        await link.greet(key, node)
        return link


@contextlib.asynccontextmanager
async def open_bench() -> AsyncIterator[Bench]:
    bench = Bench()
    await bench.hub.listen(bench.listener)
    with bench.to_close:
        yield bench


def test_unauthenticated_clients_neither_join_nor_keep_the_nodes_out() -> None:
    async def scenario() -> None:
        async with open_bench() as bench:
            with pytest.raises(ConnectionError):
                await bench.join(0, "another key")

            oldest, _ = await bench.connect()
            for _ in range(MAX_UNAUTHENTICATED + 2):
                await bench.connect()
            assert len(await oldest.read()) == CHALLENGE_BYTES

            links = [await bench.join(0), await bench.join(1)]
            for link in links:
                link.send(Fence("PMIx", b"x"))
            assert await links[0].receive() == Fence("PMIx", b"xx")
            assert bench.listener.fileno() == -1
            assert bench.aborts == []

    asyncio.run(scenario())


def test_an_echo_does_not_pass_for_the_hub() -> None:
    async def echo(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.closing(writer):
            writer.write(await reader.readexactly(CHALLENGE_BYTES))
            writer.write(await reader.read(1_000))

    async def scenario() -> None:
        bench = Bench()
        async with await asyncio.start_server(echo, sock=bench.listener):
            with bench.to_close, pytest.raises(ConnectionError, match="another key"):
                await bench.join(0)

    asyncio.run(scenario())


def test_a_node_that_vanishes_aborts_the_world_also_for_one_that_joins_later() -> None:
    async def scenario() -> None:
        async with open_bench() as bench:
            first = await bench.join(0)
            first.send(Initialized(0))
            first.writer.write_eof()
            with pytest.raises(ConnectionError):
                await first.receive()

            second = await bench.join(1)
            assert [await second.receive()] == bench.aborts
            assert "rank 0 ended without MPI_Finalize" in bench.aborts[0].reason

    asyncio.run(scenario())


@pytest.mark.parametrize(("nodes", "aborts"), [(1, 1), (2, 0)])
def test_the_end_of_the_wait_aborts_only_a_world_that_lacks_a_node(nodes: int, aborts: int) -> None:
    async def scenario() -> None:
        async with open_bench() as bench:
            for node in range(nodes):
                await bench.join(node)

            bench.hub.stop_waiting()
            assert len(bench.aborts) == aborts

            bench.hub.end_node(1, status=0)
            assert bench.listener.fileno() == -1

    asyncio.run(scenario())
