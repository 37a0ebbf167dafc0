"""The `events` command, and the text of events and hosts that `why` and `drain` share."""

import asyncio
import json
import re
import sys
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from datetime import datetime
from itertools import groupby
from operator import itemgetter
from typing import Annotated, Any

from typer import BadParameter, Option

from mesos_actor.apps.cli.options import CLUSTER, OnlyJob, choice
from mesos_actor.apps.cli.output import Row, note, printable
from mesos_actor.apps.terminal.style import PLAIN, Style, colour_of
from mesos_actor.apps.terminal.table import INDENT
from mesos_actor.features.job_client.shell.finding.names import job_id
from mesos_actor.protocol.errors import Unavailable
from mesos_actor.protocol.ids import id_number
from mesos_actor.protocol.suggestions import command
from mesos_actor.runtime.client import Client
from mesos_actor.runtime.connection import Connection
from mesos_actor.runtime.moments import period_us
lazy from mesos_actor.protocol.messages.events import TOPIC_OF
lazy from mesos_actor.protocol.rows.explanations import HostHolder

POLL_S = 0.3
"""The pause between two queries of `poll`."""
MAX_IN_A_ROW = 5
"""The most consecutive events of one kind and framework that a summary shows in full."""
RENAMED_KINDS = {"job-subscribed": "job-accepted", "job-removed": "job-ended"}
"""The kinds of events that are shown under another name."""
Since = Annotated[str, Option(metavar="TIME", help="Only from this time on: 10m (ago), 03:05, or 2026-12-24T03:05.")]
Until = Annotated[str, Option(metavar="TIME", help="Only up to this time.")]


def events(
    follow: Annotated[bool, Option("--follow", "-f", help="Keep printing new events.")] = False,
    kind: Annotated[str, Option(help="Only this kind, such as task-failed, or all kinds of task, agent, …")] = "",
    host: Annotated[str, Option(help="Only events of this host name.")] = "",
    agent: Annotated[str, Option(help="Only events of this agent's id.")] = "",
    framework: OnlyJob = "",
    task: Annotated[str, Option(help="Only events of this task's id.")] = "",
    since: Since = "",
    until: Until = "",
    as_json: Annotated[bool, Option("--json", help="Print one JSON object per line.")] = False,
    cluster: Connection = CLUSTER,
) -> None:
    """List the cluster's events: changes of masters, hosts and jobs, and tasks that did not finish, with their
    causes."""
    kinds = {*TOPIC_OF, *(kind.partition("-")[0] for kind in TOPIC_OF)}
    by_word = {_shown_kind(known): known for known in kinds}
    prefix = by_word.get(choice(*sorted(by_word))(_shown_kind(kind.lower())), "")
    if until and follow:
        raise BadParameter("--follow prints future events; leave --until out")
    since_us, until_us = period_us(since, until, datetime.now())
    framework = job_id(cluster, framework)
    fields = {"hostname": host, "agent_id": agent, "framework_id": framework, "task_id": task}
    position = ""
    style = Style.of(sys.stdout)
    names: dict[str, str] = (
        {row["framework_id"]: row["name"] for row in cluster.query("frameworks")} if style.width else {}
    )

    def show(rows: Sequence[Row]) -> str | None:
        nonlocal position
        wanted = [row for row in rows if row["kind"].startswith(prefix) and since_us <= row["time_us"] <= until_us]
        for text in map(json.dumps, wanted) if as_json else event_texts(wanted, style, names, sums_up=not kind):
            print(text, flush=True)
        if not (wanted or follow):
            note("no events match")
        position = rows[-1]["position"] if rows else position
        return position if follow else None

    poll(cluster, "events", {name: value for name, value in fields.items() if value}, show)


def poll(cluster: Connection, what: str, match: dict[str, str], show: Callable[[Sequence[Any]], str | None]) -> None:
    """Repeat a query until `show` returns None; any other result is the next query's start position.

    Raises Unavailable if the first query fails. Later queries wait for a leader.
    """

    async def repeat(client: Client) -> None:
        after = show(await client.query(what, match))
        while after is not None:
            await asyncio.sleep(POLL_S)
            try:
                after = show(await client.query(what, match, after))
            except Unavailable as error:
                note(f"mesos-actor: {error}; still trying")

    cluster.call(repeat)


def local_time(time_us: int) -> str:
    return time.strftime("%Y-%m-%d %H:%M:%S", time.localtime(time_us // 1_000_000))


def _shown_kind(kind: str) -> str:
    """Return the name under which a kind of event is shown. The journal and its JSON keep Mesos' words."""
    kind = kind.replace("framework", "job")
    return printable(RENAMED_KINDS.get(kind, kind)) if kind else ""


def event_text(row: Row, style: Style = PLAIN, framework: str = "") -> str:
    """Return an event as one line, or several if it does not fit. `framework` is a name to show for its job."""
    if row["framework_id"] and not framework:
        framework = f"job {id_number(row['framework_id'])}"
    subject = " ".join(filter(None, (row["task_id"], framework, row["hostname"])))
    kind = _shown_kind(row["kind"])
    cause = re.sub(r"^[A-Z_]+: ", "", row["cause"]) if row["task_id"] else row["cause"]  # without the reason's code
    text = printable(f"{subject}{subject and ': '}{cause}")
    start = f"{local_time(row['time_us'])}  {style.paint(kind.ljust(22), colour_of(kind.partition('-')[2]))}  "
    if len(style.wrap(text, len(local_time(0)) + 26)) == 1:
        return start + text
    return f"\n{' ' * INDENT}".join([start.rstrip(), *style.wrap(text, INDENT)])


def event_texts(rows: Sequence[Row], style: Style, names: Mapping[str, str], sums_up: bool) -> Iterator[str]:
    """Yield the text of each event; `names` are the frameworks' by id. With `sums_up`, a terminal gets only the first
    and the last of many consecutive events of one kind and framework."""
    for (kind, framework_id), group in groupby(rows, itemgetter("kind", "framework_id")):
        texts = [event_text(row, style, names.get(framework_id, "")) for row in group]
        if sums_up and style.width and len(texts) > MAX_IN_A_ROW:
            texts[1:-1] = [
                f"{' ' * INDENT}... {len(texts) - 2:,} more; see: {command('events', '--kind', _shown_kind(kind))}"
            ]
        yield from texts


def holder_text(row: HostHolder) -> str:
    """One line about a framework's tasks on a host."""
    return printable(
        f"  {row['tasks']} of {row['name']} ({id_number(row['framework_id'])}){row['text'] and ': '}{row['text']}"
    )
