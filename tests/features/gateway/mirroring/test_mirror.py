"""A gateway's copy of the cluster's state, and the events that its changes mean."""

import pytest

from mesos_actor.actors.settings import MasterSettings
from mesos_actor.features.gateway.mirroring.mirror import (
    Event,
    FrameworkAdded,
    FrameworkRemoved,
    FrameworkUpdated,
    Mirror,
    Restarted,
    TaskAdded,
    TaskUpdated,
)
from mesos_actor.protocol.ids import FrameworkId, OperationId, Role
from mesos_actor.protocol.messages.scheduler import Teardown
from mesos_actor.protocol.messages.watching import Changes
from mesos_actor.protocol.task_state import TaskState
from tests.actors.master_world import ONE, World, report, task
from tests.features.gateway.gateway_world import follow


def told(events: list[Event]) -> list[str]:
    """Each event in a word or two."""
    words = []
    for event in events:
        match event:
            case TaskAdded(_, history):
                words.append(f"added {history[-1][1]}")
            case TaskUpdated(_, transition):
                words.append(transition[1])
            case _:
                words.append(type(event).__name__)
    return words


def test_every_transition_is_told_once_and_in_order() -> None:
    world, mirror = World(), Mirror()
    assert told(follow(world, mirror)) == [Restarted.__name__]
    framework, agent_id = world.run()
    world.update(framework, agent_id, TaskState.STARTING)
    assert told(follow(world, mirror)) == ["AgentAdded", "FrameworkAdded", "added STAGING", "STARTING"]

    world.update(framework, agent_id, TaskState.RUNNING, number=1, after=0)
    world.update(framework, agent_id, TaskState.FINISHED, number=2, after=1)
    assert told(follow(world, mirror)) == ["RUNNING", "FINISHED"]

    for number in range(3):
        world.acknowledge(framework, agent_id, number=number)
    assert follow(world, mirror) == []
    (row,) = mirror.state.frameworks[framework].ended.values()
    assert row.place == "ended"


def test_a_task_that_was_never_seen_alive_is_told_from_its_launch() -> None:
    world, mirror = World(MasterSettings(max_completed_tasks_per_framework=0)), Mirror()
    follow(world, mirror)
    framework, agent_id = world.run()
    world.update(framework, agent_id, TaskState.FINISHED)
    world.acknowledge(framework, agent_id)

    assert told(follow(world, mirror))[-2:] == ["added STAGING", "FINISHED"]
    assert not mirror.state.tasks


@pytest.mark.slow
def test_an_agent_that_goes_out_of_reach_takes_its_tasks_along_and_back() -> None:
    world, mirror = World(), Mirror()
    framework, agent_id = world.run()
    world.update(framework, agent_id, TaskState.RUNNING)
    follow(world, mirror)
    world.lose_link("tcp://a:1")
    assert follow(world, mirror) == []
    assert mirror.state.agents[agent_id].row.state == "disconnected"

    world.advance(world.settings.reregister_window_ms + 10_000)
    assert told(follow(world, mirror))[:2] == ["UNREACHABLE", "AgentRemoved"]
    assert mirror.state.agents[agent_id].row.state == "unreachable"


@pytest.mark.slow
def test_what_a_returning_agent_runs_is_told_before_the_agent() -> None:
    world, mirror = World(), Mirror()
    agent_id = world.agent()
    framework = world.framework(failover_ms=10**9)
    world.launch(framework, world.offers(), task())
    world.update(framework, agent_id, TaskState.RUNNING)
    world.lose_link("tcp://a:1")
    world.advance(world.settings.reregister_window_ms + 10_000)
    follow(world, mirror)
    assert [row.place for row in mirror.state.tasks.values()] == ["unreachable"]

    world.agent(agent_id=agent_id, tasks=[report(framework)])

    assert told(follow(world, mirror)) == ["added RUNNING", "AgentAdded"]


def test_frameworks_come_again_and_go() -> None:
    world, mirror = World(), Mirror()
    follow(world, mirror)
    framework = world.framework()
    added = follow(world, mirror)
    world.advance(5)
    world.framework(framework_id=framework, node="peer:other")
    updated = follow(world, mirror)
    world.deliver("peer:cli/client", Teardown(framework, OperationId("x")))
    removed = follow(world, mirror)

    assert [type(event) for event in (*added, *updated, *removed)] == [
        FrameworkAdded,
        FrameworkUpdated,
        FrameworkRemoved,
    ]
    assert mirror.state.frameworks[framework].row.unregistered_us > 0


def test_a_removed_frameworks_tasks_end_first() -> None:
    world, mirror = World(), Mirror()
    framework, _ = world.run()
    follow(world, mirror)

    world.deliver("peer:cli/client", Teardown(framework, OperationId("x")))

    assert told(follow(world, mirror)) == ["KILLED", "FrameworkRemoved"]


def test_an_agent_knows_what_is_held_and_offered() -> None:
    world, mirror = World(), Mirror()
    _, agent_id = world.run()
    follow(world, mirror)

    agent = mirror.state.agents[agent_id]
    assert agent.allocated() == {Role("*"): ONE}
    assert agent.offered() == {Role("*"): agent.row.info.resources - ONE}
    assert agent.states == {TaskState.STAGING: 1}


def test_an_answer_to_another_question_changes_nothing() -> None:
    world, mirror = World(), Mirror()
    world.run()
    follow(world, mirror)
    before = dict(mirror.state.frameworks)

    stale = Changes(OperationId("watch-0"), mirror.question.term, 7, no_frameworks=(FrameworkId(next(iter(before))),))

    assert mirror.apply(stale) == []
    assert mirror.state.frameworks == before
