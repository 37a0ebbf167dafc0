"""Notices that the host's wall clock was set, or that the host has slept."""

import time
from collections.abc import Callable
from typing import NamedTuple

from mesos_actor.actors.wall_clock import MIN_STEP_US, Period, WallClock

_BOOT_CLOCK: int = getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC)
"""Like the monotonic clock, but it counts a sleep of the host."""


class Reading(NamedTuple):
    """The host's clocks at one moment."""

    monotonic_us: int
    boot_us: int
    wall_us: int


def read_clocks() -> Reading:
    return Reading(time.monotonic_ns() // 1_000, time.clock_gettime_ns(_BOOT_CLOCK) // 1_000, time.time_ns() // 1_000)


class ClockWatch:
    """A detector of jumps of the wall clock, which keeps the `WallClock` of one process. `on_jump` gets by how many
    microseconds the wall clock has jumped.
    """

    def __init__(self, on_jump: Callable[[int], None], read: Callable[[], Reading] = read_clocks) -> None:
        self._on_jump = on_jump
        self._read = read
        first = read()
        self.origin_us = first.wall_us - first.monotonic_us
        """Added to the monotonic clock, it gives the process's time, which never jumps."""
        self._clock = WallClock(self.origin_us, (Period(first.wall_us, 0),))
        self._slept_us = first.boot_us - first.monotonic_us
        self._looked_us = first.wall_us

    def look(self) -> WallClock:
        """Return the clock as it is now. A sleep is dated to the previous call."""
        now = self._read()
        before_us = self._clock.ahead_us

        slept_us = now.boot_us - now.monotonic_us - self._slept_us
        if slept_us >= MIN_STEP_US:
            self._slept_us += slept_us
            self._clock = self._clock.after_sleep(self._looked_us, slept_us)

        self._looked_us = now.monotonic_us + self.origin_us
        step_us = now.wall_us - self._looked_us - self._clock.ahead_us
        if abs(step_us) >= MIN_STEP_US:
            self._clock = self._clock.after_step(step_us)

        if self._clock.ahead_us != before_us:
            self._on_jump(self._clock.ahead_us - before_us)
        return self._clock
