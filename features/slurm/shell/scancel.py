"""`scancel`."""

from __future__ import annotations

import asyncio
import contextlib
import signal
import sys
from collections.abc import Sequence
from itertools import groupby

from ....protocol.environment import SANDBOX
from ....protocol.errors import InvalidInput, MesosActorError, NotFound, Unavailable
from ....protocol.messages.exec_sessions import ReadExec, StartExec
from ....protocol.messages.scheduler import Teardown
from ....protocol.messages.values import Command
from ....runtime.agent_client import agent_of, result_of
from ....runtime.client import Client, Row, new_id
from ...jobs.summary import CANCELLED
from ..listing import LIVE, PENDING, RUNNING, Entry, Job, JobId, parse_ids
from ..options import Options
from ..request import array_text, runs_of
from . import cluster, formats
from .sandbox import FOLDER, SHELL, STEPS

OPTIONS = """account|A= batch|b clusters|M= full|f jobname= me name|n= nodelist|w= partition|p= quiet|Q signal|s=
    state|t= user|u= verbose|v"""
FILTERS = ("account", "name", "nodelist", "partition", "state", "user")
CANCELS_AT_ONCE = 64
"""Signals go one at a time, because each takes one of a host's few exec sessions."""
_WRITE = f"""fifo="${SANDBOX}/{FOLDER}/control"
for _ in $(seq 100); do [ -p "$fifo" ] && exec printf "$0" >"$fifo"; sleep 0.1; done; exit 1"""
"""A job that has just started has no FIFO yet."""


async def _cancel(client: Client, job: Job, entries: Sequence[Entry]) -> None:
    indexes = {index for one in entries for index in one.indexes}
    with contextlib.suppress(NotFound):  # it has ended meanwhile
        if all(indexes.issuperset(one.indexes) for one in job.entries if one.state in (PENDING, RUNNING)):
            await client.order(Teardown(job.framework_id, new_id(), CANCELLED))
        else:
            await cluster.instruct(client, job, {"do": "cancel", "array": array_text(runs_of(sorted(indexes)))})


async def _order(client: Client, task: Row, order: int) -> None:
    """Write a byte to the FIFO of a job's process on one node."""
    session = new_id()
    agent = agent_of(task)
    start = StartExec(new_id(), session, task["container_id"], Command(("/bin/sh", "-c", _WRITE, f"\\{order:o}")))
    for request in (start, ReadExec(new_id(), session, 0)):
        if (result := result_of(await client.ask(agent, request, request.operation_id, 2 * client.timeout_s))) is None:
            raise Unavailable(f"{task['hostname']} did not answer; the signal may or may not have been sent")
        if result.data or result.wait_status not in (None, 0, signal.SIGKILL):  # the signal may end the job at once
            raise MesosActorError(f"the job's process on {task['hostname']} did not take the signal")


async def _scancel(client: Client, options: Options, ids: Sequence[JobId]) -> int:
    number = cluster.signal_number(options.get("signal", "KILL"))
    whom = STEPS + SHELL if "full" in options else SHELL if "batch" in options else STEPS
    only_signals = "signal" in options and (number != signal.SIGKILL or whom == SHELL)
    every = cluster.entries_of(await cluster.read_jobs(client, ids, cluster.MIN_JOB_AGE_S if ids else 0), ids)
    entries = formats.chosen((one for one in every if one.state in LIVE), options, options.get("state", "PD,R"))
    status = int(only_signals and bool(ids) and not any(one.state == RUNNING for one in entries))
    if status and "quiet" not in options:
        print(f"scancel: error: Kill job error on job id {ids[0].number}: the job does not run", file=sys.stderr)

    async def has_failed(job: Job, some: Sequence[Entry]) -> bool:
        try:
            if not only_signals:
                await _cancel(client, job, some)
            instances = [name for one in some if only_signals and one.state == RUNNING for name in one.instances]
            for task in await cluster.running_tasks(client, job.framework_id, instances) if instances else ():
                await _order(client, task, whom + number)
        except MesosActorError as error:
            print(f"scancel: error: Kill job error on job id {job.number}: {error}", file=sys.stderr)
            return True
        if "verbose" in options:
            print(f"scancel: {'Signal sent to' if only_signals else 'Terminating'} job {job.number}", file=sys.stderr)
        return False

    # The newest first, or a job would start because the one that it waits for has been cancelled.
    jobs = [(job, list(some)) for job, some in groupby(reversed(entries), lambda one: one.job)]
    for at in range(0, len(jobs), at_once := 1 if only_signals else CANCELS_AT_ONCE):
        status |= any(await asyncio.gather(*(has_failed(*one) for one in jobs[at : at + at_once])))
    return status


def main(options: Options, words: list[str]) -> int:
    """Cancel or signal jobs."""
    options |= {"user": cluster.user_name()} if "me" in options else {}
    options |= {"name": options["jobname"]} if "jobname" in options else {}
    if any("." in word for word in words):
        raise InvalidInput("single steps are not supported; signal all steps of the job with: scancel -s TERM JOB")
    if not (ids := parse_ids(" ".join(words))) and (words or not options.keys() & FILTERS):
        raise InvalidInput("No job identification provided")
    return cluster.connection().call(lambda client: _scancel(client, options, ids))
