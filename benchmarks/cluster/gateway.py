"""A master's HTTP gateway: task rate, time to the first offer, `/state` under load, and many streams at once.

    python -m benchmarks.cluster.gateway [tasks] [offer] [state] [streams] [idle] [flood] [--small]

Without names all six run, in about two minutes. `--small` divides all sizes by 20, to check that the program works.
Every request carries a secret. `state` and `streams` use emulated agents.
"""

from __future__ import annotations

import argparse
import asyncio
import contextlib
import http.client
import json
import multiprocessing
import os
import statistics
import subprocess
import sys
import time
from collections.abc import Iterator
from concurrent.futures import ProcessPoolExecutor, ThreadPoolExecutor
from pathlib import Path
from typing import Any

from benchmarks.cluster.emulated_agents import start_agents, stop_agents
from benchmarks.cluster.tasks import Trues, throughput
from benchmarks.measuring import cpu_s, fresh_cluster, memory_mib, pids_of, quiet
from mesos_actor.apps.cli.operators.keys import register_secret
from mesos_actor.runtime.client import Client
from mesos_actor.runtime.connection import Connection
from mesos_actor.runtime.credentials import credentials
from mesos_actor.runtime.local_processes import read_process
from mesos_actor.runtime.session import running
from mesos_actor.testing import LocalCluster

ROOT = Path(__file__).resolve().parents[2]
SCHEDULER = "/api/v1/scheduler"
SUBSCRIBE = {"type": "SUBSCRIBE", "subscribe": {"framework_info": {"user": "", "name": "benchmark"}}}
PHASE_S = 8.0
TIMEOUT_S = 60
FLOODERS = 16


class Gateway:
    """A client of the gateway of `cluster`."""

    def __init__(self, cluster: LocalCluster, principal: str = "cluster") -> None:
        self.cluster = cluster
        self.secret = register_secret(Connection(cluster.masters, cluster.file("keys")), principal, "http")
        self.request("/health").read()
        (self.pid,) = (pid for pid in cluster.all_processes.living() if b"apps.gateway" in read_process(pid, "cmdline"))

    def request(self, path: str, call: object = None, stream_id: str = "") -> http.client.HTTPResponse:
        """POST on a new connection, which closes with the response."""
        connection = http.client.HTTPConnection(self.cluster.masters, timeout=TIMEOUT_S)
        headers = {"Authorization": f"Bearer {self.secret}", "Content-Type": "application/json"}
        connection.request(
            "POST", path, json.dumps(call), headers | ({"Mesos-Stream-Id": stream_id} if stream_id else {})
        )
        response = connection.getresponse()
        if response.status >= 300:
            sys.exit(f"{path}: {response.status} {response.read()!r}")
        return response

    def peak_mb(self) -> float:
        """The largest resident memory that the gateway has had."""
        return int(read_process(self.pid, "status").split(b"VmHWM:")[1].split()[0]) * 1024 / 1e6


def next_event(stream: http.client.HTTPResponse, kind: str) -> Any:
    """Read up to the next event of a kind, and return its payload."""
    while (event := json.loads(stream.read(int(stream.readline()))))["type"] != kind:
        pass
    return event[kind.lower()]


@contextlib.contextmanager
def gateway_with(emulated_agents: int) -> Iterator[Gateway]:
    with fresh_cluster(options=("--http", "on")) as cluster:
        agents = start_agents(cluster, emulated_agents, 1) if emulated_agents else []
        try:
            yield Gateway(cluster)
        finally:
            stop_agents(agents)


def run_pymesos(cluster: LocalCluster, count: int, env: dict[str, str]) -> float:
    """Run `count` tasks with the example scheduler, and return the seconds from its start to its exit."""
    program = [sys.executable, str(ROOT / "examples" / "mesos" / "pymesos_scheduler.py"), cluster.masters]
    started_s = time.monotonic()
    printed = subprocess.check_output([*program, str(count), "true"], env=env, timeout=3 * TIMEOUT_S)
    took_s = time.monotonic() - started_s
    if [states[-1] for states in json.loads(printed)] != ["TASK_FINISHED"] * count:
        sys.exit("not all tasks of pymesos finished")
    return took_s


def tasks(divisor: int) -> None:
    count = 3_000 // divisor
    clients = subprocess.check_output([ROOT / "scripts/lib/clients", sys.executable], text=True).strip()
    with gateway_with(0) as gateway:
        cluster = gateway.cluster
        cluster.start_agent("agent", resources="cpus:64;mem:512;disk:1000")  # 64 tasks at a time, for both schedulers
        own_rate, _ = asyncio.run(throughput(cluster, count, queues=False))
        env = os.environ | {"PYTHONPATH": clients, "MESOS_PRINCIPAL": "cluster", "MESOS_SECRET": gateway.secret}
        start_s = min(run_pymesos(cluster, 1, env) for _ in range(2))
        gateway_s, client_s = cpu_s(gateway.pid), sum(os.times()[2:4])
        took_s = run_pymesos(cluster, count, env)
        gateway_s, client_s = cpu_s(gateway.pid) - gateway_s, sum(os.times()[2:4]) - client_s
    # Our own API is timed from its first launch, so the ratio excludes pymesos' start and exit too.
    rate, steady_rate = count / took_s, (count - 1) / (took_s - start_s)
    print(f"{count} tasks by pymesos, its start included: {rate:.0f}/s (target 250; Mesos 11.8)")
    print(f"  {rate / own_rate:.2f} of our own API's {own_rate:.0f}/s")
    print(f"  {steady_rate / own_rate:.2f} without the start of either scheduler (target 0.5)")
    print(f"  CPU a task: gateway {1000 * gateway_s / count:.2f} ms, pymesos {1000 * client_s / count:.2f} ms")


def offer(divisor: int) -> None:
    took_ms = []
    with gateway_with(1) as gateway:
        for _ in range(100 // divisor):
            time.sleep(0.05)
            started_s = time.monotonic()
            with gateway.request(SCHEDULER, SUBSCRIBE) as stream:
                next_event(stream, "OFFERS")
                took_ms.append(1000 * (time.monotonic() - started_s))
    print(f"SUBSCRIBE to first offer: {spread(took_ms)} (target 5 ms; Mesos 1 to 4 ms)")


def spread(values_ms: list[float]) -> str:
    return f"median {statistics.median(values_ms):.1f} ms, p95 {sorted(values_ms)[len(values_ms) * 95 // 100]:.1f} ms"


def round_trips_ms(masters: str, key_dir: str) -> list[float]:
    """Time the master's answers to WhoLeads for one phase. Runs in a process of its own."""

    async def probe() -> list[float]:
        took_ms, until_s = [], time.monotonic() + PHASE_S
        async with Client(*credentials(masters, key_dir)) as client:
            while (started_s := time.monotonic()) < until_s:
                await client.leader()
                took_ms.append(1000 * (time.monotonic() - started_s))
                await asyncio.sleep(0.01)
        return took_ms

    return asyncio.run(probe())


def read_state(gateway: Gateway) -> str:
    took_ms, size, until_s = [], 0, time.monotonic() + PHASE_S
    used_ms = []
    while (started_s := time.monotonic()) < until_s:
        before_s = cpu_s(gateway.pid)
        size = len(gateway.request("/state").read())
        used_ms.append(1000 * (cpu_s(gateway.pid) - before_s))
        took_ms.append(1000 * (time.monotonic() - started_s))
        time.sleep(0.5)
    print(f"  the gateway's CPU time during a read: {spread(used_ms)}")
    return f"/state, {size / 1e6:.1f} MB: {spread(took_ms)}, the first {took_ms[0]:.0f} ms (target 100 ms; Mesos 200)"


async def state_under_load(gateway: Gateway, rate: int, pool: ProcessPoolExecutor) -> None:
    cluster, framework, loop = gateway.cluster, Trues(), asyncio.get_running_loop()
    async with running(framework, cluster.masters, key_dir=cluster.key_dir):
        await asyncio.wait_for(framework.ready.wait(), TIMEOUT_S)
        medians_ms = []
        for reads in (False, True):
            probe = loop.run_in_executor(pool, round_trips_ms, cluster.masters, str(cluster.key_dir))
            reader = loop.run_in_executor(None, read_state, gateway) if reads else None
            posted, started_s, left_over = 0, time.monotonic(), framework.unfinished
            while not probe.done():
                due = round((time.monotonic() - started_s) * rate)
                framework.post(due - posted)
                posted = due
                await asyncio.sleep(0.02)
            finished = (left_over + posted - framework.unfinished) / (time.monotonic() - started_s)
            print(f"  {await reader if reader else 'no reader'}")
            print(f"    {finished:.0f} tasks/s finished; round trip to the master: {spread(probe.result())}")
            medians_ms.append(statistics.median(probe.result()))
    print(f"  the reader delays the master's median by {medians_ms[1] - medians_ms[0]:.1f} ms (target 2 ms)")


def state(divisor: int) -> None:
    agents, rate = 10_000 // divisor, 2_000 // divisor
    print(f"{agents} agents, {rate} tasks/s launched:")
    with gateway_with(agents) as gateway, ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as pool:
        asyncio.run(state_under_load(gateway, rate, pool))


def run_one_task(gateway: Gateway, stream: http.client.HTTPResponse) -> None:
    """Have a suppressed scheduler take one offer, run a task and acknowledge its end."""
    framework_id = next_event(stream, "SUBSCRIBED")["framework_id"]

    def call(kind: str, **payload: object) -> None:
        body = {"type": kind, "framework_id": framework_id, kind.lower(): payload}
        gateway.request(SCHEDULER, body, stream.headers["Mesos-Stream-Id"]).read()

    call("REVIVE")
    offered = next_event(stream, "OFFERS")["offers"][0]
    call("SUPPRESS")
    task = {
        "name": "t",
        "task_id": {"value": "t"},
        "agent_id": offered["agent_id"],
        "command": {"value": "true"},
        "resources": [{"name": "cpus", "type": "SCALAR", "scalar": {"value": 1}}],
    }
    launch = {"type": "LAUNCH", "launch": {"task_infos": [task]}}
    call("ACCEPT", offer_ids=[offered["id"]], operations=[launch])
    status = next_event(stream, "UPDATE")["status"]
    call("ACKNOWLEDGE", **{name: status[name] for name in ("agent_id", "task_id", "uuid")})


def streams(divisor: int) -> None:
    suppressed = SUBSCRIBE | {"subscribe": {"framework_info": {"user": "", "name": "n"}, "suppressed_roles": ["*"]}}
    with gateway_with(1) as gateway:
        operators = [gateway.request("/api/v1", {"type": "SUBSCRIBE"}) for _ in range(500 // divisor)]
        schedulers = [gateway.request(SCHEDULER, suppressed) for _ in range(200 // divisor)]
        for stream in schedulers:
            run_one_task(gateway, stream)
        schedulers[0].close()  # its removal marks the end of the events
        missing = 0
        for stream in operators:
            kinds = []
            while (kind := json.loads(stream.read(int(stream.readline())))["type"]) != "FRAMEWORK_REMOVED":
                kinds.append(kind)
            missing += sum(len(schedulers) - kinds.count(one) for one in ("TASK_ADDED", "TASK_UPDATED"))
        print(
            f"{len(operators)} event streams, {len(schedulers)} schedulers with a task each: {missing} events dropped"
        )
        print(f"  the gateway's peak memory: {gateway.peak_mb():.0f} MB (target 150)")


def idle(_divisor: int) -> None:
    with fresh_cluster() as cluster:
        cluster.start_agent("plain", resources="cpus:1;mem:256")
        cluster.start_agent("http", "--http", "on", "--agent-http-port", "0", resources="cpus:1;mem:256")
        time.sleep(2)
        plain_mib, http_mib = (
            memory_mib(cluster.members[name].pid) + memory_mib(pids_of(cluster)[f"{name}.launcher"])
            for name in ("plain", "http")
        )
    print(f"an idle agent and its launcher: {http_mib:.1f} MiB PSS with HTTP, {plain_mib:.1f} MiB without")
    print(f"  {http_mib / plain_mib:.2f} times as much (target 1.3)")


def flood(divisor: int) -> None:
    def repeat(client: Gateway, path: str) -> list[float]:
        took_ms, until_s = [], time.monotonic() + PHASE_S / 4
        while (started_s := time.monotonic()) < until_s:
            client.request(path).read()
            took_ms.append(1000 * (time.monotonic() - started_s))
        return took_ms

    with gateway_with(1_000 // divisor) as gateway, ThreadPoolExecutor(FLOODERS) as pool:
        other, alone = Gateway(gateway.cluster, "other"), repeat(gateway, "/flags")
        floods = pool.map(repeat, [other] * FLOODERS, ["/slaves"] * FLOODERS)
        beside = repeat(gateway, "/flags")
        print(f"another principal reads /slaves {sum(map(len, floods))} times on {FLOODERS} connections:")
        print(f"  {len(beside) / len(alone):.3f} of the request rate alone; the slowest took {max(beside):.0f} ms")


def main() -> None:
    parts = {part.__name__: part for part in (tasks, offer, state, streams, idle, flood)}
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("names", nargs="*")
    parser.add_argument("--small", action="store_true")
    options = parser.parse_args()
    if not parts.keys() >= set(options.names):
        parser.error(f"choose from {', '.join(parts)}")
    print(quiet())
    for name in options.names or parts:
        parts[name](20 if options.small else 1)


if __name__ == "__main__":
    main()
