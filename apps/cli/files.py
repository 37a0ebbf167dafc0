"""`mesos-actor files`: commands that read a task's sandbox during or after its run, and delete a job's files."""

import stat
from typing import Annotated

from msgspec.structs import asdict
from typer import Argument, Option

from mesos_actor.apps.cli.file_transfer import in_sandbox, print_file
from mesos_actor.apps.cli.options import (
    CLUSTER,
    AsJson,
    FailoverTimeout,
    JobOrTask,
    OfJob,
    Raw,
    Subcommands,
    TaskName,
    whole,
)
from mesos_actor.apps.cli.output import Column, age, print_rows, size
from mesos_actor.apps.terminal.listing import listing
from mesos_actor.features.job_client.shell.finding.names import resolve
from mesos_actor.features.job_client.shell.outputs.results import copy_from_job
from mesos_actor.protocol.durations import FAILOVER_TIMEOUT_S
from mesos_actor.runtime.client import Client
from mesos_actor.runtime.clients.agent_client import SandboxClient, check_path
from mesos_actor.runtime.connection import Connection
lazy from mesos_actor.actors.master_parts.problems.problem import counted
lazy from mesos_actor.features.job_client.shell.deleting import delete_files

COLUMNS = (
    Column("MODE", lambda row: stat.filemode(row["mode"])),
    Column("UNIX USER", "user"),
    Column("SIZE", lambda row: size(row["size_bytes"]), right=True),
    Column("AGE", lambda row: age(row["modified_s"] * 1_000_000), right=True),
    Column("NAME", "name"),
)
"""The columns of `files ls`."""


def _checked(path: str) -> str:
    check_path(path, "PATH")
    return path


InSandbox = Annotated[str, Argument(help="A path relative to the sandbox.", callback=_checked)]


@listing
def ls(
    task: TaskName,
    path: InSandbox = ".",
    job: OfJob = "",
    cluster: Connection = CLUSTER,
    as_json: AsJson = False,
) -> None:
    """List a directory of a task's sandbox."""
    entries, _ = in_sandbox(cluster, task, job, lambda box: box.entries(path))
    rows = [{key: value for key, value in asdict(entry).items() if key != "version"} for entry in entries]
    print_rows(rows, COLUMNS, as_json, f"{path} is empty")


def cat(
    task: TaskName,
    path: InSandbox,
    raw: Raw = False,
    job: OfJob = "",
    cluster: Connection = CLUSTER,
) -> None:
    """Print a file of a task's sandbox."""
    in_sandbox(cluster, task, job, lambda box: print_file(box, path, is_raw=raw))


def tail(
    task: TaskName,
    path: InSandbox = "stdout",
    lines: Annotated[int, Option("--lines", "-n", metavar="N", parser=whole(0), help="How many lines to print.")] = 10,
    follow: Annotated[bool, Option("--follow", "-f", help="Continue until the task has ended.")] = False,
    raw: Raw = False,
    job: OfJob = "",
    cluster: Connection = CLUSTER,
) -> None:
    """Print the last lines of a file of a task's sandbox."""

    async def work(sandbox: SandboxClient) -> None:
        await print_file(sandbox, path, await sandbox.start_of_last(path, lines), follow, raw)

    in_sandbox(cluster, task, job, work)


def cp(
    name: JobOrTask,
    path: InSandbox,
    target: Annotated[str, Argument(help="A file or directory of this host.")],
    job: OfJob = "",
    failover_timeout_s: FailoverTimeout = FAILOVER_TIMEOUT_S,
    cluster: Connection = CLUSTER,
) -> None:
    """Copy a file or a directory from a task's sandbox to this host.

    If the job has several instances, the files of each one's newest attempt go to TARGET/INSTANCE/, and the command
    fails if any are missing. What is in the way moves to .replaced.NAME. An interrupted copy goes on where it stopped
    when the command is repeated. To send files to a task, use --uri of run and submit.
    """

    async def copy(client: Client) -> None:
        source = await resolve(client, name, job)
        client.failover_timeout_s = failover_timeout_s
        await copy_from_job(client, source, path, target, is_single_direct=True)

    cluster.call(copy)


def delete(
    job: Annotated[str, Argument(help="A job's name or number.")],
    cluster: Connection = CLUSTER,
) -> None:
    """Delete an ended job's files in the cluster, also unfetched ones.

    This deletes the sandboxes of the job and its reruns, with their logs, their checkpoints, and the results that the
    masters have saved. Volumes and fetched files stay. Only the job's owner and an operator may.
    """
    deleted = cluster.call(lambda client: delete_files(client, job))
    tasks = counted(deleted.on_hosts, "task")
    checkpoints = f"{counted(deleted.checkpoints, 'checkpoint')} and " if deleted.checkpoints else ""
    print(f"deleted {checkpoints}the files of {tasks} on hosts, and of {deleted.on_masters:,} on the masters")


files = Subcommands(
    "Read a task's sandbox, or delete a job's files: ls, cat, tail, cp, delete.", ls, cat, tail, cp, delete
)
