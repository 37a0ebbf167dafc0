"""The timers of one leader's term: each is set once, and all end with the term."""

from mesos_actor.actors.actor import Context


class Timers:
    """The set of the leader's named timers, which tracks which of them are armed. A name's prefix, up to the colon,
    selects its handler (`composition.timer`).
    """

    def __init__(self) -> None:
        #: name -> deadline
        self._armed: dict[str, int] = {}

    def is_armed(self, name: str) -> bool:
        """Whether the timer is set and has not fired."""
        return name in self._armed

    def arm(self, ctx: Context, name: str, delay_us: int) -> None:
        """Set a timer unless it is set already."""
        if name not in self._armed:
            self.reset(ctx, name, delay_us)

    def advance(self, ctx: Context, name: str, delay_us: int) -> None:
        """Set a timer unless it is set for that time or an earlier one."""
        if name not in self._armed or ctx.now_us + delay_us < self._armed[name]:
            self.reset(ctx, name, delay_us)

    def reset(self, ctx: Context, name: str, delay_us: int) -> None:
        """Set a timer, replacing any previous deadline."""
        self._armed[name] = ctx.now_us + delay_us
        ctx.set_timer(name, delay_us)

    def cancel(self, ctx: Context, name: str) -> None:
        ctx.cancel_timer(name)
        self._armed.pop(name, None)

    def cancel_all(self, ctx: Context) -> None:
        for name in sorted(self._armed):
            ctx.cancel_timer(name)
        self._armed.clear()

    def fired(self, name: str) -> None:
        """Record that the timer has fired, so that it can be set again."""
        self._armed.pop(name, None)
