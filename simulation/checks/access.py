"""Invariants of the access table, the audit log and ownership. They interpret the rules themselves, without calling
`Access`.
"""

from collections.abc import Iterator, Sequence
from typing import ClassVar

import msgspec

from mesos_actor.features.jobs.hosting.hosted import HostedScheduler
from mesos_actor.protocol.ids import Address, FrameworkId, Principal, Role, node_of
from mesos_actor.protocol.messages.access import AccessRule, AccessTable, PutSecret
from mesos_actor.protocol.messages.agents import AcknowledgeUpdate, KillTask, RunTasks
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.clients import QueryResult
from mesos_actor.protocol.messages.containers import FileData, FileList, LaunchContainer, ListFiles, ReadFile
from mesos_actor.protocol.messages.registry import (
    AccessRecord,
    AgentRecord,
    AuditRecord,
    Committed,
    DropPool,
    EndRestoreHold,
    FrameworkRecord,
    Leading,
    MarkGone,
    ProposalRefused,
    Propose,
    PutPool,
    PutTimeLimit,
    RaiseRelease,
    RedeemInvitation,
    SetAccess,
    SetCordon,
    SetMaintenance,
    SetQuotas,
    SetSecret,
    SetTeams,
    SetWeight,
    WeightRecord,
)
from mesos_actor.protocol.messages.scheduler import (
    ExecutorLost,
    FromExecutor,
    Instruction,
    OperationResult,
    Subscribed,
    ToExecutor,
    Update,
)
from mesos_actor.protocol.messages.values import FrameworkInfo
from mesos_actor.protocol.messages.watching import Changes
from mesos_actor.protocol.ownership import LOCAL, SCHEDULERS_PRINCIPAL, TRUSTED, may_act_for
from mesos_actor.simulation.checks.base import AGENT, ClusterInvariant
from mesos_actor.simulation.cluster.cluster import SimCluster
from mesos_actor.simulation.cluster.intruder import INTRUDER, MARK, MARK_BYTES, MARK_NUMBER
from mesos_actor.simulation.cluster.masters import SimMaster
from mesos_actor.simulation.world.trace import Event

MIN_SEARCHED_BYTES = 8
"""The length of the shortest secret that is searched for in other data. A shorter one may occur there by chance."""
REQUESTED = (
    DropPool,
    EndRestoreHold,
    RaiseRelease,
    MarkGone,
    PutPool,
    PutTimeLimit,
    SetAccess,
    SetCordon,
    SetMaintenance,
    SetQuotas,
    SetTeams,
    SetSecret,
    SetWeight,
)
"""The registry commands that a principal can cause only by a request, which must be authorized and audited."""


class KnowsTheRules(ClusterInvariant):
    """The base class of invariants that need the committed access tables. Copies of a table lag, so a principal is
    taken to have every right that it has had since a framework's admission.
    """

    looks_at: ClassVar[tuple[type[Message] | str, ...]] = (Committed, Leading)

    def __init__(self, sim: SimCluster) -> None:
        super().__init__(sim)
        self.tables = [AccessTable()]
        #: framework -> the index of the table at its admission, and its latest info
        self.frameworks: dict[FrameworkId, tuple[int, FrameworkInfo]] = {}

    def look(self, event: Event) -> None:
        if not isinstance(event.message, Committed | Leading) or node_of(Address(event.sender)):
            return  # only the master's own registry counts: anybody can send such a message
        for record in event.message.records:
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

    def is_in_team(self, principal: str, info: FrameworkInfo, since: int = 0) -> bool:
        if principal.startswith("/job/"):  # a job's credential has what its owner has in one role
            _, _, owner, role = principal.split("/", 3)
            is_in_role = all(f"{name}/".startswith(f"{role}/") for name in info.roles)
            return is_in_role and self.is_in_team(owner, info, since)
        return principal == info.principal or self.has_roles(principal, [r for r in info.roles if r != "*"], since)


class TasksRunAsGranted(KnowsTheRules):
    """Invariant: a container runs with a Unix user, a role, a team and a network that its framework's owner was
    granted.
    """

    name = "tasks-run-as-granted"
    looks_at = (*KnowsTheRules.looks_at, LaunchContainer)

    def look(self, event: Event) -> None:
        super().look(event)
        launch = event.message
        agent = self.agent_on(event.host) if len(self.tables) > 1 else None
        if not isinstance(launch, LaunchContainer) or event.sender != AGENT or agent is None or not agent.up:
            return
        since, info = self.frameworks.get(launch.framework_id, (0, FrameworkInfo("")))
        entry = agent.actor.workload.containers.get(launch.container_id)
        owner = info.principal
        if entry is None or not self.is_restricted(owner, since):
            return
        user = launch.command.user or ":agent"
        names = {user, ":own"} if user == owner and launch.needs_personal_account else {user}
        if all(names.isdisjoint(rule.users) for rule in self.rules(owner, since)):
            self.fail(f"a task of {owner!r} runs as {user!r}")
        in_role = [_rules_in(table, owner, entry.role) for table in self.tables[since:]]
        if all(names.isdisjoint(rule.users) for rules in in_role for rule in rules):
            self.fail(f"a task of {owner!r} in the role {entry.role!r} runs as {user!r}, which is another team's")
        if not (self.has_roles(owner, [entry.role], since) or self.has(owner, "all", since)):
            self.fail(f"a task of {owner!r} runs in the role {entry.role!r}")
        is_on_host = launch.command.is_on_host_network or not launch.has_team_network
        if is_on_host and all(map(_has_only_bridge, in_role)):
            self.fail(f"a task of {owner!r} runs or downloads on the host's network")
        if launch.private and all(launch.segment not in _segments(rules) for rules in in_role):
            self.fail(f"a task of {owner!r} runs in the segment {launch.segment}")
        has_right = any("metadata" in rule.rights for rules in in_role for rule in rules)
        if launch.may_reach_metadata and not has_right:
            self.fail(f"a task of {owner!r} in the role {entry.role!r} reaches the metadata service")
        team = launch.team_name
        teams = {role.partition("/")[0] for rule in self.rules(owner, since) for role in rule.roles} - {"*"}
        is_own = team == f"principal {owner}" or team in teams
        if launch.private and not (is_own or self.has(owner, "all", since)):
            self.fail(f"a task of {owner!r} has the bounds and images of the team {team!r}")


def _rules_in(table: AccessTable, principal: str, role: str) -> list[AccessRule]:
    """The principal's rules. If one of them lists `role`, those of teams with only other roles are left out."""
    rules = [rule for rule in table.rules if principal in (rule.name, *rule.members)]
    listing = [rule for rule in rules if any(f"{role}/".startswith(f"{own}/") for own in rule.roles)]
    if role == "*" or not listing:
        return rules
    return [rule for rule in rules if rule in listing or rule.name == principal or not rule.roles]


def _has_only_bridge(rules: list[AccessRule]) -> bool:
    return {rule.network for rule in rules} - {""} == {"bridge"}


def _segments(rules: list[AccessRule]) -> set[int]:
    named = {rule.segment for rule in rules} - {""}
    return {0 if segment == "open" else int(segment) for segment in named} or {0}


class TeamsSeeOnlyTheirOwn(KnowsTheRules):
    """Invariant: no answer of a master or an agent to a client's query names a framework that the client may not see.
    Nor does the client's feed of changes, which also has no row for a task, executor or offer of such a framework.
    """

    name = "teams-see-only-their-own"
    looks_at = (*KnowsTheRules.looks_at, QueryResult, Changes)

    def look(self, event: Event) -> None:
        super().look(event)
        message = event.message
        if not isinstance(message, QueryResult | Changes) or len(self.tables) == 1:
            return
        reader = self._reader_of(event)
        if reader is None:
            return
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

    def _reader_of(self, event: Event) -> Principal | None:
        """Return the principal who reads the message. In a shared scheduler process, that is the owner of the
        receiver's job; None if the receiver has ended.
        """
        host = self.sim.world.hosts[event.host]
        if not host.principal.startswith(SCHEDULERS_PRINCIPAL):
            return host.principal

        cell = host.process.cells.get(event.actor) if host.process else None
        if cell is None or not isinstance(cell.actor, HostedScheduler):
            return None
        _, info = self.frameworks[cell.actor.framework_id]
        return info.principal

    def _judge_rows(self, reader: str, changes: Changes) -> None:
        named = {row.framework_id for rows in (changes.tasks, changes.executors, changes.offers) for row in rows}
        if unknown := named.union(key[1] for key in changes.no_executors).difference(self.frameworks):
            self.fail(f"{reader!r} was sent single tasks or executors under the name {min(unknown)!r}")


class RequestsAreAuthorizedAndAudited(KnowsTheRules):
    """Invariant: an operator's command is committed only for a principal with a right, and never without the request's
    audit line. The exception is a registry that is older than the audit log, because not all masters are known to read
    it.
    """

    name = "orders-are-authorized-and-audited"
    looks_at = (*KnowsTheRules.looks_at, Propose, ProposalRefused)

    def __init__(self, sim: SimCluster) -> None:
        super().__init__(sim)
        #: operation -> its proposal, its master, and whether that could write audit lines then
        self._proposals: dict[str, tuple[Propose, SimMaster, bool]] = {}

    def look(self, event: Event) -> None:
        message = event.message
        if isinstance(message, Propose) and self.sim.is_master(event.host) and event.sender == "/master":
            if message.request_id or (message.principal != LOCAL and isinstance(message.command, REQUESTED)):
                master = next(master for master in self.sim.masters if master.name == event.host)
                is_auditable = master.up and master.actor.settings.event_write_delay_ms > 0
                self._proposals.setdefault(message.operation_id, (message, master, is_auditable))
        elif isinstance(message, ProposalRefused):
            self._proposals.pop(message.operation_id, None)
        elif isinstance(message, Committed) and (proposal := self._proposals.pop(message.operation_id, None)):
            self._judge(*proposal)
        super().look(event)

    def _judge(self, proposal: Propose, master: SimMaster, is_auditable: bool) -> None:
        who = proposal.principal
        kind = type(proposal.command).__name__
        if who not in TRUSTED and isinstance(proposal.command, SetAccess | SetTeams) and not self.has(who, "all"):
            self.fail(f"{who!r} has changed the access table")
        # Joining is no request. The invitation has the audit line (docs/reference/access.md).
        if is_auditable and master.up and not isinstance(proposal.command, RedeemInvitation):
            stored = master.replica.machine.state.tables[AuditRecord].get(who, AuditRecord(who, ()))
            line = proposal.audit.lines[0] if proposal.audit else None
            if line is None or all(
                (stored_line.position, stored_line.order) != (line.position, line.order) for stored_line in stored.lines
            ):
                self.fail(f"{kind} of {who!r} was committed without its audit line")


class SecretsStaySecret(ClusterInvariant):
    """Invariant: a secret's value reaches only containers of its role and of the roles below. It is never in the
    registry's log, on an agent's disk or in a query's answer.
    """

    name = "secrets-stay-secret"
    looks_at = (PutSecret, Propose, QueryResult, LaunchContainer)

    def __init__(self, sim: SimCluster) -> None:
        super().__init__(sim)
        #: value -> the roles for which it was set
        self._roles: dict[bytes, set[str]] = {}

    def look(self, event: Event) -> None:
        message = event.message
        if isinstance(message, PutSecret):
            self._roles.setdefault(message.secret.data, set()).add(self._role_meant(event, message))
        elif not self._roles:
            return
        elif not isinstance(message, LaunchContainer):
            self._search(message, f"{type(message).__name__} to {event.host}")
        elif event.sender == AGENT and (agent := self.agent_on(event.host)) is not None and agent.up:
            self._search(list(agent.host.disk.rows.values()), f"the disk of {event.host}")
            entry = agent.actor.workload.containers.get(message.container_id)
            for secret in filter(None, (*message.secrets, message.pull_secret)) if entry is not None else ():
                if message.command.credential and secret.data not in self._roles:
                    continue  # the leader has made this key for the job
                if entry and not any(f"{entry.role}/".startswith(f"{role}/") for role in self._roles[secret.data]):
                    self.fail(f"a task of role {entry.role!r} got the secret {secret.name!r} of another")

    def _role_meant(self, event: Event, message: PutSecret) -> str:
        """Return the role that the message means. From a member of a team, `*` stands for the default role."""
        leader = self.sim.leading()
        source = self.sim.world.nodes.get(node_of(Address(event.sender)))
        if leader is None or source is None:
            return message.role
        return leader.cluster.access.resolve_role(self.sim.world.hosts[source].principal, message.role)

    def _search(self, data: object, where: str) -> None:
        encoded = msgspec.msgpack.encode(data)
        if any(len(value) >= MIN_SEARCHED_BYTES and value in encoded for value in self._roles):
            self.fail(f"a secret is in {where}")


class NobodyActsForAnother(ClusterInvariant):
    """Invariant: a framework never changes owner. A hostile client's requests do not affect other users, whether they
    reach the registry, an agent, an executor or another framework. The client receives no messages meant for others.
    """

    name = "nobody-acts-for-another"
    looks_at = (
        *(Committed, RunTasks, KillTask, AcknowledgeUpdate, ToExecutor, Instruction, OperationResult),
        *(Subscribed, Update, FromExecutor, ExecutorLost),
    )

    def __init__(self, sim: SimCluster) -> None:
        super().__init__(sim)
        #: framework -> its owner at admission
        self._owners: dict[FrameworkId, Principal] = {}

    def look(self, event: Event) -> None:
        message = event.message
        if isinstance(message, Committed):
            # Only a master's own registry commits. The same message from another host is refused.
            for record in message.records if event.sender.startswith("/") else ():
                self._judge_record(record)
            return
        if message is None or not self.sim.clients.intruders:
            return
        framework = getattr(message, "framework_id", FrameworkId(""))
        owner = self._owners.get(framework, INTRUDER)
        here = self.sim.world.hosts[event.host].principal == INTRUDER
        if here and owner != INTRUDER:
            self.fail(f"{event.host} was told {type(message).__name__} of framework {framework}, which is {owner}'s")
        if not here and (owner != INTRUDER or not framework) and _is_marked(message) and self._is_obeyed(event):
            self.fail(f"{event.host} got {type(message).__name__} of framework {framework}, as an intruder wished")

    def _is_obeyed(self, event: Event) -> bool:
        """Whether the receiver trusts this event's sender. The intruder itself may send anything."""
        node = event.sender.rpartition("/")[0]
        source = self.sim.world.nodes.get(node)
        return source is None or self.sim.world.hosts[source].principal != INTRUDER

    def _judge_record(self, record: object) -> None:
        match record:
            case FrameworkRecord():
                name = record.framework_id
                principal = record.info.principal
                owner = self._owners.setdefault(name, principal)
                if principal != owner and principal != INTRUDER and record.job and not record.operation_id:
                    self._owners[name] = principal  # a colleague has taken it over
                elif principal != owner:
                    self.fail(f"framework {name} was {owner}'s and is {principal}'s now")
                if record.removed and record.outcome == MARK and owner != INTRUDER:
                    self.fail(f"framework {name} of {owner} was ended by an intruder")
            case WeightRecord(weight_milli=weight) if weight == MARK_NUMBER:
                self.fail(f"an intruder has weighed role {record.role}")
            case AgentRecord(state="gone") if self.sim.clients.intruders:
                machine = next((agent for agent in self.sim.agents if agent.agent_id == record.agent_id), None)
                if machine is not None and not machine.host.gone:
                    self.fail(f"{machine.name} was marked gone by an intruder")
            case _:
                pass


def _is_marked(message: Message) -> bool:
    match message:
        case RunTasks():
            return any(task.task_id.startswith(MARK) for task in message.tasks)
        case KillTask():
            return message.grace_ms == MARK_NUMBER
        case AcknowledgeUpdate():
            return message.update_id.startswith(MARK)
        case ToExecutor() | Instruction() | OperationResult():
            return message.data == MARK_BYTES
        case _:
            return False


class SandboxesArePrivate(KnowsTheRules):
    """Invariant: only a framework's owner, its team and operators receive files and listings of its sandboxes. An owner
    that has lost the framework's role does not, once the agent has the latest table.
    """

    name = "sandboxes-are-private"
    looks_at = (*KnowsTheRules.looks_at, RunTasks, ReadFile, ListFiles, FileData, FileList)

    def __init__(self, sim: SimCluster) -> None:
        super().__init__(sim)
        self._infos: dict[FrameworkId, FrameworkInfo] = {}
        #: framework -> the named roles that it has had at every launch
        self._roles: dict[FrameworkId, set[Role]] = {}
        #: (host, operation) of the requests that must be refused
        self._forbidden: set[tuple[str, str]] = set()

    def look(self, event: Event) -> None:
        super().look(event)
        message = event.message
        source = self.sim.world.nodes.get(event.sender.rpartition("/")[0], "")
        if isinstance(message, RunTasks) and self.sim.is_master(source):
            self._infos[message.framework_id] = message.framework
            roles = set(message.framework.roles) - {Role("*")}
            self._roles.setdefault(message.framework_id, roles).intersection_update(roles)
        elif isinstance(message, ReadFile | ListFiles) and source:
            asker = Principal(self.sim.world.hosts[source].principal)
            is_executor = asker == f"executor:{message.container_id}"
            info = self._infos.get(message.framework_id, FrameworkInfo("", principal=asker))
            is_granted = self.is_in_team(asker, info) or self.has(asker, "exec")
            is_former = asker == info.principal and self._has_lost_role(asker, message.framework_id, event.host)
            if is_former or not (is_executor or may_act_for(info.principal, asker) or is_granted):
                self._forbidden.add((source, message.operation_id))
        elif (
            isinstance(message, FileData | FileList)
            and (event.host, message.operation_id) in self._forbidden
            and self.agent_on(source)
        ):
            self.fail(f"{event.host} got {type(message).__name__} of another principal's or role's sandbox")

    def _has_lost_role(self, owner: str, framework_id: FrameworkId, host: str) -> bool:
        latest = len(self.tables) - 1
        roles = sorted(self._roles.get(framework_id, ()))
        agent = self.agent_on(host)
        if not (roles and agent and agent.up and agent.actor.workload.access.table == self.tables[latest]):
            return False
        is_granted = self.has_roles(owner, roles, latest) or self.has(owner, "exec", latest)
        return self.is_restricted(owner, latest) and not is_granted
