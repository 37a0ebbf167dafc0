"""Connections of teams to a real transport."""

from __future__ import annotations

from pathlib import Path

import pytest

from mesos_actor.protocol.ids import Term, address
from mesos_actor.protocol.messages.agents import Ping
from mesos_actor.transport.security import Keys, create_client_key, load_keys
from tests.transport.zmq_world import ZmqEnd, ZmqWorld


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
    delivered, lost = len(receiver.delivered), len(sender.lost)
    sender.send(address(receiver.node, actor), Ping(Term(1)))
    world.run_until(lambda: len(receiver.delivered) > delivered or len(sender.lost) > lost)
    return receiver.delivered[-1].principal if len(receiver.delivered) > delivered else ""
