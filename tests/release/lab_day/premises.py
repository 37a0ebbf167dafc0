"""The lab's hosts and people, set up as docs/operate/production.md says for hosts without systemd."""

from __future__ import annotations

import contextlib
import itertools
import json
import shlex
import shutil
import subprocess
import threading
import time
import tomllib
from collections.abc import Generator
from dataclasses import dataclass
from pathlib import Path
from typing import Any, NamedTuple

from mesos_actor.features.pools.spec import read_pool
from mesos_actor.simulation.judge.files import read_file
from mesos_actor.simulation.judge.record import NEVER, Job, PoolOrder, Record, Rental, Trouble, TroubleKind, Version
from mesos_actor.simulation.judge.record import Host as Machine
from tests.cluster.separate_hosts import Host, Network, wait_until


class Team(NamedTuple):
    name: str
    unix_user: str
    members: tuple[str, ...]


TEAMS = (Team("ads", "nobody", ("ada", "ben", "cy")), Team("bio", "daemon", ("dee", "eve", "finn")))
AGENTS = ("a1", "a2", "a3", "a4", "a5")
STEADY_HOST = "a1"
"""It has Spark's drivers, and the job with the ssh session."""
DRAINED_HOST = "a4"
VANISHING_HOST = "a5"
MASTERS = "10.77.0.1:5050,10.77.0.2:5050,10.77.0.3:5050"
START_MASTER = ("mesos-actor", "start", "--as", "master", "--work-dir", "work", "--key-dir", "keys")
HOST_CPUS = 4
RESOURCES = f"cpus:{HOST_CPUS};mem:16GiB;disk:16GiB"
AGENT_OPTIONS = ("--work-dir", "work", "--isolation", "process", "--resources", RESOURCES)
LONGEST_JOB_S = 900
"""After this long, the day gives up a command. None needs more than three minutes on an empty cluster."""


@dataclass(frozen=True)
class Person:
    """Somebody at a host of their own, in the directory that all hosts share."""

    host: Host
    premises: Premises
    variables: tuple[str, ...] = ()

    @property
    def directory(self) -> Path:
        return self.premises.shared

    def _command(self, line: str) -> tuple[str, ...]:
        if self is not self.premises.operator:
            self.premises.is_network_up.wait(LONGEST_JOB_S)
        return "env", "-C", str(self.directory), *self.variables, "sh", "-ec", f'PATH="$PWD/bin:$PATH"; {line}'

    def attempt(self, line: str) -> subprocess.CompletedProcess[str]:
        return self.host.attempt(*self._command(line), limit_s=LONGEST_JOB_S)

    def run(self, line: str) -> str:
        """Return the output of a line for the shell. Raises ChildProcessError if it fails, or takes too long."""
        return self.host.run(*self._command(line), limit_s=LONGEST_JOB_S).strip()

    def rows(self, listing: str) -> Any:
        return json.loads(self.run(f"mesos-actor {listing} --json --timeout 3m"))

    def apply(self, file: dict[str, Any], directory: str = ".") -> Job:
        """Submit a batch or a service whose tasks write to the ledger, and tell the judge of the job."""
        witness = ["python3", "-IS", str(self.directory / "witness.py"), str(self.premises.ledger)]
        for shape in file.get("task", [file]):
            shape["command"] = [*witness, *shape["command"]]
        file["role"] = next(team.name for team in TEAMS if self.host.name in team.members)
        path = self.directory / f"{file['name']}.json"
        path.write_text(json.dumps(file))

        version = Version(sent_s=self.premises.now_s(), file=read_file(file))
        self.run(f"mkdir -p {directory}; cd {directory}; mesos-actor apply --timeout 3m {path}")
        version.done_s = self.premises.now_s()

        job_ids = [row["framework_id"] for row in self.rows("jobs --all") if row["name"] == file["name"]]
        job = Job(ids=job_ids, user=self.host.name, versions=[version])
        self.premises.record.jobs.append(job)
        return job

    def wait(self, job: Job, directory: str = ".") -> subprocess.CompletedProcess[str]:
        """Wait for a batch, and tell the judge which outcome the cluster claims."""
        ended = self.attempt(f"cd {directory}; mesos-actor wait --timeout 3m {job.ids[0]}")
        for row in self.rows("jobs --all"):
            if row["framework_id"] in job.ids and row.get("ended_us"):
                job.ended_s = row["ended_us"] / 1e6 - self.premises.record.epoch_s
                job.outcome = row["outcome"]
        return ended


def _describe_machine(name: str, since_s: float) -> Machine:
    amounts = {"cpus": HOST_CPUS * 1_000, "mem": 16_384_000, "disk": 16_384_000}
    attributes = {"hostname": name, "isolation": "process"}
    return Machine(
        name=name, amounts=amounts, ports=frozenset(range(31000, 32001)), attributes=attributes, since_s=since_s
    )


class Premises:
    def __init__(self, network: Network, shared: Path) -> None:
        self.network = network
        self.shared = shared
        self.masters = [network.add(f"m{number}", number, "4") for number in (1, 2, 3)]
        self.members: dict[str, Person] = {}
        self.ledger = shared / "results/ledger"
        # Spark, sbatch and Python calls have no job file. They may make preemptible work yield, and nothing else.
        self.record = Record(end_s=NEVER, epoch_s=time.time(), other_roles={"without a job file"})
        self.machines: dict[str, Machine] = {}
        """The hosts with agents, as the judge sees them."""
        self.rented_names: dict[str, str] = {}
        """The pool's name for a host -> the machine's own."""
        self.is_network_up = threading.Event()
        self.is_network_up.set()
        self._numbers = itertools.count(10)

        variables = (f"MESOS_ACTOR_MASTERS={MASTERS}", f"MESOS_ACTOR_KEY_DIR={network.directory}/keys")
        self.operator = Person(self._add_host("ops"), self, variables)

    def now_s(self) -> float:
        """Return the time of the record."""
        return time.time() - self.record.epoch_s

    @contextlib.contextmanager
    def trouble(self, kind: TroubleKind, host: str = "", *, is_power_cut: bool = False) -> Generator[Trouble]:
        """Record a trouble that lasts as long as the block."""
        trouble = Trouble(kind, host, self.now_s(), is_power_cut=is_power_cut)
        self.record.troubles.append(trouble)
        yield trouble
        trouble.end_s = self.now_s()

    def list_live_hosts(self) -> list[str]:
        return [machine.name for machine in self.record.hosts if machine.gone_s == NEVER]

    def _add_machine(self, name: str) -> Machine:
        machine = self.machines[name] = _describe_machine(name, self.now_s())
        self.record.hosts.append(machine)
        return machine

    def _add_host(self, name: str) -> Host:
        return self.network.add(name, next(self._numbers), "4")

    def set_up(self) -> None:
        operator = self.operator
        self.ledger.touch()
        self.ledger.chmod(0o666)
        operator.run("mesos-actor init")
        for host in self.masters:
            shutil.copytree(operator.host.disk / "keys", host.disk / "keys")
            host.spawn(*START_MASTER, "--masters", MASTERS, "--initialize")

        for name in AGENTS:
            join = operator.run("mesos-actor invite agent --timeout 1m")
            self._add_host(name).spawn(*shlex.split(join), *AGENT_OPTIONS)
            self._add_machine(name)
        wait_until(lambda: len(operator.rows("agents")) == len(AGENTS), "all agents have joined", pause_s=2)

        for team in TEAMS:
            rule = f"--members {','.join(team.members)} --roles {team.name} --users {team.unix_user}"
            operator.run(f"mesos-actor access set @{team.name} {rule}")
            for name in team.members:
                self.members[name] = Person(self._add_host(name), self)
                self.members[name].run(operator.run(f"mesos-actor invite user {name}"))

        operator.run("mesos-actor slurm install bin")
        operator.run('mkdir -m 700 rack; sed -i "s,RACK,$PWD/rack,g" pool.toml; mesos-actor pool apply pool.toml')
        pool = read_pool(tomllib.loads((self.shared / "pool.toml").read_text()))
        order = PoolOrder(sent_s=0, done_s=self.now_s(), name=pool.name, pool=pool, template=_describe_machine("", 0))
        self.record.pools.append(order)

    def serve_pool(self, is_over: threading.Event) -> None:
        """Keep a host running for each script that the pool's commands have put into `rack`."""
        running: dict[Path, Rental] = {}
        while not is_over.wait(1):
            ordered = set(self.shared.glob("rack/[!.]*"))
            for script in running.keys() - ordered:
                rental = running.pop(script)
                rental.end_s = self.machines[rental.host].gone_s = self.now_s()
                self.network.hosts[rental.host].switch_off()

            for script in ordered - running.keys():
                running[script] = self._rent_host(script)

    def _rent_host(self, script: Path) -> Rental:
        pool = self.record.pools[0].pool
        assert pool is not None
        name = self.rented_names[script.name] = f"p{len(self.rented_names) + 1}"
        machine = self._add_machine(name)
        machine.attributes = {**machine.attributes, "pool": pool.name}
        machine.is_ephemeral = True
        machine.ends_s = machine.since_s + pool.lifetime_ms / 1_000

        rental = Rental(pool=pool.name, host=name, start_s=machine.since_s)
        self.record.rentals.append(rental)
        self._add_host(name).spawn("sh", str(script))
        return rental

    def find_leader(self) -> Host:
        self.operator.rows("agents")  # unlike `masters`, this waits for a leader
        leading = [row["master"] for row in self.operator.rows("masters") if row["leads"]]
        return next(host for host in self.masters if f"{host.ip}:5050" in leading)

    def start_again(self, host: Host) -> None:
        """Start the master or agent that the host had."""
        starts = host.log.read_text().count("ready:")
        if host in self.masters:
            host.spawn(*START_MASTER, "--masters", MASTERS)
        else:
            host.spawn("mesos-actor", "start", "--as", "agent", *AGENT_OPTIONS)
        wait_until(lambda: host.log.read_text().count("ready:") > starts, f"{host.name} starts again")
