"""Measures the resource usage of an idle agent and its launcher.

    python -m benchmarks.cluster.idle [--seconds 30]

Prints proportional memory (PSS) and CPU of each over that time, while a master pings the agent as usual.
"""

from __future__ import annotations

import argparse
import time

from benchmarks.measuring import cpu_times_s, fresh_cluster, memory_mib, pids_of, quiet


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--seconds", type=float, default=30)
    options = parser.parse_args()
    print(quiet())
    with fresh_cluster() as cluster:
        cluster.start_agent("agent", resources="cpus:64;mem:256;disk:1000")
        time.sleep(2)
        before = cpu_times_s(cluster)
        time.sleep(options.seconds)
        after = cpu_times_s(cluster)
        memory = {name: memory_mib(pid) for name, pid in pids_of(cluster).items()}
        for name in pids_of(cluster):
            percent = 100 * (after[name] - before[name]) / options.seconds
            print(f"{name}: PSS {memory[name]:.1f} MiB, {percent:.2f} % of a core")
        node = [name for name in pids_of(cluster) if name != "master"]
        percent = sum(100 * (after[name] - before[name]) / options.seconds for name in node)
        pss = sum(memory[name] for name in node)
        print(f"agent and launcher: PSS {pss:.1f} MiB, {percent:.2f} % of a core (Ray: 707 MB)")


if __name__ == "__main__":
    main()
