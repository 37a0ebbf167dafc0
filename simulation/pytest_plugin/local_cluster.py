"""A small real cluster for a test: local processes, encrypted ZeroMQ, real time. Can also use an existing cluster.

It is an `AnyCluster`, like `SimCluster`. It terminates only the processes that it started and their descendants.
"""

import os
import subprocess
import sys
import time
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Any, Self, overload

from mesos_actor.actors.framework import Framework
from mesos_actor.protocol.environment import TEST_MASTERS
from mesos_actor.protocol.errors import ConfigError, MesosActorError
from mesos_actor.protocol.known_masters import KnownMasters
from mesos_actor.protocol.rows.tasks import TaskRow
from mesos_actor.runtime.config_values import master_addresses
from mesos_actor.runtime.connection import Connection
from mesos_actor.runtime.local_processes import QUICK, ChildProcess, ClusterProcesses, LocalProcess, free_ports
from mesos_actor.simulation.any_cluster import AnyScheduler
from mesos_actor.simulation.pytest_plugin.forking import fork_daemon
from mesos_actor.simulation.pytest_plugin.local_scheduler import LocalScheduler

END_LIMIT_S = 10.0
"""The timeout of a command that collects details for a failure report."""
LOOK_AGAIN_S = 0.01
"""The polling interval while the cluster waits for a condition."""
LOG_LINES = 12
"""The most log lines of each process in a failure report."""
MAX_FAILED_TASKS = 3
"""The most failed tasks whose last lines are in a failure report."""
AGENTS = 2
"""The default number of agents."""
RESOURCES = "cpus:2;mem:512"
"""The default resources of each agent."""


class LocalMember(LocalProcess):
    """The real process of a master or an agent in a `LocalCluster`. It is an `AnyMember`, and also has a `pid` and the
    path of its `log`.
    """

    is_forked = False
    """Whether its starts are forks, where possible; see `fork` of `LocalCluster`."""

    @property
    def up(self) -> bool:
        """Whether the process runs."""
        return self.is_alive()

    def start(self, *arguments: str, wait: bool = True) -> None:
        """Start the process if needed and wait until it is ready. Raises Unavailable with the end of its log."""
        if not self.up:
            super().start(*arguments)
        if wait:
            self.wait_ready()

    def crash(self) -> None:
        """Kill the process with SIGKILL. An agent's tasks keep running."""
        self.kill()

    def _spawn(self, command: Sequence[str]) -> ChildProcess:
        forked = fork_daemon(self, command) if self.is_forked else None
        return forked or super()._spawn(command)


class LocalCluster:
    """A real cluster of processes on this host, for tests, benchmarks and demonstrations.

    Entering the context starts the masters and agents. Leaving it ends them, with all their tasks. The cluster has its
    own keys and home directory, so it neither reads nor changes yours.

    Example:
        with LocalCluster(tmp_path, agents=1) as cluster:
            cluster.start_agent("large", resources="cpus:8;mem:4096")
            subprocess.run(["mesos-actor", "run", "--", "true"], env=cluster.environment(), check=True)

    Args:
        directory: Where to create the folder `cluster`, for keys, logs and work directories. It is not deleted.
        masters: `host:port[,…]` of an existing cluster to use. Nothing is then started or stopped, and of the arguments
            below only `key_dir` applies.
        agents: How many agents to start. They are named `agent0`, `agent1` and so on.
        resources: What each agent offers, with `mem` and `disk` in MiB.
        master_count: How many masters to start. One is named `master`, and several `master0`, `master1` and so on.
            With 0, you call `start_master` yourself.
        master_options: More options of `mesos-actor start` for each master, such as `["--http", "on"]`.
        isolation: The agents' `--isolation`. The default works on every host, and enforces no limits. None leaves the
            choice to `mesos-actor start`.
        key_dir: A directory with keys to use. By default, a new cluster gets new keys, and an existing one yours.
        env: More environment variables for its processes. By default, settings that shorten the agents' retries.
        fork: Whether to fork the masters and agents from a process that has imported their code, which is several times
            faster. They then share memory, end with this program, and have the resource limits and the cgroup that this
            program had at its first fork.

    Raises:
        ConfigError: A count is negative, there would be agents without a master, or this is not Linux.
        Unavailable: On entering, a process has ended, or is not ready within 60 s. The message ends with its log.
    """

    directory: Path
    """The folder with the keys, each process's log `NAME.log`, and its work directory `NAME`."""
    masters: str
    """The masters' addresses, as `host:port[,…]`."""
    key_dir: Path | None
    """The directory of the cluster's keys; None for an existing cluster that takes your own."""
    members: dict[str, LocalMember]
    """The masters and agents by name. Each has `up`, `pid`, `crash()` and `start()`."""

    def __init__(
        self,
        directory: Path,
        *,
        masters: str = "",
        agents: int = AGENTS,
        resources: str = RESOURCES,
        master_count: int = 1,
        master_options: Sequence[str] = (),
        isolation: str | None = "process",
        key_dir: Path | None = None,
        env: Mapping[str, str] | None = None,
        fork: bool = False,
    ) -> None:
        if not masters and os.uname().sysname != "Linux":
            raise ConfigError("masters and agents run only on Linux; use the fixture `sim`, or --cluster-masters")
        if agents < 0 or master_count < 0:
            raise ConfigError(f"LocalCluster: agents={agents}, master_count={master_count}: give 0 or more of each")
        if agents and not master_count:
            raise ConfigError("LocalCluster: agents need a master; with master_count=0, give agents=0")

        self.directory = directory / "cluster"
        self.masters = masters
        self.members = {}
        self.key_dir = key_dir
        self._makes_keys = key_dir is None and not masters
        if self._makes_keys:
            self.key_dir = self.directory / "keys"

        self._fork = fork
        self._agent_count = agents
        self._resources = resources
        self._master_count = master_count
        self._master_options = master_options
        self._env = dict(QUICK if env is None else env)
        if isolation is not None:
            self._env["MESOS_ACTOR_ISOLATION"] = isolation

        self._master_ports: dict[str, int] = {}
        self._agent_names: set[str] = set()
        self._processes: ClusterProcesses | None = None
        self._frameworks: list[LocalScheduler[Any]] = []
        self._created_us = time.time_ns() // 1_000

    def __enter__(self) -> Self:
        if not self.masters:
            self._processes = ClusterProcesses(self.directory, self.key_dir)
            try:
                self._start_all()
            except BaseException:
                self.close()
                raise
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    # -- what SimCluster has too ------------------------------------------------------------------------------------

    @property
    def master(self) -> LocalMember:
        """The first master.

        Raises:
            ConfigError: This object has started no master.
        """
        for name in self._master_ports:
            return self.members[name]
        raise ConfigError("master: this LocalCluster has started no master, and cannot control an existing one")

    @property
    def agents(self) -> list[LocalMember]:
        """The agents, in the order of their first start."""
        return [member for name, member in self.members.items() if name in self._agent_names]

    @overload
    def spawn[F: Framework](self, framework: F) -> F: ...
    @overload
    def spawn[F: Framework](self, framework: Callable[[], F]) -> AnyScheduler[F]: ...
    def spawn(self, framework: Framework | Callable[[], Framework]) -> Framework | AnyScheduler[Framework]:
        """Run a framework in a thread of its own, until it stops or the cluster is closed.

        Args:
            framework: A class or a function that makes the object for each start; or an object, if it never restarts.

        Returns:
            The given object, or else a scheduler that can crash and start again with its id and its records.
        """
        name = f"framework{len(self._frameworks)}"
        if isinstance(framework, Framework):
            scheduler = LocalScheduler(name, lambda: framework, self._connection(), None)
        else:
            scheduler = LocalScheduler(name, framework, self._connection(), self.file(name))
        scheduler.start()
        self._frameworks.append(scheduler)
        return framework if isinstance(framework, Framework) else scheduler

    def _connection(self) -> Connection:
        return Connection(KnownMasters(master_addresses(self.masters)), self.key_dir)

    def until(self, reached: Callable[[], bool], within_s: float = 60) -> None:
        """Wait for a condition, as in `cluster.until(lambda: framework.connected)`.

        Args:
            reached: Called repeatedly until it returns true.
            within_s: The longest wait, in seconds.

        Raises:
            AssertionError: The time is over.
            Exception: Whatever has ended a spawned framework.
        """
        deadline_s = time.monotonic() + within_s
        while True:
            is_reached = reached()
            self.check()  # after the look, because a scheduler's failure also makes it `ended`
            if is_reached:
                return
            if time.monotonic() > deadline_s:
                raise AssertionError(f"not reached within {within_s:g} s; the logs are below {self.directory}")
            time.sleep(LOOK_AGAIN_S)

    def run(self, for_s: float) -> None:
        """Let real time pass. To wait for something, use `until`.

        Args:
            for_s: How long, in seconds.

        Raises:
            Exception: Whatever has ended a spawned framework.
        """
        time.sleep(for_s)
        self.check()

    def check(self) -> None:
        """Check that no spawned framework has failed. Unlike `SimCluster.check`, this sees no process's state.

        Raises:
            Exception: Whatever has ended a spawned framework.
        """
        for scheduler in self._frameworks:
            if scheduler.failure is not None:
                raise scheduler.failure

    def last_words(self) -> str:
        """Describe the cluster for the report of a failed test.

        Returns:
            The schedulers' errors and the last lines of the first tasks that failed, then the list of tasks, then each
            process's status and last log lines.
        """
        lines = [f"{failed.name} has failed: {failed.failure!r}\n" for failed in self._frameworks if failed.failure]
        lines += self._describe_tasks()

        for member in self.members.values():
            last_lines = member.tail().splitlines()[-LOG_LINES:]
            lines += ["", f"{member.name}, which {'runs' if member.up else 'has ended'}: {member.log}", *last_lines]
        return "\n".join(lines)

    def _describe_tasks(self) -> list[str]:
        ended = [name for name in self._master_ports if not self.members[name].up]
        if ended and 2 * len(ended) >= len(self._master_ports):
            return [f"The tasks cannot be listed without {' and '.join(ended)}."]

        lines: list[str] = []
        try:
            lines += map(self._describe_failure, self._failed_tasks()[:MAX_FAILED_TASKS])
            lines += ["mesos-actor tasks", self._run_command("tasks")]
        except MesosActorError as error:
            lines.append(f"The tasks cannot be listed: {error}")
        return lines

    def _failed_tasks(self) -> list[TaskRow]:
        """Oldest first. An existing cluster also has failures from before this test."""
        failed = [task for task in self._connection().query("tasks") if task["state"] in ("FAILED", "ERROR")]
        recent = [task for task in failed if task["updated_us"] >= self._created_us]
        return sorted(recent, key=lambda task: task["updated_us"])

    def _describe_failure(self, task: TaskRow) -> str:
        output = self._run_command("logs", f"--tail={LOG_LINES}", "--job", task["framework_id"], "--", task["task_id"])
        return f"The task {task['task_id']} has failed on {task['hostname']}: {task['message']}\n{output}\n"

    def _run_command(self, *arguments: str) -> str:
        command = [sys.executable, "-m", "mesos_actor", *arguments]
        try:
            asked = subprocess.run(
                command,
                env=self.environment() | {"MESOS_ACTOR_NO_RESIDENT": "1"},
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

    @property
    def all_processes(self) -> ClusterProcesses:
        """Finds everything that runs for this cluster, also launchers and tasks: `living()` returns the process ids.

        Raises:
            ConfigError: The context has not been entered, or the cluster is an existing one.
        """
        if self._processes is None:
            raise ConfigError("LocalCluster has no processes of its own: use it in a `with`, and without `masters`")
        return self._processes

    def file(self, name: str) -> Path:
        """Name a file in the cluster's directory, without creating it.

        Args:
            name: A relative path.

        Returns:
            The path below `directory`.
        """
        return self.directory / name

    def environment(self) -> dict[str, str]:
        """Make the environment for commands against this cluster.

        Returns:
            This process's variables, with the cluster's masters and keys. Your own settings of mesos-actor are removed,
            unless an existing cluster is used.
        """
        env = dict(os.environ)
        if self._processes is not None:
            env = self._processes.environment() | self._env

        if self.masters:
            env["MESOS_ACTOR_MASTERS"] = self.masters
        if os.environ.get(TEST_MASTERS) == self.masters:
            env[TEST_MASTERS] = self.masters
        if self.key_dir is not None:
            env["MESOS_ACTOR_KEY_DIR"] = str(self.key_dir)
        return env

    def start_master(self, name: str = "master", *, env: Mapping[str, str] | None = None) -> LocalMember:
        """Start the first master, or restart one that has ended, with its port and its registry.

        Args:
            name: The master's name.
            env: More environment variables for this process.

        Returns:
            The master, once it listens.

        Raises:
            ConfigError: The cluster has masters, but none of this name, or it is an existing cluster.
            Unavailable: The process has ended, or is not ready within 60 s.
        """
        if not self._master_ports:
            (self._master_ports[name],) = free_ports(1)
        if name not in self._master_ports:
            raise ConfigError(f"start_master: there is no master {name!r}; name one of {', '.join(self._master_ports)}")

        options = ["--as", "master", "--port", str(self._master_ports[name]), "--work-dir", str(self.file(name))]
        options += self._master_options
        if name in self.members:
            return self.start(name, *options, env=env)

        master = self.start(name, *options, "--initialize", env=env)
        master.command = self.all_processes.start_command(name, *options)  # only the first start may initialize
        self.masters = self.masters or master.address()
        return master

    def start_agent(
        self,
        name: str,
        *options: str,
        resources: str = "",
        env: Mapping[str, str] | None = None,
        through: Sequence[str] = (),
    ) -> LocalMember:
        """Start a further agent, or restart one that has ended, with its work directory.

        Args:
            name: The agent's name, which is also its host name.
            *options: More options of `mesos-actor start`, such as `"--attributes", "rack:r1"`.
            resources: What it offers; by default, the cluster's `resources`.
            env: More environment variables for this process.
            through: A program, with its arguments, that executes the command, such as `["nice"]`.

        Returns:
            The agent, once it listens. It registers with the leader a moment later.

        Raises:
            ConfigError: The cluster is an existing one.
            Unavailable: The process has ended, or is not ready within 60 s.
        """
        self._agent_names.add(name)
        defaults = ["--as", "agent", "--hostname", name, "--work-dir", str(self.file(name))]
        defaults += ["--resources", resources or self._resources]
        return self.start(name, *defaults, *options, env=env, through=through)

    def start(
        self,
        name: str,
        *options: str,
        env: Mapping[str, str] | None = None,
        through: Sequence[str] = (),
        wait: bool = True,
    ) -> LocalMember:
        """Run `mesos-actor start` with just these options, for example for a master that joins.

        Args:
            name: The name of its log, and its key in `members`.
            *options: The command's options.
            env: More environment variables for this process.
            through: A program, with its arguments, that executes the command.
            wait: Whether to wait until it listens.

        Returns:
            The process.

        Raises:
            ConfigError: The cluster is an existing one.
            Unavailable: With `wait`, the process has ended, or is not ready within 60 s.
        """
        command = [*through, *self.all_processes.start_command(name, *options)]
        member = self._make_member(name, command, self.environment() | dict(env or {}))
        # A library may read other variables than our settings when it is imported.
        member.is_forked = self._fork and all(variable.startswith("MESOS_ACTOR_") for variable in env or ())
        self.members[name] = member
        member.start(wait=wait)
        return member

    def master_at(self, address: str) -> LocalMember:
        """Find a master by its address, for example to crash the leader.

        Args:
            address: `host:port`, or `tcp://host:port/master` as in `mesos-actor status --json`.

        Returns:
            That master.

        Raises:
            ConfigError: This object has started no master there.
        """
        for name, port in self._master_ports.items():
            if address in (f"127.0.0.1:{port}", f"tcp://127.0.0.1:{port}/master"):
                return self.members[name]
        raise ConfigError(f"master_at: no master was started at {address}; the masters are {self.masters}")

    def close(self) -> None:
        """End the frameworks and every process that was started for this cluster, its launchers and tasks too."""
        for scheduler in self._frameworks:
            scheduler.stop()
        for member in reversed(self.members.values()):
            member.stop()
        if self._processes is not None:
            self._processes.end()

    def _start_all(self) -> None:
        if self._makes_keys:
            self.all_processes.make_keys()

        if self._master_count == 1:
            self.start_master()
        else:
            # Each of several masters must know all addresses when it starts.
            ports = free_ports(self._master_count)
            self._master_ports = {f"master{number}": port for number, port in enumerate(ports)}
            self.masters = ",".join(f"127.0.0.1:{port}" for port in ports)
            for name in self._master_ports:
                self.start_master(name)

        for number in range(self._agent_count):
            self.start_agent(f"agent{number}")

    def _make_member(self, name: str, command: Sequence[str], env: Mapping[str, str]) -> LocalMember:
        return LocalMember(name, self.directory, command, env)
