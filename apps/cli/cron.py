"""Commands for cron jobs: cron apply|list|history|trigger|backfill|give-up|suspend|resume|remove."""

from pathlib import Path
from typing import Annotated

from typer import Argument, Option

from mesos_actor.apps.cli.options import CLUSTER, SLOWEST_CLUSTER, AsJson, FileRole, FileVars, Subcommands
from mesos_actor.apps.cli.output import Column, Row, fail, note, print_object, print_rows
from mesos_actor.apps.terminal.listing import listing
from mesos_actor.features.job_client.answers import cron_answer
from mesos_actor.features.job_client.shell import jobs
from mesos_actor.features.job_client.shell.finding.names import find_live_job
from mesos_actor.protocol import instructions
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.ids import FrameworkId, id_number
from mesos_actor.protocol.messages.scheduler import Teardown
from mesos_actor.protocol.suggestions import command
from mesos_actor.runtime.connection import Connection, new_id
lazy from mesos_actor.apps.cli.submission.apply import apply_as
lazy from mesos_actor.features.job_client.file_kinds import FileKind
lazy from mesos_actor.features.job_client.shell.backfills import (
    await_backfill,
    cancel_backfill,
    describe_times,
    read_owed,
    start_backfill,
)
lazy from mesos_actor.features.job_client.shell.backfills import give_up as give_up_times
lazy from mesos_actor.features.job_client.shell.submitting.applying import Options
lazy from mesos_actor.features.jobs.cron import MAX_QUEUED_RUNS
lazy from mesos_actor.protocol.rows.backfills import Backfill

Name = Annotated[str, Argument(help="The cron job's name or number.")]
Time = Annotated[str, Argument(help="One scheduled time, such as 2026-12-24T02:30, or a day.")]
Since = Annotated[str, Option(metavar="TIME", help="The start of a period: a day, a time, or 30d ago.")]
Until = Annotated[str, Option(metavar="TIME", help="The period's last day or time. Default: now.")]
CRON_JOBS = (
    Column("CRON JOB", "name"),
    Column("STATE", "state"),
    Column("SCHEDULE", lambda row: row.get("schedule", "")),
    Column("ZONE", lambda row: row.get("time_zone", "")),
    Column("NEXT", lambda row: row.get("next", "")),
    Column("CURRENT RUNS", lambda row: _count_current_runs(row["runs"]) if "runs" in row else "?", right=True),
    Column("OWED", lambda row: _count_owed(row) if "runs" in row else "?", right=True, optional=1),
    Column(
        "LAST",
        lambda row: next((run["outcome"] for run in reversed(row.get("runs", ())) if run["outcome"]), ""),
        prose=True,
    ),
    Column("ROLE", lambda row: row.get("role", ""), optional=2),
)
"""The columns of `cron list`."""
RUNS = (
    Column("RUN", "run", right=True),
    Column("SCHEDULED", lambda row: row["scheduled"] + _origin(row)),
    Column("JOB", lambda row: id_number(row["framework_id"]) if row["framework_id"] else "", right=True),
    Column("ENDED", "ended", optional=2),
    Column("OUTCOME", lambda row: row["outcome"] or ("queued" if row["queued"] else "none yet"), prose=True),
)
"""The columns of `cron history`."""


def _count_current_runs(runs: list[Row]) -> str:
    queued = sum(run["queued"] for run in runs)
    started = sum(not run["outcome"] for run in runs) - queued
    return f"{started}, {queued} queued" if queued else str(started)


def _count_owed(job: Row) -> str:
    count = len(read_owed(job))
    if job.get("owes_more"):
        return f"{count:,}+"
    return f"{count:,}" if count else ""


def _origin(run: Row) -> str:
    if run["backfill"]:
        return " (backfill)"
    return " (manual)" if run["manual"] else ""


def apply(
    file: Annotated[Path, Argument(help="The cron job, as TOML or JSON; - reads standard input.")],
    role: FileRole = "*",
    var: FileVars = None,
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
    apply_as(FileKind.CRON_JOB, cluster, file, var, Options(role))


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
    if arrears := [owed["scheduled"] for owed in read_owed(job) if owed["state"] in ("failed", "missed")]:
        note(f"{name} still owes {describe_times(arrears, is_complete=not job['owes_more'])}")


def trigger(name: Name, cluster: Connection = CLUSTER) -> None:
    """Start a run now, even if the cron job is suspended. Exits with status 1 if the overlap policy skips the run."""
    _change(name, instructions.Trigger(), cluster)


def backfill(
    name: Name,
    time: Time = "",
    since: Since = "",
    until: Until = "",
    max_running: Annotated[int, Option(help="The most runs at once.")] = 1,
    again: Annotated[bool, Option("--again", help="Also run the times that have finished.")] = False,
    wait: Annotated[bool, Option("--wait", help="Wait for the runs; exit with 1 unless all finish.")] = False,
    dry_run: Annotated[bool, Option("--dry-run", help="Only list the times that would run.")] = False,
    cancel: Annotated[bool, Option("--cancel", help="End the queued and active runs of all backfills.")] = False,
    cluster: Connection = CLUSTER,
    as_json: AsJson = False,
) -> None:
    """Run past times of the schedule, oldest first. Times that have finished or are under way are left out.

    Times are in the cron job's zone. The cluster keeps the queue, so the runs go on when this command has ended.

    \b
    Examples:
      mesos-actor cron backfill report --since 30d --max-running 3 --wait
      mesos-actor cron backfill report 2026-12-24 --again
    """
    if cancel and (time or since or until or again or wait or dry_run or as_json or max_running != 1):
        raise InvalidInput("--cancel ends all backfills of the job; leave out the time and the other options")
    if wait and dry_run:
        raise InvalidInput("a dry run starts nothing to wait for; leave out --wait or --dry-run")

    cron_id = _id_of(cluster, name)
    if cancel:
        print(f"{name}: cancelled the runs of {_count_times(cancel_backfill(cluster, cron_id))}")
        return

    times = start_backfill(
        cluster, cron_id, at=time, since=since, until=until, max_running=max_running, again=again, dry_run=dry_run
    )
    if not as_json:
        _print_backfill(name, times, dry_run)
    if wait:
        times = await_backfill(cluster, cron_id, times)
    if as_json:
        print_object(times, as_json=True)

    if unfinished := times.get("unfinished"):
        fail(f"{name}: did not finish {describe_times(unfinished)}; see: {command('cron', 'history', name)}")
    if wait and not as_json:
        print(f"{name}: all times have finished")


def _print_backfill(name: str, times: Backfill, dry_run: bool) -> None:
    added = times["added"]
    parts = [f"{'would queue' if dry_run else 'queued'} {_count_times(len(added))}"]
    if added and not dry_run:
        parts[0] += f", {added[0]}" + (f" to {added[-1]}" if len(added) > 1 else "")
    if times["active"]:
        parts.append(f"{len(times['active']):,} queued or active already")
    if times["finished"]:
        parts.append(f"{len(times['finished']):,} finished earlier, which --again would repeat")

    print(f"{name}: {'; '.join(parts)}", flush=True)
    if dry_run and added:
        print("\n".join(added))


def _count_times(count: int) -> str:
    return f"{count:,} time{'' if count == 1 else 's'}"


def give_up(
    name: Name,
    time: Time = "",
    since: Since = "",
    until: Until = "",
    cluster: Connection = CLUSTER,
) -> None:
    """Do without times that are queued, have failed or were missed, so that the job no longer owes them.

    A run that is under way goes on. `cron backfill` can still run these times later.

    \b
    Examples:
      mesos-actor cron give-up report 2026-12-24
      mesos-actor cron give-up report --since 30d
    """
    times = give_up_times(cluster, _id_of(cluster, name), at=time, since=since, until=until)
    if not times:
        print(f"{name}: gave up the times that were too many to list")
        return
    print(f"{name}: gave up {describe_times(times, is_complete=len(times) <= MAX_QUEUED_RUNS)}")


def suspend(name: Name, cluster: Connection = CLUSTER) -> None:
    """Start no scheduled runs until `cron resume`. Active runs continue."""
    _change(name, instructions.Suspend(), cluster)


def resume(name: Name, cluster: Connection = CLUSTER) -> None:
    """Follow the schedule again. Times that passed during the suspension are not run."""
    _change(name, instructions.Resume(), cluster)


def remove(name: Name, cluster: Connection = CLUSTER) -> None:
    """Remove a cron job and its history. Active runs continue; end them with `cancel`."""
    cluster.request(Teardown(FrameworkId(_id_of(cluster, name)), new_id(), "removed"))
    print(f"{name}: removed")


def _id_of(cluster: Connection, name: str) -> str:
    return str(cluster.ask(lambda client: find_live_job(client, name, "cron"))["framework_id"])


def _change(name: str, instruction: instructions.AnyInstruction, cluster: Connection) -> None:
    print(cron_answer(name, instruction, _instruct(name, instruction, cluster)))


def _instruct(name: str, instruction: instructions.AnyInstruction, cluster: Connection) -> Row:
    return jobs.instruct(cluster, _id_of(cluster, name), instruction)


cron = Subcommands(
    "Run a batch on a schedule: apply, list, history, trigger, backfill.",
    apply,
    list_jobs,
    history,
    trigger,
    backfill,
    ("give-up", give_up),
    suspend,
    resume,
    remove,
)
