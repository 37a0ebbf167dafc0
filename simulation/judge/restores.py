"""Checks that a restore from a backup repeats no work by itself. The promise `success-counts-once` covers the time
after the release.
"""

from collections.abc import Iterator

from mesos_actor.simulation.judge.batches import QUEUE_S
from mesos_actor.simulation.judge.facts import IN_FLIGHT_S, Facts
from mesos_actor.simulation.judge.promises import Breach, Promise
from mesos_actor.simulation.judge.record import Restore


def check_restores(facts: Facts) -> Iterator[Breach]:
    """Yield the breaches of all restores."""
    for restore in facts.record.restores:
        yield from _check_hold(facts, restore)
        yield from _check_cron_times(facts, restore)


def _check_hold(facts: Facts, restore: Restore) -> Iterator[Breach]:
    # What the former leader has sent to a host still starts there.
    from_s = restore.lost_s + IN_FLIGHT_S + QUEUE_S
    for job, _ in facts.batches:
        if job.is_attached or job.accepted_s > restore.backup_s:
            continue
        for process in facts.of_job[job]:
            if from_s < process.start_s < restore.release.sent_s:
                text = f"{facts.instance_of[process]} started after a restore, and nobody had released it"
                yield Breach(Promise.RESTORES_REPEAT_NOTHING, process.start_s, text)


def _check_cron_times(facts: Facts, restore: Restore) -> Iterator[Breach]:
    runs = [job for job, _ in facts.batches if job.cron_id and facts.of_job[job]]
    earlier = {(run.cron_id, run.scheduled) for run in runs if run.submitted_s <= restore.lost_s}
    for run in runs:
        if run.submitted_s > restore.lost_s and (run.cron_id, run.scheduled) in earlier:
            text = f"{run.name} ran for {run.scheduled} both before and after a restore"
            yield Breach(Promise.RESTORES_REPEAT_NOTHING, facts.of_job[run][0].start_s, text)
