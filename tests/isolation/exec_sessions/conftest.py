"""Lets each test of exec sessions end only when its sockets are closed."""

import time
from collections.abc import Iterator

import pytest

from tests.descriptors import open_descriptors
from tests.patience import PATIENCE_S


def open_sockets() -> set[str]:
    return {target for target in open_descriptors().values() if target.startswith("socket:")}


@pytest.fixture(autouse=True)
def _sockets_are_closed() -> Iterator[None]:
    """A session's threads close its socket a moment after its end, which would fail a later `same_descriptors`."""
    before = open_sockets()
    yield
    deadline_s = time.monotonic() + PATIENCE_S
    while left := open_sockets() - before:
        assert time.monotonic() < deadline_s, f"the test has left {sorted(left)} open"
        time.sleep(0.005)
