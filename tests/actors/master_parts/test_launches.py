"""Which tasks of one launch the master sends to the agent, and which it refuses."""

from typing import Any

import pytest
from msgspec.structs import replace

from mesos_actor.actors.settings import MasterSettings
from mesos_actor.protocol.messages.access import AccessTable
from mesos_actor.protocol.messages.agents import RunTasks
from mesos_actor.protocol.messages.scheduler import OperationResult
from mesos_actor.protocol.messages.values import Command, Task
from mesos_actor.protocol.resources.bundle import Resources
from tests.actors.master_parts.task_samples import HALF, A, F, executor
from tests.actors.master_world import World, task
from tests.protocol.access_rules import rule


def launched(*tasks: Task, **settings: Any) -> tuple[list[Task], dict[str, str]]:
    """Let a team launch these on four processors. Returns what the agent gets, and why the others were refused."""
    world = World(MasterSettings(**settings))
    world.master.cluster.access.load(AccessTable((rule("eve", users="lab", roles="*"),), enforced=True))
    world.agent()
    framework = world.framework(principal="eve")
    world.launch(framework, world.offers(), *tasks)
    sent = [one for request in world.take(A, RunTasks) for one in request.tasks]
    return sent, {status.task_id: status.message for status in world.updates()}


@pytest.mark.parametrize(("group", "expected"), [("", ["root"]), ("g", ["own", "root"])])
def test_a_forbidden_task_takes_its_group_with_it_and_no_other_task(group: str, expected: list[str]) -> None:
    _, refused = launched(task("own", group=group), task("root", group=group, command=Command(("x",), user="root")))

    assert list(refused) == expected
    assert all("may not run tasks as 'root'" in text for text in refused.values())


def test_an_executor_needs_its_own_resources_also_among_many_equal_tasks() -> None:
    first, *others = (task(f"t{n}", HALF) for n in range(4))
    large = task("large", HALF, executor=executor(resources=Resources.of(cpus=3.5, mem=64)))

    sent, refused = launched(first, large, *others)

    assert len(sent) == 4
    assert list(refused) == ["large"]


def test_a_queued_task_without_a_predecessor_is_launched_normally() -> None:
    assert launched(task(queued=True)) == ([task()], {})


@pytest.mark.parametrize(("group", "count", "expected"), [("", 3, 2), ("g", 3, 0), ("g", 2, 2)])
def test_the_owners_limit_drops_a_group_whole(group: str, count: int, expected: int) -> None:
    sent, refused = launched(*(task(f"t{n}", group=group) for n in range(count)), max_tasks_per_principal=2)

    assert len(sent) == expected
    assert len(refused) == count - expected
    assert all("max_tasks_per_principal (2)" in text for text in refused.values())


def test_a_task_is_not_launched_without_its_secret() -> None:
    sent, refused = launched(task(command=Command(("x",), secrets=("token",))))

    assert sent == [] and "has no secret 'token'" in refused["t"]


def test_the_answer_to_a_launch_counts_the_tasks_beyond_the_owners_limit() -> None:
    world = World(MasterSettings(max_tasks_per_principal=2))
    world.agent()
    framework, (offer,) = world.framework(principal="eve"), world.offers()

    world.accept(framework, [offer.offer_id], *map(task, "abc"), operation_id="o")

    expected = "1 of 3 tasks refused: The task would exceed max_tasks_per_principal (2)"
    assert world.one(F, OperationResult).text == expected


@pytest.mark.parametrize("principal", ["eve", "cluster"])
def test_no_task_is_launched_that_would_outlast_its_host(principal: str) -> None:
    world = World()
    agent_id, framework = world.agent(), world.framework(principal=principal)
    agent = world.master.cluster.agents[agent_id]
    agent.info = replace(agent.info, ends_us=world.now_us + 600_000_000)

    world.launch(framework, world.offers(), task(max_completion_ms=3_600_000))

    (status,) = world.updates()
    assert "before a task's time limit" in status.message


@pytest.mark.parametrize("principal", ["eve", "cluster"])
def test_an_executor_that_is_being_preempted_gets_no_task(principal: str) -> None:
    world = World()
    agent_id, framework = world.agent(), world.framework(principal=principal)
    world.launch(framework, world.offers(), task("first", executor=executor()))
    (entry,) = world.master.cluster.agents[agent_id].executors[framework].values()
    entry.preempted_until_us = world.now_us + 1
    (offer,) = world.offers()

    world.accept(framework, [offer.offer_id], task("late", executor=executor()), operation_id="o")

    assert world.one(F, OperationResult).text == "1 of 1 tasks refused: The task's executor is being preempted"
