"""`mesos-actor apply`, which hands a file to the code of its kind: that of `service apply`, `submit` and so on."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated, NamedTuple

from typer import Argument, Context, Option

from ....protocol.errors import InvalidInput
from ....runtime.connection import Connection
from ..options import SLOWEST_CLUSTER, FileRole, is_typed
from . import advice
from .file_kinds import FileKind, kind_of_file
from .job_file import JobFile
from .local_files import read_file


class Misfit(NamedTuple):
    """An option that means nothing for one kind of file."""

    kind: FileKind
    parameter: str
    next_step: str


MISFITS = (
    Misfit(FileKind.BATCH, "wait", "leave it out, and then use: mesos-actor wait JOB"),
    Misfit(FileKind.CRON_JOB, "wait", "leave it out, and see its runs with: mesos-actor cron history NAME"),
    Misfit(FileKind.CRON_JOB, "dry_run", "leave it out: a file with a mistake changes nothing"),
    Misfit(FileKind.POOL, "wait", "leave it out, and see its hosts with: mesos-actor pool show NAME"),
    Misfit(FileKind.POOL, "dry_run", "to try the pool on past jobs, use: mesos-actor what-if --history --pool FILE"),
    Misfit(FileKind.POOL, "role", "leave it out: a pool belongs to no role"),
    Misfit(FileKind.TEAMS, "wait", "leave it out: the teams change at once"),
    Misfit(FileKind.TEAMS, "role", "leave it out: the file names its roles"),
    *(Misfit(kind, "force", "leave it out: it is only for teams") for kind in FileKind if kind is not FileKind.TEAMS),
)


def _refuse_misfits(line: Context, source: JobFile, kind: FileKind) -> None:
    for misfit in MISFITS:
        if misfit.kind is kind and is_typed(line, misfit.parameter):
            option = "--" + misfit.parameter.replace("_", "-")
            raise InvalidInput(f"{option} is not for a {kind.value}, which {source.name} describes; {misfit.next_step}")


def apply(
    line: Context,
    file: Annotated[
        Path, Argument(help="A service, a batch, a cron job, a pool or teams, as TOML or JSON; - reads standard input.")
    ],
    wait: Annotated[
        bool,
        Option("--wait", help="For services: return when every copy runs; with status 1 if a copy does not come up."),
    ] = False,
    dry_run: Annotated[
        bool, Option("--dry-run", help="For services, batches and teams: only show what would happen.")
    ] = False,
    force: Annotated[
        bool, Option("--force", help="For teams: go on although members are dropped, or jobs or quotas do not fit.")
    ] = False,
    role: FileRole = "*",
    cluster: Connection = SLOWEST_CLUSTER,
) -> None:
    """Start or change what a file describes; in a pipe, print only the job's number.

    The keys at the top of the file tell its kind: `schedule` a cron job, [[task]] a batch, `max` a pool, [teams.NAME]
    the teams, and `command`, `shell`, `container` or [[service]] a service.

    Applying a file again changes the service, the cron job or the pool of that name. A batch is never changed: each
    apply starts a new batch, which runs all of its tasks, even while an earlier batch still runs. `submit` has more
    options for batches, such as --after, and --again for running only what has not finished.

    \b
    Examples:
      mesos-actor apply count.toml
      mesos-actor apply web.toml --wait        with web.toml:
        name = "web"
        instances = 3
        shell = "exec python3 -m http.server $PORT0"
        ports = 1
    """
    raw = read_file(file)
    advice.refuse_directives("standard input" if str(file) == "-" else str(file), raw)
    source = JobFile(file, raw)
    with source.located():
        kind = kind_of_file(source.written)
    _refuse_misfits(line, source, kind)

    # A short command's time is that of its imports, so only the code for this kind is loaded.
    match kind:
        case FileKind.SERVICE:
            from ..services import apply_services

            apply_services(cluster, source, role, wait=wait, dry_run=dry_run)
        case FileKind.BATCH:
            from .submit import apply_batch

            apply_batch(cluster, source, role, dry_run=dry_run)
        case FileKind.CRON_JOB:
            from ..cron import apply_cron_job

            apply_cron_job(cluster, source, role)
        case FileKind.POOL:
            from ..operators.pool import apply_pool

            apply_pool(cluster, source)
        case FileKind.TEAMS:
            from ..operators.team import apply_teams

            apply_teams(cluster, source, dry_run=dry_run, force=force)
