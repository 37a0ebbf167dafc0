"""TCP, HTTP and HTTPS probes on non-blocking sockets in the agent's own process."""

from __future__ import annotations

import errno
import functools
import os
import re
import socket
import ssl
from collections.abc import Generator

from ...protocol.errors import Unavailable
from ...protocol.messages.check_values import HTTP, HTTPS, TCP
from ...protocol.messages.checks import StartCheck
from ..exec_sessions.target import Targets
from .port import Probe
from .sockets import TaskSockets

MAX_RESPONSE_BYTES = 64 << 10
MAX_READS = 16
"""Reads of one response that return data. With TLS, each returns one record."""
MAX_STATUS_BYTES = 2 << 10
"""The final status must be within so many bytes. With MAX_READS, this bounds what a task can make a probe cost."""
_STATUS = re.compile(rb"(?>HTTP/1\.[01] 1\d\d.*?\r\n\r\n)*HTTP/1\.[01] ([2-9]\d\d)\s", re.DOTALL).match
_WOULD_BLOCK = (BlockingIOError, ssl.SSLWantReadError, ssl.SSLWantWriteError)


@functools.cache
def _tls_context() -> ssl.SSLContext:
    """A task's certificate does not name the loopback address, so it is not verified (as in Mesos and Kubernetes)."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    return context


class NetworkProber:
    """Opens a new connection for each probe, so that a task which no longer accepts connections fails."""

    def __init__(self, order: StartCheck, targets: Targets) -> None:
        self._check = check = order.check
        self._sockets = TaskSockets(order, targets)
        self._address = ("::1" if check.ipv6 else "127.0.0.1", check.port)
        host = f"{'[::1]' if check.ipv6 else '127.0.0.1'}:{check.port}"
        headers = f"Host: {host}\r\nUser-Agent: mesos-actor-check\r\nAccept: */*\r\nConnection: close"
        self._request = f"GET {check.path} HTTP/1.1\r\n{headers}\r\n\r\n".encode()

    def probe(self) -> Probe:
        kind, port = self._check.kind, self._check.port
        connection = yield from self._sockets.take()
        try:
            if kind == HTTP:
                # The handshake's last ACK then travels with the request (HAProxy: `tcp-smart-connect`).
                connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_QUICKACK, 0)
            yield from self._connect(connection, waits=kind != HTTP)
            if kind == TCP:
                return 0, f"port {port}: connected"
            if kind == HTTPS:
                connection = _tls_context().wrap_socket(connection, do_handshake_on_connect=False)
            unsent = self._request
            while unsent:
                try:
                    unsent = unsent[connection.send(unsent) :]
                except _WOULD_BLOCK:
                    yield True
            code = yield from _read_status(connection, MAX_READS if kind == HTTPS else 1)
        except OSError as error:
            return 1 if kind == TCP else None, f"port {port}: {error.strerror or error}"
        finally:
            connection.close()
        return code, f"port {port}: no HTTP response" if code is None else f"HTTP status {code}"

    def _connect(self, connection: socket.socket, waits: bool) -> Generator[bool, None, None]:
        """Unless it `waits`, the first `send` waits for the connection, or raises the connection's error."""
        number = connection.connect_ex(self._address)
        if number == errno.EADDRNOTAVAIL and not self._check.ipv6:
            raise Unavailable("the host has no free local port")
        # On loopback, the handshake is normally complete when the first call returns.
        if number == errno.EINPROGRESS:
            if not waits:
                return
            while (number := connection.connect_ex(self._address)) == errno.EALREADY:
                yield True
        if number:
            raise OSError(number, os.strerror(number))

    def close(self) -> None:
        self._sockets.close()


def _read_status(connection: socket.socket, reads: int) -> Generator[bool, None, int | None]:
    """Also reads the body as far as it has arrived: unread data would reset the connection, which servers log."""
    response, is_over, left_reads = b"", False, MAX_READS
    while True:
        yield True
        known_bytes = len(response)
        for _ in range(reads):
            try:
                data = connection.recv(MAX_RESPONSE_BYTES - len(response))
            except _WOULD_BLOCK:
                break
            except ConnectionResetError:
                data = b""  # the status may have arrived before the reset
            response += data
            left_reads -= 1
            if is_over := not data or not left_reads or len(response) >= MAX_RESPONSE_BYTES:
                break
        if len(response) > known_bytes and (found := _STATUS(response, 0, MAX_STATUS_BYTES)):
            return int(found[1])
        if is_over:
            return None
