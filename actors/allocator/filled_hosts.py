"""The default limit on hosts, which keeps one team from blocking all of them with tasks of complementary shapes.

A team **fills** an active host if it holds more than the default limit's share of the usable cpus, memory or disk
there (team_book.py). It may fill that share of these hosts, rounded up, but never all of several. On the others, its
offers are cut. The quota of the top-level role in which it asks can raise the number (`FilledHosts.most`).
A claim that will fill a host counts at once. Any other keeps from other teams only what the team could take there now.
"""

from __future__ import annotations

from collections.abc import Mapping, Set
from operator import add, sub

from .agent_pool import AgentPool, Bundle
from .claims import Claim, with_amounts
from .nodes import RoleMember
from .quota_book import QuotaBook
from .quota_rules import BY_DEFAULT, ESSENTIAL, is_useless
from .team_book import TeamBook
from .vectors import Kinds, Vector

COUNTED = (0, 1, 2)
"""The places of cpus, mem and disk."""


class FilledHosts:
    """The hosts that each team fills. It is replaced together with the quota book."""

    def __init__(self, book: QuotaBook, teams: TeamBook, claims: Mapping[AgentPool, Claim], kinds: Kinds) -> None:
        self._book, self._kinds, self._permille = book, kinds, teams.default.permille
        self.teams, self._claims = teams, claims
        self.of_team: dict[str, set[AgentPool]] = {team: set() for team in teams.held}
        """Team -> the agents that it fills, or has claimed to fill."""
        self.hosts: dict[AgentPool, list[str]] = {}
        """The active agents with unreserved cpus -> the teams that fill them."""
        self._claimed: dict[AgentPool, str] = {}
        self._closed: dict[str, set[AgentPool]] = {team: set() for team in teams.held}
        """Team -> the other active agents, which it fills by reserving their cpus. They count only for that team."""
        self.planned = 0
        """The hosts that the gang which is being placed would fill."""

    def most(self, client: RoleMember) -> int:
        """How many hosts the client's team may fill through it. An own limit above the default raises the share of the
        hosts to its share of the cluster. A guarantee allows the average hosts that it could fill with one kind."""
        count, role = self._count_for(client.team), client.top_role
        share, needed = -(-count * self._permille // 1_000), 0
        limits, guarantees = self.teams.own_limits.get(role, self._kinds.zero), self._book.guarantees.get(role)
        for place in COUNTED:
            if usable := self.teams.usable_by(client.team, place):
                whole = self._book.root.meters[place].limit  # with inactive agents: a cordon must not lift the rule
                if limits[place] >= whole:
                    return count
                share = max(share, -(-count * limits[place] // whole))
                if guarantees is not None:
                    needed = max(needed, (count * guarantees[place] * 1_000 - 1) // max(1, usable * self._permille))
        return max(1, min(count - 1, share), needed)

    def count(self, pool: AgentPool) -> None:
        """Count what the teams hold on the agent, and find those that fill it, after any change of it."""
        self._unfill(pool)
        if (use := self.teams.count(pool)) is None:
            return
        if use.total[0]:
            teams = self.hosts[pool] = [team for team in use.held | use.reserved if min(self._room(team, pool)) < 0]
            if (claim := self._claims.get(pool)) is not None and claim.fills and claim.client.team:
                self._claimed[pool] = claim.client.team
                teams = [*teams, claim.client.team]
        else:
            most = pool.total_vector[0] * self._permille // 1_000
            teams = [team for team, reserved in use.reserved.items() if reserved[0] > most]
            for team in teams:
                self._closed[team].add(pool)
        for team in teams:
            self.of_team[team].add(pool)

    def grant(self, pool: AgentPool, team: str, bundle: Bundle) -> None:
        """Like `count`, if the only change is that the team got `bundle` on this active agent."""
        if team:
            self.teams.grant(pool, team, bundle)
            if (teams := self.hosts.get(pool)) is not None and team not in teams and min(self._room(team, pool)) < 0:
                teams.append(team)
                self.of_team[team].add(pool)

    def forget(self, pool: AgentPool) -> None:
        self._unfill(pool)
        self.teams.forget(pool)

    def would_fill(self, team: str, pool: AgentPool, bundle: Bundle) -> bool:
        """Whether the team, if the limit applies to it, would fill one more host with `bundle`."""
        if not team or pool not in self.hosts or team in self.hosts[pool]:
            return False
        vector = self.teams.unreserved(pool, bundle)
        return any(vector[place] > left for place, left in enumerate(self._room(team, pool)))

    def is_barred(self, client: RoleMember, pool: AgentPool, bundle: Bundle) -> bool:
        """Whether `bundle` would let the client's team fill more hosts than it may."""
        if not self.would_fill(client.team, pool, bundle):
            return False
        own = self.of_team[client.team]
        return len(own) - (pool in own) + self.planned >= self.most(client)

    def kept(self, claim: Claim, pool: AgentPool) -> Vector:
        """How much the claim on the agent keeps from other teams. Otherwise a team could keep what it may not take for
        as long as its own victims refuse to end."""
        team = claim.client.team
        if not team or pool not in self.hosts or team in self.hosts[pool]:
            return claim.vector
        if pool in self._claimed and len(self.of_team[team]) <= self.most(claim.client):
            return claim.vector
        reserved = map(sub, pool.offerable(claim.client)[1], pool.unreserved_vector())
        return (*map(min, claim.vector, map(add, self._room(team, pool), reserved)), *claim.vector[len(COUNTED) :])

    def cut(self, client: RoleMember, pool: AgentPool, bundle: Bundle) -> Bundle | None:
        """The part of `bundle` that is within both limits of the client's team, on amounts and on hosts: `bundle`
        itself if that is all, None if it is useless."""
        if not (team := client.team):
            return bundle
        has_hosts = (len(self.of_team[team]) + self.planned + 1) * 1_000 <= len(self.hosts) * self._permille
        if has_hosts and self.teams.is_far_from_limit(team, bundle[1]):
            return bundle
        room, kept = self.teams.room(client), {}
        if self.is_barred(client, pool, bundle):
            room[: len(COUNTED)] = map(min, room, self._room(team, pool))
        if all(amount <= left for amount, left in zip(self.teams.unreserved(pool, bundle), room, strict=True)):
            return bundle
        for entry in bundle[0].entries:
            if entry.role == "*" and (place := self._kinds.place_of(entry)) is not None:
                amount = min(entry.scalar, room[place])
                kept[entry] = 0 if entry.details is not None and amount < entry.details.size_milli else amount
                room[place] -= kept[entry]
        cut = with_amounts(bundle[0], kept, self._kinds)
        return None if is_useless(cut, (place for place in ESSENTIAL if bundle[1][place])) else cut

    def room_after(self, team: str, pool: AgentPool, change: Vector) -> list[int]:
        """For a plan: `_room` once the team holds `change` more on the agent. Empty if the limit does not apply."""
        if not team or pool not in self.hosts:
            return []
        return [left - change[place] for place, left in enumerate(self._room(team, pool))]

    def may_fill(self, client: RoleMember, pool: AgentPool, planned: Set[AgentPool]) -> bool:
        """Whether the client's team may fill the agent beside the others that it fills, and those that a plan would."""
        own = self.of_team.get(client.team)
        return own is None or len(own) + len(planned - own) - (pool in own or pool in planned) < self.most(client)

    def text(self, team: str) -> str:
        """Why the team's offers are cut, in words."""
        filled = f"{len(self.of_team[team])} of {self._count_for(team)} hosts"
        share = f"{self._permille / 10:g}% of the cpus, mem or disk"
        return f"team '{team}' has over {share} of {filled} and may have that of no more, {BY_DEFAULT}"

    def _count_for(self, team: str) -> int:
        return len(self.hosts) + len(self._closed[team])

    def _unfill(self, pool: AgentPool) -> None:
        if claimant := self._claimed.pop(pool, ""):
            self.of_team[claimant].discard(pool)
        use = self.teams.hosts.get(pool)
        for team in () if use is None else use.reserved:
            self._closed[team].discard(pool)
            self.of_team[team].discard(pool)
        for team in self.hosts.pop(pool, ()):
            self.of_team[team].discard(pool)

    def _room(self, team: str, pool: AgentPool) -> list[int]:
        """How much more of each counted kind the team can hold on the agent without filling it; negative if it does."""
        use, zero = self.teams.hosts[pool], self._kinds.zero
        held, reserved = use.held.get(team, zero), use.reserved.get(team, zero)
        return [(use.total[at] + reserved[at]) * self._permille // 1_000 - reserved[at] - held[at] for at in COUNTED]
