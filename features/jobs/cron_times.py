"""Sets of a cron job's scheduled times, which outlast its history of runs: years of good nights are one period."""

import heapq
from bisect import bisect_left, bisect_right
from collections.abc import Iterator
from itertools import groupby

import msgspec

lazy from mesos_actor.features.jobs.specs.cron import CronTiming, MakeSchedule, Schedule

MAX_PERIODS = 1_000
"""The most separate periods that a set remembers. Each scheduled time that is not in the set ends one."""
_EVERY_MINUTE = ("* * * * *", "UTC")
"""The schedule under which a time is kept whose own schedule has been replaced."""


class FinishedPeriods(msgspec.Struct):
    """The periods in which every time of one schedule belongs to a set."""

    schedule: str
    time_zone: str
    periods_s: list[tuple[int, int]] = []
    """The first and the last second of each period, in order. The first is a scheduled time."""


class FinishedRecord(msgspec.Struct):
    """The record of a set of times."""

    schedules: list[FinishedPeriods] = []
    forgotten_until_s: int = 0
    """A time up to this one may belong to the set although no period has it."""


class TimeSet:
    """A set of scheduled times, which it keeps in `record`."""

    def __init__(self, record: FinishedRecord, make_schedule: MakeSchedule) -> None:
        self.record = record
        #: The first of the times that it has forgotten.
        self.forgotten_since_s = 0
        self._make_schedule = make_schedule

    def __contains__(self, time_s: int) -> bool:
        # A period says nothing about the times that a later schedule has within it.
        return any(
            _is_within(known.periods_s, time_s) and is_scheduled(self._schedule_of(known), time_s)
            for known in self.record.schedules
        )

    def has_any(self, since_s: int, until_s: int) -> bool:
        """Whether the set has a time of this period."""
        if since_s == until_s:
            return since_s in self
        return next(self.since(since_s), until_s + 1) <= until_s

    def last_end_before(self, time_s: int) -> int:
        """Return the end of the last period that ends before this time; 0 if none does."""
        ends_s = (last_s for known in self.record.schedules for _, last_s in known.periods_s)
        return max((last_s for last_s in ends_s if last_s < time_s), default=0)

    def since(self, since_s: int = 0) -> Iterator[int]:
        """Yield the times from `since_s` on, in order."""
        merged = heapq.merge(*(self._times_of(known, since_s) for known in self.record.schedules))
        return (time_s for time_s, _ in groupby(merged))

    def _times_of(self, known: FinishedPeriods, since_s: int) -> Iterator[int]:
        for first_s, last_s in known.periods_s:
            if since_s <= last_s:
                yield from times_within(self._schedule_of(known), max(first_s, since_s), last_s)

    def add(self, time_s: int, timing: CronTiming) -> None:
        """Add a time of the schedule of `timing`, or of an earlier schedule."""
        if time_s in self:
            return
        for key in ((timing.schedule, timing.time_zone), _EVERY_MINUTE):
            if is_scheduled(self._make_schedule(*key), time_s):
                self._add_period(key, time_s, time_s)
                return

    def add_period(self, first_s: int, last_s: int, timing: CronTiming) -> None:
        """Add the times of the schedule of `timing` from its time `first_s` up to `last_s`."""
        self._add_period((timing.schedule, timing.time_zone), first_s, last_s)

    def _add_period(self, key: tuple[str, str], first_s: int, last_s: int) -> None:
        known = next((known for known in self.record.schedules if (known.schedule, known.time_zone) == key), None)
        if known is None:
            known = FinishedPeriods(*key)
            self.record.schedules.append(known)

        # The new period absorbs those that it overlaps, and those from which no scheduled time separates it.
        schedule = self._schedule_of(known)
        periods_s = known.periods_s
        start = bisect_left(periods_s, first_s, key=lambda period_s: schedule.next_s(period_s[1]))
        end = bisect_right(periods_s, schedule.next_s(last_s), key=lambda period_s: period_s[0])
        if start < end:
            first_s = min(first_s, periods_s[start][0])
            last_s = max(last_s, periods_s[end - 1][1])
        periods_s[start:end] = [(first_s, last_s)]
        self._trim()

    def discard(self, since_s: int, until_s: int) -> None:
        """Take out the times of a period, including both of its ends."""
        for known in self.record.schedules:
            periods_s = known.periods_s
            start = bisect_left(periods_s, since_s, key=lambda period_s: period_s[1])
            end = bisect_right(periods_s, until_s, key=lambda period_s: period_s[0])
            if start < end:
                before = (periods_s[start][0], since_s - 1)
                after = (self._schedule_of(known).next_s(until_s), periods_s[end - 1][1])
                periods_s[start:end] = [(first_s, last_s) for first_s, last_s in (before, after) if first_s <= last_s]
        self._trim()

    def discard_forgotten(self, since_s: int, until_s: int) -> None:
        """Take out the forgotten times, if the period has them all."""
        if since_s <= self.forgotten_since_s and self.record.forgotten_until_s <= until_s:
            self.forgotten_since_s = self.record.forgotten_until_s = 0

    def _schedule_of(self, known: FinishedPeriods) -> Schedule:
        return self._make_schedule(known.schedule, known.time_zone)

    def _trim(self) -> None:
        record = self.record
        while sum(len(known.periods_s) for known in record.schedules) > MAX_PERIODS:
            oldest = min(known.periods_s for known in record.schedules if known.periods_s)
            first_s, last_s = oldest.pop(0)
            self.forgotten_since_s = min(self.forgotten_since_s or first_s, first_s)
            record.forgotten_until_s = max(record.forgotten_until_s, last_s)
        record.schedules = [known for known in record.schedules if known.periods_s]


def _is_within(periods_s: list[tuple[int, int]], time_s: int) -> bool:
    place = bisect_right(periods_s, time_s, key=lambda period_s: period_s[0]) - 1
    return place >= 0 and time_s <= periods_s[place][1]


def is_scheduled(schedule: Schedule, time_s: int) -> bool:
    """Whether the schedule has this time."""
    return schedule.next_s(time_s - 1) == time_s


def times_within(schedule: Schedule, since_s: int, until_s: int) -> Iterator[int]:
    """Yield the scheduled times of a period, including both of its ends."""
    time_s = schedule.next_s(since_s - 1)
    while time_s <= until_s:
        yield time_s
        time_s = schedule.next_s(time_s)
