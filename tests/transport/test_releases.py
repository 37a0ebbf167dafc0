"""A peer whose release is too far away is refused with a sentence that names both releases, and has no effect."""

import pytest

from mesos_actor import __version__
from mesos_actor.protocol.ids import ContainerId, Node, OperationId, Principal, Term, address
from mesos_actor.protocol.messages.agents import Ping
from mesos_actor.protocol.messages.questions import Query, Refused
from mesos_actor.protocol.releases import Release
from mesos_actor.transport import codec, releases
from mesos_actor.transport.security import Keys
from tests.transport.zmq_world import ZmqEnd, ZmqWorld

CLIENT = Node("peer:1")
DAEMON = Node("tcp://h:1")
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


def test_a_daemon_may_try_again_and_gets_no_request(world: ZmqWorld, keys: Keys, other_release: str) -> None:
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
    assert releases.is_served(CLIENT, "0.5.0", Principal(principal), may_client_be_newer=True) is is_served
    assert releases.is_served(CLIENT, __version__, Principal(principal), may_client_be_newer=False)


@pytest.mark.parametrize(
    ("dialler", "at_agent", "served"),
    [(CLIENT, False, "0.9.3 0.10.7"), (CLIENT, True, "0.9.3 0.10.7 0.11.0"), (DAEMON, False, "0.9.3 0.10.7 0.11.0")],
)
def test_who_is_served_by_0_10(monkeypatch: pytest.MonkeyPatch, dialler: Node, at_agent: bool, served: str) -> None:
    monkeypatch.setattr("mesos_actor.protocol.releases.THIS", Release(0, 10))

    for version in ("0.1.0", "0.8.9", "0.9.3", "0.10.7", "0.11.0", "0.12.0", "1.10.0", "x"):
        is_served = releases.is_served(dialler, version, Principal("ann"), may_client_be_newer=at_agent)
        assert is_served == (version in served.split())


@pytest.mark.parametrize(
    ("dialler", "version", "remedy"),
    [(CLIENT, "0.11.0", "0.10 for the client"), (DAEMON, "0.8.0", "0.9 at h:1"), (DAEMON, "0.12.0", "0.11 at m:1")],
)
def test_a_refusal_names_what_to_install(
    monkeypatch: pytest.MonkeyPatch, dialler: Node, version: str, remedy: str
) -> None:
    monkeypatch.setattr("mesos_actor.protocol.releases.THIS", Release(0, 10))

    assert releases.describe_mismatch(Node("tcp://m:1"), dialler, version).endswith(f"install mesos-actor {remedy}")


def test_what_a_peer_claims_as_its_release_is_short_and_printable() -> None:
    assert releases.release_of("1.0\n" + "x" * 1_000) == "1.0" + "x" * 36
