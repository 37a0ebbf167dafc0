"""An address that cannot be right for others, and a link that keeps breaking, are problems that name the host."""

import json
from typing import Any

import pytest
from msgspec.structs import replace

from mesos_actor.actors.master_parts.problems.addresses import SHOWN_US
from mesos_actor.actors.settings import MasterSettings
from mesos_actor.protocol.ids import Address, AgentId, OperationId
from mesos_actor.protocol.messages.agents import RegisterAgent, Registered, ShutdownAgent
from mesos_actor.protocol.messages.clients import Query, QueryResult
from tests.actors.master_world import World, task

PATIENT = MasterSettings(max_missed_pings=1_000)


def join(world: World, name: str, host: str, has_restarted: bool = False) -> Address:
    """Connect anew, as the transport does it: the link that had this name ends first."""
    world.lose_link(f"tcp://{host}:5052")
    where, known = Address(f"tcp://{host}:5052/agent"), world.master.led.cluster.agent_with.get(f"reg-{name}")
    info, agent_id = replace(world.agent_info(name), address=where), known.agent_id if known else AgentId("")
    world.inbox[where].clear()
    world.deliver(where, RegisterAgent(info, f"reg-{name}", agent_id, term=world.master.term, reports=-has_restarted))
    return where


def problems(world: World) -> list[Any]:
    world.deliver("peer:x/client", Query(OperationId("q"), "problems"))
    found = map(json.loads, world.one("peer:x/client", QueryResult).rows)
    return [row for row in found if row["kind"] != "agent-disconnected"]


def test_loopback_is_a_problem_until_the_agent_announces_another_address() -> None:
    world = World()
    join(world, "a", "127.0.0.1")
    assert [row["title"] for row in problems(world)] == ["Other hosts cannot reach a"]

    world.lose_link("tcp://127.0.0.1:5052")
    join(world, "a", "10.0.0.1")
    assert problems(world) == []


def test_of_two_agents_that_displace_each_other_the_newer_is_shut_down() -> None:
    world = World(PATIENT)
    for name in "ababa":
        assert world.take(join(world, name, "172.17.0.2"), Registered)

    assert "on a and b both announce" in world.one(join(world, "b", "172.17.0.2"), ShutdownAgent).text
    assert world.take(join(world, "a", "172.17.0.2"), Registered)
    assert [row["title"] for row in problems(world)] == ["a, b announce the same address"]
    assert world.take(join(world, "b", "b.example"), Registered)
    assert problems(world) == []


def test_agents_that_take_turns_at_one_address_are_welcome() -> None:
    world = World(PATIENT)
    for name in "abababab":
        assert world.take(join(world, name, "10.0.0.1", has_restarted=True), Registered)
        world.advance(20_000)
    assert problems(world) == []


@pytest.mark.parametrize(("second", "is_problem"), [("1.1.1.1", False), ("2.2.2.2", True), ("192.168.1.2", True)])
def test_two_hosts_that_announce_one_address_are_a_problem(second: str, is_problem: bool) -> None:
    origins = {"tcp://192.168.1.2:1": "1.1.1.1", "tcp://192.168.1.2:2": second}
    world = World()
    world.ctx.origin_of = lambda node: origins.get(node, "")
    for name, node in zip("ab", origins, strict=True):
        info = replace(world.agent_info(name), address=Address(f"{node}/agent"))
        world.deliver(info.address, RegisterAgent(info, f"reg-{name}", term=world.master.term))

    assert [row["kind"] for row in problems(world)] == ["agent-address-shared"] * is_problem


@pytest.mark.slow
@pytest.mark.parametrize(("launches", "cause"), [(True, "large packets are lost"), (False, "the agent kept running")])
def test_a_link_that_keeps_breaking_is_a_problem_for_a_while(launches: bool, cause: str) -> None:
    world = World(PATIENT)
    join(world, "a", "10.0.0.1")
    framework = world.framework()
    for number in range(3):
        assert problems(world) == []
        world.advance(8_000)
        if launches:
            world.launch(framework, world.offers(), task(f"t{number}"))
        join(world, "a", "10.0.0.1")

    (problem,) = problems(world)
    assert problem["title"] == "The link to a keeps breaking" and cause in problem["text"]
    world.advance(SHOWN_US // 1_000)
    assert problems(world) == []


def test_agent_restarts_do_not_count_as_broken_links() -> None:
    world = World()
    for _ in range(5):
        join(world, "a", "10.0.0.1", has_restarted=True)
    assert problems(world) == []
