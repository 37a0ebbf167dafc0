"""Floods: whoever sends more than is taken waits alone, is held back, and is cut off in the end."""

import asyncio
from collections import Counter
from unittest.mock import Mock

import msgspec
import pytest
from msgspec.structs import replace

from mesos_actor.protocol.ids import (
    AgentId,
    ContainerId,
    ExecutorId,
    FrameworkId,
    OperationId,
    Principal,
    Term,
    address,
)
from mesos_actor.protocol.messages.agents import Ping
from mesos_actor.protocol.messages.http import FrameworkCall
from mesos_actor.protocol.messages.questions import Query
from mesos_actor.protocol.messages.scheduler import FromExecutor, Refused, Teardown
from mesos_actor.transport import zmq_sending
from mesos_actor.transport.codec import (
    FRAME_TARGET_MESSAGES,
    MAX_CLIENT_VALUES,
    MAX_FRAME_MESSAGES,
    Batch,
    encode_header,
)
from mesos_actor.transport.intake import CHUNK, MESSAGE_COST_BYTES
from mesos_actor.transport.security import CLUSTER, Keys
from mesos_actor.transport.settings import TransportSettings
from mesos_actor.transport.zmq_receiving import Receiver
from tests.transport.conformance import pings
from tests.transport.team_peers import bob, connected
from tests.transport.zmq_world import QUICK, ZmqEnd, ZmqWorld

__all__ = ["bob"]

pytestmark = pytest.mark.zmq


class Busy:
    """A process that takes nothing until it is told to."""

    def __init__(self, end: ZmqEnd, urgent: frozenset[str] = frozenset()) -> None:
        self.waiting = 1_000_000
        end.transport.regulate(lambda: self.waiting, urgent)


def send_frame(world: ZmqWorld, flooder: ZmqEnd, count: int) -> None:
    """One frame of so many tiny messages over the flooder's standing connection, past its own bounds."""
    dialled = next(iter(flooder.transport._dialled.values())).dialled
    assert dialled is not None
    one = Batch()
    one.add("master", "flood", "", Teardown(FrameworkId("")))
    header = encode_header(flooder.node, dialled.outgoing.epoch, dialled.outgoing.stamp(), count)
    dialled.socket.send(header + bytes(one._envelopes) * count)


def test_a_frame_of_too_many_messages_ends_the_link_and_says_why(world: ZmqWorld, keys: Keys, bob: Keys) -> None:
    master, flooder, other = world.listening(keys), world.end(bob), world.end(keys)
    connected(world, flooder, master)
    connected(world, other, master)
    send_frame(world, flooder, MAX_FRAME_MESSAGES + 1)
    world.run_until(lambda: bool(flooder.lost and master.lost))

    assert ("link_ended", "peer:too-many-messages-in-a-frame") in [(e, f.get("reason")) for e, f in flooder.reports]
    assert len(master.delivered) == 2
    assert other.lost == []


@pytest.mark.parametrize("is_first", [True, False])
def test_a_clients_message_of_too_many_values_is_refused_undecoded(
    world: ZmqWorld, keys: Keys, bob: Keys, is_first: bool
) -> None:
    master, client, agent = world.listening(keys), world.end(bob), world.end(keys)
    if not is_first:
        connected(world, client, master)
        master.delivered.clear()
    to, dense = address(master.node, "master"), FrameworkCall({"a": [0] * MAX_CLIENT_VALUES})
    long = FrameworkCall({"a": "x" * 2 * MAX_CLIENT_VALUES})
    client.send(to, dense)
    client.send(to, long)
    world.run_until(lambda: bool(client.delivered and master.delivered))
    agent.send(to, dense)
    world.run_until(lambda: len(master.delivered) == 2)

    refusal = client.delivered[0].message
    assert isinstance(refusal, Refused)
    assert refusal.reason == "malformed"
    assert refusal.about == "FrameworkCall"
    assert "values or more" in refusal.text
    assert [found.message for found in master.delivered] == [long, dense]


def test_long_unreadable_frames_are_read_one_at_a_time(
    world: ZmqWorld, keys: Keys, bob: Keys, monkeypatch: pytest.MonkeyPatch
) -> None:
    master, flooder = world.listening(keys), world.end(bob)
    connected(world, flooder, master)
    counters, drain = master.transport.counters, master.transport._receiver.drain_router
    emptied: list[bool] = []

    def noted(budget: int) -> bool:
        before = counters["dropped.undecodable"]
        is_empty = drain(budget)
        emptied.extend([is_empty] * (counters["dropped.undecodable"] - before))
        return is_empty

    monkeypatch.setattr(master.transport._receiver, "drain_router", noted)
    dialled = next(iter(flooder.transport._dialled.values())).dialled
    assert dialled is not None
    for _ in range(3):
        dialled.socket.send(bytes(300_000))
    world.run_until(lambda: len(emptied) == 3)

    assert emptied == [False] * 3, "after each of them the loop has its turn before the socket is read again"


def test_a_long_queue_waits_encoded_and_in_order(world: ZmqWorld, keys: Keys, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("mesos_actor.transport.zmq_receiving.MAX_DECODED_MESSAGES", 0)
    master, agent = world.listening(keys), world.end(keys)
    connected(world, agent, master)
    read_late = Mock(wraps=master.transport._receiver._decode_late)
    monkeypatch.setattr(master.transport._receiver, "_decode_late", read_late)
    busy, intake = Busy(master), master.transport._receiver.intake
    agent.send(address(master.node, "master"), Ping(Term(1)))
    world.run_until(lambda: intake.cost_bytes > 0)
    first_bytes = intake.cost_bytes
    agent.send(address(master.node, "master"), Ping(Term(2)))
    world.run_until(lambda: intake.cost_bytes > first_bytes)
    busy.waiting = 0
    world.run_until(lambda: len(master.delivered) == 3)

    assert [found.message for found in master.delivered] == [Ping(Term(n)) for n in range(3)]
    assert read_late.call_count == 1


@pytest.mark.slow
def test_a_question_does_not_wait_behind_anothers_flood(world: ZmqWorld, keys: Keys, bob: Keys) -> None:
    master, flooder, asker = world.listening(keys), world.end(bob), world.end(keys)
    connected(world, flooder, master)
    connected(world, asker, master)
    busy = Busy(master)
    send_frame(world, flooder, MAX_FRAME_MESSAGES)
    world.run_until(lambda: master.transport.crowded)
    asker.send(address(master.node, "master"), Ping(Term(7)))
    world.run_until(lambda: len(master.transport._receiver.intake.turns) == 2)
    del master.delivered[:]
    busy.waiting = 0
    world.run_until(lambda: any(found.message == Ping(Term(7)) for found in master.delivered))
    before = [found.message for found in master.delivered].index(Ping(Term(7)))
    world.run_until(lambda: len(master.delivered) == MAX_FRAME_MESSAGES + 1)

    assert before < 100
    assert {found.principal for found in master.delivered} == {CLUSTER, Principal("bob")}


@pytest.mark.parametrize("limit", ["max_waiting_bytes", "max_waiting_clients_bytes", "max_waiting_total_bytes"])
def test_a_peer_that_fills_its_queue_is_cut_off_after_its_messages(
    world: ZmqWorld, keys: Keys, bob: Keys, limit: str
) -> None:
    tight = msgspec.structs.replace(QUICK, **{limit: 1 << 19})
    master, flooder, leaver = world.listening(keys, settings=tight), world.end(bob), world.end(keys)
    connected(world, flooder, master)
    connected(world, leaver, master)
    busy = Busy(master)
    leaver.send(address(master.node, "master"), *pings(3))
    world.run_until(lambda: master.transport.crowded)
    leaver.transport.close()
    for _ in range(4):
        send_frame(world, flooder, FRAME_TARGET_MESSAGES)
    world.run_until(lambda: bool(flooder.lost))

    assert ("link_ended", "peer:sends-more-than-is-taken") in [(e, f.get("reason")) for e, f in flooder.reports]
    assert master.transport.counters["dropped.cut-off"] == 4 * FRAME_TARGET_MESSAGES
    assert master.lost == [flooder.node]
    busy.waiting = 0
    world.run_until(lambda: len(master.lost) == 2)
    assert master.messages[-3:] == pings(3)
    assert master.story[-1] == leaver.node
    assert master.transport._receiver.intake.clients_bytes == 0


def test_a_socket_that_is_never_empty_is_read_once_a_round_however_often_it_is_told_of(
    world: ZmqWorld, keys: Keys, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Else each time adds another look to every later round, until the process does nothing but read."""
    master, client = world.listening(keys), world.end(keys)
    connected(world, client, master)
    dialled = next(iter(client.transport._dialled.values())).dialled
    assert dialled is not None
    looks: Counter[str] = Counter()
    with monkeypatch.context() as patch:
        patch.setattr(Receiver, "drain_router", lambda *_: looks.update(["router"]))
        patch.setattr(Receiver, "drain_dialled", lambda *_: looks.update(["dialled"]))
        for _ in range(20):
            master.transport._receiver.on_router_readable()
            client.transport._receiver.on_dialled_readable(dialled)
        world.loop.run_until_complete(asyncio.sleep(0))

    assert 1 < looks["router"] < 10
    assert 1 < looks["dialled"] < 10


def test_a_permitted_burst_does_not_cut_a_peer_off() -> None:
    settings = TransportSettings()
    most = settings.max_queued_bytes + settings.max_queued_messages * MESSAGE_COST_BYTES

    assert most <= settings.max_waiting_bytes


@pytest.mark.parametrize(
    "limits",
    [{"max_unread_bytes": 4 << 20, "high_water_frames": 2}, {"max_unsent_bytes": 16 << 20}],
    ids=["in our queue", "in ZeroMQ's"],
)
def test_a_client_that_reads_no_answers_is_cut_off_by_its_key(
    world: ZmqWorld, keys: Keys, bob: Keys, limits: dict[str, int]
) -> None:
    tight = msgspec.structs.replace(QUICK, **limits)
    master, reader = world.listening(keys, settings=tight), world.end(bob, settings=tight)
    connected(world, reader, master)
    # The outcome must not depend on the timing of pings.
    no_pings = msgspec.structs.replace(tight, high_water_frames=2, heartbeat_interval_ms=0)
    silent = [world.end(bob, settings=no_pings) for _ in range(2)]
    for client in silent:
        connected(world, client, master)
        dialled = next(iter(client.transport._dialled.values())).dialled
        assert dialled is not None
        world.loop.remove_reader(dialled._descriptor)
    answer = FromExecutor(FrameworkId("f"), AgentId("a"), ExecutorId("e"), b"x" * 1_000_000)
    # What the kernel has taken is not ours to count, and it may grow a receive buffer to 32 MiB (tcp_rmem).
    for count in range(1, 201):
        for found in master.delivered:
            master.send(found.sender, answer)
        world.run_until(lambda count=count: len(reader.delivered) == count)
        if len(master.lost) == 2:
            break
    world.run_until(lambda: len(master.lost) == 2)

    assert {client.node for client in silent} == set(master.lost)
    assert master.transport.counters["link_ended"] == 2


@pytest.mark.slow
def test_a_connection_that_we_made_is_held_back_and_nothing_of_it_is_lost(world: ZmqWorld, keys: Keys) -> None:
    settings = replace(QUICK, high_water_frames=2, max_waiting_bytes=1)
    agent, master = world.listening(keys), world.end(keys, settings=settings)
    connected(world, master, agent)
    busy = Busy(master)
    sender = agent.delivered[0].sender
    for n in range(200):
        agent.send(sender, *pings(300))
        if n % 50 == 0:
            world.settle()
    world.settle()
    held = master.transport.counters["messages_received"]
    busy.waiting = 0
    world.run_until(lambda: len(master.delivered) == 60_000)

    assert held < 1_000
    assert master.lost == agent.lost == []


def test_messages_for_urgent_ports_pass_the_queue_unless_an_unauthenticated_client_sends_them(
    world: ZmqWorld, keys: Keys, bob: Keys
) -> None:
    master, replica, stranger = world.listening(keys), world.end(keys), world.end(bob)
    connected(world, replica, master)
    connected(world, stranger, master)
    Busy(master, urgent=frozenset({"registry"}))
    del master.delivered[:]
    stranger.send(address(master.node, "registry"), Ping(Term(1)))
    world.run_until(lambda: master.transport.crowded)
    replica.send(address(master.node, "master"), Ping(Term(2)))
    replica.send(address(master.node, "registry"), Ping(Term(3)))
    world.run_until(lambda: bool(master.delivered))

    assert master.messages == [Ping(Term(3))]


@pytest.mark.parametrize("size_bytes", [10_000, 100_000])
def test_executors_that_read_nothing_share_one_limit(
    world: ZmqWorld, keys: Keys, monkeypatch: pytest.MonkeyPatch, size_bytes: int
) -> None:
    """Each is sent less than its own limit, but if need be more than the kernel's buffers, whose size varies."""
    monkeypatch.setattr(zmq_sending, "COUNT_EVERY_BYTES", 1 << 16)
    monkeypatch.setattr(zmq_sending, "EXECUTORS_FACTOR", 1 / 32)
    settings = replace(QUICK, heartbeat_interval_ms=0, max_unsent_bytes=64_000_000, max_unread_bytes=1 << 40)
    agent = world.listening(keys, settings=settings)
    for number in range(8):
        own = agent.transport.authorize_executor(ContainerId(f"c{number}"))
        executor = world.end(own, settings=replace(settings, high_water_frames=2))
        connected(world, executor, agent)
        dialled = next(iter(executor.transport._dialled.values())).dialled
        assert dialled is not None
        world.loop.remove_reader(dialled._descriptor)
    message = FromExecutor(FrameworkId("f"), AgentId("a"), ExecutorId("e"), bytes(size_bytes))
    for _ in range(60_000_000 // size_bytes):
        if agent.transport.counters["cut_off"]:
            break
        for found in agent.delivered:
            agent.send(found.sender, message)
        world.loop.run_until_complete(asyncio.sleep(0.001))

    assert agent.transport.counters["cut_off"] > 0


def test_the_queries_of_a_client_that_has_gone_are_dropped_but_not_its_requests(
    world: ZmqWorld, keys: Keys, bob: Keys
) -> None:
    master, client = world.listening(keys), world.end(bob)
    connected(world, client, master)
    del master.delivered[:]
    busy = Busy(master)
    request = Teardown(FrameworkId("job"))
    for message in (Query(OperationId("q"), "roles"), request):
        client.send(address(master.node, "master"), message)
    world.run_until(lambda: master.transport.waiting_messages == 2)

    client.transport.close()
    world.run_until(lambda: bool(master.transport._receiver.unreported))
    busy.waiting = 0
    world.run_until(lambda: bool(master.lost))

    assert [found.message for found in master.delivered] == [request]


def test_at_a_slow_process_nobody_stands_behind_more_than_a_chunk_of_a_user(
    world: ZmqWorld, keys: Keys, bob: Keys
) -> None:
    master, user, agent = world.listening(keys), world.end(bob), world.end(keys)
    connected(world, user, master)
    connected(world, agent, master)
    del master.delivered[:]
    handled = 0
    master.transport.regulate(lambda: len(master.delivered) - handled, frozenset())

    def run_slow_turn() -> None:
        nonlocal handled
        handled = min(handled + 1, len(master.delivered))
        master.transport.deliver_waiting(100_000_000)
        world.loop.run_until_complete(asyncio.sleep(0))

    run_slow_turn()
    send_frame(world, user, 200)
    world.run_until(lambda: master.transport.crowded)
    for _ in range(50):
        run_slow_turn()
    agent.send(address(master.node, "master"), Ping(Term(7)))
    world.run_until(lambda: master.delivered[-1].principal == CLUSTER)

    assert len(master.delivered) - handled <= CHUNK + 1
    for _ in range(200):
        run_slow_turn()
    assert len(master.delivered) == 201
