"""Limits the rate of a team's messages between frameworks and custom executors, on the master and on each agent.

They share the link between master and agent with all teams' launches and updates, and may be lost anyway.
"""

from __future__ import annotations

from ...protocol.access import Access
from ..actor import SECOND_US

BYTES_PER_S = 8 << 20
BURST_US = 2 * SECOND_US
"""The unused bytes of this much time can be sent at once."""
OVERHEAD_BYTES = 256


class RelayBudget:
    """A token bucket for each team, kept as the time at which it will be full again."""

    def __init__(self, access: Access) -> None:
        self._access = access
        self._full_us: dict[str, int] = {}

    def take(self, principal: str, data: bytes, now_us: int) -> bool:
        """Count a message of the principal's framework, or return False if it must be dropped."""
        if self._access.team_count < 2 or self._access.has(principal, "all"):
            return True
        team = self._access.home_of(principal)
        full_us = max(now_us, self._full_us.get(team, 0))
        if full_us >= now_us + BURST_US:
            return False
        self._full_us[team] = full_us + (len(data) + OVERHEAD_BYTES) * SECOND_US // BYTES_PER_S
        return True
