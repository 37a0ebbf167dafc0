"""Runs commands that need no cluster, with and without a resident process."""

import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from mesos_actor.runtime.local_processes import ClusterProcesses, read_process
from tests.patience import PATIENCE_S
from tests.residents import SERVED_ONLY, residents_at

HELLO = ("scontrol", "show", "hostnames", "hello")
SLURM = (sys.executable, "-m", "mesos_actor.slurm")


class User:
    """Leaving the block ends all the user's processes."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self._processes = ClusterProcesses(directory)
        self.env = self._processes.environment() | {"XDG_RUNTIME_DIR": str(directory)}

    def __enter__(self) -> User:
        return self

    def __exit__(self, *_: object) -> None:
        self._processes.end()

    def run(self, *command: str, **options: Any) -> subprocess.CompletedProcess[str]:
        options.setdefault("env", self.env)
        options.setdefault("cwd", self.directory)
        return subprocess.run(
            command, input="", capture_output=True, text=True, timeout=4 * PATIENCE_S, check=False, **options
        )

    def start_resident(self, prefix: Sequence[str] = ()) -> int:
        """Return the pid of the resident that serves commands which are started through `prefix`."""
        before = set(self.residents())
        ended = self.run(*prefix, *SERVED_ONLY, "slurm", *HELLO)
        assert ended.returncode == 0, ended
        assert ended.stdout == "hello\n", ended
        (pid,) = set(self.residents()) - before
        return pid

    def residents(self) -> list[int]:
        """The pids, without those of their workers."""
        pids = residents_at(self._processes.home)
        stats = {pid: read_process(pid, "stat").rpartition(b")")[2].split() for pid in pids}
        return [pid for pid, stat in stats.items() if stat and int(stat[1]) not in pids]
