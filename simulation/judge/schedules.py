"""Checks that every cron job submits a run at each of its times, and obeys its `overlap`."""

from collections.abc import Iterator
from datetime import datetime
from itertools import combinations, dropwhile, pairwise, takewhile
from zoneinfo import ZoneInfo

from cronsim import CronSim, CronSimError

from mesos_actor.simulation.judge.facts import IN_FLIGHT_S, PATIENCE_S, Facts
from mesos_actor.simulation.judge.promises import Breach, Promise
from mesos_actor.simulation.judge.record import NEVER, CronJob, JobTrace


def check_schedules(facts: Facts) -> Iterator[Breach]:
    """Yield a breach for each run that has come too early for `overlap`, and for each time without a run."""
    if facts.record.restores:
        return  # a backup knows only the older runs, and its cron jobs are held

    for cron in facts.record.cron_jobs:
        runs = [job for job in facts.record.jobs if job.cron_id == cron.job_id]
        exclusive = [run for run in runs if not _may_overlap(cron, run, facts.record.epoch_s)]
        yield from _check_overlap(facts, cron, exclusive)
        yield from _check_skips(facts, cron, exclusive)
        yield from _check_times(facts, cron, runs)
        yield from _check_queue(facts, cron, runs)


def scheduled_s(run: JobTrace, epoch_s: float) -> float:
    """Return the time that a run is for, on the record's clock."""
    return datetime.fromisoformat(run.scheduled).timestamp() - epoch_s


def _may_overlap(cron: CronJob, run: JobTrace, epoch_s: float) -> bool:
    """Whether the run may be of a backfill whose user has asked for several runs at once."""
    wide = (request for request in cron.backfills if request.max_running > 1 and request.sent_s <= run.submitted_s)
    return any(request.covers(scheduled_s(run, epoch_s)) for request in wide)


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
    """Under `skip` and `queue`, the tasks of two runs never work at once. No change of leader excuses that."""
    if not cron.overlaps <= {"skip", "queue"}:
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

    served_s = {scheduled_s(run, record.epoch_s) for run in runs}
    until_s = min(cron.changed_s, record.end_s) - PATIENCE_S
    for due_s in takewhile(lambda time_s: time_s < until_s, _due_times_s(cron, record.epoch_s)):
        if due_s in served_s or not facts.is_calm(due_s, due_s + PATIENCE_S):
            continue
        is_busy = any(run.submitted_s - IN_FLIGHT_S <= due_s <= run.ended_s + IN_FLIGHT_S for run in runs)
        may_wait = not cron.overlaps.isdisjoint(("skip", "queue")) or ("replace" in cron.overlaps and cron.backfills)
        if not (is_busy and may_wait):
            yield Breach(Promise.SCHEDULES_ARE_KEPT, due_s, f"{cron.name} was due, and has submitted no run")
            return


def _check_queue(facts: Facts, cron: CronJob, runs: list[JobTrace]) -> Iterator[Breach]:
    """Under `queue`, no time runs before an earlier one has had its run. No outage excuses that."""
    record = facts.record
    if cron.overlaps != {"queue"} or cron.is_triggered or facts.has_wrong_clock():
        return

    first_run_s = {scheduled_s(run, record.epoch_s): run.submitted_s for run in reversed(runs)}
    until_s = min(cron.changed_s, record.end_s)
    # The schedule begins when the job's scheduler first starts, which its first run shows.
    times_s = takewhile(lambda time_s: time_s < until_s, _due_times_s(cron, record.epoch_s))
    own_s = (time_s for time_s in times_s if not any(request.covers(time_s) for request in cron.backfills))
    for earlier_s, later_s in pairwise(dropwhile(lambda time_s: time_s not in first_run_s, own_s)):
        if first_run_s.get(later_s, NEVER) < first_run_s.get(earlier_s, NEVER):
            text = f"{cron.name} has run its time {later_s:.0f} s before its time {earlier_s:.0f} s"
            yield Breach(Promise.SCHEDULES_ARE_KEPT, first_run_s[later_s], text)
            return


def _due_times_s(cron: CronJob, epoch_s: float) -> Iterator[float]:
    return times_after_s(cron, epoch_s, cron.accepted_s + IN_FLIGHT_S)


def times_after_s(cron: CronJob, epoch_s: float, after_s: float) -> Iterator[float]:
    """Yield the job's times after `after_s`; none if the schedule has a form that only the cluster reads."""
    start = datetime.fromtimestamp(max(0, epoch_s + after_s), ZoneInfo(cron.time_zone))
    try:
        times = CronSim(cron.schedule, start)
    except CronSimError:
        return
    yield from (time.timestamp() - epoch_s for time in times)
