"""Services and drains in a simulated cluster."""

import json
from typing import Any

from mesos_actor.features.jobs.service.scheduler import Service
from mesos_actor.features.jobs.specs.services import service_spec
from mesos_actor.protocol.messages.clients import Query, QueryResult
from mesos_actor.protocol.messages.hosts import (
    CordonAgent,
    Drain,
    UncordonAgent,
)
from mesos_actor.simulation.cluster.frameworks import SimFramework
from mesos_actor.testing import SimCluster, cluster


def start(agents: int = 2, **more: Any) -> SimCluster:
    return cluster(agents, master={"event_write_delay_ms": 1_000}, **more)


def serve(sim: SimCluster, instances: int, **fields: Any) -> SimFramework:
    spec = service_spec({"name": "web", "command": ["sleep", "99999"], "instances": instances, "cpus": 1} | fields)
    sim.run(3)
    added = sim.add_framework(lambda: Service(spec))
    sim.until(lambda: sum(load(sim)) == instances)
    sim.run(10)
    return added


def load(sim: SimCluster) -> list[int]:
    return [len(agent.running()) for agent in sim.agents]


def drain(sim: SimCluster, number: int = 0, **fields: Any) -> None:
    agent_id = sim.agents[number].agent_id
    sim.clients.ask(lambda operation: CordonAgent(operation, agent_id, "new disk", Drain(**fields)))


def uncordon(sim: SimCluster, number: int = 0) -> None:
    sim.clients.ask(lambda operation: UncordonAgent(operation, sim.agents[number].agent_id))


def fewest(sim: SimCluster, for_s: float) -> int:
    """Run, and return the lowest number of containers after any event."""
    counts, end_s = [], sim.now_s + for_s

    def is_over() -> bool:
        counts.append(sum(load(sim)))
        return sim.now_s >= end_s

    sim.until(is_over, for_s + 10)
    return min(counts)


def rows(sim: SimCluster, what: str, after: str = "", **match: str) -> list[Any]:
    results: list[Any] = []
    sim.world.listen(QueryResult, lambda _host, message: results.append(message))
    sim.clients.ask(lambda operation: None if results else Query(operation, what, match, after))
    sim.until(lambda: bool(results))
    return [json.loads(row) for row in results[0].rows]


def fail_over(sim: SimCluster) -> None:
    sim.masters[0].crash()
    sim.masters[0].start()
    sim.run(10)
