"""The registry's records in memory, with their indexes, size accounting and limits.

Only the commands in registry_state.py change them.
"""

from collections import Counter
from collections.abc import Iterable
from typing import Any

import msgspec

from mesos_actor.protocol.access import Access
from mesos_actor.protocol.ids import AgentId, FrameworkId, OperationId, Principal, Role, id_number
from mesos_actor.protocol.job_keys import key_principal
from mesos_actor.protocol.keys import principal_of
from mesos_actor.protocol.messages.access import Teams
from mesos_actor.protocol.messages.base import Record
from mesos_actor.protocol.messages.hosts import Cordon
from mesos_actor.protocol.messages.registry import (
    RECORD_KINDS,
    AccessRecord,
    AgentRecord,
    AnyClusterRecord,
    AuditRecord,
    BannedKeyRecord,
    ClusterRecord,
    EventsRecord,
    FrameworkRecord,
    HttpSecretRecord,
    InvitationRecord,
    KeyRecord,
    MemberRecord,
    QuotaRecord,
    SecretRecord,
    TimeLimitsRecord,
    WeightRecord,
    key_of,
    name_in_key,
)
from mesos_actor.protocol.messages.values import FrameworkInfo
from mesos_actor.protocol.ownership import BANNED, LOCAL
from mesos_actor.protocol.passed_variables import is_passed
from mesos_actor.protocol.validation.access import make_teams
from mesos_actor.raft.rules.accounts import Accounts, RegistryUsage, size_of

MAX_AGENTS = 100_000
"""The most agents in the registry, of every state. At the limit, a lost ephemeral one is forgotten (Mesos:
--registry_max_agent_count).
"""
MAX_FRAMEWORKS = 10_000
"""The most live frameworks in the registry; at the limit, a new one is refused. Batches do not count."""
MAX_BATCHES = 100_000
"""The most live batches in the registry; at the limit, a new one is refused."""
MIN_PASSED_BYTES = 1 << 10
"""The least size that a job's passed variables count towards their limits, which bounds their number."""
MAX_STATE_BYTES = 512 << 20
"""The limit on the encoded size of all records, which must fit in a snapshot. Frameworks may use half; the rest is for
agents. At the limit nothing new is admitted, but known agents that re-register may exceed it by half.
"""
AMPLE_BYTES = 1 << 20
"""An upper bound on the size of one record."""


class Applied(msgspec.Struct, frozen=True, gc=False):
    """The result of a registry command that has succeeded. `records` are the resulting records, `removed` the deleted
    keys.
    """

    records: tuple[AnyClusterRecord, ...] = ()
    removed: tuple[str, ...] = ()


class NotApplied(msgspec.Struct, frozen=True, gc=False):
    """The result of a registry command that was refused and has changed nothing. The reasons are those of
    ProposalRefused.
    """

    reason: str
    text: str


class RegistryState:
    """The registry's state in memory: all committed records that have not been deleted. Only `apply` changes them."""

    def __init__(self, max_agents: int = MAX_AGENTS, max_frameworks: int = MAX_FRAMEWORKS) -> None:
        self.max_agents = max_agents
        self.max_frameworks = max_frameworks
        self.max_bytes = MAX_STATE_BYTES
        #: class of records -> name -> record
        self.tables: dict[type[Record], dict[Any, Any]] = {kind: {} for kind in RECORD_KINDS}
        self.agents: dict[AgentId, AgentRecord] = self.tables[AgentRecord]
        self.frameworks: dict[FrameworkId, FrameworkRecord] = self.tables[FrameworkRecord]
        self.weights: dict[Role, WeightRecord] = self.tables[WeightRecord]
        self.quotas: dict[Role, QuotaRecord] = self.tables[QuotaRecord]
        self.members: dict[str, MemberRecord] = self.tables[MemberRecord]
        self.keys: dict[str, KeyRecord] = self.tables[KeyRecord]
        self.http_secrets: dict[str, HttpSecretRecord] = self.tables[HttpSecretRecord]
        self.invitations: dict[str, InvitationRecord] = self.tables[InvitationRecord]
        self.principals: dict[bytes, Principal] = {}
        """The public keys of both, with their principals."""
        self.has_withdrawn_keys = True
        """Whether a connection may have lost its principal. The transport sees an added key in the table itself."""
        self.access = Access()
        self.live_frameworks = 0
        self.accounts = Accounts()
        #: principal -> the sum of `passed_bytes` of its secrets
        self.passed_bytes: Counter[str] = Counter()
        self.size_bytes = 0
        """The encoded size of all agents, frameworks and weights."""
        #: registration -> the agent that has it
        self.by_registration: dict[str, AgentId] = {}
        #: host name -> its agents that have a cordon
        self.cordoned: dict[str, set[AgentId]] = {}
        #: (principal, admitting operation) -> framework
        self.by_operation: dict[tuple[Principal, OperationId], FrameworkId] = {}

    @classmethod
    def load(
        cls,
        records: Iterable[AnyClusterRecord],
        max_agents: int = MAX_AGENTS,
        max_frameworks: int = MAX_FRAMEWORKS,
        size_bytes: int | None = None,
    ) -> RegistryState:
        """Build the state from `records`. Pass `size_bytes` if known, because measuring is slow."""
        state = cls(max_agents, max_frameworks)
        for record in records:
            state._enter(record)
            taken = state.accounts.add(record) if isinstance(record, FrameworkRecord) else 0
            if size_bytes is None:
                state.size_bytes += taken or _size(record)
        state.size_bytes += size_bytes or 0
        return state

    @property
    def cluster(self) -> ClusterRecord | None:
        """The cluster's own record; None: it has not been founded."""
        return self.tables[ClusterRecord].get("")

    def records(self) -> tuple[AnyClusterRecord, ...]:
        """All records, with agents and frameworks in the order of their id numbers."""
        found: list[AnyClusterRecord] = []
        for kind, table in self.tables.items():
            by_age = RECORD_KINDS[kind].by_age
            found += (table[name] for name in sorted(table, key=_age if by_age else None))
        return tuple(found)

    def operation(self, info: FrameworkInfo, operation_id: OperationId) -> tuple[Principal, OperationId]:
        """The key in `by_operation`. It includes the principal, so that no client can use up another's ids."""
        return (info.principal, operation_id)

    def put(self, record: AnyClusterRecord) -> None:
        before = self.known(type(record), name_in_key(record))
        if isinstance(record, FrameworkRecord):
            self.size_bytes -= self.accounts.remove(before) if isinstance(before, FrameworkRecord) else 0
            self.size_bytes += self.accounts.add(record)
        else:
            self.size_bytes += _size(record) - _size(before)
        self._enter(record)

    def teams(self) -> Teams:
        """Return the access table, the quotas, the weights and the time limits."""
        quotas = (record.quota for record in self.quotas.values())
        weights_milli = {role: record.weight_milli for role, record in self.weights.items()}
        time_limits: TimeLimitsRecord = self.tables[TimeLimitsRecord].get("", TimeLimitsRecord(()))
        return make_teams(self.access.table, quotas, weights_milli, time_limits.limits)

    def cordon_of_host(self, hostname: str) -> Cordon | None:
        """Return the cordon that a new agent with this host name inherits. A removal, and an ephemeral agent's drain
        of itself, are about one agent and not about its host."""
        for name in sorted(self.cordoned.get(hostname, ())):
            agent = self.agents[name]
            cordon = agent.cordon
            assert cordon is not None
            is_removal = agent.state == "gone" or (cordon.drain is not None and cordon.drain.mark_gone)
            if not (is_removal or agent.info.ephemeral):
                return Cordon(cordon.since_us, cordon.reason)
        return None

    def _forget_cordon(self, agent: AgentRecord) -> None:
        same_named = self.cordoned.pop(agent.info.hostname, set()) - {agent.agent_id}
        if same_named:
            self.cordoned[agent.info.hostname] = same_named

    def _enter(self, record: AnyClusterRecord) -> None:
        name = name_in_key(record)
        if isinstance(record, AgentRecord):
            self.by_registration[record.registration] = record.agent_id
            if earlier := self.agents.get(record.agent_id):
                self._forget_cordon(earlier)
            if record.cordon is not None:
                self.cordoned.setdefault(record.info.hostname, set()).add(record.agent_id)
        elif isinstance(record, AccessRecord):
            self.access.load(record.table)
        elif isinstance(record, SecretRecord):
            replaced = self.tables[SecretRecord].get(name)
            if replaced is not None:
                self.passed_bytes[replaced.principal] -= passed_bytes(replaced)
            self.passed_bytes[record.principal] += passed_bytes(record)
        elif isinstance(record, BannedKeyRecord):
            self.principals[record.public.encode()] = BANNED
            self.has_withdrawn_keys = True
        elif isinstance(record, KeyRecord) and record.is_expired:
            self.principals.pop(record.public.encode(), None)
            self.has_withdrawn_keys = True
        elif isinstance(record, KeyRecord | InvitationRecord):
            principal = principal_of(record)
            if isinstance(record, KeyRecord) and record.framework_id:
                job = self.frameworks.get(FrameworkId(record.framework_id))
                principal = key_principal(principal, () if job is None else job.info.roles)
            self.has_withdrawn_keys |= self.principals.get(record.public.encode(), principal) != principal
            self.principals[record.public.encode()] = principal
        elif isinstance(record, FrameworkRecord):
            before = self.frameworks.get(record.framework_id)
            self.live_frameworks += (not record.removed) - (before is not None and not before.removed)
            if record.operation_id:
                self.by_operation[self.operation(record.info, record.operation_id)] = record.framework_id
        self.tables[type(record)][name] = record

    def known(self, kind: type[Record], name: str) -> AnyClusterRecord | None:
        """Return the record of this class and name."""
        found: AnyClusterRecord | None = self.tables[kind].get(name)
        return found

    def drop(self, record: AnyClusterRecord) -> str:
        """Delete a record, and return its key."""
        del self.tables[type(record)][name_in_key(record)]
        self.size_bytes -= self.accounts.remove(record) if isinstance(record, FrameworkRecord) else _size(record)
        if isinstance(record, FrameworkRecord):
            self.live_frameworks -= not record.removed
            self.by_operation.pop(self.operation(record.info, record.operation_id), None)
        elif isinstance(record, AgentRecord):
            if self.by_registration.get(record.registration) == record.agent_id:
                del self.by_registration[record.registration]
            self._forget_cordon(record)
        elif isinstance(record, SecretRecord):
            self.passed_bytes[record.principal] -= passed_bytes(record)
        elif isinstance(record, KeyRecord | InvitationRecord):
            self.principals.pop(record.public.encode(), None)
            self.has_withdrawn_keys = True
        return key_of(record)

    # -- size limits --------------------------------------------------------------------------------------------------

    def space_error(self, record: AnyClusterRecord) -> str | None:
        """Why a new or larger record does not fit even if removed frameworks are evicted, or None. Existing records
        have a higher limit."""
        if self.size_bytes + AMPLE_BYTES <= self.max_bytes:
            return None  # skip measuring: thousands of agents may register at once
        before = self.known(type(record), name_in_key(record))
        needed = size_of(record) - size_of(before)
        bound = self.max_bytes if before is None else self.max_bytes * 3 // 2
        if needed <= 0 or self.size_bytes - self.accounts.removed_bytes + needed <= bound:
            return None
        return self.full_text()

    def full_text(self) -> str:
        """The error text for a full registry."""
        return f"The registry holds {self.size_bytes} bytes, which is its limit; cancel jobs or remove agents"

    def team_accounts(self, principal: Principal) -> list[RegistryUsage]:
        """The accounts that count towards the principal's limits: its own and those of its teammates."""
        return [self.accounts.of[name] for name in self.access.teammates(principal) if name in self.accounts.of]

    def account_error(self, record: FrameworkRecord, max_bytes: int) -> str | None:
        """Why a new or larger framework record exceeds its principal's limit `max_bytes` (0: unlimited) or the limit
        for all frameworks, or None."""
        principal = record.info.principal
        before = self.frameworks.get(record.framework_id)
        needed = size_of(record) - size_of(before)
        taken = sum(account.live_bytes for account in self.team_accounts(principal))
        if before is not None and before.info.principal not in self.access.teammates(principal):
            taken += size_of(before)  # it comes from another team's account
        if max_bytes and taken + needed > max_bytes:
            return (
                f"The jobs of '{principal}' take {taken} bytes of the registry, and this would be {needed} more;"
                f" the bound is {max_bytes} (max_registry_bytes_per_principal): cancel some, or shorten their labels"
            )
        if self.accounts.live_bytes + needed > self.max_bytes // 2:
            taken = self.accounts.live_bytes
            return f"All jobs take {taken} bytes of the registry, which is the limit: cancel some jobs"
        return None

    def make_space(self, principal: Principal = LOCAL, max_bytes: int = 0) -> tuple[str, ...]:
        """Evict removed frameworks until three limits hold: `max_bytes` for this principal, half of the registry for
        all frameworks, and the registry's total size. Returns the evicted keys."""
        forgotten: list[str] = []
        account = self.accounts.of.get(principal)
        accounts = self.accounts
        while max_bytes and account is not None and account.removed and account.size_bytes > max_bytes:
            forgotten.append(self.drop(self.frameworks[account.removed[0][1]]))
        while accounts.removed_bytes and (
            accounts.size_bytes > self.max_bytes // 2 or self.size_bytes > self.max_bytes
        ):
            forgotten.append(self.evict_removed(by_bytes=True))
        return tuple(forgotten)

    def evict_removed(self, *, by_bytes: bool) -> str:
        """Evict the next removed framework, which must exist, and return its key. (See Accounts.next_evicted.)"""
        next_one = self.accounts.next_evicted(by_bytes=by_bytes)
        assert next_one is not None
        return self.drop(self.frameworks[next_one])


def passed_bytes(secret: SecretRecord) -> int:
    """What a secret counts towards the limits on passed variables."""
    return max(len(secret.sealed), MIN_PASSED_BYTES) if is_passed(secret.path) else 0


def _age(name: AgentId | FrameworkId) -> tuple[int, str]:
    return id_number(name), name


def _size(record: AnyClusterRecord | None) -> int:
    return 0 if isinstance(record, ClusterRecord | MemberRecord | EventsRecord | AuditRecord) else size_of(record)
