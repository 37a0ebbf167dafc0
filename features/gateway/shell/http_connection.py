"""The layer between a client's socket and aiohttp, which parses the HTTP requests and formats the responses.

aiohttp alone reads whatever arrives, and drops a client's requests when the client closes. This module adds two rules:

- aiohttp gets the next slice of input only when it has used up the last one. So the input of unauthenticated clients
  can be paced, and the memory of each connection is known.
- aiohttp learns that the client has closed only after the requests that had arrived are served. A native driver exits
  without waiting for the response to its TEARDOWN.

An authenticated connection has no idle timeout: Mesos clients keep theirs for days, and libprocess treats a closed
connection as a dead peer.
"""

import asyncio
import logging
import socket
from typing import Protocol, cast

from aiohttp import web
from aiohttp.http import HttpProcessingError

from mesos_actor.features.gateway.shell.origins import Origin, origin_of
from mesos_actor.features.gateway.shell.paced_input import READ_BYTES, InputTurns, PacedInput
from mesos_actor.protocol.validation.network import unmapped

MAX_HEADER_BYTES = 64 << 10
"""Limit on the URL and headers of one request."""
MAX_HEADERS = 100
"""Limit on the number of headers of one request."""
MAX_PIPELINED_UNAUTHENTICATED = 3
"""An unauthenticated client that sends more requests at once is disconnected."""
REQUEST_TIMEOUT_S = 60.0
"""How long a request may take to arrive, once it has begun."""
SERVER_NAME = "mesos-actor"
"""The value of the Server header. aiohttp always sends a Server header, and its own would tell unauthenticated clients
the versions of Python and aiohttp.
"""
NEVER_S = 1e9
"""A keep-alive timeout for aiohttp that is so long that it never expires."""
IDLE_ITERATIONS = 5
"""The iterations of the event loop after which aiohttp is known to hold no further request. It does not report that,
and takes up to three iterations to start on one.
"""


def _is_our_fault(record: logging.LogRecord) -> bool:
    error = record.exc_info[1] if record.exc_info else None
    return not isinstance(error, HttpProcessingError | web.RequestPayloadError | ConnectionError)


# aiohttp logs a traceback for each malformed request, with which an unauthenticated client could fill the disk.
_LOGGER = logging.getLogger(__name__)
_LOGGER.addFilter(_is_our_fault)


class ActiveExchange(Protocol):
    """The HTTP request that a connection is serving; see http_exchange.py."""

    @property
    def size_bytes(self) -> int: ...
    async def run(self) -> web.StreamResponse: ...
    def wake(self) -> None: ...
    def abandon(self) -> None: ...


class ConnectionListener(Protocol):
    """The interface of the HTTP server that each of its connections calls; see http_server.py."""

    def opened(self, connection: HttpConnection) -> None: ...
    def closed(self, connection: HttpConnection) -> None: ...
    def grown(self, connection: HttpConnection) -> None: ...
    def make_exchange(self, connection: HttpConnection, request: web.BaseRequest) -> ActiveExchange: ...


class _InnerTransport(asyncio.Transport):
    """The transport that aiohttp sees. It collects output, so that many chunks of a stream take one system call."""

    def __init__(self, connection: HttpConnection) -> None:
        super().__init__()
        self._connection = connection
        self.output: list[bytes | bytearray | memoryview] = []
        self.is_paused = False

    def write(self, data: bytes | bytearray | memoryview) -> None:
        self.output.append(data)

    def pause_reading(self) -> None:
        self.is_paused = True

    def resume_reading(self) -> None:
        self.is_paused = False

    def is_closing(self) -> bool:
        return self._connection.is_closed

    def close(self) -> None:
        self._connection.close()


class _RequestHandler(web.RequestHandler):
    """Puts SERVER_NAME into the responses that aiohttp makes itself, such as the one to a malformed HTTP request."""

    def handle_error(
        self, request: web.BaseRequest, status: int = 500, exc: BaseException | None = None, message: str | None = None
    ) -> web.StreamResponse:
        response = super().handle_error(request, status, exc, message)
        response.headers["Server"] = SERVER_NAME
        return response


class HttpConnection(PacedInput):
    """The server side of one HTTP connection. It serves one HTTP request at a time."""

    def __init__(self, server: ConnectionListener, turns: InputTurns) -> None:
        super().__init__(turns)
        self.here = ""
        self.peer: tuple[str, int] = ("", 0)
        self.origin: Origin = ""
        self.has_input_ended = False
        self.is_output_full = False
        self._server = server
        self._loop = asyncio.get_running_loop()
        self._exchange: ActiveExchange | None = None
        self._is_lost = False
        self._deadline: asyncio.TimerHandle | None = None
        self._idle_check: asyncio.Handle | None = None
        #: An upper estimate of the input that aiohttp holds.
        self._held_bytes = 0
        #: The size of the latest slice, and the requests that have begun since.
        self._slice_bytes = 0
        self._slice_requests = 0
        #: What aiohttp has got since it last yielded anything: an incomplete head or trailer.
        self._incomplete_bytes = 0

    @property
    def buffered_bytes(self) -> int:
        """Memory held by unanswered requests and unread responses."""
        input_bytes = len(self.unparsed) + self._held_bytes
        request_bytes = 0 if self._exchange is None else self._exchange.size_bytes
        return input_bytes + request_bytes + self.unread_bytes

    @property
    def unread_bytes(self) -> int:
        """The output that waits for the client to read."""
        return 0 if self._is_lost else self.transport.get_write_buffer_size()

    # -- the socket ---------------------------------------------------------------------------------------------------

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast(asyncio.Transport, transport)
        self.socket = transport.get_extra_info("socket")
        self.has_tls = transport.get_extra_info("ssl_object") is not None
        own = transport.get_extra_info("sockname")
        peer = transport.get_extra_info("peername")
        if isinstance(own, tuple) and isinstance(peer, tuple):
            host = unmapped(own[0])
            self.here = f"[{host}]:{own[1]}" if ":" in host else f"{host}:{own[1]}"
            self.peer = (unmapped(peer[0]), peer[1])
        if self.socket is not None and self.socket.family in (socket.AF_INET, socket.AF_INET6):
            self.socket.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
            self.origin = origin_of(self.socket)

        self._handler = _RequestHandler(
            web.Server(self._serve, handler_cancellation=True),
            loop=self._loop,
            logger=_LOGGER,
            access_log=cast(logging.Logger, None),  # aiohttp documents None, but its annotation lacks it
            keepalive_timeout=NEVER_S,
            auto_decompress=False,  # aiohttp would also decompress for unauthenticated clients
            max_headers=MAX_HEADERS,
            # Our limit on the whole head is reached before these limits on its lines.
            max_line_size=READ_BYTES,
            max_field_size=READ_BYTES,
        )
        self._inner = _InnerTransport(self)
        self._handler.connection_made(self._inner)
        self._server.opened(self)

    def data_received(self, data: bytes) -> None:
        super().data_received(data)
        self._server.grown(self)
        self._wake_exchange()

    def eof_received(self) -> bool:
        self.has_input_ended = True
        self._wake_exchange()
        if self._exchange is None and self.wants_input and not self.unparsed:
            self.close()
        return not self.has_tls  # asyncio cannot keep half of a TLS connection open

    def connection_lost(self, exc: Exception | None) -> None:
        self._is_lost = True
        if self.is_closed:
            self._server.closed(self)
        else:
            self.eof_received()

    def pause_writing(self) -> None:
        self.is_output_full = True

    def resume_writing(self) -> None:
        self.is_output_full = False
        self._wake_exchange()

    def flush(self) -> None:
        """Send what aiohttp has written."""
        data = b"".join(self._inner.output)
        self._inner.output.clear()
        if data and not self.transport.is_closing():
            # Without the view, asyncio makes one more copy of the part that it cannot send immediately.
            self.transport.write(memoryview(data))
            self._server.grown(self)

    def send_continue(self) -> None:
        """Ask the client for its request's body."""
        self._inner.write(b"HTTP/1.1 100 Continue\r\n\r\n")
        self.flush()

    def close_socket(self) -> None:
        """Send no further responses. The requests that have arrived are still served."""
        if not self.transport.is_closing():
            self.transport.close()

    def close(self) -> None:
        """Serve no further requests, and close the connection after flushing its output."""
        self.flush()
        self._stop_serving()
        self.close_socket()

    def abort(self) -> None:
        """Close the connection and discard its output."""
        self._stop_serving()
        if not self._is_lost:
            self.transport.abort()

    def _stop_serving(self) -> None:
        if self.is_closed:
            return
        self.is_closed = True
        self.unparsed.clear()
        self.cancel_deadline()
        if self._exchange is not None:
            self._exchange.abandon()

        # Later, because the caller may be aiohttp, or the server in a loop over its connections.
        self._loop.call_soon(self._handler.connection_lost, None)
        if self._is_lost:
            self._loop.call_soon(self._server.closed, self)

    # -- aiohttp ------------------------------------------------------------------------------------------------------

    def parse(self, data: bytearray) -> None:
        self._incomplete_bytes += len(data)
        self._slice_bytes = len(data)
        self._held_bytes += len(data)
        self._slice_requests = 0
        self._handler.data_received(bytes(data))
        if self._exchange is None:
            self._check_idle()
        else:
            self._exchange.wake()

    def note_progress(self, size_bytes: int) -> None:
        """Record that aiohttp has yielded a head, or a part of a body, of about this size."""
        # The size leaves out the framing, so the estimate would grow for ever without the second bound.
        self._held_bytes = min(self._held_bytes - size_bytes, self._slice_bytes)
        self._incomplete_bytes = 0

    def ask_for_input(self) -> None:
        # aiohttp has used up its input. If it still wants a pause, the input was malformed.
        is_malformed = self._inner.is_paused or self._incomplete_bytes > MAX_HEADER_BYTES
        if is_malformed or (self.has_input_ended and not self.unparsed):
            self.close()
        else:
            super().ask_for_input()

    def start_deadline(self) -> None:
        """Limit the time for the rest of a request, unless that time is limited already."""
        if self._deadline is None and not self.is_closed:
            self._deadline = self._loop.call_later(REQUEST_TIMEOUT_S, self.close)

    def cancel_deadline(self) -> None:
        """End the limit of `start_deadline`."""
        if self._deadline is not None:
            self._deadline.cancel()
            self._deadline = None

    def _check_idle(self, iterations: int = IDLE_ITERATIONS) -> None:
        if iterations:
            self._idle_check = self._loop.call_soon(self._check_idle, iterations - 1)
            return
        if self._incomplete_bytes:
            self.start_deadline()
        self.ask_for_input()

    def _wake_exchange(self) -> None:
        if self._exchange is not None:
            self._exchange.wake()

    async def _serve(self, request: web.BaseRequest) -> web.StreamResponse:
        if self._idle_check is not None:
            self._idle_check.cancel()
        self._slice_requests += 1
        if self._slice_requests > MAX_PIPELINED_UNAUTHENTICATED and self.turns.is_unauthenticated(self):
            self.abort()

        self._exchange = self._server.make_exchange(self, request)
        try:
            return await self._exchange.run()
        finally:
            self._exchange.abandon()
            self._exchange = None
            self._check_idle()
