"""`mesos-actor files` and `logs`: commands that read a task's sandbox, during or after the task's run."""

from __future__ import annotations

import stat
import sys
from typing import Annotated

import typer
from msgspec.structs import asdict

from ...runtime.agent_client import SandboxClient, check_path
from ...runtime.connection import Connection
from ..terminal.listing import listing
from .file_transfer import copy_out, in_sandbox, print_file
from .options import CLUSTER, AsJson, Group, OfFramework, Raw, TaskName, whole
from .output import Column, age, note, print_rows, size

COLUMNS = (
    Column("MODE", lambda row: stat.filemode(row["mode"])),
    Column("USER", "user"),
    Column("SIZE", lambda row: size(row["size_bytes"]), right=True),
    Column("AGE", lambda row: age(row["modified_s"] * 1_000_000), right=True),
    Column("NAME", "name"),
)


def _checked(path: str) -> str:
    check_path(path, "PATH")
    return path


InSandbox = Annotated[str, typer.Argument(help="A path relative to the sandbox.", callback=_checked)]


@listing
def ls(
    task: TaskName,
    path: InSandbox = ".",
    framework: OfFramework = "",
    cluster: Connection = CLUSTER,
    as_json: AsJson = False,
) -> None:
    """List a directory of a task's sandbox."""
    entries, _ = in_sandbox(cluster, task, framework, lambda box: box.entries(path))
    print_rows([asdict(entry) for entry in entries], COLUMNS, as_json, f"{path} is empty")


def cat(
    task: TaskName,
    path: InSandbox,
    raw: Raw = False,
    framework: OfFramework = "",
    cluster: Connection = CLUSTER,
) -> None:
    """Print a file of a task's sandbox."""
    in_sandbox(cluster, task, framework, lambda box: print_file(box, path, is_raw=raw))


def tail(
    task: TaskName,
    path: InSandbox = "stdout",
    lines: Annotated[int, typer.Option("--lines", "-n", metavar="N", parser=whole(0), help="How many lines.")] = 10,
    follow: Annotated[bool, typer.Option("--follow", "-f", help="Continue until the task has ended.")] = False,
    raw: Raw = False,
    framework: OfFramework = "",
    cluster: Connection = CLUSTER,
) -> None:
    """Print the last lines of a file of a task's sandbox."""

    async def work(sandbox: SandboxClient) -> None:
        await print_file(sandbox, path, await sandbox.start_of_last(path, lines), follow, raw)

    in_sandbox(cluster, task, framework, work)


def cp(
    task: TaskName,
    path: InSandbox,
    target: Annotated[str, typer.Argument(help="A file or directory of this host.")],
    framework: OfFramework = "",
    cluster: Connection = CLUSTER,
) -> None:
    """Copy a file or a directory from a task's sandbox to this host.

    Existing files are replaced. To send files to a task, use --uri of run and submit.
    """
    in_sandbox(cluster, task, framework, lambda box: copy_out(box, path, target))


def logs(
    task: Annotated[str, typer.Argument(help="The task's id. For its newest task: a job's name, or a copy (web.0).")],
    follow: Annotated[bool, typer.Option("--follow", "-f", help="Go on until the task has ended.")] = False,
    stderr: Annotated[bool, typer.Option("--stderr", help="Standard error instead of standard output.")] = False,
    file: Annotated[str, typer.Option(help="Another file in the sandbox, as a relative path.")] = "",
    tail: Annotated[
        int, typer.Option(metavar="BYTES", help="Begin so many bytes before the end.", parser=whole(0))
    ] = 0,
    raw: Raw = False,
    framework: OfFramework = "",
    cluster: Connection = CLUSTER,
) -> None:
    """Print what a task wrote, straight from its agent; also after it ended, as long as the master remembers it."""
    path = file or ("stderr" if stderr else "stdout")
    check_path(path, "--file")

    async def show(box: SandboxClient) -> None:
        if not await print_file(box, path, -tail, follow, raw) and not file and sys.stderr.isatty():
            other = "error; for standard output, leave out" if stderr else "output; for standard error, add"
            note(f"mesos-actor: {box.task_id} has written nothing to standard {other} --stderr")

    in_sandbox(cluster, task, framework, show, or_newest=True)


files = Group("Read a task's sandbox: ls, cat, tail, cp.", ls, cat, tail, cp)
