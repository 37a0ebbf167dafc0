"""A rate limit (token buckets) on the work that open web pages cause in their server."""

from mesos_actor.actors.actor import SECOND_US

ROWS_PER_TILE = 10
"""The cost of encoding a host's tile anew, in scanned rows."""
ROWS_PER_REQUEST = 1_000
"""The cost of one HTTP request, in scanned rows."""
ROWS_PER_S = 200_000
"""Rows that all pages together may scan on average. A row takes about a microsecond."""
BURST_US = 10 * SECOND_US
"""The capacity of a bucket: the unused rows of this much time can be spent at once."""
SHARE = 2
"""The divisor of the total rate that gives one principal's rate."""


class Budget:
    """The token buckets that limit the work for web pages, in all and for each principal. Each is kept as the time at
    which it will be full again.
    """

    def __init__(self) -> None:
        self._full_us = 0
        self._own_full_us: dict[str, int] = {}

    def allows(self, principal: str, now_us: int) -> bool:
        """Whether work for `principal` may begin now."""
        return max(self._full_us, self._own_full_us.get(principal, 0)) < now_us + BURST_US

    def spend(self, principal: str, rows: int, now_us: int) -> None:
        """Count work that was done."""
        cost_us = rows * SECOND_US // ROWS_PER_S
        self._full_us = max(self._full_us, now_us) + cost_us
        self._own_full_us = {name: full_us for name, full_us in self._own_full_us.items() if full_us > now_us}
        self._own_full_us[principal] = self._own_full_us.get(principal, now_us) + SHARE * cost_us
