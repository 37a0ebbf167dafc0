"""Works out which resources a job was waiting for at a given time, from the job's file and the ledger of processes."""

from collections.abc import Iterator

from mesos_actor.simulation.judge.capacity import ResourceRequest
from mesos_actor.simulation.judge.checkpoints import may_await_checkpoint, may_have_lost_checkpoint
from mesos_actor.simulation.judge.facts import IN_FLIGHT_S, REQUEUE_STATUS, Facts, Instance
from mesos_actor.simulation.judge.files import BatchFile, ServiceFile, TaskSection, seconds, split_condition
from mesos_actor.simulation.judge.handed import may_await_files
from mesos_actor.simulation.judge.needs import host_of_mounts, host_of_volume, may_be_refused, may_lack_needs
from mesos_actor.simulation.judge.outages import RECOVERY_S
from mesos_actor.simulation.judge.record import EndedBy, JobTrace, Process


def sure_requests(facts: Facts, job: JobTrace, from_s: float, to_s: float) -> list[ResourceRequest]:
    """The resource requests for which the job certainly waited from `from_s` to `to_s`, and which it was free
    to start.
    """
    if not (facts.is_wanted(job, from_s) and facts.is_wanted(job, to_s)) or facts.may_be_orphan(job, to_s):
        return []
    if job.role_lost_s <= to_s:
        return []  # by Exemption.OWNER_HAS_LEFT
    files = facts.files(job, from_s, to_s)
    if len(files) > 1:
        return []

    (file,) = files
    if isinstance(file, BatchFile):
        return list(_sure_of_batch(facts, job, file, from_s, to_s))
    return list(_sure_of_service(facts, job, file, from_s, to_s))


def possible_requests(facts: Facts, job: JobTrace, from_s: float, to_s: float) -> list[ResourceRequest]:
    """The resource requests for which the job may have waited at some time from `from_s` to `to_s`."""
    if job.submitted_s > to_s or job.ended_s < from_s:
        return []
    requests: list[ResourceRequest] = []
    for file in facts.files(job, from_s, to_s):
        if isinstance(file, ServiceFile):
            requests += _possible_of_service(facts, job, file, from_s, to_s)
        elif not file.hold and file.start_at - facts.record.epoch_s <= to_s:
            groups = (group for group in file.task if _may_wait(facts, job, group, from_s, to_s))
            requests += (_request_of(job, file, group) for group in groups)
    return requests


def _request_of(job: JobTrace, file: BatchFile, group: TaskSection) -> ResourceRequest:
    workers = [service for service in file.service if service.fewest]
    return ResourceRequest(job, group, len(group.chosen) if group.gang else 1, workers)


def _stays(facts: Facts, process: Process, from_s: float, to_s: float) -> bool:
    """Whether the process worked all the time in between, and the cluster knew that."""
    is_throughout = process.start_s <= from_s and to_s < min(process.works_until_s, process.ordered_s)
    return is_throughout and not facts.may_be_given_up(process, to_s)


# -- batches ----------------------------------------------------------------------------------------------------------


def succeeded(facts: Facts, job: JobTrace, group: TaskSection, time_s: float) -> set[int]:
    """The indexes of the group's instances that have succeeded by then."""
    return {
        process.index for process in facts.of_group(job, group) if process.has_succeeded and process.end_s <= time_s
    }


def may_have_failed(facts: Facts, job: JobTrace, time_s: float, besides: Process | None = None) -> bool:
    """Whether an instance may have used up its retries, or have been lost too often. The end of `besides` does not
    count, so that a kill cannot be its own cause."""
    return any(possible_failures(facts, job, time_s, besides)) or facts.has_spoilt_launches(job.submitted_s, time_s)


def possible_failures(facts: Facts, job: JobTrace, time_s: float, besides: Process | None = None) -> Iterator[Instance]:
    """Yield the instances that may have been refused, or have failed by the ledger, in any order."""
    yield from _possible_refusals(facts, job)
    for group in job.file.task if isinstance(job.file, BatchFile) else ():
        for index in group.chosen if group.checkpoint else ():
            if may_have_lost_checkpoint(facts, job, group, index, time_s):
                yield Instance(job, group.name, index)
    for instance in {facts.instance_of[process] for process in facts.of_job[job] if not process.has_succeeded}:
        (group, *_) = facts.groups(job, instance.group, 0, 0)
        peers = facts.of_group(job, group) if group.gang else facts.attempts[instance]
        attempts = [peer for peer in peers if peer.start_s <= time_s]
        ended = (attempt for attempt in attempts if attempt.works_until_s <= time_s and facts.has_failed(attempt))
        ended = (attempt for attempt in ended if attempt is not besides)
        failures = sum(not (group.gang and _has_lost_a_peer(attempt, attempts)) for attempt in ended)
        if not group.gang:
            unfinished = sum(attempt is not besides and _is_requeued(facts, attempt, time_s) for attempt in attempts)
            failures -= min(unfinished, group.requeues)
        failures += sum(facts.has_failed_helper(attempt, time_s) for attempt in attempts)
        unannounced = (attempt for attempt in attempts if not _is_stopped_in_order(facts, attempt))
        lost = [attempt for attempt in unannounced if facts.may_be_given_up(attempt, min(time_s, attempt.end_s + 1))]
        lost_hosts = {attempt.host for attempt in lost}
        if failures > group.retries or 0 < group.max_agent_losses <= len(lost_hosts):
            yield instance


def _is_requeued(facts: Facts, attempt: Process, time_s: float) -> bool:
    """Whether the attempt has certainly ended by then in a way that uses a requeue, if one is left, and no retry."""
    group = facts.shape_of(attempt)
    assert isinstance(group, TaskSection)
    if attempt.end_s > time_s or not facts.calm.on(attempt.host).holds(attempt.start_s, attempt.end_s):
        return False
    if attempt.ended_by is EndedBy.ITSELF:
        return attempt.exit_status == REQUEUE_STATUS

    has_other_cause = group.has_checks or seconds(group.idle_limit) or len(facts.instance_of[attempt].job.versions) > 1
    is_at_limit = 0 < group.time_limit_s <= attempt.signalled_s - attempt.start_s + IN_FLIGHT_S
    return attempt.ended_by is EndedBy.AGENT and is_at_limit and not has_other_cause


def _possible_refusals(facts: Facts, job: JobTrace) -> Iterator[Instance]:
    """Yield the instances that never start, and whose file gives a reason for that."""
    for group in job.file.task if isinstance(job.file, BatchFile) else ():
        if may_be_refused(facts, job, group):
            started = {process.index for process in facts.of_group(job, group)}
            yield from (Instance(job, group.name, index) for index in group.chosen - started)


def _is_stopped_in_order(facts: Facts, process: Process) -> bool:
    """Whether its host has stopped it in order, and had not been given up before."""
    return process.ended_by is EndedBy.SHUTDOWN and not facts.may_be_given_up(process, process.signalled_s - 0.5)


def _has_lost_a_peer(rank: Process, peers: list[Process]) -> bool:
    """Whether another rank had been taken away when this one ended. Its failure then costs no retry."""
    takers = (EndedBy.PREEMPTION, EndedBy.DRAIN, EndedBy.OPERATOR, EndedBy.MOVE, EndedBy.SHUTDOWN)
    taken = (peer for peer in peers if peer.ended_by in takers)
    return any(rank.start_s < peer.signalled_s < rank.works_until_s for peer in taken)


def _sure_of_batch(
    facts: Facts, job: JobTrace, file: BatchFile, from_s: float, to_s: float
) -> Iterator[ResourceRequest]:
    if file.hold or file.start_at - facts.record.epoch_s > from_s or job.requested_s("cancel-task") <= to_s:
        return
    if facts.may_be_held(job, from_s, to_s):
        return
    if not all(has_ended_as_asked(facts, text, from_s) for text in file.after) or may_have_failed(facts, job, to_s):
        return
    if any(may_lack_needs(facts, job, shape, to_s) for shape in (*file.task, *file.service)):
        return

    for group in file.task:
        processes = [process for process in facts.of_group(job, group) if not facts.is_written_off(process, from_s)]
        done = {process.index for process in processes if process.has_succeeded and process.end_s <= to_s}
        running = {process.index for process in processes if process.overlaps(from_s, to_s)}
        waiting = _free_to_start(facts, job, file, group, from_s) - done - running
        is_throttled = 0 < group.max_running <= len(running) or (group.gang and bool(running))
        is_foreseeable = group.is_foreseeable and all(service.is_foreseeable for service in file.service)
        if group.after and may_await_files(facts, job, file, from_s, to_s):
            continue
        if group.checkpoint:
            waiting = {index for index in waiting if not may_await_checkpoint(facts, job, group, index, from_s, to_s)}
        if waiting and is_foreseeable and not is_throttled:
            yield _request_of(job, file, group)._replace(host=host_of_mounts(facts, job, group, from_s))


def has_ended_as_asked(facts: Facts, text: str, time_s: float) -> bool:
    """Whether one entry of a batch's own `after` holds."""
    job_id, condition = split_condition(text)
    other = facts.job_with_id.get(job_id)
    if other is None or other.ended_s > time_s:
        return False
    return condition == "ended" or other.outcome.startswith(condition)


def _free_to_start(facts: Facts, job: JobTrace, file: BatchFile, group: TaskSection, time_s: float) -> set[int]:
    """The indexes whose `after` holds, in a batch in which nothing has failed."""
    indexes = set(group.chosen)
    for name, condition in map(split_condition, group.after):
        other = next(other for other in file.task if other.name == name)
        missing = other.chosen - _reported_successes(facts, job, other, time_s)
        if condition == "same-index":
            indexes -= missing
        elif missing or condition == "failed":
            return set()
    return indexes


def _reported_successes(facts: Facts, job: JobTrace, group: TaskSection, time_s: float) -> set[int]:
    """Like `succeeded`, without the ends that a host may have taken into its absence."""
    ended = (process for process in facts.of_group(job, group) if process.has_succeeded and process.end_s <= time_s)
    return {
        process.index
        for process in ended
        if process.end_s + RECOVERY_S < facts.calm.silent_since_s(process.host, time_s)
    }


def _may_wait(facts: Facts, job: JobTrace, group: TaskSection, from_s: float, to_s: float) -> bool:
    staying = 0
    settled = 0
    for index in group.chosen:
        attempts = facts.attempts.get(Instance(job, group.name, index), ())
        done = (attempt for attempt in attempts if attempt.has_succeeded and attempt.end_s < from_s)
        if any(_stays(facts, attempt, from_s, to_s) for attempt in attempts):
            staying += 1
        elif not group.gang and any(not facts.may_be_given_up(process, process.end_s + 1) for process in done):
            settled += 1
    return staying + settled < len(group.chosen) and not 0 < group.max_running <= staying


# -- services ---------------------------------------------------------------------------------------------------------


def _sure_of_service(
    facts: Facts, job: JobTrace, file: ServiceFile, from_s: float, to_s: float
) -> Iterator[ResourceRequest]:
    # After a rollback, which version runs is the cluster's choice.
    shapes = [version.file for version in job.versions if isinstance(version.file, ServiceFile)]
    is_alike = all(is_placed_alike(version, file) for version in shapes)
    if not file.is_foreseeable or not is_alike or job.requested_s("retire", "pause") <= to_s:
        return
    if any(may_lack_needs(facts, job, version, to_s) for version in shapes):
        return

    running = [process for process in facts.of_job[job] if process.overlaps(from_s, to_s)]
    running = [process for process in running if not facts.is_written_off(process, from_s)]
    if file.uses_volumes:
        yield from _sure_of_volume_user(facts, job, file, running, from_s)
    elif file.every_host:
        served = {process.host for process in running}
        yield from (ResourceRequest(job, file, host=host) for host in facts.hosts if host not in served)
    elif len(running) < file.fewest and _has_its_driver(facts, file, from_s, to_s):
        yield ResourceRequest(job, file)


def is_placed_alike(file: ServiceFile, other: ServiceFile) -> bool:
    """Whether an instance of one version fits wherever one of the other has run."""
    keys = ("amounts", "constraints", "ports", "fixed_ports", "volume", "mounts")
    return all(getattr(file, key) == getattr(other, key) for key in keys)


def _sure_of_volume_user(
    facts: Facts, job: JobTrace, file: ServiceFile, running: list[Process], time_s: float
) -> Iterator[ResourceRequest]:
    """An instance runs where its volumes are, by Exemption.AWAITS_VOLUME."""
    if file.every_host or len(running) >= file.fewest or (file.volume and file.mounts):
        return
    if file.mounts:
        if host := host_of_mounts(facts, job, file, time_s):
            yield ResourceRequest(job, file, host=host)
        return

    for index in sorted(set(range(file.fewest)) - {instance.index for instance in running}):
        earlier = (attempt for attempt in facts.attempts.get(Instance(job, "", index), ()) if attempt.start_s <= time_s)
        volume = next((volume for attempt in earlier for volume in attempt.volumes), "")
        if not volume:
            yield ResourceRequest(job, file, is_host_unknown=True)
        elif host := host_of_volume(facts, volume, time_s):
            yield ResourceRequest(job, file, host=host)


def _has_its_driver(facts: Facts, file: ServiceFile, from_s: float, to_s: float) -> bool:
    """Workers run only while their driver does."""
    parent = facts.job_with_id.get(file.parent)
    if parent is None or not isinstance(parent.file, BatchFile) or not parent.file.service:
        return True
    return any(_stays(facts, driver, from_s, to_s) for driver in facts.of_job[parent])


def _possible_of_service(
    facts: Facts, job: JobTrace, file: ServiceFile, from_s: float, to_s: float
) -> Iterator[ResourceRequest]:
    staying = [process for process in facts.of_job[job] if _stays(facts, process, from_s, to_s)]
    replaced_s = max(
        (request.sent_s for request in (*job.versions[1:], *job.requests) if request.sent_s <= to_s), default=0
    )
    needs_replacement = any(
        process.start_s < replaced_s or facts.cordons(process.host, from_s, to_s) for process in staying
    )
    needs_replacement |= any(process.command != file.command for process in staying)
    needs_replacement |= any(facts.hosts[process.host].is_ephemeral for process in staying)
    if file.every_host:
        served = set() if needs_replacement else {process.host for process in staying}
        yield from (ResourceRequest(job, file, host=host) for host in facts.hosts if host not in served)
    elif len(staying) < file.most or needs_replacement:
        yield ResourceRequest(job, file)
