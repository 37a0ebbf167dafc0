"""The hosts and people of a run, and the record that the judge will read.

The cluster is set up as docs/operate/production.md says for hosts without systemd. Its tasks have no cgroups.
"""

import contextlib
import itertools
import json
import random
import shlex
import shutil
import subprocess
import threading
import time
from collections.abc import Generator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from typing import Any, NamedTuple

from mesos_actor.simulation.judge.files import read_file
from mesos_actor.simulation.judge.record import (
    NEVER,
    JobTrace,
    Record,
    Trouble,
    TroubleKind,
    Version,
)
from mesos_actor.simulation.judge.record import Host as Machine
from tests.cluster.loop_disks import LoopDisk
from tests.cluster.separate_hosts import MESOS_ACTOR, Host, Network, wait_until
from tests.rig.leaders import Lead, read_leads
from tests.rig.nodes import PROGRAMS, Kind, Node
lazy from tests.rig.checks import Claim

HOST_CPUS = 4
AGENT_OPTIONS = ("--isolation", "process", "--resources", f"cpus:{HOST_CPUS};mem:16GiB;disk:16GiB")
WITH_PRIORITY = ("sh", "-c", '[ ! -e /proc/$$/autogroup ] || echo -15 >/proc/$$/autogroup; exec nice -n -15 "$@"', "-")
"""Linux may share the cores among sessions first, and then `nice` counts only within one session. See sched(7)."""
COPY_SUFFIX = "-copy"
SMALL_DISK_BYTES = 64 << 20
MAX_THREADS = 64
MISSED_PINGS = 3
"""The judge lets no shorter silence be a cause to give up a host."""
RESULTS_LOST = 74
"""The exit status of a `wait` that could not fetch all output files."""
LONGEST_JOB_S = 900
"""After this long, a run gives up a command. None needs more than three minutes on an empty cluster."""


class Team(NamedTuple):
    name: str
    unix_user: str
    members: tuple[str, ...]


class Layout(NamedTuple):
    """The masters are called m1, m2 and so on, and the agents a1, a2 and so on."""

    masters: int = 3
    agents: int = 3
    master_options: tuple[str, ...] = ()
    agent_options: tuple[str, ...] = ()
    teams: tuple[Team, ...] = ()
    behind_nat: tuple[str, ...] = ()
    ip_families: str = "4"
    invites_agents: bool = True
    """Otherwise the agents get the cluster's key."""
    has_small_disks: bool = False
    """Whether each work directory is a file system of its own, which a fault can fill."""
    loop_disk_bytes: int = 0
    """Above 0, each agent's work directory is an ext4 of this size, on which a power cut loses what was not synced."""
    favours_masters: bool = False
    """Whether the masters get this machine's cores before the tasks do, as if they had machines of their own."""
    ping_interval_ms: int = 5_000
    variables: Mapping[str, str] = {}


class Mark(NamedTuple):
    """A fault that has been injected and repaired."""

    at_s: float
    name: str
    end_s: float
    interrupts: tuple[str, ...]


@dataclass(frozen=True)
class Person:
    """Somebody at a host of their own, in the directory that all hosts share."""

    host: Host
    premises: Premises
    user: str
    role: str

    @property
    def directory(self) -> Path:
        return self.premises.shared

    def _command(self, line: str) -> tuple[str, ...]:
        variables = []
        if self is self.premises.operator:
            variables = [f"MESOS_ACTOR_MASTERS={self.premises.addresses}", f"MESOS_ACTOR_KEY_DIR={self.host.home}/keys"]
        else:
            self.premises.is_network_up.wait(LONGEST_JOB_S)
        return "env", "-C", str(self.directory), *variables, "sh", "-ec", f'PATH="$PWD/bin:$PATH"; {line}'

    def attempt(self, line: str) -> subprocess.CompletedProcess[str]:
        return self.host.attempt(*self._command(line), limit_s=LONGEST_JOB_S)

    def run(self, line: str) -> str:
        """Return the output of a line for the shell. Raises ChildProcessError if it fails, or takes too long."""
        return self.host.run(*self._command(line), limit_s=LONGEST_JOB_S).strip()

    def rows(self, listing: str) -> Any:
        return json.loads(self.run(f"mesos-actor {listing} --json --timeout 3m"))

    def list_jobs(self) -> Any:
        return self.rows(f"jobs --all --since {self.premises.start_time}")

    def apply(self, file: dict[str, Any], directory: str = ".") -> JobTrace:
        """Submit a batch or a service whose tasks write to the ledger, and tell the judge of the job."""
        witness = ["python3", "-IS", str(self.directory / "witness.py"), str(self.premises.ledger)]
        for shape in file.get("task", [file]):
            shape["command"] = [*witness, *shape["command"]]
        file["role"] = self.role
        path = self.directory / f"{file['name']}.json"
        path.write_text(json.dumps(file))

        version = Version(sent_s=self.premises.now_s(), file=read_file(file))
        self.run(f"mkdir -p {directory}; cd {directory}; mesos-actor apply --timeout 3m {path}")
        version.done_s = self.premises.now_s()

        job_ids = [row["framework_id"] for row in self.list_jobs() if row["name"] == file["name"]]
        job = JobTrace(ids=job_ids, user=self.user, versions=[version])
        self.premises.record.jobs.append(job)
        return job

    def wait(self, job: JobTrace, directory: str = ".") -> subprocess.CompletedProcess[str]:
        """Wait for a batch, and tell the judge which outcome the cluster claims."""
        ended = self.attempt(f"cd {directory}; mesos-actor wait --timeout 3m {job.ids[0]}")
        self.record_outcome(job)
        return ended

    def record_outcome(self, job: JobTrace) -> None:
        """Tell the judge which outcome the cluster claims, if the job has ended."""
        for row in self.list_jobs():
            if row["framework_id"] in job.ids and row.get("ended_us"):
                job.ended_s = row["ended_us"] / 1e6 - self.premises.record.epoch_s
                job.outcome = row["outcome"]


def describe_machine(name: str, since_s: float) -> Machine:
    amounts = {"cpus": HOST_CPUS * 1_000, "mem": 16_384_000, "disk": 16_384_000}
    attributes = {"hostname": name, "isolation": "process"}
    return Machine(
        name=name, amounts=amounts, ports=frozenset(range(31000, 32001)), attributes=attributes, since_s=since_s
    )


class Premises:
    """`shared` is a directory that all hosts see, and that no fault touches. `mounts` unmounts the hosts' disks."""

    def __init__(self, layout: Layout, network: Network, shared: Path, mounts: contextlib.ExitStack, seed: int) -> None:
        self.layout = layout
        self.network = network
        self.shared = shared
        self.rng = random.Random(seed)
        self.nodes: list[Node] = []
        """The programs that must run, unless a fault has stopped them."""
        self.members: dict[str, Person] = {}
        self.ledger = shared / "results/ledger"
        # Spark, sbatch and Python calls have no job file. They may make preemptible work yield, and nothing else.
        self.record = Record(end_s=NEVER, epoch_s=time.time(), other_roles={"without a job file"})
        self.record.short_outage_s = MISSED_PINGS * layout.ping_interval_ms / 1_000
        self.marks: list[Mark] = []
        self.claims: list[Claim] = []
        """What faults have found out about their own effects."""
        self.machines: dict[str, Machine] = {}
        """The hosts with agents, as the judge sees them."""
        self.loop_disks: dict[Host, LoopDisk] = {}
        self.rented_names: dict[str, str] = {}
        """The pool's name for a host -> the machine's own."""
        self.is_network_up = threading.Event()
        self.is_network_up.set()
        self.is_evening = threading.Event()
        """Set when no new work is to begin. Programs on hosts see the file `stop` in `shared` instead."""
        self.is_over = threading.Event()
        """Set when the open work has ended too."""
        self.threads = ThreadPoolExecutor(MAX_THREADS)
        self._mounts = mounts
        self._numbers = itertools.count(1)
        self._master_logs: dict[str, Path] = {}
        self.operator = Person(self.add_host("ops"), self, "cluster", "ops")

    # -- the record

    def now_s(self) -> float:
        """Return the time of the record."""
        return time.time() - self.record.epoch_s

    @property
    def start_time(self) -> str:
        """When the run began, as `--since` takes it. A cluster may have a past before that."""
        return time.strftime("%Y-%m-%dT%H:%M", time.localtime(self.record.epoch_s))

    def say(self, text: str) -> None:
        print(f"{self.now_s():5.0f} s  {text}\n", end="", flush=True)  # one write, since several threads speak

    @contextlib.contextmanager
    def trouble(self, kind: TroubleKind, host: str = "", *, is_power_cut: bool = False) -> Generator[Trouble]:
        """Record a trouble that lasts as long as the block."""
        trouble = Trouble(kind, host, self.now_s(), is_power_cut=is_power_cut)
        self.record.troubles.append(trouble)
        yield trouble
        trouble.end_s = self.now_s()

    @contextlib.contextmanager
    def away(self, *nodes: Node) -> Generator[None]:
        """Tell the judge that these nodes do not work during the block. A follower or a client excuses nothing."""
        with contextlib.ExitStack() as troubles:
            for node in nodes:
                if node.kind == "agent":
                    troubles.enter_context(self.trouble(TroubleKind.AWAY, node.name))
                elif node is self.find_leader():
                    troubles.enter_context(self.trouble(TroubleKind.LEADER))
            yield

    def list_live_hosts(self) -> list[str]:
        return [machine.name for machine in self.record.hosts if machine.gone_s == NEVER]

    def add_machine(self, name: str) -> Machine:
        machine = self.machines[name] = describe_machine(name, self.now_s())
        self.record.hosts.append(machine)
        return machine

    # -- hosts and nodes

    def list_nodes(self, kind: Kind) -> list[Node]:
        return [node for node in self.nodes if node.kind == kind]

    def list_nodes_on(self, host: Host) -> list[Node]:
        return [node for node in self.nodes if node.host is host]

    @property
    def addresses(self) -> str:
        """The present masters, as `--masters` takes them."""
        return ",".join(f"{master.host.ip}:5050" for master in self.list_nodes("master"))

    def list_leads(self) -> list[Lead]:
        return read_leads(self._master_logs)

    def find_leader(self) -> Node:
        """Return the one of the present masters that was the last to lead."""
        terms = {lead.name: lead.term for lead in self.list_leads()}
        return max(self.list_nodes("master"), key=lambda master: terms.get(master.name, 0))

    def add_host(self, name: str, *, has_cluster_key: bool = False, work_dirs: Sequence[str] = ()) -> Host:
        if self.layout.has_small_disks:
            for work_dir in work_dirs:  # a host sees only what was mounted before its boot
                self._mount_small_disk(self.network.directory / name / work_dir)

        host = self.network.add(name, next(self._numbers), self.layout.ip_families, name in self.layout.behind_nat)
        if has_cluster_key:
            shutil.copytree(self.operator.host.disk / "keys", host.disk / "keys")
        return host

    def _mount_small_disk(self, directory: Path) -> None:
        directory.mkdir(parents=True)
        options = f"size={SMALL_DISK_BYTES},nr_inodes=0,mode=755"
        subprocess.run(["mount", "-t", "tmpfs", "-o", options, "tmpfs", directory], check=True)
        self._mounts.callback(subprocess.check_call, ["umount", "--lazy", str(directory)])

    def make_master(self) -> Node:
        """Return a master on a new host. The master is not started, and not among `nodes`."""
        name = f"m{len(self._master_logs) + 1}"
        host = self.add_host(name, has_cluster_key=True, work_dirs=[name])
        self._master_logs[name] = host.log
        command: tuple[str, ...] = (*MESOS_ACTOR, "start", "--as", "master", "--key-dir", "keys")
        command += self.layout.master_options
        if self.layout.favours_masters:
            command = (*WITH_PRIORITY, *command)
        return Node("master", name, host, command)

    def add_agent(self, name: str) -> None:
        disk = None
        if self.layout.loop_disk_bytes:
            disk = LoopDisk(self.network.directory / name / name, self.layout.loop_disk_bytes)
        host = self.add_host(name, has_cluster_key=not self.layout.invites_agents, work_dirs=[name, name + COPY_SUFFIX])
        if disk is not None:
            self.loop_disks[host] = disk
            self._mounts.callback(disk.unmount)

        command: tuple[str, ...] = (*MESOS_ACTOR, "start", "--as", "agent", *AGENT_OPTIONS, *self.layout.agent_options)
        if self.layout.invites_agents:
            join = self.operator.run("mesos-actor invite agent --timeout 3m")
            host.run(*shlex.split(join), "--no-start", "--work-dir", name, "--timeout", "1m")
        else:
            command += ("--key-dir", "keys", "--masters", self.addresses)

        agent = Node("agent", name, host, command)
        self.nodes.append(agent)
        agent.spawn()

    def add_client(self, host: Host, command: tuple[str, ...]) -> Node:
        """Start a user's program, which faults may hit."""
        client = Node("client", host.name, host, command)
        self.nodes.append(client)
        self.start(client)
        return client

    def start(self, *nodes: Node, options: Sequence[str] = ()) -> None:
        """Start the nodes together, and wait until they are ready. Raises ChildProcessError if one ends instead."""
        for node in nodes:
            masters = ("--masters", self.addresses) if node.kind == "master" else ()
            node.spawn(*masters, *options)
        for node in nodes:
            node.wait_ready()

    def set_up(self) -> None:
        self.network.variables |= self.layout.variables
        self.network.variables["MESOS_ACTOR_MASTER_PING_INTERVAL"] = f"{self.layout.ping_interval_ms}ms"
        self._open_ledger()
        self.operator.run("mesos-actor init")
        self.nodes += [self.make_master() for _ in range(self.layout.masters)]
        self.start(*self.nodes, options=["--initialize"])

        for number in range(1, self.layout.agents + 1):
            self.add_agent(f"a{number}")
        for agent in self.list_nodes("agent"):
            agent.wait_ready()
            self.add_machine(agent.name)
        wait_until(lambda: len(self.operator.rows("agents")) == self.layout.agents, "all agents have joined", pause_s=2)

        for team in self.layout.teams:
            self._admit_team(team)

    def begin_evening(self) -> None:
        self.is_evening.set()
        self.is_network_up.set()
        (self.shared / "stop").touch()

    def _open_ledger(self) -> None:
        """Every Unix user's tasks must be able to write there."""
        self.shared.chmod(0o755)
        shutil.copy(PROGRAMS / "witness.py", self.shared)
        self.ledger.parent.mkdir()
        self.ledger.parent.chmod(0o1777)
        self.ledger.touch()
        self.ledger.chmod(0o666)

    def _admit_team(self, team: Team) -> None:
        rule = f"--members {','.join(team.members)} --roles {team.name} --users {team.unix_user}"
        self.operator.run(f"mesos-actor access set @{team.name} {rule}")
        for name in team.members:
            if name in self.members:  # of an earlier team too, and has a key
                continue
            self.members[name] = Person(self.add_host(name), self, name, team.name)
            self.members[name].run(self.operator.run(f"mesos-actor invite user {name}"))
