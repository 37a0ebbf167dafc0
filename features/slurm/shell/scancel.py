"""Slurm's command `scancel`, which cancels or signals jobs and steps."""

import asyncio
import contextlib
import re
import signal
import sys
from collections.abc import Sequence
from itertools import groupby

from mesos_actor.features.jobs.summary import has_ended
from mesos_actor.features.slurm.hostlist import split_items
from mesos_actor.features.slurm.known_options.queries import SCANCEL
from mesos_actor.features.slurm.listing import LIVE, PENDING, RUNNING, JobId, ListingEntry, SlurmJobRow
from mesos_actor.features.slurm.options import Options
from mesos_actor.features.slurm.request import array_text, runs_of
from mesos_actor.features.slurm.shell import cluster, formats
from mesos_actor.features.slurm.shell.sandbox import SHELL, STEPS, request_command
from mesos_actor.features.slurm.shell.steps.records import BATCH, JobStep, StepId, parse_step_ids, read_running_steps
from mesos_actor.protocol import instructions
from mesos_actor.protocol.errors import InvalidInput, MesosActorError, NotFound, Unavailable
from mesos_actor.protocol.messages.exec_sessions import ReadExec, StartExec
from mesos_actor.protocol.messages.scheduler import Teardown
from mesos_actor.protocol.messages.values import Command
from mesos_actor.protocol.suggestions import command
from mesos_actor.protocol.task_state import CANCELLED
from mesos_actor.runtime.client import Client, new_id
from mesos_actor.runtime.clients.agent_client import agent_of, result_of
lazy from mesos_actor.features.slurm.shell.steps.requests import signal_step
lazy from mesos_actor.protocol.rows.tasks import TaskRow

OPTIONS = SCANCEL
"""The options that `scancel` takes."""
FILTERS = ("account", "name", "nodelist", "partition", "qos", "reservation", "state", "user", "wckey")
"""The options that select jobs without naming their ids."""
CANCELS_AT_ONCE = 64
"""The most jobs that are cancelled concurrently. Signals go one at a time, because each takes one of a host's few exec
sessions.
"""


async def _cancel(client: Client, job: SlurmJobRow, entries: Sequence[ListingEntry]) -> None:
    indexes = {index for entry in entries for index in entry.indexes}
    is_whole_job = all(indexes.issuperset(entry.indexes) for entry in job.entries if entry.state in (PENDING, RUNNING))

    with contextlib.suppress(NotFound):  # it has ended meanwhile
        if is_whole_job:
            await client.request(Teardown(job.framework_id, new_id(), CANCELLED))
        else:
            await cluster.instruct(client, job, instructions.Cancel(array=array_text(runs_of(sorted(indexes)))))


async def _write_request(client: Client, task: TaskRow, request_byte: int) -> None:
    """Write a byte to the FIFO of a job's process on one node."""
    session = new_id()
    agent = agent_of(task)
    command = Command(request_command(request_byte))
    start = StartExec(new_id(), session, task["container_id"], command)

    for request in (start, ReadExec(new_id(), session, 0)):
        answer = await client.ask(agent, request, request.operation_id, 2 * client.timeout_s)
        result = result_of(answer)
        if result is None:
            raise Unavailable(f"{task['hostname']} did not answer; the signal may or may not have been sent")
        if result.data or result.wait_status not in (None, 0, signal.SIGKILL):  # the signal may end the job at once
            raise MesosActorError(f"the job's process on {task['hostname']} did not take the signal")


async def _signal(client: Client, job: SlurmJobRow, entries: Sequence[ListingEntry], request: int) -> None:
    instances = [instance for entry in entries if entry.state == RUNNING for instance in entry.instances]
    if not instances:
        return
    for task in await cluster.running_tasks(client, job.framework_id, instances):
        await _write_request(client, task, request)


def _signal_request(options: Options) -> int | None:
    """Return the byte for the jobs' FIFOs; None if the jobs are to be cancelled instead."""
    if "signal" not in options:
        return None
    number = cluster.signal_number(options["signal"])

    if "full" in options:
        recipients = STEPS + SHELL
    elif "batch" in options:
        recipients = SHELL
    else:
        recipients = STEPS

    if number == signal.SIGKILL and recipients != SHELL:
        return None
    return recipients + number


async def _cancel_or_signal(
    client: Client, job: SlurmJobRow, entries: Sequence[ListingEntry], request: int | None, options: Options
) -> bool:
    """Return whether it has succeeded. An error is only printed, so that the other jobs still get their turn."""
    try:
        if request is None:
            await _cancel(client, job, entries)
            report = "Terminating"
        else:
            await _signal(client, job, entries, request)
            report = "Signal sent to"
    except MesosActorError as error:
        print(f"scancel: error: Kill job error on job id {job.number}: {error}", file=sys.stderr)
        return False

    if "verbose" in options:
        print(f"scancel: {report} job {job.number}", file=sys.stderr)
    return True


async def _report_other_jobs(client: Client, ids: Sequence[JobId], jobs: Sequence[SlurmJobRow]) -> bool:
    """Print an error for each id of a live job that Slurm's commands do not list, and return whether there is one.
    It is not cancelled, because a mistyped id could end a service."""
    known = {job.number for job in jobs}
    numbers = [job_id.number for job_id in ids if job_id.number not in known and not cluster.entries_of(jobs, [job_id])]

    has_found = False
    for number in dict.fromkeys(numbers):
        rows = await client.query("frameworks", {"number": str(number)})
        if not all(map(has_ended, rows)):
            advice = f"it is no job of sbatch, srun or salloc; use: {command('cancel', number)}"
            print(f"scancel: error: Kill job error on job id {number}: {advice}", file=sys.stderr)
            has_found = True
    return has_found


async def _scancel(client: Client, options: Options, ids: Sequence[JobId]) -> int:
    request = _signal_request(options)
    age_s = 0
    if ids:
        age_s = cluster.MIN_JOB_AGE_S
    jobs = await cluster.read_jobs(client, ids, age_s)
    live = [entry for entry in cluster.entries_of(jobs, ids) if entry.state in LIVE]
    entries = formats.filter_entries(live, options, options.get("state", "PD,R"))

    status = 0
    if await _report_other_jobs(client, ids, jobs):
        status = 1
    elif request is not None and ids and not any(entry.state == RUNNING for entry in entries):
        status = 1
        if "quiet" not in options:
            print(f"scancel: error: Kill job error on job id {ids[0].number}: the job does not run", file=sys.stderr)

    # The newest first, or a job would start because the one that it waits for has been cancelled.
    targets = [(job, list(group)) for job, group in groupby(reversed(entries), lambda entry: entry.job)]
    at_once = CANCELS_AT_ONCE if request is None else 1
    for start in range(0, len(targets), at_once):
        calls = [
            _cancel_or_signal(client, job, group, request, options) for job, group in targets[start : start + at_once]
        ]
        if not all(await asyncio.gather(*calls)):
            status = 1
    return status


async def _signal_steps(client: Client, steps: Sequence[JobStep], number: int) -> None:
    for step in steps:
        if step.step_id == BATCH:
            await _signal(client, step.entry.job, [step.entry], SHELL + number)
        else:
            await signal_step(client, step, number)


def _cancel_steps(options: Options, ids: Sequence[StepId]) -> int:
    """As in Slurm, a step gets SIGKILL at once, and its job goes on."""
    number = cluster.signal_number(options.get("signal", "KILL"))
    running = read_running_steps(ids, options, needs_all=True)
    steps = [step for step in running if formats.filter_entries([step.entry], {}, options.get("state", RUNNING))]
    cluster.connection().call(lambda client: _signal_steps(client, steps, number))

    missing = [named for named in ids if not any(named.names(step.entry, step.step_id) for step in running)]
    if not missing or "quiet" in options:
        return 0
    for named in missing:
        step_id = f"{named.job.number}.{named.step_id}"
        print(f"scancel: error: Kill job error on job step id {step_id}: {cluster.INVALID_ID}", file=sys.stderr)
    return 1


def _join_components(text: str) -> str:
    """Return a list of ids with `7` in place of `7+0 7+1`, as `squeue` prints them, if those are all of the job's."""
    numbers = re.findall(r"\b([0-9]{1,18})\+0\b", text)
    if not numbers:
        return text

    words = list(split_items(text))
    ids = [JobId(int(number)) for number in numbers]
    for job in cluster.connection().ask(lambda client: cluster.read_jobs(client, ids)):
        components = {f"{job.number}+{offset}" for offset in range(len(job.request.components))}
        if components.issubset(words):
            words = [str(job.number) if word in components else word for word in words]
    return " ".join(words)


def main(options: Options, words: list[str]) -> int:
    """Cancel or signal jobs and steps."""
    if "me" in options:
        options["user"] = cluster.user_name()

    # An empty word, as from a variable that is not set, must not cancel all that the filters match.
    ids = parse_step_ids(_join_components(" ".join(words)))
    has_filter = any(name in options for name in FILTERS)
    if not ids and (words or not has_filter):
        raise InvalidInput("No job identification provided")

    step_ids = [named for named in ids if named.step_id]
    job_ids = [named.job for named in ids if not named.step_id]
    status = 0
    if step_ids:
        status = _cancel_steps(options, step_ids)
    if job_ids or not step_ids:
        status |= cluster.connection().call(lambda client: _scancel(client, options, job_ids))
    return status
