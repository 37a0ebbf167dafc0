"""The command `apply` for a file of any kind: hands the file to the code for batches, services, cron jobs, pools or
teams.
"""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from mesos_actor.features.job_client.file_kinds import FileKind, kind_of_file
from mesos_actor.features.job_client.shell.admitting import advice
from mesos_actor.features.job_client.shell.submitting.job_file import JobFile
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.messages.hosts import ApplyPool, Pool
from mesos_actor.runtime.connection import Connection, new_id
from mesos_actor.runtime.user_text import name_of, read_argument

if TYPE_CHECKING:
    from mesos_actor.protocol.rows.jobs import Applied


class UnsupportedOption(NamedTuple):
    """An option of `apply` that means nothing for one kind of file."""

    kind: FileKind
    parameter: str
    next_step: str


UNSUPPORTED_OPTIONS = (
    UnsupportedOption(FileKind.BATCH, "wait", "leave it out, and then use: mesos-actor wait JOB"),
    UnsupportedOption(FileKind.CRON_JOB, "wait", "leave it out, and see its runs with: mesos-actor cron history NAME"),
    UnsupportedOption(FileKind.CRON_JOB, "dry_run", "leave it out: a file with a mistake changes nothing"),
    UnsupportedOption(FileKind.POOL, "wait", "leave it out, and see its hosts with: mesos-actor pool show NAME"),
    UnsupportedOption(
        FileKind.POOL, "dry_run", "to try the pool on past jobs, use: mesos-actor what-if --history --pool FILE"
    ),
    UnsupportedOption(FileKind.POOL, "role", "leave it out: a pool belongs to no role"),
    UnsupportedOption(FileKind.TEAMS, "wait", "leave it out: the teams change at once"),
    UnsupportedOption(FileKind.TEAMS, "role", "leave it out: the file names its roles"),
    *(
        UnsupportedOption(kind, "force", "leave it out: it is only for teams")
        for kind in FileKind
        if kind is not FileKind.TEAMS
    ),
)
"""The options that `apply` refuses for each kind of file, with advice."""


def read_source(path: Path) -> JobFile:
    """Read a file of any kind; `-` is standard input. Raises InvalidInput."""
    text = read_argument(path)
    advice.refuse_directives(name_of(path), text.encode())
    return JobFile(path, text)


def apply_file(
    cluster: Connection, source: JobFile, role: str, *, wait: bool, dry_run: bool, force: bool
) -> Iterator[Applied]:
    """Apply each definition of the file, and yield what was done with it. Raises InvalidInput, Unavailable, and
    MesosActorError if a service does not come up or the teams need `force`."""
    with source.located():
        kind = kind_of_file(source.written)

    given = {"role": role != "*", "wait": wait, "dry_run": dry_run, "force": force}
    for unsupported in UNSUPPORTED_OPTIONS:
        if unsupported.kind is kind and given[unsupported.parameter]:
            option = "--" + unsupported.parameter.replace("_", "-")
            raise InvalidInput(
                f"{option} is not for a {kind.value}, which {source.name} describes; {unsupported.next_step}"
            )

    # A short command's time is that of its imports, so only the code for this kind is loaded.
    match kind:
        case FileKind.SERVICE:
            from mesos_actor.features.job_client.shell.submitting.services import apply_services

            yield from apply_services(cluster, source, role, wait=wait, dry_run=dry_run)
        case FileKind.BATCH:
            from mesos_actor.features.job_client.shell.submitting.batches import apply_batch

            yield apply_batch(cluster, source, role, dry_run=dry_run)
        case FileKind.CRON_JOB:
            from mesos_actor.features.job_client.shell.submitting.cron_jobs import apply_cron_job

            yield apply_cron_job(cluster, source, role)
        case FileKind.POOL:
            yield apply_pool(cluster, source)
        case FileKind.TEAMS:
            yield from apply_team_file(cluster, source, dry_run=dry_run, force=force)


def apply_team_file(cluster: Connection, source: JobFile, *, dry_run: bool, force: bool) -> Iterator[Applied]:
    """Replace the cluster's teams with those of a file. Raises as `apply_file` does."""
    from mesos_actor.features.job_client.shell.orphans import find_orphans
    from mesos_actor.features.teams.shell.teams import apply_teams
    from mesos_actor.features.teams.team_file import read_teams

    with source.located():
        teams = read_teams(source.written)
    yield from apply_teams(cluster, teams, source.name, find_orphans, dry_run=dry_run, force=force)


def read_pool_file(source: JobFile) -> Pool:
    """Return the pool in a file. Raises InvalidInput, with the line."""
    from mesos_actor.features.pools.spec import read_pool

    with source.located():
        return read_pool(source.written)


def apply_pool(cluster: Connection, source: JobFile) -> Applied:
    """Define or change the pool of a file. Raises InvalidInput, Unavailable."""
    pool = read_pool_file(source)
    answer = cluster.request(ApplyPool(new_id(), pool)).data.decode()
    what = f"the pool {pool.name}"
    done = f"{what} is unchanged" if answer == "unchanged" else f"{answer or 'applied'} {what}"
    line = f"{done}: {pool.min_hosts} to {pool.max_hosts} hosts of {pool.resources.with_units()}"

    applied: Applied = {"kind": "pool", "name": pool.name, "change": "changed", "lines": [line]}
    if answer == "created":
        applied["change"] = "created"
    elif answer == "unchanged":
        applied["change"] = "unchanged"
    return applied
