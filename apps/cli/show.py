"""Read-only commands: jobs, show, hosts, tasks, why, top, frameworks, offers, roles, shares."""

import sys
from collections.abc import Sequence
from typing import Annotated
lazy from datetime import datetime

import msgspec
from typer import Argument, BadParameter, Option

from mesos_actor.apps.cli.options import CLUSTER, AsJson, JobOrTask, OfJob, OnlyJob, choice, seconds_option
from mesos_actor.apps.cli.output import fail, note, print_object, print_rows, printable
from mesos_actor.apps.cli.views.columns import AGENTS, FRAMEWORKS, OFFERS, TASKS
from mesos_actor.apps.terminal.listing import Sort, listing, watchable
from mesos_actor.apps.terminal.style import Style
from mesos_actor.apps.terminal.table import View, sort_keys
from mesos_actor.features.job_client.shell.finding.lookup import attempts_of, describe_horizon, read_forgotten
from mesos_actor.features.job_client.shell.finding.names import agents_named, find_job, job_id, resolve
from mesos_actor.features.job_client.shell.finding.tasks import JobTarget, tasks_of, without_rerun
from mesos_actor.features.jobs.summary import AGAIN_LABEL, has_ended, kind_of, state_of
from mesos_actor.protocol.errors import NotFound
from mesos_actor.protocol.task_state import JOB_STATES, TaskState, is_terminal
from mesos_actor.runtime.client import Client
from mesos_actor.runtime.connection import Connection
lazy from mesos_actor.apps.cli.views.curve_view import describe_quiet_tasks
lazy from mesos_actor.apps.cli.views.job_view import (
    JOBS,
    describe_job,
    describe_task,
    print_job,
    print_task,
    with_history,
)
lazy from mesos_actor.apps.cli.views.queue_view import SHARES
lazy from mesos_actor.apps.cli.views.top_view import COLUMNS, show_live, take_sample
lazy from mesos_actor.apps.cli.views.why_view import print_answer
lazy from mesos_actor.features.job_client.shell.finding.listing import list_jobs
lazy from mesos_actor.features.job_client.shell.finding.report import read_report
lazy from mesos_actor.features.job_client.shell.submitting.definitions import read_definition
lazy from mesos_actor.features.jobs.report.record import JobReport
lazy from mesos_actor.features.jobs.selection import JobSelection
lazy from mesos_actor.protocol.rows.explanations import Explanation
lazy from mesos_actor.protocol.rows.jobs import JobRow
lazy from mesos_actor.protocol.rows.tasks import TaskRow
lazy from mesos_actor.runtime.moments import period_us

MAX_ENDED = 20
"""The most ended jobs that `jobs` lists by default."""
MAX_ATTEMPTS = 3
"""The most attempts of an instance that `why` lists."""
AGENT_STATES = ("active", "disconnected", "recovering", "unreachable", "gone")
"""The states by which `hosts` can filter."""
FRAMEWORK_STATES = ("active", "disconnected", "removed")
"""The states by which `frameworks` can filter."""
TASK_STATES = tuple(state.lower() for state in TaskState if state is not TaskState.UNKNOWN)
"""The states by which `tasks` can filter. A task that a master can list is never UNKNOWN."""


def _state_option(states: Sequence[str]) -> object:
    return Option(metavar="STATE", help=f"Only in this state: {', '.join(states)}.", parser=choice(*states))


def _match(**fields: str) -> dict[str, str]:
    return {name: value for name, value in fields.items() if value}


def _empty(match: dict[str, str], what: str, otherwise: str) -> str:
    """Return the message for an empty result: `otherwise`, unless the filters may be the cause."""
    if not match:
        return otherwise
    filters = " ".join(f"--{name.removesuffix('_id').removesuffix('name')} {value}" for name, value in match.items())
    return f"no {what} match {filters}"


@listing
def agents(
    state: Annotated[str, _state_option(AGENT_STATES)] = "",
    cluster: Connection = CLUSTER,
    as_json: AsJson = False,
) -> None:
    """List the hosts, with their addresses and their used and total resources."""
    match = _match(state=state)
    rows = [row for row in cluster.query("agents", match) if state or row["state"] != "gone"]
    start = "no agents; start one with: mesos-actor start --masters HOST:PORT --as agent"
    print_rows(rows, AGENTS, as_json, _empty(match, "agents", start))


@listing
def jobs(
    mine: Annotated[bool, Option("--mine", help="Only your own jobs.")] = False,
    owner: Annotated[str, Option(metavar="NAME", help="Only this user's jobs.")] = "",
    state: Annotated[str, _state_option(JOB_STATES)] = "",
    since: Annotated[
        str, Option(metavar="TIME", help="Every job that had not ended by then: 12h, 18:00 or 2030-01-31T18:00.")
    ] = "",
    until: Annotated[str, Option(metavar="TIME", help="Only jobs that had ended by then.")] = "",
    in_full: Annotated[
        bool, Option("--all", "-a", help=f"List all ended jobs, not only the last {MAX_ENDED}.")
    ] = False,
    cluster: Connection = CLUSTER,
    as_json: AsJson = False,
) -> None:
    """List waiting, running and ended jobs. Every command takes the number under JOB, or the name.

    Of a cron job's ended runs, only the last that matches is listed; `show` of the cron job has more.

    Example: mesos-actor jobs --mine --state failed --since 12h
    """
    if mine and owner:
        raise BadParameter("--mine and --owner both choose the owner; leave one out")
    if mine:
        owner = cluster.query("access")[0]["asker"]

    selection = JobSelection(owner, state, *_period_us(since, until))
    wants_all = bool(in_full or since)
    found = cluster.ask(lambda client: list_jobs(client, selection, 0 if wants_all else MAX_ENDED))
    rows = cluster.ask(lambda client: with_history(client, found.jobs, sums_live_jobs=as_json))
    for row in rows:
        if row["framework_id"] in found.reruns:
            row["rerun_as"] = found.reruns[row["framework_id"]]

    filters = _match(owner=owner, state=state, since=since, until=until)
    print_rows(rows, JOBS, as_json, _empty(filters, "jobs", "no jobs; try: mesos-actor run -- echo hello"))
    if found.has_more:
        note("more jobs have ended; --since 7d or --all lists them")
    elif wants_all or until:
        _note_forgotten(cluster, selection.since_us)


def _period_us(since: str, until: str) -> tuple[int, int]:
    """As `moments.period_us`, with 0 for a period without an end."""
    if not since and not until:
        return 0, 0

    since_us, until_us = period_us(since, until, datetime.now())
    return max(0, since_us), max(1, round(until_us)) if until else 0


def _note_forgotten(cluster: Connection, since_us: int) -> None:
    forgotten = cluster.ask(read_forgotten)
    if forgotten["until_us"] > since_us:
        note(describe_horizon(forgotten))


@watchable
def show(
    name: JobOrTask,
    job: OfJob = "",
    definition: Annotated[
        bool, Option("--definition", help="Print only the job's file, which apply takes; for sbatch, its script.")
    ] = False,
    cluster: Connection = CLUSTER,
    as_json: AsJson = False,
) -> None:
    """Show what has become of a job or a task: its state, what has failed and why, the command to rerun that, and the
    memory and time used. The report of a batch covers its reruns too.

    Example: mesos-actor show sweep
    """
    if definition and as_json:
        raise BadParameter("--definition prints a job file; leave out --json")
    target = cluster.ask(lambda client: resolve(client, name, job))
    if definition:
        _print_definition(cluster, target.job)
    elif target.part:
        found = cluster.call(lambda client: describe_task(client, target))
        if as_json:
            print_object(found, as_json=True)
        else:
            print_task(found)
    else:
        found, report = cluster.call(lambda client: describe_job(client, target.job))
        if as_json:
            print_object({**found, "report": msgspec.to_builtins(report)}, as_json=True)
        else:
            print_job(found, report)


def _print_definition(cluster: Connection, job: JobRow) -> None:
    content = read_definition(cluster, job)
    if not sys.stdout.isatty():
        sys.stdout.buffer.write(content)
        return
    for line in content.decode(errors="replace").expandtabs().splitlines():
        print(line and printable(line))


@listing
def frameworks(
    state: Annotated[str, _state_option(FRAMEWORK_STATES)] = "",
    cluster: Connection = CLUSTER,
    as_json: AsJson = False,
) -> None:
    """List active, disconnected and recently ended frameworks."""
    match = _match(state=state)
    rows = cluster.query("frameworks", match)
    if not as_json:
        rows = sorted(rows, key=lambda row: row["state"] == "removed")
    print_rows(
        rows, FRAMEWORKS, as_json, _empty(match, "frameworks", "no frameworks; try: mesos-actor run -- echo hello")
    )


@listing
def tasks(
    job: Annotated[
        str, Argument(metavar="[JOB]", help="Only this job's tasks, including tasks that ended long ago.")
    ] = "",
    framework: OnlyJob = "",
    agent: Annotated[str, Option(help="Only tasks on this agent's id.")] = "",
    host: Annotated[str, Option(help="Only tasks on this host name.")] = "",
    state: Annotated[
        str,
        Option(metavar="STATE", help="Only tasks in this state, for example running.", parser=choice(*TASK_STATES)),
    ] = "",
    in_full: Annotated[bool, Option("--all", "-a", help="With JOB: also the tasks that a rerun has replaced.")] = False,
    cluster: Connection = CLUSTER,
    as_json: AsJson = False,
) -> None:
    """List running and recently ended tasks."""
    if in_full and not (job or framework):
        raise BadParameter("--all needs a JOB; for the ended tasks of all jobs, use: mesos-actor history")
    if job and framework:
        raise BadParameter("give the job once, as JOB or with --job")
    match = _match(agent_id=agent, hostname=host, state=state.upper())

    async def of_job(client: Client) -> list[TaskRow]:
        found = await tasks_of(client, JobTarget(await find_job(client, job or framework)))
        found = found if in_full else without_rerun(found)
        return [task for task in found if match.items() <= task.items()]

    rows = cluster.ask(of_job) if job or framework else cluster.query("tasks", match)
    if not rows:
        _check_known(cluster, match)
    if not as_json:
        rows = sorted(rows, key=_live_then_latest)
    print_rows(rows, TASKS, as_json, _empty(match | _match(state=state), "tasks", "no tasks"))


def _live_then_latest(task: TaskRow) -> tuple[bool, int]:
    return (True, -task["updated_us"]) if is_terminal(TaskState(task["state"])) else (False, 0)


@listing
def offers(
    framework: OnlyJob = "",
    cluster: Connection = CLUSTER,
    as_json: AsJson = False,
) -> None:
    """List the offers that no framework has answered yet."""
    match = _match(framework_id=job_id(cluster, framework))
    rows = cluster.query("offers", match)
    print_rows(rows, OFFERS, as_json, _empty(match, "outstanding offers", "no outstanding offers"))


def _check_known(cluster: Connection, match: dict[str, str]) -> None:
    """End with an error when a filter names a host that does not exist."""
    for field, noun in (("agent_id", "agent"), ("hostname", "host")):
        if field in match and not cluster.query("agents", {field: match[field]}):
            fail(f"there is no {noun} {match[field]!r}; see: mesos-actor hosts")


@listing
def shares(cluster: Connection = CLUSTER, as_json: AsJson = False) -> None:
    """Show the fair-share order: what each role and user holds, their past use, and their rank.

    The lowest sum of SHARE and PAST USE, divided by WEIGHT, has rank 1: among sibling roles, and among a role's users.
    """
    print_rows(cluster.query("shares"), SHARES, as_json, "nobody has used the cluster")


@watchable
def why(
    subject: Annotated[str, Argument(metavar="JOB|TASK|HOST", help="A name, a job's number, or an id.")],
    job: OfJob = "",
    in_full: Annotated[bool, Option("--all", help="List every host and event, not examples.")] = False,
    cluster: Connection = CLUSTER,
    as_json: AsJson = False,
) -> None:
    """Explain why a job or a task is not running: its place in the queue, its expected start, and what keeps it from
    each host.

    After a failure, this prints the job's report: what has failed and why, and how to rerun that. For a host, it shows
    what runs there.

    Example: mesos-actor why web
    """
    rows = cluster.ask(lambda client: _explain(client, subject, job, in_full))
    if not rows:  # only the history remembers it
        show(subject, job, cluster=cluster, as_json=as_json)
        return
    if as_json:
        print_rows(rows, (), as_json=True, empty="")
        return
    first = rows[0]
    report = _report_of_failures(cluster, first) if first["kind"] == "framework" else None
    if report and first["kind"] == "framework" and has_ended(first) and not in_full:
        print(report)
        return

    problems = []
    known: Sequence[JobRow] = ()
    if first["kind"] == "framework":
        problems = cluster.query("problems", {"framework_id": first["framework_id"]})
        known = [first]
    elif first["kind"] == "task" and any(row["kind"] == "task" and row["state"] == "STAGING" for row in rows):
        problems = cluster.query("problems", {"framework_id": first["framework_id"], "kind": "start-hangs"})
    elif first["kind"] == "host":
        problems = cluster.query("problems", {"agent_id": first["agent_id"]})
        known = cluster.query("frameworks")
    names: dict[str, str] = {row["framework_id"]: row["name"] for row in known}
    staging: Sequence[TaskRow] = ()
    if first["kind"] == "framework" and first.get("tasks"):
        staging = cluster.query("tasks", {"framework_id": first["framework_id"], "state": "STAGING"})
    print_answer(rows, problems, names, in_full, staging)
    _print_quiet_tasks(cluster, rows)
    if report:
        print("", report, sep="\n")


def _print_quiet_tasks(cluster: Connection, rows: Sequence[Explanation]) -> None:
    running: list[TaskRow] = [row for row in rows if row["kind"] == "task" and row["state"] == "RUNNING"]
    first = rows[0]
    if first["kind"] == "framework" and first.get("tasks"):
        running = cluster.query("tasks", {"framework_id": first["framework_id"], "state": "RUNNING"})
    if not running:
        return

    for line in cluster.call(lambda client: describe_quiet_tasks(client, running)):
        print(line)


def _report_of_failures(cluster: Connection, job: JobRow) -> JobReport | None:
    """Return the job's report if anything of the job has failed."""
    is_untroubled = state_of(job) == "finished" or ("progress" in job and not job["progress"]["failed"])
    if is_untroubled and kind_of(job) != "service" and AGAIN_LABEL not in job["labels"]:
        return None

    report = cluster.call(lambda client: read_report(client, job))
    return report if report.state == "failed" or any(group.state == "failed" for group in report.failures) else None


async def _explain(client: Client, subject: str, job: str, all_hosts: bool) -> Sequence[Explanation]:
    hosts = [] if job else agents_named(await client.query("agents/named", {"name": subject}), subject)
    if hosts:
        return [row for host in hosts for row in await client.query("why", _match(agent_id=host["agent_id"]))]
    try:
        target = await resolve(client, subject, job)
    except NotFound as error:
        if rows := await client.query("why", _match(task_id=subject)):  # its launch was refused
            return rows
        raise NotFound(str(error).replace("no job or task", "no job, task or host")) from None
    of_job = _match(framework_id=(await attempts_of(client, target.job))[-1]["framework_id"])
    if all_hosts:
        of_job |= {"all_hosts": ""}
    if not target.part:
        return await client.query("why", of_job)
    tasks = (await tasks_of(client, target))[-MAX_ATTEMPTS:]
    matches = [_match(framework_id=task["framework_id"], task_id=task["task_id"]) for task in tasks]
    matches = matches or [_match(task_id=target.part)]
    rows = [row for match in matches for row in await client.query("why", of_job | match)]
    return rows if rows or tasks else await client.query("why", of_job)  # an instance that waits has no task yet


def top(
    interval: Annotated[float, seconds_option("How often to refresh the view.", 0.2)] = 2.0,
    once: Annotated[bool, Option("--once", help="Print the view once and exit; the default in a pipe.")] = False,
    sort: Sort = "",
    output: Annotated[
        str, Option("--output", "-o", metavar="wide", help="wide: all columns.", parser=choice("wide"))
    ] = "",
    cluster: Connection = CLUSTER,
) -> None:
    """A live view of the running tasks and what they use, busiest first. q or Ctrl-C ends it."""
    sort_keys(COLUMNS, sort)
    view = View(bool(output), sort)
    if once or not sys.stdout.isatty():
        sample = cluster.call(take_sample)
        print("\n".join(sample.lines(Style.of(sys.stdout), view)))
    else:
        cluster.call(lambda client: show_live(client, interval, view))
