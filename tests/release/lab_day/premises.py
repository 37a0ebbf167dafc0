"""The lab's hosts and people, set up as docs/operate/production.md says for hosts without systemd."""

from __future__ import annotations

import itertools
import json
import shlex
import shutil
import subprocess
import threading
from dataclasses import dataclass
from pathlib import Path
from typing import Any, NamedTuple

from tests.cluster.separate_hosts import Host, Network, wait_until


class Team(NamedTuple):
    name: str
    unix_user: str
    members: tuple[str, ...]


TEAMS = (Team("ads", "nobody", ("ada", "ben", "cy")), Team("bio", "daemon", ("dee", "eve", "finn")))
AGENTS = ("a1", "a2", "a3", "a4", "a5")
STEADY_HOST = "a1"
"""It has the database and Spark's drivers, which have no second copy. Only its agent is killed."""
DRAINED_HOST = "a4"
VANISHING_HOST = "a5"
MASTERS = "10.77.0.1:5050,10.77.0.2:5050,10.77.0.3:5050"
START_MASTER = ("mesos-actor", "start", "--as", "master", "--work-dir", "work", "--key-dir", "keys")
HOST_CPUS = 4
RESOURCES = f"cpus:{HOST_CPUS};mem:16GiB;disk:16GiB"
AGENT_OPTIONS = ("--work-dir", "work", "--isolation", "process", "--resources", RESOURCES)
LONGEST_JOB_S = 600
"""A job that takes longer has starved. None needs more than a minute and a half on an empty cluster."""


@dataclass(frozen=True)
class Person:
    """Somebody at a host of their own, in the directory that all hosts share."""

    host: Host
    directory: Path
    variables: tuple[str, ...] = ()

    def _command(self, line: str) -> tuple[str, ...]:
        return "env", "-C", str(self.directory), *self.variables, "sh", "-ec", f'PATH="$PWD/bin:$PATH"; {line}'

    def attempt(self, line: str) -> subprocess.CompletedProcess[str]:
        return self.host.attempt(*self._command(line), limit_s=LONGEST_JOB_S)

    def run(self, line: str) -> str:
        """Return the output of a line for the shell. Raises ChildProcessError if it fails, or takes too long."""
        return self.host.run(*self._command(line), limit_s=LONGEST_JOB_S).strip()

    def rows(self, listing: str) -> Any:
        return json.loads(self.run(f"mesos-actor {listing} --json --timeout 1m"))


class Premises:
    def __init__(self, network: Network, shared: Path) -> None:
        self.network = network
        self.shared = shared
        self.masters = [network.add(f"m{number}", number, "4") for number in (1, 2, 3)]
        self.members: dict[str, Person] = {}
        self.rented_hosts = 0
        self._numbers = itertools.count(10)

        variables = (f"MESOS_ACTOR_MASTERS={MASTERS}", f"MESOS_ACTOR_KEY_DIR={network.directory}/keys")
        self.operator = Person(self._add_host("ops"), shared, variables)

    def _add_host(self, name: str) -> Host:
        return self.network.add(name, next(self._numbers), "4")

    def set_up(self) -> None:
        operator = self.operator
        operator.run("mesos-actor init")
        for host in self.masters:
            shutil.copytree(operator.host.disk / "keys", host.disk / "keys")
            host.spawn(*START_MASTER, "--masters", MASTERS, "--initialize")

        for name in AGENTS:
            join = operator.run("mesos-actor invite agent --timeout 1m")
            self._add_host(name).spawn(*shlex.split(join), *AGENT_OPTIONS)
        wait_until(lambda: len(operator.rows("agents")) == len(AGENTS), "all agents have joined", pause_s=2)

        for team in TEAMS:
            rule = f"--members {','.join(team.members)} --roles {team.name} --users {team.unix_user}"
            operator.run(f"mesos-actor access set @{team.name} {rule}")
            for name in team.members:
                self.members[name] = Person(self._add_host(name), self.shared)
                self.members[name].run(operator.run(f"mesos-actor invite user {name}"))

        operator.run("mesos-actor slurm install bin")
        operator.run('mkdir -m 700 rack; sed -i "s,RACK,$PWD/rack,g" pool.toml; mesos-actor pool apply pool.toml')

    def serve_pool(self, is_over: threading.Event) -> None:
        """Keep a host running for each script that the pool's commands have put into `rack`."""
        running: dict[Path, Host] = {}
        while not is_over.wait(1):
            ordered = set(self.shared.glob("rack/[!.]*"))
            for script in running.keys() - ordered:
                running.pop(script).switch_off()

            for script in ordered - running.keys():
                self.rented_hosts += 1
                running[script] = self._add_host(f"p{self.rented_hosts}")
                running[script].spawn("sh", str(script))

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
