"""The view of `mesos-actor top`: samples the agents' resource usage, and draws it."""

import asyncio
import os
import signal
import sys
import time
from collections.abc import Sequence
from typing import NamedTuple

from mesos_actor.apps.terminal import screen
from mesos_actor.apps.terminal.cells import Quantity, cpu_time, size, usage
from mesos_actor.apps.terminal.style import PLAIN, YELLOW, Style
from mesos_actor.apps.terminal.table import Column, View
from mesos_actor.protocol.errors import Unavailable
from mesos_actor.protocol.ids import id_number
from mesos_actor.runtime.client import Client
from mesos_actor.runtime.clients import agent_client
from mesos_actor.runtime.fan_out import fan_out
from mesos_actor.runtime.loop_signals import loop_signals
from mesos_actor.runtime.progress import activity
lazy from mesos_actor.protocol.rows import JsonObject
lazy from mesos_actor.protocol.rows.hosts import HostRow

MAX_SILENT = 5
"""Limit on the unresponsive agents that are named."""


def _cpu(row: JsonObject) -> str:
    share = row.get("cpu_percent")
    return "" if share is None else Quantity(f"{share:.1f}", share, share / 100)


def _limit(row: JsonObject) -> str:
    limit = row.get("memory_limit_bytes")
    return usage("mem", row["rss_bytes"] / 2**20, limit / 2**20) if limit else ""


def _gpus(row: JsonObject) -> str:
    """Format a row's GPU use. `1.50/2`: of two GPUs, one and a half compute. The use is `?` if it cannot be
    measured.
    """
    count = row.get("gpus")
    if not count:
        return ""
    if "gpu_percent" not in row:
        return Quantity(f"?/{count}", 0)
    busy = row["gpu_percent"] / 100
    return Quantity(f"{busy:.2f}/{count}", busy, busy / count)


COLUMNS = (
    Column("TASK", lambda row: row["task_id"] or f"executor {row['executor_id']}"),
    Column("CPU %", _cpu, right=True),
    Column("CPU TIME", lambda row: cpu_time(row["cpu_time_ms"]), right=True, optional=1),
    Column("MEM USED", lambda row: size(row.get("rss_bytes")), right=True),
    Column("GPUS USED", _gpus, right=True, optional=1),
    Column("GPU MEM", lambda row: size(row.get("gpu_memory_bytes")), right=True, optional=2),
    Column("MEM LIMIT", _limit, right=True, optional=3),
    Column("PEAK MEM", lambda row: size(row.get("memory_peak_bytes") or None), right=True, optional=4),
    Column("THROTTLED", lambda row: cpu_time(row.get("throttled_ms") or None), right=True, optional=4),
    Column("PROCESSES", "processes", right=True, optional=3),
    Column("JOB", lambda row: id_number(row["framework_id"]), right=True, optional=1),
    Column("JOB NAME", "framework_name", optional=1),
    Column("HOST", "hostname"),
)
"""The columns of `top`. Only agents with cgroups fill MEM LIMIT, PEAK MEM and THROTTLED."""


class Sample(NamedTuple):
    """One sample of `top`: the usage of all containers, busiest first, and a notice of what is missing."""

    rows: Sequence[JsonObject] = ()
    taken: str = ""
    notice: str = ""

    def lines(self, style: Style = PLAIN, view: View | None = None) -> list[str]:
        """The title, the notice or an empty line, and the table."""
        notice = [style.paint(line, YELLOW) for line in style.wrap(self.notice)]
        title = f"{len(self.rows)} running tasks at {self.taken}"
        return [title, *notice, *(view or View()).lines(self.rows, COLUMNS, style)]


async def read_usage(client: Client, agent: HostRow) -> list[JsonObject] | None:
    """An agent's usage, with its host's name; None if the agent does not answer."""
    if agent["state"] != "active":
        return None

    rows = await agent_client.read_usage(client, agent["address"])
    if rows is None:
        return None
    return [row | {"hostname": agent["hostname"]} for row in rows]


def ranked(rows: Sequence[JsonObject], before: Sequence[JsonObject]) -> list[JsonObject]:
    """Set each row's `cpu_percent`, of one core since `before`. Returns the rows, busiest first."""
    earlier = {row["container_id"]: row for row in before}
    for row in rows:
        past = earlier.get(row["container_id"], row)
        if (elapsed_us := row["timestamp_us"] - past["timestamp_us"]) > 0:
            row["cpu_percent"] = 100_000 * max(0, row["cpu_time_ms"] - past["cpu_time_ms"]) / elapsed_us
        elif "cpu_percent" in past:  # the agent has answered with its cached measurement
            row["cpu_percent"] = past["cpu_percent"]
    return sorted(rows, key=lambda row: (-row.get("cpu_percent", 0), -row["cpu_time_ms"], row["container_id"]))


async def take_sample(client: Client, before: Sequence[JsonObject] = ()) -> Sample:
    """Query all agents. Raises Unavailable if no master answers."""
    agents = [row for row in await client.query("agents") if row["state"] != "gone"]
    with activity(f"asking {len(agents)} agents"):
        answers = await fan_out(agents, lambda agent: read_usage(client, agent))
    silent = sorted(agent["hostname"] for agent, rows in zip(agents, answers, strict=True) if rows is None)
    names = ", ".join(silent[:MAX_SILENT]) + (", …" if len(silent) > MAX_SILENT else "")
    notice = f"without what runs on agents that do not answer: {names}" if silent else ""
    jobs = {row["framework_id"]: row["name"] for row in await client.query("frameworks")}
    named = [row | {"framework_name": jobs.get(row["framework_id"], "")} for rows in answers for row in rows or ()]
    return Sample(ranked(named, before), time.strftime("%H:%M:%S"), notice)


async def show_live(client: Client, interval_s: float, view: View) -> None:
    """Redraw the screen until `q`, an interrupt or SIGTERM. Only the first sample raises Unavailable."""
    sample = await take_sample(client)
    failure = ""

    def draw() -> None:
        screen.draw("\n".join(sample.lines(Style.of(sys.stdout), view)), f"every {interval_s:g} s; q quits", failure)

    async def refresh() -> None:
        nonlocal sample, failure
        while True:
            draw()
            await asyncio.sleep(interval_s)
            try:
                sample = await take_sample(client, sample.rows)
                failure = ""
            except Unavailable as error:
                failure = str(error)

    def on_signal(number: int) -> None:
        if number == signal.SIGWINCH:
            draw()
        else:
            refreshing.cancel()

    refreshing = asyncio.create_task(refresh())
    loop = asyncio.get_running_loop()
    with screen.full_screen(), loop_signals((signal.SIGWINCH, signal.SIGTERM), on_signal):
        if os.isatty(0):
            loop.add_reader(0, lambda: screen.quit_pressed() and refreshing.cancel())
        try:
            await asyncio.wait([refreshing])
        finally:
            loop.remove_reader(0)
    if not refreshing.cancelled():
        refreshing.result()
