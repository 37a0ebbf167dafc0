"""Counts the frames that ZeroMQ has taken for clients but not written yet.

ZeroMQ limits their number for each connection, not their size. A client that reads slowly on many connections could
otherwise keep gigabytes there without ever blocking a link.
"""

from __future__ import annotations

from collections import deque

import zmq

from .zmq_links import Link

MIN_TRACKED_BYTES = 16 << 10
"""One frame is tracked for this many bytes: tracking each short frame would cost more than sending it."""
COUNT_EVERY_BYTES = 8 << 20


class UnsentFrames:
    """The tracked frames of all links."""

    def __init__(self) -> None:
        self._frames: dict[Link, deque[tuple[zmq.MessageTracker, int]]] = {}
        self._uncounted_bytes = 0

    @property
    def is_due(self) -> bool:
        """Whether enough was sent since the last `count`."""
        return self._uncounted_bytes >= COUNT_EVERY_BYTES

    def add(self, link: Link, tracker: zmq.MessageTracker, size_bytes: int) -> None:
        """Note a frame that the socket has taken. `size_bytes` includes the untracked frames before it."""
        self._frames.setdefault(link, deque()).append((tracker, size_bytes))
        self._uncounted_bytes += size_bytes

    def forget(self, link: Link) -> None:
        """Stop counting a link that has ended."""
        self._frames.pop(link, None)

    def count(self) -> dict[Link, int]:
        """Return the unwritten bytes of each link that has any. pyzmq reports a written frame a little late."""
        self._uncounted_bytes = 0
        for link, frames in list(self._frames.items()):
            while frames and frames[0][0].done:
                frames.popleft()
            if not frames:
                del self._frames[link]
        return {link: sum(size_bytes for _, size_bytes in frames) for link, frames in self._frames.items()}
