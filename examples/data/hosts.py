"""The example's hosts: processes of this machine, or hosts made of namespaces, each with its own network and disk."""

import contextlib
import shutil
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple, Protocol

import psutil

from mesos_actor.testing import LocalCluster
from tests.cluster.separate_hosts import Network

MIN_AGE_S = 20
MASTER_SETTINGS = {"MESOS_ACTOR_MASTER_PREEMPTION_MIN_AGE": f"{MIN_AGE_S}s"}
LIMIT_S = 600
"""For any one command or wait."""


class Agent(NamedTuple):
    name: str
    cpus: float
    attributes: str

    @property
    def resources(self) -> str:
        # Agents that share a machine must not offer the same ports.
        first_port = 21_000 + 100 * AGENTS.index(self)
        return f"cpus:{self.cpus};mem:16GiB;disk:16GiB;ports:[{first_port}-{first_port + 99}]"


AGENTS = (
    Agent("head", 1.4, "kind:steady"),
    Agent("w1", 2.3, "kind:worker;half:a"),
    Agent("w2", 2.3, "kind:worker;half:a"),
    Agent("w3", 2.3, "kind:worker;half:b"),
    Agent("w4", 2.3, "kind:worker;half:b"),
)


class Hosts(Protocol):
    def run(self, *command: str) -> subprocess.CompletedProcess[str]:
        """Run a command where the users are. It finds the cluster, and the operator's key."""

    def switch_off(self, name: str) -> None:
        """End a host's agent and tasks without warning."""


class LocalHosts:
    def __init__(self, cluster: LocalCluster) -> None:
        self._cluster = cluster
        for number, agent in enumerate(AGENTS, start=10):
            # Spark tells hosts apart by their addresses, and distrusts data that was handed over within one.
            ip = f"127.0.0.{number}"
            options = ("--bind", ip, "--advertise", ip, "--attributes", agent.attributes)
            cluster.start_agent(agent.name, *options, resources=agent.resources)

    def run(self, *command: str) -> subprocess.CompletedProcess[str]:
        env = self._cluster.environment()
        return subprocess.run(command, env=env, capture_output=True, text=True, timeout=LIMIT_S, check=False)

    def switch_off(self, name: str) -> None:
        launcher = psutil.Process(self._cluster.all_processes.launcher_pid(name))
        self._cluster.members[name].crash()
        for process in (launcher, *launcher.children(recursive=True)):
            with contextlib.suppress(psutil.NoSuchProcess):
                process.kill()


class SeparateHosts:
    def __init__(self, network: Network) -> None:
        self._network = network
        self._master = network.add("master", 1, "4")
        network.variables |= MASTER_SETTINGS
        network.variables["MESOS_ACTOR_MASTERS"] = f"{self._master.ip}:5050"
        network.variables["MESOS_ACTOR_KEY_DIR"] = str(network.directory / "keys")
        self._master.cli("init")
        self._master.spawn("mesos-actor", "start", "--as", "master", "--work-dir", "work", "--initialize")

        for number, agent in enumerate(AGENTS, start=10):
            host = network.add(agent.name, number, "4")
            shutil.copytree(self._master.disk / "keys", host.disk / "keys")
            options = ("--isolation", "process", "--resources", agent.resources, "--attributes", agent.attributes)
            host.spawn("mesos-actor", "start", "--as", "agent", "--work-dir", "work", *options)

    def run(self, *command: str) -> subprocess.CompletedProcess[str]:
        return self._master.attempt(*command, limit_s=LIMIT_S)

    def switch_off(self, name: str) -> None:
        self._network.hosts[name].switch_off()


@contextlib.contextmanager
def start_hosts(*, are_separate: bool) -> Iterator[Hosts]:
    if are_separate:
        with Network() as network:
            yield SeparateHosts(network)
        return

    with tempfile.TemporaryDirectory(prefix="data-") as directory:
        Path(directory).chmod(0o755)
        with LocalCluster(Path(directory), agents=0, env=MASTER_SETTINGS) as cluster:
            yield LocalHosts(cluster)
