"""The default limit on teams: what the keys of one team hold together, in whichever roles.

Only the **usable** resources count: the unreserved ones of active agents. A team may hold the default limit's share of
them, or the own limit of the top-level role in which it asks, if that is more. The headroom of its roles counts as
held, because it is kept from other teams. So do their dynamic reservations, which the team can make itself; for that
team they stay usable. What a guarantee keeps free for a client is never refused to it.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from operator import add
from typing import NamedTuple

from ...protocol.ids import Role
from ...protocol.messages.quotas import Quota
from ...protocol.resources.bundle import Resources
from ...protocol.resources.text import scalar_text
from .agent_pool import AgentPool, Bundle
from .nodes import RoleMember
from .quota_book import UNLIMITED, Account, DefaultLimit, QuotaBook
from .quota_rules import BY_DEFAULT
from .vectors import Kinds, Vector


class HostUse(NamedTuple):
    """The usable resources of one agent, and what each team holds of them and has reserved besides."""

    total: Vector
    held: dict[str, Vector]
    reserved: dict[str, Vector]


class TeamBook:
    """The usable resources, and each team's part. It starts without agents, and is replaced with the quota book."""

    def __init__(self, book: QuotaBook, quotas: Mapping[Role, Quota], default: DefaultLimit, kinds: Kinds) -> None:
        self._kinds, self.default = kinds, default
        self._names = {place: name for name, place in book.places.items() if place not in kinds.lent}
        self.usable = list(kinds.zero)
        self.held = {team: list(kinds.zero) for team in default.roles}
        self.reserved = {team: list(kinds.zero) for team in default.roles}
        self.hosts: dict[AgentPool, HostUse] = {}
        """The active agents."""
        self.own_limits = {
            str(role): tuple(quota.limits.get(name, 0) for name in kinds.index) for role, quota in quotas.items()
        }
        """Role -> the limits of its quota; 0 for the kinds that it does not name."""
        self._guaranteed: dict[str, list[Account]] = {}
        """Team -> the top-level roles whose headroom counts for it."""
        for role in sorted({account.role.partition("/")[0] for account in book.guaranteed} & default.owners.keys()):
            self._guaranteed.setdefault(default.owners[role], []).append(book.accounts[role])

    def count(self, pool: AgentPool) -> HostUse | None:
        """Count the agent again, after any change of it. Returns its use; None if it is not active."""
        self.forget(pool)
        if not pool.active:
            return None
        held: dict[str, Vector] = {}
        for client, bundle in pool.taken.items():
            if team := client.team:
                _include(held, team, self.unreserved(pool, bundle))
        reserved: dict[str, Vector] = {}
        for entry in () if pool.is_plain else pool.total.entries:
            is_dynamic = entry.details is not None and entry.details.reservations and entry.details.static_role == "*"
            if is_dynamic and (owner := self.default.owners.get(entry.role.partition("/")[0])):
                _include(reserved, owner, self._kinds.vector(Resources((entry,))))
        use = self.hosts[pool] = HostUse(self.unreserved(pool, (pool.total, pool.total_vector)), held, reserved)
        self._add_host(use, 1)
        return use

    def forget(self, pool: AgentPool) -> None:
        if (use := self.hosts.pop(pool, None)) is not None:
            self._add_host(use, -1)

    def charge(self, client: RoleMember, vector: Vector, sign: int = 1) -> None:
        """For a plan, which must take it back: count unreserved resources as held by the client's team."""
        if client.team:
            _add(self.held[client.team], vector, sign)

    def grant(self, pool: AgentPool, team: str, bundle: Bundle) -> None:
        """Like `count`, if the only change is that the team got `bundle` on this active agent."""
        vector = self.unreserved(pool, bundle)
        _include(self.hosts[pool].held, team, vector)
        _add(self.held[team], vector, 1)

    def is_far_from_limit(self, team: str, vector: Vector) -> bool:
        """Whether `vector` is certainly within `room`. This is faster, and true for most offers."""
        permille = self.default.permille
        for usable, taken, amount in zip(self.usable, self._taken(team), vector, strict=True):
            if (taken + amount) * 1_000 > usable * permille:
                return False
        return True

    def room(self, client: RoleMember) -> list[int]:
        """How much more of each unreserved kind the client's team may get through it."""
        room = [UNLIMITED] * len(self.usable)
        if client.team and client.account is not None:
            taken = self._taken(client.team)
            for meter in client.account.meters:
                if (place := meter.place) in self._names:
                    owed = sum(one.guarantee - one.load for one in meter.chain if one.load < one.guarantee)
                    room[place] = max(0, self._limit(client, place) - taken[place]) + owed
        return room

    def text(self, client: RoleMember, wanted: Iterable[int]) -> str:
        """Why the client's team has no room for `wanted`, in words; empty if it has."""
        for place, (amount, room) in enumerate(zip(wanted, self.room(client), strict=True)):
            if amount > room:
                taken, limit = scalar_text(self._taken(client.team)[place]), scalar_text(self._limit(client, place))
                return (
                    f"team '{client.team}' has {self._names[place]}:{taken} in all its roles and guarantees, and may "
                    f"have {limit} on the hosts that take tasks, {BY_DEFAULT}"
                )
        return ""

    def unreserved(self, pool: AgentPool, bundle: Bundle) -> Vector:
        """The unreserved scalars of resources of the agent."""
        return bundle[1] if pool.is_plain else self._kinds.vector(bundle[0].unreserved())

    def usable_by(self, team: str, place: int) -> int:
        """The usable amount of one kind, with the team's dynamic reservations."""
        return self.usable[place] + self.reserved[team][place]

    def _limit(self, client: RoleMember, place: int) -> int:
        own = self.own_limits.get(client.top_role, self._kinds.zero)
        return max(self.default.share_of(self.usable_by(client.team, place)), own[place])

    def _taken(self, team: str) -> list[int]:
        taken = list(map(add, self.held[team], self.reserved[team]))
        for account in self._guaranteed.get(team, ()):
            for meter in account.meters:
                taken[meter.place] += meter.headroom
        return taken

    def _add_host(self, use: HostUse, sign: int) -> None:
        _add(self.usable, use.total, sign)
        for team, vector in use.held.items():
            _add(self.held[team], vector, sign)
        for team, vector in use.reserved.items():
            _add(self.reserved[team], vector, sign)


def _include(sums: dict[str, Vector], team: str, vector: Vector) -> None:
    sums[team] = tuple(map(add, sums[team], vector)) if team in sums else vector


def _add(sums: list[int], vector: Vector, sign: int) -> None:
    for place, amount in enumerate(vector):
        sums[place] += sign * amount
