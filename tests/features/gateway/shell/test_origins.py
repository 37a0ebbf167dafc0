"""A flood of unauthenticated connections displaces and delays only those of its own origin."""

import asyncio
import os
import socket
import ssl
import threading
from collections.abc import Collection
from typing import Any
from unittest.mock import Mock

import pytest

from mesos_actor.features.gateway.shell import http_server as accounts
from mesos_actor.features.gateway.shell import socket_holders
from mesos_actor.features.gateway.shell import tls as handshakes
from mesos_actor.features.gateway.shell.origins import origin_of
from mesos_actor.features.gateway.shell.socket_holders import Endpoints, SocketHolders
from mesos_actor.protocol.ids import ContainerId, Principal
from tests.cluster.real_cluster import LIMIT_S


def test_a_local_client_is_known_by_its_user_and_another_by_its_address() -> None:
    with socket.create_server(("127.0.0.1", 0)) as server, socket.create_connection(server.getsockname()) as client:
        accepted, _ = server.accept()
        with accepted:
            assert origin_of(accepted) == os.geteuid()
            client.close()
            assert origin_of(accepted) == ""
    with socket.create_server(("", 0)) as listener:  # whose port a remote client happens to have
        remote = Mock(getpeername=lambda: ("192.0.2.1", listener.getsockname()[1]), getsockname=lambda: ("10.0.0.1", 1))
        assert origin_of(remote) == "c0000201"


def test_a_flood_of_unauthenticated_clients_displaces_only_its_own(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(accounts, "MAX_UNAUTHENTICATED", 3)
    table, connections = accounts.Accounts(Mock()), [Mock(origin=origin) for origin in (1, 2, 2, 2, 2)]
    for one in connections:
        table.assign(one, Principal(""))

    assert [one.abort.called for one in connections] == [False, True, True, False, False]


def test_origins_take_turns_in_handshakes_and_a_burst_of_hellos_is_cut_short(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(handshakes, "origin_of", lambda accepted: accepted.origin)
    context, started = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), list[int]()

    def start(accepted: Any, _context: ssl.SSLContext) -> Any:
        started.append(accepted.origin)
        return Mock()

    async def flood() -> None:
        paced = handshakes.Handshakes(start)
        for origin in (1, 1, 1, 1, 2):
            paced.add(Mock(origin=origin), context)
        while len(started) < 5:
            await asyncio.sleep(0)
        assert started == [1, 1, 2, 1, 1]

        monkeypatch.setattr(handshakes, "work_ns", iter((0, 100 * 10**9, 0)).__next__)
        session = context.wrap_bio(ssl.MemoryBIO(), ssl.MemoryBIO(), server_side=True)
        for text in ("did not complete", "too many"):
            with pytest.raises(ssl.SSLError, match=text):
                session.do_handshake()
        paced.add(Mock(origin=3), context)
        for _ in range(5):
            await asyncio.sleep(0)
        assert len(started) == 5

    asyncio.run(asyncio.wait_for(flood(), LIMIT_S))


def test_a_users_search_waits_for_no_other_and_begins_with_its_executors(monkeypatch: pytest.MonkeyPatch) -> None:
    may_end, orders = threading.Event(), list[list[ContainerId]]()

    def search(connections: Collection[Endpoints], executors: dict[ContainerId, int]) -> dict[Endpoints, ContainerId]:
        if (("slow", 1), ("here", 1)) in connections:
            assert may_end.wait(LIMIT_S)
        orders.append(list(reversed(executors)))
        return {}

    async def main() -> None:
        holders, done = SocketHolders(lambda: {ContainerId("own"): os.getpid(), ContainerId("new"): 0}), asyncio.Event()
        holders.search(Mock(origin=os.geteuid() + 1, peer=("slow", 1), here="here:1"), Mock())
        holders.search(Mock(origin=os.geteuid(), peer=("quick", 1), here="here:1"), done.set)
        await asyncio.wait_for(done.wait(), LIMIT_S)
        may_end.set()

    monkeypatch.setattr(socket_holders, "holders_of", search)
    asyncio.run(main())

    assert orders == [["own", "new"], ["new", "own"]]
