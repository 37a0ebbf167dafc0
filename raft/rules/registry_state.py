"""Applies commands to the registry's replicated state. Only this module defines what a command changes.

`apply` is deterministic: the same commands in the same order give the same state everywhere, because time is part of
the command and there is no randomness or process-dependent iteration order. Commands are idempotent: a repeat changes
nothing and returns the current records, so retries are safe. (Mesos: src/master/registry_operations.cpp)
"""

from collections.abc import Callable, Iterable
from typing import Any

from msgspec.structs import replace

from mesos_actor.protocol import audit, passed_variables
from mesos_actor.protocol.access import first_role
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.ids import AgentId, OperationId, Principal, agent_id, framework_id, id_number
from mesos_actor.protocol.keys import key_id
from mesos_actor.protocol.messages.bounds import MAX_OUTCOME_BYTES
from mesos_actor.protocol.messages.events import EVENT_KINDS, newest_events
from mesos_actor.protocol.messages.hosts import Maintenance
from mesos_actor.protocol.messages.jobs import StoredJob, is_batch
from mesos_actor.protocol.messages.registry import (
    AccessRecord,
    AddHttpSecrets,
    AddInvitation,
    AddJobKey,
    AdmitAgent,
    AdmitFramework,
    AgentRecord,
    AnyClusterRecord,
    AppendAudit,
    AppendEvents,
    AppendToJob,
    ArchiveFrameworks,
    AuditRecord,
    BanKey,
    ChangeMembers,
    ClusterRecord,
    CollectRecords,
    Command,
    CreateJob,
    DropPool,
    EndRestoreHold,
    EventsRecord,
    ExpireKeys,
    ForgetAgents,
    FoundCluster,
    FrameworkRecord,
    GoneAgentsRecord,
    InvitationRecord,
    MaintenanceRecord,
    MarkGone,
    MarkUnreachable,
    MemberRecord,
    PastUseRecord,
    PoolRecord,
    PutPool,
    PutTimeLimit,
    QuotaRecord,
    RaiseRelease,
    RedeemInvitation,
    RemoveFramework,
    RemoveKeys,
    ReplaceMember,
    RewriteRecords,
    SecretRecord,
    SetAccess,
    SetCordon,
    SetGivenPorts,
    SetJobWait,
    SetMaintenance,
    SetPastUse,
    SetPoolState,
    SetQuotas,
    SetSecret,
    SetTeams,
    SetToldProblems,
    SetWeight,
    TimeLimitsRecord,
    TransferJob,
    UpdateAgent,
    UpdateFramework,
    WeightRecord,
    key_of,
    name_in_key,
)
from mesos_actor.protocol.ownership import LOCAL, TRUSTED
from mesos_actor.protocol.resources.bundle import MILLI, shared
from mesos_actor.protocol.resources.ranges import canonical
from mesos_actor.protocol.validation.access import changed_table, digest_of, quota_changes, teams_error, weight_error
from mesos_actor.protocol.validation.hosts import MAX_POOLS, NOT_CORDONED, changed_maintenance, cordon_error, pool_error
from mesos_actor.protocol.validation.quotas import update_error
from mesos_actor.protocol.validation.time_limits import time_limits_error
from mesos_actor.raft.rules import key_rules, rewrite_rules
from mesos_actor.raft.rules.command_rules import (
    existing_job,
    info_error,
    job_admission_error,
    job_after_removal,
    job_name_conflict,
    job_with_chunk,
    ownership_error,
    revoke_unused_keys,
    size_error,
)
from mesos_actor.raft.rules.registry_records import MAX_BATCHES, Applied, NotApplied, RegistryState, passed_bytes

MAX_REMOVED_FRAMEWORKS = 10_000
"""The most records of removed frameworks that are kept. At the limit, the principal with the most loses its oldest."""
MAX_WEIGHTS = 10_000
"""The most roles that may have a weight; a further one is refused."""
MAX_SECRETS = 500
"""The most secrets of one team. A secret counts for the principal that has set it last."""
MAX_PASSED_BYTES = 64 << 20
"""The limit on the size of the variables that one team's jobs were passed."""
MAX_ALL_PASSED_BYTES = 192 << 20
"""The limit on the size of the variables that all jobs together were passed."""
MAX_REMOVED_MEMBERS = 32
"""The most removed masters that are remembered, so that one that returns can be notified."""


def apply(state: RegistryState, command: Command, principal: Principal = LOCAL) -> Applied | NotApplied:
    """Apply `command` if `principal` is authorized. Before FoundCluster, every other command is refused."""
    if problem := size_error(command):
        return NotApplied("invalid", problem)
    if principal not in TRUSTED and (problem := ownership_error(state, command, principal)):
        return NotApplied("unauthorized", problem)
    if isinstance(command, FoundCluster):
        return _found_cluster(state, command)
    if state.cluster is None:
        return NotApplied("not-founded", "The cluster has not been founded yet")
    return _APPLY[type(command)](state, state.cluster, command)


def _oldest(records: Iterable[Any], count: int) -> list[Any]:
    return sorted(records, key=lambda r: (r.since_us, key_of(r)))[:count]


# -- the cluster itself ---------------------------------------------------------------------------------------------


def _found_cluster(state: RegistryState, command: FoundCluster) -> Applied:
    """Found the cluster with the command's members. A repeat or a restored registry keeps its id and counters."""
    before = state.cluster or ClusterRecord(command.cluster_id, release=command.release)
    members = [MemberRecord(name, storage_id, command.now_us) for name, storage_id in command.members]
    return _set_members(state, replace(before, key_fingerprint=command.key_fingerprint), members)


def _change_members(state: RegistryState, cluster: ClusterRecord, command: ChangeMembers) -> Applied:
    """Record the new list of masters. Never refuses, because the list has been in force since it entered the log."""
    # Sorted, because a master that has loaded a snapshot has the members in another order.
    before = {member.storage_id: member for _, member in sorted(state.members.items())}
    members = [
        replace(before.pop(disk), name=name) if disk in before else MemberRecord(name, disk, command.now_us)
        for name, disk in command.members
    ]
    removed = (*cluster.removed_members, *((member.name, disk) for disk, member in before.items()))
    cluster = replace(
        cluster, member_changes=cluster.member_changes + 1, removed_members=removed[-MAX_REMOVED_MEMBERS:]
    )
    return _set_members(state, cluster, members)


def _set_members(state: RegistryState, cluster: ClusterRecord, members: list[MemberRecord]) -> Applied:
    state.put(cluster)
    names = {member.name for member in members}
    removed = tuple(key_of(member) for name, member in sorted(state.members.items()) if name not in names)
    state.members.clear()
    state.members.update((member.name, member) for member in members)
    return Applied((cluster, *members), removed)


def _replace_member(state: RegistryState, _cluster: ClusterRecord, command: ReplaceMember) -> Applied | NotApplied:
    before = state.members.get(command.name)
    if before is None:
        return NotApplied("unknown-member", f"{command.name} is not a master of this cluster")
    if before.storage_id == command.storage_id:
        return Applied((before,))
    changed = MemberRecord(command.name, command.storage_id, command.now_us)
    state.put(changed)
    return Applied((changed,))


# -- agents ---------------------------------------------------------------------------------------------------------


def _admit_agent(state: RegistryState, cluster: ClusterRecord, command: AdmitAgent) -> Applied | NotApplied:
    known = state.by_registration.get(command.registration)
    if known is not None:
        return _update_agent(state, cluster, UpdateAgent(known, command.info, command.now_us, command.key_id))
    info = replace(command.info, resources=shared(command.info.resources))
    new = AgentRecord(
        agent_id(cluster.cluster_id, cluster.next_agent), info, command.registration, "admitted", command.now_us
    )
    new = replace(new, key_id=command.key_id, cordon=state.cordon_of_host(info.hostname))
    if problem := state.space_error(new):
        return NotApplied("full", problem)
    removed: tuple[str, ...] = ()
    if len(state.agents) >= state.max_agents:
        forgettable = _oldest((r for r in state.agents.values() if _may_forget(r)), 1)
        if not forgettable:
            return NotApplied(
                "full",
                f"The registry holds {len(state.agents)} agents, which is its limit; remove agents that are no longer "
                "needed",
            )
        removed = (state.drop(forgettable[0]),)
    state.put(new)
    cluster = replace(cluster, next_agent=cluster.next_agent + 1)
    state.put(cluster)
    return Applied((new, cluster), (*removed, *state.make_space()))


def _gone_agents(state: RegistryState) -> GoneAgentsRecord:
    record: GoneAgentsRecord = state.tables[GoneAgentsRecord].get("", GoneAgentsRecord())
    return record


def _known_agent(state: RegistryState, agent: AgentId) -> AgentRecord | NotApplied:
    record = state.agents.get(agent)
    if record is None and not _gone_agents(state).has(agent):
        return NotApplied("unknown-agent", f"Agent {agent} is not known")
    if record is None or record.state == "gone":
        return NotApplied("gone", "Agent has been marked gone")
    return record


def _update_agent(state: RegistryState, _cluster: ClusterRecord, command: UpdateAgent) -> Applied | NotApplied:
    record = _known_agent(state, command.agent_id)
    if isinstance(record, NotApplied):
        return record
    if record.state == "admitted" and record.info == command.info and record.key_id == command.key_id:
        return Applied((record,))
    since = record.since_us if record.state == "admitted" else command.now_us
    changed = replace(
        record, info=command.info, state="admitted", since_us=since, volumes=(), key_id=command.key_id, files=None
    )
    if problem := state.space_error(changed):
        return NotApplied("full", problem)
    state.put(changed)
    return Applied((changed,), state.make_space())


def _mark_unreachable(state: RegistryState, _cluster: ClusterRecord, command: MarkUnreachable) -> Applied | NotApplied:
    record = _known_agent(state, command.agent_id)
    if isinstance(record, NotApplied):
        return record
    if record.state != "unreachable":
        record = replace(record, state="unreachable", since_us=command.now_us)
        if command.volumes != ():
            listed = replace(record, volumes=command.volumes)
            record = replace(record, volumes=None) if state.space_error(listed) else listed
        listed = replace(record, files=command.files)
        record = record if state.space_error(listed) else listed
        state.put(record)
    return Applied((record,))


def _mark_gone(state: RegistryState, _cluster: ClusterRecord, command: MarkGone) -> Applied | NotApplied:
    record = state.agents.get(command.agent_id)
    if record is None:
        return NotApplied("unknown-agent", f"Agent {command.agent_id} is not known")
    if record.state != "gone":
        record = replace(record, state="gone", since_us=command.now_us)
        state.put(record)
    return Applied((record,))


def _forget_agents(state: RegistryState, cluster: ClusterRecord, command: ForgetAgents) -> Applied:
    gone = [agent for _, agent in sorted(state.agents.items()) if agent.state == "gone"]
    keyed = [agent for agent in gone if agent.key_id and agent.since_us <= command.keys_until_us]
    for agent in keyed:
        state.put(replace(agent, key_id=""))
    retired, removed = revoke_unused_keys(state, keyed, command)

    old = [agent.agent_id for agent in gone if agent.since_us <= command.records_until_us]
    removed += [state.drop(state.agents[name]) for name in old]
    added = [(id_number(name), id_number(name)) for name in old]
    numbers = GoneAgentsRecord(cluster.cluster_id, canonical((*_gone_agents(state).numbers, *added)))
    state.put(numbers)

    changed = [state.agents[agent.agent_id] for agent in keyed if agent.agent_id in state.agents]
    return Applied((numbers, *changed, *retired), tuple(removed))


def _admit_framework(
    state: RegistryState, cluster: ClusterRecord, command: AdmitFramework, job: StoredJob | None = None
) -> Applied | NotApplied:
    known = state.by_operation.get(state.operation(command.info, command.operation_id))
    if known is not None:
        record = state.frameworks[known]
        return NotApplied("removed", "Framework has been removed") if record.removed else Applied((record,))
    if problem := _count_error(state, job):
        return NotApplied("full", problem)
    number = max(cluster.next_framework, 1 if command.numbers else 0)
    new = FrameworkRecord(
        framework_id(cluster.cluster_id, number, command.token),
        command.info,
        since_us=command.now_us,
        operation_id=command.operation_id,
        job=job,
    )
    if problem := _bound_error(state, new, command):
        return NotApplied("full", problem)
    state.put(new)
    cluster = replace(cluster, next_framework=number + max(1, command.numbers))
    state.put(cluster)
    return Applied((new, cluster), state.make_space(new.info.principal, command.max_bytes))


def _count_error(state: RegistryState, job: StoredJob | None) -> str | None:
    """Why the registry takes no further framework with this job, or None."""
    batches = state.accounts.batches
    if is_batch(job):
        return (
            f"The registry holds {batches} batches, which is its limit; let some batches end"
            if batches >= MAX_BATCHES
            else None
        )

    others = state.live_frameworks - batches
    return (
        f"The registry holds {others} jobs besides batches, which is its limit; cancel some jobs"
        if others >= state.max_frameworks
        else None
    )


def _bound_error(state: RegistryState, new: FrameworkRecord, command: AdmitFramework | TransferJob) -> str | None:
    """Why this framework would exceed its principal's limits, or None."""
    accounts = state.team_accounts(new.info.principal)
    holder = state.access.holder_text(new.info.principal)
    bound = command.max_frameworks
    batches = sum(account.batches for account in accounts)
    others = sum(account.live for account in accounts) - batches

    if is_batch(new.job):
        if 0 < bound <= batches:
            return (
                f"{holder} has {batches} batches; the bound is {bound} (max_batches_per_principal): let some end, or"
                " submit many tasks as one array"
            )
    elif 0 < bound <= others:
        return (
            f"{holder} has {others} jobs besides batches; the bound is {bound} (max_frameworks_per_principal): "
            "cancel some"
        )

    unarchived_bytes = sum(account.unarchived_bytes for account in accounts)
    if 0 < command.max_bytes < unarchived_bytes or state.accounts.unarchived_bytes > state.max_bytes // 4:
        return (
            "The registry is full of ended jobs that the masters' history has not taken yet; if that lasts, an "
            "operator finds the cause with: mesos-actor status"
        )
    return state.account_error(new, command.max_bytes)


def _update_framework(state: RegistryState, _cluster: ClusterRecord, command: UpdateFramework) -> Applied | NotApplied:
    record = state.frameworks.get(command.framework_id)
    if record is None:
        return NotApplied("unknown-framework", f"Framework {command.framework_id} is not known")
    if record.removed:
        return NotApplied("removed", "Framework has been removed")
    # An update never changes a framework's owner.
    info = replace(command.info, principal=record.info.principal, user=record.info.user)
    if record.job is not None:  # only the submitted name is known to be unique
        info = replace(info, name=record.info.name)
    changed = replace(record, info=info, deadline_us=command.deadline_us)
    if info != record.info:  # otherwise only the deadline changes, which is never refused
        if problem := info_error(command):
            return NotApplied("invalid", problem)
        if problem := state.account_error(changed, command.max_bytes):
            return NotApplied("full", problem)
    state.put(changed)
    return Applied((changed,), state.make_space(info.principal, command.max_bytes))


def _remove_framework(state: RegistryState, _cluster: ClusterRecord, command: RemoveFramework) -> Applied | NotApplied:
    record = state.frameworks.get(command.framework_id)
    if record is None:
        return NotApplied("unknown-framework", f"Framework {command.framework_id} is not known")
    if record.removed:
        return Applied((record,))
    outcome = command.outcome.encode("utf-8", "replace")[:MAX_OUTCOME_BYTES].decode("utf-8", "ignore")
    changed = replace(record, removed=True, deadline_us=0, since_us=command.now_us, outcome=outcome, told_problems=())
    if command.awaits_history:
        changed = replace(changed, awaits_history=True)
    changed = replace(changed, job=job_after_removal(changed))
    state.put(changed)
    return Applied((changed,), _evict_surplus(state))


def _archive_frameworks(state: RegistryState, _cluster: ClusterRecord, command: ArchiveFrameworks) -> Applied:
    archived = []
    for record in filter(None, map(state.frameworks.get, command.framework_ids)):
        if record.awaits_history:
            changed = replace(record, awaits_history=False)
            changed = replace(changed, job=job_after_removal(changed))
            state.put(changed)
            archived.append(changed)

    evicted = _evict_surplus(state)
    return Applied(tuple(record for record in archived if record.framework_id in state.frameworks), evicted)


def _evict_surplus(state: RegistryState) -> tuple[str, ...]:
    """Evict the removed frameworks beyond MAX_REMOVED_FRAMEWORKS, and return their keys."""
    surplus = len(state.frameworks) - state.live_frameworks - state.accounts.unarchived - MAX_REMOVED_FRAMEWORKS
    return tuple(state.evict_removed(by_bytes=False) for _ in range(surplus))


# -- hosts and events -----------------------------------------------------------------------------------------------


def _set_cordon(state: RegistryState, _cluster: ClusterRecord, command: SetCordon) -> Applied | NotApplied:
    record = _known_agent(state, command.agent_id)
    cordon = command.cordon
    if isinstance(record, NotApplied):
        return record
    if cordon is None and record.cordon is None:
        return NotApplied("invalid", NOT_CORDONED)
    if cordon is not None:
        if problem := cordon_error(cordon):
            return NotApplied("invalid", problem)
        if record.cordon is not None:
            base = record.cordon if cordon.drain is None else cordon
            cordon = replace(base, reason=cordon.reason or record.cordon.reason)
    record = replace(record, cordon=cordon)
    state.put(record)
    return Applied((record,))


def _set_maintenance(state: RegistryState, _cluster: ClusterRecord, command: SetMaintenance) -> Applied | NotApplied:
    known = state.known(MaintenanceRecord, "")
    before = known.maintenance if isinstance(known, MaintenanceRecord) else Maintenance()
    try:
        record = MaintenanceRecord(changed_maintenance(before, command.action, command.windows, command.machines))
    except InvalidInput as error:
        return NotApplied("invalid", str(error))
    state.put(record)
    return Applied((record,))


def _append_events(state: RegistryState, _cluster: ClusterRecord, command: AppendEvents) -> Applied | NotApplied:
    if command.topic not in EVENT_KINDS:
        return NotApplied("invalid", f"topic {command.topic!r} is not one of {', '.join(EVENT_KINDS)}")
    known = state.known(EventsRecord, command.topic)
    before = known.events if isinstance(known, EventsRecord) else ()
    new = (event for event in command.events if not before or event.position > before[-1].position)
    record = EventsRecord(command.topic, newest_events((*before, *new)))
    state.put(record)
    return Applied((record,))


# -- jobs -----------------------------------------------------------------------------------------------------------


def _create_job(state: RegistryState, cluster: ClusterRecord, command: CreateJob) -> Applied | NotApplied:
    record = existing_job(state, command)
    info = command.admit.info
    if record is not None:
        if record.info.principal != info.principal:
            return NotApplied("unauthorized", f"name: {info.name!r} belongs to another user; choose another")
        if record.removed or (record.job and (record.job.is_complete or record.job.digest == command.job.digest)):
            return Applied((record,))
    if problem := job_name_conflict(state, command):
        return NotApplied("invalid", problem)
    if problem := job_admission_error(state, command):
        return NotApplied("full", problem)
    if record is None:
        return _admit_framework(state, cluster, command.admit, command.job)
    return _put_job(state, record, command.job, command.admit.max_bytes)


def _append_to_job(state: RegistryState, _cluster: ClusterRecord, command: AppendToJob) -> Applied | NotApplied:
    record = state.frameworks.get(command.framework_id)
    if record is None or record.removed or record.job is None:
        return NotApplied("removed", f"Job {command.framework_id} has been removed")
    job = job_with_chunk(record.job, command)
    return NotApplied("invalid", job) if isinstance(job, str) else _put_job(state, record, job, command.max_bytes)


def _set_job_wait(state: RegistryState, _cluster: ClusterRecord, command: SetJobWait) -> Applied | NotApplied:
    record = state.frameworks.get(command.framework_id)
    if record is None or record.removed or record.job is None or record.job.next_index != command.next_index:
        return Applied()  # the wait is over already
    return _put_job(state, record, replace(record.job, wait=command.wait), command.max_bytes)


def _set_told_problems(state: RegistryState, _cluster: ClusterRecord, command: SetToldProblems) -> Applied | NotApplied:
    record = state.frameworks.get(command.framework_id)
    if record is None or record.removed:
        return Applied()

    changed = replace(record, told_problems=command.problems)
    if problem := state.space_error(changed):
        return NotApplied("full", problem)
    state.put(changed)
    return Applied((changed,), state.make_space())


def _transfer_job(state: RegistryState, _cluster: ClusterRecord, command: TransferJob) -> Applied | NotApplied:
    record = state.frameworks.get(command.framework_id)
    owner = command.principal
    text = f"Job {command.framework_id} is no service or cron job of your team whose owner has left it"
    if record is None or record.removed or record.job is None or not record.job.can_change_owner:
        return NotApplied("unauthorized", text)
    if record.info.principal == owner:
        return Applied((record,))
    if not state.access.may_take_over(owner, record.info):
        return NotApplied("unauthorized", text)

    role = first_role(record.info) if command.takes_user_of_role else ""
    user = state.access.user_after_takeover(owner, record.info.user, role)
    info = replace(record.info, principal=owner, user=user)
    # The former owner chose the operation id, and the new one may use the same.
    changed = replace(record, info=info, operation_id=OperationId(""))
    problem = _bound_error(state, changed, command)
    if problem:
        return NotApplied("full", problem)

    state.by_operation.pop(state.operation(record.info, record.operation_id), None)
    state.put(changed)
    return Applied((changed,), state.make_space(owner, command.max_bytes))


def _raise_release(state: RegistryState, cluster: ClusterRecord, command: RaiseRelease) -> Applied:
    raised = replace(cluster, release=command.release)
    state.put(raised)
    return Applied((raised,))


def _end_restore_hold(state: RegistryState, cluster: ClusterRecord, _command: EndRestoreHold) -> Applied:
    released = replace(cluster, is_restore_held=False)
    state.put(released)
    return Applied((released,))


def _put_job(state: RegistryState, record: FrameworkRecord, job: StoredJob, max_bytes: int) -> Applied | NotApplied:
    changed = replace(record, job=job)
    if problem := state.account_error(changed, max_bytes):
        return NotApplied("full", problem)
    state.put(changed)
    return Applied((changed,), state.make_space(record.info.principal, max_bytes))


# -- pools ----------------------------------------------------------------------------------------------------------


def _put_pool(state: RegistryState, _cluster: ClusterRecord, command: PutPool) -> Applied | NotApplied:
    pool = command.pool
    records: dict[str, PoolRecord] = state.tables[PoolRecord]
    before = records.get(pool.name, PoolRecord(pool.name, pool))
    if problem := pool_error(pool):
        return NotApplied("invalid", problem)
    if pool.name not in records and len(records) >= MAX_POOLS:
        return NotApplied("invalid", f"There are {MAX_POOLS} pools, which is the limit; remove a pool")
    if before.state.hosts and before.pool.provider != pool.provider:
        text = f"The pool has hosts at {before.pool.provider}, which it could not end any more"
        return NotApplied("invalid", f"{text}; give the new pool another name, or remove the old pool first")

    record = PoolRecord(pool.name, pool, replace(before.state, failures=0, error="", retry_us=0), before.revision + 1)
    if problem := state.space_error(record):
        return NotApplied("full", problem)
    return _store_pool(state, record)


def _drop_pool(state: RegistryState, _cluster: ClusterRecord, command: DropPool) -> Applied | NotApplied:
    record: PoolRecord | None = state.tables[PoolRecord].get(command.name)
    if record is None:
        return NotApplied("invalid", f"There is no pool {command.name!r}; see: mesos-actor pool list")
    if command.forget:
        return Applied((), (state.drop(record),))
    return _store_pool(state, replace(record, is_removed=True, revision=record.revision + 1))


def _store_pool(state: RegistryState, record: PoolRecord) -> Applied:
    state.put(record)
    if record.is_removed and not record.state.hosts:
        return Applied((), (state.drop(record),))
    return Applied((record,))


def _set_pool_state(state: RegistryState, _cluster: ClusterRecord, command: SetPoolState) -> Applied | NotApplied:
    record: PoolRecord | None = state.tables[PoolRecord].get(command.name)
    if record is None or record.revision != command.revision:
        return NotApplied("invalid", f"The pool {command.name} has been changed meanwhile")

    # `max` bounds these invitations, so MAX_INVITATIONS need not.
    expires_us = command.now_us + record.pool.boot_timeout_ms * 1_000
    inviter = f"pool:{command.name}"
    invitations = [InvitationRecord(key_id(key), key, "", 1, expires_us, inviter) for key in command.invitations]
    for invitation in invitations:
        if invitation.key_id not in state.invitations:
            state.put(invitation)

    hosts = [host for host in command.state.hosts if host.invitation_id]
    spent = [state.invitations.get(host.invitation_id) for host in hosts if host.phase != "starting"]
    stopped = {host.invitation_id for host in hosts if host.phase == "stopping"}
    keys = [key for key in state.keys.values() if key.invitation_id in stopped]
    revoked = sorted([*map(state.drop, filter(None, spent)), *map(state.drop, keys)])

    stored = _store_pool(state, replace(record, state=command.state))
    return Applied((*stored.records, *invitations), (*stored.removed, *revoked))


# -- policy and garbage collection ----------------------------------------------------------------------------------


def _set_weight(state: RegistryState, _cluster: ClusterRecord, command: SetWeight) -> Applied | NotApplied:
    if problem := weight_error(command.role, command.weight_milli):
        return NotApplied("invalid", problem)
    if command.role not in state.weights and len(state.weights) >= MAX_WEIGHTS:
        return NotApplied("full", f"{MAX_WEIGHTS} roles have a weight, which is the limit")
    record = WeightRecord(command.role, command.weight_milli)
    if problem := state.space_error(record):
        return NotApplied("full", problem)
    state.put(record)
    return Applied((record,), state.make_space())


def _set_past_use(state: RegistryState, _cluster: ClusterRecord, command: SetPastUse) -> Applied:
    record = PastUseRecord(command.time_us, command.averages, command.firm)
    state.put(record)
    return Applied((record,))


def _set_given_ports(state: RegistryState, _cluster: ClusterRecord, command: SetGivenPorts) -> Applied | NotApplied:
    record = command.record
    if problem := state.space_error(record):
        return NotApplied("full", problem)

    state.put(record)
    if not record.addresses:
        return Applied((), (state.drop(record),))
    return Applied((record,), state.make_space())


def _set_access(state: RegistryState, _cluster: ClusterRecord, command: SetAccess) -> Applied | NotApplied:
    try:
        record = AccessRecord(changed_table(state.access.table, command.rules, command.removed, command.enforced))
    except InvalidInput as error:
        return NotApplied("invalid", str(error))
    state.put(record)
    return Applied((record,))


def _set_quotas(state: RegistryState, _cluster: ClusterRecord, command: SetQuotas) -> Applied | NotApplied:
    if problem := update_error({role: record.quota for role, record in state.quotas.items()}, command.quotas):
        return NotApplied("invalid", problem)
    records = tuple(
        QuotaRecord(quota.role, quota.guarantees, quota.limits, quota.user_limits)
        for quota in command.quotas
        if not quota.is_empty
    )
    if problem := next(filter(None, map(state.space_error, records)), None):
        return NotApplied("full", problem)
    for record in records:
        state.put(record)
    cleared = [state.quotas[quota.role] for quota in command.quotas if quota.is_empty and quota.role in state.quotas]
    return Applied(records, (*map(state.drop, cleared), *state.make_space()))


def _set_teams(state: RegistryState, cluster: ClusterRecord, command: SetTeams) -> Applied | NotApplied:
    before = state.teams()
    after = command.teams
    if command.based_on != digest_of(before):
        return NotApplied("invalid", "Somebody has changed the teams meanwhile; run the command again")
    if problem := teams_error(after):
        return NotApplied("invalid", problem)

    weights_milli = {weight.role: MILLI for weight in before.weights}
    weights_milli |= {weight.role: weight.weight_milli for weight in after.weights}
    if len(state.weights.keys() | weights_milli.keys()) > MAX_WEIGHTS:
        return NotApplied("full", f"At most {MAX_WEIGHTS} roles may have a weight")

    # This is the last step that can refuse, and the first that changes anything.
    of_quotas = _set_quotas(state, cluster, SetQuotas(quota_changes(before, after)))
    if isinstance(of_quotas, NotApplied):
        return of_quotas

    wanted: list[AnyClusterRecord] = [AccessRecord(after.table), TimeLimitsRecord(after.time_limits)]
    wanted += (WeightRecord(role, milli) for role, milli in weights_milli.items())
    changed = [record for record in wanted if record != state.known(type(record), name_in_key(record))]
    for record in changed:
        state.put(record)
    return Applied((*of_quotas.records, *changed), of_quotas.removed)


def _put_time_limit(state: RegistryState, _cluster: ClusterRecord, command: PutTimeLimit) -> Applied | NotApplied:
    new = command.limit
    before: TimeLimitsRecord = state.tables[TimeLimitsRecord].get("", TimeLimitsRecord(()))
    limits = [limit for limit in before.limits if (limit.scope, limit.name) != (new.scope, new.name)]
    if not new.is_empty:
        limits.append(new)
    if problem := time_limits_error(limits):
        return NotApplied("invalid", problem)

    record = TimeLimitsRecord(tuple(limits))
    state.put(record)
    return Applied((record,))


def _append_audit(state: RegistryState, _cluster: ClusterRecord, command: AppendAudit) -> Applied:
    records: dict[str, AuditRecord] = state.tables[AuditRecord]
    before = records.get(command.principal)
    changed = [AuditRecord(command.principal, audit.merged(before.lines if before else (), command.lines))]
    state.put(changed[0])
    while (surplus := sum(len(record.lines) for record in records.values()) - audit.MAX_LINES) > 0:
        largest = max(records.values(), key=lambda record: (len(record.lines), record.principal))
        changed.append(AuditRecord(largest.principal, largest.lines[surplus:]))
        state.put(changed[-1])

    # Otherwise every principal that has ever sent a request would keep a record.
    removed = tuple(state.drop(record) for record in changed if not record.lines)
    return Applied(tuple(record for record in changed if record.principal in records), removed)


def _secrets_error(state: RegistryState, secret: SecretRecord, replaced: SecretRecord | None) -> str | None:
    """Why the team may not set this secret, or None."""
    team = set(state.access.teammates(Principal(secret.principal)))
    holder = state.access.holder_text(secret.principal)
    if passed_variables.is_passed(secret.path):
        advice = "let some jobs end, or pass on fewer variables"
        if sum(state.passed_bytes[name] for name in team) + passed_bytes(secret) > MAX_PASSED_BYTES:
            return f"{holder} has jobs with {MAX_PASSED_BYTES >> 20} MiB of variables, which is the limit; {advice}"
        if state.passed_bytes.total() + passed_bytes(secret) > MAX_ALL_PASSED_BYTES:
            return f"All jobs have {MAX_ALL_PASSED_BYTES >> 20} MiB of variables, which is the limit; {advice}"
        return None

    others = (other for other in state.tables[SecretRecord].values() if other is not replaced)
    paths = (other.path for other in others if other.principal in team)
    if sum(not passed_variables.is_passed(path) for path in paths) >= MAX_SECRETS:
        return f"{holder} has set {MAX_SECRETS} secrets, which is the limit; remove some"
    return None


def _set_secret(state: RegistryState, _cluster: ClusterRecord, command: SetSecret) -> Applied | NotApplied:
    records: dict[str, SecretRecord] = state.tables[SecretRecord]
    before = records.get(command.path)
    record = SecretRecord(command.path, command.sealed, command.principal, command.now_us)
    if before is None and (command.replaces or not command.sealed):
        return NotApplied("invalid", f"There is no secret {command.path!r}; see: mesos-actor secret list")
    if before is not None and not command.sealed:
        return Applied((), (state.drop(before),))
    if before is not None and command.replaces:
        record = replace(before, sealed=command.sealed) if before.sealed == command.replaces else before
    elif problem := _secrets_error(state, record, before):
        return NotApplied("full", problem)
    if problem := state.space_error(record):
        return NotApplied("full", problem)
    state.put(record)
    return Applied((record,), state.make_space())


def _may_forget(agent: AgentRecord) -> bool:
    """Whether the agent's record may be evicted. A forgotten agent cannot return, and the work directory of a lasting
    one has homes, volumes and results.
    """
    return agent.state == "unreachable" and agent.info.ephemeral


def _collect(state: RegistryState, _cluster: ClusterRecord, command: CollectRecords) -> Applied | NotApplied:
    before = command.before_us
    agents = [r for r in state.agents.values() if _may_forget(r) and r.since_us < before and r.volumes == ()]
    frameworks = [r for r in state.frameworks.values() if r.removed and not r.awaits_history and r.since_us < before]
    invitations = [invitation for _, invitation in sorted(state.invitations.items()) if invitation.expires_us < before]
    return Applied((), (*map(state.drop, agents), *map(state.drop, frameworks), *map(state.drop, invitations)))


_APPLY: dict[type, Callable[[RegistryState, ClusterRecord, Any], Applied | NotApplied]] = {
    ReplaceMember: _replace_member,
    ChangeMembers: _change_members,
    AdmitAgent: _admit_agent,
    UpdateAgent: _update_agent,
    MarkUnreachable: _mark_unreachable,
    MarkGone: _mark_gone,
    ForgetAgents: _forget_agents,
    AdmitFramework: _admit_framework,
    UpdateFramework: _update_framework,
    RemoveFramework: _remove_framework,
    ArchiveFrameworks: _archive_frameworks,
    CreateJob: _create_job,
    AppendToJob: _append_to_job,
    TransferJob: _transfer_job,
    RaiseRelease: _raise_release,
    RewriteRecords: rewrite_rules.rewrite_records,
    EndRestoreHold: _end_restore_hold,
    SetJobWait: _set_job_wait,
    SetToldProblems: _set_told_problems,
    SetWeight: _set_weight,
    SetPastUse: _set_past_use,
    SetGivenPorts: _set_given_ports,
    SetQuotas: _set_quotas,
    PutTimeLimit: _put_time_limit,
    PutPool: _put_pool,
    DropPool: _drop_pool,
    SetPoolState: _set_pool_state,
    CollectRecords: _collect,
    SetCordon: _set_cordon,
    SetMaintenance: _set_maintenance,
    AppendEvents: _append_events,
    SetAccess: _set_access,
    SetTeams: _set_teams,
    AddJobKey: key_rules.add_job_key,
    SetSecret: _set_secret,
    AppendAudit: _append_audit,
    AddInvitation: key_rules.add_invitation,
    RedeemInvitation: key_rules.redeem,
    RemoveKeys: key_rules.remove_keys,
    AddHttpSecrets: key_rules.add_http_secrets,
    BanKey: key_rules.ban_key,
    ExpireKeys: key_rules.expire_keys,
}
