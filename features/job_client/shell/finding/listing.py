"""Selects the jobs of a list: live jobs, and then ended ones. A cron job's ended runs take one line."""

from collections.abc import Sequence
from typing import NamedTuple

from mesos_actor.features.job_client.shell.finding.lookup import distinct, id_lists, read_ended_jobs
from mesos_actor.features.jobs.selection import MAX_LATER_JOBS, JobSelection, find_reruns, rerun_filters
from mesos_actor.features.jobs.summary import has_ended, unfinished_batches
from mesos_actor.runtime.client import Client
lazy from mesos_actor.protocol.rows.jobs import JobRow


class JobList(NamedTuple):
    """A list of jobs: the live ones, oldest first, and then the ended ones, the last to end first."""

    jobs: "list[JobRow]"  # noqa: UP037 - the class would resolve the lazy import
    has_more: bool
    reruns: dict[str, int]
    """A job's id -> the number of the batch that has run it again."""


async def list_jobs(client: Client, selection: JobSelection, most_ended: int) -> JobList:
    """Return the selected live jobs, `most_ended` ended ones (0: all), and of each live cron job its last selected run.
    Raises Unavailable."""
    all_live = [job for job in await client.query("frameworks") if not has_ended(job)]
    live = list(filter(selection.has_live, all_live))
    if not selection.has_ended_jobs():
        return JobList(live, has_more=False, reruns={})

    match = selection.match()
    ended = await read_ended_jobs(client, match, most_ended and most_ended + 1)
    has_more = 0 < most_ended < len(ended)
    if has_more:
        ended.pop()

    for ids in id_lists(selection.cron_ids(all_live)):
        ended += await read_ended_jobs(client, match | {"cron_ids": ids, "latest_runs": ""})
    ended.sort(key=lambda job: job.get("since_us", 0), reverse=True)
    return JobList(distinct([*live, *ended]), has_more, await _find_reruns(client, ended, all_live))


async def _find_reruns(client: Client, ended: Sequence[JobRow], live: Sequence[JobRow]) -> dict[str, int]:
    unfinished = unfinished_batches(ended)
    others = list(live)
    for match in rerun_filters(unfinished):
        others += await read_ended_jobs(client, match, MAX_LATER_JOBS)
    return find_reruns(unfinished, others)
