"""A node's server and the life of its hub. That of a gang is killed with the last rank, often before it can say so."""

import asyncio
import contextlib
import gc
import socket
from concurrent.futures import ThreadPoolExecutor

import pytest

from mesos_actor.features.pmi.coordinator import Finalized, Initialized
from mesos_actor.features.pmi.shell.endpoints import Endpoints
from mesos_actor.features.pmi.shell.link import Link
from mesos_actor.features.pmi.world import World


async def lose_hub(begun: int, finalized_at_hub: int) -> list[int]:
    """The hub goes while rank 0 is in its program number `begun`. Returns the statuses of the node's aborts."""
    aborts: list[int] = []
    listener = socket.create_server(("127.0.0.1", 0))
    endpoints = Endpoints(World("name", "key", ["a", "b"], [1, 1], *listener.getsockname()), node=0)
    rank = socket.socket(fileno=endpoints.open_rank(0))
    rank.sendall(b"cmd=finalize\n".join([b"cmd=init pmi_version=1\n"] * begun))
    serving = asyncio.create_task(asyncio.to_thread(endpoints.serve, {}, lambda status, _: aborts.append(status)))

    with listener, rank, contextlib.ExitStack() as to_close:
        to_close.callback(endpoints.stop)
        connection, _ = await asyncio.to_thread(listener.accept)
        link = Link(*await asyncio.open_connection(sock=connection))
        to_close.callback(link.writer.close)
        await link.admit("key")
        received = [await link.receive() for _ in range(2 * begun - 1)]
        assert received[-1] == Initialized(0)

        for _ in range(finalized_at_hub):
            link.send(Finalized(1))
        link.writer.write_eof()
        with pytest.raises(ConnectionError):
            await link.receive()

    await serving
    return aborts


@pytest.mark.parametrize(("begun", "finalized_at_hub", "aborts"), [(1, 0, [1]), (1, 1, []), (2, 1, [1]), (2, 2, [])])
def test_a_rank_outlives_the_hub_only_if_the_last_rank_has_finalized_its_program(
    begun: int, finalized_at_hub: int, aborts: list[int]
) -> None:
    assert asyncio.run(lose_hub(begun, finalized_at_hub)) == aborts


@pytest.mark.parametrize("has_hub", [False, True])
def test_the_ranks_of_one_node_outlive_a_garbage_collection_after_each_request(has_hub: bool) -> None:
    aborts: list[str] = []
    endpoints = Endpoints(World("name", "key", ["a"], [2]), node=0)
    ranks = [socket.socket(fileno=endpoints.open_rank(rank)) for rank in (0, 1)]
    requests = (b"cmd=init pmi_version=1\n", b"cmd=barrier_in\n", b"cmd=finalize\n")

    with ranks[0], ranks[1], ThreadPoolExecutor(1) as thread, contextlib.ExitStack() as to_close:
        to_close.callback(endpoints.stop)
        serving = thread.submit(endpoints.serve, {}, lambda _, reason: aborts.append(reason), has_hub=has_hub)
        for request in requests:
            for rank in ranks:
                rank.settimeout(60)
                rank.sendall(request)
            assert all(b" rc=0" in rank.recv(1_000) for rank in ranks)
            gc.collect()

    serving.result()
    assert aborts == []
