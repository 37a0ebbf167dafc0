"""The statistics of a job log's replay: the cluster's utilization, and the waiting times by width, user and role."""

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Callable, Sequence
from statistics import fmean
from typing import TypedDict

from mesos_actor.protocol.resources.bundle import MILLI
from mesos_actor.simulation.what_if.replay import JobOutcome
from mesos_actor.simulation.what_if.workload import ODDITIES, LoggedJob, Size, Workload

WIDTH_BOUNDS = {"cpus": (1, 8, 32), "gpus": (0, 1, 4)}
"""The upper bounds of the classes of job width, for each resource."""
WIDTH_NAMES = {"cpus": ("1", "2-8", "9-32", "33+"), "gpus": ("0", "1", "2-4", "5+")}
"""The classes of jobs by their width. Each but the last includes its bound."""
SLOWDOWN_BOUND_S = 10
"""The least run time in the slowdown's formula, without which short jobs would dominate the mean (Feitelson's bounded
slowdown).
"""


class Waits(TypedDict):
    """Statistics of the waiting times of some replayed jobs, from submission to the first task's start. Each figure is
    null if none started.
    """

    jobs: int
    """How many were submitted."""
    started: int
    """How many of them started. Only these have a wait."""
    mean_wait_s: float | None
    """Their mean wait."""
    median_wait_s: float | None
    """Half of them waited no longer."""
    p99_wait_s: float | None
    """99 % of them waited no longer."""
    max_wait_s: float | None
    """The longest wait."""
    mean_slowdown: float | None
    """The mean of (wait + run time) / run time, where a run counts as at least 10 s."""
    logged_mean_wait_s: float | None
    """Their mean wait according to the log, if it has waits."""
    used_hours: float
    """The hours of cpus or GPUs that they held."""


class GroupWaits(Waits):
    """Statistics of the waiting times of the replayed jobs of one width, user or role."""

    name: str
    """The width, user or role."""


class OddRecords(TypedDict):
    """A count of one kind of record in a job log that was left out or changed, or whose job did not run to its end."""

    kind: str
    """One word, such as `zero_run_time`, `above_request`, `too_wide`, `refused` or `never_started`."""
    count: int
    """How many there are."""
    text: str
    """What is odd about them, and what was done."""
    first: str
    """Where the first one is, with the master's reason if it gave one."""


class PoolComparison(TypedDict):
    """A comparison of a replay with pools against a fixed cluster in which each pool always has its `max`."""

    host_hours: float
    """The time of all hosts from the first submission to the last end, with their boots and idle times."""
    launches: int
    """How many hosts the pools started."""
    fixed_host_hours: float
    """The time of the fixed cluster's hosts."""
    fixed_mean_wait_s: float | None
    """The mean wait there."""


class ReplayReport(Waits):
    """The result of `what-if`: the utilization and the waiting times in the replay of a job log."""

    resource: str
    """What use and width are measured in: `gpus` if any job has some, or else `cpus`."""
    capacity: float
    """How many of these the hosts have."""
    hosts: int
    """The number of hosts."""
    utilization: float
    """The fraction of the capacity that jobs held during `measured_s`."""
    measured_s: float
    """From the first submission to the last; or to the last end, if no job had ended by then."""
    makespan_s: float
    """From the first submission to the last end."""
    by_width: list[GroupWaits]
    """Narrow jobs first."""
    by_user: list[GroupWaits]
    """The heaviest user first."""
    by_role: list[GroupWaits]
    """The heaviest role first."""
    odd_records: list[OddRecords]
    """One entry for each kind that occurred."""
    pools: PoolComparison | None
    """With `--pool`. `hosts` and `capacity` then count each pool at its `max`."""


def width_of(job: LoggedJob, resource: str) -> float:
    """How many cpus or GPUs the job needs at once."""
    return job.ranks * _amount_of(job.size, resource)


def width_class_of(job: LoggedJob, resource: str) -> str:
    """One of `WIDTH_NAMES`."""
    return WIDTH_NAMES[resource][bisect_left(WIDTH_BOUNDS[resource], width_of(job, resource))]


def _amount_of(size: Size, resource: str) -> float:
    return size.gpus if resource == "gpus" else size.cpus_milli / MILLI


def make_report(workload: Workload, outcomes: Sequence[JobOutcome]) -> ReplayReport:
    """Return the figures of a replay of `workload`."""
    resource = "gpus" if any(job.size.gpus for job in workload.jobs) else "cpus"
    capacity = sum(group.count * _amount_of(group.size, resource) for group in workload.hosts)
    ends_s = [period.end_s for outcome in outcomes for period in outcome.periods]
    makespan_s = max(ends_s, default=0)

    # After the last submission the cluster only drains, which says nothing about it. But a burst is all draining.
    measured_s = workload.jobs[-1].submit_s
    if measured_s < min(ends_s, default=0):
        measured_s = makespan_s
    used_s = _sum_use_s(outcomes, resource, measured_s)

    by_width = _group_waits(outcomes, resource, lambda job: width_class_of(job, resource))
    return {
        **_summarize_waits(outcomes, resource),
        "resource": resource,
        "capacity": capacity,
        "hosts": sum(group.count for group in workload.hosts),
        "utilization": used_s / capacity / measured_s if used_s else 0,
        "measured_s": measured_s,
        "makespan_s": makespan_s,
        "by_width": sorted(by_width, key=lambda group: WIDTH_NAMES[resource].index(group["name"])),
        "by_user": _group_waits(outcomes, resource, lambda job: job.user),
        "by_role": _group_waits(outcomes, resource, lambda job: job.role),
        "pools": None,
        "odd_records": [
            OddRecords(kind=kind, count=oddity.count, text=ODDITIES[kind], first=oddity.first)
            for kind, oddity in workload.oddities.items()
        ],
    }


def _sum_use_s(outcomes: Sequence[JobOutcome], resource: str, until_s: float = float("inf")) -> float:
    return sum(
        width_of(outcome.job, resource) * max(0, min(period.end_s, until_s) - period.start_s)
        for outcome in outcomes
        for period in outcome.periods
    )


def _group_waits(
    outcomes: Sequence[JobOutcome], resource: str, name_of: Callable[[LoggedJob], str]
) -> list[GroupWaits]:
    members = defaultdict(list)
    for outcome in outcomes:
        members[name_of(outcome.job)].append(outcome)

    groups: list[GroupWaits] = [{"name": name, **_summarize_waits(own, resource)} for name, own in members.items()]
    return sorted(groups, key=lambda group: -group["used_hours"])


def _summarize_waits(outcomes: Sequence[JobOutcome], resource: str) -> Waits:
    started = [outcome for outcome in outcomes if outcome.start_s is not None]
    waits_s = sorted(outcome.wait_s for outcome in started)
    logged_s = [outcome.job.logged_wait_s for outcome in started if outcome.job.logged_wait_s is not None]
    return Waits(
        jobs=len(outcomes),
        started=len(started),
        mean_wait_s=_mean(waits_s),
        median_wait_s=_percentile(waits_s, 50),
        p99_wait_s=_percentile(waits_s, 99),
        max_wait_s=max(waits_s, default=None),
        mean_slowdown=_mean([_slowdown(outcome) for outcome in started]),
        logged_mean_wait_s=_mean(logged_s),
        used_hours=_sum_use_s(outcomes, resource) / 3_600,
    )


def _slowdown(outcome: JobOutcome) -> float:
    run_s = outcome.job.run_times_s[0]
    return max(1, (outcome.wait_s + run_s) / max(run_s, SLOWDOWN_BOUND_S))


def _mean(values: Sequence[float]) -> float | None:
    return fmean(values) if values else None


def _percentile(ascending: Sequence[float], percent: int) -> float | None:
    return ascending[len(ascending) * percent // 100] if ascending else None
