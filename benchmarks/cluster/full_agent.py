"""One agent with many tasks: their start and end, the agent's restart, their memory, and the cost of HTTP checks.

python -m benchmarks.cluster.full_agent [--tasks 1000] [--checks 500]
"""

from __future__ import annotations

import argparse
import itertools
import socket
import threading
import time
from collections.abc import Callable, Sequence

import psutil

from benchmarks.measuring import cpu_s, fresh_cluster, memory_mib, pids_of, quiet
from mesos_actor import Check, Framework, Offer, Resources, Status, TaskState, command_task, run
from mesos_actor.runtime.connection import Connection
from mesos_actor.testing import LocalCluster

RESOURCES = "cpus:1000;mem:100000"
MEASURE_S = 10
PATIENCE_S = 120


class Sleepers(Framework):
    """Starts tasks, runs `meanwhile` on a thread once all are ready, and then kills them."""

    def __init__(self, count: int, check: Check | None, meanwhile: Callable[[], None]) -> None:
        size = Resources.of(cpus=0.01, mem=1)
        self.wanted = [command_task(f"t{n}", ["sleep", "10000"], size, health_check=check) for n in range(count)]
        self.thread = threading.Thread(target=meanwhile)
        self.ready: set[str] = set()
        self.ends: dict[str, Status] = {}
        self.began_s = self.start_s = self.end_s = 0.0

    def on_offers(self, offers: Sequence[Offer]) -> None:
        if not self.began_s:
            self.began_s = time.monotonic()
            self.accept(offers[0], self.wanted)
            self.suppress()

    def on_update(self, status: Status) -> None:
        if status.state is TaskState.RUNNING and status.healthy is not False:
            self.ready.add(status.task_id)
            if len(self.ready) == len(self.wanted) and not self.start_s:
                self.start_s = time.monotonic() - self.began_s
                self.thread.start()
                self.set_timer("poll", 0.5)
        elif status.state not in (TaskState.RUNNING, TaskState.KILLING):
            if status.state is not TaskState.KILLED or status.is_killed_as_unhealthy:
                raise RuntimeError(f"a task was lost: {status}")
            self.ends[status.task_id] = status
            if len(self.ends) == len(self.wanted):
                self.end_s = time.monotonic() - self.began_s
                self.stop()

    def on_timer(self, name: str) -> None:
        if self.thread.is_alive():
            self.set_timer(name, 0.5)
            return
        self.began_s = time.monotonic()
        for task in self.wanted:
            self.kill(task.task_id)


def own_memory_mib(cluster: LocalCluster) -> float:
    """Return the proportional memory of the agent and its launcher."""
    return memory_mib(cluster.members["a"].pid) + memory_mib(pids_of(cluster)["a.launcher"])


def restart(cluster: LocalCluster) -> None:
    """Kill the agent, and print the time from its next start until the master shows it as active."""

    def wait(active: bool) -> None:
        deadline_s = time.monotonic() + PATIENCE_S
        while (
            Connection(cluster.masters, str(cluster.key_dir), timeout_s=30).query("agents", {})[0]["state"] == "active"
        ) != active:
            if time.monotonic() > deadline_s:
                raise TimeoutError("the agent's state does not change")
            time.sleep(0.02)

    cluster.members["a"].crash()
    wait(active=False)
    began_s = time.monotonic()
    cluster.start_agent("a", resources=RESOURCES)
    wait(active=True)
    print(f"agent restart: {time.monotonic() - began_s:.2f} s ({cpu_s(pids_of(cluster)['a']):.2f} s of CPU time)")


def measure_tasks(cluster: LocalCluster, count: int) -> None:
    """Print the figures of `count` tasks without checks."""
    idle_mib = own_memory_mib(cluster)

    def meanwhile() -> None:
        time.sleep(1)
        ours = (own_memory_mib(cluster) - idle_mib) / count
        theirs = sum(memory_mib(one.pid) for one in psutil.Process(pids_of(cluster)["a.launcher"]).children()) / count
        print(f"memory for each task: {ours:.3f} MiB in agent and launcher, {theirs:.3f} MiB in `sleep`")
        restart(cluster)

    sleepers = Sleepers(count, None, meanwhile)
    run(sleepers, masters=cluster.masters, key_dir=str(cluster.key_dir))
    print(f"{count} tasks: started in {sleepers.start_s:.2f} s, ended in {sleepers.end_s:.2f} s, none lost")


def measure_checks(cluster: LocalCluster, count: int) -> None:
    """Print the agent's CPU use while `count` tasks are probed once a second."""
    server, served = socket.create_server(("127.0.0.1", 0), backlog=4_096), itertools.count()

    def serve() -> None:
        for _ in served:
            with server.accept()[0] as connection:
                if connection.recv(1_000):
                    connection.sendall(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok")

    def meanwhile() -> None:
        time.sleep(2)
        before_s, before = cpu_s(cluster.members["a"].pid), next(served)
        time.sleep(MEASURE_S)
        used_s, probes = cpu_s(cluster.members["a"].pid) - before_s, next(served) - before - 1
        print(f"{probes / MEASURE_S:.0f} HTTP probes a second: {used_s / MEASURE_S:.1%} of a core")

    threading.Thread(target=serve, daemon=True).start()
    check = Check("http", port=server.getsockname()[1], delay_ms=0, interval_ms=1_000)
    run(Sleepers(count, check, meanwhile), masters=cluster.masters, key_dir=str(cluster.key_dir))


def main() -> None:
    """Run both measurements on one cluster."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--tasks", type=int, default=1_000)
    parser.add_argument("--checks", type=int, default=500)
    options = parser.parse_args()
    print(quiet())
    with fresh_cluster() as cluster:
        cluster.start_agent("a", resources=RESOURCES)
        measure_tasks(cluster, options.tasks)
        measure_checks(cluster, options.checks)


if __name__ == "__main__":
    main()
