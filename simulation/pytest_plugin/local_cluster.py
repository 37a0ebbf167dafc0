"""A small real cluster for a test: local processes, encrypted ZeroMQ, real time. Can also use an existing cluster.

It has the methods of `SimCluster` that apply to real processes, so that one test works with both. It terminates only
the processes that it started and their descendants.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import subprocess
import sys
import threading
import time
from collections.abc import Callable
from pathlib import Path
from typing import Self, TypeVar

from ...actors.framework import Framework
from ...protocol.errors import ConfigError
from ...runtime.local_processes import QUICK, ClusterProcesses, LocalProcess
from ...runtime.session import Session, running

F = TypeVar("F", bound=Framework)
END_LIMIT_S = 10.0
LOOK_AGAIN_S = 0.01
LOG_LINES = 12
"""Log lines per process in a failure report."""
AGENTS = 2
RESOURCES = "cpus:2;mem:512"


class LocalMember(LocalProcess):
    """A real master or agent with the methods of a simulated one."""

    @property
    def up(self) -> bool:
        return self.is_alive()

    def start(self, *arguments: str) -> None:
        """Start the process if needed and wait until it is ready. Raises Unavailable with the end of its log."""
        if not self.up:
            super().start(*arguments)
            self.wait_ready()

    def crash(self) -> None:
        """Kill the process with SIGKILL. An agent's tasks keep running."""
        self.kill()


class LocalCluster:
    """A context manager that runs one master and some agents under `directory`. With `masters` (`host:port[,…]`) it
    uses an existing cluster and does not start or stop its processes."""

    def __init__(self, directory: Path, *, masters: str = "", agents: int = AGENTS, resources: str = RESOURCES) -> None:
        self.directory = directory / "cluster"
        self.masters = masters
        self.key_dir: Path | None = None if masters else self.directory / "keys"
        self.agents: list[LocalMember] = []
        self.master: LocalMember | None = None
        self._wanted = 0 if masters else agents
        self._resources = resources
        self._processes: ClusterProcesses | None = None
        self._frameworks: list[_Thread] = []

    def __enter__(self) -> Self:
        if not self.masters:
            self._processes = ClusterProcesses(self.directory, self.key_dir)
            try:
                self._begin(self._processes)
            except BaseException:
                self.close()
                raise
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    # -- what SimCluster has too ------------------------------------------------------------------------------------

    def spawn(self, framework: F) -> F:
        """Run a framework in a thread of its own; returns it."""
        if not isinstance(framework, Framework):
            raise ConfigError(f"spawn: {framework!r} is no Framework object; a real cluster runs one, not its class")
        thread = _Thread(framework, self.masters, self.key_dir)
        self._frameworks.append(thread)
        thread.start()
        return framework

    def until(self, reached: Callable[[], bool], within_s: float = 60) -> None:
        """Wait until `reached()` is true. Raises AssertionError on timeout, or the error of a failed framework."""
        deadline_s = time.monotonic() + within_s
        while True:
            self.check()
            if reached():
                return
            if time.monotonic() > deadline_s:
                raise AssertionError(f"not reached within {within_s:g} s; the logs are below {self.directory}")
            time.sleep(LOOK_AGAIN_S)

    def run(self, for_s: float) -> None:
        """Wait for `for_s` seconds."""
        time.sleep(for_s)

    def check(self) -> None:
        """Raise the error of a failed framework. Unlike `SimCluster.check`, this cannot inspect process state."""
        for thread in self._frameworks:
            if thread.failure is not None:
                raise thread.failure

    def last_words(self) -> str:
        """Return diagnostics for a failed test: the task list, and each process's status and last log lines."""
        lines = ["mesos-actor tasks", *self._tasks().splitlines()]
        for process in self._members():
            told = process.tail().splitlines()[-LOG_LINES:]
            lines += ["", f"{process.name}, which {'runs' if process.up else 'has ended'}: {process.log}", *told]
        return "\n".join(lines)

    def _tasks(self) -> str:
        where = ["--masters", self.masters] if self.masters else []
        command = [sys.executable, "-m", "mesos_actor", "tasks", *where]
        try:
            asked = subprocess.run(
                command,
                env=self.environment(),
                capture_output=True,
                text=True,
                errors="replace",
                timeout=END_LIMIT_S,
                check=False,
            )
        except (OSError, subprocess.TimeoutExpired) as error:
            return f"({error})"
        return (asked.stdout + asked.stderr).strip()

    # -- its processes ----------------------------------------------------------------------------------------------

    def file(self, name: str) -> Path:
        """The path of `name` in the cluster's temporary directory."""
        return self.directory / name

    def environment(self) -> dict[str, str]:
        """Return the environment for commands against this cluster. The user's own settings are removed, unless an
        existing cluster is used."""
        return dict(os.environ) if self._processes is None else self._processes.environment() | QUICK

    def _begin(self, processes: ClusterProcesses) -> None:
        processes.make_keys()
        self.master = self._member(processes, "master", "--as", "master", "--port", "0", "--initialize")
        self.master.start()
        self.masters = self.master.address()
        for number in range(self._wanted):
            name = f"agent{number}"
            # These tests are not about resource limits, and process isolation works on every host.
            where = ("--as", "agent", "--isolation", "process", "--masters", self.masters)
            agent = self._member(processes, name, *where, "--hostname", name, "--resources", self._resources)
            self.agents.append(agent)
            agent.start()

    def _member(self, processes: ClusterProcesses, name: str, *arguments: str) -> LocalMember:
        command = processes.start_command(name, "--work-dir", str(self.file(name)), *arguments)
        return LocalMember(name, self.directory, command, self.environment())

    def close(self) -> None:
        """End the frameworks and every process that was started for this cluster, its launchers and tasks too."""
        for thread in self._frameworks:
            thread.stop()
        if self._processes is not None:
            for process in reversed(self._members()):
                process.stop()
            self._processes.end()

    def _members(self) -> list[LocalMember]:
        return [*([self.master] if self.master is not None else []), *self.agents]


class _Thread(threading.Thread):
    """A framework with an asyncio loop of its own."""

    def __init__(self, framework: Framework, masters: str, key_dir: Path | None) -> None:
        super().__init__(name=f"framework {type(framework).__name__}", daemon=True)
        self.failure: BaseException | None = None
        self._framework = framework
        self._masters = masters
        self._key_dir = key_dir
        self._loop: asyncio.AbstractEventLoop | None = None
        self._session: Session[Framework] | None = None

    def run(self) -> None:
        try:
            asyncio.run(self._main())
        except Exception as error:  # noqa: BLE001 told by `until`, in the thread of the test
            self.failure = error

    async def _main(self) -> None:
        async with running(self._framework, self._masters, key_dir=self._key_dir) as session:
            self._loop = asyncio.get_running_loop()
            self._session = session
            await session.wait()

    def stop(self) -> None:
        """Tear it down, if it still runs."""
        if self._loop is not None and self._session is not None:
            with contextlib.suppress(RuntimeError):  # its loop has ended meanwhile
                self._loop.call_soon_threadsafe(self._session.request_stop)
        self.join(END_LIMIT_S)
