"""Times Python calls with large arguments and results, compared with `ProcessPoolExecutor` in the same run.

    python benchmarks/calls.py [--mib 100] [--rounds 7]

One master and one agent, real processes with CURVE on. Each round gives the same random bytes to one call of each
executor, which returns them: first to ours, then to the pool's, with a warm process in both. Printed: the medians, and
the ratio of our time to the pool's.
"""

from __future__ import annotations

import argparse
import os
import statistics
import sys
import time
from concurrent.futures import Executor, ProcessPoolExecutor

from local_cluster import local_cluster, quiet

from mesos_actor import ClusterExecutor


def same(data: bytes) -> bytes:
    return data


def took_s(executor: Executor, data: bytes) -> float:
    """Seconds from `submit` to the result."""
    started = time.perf_counter()
    back = executor.submit(same, data).result()
    took = time.perf_counter() - started
    if back != data:
        sys.exit(f"{type(executor).__name__} returned something else")
    return took


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--mib", type=int, default=100)
    parser.add_argument("--rounds", type=int, default=7)
    options = parser.parse_args()
    print(quiet())
    data = os.urandom(options.mib << 20)
    with local_cluster() as cluster:
        cluster.add_agent("agent", "cpus:2;mem:4096;disk:10000")
        ours = ClusterExecutor(masters=cluster.masters, key_dir=cluster.key_dir, mem_mb=1024)
        with ours, ProcessPoolExecutor(1) as pool:
            for executor in (ours, pool):
                took_s(executor, b"")
            times = [(took_s(ours, data), took_s(pool, data)) for _ in range(options.rounds)]
    for mine, theirs in times:
        print(f"  ClusterExecutor {mine:.3f} s, ProcessPoolExecutor {theirs:.3f} s, {mine / theirs:.2f} times")
    ratio = statistics.median(mine / theirs for mine, theirs in times)
    medians = [statistics.median(column) for column in zip(*times, strict=True)]
    print(f"{options.mib} MiB there and back, median: {medians[0]:.3f} s beside {medians[1]:.3f} s, {ratio:.2f} times")


if __name__ == "__main__":
    main()
