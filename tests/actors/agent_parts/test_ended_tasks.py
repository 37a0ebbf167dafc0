"""An agent's record of ended tasks: bounded, newest last, the same after a restart."""

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from mesos_actor.actors.agent_parts import workload
from mesos_actor.actors.agent_parts.workload import EndedTasks
from mesos_actor.protocol.ids import ContainerId, FrameworkId, Role, TaskId
from mesos_actor.protocol.messages.values import TaskReport
from mesos_actor.protocol.resources.bundle import Resources
from mesos_actor.protocol.task_state import TaskState

LONG = "x" * workload.CHUNK_BYTES


def ended(number: int, text: str = "") -> TaskReport:
    history = ((number, TaskState.FINISHED.value, "", text),)
    ids = FrameworkId("f"), TaskId(f"t{number}")
    container = ContainerId(f"c{number}")
    return TaskReport(
        *ids, Resources(), Role("*"), TaskState.FINISHED, container_id=container, name=f"n{number}", history=history
    )


@pytest.mark.slow
@given(
    st.lists(
        st.one_of(
            st.tuples(st.just("end"), st.integers(1, 5)),
            st.tuples(st.just("collect"), st.integers(0, 30)),
            st.tuples(st.just("restart"), st.integers(0, 21)),
        ),
        max_size=30,
    )
)
def test_the_newest_ended_tasks_are_known_after_any_restart(steps: list[tuple[str, int]]) -> None:
    limit, count = 11, 0
    tasks, disk = EndedTasks(limit), dict[str, TaskReport]()
    expected: list[TaskReport] = []
    for step, number in steps:
        if step == "end":
            for count in range(count + 1, count + 1 + number):  # noqa: B020
                disk[f"k{count}"] = ended(count)
                for key in tasks.add(f"k{count}", ended(count)):
                    del disk[str(key)]
                expected.append(ended(count))
        elif step == "collect":
            for key in tasks.forget([ContainerId(f"c{number}")]):
                del disk[str(key)]
            expected = [task for task in expected if task.container_id != f"c{number}"]
        else:
            limit = number
            tasks = EndedTasks(limit)
            for key in tasks.restore(list(disk.items())):
                del disk[str(key)]
        known = list(tasks)
        assert known == expected[len(expected) - len(known) :]
        assert len(known) <= limit
        assert list(disk.values()) == known
        expected = known


@pytest.mark.parametrize("large", [ended(250, LONG), replace(ended(250), labels={LONG: ""})], ids=["history", "key"])
def test_ended_tasks_are_reported_in_pages_of_bounded_size(large: TaskReport) -> None:
    tasks = EndedTasks(1_000)
    for number in range(250):
        tasks.add("k", ended(number))
    tasks.add("k", large)

    sizes, told, before = list[int](), list[TaskReport](), 0
    while not sizes or before:
        chunk, before = tasks.before(before)
        sizes.append(len(chunk))
        told += chunk

    assert sizes == [1, 100, 100, 50]
    assert told == list(reversed(tasks))
