"""The judge's own model of which task fits on which host, written from the users' documents."""

from collections import Counter
from collections.abc import Iterable, Sequence
from functools import reduce
from itertools import chain, takewhile
from operator import or_
from typing import NamedTuple

from mesos_actor.simulation.judge.facts import IN_FLIGHT_S, Facts, is_within
from mesos_actor.simulation.judge.files import ServiceFile, TaskNeeds, TaskSection, seconds
from mesos_actor.simulation.judge.outages import RECOVERY_S
from mesos_actor.simulation.judge.promises import Exemption
from mesos_actor.simulation.judge.record import EndedBy, Host, JobTrace, Process, TroubleKind

JOINING_S = 10
"""The time that the cluster gets to use a new host, and to act on a change such as an uncordon or a new quota."""
LEAVING_S = 60
"""The time before an ephemeral host's end in which the judge expects no start there: twice the half minute in which the
host takes no work.
"""
MAX_FAILING_S = 600
"""The longest time for which an instance that keeps failing owns its capacity."""
QUICK_FAILURE_S = 5
"""The run time below which an instance's failures certainly count as consecutive."""
MAX_PAUSE_S = 60
"""The longest time for which a job avoids a host that has refused it."""
MAX_DOUBLINGS = 5
"""The most doublings of a failing host's back-off. A failing host is tried again after a minute, and then at growing
intervals of up to 32 minutes (docs/reference/problems.md).
"""
TAKEN_AWAY = (EndedBy.PREEMPTION, EndedBy.DRAIN)
"""The causes of an end after which an instance no longer owns its capacity."""
MAX_TASKS = 1_000
"""The most tasks of one shape that are counted as fitting on one host. More make no difference to any promise."""


class ResourceRequest(NamedTuple):
    """The resources that a waiting job needs in order to continue: `count` tasks of one shape at once."""

    job: JobTrace
    shape: TaskNeeds
    count: int = 1  # type: ignore[assignment]
    workers: Sequence[ServiceFile] = ()
    """The services whose minimum starts together with it."""
    host: str = ""
    """The only host that will do, for a service with `every_host` or a task with a volume."""
    is_host_unknown: bool = False
    """Whether the task's volume has never been used. It may have been made on any permanent host, or on none yet."""
    avoids_failing_hosts: bool = True
    """Whether a host on which the job has failed repeatedly is ruled out. The cluster may avoid it, but need not."""

    @property
    def is_exclusive(self) -> bool:
        return isinstance(self.shape, TaskSection) and self.shape.exclusive


class Vacancies:
    """The free capacity of a cluster during a period: the hosts that take work, less what the given processes hold."""

    def __init__(self, facts: Facts, hosts: Sequence[Host], processes: Iterable[Process], time_s: float) -> None:
        self.facts = facts
        self.hosts = hosts
        self.processes = list(processes)
        self.time_s = time_s
        self._free = {host.name: Counter(host.amounts) for host in hosts}
        self._taken_ports: dict[str, set[int]] = {host.name: set() for host in hosts}
        self._in_use: set[str] = set()
        for process in self.processes:
            if process.host in self._free:
                self._free[process.host].subtract(process.amounts)
                self._taken_ports[process.host].update(process.ports)
                if not facts.is_daemon(process):
                    self._in_use.add(process.host)

    @classmethod
    def during(cls, facts: Facts, from_s: float, to_s: float) -> Vacancies:
        """Return the capacity that was free all the time from `from_s` to `to_s`."""
        hosts = [host for host in facts.record.hosts if is_open(facts, host, from_s, to_s)]
        holders = chain(facts.record.processes, facts.record.held_capacities)
        present = (process for process in holders if process.overlaps(from_s, to_s))
        return cls(facts, hosts, (process for process in present if not facts.is_written_off(process, from_s)), to_s)

    def without(self, processes: Iterable[Process]) -> Vacancies:
        """The capacity that there would be if these processes had ended."""
        ended = set(processes)
        return Vacancies(
            self.facts, self.hosts, (process for process in self.processes if process not in ended), self.time_s
        )

    def beside_kept_capacity(self, job: JobTrace, since_s: float) -> Vacancies:
        """The capacity that is left for this job, if other services' instances that were down since then still hold
        theirs."""
        kept = []
        for instance, attempts in self.facts.attempts.items():
            if not instance.group and instance.job is not job and self.facts.is_wanted(instance.job, since_s):
                earlier = [attempt for attempt in attempts if attempt.start_s <= self.time_s]
                is_down = bool(earlier) and not any(attempt.overlaps(since_s, self.time_s) for attempt in earlier)
                if is_down and right_to_capacity(self.facts, earlier, since_s) is Exemption.CAPACITY_IS_KEPT:
                    kept.append(earlier[-1])
                kept += _kept_for_rollback(self.facts, earlier, since_s)
        return Vacancies(self.facts, self.hosts, [*self.processes, *kept], self.time_s)

    def with_hosts(self, hosts: Sequence[Host]) -> Vacancies:
        """The same processes, and these hosts in place of the present ones."""
        return Vacancies(self.facts, hosts, self.processes, self.time_s)

    def fits(self, request: ResourceRequest) -> bool:
        """Whether the request has free capacity on the hosts and in the quotas."""
        return self.has_space(request) and self.quota_obstacle(request) is None

    def has_space(self, request: ResourceRequest) -> bool:
        """Whether the request has free capacity on the hosts. A driver's workers must fit wherever the driver goes."""
        counts = self._count_on_hosts(request)
        if self._count_within_distances(request, counts) < request.count:
            return False
        if request.is_host_unknown:
            return self._fits_wherever_its_volume_is(request)
        if not request.workers:
            return True

        (workers, *more) = request.workers
        if more or request.count > 1:
            return False
        return all(self._fits_beside_driver(request, workers, host) for host in counts)

    def hosts_for(self, request: ResourceRequest) -> list[Host]:
        """The hosts that have capacity for one of the request's tasks."""
        return list(self._count_on_hosts(request))

    def _fits_wherever_its_volume_is(self, request: ResourceRequest) -> bool:
        facts = self.facts
        files = (file for job, _ in facts.services for file in facts.service_files(job, 0, self.time_s))
        disk = request.shape.amounts["disk"] + sum(file.volume_disk * file.most for file in files)
        lasting = [host for host in facts.record.hosts if not host.is_ephemeral and host.since_s <= self.time_s]
        for host in lasting:
            there = request._replace(host=host.name, is_host_unknown=False)
            if not self.has_space(there) or self._free[host.name]["disk"] < disk:
                return False
        return bool(lasting) and not any("disk" in quota.limits for quota in facts.quotas(0, self.time_s))

    def _fits_beside_driver(self, request: ResourceRequest, workers: ServiceFile, host: Host) -> bool:
        driver = Process(
            job_id="", task_id="", index=0, host=host.name, command=(), amounts=request.shape.amounts, start_s=0
        )
        rest = Vacancies(self.facts, self.hosts, [*self.processes, driver], self.time_s)
        return rest.has_space(ResourceRequest(request.job, workers, workers.fewest))

    def _count_on_hosts(self, request: ResourceRequest) -> dict[Host, int]:
        shape = request.shape
        counts = {}
        for host in self.hosts:
            if not self._suits(request, host) or (request.is_exclusive and host.name in self._in_use):
                continue
            free = self._free[host.name]
            count = min((free[name] // amount for name, amount in shape.amounts.items()), default=MAX_TASKS)
            if shape.fixed_ports or request.is_exclusive:
                count = min(count, int(shape.fixed_ports <= host.ports - self._taken_ports[host.name]))
            if count > 0:
                counts[host] = count
        return counts

    def _suits(self, request: ResourceRequest, host: Host) -> bool:
        shape = request.shape
        if request.host not in ("", host.name) or not shape.suits(host.attributes):
            return False
        if shape.needs_ports and not host.ports:
            return False
        return obstacle_on(self.facts, request, host, self.time_s) is None

    def _count_within_distances(self, request: ResourceRequest, counts: dict[Host, int]) -> int:
        distances = request.shape.distances
        if not distances:
            return sum(counts.values())

        used: Counter[tuple[str, str | None]] = Counter()
        for process in self.processes:
            shape = self.facts.shape_of(process)
            if self.facts.job_of(process) is request.job and shape is not None and shape.name == request.shape.name:
                attributes = self.facts.hosts[process.host].attributes
                used.update((distance.attribute, attributes.get(distance.attribute)) for distance in distances)

        total = 0
        for host, count in counts.items():
            values = [(distance.attribute, host.attributes[distance.attribute]) for distance in distances]
            left = (distance.most - used[value] for distance, value in zip(distances, values, strict=True))
            placed = max(0, min(count, *left))
            used.update(dict.fromkeys(values, placed))
            total += placed
        return total

    def held_by(self, role: str, user: str | None = None) -> Counter[str]:
        """What the jobs of a role, and of the roles below it, hold; with `user`, only that user's."""
        held: Counter[str] = Counter()
        for process in self.processes:
            job = self.facts.job_of(process)
            if job is not None and is_within(job.file.role, role) and user in (None, job.user):
                held.update(process.amounts)
        return held

    def share_of(self, job: JobTrace, *, by_user: bool) -> float:
        """The dominant share of the job's role, or of the job's user in that role."""
        held: Counter[str] = Counter()
        for process in self.processes:
            other = self.facts.job_of(process)
            if other is not None and other.file.role == job.file.role and (other.user == job.user or not by_user):
                held.update(process.amounts)

        return max((held[name] / amount for name, amount in self.capacity().items()), default=0)

    def capacity(self) -> Counter[str]:
        """What all hosts of the cluster have together, also those that take no work."""
        hosts = (host for host in self.facts.record.hosts if host.since_s <= self.time_s < host.gone_s)
        return sum((Counter(host.amounts) for host in hosts), Counter[str]())

    def right_before(self, job: JobTrace, service: ServiceFile) -> Exemption | None:
        """Why the job may take the capacity that an instance of the service owns, or needs for its replacement."""
        role = job.file.role
        priority = max(file.priority for file in self.facts.files(job, 0, self.time_s))
        if role == service.role and priority > service.priority:
            return Exemption.GOES_BEFORE_REPLACEMENTS

        for quota in self.facts.quotas(self.time_s, self.time_s):
            held = self.held_by(quota.role)
            is_owed = any(held[name] < amount for name, amount in quota.guarantees.items())
            if is_owed and is_within(role, quota.role) and not is_within(service.role, quota.role):
                return Exemption.GOES_BEFORE_REPLACEMENTS
        return None

    def cost_of(self, request: ResourceRequest) -> Counter[str]:
        """What the request would hold at most."""
        each = Counter(request.shape.amounts)
        for host in self.hosts if request.is_exclusive else ():
            each |= Counter(host.amounts)
        cost = Counter({name: amount * request.count for name, amount in each.items()})
        for workers in request.workers:
            cost.update({name: amount * workers.fewest for name, amount in workers.amounts.items()})
        return cost

    def quota_obstacle(self, request: ResourceRequest) -> Exemption | None:
        """Why quotas keep the request waiting, if they do."""
        quotas = self.facts.quotas(self.time_s - JOINING_S, self.time_s)
        if not quotas:
            return None
        if self.facts.record.reserved_hosts:
            return Exemption.RESERVED  # it counts against a quota, used or not

        role = request.job.file.role
        cost = self.cost_of(request)
        kept: Counter[str] = Counter()
        for quota in quotas:
            held = self.held_by(quota.role)
            if not is_within(role, quota.role):
                kept += Counter(quota.guarantees) - held
            elif any(held[name] + cost[name] > limit for name, limit in quota.limits.items() if cost[name]):
                return Exemption.QUOTA_LIMIT
            elif quota.user_limits:
                own = self.held_by(quota.role, request.job.user)
                if any(own[name] + cost[name] > limit for name, limit in quota.user_limits.items() if cost[name]):
                    return Exemption.USER_LIMIT

        for name, amount in kept.items():
            if cost[name] and cost[name] + amount > sum(max(0, free[name]) for free in self._free.values()):
                return Exemption.GUARANTEE_IS_KEPT
        return None


def right_to_capacity(facts: Facts, attempts: list[Process], time_s: float) -> Exemption | None:
    """Whether the last of one index's attempts has left its capacity to the next, or has given that capacity up. None
    if the capacity was taken away, or no next attempt is wanted."""
    last = attempts[-1]
    job = facts.instance_of[last].job
    running = {instance.index for instance in facts.of_job[job] if instance.start_s <= time_s < instance.works_until_s}
    files = facts.service_files(job, time_s - JOINING_S, time_s)
    is_missed = any(file.every_host or len(running) < max(file.fewest, file.firm) for file in files)
    if last.ended_by in TAKEN_AWAY or not is_missed:
        return None

    failures = list(takewhile(facts.has_failed, reversed(attempts)))
    is_quick = all(attempt.end_s - attempt.start_s < QUICK_FAILURE_S for attempt in failures[:-1])
    if failures and is_quick and last.end_s - failures[-1].end_s > MAX_FAILING_S:
        return Exemption.KEEPS_FAILING
    return Exemption.CAPACITY_IS_KEPT


def _kept_for_rollback(facts: Facts, attempts: list[Process], time_s: float) -> list[Process]:
    """The part of one index's capacity that its last attempt does not use, while a stop-first update may still fail."""
    if len(attempts) < 2:
        return []
    last = attempts[-1]
    rest = reduce(or_, (Counter(attempt.amounts) for attempt in attempts)) - Counter(last.amounts)
    job = facts.instance_of[last].job
    files = facts.service_files(job, time_s, time_s) if rest else []

    newest_s = max(instance.start_s for instance in facts.of_job[job] if instance.start_s <= max(time_s, last.start_s))
    for file in files:
        is_held = file.update.canary or job.requested_s("pause") <= time_s
        if file.stops_first and (is_held or time_s < newest_s + seconds(file.update.start_within)):
            return [Process(job_id="", task_id="", index=0, host=last.host, command=(), amounts=rest, start_s=0)]
    return []


def is_open(facts: Facts, host: Host, from_s: float, to_s: float) -> bool:
    """Whether a host was there to take work all the time in between."""
    is_there = host.since_s + JOINING_S <= from_s and to_s < min(host.gone_s, host.ends_s - LEAVING_S)
    is_away = facts.troubles(host.name, from_s - RECOVERY_S, to_s, TroubleKind.AWAY)
    return is_there and not is_away and closure_of(facts, host, from_s, to_s) is None


def closure_of(facts: Facts, host: Host, from_s: float, to_s: float) -> Exemption | None:
    """Why a host that is there takes no work."""
    if facts.cordons(host.name, from_s - JOINING_S, to_s):
        return Exemption.CORDON
    if facts.may_be_sick(host.name, from_s - JOINING_S, to_s):
        return Exemption.SICK_HOST
    if facts.troubles(host.name, from_s - JOINING_S, to_s, TroubleKind.REST):
        return Exemption.HOST_RESTS
    if host.name in facts.record.reserved_hosts:
        return Exemption.RESERVED
    if _may_be_set_aside(facts, host, from_s, to_s):
        return Exemption.FAILING_HOST
    if "pool" in host.attributes and facts.is_pool_shrinking(host.attributes["pool"], to_s):
        return Exemption.HOST_LEAVES
    return None


def _may_be_set_aside(facts: Facts, host: Host, from_s: float, to_s: float) -> bool:
    """Whether a host may still be quarantined for its failed launches. Each failure may double the time."""
    spoilt = facts.troubles(host.name, 0, to_s, TroubleKind.LAUNCH)
    if not spoilt:
        return False

    failed = (process for process in facts.on_host[host.name] if process.end_s <= to_s and facts.has_failed(process))
    ends_s = [*(trouble.end_s for trouble in spoilt), *(process.end_s for process in failed)]
    is_countable = all(trouble.start_s == trouble.end_s for trouble in spoilt)
    doublings = min(len(ends_s) - 1, MAX_DOUBLINGS) if is_countable else MAX_DOUBLINGS
    return from_s <= max(ends_s) + facts.record.quarantine_s * (1 << doublings) + RECOVERY_S


def obstacle_on(facts: Facts, request: ResourceRequest, host: Host, time_s: float) -> Exemption | None:
    """Why an open host with free capacity does not take this request."""
    has_refused = any(time_s - MAX_PAUSE_S - IN_FLIGHT_S <= refused_s <= time_s for _, refused_s in host.refusals)
    if has_refused and any(site.job_id in request.job.ids for site in facts.record.checkpoint_sites):
        return Exemption.REFUSING_HOST

    started = [process for process in facts.of_job[request.job] if process.start_s <= time_s]
    ended_here = (process for process in started if process.host == host.name and process.end_s <= time_s)
    has_run_elsewhere = any(process.host != host.name for process in started)  # without that, no host is to blame
    if request.avoids_failing_hosts and has_run_elsewhere and sum(map(facts.has_failed, ended_here)) > 1:
        return Exemption.FAILING_HOST

    shape = request.shape
    if isinstance(shape, ServiceFile) and shape.at_most_one and not shape.every_host and host.is_ephemeral:
        return Exemption.NEEDS_LASTING_HOST
    if not isinstance(shape, TaskSection):
        return None
    limits = [limit_request.limit for limit_request in facts.record.time_limits if limit_request.sent_s <= time_s]
    if any(0 < limit.max_ms < 1_000 * shape.time_limit_s for limit in limits):
        return Exemption.MAXIMUM_TIME
    limit_s = shape.time_limit_s or max((max(limit.default_ms, limit.max_ms) / 1_000 for limit in limits), default=0)
    if limit_s and time_s + limit_s + seconds(shape.kill_grace) + LEAVING_S > host.ends_s:
        return Exemption.OUTLASTS_HOST
    return None
