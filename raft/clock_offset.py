"""Estimates the offset of another master's clock from the timestamps in its replies.

A simplified form of NTP (RFC 5905, section 8): it uses the recent reply with the shortest round trip, because the error
is at most half the round-trip time.
"""

from __future__ import annotations

from msgspec import Struct

WINDOW = 50
"""After this many replies a slower one is accepted too, because clocks drift."""
APART_US = 1_000_000
"""Larger offsets are reported to operators."""


class ClockOffset(Struct, eq=False):
    """The clock offset of one other master. `ahead_us` is None before the first reply."""

    ahead_us: int | None = None
    _took_us: int = 0
    _age: int = 0

    def answered(self, asked_us: int, theirs_us: int, now_us: int) -> None:
        """Add a sample: request sent at `asked_us` and reply received at `now_us` on our clock, reply sent at
        `theirs_us` on the other clock."""
        took_us = now_us - asked_us
        self._age += 1
        if took_us < 0 or (self.ahead_us is not None and took_us > self._took_us and self._age <= WINDOW):
            return
        self.ahead_us, self._took_us, self._age = theirs_us - (asked_us + now_us) // 2, took_us, 0

    @property
    def apart_us(self) -> int:
        """`ahead_us` if the offset reaches APART_US even allowing for measurement error, else 0."""
        if self.ahead_us is None or abs(self.ahead_us) - self._took_us // 2 < APART_US:
            return 0
        return self.ahead_us
