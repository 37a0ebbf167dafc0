"""The rotation of the cluster's key, and agents' own keys, on real sockets."""

import shutil
from pathlib import Path

import pytest
import zmq

from mesos_actor.protocol.errors import SecurityError
from mesos_actor.protocol.ids import ContainerId
from mesos_actor.transport import key_files, zap
from mesos_actor.transport.link import Outgoing
from mesos_actor.transport.security import Keys, create_client_key, load_keys, replace_file
from mesos_actor.transport.zmq_links import empty_frame
from tests.transport.team_peers import heard_as
from tests.transport.zmq_world import ZmqWorld, cluster_keys

pytestmark = pytest.mark.zmq
HOST = "127.0.0.1"


@pytest.fixture
def own(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A master's key directory, which is checked often."""
    monkeypatch.setattr(zap, "_CHECK_S", 0.02)
    cluster_keys(tmp_path / "own")
    return tmp_path / "own"


def client_of(own: Path, name: str) -> Keys:
    (own / "authorized" / f"{name}.pub").write_text(create_client_key(own.parent / name))
    shutil.copy(own / "cluster.pub", own.parent / name)
    return load_keys(own.parent / name)


def test_both_keys_work_until_the_previous_is_retired_and_nothing_restarts(world: ZmqWorld, own: Path) -> None:
    stolen = load_keys(Path(shutil.copytree(own, own.parent / "stolen")))
    before, alice, thief = world.listening(load_keys(own)), world.end(client_of(own, "alice")), world.end(stolen)
    executors = [before.transport.authorize_executor(ContainerId("e"), seed) for seed in (zmq.curve_keypair()[1], b"")]
    assert [heard_as(world, one, before) for one in (alice, thief)] == ["alice", "cluster"]

    key_files.rotate(own)
    after, new = world.listening(load_keys(own)), load_keys(own).public
    assert [heard_as(world, *pair) for pair in ((after, before), (alice, after))] == ["cluster", "alice"]
    assert heard_as(world, before, world.listening(load_keys(own))) == "cluster"
    assert load_keys(own).fingerprint == stolen.fingerprint and not (alice.lost or before.lost)

    key_files.retire(own)
    shutil.copy(own / "cluster.pub", own.parent / "alice")
    world.run_until(lambda: bool(thief.lost) and {before.node, after.node} <= set(alice.lost))
    world.run_until(lambda: before.node in after.lost and after.node in before.lost)
    # Both ends have changed their keys, so the news of the second break may still end the next link.
    assert [heard_as(world, one, before) or heard_as(world, one, before) for one in (after, alice)] == [
        "cluster",
        "alice",
    ]
    old = [stolen, *filter(None, executors)]
    knowing_the_new = [world.end(Keys(new, one.public, one.secret)) for one in old]
    assert [heard_as(world, one, before) for one in knowing_the_new] == ["", "executor:e", ""]
    assert not (own / "previous.key").exists() and load_keys(own).fingerprint == stolen.fingerprint


def test_a_masters_own_key_outlives_a_rotation_and_can_be_revoked(world: ZmqWorld, own: Path) -> None:
    hosts = {"a": HOST, "b": "10.0.0.2"}  # the second is reached by another name than the listed one

    def publish() -> None:
        for name in (*hosts, "alice"):
            shutil.copy(own / "cluster.pub", own.parent / name)

    client_of(own, "alice")
    for name, host in hosts.items():
        key_files.create_master_key(own, host, own.parent / name)
    publish()
    a, b = (world.listening(load_keys(own.parent / name)) for name in hosts)
    alice, operator = world.end(load_keys(own.parent / "alice")), world.end(load_keys(own))
    assert [heard_as(world, one, b) for one in (a, alice, operator)] == ["cluster", "alice", "cluster"]
    assert heard_as(world, alice, a) == "alice"
    assert load_keys(own).secret not in b"".join(path.read_bytes() for path in (own.parent / "a").rglob("*.*"))

    for step, count in ((key_files.rotate, 2), (key_files.retire, 1)):
        step(own)
        publish()
        sealing = load_keys(own).sealing_keys
        world.run_until(lambda: all(one.transport.keys.sealing_keys == sealing for one in (a, b)))  # noqa: B023
        assert len(sealing) == count
    assert heard_as(world, alice, a) == "alice" and not (alice.lost or b.node in a.lost)

    assert key_files.revoke(own, "10.0.0.2") == ["cluster.pub"]
    publish()
    world.run_until(lambda: b.node in a.lost)
    assert heard_as(world, b, a) == heard_as(world, world.end(load_keys(own.parent / "alice")), b) == ""
    with pytest.raises(SecurityError, match="does not admit"):
        load_keys(own.parent / "b")
    with pytest.raises(SecurityError, match="no key of its own"):
        key_files.revoke(own, "10.0.0.2")


@pytest.mark.parametrize("is_connected", [True, False])
def test_a_client_leaves_a_revoked_master_that_goes_on(world: ZmqWorld, own: Path, is_connected: bool) -> None:
    client_of(own, "alice")
    key_files.create_master_key(own, HOST, own.parent / "stolen")
    shutil.copy(own / "cluster.pub", own.parent / "alice")
    thief = world.listening(load_keys(own.parent / "stolen"))
    alice = world.end(load_keys(own.parent / "alice"))
    assert not is_connected or heard_as(world, alice, thief) == "alice"

    key_files.revoke(own, HOST)
    shutil.copy(own / "cluster.pub", own.parent / "alice")
    world.run_until(lambda: not is_connected or thief.node in alice.lost)
    assert heard_as(world, alice, thief) == ""


def test_a_master_with_its_own_key_revokes_agents_but_not_masters(own: Path) -> None:
    for host in (HOST, "10.0.0.7"):
        key_files.create_agent_key(own, host, own.parent / host)
    key_files.create_master_key(own, HOST, master := own.parent / "master")

    assert key_files.revoke(master, "10.0.0.7") == ["authorized/10.0.0.7.agent"]
    with pytest.raises(SecurityError, match=r"does not hold cluster\.key"):
        key_files.revoke(master, HOST)
    assert [path.stem for path in (master / "authorized").iterdir()] == [HOST]


@pytest.mark.parametrize("steps", [0, 1, 2, 3])
def test_an_interrupted_rotation_leaves_the_old_key(own: Path, monkeypatch: pytest.MonkeyPatch, steps: int) -> None:
    key_files.create_agent_key(own, HOST, own.parent / "agent")
    before, done = load_keys(own), list[Path]()

    def interrupted(path: Path, content: bytes, mode: int) -> None:
        if len(done) == steps:
            raise SecurityError("the disk is full")
        done.append(path)
        replace_file(path, content, mode)

    with monkeypatch.context() as patch, pytest.raises(SecurityError):
        patch.setattr(key_files, "replace_file", interrupted)
        key_files.rotate(own)

    assert load_keys(own).cluster_secrets == before.cluster_secrets
    key_files.rotate(own)
    assert load_keys(own).previous_secret == before.secret
    assert load_keys(own).previous_agents_public == before.agents_public != load_keys(own).agents_public
    with pytest.raises(SecurityError, match="under way"):
        key_files.rotate(own)


@pytest.mark.slow
def test_an_agents_own_key_is_not_the_clusters_in_either_direction(world: ZmqWorld, own: Path) -> None:
    (own / "authorized" / "x.sasl").write_text("secret")
    key_files.create_agent_key(own, HOST, own.parent / "agent")
    keys, alice = load_keys(own.parent / "agent"), world.end(client_of(own, "alice"))
    shutil.copy(own / "authorized" / "alice.pub", own.parent / "agent" / "authorized")
    master, agent, dialled = world.listening(load_keys(own)), world.listening(keys), world.listening(keys)
    executor = world.end(agent.transport.authorize_executor(ContainerId("e")))

    assert heard_as(world, agent, master) == f"agent:{HOST}"
    assert [heard_as(world, one, dialled, "agent") for one in (master, alice)] == ["cluster", "alice"]
    assert heard_as(world, dialled, master) == f"agent:{HOST}"
    assert heard_as(world, executor, agent, "agent") == "executor:e"
    assert heard_as(world, world.end(load_keys(own)), agent, "master") == ""  # it cannot pose as a master
    files = b"".join(path.read_bytes() for path in (own.parent / "agent").rglob("*.*"))
    assert load_keys(own).secret not in files and b"secret" not in files

    (own / "authorized" / f"{HOST}.agent").unlink()
    world.run_until(lambda: {agent.node, dialled.node} <= set(master.lost) and bool(agent.lost))
    assert heard_as(world, agent, master) == heard_as(world, master, dialled, "agent") == ""


def test_an_agents_own_key_is_for_one_host(world: ZmqWorld, own: Path) -> None:
    key_files.create_agent_key(own, "10.0.0.7", own.parent / "agent")

    assert heard_as(world, world.listening(load_keys(own.parent / "agent")), world.listening(load_keys(own))) == ""


def test_a_key_that_is_revoked_between_handshake_and_first_frame_gets_nothing(world: ZmqWorld, own: Path) -> None:
    keys, master = client_of(own, "eve"), world.listening(load_keys(own))
    with zmq.Context() as context, context.socket(zmq.DEALER) as silent:
        silent.linger, silent.immediate = 0, True
        silent.curve_serverkey, silent.curve_publickey, silent.curve_secretkey = (
            keys.server_public,
            keys.public,
            keys.secret,
        )
        with silent.get_monitor_socket(zmq.EVENT_HANDSHAKE_SUCCEEDED) as handshakes:
            silent.connect(master.node)
            world.run_until(lambda: bool(handshakes.poll(0)))
            silent.disable_monitor()
        (own / "authorized" / "eve.pub").unlink()
        assert heard_as(world, world.end(keys), master) == ""
        silent.send(empty_frame(world.end(None).node, Outgoing(1)))
        world.run_until(lambda: master.transport.counters["refused.revoked"] == 1)


def test_a_rotation_replaces_the_key_with_which_agents_listen(world: ZmqWorld, own: Path) -> None:
    key_files.create_agent_key(own, HOST, agent := own.parent / "agent")
    stolen = Path(shutil.copytree(agent, own.parent / "stolen"))
    key_files.rotate(own)
    for directory in (agent, stolen):
        shutil.copy(own / "cluster.pub", directory)
    honest, thief = world.listening(load_keys(agent)), world.listening(load_keys(stolen))

    def reached() -> list[str]:
        return [heard_as(world, world.end(load_keys(own)), one, "agent") for one in (honest, thief)]

    assert reached() == ["cluster", "cluster"]
    shutil.copy(own / "agents.key", agent)
    world.run_until(lambda: honest.transport.keys != thief.transport.keys and honest.transport.keys == load_keys(agent))
    key_files.retire(own)
    assert reached() == ["cluster", ""]


def test_a_process_that_missed_the_retirement_learns_of_it_from_a_peer(world: ZmqWorld, own: Path) -> None:
    stolen = load_keys(Path(shutil.copytree(own, own.parent / "stolen")))
    key_files.rotate(own)
    late = world.listening(load_keys(Path(shutil.copytree(own, own.parent / "late"))))
    assert heard_as(world, late, world.listening(load_keys(own.parent / "late"))) == "cluster"
    thief = world.end(stolen)
    assert heard_as(world, thief, late) == "cluster"

    key_files.retire(own)
    heard_as(world, late, world.listening(load_keys(own)))
    world.run_until(lambda: late.node in thief.lost)
    (own.parent / "late" / "cluster.pub").touch()  # reading the stale files again changes nothing
    knowing_the_new = world.end(Keys(load_keys(own).public, stolen.public, stolen.secret))
    assert [heard_as(world, one, late) for one in (knowing_the_new, world.end(load_keys(own)))] == ["", "cluster"]
