"""One HTTP/1.1 connection: parses requests with httptools and writes responses as Apache Mesos does.

Pipelined requests are answered in order, one at a time. As in Mesos, a request that arrives during a streamed response
ends the stream, and unparsable input closes the connection without a response. An authenticated connection has no idle
timeout: Mesos clients keep theirs for days, and libprocess treats a closed connection as a dead peer.
"""

from __future__ import annotations

import asyncio
import re
import socket
import zlib
from collections import deque
from collections.abc import Callable, Iterable
from http import HTTPStatus
from typing import Any, Protocol, cast
from urllib.parse import unquote

import httptools

from ....protocol.ids import Principal
from ....protocol.validation.network import unmapped
from .fair_queue import FairQueue
from .origins import Origin, origin_of
from .paced_input import InputTurns, PacedInput

MAX_HEADER_BYTES = 64 << 10
"""Limit on the URL and headers of one request."""
MAX_HEADERS = 100
MAX_BODY_BYTES = 16 << 20
"""Limit on one request body, after decompression. The body of an unauthenticated request is discarded."""
MIN_GZIP_BYTES = 1_024
GZIP_LEVEL = 1
"""Shorter responses are not compressed (Mesos: GZIP_MINIMUM_BODY_LENGTH). 7 MB take about 50 ms at this level."""
MAX_JOINED_BYTES = 256 << 10
"""A longer body is written apart from its headers, which saves a copy."""
MAX_WAITING = 1_000
"""Limit on queued pipelined requests; reading pauses at the limit."""
MAX_WAITING_OF_STRANGER = 2
"""A connection with more queued unauthenticated requests is closed."""
REQUEST_COST_BYTES = 1 << 10
"""Approximate memory of a parsed request, beyond its headers and body."""
MAX_UNREAD_BYTES = 16 << 20
"""A client that leaves more of a stream unread is disconnected. A larger first write, a state snapshot, is allowed."""
REQUEST_TIMEOUT_S = 60.0
"""How long a request may take to arrive, once it has begun."""
STREAMED = "application/recordio"
"""Bodies of this media type are passed on as they arrive."""
PHRASES = {status.value: status.phrase for status in HTTPStatus}

Headers = Iterable[tuple[str, str]]


class PartialRequest:
    """The parsed part of one request."""

    def __init__(self) -> None:
        self.method = ""
        self.target = b""
        self.version = "1.1"
        self.headers: dict[str, str] = {}
        self.body = bytearray()
        self.head_bytes = 0
        self.principal = Principal("")
        self.stranger_body_bytes = 0
        """How much of the body is kept if the request has no principal."""
        self.keep_alive = True
        self.begun = False
        """Whether the headers are complete."""
        self.more = False
        """Whether the body is streamed to the owner."""
        self.exchange = 0
        """The id that the owner assigned; 0 until the request is passed on."""

    @property
    def path(self) -> str:
        raw = self.target
        if not raw.startswith(b"/"):  # an absolute URL, as proxies send
            raw = b"/" + raw.partition(b"://")[2].partition(b"/")[2]
        return unquote(raw.partition(b"?")[0].decode("ascii", "replace"))

    @property
    def size_bytes(self) -> int:
        return REQUEST_COST_BYTES + self.head_bytes + len(self.body)

    @property
    def query(self) -> str:
        return self.target.partition(b"?")[2].decode("ascii", "replace")


class ConnectionListener(Protocol):
    """Receives the events of connections and their requests."""

    def opened(self, connection: HttpConnection) -> None: ...
    def closed(self, connection: HttpConnection) -> None: ...

    def identify(self, connection: HttpConnection, request: PartialRequest) -> Principal:
        """Authenticate a request whose headers are complete. May abort the connection."""
        ...

    def grown(self, connection: HttpConnection) -> None:
        """Handle an increase of `buffered_bytes`. May abort the connection."""

    def begin(self, connection: HttpConnection, request: PartialRequest) -> int:
        """Handle a request, or the head of a streamed one, and return its exchange id. Answer with `respond`."""
        ...

    def body(self, exchange: int, data: bytes, last: bool) -> None:
        """Handle the next part of a streamed request body."""

    def gone(self, exchange: int) -> None:
        """Handle the client's disconnection during an exchange."""


class HttpConnection(PacedInput):
    """The server side of one connection. `date()` returns the value of the Date header.

    With a `queue`, every request waits there once it is complete. No request body is streamed then, unless
    `streams_past_queue` is set.
    """

    streams_past_queue = False

    def __init__(
        self, owner: ConnectionListener, date: Callable[[], str], turns: InputTurns, queue: FairQueue | None
    ) -> None:
        super().__init__(turns)
        self._queue = queue
        self._input_ended = False
        self._owner = owner
        self._date = date
        self._parser: Any = httptools.HttpRequestParser(self)
        self._loop = asyncio.get_running_loop()
        self.here = ""
        self.peer: tuple[str, int] = ("", 0)
        self.origin: Origin = ""
        self._reading: PartialRequest | None = None
        self._read_bytes = 0
        self._current: PartialRequest | None = None
        self._streams = False
        """Whether a streamed response is in progress."""
        self._waiting: deque[PartialRequest] = deque()
        self._deadline: asyncio.TimerHandle | None = None
        self._waiting_bytes = 0
        self._snapshot_bytes = 0
        """Size of the first write of a streamed response."""

    @property
    def buffered_bytes(self) -> int:
        """Memory held by unanswered requests and unread responses."""
        reading = len(self.unparsed) + (0 if self._reading is None else self._reading.size_bytes)
        return reading + self._waiting_bytes + self.transport.get_write_buffer_size()

    # -- asyncio ----------------------------------------------------------------------------------------------------

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast(asyncio.Transport, transport)
        own = transport.get_extra_info("sockname")
        peer = transport.get_extra_info("peername")
        if isinstance(own, tuple) and isinstance(peer, tuple):
            host = unmapped(own[0])
            client = unmapped(peer[0])
            self.here = f"[{host}]:{own[1]}" if ":" in host else f"{host}:{own[1]}"
            self.peer = (client, peer[1])
        found = transport.get_extra_info("socket")
        if found is not None and found.family in (socket.AF_INET, socket.AF_INET6):
            found.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
            self.origin = origin_of(found)
        self._owner.opened(self)

    def connection_lost(self, exc: Exception | None) -> None:
        self._reset()
        self._owner.closed(self)
        self._parser = None

    def eof_received(self) -> bool:
        # A native driver exits without waiting for the response to its TEARDOWN, which may still be queued.
        self._input_ended = True
        return not self._streams and bool(self._waiting) and self._queue is not None

    def data_received(self, data: bytes) -> None:
        if self._streams and self._current is not None and not self._current.more:
            self.close()  # a second request on a stream's connection ends the stream (Mesos)
        else:
            super().data_received(data)

    def parse(self, data: bytearray) -> None:
        self._read_bytes += len(data)
        try:
            self._parser.feed_data(data)
        except (httptools.HttpParserError, httptools.HttpParserUpgrade):
            self.close()
            return
        if self.unparsed:
            return
        if self._reading is not None and self._reading.more:
            self._pass_body(self._reading)
        if self._reading is not None and self._read_bytes > MAX_HEADER_BYTES:
            self.close()  # the parser buffers an incomplete header or trailer without limit
        if self._reading is not None and not self._reading.more and self._deadline is None:
            self._deadline = self._loop.call_later(REQUEST_TIMEOUT_S, self.close)
        self._owner.grown(self)

    def _pass_body(self, request: PartialRequest) -> None:
        """Pass on what one read has brought of a streamed body, as one part however many chunks it had."""
        if request.body and request.principal:
            self._owner.body(request.exchange, bytes(request.body), last=False)
            request.body.clear()

    # -- httptools --------------------------------------------------------------------------------------------------

    def on_message_begin(self) -> None:
        if self.transport.is_closing():
            return
        self._reading = PartialRequest()
        self._read_bytes = 0

    def on_url(self, url: bytes) -> None:
        if self._reading is not None:
            self._reading.target += url
            self._count_head(self._reading, len(url))

    def on_header(self, name: bytes, value: bytes) -> None:
        if self._reading is not None and not self._reading.begun:  # trailers must not replace checked headers
            self._reading.headers[name.decode("latin-1").lower()] = value.decode("latin-1").strip(" \t")
            self._count_head(self._reading, len(name) + len(value))

    def _count_head(self, request: PartialRequest, added_bytes: int) -> None:
        request.head_bytes += added_bytes
        if request.head_bytes > MAX_HEADER_BYTES or len(request.headers) > MAX_HEADERS:
            self._refuse(HTTPStatus.REQUEST_HEADER_FIELDS_TOO_LARGE)

    def on_headers_complete(self) -> None:
        request = self._reading
        if request is None:
            return
        request.begun = True
        request.method = self._parser.get_method().decode()
        request.version = self._parser.get_http_version()
        request.keep_alive = self._parser.should_keep_alive()
        request.principal = self._owner.identify(self, request)
        if not request.principal and len(self._waiting) >= MAX_WAITING_OF_STRANGER:
            self.abort()
        if self.transport.is_closing():
            return
        may_stream = self._queue is None or self.streams_past_queue
        is_next = self._current is None and not self._waiting
        if request.headers.get("content-type") == STREAMED and is_next and may_stream:
            request.more = True
            self._cancel_deadline()
            self._begin_request(request)

    def on_body(self, body: bytes) -> None:
        request = self._reading
        self._read_bytes = 0
        if request is None:
            return
        if not request.principal:
            request.body += body[: request.stranger_body_bytes - len(request.body)]
            return
        request.body += body
        if len(request.body) > MAX_BODY_BYTES:
            self._refuse(HTTPStatus.REQUEST_ENTITY_TOO_LARGE)

    def on_message_complete(self) -> None:
        request, self._reading = self._reading, None
        self._cancel_deadline()
        if request is None:
            return
        if request.more:
            self._pass_body(request)
            self._owner.body(request.exchange, b"", last=True)
            return
        self._waiting.append(request)
        self._waiting_bytes += request.size_bytes
        if self._current is None and len(self._waiting) == 1:
            self._enqueue()
            return
        if len(self._waiting) >= MAX_WAITING:
            self.hold("pipeline")
        self._owner.grown(self)

    # -- answers ----------------------------------------------------------------------------------------------------

    def _enqueue(self) -> None:
        if self._queue is None:
            self._begin_next_request()
        else:
            self._queue.add(self._waiting[0].principal, self._begin_next_request)

    def _begin_next_request(self) -> None:
        request = self._waiting.popleft()
        self._waiting_bytes -= request.size_bytes
        if len(self._waiting) < MAX_WAITING // 2:
            self.release("pipeline")
        if request.principal and request.headers.get("content-encoding") == "gzip" and not _unpack(request):
            self._refuse(HTTPStatus.BAD_REQUEST)
        else:
            self._begin_request(request)
        if self._input_ended and not self._waiting:
            self._loop.call_soon(self.close)  # after the actors have had one iteration to respond

    def _begin_request(self, request: PartialRequest) -> None:
        self._current = request
        request.exchange = self._owner.begin(self, request)
        request.body.clear()

    def respond(self, status: int, headers: Headers, body: bytes, more: bool) -> None:
        """Send the response to the current request; with `more`, start a streamed response. See HttpResponse."""
        request = self._current
        if request is None or self.transport.is_closing():
            return
        if not more and len(body) >= MIN_GZIP_BYTES and _takes_gzip(request):
            headers = (*headers, ("Content-Encoding", "gzip"))
            body = zlib.compress(body, GZIP_LEVEL, wbits=31)
        lines = [f"HTTP/1.1 {status} {PHRASES.get(status, '')}", f"Date: {self._date()}"]
        if not more:
            lines.append(f"Content-Length: {len(body)}")
        elif request.version != "1.0":
            lines.append("Transfer-Encoding: chunked")
        lines += [f"{name}: {value}" for name, value in headers]
        head = ("\r\n".join(lines) + "\r\n\r\n").encode("latin-1", "replace")
        if more:
            self._streams = True
            self.transport.write(head)
            if body:
                self.write((body,), last=False)
            if self._input_ended:
                self.close()
            return
        if self.transport.get_write_buffer_size() > MAX_UNREAD_BYTES:
            self.abort()  # the client pipelines requests and does not read
            return
        if request.method == "HEAD":
            self.transport.write(head)
        elif len(body) <= MAX_JOINED_BYTES:
            self.transport.write(head + body)
        else:
            self.transport.write(head)
            # Without the view, asyncio makes one more copy of the part that it cannot send immediately.
            self.transport.write(memoryview(body))
        self._owner.grown(self)
        self._answered(request)

    def write(self, chunks: Iterable[bytes], last: bool) -> None:
        """Continue the streamed response with one write; each item becomes one HTTP chunk. See HttpChunks."""
        request = self._current
        if request is None or not self._streams or self.transport.is_closing():
            return
        if request.version == "1.0":
            data = b"".join(chunks)
        else:
            data = b"".join(b"%x\r\n%b\r\n" % (len(chunk), chunk) for chunk in chunks if chunk)
            data += b"0\r\n\r\n" if last else b""
        self.transport.write(data)
        self._snapshot_bytes = self._snapshot_bytes or len(data)
        self._owner.grown(self)
        if self.transport.get_write_buffer_size() > MAX_UNREAD_BYTES + self._snapshot_bytes:
            self.transport.abort()
        elif last:
            self._streams = False
            request.keep_alive = False  # Mesos closes after a stream
            self._answered(request)

    def _answered(self, request: PartialRequest) -> None:
        self._current = None
        if not request.keep_alive or request.more or (self._input_ended and not self._waiting):
            self.close()
        elif self._waiting:
            self._enqueue()

    def _refuse(self, status: HTTPStatus) -> None:
        """Respond with `status` and no body, and close the connection."""
        self._reading = None
        if self._current is None and not self._waiting:
            self._current = PartialRequest()
            self._current.keep_alive = False
            self.respond(status, (), b"", more=False)
        else:
            self.close()

    def close(self) -> None:
        """Close the connection after flushing its output."""
        self._reset()
        if self.transport is not None:
            self.transport.close()

    def abort(self) -> None:
        """Close the connection and discard its output."""
        self._reset()
        self.transport.abort()

    def _reset(self) -> None:
        self._cancel_deadline()
        current, self._current = self._current, None
        self._streams = False
        if self._waiting and self._queue is not None:
            self._queue.discard(self._begin_next_request)
        self._waiting.clear()
        self.unparsed.clear()
        self._reading = None
        self._waiting_bytes = 0
        if current is not None and current.exchange:
            self._owner.gone(current.exchange)

    def _cancel_deadline(self) -> None:
        if self._deadline is not None:
            self._deadline.cancel()
            self._deadline = None


def _takes_gzip(request: PartialRequest) -> bool:
    """Return whether Accept-Encoding allows gzip."""
    for encoding in request.headers.get("accept-encoding", "").split(","):
        name, _, quality = encoding.replace(" ", "").partition(";")
        if name in ("gzip", "*") and not re.fullmatch(r"q=0(\.0*)?", quality):
            return True
    return False


def _unpack(request: PartialRequest) -> bool:
    """Decompress the gzip body in place. Returns False if it is invalid or too large."""
    unpacker = zlib.decompressobj(wbits=31)
    try:
        body = unpacker.decompress(request.body, MAX_BODY_BYTES)
    except zlib.error:
        return False
    request.body = bytearray(body)
    return unpacker.eof
