"""Measures what the waiting jobs of one invited user cost the leader, in CPU time and memory.

    python -m benchmarks.cluster.long_queue 100 1000 [--masters 3] [--native]

The queue grows to each length in turn, behind one CPU. Each figure is that of the leader + the processes below it. With
several masters, the leader is killed at the end. Exits with 1 if a job is lost, or starts out of order.
"""

from __future__ import annotations

import argparse
import asyncio
import contextlib
import os
import subprocess
import sys
import time
from collections.abc import Iterator

import psutil

from benchmarks.measuring import cpu_s, fresh_cluster, memory_mib, quiet
from mesos_actor.features.jobs.batch.scheduler import Batch
from mesos_actor.features.jobs.hosting.submission import Submission
from mesos_actor.features.jobs.specs.jobs import batch_spec
from mesos_actor.features.slurm.shell import inherited, sbatch
from mesos_actor.protocol.ids import FrameworkId, id_number
from mesos_actor.runtime.client import Client, new_id
from mesos_actor.runtime.connection import Connection
from mesos_actor.testing import LocalCluster

IN_FLIGHT = 50
STARTS = 20
IDLE_S = 6
ENVIRONMENT_BYTES = 1_500
"""Random bytes in each job's environment, which is then as large as that of a login with a few modules."""


class Queue:
    """Jobs that each write their key to a file when they start, and end when they have read a line from a FIFO."""

    def __init__(self, cluster: LocalCluster, *, is_native: bool) -> None:
        self.cluster = cluster
        self.is_native = is_native
        self.numbers: dict[str, int] = {}
        """A job's key -> its number."""
        self.released = 0

        self.directory = cluster.directory.parent / "jobs"
        self.directory.mkdir()
        (self.directory / "started").touch()
        os.mkfifo(self.directory / "gate")
        self.gate = os.open(self.directory / "gate", os.O_RDWR)

        key_dir = cluster.file("ada")
        token = self.run("mesos_actor", "invite", "user", "ada").split("join ")[1].split()[0]
        self.run("mesos_actor", "join", token, "--key-dir", str(key_dir))
        self.connection = Connection(cluster.masters, key_dir, timeout_s=60)

    def run(self, *words: str) -> str:
        return subprocess.check_output([sys.executable, "-m", *words], env=self.cluster.environment(), text=True)

    def leader_pid(self) -> int:
        (status,) = self.connection.query("status")
        return self.cluster.master_at(status["leader"]).pid

    async def _submit(self, client: Client) -> None:
        key = new_id()
        line = f"cd {self.directory}; echo {key} >>started; read line <gate"
        if self.is_native:
            spec = {"name": "job", "task": [{"name": "t", "command": ["sh", "-c", line], "cpus": 1}]}
            result = await client.order(Submission("batch", spec).message(key, Batch(batch_spec(spec))))
            job = FrameworkId(result.data.decode())
        else:
            export = f"ALL,PADDING={os.urandom(ENVIRONMENT_BYTES).hex()}"
            options = {"time": "60", "output": os.devnull, "chdir": str(self.directory), "export": export}
            script = f"#!/bin/sh\n{line}\n".encode()
            draft = await sbatch.draft_job(client, [options], "job", "sbatch")
            job = await sbatch.submit(client, draft, script, inherited.passed(options))
        self.numbers[key] = id_number(job)

    def submit(self, count: int) -> None:
        async def submit_all(client: Client) -> None:
            for done in range(0, count, IN_FLIGHT):
                await asyncio.gather(*(self._submit(client) for _ in range(min(IN_FLIGHT, count - done))))

        self.connection.call(submit_all)

    def started(self) -> list[int]:
        return [self.numbers[key] for key in (self.directory / "started").read_text().split()]

    def release(self, count: int) -> None:
        """Let so many jobs end, and wait for the start of the next."""
        self.released += count
        os.write(self.gate, b"\n" * count)
        self.cluster.until(lambda: len(self.started()) > self.released, within_s=300)

    def is_intact(self) -> bool:
        numbers = sorted(self.numbers.values())
        live = {row["number"] for row in self.connection.query("frameworks") if row["state"] == "active"}
        lost = set(numbers[self.released :]) - live
        is_in_order = self.started() == numbers[: self.released + 1]
        print(f"{len(live)} jobs are left, {len(lost)} are lost; {self.released + 1} started, in order: {is_in_order}")
        return is_in_order and not lost


def cpu_below_s(pid: int) -> dict[int, float]:
    return {child.pid: cpu_s(child.pid) for child in psutil.Process(pid).children(recursive=True)}


@contextlib.contextmanager
def measured(what: str, pid: int, count: int) -> Iterator[None]:
    """Print the CPU time of the block, divided by `count`."""
    own_s = cpu_s(pid)
    before_s = cpu_below_s(pid)
    yield
    below_s = sum(used_s - before_s.get(child, 0) for child, used_s in cpu_below_s(pid).items())
    print(f"  {what}: {1_000 * (cpu_s(pid) - own_s) / count:.1f} + {1_000 * below_s / count:.1f} ms", flush=True)


def measure(queue: Queue, length: int) -> None:
    print(f"{length} jobs")
    pid = queue.leader_pid()
    missing = max(1, length + STARTS - len(queue.numbers) + queue.released)
    with measured("a submission", pid, missing):
        queue.submit(missing)
        while queue.connection.query("status")[0]["frameworks"]["disconnected"]:
            time.sleep(IDLE_S)
        time.sleep(IDLE_S)

    if queue.leader_pid() != pid:
        print("  another master leads now, so that figure is too low")
        pid = queue.leader_pid()

    with measured("an idle second", pid, IDLE_S):
        time.sleep(IDLE_S)
    with measured("a job ends, and the next starts", pid, STARTS):
        queue.release(STARTS)
    for kind in ("Rss", "Pss"):
        below_mib = sum(memory_mib(child, kind) for child in cpu_below_s(pid))
        print(f"  {kind}: {memory_mib(pid, kind):.0f} + {below_mib:.0f} MiB")

    for module, command in (("mesos_actor.slurm", "squeue"), ("mesos_actor", "jobs"), ("mesos_actor", "status")):
        before_s = os.times().children_user
        with measured(command, pid, 1):
            queue.run(module, command)
        print(f"    and itself {os.times().children_user - before_s:.2f} s")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("lengths", type=int, nargs="+")
    parser.add_argument("--masters", type=int, default=1)
    parser.add_argument("--native", action="store_true", help="submit as `mesos-actor submit` does, not as `sbatch`")
    options = parser.parse_args()

    print(quiet())
    with fresh_cluster(options.masters) as cluster:
        cluster.start_agent("agent", resources="cpus:1;mem:1024")
        queue = Queue(cluster, is_native=options.native)
        for length in options.lengths:
            measure(queue, length)

        if options.masters > 1:
            psutil.Process(queue.leader_pid()).kill()
            killed_s = time.monotonic()
            queue.release(1)
            print(f"the next job has started {time.monotonic() - killed_s:.1f} s after the leader was killed")
            queue.release(STARTS)
        sys.exit(0 if queue.is_intact() else 1)


if __name__ == "__main__":
    main()
