"""Finds what is wrong with a cron job, for `status` and `notify`.

- An owed time that has failed or was missed is a fault for as long as it is owed (cron_owed.py).
- Any other such time is a fault until it is run again or given up, or a later scheduled run has finished.
- A run is a fault while it holds back a time that is due more than an hour after its start.
"""

from collections.abc import Iterator
from itertools import islice
from typing import Literal

from mesos_actor.features.jobs.cron import MAX_QUEUED_RUNS, Cron
from mesos_actor.features.jobs.cron_owed import OwedTime, has_unlisted_arrears, is_for_schedule, list_arrears
from mesos_actor.features.jobs.cron_runs import Run
from mesos_actor.features.jobs.cron_times import times_within
from mesos_actor.protocol.messages.bounds import MAX_ID_CHARS
from mesos_actor.protocol.messages.jobs import Fault, FaultKind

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

    # A suspension silences the schedule, but not what the job owes.
    arrears = list(list_arrears(cron))
    others = [] if cron.is_paused else [run for run in cron.runs.values() if run.scheduled_s not in cron.arrears]

    if cron.problem and any(run.backfill_limit or not cron.is_paused for run in cron.active()):
        yield Fault("run-failed", text=cron.problem[:MAX_ID_CHARS])
    elif failed := _merge(arrears, "failed", _open_failures(cron, others)):
        yield _of_times(cron, "run-failed", failed)
    elif forgotten_s := cron.arrears.record.forgotten_until_s:
        stretch = f"from {cron.schedule.text(cron.arrears.forgotten_since_s)} to {cron.schedule.text(forgotten_s)}"
        text = f"too many times {stretch} have failed to list them; run them again, and then give that period up"
        yield Fault("run-failed", text=text)

    if missed := _merge(arrears, "missed", _open_misses(cron, others, now_s)):
        yield _of_times(cron, "given-up", missed)


def _merge(arrears: list[OwedTime], state: Literal["failed", "missed"], others: list[Run]) -> list[OwedTime]:
    """Return the owed times in this state together with the times of the other runs, in order."""
    owed = [entry for entry in arrears if entry.state == state]
    return sorted([*owed, *(OwedTime(run.scheduled_s, state, run) for run in others)], key=lambda entry: entry.time_s)


def _describe(cron: Cron, run: Run) -> str:
    verb = "" if run.framework_id or run.has_failed else "was "
    return f"run {run.number} of {cron.schedule.text(run.scheduled_s)} {verb}{run.outcome}"[:MAX_ID_CHARS]


def _of_times(cron: Cron, kind: FaultKind, times: list[OwedTime]) -> Fault:
    last = times[-1]
    text = f"the run of {cron.schedule.text(last.time_s)} did not finish"
    if last.run is not None:
        text = _describe(cron, last.run)
    if has_unlisted_arrears(cron):
        text = f"more times are owed than can be listed; {text}"[:MAX_ID_CHARS]

    batch_id = last.run.framework_id if last.run else ""
    period = tuple(map(cron.schedule.text, _find_backfill(cron, times)))
    return Fault(kind, len(times), batch_id, text, period, _find_recurrence(cron, times))


def _find_backfill(cron: Cron, times: list[OwedTime]) -> tuple[int, ...]:
    """Return the period of a backfill that makes up for the first of these times, and runs no other; none for failures
    that are not owed, since those need only their last rerun."""
    owed_s = [entry.time_s for entry in times if entry.time_s in cron.arrears]
    if not owed_s:
        gaps = [entry.run for entry in times if entry.run and entry.state == "missed"]
        return (times[0].time_s, max(gap.until_s for gap in gaps)) if gaps else ()

    end_s = owed_s[0]
    for time_s in islice(times_within(cron.schedule, end_s, owed_s[-1]), MAX_QUEUED_RUNS):
        if time_s in cron.arrears:
            end_s = time_s
        elif time_s not in cron.finished:
            break
    return owed_s[0], end_s


def _find_recurrence(cron: Cron, times: list[OwedTime]) -> str:
    """Return `Fault.again_since`. An old debt keeps the problem open, and must not hide a new series of failures."""
    scheduled_s = [entry.time_s for entry in times if entry.run and not entry.run.manual]
    good_s = cron.finished.last_end_before(scheduled_s[-1]) if scheduled_s else 0
    if times[0].time_s < good_s and times[0].time_s in cron.arrears:
        return cron.schedule.text(cron.schedule.next_s(good_s))
    return ""


def _find_overdue_run(cron: Cron, now_s: int) -> Run | None:
    blocking = (run for run in cron.blocking_runs() if run.framework_id and not run.replaced_by)
    oldest = next(blocking, None)
    if oldest is None:
        return None

    started_s = oldest.submitted_s or oldest.scheduled_s
    return oldest if cron.schedule.next_s(started_s + MAX_OVERRUN_S) <= now_s else None


def _last_success_s(cron: Cron) -> int:
    """Return when the latest run was submitted that the schedule has started and that has finished; 0 if none has."""
    finished = (run for run in cron.runs.values() if run.outcome == "finished" and not run.manual)
    return max((run.submitted_s or run.scheduled_s for run in finished), default=0)


def _open_failures(cron: Cron, runs: list[Run]) -> list[Run]:
    """A failure stays open while it is being repeated, so that a rerun that fails too is no new problem."""
    success_s = _last_success_s(cron)
    finished = [run for run in cron.runs.values() if run.outcome == "finished"]
    last_finished = {run.scheduled_s: run.number for run in finished}
    last_triggered = max((run.number for run in finished if not is_for_schedule(cron, run)), default=0)

    by_time = {}
    for run in runs:
        if not run.has_failed or run.ended_s <= success_s or run.number < last_finished.get(run.scheduled_s, 0):
            continue
        if run.number < last_triggered and not is_for_schedule(cron, run):
            continue  # neither was for a scheduled time
        if run.scheduled_s not in cron.finished:
            by_time[run.scheduled_s] = run
    return sorted(by_time.values(), key=lambda run: run.number)


def _open_misses(cron: Cron, runs: list[Run], now_s: int) -> list[Run]:
    if cron.spec.timing.overlap == "queue":
        return []  # each missed time is owed, or has been given up
    success_s = _last_success_s(cron)
    recent = (run for run in runs if run.is_missed and (run.ended_s > success_s or now_s - run.ended_s < MIN_MISSED_S))
    return [run for run in recent if not _is_made_up_for(cron, run)]


def _is_made_up_for(cron: Cron, missed: Run) -> bool:
    times_s = times_within(cron.schedule, missed.scheduled_s, missed.until_s)
    return all(time_s in cron.finished for time_s in islice(times_s, MAX_COMPARED_TIMES))
