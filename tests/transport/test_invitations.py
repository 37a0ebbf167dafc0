"""Tokens, the files of a join, and what the keys of the invited may do on real sockets."""

from pathlib import Path

import pytest
import zmq
from msgspec.structs import replace

from mesos_actor.protocol.errors import SecurityError
from mesos_actor.protocol.ids import OperationId, Principal, Term, address
from mesos_actor.protocol.messages.access import Join, PublishedKeys
from mesos_actor.protocol.messages.agents import Ping
from mesos_actor.protocol.messages.clients import WhoLeads
from mesos_actor.protocol.messages.questions import Refused
from mesos_actor.protocol.messages.raft import WatchMasters
from mesos_actor.protocol.ownership import GONE, SCHEDULERS_PRINCIPAL
from mesos_actor.transport import key_files
from mesos_actor.transport.invitations import Joining, Token, has_joined
from mesos_actor.transport.routing.routes import relay_pass
from mesos_actor.transport.security import Keys, create_cluster_key, load_keys, published_text
from tests.transport.team_peers import heard_as
from tests.transport.zmq_world import ZmqEnd, ZmqWorld, cluster_keys


@pytest.fixture
def own(tmp_path: Path) -> Keys:
    return cluster_keys(tmp_path / "own")


def admit(master: ZmqEnd, principals: dict[bytes, str]) -> None:
    assert master.transport.authenticator is not None
    master.transport.authenticator.use_registered({key: Principal(name) for key, name in principals.items()})


def test_every_typo_in_a_token_is_noticed(own: Keys) -> None:
    text = str(token := Token.new("ann", own, ["10.0.0.1:5050"]))
    assert Token.parse(text) == token and own.secret not in (token.keys.secret, token.keys.cluster_secret)

    for at in range(len(text)):
        for wrong in (text[:at], text[:at] + text[at + 1 :], text[:at] + "bc"[text[at] == "b"] + text[at + 1 :], "é"):
            with pytest.raises(SecurityError, match="mistyped"):
                Token.parse(wrong)


def test_a_token_has_the_pass_and_the_listening_keys_during_a_rotation(own: Keys, tmp_path: Path) -> None:
    key_files.create_master_key(tmp_path / "own", "10.0.0.1", tmp_path / "m1")
    key_files.rotate(tmp_path / "own")
    (tmp_path / "m1/cluster.pub").write_bytes((tmp_path / "own/cluster.pub").read_bytes())
    rotated, master = load_keys(tmp_path / "own"), load_keys(tmp_path / "m1")

    keys = Token.new("", rotated, []).keys

    assert relay_pass(keys) == relay_pass(own) and {one.public for one in keys.masters} == {own.public, master.public}
    assert master.agents_secret == rotated.agents_secret != own.agents_secret


def test_an_attempt_is_repeated_with_its_key_and_another_token_gets_a_new_one(own: Keys, tmp_path: Path) -> None:
    directory, published = tmp_path / "ann", PublishedKeys(published_text(own).decode())
    first, second = (Token.new("ann", own, []) for _ in range(2))
    assert not Joining(first, directory).earlier_key() and not directory.exists()
    public = Joining(first, directory).new_key()
    assert Joining(first, directory).earlier_key() == public and not has_joined(directory)
    Joining(first, directory).complete(published)

    assert Joining(first, directory).earlier_key() == public and not Joining(second, directory).earlier_key()
    assert Joining(second, directory).new_key() != public == load_keys(directory).public.decode()
    with pytest.raises(SecurityError, match="another cluster"):
        Joining(Token.new("ann", cluster_keys(tmp_path / "other"), []), directory)
    with pytest.raises(SecurityError, match=r"holds cluster\.key"):
        Joining(first, tmp_path / "own")
    with pytest.raises(SecurityError, match=r"client\.key exists"):
        create_cluster_key(directory)


@pytest.mark.zmq
def test_the_invited_can_only_ask_to_join_and_are_cut_off_when_revoked(world: ZmqWorld, own: Keys) -> None:
    keys, master, join = Token.new("ann", own, []).keys, world.listening(own), Join(OperationId("o"), "", "h")
    assert heard_as(world, world.end(keys), master) == ""
    admit(master, {keys.public: "invited:1"})
    invited = world.end(keys)

    invited.send(address(master.node, "masters"), WatchMasters())  # as `join` does: dropped, but without a warning
    for actor, message in (("master", WhoLeads()), ("registry", join), ("agent", Ping(Term(1))), ("master", join)):
        invited.send(address(master.node, actor), message)
    world.run_until(lambda: bool(master.delivered))
    assert len(master.delivered) == 1 and master.transport.counters["dropped.only-invited"] == 3

    admit(master, {})
    world.run_until(lambda: bool(invited.lost))


@pytest.mark.zmq
def test_a_removed_host_is_told_so_and_none_of_its_messages_arrives(world: ZmqWorld, own: Keys) -> None:
    public, secret = zmq.curve_keypair()
    agent = world.listening(replace(own, public=public, secret=secret, cluster_secret=None, directory=None))
    master = world.listening(own)
    admit(master, {public: "retired:1"})

    agent.send(address(master.node, "master"), WhoLeads())
    world.run_until(lambda: bool(agent.delivered))

    answer = agent.delivered[0].message
    assert isinstance(answer, Refused) and answer.reason == GONE
    assert not master.delivered and master.transport.connected_at(agent.node, but=()) is None


@pytest.mark.zmq
def test_a_joined_agent_may_have_any_address_but_is_never_taken_for_a_master(world: ZmqWorld, own: Keys) -> None:
    public, secret = zmq.curve_keypair()
    keys = replace(own, public=public, secret=secret, cluster_secret=None, directory=None)
    master = world.listening(own)
    admit(master, {public: "agent:h/1"})
    moved, posing = (world.listening(keys, advertise_host=host) for host in ("192.0.2.7", "192.0.2.1"))
    master.transport.master_names = lambda: [posing.node.removeprefix("tcp://")]

    assert [heard_as(world, one, master) for one in (moved, posing)] == ["agent:h/1", ""]
    master.send(address(moved.node, "registry"), Ping(Term(1)))
    assert heard_as(world, master, moved, "agent") == "cluster" and len(moved.delivered) == 1


@pytest.mark.zmq
def test_a_master_gives_up_dialling_a_joined_agent_and_keeps_its_message_for_it(world: ZmqWorld, own: Keys) -> None:
    public, secret = zmq.curve_keypair()
    agent = world.listening(replace(own, public=public, secret=secret, cluster_secret=None, directory=None))
    master = world.listening(own)
    master.transport.master_names = lambda: ["m:1"]
    admit(master, {public: "agent:h/1"})

    master.send(address(agent.node, "agent"), Ping(Term(1)))
    world.run_until(lambda: master.transport._links[agent.node].dialled is None)

    assert heard_as(world, agent, master) == "agent:h/1"
    world.run_until(lambda: bool(agent.delivered))


@pytest.mark.zmq
@pytest.mark.parametrize(("name", "warnings"), [("ann", 1), (f"{SCHEDULERS_PRINCIPAL}1", 0)])
def test_a_withdrawn_key_is_warned_of_unless_it_was_a_scheduler_process(
    world: ZmqWorld, own: Keys, name: str, warnings: int
) -> None:
    keys = Token.new("ann", own, []).keys
    master = world.listening(own)
    master.transport.set_temporary_key(keys.public, Principal(name))
    peer = world.end(keys)
    assert heard_as(world, peer, master) == name

    master.transport.set_temporary_key(keys.public, None)
    admit(master, {})
    world.run_until(lambda: bool(master.lost))

    assert master.transport.counters["link_ended"] == warnings
