"""The commands `history` and `trace`."""

from __future__ import annotations

import json
from collections.abc import Callable, Sequence
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Annotated

import typer

from ...protocol.errors import InvalidInput, NotFound
from ...runtime.connection import Connection
from ...runtime.progress import activity
from ..terminal.cells import printable
from ..terminal.listing import listing
from ..terminal.table import Row
from .events import Since, Until, period_us
from .options import (
    SLOWEST_CLUSTER,
    AsJson,
    choice,
    whole,
)
from .output import note, print_rows
from .views import history_tables

if TYPE_CHECKING:
    from ...protocol.messages.history import QueryHistory


SHOWN_ROWS = 50
TABLES = {"tasks": "tasks", "batches": "frameworks", "frameworks": "frameworks", "usage": "usage"}
FIELDS = {"host": "hostname", "framework": "framework_id", "task": "task_id", "job": "framework_name"}
"""The words of options that differ from their columns."""
STATES = (
    "STAGING",
    "STARTING",
    "RUNNING",
    "KILLING",
    "FINISHED",
    "FAILED",
    "KILLED",
    "ERROR",
    "DROPPED",
    "GONE",
    "LOST",
)


def register(app: typer.Typer) -> None:
    """Add this module's commands."""
    app.command()(history)
    app.command()(trace)


def _filter(text: str) -> typer.models.OptionInfo:
    option: typer.models.OptionInfo = typer.Option(metavar="A[,B…]", help=text)
    return option


@listing
def history(
    what: Annotated[str, typer.Argument(metavar="[tasks|batches|frameworks|usage]", show_default=False)] = "tasks",
    since: Since = "",
    until: Until = "",
    principal: Annotated[str, _filter("Only these principals.")] = "",
    role: Annotated[str, _filter("Only these roles, and those below them.")] = "",
    state: Annotated[str, _filter("Only tasks in these states, such as failed,lost.")] = "",
    host: Annotated[str, _filter("Only these host names.")] = "",
    job: Annotated[str, _filter("Only batches, services or other frameworks with these names.")] = "",
    framework: Annotated[str, _filter("Only frameworks with these ids.")] = "",
    task: Annotated[str, _filter("Only tasks with these ids.")] = "",
    by: Annotated[
        str, _filter("Sum by day, month, principal, role or host; tasks also by job, state, reason, user.")
    ] = "",
    limit: Annotated[
        int | None,
        typer.Option(metavar="N", parser=whole(0), help="The newest N rows; 0: all. Default: 50 in a list, else all."),
    ] = None,
    export: Annotated[str, typer.Option(metavar="FILE", help="Write a .csv or .parquet file; -: CSV to stdout.")] = "",
    as_json: AsJson = False,
    cluster: Connection = SLOWEST_CLUSTER,
) -> None:
    """Past and running tasks, batches, and usage by day, principal and role. Days are in UTC, other times are local."""
    from ...protocol.messages.history import QueryHistory
    from ...runtime.client import new_id

    table = TABLES[choice(*TABLES)(what) or "tasks"]
    states = ",".join(map(choice(*STATES), state.split(",")))
    given = {"principal": principal, "role": role, "state": states, "host": host, "framework": framework, "task": task}
    given |= {"name" if table == "frameworks" else "job": job, "kind": "batch" if what.lower() == "batches" else ""}
    match = {FIELDS.get(name, name): value for name, value in given.items() if value}
    groups = tuple(dict.fromkeys(FIELDS.get(word.strip(), word.strip()) for word in by.split(",") if word.strip()))
    groups = groups or (("day", "principal", "role") if table == "usage" else ())
    since_us, until_us = period_us(since, until, datetime.now(UTC if table == "usage" else None))
    if export and as_json:
        raise InvalidInput("--export and --json are two formats; leave one out")
    query = QueryHistory(new_id(), table, match, groups, max(0, since_us), max(1, round(until_us)) if until else 0)  # type: ignore[arg-type]
    most = (0 if export or as_json or groups else SHOWN_ROWS) if limit is None else limit
    if export:
        _export(cluster, query, most, export)
        return
    rows: list[Row] = []
    has_more = _read(cluster, query, most, rows.extend)
    columns = history_tables.sums(table, groups) if groups else history_tables.LISTS[table]
    print_rows(rows if groups else rows[::-1], columns, as_json, f"the history has no such {what.lower()}")
    if has_more and limit is None:
        note(f"these are the newest {most}; --limit 0 shows all")


def _read(cluster: Connection, query: QueryHistory, most: int, take: Callable[[Sequence[Row]], None]) -> bool:
    """Pass each page to `take`, up to `most` rows (0: all). Returns whether there are more."""
    from msgspec.structs import replace

    from ...protocol.messages.clients import MAX_PAGE
    from ...runtime.client import Client, new_id

    async def read(client: Client) -> bool:
        count, after = 0, ""
        while True:
            size = min(MAX_PAGE, most + 1 - count) if most else MAX_PAGE
            rows, after = await client.page(replace(query, operation_id=new_id(), after=after, limit=size))
            take(rows[: most - count] if most else rows)
            count += len(rows)
            if 0 < most < count or not after:
                return 0 < most < count
            shown.text = f"reading the history: {count:,} rows so far"

    with activity("reading the history") as shown:
        return cluster.call(read)


def _export(cluster: Connection, query: QueryHistory, most: int, target: str) -> None:
    from ...features.history.shell.export import exporting
    from ...features.history.shell.store import column_types

    sizes: list[int] = []
    with exporting(target, column_types(query)) as write:

        def take(rows: Sequence[Row]) -> None:
            write(rows)
            sizes.append(len(rows))

        _read(cluster, query, most, take)
    if target != "-":
        note(f"rows written to {target}: {sum(sizes)}")


def trace(
    task: Annotated[str, typer.Argument(metavar="TASK")],
    framework: Annotated[str, typer.Option(help="The task's framework id. Without it: the newest such task.")] = "",
    as_json: AsJson = False,
    cluster: Connection = SLOWEST_CLUSTER,
) -> None:
    """Each step of one task, from its submission to its exit, with its time."""
    import msgspec

    from ...features.history.shell.spans import STEPS, spans, trace_id
    from ...protocol.messages.history import QueryHistory, TaskHistory
    from ...runtime.client import new_id

    match = {"task_id": task, **({"framework_id": framework} if framework else {})}
    rows: list[Row] = []
    has_more = _read(cluster, QueryHistory(new_id(), "tasks", match), 1, rows.extend)
    if not rows:
        raise NotFound(f"the history has no task {task!r}; if it was not launched, see: mesos-actor why BATCH")
    row = msgspec.convert([rows[0][name] for name in TaskHistory.__struct_fields__], TaskHistory)
    steps = [step._asdict() for step in spans(row, row.launched_us + rows[0]["elapsed_us"])]
    if as_json:
        print(json.dumps({**rows[0], "trace_id": trace_id(row), "steps": steps}, indent=2, sort_keys=True))
        return
    print(printable(f"{row.task_id} of {row.framework_name} ({row.framework_id}) on {row.hostname}"))
    print(printable(": ".join(filter(None, (row.state, row.message or row.reason)))))
    print(printable(f"trace {trace_id(row)}{row.cause and f', cause {row.cause}'}"), end="\n\n")
    print_rows([step | {"text": STEPS[step["name"]]} for step in steps], history_tables.steps(steps), False, "")
    if has_more:
        note(f"this is the newest launch of that id; see: mesos-actor history --task {task} -o wide")
