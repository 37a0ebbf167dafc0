"""Measures the processes of a `LocalCluster`, and gives each cluster equal conditions."""

import atexit
import os
import shutil
import sys
import tempfile
import time
from collections.abc import Mapping
from functools import cache
from pathlib import Path

from mesos_actor.testing import LocalCluster


def cpu_s(pid: int) -> float:
    """User and system time of one process, without its children. Unlike /proc, its CPU clock counts nanoseconds."""
    return time.clock_gettime(~pid << 3 | 2)  # Linux's clock_getcpuclockid(3), which Python lacks


def memory_mib(pid: int, kind: str = "Pss") -> float:
    """Proportional (`Pss`) or resident (`Rss`) memory of one process."""
    lines = Path(f"/proc/{pid}/smaps_rollup").read_text().splitlines()
    return next(int(line.split()[1]) / 1024 for line in lines if line.startswith(f"{kind}:"))


@cache
def launcher_pid(cluster: LocalCluster, agent: str) -> int:
    """Wait for an agent's launcher. The answer is kept, because the search reads all of /proc."""
    cluster.until(lambda: cluster.all_processes.launcher_pid(agent) != 0)
    return cluster.all_processes.launcher_pid(agent)


def pids_of(cluster: LocalCluster) -> dict[str, int]:
    """The masters, the agents and their launchers (`NAME.launcher`), by name."""
    pids = {name: member.pid for name, member in cluster.members.items()}
    return pids | {f"{agent.name}.launcher": launcher_pid(cluster, agent.name) for agent in cluster.agents}


def cpu_times_s(cluster: LocalCluster) -> dict[str, float]:
    """The CPU time so far of each of those processes."""
    return {name: cpu_s(pid) for name, pid in pids_of(cluster).items()}


def fresh_cluster(masters: int = 1, env: Mapping[str, str] | None = None) -> LocalCluster:
    """A cluster with default settings and no agent yet. Its directory is deleted only when the whole benchmark ends: on
    ext4, deleting thousands of sandboxes halves the rate at which new ones are created."""
    directory = Path(tempfile.mkdtemp(prefix="mesos-actor-bench-"))
    atexit.register(shutil.rmtree, directory, ignore_errors=True)
    os.sync()
    return LocalCluster(directory, agents=0, master_count=masters, env=env or {})


def quiet() -> str:
    """Describe the machine's background load, for the header of every table."""
    return f"load average {os.getloadavg()[0]:.2f}, {os.cpu_count()} cores, Python {sys.version.split()[0]}"
