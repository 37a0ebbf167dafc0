"""The agent's HTTP server: the master's server with flow control for streamed HTTP requests and responses."""

import asyncio
import functools
import hmac
import socket
from collections.abc import Callable, Mapping

from mesos_actor.features.gateway.shell.fair_queue import FairQueue
from mesos_actor.features.gateway.shell.http_connection import HttpConnection
from mesos_actor.features.gateway.shell.http_exchange import Exchange
from mesos_actor.features.gateway.shell.http_server import Authenticate, HttpServer
from mesos_actor.features.gateway.shell.socket_holders import SocketHolders
from mesos_actor.features.gateway.shell.tls import NEEDS_TLS_TEXT, FirstBytes, Tls
from mesos_actor.protocol.errors import ConfigError
from mesos_actor.protocol.ids import Address, ContainerId, Principal, local
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.http import AbortResponse, AwaitDrain, HttpDrained, HttpResponse, ResumeBody
from mesos_actor.protocol.ownership import EXECUTOR_PRINCIPAL, LOCAL
from mesos_actor.protocol.ports import Outlet
from mesos_actor.protocol.senders import Sender, may_send
from mesos_actor.transport.security import Keys

ACCEPTS: Mapping[type[Message], Sender] = dict.fromkeys((AwaitDrain, ResumeBody, AbortResponse), Sender.PORT)
"""The flow-control messages that the agent's HTTP port takes, and who may send them."""
NATIVE_REGISTRATION = b"/mesos.internal.RegisterExecutorMessage "
"""The part of a request line that marks the registration of a native executor driver."""
MAX_SEARCHES = 50
"""The most searches for the executor behind a native driver's registration."""
SEARCH_PAUSE_S = 0.2
"""The pause between two searches for the executor behind a connection. A native driver registers only once, perhaps
before the agent knows its process id. So its search is repeated.
"""


class _AgentConnection(HttpConnection):
    holders: SocketHolders | None = None
    """Set until the first bytes arrive, which wait for a search unless they carry credentials."""

    def data_received(self, data: bytes) -> None:
        holders, self.holders = self.holders, None
        if holders is None or b"\nauthorization:" in data.partition(b"\r\n\r\n")[0].lower():
            super().data_received(data)
        else:
            self.hold("search")
            self._search(holders, data, MAX_SEARCHES if NATIVE_REGISTRATION in data.partition(b"\r\n")[0] else 1)

    def _search(self, holders: SocketHolders, data: bytes, searches: int) -> None:
        if not self.transport.is_closing():
            holders.search(self, functools.partial(self._searched, holders, data, searches - 1))

    def _searched(self, holders: SocketHolders, data: bytes, searches: int) -> None:
        if searches and self not in holders.found:
            self._loop.call_later(SEARCH_PAUSE_S, self._search, holders, data, searches)
        elif not self.transport.is_closing():
            self.release("search")
            self.data_received(data)


class AgentServer(HttpServer):
    """The HTTP server of an agent, which is its port `http`. HTTP requests go to the actor `agent`. `holders` is None
    in a cluster without keys. Executors never need `tls`: their libraries cannot use it, and they are on this host.
    """

    actor = local("agent")

    def __init__(
        self,
        host: str,
        port: int,
        authenticate: Authenticate,
        holders: SocketHolders | None = None,
        tls: Tls | None = None,
        queue: FairQueue | None = None,
    ) -> None:
        super().__init__(host, port, authenticate, queue)
        self.streams_requests = True
        self._tls = tls
        self._first_bytes: FirstBytes | None = None
        self._holders = holders

    def start(self, outlet: Outlet) -> None:
        """Raises ConfigError if the address cannot be used."""
        try:
            super().start(outlet)
        except ConfigError as error:
            raise ConfigError(f"{error} with --agent-http-port") from None

    def _serve(self, listening: socket.socket) -> None:
        if self._tls is None:
            super()._serve(listening)
        else:
            self._first_bytes = FirstBytes(listening, self._tls, self.serve_connection)

    def close(self) -> None:
        if self._first_bytes is not None:
            self._first_bytes.close()
            self._first_bytes = None
        super().close()

    def dispatch(self, exchange: Exchange) -> None:
        needs_tls = (
            self._tls is not None and self._tls.required and not exchange.principal.startswith(EXECUTOR_PRINCIPAL)
        )
        if needs_tls and not exchange.connection.has_tls:
            refusal = HttpResponse(exchange.id, 400, body=NEEDS_TLS_TEXT)
            asyncio.get_running_loop().call_soon(self.on_message, self.actor, "", LOCAL, refusal)
        else:
            super().dispatch(exchange)

    def _connection(self) -> HttpConnection:
        connection = _AgentConnection(self, self._turns)
        connection.holders = self._holders
        return connection

    def closed(self, connection: HttpConnection) -> None:
        super().closed(connection)
        if self._holders is not None:
            self._holders.forget(connection)

    def on_message(self, sender: Address, cause: str, principal: Principal, message: Message) -> None:
        if not isinstance(message, AwaitDrain | ResumeBody | AbortResponse) or not may_send(
            ACCEPTS, principal, message
        ):
            super().on_message(sender, cause, principal, message)
            return
        exchange = self._exchanges.get(message.exchange)
        if exchange is None:
            return
        if isinstance(message, AwaitDrain):
            exchange.call_when_drained(functools.partial(self._outlet.send, sender, HttpDrained(exchange.id)))
        elif isinstance(message, ResumeBody):
            exchange.connection.release("body")
        else:
            # The exchange first writes what the actor has sent before.
            asyncio.get_running_loop().call_soon(exchange.connection.close)

    def body(self, exchange: int, data: bytes, last: bool) -> None:
        if exchange in self._exchanges:
            self._exchanges[exchange].connection.hold("body")
            super().body(exchange, data, last)

    def disconnect_clients(self) -> None:
        """Close all connections, so that executors subscribe again with a restarted actor."""
        for connection in list(self._accounts.principals):
            connection.close()


# -- executors authenticate as `executor:<container id>` ---------------------------------------------------------------
# An executor sends the token of MESOS_EXECUTOR_AUTHENTICATION_TOKEN, as Mesos' own libraries do. pymesos sends no
# credentials, so a connection without any is an executor's if a process of that executor holds the client's socket.

type KeysOf = Callable[[ContainerId], list[Keys]]
"""Returns the keys that an executor may have."""


def executor_token(keys: Keys, container_id: ContainerId) -> str:
    """Return the bearer token of the executor that has these keys. Like them, it survives restarts of the agent."""
    digest = hmac.new(keys.secret, b"http", "sha256").hexdigest()
    return f"{EXECUTOR_PRINCIPAL}{container_id}:{digest}"


class ExecutorCredentials:
    """An authenticator of HTTP requests that recognizes executors, and leaves other clients to `others`."""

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
        return container if any(hmac.compare_digest(token.encode(), candidate) for candidate in valid) else None
