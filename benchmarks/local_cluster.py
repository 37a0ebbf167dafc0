"""A cluster of real processes for the benchmarks: started by the command line, encrypted, measured from /proc."""

from __future__ import annotations

import atexit
import contextlib
import os
import shutil
import signal
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from pathlib import Path

from mesos_actor.protocol.errors import Unavailable
from mesos_actor.runtime.local_processes import (
    LOOK_AGAIN_S,
    START_LIMIT_S,
    ClusterProcesses,
    LocalProcess,
    free_ports,
)


def cpu_s(pid: int) -> float:
    """User and system time of one process, without its children. Unlike /proc, its CPU clock counts nanoseconds."""
    return time.clock_gettime(~pid << 3 | 2)  # Linux's clock_getcpuclockid(3), which Python lacks


def memory_mib(pid: int, kind: str = "Pss") -> float:
    """Proportional (`Pss`) or resident (`Rss`) memory of one process."""
    lines = Path(f"/proc/{pid}/smaps_rollup").read_text().splitlines()
    return next(int(line.split()[1]) / 1024 for line in lines if line.startswith(f"{kind}:"))


class LocalCluster(ClusterProcesses):
    """Masters and some agents. `masters` and `key_dir` are what a framework needs."""

    def __init__(self, directory: Path, masters: int = 1, options: Sequence[str] = ()) -> None:
        """`options`: more options for the first start of each master."""
        super().__init__(directory)
        self.masters = ""
        self.pids: dict[str, int] = {}
        self._processes: list[LocalProcess] = []
        self.make_keys()
        if masters == 1:
            self.masters = self._start("master", "--as", "master", "--port", "0", "--initialize", *options)
        else:
            self.masters = ",".join(f"127.0.0.1:{port}" for port in free_ports(masters))
            for number in range(masters):
                self.start_master(number, "--initialize", *options)

    def start_master(self, number: int, *arguments: str) -> None:
        """Start one of several masters (`master0`, `master1`, ...). A restart omits `--initialize`."""
        port = self.masters.split(",")[number].rpartition(":")[2]
        self._start(f"master{number}", "--masters", self.masters, "--port", port, *arguments)

    def join_master(self, name: str, address: str) -> None:
        """Start a further master at `host:port`, which waits to be added."""
        self._start(name, "--as", "master", "--join", "--masters", self.masters, "--port", address.rpartition(":")[2])

    def master_at(self, address: str) -> int:
        """The number of the master at `tcp://host:port/master`."""
        return self.masters.split(",").index(address.removeprefix("tcp://").partition("/")[0])

    def add_agent(self, name: str, resources: str, *more: str) -> str:
        """Start an agent; returns its `host:port`. Its launcher is in `pids` as `<name>.launcher`."""
        options = ["--as", "agent", "--masters", self.masters, "--resources", resources, "--hostname", name]
        options += ["--isolation", "process"]  # as in all earlier results; benchmarks/isolation.py compares both
        where = self._start(name, *options, *more)
        deadline = time.monotonic() + START_LIMIT_S
        while not (launcher := self.launcher_pid(name)):
            if time.monotonic() > deadline:
                sys.exit(f"{name} has no launcher")
            time.sleep(LOOK_AGAIN_S)
        self.pids[f"{name}.launcher"] = launcher
        return where

    def _start(self, name: str, *arguments: str) -> str:
        command = self.start_command(name, "--work-dir", str(self.directory / name), *arguments)
        process = LocalProcess(name, self.directory, command, self.environment())
        self._processes.append(process)
        process.start()
        try:
            process.wait_ready()
        except Unavailable as error:
            sys.exit(str(error))
        self.pids[name] = process.pid
        return process.address()

    def cpu_s(self) -> dict[str, float]:
        """CPU time so far of each process of the cluster."""
        return {name: cpu_s(pid) for name, pid in self.pids.items()}

    def stop(self) -> None:
        for process in reversed(self._processes):
            process.signal(signal.SIGTERM)
        for process in self._processes:
            process.stop()
        self.end()


@contextlib.contextmanager
def local_cluster(masters: int = 1, options: Sequence[str] = ()) -> Iterator[LocalCluster]:
    """Run masters in a fresh directory. Directories are deleted only when the whole benchmark ends: on ext4, deleting
    thousands of sandboxes halves the rate at which new ones are created."""
    directory = Path(tempfile.mkdtemp(prefix="mesos-actor-bench-"))
    atexit.register(shutil.rmtree, directory, ignore_errors=True)
    os.sync()
    cluster = LocalCluster(directory, masters, options)
    try:
        yield cluster
    finally:
        cluster.stop()


def quiet() -> str:
    """Describe the machine's background load, for the header of every table."""
    return f"load average {os.getloadavg()[0]:.2f}, {os.cpu_count()} cores, Python {sys.version.split()[0]}"
