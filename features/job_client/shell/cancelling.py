"""Ends a job for good, with its live attempts or runs."""

import contextlib
import time
from collections.abc import Sequence
from functools import partial

from mesos_actor.features.job_client.shell.finding.lookup import attempts_of, label, runs_of
from mesos_actor.features.job_client.shell.jobs import instruct
from mesos_actor.features.job_client.shell.waiting import when_over
from mesos_actor.features.jobs.summary import has_ended, kind_of
from mesos_actor.protocol import instructions
from mesos_actor.protocol.errors import InvalidInput, NotFound, Unavailable
from mesos_actor.protocol.messages.scheduler import Teardown
from mesos_actor.protocol.task_state import CANCELLED
from mesos_actor.runtime.connection import Connection, new_id
from mesos_actor.runtime.progress import activity
lazy from mesos_actor.protocol.rows.jobs import JobRow

CANCEL_S = 30.0
"""How long `cancel` waits for the tasks to stop."""


def live_attempts(cluster: Connection, job: JobRow) -> list[JobRow]:
    """Return the job's attempts that have not ended. The newest is first, since it would react to the others' ends."""
    attempts = cluster.ask(partial(attempts_of, job=job))
    return [attempt for attempt in reversed(attempts) if not has_ended(attempt)]


def cancel_job(cluster: Connection, job: JobRow) -> None:
    """Request the end of one attempt, a service, or a cron job with its runs. Raises InvalidInput, Unavailable."""
    if kind_of(job) == "service" and job["state"] == "active":
        # Its scheduler takes the instances out of service first. If it will not or cannot, the leader ends them.
        with contextlib.suppress(InvalidInput, Unavailable):
            instruct(cluster, job["framework_id"], instructions.Remove())
            return
    _tear_down(cluster, job)
    if kind_of(job) != "cron":
        return
    for run in cluster.ask(partial(runs_of, cron_job=job)):
        if not has_ended(run):
            _tear_down(cluster, run)


def _tear_down(cluster: Connection, job: JobRow) -> None:
    with contextlib.suppress(NotFound):  # it has ended since we looked, perhaps by a repetition of this request
        cluster.request(Teardown(job["framework_id"], new_id(), CANCELLED))


def await_cancelled(cluster: Connection, jobs: Sequence[JobRow]) -> list[JobRow]:
    """Return the jobs when their tasks have stopped, or as they are after CANCEL_S."""
    deadline_s = time.monotonic() + CANCEL_S
    rows = []
    for job in jobs:
        with activity(f"waiting for {label(job)} to end"):
            left_s = deadline_s - time.monotonic()
            rows.append(cluster.ask(partial(when_over, framework_id=job["framework_id"], limit_s=left_s)))
    return rows
