"""The clocks a runtime reads. Actors never do: they see `Context.now_us`."""

from __future__ import annotations

import time
from typing import Protocol


class Clock(Protocol):
    """A wall clock and a monotonic clock, in whole microseconds."""

    def now_us(self) -> int:
        """Wall clock since 1970. Never goes back, whatever is done to the host's clock meanwhile."""
        ...

    def monotonic_us(self) -> int:
        """For durations only: its zero means nothing."""
        ...


class SystemClock:
    """This host's clock. The wall clock is read once, at creation, and then advanced by the monotonic clock.

    A step of the host's clock (NTP, an operator) therefore neither fires nor freezes a deadline. The drawback is that a
    process ignores clock corrections until it restarts.
    """

    __slots__ = ("_offset_ns",)

    def __init__(self) -> None:
        self._offset_ns = time.time_ns() - time.monotonic_ns()

    def now_us(self) -> int:
        return (time.monotonic_ns() + self._offset_ns) // 1_000

    def monotonic_us(self) -> int:
        return time.monotonic_ns() // 1_000
