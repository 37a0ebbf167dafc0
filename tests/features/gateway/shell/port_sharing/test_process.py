"""The process of a shared port: each connection reaches who speaks its protocol, and silent ones are bounded."""

import gc
import itertools
import os
import socket

import pytest

from mesos_actor.features.gateway.shell.port_sharing import process
from mesos_actor.features.gateway.shell.port_sharing.process import SILENT_S
from mesos_actor.transport.handshakes import Handshakes
from tests.features.gateway.shell.port_sharing.sharing import sharing
from tests.patience import PATIENCE_S

pytestmark = pytest.mark.zmq

GREETING = b"\xff\0\0\0\0\0\0\0\1\x7f"
REQUEST = b"GET /state HTTP/1.1\r\nHost: m1:5050\r\n\r\n"


def handed_over(gateway: socket.socket) -> socket.socket:
    _, (descriptor,), _, _ = socket.recv_fds(gateway, 1, 1)
    connection = socket.socket(fileno=descriptor)
    connection.settimeout(PATIENCE_S)
    return connection


def test_zeromq_reaches_the_master_with_every_byte() -> None:
    with sharing() as port, port.connect(GREETING) as client, port.accept() as inner:
        assert inner.recv(100) == GREETING
        inner.send(b"welcome")
        assert client.recv(100) == b"welcome"


@pytest.mark.parametrize("first", [REQUEST, b"\x16\x03\x01", b"\r\n" + REQUEST, b"7"])
def test_anything_else_reaches_the_gateway_with_every_byte(first: bytes) -> None:
    with sharing() as port, port.gateway() as gateway, port.connect(first) as client:
        with handed_over(gateway) as connection:
            assert connection.getpeername() == client.getsockname()
            assert connection.recv(100) == first
            connection.send(b"an answer")
        assert client.recv(100) == b"an answer"
        assert client.recv(100) == b"", "the port's process holds on to what it has handed over"


def test_the_first_byte_may_come_late() -> None:
    with sharing() as port, port.gateway() as gateway, port.connect() as late:
        with port.connect(REQUEST), handed_over(gateway):
            late.send(REQUEST)
        with handed_over(gateway) as connection:
            assert connection.recv(100) == REQUEST


def test_a_request_waits_for_the_gateway_to_come() -> None:
    with sharing() as port, port.connect(REQUEST):
        port.look()
        with port.gateway() as gateway, handed_over(gateway) as connection:
            assert connection.recv(100) == REQUEST


def test_the_next_gateway_takes_over_from_one_that_ended() -> None:
    with sharing() as port:
        with port.gateway() as gateway, port.connect(REQUEST), handed_over(gateway):
            pass
        with port.connect(REQUEST), port.gateway() as gateway, handed_over(gateway) as connection:
            assert connection.recv(100) == REQUEST


def test_a_request_that_no_gateway_takes_is_answered(monkeypatch: pytest.MonkeyPatch) -> None:
    with sharing() as port, port.connect(REQUEST) as client:
        port.look()
        monkeypatch.setattr(process, "SILENT_S", 0.05)
        port.look()
        answer = b""
        while data := client.recv(1 << 16):
            answer += data
        head, _, body = answer.partition(b"\r\n\r\n")
        assert head.startswith(b"HTTP/1.1 503 ")
        assert b"\r\nContent-Length: %d\r\n" % len(body) in head
        assert port.control.recv(100) == b"gateway=1"


def test_a_silent_connection_is_closed_after_a_timeout(monkeypatch: pytest.MonkeyPatch) -> None:
    assert SILENT_S == 10
    with sharing() as port, port.connect(GREETING) as speaks, port.accept() as inner, port.connect() as silent:
        monkeypatch.setattr(process, "SILENT_S", 0.05)
        port.look()
        assert silent.recv(1) == b""
        inner.send(b"still there")
        assert speaks.recv(100) == b"still there"


def limit_that_allows(count: int) -> int:
    """The limit at which descriptors run short after `count` more, whichever ones earlier tests have left open."""
    gc.collect()  # garbage must not give its descriptors back later
    free = [os.dup(0) for _ in range(count)]
    for descriptor in free:
        os.close(descriptor)
    return next(limit for limit in itertools.count() if not Handshakes(limit).accepted(free[-1]))


def test_when_descriptors_run_short_the_oldest_silent_ones_go() -> None:
    """Both ends of a connection are in this process, so the last few of the 40 clients are too many."""
    with sharing(limit_that_allows(80)) as port, port.connect(GREETING) as speaks, port.accept() as inner:
        clients = [port.connect() for _ in range(40)]
        try:
            assert clients[0].recv(1) == b""
            assert port.control.recv(100).startswith(b"crowded=")
            with port.connect(GREETING) as newest, port.accept() as another:
                another.send(b"there is space")
                assert newest.recv(100) == b"there is space"
            clients[-1].setblocking(False)
            with pytest.raises(BlockingIOError):
                clients[-1].recv(1)
            inner.send(b"still there")
            assert speaks.recv(100) == b"still there"
        finally:
            for client in clients:
                client.close()


def test_the_masters_end_gives_the_port_back_and_lets_its_last_words_leave(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(process, "LINGER_S", 2 * PATIENCE_S)
    with sharing() as port, port.connect(GREETING) as client, port.connect() as silent:
        with port.accept() as inner:
            inner.recv(100)
            inner.send(b"goodbye")
        port.control.close()
        assert client.recv(100) == b"goodbye"
        assert client.recv(100) == b""
        assert silent.recv(100) == b""
        port.thread.join(PATIENCE_S)
        assert not port.thread.is_alive(), "it waits for peers that are gone"
        socket.create_server(("127.0.0.1", port.port)).close()


def test_a_master_that_is_gone_ends_its_connections() -> None:
    with sharing() as port:
        port.master.close()
        with port.connect(GREETING) as client:
            client.settimeout(PATIENCE_S)
            with pytest.raises(ConnectionResetError):  # what it had said was never read
                client.recv(1)
