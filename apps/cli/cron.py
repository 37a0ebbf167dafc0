"""Commands for cron jobs: cron apply|list|history|trigger|suspend|resume|remove."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated

from typer import Argument

from mesos_actor.apps.cli.options import CLUSTER, SLOWEST_CLUSTER, AsJson, FileRole, Subcommands
from mesos_actor.apps.cli.output import Column, Row, fail, note, print_applied, print_rows
from mesos_actor.apps.terminal.listing import listing
from mesos_actor.features.job_client.shell import jobs
from mesos_actor.features.job_client.shell.finding.names import find_live_job
from mesos_actor.features.jobs.summary import RESTORE_ADVICE
from mesos_actor.protocol import instructions
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.ids import FrameworkId, id_number
from mesos_actor.protocol.messages.scheduler import Teardown
from mesos_actor.protocol.task_state import HELD_BY_RESTORE, state_of_outcome
from mesos_actor.runtime.connection import Connection, new_id

Name = Annotated[str, Argument(help="The cron job's name or number.")]
CRON_JOBS = (
    Column("CRON JOB", "name"),
    Column("STATE", "state"),
    Column("SCHEDULE", lambda row: row.get("schedule", "")),
    Column("NEXT", lambda row: row.get("next", "")),
    Column(
        "CURRENT RUNS", lambda row: sum(not run["outcome"] for run in row["runs"]) if "runs" in row else "?", right=True
    ),
    Column(
        "LAST",
        lambda row: next((run["outcome"] for run in reversed(row.get("runs", ())) if run["outcome"]), ""),
        prose=True,
    ),
)
"""The columns of `cron list`."""
RUNS = (
    Column("RUN", "run", right=True),
    Column("SCHEDULED", lambda row: row["scheduled"] + (" (manual)" if row["manual"] else "")),
    Column("JOB", lambda row: id_number(row["framework_id"]) if row["framework_id"] else "", right=True),
    Column("ENDED", "ended", optional=2),
    Column("OUTCOME", lambda row: row["outcome"] or "none yet", prose=True),
)
"""The columns of `cron history`."""


def apply(
    file: Annotated[Path, Argument(help="The cron job, as TOML or JSON; - reads standard input.")],
    role: FileRole = "*",
    cluster: Connection = SLOWEST_CLUSTER,
) -> None:
    """Create a cron job, or change the future runs of the cron job with this name.

    `mesos-actor apply` does the same, and also takes the other kinds of file.

    \b
    Example: mesos-actor cron apply report.toml        with report.toml:
      name = "report"
      schedule = "30 2 * * MON-FRI"
      time_zone = "Europe/Berlin"
      [[task]]
      name = "build"
      command = ["python3", "/srv/report.py"]
    """
    from mesos_actor.features.job_client.shell.submitting.cron_jobs import apply_cron_job
    from mesos_actor.features.job_client.shell.submitting.job_file import JobFile

    print_applied(apply_cron_job(cluster, JobFile(file), role))


@listing
def list_jobs(cluster: Connection = CLUSTER, as_json: AsJson = False) -> None:
    """List the cron jobs, each with its next time and the outcome of its last run."""
    rows = jobs.describe(cluster, jobs.cron_jobs(cluster))
    print_rows(rows, CRON_JOBS, as_json, "no cron jobs; create one with: mesos-actor apply FILE")
    for row in rows:
        if row.get("away") or row.get("problem"):
            note(row.get("away") or f"{row['name']}: {row['problem']}")


@listing
def history(name: Name, cluster: Connection = CLUSTER, as_json: AsJson = False) -> None:
    """List the runs of a cron job, including skipped and missed ones. JOB is a number for wait, tasks and logs."""
    job = _instruct(name, instructions.Show(), cluster)
    print_rows(job["runs"], RUNS, as_json, f"no runs yet; next: {job['next'] or job['state']}")


def trigger(name: Name, cluster: Connection = CLUSTER) -> None:
    """Start a run now, even if the cron job is suspended. Exits with status 1 if the overlap policy skips the run."""
    run = _instruct(name, instructions.Trigger(), cluster)["runs"][-1]
    if state_of_outcome(run["outcome"]) == "skipped":
        fail(f"{name}: run {run['run']} {run['outcome']}")
    print(f"{name}: run {run['run']} triggered")


def suspend(name: Name, cluster: Connection = CLUSTER) -> None:
    """Start no scheduled runs until `cron resume`. Active runs continue."""
    _instruct(name, instructions.Suspend(), cluster)
    print(f"{name}: suspended")


def resume(name: Name, cluster: Connection = CLUSTER) -> None:
    """Follow the schedule again. Times that passed during the suspension are not run."""
    job = _instruct(name, instructions.Resume(), cluster)
    if job["state"] == HELD_BY_RESTORE:
        raise InvalidInput(f"{name} is still {RESTORE_ADVICE}")
    print(f"{name}: next run at {job['next']}")


def remove(name: Name, cluster: Connection = CLUSTER) -> None:
    """Remove a cron job and its history. Active runs continue; end them with `cancel`."""
    cluster.request(Teardown(FrameworkId(_id_of(cluster, name)), new_id(), "removed"))
    print(f"{name}: removed")


def _id_of(cluster: Connection, name: str) -> str:
    return str(cluster.ask(lambda client: find_live_job(client, name, "cron"))["framework_id"])


def _instruct(name: str, instruction: instructions.AnyInstruction, cluster: Connection) -> Row:
    return jobs.instruct(cluster, _id_of(cluster, name), instruction)


cron = Subcommands(
    "Run a batch on a schedule: apply, list, history, trigger.",
    apply,
    list_jobs,
    history,
    trigger,
    suspend,
    resume,
    remove,
)
