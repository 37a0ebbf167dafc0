"""Messages to libprocess peers, on real sockets."""

import asyncio
import contextlib
import random

import pytest

from mesos_actor.features.mesos_api.shell import libprocess_port
from mesos_actor.features.mesos_api.shell.libprocess_port import LibprocessPort
from mesos_actor.protocol.ids import Address, Node, Principal, local
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.http import ClosePeer, PeerGone, PeerMessage
from mesos_actor.protocol.ports import TimerHandle
from tests.patience import PATIENCE_S


class Outlet:
    name, node, rng = "libprocess", Node("peer:1"), random.Random(1)

    def __init__(self) -> None:
        self.said: asyncio.Queue[Message] = asyncio.Queue()

    def now_us(self) -> int:
        return 0

    def send(self, to: Address, message: Message, cause: str = "") -> None:
        self.said.put_nowait(message)

    def call_later(self, delay_us: int, fn: object) -> TimerHandle:
        raise AssertionError

    def log(self, event: str, level: str = "info", **fields: object) -> None:
        raise AssertionError(event)


def test_messages_arrive_in_order_and_the_end_of_the_connection_is_told() -> None:
    async def main() -> tuple[bytes, Message]:
        heard: asyncio.Queue[bytes] = asyncio.Queue()

        async def peer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            data = b""
            while data.count(b"0\r\n\r\n") < 3:
                data += await reader.read(1_000)
            writer.close()
            heard.put_nowait(data)

        async with await asyncio.start_server(peer, "127.0.0.1", 0) as server:
            port, outlet = LibprocessPort(), Outlet()
            port.start(outlet)
            to = f"driver@127.0.0.1:{server.sockets[0].getsockname()[1]}"
            for number in range(3):
                message = PeerMessage(to, "master@127.0.0.1:5050", "mesos.internal.Some", b"x" * number)
                port.on_message(local("gateway"), "", Principal("local"), message)
            data, gone = await heard.get(), await outlet.said.get()
            port.close()
            assert gone == PeerGone(to)
            return data, gone

    data, _ = asyncio.run(asyncio.wait_for(main(), PATIENCE_S))
    first, second, third, rest = data.split(b"0\r\n\r\n")
    assert rest == b""
    assert first.startswith(b"POST /driver/mesos.internal.Some HTTP/1.1\r\n")
    assert b"\r\nLibprocess-From: master@127.0.0.1:5050\r\n" in first
    assert second[-6:] == b"1\r\nx\r\n"
    assert third[-7:] == b"2\r\nxx\r\n"


def test_a_peer_that_cannot_be_reached_is_gone() -> None:
    async def main() -> Message:
        port, outlet = LibprocessPort(), Outlet()
        port.start(outlet)
        message = PeerMessage("driver@127.0.0.1:1", "master@127.0.0.1:5050", "mesos.internal.Some")
        port.on_message(local("gateway"), "", Principal("local"), message)
        return await outlet.said.get()

    assert asyncio.run(asyncio.wait_for(main(), PATIENCE_S)) == PeerGone("driver@127.0.0.1:1")


@pytest.mark.parametrize("reset", [False, True])
def test_a_closed_peer_gets_its_last_message_and_is_not_reported(reset: bool) -> None:
    async def main() -> None:
        accepted: asyncio.Queue[tuple[asyncio.StreamReader, asyncio.StreamWriter]] = asyncio.Queue()
        async with await asyncio.start_server(lambda r, w: accepted.put_nowait((r, w)), "127.0.0.1", 0) as server:
            port, outlet = LibprocessPort(), Outlet()
            port.start(outlet)
            to = f"driver@127.0.0.1:{server.sockets[0].getsockname()[1]}"
            for message in (PeerMessage(to, "master@127.0.0.1:5050", "Error", b"last"), ClosePeer(to, reset)):
                port.on_message(local("gateway"), "", Principal("local"), message)
            reader, writer = await accepted.get()
            with pytest.raises(ConnectionResetError) if reset else contextlib.nullcontext():
                assert b"last" in await reader.read()
            writer.close()
            assert outlet.said.empty()

    asyncio.run(asyncio.wait_for(main(), PATIENCE_S))


def test_above_the_total_the_peer_that_has_been_behind_longest_is_gone(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(libprocess_port, "MAX_TOTAL_BYTES", 10_000)

    async def main() -> list[Message]:
        port, outlet = LibprocessPort(), Outlet()
        port.start(outlet)
        for name, size_bytes in (("old", 1_000), ("new", 4_000), ("old", 1_000), ("new", 4_000)):
            message = PeerMessage(f"{name}@127.0.0.1:1", "master@127.0.0.1:5050", "Some", bytes(size_bytes))
            port.on_message(local("gateway"), "", Principal("local"), message)
        port.close()
        return [outlet.said.get_nowait() for _ in range(outlet.said.qsize())]

    assert asyncio.run(main()) == [PeerGone("old@127.0.0.1:1")]


def test_a_peer_that_sends_more_than_responses_is_gone() -> None:
    async def main() -> None:
        accepted: asyncio.Queue[asyncio.StreamWriter] = asyncio.Queue()
        async with await asyncio.start_server(lambda _, writer: accepted.put_nowait(writer), "127.0.0.1", 0) as server:
            port, outlet = LibprocessPort(), Outlet()
            port.start(outlet)
            to = f"driver@127.0.0.1:{server.sockets[0].getsockname()[1]}"
            port.on_message(local("gateway"), "", Principal("local"), PeerMessage(to, "master@127.0.0.1:5050", "Some"))
            with contextlib.closing(await accepted.get()) as writer:
                writer.write(bytes(libprocess_port.MAX_RESPONSE_BYTES + 1))
                assert await outlet.said.get() == PeerGone(to)

    asyncio.run(asyncio.wait_for(main(), PATIENCE_S))
