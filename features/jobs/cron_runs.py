"""The records of a cron job: its runs, and the scheduled times that have finished."""

from bisect import bisect_right
from collections.abc import Iterable

import msgspec

from mesos_actor.protocol import instructions
from mesos_actor.protocol.task_state import state_of_outcome
lazy from mesos_actor.features.jobs.specs.cron import CronTiming, MakeSchedule

MAX_PERIODS = 1_000
"""The most separate periods of finished times that a cron job remembers. Each time that has not finished ends one."""


class Run(msgspec.Struct):
    """The record of one run of a cron job. `framework_id` is empty until its batch exists, and `outcome` until the run
    has ended.
    """

    number: int
    scheduled_s: int
    manual: bool = False
    framework_id: str = ""
    outcome: str = ""
    ended_s: int = 0
    replaced_by: int = 0
    """The number of the run that waits for the teardown of this one."""
    is_outdated: bool = False
    """The job's tasks were changed after this run was added."""
    rerun_of: str = ""
    """For a user's rerun: the batch of the first attempt."""
    is_queued: bool = False
    """It waits for its turn, so its batch has certainly not been submitted."""
    backfill_limit: int = 0
    """For a run of a backfill: it waits while this many such runs are under way."""
    is_cancelled: bool = False
    """Its backfill was cancelled while it was under way."""
    submitted_s: int = 0
    last_s: int = 0
    """For an entry that stands for several times without a batch: the last of them."""
    rerun: instructions.Rerun | None = None
    """What to submit in place of a whole run, until that batch exists."""

    @property
    def is_missed(self) -> bool:
        """Whether it stands for scheduled times that have certainly got no batch."""
        if not self.outcome or self.framework_id or self.manual:
            return False
        return bool(self.last_s) or state_of_outcome(self.outcome) != "skipped"

    @property
    def has_failed(self) -> bool:
        """Whether it was to do its work and has not, unless a person has withdrawn it."""
        if not self.outcome or self.is_missed or self.replaced_by or self.is_cancelled:
            return False
        return state_of_outcome(self.outcome) not in ("finished", "skipped")


class FinishedPeriods(msgspec.Struct):
    """The periods in which every time of one schedule has finished."""

    schedule: str
    time_zone: str
    periods_s: list[tuple[int, int]] = []
    """The first and the last second of each period, in order."""


class FinishedRecord(msgspec.Struct):
    """The record of a cron job's finished times."""

    schedules: list[FinishedPeriods] = []
    forgotten_until_s: int = 0
    """A time up to this one may have finished although no period has it."""


class FinishedTimes:
    """The set of scheduled times that have finished, so that a backfill runs none twice. It outlasts the history of
    runs, since years of good nights are one period.
    """

    def __init__(self, record: FinishedRecord, make_schedule: MakeSchedule) -> None:
        self.record = record
        self._make_schedule = make_schedule

    def __contains__(self, time_s: int) -> bool:
        # A period says nothing about the times that a later schedule has within it.
        return any(
            _find_period(known.periods_s, time_s) is not None
            and self._make_schedule(known.schedule, known.time_zone).next_s(time_s - 1) == time_s
            for known in self.record.schedules
        )

    def add(self, time_s: int, timing: CronTiming) -> None:
        """Add a time, if the schedule of `timing` has it."""
        schedule = self._make_schedule(timing.schedule, timing.time_zone)
        if time_s in self or schedule.next_s(time_s - 1) != time_s:
            return

        periods_s = self._periods_of(timing)
        start = end = bisect_right(periods_s, (time_s, time_s))
        first_s = last_s = time_s
        if start > 0 and schedule.next_s(periods_s[start - 1][1]) == time_s:
            start -= 1
            first_s = periods_s[start][0]
        if end < len(periods_s) and schedule.next_s(time_s) >= periods_s[end][0]:
            last_s = periods_s[end][1]
            end += 1
        periods_s[start:end] = [(first_s, last_s)]
        self._trim()

    def discard(self, time_s: int) -> None:
        """Take a time out, because it is to run again."""
        for known in self.record.schedules:
            place = _find_period(known.periods_s, time_s)
            if place is None:
                continue

            schedule = self._make_schedule(known.schedule, known.time_zone)
            first_s, last_s = known.periods_s[place]
            parts = [(first_s, time_s - 1), (schedule.next_s(time_s), last_s)]
            known.periods_s[place : place + 1] = [(start_s, end_s) for start_s, end_s in parts if start_s <= end_s]
        self._trim()

    def _periods_of(self, timing: CronTiming) -> list[tuple[int, int]]:
        for known in self.record.schedules:
            if (known.schedule, known.time_zone) == (timing.schedule, timing.time_zone):
                return known.periods_s
        self.record.schedules.append(FinishedPeriods(timing.schedule, timing.time_zone))
        return self.record.schedules[-1].periods_s

    def _trim(self) -> None:
        record = self.record
        record.schedules = [known for known in record.schedules if known.periods_s]
        if sum(len(known.periods_s) for known in record.schedules) > MAX_PERIODS:
            oldest = min((known.periods_s for known in record.schedules), key=lambda periods_s: periods_s[0])
            _, last_s = oldest.pop(0)
            record.forgotten_until_s = max(record.forgotten_until_s, last_s)


def _find_period(periods_s: list[tuple[int, int]], time_s: int) -> int | None:
    place = bisect_right(periods_s, time_s, key=lambda period_s: period_s[0]) - 1
    return place if place >= 0 and time_s <= periods_s[place][1] else None


def last_scheduled_success(runs: Iterable[Run]) -> int:
    """Return when the latest run was submitted that the schedule has started and that has finished; 0 if none has."""
    finished = (run for run in runs if run.outcome == "finished" and not run.manual)
    return max((run.submitted_s or run.scheduled_s for run in finished), default=0)
