"""The order in which the requests of several principals are served."""

import asyncio
import itertools

import pytest

from mesos_actor.features.gateway.shell import fair_queue
from mesos_actor.features.gateway.shell.fair_queue import FairQueue
from mesos_actor.features.gateway.shell.http_server import HttpServer
from mesos_actor.protocol.ids import Principal
from mesos_actor.protocol.messages.http import HttpRequest
from tests.features.gateway.shell.http_bench import ME, Outlet, post

HOUR_S = 3_600.0


async def served(*batches: str) -> str:
    """Queue a request for each letter, which names its principal. A capital's request takes an hour."""
    order: list[str] = []
    queue = FairQueue(lambda: HOUR_S * sum(one.isupper() for one in order))

    def add(name: str) -> None:
        queue.add(Principal(name.strip()), lambda: order.append(name))

    for batch in batches:
        for name in batch:
            add(name)
        for _ in range(3 * len(batch)):
            await asyncio.sleep(0)
    return "".join(order)


@pytest.mark.parametrize(
    ("batches", "order"),
    [
        pytest.param(["aaaabbc"], "abcabaa", id="round-robin"),
        pytest.param(["AAA"], "AAA", id="no pause alone"),
        pytest.param([" ", "AA "], " A A", id="no pause for unauthenticated clients"),
        pytest.param(["AAb", "b"], "Abb", id="a pause for a waiting principal"),
        pytest.param(["b", "AA", "b", "b"], "bAbb", id="a pause for a principal between two calls"),
    ],
)
def test_the_order_of_service(monkeypatch: pytest.MonkeyPatch, batches: list[str], order: str) -> None:
    monkeypatch.setattr(fair_queue, "ACTIVE_S", HOUR_S)

    assert asyncio.run(served(*batches)) == order


@pytest.mark.parametrize(("ending", "bodies"), [(b"", [b"1", b"2", b"3"]), (b"\0", [])], ids=["EOF", "no HTTP"])
def test_paused_requests_survive_the_end_of_input_but_not_an_error(ending: bytes, bodies: list[bytes]) -> None:
    queue, outlet = FairQueue(itertools.count(0.0, 2 * fair_queue.QUANTUM_S).__next__), Outlet()
    outlet.server = HttpServer("127.0.0.1", 0, lambda *_: ME, queue)

    async def service(principal: Principal) -> None:
        done = asyncio.Event()
        queue.add(principal, done.set)
        await done.wait()

    async def main() -> None:
        await service(Principal("other"))
        outlet.server.start(outlet)
        reader, writer = await asyncio.open_connection("127.0.0.1", outlet.server.port)
        writer.write(b"".join(post("/", body, close=False) for body in (b"1", b"2", b"3")) + ending)
        writer.write_eof()
        await reader.read()
        await service(ME)
        writer.close()
        outlet.server.close()

    asyncio.run(asyncio.wait_for(main(), 60))
    assert [one.body for one in outlet.said if isinstance(one, HttpRequest)] == bodies
