"""Authentication of HTTP executors, as the principals `executor:<container id>` that ZeroMQ executors have.

An executor sends the token of MESOS_EXECUTOR_AUTHENTICATION_TOKEN, as Mesos' own libraries do. pymesos sends no
credentials, so a connection without any is an executor's if a process of that executor holds the client's socket.
"""

from __future__ import annotations

import hmac
from collections.abc import Callable, Mapping

from ....protocol.ids import ContainerId, Principal
from ....protocol.ownership import EXECUTOR_PRINCIPAL
from ....transport.security import Keys
from .http_connection import HttpConnection
from .http_server import Authenticate
from .socket_holders import SocketHolders

KeysOf = Callable[[ContainerId], list[Keys]]
"""Returns the keys that an executor may have."""


def executor_token(keys: Keys, container_id: ContainerId) -> str:
    """Return the bearer token of the executor that has these keys. Like them, it survives restarts of the agent."""
    digest = hmac.new(keys.secret, b"http", "sha256").hexdigest()
    return f"{EXECUTOR_PRINCIPAL}{container_id}:{digest}"


class ExecutorCredentials:
    """Recognizes executors, and leaves other clients to `others`."""

    def __init__(self, keys: KeysOf, holders: SocketHolders, others: Authenticate) -> None:
        self._keys = keys
        self._holders = holders
        self._others = others

    def __call__(self, headers: Mapping[str, str], connection: HttpConnection) -> Principal:
        """Return the request's principal; empty if credentials are missing or wrong."""
        if "authorization" in headers:
            container = self._by_token(headers["authorization"].partition(" ")[2])
        else:
            container = self._holders.found.get(connection)
        return self._others(headers, connection) if container is None else Principal(EXECUTOR_PRINCIPAL + container)

    def _by_token(self, token: str) -> ContainerId | None:
        container = ContainerId(token.removeprefix(EXECUTOR_PRINCIPAL).rpartition(":")[0])
        if not container or container not in self._holders.executors():
            return None
        valid = (executor_token(keys, container).encode() for keys in self._keys(container))
        return container if any(hmac.compare_digest(token.encode(), one) for one in valid) else None
