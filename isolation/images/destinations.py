"""Keeps a team's image pull away from addresses that the team itself cannot reach.

The agent pulls as root, which reaches every port of every container. A team's own registry could send it there by a
redirect or a login, and would learn the answer.
"""

from __future__ import annotations

import http.client
import io
import ipaddress
import socket
from typing import cast

import urllib3
from urllib3.connection import HTTPConnection, HTTPSConnection
from urllib3.exceptions import NewConnectionError

from ..outlet import Connect
from .errors import ImageError

MAX_HEAD_BYTES = 32 << 10
"""Limit on a response's status lines and headers. http.client allows 6 MiB, which take it minutes to parse."""


class _Head:
    """A response's file while its head is read."""

    def __init__(self, file: io.BufferedReader) -> None:
        self._file, self._left_bytes = file, MAX_HEAD_BYTES

    def readline(self, size: int) -> bytes:
        line = self._file.readline(min(size, self._left_bytes + 1))
        self._left_bytes -= len(line)
        if self._left_bytes < 0:
            raise ImageError(f"the registry's answer has more than {MAX_HEAD_BYTES} bytes of headers")
        return line

    def close(self) -> None:
        self._file.close()


class _Response(http.client.HTTPResponse):
    def begin(self) -> None:
        file = self.fp
        self.fp = head = cast(io.BufferedReader, _Head(file))
        try:
            super().begin()
        finally:
            if self.fp is head:  # otherwise it has been closed
                self.fp = file


def restrict(pool: urllib3.PoolManager, closed_subnet: str, loopback_port: int | None) -> None:
    """Make the pool's requests raise ImageError before they send anything to `closed_subnet` or, unless `loopback_port`
    is None, to another port of the loopback. It checks the connected address, so names and redirects are covered."""
    closed = ipaddress.ip_network(closed_subnet)

    class Checked(HTTPConnection):
        def _new_conn(self) -> socket.socket:
            connected = super()._new_conn()
            try:
                host, port, *_ = connected.getpeername()
                address = ipaddress.ip_address(host)
                address = getattr(address, "ipv4_mapped", None) or address
                if address in closed or (address.is_loopback and loopback_port not in (None, port)):
                    raise ImageError(f"a team's pull may not connect to {host}, port {port}; use a published port")
            except (ImageError, OSError):
                connected.close()
                raise
            return connected

    class CheckedTls(Checked, HTTPSConnection):
        pass

    _use(pool, Checked, CheckedTls)


def divert(pool: urllib3.PoolManager, connect: Connect) -> None:
    """Make the pool open all its connections with `connect`, also those to a proxy."""

    class Diverted(HTTPConnection):
        def _new_conn(self) -> socket.socket:
            try:
                return connect((self.host, self.port), urllib3.Timeout.resolve_default_timeout(self.timeout))
            except OSError as error:
                raise NewConnectionError(self, f"no connection from the team's network: {error}") from None

    class DivertedTls(Diverted, HTTPSConnection):
        pass

    _use(pool, Diverted, DivertedTls)


def _use(pool: urllib3.PoolManager, plain: type[HTTPConnection], tls: type[HTTPSConnection]) -> None:
    plain.response_class = tls.response_class = _Response
    pool.pool_classes_by_scheme = {
        "http": type("Pool", (urllib3.HTTPConnectionPool,), {"ConnectionCls": plain}),
        "https": type("TlsPool", (urllib3.HTTPSConnectionPool,), {"ConnectionCls": tls}),
    }
