"""How another version takes over a service, walked through by hand. Each test begins with instances that run version
0."""

from typing import Any

import pytest

from mesos_actor.features.jobs.service.state import ServiceState
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.task_state import TaskState
from tests.features.jobs.service.service_states import S, note, offer, running, spec
from tests.features.jobs.service.update_steps import BETTER, Clock, applied


def test_an_instance_is_ended_once_its_replacement_is_healthy() -> None:
    clock = applied()
    for index in range(3):
        clock.step()
        clock.step(1.9)
        assert clock.killed == [f"web.{i}.1" for i in range(index)]
        assert clock.launched[index:] == [f"web.{index}.2"]
        clock.step(0.1)

    assert clock.killed == ["web.0.1", "web.1.1", "web.2.1"]
    assert clock.versions() == [1, 1, 1]
    clock.step(100)
    assert len(clock.launched) == 3


@pytest.mark.parametrize("parallel", [2, "34%", "66%"])
def test_as_many_are_replaced_at_a_time_as_is_asked(parallel: int | str) -> None:
    clock = applied(update={"parallel": parallel})
    clock.step()
    assert clock.launched == ["web.0.2", "web.1.2"]
    clock.step(2)

    assert clock.killed == ["web.0.1", "web.1.1"]


def test_where_there_is_no_capacity_for_one_more_an_instance_is_ended_first() -> None:
    clock = applied("stop-first")
    for index in range(3):
        assert clock.service.place(offer(), clock.now) == []
        clock.step()
        assert clock.killed == [f"web.{i}.1" for i in range(index + 1)]
        assert clock.launched == [f"web.{i}.2" for i in range(index + 1)]
        clock.step(1.9)
        assert len(clock.killed) == index + 1
        clock.now += S // 10

    clock.step()
    assert clock.versions() == [1, 1, 1]


@pytest.mark.parametrize("order", ["start-first", "stop-first"])
def test_an_update_stops_when_its_version_does_not_come_up(order: str) -> None:
    clock = applied(order, update={"auto_rollback": False})
    for _ in range(100):
        clock.step(1, runs=False)
        if clock.service.trial.stopped:
            break

    assert clock.service.trial.stopped == "web.0.4: "
    assert clock.killed == (["web.0.1"] if order == "stop-first" else [])
    clock.step(1)
    assert clock.versions() == [0, 0, 0]
    clock.step(10_000)
    assert clock.launched == ["web.0.2", "web.0.3", "web.0.4", *(["web.0.5"] if order == "stop-first" else [])]


@pytest.mark.parametrize("order", ["start-first", "stop-first"])
def test_an_update_waits_for_capacity_until_its_deadline(order: str) -> None:
    """No agent is big enough: the offers that come are too small for the new version, and not for the one before."""
    clock = applied(order, cpus=1_000)
    clock.step()
    assert clock.service.progress(clock.now)["waiting"] == (order == "start-first" or 1)
    clock.step(299)
    assert len(clock.versions()) == (3 if order == "start-first" else 2)
    clock.step(1)
    clock.step()

    assert clock.versions() == [0, 0, 0]
    assert "did not run within 5m (update.start_within): no host took it" in clock.service.trial.failure


def test_a_replacement_that_never_begins_to_run_stops_the_update() -> None:
    clock = applied()
    clock.service.advance(clock.now)
    (task,) = clock.service.place(offer(), clock.now)
    clock.step(300)

    assert clock.service.trial.failure == "web.0.2 did not run within 5m (update.start_within)"
    assert clock.killed == [task.task_id]


def test_an_instance_that_is_lost_during_an_update_is_replaced_by_what_ran_there() -> None:
    clock = applied()
    clock.step(runs=False)
    note(clock.service, "web.2.1", TaskState.UNREACHABLE, clock.now)
    clock.step()

    assert clock.launched == ["web.0.2", "web.2.2"]
    assert clock.versions() == [0, 0, 0]


def test_a_version_that_never_ran_is_replaced_without_backoff() -> None:
    clock = Clock(ServiceState(spec(backoff=1_000, backoff_max=1_000)))
    clock.step(runs=False)
    clock.service.apply(spec(**BETTER))
    clock.step()

    assert clock.launched == ["web.0.1", "web.1.1", "web.2.1", "web.0.2", "web.1.2", "web.2.2"]
    assert clock.versions() == [1, 1, 1]


def test_a_correction_of_what_ran_well_once_and_now_fails_runs_at_once() -> None:
    clock = Clock(running(backoff=1_000, backoff_max=1_000))
    for index in range(3):
        note(clock.service, f"web.{index}.1", TaskState.FAILED, clock.now)
    for task in clock.service.place(offer(), clock.now):
        note(clock.service, task.task_id, TaskState.FAILED, clock.now)
    clock.service.apply(spec(**BETTER, backoff=1_000, backoff_max=1_000))
    clock.step()
    clock.step(2)

    assert clock.launched == ["web.0.3", "web.1.3", "web.2.3"]
    assert clock.versions() == [1, 1, 1]


@pytest.mark.parametrize(
    "fields",
    [
        {"instances": 4},
        {"labels": {"owner": "me"}},
        {"update": {"parallel": 2}},
        {"backoff": 7, "backoff_max": 9, "failover_timeout": 5, "max_agent_losses": 7},
        {"mem": "0MiB", "cpus": "1.0", "kill_grace": "10000ms"},
    ],
    ids=str,
)
def test_a_change_that_does_not_affect_tasks_replaces_no_instance(fields: dict[str, Any]) -> None:
    clock = Clock(running())

    assert not clock.service.apply(spec(**fields))
    clock.step(100)
    assert clock.killed == []


@pytest.mark.parametrize(
    "fields",
    [
        {"command": ["other"]},
        {"cpus": 2},
        {"ports": 2},
        {"constraints": ["hostname==h"]},
        {"limits": {"cpus": 2}},
        {"container": {"network": "bridge", "publish": ["PORT0:80"]}},
        {"kill_grace": 9},
    ],
    ids=str,
)
def test_a_change_that_affects_tasks_replaces_the_instances(fields: dict[str, Any]) -> None:
    assert Clock(running()).service.apply(spec(**fields))


def test_a_rollback_keeps_the_instances_of_the_last_good_version() -> None:
    clock = applied()
    clock.step()
    clock.step(2)
    clock.step(1, runs=False)
    assert clock.versions() == [1, 0, 0]

    clock.service.scale(2)
    clock.service.roll_back()
    clock.step()
    clock.step(2)

    assert clock.versions() == [0, 0]
    assert clock.service.spec == spec(instances=2, update={"order": "start-first"})
    assert clock.killed[-1] == "web.0.2"
    assert "web.1.1" not in clock.killed


def test_applying_the_former_spec_again_is_going_back() -> None:
    clock = applied(cpus=1_000)
    clock.step()
    clock.service.apply(spec())
    clock.step(100)

    assert clock.killed == []
    assert clock.launched == []
    assert clock.versions() == [0, 0, 0]


def test_a_rollback_without_a_good_version_is_refused() -> None:
    service = ServiceState(spec())
    service.apply(spec(**BETTER))

    with pytest.raises(InvalidInput, match="no other version of web has run well"):
        service.roll_back()


def test_retry_ends_every_backoff() -> None:
    clock = applied(backoff=1_000, backoff_max=1_000)
    clock.step(runs=False)
    clock.step(200)
    assert clock.launched == ["web.0.2"]
    clock.service.retry()
    clock.step()

    assert clock.launched == ["web.0.2", "web.0.3"]


@pytest.mark.parametrize("order", ["start-first", "stop-first"])
def test_a_restart_replaces_every_task_with_the_same_version(order: str) -> None:
    clock = Clock(running(update={"order": order}))
    clock.service.restart()
    for _ in range(8):
        clock.step(1)

    assert clock.killed == ["web.0.1", "web.1.1", "web.2.1"]
    assert clock.launched == ["web.0.2", "web.1.2", "web.2.2"]
    assert clock.versions() == [0, 0, 0]


def test_an_instance_that_ends_during_its_restart_is_succeeded_at_once() -> None:
    clock = Clock(running())
    clock.service.restart()
    clock.step()
    note(clock.service, "web.0.1", TaskState.FAILED, clock.now)
    clock.step(2)

    assert clock.launched == ["web.0.2", "web.1.2"]
    assert clock.killed == []


@pytest.mark.parametrize("order", ["start-first", "stop-first"])
def test_an_update_outlives_its_scheduler(order: str) -> None:
    """Started again after every step, with nothing but what it kept, the service comes to the same end."""
    clock = applied(order)
    kept: dict[str, bytes] = {}
    for _ in range(12):
        clock.step(1)
        for key, data in clock.service.take_changes():
            kept.pop(key, None)
            if data is not None:
                kept[key] = data
        clock.service = ServiceState(spec(), kept)

    assert clock.versions() == [1, 1, 1]
    assert clock.killed == ["web.0.1", "web.1.1", "web.2.1"]
    clock.service.roll_back()
    assert clock.service.version == 0


def test_an_agent_that_calls_a_replacement_unhealthy_holds_the_update_up() -> None:
    clock = applied()
    clock.step()
    note(clock.service, "web.0.2", TaskState.RUNNING, clock.now, healthy=False)
    clock.step(100)
    assert clock.killed == []
    note(clock.service, "web.0.2", TaskState.RUNNING, clock.now, healthy=True)
    clock.step(2)

    assert clock.killed == ["web.0.1"]


def test_a_version_that_comes_up_and_fails_later_goes_no_further() -> None:
    """Each of its tasks runs for 3 s, and is healthy after 2."""
    clock = applied(instances=3)
    for _ in range(100):
        clock.step(0.5)
        for instance in clock.service.slots():
            if instance.version == 1 and instance.running_since_us and clock.now - instance.running_since_us >= 3 * S:
                note(clock.service, instance.task_id, TaskState.FAILED, clock.now)

    assert clock.service.trial.failure == "web.0.4: "
    assert clock.versions() == [0, 0, 0]
    assert {"web.1.1", "web.2.1"}.isdisjoint(clock.killed)


@pytest.mark.parametrize("order", ["start-first", "stop-first"])
def test_scaling_up_uses_the_current_version(order: str) -> None:
    clock = Clock(running(update={"order": order}))
    clock.service.scale(1)
    clock.step()
    clock.service.apply(spec(**BETTER, instances=2, update={"order": order}))
    for _ in range(9):
        clock.step(1)
    clock.service.scale(3)
    clock.step()

    assert len(clock.launched) == 3
    assert clock.versions() == [1, 1, 1]


def test_instances_that_are_wanted_again_do_not_begin_with_a_version_that_does_not_come_up() -> None:
    clock = applied(instances=1, update={"auto_rollback": False})
    for _ in range(10):
        clock.step(1, runs=False)
    assert clock.service.trial.stopped
    clock.service.scale(5)
    clock.step()

    assert clock.versions() == [0, 0, 0, 0, 0]


def test_instances_that_become_fewer_with_an_update_stay_until_it_is_done() -> None:
    clock = applied(instances=1)
    clock.step()
    assert clock.killed == []
    clock.step(2)

    assert clock.killed == ["web.0.1", "web.1.1", "web.2.1"]
    assert clock.versions() == [1]


def test_going_back_restores_the_number_that_the_update_has_changed() -> None:
    clock = applied(instances=1)
    for _ in range(10):
        clock.step(1, runs=False)
    clock.service.roll_back()
    clock.step(100)

    assert clock.versions() == [0, 0, 0]
    assert clock.killed == []


def test_an_operator_who_scales_is_obeyed_during_an_update() -> None:
    clock = applied(instances=2)
    clock.step()
    clock.service.scale(1)
    clock.step()

    assert clock.killed == ["web.1.1", "web.2.1"]


def test_a_stopped_update_keeps_its_first_reason() -> None:
    clock = applied(update={"parallel": 2, "max_failures": 1})

    clock.step(runs=False)

    assert clock.launched == ["web.0.2", "web.1.2"]
    assert clock.service.trial.stopped == "web.0.2: "


def test_an_update_without_canaries_cannot_be_promoted() -> None:
    with pytest.raises(InvalidInput, match="no update of web waits for promotion"):
        applied().service.promote()


def test_a_stopped_update_refills_a_slot_in_which_it_has_failed_with_the_good_version() -> None:
    clock = applied(update={"auto_rollback": False, "max_failures": 1})
    clock.step()
    clock.step(2)
    assert clock.versions() == [1, 0, 0]

    note(clock.service, "web.0.2", TaskState.FAILED, clock.now)
    clock.step()

    assert clock.versions() == [0, 0, 0]


def test_an_idle_service_sets_no_timer() -> None:
    assert running().next_wake_us(10 * S) == 0


@pytest.mark.parametrize("order", ["start-first", "stop-first"])
@pytest.mark.parametrize("end", [TaskState.FAILED, TaskState.ERROR])
def test_a_late_failure_of_a_version_that_never_ran_does_not_count_against_its_correction(order, end):
    update = {"order": order, "max_failures": 1}
    service = ServiceState(spec(instances=1, update=update))
    [broken] = service.place(offer(), S)
    service.apply(spec(instances=1, update=update, **BETTER))

    note(service, broken.task_id, end, S)

    assert [instance.failures for instance in service.slots()] == [0]
    clock = Clock(service)
    clock.step()
    assert clock.versions() == [1]
