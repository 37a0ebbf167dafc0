"""The framing of messages on the stream socket of a lane task."""

import os

HEADER_BYTES = 4
"""The width of the length prefix of a message on a lane task's stream socket."""


def framed(message: bytes) -> bytes:
    """Return the bytes to write for `message` on a lane task's stream socket: its length, then itself."""
    return len(message).to_bytes(HEADER_BYTES) + message


def read_framed(descriptor: int) -> bytes:
    """Wait for the next message, and read no further. Returns b"" if the stream ends first. Raises OSError."""
    return _read_exactly(descriptor, int.from_bytes(_read_exactly(descriptor, HEADER_BYTES)))


def _read_exactly(descriptor: int, size_bytes: int) -> bytes:
    data = b""
    while len(data) < size_bytes:
        if not (piece := os.read(descriptor, size_bytes - len(data))):
            return b""
        data += piece
    return data
