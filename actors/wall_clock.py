"""Converts a process's own times to what the host's wall clock says now.

A process reads the wall clock once, and then advances that time by the monotonic clock. So no timeout fires early or is
lost when somebody sets the wall clock, or when the host sleeps. Times that people read are converted on their way out.

For example, a job is submitted at 10:00. At 10:05 the clock is corrected to 18:05, and the job is then shown as
submitted at 18:00, five minutes ago. If the host has slept for those eight hours instead, the job stays at 10:00.
"""

from typing import NamedTuple

MIN_STEP_US = 2_000_000
"""The least difference between the wall clock and the monotonic clock that counts as a step of the wall clock."""
MAX_PERIODS = 100
"""The most periods that are kept. Older times are converted like those of the oldest kept period."""


class Period(NamedTuple):
    """A span of time with a constant clock offset: from the process's time `since_us` on, the wall clock is ahead by
    `ahead_us`.
    """

    since_us: int
    ahead_us: int


class WallClock(NamedTuple):
    """The offsets between a process's own time and its host's wall clock. The default is a clock that was never set."""

    origin_us: int = 0
    """The process's time at which the monotonic clock was 0; 0 if unknown. Two processes of one boot differ in it by
    the steps between their starts."""
    periods: tuple[Period, ...] = ()
    """Oldest first. The first begins at the process's start, and each further one after a sleep of the host."""

    @property
    def ahead_us(self) -> int:
        """How far the wall clock is ahead of the process's time now."""
        return self.periods[-1].ahead_us if self.periods else 0

    def to_wall_us(self, time_us: int) -> int:
        """Convert a time of this process. A time from before its start, such as 0 for never, stays as it is."""
        for period in reversed(self.periods):
            if time_us >= period.since_us:
                return time_us + period.ahead_us
        return time_us

    def after_step(self, by_us: int) -> WallClock:
        """Return the clock after it was set. It was wrong before, so all earlier times move with it."""
        periods = (Period(period.since_us, period.ahead_us + by_us) for period in self.periods)
        return WallClock(self.origin_us, tuple(periods))

    def after_sleep(self, at_us: int, slept_us: int) -> WallClock:
        """Return the clock after the host has slept at the process's time `at_us`. Earlier times stay."""
        periods = [*self.periods, Period(at_us, self.ahead_us + slept_us)]
        if len(periods) > MAX_PERIODS:
            periods[:2] = [Period(periods[0].since_us, periods[1].ahead_us)]
        return WallClock(self.origin_us, tuple(periods))
