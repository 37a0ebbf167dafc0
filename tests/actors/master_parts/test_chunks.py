"""What is worth more work than one turn has time for is done in chunks, others' messages between, in order."""

import pytest
from msgspec.structs import replace

from mesos_actor.actors.master_parts import chunks as master_chunks
from mesos_actor.actors.master_parts import sessions as postponed
from mesos_actor.actors.master_parts.launches import TASKS_PER_TURN
from mesos_actor.actors.master_parts.offers import DECLINES_PER_TURN
from mesos_actor.protocol.ids import Address, AgentId, FrameworkId, OperationId, TaskId
from mesos_actor.protocol.messages.agents import (
    KillTask,
    RegisterAgent,
    Registered,
    RunTasks,
    ShutdownAgent,
    ShutdownFramework,
)
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.clients import MarkAgentGone
from mesos_actor.protocol.messages.scheduler import (
    Accept,
    Decline,
    Kill,
    OperationResult,
    Refused,
    Subscribe,
    Teardown,
    Update,
)
from mesos_actor.protocol.messages.values import Filters, FrameworkInfo, Launch, Task
from mesos_actor.protocol.resources.bundle import Resources
from mesos_actor.protocol.task_state import Reason, TaskState
from tests.actors.master_world import World, report, task

AGENT, F = Address("tcp://a:1/agent"), Address("peer:f/framework")
SMALL = Resources.parse("cpus:0.001")
MANY = 2 * TASKS_PER_TURN + 7


def holding(cpus: float = 4) -> tuple[World, FrameworkId, Accept]:
    """A framework that accepts an offer with more tasks than one turn launches; nothing is sent yet."""
    world = World()
    world.agent("a", Resources.of(cpus=str(cpus), mem=1024))
    framework = world.framework()
    (offer,) = world.offers()
    tasks = tuple(task(f"t{number}", SMALL) for number in range(MANY))
    return world, framework, Accept(framework, (offer.offer_id,), (Launch(tasks, OperationId("o")),), Filters(0))


def one_turn(world: World, message: Message) -> None:
    """Handle this, and nothing that is due after it."""
    world.tell(F, message)


def launched(world: World) -> list[int]:
    return [len(message.tasks) for message in world.take(AGENT, RunTasks)]


def test_many_tasks_are_launched_in_chunks_and_answered_once() -> None:
    world, _, accept = holding()

    one_turn(world, accept)
    assert launched(world) == [TASKS_PER_TURN]
    world.advance(100)

    assert launched(world) == [TASKS_PER_TURN, 7]
    assert world.one(F, OperationResult) == OperationResult(OperationId("o"), ok=True)
    assert not world.master.led.sessions.postponed


def test_the_answer_counts_the_tasks_of_all_chunks() -> None:
    world, _, accept = holding(cpus=0.4)

    world.deliver(F, accept)
    world.advance(100)

    result = next(m for m in world.inbox[F] if isinstance(m, OperationResult))
    assert not result.ok
    assert result.text.startswith(f"{MANY - 400} of {MANY} tasks refused: Total resources")
    errors = [m.status for m in world.take(F, Update)]
    assert {status.state for status in errors} == {TaskState.ERROR}
    assert len(errors) == MANY - 400


def test_a_kill_waits_for_the_launch_of_its_task() -> None:
    world, framework, accept = holding()
    last = TaskId(f"t{MANY - 1}")

    one_turn(world, accept)
    one_turn(world, Kill(framework, last))
    assert world.take(F, Update) == []
    world.advance(100)

    assert [m.task_id for m in world.take(AGENT, KillTask)] == [last]


def test_pending_launches_are_dropped_when_their_agent_is_lost() -> None:
    world, _, accept = holding()

    one_turn(world, accept)
    world.lose_link("tcp://a:1")
    world.advance(100)

    states = [m.status for m in world.take(F, Update)]
    assert {(s.state, s.reason) for s in states} == {(TaskState.DROPPED, Reason.AGENT_DISCONNECTED)}
    assert len(states) == MANY - TASKS_PER_TURN


def test_nothing_goes_on_for_a_framework_that_went_away() -> None:
    world, _, accept = holding()

    one_turn(world, accept)
    world.lose_link("peer:f")
    world.advance(100)

    assert launched(world) == [TASKS_PER_TURN]
    assert not world.master.led.sessions.postponed


def test_an_accept_without_an_offer_is_answered_in_chunks_too() -> None:
    world, framework, accept = holding()
    void = Accept(framework, (accept.offer_ids[0], accept.offer_ids[0]), accept.operations)

    one_turn(world, void)
    assert len(world.take(F, Update)) == TASKS_PER_TURN
    world.advance(100)

    assert len(world.take(F, Update)) == MANY - TASKS_PER_TURN


def test_long_accepts_on_many_agents_at_once_all_launch() -> None:
    world = World()
    for number in range(8):
        world.agent(f"a{number}")
    framework = world.framework()

    for offer in world.offers():
        tasks = tuple(task(f"{offer.hostname}-{number}", SMALL) for number in range(TASKS_PER_TURN + 1))
        one_turn(world, Accept(framework, (offer.offer_id,), (Launch(tasks),)))
    world.advance(100)

    assert not world.take(F, Refused)
    assert len(world.master.led.cluster.frameworks[framework].tasks) == 8 * (TASKS_PER_TURN + 1)


def test_long_accepts_that_are_under_way_have_a_limit_on_memory(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(postponed, "MAX_PRINCIPAL_BYTES", 10_000)
    world, framework, accept = holding()
    void = Accept(framework, (), accept.operations)

    for _ in range(2):
        one_turn(world, void)

    refused = world.one(F, Refused)
    assert refused.reason == "full"
    assert refused.about == "Accept"


def test_many_offers_are_declined_in_chunks() -> None:
    world = World()
    for number in range(3):
        world.agent(f"a{number}")
    framework = world.framework()
    ids = tuple(offer.offer_id for offer in world.offers())
    strange = (ids[0],) * DECLINES_PER_TURN

    one_turn(world, Decline(framework, strange + ids, Filters(5_000)))
    assert len(world.master.offers) == 2
    world.advance(100)

    assert len(world.master.offers) == 0


@pytest.mark.parametrize("tasks", [(), (task("t"),)])
def test_a_short_accept_is_done_at_once(tasks: tuple[Task, ...]) -> None:
    world, framework, accept = holding()

    one_turn(world, Accept(framework, accept.offer_ids, (Launch(tasks),)))

    assert not world.master.led.sessions.postponed
    assert launched(world) == ([1] if tasks else [])


# -- agents and frameworks with very many tasks

CHUNK, KNOWN = 10, 25


@pytest.fixture
def small(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(master_chunks, "TASKS_PER_CHUNK", CHUNK)


def returning(world: World, agent_id: AgentId, framework: FrameworkId, count: int = KNOWN) -> RegisterAgent:
    tasks = tuple(report(framework, f"t{number}", resources=SMALL) for number in range(count))
    info = world.agent_info("a")
    return RegisterAgent(
        info, "reg-a", agent_id, world.master.led.facts.cluster_id, tasks, term=world.master.term, attempt=7
    )


def serving() -> tuple[World, FrameworkId, AgentId]:
    """An agent that is back with many tasks of a framework."""
    world = World()
    agent_id, framework = world.agent("a"), world.framework()
    world.lose_link("tcp://a:1")
    world.deliver(AGENT, returning(world, agent_id, framework))
    world.advance(100)
    world.inbox.clear()
    return world, framework, agent_id


@pytest.mark.usefixtures("small")
def test_an_agent_with_many_tasks_is_taken_in_between_other_messages() -> None:
    world = World()
    agent_id, framework = world.agent("a"), world.framework()
    world.lose_link("tcp://a:1")
    world.inbox.clear()

    world.deliver(AGENT, returning(world, agent_id, framework))
    assert len(world.ask("status")) == 1
    assert world.take(AGENT, Registered) == []
    world.advance(100)

    assert [(m.attempt, m.missing_tasks) for m in world.take(AGENT, Registered)] == [(7, ())]
    assert len(world.master.cluster.frameworks[framework].tasks) == KNOWN
    assert str(world.master.cluster.in_use(world.master.cluster.agents[agent_id])) == "cpus:0.025"
    assert not world.master.led.chunks._under_way


@pytest.mark.usefixtures("small")
def test_an_agent_that_is_lost_while_it_is_taken_in_begins_anew() -> None:
    world = World()
    agent_id, framework = world.agent("a"), world.framework()
    world.lose_link("tcp://a:1")
    world.inbox.clear()
    for at in range(6):
        world.deliver(AGENT, returning(world, agent_id, framework))
        world.advance(5 * at)
        world.lose_link("tcp://a:1")
        world.advance(100)
        assert world.take(AGENT, Registered) == []
        assert not world.master.cluster.agents[agent_id].connected
        assert not world.master.led.agents._open

    world.deliver(AGENT, returning(world, agent_id, framework))
    world.advance(100)
    assert len(world.take(AGENT, Registered)) == 1


@pytest.mark.usefixtures("small")
def test_a_wrong_task_in_a_later_chunk_keeps_the_agent_out() -> None:
    world = World()
    agent_id, framework = world.agent("a"), world.framework()
    world.lose_link("tcp://a:1")
    good = returning(world, agent_id, framework)
    world.deliver(AGENT, replace(good, tasks=good.tasks + good.tasks[:1]))
    world.advance(100)

    assert world.one(AGENT, Refused).text == f"Task 't0' of framework {framework} is reported twice"
    assert not world.master.cluster.frameworks[framework].tasks


@pytest.mark.usefixtures("small")
def test_what_a_returning_agent_does_not_name_is_found_in_chunks() -> None:
    world, framework, agent_id = serving()
    world.deliver(AGENT, returning(world, agent_id, framework, count=1))
    world.advance(100)

    (answer,) = world.take(AGENT, Registered)
    assert len(answer.missing_tasks) == KNOWN - 1


@pytest.mark.usefixtures("small")
def test_a_framework_with_many_tasks_is_removed_between_other_messages() -> None:
    world, framework, agent_id = serving()

    one_turn(world, Teardown(framework, OperationId("o")))
    assert len(world.master.cluster.frameworks[framework].tasks) == KNOWN - CHUNK
    world.deliver(F, Subscribe(FrameworkInfo("f"), framework))
    assert world.one(F, Refused).reason == "removed"
    assert len(world.take(AGENT, ShutdownFramework)) == 1
    world.advance(100)

    assert world.one(F, OperationResult).ok
    assert framework in world.master.cluster.removed
    assert not world.master.cluster.agents[agent_id].used


@pytest.mark.usefixtures("small")
def test_an_agent_with_many_tasks_is_lost_between_other_messages() -> None:
    world, framework, agent_id = serving()

    world.deliver("peer:cli/client", MarkAgentGone(OperationId("gone"), agent_id))
    first = len(world.take(F, Update))
    world.deliver(AGENT, returning(world, agent_id, framework))
    assert world.take(AGENT, Registered) == [], "it is judged anew when it is known to be lost"
    world.advance(100)

    assert first == CHUNK
    assert first + len(world.take(F, Update)) == KNOWN
    assert world.one("peer:cli/client", OperationResult).ok
    assert world.one(AGENT, ShutdownAgent).end_tasks


@pytest.mark.slow
@pytest.mark.usefixtures("small")
def test_each_task_of_an_agent_that_was_unreachable_is_told_once_though_it_is_lost_half_way() -> None:
    world, framework, agent_id = serving()
    world.lose_link("tcp://a:1")
    world.advance(world.settings.reregister_window_ms + 1_000)
    world.advance(100)
    assert len(world.take(F, Update)) == KNOWN  # unreachable

    world.deliver(AGENT, returning(world, agent_id, framework))
    world.advance(12)
    world.lose_link("tcp://a:1")
    told = world.take(F, Update)
    assert 0 < len(told) < KNOWN
    world.deliver(AGENT, returning(world, agent_id, framework))
    world.advance(100)

    told += world.take(F, Update)
    assert {message.status.reason for message in told} == {Reason.AGENT_REREGISTERED}
    assert sorted(message.status.task_id for message in told) == sorted(f"t{number}" for number in range(KNOWN))


@pytest.mark.usefixtures("small")
def test_a_framework_that_is_removed_while_its_agent_is_taken_in_ends_there() -> None:
    world = World()
    agent_id = world.agent("a")
    for at in range(8):
        world.lose_link("tcp://a:1")
        framework = world.framework(f"f{at}")
        world.deliver(AGENT, returning(world, agent_id, framework))
        world.advance(5 * at)
        world.inbox.clear()
        world.deliver(F, Teardown(framework, OperationId("o")))
        world.advance(200)

        assert len(world.take(AGENT, ShutdownFramework)) == 1
        assert not world.master.cluster.agents[agent_id].tasks


@pytest.mark.usefixtures("small")
def test_an_operator_who_asks_while_an_agent_is_taken_out_is_told_to_ask_again() -> None:
    world, _, agent_id = serving()
    world.deliver("peer:cli/client", MarkAgentGone(OperationId("gone"), agent_id))
    world.deliver("peer:other/client", MarkAgentGone(OperationId("gone"), agent_id))

    assert world.one("peer:other/client", OperationResult).reason == "unavailable"
