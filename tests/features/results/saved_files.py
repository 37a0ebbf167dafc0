"""Reads saved results from the leader of a simulated cluster."""

from __future__ import annotations

from typing import Any

from mesos_actor.protocol.ids import OperationId
from mesos_actor.protocol.messages.containers import FileData, ReadFile
from mesos_actor.protocol.messages.scheduler import Refused
from mesos_actor.testing import SimCluster
from tests.features.jobs.job_cluster import answer_to

ID = OperationId("id")


def read(sim: SimCluster, task: Any, path: str, principal: str = "ann") -> bytes | str:
    """Return the file as the leader has it, or the error."""
    data = b""
    offset_bytes = 0
    while True:
        request = ReadFile(
            task["container_id"], task["framework_id"], path, offset_bytes, 200_000, ID, agent_id=task["agent_id"]
        )
        answer = answer_to(sim, request, principal)
        if isinstance(answer, Refused):
            return answer.reason
        assert isinstance(answer, FileData)
        if not answer.data:
            return answer.error or data
        data += answer.data
        offset_bytes = answer.offset_bytes + len(answer.data)


def until_gone(sim: SimCluster) -> None:
    sim.until(lambda: sim.leading() is not None and not sim.leader.cluster.agents, 120)
    assert all(map(sim.leader.cluster.is_gone, sim.leader.cluster.inactive_agents))
