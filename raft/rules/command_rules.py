"""Rules for the registry's commands: their sizes and owners, jobs' names and logs, and retired keys."""

from collections.abc import Sequence
from operator import attrgetter

from msgspec.structs import replace

from mesos_actor.protocol.access import REQUEST_RIGHTS
from mesos_actor.protocol.ids import Principal, dns_name, id_number, qualified_name
from mesos_actor.protocol.keys import PAGE_KINDS
from mesos_actor.protocol.messages.jobs import MAX_CHUNKS, OUTPUT_LABEL, StoredJob, is_batch
from mesos_actor.protocol.messages.registry import (
    AddHttpSecrets,
    AddInvitation,
    AddJobKey,
    AdmitFramework,
    AgentRecord,
    AppendToJob,
    BanKey,
    Command,
    CreateJob,
    DropPool,
    EndRestoreHold,
    ExpireKeys,
    ForgetAgents,
    FrameworkRecord,
    KeyRecord,
    PutPool,
    RaiseRelease,
    RedeemInvitation,
    RemoveFramework,
    RemoveKeys,
    RewriteRecords,
    SetAccess,
    SetPoolState,
    SetSecret,
    SetTeams,
    TransferJob,
    UpdateFramework,
)
from mesos_actor.protocol.messages.values import FrameworkInfo
from mesos_actor.protocol.ownership import INVITED_PRINCIPAL, may_act_for
from mesos_actor.raft.rules.accounts import size_of
from mesos_actor.raft.rules.registry_records import RegistryState

MAX_STRING_LENGTH = 255
"""The maximum characters of each id, name, role and registration in a command."""
MAX_INFO_BYTES = 64 << 10
"""The maximum size of a FrameworkInfo."""
MAX_COMMAND_BYTES = 1 << 20
"""The largest command that a master may propose. A larger one would hold up the replication of all others (etcd's
default is 1.5 MiB).
"""
RETIRED_US = 366 * 86_400 * 1_000_000
"""How long the key of a removed agent stays retired."""
RETIRED_EPHEMERAL_US = 3_600 * 1_000_000
"""How long the key of a removed ephemeral agent stays retired. An ephemeral host ends its tasks by itself after ten
minutes without a master.
"""
MAX_RETIRED_KEYS = 2_000
"""The most retired keys that are kept. Above this number, the keys that would expire first are deleted."""


def entry_error(command: Command, size_bytes: int) -> str | None:
    """Why the command is too large for the log, or None."""
    kind = type(command).__name__
    if size_bytes > MAX_COMMAND_BYTES:
        return f"{kind} has {size_bytes} bytes; at most {MAX_COMMAND_BYTES} can be kept"
    return None


def size_error(command: Command) -> str | None:
    """Why a command is too large to store, or None. A framework's outcome is truncated instead, and a known framework's
    info is checked only when it changes."""
    kind = type(command).__name__
    for name in command.__struct_fields__:
        value = getattr(command, name)
        if type(value) is str and len(value) > MAX_STRING_LENGTH and name != "outcome":
            return f"{kind}.{name} has {len(value)} characters; at most {MAX_STRING_LENGTH} are kept: use a shorter one"
    if isinstance(command, CreateJob):
        return size_error(command.admit)
    return info_error(command) if isinstance(command, AdmitFramework) else None


def info_error(command: AdmitFramework | UpdateFramework) -> str | None:
    """Why a framework's info is too large to store, or None. (Agents hold the cluster's key; the master checks the size
    of their info.)"""
    size = size_of(command.info)
    if size <= MAX_INFO_BYTES:
        return None
    kind = type(command).__name__
    return f"{kind}.info has {size} bytes; at most {MAX_INFO_BYTES} are kept: shorten its labels or roles"


def ownership_error(state: RegistryState, command: Command, principal: Principal) -> str | None:
    """Why `principal` may not issue `command`, or None: a client may change only its own frameworks. (Ownership is
    certain only when commands are applied: another principal's framework may be admitted after the master's check.)"""
    match command:
        case AdmitFramework():
            allowed = may_act_for(command.info.principal, principal)
            text = f"A framework of '{command.info.principal}' is not for '{principal}' to subscribe"
        case CreateJob():
            return ownership_error(state, command.admit, principal)
        case UpdateFramework() | RemoveFramework() | AppendToJob():
            record = state.frameworks.get(command.framework_id)
            allowed = record is None or may_act_for(record.info.principal, principal)
            if record is not None and isinstance(command, RemoveFramework):
                allowed = state.access.may(principal, "kill", record.info)
            text = f"Job {id_number(command.framework_id)} belongs to another user than '{principal}'"
        case TransferJob():
            allowed = may_act_for(command.principal, principal)
            text = f"'{principal}' cannot give a job to '{command.principal}'"
        case SetSecret():
            text = state.access.roles_error(principal, [command.path.rpartition("/")[0]]) or ""
            allowed = not text
        case AddHttpSecrets(new=new):
            is_own = new is not None and new.secret.kind in PAGE_KINDS and new.user == principal
            allowed = is_own or state.access.has(principal, "all")
            text = f"'{principal}' needs the right 'all' to make an HTTP secret"
        case BanKey() | ExpireKeys():
            allowed = state.access.has(principal, "all")
            text = f"'{principal}' needs the right 'all' to end a key"
        case RaiseRelease():
            allowed = state.access.has(principal, "all")
            text = f"'{principal}' needs the right 'all' to finish an upgrade"
        case EndRestoreHold():
            allowed = state.access.has(principal, "all")
            text = f"'{principal}' needs the right 'all' to release the jobs of a restored backup"
        case RewriteRecords():
            allowed = False
            text = "Only a migration rewrites records"
        case RedeemInvitation():
            allowed = principal == INVITED_PRINCIPAL + command.invitation_id
            text = "This invitation belongs to another user"
        case _:
            # The leader has checked the request's own right, but perhaps before a change of the table was committed.
            needs_all = isinstance(
                command,
                SetAccess | SetTeams | AddInvitation | AddJobKey | RemoveKeys | PutPool | DropPool | SetPoolState,
            )
            rights = ("all",) if needs_all else ("all", *REQUEST_RIGHTS.values())
            allowed = any(state.access.has(principal, right) for right in rights)
            text = f"{type(command).__name__} needs the cluster's key; '{principal}' holds another"
    return None if allowed else text


# -- jobs --------------------------------------------------------------------------------------------------------------


MAX_KEPT_SUBMISSION_BYTES = 4 << 10
"""The largest submission that counts as small, and is kept after its job's removal. It is less than a chunk, so a first
chunk of this size is a whole submission.
"""
ADMISSION_PERCENT = 75
"""The part of a principal's space that new jobs may fill. The rest is for the state of its running jobs."""
BATCH_ADMISSION_PERCENT = 70
"""The part of a principal's space, and of everybody's, that new batches may fill, so that a service still fits."""


def _share_names(first: FrameworkInfo, other: FrameworkInfo) -> bool:
    """Whether two jobs need different names: those of one top-level role do."""
    return dns_name(qualified_name("", first.roles)) == dns_name(qualified_name("", other.roles))


def existing_job(state: RegistryState, command: CreateJob) -> FrameworkRecord | None:
    """Return the framework that the command refers to by operation or unique name; None if it needs a new one."""
    info = command.admit.info
    kind = command.job.kind
    known = state.by_operation.get(state.operation(info, command.admit.operation_id))
    if known:
        return state.frameworks.get(known)
    scope = command.job.properties.name_unique_in
    if scope is None:
        return None
    named = (record for record in state.frameworks.values() if not record.removed and record.info.name == info.name)
    jobs = (record for record in named if record.job and record.job.kind == kind)
    if scope == "principal":
        jobs = (record for record in jobs if record.info.principal == info.principal)
    else:
        jobs = (record for record in jobs if _share_names(record.info, info))
    return min(jobs, key=lambda record: (record.info.principal != info.principal, record.framework_id), default=None)


def job_name_conflict(state: RegistryState, command: CreateJob) -> str | None:
    """Why a new service would share its name in service discovery with another framework's service, or None."""
    if not command.job.properties.has_service_instances:
        return None
    own = existing_job(state, command)
    info = (own or command.admit).info
    services = (
        record
        for record in state.frameworks.values()
        if not record.removed and record.job and record.job.properties.has_service_instances
    )
    for service in (service for service in services if _share_names(service.info, info)):
        if service is not own and dns_name(service.info.name) == dns_name(info.name):
            return f"name: {info.name!r} and the service {service.info.name!r} are one name in DNS; choose another"
    return None


def job_admission_error(state: RegistryState, command: CreateJob) -> str | None:
    """Why the principal has no space for the whole submission, or None."""
    principal = command.admit.info.principal
    percent = ADMISSION_PERCENT
    if is_batch(command.job):
        percent = BATCH_ADMISSION_PERCENT
        taken_bytes = state.accounts.live_bytes
        if taken_bytes + command.size_bytes > state.max_bytes // 2 * percent // 100:
            return (
                f"All jobs take {taken_bytes} bytes of the registry, which leaves no space for batches: let some jobs "
                "end"
            )

    max_bytes = command.admit.max_bytes * percent // 100
    used_bytes = sum(account.live_bytes for account in state.team_accounts(principal))
    if used_bytes + command.size_bytes <= max_bytes:
        return None
    return (
        f"The jobs of '{principal}' take {used_bytes} bytes of the registry, and this job has "
        f"{command.size_bytes}; jobs are admitted up to {max_bytes} (see max_registry_bytes_per_principal): wait for "
        "other jobs to end, or send fewer files with this one"
    )


def job_with_chunk(job: StoredJob, command: AppendToJob) -> StoredJob | str:
    """Return the job with the command's chunk, or why the chunk is refused. A repeated command changes nothing."""
    if command.digest != job.digest:
        return "Another submission of this job has replaced this one; submit again"
    if command.index == job.next_index - 1 and job.chunks[-1:] == (command.chunk,):
        return job
    if command.index != job.next_index:
        return f"index {command.index} is not the end of the job's log, {job.next_index}; read the log again"
    start = max(job.submitted_chunks, command.first_index - job.first_index)
    chunks = (*job.chunks[: job.submitted_chunks], *job.chunks[start:], command.chunk)
    if len(chunks) > MAX_CHUNKS:
        return f"The job's log has {MAX_CHUNKS} chunks, the most it may; compact it"
    return replace(job, chunks=chunks, next_index=job.next_index + 1, wait=None)


def job_after_removal(record: FrameworkRecord) -> StoredJob | None:
    """Return the job of a removed framework.

    The history takes no files' contents. So a batch keeps its log, with the files for `submit --again`, if the batch is
    unfinished, has output files, or is small.
    """
    if record.job is None:
        return None

    job = replace(record.job, wait=None)
    if record.awaits_history and job.properties.has_definition:
        return job
    if not job.properties.runs_to_completion:
        return replace(job, chunks=())

    may_lose_results = OUTPUT_LABEL in record.info.labels
    if record.outcome != "finished" or may_lose_results:
        return job
    if not job.chunks or len(job.chunks[0]) > MAX_KEPT_SUBMISSION_BYTES:
        return replace(job, chunks=())
    return job


# -- the keys of hosts that are gone ----------------------------------------------------------------------------------


def revoke_unused_keys(
    state: RegistryState, gone: Sequence[AgentRecord], command: ForgetAgents
) -> tuple[list[KeyRecord], list[str]]:
    """Retire the keys of the `gone` agents that no other agent has, and delete their invitations if these are spent.

    A host may only have been cut off, and then still runs its tasks when it returns. A retired key may still connect,
    only to be told of the removal (transport/zmq.py).

    Returns the retired keys, and the registry's keys of all records that were deleted.
    """
    in_use = {agent.key_id for agent in state.agents.values()}
    holders = {agent.key_id: agent for agent in gone if agent.key_id in state.keys and agent.key_id not in in_use}
    removed = []
    for name, agent in sorted(holders.items()):
        key = state.keys[name]
        kept_us = RETIRED_EPHEMERAL_US if agent.info.ephemeral else RETIRED_US
        state.put(replace(key, retired_until_us=command.keys_until_us + kept_us))

        invitation = state.invitations.get(key.invitation_id)
        if invitation is not None and invitation.used >= invitation.uses:
            removed.append(state.drop(invitation))

    removed += _drop_expired(state, command.keys_until_us)
    return [state.keys[name] for name in sorted(holders) if name in state.keys], removed


def _drop_expired(state: RegistryState, now_us: int) -> list[str]:
    retired = [key for key in state.keys.values() if key.retired_until_us]
    retired.sort(key=attrgetter("retired_until_us", "key_id"))
    expired = sum(key.retired_until_us <= now_us for key in retired)
    count = max(expired, len(retired) - MAX_RETIRED_KEYS)
    return [state.drop(key) for key in retired[:count]]
