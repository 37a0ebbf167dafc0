"""Waits until jobs have ended with all their attempts, and fetches their output files meanwhile."""

import math
import time
from collections.abc import Callable, Iterable, Iterator
from functools import partial
from pathlib import Path
from typing import NamedTuple

from mesos_actor.features.job_client.shell.finding.lookup import attempts_of, latest_run, without_skipped
from mesos_actor.features.job_client.shell.finding.names import find_job
from mesos_actor.features.jobs.summary import away_s, away_text, is_over
from mesos_actor.protocol.durations import FAILOVER_TIMEOUT_S
from mesos_actor.protocol.messages.jobs import OUTPUT_LABEL
from mesos_actor.protocol.task_state import SUSPENDED
from mesos_actor.runtime.client import Client
from mesos_actor.runtime.connection import Connection
from mesos_actor.runtime.progress import tell
lazy from mesos_actor.features.job_client.shell.outputs.output_files import fetch
lazy from mesos_actor.protocol.rows.jobs import JobRow

FETCH_S = 10.0
"""How often the output files of a batch that still runs are fetched."""
LOOK_S = 1.0
"""How often the progress of the awaited jobs is polled. The leader reports at once when the first of the jobs ends."""
REPORT_AWAY_S = 5.0
"""Delay before a disconnected scheduler is reported: after a leader change it reconnects within 1 to 2 s."""


class JobEnd(NamedTuple):
    """The end of a job that was waited for."""

    asked_id: str
    job: "JobRow"  # noqa: UP037 - the class would resolve the lazy import
    """The attempt whose outcome is that of the whole job."""
    has_all_output: bool
    """False if output files are not in their place. A notice has said which."""


async def when_over(client: Client, framework_id: str, limit_s: float) -> JobRow:
    """Return one attempt as soon as it is over, or as it is after `limit_s`. Raises NotFound, Unavailable."""
    return await client.wait_for(framework_id, "over", limit_s) or await find_job(client, framework_id)


class FirstLook(NamedTuple):
    """A snapshot of a job to wait for, taken when the job was found. A job that has ended needs no further query."""

    framework_id: str
    attempts: "list[JobRow]"  # noqa: UP037 - the class would resolve the lazy import


async def first_look(client: Client, job: JobRow) -> FirstLook:
    """Return what `wait_for_jobs` needs of a job, or of a cron job's latest run. Raises NotFound, Unavailable."""
    run = await latest_run(client, job)
    return FirstLook(run["framework_id"], await _attempts_to_watch(client, run))


async def _attempts_to_watch(client: Client, job: JobRow) -> list[JobRow]:
    return await attempts_of(client, job) if is_over(job) else [job]


def wait_for_jobs(
    cluster: Connection,
    jobs: Iterable[FirstLook],
    *,
    limit_s: float = math.inf,
    output_dir: Path | None = None,
    failover_timeout_s: float = FAILOVER_TIMEOUT_S,
    on_progress: Callable[[JobRow, int], None] | None = None,
) -> Iterator[JobEnd]:
    """Yield each job when it has ended, and stop after `limit_s` without the others.

    `on_progress` gets the first job that is still awaited, and the number of the others. Raises NotFound, and
    Unavailable after `failover_timeout_s` without contact.
    """
    deadline_s = time.monotonic() + limit_s
    watchers = [_JobWatcher(job, output_dir) for job in jobs]
    hold_s = 0.0
    while watchers:
        for watcher in list(watchers):
            left_s = max(0.0, deadline_s - time.monotonic())
            cluster = cluster._replace(failover_timeout_s=min(failover_timeout_s, left_s))
            found = watcher.look(cluster, hold_s)
            hold_s = 0.0  # the others are only looked at

            if isinstance(found, JobEnd):
                watchers.remove(watcher)
                yield found
            elif on_progress is not None and watcher is watchers[0]:
                on_progress(found, len(watchers) - 1)

        hold_s = min(LOOK_S, deadline_s - time.monotonic())
        if hold_s <= 0:
            return


class _JobWatcher:
    """Follows one job from attempt to attempt."""

    def __init__(self, job: FirstLook, output_dir: Path | None) -> None:
        self._asked_id = job.framework_id
        self._watched_id = job.framework_id
        self._ended = job.attempts if all(map(is_over, job.attempts)) else []
        self._output_dir = output_dir
        self._fetched_s = time.monotonic()
        self._has_reported_absence = False

    def look(self, cluster: Connection, hold_s: float) -> JobEnd | JobRow:
        """Return the job's end, or after `hold_s` an attempt that is not over."""
        attempts = self._ended or cluster.ask(partial(self._read_attempts, hold_s=hold_s))
        live = next((attempt for attempt in attempts if not is_over(attempt)), None)
        if live is None:
            return JobEnd(self._asked_id, without_skipped(attempts)[-1], self._fetch(cluster, attempts))

        self._watched_id = live["framework_id"]
        if time.monotonic() - self._fetched_s > FETCH_S:
            self._fetch(cluster, [live])
            self._fetched_s = time.monotonic()

        is_suspended = live.get("paused") == SUSPENDED
        is_away = is_suspended or away_s(live) >= REPORT_AWAY_S
        if is_away and not self._has_reported_absence:
            tell(f"job {live['number']} {SUSPENDED}" if is_suspended else away_text(live))
        self._has_reported_absence = is_away
        return live

    async def _read_attempts(self, client: Client, hold_s: float) -> list[JobRow]:
        watched = await when_over(client, self._watched_id, hold_s)
        return await _attempts_to_watch(client, watched)

    def _fetch(self, cluster: Connection, attempts: list[JobRow]) -> bool:
        if not any(OUTPUT_LABEL in attempt["labels"] for attempt in attempts):
            return True
        return cluster.call(partial(fetch, attempts=attempts, output_dir=self._output_dir))
