"""Limits on what unauthenticated clients and principals can make the HTTP server hold."""

import asyncio
import contextlib
from collections.abc import Sequence

import pytest

from mesos_actor.features.gateway.shell import http_server
from mesos_actor.features.gateway.shell import http_server as accounts
from mesos_actor.protocol.messages.http import HttpRequest
from tests.features.gateway.shell.http_bench import ALICE, BOB, STRANGER, outlet_of, post, talk
from tests.patience import PATIENCE_S

EXECUTORS = [post("/", b"", f"User: executor:{name}", close=False) for name in "abc"]
UPLOAD = post("/", b"x" * 10_000, "User: alice")
TRAILER = b"POST / HTTP/1.1\r\nHost: \r\nTransfer-Encoding: chunked\r\n\r\n0\r\nX: " + b"x" * (1 << 20)


async def first_closed(inputs: Sequence[bytes], revoked: str) -> set[int]:
    """Send each input on a connection of its own; return which connections the server closes first."""
    users = {"alice", "bob", "executor:a", "executor:b", "executor:c"}
    outlet = outlet_of(users)
    outlet.server.start(outlet)
    with contextlib.ExitStack() as stack:
        stack.callback(outlet.server.close)
        reads = []
        for data in inputs:
            reader, writer = await asyncio.open_connection("127.0.0.1", outlet.server.port)
            stack.callback(writer.close)
            writer.write(data)
            if data in (ALICE, BOB, STRANGER, *EXECUTORS):
                await reader.read(1)
            reads.append(asyncio.gather(reader.read(), return_exceptions=True))
        users.discard(revoked)
        done, _ = await asyncio.wait(reads, timeout=PATIENCE_S, return_when=asyncio.FIRST_COMPLETED)
    await asyncio.wait(reads)
    return {reads.index(one) for one in done}


@pytest.mark.parametrize(
    ("inputs", "revoked", "closed"),
    [
        pytest.param([ALICE, b"G", STRANGER, STRANGER], "", 1, id="the oldest stranger"),
        pytest.param([BOB, ALICE, ALICE, ALICE], "", 3, id="a principal's surplus connection"),
        pytest.param([BOB, *EXECUTORS], "", 3, id="the surplus connection of all executors"),
        pytest.param([BOB, UPLOAD[:9_000], UPLOAD[:6_000]], "", 1, id="the largest buffer"),
        pytest.param([BOB, STRANGER * 10], "", 1, id="an unauthenticated client's pipeline"),
        pytest.param([BOB, TRAILER], "", 1, id="an endless trailer"),
        pytest.param([BOB, ALICE], "alice", 1, id="a revoked secret"),
    ],
)
def test_only_the_offending_connection_is_closed(
    monkeypatch: pytest.MonkeyPatch, inputs: list[bytes], revoked: str, closed: int
) -> None:
    for name, value in (("MAX_UNAUTHENTICATED", 2), ("MAX_CONNECTIONS", 2), ("MAX_BUFFERED_BYTES", 5_000)):
        monkeypatch.setattr(accounts, name, value)
    monkeypatch.setattr(http_server, "REVIEW_S", 0.01)

    assert asyncio.run(first_closed(inputs, revoked)) == {closed}


def test_an_unauthenticated_clients_body_is_discarded() -> None:
    (request,), _ = talk(UPLOAD, outlet=outlet_of(set()))

    assert isinstance(request, HttpRequest)
    assert request.principal == ""
    assert request.body == b""
