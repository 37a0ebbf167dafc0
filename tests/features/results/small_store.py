"""Saves pieces in a store that has space for four."""

from typing import Any

from mesos_actor.features.results.shell.store import ResultStore
from mesos_actor.protocol.ids import AgentId, ContainerId, FrameworkId, OperationId
from mesos_actor.protocol.messages.containers import FileData, ReadFile
from mesos_actor.protocol.messages.results import ResultPiece
from mesos_actor.protocol.messages.values import FrameworkInfo

JOB = FrameworkId("job")
AGENT = AgentId("agent")


def save(
    store: ResultStore,
    name: str,
    team: str = "",
    now_us: int = 0,
    size_bytes: int = 10_000,
    spare_bytes: int = 1 << 30,
    **fields: Any,
) -> str:
    """Save a piece that takes a quarter of the space, and return why it is refused."""
    answer = FileData(OperationId(""), 0, size_bytes, bytes(10_000))
    piece = ResultPiece(JOB, ContainerId(name), "f", 0, answer, FrameworkInfo(""), "log" not in name, team, **fields)
    return store.save(AGENT, [piece], now_us, 48_000, spare_bytes).get(piece.container_id, "")


def has(store: ResultStore, name: str, offset_bytes: int = 0, agent_id: AgentId = AGENT) -> bool:
    return store.find(ReadFile(ContainerId(name), JOB, "f", offset_bytes, 1, agent_id=agent_id)) is not None
