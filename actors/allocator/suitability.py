"""Keeps from a framework the agents that the constraints of its declared demand exclude.

A demand of one task is offered one agent at a time. Without this check, a task for a certain host would be offered
random agents, one per round trip, and the first would return after their filters ran out.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable

from ...protocol.ids import AgentId
from ...protocol.messages.values import Demand
from .demand import Wanted

WORK_PER_BATCH = 40_000
"""The work of one payer's checks between two batch allocations, or for one explanation. A unit is about 1 us."""

Unmet = Callable[[Demand, AgentId], str | None]
"""Returns the constraint of a demand that an agent does not meet, with the agent's value; or None."""


class Suitability:
    """Checks agents until its work is used up. After that none is excluded, and frameworks decline instead.
    A `Wanted.payer` may do `work`, and each further one half as much as the last, so none can use up the others'."""

    def __init__(self, unmet: Unmet) -> None:
        self.unmet = unmet
        self.renew(WORK_PER_BATCH)

    def renew(self, work: int) -> None:
        """Begin a new period."""
        self._left = 2 * work
        self._spent: Counter[str] = Counter()

    def exclusion(self, wanted: Wanted | None, agent: AgentId) -> str | None:
        """Return why the agent suits none of the demands, or None. Demands that seem met count too: launches are
        deducted by their size alone, and so perhaps from the wrong demand."""
        if wanted is None or not 0 < wanted.check_work <= self._left - self._spent[wanted.payer]:
            return None
        self._left -= wanted.check_work
        self._spent[wanted.payer] += wanted.check_work
        reasons = [self.unmet(demand, agent) for demand in wanted.demands]
        return reasons[0] if all(reasons) else None
