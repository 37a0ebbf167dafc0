"""A simulated cluster with a database, and the requests that concern its volume."""

from collections.abc import Callable, Sequence
from typing import Any

from mesos_actor import OperationResult
from mesos_actor.actors.actor import SECOND_US
from mesos_actor.protocol.ids import OperationId
from mesos_actor.protocol.messages.base import Message
from mesos_actor.testing import SimCluster, workload
from tests.simulation.judge.scenes import hosts, runs_of, service

VOLUME = "db.data.0"


def database(other_host: str = "cpus:4;disk:1000", later: Sequence[workload.AnyStep] = (), **keys: Any) -> SimCluster:
    """The service `db` runs on the first of two hosts. `later` are further steps of its owner."""
    sim = hosts("cpus:4;disk:1000")
    sim.play([service(1, "db", **{"role": "db", "volume": {"name": "data", "size": 100}, **keys}), *later])
    sim.until(lambda: bool(runs_of(sim, "db")))
    sim.add_agent(f"{other_host};mem:1024")
    sim.run(3)
    return sim


def request(sim: SimCluster, make: Callable[[OperationId], Message]) -> OperationResult:
    """Send an operator's request, and return its answer."""
    operation_id = sim.clients.ask(make)
    sim.until(lambda: sim.clients.answer(operation_id) is not None)
    answer = sim.clients.answer(operation_id)
    assert isinstance(answer, OperationResult)
    return answer


def slow_database_moves() -> SimCluster:
    """The database writes for five more seconds after it was told to stop."""
    sim = database(shutdown_delay="5s")
    sim.play([workload.MoveVolume(10 * SECOND_US, VOLUME)])
    return sim
