"""Checks that every cron job submits a run at each of its times, and obeys its `overlap`."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import datetime
from itertools import combinations, takewhile
from zoneinfo import ZoneInfo

from cronsim import CronSim, CronSimError

from mesos_actor.simulation.judge.facts import IN_FLIGHT_S, PATIENCE_S, Facts
from mesos_actor.simulation.judge.promises import Breach, Promise
from mesos_actor.simulation.judge.record import CronJob, JobTrace


def check_schedules(facts: Facts) -> Iterator[Breach]:
    """Yield a breach for each run that has come too early for `overlap`, and for each time without a run."""
    if facts.record.restores:
        return  # a backup knows only the older runs, and its cron jobs are held

    for cron in facts.record.cron_jobs:
        runs = [job for job in facts.record.jobs if job.cron_id == cron.job_id]
        yield from _check_overlap(facts, cron, runs)
        yield from _check_skips(facts, cron, runs)
        yield from _check_times(facts, cron, runs)


def _check_overlap(facts: Facts, cron: CronJob, runs: list[JobTrace]) -> Iterator[Breach]:
    if "allow" in cron.overlaps:
        return

    for earlier, later in combinations((run for run in runs if run.ids and not run.is_rerun), 2):
        noticed_s = later.submitted_s + IN_FLIGHT_S
        is_active = min(earlier.ended_s, facts.record.end_s) > noticed_s
        if is_active and facts.calm.on().holds(later.submitted_s, noticed_s):
            text = f"{cron.name} has submitted its run for {later.scheduled} while an earlier run was active"
            yield Breach(Promise.SCHEDULES_ARE_KEPT, later.submitted_s, text)
            return


def _check_skips(facts: Facts, cron: CronJob, runs: list[JobTrace]) -> Iterator[Breach]:
    """Under `skip`, the tasks of two runs never work at once. No change of leader excuses that."""
    if cron.overlaps != {"skip"}:
        return

    for earlier, later in combinations((run for run in runs if facts.of_job[run] and not run.is_rerun), 2):
        start_s = facts.of_job[later][0].start_s
        if earlier.requested_s("cancel", "remove") <= start_s:
            continue  # the kills may still be on their way
        working = (process for process in facts.of_job[earlier] if process.works_at(start_s))
        if any(process.ordered_s > start_s and not facts.may_be_given_up(process, start_s) for process in working):
            text = f"the run of {cron.name} for {later.scheduled} has started while that for {earlier.scheduled} ran"
            yield Breach(Promise.SCHEDULES_ARE_KEPT, start_s, text)
            return


def _check_times(facts: Facts, cron: CronJob, runs: list[JobTrace]) -> Iterator[Breach]:
    record = facts.record
    if record.has_teams or record.time_limits or facts.has_wrong_clock():
        return  # the leader may refuse a run, which is then in no record

    served_s = {datetime.fromisoformat(run.scheduled).timestamp() - record.epoch_s for run in runs}
    until_s = min(cron.changed_s, record.end_s) - PATIENCE_S
    for due_s in takewhile(lambda time_s: time_s < until_s, _due_times_s(cron, record.epoch_s)):
        if due_s in served_s or not facts.is_calm(due_s, due_s + PATIENCE_S):
            continue
        is_busy = any(run.submitted_s - IN_FLIGHT_S <= due_s <= run.ended_s + IN_FLIGHT_S for run in runs)
        if not (is_busy and "skip" in cron.overlaps):
            yield Breach(Promise.SCHEDULES_ARE_KEPT, due_s, f"{cron.name} was due, and has submitted no run")
            return


def _due_times_s(cron: CronJob, epoch_s: float) -> Iterator[float]:
    """Yield the job's times from its acceptance on; none if the schedule has a form that only the cluster reads."""
    start = datetime.fromtimestamp(epoch_s + cron.accepted_s + IN_FLIGHT_S, ZoneInfo(cron.time_zone))
    try:
        times = CronSim(cron.schedule, start)
    except CronSimError:
        return
    yield from (time.timestamp() - epoch_s for time in times)
