"""A simulated store of three members, each of which is ready only while two run."""

from typing import Any

from mesos_actor.protocol.ids import OperationId
from mesos_actor.protocol.messages.hosts import CordonAgent, Drain, UncordonAgent
from mesos_actor.protocol.messages.operations import MoveVolume
from mesos_actor.simulation.cluster.agents import SimAgent
from mesos_actor.simulation.judge.record import NEVER
from mesos_actor.testing import cluster
from tests.features.jobs.job_cluster import ask, rows
from tests.features.jobs.service.service_scene import VOLUME, Scene

STORE = {
    "instances": 3,
    "mem": 256,
    "ports": ["client", "peer"],
    "volume": VOLUME,
    "constraints": ["hostname:UNIQUE"],
    "readiness_check": {"http": "/quorum/2", "interval": "1s"},
    "shutdown_delay": 0,
}


class StoreScene(Scene):
    """One of the four hosts is spare. The lowest ports were taken when the store started, and are free again."""

    def __init__(self, **keys: Any) -> None:
        self.sim = cluster(4, resources="cpus:4;mem:2048;disk:1024;ports:[100-119]")
        self.jobs = {}
        self._file = STORE | keys
        self.apply("first", instances=4, ports=2, constraints=["hostname:UNIQUE"])
        self.change()
        self.do("first", "remove")

    def change(self, **keys: Any) -> None:
        self.apply("db", **(self._file | keys))

    def members(self, name: str = "all.db") -> list[tuple[str, dict[str, int]]]:
        """The host and the ports of each endpoint."""
        found = sorted(rows(self.sim, "endpoints", service=name)[1:], key=lambda row: row["index"])
        return [(row["host"], {port["name"]: port["number"] for port in row["ports"]}) for row in found]

    def host_of(self, index: int) -> SimAgent:
        agent_id = self.show("db")["copies"][index]["volume_agent_id"]
        return next(agent for agent in self.sim.agents if agent.up and agent.agent_id == agent_id)

    def spare_host(self) -> SimAgent:
        return next(agent for agent in self.sim.agents if not agent.volumes)

    def drain(self, index: int, for_s: int = 1_000, evicts: bool = True) -> None:
        agent_id = self.host_of(index).agent_id
        ask(self.sim, CordonAgent(OperationId(f"c{index}"), agent_id, "", Drain() if evicts else None), "cluster")

        def uncordon() -> None:
            self.sim.clients.ask(lambda operation_id: UncordonAgent(operation_id, agent_id))

        self.sim.world.schedule.after(for_s * 1_000_000, uncordon)

    def move(self, index: int, keeps_ports: bool = True) -> str:
        """Request a move to the spare host, and return the refusal."""
        hosts = self.host_of(index).agent_id, self.spare_host().agent_id
        request = MoveVolume(
            OperationId(f"m{self.sim.now_s}"), "shop", f"db.data.{index}", *hosts, keeps_ports=keeps_ports
        )
        return ask(self.sim, request, "cluster").text

    def stopped(self, name: str = "db") -> list[str]:
        """The tasks that were killed."""
        own = (process for process in self.sim.ledger() if process.task_id.startswith(name))
        return [process.task_id for process in own if process.signalled_s < NEVER]
