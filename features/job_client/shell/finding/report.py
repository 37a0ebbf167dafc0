"""Fetches what the report of a job is built from: records, sums, and the last lines of failed tasks."""

import asyncio
import contextlib
import shlex
import time
from collections.abc import Callable, Sequence
from typing import NamedTuple

import msgspec
from msgspec.structs import replace

from mesos_actor.features.job_client.shell.finding.lookup import (
    attempts_of,
    id_lists,
    latest_run,
    read_history,
    read_log,
    without_skipped,
)
from mesos_actor.features.job_client.shell.finding.tasks import locate_tasks
from mesos_actor.features.job_extensions import load_origin
from mesos_actor.features.jobs.report.builder import ReportBuilder, Sources
from mesos_actor.features.jobs.report.failures import TAIL_BYTES, FailedTask, Sample, TaskKey, last_line
from mesos_actor.features.jobs.report.instances import BatchLog
from mesos_actor.features.jobs.report.origin import Origin
from mesos_actor.features.jobs.report.record import JobReport
from mesos_actor.features.jobs.report.sums import TaskSums
from mesos_actor.features.jobs.specs.jobs import batch_spec
from mesos_actor.features.jobs.summary import has_ended, kind_of, state_of, submitted_kind
from mesos_actor.protocol.errors import InvalidInput, MesosActorError, NotFound, Unavailable
from mesos_actor.protocol.messages.history import MAX_IDS, QueryHistory
from mesos_actor.protocol.messages.values import DirectOutput
from mesos_actor.runtime.chosen_cluster import on_cluster, variables_text
from mesos_actor.runtime.client import Client, new_id
from mesos_actor.runtime.clients.agent_client import SandboxClient
from mesos_actor.runtime.clients.direct_output import OutputElsewhere, read_direct
lazy from mesos_actor.features.job_client.shell.job_requests import instruct
lazy from mesos_actor.protocol.instructions import Show
lazy from mesos_actor.protocol.rows.jobs import JobRow
lazy from mesos_actor.protocol.rows.tasks import TaskRow

LAG_S = 3.0
"""The time after a job's end during which the history may still lack its last tasks."""
LAG_PAUSES_S = (0.15, 0.2, 0.3, 0.5, 1.0)
"""The pauses in which a report waits for the history to record the last tasks, until LAG_S after a job's end."""
READ_S = 5.0
"""The time limit for reading the last lines of all failed tasks."""
MAX_READS_PER_HOST = 4
"""The most reads of last lines that one host gets at once."""
_ELSEWHERE = "their error files cannot be read here, or were written again"
_REFUSED = "their hosts refuse you their output"


class ReadRights(NamedTuple):
    """The rights with which a server reads sandboxes and files for a user who may read less than the server's own key
    and account.
    """

    may_read_sandbox: Callable[[JobRow, TaskRow], bool]
    has_local_files: bool


OWN_RIGHTS = ReadRights(may_read_sandbox=lambda _job, _task: True, has_local_files=True)
"""The rights of a client that reads for itself: all that its key and account allow."""


async def read_report(client: Client, job: JobRow, rights: ReadRights = OWN_RIGHTS) -> JobReport:
    """Return the report of a job with all its reruns, whichever of them `job` is; of a cron job, that of its latest
    run. Needs an asyncio loop. Raises Unavailable if no master answers; any other gap is a note in the report."""
    with contextlib.suppress(NotFound):  # a cron job that has not run yet
        job = await latest_run(client, job)

    sources = await _read_sources(client, without_skipped(await attempts_of(client, job)))
    try:
        sources = await _add_sums(client, sources)
    except (InvalidInput, Unavailable) as error:
        gap = f"Only the tasks that the leader remembers are covered. {error}"
        sources = sources._replace(gaps=[*sources.gaps, gap])

    builder = ReportBuilder(sources)
    report = builder.build(await _read_samples(client, sources, builder.wanted_samples(), rights))

    # A report is also read as data, in Python and in JSON, so its commands cannot wait until they are printed.
    failures = [replace(group, rerun=_rerun_on_cluster(group.rerun)) for group in report.failures]
    notes = list(map(on_cluster, report.notes))
    return replace(report, failures=failures, rerun=_rerun_on_cluster(report.rerun), notes=notes)


def _rerun_on_cluster(line: str) -> str:
    """What follows `sbatch` is left alone, because it may quote the user's own commands."""
    before, sbatch, rest = line.partition(" sbatch ")
    return on_cluster(before) + (sbatch and f" {variables_text()}sbatch {rest}")


async def read_batch_logs(client: Client, attempts: Sequence[JobRow]) -> list[BatchLog]:
    """Return the log of each attempt of a submitted batch, and none for another job. Raises InvalidInput if one is gone
    or the reader may not have it, and Unavailable."""
    logs = []
    for job in attempts:
        if submitted_kind(job) != "batch":
            return []
        submission, kept = await read_log(client, job["framework_id"])
        logs.append(BatchLog(job, batch_spec(submission.spec), kept))
    return logs


async def _read_service_command(client: Client, job: JobRow) -> str:
    """Return the command of the version that a service runs; after a rollback, its newest task has another. Empty for
    other jobs, and if the scheduler does not tell."""
    if submitted_kind(job) != "service" or job["state"] != "active":
        return ""
    try:
        spec = msgspec.json.decode(await instruct(client, job["framework_id"], Show(brief=True)))["spec"]
    except InvalidInput, Unavailable:
        return ""
    return spec.get("shell") or shlex.join(spec.get("command", ()))


async def _read_sources(client: Client, attempts: Sequence[JobRow]) -> Sources:
    job = attempts[-1]
    logs = []
    gaps = []
    try:
        logs = await read_batch_logs(client, attempts)
    except (InvalidInput, Unavailable) as error:
        gaps.append(f"The report counts tasks and not instances, because the job's records cannot be read: {error}")

    recent = []
    for attempt in attempts:
        recent += await client.query("tasks", {"framework_id": attempt["framework_id"]})

    origin = load_origin(job, logs[-1].spec if logs else None)
    command = await _read_service_command(client, job)
    only_starts_our_worker = kind_of(job) in ("calls", "actors")
    if not (command or origin.command() or only_starts_our_worker):
        for task in await read_history(client, "tasks", {"framework_id": job["framework_id"]}, 1):
            command = task.get("command", "")

    is_of_another_user = False
    if logs and has_ended(job) and any(state_of(attempt) != "finished" for attempt in attempts):
        reader = (await client.query("access"))[0]["asker"]
        is_of_another_user = all(attempt["principal"] != reader for attempt in attempts)
    return Sources(attempts, logs, TaskSums(), recent, origin, command, gaps, is_of_another_user)


async def _add_sums(client: Client, sources: Sources) -> Sources:
    job = sources.attempts[-1]
    match = {"framework_id": ",".join(attempt["framework_id"] for attempt in sources.attempts[-MAX_IDS:])}
    for pause_s in (0, *LAG_PAUSES_S):
        await client.sleep(pause_s)
        (row,), _ = await client.page(QueryHistory(new_id(), "tasks", match, view="sums"))
        sources = sources._replace(sums=msgspec.convert(row, TaskSums))

        has_just_ended = has_ended(job) and time.time() - job.get("since_us", 0) / 1e6 < LAG_S
        if not has_just_ended or not ReportBuilder(sources).count_missing_tasks():
            break
    return sources


# -- the last lines ---------------------------------------------------------------------------------------------------


async def _find_rows(client: Client, sources: Sources, wanted: Sequence[FailedTask]) -> dict[TaskKey, TaskRow]:
    rows = list(sources.recent)
    for job in sources.attempts:
        ids = [task.key.task_id for task in wanted if task.key.framework_id == job["framework_id"]]
        past = []
        for some in id_lists(ids):
            past += await read_history(client, "tasks", {"framework_id": job["framework_id"], "task_id": some})
        rows += await locate_tasks(client, [task for task in past if task.get("ended_us")])
    return {TaskKey(row["framework_id"], row["task_id"]): row for row in rows}


async def _read_samples(
    client: Client, sources: Sources, wanted: Sequence[FailedTask], rights: ReadRights
) -> dict[TaskKey, Sample]:
    jobs = {job["framework_id"]: job for job in sources.attempts}
    rows = await _find_rows(client, sources, wanted)
    turns = {row["agent_id"]: asyncio.Semaphore(MAX_READS_PER_HOST) for row in rows.values()}
    samples: dict[TaskKey, Sample] = {}

    async def read(task: FailedTask) -> None:
        row = rows[task.key]
        known = Sample(item=row.get("item", ""), error_file=sources.origin.error_file(row))
        samples[task.key] = known._replace(obstacle="their hosts did not send the last lines in time")
        if not rights.may_read_sandbox(jobs[row["framework_id"]], row):
            samples[task.key] = known._replace(obstacle=_REFUSED)
        elif task.cause.needs_line:
            async with turns[row["agent_id"]]:
                with contextlib.suppress(Unavailable):  # the sample says so already
                    samples[task.key] = await _add_line(client, sources.origin, row, known, rights)

    with contextlib.suppress(TimeoutError):
        await asyncio.wait_for(asyncio.gather(*(read(task) for task in wanted if task.key in rows)), READ_S)
    return samples


async def _add_line(client: Client, origin: Origin, task: TaskRow, sample: Sample, rights: ReadRights) -> Sample:
    """Add the task's last line of errors to the sample. Raises Unavailable."""
    if origin.shares_error_file():
        return sample._replace(obstacle="they share one error file")

    try:
        sandbox = SandboxClient(client, task, has_local_files=rights.has_local_files)
        tail = await sandbox.read("stderr", -TAIL_BYTES, TAIL_BYTES)
        if origin.joins_streams(task):
            joined = await sandbox.read("stdout", -TAIL_BYTES, TAIL_BYTES)
            tail = joined if joined.data or not tail.data else tail  # a failed start is told in the sandbox
    except Unavailable:
        raise
    except OutputElsewhere:
        return sample._replace(obstacle=_ELSEWHERE)
    except NotFound:
        return _add_local_line(task, sample, rights, "their output is no longer kept")
    except MesosActorError:
        return sample._replace(obstacle=_REFUSED)

    if sample.error_file and not (tail.data or tail.direct):
        return _add_local_line(task, sample, rights, _ELSEWHERE)
    return sample._replace(line=last_line(tail.data))


def _add_local_line(task: TaskRow, sample: Sample, rights: ReadRights, obstacle: str) -> Sample:
    """Add the last line of the task's error file on this host to the sample. An error file outlasts the sandbox, and so
    the note there that names the file.
    """
    if rights.has_local_files and sample.error_file:
        with contextlib.suppress(OutputElsewhere, ValueError):
            tail = read_direct(task, DirectOutput(sample.error_file), -TAIL_BYTES, TAIL_BYTES)
            return sample._replace(line=last_line(tail.data))
    return sample._replace(obstacle=obstacle)
