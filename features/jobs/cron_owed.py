"""The times that a cron job owes. `status`, notices, the plan of `apply`, `--wait` and the page all read them here.

Under `overlap = "queue"` every scheduled time is owed, and so is every time of a backfill. A time stops being owed when
a run for it finishes, or when a person gives it up. No later success makes up for it.

While an owed time waits for its first run to end, that run is its record. If the run does not finish, or the time gets
no run, the time joins the **arrears**, a set that outlasts the history.
"""

from collections.abc import Iterator
from itertools import islice
from typing import Literal, NamedTuple

import msgspec

from mesos_actor.features.jobs.cron_runs import Run
from mesos_actor.features.jobs.cron_state import CronState
from mesos_actor.features.jobs.cron_times import FinishedRecord, is_scheduled

MAX_LISTED_ARREARS = 1_000
"""The most times of the arrears that are listed, and the most of their runs that the history spares."""


class Arrears(msgspec.Struct):
    """The record of the owed times that have failed or were missed."""

    times: FinishedRecord = msgspec.field(default_factory=FinishedRecord)
    counted_until_s: int = 0
    """Runs that have ended after this time have done so under release 0.8, which keeps no such record."""
    forgotten_since_s: int = 0


class OwedTime(NamedTuple):
    """One time that a cron job owes."""

    time_s: int
    state: Literal["queued", "running", "failed", "missed"]
    run: Run | None
    """The run that is to make up for the time, or else the last that has not. None if the history has neither."""


def is_for_schedule(cron: CronState, run: Run) -> bool:
    """Whether the run is for a scheduled time, and not for the moment of a `cron trigger`."""
    if not run.manual or run.backfill_limit or run.scheduled_s in cron.arrears:
        return True
    return is_scheduled(cron.schedule, run.scheduled_s)


def is_owing(cron: CronState, run: Run) -> bool:
    """Whether the run's time stays owed if the run does not finish."""
    if run.is_cancelled or run.replaced_by or run.scheduled_s in cron.finished:
        return False
    return bool(run.backfill_limit) or (cron.spec.timing.overlap == "queue" and is_for_schedule(cron, run))


def list_arrears(cron: CronState) -> Iterator[OwedTime]:
    """Yield the oldest times of the arrears, each with its last failure, also if it is being repeated."""
    ended = [run for run in cron.runs.values() if run.outcome and not (run.is_cancelled or run.replaced_by)]
    by_time = {run.scheduled_s: run for run in ended}
    gaps = [run for run in ended if run.last_s > run.scheduled_s]
    for time_s in islice(cron.arrears.since(), MAX_LISTED_ARREARS):
        run = by_time.get(time_s) or next((gap for gap in gaps if gap.scheduled_s <= time_s <= gap.last_s), None)
        yield OwedTime(time_s, "missed" if run and not (run.framework_id or run.has_failed) else "failed", run)


def has_unlisted_arrears(cron: CronState) -> bool:
    """Whether the job owes times that `list_arrears` leaves out."""
    return bool(
        cron.arrears.record.forgotten_until_s or next(islice(cron.arrears.since(), MAX_LISTED_ARREARS, None), 0)
    )


def list_owed(cron: CronState) -> list[OwedTime]:
    """Return the times that wait or run, and the oldest times of the arrears, in order."""
    owed = {entry.time_s: entry for entry in list_arrears(cron)}
    for run in cron.active():
        if is_owing(cron, run) or (run.scheduled_s in cron.arrears and not run.is_cancelled):
            owed[run.scheduled_s] = OwedTime(run.scheduled_s, "queued" if run.is_queued else "running", run)
    return [owed[time_s] for time_s in sorted(owed)]
