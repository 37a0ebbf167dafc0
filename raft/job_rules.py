"""Registry rules for jobs: unique names, appending to a job's log, and what is kept after a job's end."""

from __future__ import annotations

from msgspec.structs import replace

from ..protocol.ids import dns_name
from ..protocol.messages.jobs import MAX_CHUNKS, Job
from ..protocol.messages.registry import AppendToJob, CreateJob, FrameworkRecord
from .registry_records import RegistryState

ADMISSION_PERCENT = 75
"""The part of a principal's space that new jobs may fill. The rest is for the state of its running jobs."""


def existing_record(state: RegistryState, command: CreateJob) -> FrameworkRecord | None:
    """Return the framework that the command refers to by operation or unique name; None if it needs a new one."""
    info, kind = command.admit.info, command.job.kind
    known = state.by_operation.get(state.operation(info, command.admit.operation_id))
    if known:
        return state.frameworks.get(known)
    if kind == "batch":
        return None
    named = (one for one in state.frameworks.values() if not one.removed and one.info.name == info.name)
    jobs = (one for one in named if one.job and one.job.kind == kind and state.access.share_names(one.info, info))
    if kind == "actors":  # each principal has namespaces of its own
        jobs = (one for one in jobs if one.info.principal == info.principal)
    return min(jobs, key=lambda one: (one.info.principal != info.principal, one.framework_id), default=None)


def name_conflict(state: RegistryState, command: CreateJob) -> str | None:
    """Why a new service would share its name in service discovery with another framework's service, or None."""
    if command.job.kind != "service":
        return None
    own = existing_record(state, command)
    info = (own or command.admit).info
    services = (one for one in state.frameworks.values() if not one.removed and one.job and one.job.kind == "service")
    for one in (one for one in services if state.access.share_names(one.info, info)):
        if one is not own and dns_name(one.info.name) == dns_name(info.name):
            return f"name: {info.name!r} and the service {one.info.name!r} are one name in DNS; choose another"
    return None


def admission_error(state: RegistryState, command: CreateJob) -> str | None:
    """Why the principal has no room for the whole submission, or None."""
    principal, max_bytes = command.admit.info.principal, command.admit.max_bytes * ADMISSION_PERCENT // 100
    used_bytes = sum(account.live_bytes for account in state.team_accounts(principal))
    if used_bytes + command.size_bytes <= max_bytes:
        return None
    return (
        f"The frameworks of '{principal}' take {used_bytes} bytes of the registry, and this job has "
        f"{command.size_bytes}; jobs are admitted up to {max_bytes} (see max_registry_bytes_per_principal): wait for "
        "other jobs to end, or send fewer files with this one"
    )


def appended(job: Job, command: AppendToJob) -> Job | str:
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
    return replace(job, chunks=chunks, next_index=job.next_index + 1)


def after_removal(job: Job | None, outcome: str) -> Job | None:
    """Return the job of a removed framework. Only an unfinished batch keeps its log, for `submit --again`."""
    if job is None or (job.kind == "batch" and outcome != "finished"):
        return job
    return replace(job, chunks=())
