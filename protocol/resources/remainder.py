"""Subtracts a run of equal bundles by counting them, for a launch of many tasks of one size."""

from __future__ import annotations

from .bundle import Resources, total


class Remainder:
    """What is left of `resources` after each successful `take` of the valid bundle `usual`."""

    __slots__ = ("_resources", "_room", "_taken", "_usual")

    def __init__(self, resources: Resources, usual: Resources) -> None:
        self._resources = resources
        self._usual = usual
        self._taken = 0
        amounts = {(e.name, e.role, e.details): e.scalar for e in resources.entries if e.scalar}
        counts = [e.scalar and amounts.get((e.name, e.role, e.details), 0) // e.scalar for e in usual.entries]
        self._room = min(counts, default=0)

    def take(self, wanted: Resources) -> bool:
        """Subtract `wanted` if it is the usual bundle, has only scalars, and fits. Returns whether it did."""
        if self._taken < self._room and wanted == self._usual:
            self._taken += 1
            return True
        return False

    def left(self) -> Resources:
        """The resources that are left."""
        return self._resources - total([self._usual] * self._taken)
