"""A service, walked through by hand."""

import pytest
from msgspec.structs import replace

from mesos_actor.features.jobs.lost_hosts import FORGIVE_US
from mesos_actor.features.jobs.service import state as service_state
from mesos_actor.features.jobs.service.state import ServiceState
from mesos_actor.protocol.ids import AgentId, TaskId
from mesos_actor.protocol.message_sizes import task_bytes
from mesos_actor.protocol.messages.values import Status
from mesos_actor.protocol.task_state import Reason, Source, TaskState
from tests.features.jobs.service.service_states import S, note, offer, running, spec


def test_every_instance_gets_a_task_with_its_own_port() -> None:
    tasks = ServiceState(spec()).place(offer(), 0)

    assert [task.task_id for task in tasks] == ["web.0.1", "web.1.1", "web.2.1"]
    assert [task.command.env["PORT0"] for task in tasks if task.command] == ["100", "101", "102"]


def test_an_instance_that_dies_is_started_again_at_once_and_then_after_a_growing_wait() -> None:
    service = running()

    note(service, "web.1.1", TaskState.FAILED, 10 * S)
    (second,) = service.place(offer(), 10 * S)
    note(service, second.task_id, TaskState.FAILED, 10 * S)
    assert service.place(offer(), 10 * S) == []
    assert service.next_wake_us(10 * S) == 11 * S
    (third,) = service.place(offer(), 11 * S)
    note(service, third.task_id, TaskState.FAILED, 12 * S)

    assert third.task_id == "web.1.3"
    assert service.next_wake_us(12 * S) == 14 * S


@pytest.mark.parametrize("reason", [Reason.AGENT_FULL, Reason.TASK_UNAUTHORIZED])
@pytest.mark.parametrize("is_update", [False, True])
def test_a_launch_that_the_leader_refuses_is_repeated_after_a_pause(reason: Reason, is_update: bool) -> None:
    service = running(instances=1) if is_update else ServiceState(spec(instances=1))
    if is_update:
        service.apply(spec(instances=1, command=["new"]))
        service.advance(10 * S)
    for now_us in range(10 * S, 20 * S, S):
        (task,) = service.place(offer(), now_us)
        service.apply_status(Status(task.task_id, TaskState.DROPPED, Source.MASTER, reason=reason), now_us)

        assert service.place(offer(), now_us) == []
        assert service.next_wake_us(now_us) == now_us + S


def test_a_long_run_resets_an_instances_failure_count() -> None:
    service = running(backoff_max="30s")
    note(service, "web.1.1", TaskState.FAILED, 10 * S)
    (second,) = service.place(offer(), 11 * S)
    (instance,) = (instance for instance in service.instances.values() if instance.task_id == second.task_id)
    note(service, second.task_id, TaskState.RUNNING, 12 * S)

    assert service.failures(instance, 42 * S) == 1
    assert service.failures(instance, 43 * S) == 0
    note(service, second.task_id, TaskState.FAILED, 43 * S)
    assert service.failures(instance, 43 * S) == 1
    assert len(service.place(offer(), 43 * S)) == 1


def test_a_lost_instance_is_replaced_at_once_and_not_wanted_back() -> None:
    service = running()

    note(service, "web.2.1", TaskState.UNREACHABLE, 10 * S)

    assert [task.task_id for task in service.place(offer(), 10 * S)] == ["web.2.2"]
    assert not note(service, "web.2.1", TaskState.RUNNING, 11 * S)


def test_scaling_replaces_nothing_and_ends_only_what_is_too_many() -> None:
    service = running()

    service.scale(1)
    assert service.advance(10 * S) == [("web.1.1", "a"), ("web.2.1", "a")]
    for task_id in ("web.1.1", "web.2.1"):
        note(service, task_id, TaskState.KILLED, 11 * S)
    assert service.place(offer(), 11 * S) == []
    service.scale(2)

    assert [task.task_id for task in service.place(offer(), 12 * S)] == ["web.1.2"]


@pytest.mark.parametrize("order", ["start-first", "stop-first"])
def test_scaling_down_keeps_working_instances_until_the_lowest_instances_work(order: str) -> None:
    service = running(update={"order": order}, scale_down="highest")
    note(service, "web.0.1", TaskState.FAILED, 10 * S)
    service.scale(1)
    assert service.advance(10 * S) == [("web.2.1", "a")]
    (first,) = service.place(offer(), 11 * S)
    note(service, first.task_id, TaskState.RUNNING, 11 * S)
    assert service.advance(12 * S) == []
    assert service.next_wake_us(12 * S) == 13 * S

    assert service.advance(13 * S) == [("web.1.1", "a")]


@pytest.mark.parametrize("ended", range(3))
def test_scaling_down_drops_an_empty_slot_before_a_starting_instance(ended: int) -> None:
    service = ServiceState(spec())
    service.place(offer(), 0)
    note(service, f"web.{ended}.1", TaskState.FINISHED, S)
    service.scale(2)

    assert service.members == {0, 1, 2} - {ended}


def test_scaling_to_zero_ends_all_instances() -> None:
    service = running()
    note(service, "web.0.1", TaskState.FAILED, 10 * S)
    service.scale(0)

    assert len(service.advance(10 * S)) == 2


def test_a_service_is_restored_from_its_records() -> None:
    service = running()
    kept = dict(service.take_changes())

    again = ServiceState(spec(instances=99), kept)

    assert sorted(again.launched()) == [("web.0.1", "a"), ("web.1.1", "a"), ("web.2.1", "a")]
    assert again.spec == spec()
    assert again.place(offer(), 0) == []


def test_removal_ends_every_instance_and_then_the_service() -> None:
    service = running()
    service.remove()
    for task_id, _agent in service.advance(10 * S):
        assert not service.finished
        note(service, task_id, TaskState.KILLED, 11 * S)

    assert service.finished
    assert service.place(offer(), 12 * S) == []


def test_no_more_instances_are_launched_at_once_than_one_message_holds(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(service_state, "MAX_TASKS_BYTES", 10_000)
    service = ServiceState(spec(env={"LONG": "y" * 3_500}))

    first, second = service.place(offer(), 0), service.place(offer(), 0)

    assert [task.task_id for task in first + second] == ["web.0.1", "web.1.1", "web.2.1"]
    assert len(first) == 2
    assert sum(map(task_bytes, first)) <= 10_000


def lose_agents(service: ServiceState, count: int, now: int = 10 * S) -> str:
    """Let the agent of instance 0 be lost so often; the last task that it had."""
    task_id = service.instances[0].task_id
    for number in range(count):
        task_id = service.instances[0].task_id
        note(service, task_id, TaskState.UNREACHABLE, now + number)
        service.place(replace(offer(), agent_id=AgentId(f"after-{task_id}")), now + number)
    return task_id


def test_an_instance_that_may_be_what_ends_its_agents_is_given_up_until_the_service_is_applied_anew() -> None:
    service = running()
    lose_agents(service, 2)
    assert service.instances[0].task_id
    lose_agents(service, 1)

    assert not service.instances[0].task_id
    assert "3 agents in a row were lost while they ran it" in service.instances[0].given_up
    assert service.empty_slots(10**15) == []
    again = ServiceState(spec(), dict(service.take_changes()))
    assert again.empty_slots(10**15) == []
    assert not again.apply(spec())
    assert [instance.index for instance in again.empty_slots(10**15)] == [0]


def test_an_agent_that_comes_back_with_its_instance_was_not_lost() -> None:
    service = running()
    last = lose_agents(service, 3)
    agent_id = service.instances[0].lost_hosts[-1]
    service.apply_status(Status(TaskId(last), TaskState.RUNNING, Source.AGENT, agent_id=agent_id), 11 * S)

    assert [instance.index for instance in service.empty_slots(11 * S)] == [0]
    assert len(service.instances[0].lost_hosts) == 2


def test_a_day_of_running_resets_an_instances_count_of_lost_agents() -> None:
    service = running()
    for day in range(1, 6):
        task_id = service.instances[0].task_id
        note(service, task_id, TaskState.UNREACHABLE, day * 3 * FORGIVE_US)
        (task,) = service.place(replace(offer(), agent_id=AgentId(f"h{day}")), day * 3 * FORGIVE_US)
        note(service, task.task_id, TaskState.RUNNING, day * 3 * FORGIVE_US)

    assert len(service.instances[0].lost_hosts) == 1


def test_an_unready_instance_shows_the_latest_reason_that_its_agent_gave() -> None:
    service = running()
    for source, text in ((Source.AGENT, "refused"), (Source.AGENT, "status 503"), (Source.MASTER, "reconciled")):
        service.apply_status(Status(TaskId("web.0.1"), TaskState.RUNNING, source, message=text, healthy=False), 10 * S)

    assert service.unready == {"web.0.1": "status 503"}
    assert service.running == 3
    assert service.ready == 2


@pytest.mark.parametrize(("end", "delay_s"), [(TaskState.FAILED, 0), (TaskState.FINISHED, 15)])
def test_a_first_crash_is_mended_at_once_but_an_idle_worker_that_exits_waits(end, delay_s):
    service = running(backoff="15s")

    note(service, "web.0.1", end, 100 * S)

    assert next(second for second in range(100, 200) if service.place(offer(), second * S)) == 100 + delay_s
