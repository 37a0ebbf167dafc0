"""No turn of the leader grows with the cluster, whoever asks about the queue. Work is counted in calls, not timed."""

import cProfile
import json
from collections.abc import Callable
from typing import Any

import pytest
from msgspec.structs import replace

from mesos_actor.protocol.ids import Address, FrameworkId, OperationId, Role
from mesos_actor.protocol.labels import PRIORITY_LABEL
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.clients import Query, QueryResult
from mesos_actor.protocol.messages.scheduler import RequestDemand, Subscribe, Subscribed, Suppress
from mesos_actor.protocol.messages.values import Demand, FrameworkInfo
from mesos_actor.protocol.resources.bundle import Resources
from mesos_actor.protocol.task_state import TaskState
from tests.actors.master_world import World, task

TASKS_PER_HOST = 100
USERS = 20
MOST_CALLS = 800_000
"""Of one turn: about 0.1 s, and a fifth of the time after which the other masters elect a new leader."""
CLIENT = "peer:cli/client"


class CountingWorld(World):
    """While `turns` is a list, it gets the number of calls in each turn of the master."""

    turns: list[tuple[int, str]] | None = None

    def check(self) -> None:
        """The self-check visits every task."""

    def _turn(self, handler: Callable[..., None], *args: Any, principal: str = "local") -> list[Message]:
        turns = self.turns
        if turns is None:
            return super()._turn(handler, *args, principal=principal)

        self.turns = None
        with cProfile.Profile() as profile:
            sent = super()._turn(handler, *args, principal=principal)
        self.turns = turns
        turns.append((sum(entry.callcount for entry in profile.getstats()), str(args[-1])[:80]))
        return sent

    def add_waiting_job(self, name: str, user: str, demand: Demand, priority: int = 0) -> FrameworkId:
        address = Address(f"peer:{name}/framework")
        info = FrameworkInfo(name, failover_timeout_ms=60_000, labels={PRIORITY_LABEL: str(priority)})
        self.deliver(address, Subscribe(info, operation_id=OperationId(name)), user)
        subscribed, *_ = self.inbox.pop(address)
        assert isinstance(subscribed, Subscribed), subscribed
        job = subscribed.framework_id
        self.deliver(address, RequestDemand(job, (demand,)), user)
        return job

    def await_rows(self, what: str, **match: str) -> list[Any]:
        self.deliver(CLIENT, Query(OperationId("q"), what, match))
        for _ in range(30):
            if self.inbox[Address(CLIENT)]:
                break
            self.advance(100)
        return [json.loads(row) for row in self.one(CLIENT, QueryResult).rows]


def fill(world: CountingWorld, host_count: int) -> FrameworkId:
    """Fill so many hosts with tasks of different time limits."""
    filler = world.framework("f")
    for number in range(host_count):
        world.agent(f"h{number}", Resources.of(cpus=TASKS_PER_HOST, mem=TASKS_PER_HOST * 128))
        tasks = [
            replace(task(f"t{number}.{index}"), max_completion_ms=3_600_000 + 7_001 * (index * host_count + number))
            for index in range(TASKS_PER_HOST)
        ]
        world.launch(filler, world.offers("f"), *tasks)
    world.deliver("peer:f/framework", Suppress(filler))
    return filler


@pytest.mark.slow
@pytest.mark.parametrize(
    ("host_count", "job_count"), [(100, 500), pytest.param(500, 10_000, marks=pytest.mark.thorough)]
)
def test_no_turn_of_the_leader_grows_with_tasks_or_jobs(host_count: int, job_count: int) -> None:
    world = CountingWorld()
    filler = fill(world, host_count)
    waiting = []
    for number in range(job_count - 2):
        shape = Resources.of(cpus=2 + number % 7, mem=32 + number % 50)
        demand = Demand(Role("*"), shape, 1 + number % 3, gang=number % 5 == 0, pack=True, time_limit_ms=600_000)
        waiting.append(world.add_waiting_job(f"j{number}", f"user{number % USERS}", demand))
    assert len(world.master.cluster.frameworks[filler].tasks) == host_count * TASKS_PER_HOST

    turns = world.turns = []
    first, *_ = world.await_rows("queue")
    for what in ("status", "problems", "frameworks", "timeline", "shares", "demand"):
        world.await_rows(what)
    world.await_rows("why", framework_id=waiting[-1])

    # Capacity comes free, for which the leader plans; and an urgent job makes it look for victims.
    for number in range(3):
        entry = world.master.cluster.frameworks[filler].tasks[task(f"t0.{number}").task_id]
        world.update(filler, entry.agent_id, TaskState.FINISHED, entry.task_id, agent="h0")
    world.add_waiting_job("urgent", "cluster", Demand(Role("*"), Resources.of(cpus=50), 4, gang=True), priority=5)
    world.advance(2_000)

    assert first["place"] == 1 and first["start_us"]
    assert [turn for turn in turns if turn[0] > MOST_CALLS] == []


def test_a_new_waiting_job_costs_the_same_beside_many_others() -> None:
    def calls_beside(job_count: int) -> int:
        world = CountingWorld()
        world.agent("h", Resources.of(cpus=1, mem=128))
        demand = Demand(Role("*"), Resources.of(cpus=2), 1, key="t")
        for number in range(job_count):
            world.add_waiting_job(f"j{number}", "ann", demand)
        world.advance(100)

        turns = world.turns = []
        world.add_waiting_job("new", "ann", demand)
        world.advance(1)
        return sum(calls for calls, _ in turns)

    assert calls_beside(200) < 1.2 * calls_beside(20)
