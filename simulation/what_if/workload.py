"""The jobs that are replayed, the hosts that they run on, and the counts of a log's odd records."""

import math
import re
from collections.abc import Sequence
from typing import NamedTuple

import msgspec
from msgspec.structs import replace

from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.messages.bounds import MAX_GANG_TASKS
from mesos_actor.protocol.messages.hosts import Pool
from mesos_actor.protocol.resources.bundle import MILLI
from mesos_actor.protocol.resources.text import milli_of

MAX_HOSTS = 10_000
"""The most hosts that a replay simulates."""
MAX_JOBS = 2_000_000
"""The most jobs that a replay takes."""
MAX_SPAN_S = 20 * 365 * 86_400
"""The longest run, and the longest time between two submissions. More than this is a mistake of units."""

ODDITIES = {
    "zero_run_time": "ran for 0 s: left out",
    "unknown_run_time": "had no known run time: left out",
    "unknown_submit_time": "had no known time of submission: left out",
    "unknown_width": "had no known number of processors: left out",
    "partial": "described a part of a job that has its own record: left out",
    "too_wide": "did not fit on the hosts even when those are empty: left out",
    "above_request": "ran longer than requested: the time limit is raised to the run time",
    "merged_ranks": f"had more than {MAX_GANG_TASKS} tasks: run as fewer and larger ones, rounded up",
    "unfinished": "had not ended: run for as long as they had so far",
    "not_batch": "belonged to no batch: submitted as jobs when they were launched",
    "refused": "met a refusal at submission",
    "never_started": "never started",
    "killed": "got killed by a time limit or a preemption",
}
"""Each kind of odd record, and the end of a sentence that begins with their number."""


class Size(NamedTuple):
    """The cpus, memory and GPUs of a task or a host in the replay of a job log."""

    cpus_milli: int
    mem_mib: int
    gpus: int

    def times(self, factor: int) -> Size:
        return Size(self.cpus_milli * factor, self.mem_mib * factor, self.gpus * factor)

    def count_fitting(self, task: Size) -> int:
        """How many such tasks fit in this."""
        return min(have // need for have, need in zip(self, task, strict=True) if need)


class HostGroup(msgspec.Struct, frozen=True):
    """A group of identical hosts in the replay of a job log."""

    count: int
    size: Size
    pool: Pool | None = None
    """The pool that starts up to `count` of them. None: they are always there."""

    @classmethod
    def of_pool(cls, pool: Pool) -> HostGroup:
        cpus, mem, gpus = map(pool.resources.scalar, ("cpus", "mem", "gpus"))
        return cls(pool.max_hosts, Size(cpus, mem // MILLI, gpus // MILLI), pool)


class LoggedJob(msgspec.Struct, frozen=True, kw_only=True, gc=False):
    """A job from a job log: one task, a gang, or an array of independent tasks."""

    source: str
    """Where a person finds it, such as `line 7`."""
    user: str
    submit_s: float
    run_times_s: tuple[float, ...]
    """One for each task of an array; otherwise just one."""
    size: Size
    """The resources of each task."""
    ranks: int = 1
    """How many tasks run together."""
    limit_s: int = 0
    role: str = "*"
    priority: int = 0
    logged_wait_s: float | None = None
    """How long it really waited, if the log says so."""


class Oddity(msgspec.Struct):
    """A count of a job log's irregular records of one kind; `ODDITIES` lists the kinds."""

    first: str
    count: int = 0


class Workload:
    """The jobs and hosts of a replay, with counts of the log's records that were left out or changed."""

    def __init__(self) -> None:
        self.jobs: list[LoggedJob] = []
        self.hosts: list[HostGroup] = []
        self.oddities: dict[str, Oddity] = {}
        self.boot_s = 60.0
        """From the launch of a pool's host until it joins."""

    def with_fixed_hosts(self) -> Workload:
        """Return the same jobs on a cluster in which every pool always has its max."""
        fixed = Workload()
        fixed.jobs = self.jobs
        fixed.hosts = [replace(group, pool=None) for group in self.hosts]
        return fixed

    def count_oddity(self, kind: str, source: str) -> None:
        self.oddities.setdefault(kind, Oddity(source)).count += 1

    def add(self, job: LoggedJob) -> None:
        """Add the job if it can be replayed. Logs write -1 for what they do not know. Raises InvalidInput."""
        longest_s = max(job.run_times_s)
        if max(longest_s, job.limit_s / 4) > MAX_SPAN_S:  # some logs write 2**31 - 1 for no limit
            raise InvalidInput("its run time or time limit is decades long; write both in seconds")
        if len(self.jobs) >= MAX_JOBS:
            raise InvalidInput(f"there are more than {MAX_JOBS:,} jobs; replay a shorter period")

        defect = _find_defect(job)
        if defect:
            self.count_oddity(defect, job.source)
            return

        # The job did run that long. To kill it would take load out of the log.
        if 0 < job.limit_s < longest_s:
            self.count_oddity("above_request", job.source)
            job = replace(job, limit_s=math.ceil(longest_s))
        self.jobs.append(job)

    def prepare(self, load: float = 1) -> None:
        """Fit the jobs to the hosts, sort them, and let them arrive `load` times as fast from time 0 on.

        Raises InvalidInput if nothing is left to replay.
        """
        fitted = (self._fit_to_hosts(job) for job in self.jobs)
        jobs = sorted((job for job in fitted if job is not None), key=lambda job: job.submit_s)
        if not jobs:
            causes = "".join(f"; {odd.count} {ODDITIES[kind]}" for kind, odd in self.oddities.items())
            raise InvalidInput(f"there is no job to replay{causes}")

        first = jobs[0]
        self.jobs = [replace(job, submit_s=(job.submit_s - first.submit_s) / load) for job in jobs]
        if self.jobs[-1].submit_s > MAX_SPAN_S:
            raise InvalidInput(f"{first.source} and {jobs[-1].source} are decades apart; write times in seconds")

    def _fit_to_hosts(self, job: LoggedJob) -> LoggedJob | None:
        if sum(group.count for group in self.hosts) == 1:
            job = _merge_ranks(job, job.ranks)  # the same schedule, for a fraction of the work
        elif MAX_GANG_TASKS < job.ranks <= self._count_fitting_tasks(job.size):
            self.count_oddity("merged_ranks", job.source)
            job = _merge_ranks(job, self._choose_merge_factor(job))

        if job.ranks > self._count_fitting_tasks(job.size):
            self.count_oddity("too_wide", job.source)
            return None
        return job

    def _count_fitting_tasks(self, task: Size) -> int:
        return sum(group.count * group.size.count_fitting(task) for group in self.hosts)

    def _choose_merge_factor(self, job: LoggedJob) -> int:
        """The fewest ranks for one task that make the gang small enough, and leave no remainder on the largest host."""
        fewest = math.ceil(job.ranks / MAX_GANG_TASKS)
        per_host = max(group.size.count_fitting(job.size) for group in self.hosts)
        return next((factor for factor in range(fewest, per_host + 1) if per_host % factor == 0), fewest)


def _find_defect(job: LoggedJob) -> str:
    if max(job.run_times_s) < 0:
        return "unknown_run_time"
    if max(job.run_times_s) == 0:
        return "zero_run_time"
    if job.submit_s < 0:
        return "unknown_submit_time"
    if job.ranks <= 0 or job.size.cpus_milli <= 0:
        return "unknown_width"
    return ""


def _merge_ranks(job: LoggedJob, factor: int) -> LoggedJob:
    return replace(job, ranks=math.ceil(job.ranks / factor), size=job.size.times(factor))


def parse_hosts(words: Sequence[str]) -> list[HostGroup]:
    """Read words such as `25x4,4096` and `2x96,384GiB,8`: count, cpus, memory and GPUs. Raises InvalidInput."""
    groups = []
    for word in words:
        found = re.fullmatch(r"([1-9]\d{0,8})x([^,]+),([^,]+)(?:,(\d{1,6}))?", word)
        if found is None:
            raise InvalidInput(f"hosts: {word[:60]!r} is not COUNTxCPUS,MEM[,GPUS]; write them like 25x4,16GiB,0")

        cpus_milli = milli_of("hosts: cpus", found[2], sized=False)
        mem_mib = milli_of("hosts: mem", found[3], sized=True) // MILLI
        if not cpus_milli or not mem_mib:
            raise InvalidInput(f"hosts: {word!r} can run nothing; give them cpus and memory")
        groups.append(HostGroup(int(found[1]), Size(cpus_milli, mem_mib, int(found[4] or 0))))

    if sum(group.count for group in groups) > MAX_HOSTS:
        raise InvalidInput(f"hosts: at most {MAX_HOSTS:,} are simulated; give fewer and larger ones")
    return groups
