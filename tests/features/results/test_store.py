"""The bounds of a master's saved results."""

from __future__ import annotations

import sqlite3
from collections.abc import Iterator
from contextlib import closing

import pytest

from mesos_actor.features.results.shell.store import FULL, TEAM_FULL, ResultStore
from mesos_actor.protocol.ids import AgentId, ContainerId, FrameworkId, OperationId
from mesos_actor.protocol.messages.containers import FileData, ReadFile
from mesos_actor.protocol.messages.results import ResultPiece
from mesos_actor.protocol.messages.values import FrameworkInfo

JOB = FrameworkId("job")
AGENT = AgentId("agent")


@pytest.fixture
def db() -> Iterator[sqlite3.Connection]:
    with closing(sqlite3.connect(":memory:", isolation_level=None)) as connection:
        yield connection


def save(store: ResultStore, name: str, team: str = "", now_us: int = 0, size_bytes: int = 10_000) -> str:
    """Save a piece that takes a quarter of the space, and return why it is refused."""
    answer = FileData(OperationId(""), 0, size_bytes, bytes(10_000))
    piece = ResultPiece(JOB, ContainerId(name), "f", 0, answer, FrameworkInfo(""), "log" not in name, team)
    return store.save(AGENT, [piece], now_us, 44_000).get(piece.container_id, "")


def has(store: ResultStore, name: str, offset_bytes: int = 0, agent_id: AgentId = AGENT) -> bool:
    return store.find(ReadFile(ContainerId(name), JOB, "f", offset_bytes, 1, agent_id=agent_id)) is not None


def test_the_oldest_logs_make_space_and_files_only_expire(db: sqlite3.Connection) -> None:
    store = ResultStore(db)
    for now_us, name in enumerate(["a", "log1", "log2", "b", "c"]):
        assert not save(store, name, now_us=now_us)
    assert has(store, "log2") and not has(store, "log1")

    store = ResultStore(db)
    assert [save(store, name, now_us=9) for name in "dea"] == ["", FULL, ""]
    store.prune(before_us=1)
    assert not save(store, "e") and not has(store, "a") and has(store, "b")


def test_a_team_gets_half_and_a_file_that_cannot_fit_nothing(db: sqlite3.Connection) -> None:
    store = ResultStore(db)
    assert save(store, "huge", size_bytes=50_000) == FULL
    assert [save(store, name, "ads") for name in "abc"] == ["", "", TEAM_FULL]
    assert not save(store, "d", "ml")


def test_neither_a_missing_piece_nor_another_agents_is_an_answer(db: sqlite3.Connection) -> None:
    store = ResultStore(db)
    save(store, "half", size_bytes=20_000)

    assert has(store, "half", 9_999) and not has(store, "half", 10_000)
    assert not has(store, "half", agent_id=AgentId("other"))
