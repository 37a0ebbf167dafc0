"""What a master brings up because nothing was heard of it."""

from mesos_actor.actors.master_parts.membership.agent_failures import (
    MAX_DOUBTS,
    STAGING_DOUBT_US,
    due_kills,
    idle_executors,
    unconfirmed_tasks,
)
from mesos_actor.actors.master_parts.state.entries import AgentEntry, ExecutorEntry, TaskEntry
from mesos_actor.protocol.ids import Address, AgentId, ExecutorId, FrameworkId, Role, TaskId
from mesos_actor.protocol.messages.values import AgentInfo, Command, ExecutorInfo, TaskReport
from mesos_actor.protocol.resources.bundle import Resources
from mesos_actor.protocol.task_state import TaskState

F = FrameworkId("f")
E = ExecutorId("e")


def agent() -> AgentEntry:
    info = AgentInfo("host", Address("tcp://a:1/agent"), Resources.parse("cpus:4"))
    return AgentEntry(1, AgentId("a"), info, "r")


def enter(
    agent: AgentEntry, name: str, at_us: int, state: TaskState = TaskState.STAGING, executor: str = ""
) -> TaskEntry:
    report = TaskReport(F, TaskId(name), Resources(), Role("*"), state, ExecutorId(executor))
    task = TaskEntry.of(1, F, agent.agent_id, report.role, report, at_us)
    agent.tasks[task] = None
    return task


def test_only_long_silent_tasks_are_reconciled_at_intervals() -> None:
    a = agent()
    enter(a, "silent", 0)
    enter(a, "young", STAGING_DOUBT_US)
    enter(a, "running", 0, TaskState.RUNNING)

    assert unconfirmed_tasks(a, STAGING_DOUBT_US) == [(F, "silent")]
    assert unconfirmed_tasks(a, STAGING_DOUBT_US + 1) == []
    assert unconfirmed_tasks(a, 2 * STAGING_DOUBT_US) == [(F, "young"), (F, "silent")]


def test_of_very_many_tasks_each_has_its_turn() -> None:
    a = agent()
    for number in range(2 * MAX_DOUBTS):
        enter(a, f"t{number}", 0)

    asked = unconfirmed_tasks(a, STAGING_DOUBT_US) + unconfirmed_tasks(a, STAGING_DOUBT_US + 1)

    assert len({task_id for _, task_id in asked}) == 2 * MAX_DOUBTS


def test_an_executor_is_idle_when_no_task_of_it_lives() -> None:
    a = agent()
    assert idle_executors(a) == []
    a.executors[F] = {E: ExecutorEntry(ExecutorInfo(E, Command(("x",))), Role("*"))}
    task = enter(a, "t", 0, TaskState.RUNNING, "e")

    assert idle_executors(a) == []
    task.state = TaskState.FINISHED
    assert idle_executors(a) == [(F, E)]


def test_of_very_many_kills_each_has_its_turn() -> None:
    a = agent()
    for number in range(MAX_DOUBTS + 1):
        a.kills[F, TaskId(f"t{number}")] = number

    first, second = due_kills(a), due_kills(a)

    assert len(first) == MAX_DOUBTS
    assert first[0] == (F, "t0", 0)
    assert (F, f"t{MAX_DOUBTS}", MAX_DOUBTS) == second[0]
