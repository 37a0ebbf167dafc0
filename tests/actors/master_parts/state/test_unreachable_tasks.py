"""Tasks that somebody was told to wait for."""

import pytest

from mesos_actor.actors.master_parts.state import unreachable_tasks as module
from mesos_actor.actors.master_parts.state.unreachable_tasks import UnreachableTasks
from mesos_actor.protocol.ids import AgentId, FrameworkId, Principal, TaskId

ANN, BOB = Principal("ann"), Principal("bob")
F, G = FrameworkId("f"), FrameworkId("g")
S0, S1 = AgentId("s0"), AgentId("s1")
T, U, V = TaskId("t"), TaskId("u"), TaskId("v")


def test_an_agent_answers_once_for_all_that_was_awaited_with_it() -> None:
    awaited = UnreachableTasks()
    for framework_id, task_id, agent_id in ((F, T, S0), (G, T, S0), (F, U, S1), (F, T, S0)):
        awaited.add(ANN, framework_id, task_id, agent_id)

    assert awaited.pop(S0) == [(F, T), (G, T)]
    assert awaited.pop(S0) == []
    assert awaited.pop(S1) == [(F, U)]


def test_a_client_that_asks_much_displaces_only_its_own(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(module, "MAX_AWAITED", 2)
    awaited = UnreachableTasks()
    awaited.add(BOB, G, T, S0)
    awaited.add(BOB, G, TaskId("x" * 1_000), S0)
    for framework_id, task_id, agent_id in ((F, T, S0), (F, U, S1), (F, V, S0), (F, V, S0)):
        awaited.add(ANN, framework_id, task_id, agent_id)

    assert awaited.pop(S0) == [(G, T), (F, V)]
    assert awaited.pop(S1) == [(F, U)]
