"""Connections of teams to a real transport."""

import itertools
from pathlib import Path

import pytest

from mesos_actor.protocol.ids import Term, address
from mesos_actor.protocol.messages.agents import Ping
from mesos_actor.transport.security import Keys, create_client_key, load_keys
from tests.transport.zmq_world import ZmqEnd, ZmqWorld

_TERMS = itertools.count(1_000)
"""Tells pings apart, because an earlier one may still arrive after its link was reported as lost."""


@pytest.fixture
def bob(keys: Keys, tmp_path: Path) -> Keys:
    """A client's own key."""
    public = create_client_key(tmp_path / "bob")
    (tmp_path / "bob" / "cluster.pub").write_bytes(keys.server_public)
    assert keys.authorized is not None
    keys.authorized.mkdir(exist_ok=True)
    (keys.authorized / "bob.pub").write_text(public)
    return load_keys(tmp_path / "bob")


def connected(world: ZmqWorld, client: ZmqEnd, master: ZmqEnd) -> None:
    count = len(master.delivered)
    client.send(address(master.node, "master"), Ping(Term(0)))
    world.run_until(lambda: len(master.delivered) > count)


def heard_as(world: ZmqWorld, sender: ZmqEnd, receiver: ZmqEnd, actor: str = "master") -> str:
    """The principal under which a message arrives; empty if the link is lost instead."""
    lost = len(sender.lost)
    ping = Ping(Term(next(_TERMS)))
    sender.send(address(receiver.node, actor), ping)
    world.run_until(lambda: ping in receiver.messages or len(sender.lost) > lost)
    return next((delivery.principal for delivery in receiver.delivered if delivery.message == ping), "")
