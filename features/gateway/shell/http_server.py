"""The HTTP server's port: sends HTTP requests to the process's `gateway` actor, and writes that actor's responses."""

import asyncio
import itertools
import resource
import socket
from collections import Counter
from collections.abc import Callable, Mapping
from ssl import SSLContext
from typing import Any

from aiohttp import web
from msgspec.structs import replace

from mesos_actor.features.gateway.shell.cpu_time import exclude_collections
from mesos_actor.features.gateway.shell.driver_marks import save_first_packets
from mesos_actor.features.gateway.shell.fair_queue import FairQueue
from mesos_actor.features.gateway.shell.http_connection import HttpConnection
from mesos_actor.features.gateway.shell.http_exchange import Exchange
from mesos_actor.features.gateway.shell.origins import ByOrigin
from mesos_actor.features.gateway.shell.paced_input import InputTurns
from mesos_actor.features.gateway.shell.tls import Handshakes
from mesos_actor.protocol.errors import ConfigError
from mesos_actor.protocol.ids import Address, Principal, local
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.http import Headers, HttpBody, HttpChunks, HttpGone, HttpRequest, HttpResponse
from mesos_actor.protocol.ownership import EXECUTOR_PRINCIPAL
from mesos_actor.protocol.ports import Outlet
from mesos_actor.protocol.senders import Sender, may_send
from mesos_actor.transport.settings import TransportSettings
from mesos_actor.transport.zmq_sockets import limit_unsent

BACKLOG = 1_024
"""Length of the kernel's accept queue."""
REVIEW_S = 2.0
"""Interval at which open connections are authenticated again, so that revoking a secret also ends its streams."""
HANDSHAKE_TIMEOUT_S = 10.0
"""The timeout of a TLS handshake."""
ACCEPTS: Mapping[type[Message], Sender] = {HttpResponse: Sender.PORT, HttpChunks: Sender.PORT}
"""The messages that the HTTP port takes, and who may send them."""

type Authenticate = Callable[[Mapping[str, str], HttpConnection], Principal]
"""Returns the principal for a request's headers and connection; empty if credentials are missing or wrong."""


class HttpServer:
    """An HTTP server that passes requests to an actor. It listens on `host` and `port` (0: any free port). With an
    empty `host`, connections come only from `serve_connection`.
    """

    actor = local("gateway")
    """The actor that receives the requests."""

    def __init__(self, host: str, port: int, authenticate: Authenticate, queue: FairQueue | None = None) -> None:
        self.queue = queue
        """Where each complete request waits for its turn."""
        self.streams_requests = queue is None
        """Whether a body of records is passed on as it arrives. Such a request bypasses the queue."""
        self.cors_headers: Callable[[str, str, Mapping[str, str]], Headers] = lambda _method, _path, _headers: ()
        """Returns the CORS headers of a response, for the request's method, path and headers."""
        self._place = (host, port)
        self._authenticate = authenticate
        self._exchange_ids = itertools.count(1)
        self._exchanges: dict[int, Exchange] = {}
        self._accounts = Accounts(self._count_closed)
        self._turns = InputTurns(lambda connection: not self._accounts.principals.get(connection))
        #: The headers of each connection's latest authenticated request.
        self._credentials: dict[HttpConnection, Mapping[str, str]] = {}
        #: The latest Authorization header of each connection with its principal, valid until the next review.
        self._verified_headers: dict[HttpConnection, tuple[str, Principal]] = {}
        #: Connections aborted since the last review, by principal and cause.
        self._aborted: Counter[tuple[Principal, str]] = Counter()
        self._next_review: asyncio.TimerHandle | None = None
        self._listening: socket.socket | None = None
        self._server: asyncio.Task[asyncio.Server] | None = None
        self._handshakes = Handshakes(self._connect)

    @property
    def port(self) -> int:
        """The listening port; 0 before `start`."""
        return 0 if self._listening is None else int(self._listening.getsockname()[1])

    # -- the port -----------------------------------------------------------------------------------------------------

    def start(self, outlet: Outlet) -> None:
        """Raises ConfigError when the address cannot be used."""
        self._outlet = outlet
        exclude_collections()
        host, port = self._place
        if not host:
            return
        try:
            family = socket.AF_INET6 if ":" in host else socket.AF_INET
            both = host == "::"
            self._listening = socket.create_server((host, port), family=family, backlog=BACKLOG, dualstack_ipv6=both)
        except OSError as error:
            raise ConfigError(
                f"http: {host}:{port} cannot be listened on: {error.strerror}; choose another port"
            ) from None
        limit_unsent(self._listening)
        save_first_packets(self._listening)
        self._serve(self._listening)

    def _serve(self, listening: socket.socket) -> None:
        loop = asyncio.get_running_loop()
        self._server = loop.create_task(loop.create_server(self._connection, sock=listening))

    def serve_connection(self, accepted: socket.socket, tls: SSLContext | None = None) -> None:
        """Serve a connection that was accepted elsewhere, with TLS if `tls` is given."""
        if tls is None:
            self._connect(accepted, None)
        else:
            self._handshakes.add(accepted, tls)

    def _connect(self, accepted: socket.socket, tls: SSLContext | None) -> asyncio.Task[Any]:
        loop = asyncio.get_running_loop()
        timeout_s = None if tls is None else HANDSHAKE_TIMEOUT_S
        task = loop.create_task(
            loop.connect_accepted_socket(self._connection, accepted, ssl=tls, ssl_handshake_timeout=timeout_s)
        )
        task.add_done_callback(lambda done: done.cancelled() or done.exception())  # the client may have gone
        return task

    @property
    def waiting_requests(self) -> int:
        """The number of requests that wait in the fair queue."""
        return 0 if self.queue is None else self.queue.waiting

    def on_message(self, sender: Address, cause: str, principal: Principal, message: Message) -> None:
        if not may_send(ACCEPTS, principal, message):
            self._outlet.log("unexpected_message", "warning", kind=type(message).__name__, sender=sender)
        elif isinstance(message, HttpResponse) and (exchange := self._exchanges.get(message.exchange)):
            if not message.more:
                del self._exchanges[message.exchange]
            if cors_headers := self.cors_headers(exchange.method, exchange.path, exchange.headers):
                message = replace(message, headers=(*message.headers, *cors_headers))
            exchange.respond(message)
        elif isinstance(message, HttpChunks) and (exchange := self._exchanges.get(message.exchange)):
            if message.last:
                del self._exchanges[message.exchange]
            exchange.write(message)

    def close(self) -> None:
        self._handshakes.close()
        if self._next_review is not None:
            self._next_review.cancel()
        for connection in list(self._accounts.principals):
            connection.close()
        if self._server is not None:
            self._server.cancel()
            if self._server.done() and not self._server.cancelled() and self._server.exception() is None:
                self._server.result().close()
        if self._listening is not None:
            self._listening.close()

    # -- connections --------------------------------------------------------------------------------------------------

    def _connection(self) -> HttpConnection:
        return HttpConnection(self, self._turns)

    def opened(self, connection: HttpConnection) -> None:
        self._accounts.assign(connection, Principal(""))
        self._schedule_review()

    def closed(self, connection: HttpConnection) -> None:
        self._accounts.remove(connection)
        self._credentials.pop(connection, None)
        self._verified_headers.pop(connection, None)

    def make_exchange(self, connection: HttpConnection, request: web.BaseRequest) -> Exchange:
        return Exchange(self, connection, request)

    def identify(self, exchange: Exchange) -> Principal:
        """Authenticate a request whose headers are complete. May abort the connection."""
        connection = exchange.connection
        header = exchange.headers.get("authorization")
        known, principal = self._verified_headers.get(connection, ("", Principal("")))
        if not header or header != known:
            principal = self._authenticate(exchange.headers, connection)
            if header and principal:
                self._verified_headers[connection] = (header, principal)
        if principal:
            self._accounts.assign(connection, principal)
        return principal

    def grown(self, connection: HttpConnection) -> None:
        """Handle an increase of `buffered_bytes`. May abort the connection."""
        self._accounts.measure(connection)

    def _count_closed(self, principal: Principal, cause: str) -> None:
        self._aborted[principal, cause] += 1

    def _schedule_review(self) -> None:
        if self._next_review is None and self._accounts.principals:
            self._next_review = asyncio.get_running_loop().call_later(REVIEW_S, self._review)

    def _review(self) -> None:
        """Abort connections whose credentials were revoked, and log all aborted connections."""
        self._verified_headers.clear()
        for connection, headers in self._credentials.items():
            if connection in self._accounts.principals and not self._authenticate(headers, connection):
                self._count_closed(self._accounts.principals[connection], "revoked")
                connection.abort()
        for (principal, cause), count in self._aborted.items():
            self._outlet.log("http_connections_closed", "warning", principal=principal, why=cause, count=count)
        self._aborted.clear()
        self._next_review = None
        self._schedule_review()

    def begin(self, exchange: Exchange) -> None:
        """Give an id to a request, or to the head of a streamed one, and pass it on."""
        exchange.id = next(self._exchange_ids)
        self._exchanges[exchange.id] = exchange
        if exchange.principal:
            self._credentials[exchange.connection] = exchange.headers
        self.dispatch(exchange)

    def dispatch(self, exchange: Exchange) -> None:
        """Send the request to the actor."""
        self._outlet.send(
            self.actor,
            HttpRequest(
                exchange.id,
                exchange.method,
                exchange.path,
                exchange.query,
                exchange.headers,
                bytes(exchange.body),
                exchange.more,
                exchange.principal,
                exchange.connection.here,
                exchange.connection.peer[0],
            ),
        )

    def body(self, exchange: int, data: bytes, last: bool) -> None:
        self._outlet.send(self.actor, HttpBody(exchange, data, last))

    def gone(self, exchange: int) -> None:
        if self._exchanges.pop(exchange, None) is not None:
            self._outlet.send(self.actor, HttpGone(exchange))


# -- limits for each principal -----------------------------------------------------------------------------------------

MAX_UNAUTHENTICATED = 256
"""Limit on unauthenticated connections. A further one closes the oldest of the origin that has most."""
MAX_CONNECTIONS = TransportSettings().max_client_connections
"""Limit on the connections of one principal, as for ZeroMQ clients. A further one is closed."""
MAX_BUFFERED_BYTES = TransportSettings().max_waiting_bytes
"""Limit on one principal's buffered requests and unread responses, not counting its largest connection. Above the
limit, the connections with most buffered are closed."""


class Accounts:
    """The HTTP server's accounting of connections and buffers by principal, which aborts the connections over a limit.
    `report` is called with the principal and the limit.
    """

    def __init__(self, report: Callable[[Principal, str], None]) -> None:
        self._report = report
        self.principals: dict[HttpConnection, Principal] = {}
        """The account of each connection; empty for unauthenticated clients."""
        #: The buffered bytes of each account's connections when last measured, oldest connection first.
        self._buffered: dict[Principal, dict[HttpConnection, int]] = {}
        self._total_bytes: Counter[Principal] = Counter()
        self._unauthenticated: ByOrigin[HttpConnection] = ByOrigin(MAX_UNAUTHENTICATED)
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
        elif not principal and (displaced := self._unauthenticated.add(connection, connection.origin)):
            self._abort(displaced, "connections")

    def remove(self, connection: HttpConnection) -> None:
        """Forget the connection, if it is known."""
        self._unauthenticated.discard(connection)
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
        account = self._buffered[principal]
        size = connection.buffered_bytes
        self._total_bytes[principal] += size - account[connection]
        account[connection] = size
        if self._total_bytes[principal] <= MAX_BUFFERED_BYTES:
            return
        account.update(
            {connection: connection.buffered_bytes for connection in account}
        )  # buffers drain without notice
        self._total_bytes[principal] = sum(account.values())
        for member in sorted(account, key=account.__getitem__, reverse=True):
            # The largest is exempt, so that a single response of any size can be read.
            if self._total_bytes[principal] - account[member] <= MAX_BUFFERED_BYTES:
                return
            self._abort(member, "memory")

    def _abort(self, connection: HttpConnection, limit: str) -> None:
        self._report(self.principals[connection], limit)
        self.remove(connection)
        connection.abort()
