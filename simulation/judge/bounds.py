"""Checks the bounds on every task's process: its host's size, its constraints, its time limit, its role's limit, and
that it ends with its job.
"""

from collections import Counter
from collections.abc import Iterator

from mesos_actor.simulation.judge.facts import IN_FLIGHT_S, MAX_SHUTDOWN_DELAY_S, PATIENCE_S, Facts, is_within
from mesos_actor.simulation.judge.files import ServiceFile, TaskNeeds, TaskSection, seconds
from mesos_actor.simulation.judge.outages import RECOVERY_S
from mesos_actor.simulation.judge.promises import Breach, Exemption, Promise
from mesos_actor.simulation.judge.record import NEVER, Host, JobRequest, JobTrace, Process

SLOW_CLOCK = 1.1
"""The factor by which a timer may take longer in true time, since a host's clock may run slow."""


def check_bounds(facts: Facts) -> Iterator[Breach]:
    """Yield the breaches of all hosts, roles and processes."""
    for host in facts.record.hosts:
        yield from _check_host(facts, host)
    for role in dict.fromkeys(request.quota.role for request in facts.record.quotas if request.quota.limits):
        yield from _check_limit(facts, role)
    for role in dict.fromkeys(request.quota.role for request in facts.record.quotas if request.quota.user_limits):
        for user in dict.fromkeys(job.user for job in facts.record.jobs):
            yield from _check_limit(facts, role, user)
    for job in facts.record.jobs:
        yield from _check_distances(facts, job)
        yield from _check_leftovers(facts, job)
        for process in facts.of_job[job]:
            yield from _check_placement(facts, job, process)
            yield from _check_time_limit(facts, job, process)
            yield from _check_idle_limit(facts, process)


def _beside(processes: list[Process]) -> Iterator[tuple[Process, list[Process]]]:
    """Yield each process together with the processes that were working when it started."""
    working: list[Process] = []
    for process in processes:
        working = [other for other in working if other.works_at(process.start_s)]
        yield process, working
        working = [*working, process]


def _check_host(facts: Facts, host: Host) -> Iterator[Breach]:
    of_jobs = [process for process in facts.on_host[host.name] if facts.job_of(process) is not None]
    for process, working in _beside(of_jobs):
        others = [other for other in working if _is_counted(facts, other, process.start_s)]
        conflicts = (_conflict(facts, process, other) for other in others)
        text = _overbooking(facts, host, [process, *others]) or next(filter(None, conflicts), "")
        if text:
            yield Breach(Promise.PLACEMENT_HOLDS, process.start_s, text)
            return


def _overbooking(facts: Facts, host: Host, processes: list[Process]) -> str:
    """Name a resource of the first process, if any, of which these processes together hold more than the host has."""
    for name in processes[0].amounts:
        if name == "disk" and facts.record.has_teams:
            continue  # a team's task is given a bound on its sandbox, which it has not asked for
        if sum(process.amounts.get(name, 0) for process in processes) > host.amounts.get(name, 0):
            return f"{host.name} ran tasks with more {name} than it has"
    return ""


def _conflict(facts: Facts, process: Process, other: Process) -> str:
    """Say why two processes must not have run on their host together, if that is so."""
    if process.main_task_id == other.main_task_id:
        return ""
    both = f"{process.task_id} and {other.task_id}"
    if set(process.ports) & set(other.ports):
        return f"{both} were given the same port of {process.host}"

    shapes = (facts.shape_of(process), facts.shape_of(other))
    is_exclusive = any(isinstance(shape, TaskSection) and shape.exclusive for shape in shapes)
    if is_exclusive and not facts.is_daemon(process) and not facts.is_daemon(other):
        return f"{both} shared {process.host}, although one is exclusive"
    return ""


def _is_counted(facts: Facts, process: Process, time_s: float) -> bool:
    """The capacity of a job that has ended is free while its tasks are being stopped."""
    job = facts.job_of(process)
    return job is not None and facts.is_wanted(job, time_s + IN_FLIGHT_S) and process.ordered_s > time_s


def _check_limit(facts: Facts, role: str, user: str | None = None) -> Iterator[Breach]:
    jobs = (job for job in facts.record.jobs if is_within(job.file.role, role) and user in (None, job.user))
    processes = [process for job in jobs for process in facts.of_job[job]]
    processes.sort(key=lambda process: process.start_s)
    set_s = min(request.done_s for request in facts.record.quotas if request.quota.role == role)
    for process, working in _beside(processes):
        time_s = process.start_s
        from_s = facts.decided_after_s(time_s)
        if from_s <= set_s or facts.troubles(process.host, from_s, time_s):
            continue

        # After a failover, the leader waits only 10 s for a host to say what runs there.
        held = Counter(process.amounts)
        for other in working:
            may_be_unknown = facts.troubles(other.host, other.start_s - RECOVERY_S, time_s)
            if not may_be_unknown and _is_counted(facts, other, time_s):
                held.update(other.amounts)
        quotas = [quota for quota in facts.quotas(from_s, time_s) if quota.role == role]
        limits = [quota.limits if user is None else quota.user_limits for quota in quotas]
        for name in process.amounts:
            if user is None and _exemption_from_limit(process, role, name):
                continue
            if all(held[name] > limit.get(name, NEVER) for limit in limits):
                who = f"role {role}" if user is None else f"user {user} of role {role}"
                text = f"{who} ran {held[name] / 1_000:g} {name}, which is above its limit"
                yield Breach(Promise.LIMITS_HOLD, time_s, text)
                return


def _exemption_from_limit(process: Process, role: str, name: str) -> Exemption | None:
    """Return why the process may take its resource `name` although `role` is above its limit, if it may."""
    reserved = sum(amounts.get(name, 0) for owner, amounts in process.reserved.items() if is_within(owner, role))
    return Exemption.KEEPS_RESERVATIONS if reserved == process.amounts[name] else None


def _shapes_of(facts: Facts, job: JobTrace, process: Process) -> list[TaskNeeds]:
    """The versions that the process may be of."""
    shape = facts.shape_of(process)
    assert shape is not None
    return [shape] if isinstance(shape, TaskSection) else list(facts.service_files(job, 0, process.start_s))


def _check_placement(facts: Facts, job: JobTrace, process: Process) -> Iterator[Breach]:
    host = facts.hosts[process.host]
    shapes = _shapes_of(facts, job, process)
    name = facts.instance_of[process]
    if not any(shape.suits(host.attributes) for shape in shapes):
        yield Breach(Promise.PLACEMENT_HOLDS, process.start_s, f"{name} ran on {host.name}, against its constraints")
    elif not any(Counter(process.amounts) >= shape.amounts or getattr(shape, "revocable", False) for shape in shapes):
        yield Breach(Promise.PLACEMENT_HOLDS, process.start_s, f"{name} ran with less than it had asked for")

    cordons = facts.cordons(host.name, process.start_s, process.start_s)
    if cordons and not facts.is_daemon(process) and not shapes[0].uses_volumes:
        from_s = facts.decided_after_s(process.start_s)
        if any(cordon.done_s < from_s and cordon.is_binding_at(process.start_s) for cordon in cordons):
            yield Breach(Promise.PLACEMENT_HOLDS, process.start_s, f"{name} started on {host.name}, which was cordoned")


def _check_distances(facts: Facts, job: JobTrace) -> Iterator[Breach]:
    file = job.file
    if not any(shape.distances for shape in ([file] if isinstance(file, ServiceFile) else file.task)):
        return
    for process, working in _beside(facts.of_job[job]):
        time_s = process.start_s
        instance = facts.instance_of[process]
        shapes = _shapes_of(facts, job, process)
        peers = [
            other
            for other in working
            if facts.instance_of[other].group == instance.group
            and other.index != process.index  # an instance may share a host with its replacement
            and other.command == process.command
            and other.ordered_s > time_s
            and not facts.may_be_given_up(other, time_s)
            and not facts.cordons(other.host, other.start_s, time_s)
        ]
        for distance in set.intersection(*(set(shape.distances) for shape in shapes)):
            value = facts.hosts[process.host].attributes.get(distance.attribute)
            near = {peer.index for peer in peers if facts.hosts[peer.host].attributes.get(distance.attribute) == value}
            if len(near) >= distance.most and not facts.may_be_given_up(process, time_s):
                text = f"{job.name} ran {len(near) + 1} tasks in {distance.attribute} {value}, against its constraints"
                yield Breach(Promise.PLACEMENT_HOLDS, time_s, text)
                return


def _check_time_limit(facts: Facts, job: JobTrace, process: Process) -> Iterator[Breach]:
    group = facts.shape_of(process)
    if (
        not isinstance(group, TaskSection)
        or process.works_until_s - process.start_s < IN_FLIGHT_S
        or facts.has_wrong_clock()
    ):
        return

    # A changed limit holds for running tasks too, so the longer limit that a task has begun with is no excuse.
    confirmed_s = max((version.done_s for version in job.versions if version.done_s < NEVER), default=0)
    versions = facts.groups(job, group.name, max(process.start_s - PATIENCE_S, confirmed_s), NEVER)
    limits_s = [version.time_limit_s for version in versions]
    if len(limits_s) == 1 and not limits_s[0]:
        limits_s = [_default_limit_s(facts, job)]
    if not all(limits_s):
        return

    due_s = max(process.start_s + max(limits_s) * SLOW_CLOCK, job.versions[-1].done_s) + IN_FLIGHT_S
    troubles = facts.troubles(process.host, process.start_s, NEVER)
    if troubles or len(job.versions) > 1:
        due_s = facts.calm.on(process.host).deadline_s(due_s, IN_FLIGHT_S)
    if due_s < min(process.works_until_s, facts.record.end_s, facts.hosts[process.host].gone_s):
        text = f"{facts.instance_of[process]} ran on beyond its time limit of {max(limits_s):g} s"
        yield Breach(Promise.LIMITS_HOLD, due_s, text)


def _check_idle_limit(facts: Facts, process: Process) -> Iterator[Breach]:
    """The ledger has neither the use of GPUs and sidecars nor the traffic of sessions, which can keep a task active."""
    group = facts.shape_of(process)
    if not isinstance(group, TaskSection) or not process.is_idle or "gpus" in process.amounts or group.sidecar:
        return
    limit_s = seconds(group.idle_limit)
    if not limit_s or process.has_had_session or facts.has_wrong_clock():
        return

    # An agent that has restarted counts anew.
    troubles = facts.troubles(process.host, process.start_s, process.works_until_s)
    from_s = max([process.start_s, *(trouble.end_s for trouble in troubles)])
    due_s = facts.calm.on(process.host).deadline_s(from_s, 1.5 * limit_s * SLOW_CLOCK + IN_FLIGHT_S)
    if due_s < min(process.works_until_s, facts.record.end_s, facts.hosts[process.host].gone_s):
        text = f"{facts.instance_of[process]} ran on beyond its idle limit of {limit_s:g} s"
        yield Breach(Promise.LIMITS_HOLD, due_s, text)


def _default_limit_s(facts: Facts, job: JobTrace) -> float:
    """The limit that the operator has given the job's role once and for all, before the job came; 0 if none."""
    requests = facts.record.time_limits
    if len(requests) != 1 or requests[0].done_s > job.submitted_s:
        return 0
    limit = requests[0].limit
    is_covered = limit.scope == "role" and is_within(job.file.role, limit.name)
    return (limit.default_ms or limit.max_ms) / 1_000 if is_covered else 0


def _check_leftovers(facts: Facts, job: JobTrace) -> Iterator[Breach]:
    """A job's processes end with the job, with its parent, and when somebody has been told that they are killed."""
    parent = facts.job_with_id.get(job.file.parent)
    requests = [request for request in job.requests if request.verb == "cancel"]
    requests += (request for request in job.requests if request.verb == "remove" and not _withdrawal_of(job, request))
    over_s = min(job.ended_s, parent.ended_s if parent else NEVER, *(request.done_s for request in requests))
    kills = {request.task_id: request.done_s for request in job.requests if request.verb == "kill"}
    for process in facts.of_job[job] if over_s < NEVER or kills else ():
        since_s = max(process.start_s, min(over_s, kills.get(process.task_id, NEVER)))
        if process.end_s <= since_s + PATIENCE_S:
            continue
        shape = facts.shape_of(process)
        assert shape is not None
        patience_s = PATIENCE_S + MAX_SHUTDOWN_DELAY_S + seconds(shape.kill_grace)
        due_s = facts.calm.on(process.host).deadline_s(since_s, patience_s)
        if due_s < min(process.end_s, facts.record.end_s, facts.hosts[process.host].gone_s):
            text = f"{facts.instance_of[process]} runs on at {process.host}, although it was ended at {since_s:.0f} s"
            yield Breach(Promise.ALL_COMES_BACK, due_s, text)
            return


def _withdrawal_of(job: JobTrace, removal: JobRequest) -> Exemption | None:
    """Whether the service has accepted a file after this request."""
    is_applied = any(version.sent_s > removal.sent_s and version.done_s < NEVER for version in job.versions)
    return Exemption.APPLIED_AGAIN if is_applied else None
