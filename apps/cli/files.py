"""`mesos-actor files`: commands that read a task's sandbox, during or after the task's run."""

from __future__ import annotations

import stat
from typing import Annotated

import typer

from ...runtime.connection import Connection
from ..terminal.listing import listing
from .exec_command import OfFramework, Raw, TaskName
from .options import CLUSTER, AsJson, whole
from .output import Column, age, print_rows, size

COLUMNS = (
    Column("MODE", lambda row: stat.filemode(row["mode"])),
    Column("USER", "user"),
    Column("SIZE", lambda row: size(row["size_bytes"]), right=True),
    Column("AGE", lambda row: age(row["modified_s"] * 1_000_000), right=True),
    Column("NAME", "name"),
)


def _checked(path: str) -> str:
    from ...runtime.agent_client import check_path

    check_path(path, "PATH")
    return path


InSandbox = Annotated[str, typer.Argument(help="A path relative to the sandbox.", callback=_checked)]


def register(app: typer.Typer) -> None:
    """Add this module's commands."""
    files = typer.Typer(help="Read a task's sandbox: ls, cat, tail, cp.", no_args_is_help=True)
    for command in (ls, cat, tail, cp):
        files.command()(command)
    app.add_typer(files, name="files")


@listing
def ls(
    task: TaskName,
    path: InSandbox = ".",
    framework: OfFramework = "",
    cluster: Connection = CLUSTER,
    as_json: AsJson = False,
) -> None:
    """List a directory of a task's sandbox."""
    from msgspec.structs import asdict

    from .file_transfer import in_sandbox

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
    from .file_transfer import in_sandbox, print_file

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
    from ...runtime.agent_client import SandboxClient
    from .file_transfer import in_sandbox, print_file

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
    from .file_transfer import copy_out, in_sandbox

    in_sandbox(cluster, task, framework, lambda box: copy_out(box, path, target))
