"""A master's end of its shared port, the gateway's end, and the process between them, which may be killed."""

import asyncio
import os
import signal
import socket
from collections.abc import AsyncIterator, Iterator
from contextlib import aclosing, asynccontextmanager, closing
from pathlib import Path

import pytest
import zmq

from mesos_actor.features.gateway.shell.port_sharing import shared_port
from mesos_actor.features.gateway.shell.port_sharing.accepted import STALLED_MS, accepted_sockets
from mesos_actor.features.gateway.shell.port_sharing.shared_port import SharedPort
from mesos_actor.protocol.errors import ConfigError
from mesos_actor.protocol.ids import address
from mesos_actor.runtime.logs import MemoryLog
from mesos_actor.transport.security import Keys
from mesos_actor.transport.settings import TransportSettings
from tests.features.gateway.shell.port_sharing.sharing import sharing
from tests.patience import PATIENCE_S
from tests.transport.conformance import Conformance, Pair, pings
from tests.transport.zmq_world import ZmqPair, ZmqWorld, cluster_keys

pytestmark = pytest.mark.zmq


@asynccontextmanager
async def served(directory: Path, listen: str = "tcp://127.0.0.1:0") -> AsyncIterator[tuple[SharedPort, MemoryLog]]:
    log = MemoryLog()
    port = SharedPort(listen, log)
    port.start(directory)
    try:
        async with asyncio.timeout(PATIENCE_S):
            yield port, log
    finally:
        port.close()


async def ask(port: int, host: str = "127.0.0.1") -> bytes:
    """The answer to a request that says where it comes from."""
    reader, writer = await asyncio.open_connection(host, port)
    writer.write(b"GET %d" % writer.get_extra_info("sockname")[1])
    answer = await reader.read()
    writer.close()
    return answer


async def answer(directory: Path) -> None:
    """A gateway: answers each request by who asked."""
    loop = asyncio.get_running_loop()
    async for connection in accepted_sockets(directory):
        with connection:
            data = await loop.sock_recv(connection, 100)
            await loop.sock_sendall(connection, b"%d asks %s" % (connection.getpeername()[1], data))


def is_answer(text: bytes) -> bool:
    who, _, asked = text.partition(b" asks GET ")
    return bool(who) and who == asked


def pid_of(port: SharedPort) -> int:
    return port._process.pid if port._process else 0


@pytest.mark.slow
def test_the_gateway_gets_requests_before_and_after_the_process_was_killed(tmp_path: Path) -> None:
    deep = tmp_path / ("long" * 30)  # a unix socket's path may have 107 bytes
    deep.mkdir()

    async def main() -> None:
        async with served(deep) as (port, log):
            gateway = asyncio.create_task(answer(deep))
            assert is_answer(await ask(port.port))
            first = pid_of(port)
            os.kill(first, signal.SIGTERM)  # as a service manager does with all processes of a master: not its business
            assert is_answer(await ask(port.port))
            assert pid_of(port) == first

            os.kill(first, signal.SIGKILL)
            assert is_answer(await ask(port.port))
            assert pid_of(port) != first
            (event,) = log.events("port_sharing_ended")
            assert event["status"] == -signal.SIGKILL
        await asyncio.wait_for(gateway, PATIENCE_S)  # the master has ended
        assert list(deep.iterdir()) == []

    asyncio.run(main())


def test_an_http_client_may_pause_longer_than_a_link_may_be_silent(tmp_path: Path) -> None:
    async def main() -> None:
        settings = TransportSettings(heartbeat_timeout_ms=1)
        port = SharedPort("tcp://127.0.0.1:0", MemoryLog(), settings)
        port.start(tmp_path)
        with closing(port), socket.create_connection(("127.0.0.1", port.port)) as client:
            client.sendall(b"GET /")
            async with aclosing(accepted_sockets(tmp_path)) as sockets, asyncio.timeout(PATIENCE_S):
                with await anext(sockets) as connection:
                    assert connection.getsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT) == STALLED_MS

    asyncio.run(main())


def test_nobody_else_may_take_a_masters_requests(tmp_path: Path) -> None:
    async def main() -> None:
        async with served(tmp_path):
            (path,) = tmp_path.iterdir()
            assert path.stat().st_mode & 0o777 == 0o600

    asyncio.run(main())


def test_a_gateway_without_a_master_is_told(tmp_path: Path) -> None:
    async def main() -> None:
        async for _ in accepted_sockets(tmp_path):
            raise AssertionError("from where?")

    with pytest.raises(FileNotFoundError):
        asyncio.run(main())


@pytest.mark.skipif(not socket.has_dualstack_ipv6(), reason="this host has no IPv6")
def test_every_interface_of_both_kinds(tmp_path: Path) -> None:
    async def main() -> None:
        async with served(tmp_path, "tcp://[::]:0") as (port, _):
            gateway = asyncio.create_task(answer(tmp_path))
            assert is_answer(await ask(port.port, "127.0.0.1"))
            assert is_answer(await ask(port.port, "::1"))
            gateway.cancel()

    asyncio.run(main())


def test_a_taken_port_is_tried_for_a_while(monkeypatch: pytest.MonkeyPatch) -> None:
    with socket.create_server(("127.0.0.1", 0)) as other:
        where = f"tcp://127.0.0.1:{other.getsockname()[1]}"
        monkeypatch.setattr(shared_port, "TAKEN_S", 0.05)
        with pytest.raises(ConfigError, match="is taken: stop the process that listens there"):
            SharedPort(where, MemoryLog())

        # The process of a master that was killed gives it back.
        monkeypatch.setattr(shared_port, "TAKEN_S", PATIENCE_S)
        monkeypatch.setattr("time.sleep", lambda _: other.close())
        SharedPort(where, MemoryLog()).close()


class TestZmqThroughASharedPort(Conformance):
    """The promises of a transport hold for a master whose peers reach it by way of the port's process."""

    @pytest.fixture(autouse=True)
    def _surroundings(self, tmp_path: Path) -> Iterator[None]:
        self.keys = cluster_keys(tmp_path / "keys")
        with sharing() as port:
            port.master.close()  # the transport takes its place
            self.port = port
            yield

    def test_an_unknown_key_is_not_said_to_come_from_the_relay(self) -> None:
        world = ZmqWorld()
        direct = world.listening(self.keys)
        relayed = world.end(self.keys, listen=f"tcp://127.0.0.1:{self.port.port}", behind=f"ipc://@{self.port.name}")
        public, secret = zmq.curve_keypair()
        stranger = world.end(Keys(self.keys.public, public, secret))
        for end in (direct, relayed):
            stranger.send(address(end.node, "x"), *pings(1))
            world.run_until(lambda: end.node in stranger.lost)  # noqa: B023 called before the next one
        world.close()

        assert direct.reports[0] == ("unknown_key", {"key": public.decode(), "address": "127.0.0.1"})
        assert relayed.reports[0] == ("unknown_key", {"key": public.decode()})

    def make_pair(self) -> Pair:
        return ZmqPair(self.keys, f"tcp://127.0.0.1:{self.port.port}", f"ipc://@{self.port.name}")
