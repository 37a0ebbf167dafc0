"""A new leader learns from agents what ended before it led."""

import pytest
from msgspec.structs import replace

from mesos_actor.actors.master_parts.membership.history import RECALL_AGAIN_US, RECALLS_A_TICK
from mesos_actor.actors.settings import MasterSettings
from mesos_actor.actors.task_history import BRIEF_TEXT, brief
from mesos_actor.protocol.ids import AgentId, ClusterId, ContainerId, FrameworkId, UpdateId
from mesos_actor.protocol.messages.agents import Pong, RecalledTasks, RecallTasks, RegisterAgent
from mesos_actor.protocol.messages.scheduler import Teardown, Update
from mesos_actor.protocol.messages.values import TaskReport
from mesos_actor.protocol.task_state import TaskState
from tests.actors.master_world import World, report, status_of

HOUR_US = 3_600_000_000


def ended(world: World, framework: FrameworkId, task_id: str = "t", ago_us: int = HOUR_US) -> TaskReport:
    at_us = world.now_us - ago_us
    history = ((at_us - 5_000_000, "STAGING", "", ""), (at_us, "FAILED", "", "Command exited with status 3"))
    return report(
        framework, task_id, TaskState.FAILED, container_id=ContainerId(f"{task_id}.1"), name="job", history=history
    )


def register(world: World, agent_id: AgentId, name: str = "a", ended_tasks: int = 1, reports: int = -1) -> None:
    """An agent comes to a new leader, and has something to tell."""
    message = RegisterAgent(
        world.agent_info(name), f"reg-{name}", agent_id, ClusterId(""), term=world.master.term, ended_tasks=ended_tasks
    )
    world.deliver(f"tcp://{name}:1/agent", replace(message, reports=reports))


def test_what_ended_before_a_failover_is_shown_as_before() -> None:
    world = World()
    framework, agent_id = world.framework(), world.agent()
    task = ended(world, framework)

    world.start()
    register(world, agent_id)
    assert world.one("tcp://a:1/agent", RecallTasks).before == 0
    world.deliver("tcp://a:1/agent", RecalledTasks(agent_id, (task,)))

    (row,) = world.ask("tasks", task_id="t")
    assert row["state"] == "FAILED"
    assert row["message"] == "Command exited with status 3"
    assert row["name"] == "job"
    assert row["launched_us"] == task.history[0][0]
    assert row["updated_us"] == task.history[-1][0]
    assert row["container_id"] == "t.1"
    assert row["agent_address"] == "tcp://a:1/agent"
    (why,) = world.ask("why", task_id="t")
    assert [step["state"] for step in why["history"]] == ["STAGING", "FAILED"]


def test_older_tasks_are_asked_for_after_a_page_of_known_ones() -> None:
    """The newest tasks of a busy agent have ended under this leader when its turn comes."""
    world = World()
    framework, agent_id = world.framework(), world.agent()
    world.start()
    register(world, agent_id)
    world.one("tcp://a:1/agent", RecallTasks)
    page = (ended(world, framework),)
    world.deliver("tcp://a:1/agent", RecalledTasks(agent_id, page, unasked=True))

    world.deliver("tcp://a:1/agent", RecalledTasks(agent_id, page, before=7))
    world.advance(200)

    assert world.one("tcp://a:1/agent", RecallTasks).before == 7


def test_a_running_task_keeps_its_start() -> None:
    world = World()
    framework, agent_id = world.framework(), world.agent()
    began_us = world.now_us - HOUR_US
    history = ((began_us, "STAGING", "", ""), (began_us + 1, "RUNNING", "", ""))

    world.start()
    world.agent(agent_id=agent_id, tasks=[report(framework, history=history)])

    (row,) = world.ask("tasks", task_id="t")
    assert row["launched_us"] == began_us
    assert row["updated_us"] == began_us + 1


LONG = "Command exited with status 3" + " and said much" * 10


@pytest.mark.slow
@pytest.mark.parametrize("absence", ["a moment", "unreachable", "unreachable under another leader"])
def test_how_a_task_ended_is_known_as_soon_as_its_agent_is_back_and_is_told_once(absence: str) -> None:
    """Its updates come after the registration; whoever asked in between saw an end without its reason."""
    world = World()
    framework, agent_id = world.run()
    world.lose_link("tcp://a:1")
    if absence != "a moment":
        world.advance(700_000)
    if absence == "unreachable under another leader":
        world.start()
        world.framework(framework_id=framework)
    world.now_us += 5
    staging = (world.now_us - 4, "STAGING", "", "")
    running, failed = (world.now_us - 3, "RUNNING", "", ""), (world.now_us - 2, "FAILED", "", LONG)
    mine = report(
        framework,
        state=TaskState.FAILED,
        update_id=UpdateId("t.c:1"),
        history=(staging, running, (*failed[:3], LONG[:BRIEF_TEXT])),
    )

    world.agent(agent_id=agent_id, tasks=[mine])

    (row,) = world.ask("tasks", task_id="t")
    assert row["state"] == "FAILED"
    assert row["message"] == LONG[:BRIEF_TEXT]
    for number, (_, state, _, text) in enumerate((running, failed)):
        status = replace(status_of("t", TaskState(state), agent_id, number), message=text)
        world.deliver("tcp://a:1/agent", Update(framework, status, "FAILED"))
    (why,) = world.ask("why", task_id="t")
    told = [(step["state"], step["message"]) for step in why["history"] if step["state"] != "UNREACHABLE"]
    assert told == [("STAGING", ""), ("RUNNING", ""), ("FAILED", LONG)]


def test_an_agents_report_completes_an_end_whose_update_this_leader_never_got() -> None:
    """The framework has the update from an earlier leader, and acknowledges it to this one."""
    world = World()
    framework, agent_id = world.run()
    world.start()
    world.framework(framework_id=framework)
    history = ((world.now_us - 4, "STAGING", "", ""), (world.now_us - 2, "FAILED", "", LONG))
    task = report(framework, state=TaskState.FAILED, update_id=UpdateId("t.c:1"), history=history)
    world.agent(agent_id=agent_id, tasks=[replace(task, history=brief(history))])

    world.deliver("tcp://a:1/agent", RecalledTasks(agent_id, (task,), unasked=True, number=1))

    (row,) = world.ask("tasks", task_id="t")
    assert row["message"] == LONG


@pytest.mark.slow
@pytest.mark.parametrize("state", [TaskState.RUNNING, TaskState.FAILED])
@pytest.mark.parametrize("has_new_leader", [False, True])
def test_updates_that_a_registration_left_out_do_not_hide_the_newest(state: TaskState, has_new_leader: bool) -> None:
    """A registration has only the last few changes of a task, and the updates of all changes follow."""
    world = World()
    framework, agent_id = world.run()
    world.lose_link("tcp://a:1")
    world.advance(700_000)
    if has_new_leader:
        world.start()
        world.framework(framework_id=framework)
    changes = [(world.now_us, "RUNNING", "", f"Health check failed ({count} of 9)") for count in range(1, 6)]
    changes.append((world.now_us, state, "", "the newest"))
    history = brief([(world.now_us, "STAGING", "", ""), *changes])
    task = report(framework, state=state, update_id=UpdateId("t.c:6"), history=history)
    world.agent(agent_id=agent_id, tasks=[task])

    for number, (_, then, _, text) in enumerate(changes, start=1):
        status = replace(status_of("t", TaskState(then), agent_id, number), message=text)
        world.deliver("tcp://a:1/agent", Update(framework, status, state))

    (row,) = world.ask("tasks", task_id="t")
    assert row["state"] == state
    assert row["message"] == "the newest"


def test_an_agents_times_are_converted_to_the_leaders_clock() -> None:
    world = World()
    framework, agent_id = world.framework(), world.agent()
    task = ended(world, framework)
    ahead = tuple((at_us + 7 * HOUR_US, *rest) for at_us, *rest in task.history)

    world.start()
    register(world, agent_id)
    told = RecalledTasks(agent_id, (replace(task, history=ahead),), time_us=world.now_us + 7 * HOUR_US)
    world.deliver("tcp://a:1/agent", told)

    (row,) = world.ask("tasks", task_id="t")
    assert row["updated_us"] == task.history[-1][0]


def test_tasks_of_frameworks_that_were_removed_are_found_under_their_names() -> None:
    world = World(MasterSettings(max_completed_frameworks=2))
    agent_id = world.agent()
    frameworks = []
    for name in ("old", "middle", "new"):
        frameworks.append(world.framework(name))
        world.deliver(f"peer:{name}/framework", Teardown(frameworks[-1]))
        world.advance(1_000)

    world.start()
    register(world, agent_id)
    tasks = tuple(ended(world, framework, f"t{n}") for n, framework in enumerate((*frameworks, FrameworkId("never"))))
    world.deliver("tcp://a:1/agent", RecalledTasks(agent_id, tasks))

    assert [entry.info.name for entry in world.master.cluster.completed.frameworks] == ["middle", "new"]
    assert [row["task_id"] for row in world.ask("tasks")] == ["t1", "t2"]


def test_only_the_newest_ended_tasks_are_kept() -> None:
    world = World(MasterSettings(max_completed_tasks_per_framework=2))
    framework, first, second = world.framework(), world.agent(), world.agent("b")

    world.start()
    register(world, first)
    world.deliver(
        "tcp://a:1/agent",
        RecalledTasks(first, tuple(ended(world, framework, f"a{n}", n * HOUR_US) for n in (1, 3)), before=7),
    )
    world.advance(100)
    assert [asked.before for asked in world.take("tcp://a:1/agent", RecallTasks)] == [0, 7]
    register(world, second, "b")
    world.advance(100)
    world.deliver("tcp://b:1/agent", RecalledTasks(second, (ended(world, framework, "b", 2 * HOUR_US),), before=9))
    world.advance(100)
    world.deliver("tcp://a:1/agent", RecalledTasks(first, (ended(world, framework, "a4", 4 * HOUR_US),), before=3))
    world.advance(60_000)

    entry = world.master.cluster.frameworks[framework]
    assert [task.task_id for task in entry.completed] == ["b", "a1"]


def test_a_repeated_report_counts_once() -> None:
    world = World()
    framework, agent_id = world.framework(), world.agent()
    world.start()
    for _ in range(2):
        register(world, agent_id)
        world.advance(RECALL_AGAIN_US // 1_000)
        world.deliver("tcp://a:1/agent", RecalledTasks(agent_id, (ended(world, framework),)))

    assert len(world.ask("tasks", task_id="t")) == 1


def test_a_question_that_was_lost_is_asked_again() -> None:
    world = World()
    agent_id = world.agent()
    world.start()
    register(world, agent_id)
    world.take("tcp://a:1/agent", RecallTasks)

    world.advance(RECALL_AGAIN_US // 1_000 + 1_000)

    assert world.take("tcp://a:1/agent", RecallTasks)


@pytest.mark.parametrize(("reports", "requests"), [(1, 0), (2, 1), (-1, 1)])
def test_a_history_is_fetched_again_only_if_a_report_may_be_lost(reports: int, requests: int) -> None:
    world = World()
    agent_id = world.agent()
    world.start()
    register(world, agent_id, reports=0)
    world.one("tcp://a:1/agent", RecallTasks)
    world.deliver("tcp://a:1/agent", RecalledTasks(agent_id, ()))
    world.deliver("tcp://a:1/agent", RecalledTasks(agent_id, (), unasked=True, number=1))

    register(world, agent_id, reports=reports)
    world.advance(100)

    assert len(world.take("tcp://a:1/agent", RecallTasks)) == requests


def test_agents_are_asked_a_few_at_a_time() -> None:
    world = World()
    names = [f"a{n}" for n in range(RECALLS_A_TICK + 3)]
    ids = [world.agent(name) for name in names]
    world.start()
    for name, agent_id in zip(names, ids, strict=True):
        register(world, agent_id, name)

    asked = [len(world.take(f"tcp://{name}:1/agent", RecallTasks)) for name in names]
    assert asked == [1] + [0] * (len(names) - 1)  # the first at once, the others in their turn
    world.advance(100)
    asked = [len(world.take(f"tcp://{name}:1/agent", RecallTasks)) for name in names]
    assert sum(asked) == RECALLS_A_TICK


def test_a_task_that_ended_after_its_framework_was_removed_is_known_all_the_same() -> None:
    """The agent came to a new leader when the framework was gone already, and told of the end unasked."""
    world = World()
    agent_id, framework = world.agent(), world.framework()
    world.deliver("peer:f/framework", Teardown(framework))

    told = RecalledTasks(agent_id, (ended(world, framework),), unasked=True)
    for _ in range(2):
        world.deliver("tcp://a:1/agent", told)

    assert [(row["task_id"], row["state"]) for row in world.ask("tasks")] == [("t", "FAILED")]


@pytest.mark.parametrize("arrived", [(), (1,), (2,), (1, 1), (2, 2), (1, 2), (1, 1, 2, 1)])
def test_a_lost_report_is_requested_at_the_next_pong(arrived: tuple[int, ...]) -> None:
    world = World()
    agent_id = world.agent()
    for number in arrived:
        world.deliver("tcp://a:1/agent", RecalledTasks(agent_id, (), unasked=True, number=number))

    world.deliver("tcp://a:1/agent", Pong(agent_id, reports=2))

    assert len(world.take("tcp://a:1/agent", RecallTasks)) == (0 if {*arrived} == {1, 2} else 1)


@pytest.mark.parametrize("before", [0, 7])
def test_a_report_that_is_lost_during_a_request_starts_the_pages_again(before: int) -> None:
    world = World()
    agent_id = world.agent()
    register(world, agent_id)
    world.one("tcp://a:1/agent", RecallTasks)

    world.deliver("tcp://a:1/agent", Pong(agent_id, reports=1))
    world.deliver("tcp://a:1/agent", RecalledTasks(agent_id, (), before))
    world.advance(100)

    assert world.one("tcp://a:1/agent", RecallTasks).before == 0


def test_a_page_of_a_forgotten_framework_does_not_hide_older_pages() -> None:
    world = World()
    agent_id = world.agent()
    register(world, agent_id)
    world.one("tcp://a:1/agent", RecallTasks)

    world.deliver("tcp://a:1/agent", RecalledTasks(agent_id, (ended(world, FrameworkId("forgotten")),), before=7))
    world.advance(100)

    assert world.one("tcp://a:1/agent", RecallTasks).before == 7


def test_a_task_that_was_removed_before_it_was_heard_of_is_one_task() -> None:
    world = World()
    framework, agent_id = world.run()
    world.deliver("peer:f/framework", Teardown(framework))

    world.deliver("tcp://a:1/agent", RecalledTasks(agent_id, (ended(world, framework),), unasked=True))

    (row,) = world.ask("tasks")
    # and its output is found
    assert row["state"] == "KILLED"
    assert row["container_id"] == "t.1"


@pytest.mark.parametrize("is_removed", [False, True])
def test_earlier_launches_with_the_id_of_an_unheard_task_are_all_known(is_removed: bool) -> None:
    world = World()
    framework, agent_id = world.run()
    if is_removed:
        world.deliver("peer:f/framework", Teardown(framework))
    launches = tuple(replace(ended(world, framework), container_id=ContainerId(name)) for name in ("t.2", "t.1"))

    world.deliver("tcp://a:1/agent", RecalledTasks(agent_id, launches, unasked=True))

    rows = [row for row in world.ask("tasks") if row["state"] != "STAGING"]
    assert sorted(row["container_id"] for row in rows) == ["t.1", "t.2"]


def test_a_task_that_this_leader_has_evicted_does_not_return_as_a_new_one() -> None:
    """Event streams would tell of its launch a second time."""
    world = World(MasterSettings(max_completed_tasks_per_framework=1))
    framework, agent_id = world.framework(), world.agent()
    world.advance(10_000)
    for name, ago_us in (("kept", 2), ("evicted", 1)):
        world.deliver(
            "tcp://a:1/agent", RecalledTasks(agent_id, (ended(world, framework, name, ago_us),), unasked=True)
        )

    assert [task.task_id for task in world.master.cluster.frameworks[framework].completed] == ["kept"]
