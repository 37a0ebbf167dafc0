"""What was seen during the day, and the verdict on what the judge cannot see: results, answers and shares.

Times are those of the record.
"""

from __future__ import annotations

import statistics
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from mesos_actor.simulation.judge.facts import PATIENCE_S
from tests.release.lab_day.premises import TEAMS

WINDOW_S = 300
MAX_DEVIATION = 0.2
MIN_CONTESTED_SHARE = 0.9


class Sample(NamedTuple):
    at_s: float
    total_cpus: float
    cpus_by_member: dict[str, float]
    do_all_teams_wait: bool

    def count_cpus(self, members: Sequence[str]) -> float:
        return sum(self.cpus_by_member.get(member, 0) for member in members)


class Job(NamedTuple):
    kind: str
    submitted_s: float
    took_s: float
    error: str


class Mark(NamedTuple):
    at_s: float
    title: str
    end_s: float
    interrupts: tuple[str, ...]

    def excuses(self, job: Job) -> bool:
        """Whether the request has failed during this incident, or in the time that the promises allow afterwards."""
        return job.kind in self.interrupts and self.at_s <= job.submitted_s + job.took_s <= self.end_s + PATIENCE_S


class Claim(NamedTuple):
    holds: bool
    text: str


def measure_deviation(samples: Sequence[Sample]) -> float:
    """Return by what fraction the worst-off team's cpus fell short of an equal share."""
    held = [sum(sample.count_cpus(team.members) for sample in samples) for team in TEAMS]
    return 1 - min(held) / statistics.mean(held)


@dataclass
class Diary:
    samples: list[Sample] = field(default_factory=list[Sample])
    jobs: list[Job] = field(default_factory=list[Job])
    marks: list[Mark] = field(default_factory=list[Mark])

    def judge_jobs(self, kind: str) -> Claim:
        jobs = [job for job in self.jobs if job.kind == kind]
        correct = sum(not job.error for job in jobs)
        longest_s = max((job.took_s for job in jobs), default=0)
        excused = sum(any(mark.excuses(job) for mark in self.marks) for job in jobs if job.error)
        text = f"{kind} {correct} of {len(jobs)} (at most {longest_s:.0f} s)"
        if excused:
            text += f", {excused} interrupted by incidents"
        return Claim(0 < correct == len(jobs) - excused, text)

    def judge_shares(self) -> Iterator[Claim]:
        contested = [sample for sample in self.samples if sample.do_all_teams_wait]
        if not contested:
            yield Claim(holds=False, text="the teams never both had work waiting")
            return

        share = len(contested) / len(self.samples)
        use = statistics.mean(sum(sample.cpus_by_member.values()) / sample.total_cpus for sample in contested)
        yield Claim(share >= MIN_CONTESTED_SHARE, f"both teams waited {share:.0%} of the day, with {use:.0%} in use")

        last_start_s = max(contested[0].at_s, contested[-1].at_s - WINDOW_S)
        starts_s = [sample.at_s for sample in contested if sample.at_s <= last_start_s]
        windows = ([sample for sample in contested if 0 <= sample.at_s - start_s < WINDOW_S] for start_s in starts_s)
        worst = max(map(measure_deviation, windows))
        text = f"shares within {measure_deviation(contested):.0%}, and in any {WINDOW_S} s within {worst:.0%}"
        yield Claim(worst <= MAX_DEVIATION, text)
