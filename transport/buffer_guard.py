"""Bounds the memory in which ZeroMQ buffers the frames of untrusted connections, before it hands them over.

ZeroMQ limits a frame's size and a connection's complete messages. It limits neither the parts of a message nor the sum
over connections, which need no key to begin a frame (zmq_setsockopt(3): ZMQ_MAXMSGSIZE, ZMQ_RCVHWM). So whenever the
process has grown, the bytes that each connection has received are compared with those that were read from ZeroMQ.
"""

from __future__ import annotations

import mmap
from collections import Counter
from collections.abc import Iterable
from pathlib import Path
from typing import NamedTuple

from .descriptors import reserved

LOOK_S = 0.1
"""How often the size of the process is read, while it has untrusted connections."""
GROWTH_BYTES = 32 << 20
"""The growth of the process after which all untrusted connections are measured."""
FREE_BYTES = 64 << 10
"""A connection that buffers no more than this is not counted. ZeroMQ's own buffers for it take about as much."""
FRAMING_BYTES = 42
"""The most that ZMTP and CURVE add to a frame (ZeroMQ's RFCs 23 and 26)."""


class Buffered(NamedTuple):
    """One connection's bytes in ZeroMQ and the kernel. `account` is empty until it has sent a frame."""

    account: str
    descriptor: int
    size_bytes: int


def to_close(connections: Iterable[Buffered], max_bytes: int) -> list[Buffered]:
    """The connections to close so that the others buffer at most `max_bytes`: each time the oldest of the account that
    buffers most. An honest peer's frame is complete soon. `connections` are given oldest first."""
    sums: Counter[str] = Counter()
    of_account: dict[str, list[Buffered]] = {}
    for one in reversed([one for one in connections if one.size_bytes > FREE_BYTES]):
        sums[one.account] += one.size_bytes
        of_account.setdefault(one.account, []).append(one)
    closed, excess_bytes = list[Buffered](), sums.total() - max_bytes
    while excess_bytes > 0:
        closed.append(one := of_account[max(sums, key=sums.__getitem__)].pop())
        sums[one.account] -= one.size_bytes
        excess_bytes -= one.size_bytes
    return closed


def resident_bytes() -> int:
    """The resident size of this process. Raises OSError."""
    return int(reserved(Path("/proc/self/statm").read_bytes).split()[1]) * mmap.PAGESIZE


class Growth:
    """Tells when a size has risen by `GROWTH_BYTES` above its lowest value since that was last told."""

    def __init__(self) -> None:
        self._lowest_bytes = 0

    def has_grown(self, size_bytes: int) -> bool:
        grown = size_bytes >= self._lowest_bytes + GROWTH_BYTES
        self._lowest_bytes = size_bytes if grown else min(self._lowest_bytes, size_bytes)
        return grown
