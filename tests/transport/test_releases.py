"""A peer of another release is refused with a sentence that names both releases, and has no effect."""

from __future__ import annotations

import pytest

from mesos_actor import __version__
from mesos_actor.protocol.ids import ContainerId, OperationId, Principal, Term, address
from mesos_actor.protocol.messages.agents import Ping
from mesos_actor.protocol.messages.questions import Query, Refused
from mesos_actor.transport import codec, releases
from mesos_actor.transport.security import Keys
from tests.transport.zmq_world import ZmqEnd, ZmqWorld

QUERY = Query(OperationId("op-1"), "status")


@pytest.fixture(params=[(codec.PROTOCOL_VERSION, "an unknown release"), ("9.1.0", "9.1.0")], ids=["unnamed", "named"])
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
    assert answer.operation_id == QUERY.operation_id
    assert answer.fatal is True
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
    assert releases.is_served("0.4.0", Principal(principal)) is is_served
    assert releases.is_served(__version__, Principal(principal))


def test_what_a_peer_claims_as_its_release_is_short_and_printable() -> None:
    assert releases.release_of("1.0\n" + "x" * 1_000) == "1.0" + "x" * 36
