"""Checks that `status` names a cron job for as long as it owes a time that has failed, and no longer."""

from collections.abc import Iterator

from mesos_actor.simulation.judge.facts import PATIENCE_S, Facts
from mesos_actor.simulation.judge.promises import Breach, Promise
from mesos_actor.simulation.judge.record import CronJob, JobTrace, StatusAnswer
from mesos_actor.simulation.judge.schedules import scheduled_s


def check_owed_times(facts: Facts) -> Iterator[Breach]:
    """Yield a breach for each cron job about whose owed times `status` has been wrong."""
    record = facts.record
    if record.restores:
        return  # a backup knows only the older runs

    for cron in record.cron_jobs:
        runs = [job for job in record.jobs if job.cron_id == cron.job_id and job.ids]
        for answer in record.answers:
            is_calm = facts.is_calm(answer.time_s - PATIENCE_S, answer.time_s)
            if is_calm and answer.time_s < cron.removed_s and (text := _find_untruth(facts, cron, runs, answer)):
                yield Breach(Promise.OWED_TIMES_ARE_TOLD, answer.time_s, text)
                break


def _find_untruth(facts: Facts, cron: CronJob, runs: list[JobTrace], answer: StatusAnswer) -> str:
    """Only what had happened PATIENCE_S before the answer must be in it, and anything later may be."""
    epoch_s = facts.record.epoch_s
    settled_s = answer.time_s - PATIENCE_S
    is_named = any(
        problem.kind == "cron-run-failed" and problem.framework_id == cron.job_id for problem in answer.problems
    )
    failures = [run for run in runs if run.submitted_s <= answer.time_s and run.outcome != "finished"]

    if not is_named:
        for run in failures:
            time_s = scheduled_s(run, epoch_s)
            may_be_paid = any(
                other.scheduled == run.scheduled and other.outcome in ("", "finished")
                for other in runs
                if other.submitted_s <= answer.time_s
            )
            may_be_given_up = any(given.covers(time_s) and given.sent_s <= answer.time_s for given in cron.give_ups)
            if run.ended_s <= settled_s and _is_owed(cron, run, time_s) and not (may_be_paid or may_be_given_up):
                return f"the run of {cron.name} for {run.scheduled} has not finished, and `status` does not say so"
    elif (
        failures
        and not facts.record.time_limits
        and all(_is_settled(cron, run, runs, epoch_s, settled_s) for run in failures)
    ):
        return f"each time of {cron.name} has finished or was given up, and `status` still names a failure"
    return ""


def _is_owed(cron: CronJob, run: JobTrace, time_s: float) -> bool:
    """Whether the run was certainly one of a queue or a backfill, which its cron job has not withdrawn."""
    if run.is_rerun or "replaced by" in run.outcome:
        return False
    if any(request.covers(time_s) for request in cron.backfills):
        is_backfill = time_s < cron.accepted_s - PATIENCE_S
        is_cancelled = any(request.sent_s <= run.ended_s + PATIENCE_S for request in cron.backfill_cancellations)
        return is_backfill and not is_cancelled
    return cron.overlaps == {"queue"} and not cron.is_triggered


def _is_settled(cron: CronJob, run: JobTrace, runs: list[JobTrace], epoch_s: float, by_s: float) -> bool:
    """Whether, after this run's end, its time has certainly finished or was given up."""
    later = (other for other in runs if other.scheduled == run.scheduled and other.submitted_s > run.ended_s)
    if any(other.outcome == "finished" and other.ended_s <= by_s for other in later):
        return True

    # The cron job polls its runs, and a run that it still takes for active is not given up.
    time_s = scheduled_s(run, epoch_s)
    give_ups = (request for request in cron.give_ups if request.covers(time_s))
    return any(run.ended_s + PATIENCE_S <= request.sent_s and request.done_s <= by_s for request in give_ups)
