"""Checks liveness: work that fits starts, a service that has run comes back, and `status` reports when either is
impossible.
"""

from collections import Counter
from collections.abc import Iterator
from typing import NamedTuple

from msgspec.structs import replace

from mesos_actor.simulation.judge.capacity import JOINING_S, TAKEN_AWAY, ResourceRequest, Vacancies, right_to_capacity
from mesos_actor.simulation.judge.demand import possible_requests, sure_requests
from mesos_actor.simulation.judge.facts import CLOCK_TOLERANCE, IN_FLIGHT_S, PATIENCE_S, STEP_S, Facts, is_within
from mesos_actor.simulation.judge.files import BatchFile, ServiceFile, TaskSection, seconds
from mesos_actor.simulation.judge.outages import RECOVERY_S
from mesos_actor.simulation.judge.promises import Breach, Exemption, Promise
from mesos_actor.simulation.judge.record import (
    NEVER,
    Amounts,
    EndedBy,
    Host,
    JobTrace,
    Process,
    Rental,
    TroubleKind,
    in_force,
)

OF_LOST_HOSTS = ("agent-disconnected", "agent-unreachable")
"""The kinds of problem with which `status` reports a lost host."""
TOGETHER_S = 1
"""The largest gap between two starts of which the leader may learn in either order."""
PAST_USE_S = 7 * 24 * 3_600
"""The time scale of past use in fair share. Past use adds at most the time so far, divided by this, to somebody's
share.
"""


class Debt(NamedTuple):
    """A task's start that is due: the cluster owes it to a waiting job."""

    promise: Promise
    why: str
    patience_s: float = PATIENCE_S


class _Plan(NamedTuple):
    """A resource request for which capacity may be kept."""

    job: JobTrace
    group: str
    hosts: set[Host]
    """Where that capacity may be."""


def check_waiting(facts: Facts) -> Iterator[Breach]:
    """Yield a breach for each group or service that is owed a start for too long, in a time without trouble."""
    owed_since_s: dict[tuple[JobTrace, str, str, Debt], float] = {}
    breaches: dict[tuple[JobTrace, str, Debt], Breach] = {}
    for from_s, to_s in facts.steps():
        earlier, owed_since_s = owed_since_s, {}
        for request, debt in _debts(facts, from_s, to_s):
            key = (request.job, request.shape.name, request.host, debt)
            since_s = owed_since_s[key] = earlier.get(key, from_s)
            if to_s - since_s < debt.patience_s:
                continue

            # The first excess is reported, and the last one decides whether the wait has ended.
            text = f"{request.job.name} has waited since {since_s:.0f} s, although {debt.why}"
            first = breaches.get((request.job, request.shape.name, debt), Breach(debt.promise, to_s, text))
            is_slow = facts.has_stopped_waiting(request.job, to_s, request.shape)
            breaches[request.job, request.shape.name, debt] = replace(first, is_slow=is_slow)
    yield from breaches.values()


def _debts(facts: Facts, from_s: float, to_s: float) -> Iterator[tuple[ResourceRequest, Debt]]:
    if facts.record.has_other_frameworks or not facts.calm.for_starts.holds(from_s, to_s):
        return
    jobs = (job for job in facts.record.jobs if not _has_started(facts, job, from_s, to_s))
    requests = [request for job in jobs for request in sure_requests(facts, job, from_s, to_s)]
    if not requests:
        return

    vacancies = Vacancies.during(facts, from_s, to_s)
    owed = [
        request
        for request in requests
        if _debt_of_instance(vacancies, request) or _debt_of_start(vacancies, request, [])
    ]
    plans = list(_possible_plans(vacancies, from_s)) if owed else []  # they are costly, and can only excuse
    for request in owed:
        others = [plan for plan in plans if (plan.job, plan.group) != (request.job, request.shape.name)]
        left = vacancies.beside_kept_capacity(request.job, from_s)
        debt = _debt_of_instance(vacancies, request) or _debt_of_start(left, request, others)
        if debt is not None and excuse_of(vacancies, request) is None:
            yield request, debt


def _has_started(facts: Facts, job: JobTrace, from_s: float, to_s: float) -> bool:
    return any(from_s < process.start_s <= to_s for process in facts.of_job[job])


def _ends_by_itself(facts: Facts, process: Process) -> bool:
    job = facts.job_of(process)
    if not process.job_id:  # it stands for kept capacity
        return False
    return job is None or isinstance(job.file, BatchFile) or bool(job.file.parent)


def _possible_plans(vacancies: Vacancies, from_s: float) -> Iterator[_Plan]:
    facts = vacancies.facts
    passing = [process for process in vacancies.processes if _ends_by_itself(facts, process)]
    if not passing:
        return

    # Capacity may be kept on any host, also one that is about to open, and in a quota.
    hosts = [host for host in facts.record.hosts if host.since_s <= vacancies.time_s < host.gone_s]
    later = vacancies.without(passing).with_hosts(hosts)
    plans = []
    fitting = []
    for job in facts.record.jobs:
        for request in possible_requests(facts, job, from_s, vacancies.time_s):
            is_foreseeable = request.shape.is_foreseeable and not request.workers and not request.shape.uses_volumes
            anywhere = request._replace(avoids_failing_hosts=False)
            if is_foreseeable and vacancies.fits(request):
                fitting.append(request)
            elif not is_foreseeable or later.has_space(anywhere):
                is_on_hosts = is_foreseeable and not facts.record.quotas
                plans.append(_Plan(job, request.shape.name, set(later.hosts_for(anywhere) if is_on_hosts else hosts)))
    yield from plans

    # A job that fits only into capacity that is kept for another job waits too, and so may have a planned start
    # elsewhere.
    for request in fitting:
        if _excuse_by_plans(vacancies, request, plans):
            yield _Plan(request.job, request.shape.name, set(later.hosts_for(request)))


def may_be_planned_on(facts: Facts, host: str, time_s: float, besides: set[JobTrace]) -> bool:
    """Whether capacity on this host may have been kept for the planned start of another job than these."""
    from_s = facts.decided_after_s(time_s)
    plans = _possible_plans(Vacancies.during(facts, from_s, time_s), from_s)
    return any(plan.job not in besides and facts.hosts[host] in plan.hosts for plan in plans)


def _excuse_by_plans(vacancies: Vacancies, request: ResourceRequest, plans: list[_Plan]) -> Exemption | None:
    """Whether the request fits only on hosts whose capacity may be kept for others."""
    kept = {host for plan in plans for host in plan.hosts}
    rest = vacancies.with_hosts([host for host in vacancies.hosts if host not in kept])
    return Exemption.PLANNED_START if plans and not rest.fits(request) else None


def excuse_of(vacancies: Vacancies, request: ResourceRequest) -> Exemption | None:
    """Why a service need not replace an instance, wherever there is free capacity."""
    file = request.shape
    if not isinstance(file, ServiceFile):
        return None
    facts = vacancies.facts
    instances = facts.of_job[request.job]
    ended = [
        instance
        for instance in instances
        if instance.end_s <= vacancies.time_s or facts.is_written_off(instance, vacancies.time_s)
    ]
    if file.at_most_one and _has_lost_host(facts, instances, vacancies.time_s):
        return Exemption.AWAITS_LOST_INSTANCE
    lost = {(process.index, process.host) for process in ended if facts.may_be_given_up(process, process.end_s + 1)}
    losses = Counter(index for index, _ in lost)
    if 0 < file.max_agent_losses <= max(losses.values(), default=0):
        return Exemption.LOST_TOO_OFTEN
    return None


def _has_lost_host(facts: Facts, instances: list[Process], time_s: float) -> bool:
    """Whether a host is absent, or that of an index's last instance is silent again after a short return."""
    hosts = {instance.index: instance.host for instance in instances if instance.start_s <= time_s}.values()
    silences = (
        trouble for trouble in facts.record.troubles if trouble.kind is TroubleKind.AWAY and not trouble.is_heard
    )
    if any(silence.host in hosts and silence.start_s <= time_s < silence.end_s for silence in silences):
        return True
    return any(facts.is_absent(host, time_s) for host in facts.hosts)


def _backoff_s(facts: Facts, request: ResourceRequest, time_s: float) -> float:
    """The longest that a service may wait by its own wish."""
    file = request.shape
    if not isinstance(file, ServiceFile):
        return 0
    longest_s = seconds(file.backoff_max)
    if facts.has_spoilt_launches(0, time_s):
        return longest_s

    # An instance that has run for longer than the longest back-off begins to count its failures anew.
    failures = Counter[int]()
    for process in facts.of_job[request.job]:
        if process.start_s > time_s:
            break
        ran_s = min(process.works_until_s, time_s) - process.start_s
        is_stable = ran_s * CLOCK_TOLERANCE > longest_s + IN_FLIGHT_S
        if is_stable and facts.calm.on(process.host).holds(process.start_s, process.start_s + IN_FLIGHT_S):
            failures[process.index] = 0
        failures[process.index] += process.end_s <= time_s
    return min(longest_s, seconds(file.backoff) * 2.0 ** min(failures.total(), 30))


def _debt_of_instance(vacancies: Vacancies, request: ResourceRequest) -> Debt | None:
    """An instance that has run is owed its place on its host, as long as that host is there."""
    facts = vacancies.facts
    file = request.shape
    if not isinstance(file, ServiceFile):
        return None
    instances = [
        process
        for process in facts.of_job[request.job]
        if process.start_s <= vacancies.time_s and request.host in ("", process.host)
    ]
    last = max(
        (instance for instance in instances if instance.end_s <= vacancies.time_s),
        key=lambda process: process.end_s,
        default=None,
    )
    if last is None:
        return None

    patience_s = PATIENCE_S + _backoff_s(facts, request, vacancies.time_s)
    # During an update, an instance and its successor are two processes with one index.
    had = len({instance.index for instance in instances if instance.overlaps(last.end_s - 0.001, last.end_s - 0.001)})
    has = len({instance.index for instance in instances if instance.end_s > vacancies.time_s})
    is_own_loss = last.ended_by not in TAKEN_AWAY and not facts.cordons(last.host, last.start_s, vacancies.time_s)
    versions = facts.service_files(request.job, last.end_s, vacancies.time_s)
    if not file.every_host and any(version.most <= has for version in versions):
        return None  # it was scaled away
    heirs = [process for process in vacancies.processes if process.host == last.host and process.start_s >= last.end_s]
    at_home = request._replace(host=last.host)
    if has >= had or not is_own_loss or vacancies.has_space(request) or not vacancies.without(heirs).fits(at_home):
        return None
    takers = filter(None, map(facts.job_of, heirs))
    if any(vacancies.without(heirs).right_before(taker, file) for taker in takers):
        return None
    of_index = [instance for instance in instances if instance.index == last.index]
    if right_to_capacity(facts, of_index, vacancies.time_s) is Exemption.KEEPS_FAILING:
        return None
    why = f"its instance has run on {last.host}, whose capacity has gone to others"
    return Debt(Promise.SERVICES_STAY_UP, why, patience_s)


def _debt_of_start(vacancies: Vacancies, request: ResourceRequest, plans: list[_Plan]) -> Debt | None:
    facts = vacancies.facts
    has_run = isinstance(request.shape, ServiceFile) and bool(facts.of_job[request.job])
    promise = Promise.SERVICES_STAY_UP if has_run else Promise.WORK_STARTS
    patience_s = PATIENCE_S + _backoff_s(facts, request, vacancies.time_s)
    if vacancies.fits(request):
        return (
            None
            if _excuse_by_plans(vacancies, request, plans)
            else Debt(promise, "there is capacity for it", patience_s)
        )
    if _fits_on_new_hosts(vacancies, request):
        return Debt(promise, "a pool could start a host for it", patience_s + PATIENCE_S)
    if _may_preempt(vacancies, request, plans):
        patience_s += facts.record.preemption_max_grace_s
        return Debt(promise, "it has the right to preempt the tasks that are in its way", patience_s)
    if plans:
        return None
    return _debt_beside_elastic_work(vacancies, request, Debt(promise, "", patience_s))


def _may_preempt(vacancies: Vacancies, request: ResourceRequest, plans: list[_Plan]) -> bool:
    """Whether a batch fits in the place of batches that yield to it, and only such batches wait beside it."""
    file = request.job.file
    if not isinstance(file, BatchFile) or file.preemptible or request.workers:
        return False

    yielding = {job for job, _ in vacancies.facts.batches if _yields_to(vacancies, job, request)}
    if not yielding or any(plan.job not in yielding for plan in plans):
        return False
    return vacancies.without(process for job in yielding for process in vacancies.facts.of_job[job]).fits(request)


def _yields_to(vacancies: Vacancies, job: JobTrace, request: ResourceRequest) -> bool:
    """Whether the request certainly may stop the batch's tasks, for a priority or for a guarantee."""
    facts = vacancies.facts
    role = request.job.file.role
    if job.file.role == role:
        lowest = min(file.priority for file in facts.files(request.job, vacancies.time_s, vacancies.time_s))
        highest = max(file.priority for file in facts.files(job, vacancies.time_s, vacancies.time_s))
        return job.user == request.job.user and highest < lowest

    # Another role's limit shields none of its tasks.
    quotas = [quota for quota in facts.quotas(0, vacancies.time_s) if quota.guarantees or is_within(quota.role, role)]
    if len(quotas) != 1 or quotas[0].role != role or "/" in role + job.file.role:
        return False
    return _is_within_guarantee(vacancies, request, quotas[0].guarantees)


def _is_within_guarantee(vacancies: Vacancies, request: ResourceRequest, guarantees: Amounts) -> bool:
    """By docs/reference/access.md#preemption."""
    cost = vacancies.cost_of(request)
    capacity = vacancies.capacity()
    if not any(cost[name] for name in guarantees):
        return False

    wanted = vacancies.held_by(request.job.file.role) + cost
    share = max((amount / capacity[name] for name, amount in guarantees.items() if capacity[name]), default=0)
    return all(amount <= guarantees.get(name, share * capacity[name]) for name, amount in wanted.items())


def _debt_beside_elastic_work(vacancies: Vacancies, request: ResourceRequest, debt: Debt) -> Debt | None:
    """Nothing waits for ever for capacity that services hold above their minimum."""
    facts = vacancies.facts
    spare = list(_spare_instances(vacancies, request))
    is_running = any(facts.job_of(process) is request.job for process in vacancies.processes)
    if not spare or is_running or any(_ends_by_itself(facts, process) for process in vacancies.processes):
        return None
    if not vacancies.without(spare).fits(request):
        return None

    patience_s = debt.patience_s + facts.record.preemption_min_age_s + facts.record.preemption_max_grace_s
    if not vacancies.without(instance for instance in spare if _goes_first(vacancies, request.job, instance)).fits(
        request
    ):
        patience_s += facts.record.overdue_after_s  # by Exemption.HAS_MORE
    return Debt(debt.promise, "services hold its capacity with instances above their minimum", patience_s)


def _goes_first(vacancies: Vacancies, job: JobTrace, process: Process) -> bool:
    """Whether fair share certainly puts the job before the service of this instance."""
    facts = vacancies.facts
    service = facts.instance_of[process].job
    if (job.user, job.file.role) == (service.user, service.file.role):
        return True
    if facts.record.has_weights or "/" in job.file.role + service.file.role:
        return False

    by_user = job.file.role == service.file.role
    own = vacancies.share_of(job, by_user=by_user)
    return own + vacancies.time_s / PAST_USE_S < vacancies.share_of(service, by_user=by_user)


def _spare_instances(vacancies: Vacancies, request: ResourceRequest) -> Iterator[Process]:
    facts = vacancies.facts
    guaranteed = [quota.role for quota in facts.quotas(vacancies.time_s, vacancies.time_s) if quota.guarantees]
    priority = min(file.priority for file in facts.files(request.job, vacancies.time_s, vacancies.time_s))
    for job, file in facts.services:
        is_protected = any(is_within(file.role, role) for role in guaranteed)
        outranks = file.role == request.job.file.role and file.priority > priority
        if file.scale is not None and job is not request.job and not is_protected and not outranks:
            instances = [process for process in facts.of_job[job] if process.works_at(vacancies.time_s)]
            instances = [instance for instance in instances if not facts.is_written_off(instance, vacancies.time_s)]
            yield from _beyond_oldest(instances, _count_firm_tasks(facts, job, file, instances))


def _count_firm_tasks(facts: Facts, job: JobTrace, file: ServiceFile, instances: list[Process]) -> int:
    """How many of the working `instances` do not yield: the service's minimum, and what its update cannot do without.
    An update that waits for its promotion holds that capacity for long."""
    is_updating = len({instance.command for instance in instances}) > 1
    if not is_updating:
        return file.firm
    if file.stops_first:
        return max(file.firm, (file.min_instances or 0) + 1)  # by Exemption.STOP_FIRST_NEEDS_ONE_MORE

    numbers = {instance.index for instance in instances}
    has_none_to_give_up = len(numbers) <= max(1, file.firm)
    newest = instances[-1]
    earlier_attempts = (process for process in facts.of_job[job] if process.end_s <= newest.start_s)
    was_preempted = any(
        attempt.command == newest.command and attempt.ended_by is EndedBy.PREEMPTION for attempt in earlier_attempts
    )
    if has_none_to_give_up and was_preempted:
        return len(instances)  # by Exemption.REPLACEMENT_WAS_PREEMPTED
    return file.firm


def _beyond_oldest(instances: list[Process], count: int) -> Iterator[Process]:
    """Yield the instances that are not among the `count` oldest, in whichever order the leader has heard of starts that
    were close. On one host that order makes no difference, since each instance frees the same capacity there."""
    for position, instance in enumerate(instances):
        older = (
            other.host == instance.host or other.start_s + TOGETHER_S < instance.start_s
            for other in instances[:position]
        )
        if sum(older) >= count:
            yield instance


def _fits_on_new_hosts(vacancies: Vacancies, request: ResourceRequest) -> bool:
    facts = vacancies.facts
    record = facts.record
    quotas = facts.quotas(0, vacancies.time_s)
    if request.host or vacancies.quota_obstacle(request) or any(quota.guarantees for quota in quotas):
        return False
    if facts.troubles("", vacancies.time_s - RECOVERY_S - STEP_S, vacancies.time_s, TroubleKind.PROVIDER):
        return False

    for pool_request in in_force(record.pools, vacancies.time_s, vacancies.time_s):
        pool = pool_request.pool
        if (
            pool is None
            or pool_request.done_s > vacancies.time_s
            or facts.is_pool_shrinking(pool_request.name, vacancies.time_s)
        ):
            continue
        rentals = [rental for rental in record.rentals if rental.pool == pool.name]
        if any(rental.is_lost or _is_starting(facts, rental, vacancies.time_s) for rental in rentals):
            continue
        amounts = Counter(pool.resources.scalars())
        if amounts["gpus"] and not request.shape.gpus:
            continue

        for job, file in facts.services:
            if file.every_host and job.submitted_s <= vacancies.time_s < job.ended_s:
                amounts.subtract(file.amounts)
        left = pool.max_hosts - sum(rental.start_s <= vacancies.time_s < rental.end_s for rental in rentals)
        ends_s = vacancies.time_s + pool.lifetime_ms / 1_000 if pool.lifetime_ms else NEVER
        hosts = [_host_of_pool(pool_request.template, f"new{number}", amounts, ends_s) for number in range(left)]
        if hosts and vacancies.with_hosts(hosts).has_space(request):
            return True
    return False


def _is_starting(facts: Facts, rental: Rental, time_s: float) -> bool:
    joined_s = facts.hosts[rental.host].since_s if rental.host else NEVER
    return rental.start_s <= time_s < min(rental.end_s, joined_s + JOINING_S + STEP_S)


def _host_of_pool(template: Host | None, name: str, amounts: Counter[str], ends_s: float) -> Host:
    assert template is not None
    attributes = {**template.attributes, "hostname": name}
    return Host(
        name=name, amounts=amounts, ports=template.ports, attributes=attributes, ends_s=ends_s, is_ephemeral=True
    )


# -- what `status` says -----------------------------------------------------------------------------------------------


def check_status(facts: Facts) -> Iterator[Breach]:
    """Yield a breach if `status` has no problem although a host is lost, a service is down, or a batch cannot run."""
    for answer in facts.record.answers:
        from_s = answer.time_s - 2 * PATIENCE_S
        if not facts.calm.for_starts.holds(from_s, answer.time_s):
            continue

        named = {problem.framework_id for problem in answer.problems}
        for job in facts.record.jobs:
            is_idle = not any(process.overlaps(from_s, answer.time_s) for process in facts.of_job[job])
            requests = sure_requests(facts, job, from_s, answer.time_s) if is_idle else []
            if named.isdisjoint(job.ids) and any(_is_news(facts, request, answer.time_s) for request in requests):
                text = f"nothing of {job.name} has run since {from_s:.0f} s, and `status` does not say so"
                yield Breach(Promise.STATUS_TELLS, answer.time_s, text)
                return

        for host in facts.record.hosts:
            is_lost = facts.is_absent(host.name, from_s) and facts.is_absent(host.name, answer.time_s)
            is_missed = is_lost and not host.is_ephemeral and not facts.cordons(host.name, 0, NEVER)
            if is_missed and not any(problem.kind in OF_LOST_HOSTS for problem in answer.problems):
                yield Breach(Promise.STATUS_TELLS, answer.time_s, f"{host.name} is lost, and `status` does not say so")
                return


def _is_news(facts: Facts, request: ResourceRequest, time_s: float) -> bool:
    """Whether `status` must report the request: that of a service that lacks all its instances, or of a batch that no
    host could ever take.
    """
    if not isinstance(request.shape, TaskSection):
        return (not request.host or request.shape.uses_volumes) and not request.job.file.parent
    idle = Vacancies(facts, [host for host in facts.record.hosts if host.since_s <= time_s], (), -NEVER)
    return not facts.record.pools and not request.workers and not idle.has_space(request)
