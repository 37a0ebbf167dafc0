"""The clocks a runtime reads. Actors never do: they see `Context.now_us`."""

from __future__ import annotations

import threading
import time
from collections.abc import Mapping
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


class _FullCollections(threading.local):
    """The CPU time that each thread has spent on full runs of the cycle collector."""

    spent_ns = 0

    def __call__(self, phase: str, info: Mapping[str, int]) -> None:
        if info["generation"] == 2:
            self.spent_ns += time.thread_time_ns() if phase == "stop" else -time.thread_time_ns()


FULL_COLLECTIONS = _FullCollections()
"""A process that charges teams for their time adds this to `gc.callbacks`."""


def work_ns() -> int:
    """This thread's CPU time without `FULL_COLLECTIONS`, whose length depends on the data of all teams."""
    return time.thread_time_ns() - FULL_COLLECTIONS.spent_ns
