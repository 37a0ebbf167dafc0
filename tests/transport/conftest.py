"""Fixtures of the tests with real sockets."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from mesos_actor.transport.security import Keys
from tests.transport.zmq_world import ZmqWorld, cluster_keys


@pytest.fixture
def world() -> Iterator[ZmqWorld]:
    world = ZmqWorld()
    yield world
    world.close()


@pytest.fixture
def keys(tmp_path: Path) -> Keys:
    return cluster_keys(tmp_path / "keys")
