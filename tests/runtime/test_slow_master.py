"""A master that answers late gets each request once for each connection, from both kinds of client."""

import asyncio
from collections.abc import Callable
from typing import Any
from unittest.mock import Mock

import pytest

from mesos_actor.protocol.ids import Address, OperationId, node_of
from mesos_actor.protocol.known_masters import KnownMasters
from mesos_actor.protocol.messages.questions import Leader, Query, QueryResult, WhoLeads
from mesos_actor.runtime import client as client_module
from mesos_actor.runtime.channels import KEEP_S, LOST_S, UnansweredRequests, blocking
from mesos_actor.runtime.client import Client
from mesos_actor.runtime.connection import Connection
from mesos_actor.transport.master_list import ListFollower
from mesos_actor.transport.zmq import ZmqTransport
from tests.patience import PATIENCE_S

MASTER = Address("tcp://10.0.0.1:5050/master")
QUERY = Query(OperationId("q"), "roles")


class SlowMaster:
    """Notes the queries that arrive, and answers only when told to. Create it on a running loop."""

    def __init__(self) -> None:
        self.queries: list[tuple[Address, Query]] = []
        self.probes: list[tuple[Address, WhoLeads]] = []
        self.transport = ZmqTransport(
            security=None, on_deliver=self._note, on_link_lost=lambda _: None, listen="tcp://127.0.0.1:0"
        )
        self.connection = Connection(self.transport.node.removeprefix("tcp://"), insecure=True, timeout_s=PATIENCE_S)

    def _note(self, _actor: str, sender: Address, _principal: str, _cause: str, message: Any) -> None:
        if isinstance(message, Query):
            self.queries.append((sender, message))
        elif isinstance(message, WhoLeads):
            self.probes.append((sender, message))

    def answer(self, number: int) -> None:
        sender, query = self.queries[number]
        self.transport.send(sender, "master", "", QueryResult(query.operation_id, ("7",)))
        self.transport.flush()


async def until(is_true: Callable[[], object]) -> None:
    async with asyncio.timeout(PATIENCE_S):
        while not is_true():
            await asyncio.sleep(0.005)


@pytest.fixture
def attempts(monkeypatch: pytest.MonkeyPatch) -> list[Address]:
    """The masters for which a client has begun to wait. Its waits are short."""
    asked: list[Address] = []
    ask = Client.ask

    async def noting(client: Client, to: Address, *rest: Any) -> Any:
        asked.append(to)
        return await ask(client, to, *rest)

    monkeypatch.setattr(Client, "ask", noting)
    monkeypatch.setattr(blocking, "CONNECT_S", PATIENCE_S)
    for name in ("ASK_FIRST_S", "ASK_AGAIN_S", "MAX_ASK_AGAIN_S"):
        monkeypatch.setattr(client_module, name, 0.02)
    return asked


@pytest.mark.slow
@pytest.mark.parametrize("way", ["ask", "call"])
@pytest.mark.parametrize("connections", [1, 2])
def test_a_query_is_sent_once_for_each_connection(attempts: list[Address], way: str, connections: int) -> None:
    async def play() -> None:
        master = SlowMaster()
        try:
            asking = asyncio.create_task(asyncio.to_thread(getattr(master.connection, way), lambda c: c.query("roles")))
            await until(lambda: master.queries)
            if connections == 2:
                master.transport._end_link(master.transport._links[node_of(master.queries[0][0])], "disconnected")
                await until(lambda: len(master.queries) > 1)

            attempts.clear()
            await until(lambda: len(attempts) > 5)
            master.answer(-1)

            assert await asking == [7]
            assert len(master.queries) == connections
            assert len(master.probes) <= connections
        finally:
            master.transport.close()

    asyncio.run(play())


@pytest.mark.slow
@pytest.mark.parametrize("way", ["ask", "call"])
def test_an_answer_counts_that_came_while_the_client_waited_for_another(attempts: list[Address], way: str) -> None:
    async def ask_both(client: Client) -> object:
        other = Query(OperationId("other"), "roles")
        assert await client.ask(client.masters[0], QUERY, QUERY.operation_id, 0.01) is None
        assert await client.ask(client.masters[0], other, other.operation_id, PATIENCE_S) is not None
        return await client.ask(client.masters[0], QUERY, QUERY.operation_id, 0.01)

    async def play() -> None:
        master = SlowMaster()
        try:
            asking = asyncio.create_task(asyncio.to_thread(getattr(master.connection, way), ask_both))
            await until(lambda: len(master.queries) == 2)
            master.answer(0)
            master.answer(1)

            assert await asking == QueryResult(QUERY.operation_id, ("7",))
        finally:
            master.transport.close()

    asyncio.run(play())


@pytest.mark.slow
@pytest.mark.parametrize("way", ["ask", "call"])
def test_a_single_master_that_is_slow_is_not_called_unreachable(attempts: list[Address], way: str) -> None:
    async def explain_silence(client: Client) -> str:
        await client.query("roles")
        assert await client.ask(client.masters[0], QUERY, QUERY.operation_id, 0.01) is None
        return client.hint()

    async def play() -> None:
        master = SlowMaster()
        try:
            asking = asyncio.create_task(asyncio.to_thread(getattr(master.connection, way), explain_silence))
            await until(lambda: master.queries)
            master.answer(0)

            assert "takes connections, but is slow" in await asking
        finally:
            master.transport.close()

    asyncio.run(play())


@pytest.mark.slow
@pytest.mark.parametrize("way", ["ask", "call"])
def test_a_query_that_the_master_has_read_and_forgotten_is_repeated(
    attempts: list[Address], monkeypatch: pytest.MonkeyPatch, way: str
) -> None:
    monkeypatch.setattr("mesos_actor.runtime.channels.LOST_S", 10 * PATIENCE_S)

    async def play() -> None:
        master = SlowMaster()
        try:
            asking = asyncio.create_task(asyncio.to_thread(getattr(master.connection, way), lambda c: c.query("roles")))
            await until(lambda: master.probes)
            assert len(master.queries) == 1

            sender, probe = master.probes[0]
            master.transport.send(sender, "master", "", Leader(MASTER, probe.operation_id))
            master.transport.flush()
            await until(lambda: len(master.queries) == 2)
            master.answer(1)

            assert await asking == [7]
        finally:
            master.transport.close()

    asyncio.run(play())


def seconds_of_sending(to: Address, step_s: int = 1) -> list[int]:
    """When a request is sent whose caller asks in vain for three minutes."""
    unanswered = UnansweredRequests()
    sent_s = []
    for now_s in range(0, 180, step_s):
        pending, to_send = unanswered.begin(to, QUERY, QUERY.operation_id, now_s)
        unanswered.keep(to, QUERY, QUERY.operation_id, pending, now_s)
        if to_send is QUERY:
            sent_s.append(now_s)
    return sent_s


def test_a_request_that_a_master_may_have_forgotten_is_repeated_ever_more_rarely() -> None:
    assert seconds_of_sending(MASTER) == [0, LOST_S, 3 * LOST_S, 7 * LOST_S]


def test_an_agent_gets_every_repetition() -> None:
    assert seconds_of_sending(Address("tcp://10.0.0.2:5051/agent"), step_s=5) == list(range(0, 180, 5))


def test_an_abandoned_request_is_forgotten() -> None:
    unanswered = UnansweredRequests()
    for name, now_s in ((OperationId("old"), 0.0), (OperationId("new"), KEEP_S + 1)):
        unanswered.keep(MASTER, QUERY, name, unanswered.begin(MASTER, QUERY, name, now_s)[0], now_s)

    node = node_of(MASTER)
    assert not unanswered.store_answer(node, OperationId("old"), QUERY)
    assert unanswered.store_answer(node, OperationId("new"), QUERY)


def test_a_search_for_the_leader_asks_a_silent_master_for_its_list_once() -> None:
    other = Address("tcp://10.0.0.2:5050/master")
    outlet = Mock(now_us=lambda: 0)
    follower = ListFollower(KnownMasters.of([MASTER, other]))
    follower.start(outlet)

    for master in (other, MASTER, other, MASTER):
        follower.watch(master)

    assert outlet.send.call_count == 2
