"""The simulator's event queue and virtual clock: a heap of scheduled calls."""

from collections.abc import Callable
from heapq import heapify, heappush
from typing import Any

START_US = 1_000_000_000 * 1_000_000
"""The start time of a simulation, in microseconds since 1970: a Sunday in September 2001. Not 0, which means "never" in
messages."""


class Schedule:
    """The event queue of a discrete-event simulation, in whole microseconds. Calls due at the same time run in the
    order they were scheduled.
    """

    __slots__ = ("_sequence", "heap", "now_us")

    def __init__(self) -> None:
        self.now_us = START_US
        self._sequence = 0
        self.heap: list[tuple[int, int, Callable[..., Any], tuple[Any, ...]]] = []
        """(time, sequence number, function, arguments). World's loop pops from it directly."""

    def after(self, delay_us: int, call: Callable[..., Any], *args: Any) -> None:
        """Schedule `call(*args)` after `delay_us`."""
        self._sequence += 1
        heappush(self.heap, (self.now_us + delay_us, self._sequence, call, args))

    def at(self, time_us: int, call: Callable[..., Any], *args: Any) -> None:
        """Schedule `call(*args)` at `time_us`, which must not be in the past."""
        self._sequence += 1
        heappush(self.heap, (time_us, self._sequence, call, args))

    def first_at(self, time_us: int, call: Callable[..., Any], *args: Any) -> None:
        """Like `at`, but ahead of all ordinary calls of that time, whenever they were scheduled. So a fault that is
        added during a run strikes exactly as it does in a replay, which knows it from the start."""
        self._sequence += 1
        heappush(self.heap, (time_us, self._sequence - (1 << 62), call, args))

    def hurry(self, from_us: int) -> None:
        """Move the calls due at exactly `from_us` to now, keeping their order."""
        late = [entry for entry in self.heap if entry[0] == from_us]
        if late:
            rest = [entry for entry in self.heap if entry[0] != from_us]
            self.heap[:] = rest + [(self.now_us, *entry[1:]) for entry in late]
            heapify(self.heap)

    def discard(self, is_needless: Callable[[tuple[Any, ...]], bool]) -> None:
        """Remove the calls for whose arguments `is_needless` holds."""
        self.heap[:] = [entry for entry in self.heap if not is_needless(entry[3])]
        heapify(self.heap)
