"""What is wrong with an agent reaches its master, and keeps work away from it."""

from typing import cast

from mesos_actor.actors.conditions import bounded, lasting
from mesos_actor.apps.cli.views.status_view import problem_lines, summary_lines
from mesos_actor.apps.terminal.style import PLAIN
from mesos_actor.protocol.ids import AgentId, Term
from mesos_actor.protocol.messages.agents import Ping, Pong, RegisterAgent
from mesos_actor.protocol.messages.bounds import MAX_CONDITION_TEXT, MAX_CONDITIONS
from mesos_actor.protocol.messages.containers import LaunchContainer, ReportCondition
from mesos_actor.protocol.messages.scheduler import Rescind
from mesos_actor.protocol.messages.values import Condition
from mesos_actor.protocol.rows.cluster import StatusRow
from mesos_actor.protocol.task_state import TaskState
from mesos_actor.testing import cluster
from tests.actors.agent_bench import M1, Bench, bench, command, launch, only, registered, run, updates
from tests.actors.master_world import World, task
from tests.simulation.cluster.sleeping_tasks import sleep
from tests.simulation.workloads import One

__all__ = ["bench"]

FULL = Condition("disk", "the disk is full", 1_000_000, True)
WORN = Condition("clock", "the clock is 3 s off", 1_000_000)


# -- the agent


def test_a_condition_is_told_at_once_and_with_every_pong(bench: Bench) -> None:
    told = bench.port(ReportCondition("disk", "the disk is full", True))
    assert told == [Pong(AgentId("c-S1"), conditions=(FULL,))]

    assert bench.port(ReportCondition("disk", "the disk is full", True)) == []  # nothing new
    bench.now_us += 5_000_000
    worse = Condition("disk", "it is fuller", FULL.since_us)
    assert only(Pong, bench.port(ReportCondition("disk", "it is fuller"))).conditions == (worse,)
    assert only(Pong, bench.tell(M1, Ping(Term(3)))).conditions == (worse,)
    assert bench.port(ReportCondition("disk")) == [Pong(AgentId("c-S1"))]
    assert bench.port(ReportCondition("disk")) == []


def test_an_agent_that_registers_says_what_is_wrong() -> None:
    bench = Bench()
    assert bench.port(ReportCondition("disk", "the disk is full", True)) == []  # nobody to tell yet

    assert only(RegisterAgent, bench.fire("register")).conditions == (FULL,)
    assert only(Pong, bench.tell(M1, registered())).conditions == (FULL,)


def test_others_cannot_say_what_is_wrong_with_an_agent(bench: Bench) -> None:
    assert bench.tell(M1, ReportCondition("disk", "the disk is full", True)) == []
    assert bench.agent.conditions.all == ()


def test_a_blocking_condition_drops_launches_in_flight_and_spares_running_tasks(bench: Bench) -> None:
    launch(bench, command("before"))
    bench.port(ReportCondition("disk", "the disk is full", True))

    messages = bench.tell(M1, run(command("before"), command("late")))

    assert updates(messages) == [("late", "DROPPED", "CONTAINER_LAUNCH_FAILED")]
    bench.port(ReportCondition("disk"))
    assert only(LaunchContainer, bench.tell(M1, run(command("later")))).container_id
    bench.tell(M1, registered())


# -- the master


def test_an_agent_that_launches_nothing_is_not_offered() -> None:
    world = World()
    framework, agent_id = world.framework(), world.agent()
    (offer,) = world.offers()
    assert offer.agent_id == agent_id

    world.deliver("tcp://a:1/agent", Pong(agent_id, conditions=(WORN,)))
    assert world.master.offers.get(offer.offer_id)  # that keeps nobody from launching
    world.deliver("tcp://a:1/agent", Pong(agent_id, conditions=(WORN, FULL)))
    rescinded = world.one("peer:f/framework", Rescind)
    assert rescinded.offer_ids == (offer.offer_id,)
    assert rescinded.reason == "agent-not-ready"
    world.launch(framework, [offer], task("late"))
    assert [(one.task_id, one.state) for one in world.updates()] == [("late", TaskState.DROPPED)]
    world.advance(10_000)
    assert world.offers() == []

    world.deliver("tcp://a:1/agent", Pong(agent_id))
    assert [one.agent_id for one in world.offers()] == [agent_id]


def test_a_condition_survives_reregistration_and_failover() -> None:
    world = World()
    framework, agent_id = world.framework(), world.agent()
    for _ in range(2):
        world.lose_link("tcp://a:1")
        again = RegisterAgent(world.agent_info("a"), "reg-a", agent_id, term=world.master.term, conditions=(FULL,))
        world.deliver("tcp://a:1/agent", again)
        assert world.offers() == []
        world.start()
        world.framework(framework_id=framework)
    world.agent(agent_id=agent_id)
    assert [one.agent_id for one in world.offers()] == [agent_id]


def test_operators_see_kind_text_and_age() -> None:
    world = World()
    framework, agent_id = world.framework(), world.agent()
    since_us = world.now_us - 90_000_000
    world.deliver("tcp://a:1/agent", Pong(agent_id, conditions=(Condition("disk", "it is full", since_us, True),)))

    (agent,) = world.ask("agents")
    assert agent["conditions"] == [
        {"kind": "disk", "text": "it is full", "since_us": since_us, "blocks_launches": True}
    ]
    (status,) = cast(list[StatusRow], world.ask("status"))
    assert status["warnings"] == ["a: it is full (for 1 min)"]
    assert " ".join([*problem_lines(status), *summary_lines(status, PLAIN)]).lower().count("it is full") == 1
    (refusal,) = (row for row in world.ask("why", framework_id=framework) if row["kind"] == "agent")
    assert refusal["reason"] == "agent-not-ready"
    assert refusal["text"] == "the host starts nothing: it is full (for 1 min)"


def test_stored_conditions_are_bounded() -> None:
    long = Condition("k" * 1_000, "x" * 100_000, 1, True)

    kept = bounded((long,) * 100)

    assert len(kept) == MAX_CONDITIONS
    assert all(len(one.kind) + len(one.text) <= MAX_CONDITION_TEXT and one.blocks_launches for one in kept)
    assert [lasting(0, seconds * 1_000_000) for seconds in (-5, 59, 61, 7_200, 200_000)] == [
        "for 0 s",
        "for 59 s",
        "for 1 min",
        "for 2 h",
        "for 2 d",
    ]


# -- a cluster


def test_work_waits_for_an_agent_to_get_well() -> None:
    sim = cluster(agents=1, seed=1)
    sim.agents[0].host.post("agent", ReportCondition("disk", "the disk is full", True))
    sim.run(1)
    mine = sim.add_framework(lambda: One(sleep(1)))
    sim.run(60)
    assert mine.states("t") == []

    sim.agents[0].host.post("agent", ReportCondition("disk"))
    sim.until(lambda: TaskState.FINISHED in mine.states("t"), 10)
    sim.check()
