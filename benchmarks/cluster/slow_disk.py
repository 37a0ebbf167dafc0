"""Measures a sweep on two hosts, before and after the disk of the host that runs the sweep becomes slow.

    sudo python -m benchmarks.cluster.slow_disk [--rounds 3] [--sync-ms 2000]

The sweep runs eight tasks of half a second at a time, which fit on one host. strace then delays every sync of that
host's agent and launcher. The rates count the lines that the tasks themselves have written. Each round has a new
cluster.
"""

import argparse
import json
import statistics
import subprocess
import sys
import time
from collections import Counter
from pathlib import Path
from typing import NamedTuple

from benchmarks.measuring import fresh_cluster, launcher_pid, quiet
from mesos_actor.testing import LocalCluster

SYNCS = "fsync,fdatasync,syncfs"
WINDOW_S = 20
"""The time over which each rate is measured."""


class Round(NamedTuple):
    """Tasks a second in three windows: before the disk is slow, just afterwards, and one window later."""

    before: float
    at_first: float
    later: float
    is_named: bool
    """Whether `status` names the slow host at the end."""


def run_command(cluster: LocalCluster, *arguments: str) -> str:
    command = [sys.executable, "-m", "mesos_actor", *arguments]
    return subprocess.run(command, env=cluster.environment(), stdout=subprocess.PIPE, text=True, check=False).stdout


def measure_rate(done: Path) -> float:
    before = len(done.read_text().splitlines())
    time.sleep(WINDOW_S)
    return (len(done.read_text().splitlines()) - before) / WINDOW_S


def play_round(sync_ms: int) -> Round:
    with fresh_cluster() as cluster:
        for name in ("host1", "host2"):
            cluster.start_agent(name, resources="cpus:8;mem:8192;disk:4096")
        done = cluster.file("done")
        sweep = ("--name", "sweep", "--instances", "100000", "--max-running", "8", "--cpus", "0.5", "--mem", "32MiB")
        run_command(cluster, "submit", *sweep, "--", "sh", "-c", 'sleep 0.5; echo >>"$0"', str(done))
        cluster.until(done.exists)
        before = measure_rate(done)

        tasks = json.loads(run_command(cluster, "tasks", "sweep", "--json"))
        ((host, _),) = Counter(task["hostname"] for task in tasks).most_common(1)
        tracer = ["strace", "-f", "-qq", "-o", "/dev/null", "-e", f"trace={SYNCS}"]
        tracer += ["-e", f"inject={SYNCS}:delay_exit={sync_ms}ms"]
        tracer += ["-p", str(cluster.members[host].pid), "-p", str(launcher_pid(cluster, host))]
        with subprocess.Popen(tracer) as slowing:
            try:
                at_first = measure_rate(done)
                later = measure_rate(done)
                problems = json.loads(run_command(cluster, "status", "--json"))["problems"]
                if slowing.poll() is not None:
                    sys.exit("strace has ended early, so the disk was not slow; this benchmark needs root")
            finally:
                slowing.terminate()
        return Round(before, at_first, later, any(host in problem["text"] + problem["title"] for problem in problems))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--sync-ms", type=int, default=2_000, help="how much longer each sync takes")
    options = parser.parse_args()

    print(quiet(), flush=True)
    rounds = []
    for _ in range(options.rounds):
        rounds.append(play_round(options.sync_ms))
        print(rounds[-1], flush=True)

    print(f"before: {statistics.median(played.before for played in rounds):.1f} tasks a second")
    print(f"in the first {WINDOW_S} s: {statistics.median(played.at_first / played.before for played in rounds):.0%}")
    print(f"in the next {WINDOW_S} s: {statistics.median(played.later / played.before for played in rounds):.0%}")
    print(f"status named the host in {sum(played.is_named for played in rounds)} of {len(rounds)} rounds")


if __name__ == "__main__":
    main()
