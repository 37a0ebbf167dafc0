"""aiohttp's handler of one HTTP request: authenticates it, queues it for the actor, and writes the actor's response.

As in Apache Mesos, a connection is closed after a streamed response, and a further request ends that stream.
"""

import asyncio
import zlib
from collections import deque
from collections.abc import Callable
from http import HTTPStatus
from typing import Protocol
from urllib.parse import unquote

from aiohttp import HttpVersion11, web

from mesos_actor.features.gateway.headers import accepts_gzip, read_headers
from mesos_actor.features.gateway.shell.cpu_time import work_ns
from mesos_actor.features.gateway.shell.fair_queue import FairQueue
from mesos_actor.features.gateway.shell.http_connection import MAX_HEADER_BYTES, SERVER_NAME, HttpConnection
from mesos_actor.protocol.ids import Principal
from mesos_actor.protocol.messages.http import HttpChunks, HttpResponse

MAX_BODY_BYTES = 16 << 20
"""Limit on one request body, after decompression. The body of an unauthenticated request is discarded."""
MIN_GZIP_BYTES = 1_024
"""The size from which a response is compressed (Mesos: GZIP_MINIMUM_BODY_LENGTH)."""
GZIP_LEVEL = 1
"""The compression level of responses. 7 MB take about 50 ms at this level."""
MAX_UNREAD_BYTES = 16 << 20
"""A client that leaves more of a stream unread is disconnected. A larger first write, a state snapshot, is allowed."""
LAST_RESPONSE_S = 1.0
"""How long a response is awaited after the client's input has ended. The client may still read, or may be gone."""
STREAMED = "application/recordio"
"""Bodies of this media type are passed on as they arrive."""


class ExchangeListener(Protocol):
    """The interface of the HTTP server that the handler of each request calls; see http_server.py."""

    queue: FairQueue | None
    streams_requests: bool

    def identify(self, exchange: Exchange) -> Principal: ...
    def grown(self, connection: HttpConnection) -> None: ...
    def begin(self, exchange: Exchange) -> None: ...
    def body(self, exchange: int, data: bytes, last: bool) -> None: ...
    def gone(self, exchange: int) -> None: ...


class Exchange:
    """One HTTP request and its response."""

    def __init__(self, server: ExchangeListener, connection: HttpConnection, request: web.BaseRequest) -> None:
        self.connection = connection
        self.id = 0
        """Assigned by the server when it passes the request on."""
        self.method = request.method
        self.path = unquote(request.rel_url.raw_path.encode("ascii", "replace"))
        self.query = request.rel_url.raw_query_string.encode("ascii", "replace").decode()
        self.headers = read_headers(request.raw_headers)
        self.body = bytearray()
        self.more = server.streams_requests and self.headers.get("content-type") == STREAMED
        """Whether the body is passed on as it arrives."""
        self.principal = Principal("")
        self.unauthenticated_body_bytes = 0
        """How much of the body is kept if the request has no principal."""
        self._server = server
        self._request = request
        self._head_bytes = len(request.raw_path) + sum(len(name) + len(value) for name, value in request.raw_headers)
        self._has_whole_body = False
        self._changed = asyncio.Event()
        self._response: web.StreamResponse | None = None
        self._is_refused = False
        self._chunks: deque[bytes] = deque()
        self._has_last_chunk = False
        self._on_drained: Callable[[], None] | None = None

    @property
    def size_bytes(self) -> int:
        return self._head_bytes + len(self.body)

    # -- called by the server and the connection ----------------------------------------------------------------------

    def wake(self) -> None:
        """Let `run` look at the exchange and its connection again."""
        self._changed.set()

    def respond(self, response: HttpResponse) -> None:
        """Send the response, or start a streamed one."""
        headers = list(response.headers)
        body = response.body
        if response.more:
            self._response = web.StreamResponse(status=response.status, headers=headers)
            self._chunks.append(body)
        else:
            # Not left to aiohttp, which would compress in a thread, where the fair queue cannot measure the time.
            if len(body) >= MIN_GZIP_BYTES and accepts_gzip(self.headers.get("accept-encoding", "")):
                headers.append(("Content-Encoding", "gzip"))
                body = zlib.compress(body, GZIP_LEVEL, wbits=31)
            self._response = web.Response(status=response.status, headers=headers, body=body)
        self.wake()

    def write(self, chunks: HttpChunks) -> None:
        """Continue the streamed response."""
        self._chunks += chunks.chunks
        self._has_last_chunk = chunks.last
        self.wake()

    def call_when_drained(self, callback: Callable[[], None]) -> None:
        """Call back once, when the connection has space for more of the streamed response."""
        self._on_drained = callback
        self.wake()

    def abandon(self) -> None:
        """Leave the queue, and tell the actor if it has not finished its response."""
        if self._server.queue is not None:
            self._server.queue.discard(self._begin)
        self._server.gone(self.id)

    # -- the handler --------------------------------------------------------------------------------------------------

    async def run(self) -> web.StreamResponse:
        """Serve the request. Raises ConnectionError if the connection is closed meanwhile."""
        self._check_open()
        self.connection.note_progress(self._head_bytes)
        if self._head_bytes > MAX_HEADER_BYTES:
            self._refuse(HTTPStatus.REQUEST_HEADER_FIELDS_TOO_LARGE)
        else:
            await self._receive()

        response = await self._wait_for_response()
        if self.connection.unread_bytes > MAX_UNREAD_BYTES:
            self.connection.abort()  # the client pipelines requests and does not read
        response.headers["Server"] = SERVER_NAME
        await response.prepare(self._request)
        is_stream = not isinstance(response, web.Response)
        if is_stream and self.method != "HEAD":
            await self._stream(response)
        await response.write_eof()
        self.connection.flush()
        if is_stream or self.more or self._is_refused:
            self.connection.close()
        # aiohttp keeps the result until the next request, so an idle connection would hold a whole body.
        if isinstance(response, web.Response):
            response.body = None
        return response

    def _check_open(self) -> None:
        if self.connection.is_closed:
            raise ConnectionResetError("the connection was closed")

    async def _wait(self) -> None:
        await self._changed.wait()
        self._changed.clear()
        self._check_open()
        self._read_body()

    def _refuse(self, status: HTTPStatus) -> None:
        self._is_refused = True
        self.respond(HttpResponse(self.id, status, (("Connection", "close"),)))

    async def _receive(self) -> None:
        since_ns = work_ns()
        self.principal = self._server.identify(self)
        self.connection.turns.charge(self.connection, since_ns)
        self._check_open()
        self.connection.limit_unparsed()

        # With this header, curl holds a large body back for a second, and other clients do so for ever.
        expects_continue = self.headers.get("expect", "").lower() == "100-continue"
        if expects_continue and self._request.version >= HttpVersion11:
            if not self.more and (self._request.content_length or 0) > MAX_BODY_BYTES:
                self._refuse(HTTPStatus.REQUEST_ENTITY_TOO_LARGE)
                return
            self.connection.send_continue()

        if self.more:
            self.connection.cancel_deadline()
            self._server.begin(self)
            self._read_body()
            return

        self._read_body()
        while not self._has_whole_body and len(self.body) <= MAX_BODY_BYTES:
            self.connection.start_deadline()
            await self._wait()
        self.connection.cancel_deadline()

        if len(self.body) > MAX_BODY_BYTES:
            self._refuse(HTTPStatus.REQUEST_ENTITY_TOO_LARGE)
        elif self._server.queue is None:
            self._begin()
        else:
            self._server.queue.add(self.principal, self._begin)

    def _read_body(self) -> None:
        """Take what aiohttp has parsed of the body, and ask for the rest."""
        if self._has_whole_body:
            return
        since_ns = work_ns()
        data = b"".join(iter(self._request.content.read_nowait, b""))
        self.connection.turns.charge(self.connection, since_ns)
        self._has_whole_body = self._request.content.at_eof()
        if data or self._has_whole_body:
            self.connection.note_progress(len(data))

        if not self.principal:
            self.body += data[: self.unauthenticated_body_bytes - len(self.body)]
        elif not self.more:
            self.body += data
        elif data:
            self._server.body(self.id, data, last=False)
        self._server.grown(self.connection)

        if not self._has_whole_body:
            self.connection.ask_for_input()
        elif self.more:
            self._server.body(self.id, b"", last=True)
        self._check_open()

    def _begin(self) -> None:
        if self.principal and self.headers.get("content-encoding") == "gzip" and not _decompress(self.body):
            self._refuse(HTTPStatus.BAD_REQUEST)
            return
        self._server.begin(self)
        self.body.clear()
        self.wake()

    async def _wait_for_response(self) -> web.StreamResponse:
        while self._response is None:
            if not self.id or not self.connection.has_input_ended:
                await self._wait()
                continue
            try:
                async with asyncio.timeout(LAST_RESPONSE_S):
                    await self._wait()
            except TimeoutError:
                # aiohttp goes on to the next request only after a response, which no client gets.
                self.connection.close_socket()
                return web.Response(status=HTTPStatus.GATEWAY_TIMEOUT)
        return self._response

    async def _stream(self, response: web.StreamResponse) -> None:
        connection = self.connection
        snapshot_bytes = 0
        while True:
            snapshot_bytes = snapshot_bytes or sum(map(len, self._chunks))
            while self._chunks:
                await response.write(self._chunks.popleft())
            if self._has_last_chunk:
                return

            connection.flush()
            if connection.unread_bytes > MAX_UNREAD_BYTES + snapshot_bytes:
                connection.abort()
            elif self._has_whole_body and (connection.has_input_ended or connection.unparsed):
                connection.close()
            elif self._on_drained is not None and not connection.is_output_full:
                self._on_drained()
                self._on_drained = None
            await self._wait()


def _decompress(body: bytearray) -> bool:
    """Decompress a gzip body in place. Returns False if the body is invalid or too large."""
    decompressor = zlib.decompressobj(wbits=31)
    try:
        body[:] = decompressor.decompress(body, MAX_BODY_BYTES)
    except zlib.error:
        return False
    return decompressor.eof
