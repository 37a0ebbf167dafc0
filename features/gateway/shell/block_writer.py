"""Writes large responses one block in each iteration of the loop, because copying, compressing or encrypting one at
once would stop all other connections."""

from __future__ import annotations

import asyncio
import zlib
from collections import deque
from collections.abc import Callable, Iterable

BLOCK_BYTES = 256 << 10
"""Shorter blocks are joined up to this size."""


class BlockWriter:
    """The output of one connection, in order. Short output is written at once, unless it must wait for blocks."""

    def __init__(self, transport: asyncio.WriteTransport) -> None:
        self._transport = transport
        self._loop = asyncio.get_running_loop()
        self._queue: deque[bytes] = deque()
        self._then: Callable[[], None] | None = None
        self._next_step: asyncio.Handle | None = None
        self._queued_bytes = 0
        self._is_full = False

    @property
    def unsent_bytes(self) -> int:
        """The size of the output that is in this process's memory."""
        return self._queued_bytes + self._transport.get_write_buffer_size()

    def write(self, data: bytes) -> None:
        """Write `data` after all earlier output."""
        if self._queue:
            self.write_blocks((data,))
        else:
            self._transport.write(data)

    def write_blocks(self, blocks: Iterable[bytes]) -> None:
        """Write `blocks` in later iterations of the loop, as fast as the client reads."""
        self._enqueue(blocks)
        self._schedule()

    def pack(self, blocks: Iterable[bytes], level: int, then: Callable[[list[bytes]], None]) -> None:
        """Compress `blocks` in later iterations of the loop, and pass the gzip data to `then`. Nothing may be queued
        or written meanwhile."""
        packer = zlib.compressobj(level, wbits=31)
        packed: list[bytes] = []

        def step() -> None:
            packed.append(packer.compress(self._take()))
            if self._queue:
                self._next_step = self._loop.call_soon(step)
            else:
                self._next_step = None
                self._queued_bytes = 0
                then([*packed, packer.flush()])

        self._enqueue(blocks)
        self._next_step = self._loop.call_soon(step)

    def when_written(self, then: Callable[[], None]) -> None:
        """Call `then` as soon as the transport has all output, which may be immediately."""
        if self._queue:
            self._then = then
        else:
            then()

    def set_full(self, is_full: bool) -> None:
        """Follow the transport's flow control."""
        self._is_full = is_full
        self._schedule()

    def discard(self) -> None:
        """Drop the output that the transport does not have yet."""
        if self._next_step is not None:
            self._next_step.cancel()
        self._queue.clear()
        self._next_step, self._then, self._queued_bytes = None, None, 0

    def _enqueue(self, blocks: Iterable[bytes]) -> None:
        added = list(blocks)
        self._queue += added
        self._queued_bytes += sum(map(len, added))

    def _take(self) -> bytes:
        blocks, size_bytes = [], 0
        while self._queue and size_bytes < BLOCK_BYTES:
            blocks.append(self._queue.popleft())
            size_bytes += len(blocks[-1])
        return b"".join(blocks)

    def _schedule(self) -> None:
        if self._queue and self._next_step is None and not self._is_full:
            self._next_step = self._loop.call_soon(self._write_next)

    def _write_next(self) -> None:
        self._next_step = None
        if self._transport.is_closing():
            return
        data = self._take()
        self._queued_bytes -= len(data)
        self._transport.write(data)
        self._schedule()
        if not self._queue and self._then is not None:
            then, self._then = self._then, None
            then()
