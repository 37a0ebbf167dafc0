"""The `events` command, and the text of events and hosts that `why` and `drain` share."""

from __future__ import annotations

import json
import time
from collections.abc import Callable, Sequence
from typing import Annotated

import typer

from mesos_actor.apps.cli.options import Insecure, KeyDir, Masters, Timeout, choice
from mesos_actor.apps.cli.output import Row, note, printable
from mesos_actor.protocol.errors import Unavailable

POLL_S = 0.3


def register(app: typer.Typer) -> None:
    """Add this module's command."""
    app.command()(events)


def events(
    follow: Annotated[bool, typer.Option("--follow", "-f", help="Keep printing new events.")] = False,
    kind: Annotated[str, typer.Option(help="Only this kind, such as task-failed, or all kinds of task, agent, …")] = "",
    host: Annotated[str, typer.Option(help="Only events of this host name.")] = "",
    agent: Annotated[str, typer.Option(help="Only events of this agent's id.")] = "",
    framework: Annotated[str, typer.Option(help="Only events of this framework's id.")] = "",
    task: Annotated[str, typer.Option(help="Only events of this task's id.")] = "",
    since: Annotated[str, typer.Option(metavar="DURATION", help="Only events newer than this, such as 10m.")] = "",
    as_json: Annotated[bool, typer.Option("--json", help="Print one JSON object per line.")] = False,
    masters: Masters = "",
    key_dir: KeyDir = "",
    insecure: Insecure = False,
    timeout: Timeout = 5.0,
) -> None:
    """The event journal: changes of masters, hosts and frameworks, and tasks that did not finish, with their causes."""
    from mesos_actor.actors.schedulers.task_shape import duration_ms
    from mesos_actor.protocol.messages.events import TOPIC_OF

    prefix = choice(*sorted({*TOPIC_OF, *(one.partition("-")[0] for one in TOPIC_OF)}))(kind)
    since_us = time.time_ns() // 1_000 - duration_ms(since, "--since") * 1_000 if since else 0
    fields = {"hostname": host, "agent_id": agent, "framework_id": framework, "task_id": task}
    position = ""

    def show(rows: Sequence[Row]) -> str | None:
        nonlocal position
        wanted = [row for row in rows if row["kind"].startswith(prefix) and row["time_us"] >= since_us]
        for row in wanted:
            print(json.dumps(row) if as_json else event_text(row), flush=True)
        if not (wanted or follow):
            note("no events match")
        position = rows[-1]["position"] if rows else position
        return position if follow else None

    poll((masters, key_dir, insecure, timeout), "events", {name: one for name, one in fields.items() if one}, show)


def poll(
    cluster: tuple[str, str, bool, float], what: str, match: dict[str, str], show: Callable[[Sequence[Row]], str | None]
) -> None:
    """Repeat a query until `show` returns None; any other result is the next query's start position.

    Raises Unavailable if the first query fails. Later queries wait for a leader.
    """
    import asyncio

    from mesos_actor.runtime.client import Client, blocking

    async def repeat(client: Client) -> None:
        after = show(await client.query(what, match))
        while after is not None:
            await asyncio.sleep(POLL_S)
            try:
                after = show(await client.query(what, match, after))
            except Unavailable as error:
                note(f"mesos-actor: {error}; still trying")

    blocking(*cluster, repeat)


def local_time(time_us: int) -> str:
    return time.strftime("%Y-%m-%d %H:%M:%S", time.localtime(time_us // 1_000_000))


def event_text(row: Row) -> str:
    subject = " ".join(filter(None, (row["task_id"], row["framework_id"], row["hostname"])))
    return printable(f"{local_time(row['time_us'])}  {row['kind']:<22}  {subject}{subject and ': '}{row['cause']}")


def holder_text(row: Row) -> str:
    """One line about a framework's tasks on a host."""
    return printable(f"  {row['tasks']} of {row['name']} ({row['framework_id']}){row['text'] and ': '}{row['text']}")


def agents_named(agents: Sequence[Row], name: str) -> list[Row]:
    """Return the agents with this id or host name."""
    return [row for row in agents if name == row["agent_id"] or name.lower() == row["hostname"].lower()]
