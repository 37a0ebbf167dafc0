"""Invariants of gateways and HTTP frameworks. They hold once a cluster has been free of faults for some minutes."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from ..cluster.cluster import SimCluster
from ..cluster.gateways import SimGateway
from ..cluster.http_scheduler import HttpScheduler
from ..world.world import InvariantViolation
from .mirror import differences

STEP_S = 5


def settle(sim: SimCluster, gateways: Sequence[SimGateway], clients: Sequence[HttpScheduler], within_s: int) -> None:
    """End all faults and run until the clients are done and nothing of them is left. Raises InvariantViolation."""
    sim.calm()
    deadline_s = sim.now_s + within_s
    while problem := next(_problems(sim, gateways, clients), ""):
        if sim.now_s > deadline_s:
            raise InvariantViolation(problem)
        sim.run(STEP_S)
    sim.check()


def _problems(sim: SimCluster, gateways: Sequence[SimGateway], clients: Sequence[HttpScheduler]) -> Iterator[str]:
    for client in clients:
        if not client.ended:
            yield f"http-tasks-end: {client.framework_id} is not done; it awaits the end of {sorted(client.active)}"
    leader = sim.leading()
    if leader is None:
        yield "no master leads"
        return
    for framework in leader.cluster.frameworks.values():
        if framework.connected and framework.info.capabilities is not None:
            yield f"no-orphaned-subscription: {framework.framework_id} is connected and has no client"
    for gateway in gateways:
        process = gateway.host.process
        if process is None or process.alive() != ["gateway"] or gateway.actor.admission.subscribers:
            yield f"no-orphaned-subscription: {gateway.host.name} is down, or still serves a subscription"
        for difference in differences(gateway.actor.feed.mirror.state, leader):
            yield f"mirror-equals-leader: {difference}"
