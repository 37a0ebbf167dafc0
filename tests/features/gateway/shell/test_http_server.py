"""The HTTP server with real sockets: what clients write, and what becomes of it."""

import asyncio
import gzip

import pytest

from mesos_actor.features.gateway.shell import http_connection, http_exchange
from mesos_actor.features.gateway.shell.host import HostLoadPort
from mesos_actor.protocol.ids import Address, Principal, local
from mesos_actor.protocol.messages.http import (
    HostLoad,
    HttpBody,
    HttpChunks,
    HttpGone,
    HttpRequest,
    HttpResponse,
    MeasureHost,
)
from tests.features.gateway.shell.http_bench import ME, Outlet, post, talk
from tests.patience import PATIENCE_S


def test_a_request_is_handed_over_whole_and_answered() -> None:
    said, answer = talk(*(bytes([byte]) for byte in post("/a%20b?x=1", b"hello", "X-Name: one\r\nx-name: two")))

    (request,) = said
    assert isinstance(request, HttpRequest)
    assert request.method == "POST"
    assert request.path == "/a b"
    assert request.query == "x=1"
    assert request.headers["x-name"] == "one, two"
    assert request.body == b"hello"
    assert request.principal == ME
    assert answer.startswith(b"HTTP/1.1 202 Accepted\r\n")
    assert b"\r\nContent-Length: 0\r\n" in answer


def test_pipelined_requests_are_answered_in_order() -> None:
    outlet = Outlet()
    outlet.answers = lambda request: [HttpResponse(request.exchange, 200, body=request.body)]
    bodies = [str(number).encode() for number in range(50)]
    requests = [post("/", body, close=body == bodies[-1]) for body in bodies]
    said, answer = talk(b"".join(requests), outlet=outlet)

    assert [part.partition(b"\r\n\r\n")[2] for part in answer.split(b"HTTP/1.1 200 OK")[1:]] == bodies
    assert len(said) == len(bodies)


def test_a_stream_is_chunks_of_its_own_in_one_write_and_then_closed() -> None:
    outlet = Outlet()
    outlet.answers = lambda request: [
        HttpResponse(request.exchange, 200, more=True),
        HttpChunks(request.exchange, (b"one", b"two")),
        HttpChunks(request.exchange, last=True),
    ]
    said, answer = talk(post("/", b"", close=False), outlet=outlet)

    assert b"\r\nTransfer-Encoding: chunked\r\n" in answer
    assert answer.endswith(b"\r\n\r\n3\r\none\r\n3\r\ntwo\r\n0\r\n\r\n")
    assert len(said) == 1


def test_a_second_request_on_a_streams_connection_ends_the_stream() -> None:
    outlet = Outlet()
    outlet.answers = lambda request: [HttpResponse(request.exchange, 200, more=True)]

    async def main() -> None:
        outlet.server.start(outlet)
        reader, writer = await asyncio.open_connection("127.0.0.1", outlet.server.port)
        writer.write(post("/", b"", close=False))
        await asyncio.wait_for(reader.readuntil(b"\r\n\r\n"), PATIENCE_S)
        writer.write(post("/", b"", close=False))
        assert await asyncio.wait_for(reader.read(), PATIENCE_S) == b""
        writer.close()
        outlet.server.close()

    asyncio.run(main())
    assert [type(message) for message in outlet.said] == [HttpRequest, HttpGone]


def test_a_client_that_goes_away_is_told_of() -> None:
    outlet = Outlet()
    outlet.answers = lambda request: [HttpResponse(request.exchange, 200, more=True)]
    _, answer = talk(post("/", b"", close=False), outlet=outlet, until=b"\r\n\r\n")

    assert answer.startswith(b"HTTP/1.1 200 OK")
    assert outlet.said[-1] == HttpGone(1)


def test_a_body_of_records_is_handed_over_while_it_comes() -> None:
    outlet = Outlet()
    outlet.answers = lambda request: []
    head = b"POST / HTTP/1.1\r\nHost: \r\nContent-Type: application/recordio\r\nTransfer-Encoding: chunked\r\n\r\n"

    async def main() -> None:
        outlet.server.start(outlet)
        _, writer = await asyncio.open_connection("127.0.0.1", outlet.server.port)
        for part in (head, b"3\r\none\r\n", b"0\r\n\r\n"):
            writer.write(part)
            known = len(outlet.said)
            while len(outlet.said) == known:
                await asyncio.sleep(0.001)
        writer.close()
        outlet.server.close()

    asyncio.run(asyncio.wait_for(main(), PATIENCE_S))
    assert [type(message) for message in outlet.said[:3]] == [HttpRequest, HttpBody, HttpBody]
    assert outlet.said[1:3] == [HttpBody(1, b"one"), HttpBody(1, b"", last=True)]


@pytest.mark.parametrize("plain", [b"hello", b""])
def test_packed_bodies_are_unpacked(plain: bytes) -> None:
    said, _ = talk(post("/", gzip.compress(plain), "Content-Encoding: gzip"))

    assert isinstance(said[0], HttpRequest)
    assert said[0].body == plain


def test_what_is_too_large_is_refused_before_it_is_kept(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(http_exchange, "MAX_BODY_BYTES", 1_000)
    cases = {
        "a body": post("/", b"x" * 1_001),
        "a packed body": post("/", gzip.compress(b"x" * 100_000), "Content-Encoding: gzip"),
        "a header": post("/", b"", f"X-Long: {'x' * (http_connection.MAX_HEADER_BYTES + 1)}"),
    }
    answers = {name: talk(request) for name, request in cases.items()}

    assert {name: (said, answer[:12]) for name, (said, answer) in answers.items()} == {
        "a body": ([], b"HTTP/1.1 413"),
        "a packed body": ([], b"HTTP/1.1 400"),
        "a header": ([], b"HTTP/1.1 431"),
    }


@pytest.mark.parametrize(
    "data",
    [
        pytest.param(b"\x00\x01\x02\r\n\r\n", id="not HTTP"),
        pytest.param(b"GET / HTTP/1.1\r\n\r\n", id="no host"),
        pytest.param(post("/", b"", *(f"X-{number}: 1" for number in range(100))), id="too many headers"),
    ],
)
def test_a_malformed_request_is_refused_and_not_logged(data: bytes, caplog: pytest.LogCaptureFixture) -> None:
    said, answer = talk(data)

    assert said == []
    assert answer.split()[1] == b"400"
    assert caplog.text == ""


@pytest.mark.parametrize(
    ("accepted", "length", "packed"),
    [
        ("gzip, deflate", 1_024, True),
        ("*", 1_024, True),
        ("gzip", 1_023, False),
        ("deflate", 1_024, False),
        ("gzip;q=0", 1_024, False),
    ],
)
def test_a_long_answer_is_compressed_if_the_client_accepts_that(accepted: str, length: int, packed: bool) -> None:
    outlet = Outlet()
    outlet.answers = lambda request: [HttpResponse(request.exchange, 200, body=b"x" * length)]

    _, answer = talk(post("/", b"", f"Accept-Encoding: {accepted}"), outlet=outlet)

    head, _, body = answer.partition(b"\r\n\r\n")
    assert (b"Content-Encoding: gzip" in head) is packed
    assert f"Content-Length: {len(body)}".encode() in head
    assert (gzip.decompress(body) if packed else body) == b"x" * length


def test_the_host_reports_its_load() -> None:
    outlet, port = Outlet(), HostLoadPort()
    port.start(outlet)
    port.on_message(local("gateway"), "", Principal("local"), MeasureHost(7))
    port.on_message(Address("tcp://h:1/x"), "", Principal("alice"), MeasureHost(8))

    load = outlet.said[0]
    assert isinstance(load, HostLoad)
    assert load.exchange == 7 and load.cpus > 0 and 0 < load.mem_free_bytes < load.mem_total_bytes
    assert outlet.said[1:] == [HttpGone(-1)]
