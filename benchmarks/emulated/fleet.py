"""Adds emulated hosts to a `LocalCluster`, and reads what they have seen."""

import subprocess
import sys
import time
from collections import Counter
from pathlib import Path

from mesos_actor.protocol.keys import MAX_USES
from mesos_actor.testing import LocalCluster

ROOT = Path(__file__).resolve().parents[2]
HOSTS_A_PROCESS = 1_000
"""A host needs four descriptors for each master."""
LIMIT_S = 900


class Fleet:
    """The hosts `host0`, `host1` and so on. Call `close` at the end."""

    def __init__(self, cluster: LocalCluster) -> None:
        self.count = 0
        self.processes: list[subprocess.Popen[str]] = []
        self._ledger = cluster.file("ledger")
        invite = [sys.executable, "-m", "mesos_actor", "invite", "agent", "--uses", str(MAX_USES)]
        invitation = subprocess.run(invite, env=cluster.environment(), capture_output=True, text=True, check=True)
        self._token = invitation.stdout.split()[-1]

    def grow(self, count: int) -> None:
        """Add hosts until there are `count`, and wait until all are connected."""
        while self.count < count:
            part = min(HOSTS_A_PROCESS, count - self.count)
            command = [sys.executable, "-m", "benchmarks.emulated.hosts", str(self.count), str(part), str(self._ledger)]
            process = subprocess.Popen(command, cwd=ROOT, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
            print(self._token, file=process.stdin, flush=True)
            self.processes.append(process)
            self.count += part
            self.await_term(0)

    def await_term(self, term: int) -> None:
        """Wait until all hosts are connected to the leader of this term or a later one. Raises TimeoutError."""
        deadline_s = time.monotonic() + LIMIT_S
        while (connected := sum(_count_connected(process, term) for process in self.processes)) < self.count:
            if time.monotonic() > deadline_s:
                raise TimeoutError(f"{connected} of {self.count} hosts are connected after {LIMIT_S} s")
            time.sleep(0.2)

    def count_tasks(self, event: str) -> Counter[str]:
        """Count the tasks of each job that have `STARTED`, `FINISHED` or been `KILLED`."""
        lines = (line.partition(" ") for line in self._ledger.read_text().splitlines())
        return Counter(job for seen, _, job in lines if seen == event)

    def close(self) -> None:
        for process in self.processes:
            process.kill()
            process.communicate()


def _count_connected(process: subprocess.Popen[str], term: int) -> int:
    assert process.stdout is not None
    print(term, file=process.stdin, flush=True)
    answer = process.stdout.readline()
    if not answer:
        raise ChildProcessError("a process of emulated hosts has ended")
    return int(answer)
