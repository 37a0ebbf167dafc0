"""Times Python calls with large arguments and results, compared with `ProcessPoolExecutor` in the same run.

    python benchmarks/calls.py [--mib 100] [--rounds 7]

One master and one agent, real processes with CURVE on. Each round gives the same random bytes to one call of each
executor, which returns them: first to ours, then to the pool's, with a warm process in both. Printed: the medians, and
the ratio of our time to the pool's. Then a new executor's first result in a cached environment, against none.
"""

from __future__ import annotations

import argparse
import os
import statistics
import sys
import time
from collections.abc import Callable
from concurrent.futures import Executor, ProcessPoolExecutor
from functools import partial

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


def first_result_s(new: Callable[..., Executor], packages: list[str] | None) -> float:
    """Seconds from making an executor to its first result."""
    started = time.perf_counter()
    with new(packages=packages) as executor:
        took_s(executor, b"")
        return time.perf_counter() - started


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
        new = partial(ClusterExecutor, masters=cluster.masters, key_dir=cluster.key_dir)
        first_result_s(new, [])
        starts = [first_result_s(new, []) / first_result_s(new, None) for _ in range(options.rounds)]
    print(f"first result with a cached environment against none: {statistics.median(starts):.2f} times (at most 1.3)")
    for mine, theirs in times:
        print(f"  ClusterExecutor {mine:.3f} s, ProcessPoolExecutor {theirs:.3f} s, {mine / theirs:.2f} times")
    ratio = statistics.median(mine / theirs for mine, theirs in times)
    medians = [statistics.median(column) for column in zip(*times, strict=True)]
    print(f"{options.mib} MiB there and back, median: {medians[0]:.3f} s beside {medians[1]:.3f} s, {ratio:.2f} times")


if __name__ == "__main__":
    main()
