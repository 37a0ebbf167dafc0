"""A peer of another release is refused with a sentence that names both releases, and has no effect."""

from __future__ import annotations

from collections.abc import Iterator

import msgspec
import pytest
import zmq

from mesos_actor import __version__
from mesos_actor.protocol.ids import ContainerId, Node, OperationId, Principal, Term, address
from mesos_actor.protocol.messages.agents import Ping
from mesos_actor.protocol.messages.questions import Query, Refused
from mesos_actor.transport import codec, releases
from mesos_actor.transport.security import Keys
from tests.transport.zmq_world import ZmqEnd, ZmqWorld

QUERY = Query(OperationId("op-1"), "status")


@pytest.fixture(params=[(codec.PROTOCOL_VERSION, "0.3.0"), ("9.1.0", "9.1.0")], ids=["previous", "later"])
def other_release(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> str:
    """Whoever dials claims this release."""
    first_version, release = request.param
    monkeypatch.setattr(codec, "__version__", first_version)
    return str(release)


def sentences_logged(end: ZmqEnd) -> list[object]:
    return [fields["text"] for event, fields in end.reports if event == "refused.other-release"]


def test_a_client_is_told_to_give_up(world: ZmqWorld, keys: Keys, other_release: str) -> None:
    master = world.listening(keys)
    client = world.end(keys)

    client.send(address(master.node, "master"), QUERY)
    world.run_until(lambda: bool(client.delivered))

    (answer,) = client.messages
    assert isinstance(answer, Refused)
    assert (answer.operation_id, answer.fatal) == (QUERY.operation_id, True)
    assert f"runs mesos-actor {__version__} and this client runs {other_release}," in answer.text
    assert sentences_logged(master) == [answer.text]
    assert master.delivered == []


def test_a_daemon_may_try_again_and_gets_no_order(world: ZmqWorld, keys: Keys, other_release: str) -> None:
    master = world.listening(keys)
    agent = world.listening(keys)

    agent.send(address(master.node, "master"), QUERY)
    world.run_until(lambda: bool(agent.delivered))
    master.send(address(agent.node, "agent"), Ping(Term(1)))
    world.run_until(lambda: bool(master.delivered))

    for message in (*agent.messages, *master.messages):
        assert isinstance(message, Refused)
        assert not message.fatal and other_release in message.text


def test_refusals_are_not_answered(world: ZmqWorld, keys: Keys, other_release: str) -> None:
    master = world.listening(keys)
    client = world.end(keys)

    client.send(address(master.node, "master"), Refused("invalid", "no"))
    client.send(address(master.node, "master"), QUERY)
    world.run_until(lambda: bool(client.delivered))
    world.settle()

    assert [getattr(message, "about", "") for message in client.messages] == ["Query"]


def test_an_executor_that_has_outlived_an_upgrade_is_served(world: ZmqWorld, keys: Keys, other_release: str) -> None:
    agent = world.listening(keys)
    executor = world.end(agent.transport.authorize_executor(ContainerId("c1")))

    executor.send(address(agent.node, "agent"), QUERY)
    world.run_until(lambda: bool(agent.delivered))

    assert agent.messages == [QUERY]


@pytest.mark.parametrize(
    ("principal", "is_served"),
    [("job:ann", True), ("ann", False), ("cluster", False), ("agent:h1", False), ("invited:7", False)],
)
def test_only_the_keys_of_tasks_are_served_in_any_release(principal: str, is_served: bool) -> None:
    assert releases.is_served("0.3.0", Principal(principal)) is is_served
    assert releases.is_served(__version__, Principal(principal))


def test_what_a_peer_claims_as_its_release_is_short_and_printable() -> None:
    assert releases.release_of("1.0\n" + "x" * 1_000) == "1.0" + "x" * 36


class OldListener:
    """Does with a new connection what release 0.3.0 does; tests/release/upgrade.py tries the real one."""

    def __init__(self) -> None:
        self.context: zmq.Context[zmq.Socket[bytes]] = zmq.Context()
        self.socket = self.context.socket(zmq.ROUTER)
        self.node = Node(f"tcp://127.0.0.1:{self.socket.bind_to_random_port('tcp://127.0.0.1')}")
        self.accepted: list[object] = []

    def serve(self) -> None:
        while self.socket.poll(0):
            routing_id, data = self.socket.recv_multipart()
            version, _, _, sequence, _, envelopes, *_ = msgspec.msgpack.decode(data)
            if version == 1 and sequence == 1:
                self.accepted += envelopes
            elif version == 1:
                self.socket.send_multipart([routing_id, msgspec.msgpack.encode([1, self.node, 1, 1, "not-first", []])])


@pytest.fixture
def old_master() -> Iterator[OldListener]:
    listener = OldListener()
    yield listener
    listener.context.destroy(linger=0)


@pytest.mark.parametrize("is_daemon", [False, True])
def test_the_dialler_speaks_for_a_listener_of_0_3_0(world: ZmqWorld, old_master: OldListener, is_daemon: bool) -> None:
    peer = world.listening(None) if is_daemon else world.end(None)

    def is_lost() -> bool:
        old_master.serve()
        return bool(peer.lost)

    peer.send(address(old_master.node, "master"), QUERY)
    world.run_until(is_lost)
    peer.send(address(old_master.node, "master"), QUERY)
    world.run_until(lambda: bool(peer.delivered or sentences_logged(peer)))

    (text,) = sentences_logged(peer) if is_daemon else [getattr(message, "text", "") for message in peer.messages]
    assert "runs mesos-actor 0.3.0 and" in str(text) and f"runs {__version__}," in str(text)
    assert old_master.accepted == []
