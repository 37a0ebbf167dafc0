"""Names are resolved off the loop and keep their last answer, and a relay is used only where nothing direct works."""

import asyncio
import socket
import threading
from collections.abc import Iterator
from concurrent.futures import Future
from typing import Any

import pytest
import zmq
from hypothesis import given
from hypothesis import strategies as st

from mesos_actor.protocol.ids import Address
from mesos_actor.protocol.messages.clients import WhoLeads
from mesos_actor.runtime.connection import new_id
from mesos_actor.transport.routing import routes, socks
from mesos_actor.transport.routing.routes import Route, Routes, addresses_of, is_unknown, known_addresses
from mesos_actor.transport.zmq import ZmqTransport


class NameServer:
    """Knows one name. Without `ips` it fails; while `answers` is not set, it hangs."""

    def __init__(self) -> None:
        self.ips, self.answers = ["127.0.0.1"], threading.Event()
        self.answers.set()

    def __call__(self, host: str, port: int, *_: object, **__: object) -> list[Any]:
        assert threading.current_thread() is not threading.main_thread()
        self.answers.wait()
        if host != "m.test" or not self.ips:
            raise socket.gaierror
        return [(socket.AF_INET6 if ":" in ip else socket.AF_INET, 1, 6, "", (ip, port)) for ip in self.ips]


@pytest.fixture
def names(monkeypatch: pytest.MonkeyPatch) -> Iterator[NameServer]:
    for table in ("_answers", "_look_ups", "_detours"):
        monkeypatch.setattr(routes, table, {})
    monkeypatch.setattr(socket, "getaddrinfo", server := NameServer())
    yield server
    server.answers.set()


@pytest.mark.parametrize("turns", range(8))
def test_a_look_up_stays_cancelled_whenever_its_answer_comes(monkeypatch: pytest.MonkeyPatch, turns: int) -> None:
    """A search that went on would open a socket for a link that has ended, and nobody would close that socket."""
    answer = Future[None]()
    monkeypatch.setattr(routes, "_look_ups", {"m.test": answer})

    async def cancel() -> None:
        asking = asyncio.create_task(addresses_of("m.test"))
        await asyncio.sleep(0)
        answer.set_result(None)
        for _ in range(turns):
            await asyncio.sleep(0)

        was_running = asking.cancel()
        await asyncio.wait([asking])
        assert asking.cancelled() == was_running

    asyncio.run(cancel())


def test_a_name_keeps_its_last_answer_while_its_server_fails_or_hangs(names: NameServer) -> None:
    async def ask() -> list[list[str]]:
        names.ips = ["::1", "127.0.0.1"]
        found = [await addresses_of("m.test")]
        names.ips = []
        found.append(await addresses_of("m.test"))
        names.answers.clear()
        return [*found, await addresses_of("m.test", 0.01), known_addresses("m.test")]

    assert asyncio.run(addresses_of("other.test")) == [] and is_unknown("other.test")
    assert asyncio.run(ask()) == [["127.0.0.1", "[::1]"]] * 4


@pytest.mark.parametrize("before", [[], ["127.0.0.9"]], ids=["unknown", "elsewhere"])
def test_a_link_follows_a_name_to_its_new_address(names: NameServer, before: list[str]) -> None:
    async def exchange() -> None:
        arrived = asyncio.Event()
        server = ZmqTransport(
            security=None,
            on_deliver=lambda *_: arrived.set(),
            on_link_lost=print,
            listen="tcp://127.0.0.2:0",
        )
        client = ZmqTransport(security=None, on_deliver=print, on_link_lost=print)
        names.ips = before
        await addresses_of("m.test")
        names.ips = ["127.0.0.8", "127.0.0.2"]
        try:
            client.send(Address(f"{server.node.replace('127.0.0.2', 'm.test')}/x"), "me", "", WhoLeads(new_id()))
            client.flush()
            await asyncio.wait_for(arrived.wait(), 30)
        finally:
            client.close()
            server.close()

    asyncio.run(exchange())


def test_a_relay_is_used_only_while_the_direct_route_does_not_work(names: NameServer) -> None:
    async def relay(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.read(300)
        writer.write(socks.GREETED + socks.GRANTED)
        writer.close()

    async def find() -> None:
        async with await asyncio.start_server(relay, "127.0.0.1", 0) as master:
            address = "{}:{}".format(*master.sockets[0].getsockname())
            ways = Routes([Address("tcp://127.0.0.1:1/master"), Address(f"tcp://{address}/master")], "pass")
            with socket.socket() as worker:
                worker.bind(("127.0.0.1", 0))
                port = worker.getsockname()[1]
                node, relayed = (
                    f"tcp://127.0.0.1:{port}",
                    Route(address, socks.SocksRequest(1, "pass", "127.0.0.1", port)),
                )
                assert await ways.find(node) == ways.usual(node) == relayed
                worker.listen()
                assert await ways.find_other(node, relayed) == Route(f"127.0.0.1:{port}")

    asyncio.run(find())


@given(st.binary(min_size=1, max_size=20), st.integers(0, 60))
def test_a_request_is_decoded_only_when_it_is_whole(noise: bytes, cut: int) -> None:
    request = socks.SocksRequest(socks.CONNECT, "0" * 32, "[fd77::1]", 5050)
    data = request.encode()

    assert socks.decode(data[:cut]) == (request if cut >= len(data) else None)
    with pytest.raises(ValueError, match="not a request"):
        socks.decode(data + noise)


def test_a_bridge_outlasts_a_refusal_and_passes_on_the_last_words(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(routes, "RETRY_S", 0.01)
    with socket.create_server(("127.0.0.1", 0)) as relay, zmq.Context() as context:
        relay.settimeout(30)
        stream = context.socket(zmq.STREAM)
        bridge = Route("{}:{}".format(*relay.getsockname()), socks.SocksRequest(1, "pass", "h", 1)).connect(stream)
        assert bridge is not None and not stream.socks_proxy
        relay.accept()[0].close()
        with relay.accept()[0] as granted, granted.makefile("rb") as received:
            granted.recv(300)
            granted.sendall(socks.GREETED + socks.GRANTED)
            peer, _ = stream.recv_multipart()
            stream.send_multipart([peer, b"first"])
            assert received.read(5) == b"first"
            stream.send_multipart([peer, b"last"])
            stream.close(30_000)
            bridge.close(30_000)
            assert received.read() == b"last"
