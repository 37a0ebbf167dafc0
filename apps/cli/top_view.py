"""The view of `mesos-actor top`: samples the agents' resource usage, and draws it."""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
import signal
import termios
import time
import tty
from collections.abc import Callable, Iterator, Sequence
from typing import NamedTuple

from rich.console import Console
from rich.live import Live
from rich.text import Text

from mesos_actor.apps.cli.output import Column, table_lines
from mesos_actor.protocol.errors import Unavailable
from mesos_actor.protocol.messages.clients import Query, QueryResult
from mesos_actor.runtime.client import Client, Row, new_id
from mesos_actor.runtime.loop_signals import loop_signals

MAX_SILENT = 5
"""Limit on the unresponsive agents that are named."""


def _scaled(heading: str, field: str, unit: int) -> Column:
    return Column(heading, lambda row: f"{row[field] / unit:.1f}" if field in row else "-", right=True)


COLUMNS = (
    Column("task", lambda row: row["task_id"] or f"executor {row['executor_id']}"),
    _scaled("cpu %", "cpu_percent", 1),
    _scaled("cpu s", "cpu_time_ms", 1_000),
    _scaled("memory MiB", "rss_bytes", 2**20),
    Column("processes", "processes", right=True),
    Column("host", "hostname"),
)
COUNTED = (
    ("limit MiB", "memory_limit_bytes", 2**20),
    ("peak MiB", "memory_peak_bytes", 2**20),
    ("throttled s", "throttled_ms", 1_000),
)
"""Columns that only agents with cgroups fill."""


class Sample(NamedTuple):
    """The usage of all containers, busiest first, and a notice of what is missing."""

    rows: Sequence[Row] = ()
    taken: str = ""
    notice: str = ""

    def lines(self) -> list[str]:
        """The title, the notice or an empty line, and the table."""
        counted = [_scaled(*column) for column in COUNTED if any(row.get(column[1]) for row in self.rows)]
        title = f"{len(self.rows)} running tasks at {self.taken}"
        return [title, self.notice, *table_lines(self.rows, (*COLUMNS, *counted))]


async def _usage(client: Client, agent: Row) -> list[Row] | None:
    """All pages of an agent's usage; None if the agent does not answer."""
    rows: list[Row] = []
    after = ""
    while agent["state"] == "active":
        query = Query(new_id(), "usage", after=after)
        page = await client.ask(agent["address"], query, query.operation_id, client.timeout_s)
        if not isinstance(page, QueryResult):
            break
        rows += (json.loads(row) | {"hostname": agent["hostname"]} for row in page.rows)
        if not (after := page.next):
            return rows
    return None


def ranked(rows: Sequence[Row], before: Sequence[Row]) -> list[Row]:
    """Set each row's `cpu_percent`, of one core since `before`. Returns the rows, busiest first."""
    earlier = {row["container_id"]: row for row in before}
    for row in rows:
        past = earlier.get(row["container_id"], row)
        if (elapsed_us := row["timestamp_us"] - past["timestamp_us"]) > 0:
            row["cpu_percent"] = 100_000 * max(0, row["cpu_time_ms"] - past["cpu_time_ms"]) / elapsed_us
        elif "cpu_percent" in past:  # the agent has answered with its cached measurement
            row["cpu_percent"] = past["cpu_percent"]
    return sorted(rows, key=lambda row: (-row.get("cpu_percent", 0), -row["cpu_time_ms"], row["container_id"]))


async def take_sample(client: Client, before: Sequence[Row] = ()) -> Sample:
    """Query all agents. Raises Unavailable if no master answers."""
    agents = [row for row in await client.query("agents") if row["state"] != "gone"]
    answers = await asyncio.gather(*(_usage(client, agent) for agent in agents))
    silent = sorted(agent["hostname"] for agent, rows in zip(agents, answers, strict=True) if rows is None)
    names = ", ".join(silent[:MAX_SILENT]) + (", …" if len(silent) > MAX_SILENT else "")
    notice = f"without what runs on agents that do not answer: {names}" if silent else ""
    return Sample(ranked([row for rows in answers for row in rows or ()], before), time.strftime("%H:%M:%S"), notice)


async def show_live(client: Client, interval_s: float) -> None:
    """Redraw the screen until `q`, an interrupt or SIGTERM. Only the first sample raises Unavailable."""
    sample, console = await take_sample(client), Console()
    live = Live(console=console, auto_refresh=False, screen=True)

    def draw() -> None:
        title, *rest = sample.lines()[: console.height]
        live.update(Text("\n".join([f"{title}; q quits", *rest]), no_wrap=True, overflow="ellipsis"), refresh=True)

    async def refresh() -> None:
        nonlocal sample
        while True:
            draw()
            await asyncio.sleep(interval_s)
            try:
                sample = await take_sample(client, sample.rows)
            except Unavailable as error:
                sample = sample._replace(notice=f"outdated: {error}")

    def on_signal(number: int) -> None:
        if number == signal.SIGWINCH:
            draw()
        else:
            refreshing.cancel()

    refreshing = asyncio.create_task(refresh())
    with live, _quit_key(refreshing.cancel), loop_signals((signal.SIGWINCH, signal.SIGTERM), on_signal):
        await asyncio.wait([refreshing])
    if not refreshing.cancelled():
        refreshing.result()


@contextlib.contextmanager
def _quit_key(on_quit: Callable[[], object]) -> Iterator[None]:
    """Read keys without echo, so that they reach neither the screen nor the shell afterwards."""
    if not os.isatty(0):
        yield
        return

    def read() -> None:
        if b"q" in (os.read(0, 1_024) or b"q"):
            on_quit()

    before, loop = termios.tcgetattr(0), asyncio.get_running_loop()
    tty.setcbreak(0)
    loop.add_reader(0, read)
    try:
        yield
    finally:
        loop.remove_reader(0)
        with contextlib.suppress(termios.error):  # the terminal has hung up
            termios.tcsetattr(0, termios.TCSAFLUSH, before)
