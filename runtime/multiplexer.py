"""Carries many TCP connections over one reliable stream of batches, as SSH's channels do (RFC 4254, section 5).

Both ends run this class. A batch is a sequence of frames, each for one connection:

    OPEN    a new connection; only the end that accepts them sends this
    CREDIT  the peer may send this many more bytes; given at the start, and for what the socket has taken
    DATA    bytes, within the credit
    END     the sender's socket has no more to read; the other direction stays open
    RESET   the connection is broken, with the reason if the user should know it

A socket is read only while a batch is made, and only within its credit. So a slow reader stops its own writer and no
other connection, and an end holds at most one window for each connection.
"""

import asyncio
import contextlib
import enum
import socket
import struct
from collections import deque
from collections.abc import Awaitable, Callable

from mesos_actor.protocol.errors import InvalidInput, MesosActorError
from mesos_actor.protocol.messages.exec_sessions import BATCH_BYTES

HEADER = struct.Struct("!BII")
"""A frame's header: the kind, the connection's number, and the bytes that follow or that CREDIT grants."""
MAX_CONNECTIONS = 256
"""The most TCP connections over one stream."""
MAX_FRAMES = 1_024
"""The most frames in one batch. It bounds the time for which a peer can hold the loop."""
MAX_UNSENT_FRAMES = 16 * MAX_FRAMES
"""Limit on the frames that wait to be sent."""
MAX_REASON_BYTES = 200
"""The longest reason in a RESET frame."""
_ABORT_AT_CLOSE = struct.pack("ii", 1, 0)


class Kind(enum.IntEnum):
    """The kinds of the multiplexer's frames."""

    OPEN = 1
    CREDIT = 2
    DATA = 3
    END = 4
    RESET = 5


class _Connection:
    def __init__(self, number: int) -> None:
        self.number = number
        #: None while `connecting` runs.
        self.socket: socket.socket | None = None
        self.connecting: asyncio.Task[None] | None = None
        self.credit_bytes = 0
        self.granted_bytes = 0
        self.unwritten = bytearray()
        self.has_sent_end = False
        self.has_received_end = False


class Multiplexer:
    """One end of a stream that multiplexes many TCP connections, with credit-based flow control. `on_output` is called
    on the loop when `pop_batch` may have a batch, and `on_reset` with the peer's reasons. With `connect`, the peer may
    open connections; `connect` returns a non-blocking socket, or raises MesosActorError.
    """

    def __init__(
        self,
        window_bytes: int,
        on_output: Callable[[], None],
        *,
        connect: Callable[[], Awaitable[socket.socket]] | None = None,
        on_reset: Callable[[str], None] | None = None,
    ) -> None:
        self._loop = asyncio.get_running_loop()
        self._window_bytes = window_bytes
        self._on_output = on_output
        self._connect = connect
        self._on_reset = on_reset
        self._connections: dict[int, _Connection] = {}
        self._last_number = 0
        #: All frames but DATA, which is never queued.
        self._unsent: deque[bytes] = deque()
        #: The connections that have credit and something to read, in the order of their turns.
        self._readable: dict[_Connection, None] = {}

    @property
    def connection_count(self) -> int:
        return len(self._connections)

    def add(self, accepted: socket.socket) -> None:
        """Take a non-blocking socket over, and have the peer open its counterpart."""
        self._last_number += 1
        connection = self._connections[self._last_number] = _Connection(self._last_number)
        self._queue(Kind.OPEN, connection)
        self._attach(connection, accepted)

    def close(self) -> None:
        """Abort all connections."""
        for connection in list(self._connections.values()):
            self._abort(connection)

    def _attach(self, connection: _Connection, opened: socket.socket) -> None:
        with contextlib.suppress(OSError):  # macOS refuses it after a reset, which the first read reports
            opened.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        connection.socket = opened
        self._write(connection)
        self._watch(connection)

    def _remove(self, connection: _Connection) -> None:
        del self._connections[connection.number]
        self._readable.pop(connection, None)
        connection.credit_bytes = 0
        if connection.connecting is not None:
            connection.connecting.cancel()
        if connection.socket is not None:
            self._loop.remove_reader(connection.socket.fileno())
            self._loop.remove_writer(connection.socket.fileno())
            connection.socket.close()

    def _abort(self, connection: _Connection) -> None:
        """Abort one connection. An orderly close would let the program take a part of the data for all of it."""
        has_all_data = connection.has_received_end and not connection.unwritten
        if connection.socket is not None and not has_all_data:
            with contextlib.suppress(OSError):  # it is reset already
                connection.socket.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _ABORT_AT_CLOSE)
        self._remove(connection)

    def _reset(self, connection: _Connection, reason: str = "") -> None:
        text = reason.encode()[:MAX_REASON_BYTES]
        self._queue(Kind.RESET, connection, len(text), text)
        self._abort(connection)

    def _remove_if_finished(self, connection: _Connection) -> None:
        if connection.has_sent_end and connection.has_received_end and not connection.unwritten:
            self._remove(connection)

    # -- to the peer --------------------------------------------------------------------------------------------------

    def pop_batch(self, max_bytes: int = BATCH_BYTES) -> bytes:
        """Return the next batch; empty if there is nothing to send."""
        parts = []
        free_bytes = max_bytes
        for _ in range(MAX_FRAMES):
            if free_bytes < HEADER.size + MAX_REASON_BYTES:
                break
            if self._unsent:
                frame = self._unsent.popleft()
            elif self._readable:
                frame = self._read(next(iter(self._readable)), free_bytes - HEADER.size)
            else:
                break
            parts.append(frame)
            free_bytes -= len(frame)
        return b"".join(parts)

    def _queue(self, kind: Kind, connection: _Connection, size_bytes: int = 0, payload: bytes = b"") -> None:
        if not self._unsent:
            self._loop.call_soon(self._on_output)
        self._unsent.append(HEADER.pack(kind, connection.number, size_bytes) + payload)

    def _watch(self, connection: _Connection) -> None:
        may_send = connection.credit_bytes > 0 and not connection.has_sent_end
        if may_send and connection.socket is not None and connection not in self._readable:
            self._loop.add_reader(connection.socket.fileno(), self._on_readable, connection)

    def _on_readable(self, connection: _Connection) -> None:
        assert connection.socket is not None
        self._loop.remove_reader(connection.socket.fileno())
        self._readable[connection] = None
        self._on_output()

    def _read(self, connection: _Connection, free_bytes: int) -> bytes:
        """Return a DATA frame, or nothing."""
        assert connection.socket is not None
        del self._readable[connection]
        try:
            data = connection.socket.recv(min(free_bytes, connection.credit_bytes))
        except BlockingIOError:
            self._watch(connection)
            return b""
        except OSError:
            self._reset(connection)
            return b""

        if not data:
            connection.has_sent_end = True
            self._queue(Kind.END, connection)
            self._remove_if_finished(connection)
            return b""

        connection.credit_bytes -= len(data)
        if connection.credit_bytes:
            self._readable[connection] = None
        return HEADER.pack(Kind.DATA, connection.number, len(data)) + data

    # -- from the peer ------------------------------------------------------------------------------------------------

    def feed(self, batch: bytes) -> None:
        """Handle a batch of the peer. Raises InvalidInput if that breaks the rules; the caller must then `close`."""
        if len(self._unsent) > MAX_UNSENT_FRAMES:
            raise InvalidInput("the peer keeps sending, and reads nothing")

        rest = memoryview(batch)
        for _ in range(MAX_FRAMES):
            if len(rest) < HEADER.size:
                break
            kind, number, size_bytes = HEADER.unpack_from(rest)
            end = HEADER.size if kind == Kind.CREDIT else HEADER.size + size_bytes
            if end > len(rest):
                break

            if kind == Kind.OPEN:
                self._open(number)
            elif number in self._connections:  # otherwise the frame has crossed our RESET
                self._on_frame(kind, self._connections[number], size_bytes, rest[HEADER.size : end])
            rest = rest[end:]
        if rest:
            raise InvalidInput(f"a batch must consist of at most {MAX_FRAMES} whole frames")

    def _open(self, number: int) -> None:
        if self._connect is None or number in self._connections:
            raise InvalidInput(f"the peer may not open connection {number}")
        connection = self._connections[number] = _Connection(number)
        connection.connecting = self._loop.create_task(self._dial(connection, self._connect))

    async def _dial(self, connection: _Connection, connect: Callable[[], Awaitable[socket.socket]]) -> None:
        try:
            opened = await connect()
        except MesosActorError as error:
            connection.connecting = None
            self._reset(connection, str(error))
        else:
            connection.connecting = None
            self._attach(connection, opened)

    def _on_frame(self, kind: int, connection: _Connection, size_bytes: int, payload: memoryview) -> None:
        if kind == Kind.CREDIT:
            connection.credit_bytes += size_bytes
            self._watch(connection)
        elif kind == Kind.DATA and size_bytes <= connection.granted_bytes and not connection.has_received_end:
            connection.granted_bytes -= size_bytes
            connection.unwritten += payload
            self._write(connection)
        elif kind == Kind.END:
            connection.has_received_end = True
            self._write(connection)
        elif kind == Kind.RESET:
            self._abort(connection)
            if payload and self._on_reset is not None:
                self._on_reset(bytes(payload[:MAX_REASON_BYTES]).decode(errors="replace"))
        else:
            raise InvalidInput(f"connection {connection.number} got an unknown frame, or data without credit")

    def _write(self, connection: _Connection) -> None:
        if connection.socket is None:
            return
        try:
            if connection.unwritten:
                del connection.unwritten[: connection.socket.send(connection.unwritten)]
            if connection.has_received_end and not connection.unwritten:
                connection.socket.shutdown(socket.SHUT_WR)
        except BlockingIOError:
            pass
        except OSError:
            self._reset(connection)
            return

        if connection.unwritten:
            self._loop.add_writer(connection.socket.fileno(), self._write, connection)
        else:
            self._loop.remove_writer(connection.socket.fileno())

        # Credit goes back in large pieces, so that a small message costs no frame in return.
        free_bytes = self._window_bytes - connection.granted_bytes - len(connection.unwritten)
        if 2 * free_bytes >= self._window_bytes:
            connection.granted_bytes += free_bytes
            self._queue(Kind.CREDIT, connection, free_bytes)
        self._remove_if_finished(connection)
