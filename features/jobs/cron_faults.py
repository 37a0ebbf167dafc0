"""Finds what is wrong with a cron job, for `status` and `notify`.

- A time that has failed or was missed is a fault until it is run again, or a later scheduled run has finished.
- A run is a fault while it holds back a time that is due more than an hour after its start.
"""

from collections.abc import Iterator
from itertools import islice

from mesos_actor.features.jobs.cron_runs import Run, last_scheduled_success
from mesos_actor.protocol.messages.bounds import MAX_ID_CHARS
from mesos_actor.protocol.messages.jobs import Fault
lazy from mesos_actor.features.jobs.cron import Cron

MAX_OVERRUN_S = 3_600
"""A run that holds back a time which is due more than this after its start is a fault. So a nightly job is reported at
its next time, an hourly job at its second, and a frequent job may overrun by many turns.
"""
MIN_MISSED_S = 3_600
"""How long a missed time stays a fault at least, unless it is made up for. So a frequent job that misses a time now and
then has one lasting problem, and its owner gets one notice.
"""
MAX_COMPARED_TIMES = 100
"""The most times of one entry of missed times that are looked up. A longer gap counts as made up for by those."""


def cron_faults(cron: Cron, now_s: int) -> Iterator[Fault]:
    """Yield the faults of a cron job."""
    if not cron.is_paused and (overdue := _find_overdue_run(cron, now_s)):
        text = f"run {overdue.number} of {cron.schedule.text(overdue.scheduled_s)} has not ended"
        yield Fault("held-back", task_id=overdue.framework_id, text=text)

    # A suspension silences the schedule, but not a backfill.
    runs = [run for run in cron.runs.values() if run.backfill_limit or not cron.is_paused]
    failed = _open_failures(cron, runs)
    if cron.problem and runs:
        yield Fault("run-failed", text=cron.problem[:MAX_ID_CHARS])
    elif failed:
        last = failed[-1]
        text = f"run {last.number} of {cron.schedule.text(last.scheduled_s)} {last.outcome}"
        period = _period(cron, failed) if all(run.backfill_limit for run in failed) else ()
        yield Fault("run-failed", len(failed), last.framework_id, text[:MAX_ID_CHARS], period)

    if missed := _open_misses(cron, runs, now_s):
        last = missed[-1]
        text = f"run {last.number} of {cron.schedule.text(last.scheduled_s)} was {last.outcome}"
        yield Fault("given-up", len(missed), text=text[:MAX_ID_CHARS], period=_period(cron, missed))


def _find_overdue_run(cron: Cron, now_s: int) -> Run | None:
    blocking = (run for run in cron.blocking_runs() if run.framework_id and not run.replaced_by)
    oldest = next(blocking, None)
    if oldest is None:
        return None

    started_s = oldest.submitted_s or oldest.scheduled_s
    return oldest if cron.schedule.next_s(started_s + MAX_OVERRUN_S) <= now_s else None


def _open_failures(cron: Cron, runs: list[Run]) -> list[Run]:
    """A failure stays open while it is being repeated, so that a rerun that fails too is no new problem."""
    success_s = last_scheduled_success(cron.runs.values())
    finished = [run for run in cron.runs.values() if run.outcome == "finished"]
    last_finished = {run.scheduled_s: run.number for run in finished}
    last_triggered = max((run.number for run in finished if _is_triggered(cron, run)), default=0)

    by_time = {}
    for run in runs:
        if not run.has_failed or run.ended_s <= success_s or run.number < last_finished.get(run.scheduled_s, 0):
            continue
        if run.number < last_triggered and _is_triggered(cron, run):
            continue  # neither was for a scheduled time
        if run.scheduled_s not in cron.finished:
            by_time[run.scheduled_s] = run
    return sorted(by_time.values(), key=lambda run: run.number)


def _is_triggered(cron: Cron, run: Run) -> bool:
    return run.manual and cron.schedule.next_s(run.scheduled_s - 1) != run.scheduled_s


def _open_misses(cron: Cron, runs: list[Run], now_s: int) -> list[Run]:
    success_s = last_scheduled_success(cron.runs.values())
    recent = (run for run in runs if run.is_missed and (run.ended_s > success_s or now_s - run.ended_s < MIN_MISSED_S))
    return [run for run in recent if not _is_made_up_for(cron, run)]


def _is_made_up_for(cron: Cron, missed: Run) -> bool:
    times_s = cron.times_s(missed.scheduled_s, missed.last_s or missed.scheduled_s)
    return all(time_s in cron.finished for time_s in islice(times_s, MAX_COMPARED_TIMES))


def _period(cron: Cron, runs: list[Run]) -> tuple[str, ...]:
    first_s = min(run.scheduled_s for run in runs)
    last_s = max(run.last_s or run.scheduled_s for run in runs)
    return cron.schedule.text(first_s), cron.schedule.text(last_s)
