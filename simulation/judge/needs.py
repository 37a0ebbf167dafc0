"""Works out whether a task may have lacked what it needs besides capacity: its image, its secrets or its volumes."""

from mesos_actor.simulation.judge.facts import IN_FLIGHT_S, Facts, is_within
from mesos_actor.simulation.judge.files import TaskNeeds, TaskSection
from mesos_actor.simulation.judge.record import JobTrace


def may_lack_needs(facts: Facts, job: JobTrace, shape: TaskNeeds, time_s: float) -> bool:
    """Whether a task may be waiting for its image, secrets or volumes, or may have failed for lack of them. Neither
    case is in the ledger.
    """
    if _may_lack_secret_or_volume(facts, job, shape, time_s):
        return True
    return bool(shape.container) and _may_lack_image(facts, job, time_s)


def may_be_refused(facts: Facts, job: JobTrace, group: TaskSection) -> bool:
    """Whether the group's tasks may fail before their start, on a healthy host too."""
    if facts.record.has_teams and group.has_tiny_helper:
        return True  # by Exemption.LAUNCH_IS_REFUSED
    return _may_lack_secret_or_volume(facts, job, group, job.submitted_s)


def _may_lack_secret_or_volume(facts: Facts, job: JobTrace, shape: TaskNeeds, time_s: float) -> bool:
    if not all(_has_secret(facts, job, name) for name in (*shape.secrets, *shape.secret_env.values())):
        return True

    # A service waits for a volume that does not exist yet, and a batch fails.
    needed_s = job.submitted_s if isinstance(shape, TaskSection) else time_s
    return bool(shape.mounts) and not host_of_mounts(facts, job, shape, needed_s)


def _has_secret(facts: Facts, job: JobTrace, name: str) -> bool:
    requests = [
        request for request in facts.record.secrets if request.name == name and is_within(job.file.role, request.role)
    ]
    is_set = any(request.done_s <= job.submitted_s for request in requests)
    return is_set and not any(request.is_removal for request in requests)


def _may_lack_image(facts: Facts, job: JobTrace, time_s: float) -> bool:
    """Whether a pull goes on, or has ended without a start."""
    for wait in facts.record.image_waits:
        if wait.job_id in job.ids and wait.start_s <= time_s:
            starts_s = (process.start_s for process in facts.of_job[job] if process.task_id == wait.task_id)
            if not any(start_s <= time_s + IN_FLIGHT_S for start_s in starts_s):
                return True
    return False


def unknown_volumes(facts: Facts, shape: TaskNeeds) -> list[str]:
    """Return the volumes in `mounts` that nobody in this run can have made."""
    record = facts.record
    if record.has_other_frameworks or record.other_roles or record.reserved_hosts:
        return []
    prefixes = tuple(f"{service.name}." for service, _ in facts.services)
    volumes = (text.partition(":")[0] for text in shape.mounts)
    return [volume for volume in volumes if not volume.startswith(prefixes)]


def host_of_mounts(facts: Facts, job: JobTrace, shape: TaskNeeds, time_s: float) -> str:
    """Return the one host that has all volumes in `mounts`; empty if the ledger shows none by then."""
    hosts = {host_of_volume(facts, f"{job.file.role}/{text.partition(':')[0]}", time_s) for text in shape.mounts}
    return hosts.pop() if len(hosts) == 1 else ""


def host_of_volume(facts: Facts, volume: str, time_s: float) -> str:
    """Return the host on which the volume was last used; empty if there is none, or if an operator may have moved or
    destroyed the volume."""
    record = facts.record
    users = [process for process in record.processes if volume in process.volumes and process.start_s <= time_s]
    if not users or any(move.volume in users[-1].volumes for move in record.moves):
        return ""

    host = users[-1].host
    is_removed = any(cordon.is_removal for cordon in facts.cordons(host, 0, record.end_s))
    return "" if is_removed or host in record.reserved_hosts else host
