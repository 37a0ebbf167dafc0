"""Read-only commands: status, agents, frameworks, tasks, offers, roles, why, top."""

from __future__ import annotations

import sys
from collections.abc import Sequence
from typing import Annotated

import typer

from ...protocol.task_state import TaskState, is_terminal
from ...runtime.connection import Connection
from ..terminal.listing import Sort, listing, watchable
from ..terminal.style import Style
from ..terminal.table import View, sort_keys
from .events import agents_named, framework_id_of
from .options import CLUSTER, AsJson, OfFramework, choice, seconds_option
from .output import Row, fail, print_rows
from .views.status_view import print_status
from .views.tables import AGENTS, FRAMEWORKS, OFFERS, REFUSALS, ROLES, TASKS

AGENT_STATES = ("active", "disconnected", "recovering", "unreachable", "gone")
FRAMEWORK_STATES = ("active", "disconnected", "removed")
TASK_STATES = tuple(state.value for state in TaskState if state is not TaskState.UNKNOWN)
"""A task that a master can list is never UNKNOWN."""


def _state_option(states: Sequence[str]) -> object:
    return typer.Option(metavar="STATE", help=f"Only in this state: {', '.join(states)}.", parser=choice(*states))


def _match(**fields: str) -> dict[str, str]:
    return {name: value for name, value in fields.items() if value}


def _empty(match: dict[str, str], what: str, otherwise: str) -> str:
    """Return the message for an empty result: `otherwise`, unless the filters may be the cause."""
    if not match:
        return otherwise
    filters = " ".join(f"--{name.removesuffix('_id').removesuffix('name')} {value}" for name, value in match.items())
    return f"no {what} match {filters}"


@watchable
def status(cluster: Connection = CLUSTER, as_json: AsJson = False) -> None:
    """The cluster on one screen: its problems with their remedies, then who leads, what runs and what is used."""
    print_status(cluster, as_json)


@listing
def agents(
    state: Annotated[str, _state_option(AGENT_STATES)] = "",
    cluster: Connection = CLUSTER,
    as_json: AsJson = False,
) -> None:
    """The agents: where, what they have, what is used."""
    match = _match(state=state)
    rows = cluster.query("agents", match)
    start = "no agents; start one with: mesos-actor start --masters HOST:PORT --as agent"
    print_rows(rows, AGENTS, as_json, _empty(match, "agents", start))


@listing
def frameworks(
    state: Annotated[str, _state_option(FRAMEWORK_STATES)] = "",
    cluster: Connection = CLUSTER,
    as_json: AsJson = False,
) -> None:
    """The frameworks: active, away, and the last that ended."""
    match = _match(state=state)
    rows = cluster.query("frameworks", match)
    if not as_json:
        rows = sorted(rows, key=lambda row: row["state"] == "removed")
    print_rows(
        rows, FRAMEWORKS, as_json, _empty(match, "frameworks", "no frameworks; try: mesos-actor run -- echo hello")
    )


@listing
def tasks(
    framework: Annotated[str, typer.Option(help="Only tasks of this framework's id or name.")] = "",
    agent: Annotated[str, typer.Option(help="Only tasks on this agent's id.")] = "",
    host: Annotated[str, typer.Option(help="Only tasks on this host name.")] = "",
    state: Annotated[
        str,
        typer.Option(
            metavar="STATE", help="Only tasks in this state, for example RUNNING.", parser=choice(*TASK_STATES)
        ),
    ] = "",
    cluster: Connection = CLUSTER,
    as_json: AsJson = False,
) -> None:
    """The tasks: live ones, and the last that ended."""
    framework = framework and framework_id_of(cluster, framework)
    match = _match(framework_id=framework, agent_id=agent, hostname=host, state=state)
    rows = cluster.query("tasks", match)
    if not rows:
        _check_known(cluster, match)
    if not as_json:
        rows = sorted(rows, key=_live_then_latest)
    print_rows(rows, TASKS, as_json, _empty(match, "tasks", "no tasks"))


def _live_then_latest(task: Row) -> tuple[bool, int]:
    return (True, -task["updated_us"]) if is_terminal(TaskState(task["state"])) else (False, 0)


@listing
def offers(
    framework: Annotated[str, typer.Option(help="Only offers to this framework's id or name.")] = "",
    cluster: Connection = CLUSTER,
    as_json: AsJson = False,
) -> None:
    """The offers that nobody has answered yet."""
    framework = framework and framework_id_of(cluster, framework)
    match = _match(framework_id=framework)
    rows = cluster.query("offers", match)
    if not rows:
        _check_known(cluster, match)
    print_rows(rows, OFFERS, as_json, _empty(match, "outstanding offers", "no outstanding offers"))


def _check_known(cluster: Connection, match: dict[str, str]) -> None:
    """End with an error when a filter names an agent or a framework that does not exist."""
    for noun in ("agent", "framework"):
        wanted = match.get(f"{noun}_id")
        if wanted and not cluster.query(f"{noun}s", {f"{noun}_id": wanted}):
            fail(f"there is no {noun} {wanted!r}; see: mesos-actor {noun}s")
    if (host := match.get("hostname")) and not cluster.query("agents", {"hostname": host}):
        fail(f"there is no host {host!r}; see: mesos-actor agents")


@listing
def roles(cluster: Connection = CLUSTER, as_json: AsJson = False) -> None:
    """The roles: their weights and shares of the cluster."""
    print_rows(cluster.query("roles"), ROLES, as_json, "no roles in use")


@watchable
def why(
    subject: Annotated[str, typer.Argument(metavar="TASK|FRAMEWORK|HOST", help="An id, or a host or job name.")],
    framework: OfFramework = "",
    in_full: Annotated[bool, typer.Option("--all", help="List every host and event, not examples.")] = False,
    cluster: Connection = CLUSTER,
    as_json: AsJson = False,
) -> None:
    """Why it is not running: which agents were refused, who holds what is missing, and what would help.

    Of a batch or a service it also shows the progress, and of a host what runs there.

    Example: mesos-actor why web
    """
    rows = cluster.query("why", _match(task_id=subject, framework_id=framework))
    if not rows:
        rows = cluster.query("why", _match(framework_id=subject))
    if not rows:
        hosts = agents_named(cluster.query("agents"), subject)
        matches = (_match(agent_id=host["agent_id"]) for host in hosts)
        rows = [row for match in matches for row in cluster.query("why", match)]
    if not rows and (named := framework_id_of(cluster, subject)) != subject:
        rows = cluster.query("why", _match(framework_id=named))
    if not rows:
        fail(f"there is no task, framework or host {subject!r}; see: mesos-actor tasks, frameworks or agents")
    if as_json:
        print_rows(rows, REFUSALS, True, "")
        return
    from .views.why_view import print_answer

    problems: Sequence[Row] = ()
    if field := {"framework": "framework_id", "host": "agent_id"}.get(rows[0]["kind"]):
        problems = cluster.query("problems", {field: rows[0][field]})
    known = cluster.query("frameworks") if field == "agent_id" else rows[:1]
    names = {row["framework_id"]: row["name"] for row in known if field}
    print_answer(rows, problems, names, in_full)


def top(
    interval: Annotated[float, seconds_option("How often to look again.", 0.2)] = 2.0,
    once: Annotated[bool, typer.Option("--once", help="Print one picture and end; the default in a pipe.")] = False,
    sort: Sort = "",
    output: Annotated[
        str, typer.Option("--output", "-o", metavar="wide", help="wide: all columns.", parser=choice("wide"))
    ] = "",
    cluster: Connection = CLUSTER,
) -> None:
    """A live view of the running tasks and what they use, busiest first. q or Ctrl-C ends it."""
    from .views.top_view import COLUMNS, show_live, take_sample

    sort_keys(COLUMNS, sort)
    view = View(bool(output), sort)
    if once or not sys.stdout.isatty():
        sample = cluster.call(take_sample)
        print("\n".join(sample.lines(Style.of(sys.stdout), view)))
    else:
        cluster.call(lambda client: show_live(client, interval, view))
