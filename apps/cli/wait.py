"""The command `mesos-actor wait`, which waits for jobs to end and fetches their output files."""

import json
import math
import sys
import time
from functools import partial
from pathlib import Path
from typing import Annotated

import msgspec
from typer import Argument, Option

from mesos_actor.apps.cli.exit_status import Exit
from mesos_actor.apps.cli.options import CLUSTER, AsJson, FailoverTimeout, seconds
from mesos_actor.apps.cli.output import fail, note, printable
from mesos_actor.apps.cli.views.columns import ends_in, progress_of
from mesos_actor.features.job_client.shell.finding.lookup import read_interruptions
from mesos_actor.features.job_client.shell.finding.names import find_job
from mesos_actor.features.job_client.shell.waiting import FirstLook, JobEnd, first_look, wait_for_jobs
from mesos_actor.features.jobs.summary import kind_of, state_of
from mesos_actor.protocol.durations import FAILOVER_TIMEOUT_S
from mesos_actor.protocol.errors import MesosActorError
from mesos_actor.protocol.task_state import CANCELLED
from mesos_actor.runtime.client import Client
from mesos_actor.runtime.connection import Connection
from mesos_actor.runtime.progress import Activity, activity
from mesos_actor.runtime.standard_streams import say
lazy from mesos_actor.features.job_client.shell.finding.report import read_report
lazy from mesos_actor.features.jobs.report.record import JobReport
lazy from mesos_actor.protocol.rows.jobs import AwaitedJob, JobRow

REPORT_S = 10.0
"""The least interval between the progress lines of `wait` without a terminal. A line is printed only if the progress
has changed.
"""


def wait(
    ids: Annotated[
        list[str], Argument(metavar="JOB…", help="Jobs' names, numbers or ids. A cron job means its latest run.")
    ],
    for_s: Annotated[
        float, Option("--for", metavar="DURATION", help="Wait at most this long; 0: no limit.", parser=seconds(0))
    ] = 0.0,
    output_dir: Annotated[
        Path | None,
        Option(
            metavar="DIR",
            help="Fetch output files into this directory, for example on another host than the submitting one.",
        ),
    ] = None,
    as_json: AsJson = False,
    failover_timeout_s: FailoverTimeout = FAILOVER_TIMEOUT_S,
    cluster: Connection = CLUSTER,
) -> None:
    """Wait until these jobs have ended; the exit status is 0 when all jobs have finished or were skipped, 1 when a job
    has not, 75 when --for runs out first.

    A batch counts with all its reruns, whichever of their numbers you give. The report of a job that has failed is
    printed on standard error.

    `wait` fetches the files of --output-file, and those of --stdout and --stderr that tasks could not write themselves;
    it exits with 74 if files are not in their place afterwards.

    If the scheduler of a batch is not running, a line says why and what to do;
    the waiting goes on.
    """

    async def find(client: Client) -> list[FirstLook]:
        return [await first_look(client, await find_job(client, word)) for word in ids]

    found = cluster.ask(find)
    jobs = {job.framework_id: job for job in found}
    words = {job.framework_id: word for job, word in zip(found, ids, strict=True)}
    ends: dict[str, JobEnd] = {}
    with activity("waiting") as shown:
        for end in wait_for_jobs(
            cluster,
            jobs.values(),
            limit_s=for_s or math.inf,
            output_dir=output_dir,
            failover_timeout_s=failover_timeout_s,
            on_progress=_Progress(shown).show,
        ):
            ends[end.asked_id] = end
            if not as_json:
                _print_end(cluster, end.job, words[end.asked_id])

    if as_json:
        rows = [_row_of(cluster, ends[asked], word) for asked, word in words.items() if asked in ends]
        say(json.dumps(rows, indent=2, sort_keys=True))

    if waiting := [word for asked, word in words.items() if asked not in ends]:
        fail(f"still running after {for_s:g} s: {', '.join(waiting)}", Exit.NOT_YET)
    if any(state_of(end.job) not in ("finished", "skipped") for end in ends.values()):
        raise SystemExit(Exit.FAILED)
    raise SystemExit(Exit.DONE if all(end.has_all_output for end in ends.values()) else Exit.OUTPUT_LOST)


def _outcome_of(job: JobRow) -> str:
    outcome = job.get("outcome", "")
    return CANCELLED if outcome in ("", "removed") else outcome


def _report_of_failure(cluster: Connection, job: JobRow) -> JobReport | None:
    if state_of(job) != "failed":
        return None
    try:
        return cluster.call(partial(read_report, job=job))
    except MesosActorError as error:  # the exit status must still be that of the job
        note(f"mesos-actor: the report of job {job['number']} cannot be read: {error}")
        return None


def _read_interruptions(cluster: Connection, job: JobRow) -> str:
    """Return the line about the interrupted tasks of a job and its reruns; empty if there were none."""
    if kind_of(job) != "batch":
        return ""
    try:
        return cluster.ask(partial(read_interruptions, job=job))
    except MesosActorError as error:  # the exit status must still be that of the job
        return f"mesos-actor: whether job {job['number']} was interrupted cannot be read: {error}"


def _print_end(cluster: Connection, job: JobRow, word: str) -> None:
    say(printable(f"{word} {_outcome_of(job)}"))
    report = _report_of_failure(cluster, job)
    if report is None:
        if text := _read_interruptions(cluster, job):
            note(text)
        return

    if progress := report.heading()["progress"]:
        note(progress)
    for line in report.details():
        note(line)


def _row_of(cluster: Connection, end: JobEnd, word: str) -> AwaitedJob:
    job = end.job
    row: AwaitedJob = {
        "asked": word,
        "number": job["number"],
        "framework_id": job["framework_id"],
        "name": job["name"],
        "job_state": state_of(job),
        "outcome": _outcome_of(job),
        "has_all_output": end.has_all_output,
    }
    if report := _report_of_failure(cluster, job):
        row["report"] = msgspec.to_builtins(report)
    return row


class _Progress:
    """Shows how far the first of the jobs is: in the progress line, or without a terminal in a line now and then."""

    def __init__(self, shown: Activity) -> None:
        self._shown = shown
        self._printed_progress = ""
        self._printed_s = time.monotonic()

    def show(self, job: JobRow, others: int) -> None:
        progress = progress_of(job)
        more = f" (and {others} more)" if others else ""
        self._shown.text = f"{job['name']}{more}: {progress or 'waiting'}"
        self._shown.fraction = getattr(progress, "fraction", None)

        left = ends_in(job)
        if not left:
            return
        self._shown.text += f", about {left} left"

        is_due = progress != self._printed_progress and time.monotonic() - self._printed_s > REPORT_S
        if is_due and not sys.stderr.isatty():
            self._printed_progress = progress
            self._printed_s = time.monotonic()
            note(f"mesos-actor: {self._shown.text}")
