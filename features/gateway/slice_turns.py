"""Long work is done in slices that take turns, so that a process serves others between them."""

from __future__ import annotations

from collections.abc import Callable
from typing import Generic, TypeVar

from ...actors.actor import Context

SLICE_COST = 48 << 10
"""The work of one slice (see pieces.py): about 10 ms in protobuf, and less in JSON."""
GAP_US = 1_000
"""The time between two slices, in which other requests can take several iterations of the loop."""

T = TypeVar("T")


class SliceTurns(Generic[T]):
    """Runs one slice each time that `timer` fires. `run_slice` gets a key of `waiting`, and deletes it when its work is
    done."""

    def __init__(self, timer: str, run_slice: Callable[[Context, str], None]) -> None:
        self._timer = timer
        self._run_slice = run_slice
        #: unfinished work, in the order of its turns
        self.waiting: dict[str, T] = {}

    def on_added(self, ctx: Context, key: str) -> None:
        """Start the timer for a new key. If others wait, it runs already, and a new one would delay them."""
        if len(self.waiting) == 1 and key in self.waiting:
            ctx.set_timer(self._timer, GAP_US)

    def on_timer(self, ctx: Context) -> None:
        """Run a slice of the work that has waited longest."""
        if self.waiting:
            key = next(iter(self.waiting))
            self.waiting[key] = self.waiting.pop(key)
            self._run_slice(ctx, key)
        if self.waiting:
            ctx.set_timer(self._timer, GAP_US)
