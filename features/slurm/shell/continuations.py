"""Submits the continuation of a Slurm job that has ended; see reopening.py."""

from collections.abc import Sequence

from mesos_actor.features.job_client.shell import job_requests
from mesos_actor.features.job_client.shell.finding.lookup import read_log
from mesos_actor.features.slurm.listing import ListingEntry, SlurmJobRow
from mesos_actor.features.slurm.reopening import continuation_of, continued_records
from mesos_actor.features.slurm.scheduler import SlurmJob
from mesos_actor.protocol import instructions
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.passed_variables import KEPT_AFTER_FAILURE_S, KEPT_LABEL
from mesos_actor.runtime.client import Client

_ANEW = "submit it anew with sbatch"


async def continue_job(client: Client, job: SlurmJobRow, entries: Sequence[ListingEntry], *, is_held: bool) -> None:
    """Run these tasks of an ended job again. Raises InvalidInput, Unavailable."""
    if job.owner != job.asker:
        raise InvalidInput(f"job {job.number} has ended, and would run again with your rights; ask {job.user}")
    if job.outcome == "finished":
        raise InvalidInput(f"job {job.number} has completed, so the cluster has deleted its variables; {_ANEW}")
    if job.now_s - job.ended_s >= KEPT_AFTER_FAILURE_S:
        raise InvalidInput(f"job {job.number} has ended too long ago, and its variables are deleted; {_ANEW}")

    submission, kept = await read_log(client, job.framework_id)
    if KEPT_LABEL not in submission.labels:
        raise InvalidInput(f"job {job.number} is from an older sbatch, and its variables are deleted; {_ANEW}")

    continuation = continuation_of(submission, job.framework_id)
    scheduler = SlurmJob(continuation.spec)
    if any(file.is_emptied for file in scheduler.spec.task[0].files):
        raise InvalidInput(f"the cluster has not kept the large script of job {job.number}; {_ANEW}")

    tasks = [(entry.indexes, entry.attempt) for entry in entries]
    records = continued_records(job.request, kept, tasks, is_held=is_held)

    # The cluster creates only one job for an operation id, so a job gets only one continuation.
    message = continuation.message(f"again-{job.framework_id}", scheduler, len(job.request.indexes()), records)
    framework_id = (await client.request(message)).data.decode()

    # The listings show the continuation once its scheduler has begun, and the caller's next `squeue` must see it.
    # If somebody else has continued the job at the same moment, these also reopen the caller's tasks.
    for entry in entries:
        try:
            await job_requests.instruct(client, framework_id, instructions.Reopen(entry.array, entry.attempt))
        except job_requests.JobEnded:
            return
