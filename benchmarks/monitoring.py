"""Measures what the history and the metrics cost.

python benchmarks/monitoring.py tasks     real tasks with and without the history, alternately
python benchmarks/monitoring.py store     writes, size and queries of a history with 300,000 tasks
python benchmarks/monitoring.py scrape    the CPU time of one scrape, with 10,000 emulated agents
"""

from __future__ import annotations

import argparse
import asyncio
import contextlib
import http.client
import sqlite3
import statistics
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from typing import Any

import psutil
from control_plane import start_agents, stop_agents
from local_cluster import cpu_s, local_cluster, quiet
from tasks import throughput

from mesos_actor.features.history.shell.database import WRITING
from mesos_actor.features.history.shell.store import HistoryStore, answer
from mesos_actor.protocol.ids import Address, OperationId
from mesos_actor.protocol.messages.history import DAY_US, HistoryRows, QueryHistory, ReadHistory, TaskHistory

TASKS, ROUNDS = 2_000, 3
LAST_REPORT_S = 1.0
STORED_TASKS, BATCH = 300_000, 1_000
AGENTS, SCRAPES, SCRAPE_INTERVAL_S = 10_000, 8, 5
FRESH_S = 1.1
"""The gateway reuses the leader's metrics for a second."""


def tasks() -> None:
    results: dict[str, list[tuple[float, float]]] = {"400d": [], "0s": []}
    with tempfile.NamedTemporaryFile(suffix=".toml") as config:
        for max_age in ROUNDS * list(results):
            Path(config.name).write_text(f'[master]\nhistory_max_age = "{max_age}"\n')
            with local_cluster(options=("--config", config.name)) as cluster:
                cluster.add_agent("agent", "cpus:64;mem:4096")
                before_s = sum(cluster.cpu_s().values())
                rate, _ = asyncio.run(throughput(cluster, TASKS))
                time.sleep(LAST_REPORT_S)
                results[max_age].append((rate, 1_000 * (sum(cluster.cpu_s().values()) - before_s) / TASKS))
    (rate, cost_ms), (plain_rate, plain_ms) = (
        map(statistics.median, zip(*runs, strict=True)) for runs in results.values()
    )
    print(f"with the history: {rate:.0f} tasks/s, {rate / plain_rate:.2f} of the rate without it")
    print(f"CPU of master, agent and launcher: {cost_ms:.3f} ms a task, {cost_ms / plain_ms:.2f} times as much")


def _task(number: int, now_us: int) -> TaskHistory:
    """Return a row with ids and texts of typical lengths."""
    at_us, cluster, task_id = (
        now_us - (STORED_TASKS - number) * DAY_US // 10_000,
        "15f070730c5585ec",
        f"frame.{number % 500}",
    )
    fields: dict[str, Any] = {"hostname": "node-17", "principal": "alice", "role": "film", "state": "FINISHED"}
    fields |= {"framework_id": f"{cluster}-{number // 500:04d}-b9bbaafa7c", "framework_name": "render"}
    fields |= {"task_id": task_id, "name": "render/frame", "message": "Command exited with status 0", "exit_status": 0}
    fields |= {"cpus_milli": 1_000, "mem_bytes": 1 << 30, "cpu_time_ms": 900, "cause": f"{cluster}-O{number}"}
    fields |= {name: at_us for name in TaskHistory.__struct_fields__ if name.endswith("_us") and name != "killing_us"}
    return TaskHistory(f"{task_id}.{number * 2_654_435_761 % (1 << 48):012x}", f"{cluster}-S{number % 99}", **fields)


def store() -> None:
    now_us, write_s = time.time_ns() // 1_000, 0.0
    with (
        tempfile.TemporaryDirectory() as directory,
        contextlib.closing(sqlite3.connect(Path(directory) / "history.db", isolation_level=None)) as db,
    ):
        db.executescript(WRITING)
        history = HistoryStore(db, "store", now_us)
        for first in range(0, STORED_TASKS, BATCH):
            rows = HistoryRows(tuple(_task(number, now_us) for number in range(first, first + BATCH)))
            started_s = time.thread_time()
            history.merge([rows])
            write_s += time.thread_time() - started_s
        print(
            f"a task takes {1e6 * write_s / STORED_TASKS:.0f} µs of CPU and {history.size_bytes // STORED_TASKS} bytes"
        )
        queries: dict[str, dict[str, Any]] = {
            "the newest 50": {"limit": 50},
            "one batch": {"match": {"framework_id": _task(0, now_us).framework_id}},
            "a task id that does not exist": {"match": {"task_id": "none"}},
            "sums by day and role": {"group_by": ("day", "role")},
        }
        for name, fields in queries.items():
            started_s = time.thread_time()
            answer(db, ReadHistory(Address(""), QueryHistory(OperationId(""), "tasks", **fields), "", None, ()), now_us)
            print(f"{name}: {1_000 * (time.thread_time() - started_s):.0f} ms of CPU")


def scrape() -> None:
    with local_cluster(options=("--http", "on")) as cluster:
        command = [sys.executable, "-m", "mesos_actor", "init", "--http", "scraper", "--key-dir", str(cluster.key_dir)]
        secret = subprocess.run(command, check=True, capture_output=True, text=True).stdout.strip()
        agents, master = start_agents(cluster, AGENTS, 2, separate=False), psutil.Process(cluster.pids["master"])
        (gateway,) = (one for one in master.children() if "mesos_actor.apps.gateway" in " ".join(one.cmdline()))
        costs_s = []
        for _ in range(SCRAPES):
            time.sleep(FRESH_S)
            before_s = cpu_s(master.pid), cpu_s(gateway.pid)
            with contextlib.closing(http.client.HTTPConnection(cluster.masters)) as connection:
                connection.request("GET", "/metrics", headers={"Authorization": f"Bearer {secret}"})
                if b"mesos_actor_problems" in connection.getresponse().read():
                    costs_s.append((cpu_s(master.pid) - before_s[0], cpu_s(gateway.pid) - before_s[1]))
        stop_agents(agents)
    # The least is the scrape alone; the others include pings of agents.
    master_share, gateway_share = (min(costs) / SCRAPE_INTERVAL_S for costs in zip(*costs_s, strict=True))
    print(f"a scrape every {SCRAPE_INTERVAL_S} s: {master_share:.2%} of a core in the leader (target: 1 %),", end=" ")
    print(f"{gateway_share:.2%} in its gateway")


def main() -> None:
    parts = {part.__name__: part for part in (tasks, store, scrape)}
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("part", choices=parts)
    part = parts[parser.parse_args().part]
    print(quiet())
    part()


if __name__ == "__main__":
    main()
