"""A token bucket of CPU time that limits how long the event loop reads and parses the input of unauthenticated clients.

The cost of input depends on its form: a read of one-byte chunks takes a thousand times as long as a plain one. So it
is parsed in slices and timed. All unauthenticated clients together get at most half of the time, and BURST_S at once.
Beyond that, their connections are not read, and take turns with what they have received.
"""

import asyncio
import time
from abc import ABC, abstractmethod
from collections.abc import Callable
from typing import Any, cast

from mesos_actor.features.gateway.shell.cpu_time import work_ns

BURST_S = 0.002
"""CPU time that unauthenticated clients may use without a pause."""
SLICE_BYTES = 4 << 10
"""The size of a slice of input, which is parsed without interruption, in less than a millisecond."""
READ_BYTES = 256 << 10
"""The size of one read from a socket, as in asyncio."""
SHORT_READ_BYTES = 1 << 10
"""The size of a read for an unauthenticated client that must wait, which bounds its unparsed input."""
MAX_SLICES_PER_TURN = 16
"""The most slices that are parsed in one iteration of the loop. Each slice may resume a connection, and the cost of its
next read is known only afterwards.
"""


class InputTurns:
    """The budget of CPU time that the unauthenticated clients of one server share for their input, and the queue of
    those that wait for it. `is_unauthenticated` returns whether a connection is such a client.
    """

    def __init__(self, is_unauthenticated: Callable[[Any], bool]) -> None:
        self.is_unauthenticated = is_unauthenticated
        self.buffer = memoryview(bytearray(READ_BYTES))
        """Shared by all connections; each copies what it has read."""
        #: When unauthenticated clients will have paused for as long as they have worked, by the monotonic clock.
        self._throttled_until_s = 0.0
        #: What they have used in this iteration of the loop. Others' work in it is no rest.
        self._used_s = 0.0
        #: The connections with unparsed input, in order.
        self._waiting: dict[PacedInput, None] = {}
        self._is_scheduled = False

    def is_free(self, connection: PacedInput) -> bool:
        """Return whether the connection's input may be parsed now."""
        return not self.is_unauthenticated(connection) or (not self._is_scheduled and self._pause_s() <= 0)

    def _pause_s(self) -> float:
        return max(self._throttled_until_s - time.monotonic(), self._used_s) - BURST_S

    def charge(self, connection: PacedInput, since_ns: int) -> None:
        """Count the CPU time since `since_ns`, a value of `work_ns`, if the connection is unauthenticated."""
        if not self.is_unauthenticated(connection):
            return
        now_s = time.monotonic()
        used_s = (work_ns() - since_ns) / 1e9
        if not self._used_s:
            asyncio.get_running_loop().call_soon(self._end_iteration)
        self._used_s += used_s
        self._throttled_until_s = max(self._throttled_until_s, now_s - used_s) + 2 * used_s

    def _end_iteration(self) -> None:
        self._used_s = 0.0

    def wait(self, connection: PacedInput) -> None:
        """Parse a slice of the connection's input in a later turn."""
        self._waiting[connection] = None
        if not self._is_scheduled:
            self._schedule()

    def _schedule(self) -> None:
        self._is_scheduled = True
        pause_s = self._pause_s()
        asyncio.get_running_loop().call_later(pause_s + BURST_S if pause_s > 0 else 0, self._turn)

    def _turn(self) -> None:
        try:
            for _ in range(MAX_SLICES_PER_TURN):
                if not self._waiting or self._pause_s() > 0:
                    break
                del self._waiting[connection := next(iter(self._waiting))]
                connection.take_turn()
        finally:
            self._is_scheduled = False
            if self._waiting:
                self._schedule()


class PacedInput(asyncio.BufferedProtocol, ABC):
    """The base class of a connection with rate-limited input. The input goes to `parse` as `turns` allows, one slice
    for each `ask_for_input`.

    The subclass sets `transport` and `is_closed`.
    """

    def __init__(self, turns: InputTurns) -> None:
        self.transport: asyncio.Transport = cast(asyncio.Transport, None)
        self.unparsed = bytearray()
        self.turns = turns
        self._holds: set[str] = set()
        self.is_closed = False
        self.wants_input = True
        self._is_new = True
        self._read_since_ns = 0

    @abstractmethod
    def parse(self, data: bytearray) -> None:
        """Handle the next slice. `unparsed` has what follows it."""

    def hold(self, reason: str) -> None:
        """Read nothing until `reason`, and every other one, is released."""
        if not self._holds and not self.transport.is_closing():
            self.transport.pause_reading()
        self._holds.add(reason)

    def release(self, reason: str) -> None:
        """End the hold for `reason`, if there is one."""
        if reason in self._holds:
            self._holds.remove(reason)
            if not self._holds and not self.transport.is_closing():
                self.transport.resume_reading()

    def get_buffer(self, sizehint: int) -> memoryview:
        self._read_since_ns = work_ns()  # TLS decrypts into the buffer
        return self.turns.buffer if self.turns.is_free(self) else self.turns.buffer[:SHORT_READ_BYTES]

    def buffer_updated(self, nbytes: int) -> None:
        self.turns.charge(self, self._read_since_ns)
        self.data_received(bytes(self.turns.buffer[:nbytes]))

    def data_received(self, data: bytes) -> None:
        """Parse `data` now, or in later turns."""
        self.unparsed += data
        self._offer_input()

    def ask_for_input(self) -> None:
        """Have `parse` called with the next slice, which may be immediately."""
        self.wants_input = True
        self._offer_input()

    def _offer_input(self) -> None:
        if self.unparsed and self.wants_input:
            # The first slice has the credentials. If it waited, newer unauthenticated clients could displace the
            # connection.
            if self._is_new or self.turns.is_free(self):
                self.take_turn()
            else:
                self.turns.wait(self)
        self.limit_unparsed()

    def take_turn(self) -> None:
        """Parse one slice, if one is wanted."""
        if self.is_closed or not self.wants_input or not self.unparsed:
            return
        self._is_new = False
        self.wants_input = False

        since_ns = work_ns()
        size_bytes = SLICE_BYTES if self.turns.is_unauthenticated(self) else READ_BYTES
        data = self.unparsed[:size_bytes]
        del self.unparsed[:size_bytes]
        self.parse(data)
        self.turns.charge(self, since_ns)
        self.limit_unparsed()

    def limit_unparsed(self) -> None:
        """Pause or resume reading. Call this also when the client is no longer unauthenticated."""
        allowed_bytes = 0 if self.turns.is_unauthenticated(self) else READ_BYTES
        if len(self.unparsed) > allowed_bytes:
            self.hold("unparsed")
        else:
            self.release("unparsed")
