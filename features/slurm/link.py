"""A reliable protocol between `srun` and a keeper, the process that runs its command on a node: frames arrive once and
in order, over connections that can break at any byte.

Both ends follow the same rules:

- Frames are numbered from 1. The sender keeps each until it is acknowledged.
- A connection begins with an acknowledgement, which all kept frames follow again.
- The receiver takes only the frame with the next number. It acknowledges the streams' frames in bulk, because each
  acknowledgement costs a round trip to the agent. It acknowledges any other at once, so that a START is not repeated
  to a new keeper after CLOSE.
- CLOSE has no number, so that a process can end a link whose state has died with `srun`. It is the last frame of
  its connection.

Consecutive releases meet here, so kinds may only be added. A receiver skips those that it does not know.
"""

import struct
from collections import deque
from enum import IntEnum
from typing import NamedTuple

_HEADER = struct.Struct("!BQI")
"""A frame's header: the kind, the number, and the length of the data."""
WINDOW_BYTES = 4 << 20
"""The size of the sliding window. While this much is not acknowledged, a keeper reads no output, so the tasks wait."""
ACKNOWLEDGE_BYTES = WINDOW_BYTES // 4
"""How much of the streams a receiver takes before it acknowledges."""
_FRAME_COST_BYTES = 128
"""What a kept frame takes beside its data. Tiny frames must not evade the window."""


class Kind(IntEnum):
    """The type of a frame between `srun` and a keeper."""

    ACKNOWLEDGE = 0
    """Its number is that of the last frame received."""
    CLOSE = 1

    # From srun.
    START = 2
    """A `Start`, as JSON."""
    INPUT = 3
    """Empty at the end. The next waits for INPUT_TAKEN, so that unread input never stands in the way of a signal."""
    SIGNAL = 4
    RESIZE = 5

    # From the keeper.
    INPUT_TAKEN = 6
    OUTPUT = 7
    ERROR_OUTPUT = 8
    TASK_EXITS = 9
    """A stream of lines, each a `TaskExit`."""
    EXIT = 10
    """The command's status as a shell has it. The last frame."""

    # Between the step server and a bridge that serves one keeper after another. They have no number.
    ATTACH = 11
    """The name of the next keeper. It follows DETACHED."""
    DETACHED = 12
    """The keeper has hung up after CLOSE."""

    # From the step server to `srun`.
    READY = 13
    """The step's nodes are known. `srun` answers with READY once it passes signals on."""
    FAILURE = 14
    """The text of an error, in place of EXIT."""


_OF_STREAMS = frozenset((Kind.INPUT, Kind.INPUT_TAKEN, Kind.OUTPUT, Kind.ERROR_OUTPUT))


class Frame(NamedTuple):
    """One numbered message between `srun` and a keeper."""

    kind: int
    data: bytes = b""
    number: int = 0

    def encode(self) -> bytes:
        """Return the frame's bytes, as they are sent."""
        return _HEADER.pack(self.kind, self.number, len(self.data)) + self.data


class FrameDecoder:
    """Cuts a stream of bytes into frames."""

    def __init__(self) -> None:
        self._incoming = bytearray()

    def feed(self, data: bytes) -> list[Frame]:
        """Return the frames that these bytes complete."""
        self._incoming += data
        frames = []
        while len(self._incoming) >= _HEADER.size:
            kind, number, length = _HEADER.unpack_from(self._incoming)
            end = _HEADER.size + length
            if len(self._incoming) < end:
                break
            frames.append(Frame(kind, bytes(self._incoming[_HEADER.size : end]), number))
            del self._incoming[:end]
        return frames


class Start(NamedTuple):
    """The message from `srun` that tells a keeper which command to run."""

    program: str
    """`step` or `enter`."""
    env: dict[str, str]
    window: tuple[int, int] | None = None
    """The rows and columns of a terminal. None: the streams are pipes."""
    patience_s: float = 0
    """The command is ended if nobody is attached for this long; 0: never."""


class Link:
    """One end of the reliable link between `srun` and a keeper. Call `reconnect` for each new connection, write the
    result of `pop_output` to the connection, and `feed` the bytes that arrive.
    """

    def __init__(self) -> None:
        self._sent = 0
        self._received = 0
        self._taken_bytes = 0
        self._is_closed = False
        self._unacknowledged: deque[Frame] = deque()
        self._unacknowledged_bytes = 0

        # These belong to the present connection.
        self._unsent: deque[Frame] = deque()
        self._outgoing = bytearray()
        self._decoder = FrameDecoder()
        self._owes_acknowledgement = True
        self._has_sent_close = False

    @property
    def is_full(self) -> bool:
        """Whether the sender should wait for acknowledgements."""
        return self._unacknowledged_bytes >= WINDOW_BYTES

    def send(self, kind: Kind, data: bytes = b"") -> None:
        """Queue a frame."""
        self._sent += 1
        frame = Frame(kind, data, self._sent)
        self._unacknowledged.append(frame)
        self._unacknowledged_bytes += len(data) + _FRAME_COST_BYTES
        self._unsent.append(frame)

    def close(self) -> None:
        """Send CLOSE on this connection and on all further ones."""
        self._is_closed = True
        self._unsent.append(Frame(Kind.CLOSE))

    def reconnect(self) -> None:
        """Forget the last connection."""
        self._decoder = FrameDecoder()
        self._has_sent_close = False
        self._outgoing.clear()
        self._owes_acknowledgement = True
        self._unsent = self._unacknowledged.copy()
        if self._is_closed:
            self._unsent.append(Frame(Kind.CLOSE))

    def pop_output(self, max_bytes: int) -> bytes:
        """Return the next bytes to write, if there are any."""
        if self._owes_acknowledgement and not self._has_sent_close:
            self._owes_acknowledgement = False
            self._taken_bytes = 0
            self._outgoing += Frame(Kind.ACKNOWLEDGE, number=self._received).encode()
        while self._unsent and len(self._outgoing) < max_bytes and not self._has_sent_close:
            frame = self._unsent.popleft()
            self._outgoing += frame.encode()
            self._has_sent_close = frame.kind == Kind.CLOSE

        data = bytes(self._outgoing[:max_bytes])
        del self._outgoing[:max_bytes]
        return data

    def feed(self, data: bytes) -> list[Frame]:
        """Return the new frames that these bytes complete."""
        frames = []
        for frame in self._decoder.feed(data):
            if frame.kind == Kind.ACKNOWLEDGE:
                self._release_up_to(frame.number)
            elif frame.kind in (Kind.CLOSE, Kind.DETACHED):
                frames.append(frame)
            elif frame.number == self._received + 1:
                self._received += 1
                self._taken_bytes += len(frame.data) + _FRAME_COST_BYTES
                if frame.kind not in _OF_STREAMS or self._taken_bytes >= ACKNOWLEDGE_BYTES:
                    self._owes_acknowledgement = True
                frames.append(frame)
        return frames

    def _release_up_to(self, number: int) -> None:
        while self._unacknowledged and self._unacknowledged[0].number <= number:
            frame = self._unacknowledged.popleft()
            self._unacknowledged_bytes -= len(frame.data) + _FRAME_COST_BYTES
