"""What becomes of requests when a client offers another protocol, closes early, stalls or does not read."""

import asyncio
import contextlib
import socket
from collections.abc import Callable, Iterator

import pytest

from mesos_actor.features.gateway.shell import http_connection, http_exchange
from mesos_actor.features.gateway.shell.fair_queue import FairQueue
from mesos_actor.features.gateway.shell.paced_input import READ_BYTES
from mesos_actor.protocol.messages.http import HttpChunks, HttpGone, HttpRequest, HttpResponse
from mesos_actor.protocol.ownership import LOCAL
from tests.features.gateway.shell.http_bench import ALICE, Outlet, outlet_of, post, talk
from tests.patience import PATIENCE_S

OFFERS = {
    "h2c": ("Connection: Upgrade, HTTP2-Settings", "Upgrade: h2c", "HTTP2-Settings: AAMAAABk"),
    "websocket": ("Connection: Upgrade", "Upgrade: websocket"),
    "TLS": ("Connection: Upgrade", "Upgrade: TLS/1.2"),
}


@contextlib.contextmanager
def connected(outlet: Outlet) -> Iterator[socket.socket]:
    client, accepted = socket.socketpair()
    client.setblocking(False)
    outlet.server.start(outlet)
    outlet.server.serve_connection(accepted)
    with client, contextlib.closing(outlet.server):
        yield client


async def until(condition: Callable[[], bool]) -> None:
    async with asyncio.timeout(PATIENCE_S):
        while not condition():
            await asyncio.sleep(0)


def bodies_of(outlet: Outlet) -> list[bytes]:
    return [message.body for message in outlet.said if isinstance(message, HttpRequest)]


@pytest.mark.parametrize("offer", OFFERS)
@pytest.mark.parametrize("size_bytes", [0, 5, 1 << 20])
def test_an_offer_of_another_protocol_is_ignored_and_the_connection_stays_usable(offer: str, size_bytes: int) -> None:
    outlet = Outlet()
    body = b"x" * size_bytes

    async def main() -> None:
        loop = asyncio.get_running_loop()
        with connected(outlet) as client:
            for _ in range(2):
                await loop.sock_sendall(client, post("/", body, *OFFERS[offer], close=False))
                assert (await loop.sock_recv(client, 1_000)).startswith(b"HTTP/1.1 202 ")

    asyncio.run(asyncio.wait_for(main(), PATIENCE_S))
    assert bodies_of(outlet) == [body, body]


@pytest.mark.parametrize("count", [1, 200])
@pytest.mark.parametrize("is_answered", [True, False])
def test_every_whole_request_of_a_client_that_has_closed_is_served(
    monkeypatch: pytest.MonkeyPatch, count: int, is_answered: bool
) -> None:
    outlet = outlet_of({"alice"}, FairQueue())
    if not is_answered:
        monkeypatch.setattr(http_exchange, "LAST_RESPONSE_S", 0)
        outlet.answers = lambda request: []
    closed: list[object] = []
    monkeypatch.setattr(outlet.server, "closed", closed.append)
    bodies = [b"%d" % number for number in range(count)]
    requests = b"".join(post("/", body, "User: alice", close=False) for body in (*bodies, b"cut short"))

    async def main() -> None:
        with connected(outlet) as client:
            client.sendall(requests[:-1])
            client.close()
            await until(lambda: bool(closed))

    asyncio.run(main())
    assert bodies_of(outlet) == bodies
    assert sum(isinstance(message, HttpGone) for message in outlet.said) == (0 if is_answered else count)
    assert len(closed) == 1


@pytest.mark.parametrize("end", [10, -1], ids=["in the head", "in the body"])
def test_a_request_that_stalls_is_closed(monkeypatch: pytest.MonkeyPatch, end: int) -> None:
    monkeypatch.setattr(http_connection, "REQUEST_TIMEOUT_S", 0)

    assert talk(post("/", b"body")[:end]) == ([], b"")


@pytest.mark.parametrize(
    ("sent", "status"), [(post("/", b""), 202), (b"hello\r\n\r\n", 400)], ids=["ours", "aiohttp's"]
)
def test_no_response_names_the_versions_of_our_software(sent: bytes, status: int) -> None:
    _, answer = talk(sent)

    assert int(answer.split()[1]) == status
    assert [line for line in answer.splitlines() if line.startswith(b"Server:")] == [b"Server: mesos-actor"]


def test_input_behind_an_unanswered_request_is_read_only_up_to_a_bound() -> None:
    outlet = Outlet()
    outlet.answers = lambda request: []

    async def main() -> None:
        with connected(outlet) as client:
            client.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 32 << 10)
            sent_bytes = client.send(ALICE)
            for _ in range(500):
                with contextlib.suppress(BlockingIOError):
                    sent_bytes += client.send(post("/", bytes(20_000), close=False))
                await asyncio.sleep(0)
            assert READ_BYTES < sent_bytes < 2 * READ_BYTES

    asyncio.run(main())


def test_a_stream_that_is_not_read_is_ended(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(http_exchange, "MAX_UNREAD_BYTES", 1_000)
    outlet = Outlet()
    outlet.answers = lambda request: [HttpResponse(request.exchange, 200, more=True)]

    async def main() -> None:
        with connected(outlet) as client:
            client.send(ALICE)
            await asyncio.get_running_loop().sock_recv(client, 1)
            for _ in range(100):
                outlet.server.on_message(outlet.server.actor, "", LOCAL, HttpChunks(1, (bytes(100_000),)))
                await asyncio.sleep(0)
            assert HttpGone(1) in outlet.said

    asyncio.run(asyncio.wait_for(main(), PATIENCE_S))


@pytest.mark.parametrize("expectation", ["100-continue", "100-Continue"])
def test_a_client_that_holds_its_body_back_is_asked_for_it(expectation: str) -> None:
    outlet = Outlet()
    head = post("/", b"body", f"Expect: {expectation}", close=False).removesuffix(b"body")

    async def main() -> None:
        loop = asyncio.get_running_loop()
        with connected(outlet) as client:
            for _ in range(2):
                await loop.sock_sendall(client, head)
                assert await loop.sock_recv(client, 1_000) == b"HTTP/1.1 100 Continue\r\n\r\n"
                await loop.sock_sendall(client, b"body")
                assert (await loop.sock_recv(client, 1_000)).startswith(b"HTTP/1.1 202 ")

    asyncio.run(asyncio.wait_for(main(), PATIENCE_S))
    assert bodies_of(outlet) == [b"body", b"body"]


def test_a_body_that_is_too_large_or_of_http_1_0_is_not_asked_for(monkeypatch: pytest.MonkeyPatch) -> None:
    request = post("/", b"body", "Expect: 100-continue")
    assert talk(request.replace(b"HTTP/1.1", b"HTTP/1.0"))[1].startswith(b"HTTP/1.0 202 ")

    monkeypatch.setattr(http_exchange, "MAX_BODY_BYTES", 3)
    assert talk(request.removesuffix(b"body"))[1].startswith(b"HTTP/1.1 413 ")
