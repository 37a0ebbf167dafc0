"""Checks the order in which jobs start: a user's own batches go in order, backfill delays nobody, and overdue jobs go
first.
"""

from collections.abc import Iterator

from mesos_actor.simulation.judge.capacity import JOINING_S, ResourceRequest, Vacancies, closure_of
from mesos_actor.simulation.judge.demand import possible_requests, sure_requests
from mesos_actor.simulation.judge.facts import CLOCK_TOLERANCE, IN_FLIGHT_S, Facts
from mesos_actor.simulation.judge.files import BatchFile, TaskSection, seconds
from mesos_actor.simulation.judge.promises import Breach, Exemption, Promise
from mesos_actor.simulation.judge.record import NEVER, Host, JobTrace, Process

MAX_CHECKED = 20
"""The most starts of one job that are checked. Each check reads the whole ledger."""
MAX_JOBS = 100
"""The most jobs that are checked, since each check reads the whole ledger."""
SLIP_S = 10
"""How much later than planned a start may come, since tasks take a moment to start and to end."""
SOMEDAY = 1e9
"""The end time that stands in for a task without a time limit. Capacity is kept for that end, and nobody can say until
when.
"""
NOTEBOOK_S = 300
"""The run time after which a task without a time limit may be taken for one that never ends."""
SAME_MOMENT_S = 0.05
"""The largest gap between two events that count as simultaneous."""
AGING_S = 60
"""The approximate interval at which the leader checks for overdue jobs."""


def check_turns(facts: Facts) -> Iterator[Breach]:
    """Yield a breach for each batch that another has passed without a right to."""
    if facts.record.has_other_frameworks or facts.record.quotas or facts.record.time_limits:
        return
    batches = [job for job, _ in facts.batches[:MAX_JOBS] if len(job.versions) == 1]
    for job in batches:
        passing = (other for other in batches if _comes_after(other, job))
        starts = (process for other in passing for process in _sample(facts.of_job[other]))
        breaches = (_check_start(facts, job, process) for process in starts)
        if breach := next(filter(None, breaches), None) or _check_overdue(facts, job):
            yield breach


def _sample(processes: list[Process]) -> list[Process]:
    """Return at most MAX_CHECKED of the processes, evenly spread."""
    return processes[:: 1 + len(processes) // (MAX_CHECKED + 1)]


def _comes_after(other: JobTrace, job: JobTrace) -> bool:
    """Whether both are batches, and `other` stands behind `job` in one user's queue."""
    file = job.file
    theirs = other.file
    if not isinstance(file, BatchFile) or not isinstance(theirs, BatchFile):
        return False
    if (other.user, theirs.role) != (job.user, file.role) or other.is_attached or job.is_attached:
        return False
    if (theirs.priority, theirs.nice) != (file.priority, file.nice):
        return (-theirs.priority, theirs.nice) > (-file.priority, file.nice)
    return other.submitted_s > job.accepted_s


def _check_start(facts: Facts, job: JobTrace, process: Process) -> Breach | None:
    """Check one start of a batch that stands behind `job`."""
    time_s = process.start_s
    from_s = time_s - 2 * IN_FLIGHT_S
    if not job.accepted_s < from_s < job.ended_s or not facts.is_calm(from_s, time_s):
        return None
    requests = sure_requests(facts, job, from_s, time_s + IN_FLIGHT_S)
    if len(requests) != 1 or any(from_s < other.start_s <= time_s + IN_FLIGHT_S for other in facts.of_job[job]):
        return None
    others = (other for other in facts.record.jobs if other not in (job, facts.job_of(process)))
    rivals = [other for other in others if _may_have_waited(facts, other, time_s)]
    if not all(_comes_after(other, job) for other in rivals):
        return None  # when the offer was made, the planned start may have been another job's

    (request,) = requests
    hosts = Vacancies.during(facts, from_s, time_s).hosts
    vacancies = Vacancies.during(facts, time_s, time_s).with_hosts(hosts).beside_kept_capacity(job, time_s)
    start_s = _delayed_start_s(vacancies, request, process)
    if start_s == NEVER or facts.record.pools or any(host.is_ephemeral for host in hosts):
        return None

    # The start may be planned on a host that the cluster need not use, such as one that has spoilt a launch.
    present = [host for host in facts.record.hosts if host.since_s <= time_s < host.gone_s]
    usable = [host for host in present if host in hosts or _is_optional(facts, host, from_s, time_s)]
    anywhere = request._replace(avoids_failing_hosts=False)
    if start_s > time_s and _delayed_start_s(vacancies.with_hosts(usable), anywhere, process) == NEVER:
        return None

    # Of several tasks that end at the same moment, the leader hears one by one.
    ended = [other for other in facts.record.processes if 0 <= time_s - other.end_s < SAME_MOMENT_S]
    for unheard in ended if len(ended) > 1 else ():
        earlier = Vacancies(facts, hosts, [*vacancies.processes, unheard], time_s)
        if start_s == time_s and _delayed_start_s(earlier, request, process) == NEVER:
            return None

    text = f"{facts.instance_of[process]} took capacity on {process.host} that {job.name}, which is ahead of it, needs"
    if start_s < SOMEDAY:
        text += f" at {start_s:.0f} s"
    return Breach(Promise.TURNS_ARE_KEPT, time_s, text, is_slow=facts.has_stopped_waiting(job, time_s))


def _may_have_waited(facts: Facts, job: JobTrace, time_s: float) -> bool:
    """Whether the job waited when the offer for a start at `time_s` was made."""
    has_just_started = any(0 <= time_s - process.start_s < SAME_MOMENT_S for process in facts.of_job[job])
    return has_just_started or bool(possible_requests(facts, job, time_s, time_s))


def _is_optional(facts: Facts, host: Host, from_s: float, to_s: float) -> bool:
    is_new = from_s < host.since_s + JOINING_S
    return is_new or closure_of(facts, host, from_s, to_s) in (Exemption.FAILING_HOST, Exemption.RESERVED)


def _delayed_start_s(vacancies: Vacancies, request: ResourceRequest, process: Process) -> float:
    """The planned start of the request, if the process delays that start; otherwise NEVER."""
    facts = vacancies.facts
    ends_s = {other: _latest_end_s(facts, other, vacancies.time_s) for other in vacancies.processes}
    for other in vacancies.processes:
        # A task without a limit that has passed the job must fit beside the job, since it may outlast all others.
        # One that is being killed cannot.
        owner = facts.job_of(other)
        is_new = other.start_s > vacancies.time_s - 2 * IN_FLIGHT_S and other.signalled_s > vacancies.time_s
        if is_new and owner is not None and _comes_after(owner, request.job) and ends_s[other] == SOMEDAY:
            ends_s[other] = NEVER

    start_s = _planned_start_s(vacancies.without([process]), request, ends_s)
    return start_s if _planned_start_s(vacancies, request, ends_s) > start_s + SLIP_S else NEVER


def _planned_start_s(vacancies: Vacancies, request: ResourceRequest, ends_s: dict[Process, float]) -> float:
    """The earliest time at which these ends of the running tasks free up capacity for the request."""
    for time_s in sorted({vacancies.time_s, *ends_s.values()} - {NEVER}):
        if vacancies.without(process for process, end_s in ends_s.items() if end_s <= time_s).fits(request):
            return time_s
    return NEVER


def _latest_end_s(facts: Facts, process: Process, now_s: float) -> float:
    """The end for which capacity is kept, by "Large jobs: planned starts and backfill" in docs/work/queue.md."""
    group = facts.shape_of(process)
    job = facts.job_of(process)
    if job is None or len(job.versions) > 1 or not isinstance(group, TaskSection):
        return NEVER
    if group.time_limit_s:
        return process.start_s + group.time_limit_s + seconds(group.kill_grace)
    return SOMEDAY if now_s - process.start_s < NOTEBOOK_S * CLOCK_TOLERANCE else NEVER


def _check_overdue(facts: Facts, job: JobTrace) -> Breach | None:
    """An overdue job that has not started is not passed again and again by tasks whose capacity it could have used."""
    first_s = min((other.start_s for other in facts.of_job[job]), default=facts.record.end_s)
    is_next = all(
        other.ended_s < job.accepted_s or other is job for other in facts.record.jobs if other.user == job.user
    )
    from_s = job.accepted_s + facts.record.overdue_after_s + AGING_S
    if from_s >= first_s or not is_next or not facts.is_calm(job.accepted_s, first_s):
        return None

    passed = 0
    for request in sure_requests(facts, job, job.accepted_s, first_s - IN_FLIGHT_S):
        starts = [other for other in facts.record.processes if from_s < other.start_s < first_s - IN_FLIGHT_S]
        for process in starts[: 10 * MAX_CHECKED]:
            passed += Vacancies.during(facts, process.start_s, process.start_s).without([process]).fits(request)
    if passed <= 2 * len(facts.record.jobs):
        return None
    text = f"{job.name} is overdue, and was passed over {passed} times"
    return Breach(Promise.TURNS_ARE_KEPT, first_s, text, is_slow=facts.has_stopped_waiting(job, first_s))
