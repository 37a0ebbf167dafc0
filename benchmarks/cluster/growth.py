"""Measures what an agent, a framework and a running task cost a real master, for clusters of growing size.

    python -m benchmarks.cluster.growth [--agents 100 1000 10000 50000] [--save benchmarks/cluster/growth.json]
    python -m benchmarks.cluster.growth_plot

For each size, the emulated agents of four processes register at once over CURVE, and then only answer pings. Then
frameworks subscribe, and one more launches tasks that never end, and declines all other offers. Each step reports the
master's CPU time without that of the pings, and the growth of its resident memory. A step can reuse memory that an
earlier step has freed.
"""

from __future__ import annotations

import argparse
import asyncio
import contextlib
import json
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

from benchmarks.cluster.control_plane import start_agents, stop_agents
from benchmarks.cluster.registry import TASKS_AN_AGENT, Holder
from benchmarks.measuring import cpu_s, fresh_cluster, memory_mib, quiet
from benchmarks.simulated.failover import Suppressed
from mesos_actor.actors.settings import MasterSettings
from mesos_actor.runtime.session import running
from mesos_actor.testing import LocalCluster

PROCESSES = 4
FRAMEWORKS = 50
MAX_TASKS = 100_000
PING_S = MasterSettings().ping_interval_ms / 1_000
LIMIT_S = 600
CONFIG = "[master]\nmax_missed_pings = 100\n"
"""On a busy host, a process with thousands of emulated agents answers pings later than any real agent would."""


class Meter:
    """Collects the costs of the process `pid` in `figures`."""

    def __init__(self, pid: int) -> None:
        self.pid = pid
        self.figures: dict[str, float] = {}
        self.idle_cores = 0.0

    @contextlib.contextmanager
    def step(self, name: str, count: int) -> Iterator[None]:
        """Record the CPU time and memory of the block, divided by `count`."""
        began_s, before_s, before_mib = time.monotonic(), cpu_s(self.pid), memory_mib(self.pid, "Rss")
        yield
        spent_s = cpu_s(self.pid) - before_s - self.idle_cores * (time.monotonic() - began_s)
        self.figures[f"{name}_us"] = 1e6 * spent_s / count
        self.figures[f"{name}_kib"] = 1024 * (memory_mib(self.pid, "Rss") - before_mib) / count

    async def rest(self, name: str) -> None:
        """Record the load and the memory of a master that only pings."""
        await asyncio.sleep(PING_S)  # late messages of the previous step
        began_s, before_s = time.monotonic(), cpu_s(self.pid)
        await asyncio.sleep(PING_S)
        self.idle_cores = (cpu_s(self.pid) - before_s) / (time.monotonic() - began_s)
        self.figures |= {f"{name}_percent": 100 * self.idle_cores, f"{name}_mib": memory_mib(self.pid, "Rss")}


async def add_work(cluster: LocalCluster, meter: Meter, tasks: int) -> None:
    await meter.rest("empty")
    async with contextlib.AsyncExitStack() as stack, asyncio.timeout(LIMIT_S):
        with meter.step("framework", FRAMEWORKS):
            frameworks = [Suppressed() for _ in range(FRAMEWORKS)]
            for framework in frameworks:
                await stack.enter_async_context(running(framework, cluster.masters, key_dir=cluster.key_dir))
            while not all(framework.connected for framework in frameworks):
                await asyncio.sleep(0.01)
        with meter.step("task", tasks):
            holder = Holder(tasks)
            await stack.enter_async_context(running(holder, cluster.masters, key_dir=cluster.key_dir))
            await holder.all_run.wait()
        await meter.rest("loaded")


def measure(agents: int, config: str) -> dict[str, float]:
    """Return the figures of one cluster size."""
    tasks = min(MAX_TASKS, TASKS_AN_AGENT * agents)
    with fresh_cluster(options=("--config", config)) as cluster:
        meter = Meter(cluster.members["master"].pid)
        with meter.step("agent", agents):
            processes = start_agents(cluster, agents, PROCESSES, separate=False, hold=True)
        try:
            asyncio.run(add_work(cluster, meter, tasks))
        finally:
            requests = stop_agents(processes)
    figures = {"agents": agents, "tasks": tasks, "requests_per_agent": requests / agents, **meter.figures}
    return {name: round(value, 2) for name, value in figures.items()}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--agents", type=int, nargs="+", default=[100, 1_000, 10_000, 50_000])
    parser.add_argument("--save", type=Path, help="write the figures there, for growth_plot.py")
    options = parser.parse_args()
    host, points = quiet(), []
    print(host)
    with tempfile.NamedTemporaryFile(suffix=".toml") as config:
        Path(config.name).write_text(CONFIG)
        for agents in options.agents:
            points.append(measure(agents, config.name))
            print(*(f"{name}={value:g}" for name, value in points[-1].items()), flush=True)
    if options.save:
        options.save.write_text(json.dumps({"host": host, "points": points}, indent=1) + "\n")


if __name__ == "__main__":
    main()
