"""A query with `until` is answered when its framework has started or is over."""

import json
from typing import Any

import pytest

from mesos_actor.actors.master_parts.inspection import held_queries
from mesos_actor.protocol.ids import OperationId
from mesos_actor.protocol.messages.agents import Pong
from mesos_actor.protocol.messages.questions import MAX_HOLD_MS, Query, QueryResult, Refused
from mesos_actor.protocol.messages.scheduler import Teardown
from tests.actors.master_world import World

CLIENT = "peer:c/client"


def hold(world: World, framework: str, until: str = "over", hold_ms: int = 5_000, principal: str = "cluster") -> None:
    query = Query(OperationId("q"), "frameworks", {"framework_id": framework}, until=until, hold_ms=hold_ms)
    world.deliver(CLIENT, query, principal)


def told(world: World) -> list[list[str]]:
    """The states in each answer since the last call."""
    return [[json.loads(row)["state"] for row in one.rows] for one in world.take(CLIENT, QueryResult)]


def test_the_end_is_told_once_the_last_task_has_stopped() -> None:
    world = World()
    framework, agent_id = world.run()
    hold(world, framework)
    world.deliver("peer:f/framework", Teardown(framework, OperationId("t")))
    assert told(world) == []

    world.deliver("tcp://a:1/agent", Pong(agent_id))
    assert told(world) == [["removed"]]
    world.advance(5_000)
    assert told(world) == []


def test_the_return_of_a_scheduler_is_told() -> None:
    world = World()
    framework = world.framework()
    world.lose_link("peer:f")
    hold(world, framework, "started")
    assert told(world) == []

    world.framework("g", framework)
    assert told(world) == [["active"]]


def test_a_query_is_not_held_if_its_condition_is_true_or_its_job_unknown() -> None:
    world = World()
    hold(world, world.framework(), "started")
    hold(world, "unknown")

    assert told(world) == [["active"], []]


@pytest.mark.parametrize(("hold_ms", "after_ms"), [(300, 300), (2**62, MAX_HOLD_MS)])
def test_the_present_row_is_told_when_the_time_is_up(hold_ms: int, after_ms: int) -> None:
    world = World()
    hold(world, world.framework(), hold_ms=hold_ms)
    world.advance(after_ms - 1)
    assert told(world) == []

    world.advance(1)
    assert told(world) == [["active"]]


def test_one_client_cannot_take_all_the_space_and_a_lost_link_frees_it(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(held_queries, "MAX_HELD", 4)
    world = World()
    framework = world.framework()
    for _ in range(2):
        for principal in ("ann", "ann", "bob"):
            hold(world, framework, principal=principal)
        assert told(world) == []
        hold(world, framework, principal="ann")
        assert told(world) == [["active"]]
        world.lose_link("peer:c")

    world.advance(5_000)
    assert told(world) == []


@pytest.mark.parametrize(
    "wrong", [{"until": "soon"}, {"until": ""}, {"hold_ms": 0}, {"what": "tasks"}, {"match": {}}, {"after": "1"}]
)
def test_an_invalid_wait_condition_is_refused(wrong: dict[str, Any]) -> None:
    world = World()
    right: dict[str, Any] = {"what": "frameworks", "match": {"framework_id": world.framework()}, "until": "over"}
    right["hold_ms"] = 1
    world.deliver(CLIENT, Query(OperationId("q"), **(right | wrong)))

    assert world.one(CLIENT, Refused).reason == "invalid"
