"""Messages between a process's HTTP server and its actors. They never leave the process.

An exchange is one HttpRequest and its HttpResponse. A response with `more` continues in HttpChunks, up to the one
marked `last`. If the client disconnects first, HttpGone ends the exchange.
"""

from typing import Any

from mesos_actor.protocol.ids import ContainerId, FrameworkId, Principal
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.values import DirectoryEntry


class ActorFailed(Message, frozen=True):
    """A notification that an actor which the receiver spawned has failed and will not be restarted."""

    name: str


class HttpRequest(Message, frozen=True):
    """A request from an HTTP client."""

    exchange: int
    """The exchange's id, unique within this server."""
    method: str
    path: str
    """The URL's path, percent-decoded, without the query."""
    query: str = ""
    """The URL's query string, not decoded."""
    headers: dict[str, str] = {}
    """The HTTP headers. Names are in lower case, and the lines of a repeated header are joined with commas. The body's
    type and encoding are in lower case and without parameters. The scheme of `authorization` is written like `Bearer`.
    """
    body: bytes = b""
    """The HTTP request's body, already decompressed."""
    more: bool = False
    """Whether the body continues in HttpBody messages."""
    principal: Principal = Principal("")
    """The authenticated principal; empty if credentials are missing or wrong."""
    here: str = ""
    """`host:port` by which the client reached this server."""
    peer: str = ""
    """The client's IP address."""


class HttpBody(Message, frozen=True):
    """The next part of a streamed HTTP request body."""

    exchange: int
    data: bytes
    last: bool = False


class HttpGone(Message, frozen=True):
    """A notification that an HTTP client has disconnected, or was disconnected for reading too slowly."""

    exchange: int


class HttpResponse(Message, frozen=True):
    """The response to an HTTP request. With `more` it is streamed, and HttpChunks follow."""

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
    """The receiver's pid: `<name>@<ip>:<port>`."""
    sender: str
    """The sender's pid, in the same form."""
    name: str
    """The message's type, which is the last part of the path."""
    body: bytes = b""


class ClosePeer(Message, frozen=True):
    """A request to close the connection to a libprocess peer once its messages are sent. No PeerGone follows."""

    peer: str
    reset: bool = False
    """Leave no local port in TIME_WAIT. Messages that the network loses are then not repeated."""


class PeerGone(Message, frozen=True):
    """A notification that the connection to a libprocess peer has closed, so the peer counts as dead."""

    peer: str
    principal: Principal = Principal("")
    """If set, the closed connection is the peer's own, on which it had proved this principal by SASL."""


# -- within a gateway: between its actors, and with the port `host` ----------------------------------------------------


class FrameworkOpened(Message, frozen=True):
    """A notification that an HTTP framework has subscribed; its calls go to the sender of this message."""

    exchange: int
    framework_id: FrameworkId
    stream_id: str
    principal: Principal
    user: str = ""
    checkpoint: bool = False


class FrameworkOver(Message, frozen=True):
    """A notification that the subscription of the sender's HTTP framework has ended. `removed` is whether the framework
    itself was removed.
    """

    framework_id: FrameworkId
    removed: bool = False


class FrameworkCall(Message, frozen=True):
    """A message with a decoded and validated call of Mesos' scheduler API (`mesos.v1.scheduler.Call`)."""

    call: dict[str, Any]


class MeasureHost(Message, frozen=True):
    """A request for the host's load. The response is HostLoad."""

    exchange: int


class HostLoad(Message, frozen=True):
    """A reply with the host's load averages, processors and memory."""

    exchange: int
    load_1min: float
    load_5min: float
    load_15min: float
    cpus: int
    mem_free_bytes: int
    mem_total_bytes: int
    metrics: dict[str, float] = {}
    """The metrics of this process and its neighbours, by name."""


# -- between an agent and its ports `http` and `files` -----------------------------------------------------------------


class AwaitDrain(Message, frozen=True):
    """A request to the HTTP server to send HttpDrained once the client has read most of the streamed response
    so far.
    """

    exchange: int


class HttpDrained(Message, frozen=True):
    """A notification that a streamed HTTP response has buffer space for more data."""

    exchange: int


class AbortResponse(Message, frozen=True):
    """A request to close an HTTP connection without the streamed response's last chunk, so the client sees that it is
    incomplete.
    """

    exchange: int


class ResumeBody(Message, frozen=True):
    """A request for more of a streamed HTTP request body. The agent's server stops reading after each HttpBody."""

    exchange: int


class InspectPath(Message, frozen=True):
    """A request to read part of a file, or to list a directory, in a sandbox. Answer: PathContents."""

    exchange: int
    framework_id: FrameworkId
    container_id: ContainerId
    path: str
    """Relative to the sandbox; empty: the sandbox itself."""
    offset_bytes: int = 0
    length_bytes: int = 0


class PathContents(Message, frozen=True):
    """The reply to InspectPath: a part of a file in a sandbox, or a directory's listing."""

    exchange: int
    kind: str
    """`file`, `directory`, `missing`, or `inaccessible` (outside the sandbox, unreadable, or a special file)."""
    offset_bytes: int = 0
    """Where `data` begins; later than requested if log rotation has dropped those bytes."""
    size_bytes: int = 0
    data: bytes = b""
    entries: tuple[DirectoryEntry, ...] = ()


Headers = tuple[tuple[str, str], ...]
