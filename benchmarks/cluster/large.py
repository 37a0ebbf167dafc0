"""Tries whether real masters hold a large cluster: real job schedulers, users' keys and commands, on emulated hosts.

    python -m benchmarks.cluster.large full [--scale 1] [--minutes 10]
    python -m benchmarks.cluster.large array [--scale 1]
    python -m benchmarks.cluster.large growth [--scale 1] [--plot FILE]

`full`: three masters, 5,000 hosts, 200 users, over 100,000 running tasks and 10,000 waiting jobs, a third of them with
a partition or a feature. Jobs end and start, and somebody runs `squeue` every few seconds. Then the leader is killed.
Exits with 1 if there was another election, a scheduler process was killed, a task was killed or ran twice, or a job is
lost.

`growth`: the leader's CPU and memory at five numbers of hosts, when idle and while 30 jobs wait for a host.

`array`: one master, and a million instances of 50 ms on those hosts. Exits with 1 unless all of them finish.

--scale multiplies hosts, users, tasks and jobs.
"""

import argparse
import asyncio
import contextlib
import functools
import itertools
import os
import shutil
import statistics
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import psutil

from benchmarks.emulated.fleet import Fleet
from benchmarks.emulated.hosts import cpus_of
from benchmarks.measuring import cpu_s, fresh_cluster, memory_mib, quiet
from benchmarks.simulated.scale_plot import Curve, plot
from mesos_actor.features.slurm.shell import inherited, sbatch
from mesos_actor.protocol.ids import FrameworkId
from mesos_actor.protocol.rows.cluster import StatusRow
from mesos_actor.runtime.client import Client
from mesos_actor.runtime.connection import Connection
from mesos_actor.testing import LocalCluster
from mesos_actor.transport.security import create_client_key

HOSTS = 5_000
USERS = 200
WAITING_JOBS = 10_000
INSTANCES = 1_000_000
LONG_SHARE = 0.99
"""Of all CPUs, this share runs the long tasks of one array for each user. The rest runs the jobs that come and go."""
JOB_S = 150
"""The mean time of a job that comes and goes. At full scale, about eight end and start in each second."""
SQUEUE_PAUSE_S = 3
IN_FLIGHT = 25
LIMIT_S = 900
LOAD_S = 10
CONSTRAINTS = ({"partition": "debug"}, {"partition": "batch", "constraint": "gen0"}, {"constraint": "gen1"})
SCRIPT = b"#!/bin/sh\nsleep 1d\n"


class Site:
    """A cluster with emulated hosts and users who each have a key."""

    def __init__(self, cluster: LocalCluster, users: int) -> None:
        assert cluster.key_dir is not None
        self.cluster = cluster
        self.operator = Connection(cluster.masters, cluster.key_dir, timeout_s=LIMIT_S)
        self.fleet = Fleet(cluster)
        self.submitted: list[FrameworkId] = []
        self._drafts: dict[str, sbatch.Draft] = {}

        self.users = [cluster.file(f"user{number}") for number in range(users)]
        for key_dir in self.users:
            rule = ("access", "set", key_dir.name, "--users", ":agent", "--roles", "*", "--rights", "view")
            subprocess.check_output([sys.executable, "-m", "mesos_actor", *rule], env=cluster.environment())
            (cluster.key_dir / "authorized" / f"{key_dir.name}.pub").write_text(create_client_key(key_dir))
            shutil.copy(cluster.key_dir / "cluster.pub", key_dir)

    def status(self) -> StatusRow:
        (row,) = self.operator.query("status")
        return row

    def running(self) -> int:
        return int(self.status()["tasks"].get("RUNNING", 0))

    def leader_pid(self) -> int:
        return self.cluster.master_at(self.status()["leader"]).pid

    def run(self, *words: str) -> str:
        """Run a command as the first user, and return its output."""
        env = self.cluster.environment() | {"MESOS_ACTOR_KEY_DIR": str(self.users[0])}
        return subprocess.check_output([sys.executable, "-m", *words], env=env, text=True)

    def submit(self, user: Path, jobs: Sequence[Mapping[str, str]]) -> None:
        """Submit as `sbatch` does, but without a process for each job: two cores could not start so many."""
        connection = Connection(self.cluster.masters, user, timeout_s=LIMIT_S)
        connection.call(functools.partial(self._submit_all, user, jobs))

    async def _submit_all(self, user: Path, jobs: Sequence[Mapping[str, str]], client: Client) -> None:
        for first in range(0, len(jobs), IN_FLIGHT):
            requests = []
            for job in jobs[first : first + IN_FLIGHT]:
                options = {"output": os.devnull, "chdir": "/", "export": "NONE", **job}
                if str(options) not in self._drafts:
                    self._drafts[str(options)] = await sbatch.draft_job(client, [options], "job", "sbatch")
                draft = self._drafts[str(options)]
                draft = draft._replace(request=draft.request._replace(user=user.name))
                requests.append(sbatch.submit(client, draft, SCRIPT, inherited.passed(options)))
            self.submitted += await asyncio.gather(*requests)

    def submit_short_jobs(self, count: int, users: Sequence[Path]) -> None:
        """Submit jobs of one CPU, of various times and sizes, in equal parts for these users."""
        for place, user in enumerate(users):
            first = len(self.submitted)
            part = len(range(place, count, len(users)))
            if part:
                self.submit(user, [short_job(first + number) for number in range(part)])

    def hosts_cpu_s(self) -> float:
        return sum(cpu_s(process.pid) for process in self.fleet.processes)

    def killed_schedulers(self) -> int:
        return sum(member.err().count(" scheduler_process_failed ") for member in self.cluster.members.values())


def short_job(number: int) -> dict[str, str]:
    duration_s = JOB_S * (1 + number % 7) // 4
    job = {"job-name": f"for{duration_s}000ms", "mem": f"{1 + number % 3}G", "time": ("60", "240")[number % 2]}
    return job if number % 3 else job | CONSTRAINTS[number // 3 % len(CONSTRAINTS)]


def wait_for(reached: Callable[[], bool]) -> None:
    """Ask once a second: each question costs the leader something."""
    deadline_s = time.monotonic() + LIMIT_S
    while not reached():
        if time.monotonic() > deadline_s:
            sys.exit(f"the cluster did not get there in {LIMIT_S} s")
        time.sleep(1)


def children_of(pid: int) -> list[int]:
    return [child.pid for child in psutil.Process(pid).children(recursive=True)]


@contextlib.contextmanager
def measured(site: Site, what: str) -> Iterator[None]:
    """Print the time of the block, and the load and memory of the leader and of its schedulers."""
    pid = site.leader_pid()
    began_s = time.monotonic()
    before_s = {process: cpu_s(process) for process in (pid, *children_of(pid))}
    hosts_before_s = site.hosts_cpu_s()
    yield

    took_s = time.monotonic() - began_s
    schedulers = children_of(pid)
    leader_s = cpu_s(pid) - before_s[pid]
    schedulers_s = sum(cpu_s(child) - before_s.get(child, 0) for child in schedulers)
    leader = f"the leader {leader_s / took_s:.0%} of a core and {memory_mib(pid):.0f} MiB"
    below = f"its schedulers {schedulers_s / took_s:.0%} and {sum(map(memory_mib, schedulers)):.0f} MiB"
    hosts = f"the hosts {(site.hosts_cpu_s() - hosts_before_s) / took_s:.0%}"
    print(f"{what}: {took_s:.0f} s; {leader}; {below}; {hosts}", flush=True)


@contextlib.contextmanager
def repeated_squeue(site: Site) -> Iterator[None]:
    """Run `squeue --me` again and again during the block, and print how long it took."""
    times_s: list[float] = []
    is_over = threading.Event()

    def repeat() -> None:
        while not is_over.wait(SQUEUE_PAUSE_S):
            began_s = time.monotonic()
            site.run("mesos_actor.slurm", "squeue", "--me")
            times_s.append(time.monotonic() - began_s)

    with ThreadPoolExecutor(1) as pool:
        repeating = pool.submit(repeat)
        try:
            yield
        finally:
            is_over.set()
        repeating.result()
    print(f"`squeue --me`, {len(times_s)} times: median {statistics.median(times_s):.2f} s, most {max(times_s):.2f} s")


def keep_queue_full(site: Site, for_s: float) -> None:
    """Submit a job for each that ends, for one user after another."""
    deadline_s = time.monotonic() + for_s
    replaced = len(site.fleet.count_tasks("FINISHED"))
    for user in itertools.cycle(site.users):
        if time.monotonic() > deadline_s:
            return
        time.sleep(SQUEUE_PAUSE_S)
        ended = len(site.fleet.count_tasks("FINISHED"))
        site.submit_short_jobs(ended - replaced, [user])
        replaced = ended


def find_harm(site: Site, arrays: Mapping[str, int]) -> list[str]:
    """Compare what the users submitted with what the leader knows and what the hosts have seen.
    `arrays` has the sizes of the jobs with several tasks."""
    known = {row["framework_id"] for row in site.operator.query("frameworks") if row["state"] != "removed"}
    finished = site.fleet.count_tasks("FINISHED")
    started = site.fleet.count_tasks("STARTED")
    counts = {
        "jobs are lost": len(set(site.submitted) - known - finished.keys()),
        "tasks ran twice": sum(max(0, count - arrays.get(job, 1)) for job, count in started.items()),
        "tasks were killed": site.fleet.count_tasks("KILLED").total(),
        "scheduler processes were killed": site.killed_schedulers(),
    }
    return [f"{count} {what}" for what, count in counts.items() if count]


def full(scale: float, minutes: float) -> list[str]:
    """Return what went wrong."""
    hosts = int(HOSTS * scale)
    slots = sum(map(cpus_of, range(hosts)))
    waiting = int(WAITING_JOBS * scale)
    with fresh_cluster(masters=3) as cluster:
        site = Site(cluster, int(USERS * scale))
        long_tasks = int(slots * LONG_SHARE) // len(site.users)
        with contextlib.closing(site.fleet):
            first_term = site.status()["term"]
            with measured(site, f"{hosts:,} hosts join"):
                site.fleet.grow(hosts)
            with measured(site, f"{long_tasks * len(site.users):,} long tasks start"):
                for user in site.users:
                    site.submit(
                        user, [{"array": f"1-{long_tasks}", "mem": "1G", "time": "600", "partition": "batch,debug"}]
                    )
                wait_for(lambda: site.running() >= long_tasks * len(site.users))
            arrays: dict[str, int] = dict.fromkeys(site.submitted, long_tasks)

            short_jobs = slots - long_tasks * len(site.users) + waiting
            with measured(site, f"{short_jobs:,} jobs are submitted"):
                site.submit_short_jobs(short_jobs, site.users)

            ended_before = len(site.fleet.count_tasks("FINISHED"))
            with measured(site, "jobs end and start"), repeated_squeue(site):
                keep_queue_full(site, 60 * minutes)
            status = site.status()
            ended = len(site.fleet.count_tasks("FINISHED")) - ended_before
            print(f"{ended:,} jobs ended; {site.running():,} of {slots:,} CPUs are busy")
            faults = [] if status["term"] == first_term else ["there was an election"]

            psutil.Process(site.leader_pid()).kill()
            killed_s = time.monotonic()
            site.fleet.await_term(status["term"] + 1)
            print(f"the leader is killed: all hosts are back after {time.monotonic() - killed_s:.0f} s", flush=True)
            time.sleep(JOB_S / 5)  # jobs end meanwhile, so the cluster fills only if the queue moves
            wait_for(lambda: site.running() >= slots - max(1, slots // 1_000))
            print(f"the cluster is full after {time.monotonic() - killed_s:.0f} s")
            if site.status()["term"] > status["term"] + 1:
                print("that took more than one election")
            return faults + find_harm(site, arrays)


def array(scale: float) -> list[str]:
    """Return what went wrong."""
    count = int(INSTANCES * scale)
    with fresh_cluster() as cluster:
        site = Site(cluster, 1)
        with contextlib.closing(site.fleet):
            site.fleet.grow(int(HOSTS * scale))
            with measured(site, f"{count:,} instances"):
                job = site.run("mesos_actor", "submit", "--instances", str(count), "--", "for50ms")
                site.run("mesos_actor", "wait", job.strip())  # fails unless all have finished
        return ["a scheduler process was killed"] * site.killed_schedulers()


def leader_load(site: Site) -> float:
    """Return the percentage of a core that the leader uses, with its relay and its schedulers."""
    time.sleep(LOAD_S / 2)  # the last change has its effects first
    pids = [site.leader_pid(), *children_of(site.leader_pid())]
    before_s = sum(map(cpu_s, pids))
    time.sleep(LOAD_S)
    return 100 * (sum(map(cpu_s, pids)) - before_s) / LOAD_S


def growth(scale: float, picture: Path) -> list[str]:
    """Draw the picture, and return what went wrong."""
    idle = []
    waiting = []
    jobs = [{"partition": "debug", "nodelist": "host0", "cpus-per-task": "8", "mem": f"{gib}G"} for gib in range(1, 32)]
    with fresh_cluster() as cluster:
        site = Site(cluster, 1)
        with contextlib.closing(site.fleet):
            for fifths in range(1, 6):
                hosts = int(HOSTS * scale) * fifths // 5
                site.fleet.grow(hosts)
                idle.append((hosts, leader_load(site)))
                site.submit(site.users[0], jobs)
                waiting.append((hosts, leader_load(site)))
                site.run("mesos_actor.slurm", "scancel", "--me")

                loads = f"{idle[-1][1]:.0f}% of a core when idle, {waiting[-1][1]:.0f}% while jobs wait"
                print(f"{hosts:,} hosts: {loads}, {memory_mib(site.leader_pid()):.0f} MiB", flush=True)

        curves = [Curve("idle", idle), Curve("30 different jobs wait for one host", waiting)]
        picture.write_text(plot(curves, "hosts", "the leader's CPU, % of a core"))
        return ["a scheduler process was killed"] * site.killed_schedulers()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    scenarios = parser.add_subparsers(dest="scenario", required=True)
    full_parser = scenarios.add_parser("full")
    full_parser.add_argument("--minutes", type=float, default=10)
    growth_parser = scenarios.add_parser("growth")
    growth_parser.add_argument("--plot", type=Path, default=Path("docs/leader-cost.svg"))
    for scenario in (full_parser, growth_parser, scenarios.add_parser("array")):
        scenario.add_argument("--scale", type=float, default=1)
    options = parser.parse_args()

    print(quiet(), flush=True)
    if options.scenario == "full":
        faults = full(options.scale, options.minutes)
    elif options.scenario == "growth":
        faults = growth(options.scale, options.plot)
    else:
        faults = array(options.scale)
    if faults:
        sys.exit("; ".join(faults))
    print("it held")


if __name__ == "__main__":
    main()
