"""The order in which the launcher starts the queued launches of several teams. Standard library only."""

from __future__ import annotations

from collections import deque
from collections.abc import Container


class TeamTurns:
    """Serves the teams in turn, and each team's launches in their order."""

    def __init__(self) -> None:
        #: The ids of each team's launches, with the team that is served next first. Empty without an access table.
        self.waiting: dict[str, deque[str]] = {}

    def add(self, team: str, container_id: str) -> None:
        if team not in self.waiting:
            self.waiting[team] = deque()
        self.waiting[team].append(container_id)

    def take(self, queued: Container[str]) -> str | None:
        """Return the next launch, or None. Launches that are no longer `queued` were killed, and are discarded."""
        while self.waiting:
            team = next(iter(self.waiting))
            ids = self.waiting.pop(team)
            container_id = ids.popleft()
            if ids:
                self.waiting[team] = ids
            if container_id in queued:
                return container_id
        return None
