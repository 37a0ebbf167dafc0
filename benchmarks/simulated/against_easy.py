"""Compares the waits on a log of jobs with those under EASY backfill, the usual yardstick of batch schedulers.

    python -m benchmarks.simulated.against_easy LOG [--seeds 3]

The log is one that `mesos-actor what-if` reads. EASY (Lifka, 1995) starts jobs in order, and lets a later one pass if
that cannot delay the first. Here it sees all cpus as one pool, and ignores memory and GPUs.
"""

import argparse
import math
import statistics
from collections import deque
from pathlib import Path
from typing import NamedTuple

from mesos_actor.simulation.what_if.logs import read_log
from mesos_actor.simulation.what_if.replay import JobOutcome, Period, Replay
from mesos_actor.simulation.what_if.report import ReplayReport, make_report
from mesos_actor.simulation.what_if.workload import MAX_SPAN_S, LoggedJob, Workload

HOUR_S = 3_600


class Run(NamedTuple):
    end_s: float
    deadline_s: float
    cpus_milli: int


class Reservation(NamedTuple):
    start_s: float
    spare_milli: int


def _width_milli(job: LoggedJob) -> int:
    return job.ranks * job.size.cpus_milli


class Easy:
    def __init__(self, workload: Workload) -> None:
        self._free_milli = sum(group.count * group.size.cpus_milli for group in workload.hosts)
        self._future = deque(workload.jobs)
        self._waiting: list[LoggedJob] = []
        self._running: list[Run] = []
        self._outcomes: list[JobOutcome] = []
        self._now_s = 0.0

    def run(self) -> list[JobOutcome]:
        while self._future or self._waiting:
            self._advance()
            while self._waiting and _width_milli(self._waiting[0]) <= self._free_milli:
                self._start(self._waiting[0])
            if self._waiting:
                self._backfill()
        return self._outcomes

    def _advance(self) -> None:
        """Go to the next end or submission."""
        self._now_s = min((run.end_s for run in self._running), default=math.inf)
        if self._future:
            self._now_s = min(self._now_s, self._future[0].submit_s)

        self._free_milli += sum(run.cpus_milli for run in self._running if run.end_s <= self._now_s)
        self._running = [run for run in self._running if run.end_s > self._now_s]
        while self._future and self._future[0].submit_s <= self._now_s:
            self._waiting.append(self._future.popleft())

    def _deadline_s(self, job: LoggedJob) -> float:
        return self._now_s + (job.limit_s or MAX_SPAN_S)

    def _start(self, job: LoggedJob) -> None:
        end_s = self._now_s + job.run_times_s[0]
        self._waiting.remove(job)
        self._free_milli -= _width_milli(job)
        self._running.append(Run(end_s, self._deadline_s(job), _width_milli(job)))
        self._outcomes.append(JobOutcome(job, start_s=self._now_s, periods=[Period(self._now_s, end_s)]))

    def _reserve(self, job: LoggedJob) -> Reservation:
        spare_milli = self._free_milli - _width_milli(job)
        for run in sorted(self._running, key=lambda run: run.deadline_s):
            spare_milli += run.cpus_milli
            if spare_milli >= 0:
                return Reservation(run.deadline_s, spare_milli)
        raise ValueError(f"the job of {job.source} is wider than the cluster")

    def _backfill(self) -> None:
        first, *others = self._waiting
        reserved_s, spare_milli = self._reserve(first)
        for job in others:
            if _width_milli(job) > self._free_milli:
                continue

            if self._deadline_s(job) <= reserved_s:
                self._start(job)
            elif _width_milli(job) <= spare_milli:
                spare_milli -= _width_milli(job)
                self._start(job)


def print_medians(title: str, reports: list[ReplayReport]) -> None:
    def median_hours(waits_s: list[float | None]) -> float:
        return statistics.median(math.inf if wait_s is None else wait_s for wait_s in waits_s) / HOUR_S

    mean = median_hours([report["mean_wait_s"] for report in reports])
    p99 = median_hours([report["p99_wait_s"] for report in reports])
    longest = median_hours([report["max_wait_s"] for report in reports])
    use = statistics.median(report["utilization"] for report in reports)
    started = min(report["started"] for report in reports)
    print(f"{title:12}{started} started; mean {mean:.2f} h, p99 {p99:.1f} h, longest {longest:.1f} h; use {use:.1%}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("log", type=Path)
    parser.add_argument("--seeds", type=int, default=3)
    options = parser.parse_args()

    workload = read_log(options.log)
    workload.prepare()
    print_medians("EASY", [make_report(workload, Easy(workload).run())])

    reports = []
    for seed in range(options.seeds):
        reports.append(make_report(workload, Replay(workload, seed=seed).run()))
        print_medians(f"  seed {seed}", reports[-1:])
    print_medians("mesos-actor", reports)


if __name__ == "__main__":
    main()
