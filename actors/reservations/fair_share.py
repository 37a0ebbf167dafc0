"""Keeps one team from reserving the whole cluster. Idle reservations count for quotas, but not for dominant shares."""

from __future__ import annotations

from collections import Counter

from ...protocol.ids import Role
from ...protocol.messages.quotas import Quota
from ...protocol.resources import ranges
from ...protocol.resources.bundle import MILLI, Resource, Resources
from ...protocol.resources.text import scalar_text
from ...protocol.validation.quotas import lineage
from ..actor import SECOND_US
from ..master_parts.tables.cluster_state import ClusterState
from ..master_parts.tables.entries import AgentEntry

RECOUNT_US = SECOND_US
"""The cluster's resources are added up at most this often; reservations in between are added to the sums."""
ADVICE = "an operator can guarantee it more with `mesos-actor quota set`, or reserve for it"


class ReservationLimit:
    """While the access table is enforced, the frameworks of a top-level role may reserve an equal part of each resource
    for each top-level role in the table, or their guarantee if that is more. A quota's limit replaces this rule.

    A reservation cannot be preempted. So among several teams, it must also be within a guarantee, or else be disk or
    numbers such as ports, and within the same equal part of its agent. No task needs an additional disk."""

    def __init__(self, cluster: ClusterState) -> None:
        self._cluster = cluster
        self._counted_us = -RECOUNT_US
        #: whether agents had not reported to this leader at that time, so that reservations may be missing
        self._is_partial = False
        #: (role, name) -> thousandths reserved for it and below it; under the role "", all that the cluster has
        self._sums: Counter[tuple[str, str]] = Counter()

    def take(self, principal: str, role: Role, agent: AgentEntry, unreserved: Resources, now_us: int) -> str | None:
        """Count a new reservation of `unreserved` for `role`, or return why it is too much."""
        cluster, team = self._cluster, Role(role.partition("/")[0])
        if not (unreserved and cluster.access.enforced) or cluster.access.has(principal, "roles"):
            return None
        if now_us >= self._counted_us + RECOUNT_US:
            self._count(now_us)
        teams = {one.partition("/")[0] for rule in cluster.access.table.rules for one in rule.roles} - {"*"} | {team}
        quotas = [cluster.quotas[one] for one in map(Role, lineage(role)) if one in cluster.quotas]
        wanted: Counter[tuple[str, str]] = Counter()
        for entry in unreserved:
            wanted.update({(one, entry.name): _milli(entry) for one in lineage(role)})
            most = max(
                [self._sums["", entry.name] // len(teams), *(one.guarantees.get(entry.name, 0) for one in quotas)]
            )
            is_limited = any(entry.name in one.limits for one in quotas)
            if not is_limited and self._sums[team, entry.name] + wanted[team, entry.name] > most:
                return (
                    f"Role '{team}' may reserve {entry.name}:{scalar_text(most)}, its part among {len(teams)} teams;"
                    f" {ADVICE}"
                )
        for name in sorted(unreserved.names()) if cluster.access.team_count > 1 else ():
            outermost = next((one for one in quotas if one.guarantees.get(name)), Quota(role))
            key, guarantee = (outermost.role, name), outermost.guarantees.get(name, 0)
            problem = _host_error(agent, team, len(teams), name, unreserved)
            if problem and self._sums[key] + wanted[key] > guarantee:
                return (
                    f"Role '{outermost.role}' is guaranteed {name}:{scalar_text(guarantee)}, and among several teams"
                    f" may reserve {problem}; {ADVICE}"
                )
            if problem and self._is_partial:
                return f"Not all agents have told the new leader how much {name} is reserved; try again later"
        self._sums.update(wanted)
        return None

    def _count(self, now_us: int) -> None:
        self._counted_us, self._sums, self._is_partial = now_us, Counter(), bool(self._cluster.not_reregistered)
        for total, agents in Counter(
            agent.total for agent in self._cluster.agents.values() if agent.registered
        ).items():
            for entry in total:
                for owner in ("", *lineage(entry.role)):
                    self._sums[owner, entry.name] += agents * _milli(entry)


def _host_error(agent: AgentEntry, team: str, teams: int, name: str, unreserved: Resources) -> str | None:
    """What the team may reserve of `name` on the agent beyond a guarantee, in words, if `unreserved` has more."""
    if name != "disk" and unreserved.scalar(name):
        return "no more"
    asked = sum(_milli(entry) for entry in unreserved if entry.name == name and not _is_additional(entry))
    there = [entry for entry in agent.total if entry.name == name and not _is_additional(entry)]
    own = sum(_milli(entry) for entry in there if entry.role.partition("/")[0] == team)
    most = sum(map(_milli, there)) // (teams * MILLI) * MILLI
    if asked and own + asked > most:
        return f"beyond that only {name}:{scalar_text(most)} of this host, its part among {teams} teams"
    return None


def _is_additional(entry: Resource) -> bool:
    return entry.details is not None and bool(entry.details.root)


def _milli(entry: Resource) -> int:
    return entry.scalar or MILLI * (ranges.size(entry.ranges) + len(entry.items))
