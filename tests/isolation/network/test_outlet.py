"""Downloads and pulls of a team that has a network of its own."""

import os
import socket
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, nullcontext
from pathlib import Path

import pytest
from msgspec.structs import replace

from mesos_actor.isolation.confinement import namespaces
from mesos_actor.isolation.confinement.isolator import RootIsolator
from mesos_actor.isolation.disk.homes import Homes
from mesos_actor.isolation.host_paths.home_states import HomeState
from mesos_actor.isolation.outlet import Outlet
from mesos_actor.isolation.pipeline.fetch import DEFAULT_SOURCES
from mesos_actor.isolation.pipeline.isolator import BaseIsolator, Isolation, IsolatorError
from mesos_actor.isolation.pipeline.preparation import Preparation
from mesos_actor.protocol.container_settings import ContainerSettings
from mesos_actor.protocol.messages.containers import LaunchContainer
from mesos_actor.protocol.messages.values import Command, ContainerSpec, Uri
from tests.isolation.network.network_bench import ALL, A, Log, agent, of_team
from tests.isolation.network.pretended_network import PretendedNetwork
from tests.patience import PATIENCE_S

GATEWAY = "127.0.0.2"


def test_a_launch_without_a_network_has_one_without_ports_while_it_downloads(tmp_path: Path) -> None:
    host = PretendedNetwork(tmp_path / "host")
    isolator, launch = agent(host), replace(of_team(A, "ads", "31000-31000"), has_team_network=True, segment=3)
    for other in (replace(launch, has_team_network=False), replace(launch, team_name="")):
        with isolator.outlet(other) as outlet:
            assert outlet is None
            assert host.left() == []
    with isolator.outlet(launch) as outlet:
        assert outlet == (host.namespace_path("ma0123abcd-2"), "172.30.0.1")
        assert "segment3" in host.table and "31000" not in host.table
    assert host.left() == []

    isolator.prepare(launch, "")
    with isolator.outlet(launch) as outlet:
        assert outlet == (host.namespace_path("ma0123abcd-3"), "172.30.0.1")
    assert "31000" in host.table


def test_two_threads_may_clean_up_one_container(tmp_path: Path) -> None:
    host = PretendedNetwork(tmp_path / "host")
    isolator = agent(host)

    @contextmanager
    def after_the_cleaner() -> Iterator[None]:
        isolator._lock = threading.Lock()
        isolator.cleanup(A)
        yield

    isolator.prepare(of_team(A, "ads"), "")
    vars(isolator)["_lock"] = after_the_cleaner()
    isolator.cleanup(A)
    assert host.left() == []


@pytest.mark.parametrize("is_prepared", [True, False])
def test_the_pull_of_a_killed_launch_keeps_its_network_but_not_its_ports(tmp_path: Path, is_prepared: bool) -> None:
    """The pull goes on, and the team's next launches wait for it."""
    host = PretendedNetwork(tmp_path / "host")
    isolator, launch = agent(host), replace(of_team(A, "ads", "31000-31000"), has_team_network=True)
    if is_prepared:
        isolator.prepare(launch, "")
    with isolator.outlet(launch):
        isolator.cleanup(A)
        assert host.left() == ALL and "31000" not in host.table
    assert host.left() == []


class Elsewhere(BaseIsolator):
    """A network namespace with a server that refuses one request."""

    makes_networks = makes_containers = True

    def __init__(self) -> None:
        namespaces.enter(["net"], {}, {})
        namespaces.loopback_up()
        self._path = f"/proc/{threading.get_native_id()}/ns/net"
        self.server = socket.create_server((GATEWAY, 80))
        self.server.settimeout(PATIENCE_S)

    def outlet(self, launch: LaunchContainer) -> nullcontext[Outlet]:
        return nullcontext(Outlet(self._path, GATEWAY))

    def serve(self) -> None:
        with self.server, self.server.accept()[0] as client:
            client.recv(9_999)
            client.sendall(b"HTTP/1.0 418 No\r\n\r\n")


@pytest.fixture
def elsewhere() -> Iterator[Elsewhere]:
    with ThreadPoolExecutor(1) as thread:
        made = thread.submit(Elsewhere).result()
        served = thread.submit(made.serve)
        yield made
        served.result()


@pytest.mark.skipif(os.geteuid() != 0, reason="only root enters a network namespace")
@pytest.mark.parametrize(
    "command",
    [
        Command(("true",), user="nobody", uris=(Uri("http://localhost/x"),)),
        Command(("true",), user="nobody", container=ContainerSpec(image="localhost/x")),
    ],
)
def test_downloads_and_pulls_connect_from_the_outlet(elsewhere: Elsewhere, tmp_path: Path, command: Command) -> None:
    root = RootIsolator(tmp_path, outlet=elsewhere.outlet)
    isolation = Isolation([elsewhere, root])
    isolation.start(Log())
    preparation = Preparation(tmp_path, isolation, None, DEFAULT_SOURCES, Homes(tmp_path, ContainerSettings(), tuple))
    launch = replace(of_team(A, "ads"), command=command)
    sandbox = preparation.make_sandbox(launch, HomeState.PRESENT)

    def prepare() -> None:
        if preparation.fetch_and_prepare(launch, sandbox, preparation.new_fetch_context()) is None:
            root.pull_image(launch)

    with pytest.raises(IsolatorError, match="418"):
        prepare()
