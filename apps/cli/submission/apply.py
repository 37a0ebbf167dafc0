"""`mesos-actor apply`, for a file of any kind."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Annotated

from typer import Argument, Option

from mesos_actor.apps.cli.exit_status import Exit
from mesos_actor.apps.cli.options import SLOWEST_CLUSTER, AsJson, FileRole
from mesos_actor.apps.cli.output import print_applied
from mesos_actor.features.job_client.shell.submitting.applying import apply_file, read_source
from mesos_actor.runtime.connection import Connection


def apply(
    file: Annotated[
        Path, Argument(help="A service, a batch, a cron job, a pool or teams, as TOML or JSON; - reads standard input.")
    ],
    wait: Annotated[
        bool,
        Option(
            "--wait",
            help="For services: return when every instance runs; with status 1 if an instance does not come up.",
        ),
    ] = False,
    dry_run: Annotated[
        bool, Option("--dry-run", help="For services, batches and teams: only show what would happen.")
    ] = False,
    force: Annotated[
        bool, Option("--force", help="For teams: go on although members are dropped, or jobs or quotas do not fit.")
    ] = False,
    role: FileRole = "*",
    as_json: AsJson = False,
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
    done = []
    try:
        for applied in apply_file(cluster, read_source(file), role, wait=wait, dry_run=dry_run, force=force):
            done.append(applied)
            if not as_json:
                print_applied(applied)
    finally:
        if as_json and done:  # a script must learn of the jobs that exist, also if a later step has failed
            print(json.dumps(done, indent=2, sort_keys=True))

    if not all(applied.get("can_start", True) for applied in done):
        raise SystemExit(Exit.FAILED)
