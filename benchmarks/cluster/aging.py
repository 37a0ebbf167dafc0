"""Checks that a cluster does not age: after an hour of mixed work, it costs what it cost after half an hour.

    python -m benchmarks.cluster.aging [--minutes 60] [--tasks 504000] [--save benchmarks/cluster/aging.json]
    python -m benchmarks.cluster.aging_plot

Three masters and two agents keep history and sandboxes for minutes instead of days. All work comes by the command
line. Twice a minute a new user joins, gets a quota, runs a batch, a command and Python calls, and is revoked. Meanwhile
two services are updated in turn, a cron job runs every minute, and the operator submits most of the tasks, because
those of users are confined and cost several times as much. For that reason there is no access table.
A host that is too slow takes longer.

The second half is cut into windows. The exit status is 1 if the median of a figure in any window exceeds that of the
first by more than a tenth.
"""

from __future__ import annotations

import argparse
import contextlib
import itertools
import json
import os
import statistics
import subprocess
import sys
import tempfile
import threading
import time
import timeit
from concurrent.futures import Future, ThreadPoolExecutor
from pathlib import Path

import psutil

from benchmarks.measuring import fresh_cluster, pids_of, quiet
from mesos_actor.testing import LocalCluster

CONFIG = """
master = { history_max_age = "5m", registry_max_age = "5m" }
agent = { gc_delay = "1m", gc_interval = "5s" }
"""
VISIT_EVERY_S, MAX_VISITORS = 30, 3
USERS_TASKS = 50
FAILS_ONCE = '[ "$MESOS_ACTOR_RESTART_COUNT" != 0 ]'
SAMPLE_EVERY_S = 20
HELPERS = ("schedulers", "zygote", "port_sharing")
"""Words in the command lines of the processes that a master starts."""
WINDOWS = 5
MAX_GROWTH = 0.1
COMMAND_LIMIT_S = 600
CALLS = (
    "import mesos_actor\nwith mesos_actor.ClusterExecutor(role=%r) as c: assert sum(c.map(abs, range(200))) == 19900"
)

Sample = dict[str, dict[str, float]]
"""Figure -> process -> value."""


class Work:
    """What the operator and the users type. A command that fails raises RuntimeError."""

    def __init__(self, cluster: LocalCluster) -> None:
        self.cluster = cluster
        self.operator = cluster.environment()

    def python(self, *arguments: str, env: dict[str, str] | None = None) -> str:
        done = subprocess.run(
            [sys.executable, *arguments],
            env=env or self.operator,
            cwd=self.cluster.all_processes.home,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=COMMAND_LIMIT_S,
        )
        if done.returncode:
            raise RuntimeError(f"{' '.join(arguments)}: status {done.returncode}\n{done.stdout}{done.stderr}")
        return done.stdout.strip()

    def cli(self, *arguments: str, env: dict[str, str] | None = None) -> str:
        return self.python("-m", "mesos_actor", *arguments, env=env)

    def job_file(self, name: str, **keys: object) -> str:
        path = self.cluster.directory / f"{name}.json"
        path.write_text(json.dumps({"name": name, **keys}))
        return str(path)

    def start_cron_job(self) -> None:
        task = {"name": "date", "command": ["date"], "cpus": 0.1, "mem": 32}
        self.cli("cron", "apply", self.job_file("clock", schedule="* * * * *", task=[task]))

    def update_service(self, version: int) -> None:
        keys = {"instances": 3, "cpus": 0.1, "mem": 32, "ports": 1, "update": {"healthy_after": "1s"}}
        shell, check = f"echo version {version}; exec sleep infinity", {"command": ["true"], "interval": "5s"}
        path = self.job_file(f"service-{version % 2}", shell=shell, health_check=check, **keys)
        self.cli("service", "apply", path, "--wait")

    def submit(self, name: str, tasks: int, env: dict[str, str] | None = None) -> str:
        """Submit an array, and after it a task that fails once. Returns the job's id. `name` is also its role."""
        size = {"cpus": 0.5, "mem": 32}
        array = {"name": "array", "instances": tasks, "command": ["true"], **size}
        flaky = {"name": "flaky", "after": ["array"], "retries": 1, "shell": FAILS_ONCE, **size}
        return self.cli("submit", self.job_file(name, role=name, task=[array, flaky]), env=env)

    def visit(self, number: int) -> None:
        """One user's whole stay."""
        user = f"user-{number}"
        env = self.operator | {"MESOS_ACTOR_KEY_DIR": str(self.cluster.directory / user)}
        token = self.cli("invite", "user", user).split("join ")[1].split()[0]
        self.cli("join", token, "--key-dir", env["MESOS_ACTOR_KEY_DIR"], env=env)
        self.cli("quota", "set", user, "--limit", "cpus:2")
        job = self.submit(user, USERS_TASKS, env)
        self.cli("run", "--role", user, "--", "seq", "10000", env=env)
        self.python("-c", CALLS % user, env=env)
        self.cli("wait", job, env=env)
        self.cli("keys", "revoke", user)
        self.cli("quota", "remove", user)

    def time_ms(self, *arguments: str) -> float:
        """The fastest of three, because the work keeps all cores busy."""
        return 1e3 * min(timeit.repeat(lambda: self.cli(*arguments), repeat=3, number=1))


def disk_mib(directory: Path) -> float:
    du = subprocess.run(["du", "-sk", directory], capture_output=True, text=True)  # fails if a sandbox vanishes
    return int(du.stdout.split()[0]) / 1024


def measure(work: Work) -> Sample:
    """One sample. `--version` asks no master, so it shows how fast the host is at that moment."""
    cluster = work.cluster
    names = {pid: name for name, pid in pids_of(cluster).items()}
    sample: Sample = {"memory, MiB": {}, "descriptors": {}}
    for pid in cluster.all_processes.living():
        with contextlib.suppress(psutil.NoSuchProcess):
            process = psutil.Process(pid)
            kind = next((one for one in HELPERS if one in " ".join(process.cmdline())), "other")
            name = names.get(pid, f"{kind} {pid}")
            memory_bytes, descriptors = process.memory_info().rss, process.num_fds()
            sample["memory, MiB"][name], sample["descriptors"][name] = memory_bytes / (1 << 20), descriptors
    sample["disk, MiB"] = {name: disk_mib(cluster.directory / name) for name in pids_of(cluster) if "." not in name}
    sample["time, ms"] = {"status": work.time_ms("status"), "--version": work.time_ms("--version")}
    return sample


def run(work: Work, minutes: float, tasks: int) -> tuple[list[tuple[float, Sample]], int]:
    """Return the samples with their minute, and the number of finished tasks."""
    count = round(minutes * 60 / VISIT_EVERY_S)
    share = max(USERS_TASKS + 1, tasks // count)
    samples: list[tuple[float, Sample]] = []
    began_s, has_failed = time.monotonic(), threading.Event()

    def visit(number: int) -> int:
        if has_failed.wait(max(0, began_s + number * VISIT_EVERY_S - time.monotonic())):
            return 0
        job = work.submit(f"bulk-{number}", share - USERS_TASKS)
        work.visit(number)
        work.update_service(number + 2)
        work.cli("wait", job)
        return share

    def finished(visits: list[Future[int]]) -> int:
        return sum(one.result() for one in visits if one.done())

    with ThreadPoolExecutor(MAX_VISITORS) as pool, contextlib.ExitStack() as stack:
        stack.callback(has_failed.set)
        visits = [pool.submit(visit, number) for number in range(count)]
        for turn in itertools.count(1):
            minute = (time.monotonic() - began_s) / 60
            print(f"minute {minute:.1f}: {finished(visits):,} tasks", file=sys.stderr, flush=True)
            if minute >= minutes and all(one.done() for one in visits):
                break
            samples.append((minute, measure(work)))
            time.sleep(max(0, began_s + turn * SAMPLE_EVERY_S - time.monotonic()))
    return samples, finished(visits)


def curves_of(samples: list[tuple[float, Sample]]) -> dict[str, dict[str, list[float | None]]]:
    """Figure -> process -> values, of the processes that lived through the second half. None: not started yet."""
    late = [sample for _, sample in samples[len(samples) // 2 :]]
    return {
        figure: {
            name: [round(sample[figure][name], 1) if name in sample[figure] else None for _, sample in samples]
            for name in sorted(values)
            if all(name in sample[figure] for sample in late)
        }
        for figure, values in late[0].items()
    }


def report(curves: dict[str, dict[str, list[float | None]]]) -> bool:
    """Print the medians of the second half's windows. Returns whether none has grown too much."""
    is_steady = True
    for figure, of_processes in curves.items():
        for name, values in of_processes.items():
            late = [value for value in values[len(values) // 2 :] if value is not None]
            cuts = [len(late) * number // WINDOWS for number in range(WINDOWS + 1)]
            medians = [statistics.median(late[start:end]) for start, end in itertools.pairwise(cuts)]
            growth = max(medians) / medians[0] - 1
            is_steady &= growth <= MAX_GROWTH or name == "--version"
            print(f"{figure:12} {name:18}", *(f"{one:8.1f}" for one in medians), f"{growth:+7.1%}")
    return is_steady


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--minutes", type=float, default=60)
    parser.add_argument("--tasks", type=int, default=504_000)
    parser.add_argument("--save", type=Path, help="write the samples to this JSON file")
    options = parser.parse_args()
    if options.minutes * 60 < 2 * WINDOWS * SAMPLE_EVERY_S:
        parser.error(f"--minutes: at least {2 * WINDOWS * SAMPLE_EVERY_S / 60:.1f}, so that each window has a sample")
    host = quiet()
    with tempfile.NamedTemporaryFile("w", suffix=".toml") as config, contextlib.ExitStack() as stack:
        print(CONFIG, file=config, flush=True)
        cluster = stack.enter_context(fresh_cluster(3, ("--config", config.name)))
        for name in ("agent0", "agent1"):
            cluster.start_agent(name, "--config", config.name, resources="cpus:4;mem:4096")
        work = Work(cluster)
        work.start_cron_job()
        work.update_service(0)
        work.update_service(1)
        samples, tasks = run(work, options.minutes, options.tasks)
    minutes, curves = [round(minute, 2) for minute, _ in samples], curves_of(samples)
    if options.save:
        options.save.write_text(json.dumps({"host": host, "tasks": tasks, "minutes": minutes, "curves": curves}) + "\n")
    print(
        f"{tasks:,} tasks in {minutes[-1]:.0f} minutes; at the start {host}; at the end load {os.getloadavg()[2]:.1f}"
    )
    return 0 if report(curves) else 1


if __name__ == "__main__":
    sys.exit(main())
