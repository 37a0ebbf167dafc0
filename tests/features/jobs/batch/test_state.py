"""A batch, walked through by hand and at random."""

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from mesos_actor.features.jobs.batch import state as batch_state
from mesos_actor.features.jobs.batch.attempts import MAX_LOSSES
from mesos_actor.features.jobs.batch.state import BatchState
from mesos_actor.features.jobs.specs.jobs import batch_spec
from mesos_actor.protocol.environment import INDEX
from mesos_actor.protocol.ids import AgentId
from mesos_actor.protocol.messages.values import Offer
from mesos_actor.protocol.resources.bundle import Resources
from mesos_actor.protocol.task_state import Reason, Source, TaskState
from mesos_actor.protocol.validation.rules import task_error
from mesos_actor.protocol.validation.task_queue import DROP_REASON
from tests.features.jobs.batch.batch_states import ids, offer, state, status, store


def test_instances_fill_an_offer_and_the_rest_waits() -> None:
    batch = state({"name": "t", "instances": 6})

    first = batch.place(offer())

    assert ids(first) == ["t.0", "t.1", "t.2", "t.3"]
    assert first[1].command is not None and first[1].command.env == {INDEX: "1"}
    assert batch.waiting()
    assert ids(batch.place(offer())) == ["t.4", "t.5"]
    assert not batch.waiting()


def test_an_offer_is_used_for_the_tasks_that_it_names() -> None:
    batch = state({"name": "large", "cpus": 3, "instances": 2}, {"name": "small", "instances": 4})

    assert ids(batch.place(replace(offer(), assigned=(("small", 2), ("gone", 1))))) == ["small.0", "small.1"]
    assert batch.departs_from_offer
    assert ids(batch.place(replace(offer(), assigned=(("large", 1), ("small", 1))))) == ["large.0", "small.2"]
    assert not batch.departs_from_offer


def test_an_offer_that_names_no_tasks_places_none_with_a_relation() -> None:
    batch = state({"name": "t", "instances": 2, "constraints": ["hostname:UNIQUE"]})

    assert batch.place(offer()) == []
    assert batch.refusal(offer()) == "the offer names no tasks, so it may not keep these apart"


def test_a_group_waits_for_the_groups_it_comes_after() -> None:
    batch = state({"name": "map", "instances": 2}, {"name": "reduce", "after": ["map"]})
    maps = batch.place(offer())

    batch.apply_status(status(maps[0], TaskState.FINISHED))

    assert batch.place(offer()) == []
    batch.apply_status(status(maps[1], TaskState.FINISHED))
    (reduce,) = batch.place(offer())
    batch.apply_status(status(reduce, TaskState.FINISHED))
    assert batch.outcome == "finished"
    assert batch.progress() == [("map", 2, 0, 2), ("reduce", 1, 0, 1)]


def test_a_failure_is_tried_again_as_often_as_allowed() -> None:
    batch = state({"name": "t", "retries": 1})
    (first,) = batch.place(offer())

    batch.apply_status(status(first, TaskState.FAILED, "status 1"))
    (second,) = batch.place(offer())
    batch.apply_status(status(second, TaskState.FAILED, "status 2"))

    assert ids([first, second]) == ["t.0", "t.0.1"]
    assert batch.outcome == "failed: t.0: status 2"
    assert not batch.waiting()


def test_a_lost_task_is_tried_again_without_counting() -> None:
    batch = state({"name": "t"})
    for lost in (TaskState.DROPPED, TaskState.UNREACHABLE, TaskState.GONE, TaskState.UNKNOWN):
        (task,) = batch.place(offer())
        assert batch.apply_status(status(task, lost))

    (task,) = batch.place(offer())
    batch.apply_status(status(task, TaskState.FINISHED))
    assert batch.outcome == "finished"


def offer_of(host: str) -> Offer:
    return msgspec.structs.replace(offer(), agent_id=AgentId(host))


@pytest.mark.parametrize("state_of_loss", [TaskState.UNREACHABLE, TaskState.FAILED])
@pytest.mark.parametrize(
    ("hosts", "ran_h", "fails"), [("aaaaa", 0, False), ("ababa", 0, False), ("abc", 7, True), ("abcde", 8, False)]
)
def test_different_hosts_count_and_running_forgives(
    hosts: str, ran_h: int, fails: bool, state_of_loss: TaskState
) -> None:
    batch = state({"name": "t"})
    kept: dict[str, bytes] = {}
    for day, host in enumerate(hosts, 1):  # the time in the queue forgives nothing
        (task,) = batch.place(offer_of(host))
        start_us = day * 86_400_000_000
        batch.apply_status(msgspec.structs.replace(status(task, TaskState.RUNNING), timestamp_us=start_us))
        kept |= store(batch)
        batch = BatchState(batch.spec, kept)
        loss = status(task, state_of_loss, reason=Reason.EXIT_STATUS_UNKNOWN)
        batch.apply_status(msgspec.structs.replace(loss, timestamp_us=start_us + ran_h * 3_600_000_000))

    assert bool(batch.outcome) == fails


def test_a_task_whose_end_nobody_saw_is_tried_again_without_counting() -> None:
    """Its host went down and is back before it was given up, or its launcher was killed."""
    batch = state({"name": "t", "max_agent_losses": 2})
    unseen = Reason.EXIT_STATUS_UNKNOWN
    (task,) = batch.place(offer())
    batch.apply_status(status(task, TaskState.FAILED, "the host was restarted", unseen))
    (task,) = batch.place(offer_of("b"))
    assert not batch.outcome

    batch.apply_status(status(task, TaskState.FAILED, "the host was restarted", unseen))

    assert "2 agents in a row were lost while they ran it" in batch.outcome


def test_a_task_killed_by_another_principal_is_retried_for_free() -> None:
    batch = state({"name": "t"})
    for _ in range(MAX_LOSSES + 1):
        (task,) = batch.place(offer())
        assert batch.apply_status(status(task, TaskState.KILLED))
    assert not batch.outcome and batch.waiting()


def test_tasks_killed_by_an_ended_batch_are_not_retried() -> None:
    batch = state({"name": "t", "instances": 2, "max_failures": 0})
    first, second = batch.place(offer())
    batch.apply_status(status(first, TaskState.FAILED))

    batch.apply_status(status(second, TaskState.KILLED))

    assert not batch.running and not batch.waiting()


def test_a_batch_names_the_update_that_failed_it_not_the_first_nor_the_last() -> None:
    batch = state({"name": "t", "instances": 3, "retries": 1, "max_failures": 0})
    first, second, third = batch.place(offer())
    batch.apply_status(status(first, TaskState.FAILED, "tried again"))
    (again,) = batch.place(offer())

    batch.apply_status(status(again, TaskState.FAILED, "once too often"))
    batch.apply_status(status(second, TaskState.FAILED))
    batch.apply_status(status(third, TaskState.KILLED))

    assert batch.outcome == "failed: t.0: once too often; the rest was stopped by --max-failures 0"


def test_a_former_attempt_that_comes_back_is_not_wanted() -> None:
    batch = state({"name": "t"})
    (first,) = batch.place(offer())
    batch.apply_status(status(first, TaskState.UNREACHABLE))
    batch.place(offer())

    assert not batch.apply_status(status(first, TaskState.RUNNING))


def test_published_ports_are_the_tasks() -> None:
    publish = ["PORT1:80", "PORT0:81/udp", "150:82", "101:83"]
    container = {"network": "bridge", "publish": publish}
    batch = state({"name": "t", "instances": 2, "ports": 2, "container": container})
    (task,) = batch.place(offer("cpus:4;mem:1024;ports:[100-199]"))  # the second one would need 150 too

    assert task.command is not None
    assert task.command.container is not None
    assert task.resources == Resources.parse("cpus:1;ports:[100-102,150-150]")
    assert [(one.host_port, one.container_port, one.protocol) for one in task.command.container.ports] == [
        (102, 80, "tcp"),
        (100, 81, "udp"),
        (150, 82, "tcp"),
        (101, 83, "tcp"),
    ]
    assert {name: value for name, value in task.command.env.items() if name.startswith("PORT")} == {
        "PORT0": "100",
        "PORT1": "102",
    }
    assert task_error(task, (), ()) is None
    elsewhere = state({"name": "t", "container": {"network": "bridge", "publish": ["250:1"]}})
    assert elsewhere.place(offer()) == []
    reserved = elsewhere.place(offer("cpus(web):4;ports:[100-199];ports(web):[250-250]"))
    assert [str(task.resources) for task in reserved] == ["cpus(web):1;ports(web):[250-250]"]


def test_constraints_and_ports_are_kept() -> None:
    batch = state({"name": "t", "constraints": ["rack==r1"], "ports": 2})

    assert batch.place(offer(attributes="rack:r2")) == []
    assert batch.refusal(offer(attributes="rack:r2")) == "rack==r1: the host has rack r2"
    (task,) = batch.place(offer(attributes="rack:r1"))
    assert task.command is not None
    assert task.command.env == {INDEX: "0", "PORT0": "100", "PORT1": "101"}
    assert task.resources == Resources.parse("cpus:1;ports:[100-101]")


def test_limits_are_kept_for_an_agent_that_keeps_them() -> None:
    batch = state({"name": "t", "limits": {"cpus": 2}}, {"name": "free"})
    bare, all_filtered_at = (replace(offer(), isolation=isolation) for isolation in ("process", "cgroups"))

    assert ids(batch.place(bare)) == ["free.0"]
    assert batch.refusal(bare) == "isolation!=process: the host has isolation process"
    assert ids(batch.place(all_filtered_at)) == ["t.0"]


def test_a_scheduler_that_comes_back_asks_about_what_it_had_launched() -> None:
    batch = state({"name": "t", "instances": 3})
    tasks = batch.place(offer("cpus:2"))
    batch.apply_status(status(tasks[0], TaskState.FINISHED))

    again = state({"name": "t", "instances": 3}, kept=store(batch))

    assert again.launched() == [("t.1", "a")]
    assert ids(again.place(offer())) == ["t.2"]
    again.apply_status(status(tasks[1], TaskState.UNKNOWN))
    assert ids(again.place(offer())) == ["t.1.1"]


def test_a_scheduler_that_comes_back_between_two_groups_launches_the_second_once() -> None:
    groups = {"name": "a"}, {"name": "b", "instances": 2, "after": ["a"]}
    batch = state(*groups)
    (task,) = batch.place(offer())
    batch.apply_status(status(task, TaskState.FINISHED))

    again = state(*groups, kept=store(batch))

    assert ids(again.place(offer())) == ["b.0", "b.1"]


@pytest.mark.slow
@given(st.data())
def test_whatever_happens_each_instance_finishes_exactly_once(data: st.DataObject) -> None:
    batch = state({"name": "a", "instances": 3, "retries": 1000}, {"name": "b", "instances": 2, "after": ["a"]})
    kept: dict[str, bytes] = {}
    finished: list[tuple[str, int]] = []
    for _ in range(200):
        if batch.outcome:
            break
        batch.place(offer(data.draw(st.sampled_from(["cpus:1", "cpus:2", "cpus:8"]))))
        store(batch, kept)
        if data.draw(st.booleans()) and batch.running:
            task_id = data.draw(st.sampled_from(sorted(batch.running)))
            outcomes = [TaskState.FINISHED, TaskState.GONE, TaskState.RUNNING]
            if task_id.startswith("a"):
                outcomes.append(TaskState.FAILED)
            new = data.draw(st.sampled_from(outcomes))
            if new is TaskState.FINISHED:
                finished.append(batch.running[task_id])
            batch.apply_status(status(task_id, new))
            store(batch, kept)
        if data.draw(st.integers(0, 9)) == 0:
            batch = BatchState(batch.spec, kept)
        assert len(set(batch.running.values())) == len(batch.running), "an instance runs once at a time"

    assert len(finished) == len(set(finished))
    if batch.outcome:
        assert batch.outcome == "finished"
        assert sorted(finished) == [("a", 0), ("a", 1), ("a", 2), ("b", 0), ("b", 1)]


def test_no_more_is_launched_at_once_than_one_message_holds(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(batch_state, "MAX_TASKS_BYTES", 10_000)
    batch = state({"name": "t", "instances": 3, "command": ["x", "y" * 4_000]})

    assert ids(batch.place(offer())) == ["t.0", "t.1"]
    assert batch.cut_short and batch.waiting()
    assert ids(batch.place(offer())) == ["t.2"]
    assert not batch.cut_short


def test_a_task_that_no_message_holds_fails_the_batch_by_name(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(batch_state, "MAX_TASKS_BYTES", 10_000)
    batch = state({"name": "s"}, {"name": "t", "command": ["x", "y" * 10_001], "max_failures": 0})

    (task,) = batch.place(offer())
    assert batch.unwanted == ["s.0"] and batch.cut_short
    batch.apply_status(status(task, TaskState.KILLED))
    assert batch.outcome.startswith("failed: t.0 error: its task takes 10")
    assert batch.outcome.endswith("put large arguments into files that the agents can read")
    assert batch.instances["t", 0].failures == 1
    assert not batch.waiting()


def test_an_instance_that_is_always_lost_fails_the_batch() -> None:
    batch = state({"name": "t"})

    for _ in range(MAX_LOSSES):
        (task,) = batch.place(offer())
        batch.apply_status(status(task, TaskState.GONE))
    batch = state({"name": "t"}, kept=store(batch))  # a restart forgets no loss
    assert batch.outcome == ""
    (task,) = batch.place(offer())
    batch.apply_status(status(task, TaskState.GONE))

    assert batch.outcome.startswith(f"failed: t.0 was lost {MAX_LOSSES + 1} times in a row; last gone")


def test_a_task_that_keeps_losing_its_agents_is_not_launched_again() -> None:
    batch = state({"name": "t", "retries": 9})
    for host in "ab":
        (task,) = batch.place(offer_of(host))
        batch.apply_status(status(task, TaskState.UNREACHABLE))
        (task,) = batch.place(offer())
        batch.apply_status(status(task, TaskState.DROPPED))  # it never ran there
    batch = BatchState(batch.spec, store(batch))
    assert batch.outcome == ""
    (last,) = batch.place(msgspec.structs.replace(offer(), agent_id=AgentId("c-S7")))
    batch.apply_status(status(last, TaskState.UNREACHABLE))

    assert batch.outcome.startswith("failed: t.0 is not launched again: 3 agents in a row were lost while they ran it")
    assert "last c-S7" in batch.outcome


@pytest.mark.parametrize("later", [TaskState.RUNNING, TaskState.FINISHED, TaskState.DROPPED])
def test_an_agent_that_was_only_away_is_not_counted(later: TaskState) -> None:
    batch = state({"name": "t"})
    (task,) = batch.place(offer())
    for host in "bcdefghij":
        returned = msgspec.structs.replace(status(task, later), agent_id=batch.agent_of(task.task_id))
        batch.apply_status(status(task, TaskState.UNREACHABLE))
        (replacement,) = batch.place(offer_of(host))
        assert not batch.apply_status(returned)
        task = replacement

    assert batch.outcome == "" and list(batch.running) == [task.task_id]


def test_a_batch_may_go_on_whatever_becomes_of_its_agents() -> None:
    batch = state({"name": "t", "max_agent_losses": 0})
    for host in "abcdefghi":
        (task,) = batch.place(offer_of(host))
        batch.apply_status(status(task, TaskState.UNREACHABLE))

    assert batch.waiting()


def test_a_failure_that_is_reported_again_after_a_restart_counts_once() -> None:
    spec = batch_spec({"name": "b", "task": [{"name": "t", "shell": "x", "retries": 1}]})
    before = BatchState(spec)
    (task,) = before.place(offer())
    before.apply_status(status(task.task_id, TaskState.FAILED))
    after = BatchState(spec, store(before))
    after.apply_status(status(task.task_id, TaskState.FAILED))

    assert [task.task_id for task in after.place(offer())] == ["t.0.1"]


def test_a_dropped_queue_is_no_loss_also_if_another_scheduler_has_launched_it() -> None:
    batch = state({"name": "t"})
    for _ in range(MAX_LOSSES + 1):
        (task,) = batch.place(offer())
        batch.apply_status(status(task, TaskState.DROPPED, reason=DROP_REASON))

    assert batch.waiting() and not batch.failure


def test_the_tasks_of_a_graph_are_one_demand() -> None:
    batch = state(*({"name": f"t{at}", "placement": "spread"} for at in range(4)), {"name": "large", "cpus": 9})

    assert [(line.head.spec.name, line.count) for line in batch.waiting()] == [("t0", 4), ("large", 1)]
    half = replace(offer(), assigned=((batch.waiting()[0].name, 2),))
    assert [ids(batch.place(half)) for _ in range(2)] == [["t0.0", "t1.0"], ["t2.0", "t3.0"]]


def test_short_tasks_of_a_graph_are_queued_but_never_ahead_of_what_they_wait_for() -> None:
    first = [{"name": f"t{at}"} for at in range(40)]
    batch = state(*first, *({"name": f"u{at}", "after": [f"t{at}"]} for at in range(40)))
    slot, finished, longest = replace(offer("cpus:1"), max_queued=31), set[str](), 0
    while tasks := batch.place(slot):
        for at, name in enumerate(ids(tasks)):
            assert name.replace("u", "t") in finished | set(ids(tasks)[:at]) or name.startswith("t")
        assert batch.started().total() == 1
        for task in tasks:
            batch.apply_status(replace(status(task, TaskState.FINISHED), source=Source.AGENT, timestamp_us=1))
        finished, longest = finished | set(ids(tasks)), max(longest, len(tasks))

    assert batch.outcome == "finished"
    assert len(finished) == 80
    assert longest > 5


def test_more_shapes_than_a_demand_has_are_served_in_turns() -> None:
    batch = state(*({"name": f"t{at}", "cpus": 0, "mem": 1 + at} for at in range(150)))

    assert len(batch.place(offer("mem:99999"))) == 100
    assert batch.cut_short is True
    assert len(batch.place(offer("mem:99999"))) == 50
    assert batch.cut_short is False


@pytest.mark.parametrize("is_alike", [False, True])
def test_only_instances_that_differ_in_nothing_but_their_index_travel_as_ranges(is_alike: bool) -> None:
    batch = state({"name": "t", **({"instances": 40} if is_alike else {"each": list(map(str, range(40)))})})
    slot, operations = replace(offer("cpus:1"), max_queued=31), []
    while tasks := batch.place(slot):
        operations += batch.operations(tasks)
        for task in tasks:
            batch.apply_status(replace(status(task, TaskState.FINISHED), source=Source.AGENT, timestamp_us=1))

    assert len(operations) < 20
    assert any(one.queued_indexes for one in operations) is is_alike


@pytest.mark.parametrize(("limit", "expected"), [({}, 0), ({"max_running": 4}, 1)])
def test_a_success_renews_the_demand_only_if_it_frees_a_slot_below_max_running(
    limit: dict[str, int], expected: int
) -> None:
    batch = state({"name": "t", "instances": 6, **limit})

    batch.apply_status(status(batch.place(offer())[0], TaskState.FINISHED))

    assert batch.returned == expected


def test_a_paused_batch_launches_nothing() -> None:
    batch = state({"name": "t"})

    batch.is_paused = True
    assert batch.place(offer()) == []
    batch.is_paused = False
    assert ids(batch.place(offer())) == ["t.0"]


def test_a_restarted_scheduler_does_not_launch_a_running_retry_again() -> None:
    batch = state({"name": "t", "retries": 1})
    batch.apply_status(status(batch.place(offer())[0], TaskState.FAILED))
    (retry,) = batch.place(offer())

    again = state({"name": "t", "retries": 1}, kept=store(batch))

    assert again.launched() == [(retry.task_id, "a")]
    assert again.place(offer()) == []


def test_a_batch_that_saves_its_output_gives_each_task_its_file() -> None:
    group = {"name": "t", "command": ["x"], "mem": 0, "stdout": "/out/log"}

    (task,) = BatchState(batch_spec({"name": "b", "output_marker": "m", "task": [group]})).place(offer())

    assert task.command is not None and len(task.command.output_files) == 1
