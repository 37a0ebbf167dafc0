"""Leaves results in a simulated cluster, and reads the saved ones from its leader."""

from typing import Any

from mesos_actor.protocol.ids import FrameworkId, OperationId
from mesos_actor.protocol.messages.containers import FileData, ReadFile
from mesos_actor.protocol.messages.scheduler import Refused
from mesos_actor.testing import SimCluster
from tests.features.jobs.job_cluster import answer_to, outcome, rows, submit
from tests.simulation.cluster.drain_scene import load

ID = OperationId("id")
CONTENT = bytes(range(251)) * 3_000


def batch(sim: SimCluster, command: list[str], **fields: Any) -> FrameworkId:
    return submit(
        sim, "batch", {"name": "etl", "output_marker": ".m", "task": [{"name": "t", "command": command, **fields}]}
    )


def leave_results(sim: SimCluster, **fields: Any) -> list[Any]:
    """Run two tasks that declare a file each, and return their rows."""
    job = batch(sim, ["sleep", "2"], instances=2, output_files=["r%2a=/out/%a"], **fields)
    sim.until(lambda: sum(load(sim)) == 2)
    for (framework_id, _), files in sim.agents[0].survivors.files.items():
        if framework_id == job:
            files.update(r00=CONTENT, r01=CONTENT, stdout=CONTENT)
    assert outcome(sim, job) == "finished"
    return rows(sim, "tasks")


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
