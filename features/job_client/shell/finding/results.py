"""Finds the task that has the results of each instance of a job, and the instances that have no such task."""

from typing import NamedTuple

from mesos_actor.actors.master_parts.problems.problem import named
from mesos_actor.features.job_client.shell.finding.lookup import attempts_of, latest_run, without_skipped
from mesos_actor.features.job_client.shell.finding.report import LAG_PAUSES_S, read_batch_logs
from mesos_actor.features.job_client.shell.finding.tasks import JobTarget, chosen_tasks
from mesos_actor.features.jobs.report.instances import InstanceRange, newest_instances
from mesos_actor.features.jobs.summary import AGAIN_LABEL, instance_of, kind_of, state_of
from mesos_actor.protocol.errors import InvalidInput, NotFound
from mesos_actor.protocol.suggestions import command
from mesos_actor.runtime.client import Client
lazy from mesos_actor.protocol.rows.tasks import TaskRow

MAX_NAMED = 5
"""The most instances that a message about missing results names."""


class ResultTasks(NamedTuple):
    """The tasks from which a job's files are copied."""

    by_instance: dict[str, TaskRow]
    is_single: bool
    """Whether only one instance is meant. That does not depend on how many have run."""
    gap: str = ""
    """Says whose results are missing, or may be; empty if every instance has its results."""


async def find_result_tasks(client: Client, target: JobTarget) -> ResultTasks:
    """Return the newest task of each of the target's instances. Raises NotFound if none has one, and Unavailable."""
    if target.part:
        return ResultTasks(await _by_instance(client, target), is_single=True)

    job = await latest_run(client, target.job)
    target = JobTarget(job)
    attempts = without_skipped(await attempts_of(client, job))
    try:
        logs = await read_batch_logs(client, attempts)
    except InvalidInput as error:
        # The definition of a large batch that has finished may have been dropped. All its instances have run.
        has_all_run = state_of(attempts[-1]) == "finished" and AGAIN_LABEL not in attempts[0]["labels"]
        is_whole = has_all_run and isinstance(error, NotFound)
        gap = "" if is_whole else f"the job may have had more instances than these: {error}"
        tasks = await _by_instance(client, target)
        return ResultTasks(tasks, len(tasks) == 1, gap)

    if not logs:
        tasks = await _by_instance(client, target)
        wanted = max(len(tasks), job["progress"]["wanted"] if "progress" in job else 0)
        gap = f"only {len(tasks):,} of {wanted:,} have a task" if wanted > len(tasks) else ""
        if kind_of(job) == "batch" and "progress" not in job and state_of(job) != "finished":  # a job of `run`
            gap = f"the job has not finished, so some instances may not have run; for one, name it: {min(tasks)}"
        return ResultTasks(tasks, wanted == 1, gap)

    parts = [part for part in newest_instances(logs) if part.state != "not needed"]
    tasks = await _await_last_tasks(client, target, parts)
    missing = [part.name(index) for part in parts for index in part.indexes if part.name(index) not in tasks]
    unfinished = [part.name(index) for part in parts if part.state != "finished" for index in part.indexes]
    is_single = sum(group.instances for group in logs[0].spec.task) == 1
    gap = ""
    if missing:
        gap = f"there is no task of {named(missing, MAX_NAMED)}; see: {command('show', job['number'])}"
    elif unfinished and not is_single:  # among many folders, a half-written file would pass for a result
        gap = f"these have not finished: {named(unfinished, MAX_NAMED)}; see: {command('show', job['number'])}"
    elif AGAIN_LABEL in attempts[0]["labels"]:
        gap = f"job {attempts[0]['number']} reruns a forgotten job or another user's"
    return ResultTasks(tasks, is_single, gap)


async def _by_instance(client: Client, target: JobTarget) -> dict[str, TaskRow]:
    return {instance_of(task["task_id"]): task for task in await chosen_tasks(client, target)}


async def _await_last_tasks(client: Client, target: JobTarget, parts: list[InstanceRange]) -> dict[str, TaskRow]:
    """Return each instance's current task. The leader can forget short tasks before the history has recorded them, so
    this may query a second time.
    """
    tasks = _without_outdated(await _by_instance(client, target), parts)
    if all(part.name(index) in tasks for part in parts if part.state == "finished" for index in part.indexes):
        return tasks

    await client.sleep(sum(LAG_PAUSES_S))
    return _without_outdated(await _by_instance(client, target), parts)


def _without_outdated(tasks: dict[str, TaskRow], parts: list[InstanceRange]) -> dict[str, TaskRow]:
    """Return only the tasks of the instances' current attempts. The files of an earlier attempt must not pass for those
    of a later one that has not started, or is forgotten.
    """
    current = {}
    for part in parts:
        for index in part.indexes:
            task = tasks.get(part.name(index))
            if task is None or task["framework_id"] != part.job["framework_id"]:
                continue
            if part.state != "finished" or part.record is None or task["task_id"] == part.task_id(index):
                current[part.name(index)] = task
    return current
