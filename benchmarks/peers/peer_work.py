"""Times the work of calls_against_peers.py on one system, in that system's own environment.

    python -m benchmarks.peers.peer_work SYSTEM CALLS COMMANDS OUTPUT

Writes a JSON object to OUTPUT: for each kind of work that the system can do, the seconds for one call or command.
"""

import asyncio
import json
import os
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterable
from concurrent.futures import ProcessPoolExecutor
from importlib import import_module
from pathlib import Path
from typing import Any

from benchmarks.peers.quiet_ray import import_ray
lazy from benchmarks.cluster.short_tasks import SHARED_DIRECTORY, Lab
lazy from benchmarks.cluster.tasks import throughput
lazy from benchmarks.compare import ROOT
lazy from benchmarks.measuring import fresh_cluster
lazy from mesos_actor import ClusterExecutor

WORKERS = 2
MANY_SLOTS = 64
RESULT_BYTES = 50 << 20
SLOW_CALLS = 20
"""Calls for a system that starts an interpreter for each call."""

type Figures = dict[str, float]
type Run = Callable[[Any, Iterable[Any]], list[Any]]
"""Calls a function once for each item, and returns the results in order."""


def increment(number: int) -> int:
    return number + 1


def large(size_bytes: int) -> bytes:
    return b"x" * size_bytes


def command(_number: int) -> int:
    return subprocess.call(["/bin/true"])


def slow_pid(_number: int) -> int:
    time.sleep(0.1)
    return os.getpid()


def each_s(run: Run, function: Any, items: Iterable[Any], expected: list[Any], repeats: int = 1) -> float:
    """Return the median seconds for one item. Exits if a result is wrong."""
    took_s = []
    for _ in range(repeats):
        time.sleep(0.005)
        started_s = time.perf_counter()
        results = run(function, items)
        took_s.append(time.perf_counter() - started_s)
        if results != expected:
            sys.exit(f"{function.__name__} returned wrong results")
        del results
    return statistics.median(took_s) / len(expected)


def call_figures(submit: Run, mapped: Run | None, calls: int, commands: int) -> Figures:
    """Time calls on warm workers. Without `mapped`, the system has only one way to make many calls."""
    while len(set(submit(slow_pid, range(2 * WORKERS)))) < WORKERS:
        pass
    submit(increment, range(100))
    expected = list(range(1, calls + 1))
    figures = {"submit": each_s(submit, increment, range(calls), expected)}
    figures["map"] = each_s(mapped, increment, range(calls), expected) if mapped else figures["submit"]
    figures["idle"] = each_s(submit, increment, [0], [1], repeats=51)
    figures["large"] = each_s(submit, large, [RESULT_BYTES], [large(RESULT_BYTES)], repeats=7)
    figures["subprocess"] = each_s(mapped or submit, command, range(commands), [0] * commands)
    return figures


def executor_figures(executor: Any, calls: int, commands: int) -> Figures:
    def submit(function: Any, items: Iterable[Any]) -> list[Any]:
        futures = [executor.submit(function, item) for item in items]
        return [future.result() for future in futures]

    with executor:
        return call_figures(submit, lambda function, items: list(executor.map(function, items)), calls, commands)


def ours(calls: int, commands: int, lane: bool = True) -> Figures:
    with fresh_cluster() as cluster:  # before the tasks, whose files the host is still writing afterwards
        cluster.start_agent("agent", resources=f"cpus:{WORKERS};mem:4096;disk:10000")
        executor = ClusterExecutor(masters=cluster.masters, key_dir=cluster.key_dir, lane=lane)
        figures = executor_figures(executor, calls, commands)
    for slots in (WORKERS, MANY_SLOTS):
        with fresh_cluster() as cluster:
            cluster.start_agent("agent", resources=f"cpus:{slots};mem:4096;disk:10000")
            figures[f"tasks-{slots}"] = 1 / asyncio.run(throughput(cluster, commands, queues=lane))[0]
    return figures


def member(calls: int, commands: int) -> Figures:
    with tempfile.TemporaryDirectory(dir=SHARED_DIRECTORY) as directory, Lab(ROOT, Path(directory, "lab")) as lab:
        Path(directory).chmod(0o755)
        lab.start(WORKERS)
        lab.become_member()
        executor = ClusterExecutor(masters=lab.env["MESOS_ACTOR_MASTERS"], key_dir=lab.env["MESOS_ACTOR_KEY_DIR"])
        return executor_figures(executor, calls, commands)


def ray(calls: int, commands: int) -> Figures:
    os.environ["RAY_ENABLE_WINDOWS_OR_OSX_CLUSTER"] = "0"  # loopback only
    module = import_ray()
    remote = {function: module.remote(function) for function in (increment, large, command, slow_pid)}

    def submit(function: Any, items: Iterable[Any]) -> list[Any]:
        return list(module.get([remote[function].remote(item) for item in items]))

    with module.init(address="local", num_cpus=WORKERS, include_dashboard=False):
        return call_figures(submit, None, calls, commands)


def dask(calls: int, commands: int) -> Figures:
    options = {"n_workers": WORKERS, "threads_per_worker": 1, "host": "127.0.0.1", "dashboard_address": None}
    with import_module("distributed").Client(**options) as client:
        return call_figures(
            lambda function, items: client.gather([client.submit(function, item, pure=False) for item in items]),
            lambda function, items: client.gather(client.map(function, items, pure=False)),
            calls,
            commands,
        )


def hyperqueue(_calls: int, commands: int) -> Figures:
    module, clusters = import_module("hyperqueue"), import_module("hyperqueue.cluster")
    python = import_module("hyperqueue.task.function").PythonEnv(python_bin=sys.executable)

    def task_s(client: Any, count: int, function: Any = None) -> float:
        started_s, job, marker = time.time(), module.Job(), Path("done").absolute()
        tasks = [job.function(function, args=(n,)) if function else job.program(["/bin/true"]) for n in range(count)]
        job.program(["touch", str(marker)], deps=tasks)  # records the end, which the client polls only once a second
        client.wait_for_jobs([client.submit(job)])  # raises if a task fails
        return (marker.stat().st_mtime - started_s) / count

    figures = {}
    for slots in (WORKERS, MANY_SLOTS):
        with clusters.LocalCluster(worker_config=clusters.WorkerConfig(cores=slots)) as cluster:
            client = cluster.client(python_env=python)
            task_s(client, slots)
            figures[f"tasks-{slots}"] = task_s(client, commands)
            if slots == WORKERS:
                figures["map"] = figures["submit"] = task_s(client, SLOW_CALLS, increment)
                figures["idle"] = statistics.median(task_s(client, 1, increment) for _ in range(3))
    return figures


SYSTEMS: dict[str, Callable[[int, int], Figures]] = {
    "mesos-actor": ours,
    "member": member,
    "no-lane": lambda calls, commands: ours(calls // 10 + 1, commands // 10 + 1, lane=False),
    "pool": lambda calls, commands: executor_figures(ProcessPoolExecutor(WORKERS), calls, commands),
    "ray": ray,
    "dask": dask,
    "hyperqueue": hyperqueue,
}

if __name__ == "__main__":
    Path(sys.argv[4]).write_text(json.dumps(SYSTEMS[sys.argv[1]](int(sys.argv[2]), int(sys.argv[3]))))
