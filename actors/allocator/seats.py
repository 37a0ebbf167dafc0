"""Bounds the clients of one team that compete at once, because every allocation and plan takes time for each of them.

A client takes one **seat**, and more for many shapes. Those without a seat **rest**, and take turns with the others.
A team is a value of `AllocatorState.team_of`, so nothing is counted unless there are several.
"""

from __future__ import annotations

from .nodes import RoleMember

SEATS_PER_TEAM, SHAPES_PER_SEAT = 2_000, 5
TURNS_PER_STAY = 4
"""While clients rest, each batch allocation replaces one in this many of their team's seats."""


class _Team:
    """Its clients -> their seats, both oldest first."""

    __slots__ = ("resting", "seated", "used")

    def __init__(self) -> None:
        self.seated: dict[RoleMember, int] = {}
        self.resting: dict[RoleMember, int] = {}
        self.used = 0

    def add(self, client: RoleMember, seats: int) -> None:
        client.is_resting = self.used + seats > SEATS_PER_TEAM
        (self.resting if client.is_resting else self.seated)[client] = seats
        self.used += 0 if client.is_resting else seats

    def remove(self, client: RoleMember) -> int:
        seats = (self.resting if client.is_resting else self.seated).pop(client)
        self.used -= 0 if client.is_resting else seats
        client.is_resting = False
        return seats


class Seats:
    """The seats of all teams. It sets `RoleMember.is_resting`."""

    def __init__(self) -> None:
        self._teams: dict[str, _Team] = {}
        self.counted: dict[RoleMember, tuple[str, int]] = {}
        """The clients that have or want seats -> their team, and how many."""

    def update(self, client: RoleMember, team: str) -> None:
        """Count the client for `team`, or no longer if that is empty."""
        seats = 1 if client.wanted is None else 1 + len(client.wanted.demands) // SHAPES_PER_SEAT
        if (before := self.counted.get(client)) == (team, seats):
            return
        if before is not None:
            del self.counted[client]
            (old := self._teams[before[0]]).remove(client)
            if not (old.seated or old.resting):
                del self._teams[before[0]]
        if team:
            self.counted[client] = team, seats
            self._teams.setdefault(team, _Team()).add(client, seats)

    def rotate(self) -> list[RoleMember]:
        """Seat those that have rested longest, in place of those that have sat longest. Returns both."""
        changed: list[RoleMember] = []
        for team in self._teams.values():
            moved = 0
            for client, seats in list(team.resting.items()):
                while team.used + seats > SEATS_PER_TEAM and moved < SEATS_PER_TEAM // TURNS_PER_STAY:
                    changed.append(oldest := next(iter(team.seated)))
                    team.resting[oldest] = freed = team.remove(oldest)
                    oldest.is_resting, moved = True, moved + freed
                if team.used + seats > SEATS_PER_TEAM:
                    break
                team.add(client, team.remove(client))
                changed.append(client)
        return changed
