"""`mesos-actor apply`, for a file of any kind or a folder."""

import json
from pathlib import Path
from typing import Annotated

from typer import Argument, Option

from mesos_actor.apps.cli.exit_status import Exit
from mesos_actor.apps.cli.options import SLOWEST_CLUSTER, AsJson, FileRole, FileVars, parse_variables
from mesos_actor.apps.cli.output import fail, print_applied
from mesos_actor.features.job_client.file_kinds import FileKind
from mesos_actor.features.job_client.shell.submitting.applying import (
    Deployment,
    HeldBack,
    Options,
    deploy,
    read_deployment,
)
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.suggestions import command
from mesos_actor.runtime.connection import Connection


def apply(
    file: Annotated[
        Path,
        Argument(
            help="A service, a batch, a cron job, a pool or teams, as TOML or JSON; or a folder of such files; - reads "
            "standard input."
        ),
    ],
    wait: Annotated[
        bool,
        Option(
            "--wait",
            help="Return when every instance runs, or the batch has finished; with status 1 if that fails. A folder is "
            "always waited for.",
        ),
    ] = False,
    dry_run: Annotated[bool, Option("--dry-run", help="Only show what would change.")] = False,
    var: FileVars = None,
    prune: Annotated[
        bool,
        Option("--prune", help="Remove the services and cron jobs that this folder has made in --role, and now lacks."),
    ] = False,
    force: Annotated[
        bool,
        Option(
            "--force",
            help="Go on although teams lose members, or jobs or quotas do not fit; or --prune removes all of the "
            "folder's jobs.",
        ),
    ] = False,
    role: FileRole = "*",
    as_json: AsJson = False,
    cluster: Connection = SLOWEST_CLUSTER,
) -> None:
    """Start or change what a file or a folder describes; for a file, a pipe gets only the job's number.

    The keys at the top of the file tell its kind: `schedule` a cron job, [[task]] a batch, `max` a pool, [teams.NAME]
    the teams, and `command`, `shell`, `container` or [[service]] a service.

    Applying a file again changes the service, the cron job or the pool of that name. A batch is never changed: each
    apply starts a new batch, which runs all of its tasks, even while an earlier batch still runs. `submit` has more
    options for batches, such as --after, and --again for running only what has not finished.

    A folder's files are all checked first, and then applied in the order of their names, each when the one before is
    ready or has finished. The status is 75 if the rest waits for the promotion of a canary. If another deployment
    of the same jobs begins meanwhile, this one stops with the status 1.

    \b
    Examples:
      mesos-actor apply count.toml
      mesos-actor apply jobs/ --role staging --var tag=1.4 --prune
      mesos-actor apply web.toml --wait        with web.toml:
        name = "web"
        instances = 3
        shell = "exec python3 -m http.server $PORT0"
        ports = 1
    """
    deployment = read_deployment(file, parse_variables(var))
    _deploy(cluster, deployment, Options(role, wait, dry_run, force, prune), as_json=as_json)


def apply_as(kind: FileKind, cluster: Connection, file: Path, var: list[str] | None, options: Options) -> None:
    """Do what `apply` does, for a command that takes only one kind of file."""
    if file.is_dir():
        raise InvalidInput(f"{file} is a folder; deploy it with: {command('apply', str(file))}")
    deployment = read_deployment(file, parse_variables(var))._replace(kind=kind)
    _deploy(cluster, deployment, options, as_json=False)


def _deploy(cluster: Connection, deployment: Deployment, options: Options, *, as_json: bool) -> None:
    done = []
    try:
        for applied in deploy(cluster, deployment, options):
            done.append(applied)
            if not as_json:
                print_applied(applied, is_for_log=deployment.is_folder)
    except HeldBack as error:
        fail(str(error), Exit.NOT_YET)
    finally:
        if as_json and done:  # a script must learn of the jobs that exist, also if a later step has failed
            print(json.dumps(done, indent=2, sort_keys=True))

    if not all(applied.get("can_start", True) for applied in done):
        raise SystemExit(Exit.FAILED)
