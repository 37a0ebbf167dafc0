"""Limits the work that pages cause, so that the gateway stays responsive and no team stalls others' pages."""

from __future__ import annotations

from collections import Counter

from ...actors.actor import SECOND_US

ROWS_PER_S = 200_000
"""Rows that all pages together may scan on average. A row takes about a microsecond."""
BURST_US = 10 * SECOND_US
"""The unused rows of this much time can be spent at once."""
SHARE = 2
"""One team gets one in this many of the rows."""
ROWS_PER_TURN = 30_000
"""Among several teams, a team that has spent this many rows begins nothing more in the same turn."""


class Budget:
    """Token buckets, kept as the time at which each will be full again."""

    def __init__(self) -> None:
        self._full_us = 0
        self._own_full_us: dict[str, int] = {}
        #: the time of the latest turn, and the rows that each team has spent in it
        self._turn = 0, Counter[str]()

    def allows(self, team: str, now_us: int) -> bool:
        """Whether work for `team` may begin now."""
        return max(self._full_us, self._own_full_us.get(team, 0)) < now_us + BURST_US

    def is_turn_over(self, team: str, now_us: int) -> bool:
        """Whether `team` has spent ROWS_PER_TURN at this time."""
        return self._turn[0] == now_us and self._turn[1][team] >= ROWS_PER_TURN

    def spend(self, team: str, rows: int, now_us: int) -> None:
        """Count work that was done."""
        if self._turn[0] != now_us:
            self._turn = now_us, Counter()
        self._turn[1][team] += rows
        cost_us = rows * SECOND_US // ROWS_PER_S
        self._full_us = max(self._full_us, now_us) + cost_us
        self._own_full_us = {name: full_us for name, full_us in self._own_full_us.items() if full_us > now_us}
        self._own_full_us[team] = self._own_full_us.get(team, now_us) + SHARE * cost_us
