"""The life of a task as the master sees it: offers, accept, launch, updates, acknowledgement, kill, reconciliation."""

from typing import Any

import pytest
from msgspec.structs import replace

from mesos_actor.actors.settings import MasterSettings
from mesos_actor.protocol.ids import Address, AgentId, ExecutorId, FrameworkId, OfferId, OperationId, Role, TaskId
from mesos_actor.protocol.messages.agents import (
    AcknowledgeUpdate,
    KillTaken,
    KillTask,
    Ping,
    RunTasks,
    ShutdownFramework,
)
from mesos_actor.protocol.messages.clients import KillByOperator
from mesos_actor.protocol.messages.scheduler import (
    Accept,
    AcknowledgeArray,
    ArrayFinished,
    Decline,
    ExecutorLost,
    FromExecutor,
    Kill,
    Offers,
    OperationResult,
    Reconcile,
    Refused,
    RequestDemand,
    Rescind,
    Revive,
    Subscribe,
    Suppress,
    ToExecutor,
    Update,
)
from mesos_actor.protocol.messages.values import (
    ArrayName,
    Demand,
    Filters,
    FrameworkInfo,
    InstanceEnd,
    Launch,
    Status,
)
from mesos_actor.protocol.resources.bundle import Resources
from mesos_actor.protocol.task_state import Reason, Source, TaskState
from tests.actors.master_parts.task_samples import HALF, A, F, executor
from tests.actors.master_world import FOUR, ONE, World, report, status_of, task

# -- the whole way


def test_a_task_lives_from_offer_to_acknowledged_end() -> None:
    world = World()
    agent_id = world.agent()
    framework = world.framework()
    [offer] = world.offers()
    assert agent_id == offer.agent_id
    assert offer.hostname == "a"
    assert offer.role == "*"
    assert offer.resources == FOUR

    world.launch(framework, [offer], task("t"))
    run = world.one(A, RunTasks)
    assert (task("t"),) == run.tasks
    assert run.role == "*"
    assert run.term == 1

    world.update(framework, agent_id, TaskState.RUNNING, number=0)
    assert [s.state for s in world.updates()] == [TaskState.RUNNING]
    world.acknowledge(framework, agent_id, number=0)
    world.update(framework, agent_id, TaskState.FINISHED, number=1)
    [end] = world.updates()
    assert end.state == TaskState.FINISHED
    assert end.update_id == "t.c:1"
    world.acknowledge(framework, agent_id, number=1)

    acknowledged = [m.update_id for m in world.take(A, AcknowledgeUpdate)]
    assert acknowledged == ["t.c:0", "t.c:1"]
    assert world.master.cluster.frameworks[framework].tasks == {}
    assert [row["state"] for row in world.ask("tasks")] == ["FINISHED"]
    assert world.ask("status")[0]["used"] == {}


def test_what_a_launch_leaves_over_is_offered_again_in_the_same_turn() -> None:
    world = World()
    world.agent()
    framework = world.framework()

    world.launch(framework, world.offers(), task("t"))

    assert [offer.resources for offer in world.offers()] == [FOUR - ONE]


def test_resources_come_free_with_the_latest_state_and_are_offered_in_the_same_turn() -> None:
    world = World()
    agent_id = world.agent(resources=ONE)
    framework = world.framework()
    world.launch(framework, world.offers(), task("t"))

    world.update(framework, agent_id, TaskState.RUNNING, latest="FINISHED")

    sent = world.inbox[Address(F)]
    update = next(m for m in sent if isinstance(m, Update))
    assert update.status.state == TaskState.RUNNING
    assert update.latest_state == ""
    assert [offer.resources for offer in world.offers()] == [ONE]
    assert len(world.master.cluster.frameworks[framework].tasks) == 1


# -- offers


def test_an_offer_nobody_answers_is_rescinded() -> None:
    world = World(MasterSettings(offer_timeout_ms=1_000))
    world.agent()
    world.framework()
    [offer] = world.offers()

    world.advance(1_100)

    rescind = world.one(F, Rescind)
    assert (offer.offer_id,) == rescind.offer_ids
    assert rescind.reason == "timed-out"
    world.advance(5_100)
    assert len(world.offers()) == 1


def test_decline_filters_for_as_long_as_it_says() -> None:
    world = World()
    world.agent()
    framework = world.framework()
    [offer] = world.offers()

    world.deliver(F, Decline(framework, (offer.offer_id,), Filters(3_000)))

    world.advance(2_900)
    assert world.offers() == []
    world.advance(200)
    assert len(world.offers()) == 1


def test_decline_ignores_offers_that_are_void_or_of_others() -> None:
    world = World()
    world.agent()
    framework, other = world.framework(), world.framework("g")
    [offer] = world.offers()

    world.deliver("peer:g/framework", Decline(other, (offer.offer_id, OfferId("nonsense"))))

    assert len(world.master.offers) == 1
    world.deliver(F, Decline(framework, (offer.offer_id,), Filters(0)))
    [again] = world.master.offers.all()
    assert again.offer.offer_id != offer.offer_id


def test_suppress_and_revive() -> None:
    world = World()
    framework = world.framework()
    world.deliver(F, Suppress(framework))
    world.agent()
    assert world.offers() == []

    world.deliver(F, Revive(framework))

    assert len(world.offers()) == 1


@pytest.mark.parametrize("kind", [Suppress, Revive])
def test_suppress_and_revive_refuse_roles_of_others(kind: Any) -> None:
    world = World()
    framework = world.framework()

    world.deliver(F, kind(framework, (Role("ads"),)))

    assert world.one(F, Refused).text == "Role 'ads' is not one of the framework's roles"


def test_demand_reaches_the_allocator_or_is_refused_by_name() -> None:
    world = World()
    framework = world.framework()
    good = Demand(Role("*"), ONE, 3)
    world.deliver(F, RequestDemand(framework, (good,)))
    pending = world.scheduling.state.frameworks[framework].jobs[good.role].pending
    assert pending is not None and pending.demands == [good]

    world.deliver(F, RequestDemand(framework, (Demand(Role("*"), ONE, -1),)))

    assert world.one(F, Refused).text == "Demand's 'count' must be from 0 to 1000000000, not -1"


# -- accept: the offer list


def drops(world: World) -> list[tuple[str, str, str, str]]:
    return [(s.task_id, s.state.value, s.reason.value, s.message) for s in world.updates()]


def test_no_offers() -> None:
    world = World()
    framework = world.framework()

    world.accept(framework, (), task())

    text = "Task launched with invalid offers: No offers specified"
    assert [("t", "DROPPED", "INVALID_OFFERS", text)] == drops(world)


def test_an_offer_cannot_be_used_twice() -> None:
    world = World()
    world.agent()
    framework = world.framework()
    [offer] = world.offers()
    world.launch(framework, [offer], task("t1"))

    world.launch(framework, [offer], task("t2"), task("t3"))

    text = f"Task launched with invalid offers: Offer {offer.offer_id} is no longer valid"
    assert [("t2", "DROPPED", "INVALID_OFFERS", text), ("t3", "DROPPED", "INVALID_OFFERS", text)] == drops(world)


def test_a_repeated_accept_does_not_drop_what_the_first_one_launched() -> None:
    world = World()
    world.agent()
    framework = world.framework()
    [offer] = world.offers()
    world.launch(framework, [offer], task("t"))

    world.launch(framework, [offer], task("t"))

    assert [state for _, state, _, _ in drops(world)] == ["STAGING"]


def test_a_repeated_accept_does_not_overtake_an_executors_result() -> None:
    world = World()
    agent_id = world.agent()
    framework = world.framework()
    [offer] = world.offers()
    world.launch(framework, [offer], task("t", executor=executor()))
    end = replace(status_of("t", TaskState.FINISHED, agent_id), source=Source.EXECUTOR, data=b"result")
    world.deliver(A, Update(framework, end))
    world.updates()  # lost on its way to the framework

    world.launch(framework, [offer], task("t", executor=executor()))
    world.deliver(A, Update(framework, end))  # the agent repeats it

    updates = world.updates()
    assert {status.data for status in updates} == {b"result"}
    assert end in updates


def test_a_repeated_accept_is_answered_with_the_end_of_a_command() -> None:
    world = World()
    agent_id = world.agent()
    framework = world.framework()
    [offer] = world.offers()
    world.launch(framework, [offer], task("t"))
    world.update(framework, agent_id, TaskState.FINISHED)
    world.updates()  # lost on its way to the framework

    world.launch(framework, [offer], task("t"))

    assert [status.state for status in world.updates()] == [TaskState.FINISHED]


def test_a_repeated_accept_is_answered_while_an_executors_task_runs() -> None:
    world = World()
    agent_id = world.agent()
    framework = world.framework()
    [offer] = world.offers()
    world.launch(framework, [offer], task("t", executor=executor()))
    world.update(framework, agent_id, TaskState.RUNNING)
    world.updates()  # lost on its way to the framework

    world.launch(framework, [offer], task("t", executor=executor()))

    assert [status.state for status in world.updates()] == [TaskState.RUNNING]


def after_a_failover(state: TaskState, executor_id: str) -> tuple[World, FrameworkId, AgentId]:
    """The new leader knows the task's first update from the agent's registration alone."""
    world = World()
    agent_id = world.agent()
    framework = world.framework()
    world.start()
    world.framework(framework_id=framework)
    history = ((1, state, "", ""),)
    reported = report(framework, state=state, executor_id=executor_id, update_id="t.c:0", history=history)
    world.agent(agent_id=agent_id, tasks=[reported])
    world.updates()
    return world, framework, agent_id


@pytest.mark.parametrize("executor_id", ["e", ""])
def test_an_end_that_is_acknowledged_before_the_agent_repeats_it_is_forgotten(executor_id: str) -> None:
    world, framework, agent_id = after_a_failover(TaskState.FINISHED, executor_id)

    world.acknowledge(framework, agent_id)
    world.deliver(F, Reconcile(framework, ((TaskId("t"), agent_id),)))
    world.advance(1)

    assert [status.state for status in world.updates()] == [TaskState.GONE]


def test_the_late_acknowledgement_of_a_start_leaves_the_result() -> None:
    world, framework, agent_id = after_a_failover(TaskState.RUNNING, "e")
    end = replace(status_of("t", TaskState.FINISHED, agent_id, 1), source=Source.EXECUTOR, data=b"result")
    world.deliver(A, Update(framework, end))
    world.updates()  # lost on its way to the framework

    world.acknowledge(framework, agent_id)
    world.deliver(F, Reconcile(framework, ((TaskId("t"), agent_id),)))
    world.advance(1)

    assert [status.data for status in world.updates()] == [b"result"]


def test_valid_offers_of_an_invalid_list_come_back_without_a_filter() -> None:
    world = World()
    world.agent()
    framework = world.framework()
    [offer] = world.offers()

    world.accept(framework, (offer.offer_id, OfferId("x")), task(), refuse_ms=60_000, operation_id="o")

    sent = world.inbox[Address(F)]
    text = "Task launched with invalid offers: Offer x is no longer valid"
    assert [OperationResult(OperationId("o"), False, "invalid", text)] == [
        m for m in sent if isinstance(m, OperationResult)
    ]
    assert [o.resources for m in sent if isinstance(m, Offers) for o in m.offers] == [FOUR]


def test_offers_of_another_framework_stay_with_it() -> None:
    world = World()
    world.agent()
    world.framework()
    other = world.framework("g")
    [offer] = world.offers()

    world.accept(other, (offer.offer_id,), task(), name="g")

    [status] = world.updates("g")
    assert status.message == (
        f"Task launched with invalid offers: Offer {offer.offer_id} has invalid framework {offer_framework(world)}"
        f" while framework {other} is expected"
    )
    assert len(world.master.offers) == 1


def offer_framework(world: World) -> FrameworkId:
    return next(iter(world.master.offers.all())).framework_id


def test_offers_of_two_agents_cannot_be_aggregated() -> None:
    world = World()
    one, two = world.agent("a"), world.agent("b")
    framework = world.framework()
    first, second = world.offers()

    world.launch(framework, [first, second], task())

    assert [
        "Task launched with invalid offers: Aggregated offers must belong to one single agent."
        f" Offer {second.offer_id} uses agent {two} and agent {one}"
    ] == [text for _, _, _, text in drops(world)]


def test_offers_of_one_agent_are_used_together() -> None:
    world = World()
    world.agent(resources=Resources.parse("cpus:1;mem:128"))
    framework = world.framework()
    [first] = world.offers()
    bigger = Resources.parse("cpus:3;mem:384")
    world.master.scheduling.update_agent(first.agent_id, bigger, None)
    world.advance(1_100)
    [second] = world.offers()

    world.launch(framework, [first, second], task("t", bigger))

    assert tuple(t.task_id for t in world.one(A, RunTasks).tasks) == ("t",)


@pytest.mark.parametrize(
    ("lose", "reason", "text"),
    [
        ("link", Reason.AGENT_DISCONNECTED, "Agent disconnected"),
        ("pings", Reason.AGENT_REMOVED, "Agent removed"),
    ],
)
def test_an_accept_that_crosses_the_loss_of_its_agent_is_told_so(lose: str, reason: Reason, text: str) -> None:
    world = World(MasterSettings(max_missed_pings=1, ping_interval_ms=100))
    world.agent()
    framework = world.framework()
    [offer] = world.offers()
    world.lose_link("tcp://a:1") if lose == "link" else world.advance(300)
    world.take(F, Rescind)

    world.launch(framework, [offer], task())

    assert [("t", "DROPPED", reason.value, text)] == drops(world)


# -- accept: the tasks


def test_a_bad_task_is_an_error_and_the_others_are_launched() -> None:
    world = World()
    world.agent()
    framework = world.framework()
    [offer] = world.offers()

    world.accept(framework, (offer.offer_id,), task("good"), task("bad", Resources()), task("fine"), operation_id="o")

    sent = list(world.inbox[Address(F)])
    assert [t.task_id for t in world.one(A, RunTasks).tasks] == ["good", "fine"]
    text = "1 of 3 tasks refused: Task uses no resources"
    assert OperationResult(OperationId("o"), False, "invalid", text) in sent
    [(task_id, state, reason, message)] = drops(world)
    assert task_id == "bad"
    assert state == "ERROR"
    assert reason == "TASK_INVALID"
    assert message == "Task uses no resources"
    assert [row["text"] for row in world.ask("why", task_id="bad")] == ["Task uses no resources"]


def test_a_valid_launch_with_an_id_is_answered() -> None:
    world = World()
    world.agent()
    framework = world.framework()
    [offer] = world.offers()

    world.accept(framework, (offer.offer_id,), task(), operation_id="o")

    assert OperationResult(OperationId("o"), True) == world.one(F, OperationResult)


def test_duplicate_ids_are_errors() -> None:
    world = World()
    world.agent()
    framework = world.framework()

    world.launch(framework, world.offers(), task("t"), task("t"))

    assert drops(world) == [("t", "ERROR", "TASK_INVALID", "Task has duplicate ID: t")]


def test_more_than_the_offer_holds_is_an_error() -> None:
    world = World()
    world.agent(resources=ONE)
    framework = world.framework()

    world.launch(framework, world.offers(), task("t1"), task("t2", Resources.parse("cpus:0.1")))

    assert [text for _, _, _, text in drops(world)] == [
        "Total resources cpus:0.1 required by task and its executor is more than available "
    ]


@pytest.mark.parametrize(
    ("cpus", "refused", "rest"),
    [
        ("0.5 0.5 0.5 0.5 0.5 0.5", [], "cpus:1"),
        ("1 1 1 1 1 1", ["t4", "t5"], ""),
        ("1 1 0.5 1 1 0.25", ["t4"], "cpus:0.25"),
        ("5 1 1 3 1 1", ["t0", "t3"], ""),
    ],
)
def test_a_large_launch_is_accounted_task_by_task(cpus: str, refused: list[str], rest: str) -> None:
    world = World()
    world.agent(resources=Resources.parse("cpus:4;mem:64"))
    framework = world.framework()
    tasks = [task(f"t{at}", Resources.of(cpus=amount)) for at, amount in enumerate(cpus.split())]

    world.launch(framework, world.offers(), *tasks)

    assert [task_id for task_id, *_ in drops(world)] == refused
    [agent] = world.master.led.cluster.agents.values()
    assert list(agent.used.values()) == [Resources.of(cpus=4) - Resources.parse(rest)]


def test_too_many_tasks_of_one_framework_are_errors() -> None:
    world = World(MasterSettings(max_tasks_per_framework=1))
    world.agent()
    framework = world.framework()

    world.launch(framework, world.offers(), task("t1"), task("t2"))

    assert [text for _, _, _, text in drops(world)] == [
        "The job has 1 tasks, which is the limit; wait for tasks to end"
    ]


# -- custom executors


def test_an_executor_is_counted_once_and_offered_as_running() -> None:
    world = World()
    agent_id = world.agent()
    framework = world.framework()
    world.launch(framework, world.offers(), task("t1", executor=executor()), task("t2", executor=executor()))

    [offer] = world.offers()
    assert offer.resources == FOUR - ONE - ONE - HALF
    assert offer.executor_ids == ("e",)
    for task_id in ("t1", "t2"):
        world.update(framework, agent_id, TaskState.FAILED, task_id)
    world.deliver(A, ExecutorLost(agent_id, ExecutorId("e"), 1, framework_id=framework))
    assert [more.resources for more in world.offers()] == [ONE, ONE, HALF]


def test_another_executor_under_the_same_id_is_an_error() -> None:
    world = World()
    world.agent()
    framework = world.framework()

    other = task("t2", executor=executor(data=b"x"))
    world.launch(framework, world.offers(), task("t1", executor=executor()), other)

    [(task_id, state, _, text)] = drops(world)
    assert task_id == "t2"
    assert state == "ERROR"
    assert text == "ExecutorInfo is not compatible with existing ExecutorInfo with same ExecutorID: 'e'"


def test_messages_pass_between_framework_and_executor() -> None:
    world = World()
    agent_id = world.agent()
    framework = world.framework()
    there = ToExecutor(framework, agent_id, ExecutorId("e"), b"ping")
    back = FromExecutor(framework, agent_id, ExecutorId("e"), b"pong")

    world.deliver(F, there)
    world.deliver(A, back)

    assert there == world.one(A, ToExecutor)
    assert back == world.one(F, FromExecutor)


def test_an_executor_that_is_needed_again_stays_counted() -> None:
    world = World()
    agent_id = world.agent()
    framework = world.framework()
    world.launch(framework, world.offers(), task("t1", executor=executor()))
    world.launch(framework, world.offers(), task("t2", executor=executor()))
    world.update(framework, agent_id, TaskState.FAILED, "t1")

    world.deliver(A, ExecutorLost(agent_id, ExecutorId("e"), 1, framework_id=framework))

    assert world.master.cluster.in_use(world.master.cluster.agents[agent_id]) == ONE + HALF
    assert len(world.take(F, ExecutorLost)) == 1


def test_an_executor_that_was_never_started_is_not_counted() -> None:
    world = World()
    agent_id = world.agent()
    framework = world.framework()
    world.launch(framework, world.offers(), task("t1", executor=executor()), task("t2", executor=executor()))

    world.update(framework, agent_id, TaskState.DROPPED, "t1")
    assert world.master.cluster.in_use(world.master.cluster.agents[agent_id]) == ONE + HALF
    world.update(framework, agent_id, TaskState.DROPPED, "t2")

    assert world.master.cluster.agents[agent_id].used == {}


def test_an_executor_that_ran_is_counted_although_a_later_task_was_dropped() -> None:
    world = World()
    agent_id = world.agent()
    framework = world.framework()
    world.launch(framework, world.offers(), task("t1", executor=executor()))
    world.update(framework, agent_id, TaskState.FINISHED, "t1")
    world.acknowledge(framework, agent_id, "t1")
    world.launch(framework, world.offers()[:1], task("t2", executor=executor()))

    world.update(framework, agent_id, TaskState.DROPPED, "t2")

    assert world.master.cluster.in_use(world.master.cluster.agents[agent_id]) == HALF


# -- updates


def test_the_first_terminal_state_stays() -> None:
    world = World()
    framework, agent_id = world.run()
    world.update(framework, agent_id, TaskState.FAILED, number=0)

    world.update(framework, agent_id, TaskState.RUNNING, number=1)

    assert world.master.cluster.frameworks[framework].tasks[TaskId("t")].state == TaskState.FAILED


def test_an_update_of_an_unknown_process_is_answered_with_register_again() -> None:
    world = World()
    framework, agent_id = world.run()

    world.deliver("tcp://evil:1/agent", Update(framework, status_of("t", TaskState.FINISHED, agent_id)))

    assert not world.one("tcp://evil:1/agent", Ping).connected
    assert world.updates() == []


def test_an_update_in_another_agents_name_is_ignored() -> None:
    world = World()
    framework, agent_id = world.run()
    world.agent("b")

    world.deliver("tcp://b:1/agent", Update(framework, status_of("t", TaskState.FINISHED, agent_id)))
    world.deliver("tcp://b:1/agent", Update(framework, status_of("t", TaskState.FINISHED, AgentId(""))))

    assert world.master.cluster.frameworks[framework].tasks[TaskId("t")].state == TaskState.STAGING
    assert world.updates() == []


@pytest.mark.parametrize("state", [TaskState.UNREACHABLE, TaskState.UNKNOWN])
def test_states_that_only_a_master_can_know_are_ignored(state: TaskState) -> None:
    world = World()
    framework, agent_id = world.run()

    world.update(framework, agent_id, state)

    assert world.updates() == []
    world.update(framework, agent_id, TaskState.RUNNING, latest=state)
    assert world.master.cluster.frameworks[framework].tasks[TaskId("t")].state is TaskState.RUNNING


def test_an_update_for_a_removed_framework_ends_it_on_the_agent() -> None:
    world = World()
    agent_id = world.agent()

    world.update(FrameworkId("nobody"), agent_id, TaskState.RUNNING)

    assert world.one(A, ShutdownFramework).framework_id == "nobody"


def test_a_framework_that_comes_back_hears_at_once_what_it_has_not_acknowledged() -> None:
    world = World()
    framework, agent_id = world.run()
    world.update(framework, agent_id, TaskState.RUNNING, number=0)
    world.acknowledge(framework, agent_id, number=0)
    world.lose_link("peer:f")
    world.update(framework, agent_id, TaskState.FINISHED, number=1, after=0)
    assert [s.state for s in world.updates()] == [TaskState.RUNNING]

    world.framework(framework_id=framework)

    [status] = world.updates()
    assert status.state == TaskState.FINISHED
    assert status.update_id == "t.c:1"
    assert status.after_update_id == ""


def test_an_end_that_is_told_once_waits_for_the_framework() -> None:
    """It was told STAGING of a task that its agent had refused, and nothing more."""
    world = World()
    framework, agent_id = world.run()
    world.lose_link("peer:f")
    refused = Status(TaskId("t"), TaskState.DROPPED, Source.AGENT, agent_id=agent_id)
    world.deliver(A, Update(framework, refused))

    world.framework(framework_id=framework)
    world.deliver(F, Reconcile(framework, ((TaskId("t"), agent_id),)))

    assert [status.state for status in world.updates()] == [TaskState.DROPPED]


def test_an_update_that_overtook_another_waits_for_it() -> None:
    """The framework heard FINISHED, then asked, and was told RUNNING."""
    world = World()
    framework, agent_id = world.run()

    world.update(framework, agent_id, TaskState.FINISHED, number=1, after=0)
    assert world.updates() == []
    assert world.master.cluster.frameworks[framework].tasks[TaskId("t")].state is TaskState.FINISHED

    world.update(framework, agent_id, TaskState.RUNNING, number=0, latest=TaskState.FINISHED)
    world.update(framework, agent_id, TaskState.FINISHED, number=1, after=0)
    assert [status.state for status in world.updates()] == [TaskState.RUNNING, TaskState.FINISHED]


def test_acknowledging_a_later_update_acknowledges_the_earlier_ones() -> None:
    world = World()
    framework, agent_id = world.run()
    world.update(framework, agent_id, TaskState.RUNNING, number=0)
    world.update(framework, agent_id, TaskState.FINISHED, number=1, after=0)

    world.acknowledge(framework, agent_id, number=1)

    assert world.master.cluster.frameworks[framework].tasks == {}


def test_an_update_whose_predecessor_was_lost_does_not_count_as_delivered() -> None:
    world = World()
    framework, agent_id = world.run()

    world.update(framework, agent_id, TaskState.FINISHED, number=1, after=0)

    entry = world.master.cluster.frameworks[framework].tasks[TaskId("t")]
    assert entry.state == TaskState.FINISHED
    assert entry.forwarded == TaskState.STAGING
    assert entry.waiting == []
    world.update(framework, agent_id, TaskState.RUNNING, number=0)
    world.update(framework, agent_id, TaskState.FINISHED, number=1, after=0)
    entry = world.master.cluster.frameworks[framework].tasks[TaskId("t")]
    assert entry.forwarded == TaskState.FINISHED
    assert len(entry.waiting) == 2


def test_a_repeated_update_is_passed_on_but_noted_once() -> None:
    world = World()
    framework, agent_id = world.run()
    world.update(framework, agent_id, TaskState.RUNNING)

    world.update(framework, agent_id, TaskState.RUNNING)

    assert len(world.updates()) == 2
    entry = world.master.cluster.frameworks[framework].tasks[TaskId("t")]
    assert len(entry.waiting) == 1
    assert len(entry.history) == 2


# -- kill


def test_kill_goes_to_the_agent_and_is_repeated_when_it_returns() -> None:
    world = World()
    framework, agent_id = world.run()
    world.deliver(F, Kill(framework, TaskId("t"), grace_ms=7, operation_id=OperationId("k")))
    assert world.one(A, KillTask).grace_ms == 7
    assert world.one(F, OperationResult).ok

    world.lose_link("tcp://a:1")
    world.agent(agent_id=agent_id, tasks=[])

    assert world.one(A, KillTask).grace_ms == 7


def test_kill_while_the_agent_is_away_waits_for_it() -> None:
    world = World()
    framework, agent_id = world.run()
    world.lose_link("tcp://a:1")

    world.deliver(F, Kill(framework, TaskId("t")))

    assert world.take(A, KillTask) == []
    world.agent(agent_id=agent_id)
    assert world.one(A, KillTask).grace_ms == -1


def test_kill_of_an_unknown_task_is_answered_like_a_question() -> None:
    world = World()
    framework = world.framework()

    world.deliver(F, Kill(framework, TaskId("t"), operation_id=OperationId("k")))

    sent = world.inbox[Address(F)]
    assert next(m.reason for m in sent if isinstance(m, OperationResult)) == "unknown-task"
    [status] = world.updates()
    assert status.state == TaskState.UNKNOWN
    assert status.reason == Reason.RECONCILIATION
    assert status.update_id == ""


def test_kill_with_the_wrong_agent_is_ignored() -> None:
    world = World()
    framework, _ = world.run()

    world.deliver(F, Kill(framework, TaskId("t"), AgentId("other")))

    assert world.take(A, KillTask) == []


def test_an_operator_kills_by_task_id() -> None:
    world = World()
    world.run()

    world.deliver("peer:cli/client", KillByOperator(OperationId("k"), TaskId("t"), grace_ms=0))

    request = world.one(A, KillTask)
    assert request.grace_ms == 0
    assert request.killed_by == "cluster"
    assert world.take("peer:cli/client", OperationResult) == [], "the agent may not have heard of it"
    world.deliver(A, KillTaken(request.framework_id, request.task_id))
    assert world.one("peer:cli/client", OperationResult).ok


def test_the_end_of_a_task_answers_the_request_to_kill_it() -> None:
    world = World()
    framework, agent_id = world.run()
    world.deliver("peer:cli/client", KillByOperator(OperationId("k"), TaskId("t")))
    world.update(framework, agent_id, TaskState.KILLED)
    world.advance(500)

    assert world.one("peer:cli/client", OperationResult).ok


def test_a_request_that_no_agent_confirms_is_refused_and_repeated() -> None:
    world = World()
    world.run()
    world.lose_link("tcp://a:1")
    for _ in range(3):  # an operator asks again while there is no answer
        world.deliver("peer:cli/client", KillByOperator(OperationId("k"), TaskId("t")))
        world.advance(1_100)

    result = world.one("peer:cli/client", OperationResult)
    assert result.ok is False
    assert result.reason == "unavailable"
    assert "has not confirmed" in result.text
    assert not world.master.led.kills.requests


@pytest.mark.parametrize(("by_operator", "killer"), [(True, "cluster"), (False, "")])
def test_a_kill_by_another_principal_names_that_principal(by_operator: bool, killer: str) -> None:
    world = World()
    framework, agent_id = world.run()
    request = KillByOperator(OperationId("k"), TaskId("t")) if by_operator else Kill(framework, TaskId("t"))
    world.deliver("peer:cli/client" if by_operator else F, request, "cluster" if by_operator else "")

    world.update(framework, agent_id, TaskState.KILLED)

    (status,) = world.updates()
    assert status.killed_by == killer
    assert ("killed at the request of 'cluster'" in status.message) is by_operator


def test_an_ambiguous_task_id_is_refused() -> None:
    world = World()
    framework, _ = world.run("t", "f", "a")
    world.deliver(F, Suppress(framework))
    world.run("t", "g", "b")

    world.deliver("peer:cli/client", KillByOperator(OperationId("k"), TaskId("t")))

    assert world.one("peer:cli/client", OperationResult).reason == "ambiguous"


@pytest.mark.parametrize(("principal", "reason"), [("f-key", ""), ("cluster", ""), ("other", "unauthorized")])
def test_killing_takes_the_owners_or_the_clusters_key(principal: str, reason: str) -> None:
    world = World()
    world.agent()
    world.deliver(F, Subscribe(FrameworkInfo("f")), "f-key")
    [offer] = world.offers()
    framework = offer_framework(world)
    world.deliver(F, Accept(framework, (offer.offer_id,), (Launch((task(),)),)), "f-key")

    world.deliver("peer:cli/client", KillByOperator(OperationId("k"), TaskId("t")), principal)
    world.deliver(A, KillTaken(framework, TaskId("t")))

    assert reason == world.one("peer:cli/client", OperationResult).reason


# -- reconciliation


def ask(world: World, framework: FrameworkId, *tasks: tuple[str, str]) -> list[tuple[str, str]]:
    world.deliver(F, Reconcile(framework, tuple((TaskId(t), AgentId(a)) for t, a in tasks)))
    statuses = world.updates()
    assert all(s.reason is Reason.RECONCILIATION and not s.update_id for s in statuses)
    assert all(s.source is Source.MASTER for s in statuses)
    return [(s.task_id, s.state.value) for s in statuses]


def test_implicit_reconciliation_tells_the_last_state_told() -> None:
    world = World()
    framework, agent_id = world.run()
    world.update(framework, agent_id, TaskState.RUNNING, latest="FINISHED")
    world.updates()

    assert ask(world, framework) == [("t", "RUNNING")]


def test_implicit_reconciliation_comes_in_chunks() -> None:
    world = World()
    world.agent(resources=Resources.parse("cpus:4000"))
    framework = world.framework()
    small = Resources.parse("cpus:1")
    world.launch(framework, world.offers(), *(task(f"t{n}", small) for n in range(1_200)))
    world.advance(100)

    assert [f"t{n}" for n in range(1_200)] == [task_id for task_id, _ in ask(world, framework)]


def test_explicit_reconciliation_by_rule() -> None:
    world = World(MasterSettings(max_missed_pings=1, ping_interval_ms=100))
    lost = world.agent("lost")
    world.advance(300)
    framework, agent_id = world.run()

    assert ask(world, framework, ("t", ""), ("gone", agent_id), ("away", lost), ("who", ""), ("where", "nowhere")) == [
        ("t", "STAGING"),
        ("gone", "GONE"),
        ("away", "UNREACHABLE"),
        ("who", "UNKNOWN"),
        ("where", "UNKNOWN"),
    ]


def test_explicit_reconciliation_stays_silent_while_the_agent_is_expected() -> None:
    world = World()
    framework, agent_id = world.run()
    world.start()
    world.framework(framework_id=framework)

    assert ask(world, framework, ("t", agent_id), ("t", "")) == []


def test_nothing_is_done_in_the_name_of_somebody_else() -> None:
    world = World()
    framework, _ = world.run()

    for message in (Kill(framework, TaskId("t")), Accept(framework, ()), Reconcile(framework), Revive(framework)):
        world.deliver("peer:evil/framework", message, principal="evil")

        refused = world.one("peer:evil/framework", Refused)
        assert refused.reason == "not-subscribed"
        assert type(message).__name__ == refused.about
    assert world.take(A, KillTask) == []


def test_a_late_acknowledgement_of_an_earlier_update_does_not_acknowledge_the_end() -> None:
    world = World()
    framework, agent_id = world.run()
    world.update(framework, agent_id, TaskState.RUNNING)
    world.acknowledge(framework, agent_id)
    world.update(framework, agent_id, TaskState.FINISHED, number=1)

    world.acknowledge(framework, agent_id)

    assert list(world.master.cluster.frameworks[framework].tasks) == ["t"]


def test_the_instances_of_an_array_are_forgotten_by_ranges() -> None:
    world, name = World(), ArrayName("t.", 1)
    agent_id, framework = world.agent(), world.framework()
    world.launch(framework, world.offers(), *(task(f"t.{n}") for n in range(3)))
    world.deliver(A, ArrayFinished(framework, agent_id, name, ((0, 2),), (InstanceEnd(1, 2, 3),) * 3))

    world.deliver(F, AcknowledgeArray(framework, agent_id, name, ((0, 1),)))

    assert list(world.master.cluster.frameworks[framework].tasks) == ["t.2"]


def test_no_update_is_sent_while_its_framework_is_away() -> None:
    world = World()
    framework, agent_id = world.run()
    world.lose_link("peer:f")

    world.update(framework, agent_id, TaskState.RUNNING)

    assert not any(isinstance(one, Update) for sent in world.inbox.values() for one in sent)


def test_updates_wait_at_the_agent_while_their_owner_has_too_many_bytes_unacknowledged() -> None:
    world = World(MasterSettings(max_task_bytes_per_principal=10_000))
    agent_id, framework = world.agent(), world.framework(principal="eve")
    world.launch(framework, world.offers(), task())
    for number in range(3):
        status = replace(status_of("t", TaskState.RUNNING, agent_id, number), data=bytes(6_000))
        world.deliver(A, Update(framework, status))

    assert [one.update_id for one in world.updates()] == ["t.c:0", "t.c:1"]


@pytest.mark.parametrize("reason", [Reason.AGENT_DISCONNECTED, Reason.AGENT_STALE_TERM])
def test_an_agent_that_refuses_launches_because_it_has_left_is_called_back_and_not_offered(reason: Reason) -> None:
    world = World()
    agent_id = world.agent()
    framework = world.framework()
    world.launch(framework, world.offers(), task("t"))

    world.deliver(A, Update(framework, Status(TaskId("t"), TaskState.DROPPED, Source.AGENT, reason, agent_id=agent_id)))

    assert not world.take(A, Ping)[-1].connected
    world.advance(6_000)
    assert [status.state for status in world.updates()] == [TaskState.DROPPED]
    assert not world.offers()
