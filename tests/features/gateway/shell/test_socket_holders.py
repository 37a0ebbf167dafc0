"""The search for the executors that hold the sockets of connections without credentials."""

import asyncio
import contextlib
import os
import socket
import subprocess
import threading
from collections.abc import Callable, Collection
from unittest.mock import Mock

import pytest

from mesos_actor.actors.agent_parts.workload import Executor, HostedFramework, Workload
from mesos_actor.features.gateway.shell import socket_holders
from mesos_actor.features.gateway.shell.agent_server import AgentServer
from mesos_actor.features.gateway.shell.http_connection import HttpConnection
from mesos_actor.features.gateway.shell.paced_input import InputTurns
from mesos_actor.features.gateway.shell.socket_holders import Endpoints, SocketHolders, holders_of
from mesos_actor.protocol.ids import ContainerId, ExecutorId, FrameworkId, Principal, Role
from mesos_actor.protocol.messages.values import ExecutorInfo
from tests.cluster.real_cluster import LIMIT_S


def test_one_search_tells_executors_from_each_other_and_from_unauthenticated_clients() -> None:
    with socket.create_server(("127.0.0.1", 0)) as server, contextlib.ExitStack() as stack:
        clients = [stack.enter_context(socket.create_connection(server.getsockname())) for _ in range(3)]
        connections = [(client.getsockname(), server.getsockname()) for client in clients]
        executors = {
            ContainerId(name): stack.enter_context(
                subprocess.Popen("cat", stdin=subprocess.PIPE, stdout=client.fileno())
            ).pid
            for name, client in zip("ab", clients, strict=False)
        }

        assert holders_of(connections, executors) == {connections[0]: "a", connections[1]: "b"}


def test_connections_that_arrive_during_a_search_share_the_next_one(monkeypatch: pytest.MonkeyPatch) -> None:
    sizes, loop_has_run = list[int](), threading.Event()

    def search(connections: Collection[Endpoints], _executors: object) -> dict[Endpoints, ContainerId]:
        assert loop_has_run.wait(LIMIT_S)
        sizes.append(len(connections))
        return {}

    async def flood() -> None:
        holders, done = SocketHolders(lambda: {ContainerId("e"): os.getpid()}), asyncio.Event()
        server = AgentServer("", 0, lambda *_: Principal(""), holders)
        for port in range(101):
            connection = HttpConnection(server, InputTurns(lambda _: False))
            connection.peer, connection.here = ("127.0.0.1", port), "127.0.0.1:1"
            holders.search(connection, done.set if port else lambda: None)
            if port % 2:
                server.closed(connection)
            await asyncio.sleep(0)
        loop_has_run.set()
        await asyncio.wait_for(done.wait(), LIMIT_S)

    monkeypatch.setattr(socket_holders, "holders_of", search)
    asyncio.run(flood())

    assert sizes == [1, 50]


def test_an_executor_on_its_teams_network_is_known_without_a_search(monkeypatch: pytest.MonkeyPatch) -> None:
    addresses, searched = {"ads": "172.30.0.2", "lab": "172.30.0.3", "on-host": ""}, list[list[str]]()

    def search(_connections: object, executors: Collection[str]) -> dict[Endpoints, ContainerId]:
        searched.append(list(executors))
        return {}

    async def holder(host: str) -> ContainerId | None:
        holders = SocketHolders(lambda: {ContainerId(name): os.getpid() for name in addresses}, addresses.__getitem__)
        server, done = AgentServer("", 0, lambda *_: Principal(""), holders), asyncio.Event()
        connection = HttpConnection(server, InputTurns(lambda _: False))
        connection.peer, connection.here = (host, 1), "10.0.0.1:1"
        holders.search(connection, done.set)
        await asyncio.wait_for(done.wait(), LIMIT_S)
        return holders.found.get(connection)

    monkeypatch.setattr(socket_holders, "holders_of", search)

    assert [asyncio.run(holder(host)) for host in ("172.30.0.2", "::ffff:172.30.0.3", "172.30.0.4")] == [
        "ads",
        "lab",
        None,
    ]
    assert searched == [["on-host"]]


def test_executors_are_walked_once_for_each_change_and_not_for_each_connection() -> None:
    workload, walks = Workload(0), list[int]()
    framework = workload.frameworks[FrameworkId("f")] = HostedFramework(FrameworkId("f"), Mock())
    executor = Executor.new(framework.framework_id, Role("*"), ExecutorInfo(ExecutorId("e"), Mock()), ContainerId("c"))
    holders = SocketHolders(workload.executor_pids, lambda _: "172.30.0.2")

    async def holder() -> ContainerId | None:
        connection, done = Mock(origin="", peer=("172.30.0.2", 1), here="10.0.0.1:1"), asyncio.Event()
        index = holders._by_address
        holders.search(connection, done.set)
        await asyncio.wait_for(done.wait(), LIMIT_S)
        walks.append(holders._by_address is not index)
        return holders.found.get(connection)

    found = [asyncio.run(holder())]
    changes: tuple[Callable[[], None], ...] = (
        lambda: workload.add_executor(framework, executor),
        lambda: workload.set_pid(executor, 2),
        lambda: None,
        lambda: workload.remove_executor(framework, executor),
    )
    for change in changes:
        change()
        found.append(asyncio.run(holder()))

    assert found == [None, None, "c", "c", None]
    assert walks == [1, 1, 1, 0, 1]
