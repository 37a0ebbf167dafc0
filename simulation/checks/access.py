"""Invariants of the access table and the audit log. They read the rules themselves, and do not ask `Access`."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import ClassVar

import msgspec

from ...protocol.ids import FrameworkId
from ...protocol.messages.access import AccessRule, AccessTable
from ...protocol.messages.base import Message
from ...protocol.messages.clients import QueryResult
from ...protocol.messages.containers import LaunchContainer
from ...protocol.messages.registry import (
    FIRST_VERSION,
    AccessRecord,
    AppendAudit,
    AuditRecord,
    Committed,
    FrameworkRecord,
    Leading,
    MarkGone,
    ProposalRefused,
    Propose,
    SetAccess,
    SetCordon,
    SetMaintenance,
    SetQuotas,
    SetSecret,
    SetWeight,
)
from ...protocol.messages.secrets import PutSecret
from ...protocol.messages.values import FrameworkInfo
from ...protocol.messages.watching import Changes
from ...protocol.ownership import LOCAL, TRUSTED
from ..cluster.cluster import SimCluster
from ..cluster.masters import SimMaster
from ..world.trace import Event
from .base import AGENT, ClusterInvariant

MIN_SEARCHED_BYTES = 8
"""A shorter secret may occur in other data by chance."""
MAX_CHECKED_BYTES = 16 << 20
"""No simulation reaches a higher limit on a team's memory, so it is not worth the time of checking."""
ORDERED = (MarkGone, SetAccess, SetCordon, SetMaintenance, SetQuotas, SetSecret, SetWeight)
"""The commands that a principal gets only by an order."""


class KnowsTheRules(ClusterInvariant):
    """The base of invariants that need the committed tables. Copies of a table lag, so a principal is taken to have
    every right that it has had since a framework's admission."""

    looks_at: ClassVar[tuple[type[Message] | str, ...]] = (Committed, Leading)

    def __init__(self, sim: SimCluster) -> None:
        super().__init__(sim)
        self.tables = [AccessTable()]
        #: framework -> the index of the table at its admission, and its latest info
        self.frameworks: dict[FrameworkId, tuple[int, FrameworkInfo]] = {}

    def look(self, event: Event) -> None:
        for record in event.message.records if isinstance(event.message, Committed | Leading) else ():
            if isinstance(record, AccessRecord) and record.table != self.tables[-1]:
                self.tables.append(record.table)
            elif isinstance(record, FrameworkRecord):
                since = self.frameworks.get(record.framework_id, (len(self.tables) - 1,))[0]
                self.frameworks[record.framework_id] = (since, record.info)

    def rules(self, principal: str, since: int = 0) -> Iterator[AccessRule]:
        """The principal's rules in all enforced tables from the index `since` on."""
        enforced = (table for table in self.tables[since:] if table.enforced)
        return (rule for table in enforced for rule in table.rules if principal in (rule.name, *rule.members))

    def is_restricted(self, principal: str, since: int) -> bool:
        return principal not in TRUSTED and all(table.enforced for table in self.tables[since:])

    def has(self, principal: str, right: str, since: int = 0) -> bool:
        return any(right in rule.rights or "all" in rule.rights for rule in self.rules(principal, since))

    def has_roles(self, principal: str, roles: Sequence[str], since: int = 0) -> bool:
        """Whether there are roles, and the principal has each."""
        own = tuple(f"{role}/" for rule in self.rules(principal, since) for role in rule.roles)
        return bool(roles) and all(f"{role}/".startswith(own) for role in roles)

    def bounded_team(self, framework_id: FrameworkId, owner: str) -> str:
        """The team for whose memory the framework counts; empty if it has not always had a bound."""
        since = self.frameworks.get(framework_id, (0,))[0]
        if not self.is_restricted(owner, since) or self.has(owner, "all", since):
            return ""
        return min((str(role) for rule in self.rules(owner, since) for role in rule.roles), default=owner)

    def is_in_team(self, principal: str, info: FrameworkInfo, since: int = 0) -> bool:
        return principal == info.principal or self.has_roles(principal, [r for r in info.roles if r != "*"], since)


class TasksRunAsGranted(KnowsTheRules):
    """A container runs as a Unix user, and in a role, a team and a network, that its framework's owner was given."""

    name = "tasks-run-as-granted"
    looks_at = (*KnowsTheRules.looks_at, LaunchContainer)

    def look(self, event: Event) -> None:
        super().look(event)
        launch, agent = event.message, self.agent_on(event.host) if len(self.tables) > 1 else None
        if not isinstance(launch, LaunchContainer) or event.sender != AGENT or agent is None or not agent.up:
            return
        since, info = self.frameworks.get(launch.framework_id, (0, FrameworkInfo("")))
        entry, owner = agent.actor.workload.containers.get(launch.container_id), info.principal
        if entry is None or not self.is_restricted(owner, since):
            return
        user = launch.command.user or ":agent"
        if all(user not in rule.users for rule in self.rules(owner, since)):
            self.fail(f"a task of {owner!r} runs as {user!r}")
        if not (self.has_roles(owner, [entry.role], since) or self.has(owner, "all", since)):
            self.fail(f"a task of {owner!r} runs in the role {entry.role!r}")
        is_on_host = launch.command.is_on_host_network or not launch.has_team_network
        if is_on_host and all(_has_only_bridge(table, owner) for table in self.tables[since:]):
            self.fail(f"a task of {owner!r} runs or downloads on the host's network")
        if launch.private and all(launch.segment not in _segments(table, owner) for table in self.tables[since:]):
            self.fail(f"a task of {owner!r} runs in the segment {launch.segment}")
        team = launch.team_name
        teams = {role.partition("/")[0] for rule in self.rules(owner, since) for role in rule.roles} - {"*"}
        is_own = team == f"principal {owner}" or team in teams
        if launch.private and not (is_own or self.has(owner, "all", since)):
            self.fail(f"a task of {owner!r} has the bounds and images of the team {team!r}")


def _has_only_bridge(table: AccessTable, principal: str) -> bool:
    return {rule.network for rule in table.rules if principal in (rule.name, *rule.members)} - {""} == {"bridge"}


def _segments(table: AccessTable, principal: str) -> set[int]:
    named = {rule.segment for rule in table.rules if principal in (rule.name, *rule.members)} - {""}
    return {0 if segment == "open" else int(segment) for segment in named} or {0}


class TeamsSeeOnlyTheirOwn(KnowsTheRules):
    """No answer of a master or an agent to a client's query names a framework that the client may not see. Nor
    does its feed of changes, which also has no row for a task, executor or offer of such a framework."""

    name = "teams-see-only-their-own"
    looks_at = (*KnowsTheRules.looks_at, QueryResult, Changes)

    def look(self, event: Event) -> None:
        super().look(event)
        message = event.message
        if not isinstance(message, QueryResult | Changes) or len(self.tables) == 1:
            return
        reader = self.sim.world.hosts[event.host].principal
        if isinstance(message, QueryResult):
            text = "".join(row for row in message.rows if f'"principal":"{reader}","source"' not in row)
        elif reader in TRUSTED:
            return
        else:
            text = repr(message)
            self._judge_rows(reader, message)
        for name, (since, info) in self.frameworks.items():
            if name in text and self.is_restricted(reader, since):
                may_view = self.has(reader, "view", since) or self.has(reader, "audit", since)
                if not (may_view or self.is_in_team(reader, info, since)):
                    self.fail(f"{reader!r} was told of framework {name}, which is {info.principal}'s")

    def _judge_rows(self, reader: str, changes: Changes) -> None:
        named = {one.framework_id for rows in (changes.tasks, changes.executors, changes.offers) for one in rows}
        if unknown := named.union(key[1] for key in changes.no_executors).difference(self.frameworks):
            self.fail(f"{reader!r} was sent single tasks or executors under the name {min(unknown)!r}")


class OrdersAreAuthorizedAndAudited(KnowsTheRules):
    """An operator's command is committed only for a principal with a right, and never without the order's audit line.
    The exception is a registry that is older than the audit log, because not all masters are known to read it."""

    name = "orders-are-authorized-and-audited"
    looks_at = (*KnowsTheRules.looks_at, Propose, ProposalRefused)

    def __init__(self, sim: SimCluster) -> None:
        super().__init__(sim)
        #: operation -> its proposal, its master, and whether that could write audit lines then
        self._proposals: dict[str, tuple[Propose, SimMaster, bool]] = {}

    def look(self, event: Event) -> None:
        message = event.message
        if isinstance(message, Propose) and self.sim.is_master(event.host) and event.sender == "/master":
            if message.request_id or (message.principal != LOCAL and isinstance(message.command, ORDERED)):
                master = next(one for one in self.sim.masters if one.name == event.host)
                is_auditable = master.up and master.replica.members.version >= FIRST_VERSION[AppendAudit]
                is_auditable = is_auditable and master.actor.settings.event_write_delay_ms > 0
                self._proposals.setdefault(message.operation_id, (message, master, is_auditable))
        elif isinstance(message, ProposalRefused):
            self._proposals.pop(message.operation_id, None)
        elif isinstance(message, Committed) and (proposal := self._proposals.pop(message.operation_id, None)):
            self._judge(*proposal)
        super().look(event)

    def _judge(self, proposal: Propose, master: SimMaster, is_auditable: bool) -> None:
        who, kind = proposal.principal, type(proposal.command).__name__
        if who not in TRUSTED and isinstance(proposal.command, SetAccess) and not self.has(who, "all"):
            self.fail(f"{who!r} has changed the access table")
        if is_auditable and master.up:
            stored = master.replica.machine.state.tables[AuditRecord].get(who, AuditRecord(who, ()))
            line = proposal.audit.lines[0] if proposal.audit else None
            if line is None or all((one.position, one.order) != (line.position, line.order) for one in stored.lines):
                self.fail(f"{kind} of {who!r} was committed without its audit line")


class SecretsStaySecret(ClusterInvariant):
    """A secret's value reaches only containers of its role and of the roles below. It is never in the registry's log,
    on an agent's disk or in a query's answer."""

    name = "secrets-stay-secret"
    looks_at = (PutSecret, Propose, QueryResult, LaunchContainer)

    def __init__(self, sim: SimCluster) -> None:
        super().__init__(sim)
        #: value -> the roles for which it was set
        self._roles: dict[bytes, set[str]] = {}

    def look(self, event: Event) -> None:
        message = event.message
        if isinstance(message, PutSecret):
            self._roles.setdefault(message.secret.data, set()).add(message.role)
        elif not self._roles:
            return
        elif not isinstance(message, LaunchContainer):
            self._search(message, f"{type(message).__name__} to {event.host}")
        elif event.sender == AGENT and (agent := self.agent_on(event.host)) is not None and agent.up:
            self._search(list(agent.host.disk.rows.values()), f"the disk of {event.host}")
            entry = agent.actor.workload.containers.get(message.container_id)
            for secret in message.secrets if entry is not None else ():
                if entry and not any(f"{entry.role}/".startswith(f"{role}/") for role in self._roles[secret.data]):
                    self.fail(f"a task of role {entry.role!r} got the secret {secret.name!r} of another")

    def _search(self, data: object, where: str) -> None:
        encoded = msgspec.msgpack.encode(data)
        if any(len(value) >= MIN_SEARCHED_BYTES and value in encoded for value in self._roles):
            self.fail(f"a secret is in {where}")


def _encoded_bytes(value: object) -> int:
    return len(msgspec.msgpack.encode(value))


ACCESS: tuple[type[ClusterInvariant], ...] = (
    TasksRunAsGranted,
    TeamsSeeOnlyTheirOwn,
    OrdersAreAuthorizedAndAudited,
    SecretsStaySecret,
)
