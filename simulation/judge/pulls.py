"""Checks that a task's wait for its image is not ended by a deadline while the pull advances, nor by a short outage of
the image registry.
"""

from collections.abc import Iterator

from mesos_actor.simulation.judge.capacity import LEAVING_S
from mesos_actor.simulation.judge.facts import Facts
from mesos_actor.simulation.judge.outages import RECOVERY_S
from mesos_actor.simulation.judge.promises import Breach, Promise
from mesos_actor.simulation.judge.record import EndedBy, ImageWait, JobTrace, TroubleKind

OUTAGE_S = 590
"""The longest outage of an image registry that a pull must survive. Users are promised ten minutes, by a host's clock,
which may run fast.
"""
ADVANCING_S = 5
"""The time since its last byte within which a pull counts as advancing."""


def check_pulls(facts: Facts) -> Iterator[Breach]:
    """Yield a breach for each wait that was given up too early, or that its own scheduler has cut short."""
    jobs = {job_id: job for job in facts.record.jobs for job_id in job.ids}
    for wait in facts.record.image_waits:
        stalled_s = wait.end_s - wait.advanced_s
        if wait.is_given_up and stalled_s < OUTAGE_S:
            text = f"the pull of {wait.task_id} has failed after an outage of only {stalled_s:.0f} s"
            yield Breach(Promise.PULLS_ARE_AWAITED, wait.end_s, text)

        job = jobs.get(wait.job_id)
        is_cut_short = wait.killed_by is EndedBy.SCHEDULER and stalled_s < ADVANCING_S
        if is_cut_short and job is not None and not _may_have_other_cause(facts, job, wait):
            text = f"{wait.task_id} of {job.name} was killed while the pull of its image advanced"
            yield Breach(Promise.PULLS_ARE_AWAITED, wait.end_s, text)


def _may_have_other_cause(facts: Facts, job: JobTrace, wait: ImageWait) -> bool:
    """Whether there was a request, a trouble other than a pull, the end of a rented host, or a bad end of another of
    the job's tasks.
    """
    record = facts.record
    if any(request.sent_s <= wait.end_s for request in job.requests):
        return True
    if any(wait.start_s <= version.sent_s <= wait.end_s for version in job.versions):
        return True
    if wait.end_s >= facts.hosts[wait.host].ends_s - LEAVING_S:  # by Exemption.HOST_LEAVES
        return True

    troubles = (trouble for trouble in record.troubles if trouble.kind is not TroubleKind.PULL)
    if any(trouble.start_s <= wait.end_s and trouble.end_s >= wait.start_s - RECOVERY_S for trouble in troubles):
        return True

    waits = (other for other in record.image_waits if other.job_id == wait.job_id)
    if any(other.killed_by not in (EndedBy.NOBODY, EndedBy.SCHEDULER) for other in waits):
        return True

    processes = (process for process in record.processes if process.job_id == wait.job_id)
    return any(wait.start_s <= process.end_s < wait.end_s and not process.has_succeeded for process in processes)
