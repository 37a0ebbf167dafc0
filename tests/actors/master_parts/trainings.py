"""A simulated cluster that runs a training with a checkpoint."""

from typing import Any

from mesos_actor.protocol.ids import FrameworkId, OperationId
from mesos_actor.protocol.messages.hosts import CordonAgent
from mesos_actor.simulation.cluster.agents import SimAgent
from mesos_actor.simulation.judge.record import Process
from mesos_actor.testing import SimCluster, cluster
from tests.features.jobs.job_cluster import ask, data_of, submit
from tests.simulation.cluster.drain_scene import load


def spec(**keys: Any) -> dict[str, Any]:
    group = {"name": "t", "command": ["sleep", "99999"], "cpus": 3, "checkpoint": "out"}
    return {"name": "train", "task": [group | keys]}


def train(hosts: int = 2, **keys: Any) -> tuple[SimCluster, FrameworkId]:
    sim = cluster(hosts, resources="cpus:4;mem:1024;ports:[1000-1099]")
    sim.run(3)
    job = submit(sim, "batch", spec(**keys))
    sim.until(lambda: sum(load(sim)) == keys.get("instances", 1))
    sim.run(5)
    return sim, job


def cordon(sim: SimCluster, agent: SimAgent) -> None:
    data_of(ask(sim, CordonAgent(OperationId("cordon"), agent.agent_id), "cluster"))


def first_host(sim: SimCluster) -> SimAgent:
    return next(agent for agent in sim.agents if agent.name == sim.ledger()[0].host)


def other_host(sim: SimCluster) -> SimAgent:
    return next(agent for agent in sim.agents if agent is not first_host(sim))


def await_start(sim: SimCluster, count: int = 2) -> Process:
    sim.until(lambda: len(sim.ledger()) >= count, 300)
    return sim.ledger()[count - 1]


def has_all_of(later: Process, earlier: Process) -> bool:
    return later.inherited.get((earlier.job_id, earlier.task_id), 0) >= earlier.end_s
