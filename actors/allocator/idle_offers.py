"""Accounts for the time in which a team's offers keep resources from other teams that wait for them.

An offer is **idle** if resources that another team wants come back from it unused. A team earns one second of idle
offers in every IDLE_FACTOR, and can save ALLOWANCE_US. A team in debt **goes last**: it is offered only what no other
team takes (run.py). So no timing of answers, and no number of frameworks, keeps resources idle for more than that part
of the time. A team is a top-level role.
"""

from __future__ import annotations

IDLE_FACTOR = 10
ALLOWANCE_US = 1_000_000
MAX_DEBT_US = 60_000_000
"""How long a team goes last after its last idle offer, at most."""


class IdleOffers:
    """The accounts of the teams that had idle offers lately."""

    def __init__(self) -> None:
        #: team -> (the end of the time that it was charged for, until when it goes last)
        self._accounts: dict[str, tuple[int, int]] = {}

    def __bool__(self) -> bool:
        return bool(self._accounts)

    def is_charged(self, team: str, now_us: int) -> bool:
        """Whether the team was charged for all time until now."""
        return team in self._accounts and self._accounts[team][0] >= now_us

    def charge(self, team: str, offered_us: int, now_us: int) -> None:
        """Charge the team for an offer that was idle from `offered_us` until now. Simultaneous offers count once."""
        charged_us, last_until_us = self._accounts.get(team, (0, -IDLE_FACTOR * ALLOWANCE_US))
        from_us = max(offered_us, charged_us)
        last_until_us = max(last_until_us, from_us - IDLE_FACTOR * ALLOWANCE_US) + IDLE_FACTOR * (now_us - from_us)
        self._accounts[team] = (now_us, min(last_until_us, now_us + MAX_DEBT_US))

    def last_teams(self, now_us: int) -> list[str]:
        """Return the teams that go last, and forget those that have saved their whole allowance again."""
        saved_us = now_us - IDLE_FACTOR * ALLOWANCE_US
        self._accounts = {team: one for team, one in self._accounts.items() if one[1] > saved_us}
        return [team for team, (_, until_us) in self._accounts.items() if until_us > now_us]
