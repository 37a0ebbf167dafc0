"""TLS of a master's gateway and of an agent."""

import asyncio
import http.client
import shutil
import socket
import ssl
from pathlib import Path
from unittest.mock import Mock

import pytest

from mesos_actor.features.gateway.shell.agent_server import AgentServer
from mesos_actor.features.gateway.shell.tls import Tls, turn_away
from mesos_actor.protocol.errors import ConfigError
from mesos_actor.protocol.ids import Address, Principal
from mesos_actor.protocol.messages.http import HttpRequest, HttpResponse
from mesos_actor.protocol.ownership import LOCAL
from tests.features.gateway.shell.certificates import make_certificate


def context_for(tls: Tls, first: bytes) -> ssl.SSLContext | None:
    ours, theirs = socket.socketpair()
    with ours, theirs:
        theirs.send(first)
        return tls.context_for(ours)


def test_a_missing_certificate_is_named(tmp_path: Path) -> None:
    with pytest.raises(ConfigError, match=r"http_tls: .*tls\.crt and .*tls\.key cannot be used"):
        Tls(tmp_path, required=True)


@pytest.mark.skipif(not shutil.which("openssl"), reason="needs openssl to make a certificate")
def test_a_new_certificate_is_used_and_a_damaged_one_is_not(tmp_path: Path) -> None:
    make_certificate(tmp_path)
    reported: list[ConfigError] = []
    tls = Tls(tmp_path, required=True, report_bad=reported.append)
    first = context_for(tls, b"\x16")
    assert first is not None and context_for(tls, b"GET") is None

    (tmp_path / "tls.key").unlink()
    assert context_for(tls, b"\x16") is first and len(reported) == 1
    make_certificate(tmp_path)
    assert context_for(tls, b"\x16") not in (first, None)


def test_a_plain_client_is_told_to_use_tls() -> None:
    ours, theirs = socket.socketpair()
    with theirs:
        theirs.send(b"GET / HTTP/1.1\r\n\r\n")
        turn_away(ours)
        assert theirs.recv(999).endswith(b"use https://\n")


@pytest.mark.skipif(not shutil.which("openssl"), reason="needs openssl to make a certificate")
def test_an_agent_serves_plain_http_only_to_executors_also_on_their_connection(tmp_path: Path) -> None:
    make_certificate(tmp_path)
    tls, served = Tls(tmp_path, required=True), list[str]()
    server = AgentServer(
        "127.0.0.1", 0, lambda headers, _: Principal(headers["authorization"].partition(" ")[2]), tls=tls
    )

    def answer(to: Address, message: object) -> None:
        if isinstance(message, HttpRequest):
            served.append(message.principal)
            asyncio.get_running_loop().call_soon(server.on_message, to, "", LOCAL, HttpResponse(message.exchange, 200))

    def ask(*principals: str) -> list[int]:
        client, statuses = http.client.HTTPConnection("127.0.0.1", server.port, timeout=30), []
        for principal in principals:
            client.request("GET", "/state", headers={"Authorization": f"Bearer {principal}"})
            with client.getresponse() as response:
                response.read()
                statuses.append(response.status)
        client.close()
        return statuses

    async def serve() -> list[int]:
        server.start(Mock(send=answer, now_us=lambda: 0))
        try:
            return await asyncio.to_thread(ask, "executor:e", "alice", "executor", "cluster", "")
        finally:
            server.close()

    assert asyncio.run(serve()) == [200, 400, 400, 400, 400] and served == ["executor:e"]
