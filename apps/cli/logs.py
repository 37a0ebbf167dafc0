"""`mesos-actor logs`: the output of a task, or of all tasks of a job, straight from their hosts."""

import sys
from collections.abc import Mapping
from datetime import datetime
from functools import partial
from typing import Annotated

from typer import BadParameter, Option

from mesos_actor.apps.cli.file_transfer import Filter, output_filter
from mesos_actor.apps.cli.options import CLUSTER, FailoverTimeout, JobOrTask, OfJob, Raw, whole
from mesos_actor.apps.cli.output import note
from mesos_actor.features.job_client.shell.finding.lookup import label
from mesos_actor.features.job_client.shell.finding.names import resolve
from mesos_actor.features.job_client.shell.finding.periods import in_all_runs
from mesos_actor.features.job_client.shell.outputs.logs import LogReader, newest_attempt
from mesos_actor.protocol.durations import FAILOVER_TIMEOUT_S
from mesos_actor.runtime.client import Client
from mesos_actor.runtime.clients.agent_client import check_path
from mesos_actor.runtime.connection import Connection
from mesos_actor.runtime.moments import period_us


def logs(
    name: JobOrTask,
    follow: Annotated[bool, Option("--follow", "-f", help="Go on until the job or task has ended.")] = False,
    failed: Annotated[
        bool, Option("--failed", help="Only attempts that failed, including attempts that were retried.")
    ] = False,
    tail: Annotated[
        int | None,
        Option("--tail", "-n", metavar="LINES", help="Only each stream's last lines.", parser=whole(0)),
    ] = None,
    stdout: Annotated[bool, Option("--stdout", help="Only standard output.")] = False,
    stderr: Annotated[bool, Option("--stderr", help="Only standard error, printed on standard output.")] = False,
    file: Annotated[str, Option(help="Print this file instead, given by its path relative to the sandbox.")] = "",
    since: Annotated[
        str,
        Option(metavar="TIME", help="All tasks that have run since this time: 10m (ago), 03:05, or 2026-12-24T03:05."),
    ] = "",
    until: Annotated[str, Option(metavar="TIME", help="All tasks that have run up to this time.")] = "",
    raw: Raw = False,
    job: OfJob = "",
    failover_timeout_s: FailoverTimeout = FAILOVER_TIMEOUT_S,
    cluster: Connection = CLUSTER,
) -> None:
    """Print the standard output and standard error of a job or a task, running or ended. For a job, this prints the
    latest attempt of every instance, with the task's id before each line; for a cron job, the latest run. With
    --since or --until, it prints the whole output of every instance and run of that period, also of replaced ones.

    \b
    Examples:
      mesos-actor logs -f web
      mesos-actor logs --since 2h web
      mesos-actor logs --failed --tail 20 render
    """
    check_path(file, "--file")
    if failover_timeout_s != FAILOVER_TIMEOUT_S and not follow:
        raise BadParameter("--failover-timeout is for --follow; without that, use --timeout")
    if follow and until:
        raise BadParameter("--follow has no end; leave out --until")
    period = period_us(since, until, datetime.now()) if since or until else None
    chosen = [path for path, is_given in (("stdout", stdout), ("stderr", stderr), (file, bool(file))) if is_given]
    descriptors = dict.fromkeys(chosen, 1) or {"stdout": 1, "stderr": 2}

    async def show(client: Client) -> bool:
        target = await resolve(client, name, job)
        if period is None:
            target = await newest_attempt(client, target)
        else:
            target = await in_all_runs(client, target, job or (name.rpartition(".")[0] if target.part else name))
        client.failover_timeout_s = failover_timeout_s if follow else 0
        async with output_filter(client, target.job["framework_id"], (1, 2), raw) as shown:
            reader = LogReader(client, target, list(descriptors), partial(_write, descriptors, shown), failed, period)
            await (reader.follow(tail) if follow else reader.read_once(tail))
        if not reader.has_output and reader.is_complete and period is None and sys.stderr.isatty():
            what = "has no failed task with output" if failed else "has written nothing"
            note(f"mesos-actor: {target.part or label(target.job)} {what}")
        return reader.is_complete

    raise SystemExit(0 if cluster.call(show) else 1)


def _write(descriptors: Mapping[str, int], shown: Filter, path: str, data: bytes) -> None:
    descriptor = descriptors[path]
    out = (sys.stdout if descriptor == 1 else sys.stderr).buffer
    out.write(shown(descriptor, data))
    out.flush()
