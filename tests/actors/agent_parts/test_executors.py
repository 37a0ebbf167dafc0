"""Nothing that an executor says in a status can make an agent's counters or records fail."""

import msgspec
import pytest
from hypothesis import example, given
from msgspec.structs import replace

from mesos_actor.actors.agent_parts.executors import MAX_TIMESTAMP_US, bounded
from mesos_actor.features.history import usage
from mesos_actor.protocol.ids import Principal, Role, TaskId
from mesos_actor.protocol.messages.history import TaskHistory
from mesos_actor.protocol.messages.values import Status
from mesos_actor.protocol.task_state import Source, TaskState
from tests.strategies import structs

FAILED = Status(TaskId("t"), TaskState.FAILED, Source.EXECUTOR)
EXECUTORS_OWN = {
    *("task_id", "state", "source", "reason", "message", "timestamp_us", "data", "healthy", "exit_status", "signal"),
    *("labels", "check_status", "changed_check", "statistics"),
}


@pytest.mark.slow
@given(structs(Status))
@example(replace(FAILED, exit_status=2**63, signal=-(2**63), timestamp_us=2**63))
def test_only_an_executors_own_fields_and_small_numbers_are_taken(told: Status) -> None:
    status = bounded(told, now_us=5)

    assert set(msgspec.to_builtins(status)) <= EXECUTORS_OWN
    assert 0 < status.timestamp_us < MAX_TIMESTAMP_US
    codes = (status.exit_status, status.signal, status.check_status and status.check_status.code)
    assert all(abs(code or 0) <= 2**31 for code in codes)


def test_a_plain_status_is_unchanged() -> None:
    told = replace(FAILED, message="why", data=b"x", exit_status=3, timestamp_us=7, labels=(("a", "b"),))

    assert bounded(told, now_us=5) == told


@pytest.mark.slow
@given(structs(TaskHistory))
def test_counters_take_no_negative_time_and_only_so_many_roles(task: TaskHistory) -> None:
    task = replace(task, principal=Principal("eve"), launched_us=1, seen_us=1, ended_us=1, cpu_time_ms=-(2**63))
    counters = usage.UsageCounters()
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(usage, "MAX_ROWS_PER_PRINCIPAL", 2)
        for name in "abcda":
            counters.charge(replace(task, role=Role(f"lab/{name}")), 0)

    rows = {row.role: (row.tasks, row.cpu_time_ms) for row in counters.rows.values()}
    assert rows == {"lab/a": (2, 0), "lab/b": (1, 0), "lab": (2, 0)}
