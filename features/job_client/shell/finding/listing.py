"""Selects the jobs of a list: live jobs, and then ended ones. A cron job's ended runs take one line."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, NamedTuple

from mesos_actor.features.job_client.shell.finding.lookup import distinct, id_lists, is_rerun, read_ended_jobs
from mesos_actor.features.jobs.summary import AGAIN_LABEL, CRON_LABEL, has_ended, kind_of, state_of
from mesos_actor.protocol.task_state import ENDED_JOB_STATES
from mesos_actor.runtime.client import Client

if TYPE_CHECKING:
    from mesos_actor.protocol.rows.jobs import JobRow


class JobSelection(NamedTuple):
    """A filter that selects the jobs to list. An empty field selects all."""

    owner: str = ""
    state: str = ""
    since_us: int = 0
    until_us: int = 0
    """The period in which they ended. A period without an end includes the live jobs."""

    def has_live(self, job: JobRow) -> bool:
        """Whether this live job is selected."""
        return self.owner in ("", job["principal"]) and self.state in ("", state_of(job)) and not self.until_us


class JobList(NamedTuple):
    """A list of jobs: the live ones, oldest first, and then the ended ones, the last to end first."""

    jobs: list[JobRow]
    has_more: bool
    reruns: dict[str, int]
    """A job's id -> the number of the batch that has run it again."""


async def list_jobs(client: Client, selection: JobSelection, most_ended: int) -> JobList:
    """Return the selected live jobs, `most_ended` ended ones (0: all), and of each live cron job its last selected run.
    Raises Unavailable."""
    all_live = [job for job in await client.query("frameworks") if not has_ended(job)]
    live = list(filter(selection.has_live, all_live))
    if selection.state not in ("", *ENDED_JOB_STATES):
        return JobList(live, has_more=False, reruns={})

    match = {name: str(value) for name, value in selection._asdict().items() if value}
    ended = await read_ended_jobs(client, match, most_ended and most_ended + 1)
    has_more = 0 < most_ended < len(ended)
    if has_more:
        ended.pop()

    with_live_run = {job["labels"].get(CRON_LABEL) for job in live}
    cron_jobs = [job for job in all_live if kind_of(job) == "cron" and job["framework_id"] not in with_live_run]
    cron_jobs = [job for job in cron_jobs if selection.owner in ("", job["principal"])]
    ended += await _read_related(client, "cron_ids", cron_jobs, match | {"latest_runs": ""})
    ended.sort(key=lambda job: job.get("since_us", 0), reverse=True)
    return JobList(distinct([*live, *ended]), has_more, await _find_reruns(client, ended, all_live))


async def _find_reruns(client: Client, ended: Sequence[JobRow], live: Sequence[JobRow]) -> dict[str, int]:
    unfinished = [job for job in ended if kind_of(job) == "batch" and state_of(job) != "finished"]
    by_id: dict[str, JobRow] = {job["framework_id"]: job for job in unfinished}
    reruns: dict[str, int] = {}
    for later in (*live, *await _read_related(client, "reruns_of", unfinished, {})):
        earlier = by_id.get(later["labels"].get(AGAIN_LABEL, ""))
        if earlier is not None and is_rerun(later, earlier):
            reruns[earlier["framework_id"]] = later["number"]
    return reruns


async def _read_related(client: Client, relation: str, jobs: Sequence[JobRow], match: dict[str, str]) -> list[JobRow]:
    found = []
    for ids in id_lists([job["framework_id"] for job in jobs]):
        found += await read_ended_jobs(client, match | {relation: ids})
    return found
