"""The timers of one process: a heap with lazy deletion.

Arming a timer gives it a new mark. Re-arming or cancelling only discards the old mark, and an entry with an outdated
mark is skipped when due. Outdated entries are removed once they make up most of the heap.
"""

from __future__ import annotations

from heapq import heapify, heappop, heappush

from .actor_system import Cell

MIN_SWEEP = 1_024
"""A heap with fewer entries is not swept."""

Entry = tuple[int, int, Cell, str]
"""`(due in monotonic microseconds, mark, cell, name)`; marks are unique, so cells are never compared."""


class Timers:
    """The timer heap for all actors of a process."""

    __slots__ = ("_heap", "_mark", "_swept_length")

    def __init__(self) -> None:
        self._heap: list[Entry] = []
        self._mark = 0
        self._swept_length = MIN_SWEEP

    def __len__(self) -> int:
        return len(self._heap)

    def arm(self, cell: Cell, name: str, due_us: int) -> None:
        """Schedule a timer and store its new mark in `cell.timers[name]`."""
        self._mark += 1
        cell.timers[name] = self._mark
        heappush(self._heap, (due_us, self._mark, cell, name))
        if len(self._heap) > 2 * self._swept_length:
            self._sweep()

    def next_due_us(self) -> int | None:
        """When the next active timer is due; None if there is none."""
        heap = self._heap
        while heap and heap[0][2].timers.get(heap[0][3]) != heap[0][1]:
            heappop(heap)
        return heap[0][0] if heap else None

    def may_be_due(self, now_us: int) -> bool:
        """False if no timer is due. Quicker than `pop_due`, because it also counts outdated entries."""
        return self._heap[0][0] <= now_us if self._heap else False

    def pop_due(self, now_us: int) -> Entry | None:
        """Pop the earliest active timer that is due. Its mark stays in its cell."""
        due_us = self.next_due_us()
        return heappop(self._heap) if due_us is not None and due_us <= now_us else None

    def _sweep(self) -> None:
        self._heap = [entry for entry in self._heap if entry[2].timers.get(entry[3]) == entry[1]]
        heapify(self._heap)
        self._swept_length = max(MIN_SWEEP, len(self._heap))
