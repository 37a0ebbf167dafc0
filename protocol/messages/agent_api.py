"""Messages between an agent that serves HTTP and its ports `http` and `files`. They never leave the process."""

from __future__ import annotations

from ..ids import ContainerId, FrameworkId
from .base import Message
from .listings import DirectoryEntry


class AwaitDrain(Message, frozen=True):
    """Asks for HttpDrained once the client has read most of the streamed response so far."""

    exchange: int


class HttpDrained(Message, frozen=True):
    """The streamed response has room for more data."""

    exchange: int


class AbortResponse(Message, frozen=True):
    """Closes the connection without the streamed response's last chunk, so the client sees that it is incomplete."""

    exchange: int


class ResumeBody(Message, frozen=True):
    """Asks for more of a streamed request body. The agent's server stops reading after each HttpBody."""

    exchange: int


class InspectPath(Message, frozen=True):
    """Reads part of a file, or lists a directory, in a sandbox. Answer: PathContents."""

    exchange: int
    framework_id: FrameworkId
    container_id: ContainerId
    path: str
    """Relative to the sandbox; empty: the sandbox itself."""
    offset_bytes: int = 0
    length_bytes: int = 0


class PathContents(Message, frozen=True):
    """The result of InspectPath."""

    exchange: int
    kind: str
    """`file`, `directory`, `missing`, or `inaccessible` (outside the sandbox, unreadable, or a special file)."""
    offset_bytes: int = 0
    """Where `data` begins; later than requested if log rotation has dropped the beginning."""
    size_bytes: int = 0
    data: bytes = b""
    entries: tuple[DirectoryEntry, ...] = ()
