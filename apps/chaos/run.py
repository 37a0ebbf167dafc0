"""One chaos run: starts a real cluster, injects faults under load, lets it recover, and checks the results."""

from __future__ import annotations

import asyncio
import json
import random
import shutil
import signal
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Awaitable, Callable, Iterable, Sequence
from dataclasses import dataclass, field
from pathlib import Path

import msgspec

from ...protocol import environment
from ...protocol.errors import InvalidInput, MesosActorError
from ...protocol.task_state import TaskState, is_terminal
from ...raft.backup import decode_backup, digest
from ...runtime.connection import Connection
from ...runtime.local_processes import LOOK_AGAIN_S, QUICK, ClusterProcesses, free_ports, read_process
from ...runtime.registry_client import describe, leader_of, read_registry
from . import hosts
from .faults import WEIGHTS, Fault, Faults, HostOperator, has_history
from .flood import make_key
from .judge import judge, runs_in
from .load import RAN_DIRECTORY, STOP_FILE, read_histories
from .processes import Kind, Leads, ManagedProcess, Trouble
from .registers import Weights, register_errors
from .report import Findings, Report, make_report

SHOWN_TASKS = 10


async def disagreement(cluster: Connection, master_count: int, agent_count: int) -> str:
    """Check for one leader, identical registries and all agents present. Returns the problem, or an empty string."""
    try:
        async with cluster.client() as client:
            standings = await describe(client)
            agents = await client.query("agents")
        texts = []
        for master in client.masters:
            async with cluster._replace(masters=(master,)).client() as single:
                texts.append(await read_registry(single, stale=True))
    except MesosActorError as error:
        return str(error)
    states = Counter(s.description.state if s.description is not None else s.problem for s in standings)
    wanted = Counter(leader=1, follower=master_count - 1)
    if +states != +wanted or leader_of(standings) is None:
        return f"states {dict(states)}"
    digests = {digest(decode_backup(text.data)) for text in texts}
    if len(digests) != 1 or len({text.source for text in texts}) != master_count:
        return f"registries {digests} of {[text.source for text in texts]}"
    if Counter(row["state"] for row in agents) != {"active": agent_count}:
        return f"agents {[(row['agent_id'], row['state']) for row in agents]}"
    return ""


async def open_tasks(cluster: Connection) -> str:
    """Describe the leading master's non-terminal tasks, for a failure report."""
    try:
        async with cluster.client() as client:
            rows = [row for row in await client.query("tasks") if not is_terminal(TaskState(row["state"]))]
            return "\n".join(json.dumps(row) for row in rows[:SHOWN_TASKS]) or "the master knows of no open task"
    except MesosActorError as error:
        return str(error)


def tasks_left(pids: Iterable[int]) -> list[str]:
    """Return the running task processes among `pids`."""
    name = f"{environment.TASK_ID}=".encode()
    found = []
    for pid in pids:
        variables = read_process(pid, "environ").split(b"\0")
        found += [f"process {pid} of task {v.removeprefix(name).decode()}" for v in variables if v.startswith(name)]
    return found


FLOODER = "flood-1"
FRAMEWORKS = ("ledger-0", "ledger-1", "batch-0", "service-0")
ROLES = 3
"""Number of roles whose weights are written and read."""
ORDER_LIMIT_S = 90.0
"""Timeout for all tasks to end and the masters to agree, after faults end."""
TOLD_EVERY_S = 10.0
RESOURCES = "cpus:4;mem:1024;disk:1024;ports:[31000-31009]"
MAX_MASTERS = 9
MAX_AGENTS = 50
QUICKER = {**QUICK, "MESOS_ACTOR_MASTER_PING_INTERVAL": "500ms"}
"""An agent that is stopped or cut off for long is marked unreachable, and comes back."""


@dataclass
class Options:
    """The options of a run. Raises InvalidInput, naming the option, if one is invalid."""

    duration_s: float = 60.0
    kills: int = 0
    """Inject faults until this many processes were killed; 0: for a fixed duration instead."""
    kill: frozenset[Kind] = frozenset({"master", "agent", "framework"})
    pause: bool = False
    cut: bool = False
    disk_full: bool = False
    bit_rot: bool = False
    flood: bool = False
    clone: bool = False
    masters: int = 3
    agents: int = 3
    seed: int = field(default_factory=lambda: random.randrange(1_000_000))
    keep: Path | None = None
    """Logs and state are left here. None: in a temporary directory, which is removed when all is well."""
    drain: bool = False

    def check(self) -> None:
        if not 1 <= self.masters <= MAX_MASTERS or self.masters % 2 == 0:
            raise InvalidInput(f"--masters {self.masters}: give an odd number from 1 to {MAX_MASTERS}")
        if not 1 <= self.agents <= MAX_AGENTS:
            raise InvalidInput(f"--agents {self.agents}: give a number from 1 to {MAX_AGENTS}")
        if not self.faults() and not self.flood and not self.drain:
            options = "--kill, --pause, --cut, --disk-full, --bit-rot, --flood, --clone, --drain"
            raise InvalidInput(f"no fault is asked for: give some of {options}")
        if self.kills and not self.kill:
            raise InvalidInput(f"--kills {self.kills}: nothing is killed without --kill")
        if self.keep is not None and self.keep.exists() and any(self.keep.iterdir()):
            raise InvalidInput(f"--keep {self.keep}: is not empty; name an empty or new directory")

    def faults(self) -> list[tuple[Fault, Kind]]:
        """Return the enabled pairs of fault and process kind."""
        on = {"pause": self.pause, "cut": self.cut, "disk-full": self.disk_full}
        on |= {"bit-rot": self.bit_rot, "clone": self.clone}
        return [
            (fault, kind) for fault, kind in WEIGHTS if (kind in self.kill if fault.startswith("kill") else on[fault])
        ]


class Chaos:
    """One chaos run, performed by `run`. Leaves no process behind unless it is itself killed with SIGKILL."""

    def __init__(self, options: Options, directory: Path, say: Callable[[str], None]) -> None:
        self.options = options
        self.directory = directory
        self.say = say
        self.rng = random.Random(options.seed)
        self.processes = ClusterProcesses(directory)
        self.keys = str(self.processes.key_dir)
        self.environment = self.processes.environment()
        self.findings = Findings()
        self.began_s = time.monotonic()
        (directory / RAN_DIRECTORY).mkdir()
        self.host_of: dict[str, int] = {}
        self.disk_of: dict[str, Path] = {}
        self.parts = self._make_parts()
        self.masters = [part for part in self.parts if part.kind == "master"]
        self.agents = [part for part in self.parts if part.kind == "agent"]
        self.frameworks = [part for part in self.parts if part.kind == "framework"]
        self.leads = Leads([(part.name, part.log) for part in self.masters])
        chosen = options.faults()
        self.faults = Faults(self.parts, self.leads, self.rng, chosen, self.host_of, self.disk_of)
        self.operator = HostOperator(random.Random(options.seed), self.faults.done)
        self.processes.make_keys()
        self.weights = Weights(self.addresses, self.keys, ROLES, self.rng)

    # -- its processes ------------------------------------------------------------------------------------------------

    def _make_parts(self) -> list[ManagedProcess]:
        """All processes, not started yet; with their hosts and disks when those are asked for."""
        count = self.options.masters
        names: list[tuple[Kind, str]] = [("master", f"master-{n}") for n in range(1, count + 1)]
        names.extend(("agent", f"agent-{n}") for n in range(1, self.options.agents + 1))
        names.extend(("framework", name) for name in FRAMEWORKS)
        if self.options.cut:
            self.host_of.update((name, n) for n, (_, name) in enumerate(names, 1))
            self.host_of[FLOODER] = len(names) + 1
            hosts.make_network(len(names) + 1)
            places = [f"{hosts.address(n)}:5050" for n in range(1, count + 1)]
        else:
            places = [f"127.0.0.1:{port}" for port in free_ports(count)]
        self.addresses = ",".join(places)
        made = []
        for kind, name in names:
            number = int(name.rpartition("-")[2])
            if kind == "framework":
                made.append(self._framework(name))
            elif kind == "master":
                made.append(self._daemon(kind, name, "--as", "master", "--port", places[number - 1].rpartition(":")[2]))
            else:
                # The test is about data loss, not resource limits, and process isolation works on every host.
                more = ("--isolation", "process", "--resources", RESOURCES, "--hostname", f"host-{number}")
                made.append(self._daemon(kind, name, "--as", "agent", *more))
        return made

    def _part(self, kind: Kind, name: str, command: Sequence[str], environment: dict[str, str]) -> ManagedProcess:
        inside = hosts.inside_host(self.host_of[name]) if name in self.host_of else []
        return ManagedProcess(kind, name, self.directory, [*inside, *command], environment)

    def _framework(self, name: str) -> ManagedProcess:
        load = [sys.executable, "-m", "mesos_actor.apps.chaos.load", str(self.directory)]
        return self._part("framework", name, [*load, name, self.addresses, self.keys], self.environment)

    def _flooder(self) -> ManagedProcess:
        """Create a client that overloads the masters while faults are injected."""
        keys = self.directory / "flood-keys"
        make_key(Path(self.keys), keys, "flood")
        command = [sys.executable, "-m", "mesos_actor.apps.chaos.flood", self.addresses, str(keys)]
        return self._part("framework", FLOODER, command, self.environment)

    def _daemon(self, kind: Kind, name: str, *more: str) -> ManagedProcess:
        work_dir = self.directory / name
        if self.options.disk_full:
            work_dir = self.disk_of[name] = self.directory / "disks" / name
            hosts.make_disk(work_dir)
        where = ("--masters", self.addresses, "--work-dir", str(work_dir), "--log-json")
        return self._part(kind, name, self.processes.start_command(name, *where, *more), self.environment | QUICKER)

    # -- the run ------------------------------------------------------------------------------------------------------

    async def run(self) -> Report:
        """Perform the run and return its report. Cluster failures are reported, not raised."""
        try:
            await self._bring_up()
            async with self.weights:
                await self._inject_faults()
                await self._await_recovery()
        except Trouble as trouble:
            self.findings.troubles.append(str(trouble))
        self._judge()
        self.leads.look()
        return make_report(self.options.seed, self.began_s, self.findings, self.faults, self.leads)

    async def _bring_up(self) -> None:
        for part in self.parts:
            part.start(*(("--initialize",) if part.kind == "master" else ()))
        for part in self.parts:
            await part.until_ready()
        await self._until(lambda: all(map(self._has_run, self.frameworks)), "each framework has run a task")
        many = f"{len(self.masters)} masters at {self.addresses}, {len(self.agents)} agents"
        self.say(f"{many}, {len(self.frameworks)} frameworks")

    def _has_run(self, framework: ManagedProcess) -> bool:
        return next((self.directory / RAN_DIRECTORY).glob(f"{framework.name}-*"), None) is not None

    async def _until(self, condition: Callable[[], bool], what: str) -> None:
        deadline = time.monotonic() + ORDER_LIMIT_S
        while not condition():
            self.faults.check_processes()
            if time.monotonic() > deadline:
                raise Trouble(f"not within {ORDER_LIMIT_S:g} s: {what}")
            await asyncio.sleep(LOOK_AGAIN_S)

    async def _inject_faults(self) -> None:
        options = self.options
        flooder = self._flooder() if options.flood else None
        if flooder is not None:
            flooder.start()
            self.faults.done["flood masters"] = 1
        operating = asyncio.create_task(self.operator.run(self.weights.clients[0])) if options.drain else None
        began_s = told_s = time.monotonic()
        while self.faults.killed < options.kills if options.kills else time.monotonic() - began_s < options.duration_s:
            if self.faults.chosen:
                await self.faults.one()
            else:
                await asyncio.sleep(LOOK_AGAIN_S)
                self.faults.check_processes()
            if flooder is not None and not flooder.is_alive():
                raise Trouble(f"the flood has ended by itself:\n{flooder.tail()}")
            if time.monotonic() - told_s > TOLD_EVERY_S:
                told_s = time.monotonic()
                done = ", ".join(f"{what} {count}" for what, count in sorted(self.faults.done.items()))
                self.say(f"{told_s - began_s:5.0f} s: {done}")
        if flooder is not None:
            flooder.kill()
        await self.faults.repaired()
        if operating is not None:
            self.operator.over = True
            await operating

    # -- afterwards ---------------------------------------------------------------------------------------------------

    async def _await_recovery(self) -> None:
        """After faults end, wait for the frameworks to finish, the writers to stop and the masters to agree."""
        began_s = time.monotonic()
        (self.directory / STOP_FILE).touch()
        try:
            await self._until(lambda: all(map(has_history, self.frameworks)), "every task has ended")
        except Trouble as trouble:
            raise Trouble(f"{trouble}\n{await open_tasks(Connection(self.addresses, self.keys))}") from None
        await self.weights.finish()
        for client in self.weights.clients:
            if not await self.weights.read_once(client):
                self.findings.troubles.append("the registry cannot be read at the end")
        await self._await_none("the masters do not agree", self._disagreement)
        await self._await_none("", self._left)
        self.findings.order_s = time.monotonic() - began_s

    async def _disagreement(self) -> str:
        return await disagreement(
            Connection(self.addresses, self.keys), len(self.masters), len(self.agents) + len(self.faults.copies)
        )

    async def _left(self) -> str:
        """Tasks whose frameworks are gone must end soon, too."""
        self.findings.left = tasks_left(self.processes.living())
        return "; ".join(self.findings.left)

    async def _await_none(self, what: str, problem: Callable[[], Awaitable[str]]) -> None:
        deadline = time.monotonic() + ORDER_LIMIT_S
        while text := await problem():
            if time.monotonic() > deadline:
                if what:
                    raise Trouble(f"{what} after {ORDER_LIMIT_S:g} s: {text}")
                return
            await asyncio.sleep(0.1)

    def _judge(self) -> None:
        """Check the frameworks that have finished. The others are listed in `troubles`."""
        histories = []
        for framework in self.frameworks:
            path = self.directory / f"{framework.name}.history"
            histories += read_histories(path) if path.exists() else []
        self.findings.verdict = judge(histories, runs_in(self.directory), self.operator.drained)
        self.findings.history = self.weights.history
        self.findings.register_errors = register_errors(self.weights.history)
        with open(self.directory / "weights.jsonl", "wb") as file:
            file.writelines(msgspec.json.encode(op) + b"\n" for op in self.weights.history)

    def end(self) -> None:
        """Terminate every process of this run, including those that are not our children."""
        if left := self.processes.end():
            self.say(f"processes {left} cannot be ended")

    def keep_disks(self) -> None:
        """Copy the contents of the temporary disks, which vanish with this process, to the run's directory."""
        for name, disk in self.disk_of.items():
            hosts.make_room(disk)
            shutil.copytree(disk, self.directory / name, symlinks=True, ignore=_special, dirs_exist_ok=True)


def _special(directory: str, names: list[str]) -> list[str]:
    """Sockets and pipes, which cannot be copied."""
    return [name for name in names if (path := Path(directory, name)).is_socket() or path.is_fifo()]


def chaos(options: Options, say: Callable[[str], None]) -> Report:
    """Perform a chaos run. Call `hosts.enter` first. Raises InvalidInput for invalid options.

    The directory is kept when it was named, or when something was wrong; the report says where it is.
    """
    options.check()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    directory = _directory(options)
    say(f"seed {options.seed}")
    run = None
    passed = False
    try:
        run = Chaos(options, directory, say)
        report = asyncio.run(run.run())
        passed = report.passed
    finally:
        if run is not None:
            run.end()
            if options.keep is not None or not passed:
                run.keep_disks()
        if options.keep is None and passed:
            shutil.rmtree(directory, ignore_errors=True)
    report.directory = "" if options.keep is None and passed else str(directory)
    if report.directory:
        (directory / "report.json").write_text(json.dumps(msgspec.to_builtins(report), indent=2) + "\n")
    return report


def _directory(options: Options) -> Path:
    if options.keep is None:
        return Path(tempfile.mkdtemp(prefix="mesos-actor-chaos-"))
    options.keep.mkdir(parents=True, exist_ok=True)
    return options.keep.absolute()
