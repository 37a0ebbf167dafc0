"""Starts, kills, restarts and reliably cleans up the processes of a cluster on this host, through the command line.

`LocalCluster` and the tests are built on it. All processes of one cluster share a unique HOME. It identifies
launchers and tasks, which outlive their agents, regardless of their parent, and ensures that only these and their
descendants are killed.
"""

import contextlib
import json
import os
import random
import signal
import socket
import subprocess
import sys
import time
from collections import deque
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Protocol

import psutil

from mesos_actor.protocol.errors import Unavailable
from mesos_actor.transport.security import create_cluster_key

START_LIMIT_S = 60.0
"""The timeout for a process to become ready, on a busy machine."""
STOP_LIMIT_S = 15.0
"""The timeout for a graceful stop."""
END_LIMIT_S = 30.0
"""The timeout for all processes of a cluster to exit after SIGKILL."""
LOOK_AGAIN_S = 0.02
"""The shortest pause between two checks of a process."""
MAX_PORT_CLAIMS = 16
"""The most claims of free ports that this process holds; the oldest is released."""
TAIL_CHARS = 2_000
"""Characters of a log included in a failure report."""

QUICK = {
    "MESOS_ACTOR_AGENT_REGISTRATION_BACKOFF": "100ms",
    "MESOS_ACTOR_AGENT_REGISTRATION_BACKOFF_MAX": "300ms",
    "MESOS_ACTOR_AGENT_UPDATE_RETRY": "500ms",
}
"""Environment variables that shorten, for one host, delays meant for thousands of hosts."""


@dataclass(frozen=True)
class Ended:
    """The result of a process that has ended: its exit status, standard output and standard error."""

    status: int
    out: str
    err: str

    def __repr__(self) -> str:
        return f"status {self.status}\n--- out\n{self.out}\n--- err\n{self.err}"


class ChildProcess(Protocol):
    """The part of the interface of `subprocess.Popen` that `LocalProcess` needs."""

    pid: int

    def poll(self) -> int | None: ...
    def wait(self, timeout: float | None = None) -> int: ...
    def send_signal(self, sig: int) -> None: ...


class LocalProcess:
    """A process that can be killed and restarted. Its output is appended to `NAME.log` or, with `apart`, to `NAME.out`
    and `NAME.err`."""

    def __init__(
        self,
        name: str,
        directory: Path,
        command: Sequence[str],
        env: Mapping[str, str],
        *,
        apart: bool = False,
        limit_s: float = START_LIMIT_S,
    ) -> None:
        self.name = name
        self.directory = directory
        self.command = list(command)
        self.env = dict(env)
        self.limit_s = limit_s
        """How long `wait_ready` and `ended` wait by default."""
        self.output = directory / f"{name}.{'out' if apart else 'log'}"
        self.log = directory / f"{name}.{'err' if apart else 'log'}"
        self.ready = directory / f"{name}.ready"
        """The file that a master or agent writes when it is ready."""
        self.popen: ChildProcess | None = None

    @property
    def pid(self) -> int:
        """The process id; 0 before the start."""
        return 0 if self.popen is None else self.popen.pid

    def start(self, *arguments: str) -> None:
        """Start the process, appending the given arguments. Raises OSError if the program cannot be started."""
        self.ready.unlink(missing_ok=True)
        self.popen = self._spawn([*self.command, *arguments])

    def _spawn(self, command: Sequence[str]) -> ChildProcess:
        with open(self.output, "ab") as output, open(self.log, "ab") as log:
            return subprocess.Popen(
                command,
                env=self.env,
                cwd=self.directory,
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=log,
                start_new_session=True,
            )

    def is_alive(self) -> bool:
        return self.popen is not None and self.popen.poll() is None

    def is_ready(self) -> bool:
        """Whether the master or agent is ready. Raises Unavailable, with the log's tail, if it exited before that."""
        if self.ready.exists():
            return True
        if not self.is_alive():
            raise Unavailable(f"{self.name} has ended; its last words:\n{self.tail()}")
        return False

    def wait_ready(self, limit_s: float | None = None) -> None:
        """Wait until the process is ready. Raises Unavailable, with the log's tail, if it does not become ready."""
        if limit_s is None:
            limit_s = self.limit_s

        began_s = time.monotonic()
        while not self.is_ready():
            if (waited_s := time.monotonic() - began_s) > limit_s:
                raise Unavailable(f"{self.name} takes no part after {limit_s:g} s; its last words:\n{self.tail()}")
            time.sleep(max(LOOK_AGAIN_S, waited_s / 20))

    def address(self) -> str:
        """`host:port` of a master or agent that is ready."""
        return str(json.loads(self.ready.read_text())["address"])

    def signal(self, number: int) -> None:
        """Send a signal; nothing happens when the process has ended."""
        if self.popen is not None:
            self.popen.send_signal(number)

    def kill(self) -> None:
        """Send SIGKILL and wait for the exit. An agent's tasks keep running."""
        self.signal(signal.SIGKILL)
        if self.popen is not None:
            self.popen.wait()

    def stop(self) -> int:
        """Send SIGTERM and wait; send SIGKILL after a timeout. Returns the exit status as Popen reports it."""
        if self.popen is None:
            return 0
        self.signal(signal.SIGTERM)
        try:
            self.popen.wait(STOP_LIMIT_S)
        except subprocess.TimeoutExpired:
            self.kill()
        return self.popen.wait()

    def ended(self, limit_s: float | None = None) -> Ended:
        """Wait until the process ends by itself. Raises Unavailable, with its output, if it does not."""
        if self.popen is None:
            raise Unavailable(f"{self.name} has not been started")
        if limit_s is None:
            limit_s = self.limit_s

        try:
            status = self.popen.wait(limit_s)
        except subprocess.TimeoutExpired:
            output = f"--- out\n{self.out()}\n--- err\n{self.err()}"
            raise Unavailable(f"{self.name} still runs after {limit_s:g} s\n{output}") from None
        return Ended(status, self.out(), self.err())

    def out(self) -> str:
        """Its standard output so far."""
        return self.output.read_text(errors="replace")

    def err(self) -> str:
        """Its standard error so far."""
        return self.log.read_text(errors="replace")

    def tail(self) -> str:
        """The end of the log."""
        if not self.log.exists():
            return ""
        return self.log.read_bytes().decode(errors="replace")[-TAIL_CHARS:]


class ClusterProcesses:
    """The processes of one cluster and their shared settings. If no `key_dir` is given, `make_keys` creates one."""

    def __init__(self, directory: Path, key_dir: Path | None = None) -> None:
        self.directory = directory
        self.key_dir = directory / "keys" if key_dir is None else key_dir
        self.home = directory / "home"
        self.home.mkdir(parents=True)

    def environment(self) -> dict[str, str]:
        """The environment for the cluster's processes, without the caller's own settings."""
        env = {name: value for name, value in os.environ.items() if not name.startswith(("MESOS_ACTOR_", "XDG_"))}
        return env | {"HOME": str(self.home), "MESOS_ACTOR_KEY_DIR": str(self.key_dir)}

    def make_keys(self) -> None:
        """Create the cluster's keys, as `mesos-actor init` does."""
        create_cluster_key(self.key_dir)

    def start_command(self, name: str, *arguments: str) -> list[str]:
        """`mesos-actor start`, for the LocalProcess of this name."""
        ready = str(self.directory / f"{name}.ready")
        return [sys.executable, "-m", "mesos_actor", "start", "--ready-file", ready, *arguments]

    def has(self, pid: int) -> bool:
        """Whether `pid` is a live process of this cluster."""
        return f"HOME={self.home}".encode() in read_process(pid, "environ").split(b"\0")

    def living(self) -> list[int]:
        """The pids of the cluster's processes, excluding the current process."""
        found = [int(entry.name) for entry in Path("/proc").iterdir() if entry.name.isdigit()]
        return [pid for pid in found if pid != os.getpid() and self.has(pid)]

    def launcher_pid(self, agent: str) -> int:
        """The pid of an agent's launcher, found by its directory; 0 if there is none. (A starting launcher has a parent
        in the cluster, and not yet its final pid.)"""
        directory = self.directory / agent / "agent" / "launcher"
        for pid in self.living():
            stat = read_process(pid, "stat").rpartition(b")")[2].split()
            if stat and b"launcher" in read_process(pid, "cmdline") and not self.has(int(stat[1])):
                with contextlib.suppress(OSError):
                    if Path(f"/proc/{pid}/cwd").readlink() == directory:
                        return pid
        return 0

    def end(self) -> list[int]:
        """SIGKILL the cluster's processes until none is left. Returns the pids still alive at the timeout."""
        deadline = time.monotonic() + END_LIMIT_S
        pids = self.living()
        while pids and time.monotonic() <= deadline:
            for pid in pids:
                self._kill(pid, self.has)
            time.sleep(LOOK_AGAIN_S)
            # A scan misses a child that is forked during it, or whose environment `execve` is replacing.
            pids = self.living() or self.living()
        return pids

    def _kill(self, pid: int, is_ours: Callable[[int], bool]) -> None:
        """Descendants go first: a team's tasks have another HOME, and the helpers of containers show none.

        psutil refuses the signal if the pid was reused since before the check.
        """
        with contextlib.suppress(psutil.NoSuchProcess, psutil.AccessDenied):  # a task may have used sudo
            process = psutil.Process(pid)
            if is_ours(pid):
                process.suspend()  # it would start others in place of its children
                for child in _children_of(pid):
                    self._kill(child, partial(_is_child_of, pid))
                process.kill()


def _children_of(pid: int) -> list[int]:
    """Return a process's children. The kernel lists them under the thread that has started each."""
    threads = psutil.Process(pid).threads()
    return [int(child) for thread in threads for child in read_process(pid, f"task/{thread.id}/children").split()]


def _is_child_of(parent: int, pid: int) -> bool:
    return bool(psutil.Process(pid).ppid() == parent)


def read_process(pid: int, name: str) -> bytes:
    """Read a file of /proc/PID; empty if the process has exited or access is denied."""
    try:
        return Path(f"/proc/{pid}/{name}").read_bytes()
    except OSError:
        return b""


_port_claims: deque[int] = deque()
"""The descriptors that hold this process's latest claims of ports."""


def free_ports(count: int) -> list[int]:
    """Unused ports, ascending, below the ephemeral range, so that no connection takes one while its master is down.

    No other caller on this host gets them until this process ends, or has claimed MAX_PORT_CLAIMS newer ones.
    """
    found: set[int] = set()
    while len(found) < count:
        port = random.randrange(20_000, 31_000)
        with socket.socket() as probe, socket.socket(socket.AF_UNIX) as claim, contextlib.suppress(OSError):
            claim.bind(f"\0mesos-actor-port-{port}")  # an abstract name, which goes with its socket
            probe.bind(("127.0.0.1", port))
            _port_claims.append(claim.detach())
            found.add(port)

    while len(_port_claims) > MAX_PORT_CLAIMS:
        os.close(_port_claims.popleft())
    return sorted(found)
