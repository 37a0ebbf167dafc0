"""The systems that against_peers.py compares, each driven by the commands that its users type.

A class has a method for each thing that its system can do: `start`, `start_three`, `status`, `jobs`, `tasks`, `submit`,
`run`, `array`, `graph` and `hold`. `submit` returns a function that waits for the job; `run`, `array` and `graph` wait
themselves. The tasks of `array` are `SHORT_TASK`, and others only run `true`. `hold` starts
so many tasks that sleep, each as a job of its own.
"""

import json
import os
import signal
import subprocess
import sys
import time
import urllib.request
from collections.abc import Callable
from contextlib import ExitStack, suppress
from functools import partial
from pathlib import Path
from typing import Any, ClassVar

from benchmarks.measuring import cpu_s, memory_mib
from benchmarks.peers.real_slurm import real_slurm
from benchmarks.peers.sweep_project import PACKAGE, PROJECT, STEP, write_project
from mesos_actor.isolation.launcher.process_tree import descendants_of
from mesos_actor.runtime.local_processes import ClusterProcesses, LocalProcess, free_ports, read_process

TRUE = "/bin/true"
SHORT_SCRIPT = "echo a line; echo 1 > result-$$.txt"
SHORT_TASK = ("/bin/sh", "-c", SHORT_SCRIPT)
"""A task without output would spare each system the work of keeping a result."""
SLEEP = ("/bin/sleep", "3600")
LIMIT_S = 300
"""For one command, or one wait."""
RESIDENT_START_S = 3
type Graph = list[list[int]]
"""For each task, the earlier tasks that it waits for."""


def _is_sleeper(pid: int) -> bool:
    return os.fsdecode(read_process(pid, "cmdline")).split("\0")[:-1] == list(SLEEP)


class Contestant(ExitStack):
    """One cluster in a new directory; leaving the context ends all its processes. Methods raise RuntimeError."""

    note = ""
    """How its work differs from the others'."""
    max_tasks: ClassVar[dict[str, int]] = {}
    """By row, where all tasks would take too long."""

    def __init__(self, directory: Path, program: Path) -> None:
        super().__init__()
        self.directory, self.program, self.slots = directory, program, 0
        self._processes, self._daemons = ClusterProcesses(directory), list[LocalProcess]()
        self.env = self._processes.environment()
        del self.env["MESOS_ACTOR_KEY_DIR"]  # keys go where they do for a user, in the cluster's own HOME
        self.callback(self._processes.end)
        self.callback(self._end_sleepers)

    def _family(self) -> set[int]:
        """Its living processes. A team's tasks have another HOME, and so are only found by their ancestors."""
        family = {pid for known in self._processes.living() for pid in (known, *descendants_of(known))}
        return {pid for pid in family if read_process(pid, "cmdline")}  # a zombie has none

    def _end_sleepers(self) -> None:
        for pid in filter(_is_sleeper, self._family()):
            with suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)

    def start(self, slots: int) -> None:
        """Return when tasks can be submitted."""
        self.slots = slots

    def warm_up(self) -> None:
        """Return when a command is as fast as it is when a script repeats it."""

    def cpu_s(self) -> float:
        """The CPU time so far of its living processes."""
        return sum(map(cpu_s, self._family()))

    def wait_for_sleepers(self, count: int) -> None:
        """Return when so many of the tasks of `hold` run."""
        self._until(lambda: sum(map(_is_sleeper, self._family())) == count, 0.5)

    def memory_mib(self) -> float:
        """The proportional memory of its living processes, without the commands of the tasks of `hold`."""
        return sum(memory_mib(pid) for pid in self._family() if not _is_sleeper(pid))

    def _call(self, *command: object, stdin: str = "") -> str:
        words = list(map(str, command))
        done = subprocess.run(
            words, env=self.env, cwd=self.directory, input=stdin, text=True, capture_output=True, timeout=LIMIT_S
        )
        if done.returncode:
            raise RuntimeError(f"{' '.join(words)[:200]}: status {done.returncode}: {done.stderr[-500:]}")
        return done.stdout.strip()

    def _spawn(self, name: str, *command: object) -> None:
        self._daemons.append(daemon := LocalProcess(name, self.directory, list(map(str, command)), self.env))
        daemon.start()
        self.callback(daemon.stop)

    def _until(self, is_done: Callable[[], object], pause_s: float = 0.01) -> None:
        deadline_s = time.monotonic() + LIMIT_S
        while time.monotonic() < deadline_s and all(one.is_alive() for one in self._daemons):
            with suppress(OSError):  # a file or a port is not there yet
                if is_done():
                    return
            time.sleep(pause_s)
        raise RuntimeError("it has ended, or is stuck:\n" + "\n".join(one.tail() for one in self._daemons))

    def _file(self, name: str, text: str) -> Path:
        (self.directory / name).write_text(text)
        return self.directory / name


class MesosActor(Contestant):
    note = "encrypts, and syncs every task to disk"

    def _cli(self, *arguments: object) -> str:
        return self._call(self.program, *arguments)

    def _start(self, count: int, *options: str) -> None:
        ports = free_ports(count)
        masters = ",".join(f"127.0.0.1:{port}" for port in ports)
        for port in ports:
            place = ["--port", port, "--work-dir", f"work{port}", "--ready-file", self.directory / f"{port}.ready"]
            self._spawn(str(port), self.program, "start", *place, *options, *(["--masters", masters] * (count > 1)))
        self.env["MESOS_ACTOR_MASTERS"] = masters
        self._until(lambda: all(one.ready.exists() for one in self._daemons))

    def start(self, slots: int) -> None:
        self._start(1, "--isolation", "process", "--resources", f"cpus:{slots};mem:65536;disk:8192")

    def start_three(self) -> None:
        self._cli("init")
        self._start(3, "--initialize")
        self.status()

    def warm_up(self) -> None:
        for _ in range(2):  # the second starts the resident process
            self.status()
        time.sleep(RESIDENT_START_S)

    def status(self) -> None:
        self._cli("status")

    def jobs(self) -> None:
        self._cli("jobs")

    def tasks(self) -> None:
        self._cli("tasks")

    def submit(self) -> Callable[[], object]:
        return partial(self._cli, "wait", self._cli("submit", "--", TRUE))

    def run(self) -> None:
        self._cli("run", "--", TRUE)

    def array(self, count: int) -> None:
        self._cli("wait", self._cli("submit", "--instances", count, "--", *SHORT_TASK))

    def prepare_sweep(self) -> None:
        write_project(self.directory)
        self.sweep(1)  # builds the environment

    def sweep(self, count: int) -> None:
        index = ("--env", "PIP_NO_INDEX=1", "--env", f"PIP_FIND_LINKS={self.directory}/wheels")
        options = ("--instances", count, "--workdir", PROJECT, "--package", PACKAGE, *index)
        self._cli("wait", self._cli("submit", *options, "--", "python", STEP))

    def hold(self, count: int) -> None:
        for _ in range(count):
            self._cli("submit", "--no-env", "--", *SLEEP)

    def graph(self, graph: Graph) -> None:
        tasks = [{"name": f"t{n}", "command": [TRUE], "after": [f"t{m}" for m in on]} for n, on in enumerate(graph)]
        self._cli("wait", self._cli("submit", self._file("graph.json", json.dumps({"name": "g", "task": tasks}))))


class WithoutResident(MesosActor):
    note = "has the resident process switched off, so its times are those of a single command"

    def __init__(self, directory: Path, program: Path) -> None:
        super().__init__(directory, program)
        self.env["MESOS_ACTOR_NO_RESIDENT"] = "1"


class InvitedUser(MesosActor):
    note = "mesos-actor with a user's key, whose tasks are confined, instead of the operator's"
    max_tasks: ClassVar = {"wide": 2_000}

    def start(self, slots: int) -> None:
        super().start(slots)
        users = ("--users", ":agent") if os.getuid() else ()  # only root can give a team its own Unix user
        token = self._cli("invite", "user", "ada", *users).split("join ")[1].split()[0]
        self.env["MESOS_ACTOR_KEY_DIR"] = str(self.directory / "ada")
        self._cli("join", token, "--key-dir", self.env["MESOS_ACTOR_KEY_DIR"])


class Nomad(Contestant):
    note = (
        "syncs its Raft log; runs without root, so without cgroups; has no `wait`, so its API is asked; a start is "
        "mostly one pause, if its client registers before its server has a keyring"
    )
    max_tasks: ClassVar = {"array": 10, "wide": 64}
    _jobs = 0

    def _agent(self, ports: list[int], config: dict[str, Any]) -> None:
        self.env["NOMAD_ADDR"] = f"http://127.0.0.1:{ports[0]}"
        name, services = f"n{ports[0]}", ("http", "rpc", "serf")
        config |= {
            "name": name,
            "data_dir": str(self.directory / name),
            "bind_addr": "127.0.0.1",
            "log_level": "warn",
            "disable_update_check": True,
            "advertise": dict.fromkeys(services, "127.0.0.1"),
            "ports": dict(zip(services, ports, strict=True)),
            "consul": dict.fromkeys(("auto_advertise", "server_auto_join", "client_auto_join"), False),
        }
        self.directory.chmod(0o777)
        as_nobody = ["setpriv", "--reuid=65534", "--regid=65534", "--clear-groups"] if os.getuid() == 0 else []
        self._spawn(name, *as_nobody, self.program, "agent", "-config", self._file(f"{name}.json", json.dumps(config)))

    def _get(self, path: str) -> tuple[Any, str]:
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        with opener.open(f"{self.env['NOMAD_ADDR']}/v1/{path}", timeout=LIMIT_S) as answer:
            return json.load(answer), answer.headers.get("X-Nomad-Index", "0")

    def start(self, slots: int) -> None:
        clouds = "env_aws,env_gce,env_azure,env_digitalocean,consul,vault"
        client = {
            "enabled": True,
            "cpu_total_compute": 100 * slots,
            "memory_total_mb": 65536,
            "network_interface": "lo",
            "gc_max_allocs": 5000,
            "gc_disk_usage_threshold": 99,
            "options": {"driver.allowlist": "raw_exec", "fingerprint.denylist": clouds},
        }
        server, plugin = {"enabled": True, "bootstrap_expect": 1}, {"raw_exec": {"config": {"enabled": True}}}
        self._agent(free_ports(3), {"server": server, "client": client, "plugin": [plugin]})
        self._until(lambda: any(node["Status"] == "ready" for node in self._get("nodes")[0]), 0.05)

    def start_three(self) -> None:
        ports = free_ports(9)
        join = {"retry_join": [f"127.0.0.1:{port}" for port in ports[2::3]], "retry_interval": "1s"}
        for at in (0, 3, 6):
            self._agent(ports[at : at + 3], {"server": {"enabled": True, "bootstrap_expect": 3, "server_join": join}})
        self._until(lambda: self._get("status/leader")[0], 0.2)

    def status(self) -> None:
        self._call(self.program, "status")

    def jobs(self) -> None:
        self._call(self.program, "job", "status")

    def hold(self, count: int) -> None:
        for _ in range(count):
            self.submit(command=SLEEP)

    def submit(self, count: int = 1, command: tuple[str, ...] = (TRUE,)) -> Callable[[], object]:
        self._jobs += 1
        task = {
            "Name": "t",
            "Driver": "raw_exec",
            "Config": {"command": command[0], "args": command[1:]},
            "Resources": {"CPU": 100, "MemoryMB": 16},
            "LogConfig": {"MaxFiles": 1, "MaxFileSizeMB": 1},
        }
        group = {"Name": "g", "Count": count, "Tasks": [task], "EphemeralDisk": {"SizeMB": 10}}
        job = {"Job": {"ID": (name := f"j{self._jobs}"), "Type": "batch", "TaskGroups": [group]}}
        self._call(self.program, "job", "run", "-detach", "-json", self._file("job.json", json.dumps(job)))
        index = "0"

        def is_complete() -> bool:
            nonlocal index
            summary, index = self._get(f"job/{name}/summary?index={index}&wait=2s")  # blocks until it changes
            return bool(summary["Summary"]["g"]["Complete"] >= count)

        return partial(self._until, is_complete, 0)

    def run(self) -> None:
        self.submit()()

    def array(self, count: int) -> None:
        self.submit(count, SHORT_TASK)()


class Slurm(Contestant):
    note = "tuned for throughput; saves its state in the background; `squeue` is polled for the end"
    max_tasks: ClassVar = {"array": 200, "wide": 500, "graph": 200, "chain": 100}

    def start(self, slots: int) -> None:
        self.env = self.enter_context(real_slurm(self.directory / "slurm", self.program, slots))

    def status(self) -> None:
        self._call("sinfo")

    def jobs(self) -> None:
        self._call("squeue")

    def tasks(self) -> None:
        self._call("squeue", "--steps")

    def _sbatch(self, *options: str) -> str:
        return self._call("sbatch", "--parsable", "--output=/dev/null", *options, "--wrap", TRUE)

    def _wait(self) -> None:
        self._until(lambda: not self._call("squeue", "--noheader"), 0.1)

    def submit(self) -> Callable[[], object]:
        self._sbatch()
        return self._wait

    def run(self) -> None:
        self._call("srun", TRUE)

    def array(self, count: int) -> None:
        self._call("sbatch", f"--array=1-{count}", "--wrap", SHORT_SCRIPT)
        self._wait()

    def graph(self, graph: Graph) -> None:
        ids: list[str] = []
        for on in graph:
            ids.append(self._sbatch(*([f"--dependency=afterok:{':'.join(ids[m] for m in on)}"] if on else [])))
        self._wait()


_HYPERQUEUE = """
import json, sys
from hyperqueue import Job
from hyperqueue.cluster import LocalCluster, WorkerConfig

client = LocalCluster(sys.argv[2] + "/server", WorkerConfig(cores=int(sys.argv[1]))).client()
open("ready", "w").close()
while True:
    job, tasks = Job(), []
    command, options, graph = json.load(open("orders"))
    for on in graph:
        tasks.append(job.program(command, deps=[tasks[m] for m in on], **options))
    job.program(["/bin/sh", "-c", "echo > ended"], stdout=None, stderr=None, deps=tasks, cwd=sys.argv[2])
    client.submit(job)
"""


class HyperQueue(Contestant):
    note = (
        "its wheel has neither the `hq` command nor the journal, so a running program submits, and no state is kept; "
        "its `wait` polls once a second, so a last task reports the end instead"
    )
    max_tasks: ClassVar = {"wide": 3_000}

    def start(self, slots: int) -> None:
        for name in ("orders", "ended"):
            os.mkfifo(self.directory / name)
        self._spawn("hyperqueue", self.program, "-c", _HYPERQUEUE, slots, self.directory)
        self._until((self.directory / "ready").exists)

    def array(self, count: int) -> None:
        self._submit(SHORT_TASK, {"cwd": str(self.directory)}, [[]] * count)

    def prepare_sweep(self) -> None:
        write_project(self.directory)
        uv = (sys.executable, "-m", "uv")
        self._call(*uv, "venv", "--python", sys.executable, "env")
        self._call(*uv, "pip", "install", "--python", "env", "--no-index", "--find-links", "wheels", PACKAGE)

    def sweep(self, count: int) -> None:
        command = (str(self.directory / "env/bin/python"), STEP)
        self._submit(command, {"cwd": str(self.directory / PROJECT)}, [[]] * count)

    def graph(self, graph: Graph) -> None:
        self._submit((TRUE,), {"stdout": None, "stderr": None}, graph)

    def _submit(self, command: tuple[str, ...], options: dict[str, str | None], graph: Graph) -> None:
        self._call("sh", "-c", "cat > orders && cat ended", stdin=json.dumps([command, options, graph]))


class Parallel(Contestant):
    note = "GNU parallel on one host, with `--joblog`"
    max_tasks: ClassVar = {"array": 1_000, "wide": 1_000}

    def run(self) -> None:
        self._call(self.program, "--joblog", "joblog", TRUE, stdin="x\n")

    def array(self, count: int) -> None:
        self._call(self.program, "--joblog", "joblog", "-j", self.slots, "-N0", SHORT_SCRIPT, stdin="x\n" * count)


class Xargs(Contestant):
    note = "only starts the processes"

    def run(self) -> None:
        self._call(self.program, TRUE, stdin="x\n")

    def array(self, count: int) -> None:
        self._call(self.program, "-n1", "-P", self.slots, *SHORT_TASK, stdin="x\n" * count)


class Make(Contestant):
    note = Xargs.note

    def graph(self, graph: Graph) -> None:
        rules = [f"t{n}: {' '.join(f't{m}' for m in on)}\n\t@{TRUE}\n" for n, on in enumerate(graph)]
        self._file("Makefile", f"all: {' '.join(f't{n}' for n in range(len(graph)))}\n" + "".join(rules))
        self._call(self.program, "-r", "-j", self.slots)
