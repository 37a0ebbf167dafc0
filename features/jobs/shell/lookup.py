"""Finds jobs, live or ended, and reads their logs."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Literal, overload

import msgspec

from ....protocol.errors import InvalidInput, NotFound, Unavailable
from ....protocol.ids import FrameworkId
from ....protocol.messages.history import QueryHistory
from ....protocol.messages.jobs import JobPage, ReadJob
from ....protocol.ownership import may_act_for
from ....runtime.client import Client, new_id
from ....runtime.progress import tell_once
from ..summary import AGAIN_LABEL, CRON_LABEL, kind_of

if TYPE_CHECKING:
    from ....protocol.rows.jobs import JobRow, PastJob
    from ....protocol.rows.tasks import PastTask
    from ..hosting.submission import Submission


def label(job: JobRow) -> str:
    """Return how a message names a job: `count (12)`."""
    return f"{job['name']} ({job['number']})"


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
    after = None
    try:
        while after != "" and not 0 < most <= len(found):
            rows, after = await client.page(
                QueryHistory(new_id(), table, match, after=after or "", limit=most or 1000, **query)
            )
            found += rows
    except InvalidInput:
        return []
    except Unavailable as error:
        tell_once(f"older jobs and tasks are left out, because the history cannot be read: {error}")
    return found


async def runs_of(client: Client, cron_job: JobRow) -> list[JobRow]:
    """Return the batches that a cron job has started, oldest first."""
    named = await client.query("frameworks", {"name": cron_job["name"]})
    return [job for job in named if job["labels"].get(CRON_LABEL) == cron_job["framework_id"]]


async def latest_run(client: Client, job: JobRow) -> JobRow:
    """Return a cron job's latest run, and any other job itself. Raises NotFound before the first run."""
    if kind_of(job) != "cron":
        return job
    if not (runs := await runs_of(client, job)):
        raise NotFound(f"{label(job)} has not run yet; to run it now: mesos-actor cron trigger {job['number']}")
    return runs[-1]


async def attempts_of(client: Client, job: JobRow) -> list[JobRow]:
    """Return a batch with the batches that it reruns and that rerun it, oldest first; any other job alone.

    If the first has AGAIN_LABEL, the cluster has forgotten the attempts before it.
    """
    attempts = [job]
    if kind_of(job) != "batch":
        return attempts

    named = await client.query("frameworks", {"name": job["name"]})
    while earlier := [other for other in named if is_rerun(attempts[0], other)]:
        attempts.insert(0, earlier[0])
    while later := [other for other in named if is_rerun(other, attempts[-1])]:
        attempts.append(later[0])
    return attempts


def is_rerun(later: JobRow, earlier: JobRow) -> bool:
    """Whether `later` runs `earlier` again. Any job can have the label, so its number and its owner count too."""
    is_labelled = later["labels"].get(AGAIN_LABEL) == earlier["framework_id"]
    return is_labelled and later["number"] > earlier["number"] and may_act_for(earlier["principal"], later["principal"])


async def read_log(client: Client, framework_id: str) -> tuple[Submission, dict[str, bytes]]:
    """Return a job's submission and its scheduler's records. Raises InvalidInput, Unavailable."""
    from ..hosting.log import JobLog
    from ..hosting.submission import read_state

    log = JobLog()
    page = JobPage((), 0, has_more=True)
    while page.has_more:
        result = await client.order(ReadJob(new_id(), FrameworkId(framework_id), page.next_index))
        page = msgspec.msgpack.decode(result.data, type=JobPage)
        log.replay(page.chunks)
    return read_state(log.state)
