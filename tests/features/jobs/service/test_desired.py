"""Which version a service would return to."""

import pytest

from mesos_actor.features.jobs.service.state import ServiceState
from mesos_actor.protocol.ids import TaskId
from mesos_actor.protocol.messages.values import Status
from mesos_actor.protocol.task_state import Source, TaskState
from tests.features.jobs.service.service_states import note, offer, spec
from tests.features.jobs.service.update_steps import BETTER, Clock, applied, run


def test_a_first_version_that_runs_is_returned_to_although_it_was_never_proven() -> None:
    clock = Clock(ServiceState(spec()))
    clock.step()

    clock.service.apply(spec(**BETTER))
    run(clock, 30, runs=False)

    assert clock.service.version == 0
    assert clock.service.trial.failed_version == 1


def test_an_earlier_version_that_is_applied_again_and_fails_gives_way_to_the_later() -> None:
    clock = applied()
    run(clock, 10)

    clock.service.apply(spec())
    run(clock, 30, runs=False)

    assert clock.service.version == 1
    assert clock.service.trial.failed_version == 0


@pytest.mark.parametrize("change", ["apply", "roll back"])
@pytest.mark.parametrize("old_task", ["ready", "unready", "ended", "starting again"])
def test_a_change_of_course_never_ends_the_only_ready_task_of_an_instance(change: str, old_task: str) -> None:
    clock = applied()
    service = clock.service
    clock.step()
    if old_task == "unready":
        service.apply_status(Status(TaskId("web.0.1"), TaskState.RUNNING, Source.AGENT, healthy=False), clock.now)
    elif old_task != "ready":
        note(service, "web.0.1", TaskState.GONE, clock.now)
    if old_task == "starting again":
        assert [task.task_id for task in service.place(offer(), clock.now)] == ["web.0.3"]

    if change == "apply":
        service.apply(spec(env={"V": "3"}))
    else:
        service.roll_back()

    assert service.ready == 3
    assert ("web.0.2" in dict(service.advance(clock.now))) == (old_task == "ready")
    run(clock, 30)
    assert clock.versions() == [service.version] * 3
