"""Draws the steps of one `true` task on an idle cluster as a waterfall chart, and compares them with their lower bound.

    python -m benchmarks.cluster.latency [--tasks 300]

The cluster is that of tasks.py. Each step is the median over the tasks. The lower bound is one exec and two
syncs, measured between the tasks and after the same pause, because a processor that was idle starts slowly.
"""

import argparse
import asyncio
import bisect
import itertools
import json
import os
import statistics
import sys
import tempfile
import time
from collections.abc import Mapping, Sequence
from pathlib import Path

from benchmarks.cluster.tasks import Trues
from benchmarks.measuring import quiet
from mesos_actor.runtime.session import running
from mesos_actor.simulation.pytest_plugin.local_cluster import LocalMember
from mesos_actor.testing import LocalCluster

PAUSE_S = 0.02
BAR_COLUMNS = 40
STEPS = (
    ("framework accepts; to the master", "master Accept"),
    ("master validates and accounts", "master Accept done"),
    ("to the agent", "agent RunTasks"),
    ("agent accepts", "agent RunTasks done"),
    ("agent commits the task", "containerizer LaunchContainer"),
    ("sandbox and environment", "containerizer LaunchContainer done"),
    ("launcher: exec to exit", "agent ContainerExited"),
    ("agent makes the update", "agent ContainerExited done"),
    ("agent commits the update", "send FINISHED"),
    ("to the master", "master FINISHED"),
    ("master frees the resources", "master FINISHED done"),
    ("to the framework", "finished"),
)
"""Each step with the mark that ends it; see traced.py."""


class TracedCluster(LocalCluster):
    """A cluster whose processes write `<name>.marks` when they exit."""

    def _make_member(self, name: str, command: Sequence[str], env: Mapping[str, str]) -> LocalMember:
        tracer = [str(Path(__file__).absolute().with_name("traced.py")), str(self.file(f"{name}.marks"))]
        return super()._make_member(name, [sys.executable, *tracer, *command[command.index("start") :]], env)


def lower_bound_ms(descriptor: int) -> float:
    """Return the time of a synced write, a run of `/bin/true` and another synced write."""
    started_s = time.perf_counter()
    os.pwrite(descriptor, bytes(4096), 0)
    os.waitpid(os.posix_spawn("/bin/true", ["true"], {}), 0)
    os.pwrite(descriptor, bytes(4096), 0)
    return 1000 * (time.perf_counter() - started_s)


async def run_tasks(cluster: LocalCluster, tasks: int) -> tuple[dict[str, list[int]], float]:
    """Run tasks one by one. Returns the times of the marks `posted` and `finished`, and the lower bound in ms."""
    framework = Trues()
    times_ns: dict[str, list[int]] = {"posted": [], "finished": []}
    bounds_ms = []
    descriptor = os.open(cluster.directory / "synced", os.O_CREAT | os.O_WRONLY | os.O_DSYNC)
    async with running(framework, cluster.masters, key_dir=cluster.key_dir):
        await asyncio.wait_for(framework.ready.wait(), 30)
        for _ in range(tasks):
            await asyncio.sleep(PAUSE_S)
            bounds_ms.append(lower_bound_ms(descriptor))
            await asyncio.sleep(PAUSE_S)
            framework.over.clear()
            async with asyncio.timeout(30):
                times_ns["posted"].append(time.monotonic_ns())
                framework.post(1)
                await framework.over.wait()
                times_ns["finished"].append(time.monotonic_ns())
    os.close(descriptor)
    if framework.failed:
        sys.exit(f"{framework.failed} tasks failed")
    return times_ns, statistics.median(bounds_ms)


def steps_ms(times_ns: dict[str, list[int]], posted_ns: int) -> list[float]:
    """Return the duration of each step of the task that was posted at `posted_ns`."""
    ends_ns = [times_ns[mark][bisect.bisect(times_ns[mark], posted_ns)] for _, mark in STEPS]
    return [(end - start) / 1e6 for start, end in itertools.pairwise([posted_ns, *ends_ns])]


def draw(durations_ms: list[float]) -> None:
    columns_per_ms = BAR_COLUMNS / sum(durations_ms)
    at_ms = 0.0
    for (name, _), duration_ms in zip(STEPS, durations_ms, strict=True):
        first, last = round(at_ms * columns_per_ms), round((at_ms + duration_ms) * columns_per_ms)
        print(f"{name:33}{duration_ms:5.2f} {' ' * first}{'█' * (last - first) or '▏'}")
        at_ms += duration_ms


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--tasks", type=int, default=300)
    options = parser.parse_args()
    print(f"{quiet()}; milliseconds", flush=True)
    with tempfile.TemporaryDirectory(prefix="mesos-actor-bench-") as directory:
        with TracedCluster(Path(directory), agents=0, env={}) as cluster:
            cluster.start_agent("agent", resources="cpus:2;mem:8;disk:1000")
            times_ns, bound_ms = asyncio.run(run_tasks(cluster, options.tasks))
        marks = [mark for path in cluster.directory.glob("*.marks") for mark in json.loads(path.read_text())]
    for at_ns, name in sorted(marks):
        times_ns.setdefault(name, []).append(at_ns)
    rows = [steps_ms(times_ns, posted_ns) for posted_ns in times_ns["posted"]]
    draw([statistics.median(column) for column in zip(*rows, strict=True)])
    whole_ms = statistics.median(map(sum, rows))
    print(f"median {whole_ms:.2f} ms: {whole_ms / bound_ms:.1f} times two syncs and one exec ({bound_ms:.2f} ms)")


if __name__ == "__main__":
    main()
