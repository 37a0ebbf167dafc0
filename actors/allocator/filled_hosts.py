"""The default limit on hosts, which keeps one team from blocking all of them with tasks of complementary shapes.

A top-level role **fills** a host if it holds more than the default limit's share of the unreserved cpus, memory or disk
there. It may fill that share of the hosts, rounded up, but never all of several. On the others, its offers are cut.
Kinds for which its quota has a limit do not count. A role with a guarantee is exempt: it must get what it preempts.
"""

from __future__ import annotations

from collections.abc import Iterable, Set

from mesos_actor.actors.allocator.agent_pool import AgentPool, Bundle
from mesos_actor.actors.allocator.claims import with_amounts
from mesos_actor.actors.allocator.quota_book import QuotaBook
from mesos_actor.actors.allocator.quota_rules import BY_DEFAULT, ESSENTIAL, is_useless
from mesos_actor.actors.allocator.vectors import Kinds, Vector

COUNTED = ("cpus", "mem", "disk")


class FilledHosts:
    """The hosts that each team fills. It is replaced together with the quota book."""

    def __init__(self, book: QuotaBook, teams: Iterable[str], kinds: Kinds) -> None:
        self._kinds, self._permille = kinds, book.default_permille
        self._places: dict[str, list[int]] = {}
        """Team -> the places of the kinds that count for it."""
        exempt = {account.role.partition("/")[0] for account in book.guaranteed}
        for team in sorted(set(teams) - exempt):
            meters = zip(book.places, book.accounts[team].meters, strict=True)
            self._places[team] = [one.place for name, one in meters if name in COUNTED and one in book.by_default]
        self.of_team: dict[str, set[AgentPool]] = {team: set() for team in self._places}
        self.hosts: dict[AgentPool, list[str]] = {}
        """The agents with unreserved cpus -> the teams that fill them."""
        self.planned = 0
        """The hosts that the gang which is being placed would fill."""

    @property
    def most(self) -> int:
        """How many hosts a team may fill."""
        count = len(self.hosts)
        return max(1, min(count - 1, -(-count * self._permille // 1_000)))

    def count(self, pool: AgentPool) -> None:
        """Find the teams that fill the agent, after any change of it."""
        self.forget(pool)
        if self._unreserved(pool, (pool.total, pool.total_vector))[0]:
            teams = dict.fromkeys(client.top_role for client in pool.taken if client.top_role in self._places)
            self.hosts[pool] = [team for team in teams if min(self._room(team, pool).values(), default=0) < 0]
            for team in self.hosts[pool]:
                self.of_team[team].add(pool)

    def forget(self, pool: AgentPool) -> None:
        for team in self.hosts.pop(pool, ()):
            self.of_team[team].remove(pool)

    def would_fill(self, team: str, pool: AgentPool, bundle: Bundle) -> bool:
        """Whether the team, if the limit applies to it, would fill one more host with `bundle`."""
        if team not in self.of_team or pool not in self.hosts or team in self.hosts[pool]:
            return False
        vector = self._unreserved(pool, bundle)
        return any(vector[place] > left for place, left in self._room(team, pool).items())

    def cut(self, team: str, pool: AgentPool, bundle: Bundle) -> Bundle | None:
        """The part of `bundle` that the team may get: `bundle` itself if that is all, None if it is useless."""
        if len(self.of_team.get(team, ())) + self.planned < self.most or not self.would_fill(team, pool, bundle):
            return bundle
        room, kept = self._room(team, pool), {}
        for entry in bundle[0].entries:
            if entry.role == "*" and (place := self._kinds.place_of(entry)) is not None and place in room:
                amount = min(entry.scalar, room[place])
                kept[entry] = 0 if entry.details is not None and amount < entry.details.size_milli else amount
                room[place] -= kept[entry]
        cut = with_amounts(bundle[0], kept, self._kinds)
        return None if is_useless(cut, (place for place in ESSENTIAL if bundle[1][place])) else cut

    def room_after(self, team: str, pool: AgentPool, change: Vector) -> dict[int, int]:
        """For a plan: `_room` once the team holds `change` more on the agent. Empty if the limit does not apply."""
        if team not in self.of_team or pool not in self.hosts:
            return {}
        return {place: left - change[place] for place, left in self._room(team, pool).items()}

    def may_fill(self, team: str, pool: AgentPool, planned: Set[AgentPool]) -> bool:
        """Whether the team may fill the agent beside the others that it fills, and those that a plan would."""
        own = self.of_team.get(team)
        return own is None or len(own) + len(planned - own) - (pool in own or pool in planned) < self.most

    def text(self, team: str) -> str:
        """Why the team's offers are cut, in words."""
        filled = f"{len(self.of_team[team])} of {len(self.hosts)} hosts"
        share = f"{self._permille / 10:g}% of the cpus, mem or disk"
        return f"role '{team}' has over {share} of {filled} and may have that of no more, {BY_DEFAULT}"

    def _room(self, team: str, pool: AgentPool) -> dict[int, int]:
        """Place -> how much more the team can hold on the agent without filling it; negative if it does."""
        total = self._unreserved(pool, (pool.total, pool.total_vector))
        held = [self._unreserved(pool, bundle) for client, bundle in pool.taken.items() if client.top_role == team]
        return {at: total[at] * self._permille // 1_000 - sum(one[at] for one in held) for at in self._places[team]}

    def _unreserved(self, pool: AgentPool, bundle: Bundle) -> Vector:
        return bundle[1] if pool.is_plain else self._kinds.vector(bundle[0].unreserved())
