"""No handler costs more than its message is worth: each message, as big as its types allow, through each actor that
takes it from outside.

Work is counted, not timed, so that a busy machine changes nothing: every call, of Python or of C, that a handler makes;
texts that stand for ids are compared by Python code, so that a search in a long tuple counts as what it is.
"""

import dataclasses
import sys
from collections.abc import Callable
from typing import Any, NamedTuple

import pytest

from mesos_actor.actors.actor import ActorLike, Context
from mesos_actor.actors.agent import Agent
from mesos_actor.actors.executor import ExecutorActor
from mesos_actor.actors.framework_parts.driver import FrameworkActor
from mesos_actor.actors.master import Master
from mesos_actor.protocol.ids import Address, Node, Principal, Role
from mesos_actor.protocol.messages import MESSAGES, agents, clients, executors, scheduler
from mesos_actor.protocol.messages.agents import ReconcileTasks, RegisterAgent, RunTasks
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.bounds import MAX_FEW
from mesos_actor.protocol.messages.containers import ReadFile
from mesos_actor.protocol.messages.executors import LaunchTasks
from mesos_actor.protocol.messages.scheduler import Accept, Revive, Subscribe, Suppress
from mesos_actor.protocol.resources.bundle import Resources
from tests.actors import agent_bench, executor_bench
from tests.actors.framework_parts import driver_bench
from tests.actors.master_world import World
from tests.biggest import Biggest, Counted

MOST_CALLS = 400_000
"""Of one handler: 20 to 50 ms."""
SIZE = 2_000
"""Items with which growth is measured: a quarter of them must not cost less than a sixth."""
FEW_CALLS = 500
"""Growth is not looked at below this."""
OUTSIDE = {module.__name__ for module in (agents, clients, executors, scheduler)} | {ReadFile.__module__}
BY_TRUSTED = {cls for cls in MESSAGES.values() if cls.__module__ == agents.__name__} | {LaunchTasks}
"""Masters and agents say how much there is, and cut it themselves; only growth is judged."""
LONG = {Accept, LaunchTasks, ReconcileTasks, RegisterAgent, Revive, RunTasks, Subscribe, Suppress}
"""What takes above a quarter of a second to try."""


class Stage(NamedTuple):
    """An actor in the middle of its work, and what is said to it by whom."""

    actor: ActorLike
    ctx: Context
    sender: Address
    biggest: Biggest


def master(cls: type[Message]) -> Stage:
    """Leads, with an agent, and a framework of as many roles as one may have that holds an offer."""
    world = World()
    world.check = lambda: None
    agent_id = world.agent("a", Resources.parse("cpus:4000;mem:4096000"))
    roles = tuple(f"r{number:03}" for number in range(MAX_FEW if "oles" in str(cls.__annotations__) else 2))
    framework_id = world.framework("f", roles=roles)
    known = {
        "framework_id": framework_id,
        "agent_id": agent_id,
        "offer_ids": (world.offers()[0].offer_id,),
        "roles": tuple(map(Role, roles)),
        "role": roles[0],
        "term": world.master.term,
        "what": "tasks",
    }
    ctx = Context("master", Node("tcp://m:1"), world.now_us, world.rng)
    ctx.principal = Principal("cluster")
    sender = Address("tcp://a:1/agent" if cls in BY_TRUSTED else "peer:f/framework")
    return Stage(world.master, ctx, sender, Biggest(known, Counted))


def agent(cls: type[Message]) -> Stage:
    """Takes part, with an executor that has registered and one task of it."""
    bench = agent_bench.Bench()
    bench.tell(agent_bench.M1, agent_bench.registered())
    container_id = agent_bench.launch(bench, agent_bench.custom("t"))
    known = {
        "framework_id": agent_bench.F,
        "executor_id": agent_bench.RUNNER.executor_id,
        "container_id": container_id,
        "term": 3,
        "what": "usage",
    }
    of_executor = cls.__module__ == executors.__name__
    sender = agent_bench.EXECUTOR if of_executor else agent_bench.M1
    return Stage(
        bench.agent,
        dataclasses.replace(bench.ctx, principal=Principal("cluster"), effects=[]),
        sender,
        Biggest(known, Counted),
    )


def framework(cls: type[Message]) -> Stage:
    """Is registered, and its author does nothing."""
    bench = driver_bench.Bench()
    bench.register()
    return Stage(bench.driver, bench.ctx, driver_bench.M1, Biggest({}))


def executor(cls: type[Message]) -> Stage:
    """Is registered, and its author does nothing."""
    bench = executor_bench.Bench()
    bench.register()
    return Stage(bench.driver, bench.ctx, executor_bench.AGENT, Biggest({}, Counted))


def calls_of(stage: Stage, message: Message) -> int:
    """How many calls it takes to handle this."""
    count = 0

    def note(_frame: Any, event: str, _argument: Any) -> None:
        nonlocal count
        count += event in ("call", "c_call")

    sys.setprofile(note)
    try:
        stage.actor.on_message(stage.ctx, stage.sender, message)
    finally:
        sys.setprofile(None)
    return count


def work(make: Callable[[type[Message]], Stage], cls: type[Message], path: str, size: int) -> int:
    """The calls for a message that has so much at `path`, to an actor that has seen nothing else."""
    stage = make(cls)
    growth = next(g for g in stage.biggest.growths(cls) if g.path == path)
    return calls_of(stage, growth.make(min(size, growth.bound)))


def cases() -> list[Any]:
    kinds = ((master, Master), (agent, Agent), (framework, FrameworkActor), (executor, ExecutorActor))
    return [
        pytest.param(make, cls, id=f"{make.__name__}-{cls.__name__}", marks=[pytest.mark.slow] if cls in LONG else [])
        for make, actor in kinds
        for cls in actor.handlers
        if cls.__module__ in OUTSIDE
    ]


@pytest.mark.parametrize(("make", "cls"), cases())
def test_the_work_for_each_message_is_bounded(make: Callable[[type[Message]], Stage], cls: type[Message]) -> None:
    found = []
    for growth in make(cls).biggest.growths(cls):
        size = min(SIZE, growth.bound)
        whole = work(make, cls, growth.path, size)
        if whole <= FEW_CALLS and whole * growth.bound <= MOST_CALLS * size:
            continue
        quarter = work(make, cls, growth.path, size // 4)
        if whole > FEW_CALLS and whole > 6 * quarter:
            found.append(f"{growth.path}: {quarter} calls for {size // 4}, {whole} for {size}")
        if whole * growth.bound > MOST_CALLS * size and cls not in BY_TRUSTED:
            most = work(make, cls, growth.path, growth.bound)
            if most > MOST_CALLS:
                found.append(f"{growth.path}: {most} calls for {growth.bound}")

    assert found == []
