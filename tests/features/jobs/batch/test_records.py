"""Ranges of records say the same as one record for each instance, and the cost of a batch grows with its size only."""

import sys
from collections import deque
from collections.abc import Callable
from types import FrameType
from typing import Any

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from mesos_actor.features.jobs.batch.attempts import InstanceRecord
from mesos_actor.features.jobs.batch.records import Instance, Records
from mesos_actor.features.jobs.hosting.log import JobLog
from mesos_actor.protocol.ids import AgentId
from mesos_actor.protocol.messages.values import Task
from mesos_actor.protocol.task_state import TaskState
from tests.features.jobs.batch.batch_states import ids, offer, state, status, store

DONE, LAUNCHED = InstanceRecord("done", 0, 0), InstanceRecord("launched", 0, 0, AgentId("a"))
SPEC = state({"name": "c", "array": "3,5-9:2", "after": ["a"]}, {"name": "a", "instances": 3}, {"name": "b"}).spec
ROW = [("a", 0), ("a", 1), ("a", 2), ("b", 0), ("c", 3), ("c", 5), ("c", 7), ("c", 9)]


@given(st.lists(st.tuples(st.sampled_from(ROW), st.sampled_from([DONE, LAUNCHED]), st.integers(0, 2)), max_size=30))
def test_ranges_are_read_back_and_are_as_few_as_can_be(steps: list[tuple[Instance, InstanceRecord, int]]) -> None:
    records, kept, model = Records(SPEC.row(), {}), dict[str, bytes](), dict[Instance, InstanceRecord]()
    for instance, record, then in steps:
        records.put(instance, record)
        model[instance] = record
        if then:
            again, row = Records(SPEC.row(), store(records, kept)), [model.get(one) for one in ROW]
            assert [records.get(one) for one in ROW] == [again.get(one) for one in ROW] == row
            assert len(kept) == sum(one not in (None, before) for before, one in zip([None, *row], row, strict=False))
            records = again if then == 2 else records


def test_the_stored_form_of_a_range_stays_readable() -> None:
    """It runs on through the groups in dependency order, so that order must not change."""
    records = Records(SPEC.row(), {"instance/a/1": b"\x81\x05\x93\xa4done\x00\x00"})

    assert [one for one in ROW if records.get(one) == DONE] == ROW[1:6]


def test_a_log_with_one_record_for_each_instance_is_continued() -> None:
    kept = {f"instance/t/{at}": msgspec.msgpack.encode(one) for at, one in {0: DONE, 2: DONE, 3: LAUNCHED}.items()}
    kept["instance/t/4"] = msgspec.msgpack.encode(LAUNCHED)
    group = {"name": "t", "instances": 7, "indexes": [0, "2-5"]}
    batch = state(group, kept=kept)
    batch.apply_status(status(batch.launched()[0][0], TaskState.FINISHED))
    batch = state(group, kept=store(batch, kept))

    assert batch.launched() == [("t.4", "a")]
    assert ids(batch.place(offer())) == ["t.5"]
    assert batch.ended == {"done": 5}


def test_the_rest_of_a_million_is_a_few_records() -> None:
    group = {"name": "t", "instances": 1_000_000, "indexes": [7, "999990-999992"]}
    batch = state(group)
    batch.apply_status(status(batch.place(offer())[0], TaskState.FINISHED))
    kept = store(batch)

    assert len(kept) == 3
    assert state(group, kept=kept).unfinished() == {"t": {999_990, 999_991, 999_992}}


def cost(groups: list[dict[str, Any]], end: TaskState) -> tuple[int, int]:
    """Check and run a batch on two slots. Returns the lines of Python that took, and the bytes written to its log."""
    lines, written_bytes, log, running, slot = 0, 0, JobLog(), deque[Task](), offer("cpus:1")
    log.write({})

    def count(_frame: FrameType, _event: str, _argument: Any) -> Any:
        nonlocal lines
        lines += 1
        return count

    before = sys.gettrace()
    sys.settrace(count)
    try:
        batch = state(*groups)
        while not batch.outcome:
            if len(running) < 2 and batch.waiting():
                running += batch.place(slot)
            else:
                batch.apply_status(status(running.popleft(), end))
            written_bytes += sum(map(len, log.write(dict(batch.take_changes()))[0]))
    finally:
        sys.settrace(before)
    return lines, written_bytes


@pytest.mark.slow
@pytest.mark.parametrize(
    ("after", "end"),
    [
        (lambda at, _last: [f"t{at - 1:03}"] if at else [], TaskState.FINISHED),
        (lambda at, _last: [f"t{at - 1:03}:same-index"] if at else [], TaskState.FINISHED),
        (lambda at, last: [f"t{other:03}" for other in range(at * (at == last))], TaskState.FINISHED),
        (lambda at, _last: ["t000:ended"] if at else [], TaskState.FAILED),
    ],
    ids=["chain", "same-index", "fan-in", "failures"],
)
def test_a_task_costs_the_same_in_a_larger_graph(after: Callable[[int, int], list[str]], end: TaskState) -> None:
    small, large = (
        cost([{"name": f"t{at:03}", "after": after(at, size - 1)} for at in range(size)], end) for size in (30, 300)
    )

    assert large[0] < 1.03 * 10 * small[0]
    assert large[1] < 1.1 * 10 * small[1]


def test_other_records_of_the_log_are_not_taken_for_instances_of_a_group_of_their_name() -> None:
    assert Records({"end": [0]}, {"end/0": b"finished"}).get(("end", 0)) is None
