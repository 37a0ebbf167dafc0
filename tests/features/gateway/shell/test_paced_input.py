"""Input that is expensive to parse delays no authenticated client."""

import asyncio
import contextlib
import socket

import pytest

from mesos_actor.features.gateway.shell.fair_queue import FairQueue
from mesos_actor.features.gateway.shell.http_connection import HttpConnection
from mesos_actor.features.gateway.shell.paced_input import SLICE_BYTES
from mesos_actor.protocol.messages.http import HttpBody, HttpRequest
from tests.features.gateway.shell.http_bench import ALICE, outlet_of, post, talk
from tests.patience import PATIENCE_S

CHUNKS = 10_000
HEAD = b"POST / HTTP/1.1\r\nHost: \r\nTransfer-Encoding: chunked\r\nConnection: close\r\n"
BODY = b"\r\n" + b"1\r\nx\r\n" * CHUNKS + b"0\r\n\r\n"


def test_a_request_overtakes_the_tiny_chunks_of_unauthenticated_clients_and_none_is_lost() -> None:
    outlet = outlet_of({"alice"}, FairQueue())

    async def main() -> None:
        outlet.server.start(outlet)
        with contextlib.ExitStack() as stack:
            stack.callback(outlet.server.close)
            clients = []
            for data in (*[HEAD + BODY] * 4, ALICE):
                client, accepted = socket.socketpair()
                clients.append(stack.enter_context(client))
                client.sendall(data)
                client.setblocking(False)
                outlet.server.serve_connection(accepted)
            for client in clients:
                await asyncio.wait_for(asyncio.get_running_loop().sock_recv(client, 1), PATIENCE_S)

    asyncio.run(main())

    requests = [(one.principal, len(one.body)) for one in outlet.said if isinstance(one, HttpRequest)]
    assert ("alice", 0) in requests[:2]  # on a fast host, the first stranger may fit into the burst
    assert sorted(requests) == [*[("", 0)] * 4, ("alice", 0)]


@pytest.mark.parametrize(("user", "is_sliced"), [("alice", False), ("", True)])
def test_only_the_input_of_unauthenticated_clients_is_sliced(
    monkeypatch: pytest.MonkeyPatch, user: str, is_sliced: bool
) -> None:
    sizes: list[int] = []
    parse = HttpConnection.parse

    def measured(connection: HttpConnection, data: bytearray) -> None:
        sizes.append(len(data))
        parse(connection, data)

    monkeypatch.setattr(HttpConnection, "parse", measured)
    outlet = outlet_of({"alice"}, FairQueue())

    talk(post("/", bytes(100_000), f"User: {user}"), outlet=outlet)

    assert (max(sizes) <= SLICE_BYTES) == is_sliced


def test_the_chunks_of_a_streamed_body_are_passed_on_together() -> None:
    said, _ = talk(HEAD + b"Content-Type: application/recordio\r\n\r\n" + b"1\r\nx\r\n" * 100 + b"0\r\n\r\n")

    assert [one.data for one in said if isinstance(one, HttpBody)] == [b"x" * 100, b""]
