"""Checks that a backfill runs each of its times once, within its limit, and nothing after it was cancelled."""

from collections import defaultdict
from collections.abc import Iterator
from itertools import takewhile

from mesos_actor.simulation.judge.facts import IN_FLIGHT_S, PATIENCE_S, Facts
from mesos_actor.simulation.judge.promises import Breach, Promise
from mesos_actor.simulation.judge.record import NEVER, CronJob, JobTrace
from mesos_actor.simulation.judge.schedules import scheduled_s, times_after_s


def check_backfills(facts: Facts) -> Iterator[Breach]:
    """Yield the breaches of the cron jobs that have had a backfill."""
    record = facts.record
    if record.restores:
        return  # a backup knows only the older runs

    for cron in (cron for cron in record.cron_jobs if cron.backfills):
        runs = [job for job in record.jobs if job.cron_id == cron.job_id and job.ids and not job.is_rerun]
        # Only a backfill runs a time from before the job existed.
        backfilled = [run for run in runs if scheduled_s(run, record.epoch_s) < cron.accepted_s - PATIENCE_S]
        yield from _check_repeats(facts, cron, runs)
        yield from _check_limit(facts, cron, backfilled)
        yield from _check_cancellation(facts, cron, backfilled)
        yield from _check_progress(facts, cron, runs)


def _check_repeats(facts: Facts, cron: CronJob, runs: list[JobTrace]) -> Iterator[Breach]:
    by_time = defaultdict[float, list[JobTrace]](list)
    for run in runs:
        by_time[scheduled_s(run, facts.record.epoch_s)].append(run)

    for time_s, of_time in by_time.items():
        requests = [request for request in cron.backfills if request.covers(time_s)]
        if not requests or (cron.is_triggered and time_s >= cron.accepted_s - PATIENCE_S):
            continue  # a triggered run may have the very second of a scheduled one

        # Only a run that has not finished, or a request with `again`, allows one more.
        counted = [run for run in of_time if run.outcome in ("", "finished")]
        if len(counted) > 1 + sum(request.again for request in requests):
            text = f"{cron.name} has {len(counted)} runs for {counted[0].scheduled}"
            yield Breach(Promise.BACKFILLS_ARE_EXACT, counted[-1].submitted_s, text)


def _check_limit(facts: Facts, cron: CronJob, runs: list[JobTrace]) -> Iterator[Breach]:
    for place, run in enumerate(runs):
        noticed_s = run.submitted_s + IN_FLIGHT_S
        limit = max((request.max_running for request in cron.backfills if request.sent_s <= run.submitted_s), default=0)
        others = sum(min(earlier.ended_s, facts.record.end_s) > noticed_s for earlier in runs[:place])
        if others >= limit and facts.calm.on().holds(run.submitted_s, noticed_s):
            text = f"{cron.name} has submitted its run for {run.scheduled} beside {others}, and the limit is {limit}"
            yield Breach(Promise.BACKFILLS_ARE_EXACT, run.submitted_s, text)
            return


def _check_cancellation(facts: Facts, cron: CronJob, runs: list[JobTrace]) -> Iterator[Breach]:
    for cancellation in cron.backfill_cancellations:
        if any(request.done_s > cancellation.sent_s for request in cron.backfills):
            continue
        for run in runs:
            is_late = run.submitted_s > cancellation.done_s + IN_FLIGHT_S
            if is_late and facts.is_calm(cancellation.sent_s, run.submitted_s):
                text = f"{cron.name} has submitted its run for {run.scheduled} after the backfill was cancelled"
                yield Breach(Promise.BACKFILLS_ARE_EXACT, run.submitted_s, text)
                return


def _check_progress(facts: Facts, cron: CronJob, runs: list[JobTrace]) -> Iterator[Breach]:
    """The job is not idle for long while a time of a backfill has had no run."""
    record = facts.record
    if record.has_teams or record.time_limits or facts.has_wrong_clock():
        return  # the leader may refuse a run, which is then in no record

    first_run_s = {scheduled_s(run, record.epoch_s): run.submitted_s for run in reversed(runs)}
    every_run = [job for job in record.jobs if job.cron_id == cron.job_id]
    end_s = min(cron.changed_s, record.end_s, *(request.sent_s for request in cron.backfill_cancellations))
    for request in (request for request in cron.backfills if request.done_s < NEVER):
        times_s = takewhile(request.covers, times_after_s(cron, record.epoch_s, request.since_s - 1))
        last_start_s = max((first_run_s.get(time_s, NEVER) for time_s in times_s), default=0)
        for from_s in (request.done_s, *(run.ended_s for run in every_run if run.ended_s > request.done_s)):
            to_s = from_s + PATIENCE_S
            is_idle = not any(run.submitted_s < to_s and run.ended_s > from_s for run in every_run)
            if to_s < min(last_start_s, end_s) and is_idle and facts.is_calm(from_s, to_s):
                yield Breach(Promise.BACKFILLS_ARE_EXACT, to_s, f"{cron.name} is idle, and its backfill is not done")
                return
