"""A simulated cluster on which services of the role `shop` are applied."""

from typing import Any

from mesos_actor.protocol.ids import FrameworkId
from mesos_actor.protocol.messages.clients import MarkAgentGone
from mesos_actor.testing import cluster
from tests.features.jobs.job_cluster import instruct, rows, submit

VOLUME = {"name": "data", "size": 64}


class Scene:
    """Each step lets the cluster settle."""

    def __init__(self) -> None:
        self.sim = cluster(3, resources="cpus:8;mem:2048;disk:1024")
        self.jobs: dict[str, FrameworkId] = {}

    def apply(self, name: str, **keys: Any) -> None:
        file = {"name": name, "role": "shop", "command": ["sleep", "9999"], **keys}
        if name in self.jobs:
            self.do(name, "apply", spec=file)
        else:
            self.jobs[name] = submit(self.sim, "service", file)
            self.sim.run(20)

    def do(self, name: str, verb: str, **more: Any) -> None:
        instruct(self.sim, self.jobs[name], verb, **more)
        self.sim.run(20)

    def show(self, name: str) -> Any:
        return instruct(self.sim, self.jobs[name])

    def tasks(self, name: str) -> list[str]:
        return [instance["task_id"] for instance in self.show(name)["copies"] if instance["running_since_us"]]

    def hosts(self, name: str) -> set[str]:
        return {instance["agent_id"] for instance in self.show(name)["copies"]}

    def problems(self) -> str:
        return " ".join(f"{row['title']}. {row['text']}" for row in rows(self.sim, "problems"))

    def restart_leader(self) -> None:
        self.sim.master.crash()
        self.sim.master.start()
        self.sim.run(20)

    def lose_host_of(self, name: str) -> None:
        agent_id = self.show(name)["copies"][0]["agent_id"]
        agent = next(agent for agent in self.sim.agents if agent.up and agent.agent_id == agent_id)
        agent.crash(machine=True)
        agent.host.gone = True
        self.sim.clients.ask(lambda operation_id: MarkAgentGone(operation_id, agent_id))
        self.sim.run(30)
