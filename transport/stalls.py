"""Limits the share of time for which one team's messages may stall a process. Pure.

A **stall** is the time beyond `LONG_STEP_NS` of one step: reading a frame, decoding messages, or handling one.
Taking turns does not help against stalls: a command needs dozens of round trips, and each would wait for one stall.
So a team that causes them is paused, also while nobody else has a message waiting.
"""

from __future__ import annotations

LONG_STEP_NS = 3_000_000
"""Shorter steps are shared fairly by taking turns."""
PAUSE_FACTOR = 20
"""The pause for a stall, as a multiple of its length."""
FREE_US = 2_000_000
"""A team that has caused no stalls for this long is spared pauses of this length: one large request is not delayed."""
MAX_PAUSE_US = 10_000_000
"""Limits the effect of a stall that was not the team's fault, such as a suspended host."""


class Stalls:
    """The end of each team's pause."""

    def __init__(self) -> None:
        self._until_us: dict[str, int] = {}

    def charge(self, team: str, took_ns: int, now_us: int) -> None:
        """Count a step of `took_ns` that has just ended."""
        since_us = max(self._until_us.get(team, now_us - FREE_US), now_us - FREE_US)
        pause_us = PAUSE_FACTOR * max(0, took_ns - LONG_STEP_NS) // 1_000
        self._until_us[team] = min(since_us + pause_us, now_us + MAX_PAUSE_US)

    def pause_us(self, team: str, now_us: int) -> int:
        """How much longer the team's messages must wait."""
        return max(0, self._until_us.get(team, now_us) - now_us)
