"""The timers of one leader's term: each is set once, and all end with the term."""

from __future__ import annotations

from ..actor import Context


class Timers:
    """Tracks which timers are set. A name's prefix, up to the colon, selects its handler (`composition.timer`)."""

    def __init__(self) -> None:
        self._armed: set[str] = set()

    def is_armed(self, name: str) -> bool:
        """Whether the timer is set and has not fired."""
        return name in self._armed

    def arm(self, ctx: Context, name: str, delay_us: int) -> None:
        """Set a timer unless it is set already: the earlier deadline stands."""
        if name not in self._armed:
            self.reset(ctx, name, delay_us)

    def reset(self, ctx: Context, name: str, delay_us: int) -> None:
        """Set a timer, replacing any previous deadline."""
        self._armed.add(name)
        ctx.set_timer(name, delay_us)

    def cancel(self, ctx: Context, name: str) -> None:
        ctx.cancel_timer(name)
        self._armed.discard(name)

    def cancel_all(self, ctx: Context) -> None:
        for name in sorted(self._armed):
            ctx.cancel_timer(name)
        self._armed.clear()

    def fired(self, name: str) -> None:
        """Record that the timer has fired, so that it can be set again."""
        self._armed.discard(name)
