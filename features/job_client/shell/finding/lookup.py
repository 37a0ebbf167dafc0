"""Finds jobs, live or ended, and reads their logs."""

import time
from collections.abc import Iterable, Iterator, Sequence
from typing import Any, Literal, overload

import msgspec

from mesos_actor.features.jobs.report.interruptions import interruptions_note
from mesos_actor.features.jobs.summary import AGAIN_LABEL, CRON_LABEL, is_rerun, kind_of, state_of
from mesos_actor.protocol.errors import InvalidInput, NotFound, Unanswered, Unavailable
from mesos_actor.protocol.ids import FrameworkId, id_number
from mesos_actor.protocol.messages.history import ENDED_JOBS, FORGOTTEN_JOBS, MAX_IDS, QueryHistory
from mesos_actor.protocol.messages.questions import MAX_PAGE, OperationResult, Query
from mesos_actor.protocol.ownership import may_act_for
from mesos_actor.runtime.client import Client, new_id, read_pages
from mesos_actor.runtime.progress import activity, tell_once
lazy from mesos_actor.features.jobs.hosting.log import JobLog
lazy from mesos_actor.features.jobs.hosting.submission import SUBMISSION, Submission, read_state
lazy from mesos_actor.protocol.messages.jobs import JobPage, ReadJob
lazy from mesos_actor.protocol.rows.jobs import ForgottenJobs, Interruptions, JobRow, PastJob
lazy from mesos_actor.protocol.rows.tasks import PastTask
lazy from mesos_actor.protocol.suggestions import command

MAX_RUNS = 10
"""The default number of a cron job's ended runs that are read."""
READ_AGAIN_S = 0.02
"""The pause before a refused read of a job's log is repeated."""


def label(job: JobRow) -> str:
    """Return how a message names a job: `count (12)`."""
    return f"{job['name']} ({job['number']})"


def id_lists(ids: Sequence[object]) -> Iterator[str]:
    """Yield the ids with commas between them, as many at a time as one question to the history takes."""
    for start in range(0, len(ids), MAX_IDS):
        yield ",".join(map(str, ids[start : start + MAX_IDS]))


@overload
async def read_history(
    client: Client, table: Literal["tasks"], match: dict[str, str], most: int = 0, **query: Any
) -> list[PastTask]: ...
@overload
async def read_history(
    client: Client, table: Literal["frameworks"], match: dict[str, str], most: int = 0
) -> list[PastJob]: ...
async def read_history(
    client: Client, table: Literal["tasks", "frameworks"], match: dict[str, str], most: int = 0, **query: Any
) -> list[Any]:
    """Return the newest `most` rows of the history (0: all); none if the cluster keeps no history, or cannot now.
    `query` has further fields of QueryHistory."""
    found: list[Any] = []
    try:
        async for rows in read_pages(client, QueryHistory(new_id(), table, match, **query), most):
            found += rows
    except InvalidInput:
        return []
    except Unavailable as error:
        _tell_of_gap(error)
    return found


async def read_ended_jobs(client: Client, match: dict[str, str], most: int = 0) -> list[JobRow]:
    """Return the `most` jobs (0: all) that ended last among those that match, the last first.

    `match` has fields of `JobFilter`. While the history cannot be read, the registry answers, and the user is told.
    Raises Unavailable if no leader answers.
    """
    try:
        return await _read_ended(client, match, most)
    except Unanswered:
        raise
    except Unavailable as error:
        _tell_of_gap(error)
        return await _read_ended(client, match | {"without_history": ""}, most)


async def _read_ended(client: Client, match: dict[str, str], most: int) -> list[JobRow]:
    found: list[JobRow] = []
    with activity("reading ended jobs") as reading:
        async for rows in read_pages(client, Query(new_id(), ENDED_JOBS, match), most):
            found += rows
            reading.text = f"reading ended jobs: {len(found):,} so far"
    return found


def _tell_of_gap(error: Unavailable) -> None:
    tell_once(f"older jobs and tasks are left out, because the history cannot be read: {error}")


async def read_forgotten(client: Client) -> ForgottenJobs:
    """Return which jobs the cluster may have forgotten. Raises Unavailable."""
    rows: list[ForgottenJobs] = await client.query(FORGOTTEN_JOBS)
    return rows[0]


def explain_forgotten(forgotten: ForgottenJobs, number: int) -> str:
    """Say why the cluster does not know the job with this number, if it may once have known it; else return ""."""
    if any(first <= number <= last for first, last in forgotten["lost_in_restores"]):
        return f"the outcome of job {number} is unknown, because the cluster was restored from an older backup"
    if number <= forgotten["last_number"]:
        return f"the outcome of job {number} is unknown, because {describe_horizon(forgotten)}"
    return ""


def describe_horizon(forgotten: ForgottenJobs) -> str:
    """Say up to when jobs are forgotten."""
    until = time.strftime("%Y-%m-%d %H:%M", time.localtime(forgotten["until_us"] / 1e6))
    return f"the cluster has forgotten jobs that ended up to {until} (see history_max_age and history_max_bytes)"


async def runs_of(client: Client, cron_job: JobRow, most: int = MAX_RUNS) -> list[JobRow]:
    """Return the batches of a cron job that are live, and at least the `most` that ended last; oldest first."""
    cron_id = cron_job["framework_id"]
    named = await client.query("frameworks", {"name": cron_job["name"]})
    runs = [job for job in named if job["labels"].get(CRON_LABEL) == cron_id]
    if len(runs) < most:
        runs += await read_ended_jobs(client, {"cron_ids": cron_id}, most)
    return sorted(distinct(runs), key=lambda run: run["number"])


def distinct(jobs: Iterable[JobRow]) -> list[JobRow]:
    """Return the last row of each job. A job may end between two questions, and is then in both answers."""
    return list({job["framework_id"]: job for job in jobs}.values())


async def latest_run(client: Client, job: JobRow) -> JobRow:
    """Return a cron job's latest run, and any other job itself. Raises NotFound before the first run."""
    if kind_of(job) != "cron":
        return job
    if not (runs := await runs_of(client, job, most=1)):
        raise NotFound(f"{label(job)} has not run yet; to run it now: {command('cron', 'trigger', job['number'])}")
    if AGAIN_LABEL in runs[-1]["labels"]:  # a rerun does not make an old run the latest
        runs = [run for run in await runs_of(client, job) if AGAIN_LABEL not in run["labels"]] or runs
    return runs[-1]


async def attempts_of(client: Client, job: JobRow) -> list[JobRow]:
    """Return a batch with the batches that it reruns and that rerun it, oldest first; any other job alone.

    If the first has AGAIN_LABEL, the attempts before it are forgotten, or another user's.
    """
    attempts = [job]
    if kind_of(job) != "batch":
        return attempts

    while earlier_id := attempts[0]["labels"].get(AGAIN_LABEL):
        earlier = await client.query("frameworks", {"framework_id": earlier_id})
        if not earlier or earlier[0]["number"] >= attempts[0]["number"]:
            break
        attempts.insert(0, earlier[0])

    attempts = _of_last_owner(attempts)
    owner = attempts[0]["principal"]
    recent = await client.query("frameworks", {"name": job["name"]})
    while True:
        later = [other for other in recent if is_rerun(other, attempts[-1], owner)]
        if not later:
            ended = await read_ended_jobs(client, {"reruns_of": attempts[-1]["framework_id"]}, MAX_PAGE)
            later = [other for other in ended if is_rerun(other, attempts[-1], owner)]
        if not later:
            return attempts
        attempts.append(min(later, key=lambda other: other["number"]))


async def read_interruptions(client: Client, job: JobRow) -> str:
    """Return the line about the interrupted tasks of a batch and its earlier attempts; empty if the history has none.
    Raises Unavailable."""
    attempts = await attempts_of(client, job) if AGAIN_LABEL in job["labels"] else [job]
    causes: list[Interruptions] = []
    for ids in id_lists([attempt["framework_id"] for attempt in attempts]):
        for row in await read_history(client, "frameworks", {"framework_id": ids}):
            causes += row.get("interruptions", ())
    return interruptions_note(causes, job)


def _of_last_owner(chain: list[JobRow]) -> list[JobRow]:
    """Return the end of a chain of reruns that is one job. A colleague's rerun begins a new job."""
    start = 0
    for place, job in enumerate(chain):
        if not may_act_for(chain[start]["principal"], job["principal"]):
            start = place
    return chain[start:]


def without_skipped(attempts: Sequence[JobRow]) -> list[JobRow]:
    """Leave out the reruns that were skipped, which have changed nothing. The last one left has the job's outcome."""
    return [attempts[0], *(job for job in attempts[1:] if state_of(job) != "skipped")]


async def read_log(client: Client, framework_id: str) -> tuple[Submission, dict[str, bytes]]:
    """Return a job's submission and its scheduler's records. Raises InvalidInput, Unavailable."""
    log = JobLog()
    page = JobPage((), 0, has_more=True)
    while page.has_more:
        result = await _read_page(client, ReadJob(new_id(), FrameworkId(framework_id), page.next_index))
        asked_index = page.next_index
        page = msgspec.msgpack.decode(result.data, type=JobPage)
        if page.next_index - len(page.chunks) > asked_index:  # the log begins anew, as when it has moved to the history
            log = JobLog()
        log.replay(page.chunks)

    if not log.state.get(SUBMISSION):
        number = id_number(framework_id)
        raise NotFound(
            f"the cluster has not kept the definition of job {number}; for its tasks: {command('tasks', number)}"
        )
    return read_state(log.state)


async def _read_page(client: Client, request: ReadJob) -> OperationResult:
    deadline_s = time.monotonic() + client.timeout_s
    while True:
        try:
            return await client.request(request)
        except Unavailable:  # the leader refuses while a live job's log is being written
            if time.monotonic() > deadline_s:
                raise
        await client.sleep(READ_AGAIN_S)
