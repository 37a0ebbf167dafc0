"""A process connects once for all its requests, and again only if it must."""

import asyncio
import os
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest

from mesos_actor.protocol.errors import NotFound
from mesos_actor.protocol.ids import Address, Node, node_of
from mesos_actor.protocol.messages.questions import Query, QueryResult, Refused
from mesos_actor.runtime.channels import blocking, kept
from mesos_actor.runtime.client import Client
from mesos_actor.runtime.connection import Connection
from mesos_actor.transport.zmq import ZmqTransport
from tests.patience import PATIENCE_S

pytestmark = pytest.mark.slow
both_ways = pytest.mark.parametrize("way", ["ask", "call"])


class Master:
    """A master on a thread of its own. Its answer to a query is the number of the asker's connection."""

    def __init__(self) -> None:
        self.peers: list[Node] = []
        self.lost: list[Node] = []
        self.leader = Address("")
        self.refusals = 0
        self._loop = asyncio.new_event_loop()
        self._thread = threading.Thread(target=self._loop.run_forever)
        self._thread.start()
        self._transport = self._do(
            lambda: ZmqTransport(
                security=None, on_deliver=self._answer, on_link_lost=self.lost.append, listen="tcp://127.0.0.1:0"
            )
        )
        self.name = self._transport.node.removeprefix("tcp://")
        self.connection = Connection(self.name, insecure=True, timeout_s=PATIENCE_S)

    def _do(self, work: Callable[[], Any]) -> Any:
        async def run() -> Any:
            return work()

        return asyncio.run_coroutine_threadsafe(run(), self._loop).result()

    def _answer(self, _actor: str, sender: Address, _principal: str, _cause: str, message: Any) -> None:
        if not isinstance(message, Query):
            return
        if node_of(sender) not in self.peers:
            self.peers.append(node_of(sender))
        answer = QueryResult(message.operation_id, (str(self.peers.index(node_of(sender))),))
        if self.leader:
            self.refusals += 1
            answer = Refused("not-leading", "", operation_id=message.operation_id, leader=self.leader)
        elif message.what == "nothing":
            answer = Refused("unknown-framework", "no such job", operation_id=message.operation_id)
        self._transport.send(sender, "master", "", answer)
        self._transport.flush()

    def hang_up(self) -> None:
        self._do(lambda: self._transport._end_link(self._transport._links[self.peers[-1]], "disconnected"))

    def close(self) -> None:
        self._do(self._transport.close)
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join()
        self._loop.close()


@pytest.fixture
def master(monkeypatch: pytest.MonkeyPatch) -> Iterator[Master]:
    monkeypatch.setattr(blocking, "CONNECT_S", PATIENCE_S)
    monkeypatch.setattr(blocking, "_troubled", set())
    monkeypatch.setattr(kept, "IDLE_S", 10 * PATIENCE_S)
    started = Master()
    yield started
    kept.close_idle()
    started.close()


def connection_number(connection: Connection, way: str = "ask") -> int:
    return getattr(connection, way)(lambda client: client.query("roles"))[0]


def wait_until(is_true: Callable[[], object]) -> None:
    deadline_s = time.monotonic() + PATIENCE_S
    while not is_true():
        assert time.monotonic() < deadline_s
        time.sleep(0.005)


@both_ways
def test_requests_share_a_connection_also_after_a_refusal_and_among_threads(master: Master, way: str) -> None:
    assert connection_number(master.connection, way) == 0
    with pytest.raises(NotFound):
        master.connection.query("nothing")
    with ThreadPoolExecutor(1) as thread:
        assert thread.submit(connection_number, master.connection, way).result() == 0

    async def in_a_notebook() -> int:
        return connection_number(master.connection._replace(timeout_s=2 * PATIENCE_S), way)

    assert asyncio.run(in_a_notebook()) == 0


def test_the_full_transport_carries_all_requests_once_it_was_needed(master: Master) -> None:
    ways = ["ask", "call", "ask", "call", "ask"]

    assert [connection_number(master.connection, way) for way in ways] == [0, 1, 1, 1, 1]


@both_ways
def test_threads_that_ask_at_once_have_a_connection_each(master: Master, way: str) -> None:
    together = threading.Barrier(3, timeout=PATIENCE_S)

    async def ask(client: Client) -> int:
        together.wait()
        return (await client.query("roles"))[0]

    with ThreadPoolExecutor(3) as threads:
        for _ in range(2):
            assert sorted(threads.map(getattr(master.connection, way), [ask] * 3)) == [0, 1, 2]


@both_ways
def test_a_request_is_answered_after_the_master_has_hung_up(master: Master, way: str) -> None:
    connection_number(master.connection, way)
    master.hang_up()

    assert connection_number(master.connection, way) == len(master.peers) - 1


@both_ways
def test_a_new_leader_is_found_and_remembered(master: Master, way: str) -> None:
    successor = Master()
    try:
        connection_number(master.connection, way)
        master.leader = Address(f"tcp://{successor.name}/master")

        assert [connection_number(master.connection, way) for _ in range(3)] == [0, 0, 0]
        assert master.refusals == 1
        assert len(successor.peers) == 1
    finally:
        successor.close()


def test_what_a_request_sets_on_its_client_does_not_reach_the_next(master: Master) -> None:
    async def swap(client: Client) -> float:
        before_s = client.failover_timeout_s
        client.failover_timeout_s = 60
        return before_s

    assert [master.connection.ask(swap) for _ in range(2)] == [0, 0]


def test_a_task_that_a_request_leaves_behind_is_cancelled(master: Master) -> None:
    async def leave(_client: Client) -> asyncio.Task[None]:
        return asyncio.create_task(asyncio.sleep(PATIENCE_S))

    assert master.connection.call(leave).cancelled()


@both_ways
def test_an_idle_connection_is_closed(master: Master, way: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(kept, "IDLE_S", 0.01)
    connection_number(master.connection, way)

    wait_until(lambda: master.lost == master.peers)
    wait_until(lambda: all(thread.name != "mesos-actor-idle" for thread in threading.enumerate()))


@both_ways
@pytest.mark.filterwarnings("ignore:.*fork.*:DeprecationWarning")  # the master's thread
def test_a_child_shares_no_connection_with_its_parent(master: Master, way: str) -> None:
    connection_number(master.connection, way)

    child = os.fork()
    if not child:
        status = 99
        try:
            status = connection_number(master.connection, way)
        finally:
            os._exit(status)

    assert os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]) == 1
    assert connection_number(master.connection, way) == 2


def test_ctrl_c_while_links_close_does_not_close_them_twice(master: Master, monkeypatch: pytest.MonkeyPatch) -> None:
    closed = []

    def close_and_interrupt(context: Any) -> None:
        closed.append(context)
        context.destroy(0)
        raise KeyboardInterrupt

    assert connection_number(master.connection, "ask") == 0
    with monkeypatch.context() as patch, pytest.raises(KeyboardInterrupt):
        patch.setattr(blocking, "close_context", close_and_interrupt)
        connection_number(master.connection, "call")

    assert len(closed) == 1
    assert connection_number(master.connection, "call") == 1


def test_ctrl_c_while_a_kept_channel_is_checked_closes_it(master: Master, monkeypatch: pytest.MonkeyPatch) -> None:
    interrupted = []

    def interrupt(channel: blocking.BlockingChannel) -> bool:
        interrupted.append(channel)  # as a notebook keeps the traceback
        raise KeyboardInterrupt

    assert connection_number(master.connection) == 0
    monkeypatch.setattr(blocking.BlockingChannel, "is_intact", interrupt)
    with pytest.raises(KeyboardInterrupt):
        connection_number(master.connection)

    wait_until(lambda: master.peers[0] in master.lost)
