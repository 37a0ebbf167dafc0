"""The name server's limit on TCP connections."""

import asyncio
from unittest.mock import AsyncMock, Mock

import pytest

from mesos_actor.features.dns.shell import server
from tests.patience import PATIENCE_S


def test_idle_connections_keep_nobody_out(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(server, "MAX_CONNECTIONS", 2)

    async def main() -> None:
        async with server.serving(Mock(answer=AsyncMock(return_value=b"a")), "127.0.0.1", 0) as port:
            clients = []
            for _ in range(3):
                clients.append(await asyncio.open_connection("127.0.0.1", port))
                clients[-1][1].write(b"\0\1q")
                assert await clients[-1][0].readexactly(3) == b"\0\1a"
            assert await clients[0][0].read() == b""
            for _, writer in clients:
                writer.close()

    asyncio.run(asyncio.wait_for(main(), PATIENCE_S))
