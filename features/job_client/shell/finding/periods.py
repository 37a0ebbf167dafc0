"""Finds the tasks that a job has run during a period: in replaced instances, in reruns, and in a cron job's runs."""

import contextlib
import math

from mesos_actor.features.job_client.shell.finding.lookup import (
    attempts_of,
    distinct,
    id_lists,
    read_ended_jobs,
    read_history,
)
from mesos_actor.features.job_client.shell.finding.names import find_job
from mesos_actor.features.job_client.shell.finding.tasks import JobTarget, is_live, tasks_of_attempt
from mesos_actor.features.jobs.summary import CRON_LABEL, has_ended, kind_of
from mesos_actor.protocol.errors import NotFound
from mesos_actor.runtime.client import Client
from mesos_actor.runtime.moments import Period
lazy from mesos_actor.protocol.rows.jobs import JobRow
lazy from mesos_actor.protocol.rows.tasks import TaskRow


async def in_all_runs(client: Client, target: JobTarget, job_word: str) -> JobTarget:
    """Return a target in a cron job's run as one in the cron job itself, unless `job_word` names that run. `resolve`
    takes `nightly.0` for the instance of the latest run.
    """
    cron_id = target.job["labels"].get(CRON_LABEL)
    if not cron_id:
        return target
    with contextlib.suppress(NotFound):  # the name of a group of tasks
        if kind_of(await find_job(client, job_word)) != "cron":
            return target
    return JobTarget(await find_job(client, cron_id), target.part)


async def tasks_during(client: Client, target: JobTarget, period: Period) -> list[TaskRow]:
    """Return the target's tasks that have run at some time of the period, oldest first."""
    if kind_of(target.job) == "cron":
        jobs = await _runs_during(client, target.job, period)
    else:
        jobs = [target.job] if target.names_attempt() else await attempts_of(client, target.job)

    until_us = 0 if math.isinf(period.until_us) else int(period.until_us) + 1
    tasks = []
    for job in jobs:
        part = JobTarget(job, target.part)
        tasks += await tasks_of_attempt(client, part, since_us=period.since_us, until_us=until_us)
    return sorted((task for task in tasks if ran_during(task, period)), key=lambda task: task["launched_us"])


def ran_during(task: TaskRow, period: Period) -> bool:
    """Whether a task has run at some time of the period."""
    return task["launched_us"] <= period.until_us and (is_live(task) or task["updated_us"] >= period.since_us)


async def _runs_during(client: Client, cron_job: JobRow, period: Period) -> list[JobRow]:
    cron_id = cron_job["framework_id"]
    named = await client.query("frameworks", {"name": cron_job["name"]})
    live = [job for job in named if job["labels"].get(CRON_LABEL) == cron_id and not has_ended(job)]
    ended = await read_ended_jobs(client, {"cron_ids": cron_id, "since_us": str(period.since_us)})
    runs = distinct([*live, *ended])

    # Each run costs several questions, and a night of last week may have been followed by thousands.
    too_late: set[str] = set()
    if not math.isinf(period.until_us):
        for ids in id_lists([run["framework_id"] for run in runs]):
            past = await read_history(client, "frameworks", {"framework_id": ids})
            too_late.update(job["framework_id"] for job in past if job["submitted_us"] > period.until_us)
    return [run for run in runs if run["framework_id"] not in too_late]
