"""Checks that of two deployments whose plans have seen the same version of a job, at most one changes that job."""

from collections.abc import Iterator

from mesos_actor.simulation.judge.facts import Facts
from mesos_actor.simulation.judge.promises import Breach, Promise
from mesos_actor.simulation.judge.record import NEVER


def check_deployments(facts: Facts) -> Iterator[Breach]:
    """Yield a breach for each accepted change whose version another change had replaced."""
    if facts.record.restores:
        return  # a backup has an older version

    replaced: set[tuple[str, str]] = set()
    accepted = (change for change in facts.record.guarded_changes if change.done_s < NEVER)
    for change in sorted(accepted, key=lambda change: change.done_s):
        if (change.job_id, change.seen) in replaced:
            text = f"the job {change.job_id} has taken two changes whose plans had seen the same version"
            yield Breach(Promise.PLANS_ARE_CURRENT, change.done_s, text)
        replaced.add((change.job_id, change.seen))
