"""Compares users' actors with Ray's: the time of one call, pipelined calls, and a node's memory with idle actors.

    python -m benchmarks.peers.actors_against_ray [--calls 20000] [--rounds 3]

Installs the Ray of calls_against_peers.py. In each round both systems run in turn on this host, each with one node and
its default settings. Memory is the proportional set size of all processes: the program, the cluster and the actors.
Prints the medians, and the median of the rounds' ratios beside its target.
"""

from __future__ import annotations

import argparse
import contextlib
import json
import os
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterable
from importlib import import_module
from pathlib import Path
from typing import Any

IDLE_ACTORS = 10
ROUND_TRIPS = 1_000
WAVE = 1_000
"""Pipelined calls that are made before their results are read. Ray slows down with many more."""
Figures = dict[str, float]
Run = Callable[[int], list[int]]
"""Makes this many calls to one actor without waiting in between, and returns their results."""

ROWS = {
    "round trip": ("one `ask` and its answer, ms", "round trip", "at most 0.5"),
    "pipelined": ("pipelined calls to one actor, a second", "pipelined", "at least 5"),
    "memory": (f"a node with {IDLE_ACTORS} idle actors, a process each, MiB", "memory", "at most 0.2"),
    "added memory": ("of that, what the actors have added to the idle node", "added memory", "none"),
    "shared memory": ("the same with `shared=True`", "memory", "at most 0.2"),
    "durable round trip": ("one `ask` that persists, ms", "round trip", "none; Ray persists nothing"),
    "durable pipelined": ("pipelined calls that persist, a second", "pipelined", "none; Ray persists nothing"),
}
"""Our figure -> its title, the figure of Ray's that it is compared with, and the target of their ratio."""


def call_figures(run: Run, calls: int, round_trips: int, prefix: str = "") -> Figures:
    """Time the calls to a warm counter. Exits if a result is wrong."""
    count, took_s = run(100)[-1], []
    for _ in range(round_trips):
        started_s = time.perf_counter()
        run(1)
        took_s.append(time.perf_counter() - started_s)
    started_s = time.perf_counter()
    results = [result for _ in range(calls // WAVE) for result in run(WAVE)]
    rate = len(results) / (time.perf_counter() - started_s)
    if results != list(range(count + round_trips + 1, count + round_trips + calls // WAVE * WAVE + 1)):
        sys.exit("the counter returned wrong results")
    return {f"{prefix}round trip": 1_000 * statistics.median(took_s), f"{prefix}pipelined": rate}


def memory_mib(others: Iterable[int] = ()) -> float:
    """Return the proportional set size of this process, `others`, and all their descendants."""
    time.sleep(1)
    pids, total_kib = list({os.getpid(), *others}), 0
    for pid in pids:
        with contextlib.suppress(OSError, StopIteration):  # the process has ended
            for task in Path(f"/proc/{pid}/task").iterdir():
                pids += set(map(int, (task / "children").read_text().split())) - set(pids)
            lines = Path(f"/proc/{pid}/smaps_rollup").read_text().splitlines()
            total_kib += next(int(line.split()[1]) for line in lines if line.startswith("Pss:"))
    return total_kib / 1024


def ours(calls: int) -> Figures:
    from mesos_actor import Actor, Cluster
    from mesos_actor.testing import LocalCluster

    class Counter(Actor):
        count = 0

        def add(self, amount: int) -> int:
            self.count += amount
            return self.count

        def add_durably(self, amount: int) -> int:
            self.persist("count", self.add(amount))
            return self.count

    figures = {}
    options = ("--port", "0", "--work-dir", "work", "--resources", "cpus:2;mem:4096")
    with LocalCluster(Path.cwd(), agents=0, master_count=0, env={}) as local:
        node = local.start("node", *options)
        processes = local.all_processes
        with Cluster(node.address(), key_dir=processes.key_dir) as cluster:
            idle_mib = memory_mib(processes.living())
            for row, shared in (("memory", False), ("shared memory", True)):
                group = cluster.spawn_group(Counter, IDLE_ACTORS, shared=shared)
                for answer in group.ask_all(Counter.add, 0):
                    answer.result()
                figures[row] = memory_mib(processes.living())
                cluster.stop(group)
            figures["added memory"] = figures["memory"] - idle_mib
            counter = cluster.spawn(Counter)

            def runner(handler: Callable[[Counter, int], int]) -> Run:
                return lambda count: [one.result() for one in [counter.ask(handler, 1) for _ in range(count)]]

            figures |= call_figures(runner(Counter.add), calls, ROUND_TRIPS)
            return figures | call_figures(runner(Counter.add_durably), calls, ROUND_TRIPS // 10, "durable ")


def ray(calls: int) -> Figures:
    os.environ |= {"RAY_USAGE_STATS_ENABLED": "0", "RAY_ENABLE_WINDOWS_OR_OSX_CLUSTER": "0"}  # loopback only
    module: Any = import_module("ray")

    class Counter:
        count = 0

        def add(self, amount: int) -> int:
            self.count += amount
            return self.count

    with module.init(address="local", num_cpus=2, include_dashboard=False):
        idle_mib = memory_mib()
        counter, *others = (module.remote(Counter).remote() for _ in range(IDLE_ACTORS))
        module.get([one.add.remote(0) for one in (counter, *others)])
        figures = {"memory": memory_mib()}
        figures["added memory"] = figures["memory"] - idle_mib
        for other in others:
            module.kill(other)
        time.sleep(1)
        return figures | call_figures(
            lambda count: module.get([counter.add.remote(1) for _ in range(count)]), calls // 2, ROUND_TRIPS
        )


def measure(python: str, system: str, calls: int) -> Figures:
    """Run one round of one system. Exits with the system's output if it fails."""
    with tempfile.TemporaryDirectory(prefix="peer-") as directory:
        command = [python, str(Path(__file__).resolve()), "--calls", str(calls), "--only", system]
        ended = subprocess.run(command, cwd=directory, capture_output=True, text=True, check=False)
        if ended.returncode:
            sys.exit(f"{system} failed with status {ended.returncode}:\n{ended.stdout}{ended.stderr}")
        return dict(json.loads((Path(directory) / "figures.json").read_text()))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--calls", type=int, default=20_000, help="pipelined calls; Ray gets half as many")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--only", choices=("ours", "ray"), help="run one system here, and write figures.json")
    options = parser.parse_args()
    if options.only:
        Path("figures.json").write_text(json.dumps((ours if options.only == "ours" else ray)(options.calls)))
        return
    peers = import_module("benchmarks.peers.calls_against_peers")  # needs mesos_actor, which Ray's environment lacks
    pythons = {"ours": sys.executable, "ray": peers.interpreter("ray")}
    print(peers.quiet(), flush=True)
    rounds: list[dict[str, Figures]] = [{} for _ in range(options.rounds)]
    for number, figures in enumerate(rounds):
        for system in reversed(pythons) if number % 2 else pythons:
            figures[system] = measure(pythons[system], system, options.calls)
            print(f"  {system}:", ", ".join(f"{row} {value:.2f}" for row, value in figures[system].items()), flush=True)
    print(f"\n| | mesos-actor | {peers.PINNED['ray'][0]} | ratio | target |\n|---|---|---|---|---|")
    for row, (title, theirs, target) in ROWS.items():
        pairs = [(figures["ours"][row], figures["ray"][theirs]) for figures in rounds]
        medians = [statistics.median(values) for values in zip(*((a, b, a / b) for a, b in pairs), strict=True)]
        print(f"| {title} | {' | '.join(map(peers.rounded, medians))} | {target} |")


if __name__ == "__main__":
    main()
