"""Messages between a process's HTTP server and its actors. They never leave the process.

An exchange is one HttpRequest and its HttpResponse. A response with `more` continues in HttpChunks, up to the one
marked `last`. If the client disconnects first, HttpGone ends the exchange.
"""

from __future__ import annotations

from ..ids import Principal
from .base import Message

Headers = tuple[tuple[str, str], ...]


class ActorFailed(Message, frozen=True):
    """An actor that the receiver spawned has failed and will not be restarted."""

    name: str


class HttpRequest(Message, frozen=True):
    """A request from an HTTP client."""

    exchange: int
    """The exchange's id, unique within this server."""
    method: str
    path: str
    """Percent-decoded, without the query."""
    query: str = ""
    """Not decoded."""
    headers: dict[str, str] = {}
    """Names are in lower case. A repeated header keeps its last value."""
    body: bytes = b""
    """Already decompressed."""
    more: bool = False
    """Whether the body continues in HttpBody messages."""
    principal: Principal = Principal("")
    """The authenticated principal; empty if credentials are missing or wrong."""
    here: str = ""
    """`host:port` by which the client reached this server."""
    peer: str = ""
    """The client's IP address."""


class HttpBody(Message, frozen=True):
    """The next part of a streamed request body."""

    exchange: int
    data: bytes
    last: bool = False


class HttpGone(Message, frozen=True):
    """The client has disconnected, or was disconnected for reading too slowly."""

    exchange: int


class HttpResponse(Message, frozen=True):
    """The response to a request. With `more` it is streamed, and HttpChunks follow."""

    exchange: int
    status: int
    headers: Headers = ()
    body: bytes = b""
    more: bool = False


class HttpChunks(Message, frozen=True):
    """Parts of a streamed response, sent in one write as one HTTP chunk each."""

    exchange: int
    chunks: tuple[bytes, ...] = ()
    last: bool = False


class PeerMessage(Message, frozen=True):
    """A message to send to a libprocess peer, such as Mesos' native driver."""

    to: str
    """`<name>@<ip>:<port>`."""
    sender: str
    """The sender's pid, in the same form."""
    name: str
    """The message's type, which is the last part of the path."""
    body: bytes = b""


class ClosePeer(Message, frozen=True):
    """Close the connection to a libprocess peer once its messages are sent. No PeerGone follows."""

    peer: str
    reset: bool = False
    """Leave no local port in TIME_WAIT. Messages that the network loses are then not repeated."""


class PeerGone(Message, frozen=True):
    """The connection to a libprocess peer has closed, so the peer counts as dead."""

    peer: str
    principal: Principal = Principal("")
    """If set, the closed connection is the peer's own, on which it had proved this principal by SASL."""
