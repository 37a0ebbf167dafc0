"""Invariants of the default limit: one team, in all its roles together, leaves room on the hosts that take tasks."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection
from fractions import Fraction
from math import ceil
from typing import NamedTuple

from ...actors.master import Master
from ...actors.master_parts.tables.offer_table import Outstanding
from ...protocol.ids import FrameworkId, Role
from ...protocol.messages.quotas import Quota
from ...protocol.resources.bundle import MILLI, Resource, Resources, total
from ...protocol.validation.quotas import lineage
from .base import ClusterInvariant
from .sharing import OffersInvariant, role_consumption

COUNTED = ("cpus", "mem", "disk")


class _Host(NamedTuple):
    """A host's unreserved scalars and a team's part of them, both with the team's dynamic reservations."""

    usable: Counter[str]
    taken: Counter[str]


def _team_of(master: Master, framework_id: FrameworkId, role: str) -> str:
    access, framework = master.cluster.access, master.cluster.frameworks.get(framework_id)
    own = access.first_roles.get(framework.info.principal) if framework is not None else None
    return own or lineage(role)[0]


def _reserver(master: Master, entry: Resource) -> str | None:
    """The team for whose role the entry was reserved dynamically."""
    if entry.details is None or not entry.details.reservations or entry.details.static_role != "*":
        return None
    return master.cluster.access.role_owners.get(lineage(entry.role)[0])


def _hosts(master: Master, team: str, ignored: Collection[Outstanding] = ()) -> list[_Host]:
    """The hosts that take tasks, without the offers `ignored`."""
    offers, hosts = [one for one in master.offers.all() if one not in ignored], []
    for agent in (one for one in master.cluster.agents.values() if one.registered and one.connected and one.ready):
        held = [(*holder, used) for holder, used in agent.used.items()]
        held += [
            (o.framework_id, o.offer.role, o.offer.resources) for o in offers if o.offer.agent_id == agent.agent_id
        ]
        own = total(some for framework_id, role, some in held if _team_of(master, framework_id, role) == team)
        reserved = Resources(tuple(one for one in agent.total if _reserver(master, one) == team))
        hosts.append(_Host(*(Counter((some.unreserved() + reserved).scalars()) for some in (agent.total, own))))
    return hosts


def _guarantee(master: Master, role: str, name: str) -> int:
    """The role's guarantee, or that of the roles below it together."""
    guarantees = {str(one): quota.guarantees.get(name, 0) for one, quota in master.cluster.quotas.items()}
    below = {one: amount for one, amount in guarantees.items() if amount and role in lineage(one)}
    return sum(amount for one, amount in below.items() if below.keys().isdisjoint(lineage(one)[:-1]))


def _limit(master: Master, role: Role, name: str) -> int:
    return master.cluster.quotas.get(role, Quota(role)).limits.get(name, 0)


class _TeamInvariant(OffersInvariant):
    """An invariant about each team's offers in one allocation."""

    def judge(self, master: Master, new: list[Outstanding]) -> None:
        access, share = master.cluster.access, Fraction(master.cluster.settings.default_limit_permille, 1_000)
        by_team: dict[str, list[Outstanding]] = {}
        for one in new if access.team_count > 1 and share < 1 else ():
            by_team.setdefault(_team_of(master, one.framework_id, one.offer.role), []).append(one)
        for team in sorted(by_team.keys() & access.top_roles):
            roles = sorted({Role(lineage(one.offer.role)[0]) for one in by_team[team]})
            self.judge_team(master, team, roles, by_team[team], share)

    def judge_team(self, master: Master, team: str, roles: list[Role], new: list[Outstanding], share: Fraction) -> None:
        """Check the team's `new` offers, which are in the top-level `roles`. `share` is the default limit."""


class NoTeamTakesEverything(_TeamInvariant):
    """No offer gives a team more than the default limit's share of a resource on the hosts that take tasks, including
    its unused guarantee. Only the own limit of the offer's role, or a guarantee that was unused, allows more."""

    name = "no-team-takes-everything"

    def judge_team(self, master: Master, team: str, roles: list[Role], new: list[Outstanding], share: Fraction) -> None:
        hosts, consumed = _hosts(master, team), role_consumption(master, [team])[team]
        for name, offered in total(one.offer.resources for one in new).unreserved().scalars().items():
            taken = sum(host.taken[name] for host in hosts) + max(0, _guarantee(master, team, name) - consumed[name])
            default = ceil(sum(host.usable[name] for host in hosts) * share / MILLI) * MILLI
            most = max(default, *(_limit(master, role, name) for role in roles))
            if taken > most and offered > sum(_guarantee(master, role, name) for role in roles):
                self.fail(f"offers give '{team}' {name} {taken} in all its roles, and it may have {most}")


class NoTeamFillsEveryHost(_TeamInvariant):
    """No offer gives a team more than the default limit's share of the cpus, memory or disk of one more host that takes
    tasks, if it has that on the same share of them already, or on all others. An own limit of the offer's role raises
    the share to its own. A guarantee allows only the hosts that it could fill with one resource."""

    name = "no-team-fills-every-host"

    def judge_team(self, master: Master, team: str, roles: list[Role], new: list[Outstanding], share: Fraction) -> None:
        after, before = ([one for one in _hosts(master, team, but) if one.usable["cpus"]] for but in ((), new))
        filled, earlier = (
            sum(any(one.taken[name] > one.usable[name] * share for name in COUNTED) for one in hosts)
            for hosts in (after, before)
        )
        if filled > max(earlier, *(self._most(master, team, role, len(after), share) for role in roles)):
            self.fail(f"offers let '{team}' fill {filled} of {len(after)} hosts")

    def _most(self, master: Master, team: str, role: Role, count: int, share: Fraction) -> int:
        whole = total(agent.total for agent in master.cluster.agents.values() if agent.registered).scalars()
        usable, most = sum((host.usable for host in _hosts(master, team)), Counter[str]()), 1
        for name in (name for name in COUNTED if usable[name]):
            limited = max(share, Fraction(_limit(master, role, name), whole[name]))
            needed = ceil(count * Fraction(_guarantee(master, role, name), usable[name]) / share) - 1
            most = max(most, needed, count if limited >= 1 else min(count - 1, ceil(count * limited)))
        return most


TEAM_SHARES: tuple[type[ClusterInvariant], ...] = (NoTeamTakesEverything, NoTeamFillsEveryHost)
