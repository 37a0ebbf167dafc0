"""These tests start a real Docker Engine: `scripts/with-docker python -m pytest tests/docker`."""

import gc
import os
from collections.abc import Iterator

import pytest

from tests.docker.daemons import Dockerd, registry_and_containerd


def pytest_configure(config: pytest.Config) -> None:
    """The package `docker` leaves the socket of a failed connection to the garbage collector."""
    if "TEST_DOCKER_CGROUP" in os.environ:
        config.addinivalue_line("filterwarnings", r"ignore:unclosed <socket.socket fd=\d+, family=1, type=1, proto=0>")


@pytest.fixture(scope="session")
def _daemons() -> Iterator[Dockerd]:
    if "TEST_DOCKER_CGROUP" not in os.environ:
        pytest.skip("not applicable outside scripts/with-docker")
    with registry_and_containerd():
        dockerd = Dockerd()
        yield dockerd
        dockerd.stop()
    gc.collect()  # while the filter above still applies


@pytest.fixture(autouse=True)
def dockerd(_daemons: Dockerd) -> Dockerd:
    """The engine, running with its default options."""
    _daemons.start()
    return _daemons
