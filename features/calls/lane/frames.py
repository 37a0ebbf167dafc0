"""The frames of the lane, and the format of a lease's journal."""

from __future__ import annotations

from typing import Annotated

import msgspec

MAX_WINDOW_CALLS = 256
"""Limit on the calls of one lease that were sent and have no result yet."""
MAX_WINDOW_BYTES = 1 << 20
"""Limit on the total size of those calls."""
PIECE_BYTES = 512 << 10
"""Limit on the journal bytes in one reply."""
MAX_FRAME_BYTES = 2 * MAX_WINDOW_BYTES

Payload = tuple[bytes, bytes]
"""A call's function and arguments. An empty function means that of the lease's previous call."""
Position = Annotated[int, msgspec.Meta(ge=0, lt=1 << 62)]


class Request(msgspec.Struct, array_like=True, frozen=True):
    """A frame from the client. Without a `task_id` it is a ping, which gets an empty reply."""

    task_id: str = ""
    first: Position = 0
    """The number of `calls[0]`."""
    calls: Annotated[tuple[Payload, ...], msgspec.Meta(max_length=MAX_WINDOW_CALLS)] = ()
    poll_bytes: Position | None = None
    """If set, asks for an immediate reply with the journal from this offset."""
    release: bool = False
    """The client has all results, and ends the lease."""


class Reply(msgspec.Struct, array_like=True, frozen=True):
    """A frame from the worker, with the piece of the journal that starts at `offset_bytes`."""

    task_id: str = ""
    received: Position = 0
    """How many calls have arrived."""
    offset_bytes: Position = 0
    piece: bytes = b""
    returned_from: Position | None = None
    """If set, no call with this or a higher number will ever start in this lease."""


STARTED = b">"
"""The first byte of a call's journal entry, written before the call starts. `entry_end` is the rest."""
_HEADER_BYTES = len(STARTED) + 8


def entry_end(result: bytes, took_us: int) -> bytes:
    """Return the bytes that complete the journal entry of a call that has ended."""
    return (min(took_us, (1 << 32) - 1) << 32 | len(result)).to_bytes(8) + result


class JournalReader:
    """Parses a journal that arrives in pieces. `size_bytes` is the length read so far."""

    def __init__(self) -> None:
        self.size_bytes = 0
        self._rest = b""

    @property
    def started(self) -> bool:
        """Whether the call after the last result has started."""
        return bool(self._rest)

    def read(self, offset_bytes: int, piece: bytes) -> list[tuple[bytes, int]]:
        """Return (result, duration in microseconds) of each entry that `piece` completes. Ignores known bytes, and a
        piece that follows a gap."""
        if offset_bytes > self.size_bytes:
            return []
        new = piece[self.size_bytes - offset_bytes :]
        self.size_bytes += len(new)
        data, at, entries = self._rest + new, 0, []
        while (begin := at + _HEADER_BYTES) <= len(data):
            took_us, size = divmod(int.from_bytes(data[at + len(STARTED) : begin]), 1 << 32)
            if begin + size > len(data):
                break
            at = begin + size
            entries.append((data[begin:at], took_us))
        self._rest = data[at:]
        return entries
