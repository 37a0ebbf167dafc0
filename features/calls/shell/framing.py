"""Frames the messages on a lease's stream sockets: each follows its length."""

from __future__ import annotations

import os

HEADER_BYTES = 4


def framed(message: bytes) -> bytes:
    """Return the bytes to write for `message`."""
    return len(message).to_bytes(HEADER_BYTES) + message


def read_framed(descriptor: int) -> bytes:
    """Wait for the next message, and read no further. Returns b"" if the stream ends first. Raises OSError."""
    return _read(descriptor, int.from_bytes(_read(descriptor, HEADER_BYTES)))


def _read(descriptor: int, size_bytes: int) -> bytes:
    data = b""
    while len(data) < size_bytes:
        if not (piece := os.read(descriptor, size_bytes - len(data))):
            return b""
        data += piece
    return data
