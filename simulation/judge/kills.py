"""Checks that every kill has a cause that the documents name, and that a preemption is followed by the start that it
was for.
"""

from collections.abc import Iterator

from mesos_actor.simulation.judge.capacity import LEAVING_S, ResourceRequest, Vacancies
from mesos_actor.simulation.judge.checkpoints import attempt_of
from mesos_actor.simulation.judge.demand import possible_requests
from mesos_actor.simulation.judge.facts import (
    CLOCK_TOLERANCE,
    IN_FLIGHT_S,
    MAX_SHUTDOWN_DELAY_S,
    MIN_FAILOVER_S,
    PATIENCE_S,
    Facts,
    is_within,
)
from mesos_actor.simulation.judge.files import BatchFile, ServiceFile, TaskSection, seconds
from mesos_actor.simulation.judge.handed import was_refused_files
from mesos_actor.simulation.judge.promises import Breach, Exemption, Promise
from mesos_actor.simulation.judge.readiness import could_take_over, was_serving
from mesos_actor.simulation.judge.record import NEVER, EndedBy, JobTrace, Process, TroubleKind
from mesos_actor.simulation.judge.sweeps import excuse_of_stop
from mesos_actor.simulation.judge.waiting import may_be_planned_on

CHECKPOINT_NOTICE_S = 600
"""The time before its end at which a host stops the tasks that have checkpoints, within the last fifth of its life."""
GPU_PATIENCE_S = 60
"""The least time from the loss of a GPU until the agent may kill a task for that loss."""
ADDRESS_PATIENCE_S = 30
"""The time for which a task waits for the address of a service."""
REFUSAL_PAUSE_S = 3_500
"""The least pause before a job whose launch was refused preempts again. Users are promised an hour, by a clock that may
run fast.
"""
MAX_CHECKED = 200
"""The most kills of one job whose causes are checked. The search for one cause may read the whole ledger."""
UPDATING = ("restart", "rollback", "retry", "promote", "resume")
"""The verbs of the requests that can start or continue a service's update."""


def check_kills(facts: Facts) -> Iterator[Breach]:
    """Yield a breach for each process of a job that was killed without a cause, or preempted in vain."""
    for job in facts.record.jobs:
        killed = [process for process in facts.of_job[job] if process.signalled_s < NEVER]
        for process in killed[:MAX_CHECKED]:
            if cause_of(facts, job, process) is None:
                yield _breach_of(facts, process)
            elif process.ended_by is EndedBy.PREEMPTION:
                yield from _check_benefit(facts, job, process)
                yield from _check_need(facts, job, process)


def _breach_of(facts: Facts, process: Process) -> Breach:
    text = f"{facts.instance_of[process]} was killed on {process.host} by {process.ended_by}"
    if process.ended_by is not EndedBy.PREEMPTION and facts.may_be_given_up(process, process.signalled_s):
        text += " when that host had returned, although nothing had replaced it"
    elif process.ended_by is EndedBy.SCHEDULER and process.readiness and not facts.instance_of[process].group:
        text += ", without a cause and without a ready replacement"
    else:
        text += ", without a cause"
    return Breach(Promise.KILLS_HAVE_CAUSES, process.signalled_s, text)


def cause_of(facts: Facts, job: JobTrace, process: Process) -> Exemption | None:
    """Return the reason for which the documents allow this kill, if there is one."""
    if cause := _cause_in_requests(facts, job, process) or _cause_on_host(facts, process):
        return cause
    if process.ended_by is EndedBy.PREEMPTION:
        return _cause_of_preemption(facts, job, process)

    shape = facts.shape_of(process)
    if isinstance(shape, TaskSection):
        return _cause_in_batch(facts, job, shape, process)
    return _cause_in_service(facts, job, process)


def _cause_in_requests(facts: Facts, job: JobTrace, process: Process) -> Exemption | None:
    time_s = process.signalled_s
    if job.requested_s("cancel", "remove") <= time_s:
        return Exemption.CANCELLED
    for request in job.requests:
        is_current = request.sent_s <= time_s and request.done_s >= facts.decided_after_s(process.start_s)
        if (
            is_current
            and request.verb in ("kill", "cancel-task", "requeue")
            and request.task_id in ("", process.task_id)
        ):
            return Exemption.REQUEUED if request.verb == "requeue" else Exemption.OPERATOR

    if job.file.parent and _has_lost_parent(facts, job, process):
        return Exemption.PARENT_HAS_ENDED
    if job.is_attached and facts.troubles("", 0, time_s, TroubleKind.LEADER) and time_s >= MIN_FAILOVER_S:
        return Exemption.SCHEDULER_GAVE_UP
    return None


def _has_lost_parent(facts: Facts, job: JobTrace, process: Process) -> bool:
    parent = facts.job_with_id.get(job.file.parent)
    if parent is None or not facts.is_wanted(parent, process.signalled_s + IN_FLIGHT_S):
        return True
    if not isinstance(parent.file, BatchFile) or not parent.file.service:
        return False
    from_s = facts.decided_after_s(process.ordered_s if process.ordered_s < NEVER else process.signalled_s)
    drivers = (
        other for other in facts.of_job[parent] if other.start_s <= from_s and other.works_at(process.signalled_s)
    )
    return all(facts.may_be_given_up(driver, process.signalled_s) for driver in drivers)


def _notice_s(facts: Facts, process: Process) -> float:
    """How long before its host's end a task may be stopped."""
    host = facts.hosts[process.host]
    shape = facts.shape_of(process)
    if not (isinstance(shape, TaskSection) and shape.checkpoint and host.ends_s < NEVER):
        return LEAVING_S
    fifth_s = (host.ends_s - host.since_s) / 5
    return max(LEAVING_S, min(CHECKPOINT_NOTICE_S, fifth_s) + IN_FLIGHT_S)


def _cause_on_host(facts: Facts, process: Process) -> Exemption | None:
    time_s = process.signalled_s
    host = facts.hosts[process.host]
    shape = facts.shape_of(process)
    assert shape is not None
    # An instance that waits out its `shutdown_delay` for the host's stop may get its scheduler's kill as well.
    follows_stop = any(stop.start_s <= process.ordered_s <= stop.power_off_s for stop in host.stops)
    if process.ended_by is EndedBy.SHUTDOWN or (process.ended_by is EndedBy.SCHEDULER and follows_stop):
        return Exemption.HOST_IS_STOPPED
    if (
        process.ended_by is EndedBy.MOVE
        and process.volumes
        and any(move.sent_s <= time_s for move in facts.record.moves)
    ):
        return Exemption.VOLUME_MOVES

    warning_s = seconds(shape.warn_before) if isinstance(shape, TaskSection) else NEVER  # a service moves at once
    later = [other for other in facts.attempts[facts.instance_of[process]] if other.start_s > process.start_s]
    is_replaced = any(other.start_s < process.end_s or other.launched_s < time_s for other in later)
    # A launch and its kill may both be held up on their way, and arrive when the drain is over.
    for cordon in facts.cordons(host.name, min(process.start_s, process.ordered_s), time_s):
        is_due = cordon.deadline_s < NEVER and (cordon.deadline_s - warning_s <= time_s or facts.has_wrong_clock())
        if is_due and (cause := _cause_in_drain(facts, process, later)):
            return cause

    is_shrinking = "pool" in host.attributes and facts.is_pool_shrinking(host.attributes["pool"], time_s)
    is_daemon = facts.is_daemon(process)  # it does not keep an idle host
    if host.is_ephemeral and (time_s >= host.ends_s - _notice_s(facts, process) or is_shrinking or is_daemon):
        return Exemption.HOST_LEAVES
    if facts.has_launch_failed(host, time_s) and process.ended_by is EndedBy.AGENT:
        return Exemption.LAUNCH_HAS_FAILED
    has_lost_gpu = any(process.start_s <= loss_s <= time_s - GPU_PATIENCE_S for loss_s in host.gpu_losses_s)
    if has_lost_gpu and shape.gpus and process.ended_by is EndedBy.AGENT:
        return Exemption.GPU_HAS_GONE
    has_bad_probes = facts.troubles(host.name, process.start_s - IN_FLIGHT_S, time_s, TroubleKind.LAUNCH)
    if shape.has_checks and has_bad_probes and (process.ended_by is EndedBy.AGENT or not was_serving(facts, process)):
        return Exemption.UNHEALTHY
    if shape.has_doubtful_check and process.ended_by is EndedBy.AGENT:
        return Exemption.UNHEALTHY
    if facts.has_failed_helper(process, time_s):
        return Exemption.HELPERS_FATE

    if is_replaced and facts.may_be_given_up(process, time_s):
        return Exemption.REPLACED
    if process.ended_by is EndedBy.SCHEDULER and _is_replaced_by_launch(facts, process):
        return Exemption.REPLACED
    if process.ended_by is EndedBy.SCHEDULER and _yields_to_returned_instance(facts, process):
        return Exemption.INSTANCE_HAS_RETURNED
    if process.ended_by is EndedBy.AGENT and _may_be_removed(facts, process):
        return Exemption.HOST_WAS_REMOVED
    return None


def _cause_in_drain(facts: Facts, process: Process, later: list[Process]) -> Exemption | None:
    if not _must_be_replaced_first(facts, process) or any(could_take_over(facts, other, process) for other in later):
        return Exemption.DRAIN

    shape = facts.shape_of(process)
    assert shape is not None
    is_new = process.ordered_s < process.start_s + IN_FLIGHT_S
    may_be_unready = shape.has_checks or shape.sidecar or any(other.start_s < process.end_s for other in later)
    return Exemption.NOT_READY_YET if is_new or (may_be_unready and not was_serving(facts, process)) else None


def _is_replaced_by_launch(facts: Facts, process: Process) -> bool:
    """Whether a later attempt was launched while the process was given up. If that attempt has ended before its
    command started, the ledger has no line for it.
    """
    group = facts.shape_of(process)
    if not isinstance(group, TaskSection):
        return False  # a service takes its instance back

    prefix = f"{group.name}.{process.index}."
    for launch in facts.record.launches:
        number = launch.task_id.removeprefix(prefix)
        if launch.job_id != process.job_id or not (launch.task_id.startswith(prefix) and number.isdecimal()):
            continue
        is_later = int(number) > attempt_of(group, process.task_id) and launch.time_s <= process.signalled_s
        if is_later and facts.may_be_given_up(process, launch.time_s):
            return True
    return False


def _yields_to_returned_instance(facts: Facts, process: Process) -> bool:
    """Whether an instance was killed before its start could be known, while the instance that it was to replace works
    on."""
    instance = facts.instance_of[process]
    time_s = min(process.ordered_s, process.signalled_s)
    if instance.group or time_s - process.start_s > IN_FLIGHT_S + facts.away_s(process.host, process.start_s, time_s):
        return False
    earlier = (other for other in facts.attempts[instance] if other.start_s < process.start_s)
    return any(other.works_at(time_s) and facts.may_be_given_up(other, process.start_s) for other in earlier)


def _may_be_removed(facts: Facts, process: Process) -> bool:
    """Whether the process is on an ephemeral host that has just returned, too late to be taken back."""
    host = facts.hosts[process.host]
    time_s = process.signalled_s
    if not host.is_ephemeral or "pool" in host.attributes or not facts.may_be_given_up(process, time_s):
        return False

    limit_s = facts.record.short_outage_s + facts.record.ephemeral_timeout_s
    return time_s - facts.absent_since_s(host.name, time_s) >= limit_s * CLOCK_TOLERANCE


def _must_be_replaced_first(facts: Facts, process: Process) -> bool:
    """Whether it is an instance that its service may stop for a drain only when a replacement is ready."""
    job = facts.job_of(process)
    if job is None or process.ended_by is not EndedBy.SCHEDULER or not isinstance(job.file, ServiceFile):
        return False
    files = facts.service_files(job, 0, process.signalled_s)
    return not any(
        file.scale or file.every_host or file.stops_first or file.min_instances is not None for file in files
    )


def _cause_in_batch(facts: Facts, job: JobTrace, group: TaskSection, process: Process) -> Exemption | None:
    time_s = process.signalled_s
    limits_s = [version.time_limit_s for version in facts.groups(job, group.name, process.start_s - PATIENCE_S, time_s)]
    if not all(limits_s):
        operators = (request.limit for request in facts.record.time_limits if request.sent_s <= time_s)
        limits_s += [limit_ms / 1_000 for limit in operators for limit_ms in (limit.default_ms, limit.max_ms)]
    ran_s = time_s - process.start_s
    if any(0 < limit_s * CLOCK_TOLERANCE <= ran_s or (limit_s and facts.has_wrong_clock()) for limit_s in limits_s):
        return Exemption.TIME_LIMIT
    warning_s = seconds(group.warn_before)
    if warning_s and any(limit_s and (limit_s - warning_s) * CLOCK_TOLERANCE <= ran_s for limit_s in limits_s):
        return Exemption.WARNED

    defaults = (request.limit for request in facts.record.time_limits if is_within(job.file.role, request.limit.name))
    idle_limit_s = seconds(group.idle_limit) or min(
        (limit.idle_ms / 1_000 for limit in defaults if limit.idle_ms), default=0
    )
    is_due = idle_limit_s > 0 and (idle_limit_s * CLOCK_TOLERANCE <= ran_s or facts.has_wrong_clock())
    if is_due and process.is_idle and process.ended_by is EndedBy.AGENT:
        return Exemption.IDLE_LIMIT

    if group.checkpoint and facts.may_be_given_up(process, time_s):
        away_s = time_s - facts.absent_since_s(process.host, time_s)
        if away_s >= seconds(group.checkpoint_wait):
            return Exemption.CHECKPOINT_WAIT_IS_OVER

    if group.revocable:
        return Exemption.REVOKED
    if group.gang and _has_lost_a_rank(facts, job, group, process):
        return Exemption.GANGS_FATE
    return excuse_of_stop(facts, job, group, time_s, besides=process)


def _has_lost_a_rank(facts: Facts, job: JobTrace, group: TaskSection, process: Process) -> bool:
    time_s = process.signalled_s
    if was_refused_files(facts, group, time_s):
        return True
    peers = [other for other in facts.of_group(job, group) if other.overlaps(process.start_s - IN_FLIGHT_S, time_s)]
    if len({peer.index for peer in peers}) < len(group.chosen):
        return not facts.is_calm(process.start_s, time_s)
    if any(facts.is_written_off(process, peer.ordered_s) for peer in peers if peer is not process):
        return True  # the other ranks have waited for its host in vain, by Exemption.GANG_AWAITS_HOST
    ordered_s = min(process.ordered_s, time_s)
    stopped = (peer for peer in peers if peer.ended_by is EndedBy.SCHEDULER and peer.signalled_s < ordered_s)
    if any(facts.may_be_given_up(process, peer.ordered_s) and _has_lost_its_capacity(facts, peer) for peer in stopped):
        return True
    for peer in peers:
        is_taken = peer.ended_by is not EndedBy.SCHEDULER and not peer.has_succeeded
        if peer is not process and (facts.may_be_given_up(peer, time_s) or (is_taken and peer.works_until_s <= time_s)):
            return True
    return job.requested_s("requeue", "cancel-task") <= time_s


def _has_lost_its_capacity(facts: Facts, rank: Process) -> bool:
    """Whether another job has started in the capacity of a rank that was stopped so that its gang could start over."""
    others = (other for other in facts.record.processes if other.host == rank.host and other.job_id != rank.job_id)
    return any(rank.end_s <= other.start_s <= rank.end_s + IN_FLIGHT_S for other in others)


def _cause_in_service(facts: Facts, job: JobTrace, process: Process) -> Exemption | None:
    time_s = process.signalled_s
    from_s = facts.decided_after_s(min(process.ordered_s, time_s))
    files = facts.service_files(job, from_s, time_s)
    if _is_scaled_down(facts, job, from_s, time_s):
        return Exemption.SCALED_DOWN

    if any(file.every_host and not file.suits(facts.hosts[process.host].attributes) for file in files):
        return Exemption.SCALED_DOWN
    if any(file.names_services for file in files) and _may_have_old_address(facts, job, process):
        return Exemption.ADDRESS_HAS_MOVED

    siblings = [attempt for attempt in facts.attempts[facts.instance_of[process]] if attempt is not process]
    is_moving = any(
        facts.cordons(peer.host, peer.start_s, time_s) for peer in siblings if peer.overlaps(from_s, time_s)
    )
    if is_moving or any(facts.hosts[peer.host].ends_s - LEAVING_S <= time_s for peer in siblings):
        return Exemption.DRAIN
    if any(peer.overlaps(from_s, time_s) and facts.may_be_given_up(peer, time_s) for peer in siblings):
        return Exemption.REPLACED
    if facts.may_be_given_up(process, time_s) and _has_lost_its_distance(facts, job, process, files):
        return Exemption.DISTANCE_IS_TAKEN
    return _cause_in_update(facts, job, process, siblings)


def _has_lost_its_distance(facts: Facts, job: JobTrace, process: Process, files: list[ServiceFile]) -> bool:
    """Whether other instances have filled the rack, zone or the like by the time of the kill."""
    own = facts.hosts[process.host].attributes
    from_s = facts.decided_after_s(process.signalled_s)
    others = [other for other in facts.of_job[job] if other.index != process.index]
    others = [other for other in others if other.overlaps(from_s, process.signalled_s + IN_FLIGHT_S)]
    for distance in (distance for file in files for distance in file.distances):
        value = own.get(distance.attribute)
        near = [other for other in others if facts.hosts[other.host].attributes.get(distance.attribute) == value]
        if len(near) >= distance.most and any(other.start_s > process.start_s for other in near):
            return True
    return False


def _may_have_old_address(facts: Facts, job: JobTrace, process: Process) -> bool:
    """Whether the addresses of other services may have changed since the process was given them."""
    from_s = process.start_s - PATIENCE_S
    to_s = process.signalled_s
    if facts.record.has_other_frameworks or not facts.is_calm(from_s, to_s):
        return True
    for other, file in facts.services:
        times_s = (time_s for instance in facts.of_job[other] for time_s in (instance.start_s, instance.works_until_s))
        may_turn_unready = file.readiness_check or file.health_check or other.requests or facts.record.cordons
        if other is not job and (may_turn_unready or any(from_s <= time_s <= to_s for time_s in times_s)):
            return True
    return False


def _is_scaled_down(facts: Facts, job: JobTrace, from_s: float, to_s: float) -> bool:
    """Whether the service may have had more instances in between than it wanted."""
    files = facts.service_files(job, from_s, to_s)
    instances = {process.index for process in facts.of_job[job] if process.start_s <= to_s and process.end_s > from_s}
    retirements = [request for request in job.requests if request.verb == "retire" and request.sent_s <= to_s]
    wanted = min(file.fewest for file in files) - len(retirements)
    most = max(file.most for file in facts.service_files(job, 0, NEVER))
    if files[0].every_host or wanted >= most:
        return False

    # A request may take away an instance that runs while another one still waits for capacity.
    requests = [*retirements, *job.versions[1:]]
    is_recent = any(request.sent_s <= to_s and request.done_s >= from_s - MAX_SHUTDOWN_DELAY_S for request in requests)
    return len(instances) > wanted or is_recent


def _cause_in_update(facts: Facts, job: JobTrace, process: Process, siblings: list[Process]) -> Exemption | None:
    time_s = process.signalled_s
    requests = [*job.versions[1:], *(request for request in job.requests if request.verb in UPDATING)]
    if not any(request.sent_s <= time_s for request in requests):
        return None

    files = facts.service_files(job, 0, time_s)
    if any(file.stops_first for file in files):
        return Exemption.STOP_FIRST
    is_serving = was_serving(facts, process)
    later = [peer for peer in siblings if process.start_s < peer.start_s <= time_s]
    if any(not is_serving or could_take_over(facts, peer, process) for peer in later):
        return Exemption.UPDATE

    decided_s = facts.decided_after_s(min(process.ordered_s, time_s))
    earlier = (peer for peer in siblings if peer.overlaps(process.start_s, process.start_s))
    if any(not is_serving or peer.ended_by is not EndedBy.SCHEDULER or peer.ordered_s >= decided_s for peer in earlier):
        return Exemption.FAILED_UPDATE  # it was a replacement, and the instance before it has stayed
    return None


# -- preemption -------------------------------------------------------------------------------------------------------


def _cause_of_preemption(facts: Facts, job: JobTrace, process: Process) -> Exemption | None:
    shape = facts.shape_of(process)
    if isinstance(shape, TaskSection) and shape.revocable:
        return Exemption.REVOKED

    # The priorities and demands of other frameworks are in no file, so any right that they could have counts.
    other_roles = facts.record.other_roles
    guaranteed = [request.quota.role for request in facts.record.quotas if request.quota.guarantees]
    if job.file.role in other_roles or (other_roles and facts.record.has_teams):
        return Exemption.FOR_PRIORITY
    if any(is_within(role, parent) for role in other_roles for parent in guaranteed):
        return Exemption.FOR_GUARANTEE
    if other_roles and facts.is_elastic(process, process.signalled_s):
        return Exemption.FOR_FAIR_SHARE
    return next((right for _, right in _claimants(facts, job, process)), None)


def _claimants(facts: Facts, job: JobTrace, victim: Process) -> Iterator[tuple[ResourceRequest, Exemption]]:
    """Yield the waiting requests that have a right to the victim's capacity."""
    time_s = min(victim.ordered_s, victim.signalled_s)
    from_s = facts.decided_after_s(time_s)
    vacancies = Vacancies.during(facts, from_s, time_s)
    for other in facts.record.jobs:
        right = None if other is job else _right_of(vacancies, other, victim, from_s)
        if right is not None:
            yield from ((request, right) for request in possible_requests(facts, other, from_s, time_s))


def _right_of(vacancies: Vacancies, claimant: JobTrace, victim: Process, from_s: float) -> Exemption | None:
    facts = vacancies.facts
    owner = facts.job_of(victim)
    assert owner is not None
    role = claimant.file.role
    yields_to_colleague = claimant.user in facts.record.may_kill or facts.is_elastic(victim, vacancies.time_s)
    is_own = claimant.user == owner.user or (facts.record.has_teams and yields_to_colleague)
    is_firm_instance = isinstance(owner.file, ServiceFile) and not facts.is_elastic(victim, vacancies.time_s)
    is_preemptible = isinstance(claimant.file, BatchFile) and claimant.file.preemptible
    if role == owner.file.role and is_own and not (is_firm_instance and is_preemptible):
        highest = max(file.priority for file in facts.files(claimant, from_s, vacancies.time_s))
        if highest > min(file.priority for file in facts.files(owner, from_s, vacancies.time_s)):
            return Exemption.FOR_PRIORITY

    guarantees = [quota for quota in facts.quotas(from_s, vacancies.time_s) if quota.guarantees]
    is_owed = any(is_within(role, quota.role) for quota in guarantees)
    if role != owner.file.role and is_owed and not _is_protected(vacancies, owner, from_s):
        return Exemption.FOR_GUARANTEE

    if not facts.is_elastic(victim, vacancies.time_s):
        return None
    if _may_replace_an_instance(facts, claimant, vacancies.time_s):
        return Exemption.FOR_REPLACEMENT
    is_old = vacancies.time_s - victim.start_s >= facts.record.preemption_min_age_s * CLOCK_TOLERANCE
    if not (is_old or facts.has_wrong_clock()):
        return None

    if vacancies.time_s - claimant.submitted_s >= facts.record.overdue_after_s * CLOCK_TOLERANCE:
        return Exemption.FOR_OVERDUE
    if (role, claimant.user) == (owner.file.role, owner.user):
        return Exemption.FOR_OWN_JOB if isinstance(owner.file, ServiceFile) else None
    return Exemption.FOR_FAIR_SHARE if _may_hold_less(vacancies, claimant, owner, from_s) else None


def _may_replace_an_instance(facts: Facts, job: JobTrace, time_s: float) -> bool:
    """Whether it is a service with an instance that has ended, may be lost, must leave its host, or is to be
    updated."""
    if not isinstance(job.file, ServiceFile):
        return False
    if not facts.of_job[job]:
        return not facts.is_calm(
            job.submitted_s, time_s
        )  # an instance that a host has spoilt leaves no line in the ledger

    requests = (*job.versions[1:], *(request for request in job.requests if request.verb in UPDATING))
    if any(request.sent_s <= time_s for request in requests) or job.file.names_services:
        return True
    for instance in facts.of_job[job]:
        must_move = facts.cordons(instance.host, instance.start_s, time_s) or facts.hosts[instance.host].is_ephemeral
        if instance.works_until_s <= time_s or must_move or facts.may_be_given_up(instance, time_s):
            return True
    return False


def _is_protected(vacancies: Vacancies, owner: JobTrace, from_s: float) -> bool:
    """Whether the owner's role was within its guarantee."""
    requests = [request for request in vacancies.facts.record.quotas if request.quota.role == owner.file.role]
    if not requests or min(request.done_s for request in requests) > from_s:
        return False
    held = vacancies.held_by(owner.file.role)
    quotas = [quota for quota in vacancies.facts.quotas(from_s, vacancies.time_s) if quota.role == owner.file.role]
    return all(
        quota.guarantees and all(held[name] <= most for name, most in quota.guarantees.items()) for quota in quotas
    )


def _may_hold_less(vacancies: Vacancies, claimant: JobTrace, owner: JobTrace, from_s: float) -> bool:
    facts = vacancies.facts
    has_subroles = "/" in claimant.file.role or "/" in owner.file.role
    if facts.record.has_weights or has_subroles or not facts.is_calm(from_s, vacancies.time_s):
        return True

    by_user = claimant.file.role == owner.file.role
    passing = (
        process
        for process in vacancies.processes
        if not (process.works_at(from_s) and process.works_at(vacancies.time_s))
    )
    return vacancies.without(passing).share_of(claimant, by_user=by_user) < vacancies.share_of(owner, by_user=by_user)


def _check_benefit(facts: Facts, job: JobTrace, victim: Process) -> Iterator[Breach]:
    from_s = min(victim.ordered_s, victim.signalled_s)
    to_s = victim.end_s + PATIENCE_S
    shape = facts.shape_of(victim)
    if to_s > facts.record.end_s or facts.record.has_other_frameworks or getattr(shape, "revocable", False):
        return
    if not facts.is_calm(from_s, to_s) or _has_requests(facts, from_s - IN_FLIGHT_S, to_s):
        return

    requests = [request for request, _ in _claimants(facts, job, victim)]
    if not requests or any(_has_gone_on(facts, request, from_s, to_s) for request in requests):
        return
    if any(_excuse_by_newcomer(facts, request.job, victim, from_s) for request in requests):
        return
    if _excuse_by_change(facts, victim, from_s):
        return
    names = " or ".join(dict.fromkeys(request.job.name for request in requests))
    text = f"{facts.instance_of[victim]} was preempted for {names}, which did not start in the next {PATIENCE_S} s"
    yield Breach(Promise.PREEMPTION_PAYS, from_s, text)


def _excuse_by_newcomer(facts: Facts, claimant: JobTrace, victim: Process, from_s: float) -> Exemption | None:
    """Whether a job that outranks the claimant has arrived while the victim stopped, and has started in its place."""
    for job in facts.record.jobs:
        outranks = job.file.role == claimant.file.role and job.file.priority > claimant.file.priority
        has_started = any(process.start_s <= victim.end_s + IN_FLIGHT_S for process in facts.of_job[job])
        if outranks and has_started and from_s < job.submitted_s <= victim.end_s:
            return Exemption.OUTRANKED
    return None


def _excuse_by_change(facts: Facts, victim: Process, from_s: float) -> Exemption | None:
    """Whether the host fell sick, or a quota was set, after the victim was chosen and before the capacity was free."""
    sicknesses = (sickness for sickness in facts.record.sicknesses if sickness.host == victim.host)
    if any(from_s - sickness.notice_s < sickness.start_s <= victim.end_s for sickness in sicknesses):
        return Exemption.SICK_HOST
    fellows = (process for process in facts.record.processes if _is_fellow_victim(process, victim))
    free_s = max([victim.end_s, *(process.end_s for process in fellows)])
    is_new = any(from_s < request.done_s and request.sent_s <= free_s for request in facts.record.quotas)
    return Exemption.QUOTA_HAS_CHANGED if is_new else None


def _check_need(facts: Facts, job: JobTrace, victim: Process) -> Iterator[Breach]:
    """A victim whose job gets the same capacity back at once, while nothing else has left the host, was not in the
    way."""
    from_s = min(victim.ordered_s, victim.signalled_s)
    shape = facts.shape_of(victim)
    attempts = facts.attempts[facts.instance_of[victim]]
    again = next((attempt for attempt in attempts if attempt.start_s > max(victim.start_s, from_s)), None)
    if again is None or again.host != victim.host or again.start_s > victim.end_s + PATIENCE_S:
        return
    if facts.record.has_other_frameworks or facts.record.quotas or (isinstance(shape, TaskSection) and shape.revocable):
        return  # the capacity may have been needed in a quota, or by somebody whom the judge does not see

    to_s = again.start_s + 2 * IN_FLIGHT_S
    if to_s > facts.record.end_s or not facts.is_calm(from_s, to_s) or _has_requests(facts, from_s - IN_FLIGHT_S, to_s):
        return
    left = (process for process in facts.on_host[victim.host] if from_s - IN_FLIGHT_S <= process.end_s <= to_s)
    is_alone = all(_is_fellow_victim(process, victim) for process in left)
    claimants = {request.job for request, _ in _claimants(facts, job, victim)}
    others = (process for process in facts.on_host[victim.host] if facts.job_of(process) in claimants)
    newcomers = [process for process in others if from_s <= process.start_s <= to_s]
    if is_alone and newcomers and _why_capacity_came_back(facts, victim, again, claimants, newcomers) is None:
        text = f"{facts.instance_of[victim]} was preempted, and fits on {victim.host} beside what it freed capacity for"
        yield Breach(Promise.PREEMPTION_PAYS, from_s, text)


def _is_fellow_victim(process: Process, victim: Process) -> bool:
    """Whether one preemption has ended both. A kill after the victim's end may be for the victim's replacement."""
    from_s = min(victim.ordered_s, victim.signalled_s)
    is_together = abs(process.ordered_s - from_s) < 1 and process.ordered_s <= victim.end_s
    return process.ended_by is EndedBy.PREEMPTION and is_together


def _why_capacity_came_back(
    facts: Facts, victim: Process, again: Process, claimants: set[JobTrace], newcomers: list[Process]
) -> Exemption | None:
    """Why capacity that was needed when the victim was chosen may be spare when the victim starts `again`."""
    from_s = min(victim.ordered_s, victim.signalled_s)
    arrived = set(filter(None, map(facts.job_of, newcomers)))
    for job in claimants:
        started = [process for process in facts.of_job[job] if from_s <= process.start_s <= victim.end_s]
        if job in arrived:
            started = [process for process in started if _has_found_vacancy(facts, process, victim.host, from_s)]
        if started and not possible_requests(facts, job, victim.end_s, victim.end_s):
            return Exemption.FOUND_OTHER_CAPACITY

    # A plan moves only if something happens, such as the end of a task on another host.
    ends_s = (process.end_s for process in facts.record.processes if process.host != victim.host)
    submissions_s = (job.submitted_s for job in facts.record.jobs)
    has_changed = any(from_s < time_s <= again.start_s for time_s in (*ends_s, *submissions_s))
    if has_changed and may_be_planned_on(facts, victim.host, from_s, {*arrived, facts.instance_of[victim].job}):
        return Exemption.PLAN_HAS_MOVED
    return None


def _has_gone_on(facts: Facts, request: ResourceRequest, from_s: float, to_s: float) -> bool:
    """Whether the job has started a task, or has stopped wanting one."""
    if any(from_s <= process.start_s <= to_s for process in facts.of_job[request.job]):
        return True
    return not facts.is_wanted(request.job, to_s) or _excuse_for_no_start(facts, request, from_s) is not None


def _excuse_for_no_start(facts: Facts, request: ResourceRequest, time_s: float) -> Exemption | None:
    """A task that has its capacity, and waits there for the address of a service that is down, is not in the ledger."""
    for name in request.shape.awaited_services:
        instances = (instance for job, _ in facts.services if job.name == name for instance in facts.of_job[job])
        if not any(
            instance.start_s <= time_s + ADDRESS_PATIENCE_S and instance.works_until_s > time_s
            for instance in instances
        ):
            return Exemption.AWAITS_ADDRESS
    return Exemption.LAUNCH_IS_REFUSED if _is_first_refusal(facts, request, time_s) else None


def _is_first_refusal(facts: Facts, request: ResourceRequest, time_s: float) -> bool:
    """Whether a team's member may not launch the task, and no earlier preemption must have taught that to its job."""
    if not (facts.record.has_teams and request.shape.has_tiny_helper):
        return False

    for victim in facts.record.processes:
        owner = facts.job_of(victim)
        is_recent = time_s - REFUSAL_PAUSE_S < victim.end_s < time_s - IN_FLIGHT_S
        if owner is None or victim.ended_by is not EndedBy.PREEMPTION or not is_recent:
            continue
        is_remembered = facts.is_calm(victim.end_s, time_s) and not _has_requests(facts, victim.end_s, time_s)
        if is_remembered and {claim.job for claim, _ in _claimants(facts, owner, victim)} == {request.job}:
            return False
    return True


def _has_requests(facts: Facts, from_s: float, to_s: float) -> bool:
    """Whether people have changed the cluster or a job in between, which may have overtaken a preemption."""
    record = facts.record
    of_jobs = (request for job in record.jobs for request in (*job.versions[1:], *job.requests))
    requests = (*record.cordons, *record.quotas, *record.time_limits, *of_jobs)
    is_leaving = any(from_s <= host.ends_s <= to_s + LEAVING_S for host in record.hosts)
    return is_leaving or any(
        request.sent_s <= to_s and request.done_s >= from_s + 2 * IN_FLIGHT_S for request in requests
    )


def _has_found_vacancy(facts: Facts, process: Process, beside_host: str, from_s: float) -> bool:
    """Whether the process has started on another host, where a task has ended by itself since `from_s`."""
    ended = (other for other in facts.on_host[process.host] if from_s < other.end_s <= process.start_s)
    return process.host != beside_host and any(other.ended_by is EndedBy.ITSELF for other in ended)
