"""Reads the endpoints of a simulated cluster."""

from typing import Any

from mesos_actor.actors.endpoint_list import EndpointList
from mesos_actor.actors.master_parts.access.visibility import Viewer
from mesos_actor.actors.master_parts.inspection import endpoints
from mesos_actor.testing import SimCluster


def rows(sim: SimCluster, service: str = "web", after: str = "") -> list[dict[str, Any]]:
    state, at = sim.leader.cluster, endpoints.position(after)
    found = endpoints.candidates(
        Viewer(state, "cluster"), state, sim.leader.term, {"service": service}, at, sim.world.now_us
    )
    return [build() for _, build, _ in found if build is not None]


def listed(sim: SimCluster, service: str = "web") -> list[str]:
    return [one.task_id for one in EndpointList().updated(rows(sim, service)).endpoints]


def running(sim: SimCluster) -> int:
    return sum(len(agent.running()) for agent in sim.agents)
