"""What waits for what in a batch, how many run at once, and how a batch ends that goes on past failures."""

from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from mesos_actor.features.jobs.batch.engine import find_instance
from mesos_actor.features.jobs.batch.queue_sizer import QUEUE_S
from mesos_actor.features.jobs.batch.scheduler import Batch
from mesos_actor.features.jobs.batch.state import BatchState
from mesos_actor.features.jobs.specs.jobs import batch_spec
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.ids import TaskId
from mesos_actor.protocol.messages.agents import RunTasks
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.values import Task
from mesos_actor.protocol.task_state import TaskState
from mesos_actor.simulation.build import cluster
from mesos_actor.simulation.checks.base import tasks_in
from mesos_actor.simulation.cluster.cluster import SimCluster
from tests.features.jobs.batch.batch_states import ids, offer, state, status, store

# -- a batch queues short tasks, and only those ------------------------------------------------------------------------


def batch(**group: Any) -> Batch:
    return Batch(batch_spec({"name": "b", "task": [{"name": "a", "cpus": 1, "mem": 32, **group}]}))


def watched() -> tuple[SimCluster, list[Task]]:
    sim, sent = cluster(1, resources="cpus:2;mem:1024;ports:[31000-31009]"), list[Task]()

    def note(_host: str, request: Message) -> None:
        assert isinstance(request, RunTasks)
        sent.extend(tasks_in(request))

    sim.world.listen(RunTasks, note)
    return sim, sent


def launched(**group: Any) -> list[Task]:
    sim, sent = watched()
    mine = sim.spawn(batch(**group))
    sim.until(lambda: mine.state.outcome == "finished", 600)
    sim.check()
    return sent


@pytest.mark.slow
def test_most_short_tasks_are_queued_and_each_is_launched_once() -> None:
    sent = launched(shell="sleep 0.005", instances=200)

    assert len(sent) == 200
    assert sum(task.queued for task in sent) > 150
    assert not all(task.queued for task in sent[-10:])  # the last queues are short, so that both slots end together


@pytest.mark.parametrize("group", [{"shell": "sleep 0.15"}, {"instances": 8}, {"ports": 1}], ids=str)
def test_long_few_or_bound_tasks_are_not_queued(group: dict[str, Any]) -> None:
    assert not any(task.queued for task in launched(**{"shell": "sleep 0.005", "instances": 30, **group}))


@pytest.mark.slow
def test_work_with_long_tasks_among_the_short_soon_stops_queueing() -> None:
    items = ["2" if number % 20 == 19 else "0.005" for number in range(300)]
    sent = launched(command=["sleep", "{}"], each=items)

    assert 300 < len(sent) < 300 + 3 * 2 * 31  # after each drop, the queues grow anew


@pytest.mark.slow
def test_another_framework_gets_its_share_within_the_time_of_a_queue() -> None:
    sim, sent = watched()
    first = sim.spawn(batch(shell="sleep 0.005", instances=5_000))
    sim.until(lambda: sum(task.queued for task in sent) > 60)
    assert first.state.progress()[0][2] <= 2  # queued tasks are not shown as running

    second = sim.spawn(batch(shell="true"))
    sim.until(lambda: second.state.outcome == "finished", QUEUE_S + 0.2)


FINISHED, FAILED = TaskState.FINISHED, TaskState.FAILED
PLENTY = "cpus:1000;mem:1024"


def place(batch: BatchState) -> list[Task]:
    return batch.place(offer(PLENTY))


def play(batch: BatchState, **ends: TaskState) -> list[str]:
    """Run the batch to its end, each task to the end given for its group or id (FINISHED without); the ids in order."""
    begun: list[str] = []
    while not batch.outcome:
        tasks = place(batch)
        assert tasks, batch.progress()
        begun += ids(tasks)
        for task in tasks:
            end = ends.get(task.task_id.replace(".", "_"), ends.get(task.task_id.partition(".")[0], FINISHED))
            batch.apply_status(status(task, end, "status 1"))
    return begun


def find(batch: BatchState, task_id: str) -> tuple[str, int]:
    return find_instance(batch, TaskId(task_id))


def test_no_more_run_at_once_than_asked() -> None:
    batch = state({"name": "t", "instances": 5, "max_running": 2})

    first = place(batch)
    assert ids(first) == ["t.0", "t.1"] and not batch.waiting() and place(batch) == []
    came_back = batch.returned
    batch.apply_status(status(first[0], FINISHED))

    assert batch.waiting() and batch.returned == came_back + 1
    assert ids(place(batch)) == ["t.2"]


def test_a_scheduler_that_comes_back_counts_what_runs_already() -> None:
    group = {"name": "t", "instances": 5, "max_running": 2}
    batch = state(group)
    place(batch)

    assert place(state(group, kept=store(batch))) == []


def test_a_batch_goes_on_past_failures_and_ends_as_failed() -> None:
    batch = state({"name": "t", "instances": 5, "max_failures": 2}, {"name": "after", "after": ["t"]})

    assert play(batch, t_1=FAILED, t_3=FAILED) == ["t.0", "t.1", "t.2", "t.3", "t.4"]

    assert batch.outcome == "failed: t.1: status 1; 2 instances failed"


def test_exceeding_max_failures_aborts_the_batch() -> None:
    groups = {"name": "t", "instances": 5, "max_failures": 1}, {"name": "other"}
    batch = state(*groups)
    tasks = place(batch)

    batch.apply_status(status(tasks[0], FAILED, "status 1"))
    assert batch.outcome == ""
    batch = state(*groups, kept=store(batch))
    batch.apply_status(status(tasks[1], FAILED, "status 2"))

    assert batch.outcome == ""
    assert batch.unwanted == ids(tasks[2:])
    for task in tasks[2:]:
        batch.apply_status(status(task, TaskState.KILLED))
    assert batch.outcome == "failed: t.0: status 1; 2 instances failed; the rest was stopped by --max-failures 1"


@pytest.mark.parametrize(
    ("condition", "end", "runs"),
    [
        ("", FINISHED, True),
        ("", FAILED, False),
        (":finished", FINISHED, True),
        (":failed", FINISHED, False),
        (":failed", FAILED, True),
        (":ended", FINISHED, True),
        (":ended", FAILED, True),
    ],
)
def test_a_group_runs_after_the_end_it_waits_for(condition: str, end: TaskState, runs: bool) -> None:
    batch = state({"name": "a"}, {"name": "b", "after": [f"a{condition}"]}, {"name": "c", "after": ["b"]})

    assert play(batch, a=end) == ["a.0"] + ["b.0", "c.0"] * runs

    assert batch.outcome == ("finished" if end is FINISHED else "failed: a.0: status 1")


def test_what_waits_for_a_failure_begins_when_all_else_has_ended() -> None:
    groups = ({"name": "a", "instances": 2, "max_failures": 0}, {"name": "b"}, {"name": "c", "after": ["a:failed"]})
    batch = state(*groups)
    tasks = place(batch)
    batch.apply_status(status(tasks[0], FAILED))

    assert batch.outcome == ""
    assert place(batch) == []
    assert batch.unwanted == ["a.1", "b.0"]
    batch = state(*groups, kept=store(batch))
    assert batch.outcome == ""
    assert place(batch) == []
    assert batch.unwanted == ["a.1", "b.0"]
    batch.apply_status(status(tasks[1], TaskState.KILLED))
    (clean_up,) = place(batch)
    batch.apply_status(status(tasks[2], TaskState.UNREACHABLE))  # not run again
    batch.apply_status(status(clean_up, FINISHED))

    assert clean_up.task_id == "c.0"
    assert batch.outcome == "failed: a.0: ; the rest was stopped by --max-failures 0"


def test_each_instance_waits_for_the_one_of_its_index() -> None:
    groups = (
        {"name": "a", "instances": 3, "max_failures": 3},
        {"name": "b", "instances": 3, "after": ["a:same-index"]},
        {"name": "c", "instances": 3, "after": ["b:same-index"]},
        {"name": "d", "after": ["c:ended"]},
    )
    batch = state(*groups)
    tasks = place(batch)
    batch.apply_status(status(tasks[2], FINISHED))
    batch.apply_status(status(tasks[0], FAILED, "status 1"))
    batch = state(*groups, kept=store(batch))

    assert ids(place(batch)) == ["b.2"]
    batch.apply_status(status(tasks[1], FINISHED))
    assert ids(place(batch)) == ["b.1"]
    for task_id in ("b.1", "b.2"):
        batch.apply_status(status(task_id, FINISHED))

    assert play(batch) == ["c.1", "c.2", "d.0"]
    assert batch.outcome == "failed: a.0: status 1"


def test_a_long_chain_by_index_is_skipped_at_once() -> None:
    groups: list[dict[str, Any]] = [{"name": "g0", "max_failures": 1}]
    groups += [{"name": f"g{n}", "after": [f"g{n - 1}:same-index"]} for n in range(1, 400)]
    batch = state(*groups)

    assert play(batch, g0=FAILED) == ["g0.0"]


def test_a_cancelled_instance_is_not_retried_and_fails_nothing() -> None:
    groups = (
        {"name": "a", "instances": 4, "max_running": 2},
        {"name": "b", "instances": 4, "after": ["a:same-index"]},
        {"name": "c", "after": ["a"]},
    )
    batch = state(*groups)
    tasks = place(batch)

    for task_id in ("a.0", "a.3"):  # one runs, one waits
        batch.cancel(find(batch, task_id))
    assert batch.unwanted == ["a.0"] and not batch.waiting()
    batch = state(*groups, kept=store(batch))
    assert batch.unwanted == ["a.0"] and not batch.waiting()
    for task in tasks:
        batch.apply_status(status(task, TaskState.KILLED if task.task_id == "a.0" else FINISHED))

    assert sorted(play(batch)) == ["a.2", "b.1", "b.2"]
    assert batch.outcome == "cancelled: 4 of its instances"


def test_a_task_is_ended_for_good_between_two_attempts() -> None:
    batch = state({"name": "a", "retries": 9})
    (task,) = place(batch)
    batch.apply_status(status(task, FAILED))

    batch.cancel(find(batch, "a.0"))

    assert batch.outcome == "cancelled: 1 of its instances"
    assert place(batch) == []


@pytest.mark.parametrize("task_id", ["b.0", "a.1", "a.x", "a", "a.0.x", ""])
def test_an_unknown_task_is_not_found(task_id: str) -> None:
    batch = state({"name": "a"})

    assert find(batch, "a.0.7") == ("a", 0)
    with pytest.raises(InvalidInput, match="its tasks are called GROUP"):
        find(batch, task_id)


def test_only_the_chosen_indexes_run() -> None:
    batch = state({"name": "a", "instances": 9, "indexes": [1, "3-4"]}, {"name": "b", "after": ["a"]})

    assert play(batch) == ["a.1", "a.3", "a.4", "b.0"]


@pytest.mark.parametrize(
    ("words", "made"),
    [
        ({"command": ["gzip"]}, [("gzip", "a b"), ("gzip", "c")]),
        ({"command": ["mv", "{}", "{}.old"]}, [("mv", "a b", "a b.old"), ("mv", "c", "c.old")]),
        ({"shell": "x {}", "command": []}, [('x "${MESOS_ACTOR_ITEM}"',)] * 2),
    ],
)
def test_there_is_one_instance_for_each_item(words: dict[str, Any], made: list[tuple[str, ...]]) -> None:
    commands = [task.command for task in place(state({"name": "t", "each": ["a b", "c"], **words}))]

    assert [command.argv for command in commands if command] == made
    assert [command.env["MESOS_ACTOR_ITEM"] for command in commands if command] == ["a b", "c"]


def test_a_failure_names_the_item() -> None:
    batch = state({"name": "t", "each": ["a b", "c"], "command": ["gzip"]})
    (task, _) = place(batch)
    batch.apply_status(status(task.task_id, TaskState.FAILED))

    assert task.name == "b/t ('a b')"
    assert batch.failure.startswith("failed: t.0 ('a b'): ")


def test_what_did_not_finish_is_what_must_run_again() -> None:
    groups: tuple[dict[str, Any], ...] = (
        {"name": "a", "instances": 3, "max_failures": 3},
        {"name": "b", "instances": 3, "after": ["a:same-index"], "max_failures": 3},
        {"name": "whole", "after": ["a"]},
        {"name": "report", "instances": 2, "after": ["a:ended"]},
        {"name": "apart", "instances": 2},
        {"name": "c", "instances": 2, "after": ["apart"]},
        {"name": "cleanup", "after": ["apart:failed"]},
    )
    batch = state(*groups)
    play(batch, a_1=FAILED, b_2=FAILED)
    batch = state(*groups, kept=store(batch))

    assert batch.unfinished() == {"a": {1}, "b": {1, 2}, "whole": {0}, "report": {0, 1}}


@pytest.mark.parametrize(
    ("after", "instances", "words"),
    [
        ("map:fialed", 2, "'map:fialed': 'fialed' is not one of finished, failed, ended, same-index"),
        ("mop:failed", 2, "there is no group 'mop'; did you mean 'map'"),
        ("map:same-index", 3, "map has 2 instances and t 3; with same-index give both the same number"),
    ],
)
def test_a_wrong_dependency_is_refused_by_name(after: str, instances: int, words: str) -> None:
    second = {"name": "t", "command": ["x"], "after": [after], "instances": instances}

    with pytest.raises(InvalidInput, match=words):
        batch_spec({"name": "n", "task": [{"name": "map", "command": ["x"], "instances": 2}, second]})


def test_a_group_that_opens_late_passes_on_a_failure_of_the_same_index() -> None:
    batch = state(
        {"name": "a", "instances": 2, "max_failures": 2},
        {"name": "gate"},
        {"name": "b", "instances": 2, "after": ["a:same-index", "gate"]},
        {"name": "c", "instances": 2, "after": ["b:same-index"]},
    )

    assert play(batch, a_0=FAILED) == ["a.0", "a.1", "gate.0", "b.1", "c.1"]


CONDITIONS = ("", ":failed", ":ended", ":same-index")


@st.composite
def batches(draw: st.DrawFn) -> list[dict[str, Any]]:
    """Up to five groups of two, each after some of those before it."""
    groups: list[dict[str, Any]] = []
    for number in range(draw(st.integers(2, 5))):
        after = [
            f"g{other}{draw(st.sampled_from(CONDITIONS))}" for other in range(number) if draw(st.integers(0, 2)) == 0
        ]
        most, failures, retries = (draw(st.integers(0, 2)) for _ in range(3))
        limits = {"max_running": most, "max_failures": failures, "retries": retries}
        groups.append({"name": f"g{number}", "instances": 2, "after": after, **limits})
    return groups


@pytest.mark.slow
@given(batches(), st.data())
def test_no_task_starts_before_its_dependencies_for_any_outcomes(
    groups: list[dict[str, Any]], data: st.DataObject
) -> None:
    """Judged by what the tasks did, not by what the batch believes. Schedulers die in between."""
    batch, kept = state(*groups), dict[str, bytes]()
    ends: dict[tuple[str, int], TaskState] = {}
    for _ in range(300):
        if batch.outcome:
            break
        for task in place(batch):
            name, index = batch.running[task.task_id]
            for text in next(group["after"] for group in groups if group["name"] == name):
                judge(text, index, ends, {group for group, _ in batch.running.values()})
        for group in groups:
            running = sum(name == group["name"] for name, _ in batch.running.values())
            assert running <= (group["max_running"] or 2)
        store(batch, kept)
        if batch.running:
            task_id = data.draw(st.sampled_from(sorted(batch.running)))
            end = data.draw(st.sampled_from([FINISHED, FINISHED, FAILED, TaskState.KILLED, TaskState.GONE]))
            ends[batch.running[task_id]] = end
            batch.apply_status(status(task_id, end))
            store(batch, kept)
        if data.draw(st.integers(0, 9)) == 0:
            batch = BatchState(batch.spec, kept)
            for task_id in [
                one for one, instance in batch.running.items() if instance in ends and one not in batch.lost
            ]:
                batch.apply_status(status(task_id, TaskState.UNKNOWN))

    assert batch.outcome
    records = [record for name in batch.groups for _, record in batch.instances.ranges(name) if record]
    assert (batch.outcome == "finished") == all(record.state == "done" for record in records)


def judge(text: str, index: int, ends: dict[tuple[str, int], TaskState], running: set[str]) -> None:
    other, _, condition = text.partition(":")
    mine = [ends.get((other, one)) for one in range(2)]
    if condition == "same-index":
        assert mine[index] is FINISHED
        return
    assert other not in running
    if condition != "ended":
        assert (mine == [FINISHED] * 2) == (condition == "")
