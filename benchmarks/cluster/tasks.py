"""Measures command tasks end to end, compared with `xargs` in the same run.

    python -m benchmarks.cluster.tasks [--tasks 2000 10000] [--rounds 3] [--slots 64] [--latency 200] [--no-queues]

One master, one agent with `--slots` slots, one framework in this process: real processes, CURVE on, every launch and
update persisted before it is forwarded. Throughput: all tasks submitted at once, until the last FINISHED has arrived.
CPU: of our four processes, not of the tasks. Latency: one task at a time on an idle cluster, from `post` to FINISHED,
with an offer already held or, for `cold`, starting with `revive`.
"""

import argparse
import asyncio
import os
import statistics
import subprocess
import sys
import time
from collections.abc import Sequence
from itertools import product

from benchmarks.measuring import cpu_s, cpu_times_s, fresh_cluster, quiet
from mesos_actor import Command, Framework, Offer, Resources, Status, Task, TaskState
from mesos_actor.features.jobs.batch.queue_sizer import QueueSizer
from mesos_actor.features.jobs.placement import fill
from mesos_actor.protocol.ids import TaskId
from mesos_actor.runtime.session import running
from mesos_actor.testing import LocalCluster

WANTED = Resources.of(cpus=1, mem=1)
TRUE = Command(argv=("/bin/true",))


class Trues(Framework):
    """Runs the posted number of `/bin/true` tasks as fast as possible. With `queues`, as the batch scheduler does."""

    roles = ("*",)

    def __init__(self, queues: bool = True) -> None:
        self.queues = QueueSizer() if queues else None
        self.waiting = 0
        self.unfinished = 0
        self.number = 0
        self.over = asyncio.Event()
        self.ready = asyncio.Event()
        self.held: list[Offer] = []
        self.failed = 0
        self.ended_s = 0.0
        #: Milliseconds from a FINISHED to the offer of what it freed.
        self.offered_again_ms: list[float] = []

    def on_offers(self, offers: Sequence[Offer]) -> None:
        if self.ended_s:
            self.offered_again_ms.append(1000 * (time.perf_counter() - self.ended_s))
            self.ended_s = 0.0
        self.held += offers
        self.ready.set()
        self.place()

    def on_rescinded(self, offer_ids: Sequence[str]) -> None:
        self.held = [offer for offer in self.held if offer.offer_id not in offer_ids]

    def on_posted(self, value: int | str) -> None:
        if value == "cold":
            self.ready.clear()
            self.decline(self.held)
            self.held = []
            self.suppress()
        elif isinstance(value, int):
            self.waiting += value
            self.unfinished += value
            if not self.held:
                self.revive()
            self.place()

    def place(self) -> None:
        while self.held and self.waiting:
            offer = self.held.pop()
            bundles, _ = fill(offer.resources, WANTED, 0, self.waiting)
            tasks = []
            queued = self.queues.size(offer, len(bundles), self.waiting) if self.queues else 0
            for bundle, place in product(bundles, range(1 + queued)):
                self.number += 1
                tasks.append(Task(TaskId(f"t{self.number}"), bundle, TRUE, queued=place > 0))
            if self.queues:
                self.queues.launched(tasks)
            self.waiting -= len(tasks)
            self.accept(offer, tasks, refuse_s=0)

    def on_update(self, status: Status) -> None:
        was_queued = self.queues is not None and status.task_id in self.queues.queued
        if self.queues:
            self.queues.apply_status(status)
        if status.state is TaskState.RUNNING:
            return
        if was_queued and status.state is TaskState.DROPPED:
            self.waiting += 1
            self.place()
            return
        if status.state is not TaskState.FINISHED:
            self.failed += 1
            print(status, file=sys.stderr)
        self.unfinished -= 1
        self.ended_s = time.perf_counter()
        if not self.unfinished:
            self.over.set()


def xargs(tasks: int) -> float:
    """Return how many `/bin/true` per second xargs runs with two processes."""
    lines = "x\n" * tasks
    started = time.monotonic()
    subprocess.run(["xargs", "-P2", "-n1", "/bin/true"], input=lines, text=True, check=True)
    return tasks / (time.monotonic() - started)


async def throughput(cluster: LocalCluster, tasks: int, queues: bool = True) -> tuple[float, dict[str, float]]:
    """Return tasks per second, and CPU milliseconds per task for each of our processes."""
    framework = Trues(queues)
    async with running(framework, cluster.masters, key_dir=cluster.key_dir):
        await asyncio.wait_for(framework.ready.wait(), 30)
        before, own = cpu_times_s(cluster), cpu_s(os.getpid())
        started = time.monotonic()
        framework.post(tasks)
        await asyncio.wait_for(framework.over.wait(), 120)
        took_s = time.monotonic() - started
        after = {**cpu_times_s(cluster), "framework": cpu_s(os.getpid())}
        before["framework"] = own
    if framework.failed:
        sys.exit(f"{framework.failed} tasks failed")
    return tasks / took_s, {name: 1000 * (after[name] - before[name]) / tasks for name in after}


async def latency(cluster: LocalCluster, tasks: int, cold: bool) -> tuple[list[float], list[float]]:
    """Return two sorted lists in ms: the latency of each task, and the time until its resources are offered again."""
    framework = Trues()
    took_ms = []
    async with running(framework, cluster.masters, key_dir=cluster.key_dir):
        await asyncio.wait_for(framework.ready.wait(), 30)
        for _ in range(tasks):
            if cold:
                framework.post("cold")
            await asyncio.sleep(0.02)
            framework.over.clear()
            started = time.perf_counter()
            framework.post(1)
            await asyncio.wait_for(framework.over.wait(), 30)
            took_ms.append(1000 * (time.perf_counter() - started))
    return sorted(took_ms), sorted(framework.offered_again_ms)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--tasks", type=int, nargs="+", default=[2_000, 10_000])
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--slots", type=int, default=64)
    parser.add_argument("--latency", type=int, default=200)
    parser.add_argument("--no-queues", action="store_true", help="launch every task from an offer of its own resources")
    options = parser.parse_args()
    print(quiet())
    for tasks in options.tasks:
        ours, theirs, costs = [], [], []
        for _ in range(options.rounds):
            # A fresh directory each time: deleting thousands of sandboxes while creating others slows ext4 down.
            theirs.append(xargs(tasks))
            with fresh_cluster() as cluster:
                cluster.start_agent("agent", resources=f"cpus:{options.slots};mem:{options.slots * 4};disk:1000")
                rate, cost = asyncio.run(throughput(cluster, tasks, not options.no_queues))
            ours.append(rate)
            costs.append(cost)
            print(
                f"  {tasks} tasks: {rate:.0f}/s, xargs -P2 {theirs[-1]:.0f}/s, ratio {rate / theirs[-1]:.2f}; CPU ms a "
                f"task {sum(cost.values()):.3f} ("
                + ", ".join(f"{name} {value:.3f}" for name, value in cost.items())
                + ")",
                flush=True,
            )
        ratio = statistics.median(a / b for a, b in zip(ours, theirs, strict=True))
        spent = statistics.median(sum(cost.values()) for cost in costs)
        print(
            f"{tasks} tasks, median: {statistics.median(ours):.0f}/s, {ratio:.2f} of xargs, {spent:.3f} ms of our CPU"
        )
    if options.latency:
        with fresh_cluster() as cluster:
            cluster.start_agent("agent", resources=f"cpus:{options.slots};mem:{options.slots * 4};disk:1000")
            for cold in (False, True):
                took, again = asyncio.run(latency(cluster, options.latency, cold))
                how = "from revive" if cold else "offer in hand"
                middle, high = took[len(took) // 2], took[len(took) * 95 // 100]
                print(f"one task, idle, {how}: median {middle:.2f} ms, p95 {high:.2f} ms")
                if not cold:
                    middle = again[len(again) // 2]
                    print(f"what it freed offered again: median {middle:.2f} ms after its FINISHED had arrived")


if __name__ == "__main__":
    main()
