"""Limits on the connections and the memory of each HTTP principal. Unauthenticated clients share one account. So do
all executors, because one key can start any number of them."""

from __future__ import annotations

import resource
from collections import Counter
from collections.abc import Callable

from ....protocol.ids import Principal
from ....protocol.ownership import EXECUTOR_PRINCIPAL
from ....transport.settings import TransportSettings
from .http_connection import HttpConnection
from .origins import ByOrigin

MAX_STRANGERS = 256
"""Limit on unauthenticated connections. A further one closes the oldest of the origin that has most."""
MAX_CONNECTIONS = TransportSettings().max_client_connections
"""Limit on the connections of one principal, as for ZeroMQ clients. A further one is closed."""
MAX_BUFFERED_BYTES = TransportSettings().max_waiting_bytes
"""Limit on one principal's buffered requests and unread responses, not counting its largest connection. Above the
limit, the connections with most buffered are closed."""


class Accounts:
    """Tracks all connections and aborts those over a limit. `report` is called with the principal and the limit."""

    def __init__(self, report: Callable[[Principal, str], None]) -> None:
        self._report = report
        self.principals: dict[HttpConnection, Principal] = {}
        """The account of each connection; empty for strangers."""
        #: The buffered bytes of each account's connections when last measured, oldest connection first.
        self._buffered: dict[Principal, dict[HttpConnection, int]] = {}
        self._total_bytes: Counter[Principal] = Counter()
        self._strangers: ByOrigin[HttpConnection] = ByOrigin(MAX_STRANGERS)
        self._max_connections = min(MAX_CONNECTIONS, resource.getrlimit(resource.RLIMIT_NOFILE)[0] // 2)

    def assign(self, connection: HttpConnection, principal: Principal) -> None:
        """Put the connection into the account of `principal`."""
        if principal.startswith(EXECUTOR_PRINCIPAL):
            principal = Principal(EXECUTOR_PRINCIPAL)
        if self.principals.get(connection) == principal:
            return
        self.remove(connection)
        self.principals[connection] = principal
        account = self._buffered.setdefault(principal, {})
        account[connection] = 0
        if principal and len(account) > self._max_connections:
            self._abort(connection, "connections")
        elif not principal and (displaced := self._strangers.add(connection, connection.origin)):
            self._abort(displaced, "connections")

    def remove(self, connection: HttpConnection) -> None:
        """Forget the connection, if it is known."""
        self._strangers.discard(connection)
        principal = self.principals.pop(connection, None)
        if principal is not None:
            self._total_bytes[principal] -= self._buffered[principal].pop(connection)
            if not self._buffered[principal]:
                del self._buffered[principal], self._total_bytes[principal]

    def measure(self, connection: HttpConnection) -> None:
        """Update the account after the connection's buffers have grown."""
        principal = self.principals.get(connection)
        if principal is None:
            return
        account, size = self._buffered[principal], connection.buffered_bytes
        self._total_bytes[principal] += size - account[connection]
        account[connection] = size
        if self._total_bytes[principal] <= MAX_BUFFERED_BYTES:
            return
        account.update({one: one.buffered_bytes for one in account})  # buffers drain without notice
        self._total_bytes[principal] = sum(account.values())
        for one in sorted(account, key=account.__getitem__, reverse=True):
            # The largest is exempt, so that a single response of any size can be read.
            if self._total_bytes[principal] - account[one] <= MAX_BUFFERED_BYTES:
                return
            self._abort(one, "memory")

    def _abort(self, connection: HttpConnection, limit: str) -> None:
        self._report(self.principals[connection], limit)
        self.remove(connection)
        connection.abort()
