"""Measures what the faults of a simulated day have cost each job: a service's downtime, and the work that a batch
repeated.
"""

from collections.abc import Iterator, Sequence
from itertools import pairwise
from typing import NamedTuple

from mesos_actor.actors.actor import SECOND_US
from mesos_actor.simulation.cluster.cluster import SimCluster, UnfitJob
from mesos_actor.simulation.judge.files import BatchFile, ServiceFile
from mesos_actor.simulation.judge.record import NEVER, JobTrace, Process, Record, Span
from mesos_actor.simulation.runs.trial import Trial, TrialRun
from mesos_actor.simulation.world.faults import AnyFault, Isolate


class Downtime(NamedTuple):
    """The downtime of one service in a simulated day, counted from when its first instance was ready."""

    down_s: float
    """The seconds in which no ready instance could be reached."""
    short_s: float
    """The seconds in which fewer instances could be reached than the service's file asks for. This includes
    `down_s`.
    """


class Repeats(NamedTuple):
    """The work that one batch, or all runs of a cron job, had to repeat in a simulated day."""

    tasks: int
    """The attempts after which their instance started again."""
    lost_s: float
    """For how long those attempts had run."""
    has_failed: bool
    is_unfinished: bool


class Harm(NamedTuple):
    """The downtime and the repeated work that the faults of one simulated day have caused, by job name."""

    services: dict[str, Downtime]
    batches: dict[str, Repeats]


def check_calm_day(trial: Trial) -> None:
    """Play a day without faults. Raises UnfitJob for a job that does not start even then."""
    sim = _play_day(trial)
    sim.tolerates_unfit_jobs = False
    sim.check_jobs_can_start()

    record = sim.read_record()
    for name, jobs in _jobs_by_name(record).items():
        if not _processes_of(record, jobs):
            raise UnfitJob(f"{name} does not start beside the other jobs, even on a day without faults")


def measure_day(trial: Trial) -> Harm:
    """Play the day. Raises AssertionError if the cluster breaks an invariant or a promise."""
    sim = _play_day(trial)
    record = sim.read_record()

    harm = Harm({}, {})
    for name, jobs in _jobs_by_name(record).items():
        if isinstance(jobs[0].file, BatchFile):
            harm.batches[name] = _count_repeats(record, jobs)
        elif not jobs[0].file.parent:  # the workers of a batch end with it, and have no clients
            harm.services[name] = _measure_downtime(record, jobs[0], trial.faults)
    return harm


def _play_day(trial: Trial) -> SimCluster:
    run = TrialRun(trial)
    run.play_until(trial.bad_us)
    if run.error is not None:
        raise run.error
    assert run.sim is not None
    run.sim.check_promises()
    return run.sim


def _jobs_by_name(record: Record) -> dict[str, list[JobTrace]]:
    jobs: dict[str, list[JobTrace]] = {}
    for job in record.jobs:
        jobs.setdefault(job.name, []).append(job)
    return jobs


def _processes_of(record: Record, jobs: Sequence[JobTrace]) -> list[Process]:
    ids = {job_id for job in jobs for job_id in job.ids}
    return [process for process in record.processes if process.job_id in ids and not process.is_helper]


def _count_repeats(record: Record, jobs: Sequence[JobTrace]) -> Repeats:
    file = jobs[0].file
    assert isinstance(file, BatchFile)
    attempts = _processes_of(record, jobs)
    latest = {(attempt.job_id, file.group_of(attempt.task_id), attempt.index): attempt for attempt in attempts}
    kept = set(latest.values())
    repeated = [attempt for attempt in attempts if attempt not in kept]
    return Repeats(
        tasks=len(repeated),
        lost_s=sum(min(attempt.end_s, record.end_s) - attempt.start_s for attempt in repeated),
        has_failed=any(job.outcome.startswith("failed") for job in jobs),
        is_unfinished=jobs[0].ended_s == NEVER,
    )


class _HostSpan(NamedTuple):
    host: str
    start_s: float
    end_s: float


def _measure_downtime(record: Record, job: JobTrace, faults: Sequence[AnyFault]) -> Downtime:
    assert isinstance(job.file, ServiceFile)
    wanted = job.file.fewest
    if job.file.every_host:
        wanted = sum(job.file.suits(host.attributes) for host in record.hosts)

    ready = list(_ready_spans(_processes_of(record, [job]), job.file.has_checks))
    cuts = [_span_of(fault) for fault in faults if isinstance(fault, Isolate)]
    first_s = min((span.start_s for span in ready), default=job.submitted_s)
    changes_s = {time_s for span in (*ready, *cuts) for time_s in (span.start_s, span.end_s)}
    within_s = sorted(time_s for time_s in changes_s if first_s < time_s < record.end_s)

    down_s = 0.0
    short_s = 0.0
    for from_s, to_s in pairwise([first_s, *within_s, record.end_s]):
        cut_off = {cut.host for cut in cuts if cut.start_s <= from_s < cut.end_s}
        instances = sum(span.start_s <= from_s < span.end_s and span.host not in cut_off for span in ready)
        if not instances:
            down_s += to_s - from_s
        if instances < max(1, wanted):
            short_s += to_s - from_s
    return Downtime(down_s, short_s)


def _ready_spans(instances: Sequence[Process], has_checks: bool) -> Iterator[_HostSpan]:
    for instance in instances:
        spans = instance.readiness
        if spans is None:
            spans = () if has_checks else (Span(instance.start_s),)
        yield from (_HostSpan(instance.host, span.start_s, min(span.end_s, instance.works_until_s)) for span in spans)


def _span_of(cut: Isolate) -> _HostSpan:
    end_us = NEVER if cut.lasts_us is None else cut.at_us + cut.lasts_us
    return _HostSpan(cut.host, cut.at_us / SECOND_US, end_us / SECOND_US)
