"""A registration of any size reaches the leader, and so does the reply."""

from collections.abc import Sequence

import msgspec
import pytest

from mesos_actor.actors.agent_parts import registration
from mesos_actor.actors.executor import Executor
from mesos_actor.actors.framework import Framework, executor_task
from mesos_actor.actors.master_parts.membership import agents
from mesos_actor.actors.master_parts.membership import agents as registration_parts
from mesos_actor.protocol.messages.agents import (
    Ping,
    RegisterAgent,
    Registered,
    RegistrationPart,
    RegistrationPartReceived,
)
from mesos_actor.protocol.messages.bounds import MAX_EXECUTOR_BYTES
from mesos_actor.protocol.messages.scheduler import Refused
from mesos_actor.protocol.messages.values import Offer, Task
from mesos_actor.protocol.ownership import AGENT_PRINCIPAL
from mesos_actor.protocol.resources.bundle import Resources
from mesos_actor.protocol.task_state import TaskState
from mesos_actor.testing import cluster
from tests.actors.master_world import World, task
from tests.repetitions import thorough
from tests.simulation.chaos import chores_day
from tests.simulation.workloads import worker

A, B = "tcp://a:1/agent", "tcp://b:1/agent"
SMALL = Resources.of(cpus=0.1, mem=32)


class Idle(Executor):
    def on_launch(self, task: Task) -> None:
        self.update(task.task_id, TaskState.RUNNING)


class LargeExecutors(Framework):
    """Starts five executors with almost the most data that one may have."""

    count = 0

    def on_offers(self, offers: Sequence[Offer]) -> None:
        if self.count < 5:
            self.count += 1
            info = msgspec.structs.replace(
                worker(f"w{self.count}"), resources=SMALL, data=bytes(MAX_EXECUTOR_BYTES - 1_000)
            )
            self.accept(offers[0], [executor_task(f"t{self.count}", info, SMALL)], refuse_s=0)


@pytest.mark.slow
@pytest.mark.parametrize("in_parts", [True, False])
def test_an_agent_with_more_than_a_message_to_report_registers_again_only_in_parts(
    monkeypatch: pytest.MonkeyPatch, in_parts: bool
) -> None:
    if not in_parts:
        monkeypatch.setattr(registration, "MAX_REQUEST_BYTES", 1 << 30)
    sim = cluster(agents=1, invariants=in_parts, tolerate_failures=not in_parts)
    for n in range(1, 6):
        sim.add_executor(f"w{n}", Idle)
    sim.add_framework(LargeExecutors)
    sim.until(lambda: len(sim.agents[0].actor.workload.containers) == 5)

    sim.faults.crash("master-0", at_s=sim.now_s + 1, restart_after_s=1)
    sim.run(4)

    assert [len(agent.tasks) for agent in sim.leader.cluster.agents.values()] == [5 if in_parts else 0]


@pytest.mark.slow
@pytest.mark.parametrize("seed", [0, *thorough(range(1, 4))])
def test_drawn_faults_break_nothing_if_every_registration_has_parts(monkeypatch: pytest.MonkeyPatch, seed: int) -> None:
    monkeypatch.setattr(registration, "MAX_REQUEST_BYTES", 0)
    monkeypatch.setattr(registration, "PART_BYTES", 300)

    chores_day(seed)


def halves(world: World, name: str = "a", attempt: int = 7) -> tuple[RegistrationPart, RegistrationPart]:
    data = msgspec.msgpack.encode(RegisterAgent(world.agent_info(name), f"reg-{name}", attempt=attempt))
    return RegistrationPart(attempt, 0, data[:50]), RegistrationPart(attempt, 50, data[50:], is_last=True)


def test_repeated_and_stale_parts_are_ignored() -> None:
    world = World()
    (first, last), (_, stale) = halves(world), halves(world, attempt=6)

    for part in (last, first, first, stale):
        world.deliver(A, part)
    assert world.inbox[A] == [RegistrationPartReceived(7, 50)]
    world.deliver(A, last)

    assert world.one(A, Registered).attempt == 7


def test_the_parts_of_a_lost_link_and_the_largest_above_the_limit_are_forgotten(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(registration_parts, "MAX_UNFINISHED_BYTES", 110)
    world = World()
    first, last = halves(world)
    world.deliver(A, first)
    world.lose_link("tcp://a:1")
    world.deliver(A, last)
    assert world.take(A, Registered) == []

    world.deliver(B, RegistrationPart(1, 0, bytes(70)))
    world.deliver(A, first)
    world.deliver(B, RegistrationPart(1, 70, b"", is_last=True))
    world.deliver(A, last)

    assert len(world.take(A, Registered)) == 1
    assert world.take(B, Refused) == []


def test_parts_gain_a_sender_nothing_that_a_whole_registration_would_not() -> None:
    world = World()
    world.deliver(A, halves(world)[0], principal="alice")
    assert world.one(A, Refused).reason == "unauthorized"

    for part in halves(world, "b"):
        world.deliver(A, part, principal=f"{AGENT_PRINCIPAL}a")
    assert world.one(A, Refused).reason == "unauthorized"

    world.deliver(A, RegistrationPart(8, 0, msgspec.msgpack.encode(Ping(world.master.term)), is_last=True))
    assert "is no RegisterAgent" in world.one(A, Refused).text
    assert world.master.cluster.agents == {}


def test_an_agent_that_lacks_more_tasks_than_a_reply_names_must_register_again(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(agents, "MAX_MISSING_TASKS", 2)
    world = World()
    agent_id, framework = world.agent(), world.framework()
    world.launch(framework, world.offers(), *map(task, "tuv"))
    world.take(A, Ping)

    world.agent(agent_id=agent_id)

    reply, ping = world.inbox[A]
    assert isinstance(reply, Registered) and reply.missing_tasks == reply.launched
    assert len(reply.launched) == 2
    assert ping == Ping(world.master.term, connected=False)
