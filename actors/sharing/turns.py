"""Teams take turns in the work of planning (preemption.py), and in claiming an agent. Pure.

A team is a value of `AllocatorState.team_of`: empty unless there are several.
"""

from __future__ import annotations

from collections.abc import Container, Iterable, Mapping
from typing import NamedTuple

from ..allocator.agent_pool import AgentPool
from ..allocator.nodes import RoleMember
from ..allocator.state import AllocatorState

WORK_PER_TURN = 5_000
"""Demands, agents and tasks that one team's plans examine in a pass. After as much, a pass begins no more turns."""


class WorkTurns:
    """The order of the teams' turns, and the work of each."""

    def __init__(self) -> None:
        #: team -> the work by which it exceeded its last turn; in the order of their last turns
        self._debts: dict[str, int] = {}

    def order(self, teams: Iterable[str]) -> list[str]:
        """`teams`, beginning with the one whose last turn is oldest."""
        places = {team: place for place, team in enumerate(self._debts)}
        return sorted(teams, key=lambda team: places.get(team, -1))

    def begin(self, team: str) -> int:
        """Return the work that the team may do now; none if that is not positive."""
        return WORK_PER_TURN - self._debts.pop(team, 0)

    def end(self, team: str, left: int) -> None:
        """Note what the team has left of its work."""
        self._debts[team] = max(0, -left) if team else 0


class _Place(NamedTuple):
    client: RoleMember
    pools: frozenset[AgentPool]
    blockers: frozenset[str]
    is_guaranteed: bool
    until_us: int


class ClaimQueue:
    """An agent serves one claim. A plan that only other teams' claims prevent is **next** on its agents: those teams
    may not claim them again before it. Each team has one such plan at a time. A priority is never next before a
    guarantee."""

    def __init__(self, state: AllocatorState) -> None:
        self._state = state
        self._places: dict[str, _Place] = {}

    def has_room(self, client: RoleMember, is_guaranteed: bool) -> bool:
        """Whether a plan of the client could be next."""
        place = self._places.get(team := self._state.team_of(client))
        return bool(team) and (place is None or is_guaranteed > place.is_guaranteed)

    def add(self, client: RoleMember, pools: Iterable[AgentPool], is_guaranteed: bool, until_us: int) -> None:
        """Make the client next on these agents, if other teams have claimed any."""
        wanted = frozenset(pools)
        if blockers := frozenset(self.blockers(client, wanted).values()):
            self._places[self._state.team_of(client)] = _Place(client, wanted, blockers, is_guaranteed, until_us)

    def blockers(self, client: RoleMember, pools: Iterable[AgentPool]) -> Mapping[AgentPool, str]:
        """Those of `pools` that other teams have claimed for a preemption -> these teams."""
        state, own = self._state, self._state.team_of(client)
        claims = ((pool, state.claims.get(pool)) for pool in pools)
        teams = ((pool, state.team_of(claim.client)) for pool, claim in claims if claim and not claim.is_weak)
        return {pool: team for pool, team in teams if team != own}

    def barred(self, client: RoleMember, is_guaranteed: bool) -> Container[AgentPool]:
        """The agents on which another team is next before the client."""
        team = self._state.team_of(client)
        ahead = (one for one in self._places.values() if team in one.blockers and one.is_guaranteed >= is_guaranteed)
        return {pool for one in ahead for pool in one.pools}

    def has_planned(self, client: RoleMember, is_served: bool) -> None:
        """Give up the client's place, unless it still waits for a claim to end."""
        place = self._places.get(team := self._state.team_of(client))
        if place is not None and place.client is client and (is_served or not self.blockers(client, place.pools)):
            del self._places[team]

    def expire(self, now_us: int) -> None:
        """Forget the places that have timed out, or whose clients no longer wait."""
        waiting = self._state.waiting
        self._places = {
            team: one for team, one in self._places.items() if now_us < one.until_us and one.client in waiting
        }
