"""A `LocalCluster` that tests ask by the commands a person types."""

import contextlib
import json
import os
import subprocess
import sys
import time
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Any

from mesos_actor.apps.resident.front import OFF_VARIABLE, SERVED
from mesos_actor.isolation.launcher.process_tree import stat_of
from mesos_actor.isolation.selection import possible_here
from mesos_actor.protocol.ids import FrameworkId
from mesos_actor.protocol.messages.clients import Instruct
from mesos_actor.runtime import client
from mesos_actor.runtime.connection import Connection
from mesos_actor.runtime.local_processes import QUICK, ClusterProcesses, Ended, LocalProcess, read_process
from mesos_actor.simulation.pytest_plugin.local_cluster import LocalCluster, LocalMember
from tests.cluster.in_process import Executed, run_command
from tests.patience import PATIENCE_S
from tests.residents import SERVED_ONLY

LIMIT_S: float = PATIENCE_S
LOOK_AGAIN_S = 2.0 if os.environ.get("MESOS_ACTOR_IN_VM") else 0.02
"""The shortest pause between looks. A look is often a new connection, which takes time from what it awaits."""

MESOS_ACTOR = [sys.executable, "-m", "mesos_actor"]
ROOT = Path(__file__).resolve().parents[2]
FIRST_PORT = 31_100 + 40 * int(os.environ.get("PYTEST_XDIST_WORKER", "gw0").removeprefix("gw"))
"""Each of pytest's workers has its own ports for tasks, because a launch fails if another program holds its port."""
RESOURCES = f"cpus:4;mem:1024;disk:1024;ports:[{FIRST_PORT}-{FIRST_PORT + 19}]"
H2_PORTS = range(FIRST_PORT + 20, FIRST_PORT + 40)
"""The ports of the second agent of the fixture `shared`."""

ISOLATION = possible_here()
"""cgroups where this host can; else these tests ask for process isolation, and pytest's header says so."""


def until[T](condition: Callable[[], T], what: str, limit_s: float = LIMIT_S) -> T:
    """The first true value of `condition`. Fails, naming `what` and the last value, when there is none in time."""
    began_s = time.monotonic()
    while not (value := condition()):
        if (waited_s := time.monotonic() - began_s) > limit_s:
            raise AssertionError(f"not within {limit_s:g} s: {what}; last seen: {value!r}")
        time.sleep(max(LOOK_AGAIN_S, waited_s / 20))
    return value


def gate(path: Path) -> str:
    """A line of shell that ends when `path` is there."""
    return f"until [ -e {path} ]; do sleep 0.05; done"


class ProcessesBelow(ClusterProcesses):
    """The processes of a cluster whose directory nobody else works in."""

    def has(self, pid: int) -> bool:
        """Also what works below the cluster's directory with another HOME."""
        if super().has(pid):
            return True
        try:
            return Path(f"/proc/{pid}/cwd").readlink().is_relative_to(self.directory)
        except OSError:
            return False


class Cluster(LocalCluster):
    """Begins without any process, in `directory` itself. `cli`, `json` and `spawn_cli` run commands against it."""

    key_dir: Path

    def __init__(self, directory: Path, keys: Path) -> None:
        super().__init__(
            directory,
            agents=0,
            master_count=0,
            resources=RESOURCES,
            isolation="process" if ISOLATION.name == "process" else None,  # cgroups must be chosen without being asked
            key_dir=keys,
            env={"PYTHONDEVMODE": ""},
            fork=ISOLATION.name == "process",  # a fork would stay in the zygote's cgroup
        )
        self.directory = directory
        self._processes = ProcessesBelow(directory, keys)
        self._children: list[LocalProcess] = []
        self.spawned = 0
        self.user_env: dict[str, str] = {}
        """The variables of the user who runs the commands; empty for the operator."""
        self.uses_resident = False
        """Whether commands may start and use a resident process. `cli` then insists on it."""

    def environment(self) -> dict[str, str]:
        switch = {} if self.uses_resident else {OFF_VARIABLE: "1"}
        return super().environment() | switch | self.user_env

    @property
    def master(self) -> LocalMember:
        """The process that was started first."""
        return next(iter(self.members.values()))

    @property
    def agent(self) -> LocalMember:
        return self.agents[0]

    def _make_member(self, name: str, command: Sequence[str], env: Mapping[str, str]) -> LocalMember:
        """Without a fork, `start` checks its options in this process, to save time. Only the daemon is a new one."""
        env = QUICK | dict(env)
        if list(command[:3]) == MESOS_ACTOR and not self._fork:
            try:
                self.cli(*command[3:], env=env)
            except Executed as executed:
                command = executed.command

        member = LocalMember(name, self.directory, command, env, apart=True, limit_s=LIMIT_S)
        self._children.append(member)
        return member

    def start_agent(self, name: str = "h1", *options: str, **more: Any) -> LocalMember:
        """Start an agent, by default in rack r1, and wait until a master has taken it in."""
        before = self.registrations(name)
        agent = super().start_agent(name, "--attributes", "rack:r1", *options, **more)
        until(lambda: self.registrations(name) > before, f"{name} is registered")
        return agent

    def spawn_cli(self, *arguments: str, env: Mapping[str, str] | None = None) -> LocalProcess:
        """Start a command and return at once."""
        self.spawned += 1
        return self.spawn_program(f"command-{self.spawned}", [*MESOS_ACTOR, *arguments], env)

    def spawn_program(self, name: str, command: Sequence[str], env: Mapping[str, str] | None) -> LocalProcess:
        """Start any program, with its output in `NAME.out` and `NAME.err`."""
        env = self.environment() | dict(env or {})
        process = LocalProcess(name, self.directory, command, env, apart=True, limit_s=LIMIT_S)
        process.start()
        self._children.append(process)
        return process

    def ready(self, name: str) -> dict[str, Any]:
        found: dict[str, Any] = json.loads(self.file(f"{name}.ready").read_text())
        return found

    def registrations(self, name: str) -> int:
        """How often an agent told its log that a master took it in."""
        log = self.directory / f"{name}.err"
        return log.read_text(errors="replace").count(" registered ") if log.exists() else 0

    # -- asking -----------------------------------------------------------------------------------------------------

    def cli(self, *arguments: str, env: Mapping[str, str] | None = None, limit_s: float = LIMIT_S) -> Ended:
        """Run a command to its end, in this process. Where its process matters, use `spawn_cli(...).ended()`."""
        self.spawned += 1
        if self.uses_resident and arguments and arguments[0] in SERVED["mesos-actor"]:
            command = [*SERVED_ONLY, "mesos-actor", *arguments]
            return self.spawn_program(f"command-{self.spawned}", command, env).ended(limit_s)

        out, err = (self.directory / f"command-{self.spawned}.{name}" for name in ("out", "err"))
        status = run_command(arguments, self.environment() | dict(env or {}), self.directory, out, err, limit_s)
        return Ended(status, out.read_text(errors="replace"), err.read_text(errors="replace"))

    def in_terminal(self, *arguments: str) -> Ended:
        """Run a command that prints a few lines, with a terminal as its standard output."""
        command = [sys.executable, "-m", "mesos_actor", *arguments]
        ours, theirs = os.openpty()
        with open(ours, "rb", buffering=0) as screen:
            with open(theirs, "wb") as terminal:
                done = subprocess.run(
                    command,
                    cwd=self.directory,
                    env=self.environment(),
                    stdout=terminal,
                    stderr=subprocess.PIPE,
                    timeout=LIMIT_S,
                    check=False,
                )

            printed = b""
            with contextlib.suppress(OSError):  # a closed terminal ends with EIO
                while piece := screen.read(4_096):
                    printed += piece
        return Ended(done.returncode, printed.decode().replace("\r", ""), done.stderr.decode())

    def pytest(self, *arguments: str, imports: Path = ROOT) -> str:
        """The output of a pytest run that must pass, without this project's settings. It can import from `imports`."""
        options = ("-q", "-p", "no:cacheprovider", "-p", "tests.no_literals", "-c", "/dev/null")
        command = [sys.executable, "-m", "pytest", *options, "--rootdir", ".", *arguments]
        env = self.environment() | {"PYTHONPATH": f"{imports}:{ROOT}"}
        ended = subprocess.run(command, cwd=self.directory, env=env, capture_output=True, text=True, check=False)
        assert ended.returncode == 0, ended.stdout + ended.stderr
        return ended.stdout

    def ok(self, *arguments: str) -> str:
        """The standard output of a command that must end well."""
        ended = self.cli(*arguments)
        assert ended.status == 0, f"mesos-actor {' '.join(arguments)}: {ended}"
        return ended.out

    def json(self, *arguments: str) -> Any:
        return json.loads(self.ok(*arguments, "--json"))

    def rows(self, what: str, **match: str) -> list[dict[str, Any]]:
        """What `mesos-actor WHAT --json` prints, asked from this process: for what is asked again and again."""
        return Connection(self.masters, str(self.key_dir), timeout_s=LIMIT_S).query(what, match)

    def task(self, task_id: str) -> dict[str, Any]:
        """The row of a task; empty when the master does not know it."""
        rows = self.rows("tasks", task_id=task_id)
        return rows[-1] if rows else {}

    def apply(self, *arguments: str) -> str:
        """Run `service apply`, and return the id of the job whose number it has printed."""
        return self.id_of(self.ok("service", "apply", *arguments))

    def submit(self, *arguments: str) -> str:
        """Run `submit`, and return the id of the job whose number it has printed."""
        return self.id_of(self.ok("submit", *arguments))

    def id_of(self, number: str) -> str:
        """The id of the job with this printed number."""
        (job,) = self.rows("frameworks", number=number.strip())
        return str(job["framework_id"])

    def framework(self, framework_id: str) -> dict[str, Any]:
        """The row of a framework; empty when the master does not know it."""
        rows = self.rows("frameworks", framework_id=framework_id)
        return rows[0] if rows else {}

    def service(self, framework_id: str) -> dict[str, Any]:
        """A service as `service list --json` shows it; empty when it is not there."""
        if self.framework(framework_id).get("state") != "active":
            return {}
        message = Instruct(client.new_id(), FrameworkId(framework_id), b'{"do": "show"}')
        answer = Connection(self.masters, str(self.key_dir), timeout_s=LIMIT_S).request(message)
        found: dict[str, Any] = json.loads(answer.data)
        return found

    def until_task(self, task_id: str, state: str) -> dict[str, Any]:
        """Wait until a task is in a state; its row."""
        seen: dict[str, Any] = {}

        def there() -> bool:
            seen.clear()
            seen.update(self.task(task_id))
            return bool(seen.get("state") == state)

        try:
            until(there, f"{task_id} is {state}")
        except AssertionError as error:
            raise AssertionError(f"{error}: {seen}\n{self.logs()}") from None
        return seen

    def write_file(self, name: str, text: str) -> str:
        """Write a file beside the cluster; its path."""
        path = self.directory / name
        path.write_text(text)
        return str(path)

    def batch(self, name: str, *, shell: str, group: str = "t", **fields: object) -> str:
        """Submit a batch of one group; its framework's id. The first task is `GROUP.0`."""
        task = {"name": group, "shell": shell, "cpus": 0.1, "mem": 16, **fields}
        return self.submit(self.write_file(f"{name}.json", json.dumps({"name": name, "task": [task]})))

    def own_batch(self, spec: dict[str, Any]) -> tuple[LocalProcess, str]:
        """Run a batch's scheduler as a user's own framework; its process, and its id once it has launched a task."""
        program = (
            "import json, sys; from mesos_actor import run\n"
            "from mesos_actor.features.jobs.batch.scheduler import Batch\n"
            "from mesos_actor.features.jobs.specs.jobs import batch_spec\n"
            "run(Batch(batch_spec(json.loads(sys.argv[1]))), sys.argv[2])"
        )
        process = self.spawn_program(
            spec["name"], [sys.executable, "-c", program, json.dumps(spec), self.masters], None
        )
        return process, self.until_task(f"{spec['task'][0]['name']}.0", "RUNNING")["framework_id"]

    def logs(self) -> str:
        """What the masters and agents had to say, for the message of a test that fails."""
        texts = []
        for path in sorted(self.directory.glob("*.err")) + sorted(self.directory.glob("*.out")):
            if not path.name.startswith("command-"):
                texts.append(f"--- {path.name}\n{path.read_text(errors='replace')[-3000:]}")
        return "\n".join(texts)

    # -- its tasks and launchers ------------------------------------------------------------------------------------

    def pids_with(self, text: str) -> list[int]:
        """Processes of this cluster whose command line holds `text`."""
        needle = text.encode()
        return [
            pid for pid in self.all_processes.living() if needle in read_process(pid, "cmdline").replace(b"\0", b" ")
        ]

    def close(self) -> None:
        """Kill everything at once, which is quicker than an orderly stop."""
        left = self.all_processes.end()
        assert left == [], "every process of the cluster has gone"
        for process in self._children:
            process.kill()
        super().close()


def is_alive(pid: int) -> bool:
    """Whether a process runs, whoever its parent is."""
    stat = stat_of(pid)
    return stat is not None and stat.alive
